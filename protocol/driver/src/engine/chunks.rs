//! Chunking: how a large value is split into several entries of an engine's tree.
//!
//! sled stores a value that is too large for its log in a separate file, which it never fsyncs, and
//! fjall holds several copies of an entry while it writes or compacts it. Entries must therefore
//! stay small, and values of 64 KiB or more are split into chunks. The upper-case names below are
//! the tags of a tree's [`Format`].
//!
//! ```text
//! 0x00 key                                 → INLINE value           a small value
//!                                          → CHUNKED length, sides  a chunked value (u64, bits)
//! CHUNKS length of key, key, number, side  → bytes of the value     a chunk (u16, u32, u8)
//! 0x03 key                                 → nothing                an orphan marker
//! ```
//!
//! Numbers are big-endian. The entries with the prefix 0x00 are the *heads* of values, which sort
//! by key. They are unrelated to the head of a cart, which is a value here like any other.
//!
//! While sled applies a batch it frees no pages, neither replaced nor evicted ones: a batch with a
//! 60 MiB value used ten times that much memory. Chunks are therefore written in small batches
//! before the head that references them, and removed after that head is replaced. To allow this,
//! each chunk is double-buffered: it has two *sides*, and one bit in the head selects the current
//! one. Unchanged chunks stay in place, so appending to an object does not rewrite all of it. A
//! crash can leave *orphaned* chunks, which no head references. An orphan marker tells recovery to
//! look for them.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::StorageError;

/// Maximum key length, in bytes: fjall allows 65,535, and a chunk's entry key adds eight.
pub(super) const MAX_KEY_BYTES: usize = u16::MAX as usize - 8;

/// Key prefix of heads.
const HEADS: u8 = 0;
/// Key prefix of orphan markers, which flag keys that may have orphaned chunks.
const ORPHANS: u8 = 3;

/// How a tree stores values. All but the size of a batch is part of its stored format.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Format {
    /// Key prefix of chunks: 1 or 2. The engine uses the other prefix for its own entries.
    pub chunks: u8,
    /// Value prefix of a head that stores its value inline. It may be empty.
    pub inline: &'static [u8],
    /// Value prefix of a head that references chunks.
    pub chunked: &'static [u8],
    /// Size at which a value is chunked, in bytes.
    pub threshold_bytes: usize,
    /// Chunk size, in bytes.
    pub chunk_bytes: usize,
    /// Number of chunks that are written or removed in one batch.
    pub batch_chunks: usize,
}

/// The main entry of a key, which either stores the value or references its chunks.
pub(super) enum Head {
    /// A value that is stored in the head itself.
    Inline(Bytes),
    /// A value that is stored in chunks.
    Chunked(ChunkIndex),
}

/// Locates the chunks of one value.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct ChunkIndex {
    format: Format,
    /// Length of the value.
    length: usize,
    /// Bitmap with the current side of each chunk, least significant bit first.
    sides: Vec<u8>,
}

impl Format {
    /// The format of sled's tree.
    pub const SLED: Self = Self {
        chunks: 1,
        inline: &[0],
        chunked: &[1],
        // A leaf of sled's tree has at most 17 entries, and must stay under a quarter of a segment.
        threshold_bytes: 64 << 10,
        // Each of sled's 256 cache shards checks its size only once per 64 accesses, so with 64 KiB
        // chunks the cache exceeded its limit by half a GiB.
        chunk_bytes: 16 << 10,
        batch_chunks: 32,
    };

    /// The format of fjall's tree, in which inline values have no tag.
    pub const FJALL: Self =
        Self { chunks: 2, inline: &[], chunked: b"\xffin pieces", ..Self::SLED };

    /// Returns whether `value` is too large to store inline, or would be misread as a chunked head.
    pub(super) fn must_chunk(self, value: &[u8]) -> bool {
        value.len() >= self.threshold_bytes
            || (self.inline.is_empty() && value.starts_with(self.chunked))
    }

    /// Returns the head that stores `value` inline.
    pub(super) fn inline_head(self, value: &Bytes) -> Bytes {
        if self.inline.is_empty() { value.clone() } else { [self.inline, value].concat().into() }
    }

    /// Prefix of the entry keys of all chunks of `key`, which is at most [`MAX_KEY_BYTES`] long.
    pub(super) fn chunks_of(self, key: &[u8]) -> Vec<u8> {
        let length = u16::try_from(key.len()).expect("the engine refuses longer keys");
        [&[self.chunks], length.to_be_bytes().as_slice(), key].concat()
    }
}

impl Head {
    /// Parses a head.
    pub(super) fn parse(format: Format, mut entry: Bytes) -> Result<Self, StorageError> {
        let corrupt = || StorageError::Corrupt("an entry has an unknown tag".into());
        if let Some(rest) = entry.strip_prefix(format.chunked) {
            let (length, sides) = rest.split_first_chunk().ok_or_else(corrupt)?;
            let length = usize::try_from(u64::from_be_bytes(*length)).map_err(|_| corrupt())?;
            let index = ChunkIndex { format, length, sides: sides.to_vec() };
            let is_valid = sides.len() == length.div_ceil(format.chunk_bytes).div_ceil(8);
            return if is_valid { Ok(Self::Chunked(index)) } else { Err(corrupt()) };
        }
        if !entry.starts_with(format.inline) {
            return Err(corrupt());
        }
        entry.advance(format.inline.len());
        Ok(Self::Inline(entry))
    }
}

