//! Locator: a hash index of one of fjall's tables, from a key to the bytes of its entry.
//!
//! fjall asks a table's Bloom filter, bisects its index, and copies and checks a whole block: some
//! sixty reads of memory that no processor has cached when the store is large. A locator reads one
//! slot and one entry, and takes eight bytes a key. The value's own [checksum] stands for that of
//! its block. A locator is made from the table, which never changes, and is never stored.

use std::{
    fs::File,
    hint::black_box,
    io::{self, BufReader},
};

use bytes::Bytes;
use lsm_tree::{
    CompressionType, Table,
    table::{Block, DataBlock, block::Header, filter::standard_bloom::Builder},
};

use super::{
    checksum, pieces,
    read_ahead::{self, ReadAhead},
};

/// Mean size of entries, in bytes, beyond which finding one is a small part of reading it.
const LARGE_BYTES: u64 = 1 << 10;
/// Size of the reads of a whole table, in bytes.
const READ_BYTES: usize = 64 << 10;

/// The entries of one table, by the hashes of their keys.
pub(super) struct Locator {
    slots: Slots,
    file: File,
}

/// A hash table with linear probing. It has the newest entry of each key, and no other.
struct Slots {
    /// Bits of each key's hash; 0 in an empty slot. Most lookups read nothing else of most tables.
    tags: Box<[u16]>,
    places: Box<[Place]>,
}

/// Where a key and its value lie in the file, each after its length: an offset in the high bits,
/// and a number of [`Place::UNIT_BYTES`] that cover them in the low ones. That number is 0 for an
/// entry that only fjall can read.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Place(u32);

/// Hash of a key, the same that fjall's filters take.
pub(super) fn hash_of(key: &[u8]) -> u64 {
    Builder::get_hash(key)
}

impl Locator {
    /// Memory that the locator of a table takes, in bytes; `None` if the table is to have none.
    pub(super) fn bytes_for(table: &Table) -> Option<u64> {
        let size = table.metadata.file_size;
        let entries = table.metadata.item_count;
        let is_plain = table.metadata.data_block_compression == CompressionType::None;
        let bytes = Slots::count_for(entries) * (size_of::<u16>() + size_of::<Place>()) as u64;
        (is_plain && size <= entries * LARGE_BYTES).then_some(bytes)
    }

    /// Reads a whole table that [is to have one](Self::bytes_for), and keeps its file open.
    pub(super) fn build(table: &Table) -> lsm_tree::Result<Self> {
        let mut file = BufReader::with_capacity(READ_BYTES, File::open(&*table.path)?);
        let mut slots = Slots::for_keys(table.metadata.item_count);
        let mut offset = 0;
        let mut key = Vec::new();
        let mut last = Vec::new();
        for _ in 0..table.metadata.data_block_count {
            let block = DataBlock::new(Block::from_reader(&mut file, CompressionType::None)?);
            offset += Header::serialized_len();
            for entry in block.iter() {
                key.clear();
                for part in entry.prefix.iter().chain([&entry.key]) {
                    key.extend_from_slice(&block.as_slice()[part.0..part.1]);
                }
                // A key's newest version comes first.
                if key == last {
                    continue;
                }
                let value = entry.value.filter(|_| entry.prefix.is_none());
                let place = value.and_then(|value| {
                    Place::new(offset + entry.key.0 - varint_bytes(key.len()), offset + value.1)
                });
                if !slots.add(hash_of(&key), place.unwrap_or_default()) {
                    return Err(io::Error::other("it has more entries than it says").into());
                }
                std::mem::swap(&mut key, &mut last);
            }
            offset += block.as_slice().len();
        }
        let file = file.into_inner();
        // It spares each read a look at the inode. Only the file's owner may ask for it.
        #[cfg(target_os = "linux")]
        let _ = rustix::fs::fcntl_setfl(&file, rustix::fs::OFlags::NOATIME);
        Ok(Self { slots, file })
    }

    /// Loads the tag for a hash, and its place if the key is likely to be here. It decides nothing
    /// on them, so that the processor waits for those of several tables at once.
    pub(super) fn prefetch(&self, hash: u64, is_likely: bool) {
        let home = self.slots.home(hash);
        black_box((self.slots.tags[home], is_likely.then(|| self.slots.places[home])));
    }

    /// The place where the key with this hash most likely lies; `None` if the table lacks it.
    pub(super) fn find(&self, hash: u64) -> Option<Place> {
        self.slots.find(hash)
    }

