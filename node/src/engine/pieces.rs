//! Pieces: the entries of an engine's tree that make up one value.
//!
//! sled keeps a value that is too large for its log in a file of its own that it never fsyncs, and
//! fjall holds several copies of an entry while it writes or compacts it. So no entry may become
//! large, and a value from [`CUT_FROM_BYTES`] on is cut into pieces. Capitals are [`Tags`].
//!
//! ```text
//! 0x00 key                                 → WHOLE value         a value that fits
//!                                          → CUT length, sides   a value in pieces (u64, bits)
//! PIECES length of key, key, number, side  → bytes of the value  a piece (u16, u32, u8)
//! 0x03 key                                 → nothing             there may be stray pieces
//! ```
//!
//! Numbers are big-endian. The heads, which begin with 0x00, are in the order of the keys.
//!
//! While sled applies a batch it frees nothing: neither the pages that the batch replaces nor those
//! that its cache has no room for. A batch with a value of 60 MiB took ten times as much memory. So
//! pieces are written before the head that names them, a few at a time, and removed after the head
//! that named them is replaced. For that each piece has two *sides*, places for its old and its new
//! bytes; the head has a bit for each piece that tells its side. A piece whose bytes stay the same
//! stays where it is: an object that grows by an entry is not written anew. What a crash leaves of
//! all this, pieces that no head names, is *stray*.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::EngineError;

/// Length from which a value is cut, in bytes. A leaf of sled's tree has at most 17 entries, and
/// must stay under a quarter of a segment.
const CUT_FROM_BYTES: usize = 64 * 1024;

/// Length of a piece, in bytes. Each of the 256 parts of sled's cache looks at its size once in 64
/// accesses: with pieces of 64 KiB the cache took half a GiB more than it was given.
const PIECE_BYTES: usize = 16 * 1024;

/// Number of pieces that are written or removed in one batch.
pub(super) const BATCH_PIECES: usize = 32;

/// Longest key, in bytes: fjall takes 65,535, and the entry key of a piece has eight more.
pub(super) const MAX_KEY_BYTES: usize = u16::MAX as usize - 8;

/// First byte of the entry keys of heads.
const HEADS: u8 = 0;
/// First byte of the entry keys that name keys with stray pieces.
const STRAYS: u8 = 3;

/// The first bytes by which an engine tells its entries apart.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Tags {
    /// Of the entry keys of pieces: 1 or 2. The other one is for the engine's own entries.
    pub(super) pieces: u8,
    /// Of a head that holds the value itself; may be empty.
    pub(super) whole: &'static [u8],
    /// Of a head whose value is in pieces.
    pub(super) cut: &'static [u8],
}

/// Head: the entry of a key that holds its value, or tells which pieces do.
pub(super) enum Head {
    /// The value itself.
    Whole(Bytes),
    /// A value in pieces.
    Cut(Cut),
}

/// The pieces of one value.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Cut {
    tags: Tags,
    /// Length of the value.
    length: usize,
    /// The side of each piece: one bit, the lowest of a byte first.
    sides: Vec<u8>,
}

impl Tags {
    /// Whether a value is too large to be whole, or would look like a head that names pieces.
    pub(super) fn must_cut(self, value: &[u8]) -> bool {
        value.len() >= CUT_FROM_BYTES || (self.whole.is_empty() && value.starts_with(self.cut))
    }

    /// Prefix of the entry keys of all pieces of `key`, which is at most [`MAX_KEY_BYTES`] long.
    pub(super) fn pieces_of(self, key: &[u8]) -> Vec<u8> {
        let length = u16::try_from(key.len()).expect("the engine refuses longer keys");
        [&[self.pieces], length.to_be_bytes().as_slice(), key].concat()
    }
}