impl ChunkIndex {
    /// Creates the index for a value of `length` bytes, starting from the sides of `replaced`.
    pub(super) fn new(format: Format, length: usize, replaced: Option<&Self>) -> Self {
        let mut sides = replaced.map_or_else(Vec::new, |replaced| replaced.sides.clone());
        sides.resize(length.div_ceil(format.chunk_bytes).div_ceil(8), 0);
        Self { format, length, sides }
    }

    /// Encodes this index as a head.
    pub(super) fn head(&self) -> Vec<u8> {
        [self.format.chunked, (self.length as u64).to_be_bytes().as_slice(), &self.sides].concat()
    }

    /// Number of chunks.
    pub(super) fn count(&self) -> u32 {
        u32::try_from(self.length.div_ceil(self.format.chunk_bytes)).unwrap_or(u32::MAX)
    }

    /// Switches a chunk to its other side.
    pub(super) fn flip_side(&mut self, number: u32) {
        self.sides[number as usize / 8] ^= 1 << (number % 8);
    }

    /// Returns the entry key of chunk `number` of `key`.
    pub(super) fn chunk_key(&self, key: &[u8], number: u32) -> Vec<u8> {
        let side = self.sides.get(number as usize / 8).map_or(0, |bits| bits >> (number % 8) & 1);
        [self.format.chunks_of(key).as_slice(), &number.to_be_bytes(), &[side]].concat()
    }

    /// Returns whether `chunk_key` is one of the current chunks of `key`.
    pub(super) fn references(&self, key: &[u8], chunk_key: &[u8]) -> bool {
        let number =
            chunk_key.get(self.format.chunks_of(key).len()..).and_then(<[u8]>::first_chunk);
        let number = number.map(|number| u32::from_be_bytes(*number));
        number.is_some_and(|n| n < self.count() && self.chunk_key(key, n) == chunk_key)
    }

    /// Reassembles the value of `key`, calling `chunk` to read each chunk.
    pub(super) fn assemble(
        &self,
        key: &[u8],
        mut chunk: impl FnMut(&[u8]) -> Result<Option<Bytes>, StorageError>,
    ) -> Result<Bytes, StorageError> {
        let mut value = BytesMut::with_capacity(self.length);
        for number in 0..self.count() {
            let corrupt = || StorageError::Corrupt(format!("chunk {number} of a value is missing"));
            let bytes = chunk(&self.chunk_key(key, number))?.ok_or_else(corrupt)?;
            value.put_slice(bytes.as_ref());
        }
        if value.len() != self.length {
            return Err(StorageError::Corrupt(format!(
                "a value of {} bytes has {} in its chunks",
                self.length,
                value.len()
            )));
        }
        Ok(value.freeze())
    }
}

/// Returns the entry key of the head of `key`.
pub(super) fn head_key(key: &[u8]) -> Vec<u8> {
    [&[HEADS], key].concat()
}

/// Returns the entry key of the orphan marker of `key`.
pub(super) fn orphan_marker_key(key: &[u8]) -> Vec<u8> {
    [&[ORPHANS], key].concat()
}

/// Returns the exclusive upper bound of the heads' key range.
pub fn end_of_heads() -> Vec<u8> {
    vec![HEADS + 1]
}

/// Strips the prefix from the entry key of a head or an orphan marker.
pub(super) fn key_of(entry_key: &[u8]) -> &[u8] {
    entry_key.get(1..).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The simulator draws its own sizes, and reads back whatever tags were written.
    #[test]
    fn entries_of_both_engines_are_frozen() {
        assert_eq!(head_key(b"k"), b"\x00k");
        assert_eq!(orphan_marker_key(b"k"), b"\x03k");
        for (format, inline, chunked, chunks) in [
            (Format::SLED, &b"\x00v"[..], &b"\x01"[..], 1),
            (Format::FJALL, b"v", b"\xffin pieces", 2),
        ] {
            assert_eq!(format.inline_head(&Bytes::from_static(b"v")), inline);
            assert!(!format.must_chunk(&vec![0; 0xffff]) && format.must_chunk(&vec![0; 0x1_0000]));
            assert_eq!(ChunkIndex::new(format, 0x2_4000, None).count(), 9);

            let mut index = ChunkIndex::new(format, 0x2_4001, None);
            index.flip_side(9);
            assert_eq!(index.count(), 10);
            assert_eq!(index.head(), [chunked, &[0, 0, 0, 0, 0, 2, 0x40, 1], &[0, 2]].concat());
            assert_eq!(index.chunk_key(b"k", 8), [chunks, 0, 1, b'k', 0, 0, 0, 8, 0]);
            assert_eq!(index.chunk_key(b"k", 9), [chunks, 0, 1, b'k', 0, 0, 0, 9, 1]);
        }
    }
}