    /// Has the disk fetch the entry at a place, without waiting for it.
    pub(super) fn fetch(&self, place: Place) {
        read_ahead::fetch(&self.file, place.offset(), place.length());
    }

    /// Reads the value at a place, if it is that of this key and its seal is sound. `None` says
    /// nothing of the key: it may be removed, elsewhere, or damaged.
    pub(super) fn read(&self, place: Place, key: &[u8], ahead: &ReadAhead) -> Option<Bytes> {
        let mut bytes = vec![0; place.length()];
        ahead.read(&self.file, &mut bytes, place.offset()).ok()?;
        // fjall writes lengths as postcard does.
        let ((found, value), _): ((&[u8], &[u8]), _) = postcard::take_from_bytes(&bytes).ok()?;
        let is_sound = found == key && checksum::verify(pieces::key_of(key), value).is_ok();
        is_sound.then(|| Bytes::copy_from_slice(value))
    }
}

impl Place {
    const LENGTH_BITS: u32 = 6;
    const UNIT_BYTES: usize = 32;

    /// The place from `start` to before `end`, if its bits can hold it.
    fn new(start: usize, end: usize) -> Option<Self> {
        let units = (end - start).div_ceil(Self::UNIT_BYTES) as u64;
        let bits = u32::try_from((start as u64) << Self::LENGTH_BITS | units).ok()?;
        (units < 1 << Self::LENGTH_BITS).then_some(Self(bits))
    }

    fn offset(self) -> u64 {
        (self.0 >> Self::LENGTH_BITS).into()
    }

    fn length(self) -> usize {
        (self.0 % (1 << Self::LENGTH_BITS)) as usize * Self::UNIT_BYTES
    }
}

/// Size of a length that is written in groups of seven bits.
fn varint_bytes(length: usize) -> usize {
    length.max(1).ilog2() as usize / 7 + 1
}

impl Slots {
    /// Number of slots for so many keys. One at least stays empty, and ends every probe.
    fn count_for(keys: u64) -> u64 {
        keys + keys / 3 + 1
    }

    fn for_keys(keys: u64) -> Self {
        let count = Self::count_for(keys) as usize;
        Self { tags: vec![0; count].into(), places: vec![Place::default(); count].into() }
    }

    /// Notes the place of a key. Returns whether there was room.
    fn add(&mut self, hash: u64, place: Place) -> bool {
        let empty = self.probe(hash).find(|at| self.tags[*at] == 0);
        empty.map(|at| (self.tags[at], self.places[at]) = (tag_of(hash), place)).is_some()
    }

    fn find(&self, hash: u64) -> Option<Place> {
        let mut filled = self.probe(hash).take_while(|at| self.tags[*at] != 0);
        filled.find(|at| self.tags[*at] == tag_of(hash)).map(|at| self.places[at])
    }

    /// The numbers of all slots, from that of a hash on.
    fn probe(&self, hash: u64) -> impl Iterator<Item = usize> + use<> {
        let home = self.home(hash);
        (home..self.tags.len()).chain(0..home)
    }

    fn home(&self, hash: u64) -> usize {
        ((u128::from(hash) * self.tags.len() as u128) >> u64::BITS) as usize
    }
}

/// The low bits of a hash; its high bits choose the slot.
fn tag_of(hash: u64) -> u16 {
    (hash as u16).max(1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Four slots to begin at and three tags, one of them that of an empty slot.
        #[test]
        fn a_key_that_was_added_is_never_said_to_be_absent(
            hashes in prop::collection::vec((0..4_u64, 0..3_u64, 0..5_u64), 0..60),
        ) {
            let hash = |(home, tag, rest): (u64, u64, u64)| home << 62 | rest << 16 | tag;
            let hashes: Vec<u64> = hashes.into_iter().map(hash).collect();
            let mut slots = Slots::for_keys(hashes.len() as u64);
            prop_assert!(hashes.iter().all(|hash| slots.add(*hash, Place::default())));
            prop_assert!(hashes.iter().all(|hash| slots.find(*hash).is_some()));
        }

        #[test]
        fn a_place_covers_its_entry_or_there_is_none(
            start in 0..1_usize << 27,
            length in 1..4_000_usize,
        ) {
            let place = Place::new(start, start + length);
            let expected = (start as u64, length.next_multiple_of(Place::UNIT_BYTES));
            let fits = start < 64 << 20 && length <= 2_016;
            let covered = place.map(|place| (place.offset(), place.length()));
            prop_assert_eq!(covered, fits.then_some(expected));
        }
    }
}