impl Head {
    /// Parses a head.
    pub(super) fn parse(tags: Tags, mut entry: Bytes) -> Result<Self, EngineError> {
        let damaged = || EngineError::Damaged("an entry of no known kind".into());
        if let Some(rest) = entry.strip_prefix(tags.cut) {
            let (length, sides) = rest.split_first_chunk().ok_or_else(damaged)?;
            let length = usize::try_from(u64::from_be_bytes(*length)).map_err(|_| damaged())?;
            let cut = Cut { tags, length, sides: sides.to_vec() };
            let is_valid = sides.len() == length.div_ceil(PIECE_BYTES).div_ceil(8);
            return if is_valid { Ok(Self::Cut(cut)) } else { Err(damaged()) };
        }
        if !entry.starts_with(tags.whole) {
            return Err(damaged());
        }
        entry.advance(tags.whole.len());
        Ok(Self::Whole(entry))
    }
}

impl Cut {
    /// A value of this length, whose pieces are on the same sides as those that it replaces.
    pub(super) fn new(tags: Tags, length: usize, replaced: Option<&Self>) -> Self {
        let mut sides = replaced.map_or_else(Vec::new, |replaced| replaced.sides.clone());
        sides.resize(length.div_ceil(PIECE_BYTES).div_ceil(8), 0);
        Self { tags, length, sides }
    }

    /// The head that names these pieces.
    pub(super) fn head(&self) -> Vec<u8> {
        [self.tags.cut, (self.length as u64).to_be_bytes().as_slice(), &self.sides].concat()
    }

    /// Number of pieces.
    pub(super) fn count(&self) -> u32 {
        u32::try_from(self.length.div_ceil(PIECE_BYTES)).unwrap_or(u32::MAX)
    }

    /// Puts a piece on its other side.
    pub(super) fn turn(&mut self, number: u32) {
        self.sides[number as usize / 8] ^= 1 << (number % 8);
    }

    /// Entry key of a piece of the value of `key`.
    pub(super) fn piece_key(&self, key: &[u8], number: u32) -> Vec<u8> {
        let side = self.sides.get(number as usize / 8).map_or(0, |bits| bits >> (number % 8) & 1);
        [self.tags.pieces_of(key).as_slice(), &number.to_be_bytes(), &[side]].concat()
    }

    /// Whether the value of `key` has a piece with this entry key.
    pub(super) fn names(&self, key: &[u8], piece_key: &[u8]) -> bool {
        let number = piece_key.get(self.tags.pieces_of(key).len()..).and_then(<[u8]>::first_chunk);
        let number = number.map(|number| u32::from_be_bytes(*number));
        number.is_some_and(|n| n < self.count() && self.piece_key(key, n) == piece_key)
    }

    /// Assembles the value of `key` from its pieces, which `piece` reads.
    pub(super) fn assemble(
        &self,
        key: &[u8],
        mut piece: impl FnMut(&[u8]) -> Result<Option<Bytes>, EngineError>,
    ) -> Result<Bytes, EngineError> {
        let mut value = BytesMut::with_capacity(self.length);
        for number in 0..self.count() {
            let damaged = || EngineError::Damaged(format!("piece {number} of a value is missing"));
            let bytes = piece(&self.piece_key(key, number))?.ok_or_else(damaged)?;
            value.put_slice(bytes.as_ref());
        }
        if value.len() != self.length {
            return Err(EngineError::Damaged(format!(
                "a value of {} bytes has {} in its pieces",
                self.length,
                value.len()
            )));
        }
        Ok(value.freeze())
    }
}

/// The pieces of a value in order.
pub(super) fn cut(value: &[u8]) -> std::slice::Chunks<'_, u8> {
    value.chunks(PIECE_BYTES)
}

/// Entry key of the head of `key`.
pub(super) fn head_key(key: &[u8]) -> Vec<u8> {
    [&[HEADS], key].concat()
}

/// Entry key that tells that `key` may have stray pieces.
pub(super) fn strays_key(key: &[u8]) -> Vec<u8> {
    [&[STRAYS], key].concat()
}

/// First entry key after all heads.
pub(super) fn end_of_heads() -> Vec<u8> {
    vec![HEADS + 1]
}

/// Key to which the entry key of a head, or one that tells of stray pieces, belongs.
pub(super) fn key_of(entry_key: &[u8]) -> &[u8] {
    entry_key.get(1..).unwrap_or_default()
}
