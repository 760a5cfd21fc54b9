//! Locator: a hash index of one of fjall's tables, from a key to the block that holds it.
//!
//! fjall asks a table's Bloom filter and then bisects its index: some thirty reads of memory that
//! no processor has cached when the store is large. A locator needs two, and six bytes a key. It is
//! made from the table, which never changes, and is never stored.

use std::{
    fs::File,
    io::{self, BufReader},
};

use lsm_tree::{
    CompressionType, InternalValue, SeqNo, Table,
    table::{
        Block, BlockHandle, BlockOffset, DataBlock, block::Header, filter::standard_bloom::Builder,
    },
};

/// Mean size of entries, in bytes, beyond which finding one is a small part of reading it.
const LARGE_BYTES: u64 = 1 << 10;
/// Size of the reads of a whole table, in bytes.
const READ_BYTES: usize = 64 << 10;

/// The blocks of one table, by the hashes of their keys.
pub(super) struct Locator {
    slots: Slots,
    /// Offset of each block in the file, and the end of the last one.
    offsets: Box<[u32]>,
    compression: CompressionType,
}

/// A hash table with linear probing.
///
/// **Invariant:** a probe meets a key's own slot before any that was filled later. Blocks are added
/// in their order, and a key's newest version comes first, so a false match never leads to an older
/// version in a later block.
struct Slots(Box<[Slot]>);

#[derive(Clone, Copy, Default)]
#[repr(align(4))]
struct Slot {
    /// Bits of the key's hash; 0 in an empty slot.
    tag: u16,
    block: u16,
}

/// Hash of a key, the same that fjall's filters take.
pub(super) fn hash_of(key: &[u8]) -> u64 {
    Builder::get_hash(key)
}

impl Locator {
    /// Memory that the locator of a table takes, in bytes; `None` if the table is to have none.
    pub(super) fn bytes_for(table: &Table) -> Option<u64> {
        let (size, blocks) = (table.metadata.file_size, table.metadata.data_block_count);
        let entries = table.metadata.item_count;
        let fits = u16::try_from(blocks).is_ok() && u32::try_from(size).is_ok();
        let bytes = Slots::count_for(entries) * size_of::<Slot>() as u64;
        (fits && size <= entries * LARGE_BYTES).then(|| bytes + blocks * size_of::<u32>() as u64)
    }

    /// Reads a whole table that [is to have one](Self::bytes_for).
    pub(super) fn build(table: &Table) -> lsm_tree::Result<Self> {
        let compression = table.metadata.data_block_compression;
        let mut file = BufReader::with_capacity(READ_BYTES, File::open(&*table.path)?);
        let mut slots = Slots::for_keys(table.metadata.item_count);
        let (mut offsets, mut key, mut last) = (vec![0], Vec::new(), None);
        for number in 0..table.metadata.data_block_count as u16 {
            let block = DataBlock::new(Block::from_reader(&mut file, compression)?);
            let length = Header::serialized_len() as u32 + block.inner.header.data_length;
            offsets.push(offsets[usize::from(number)] + length);
            for entry in block.iter() {
                key.clear();
                for part in entry.prefix.iter().chain([&entry.key]) {
                    key.extend_from_slice(&block.as_slice()[part.0..part.1]);
                }
                // The many versions of a key that is often written would make one long probe.
                let hash = hash_of(&key);
                if last.replace((hash, number)) != Some((hash, number)) && !slots.add(hash, number)
                {
                    return Err(io::Error::other("it has more entries than it says").into());
                }
            }
        }
        Ok(Self { slots, offsets: offsets.into(), compression })
    }

    /// Loads the slot of a hash and decides nothing on it, so that the processor waits for the
    /// slots of several tables at once.
    pub(super) fn prefetch(&self, hash: u64) {
        std::hint::black_box(self.slots.0[self.slots.home(hash)].tag);
    }

    /// Whether the table may have the key with this hash.
    pub(super) fn may_hold(&self, hash: u64) -> bool {
        self.slots.blocks(hash).next().is_some()
    }

    /// Reads the newest entry of a key from the table's file. It may be a tombstone.
    pub(super) fn read(
        &self,
        file: &File,
        key: &[u8],
        hash: u64,
    ) -> lsm_tree::Result<Option<InternalValue>> {
        for number in self.slots.blocks(hash) {
            let (start, end) = (self.offsets[number], self.offsets[number + 1]);
            let place = BlockHandle::new(BlockOffset(start.into()), end - start);
            let block = DataBlock::new(Block::from_file(file, place, self.compression)?);
            if let Some(entry) = block.point_read(key, SeqNo::MAX) {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }
}

impl Slots {
    /// Number of slots for so many keys. One at least stays empty, and ends every probe.
    fn count_for(keys: u64) -> u64 {
        keys + keys / 3 + 1
    }

    fn for_keys(keys: u64) -> Self {
        Self(vec![Slot::default(); Self::count_for(keys) as usize].into())
    }

    /// Notes the block of a key. Returns whether there was room.
    fn add(&mut self, hash: u64, block: u16) -> bool {
        let empty = self.probe(hash).find(|at| self.0[*at].tag == 0);
        empty.map(|at| self.0[at] = Slot { tag: tag_of(hash), block }).is_some()
    }

    /// Blocks that may hold the key with this hash.
    fn blocks(&self, hash: u64) -> impl Iterator<Item = usize> {
        let filled = self.probe(hash).map(|at| self.0[at]).take_while(|slot| slot.tag != 0);
        filled.filter(move |slot| slot.tag == tag_of(hash)).map(|slot| slot.block.into())
    }

    /// All places, from that of a hash on.
    fn probe(&self, hash: u64) -> impl Iterator<Item = usize> + use<> {
        let home = self.home(hash);
        (home..self.0.len()).chain(0..home)
    }

    fn home(&self, hash: u64) -> usize {
        ((u128::from(hash) * self.0.len() as u128) >> u64::BITS) as usize
    }
}

/// The low bits of a hash; its high bits choose the place.
fn tag_of(hash: u64) -> u16 {
    (hash as u16).max(1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Four places and three tags, one of them that of an empty slot: most keys collide.
        #[test]
        fn no_later_block_comes_before_the_first_block_of_a_key(
            hashes in prop::collection::vec((0..4_u64, 0..3_u64, 0..5_u64), 0..60),
            keys_in_block in 1..4_usize,
        ) {
            let hash = |(place, tag, rest): (u64, u64, u64)| place << 62 | rest << 16 | tag;
            let blocks = (0..).flat_map(|block| std::iter::repeat_n(block, keys_in_block));
            let keys: Vec<(u64, u16)> = hashes.into_iter().map(hash).zip(blocks).collect();
            let mut slots = Slots::for_keys(keys.len() as u64);
            prop_assert!(keys.iter().all(|(hash, block)| slots.add(*hash, *block)));
            for (hash, block) in keys {
                let reached = slots.blocks(hash).find(|found| *found >= block.into());
                prop_assert_eq!(reached, Some(block.into()));
            }
        }
    }
}
