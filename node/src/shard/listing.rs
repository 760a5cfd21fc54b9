//! Key listing: pages of the keys with a given prefix in one shard's partitions.
//!
//! The store orders keys by their hash, so a prefix is not a range, and finding its keys means
//! walking the whole bucket. To keep a small table cheap beside a large one, the shard remembers
//! the keys of recently listed prefixes in small in-memory indexes, which every write updates.

use std::collections::{BTreeSet, VecDeque};

use cartwheel_protocol::{
    format,
    key::{Partition, Partitions, RecordKey},
    object::Entry,
    record::{Record, Storage, Stored},
};
use cartwheel_rpc::listing::{ListQuery, PAGE_KEYS, Position, Versions};

use super::ShardStorage;

/// The maximum number of indexes in a shard. The least recently listed one is dropped.
const MAX_INDEXES: usize = 16;
/// The maximum size of an index in bytes.
const MAX_INDEX_BYTES: usize = 256 << 10;
/// The work budget of one scan or page, so that listing does not starve requests. Reading a record
/// costs one unit, plus one for every [`BYTES_PER_UNIT`].
const MAX_WORK: usize = 4_096;
const BYTES_PER_UNIT: usize = 1_024;
/// The number of records that a walk reads after a seek. It doubles up to [`MAX_BATCH`].
const MIN_BATCH: usize = 2;
const MAX_BATCH: usize = 64;

/// One shard's part of a [`ListPage`](cartwheel_rpc::listing::ListPage).
#[derive(Debug)]
pub(crate) struct ShardPage {
    pub(crate) keys: Vec<(Position, Option<Versions>)>,
    pub(crate) next: Position,
}

/// The indexes of a shard, the most recently listed first.
#[derive(Default)]
pub(super) struct PrefixIndexes(VecDeque<PrefixIndex>);

/// The keys with one prefix.
///
/// **Invariant:** `keys` holds exactly the stored keys that match and lie below `end`.
struct PrefixIndex {
    bucket: String,
    prefix: Vec<u8>,
    keys: BTreeSet<Position>,
    end: Position,
    bytes: usize,
}

impl PrefixIndexes {
    /// Records that a key was written or removed.
    pub(super) fn update(&mut self, record: &RecordKey, is_stored: bool) {
        let key = &record.key;
        for index in &mut self.0 {
            if key.bucket.as_str() == index.bucket && key.name.starts_with(&index.prefix) {
                index.set(Position::of(record), is_stored);
            }
        }
    }

    /// Reads the page that `query` asks for.
    pub(super) fn page(&mut self, storage: &ShardStorage, query: &ListQuery) -> ShardPage {
        let known = self.0.iter().position(|index| index.serves(query));
        let known = known.and_then(|at| self.0.remove(at));
        let mut index = known.unwrap_or_else(|| PrefixIndex::new(query));
        index.maybe_extend(storage);
        let (positions, next) = index.lookup(query).unwrap_or_else(|| walk(storage, query));
        self.0.push_front(index);
        self.0.truncate(MAX_INDEXES);
        read_versions(storage, &query.bucket, positions, next)
    }
}

impl PrefixIndex {
    fn new(query: &ListQuery) -> Self {
        Self {
            bucket: query.bucket.clone(),
            prefix: query.prefix.clone(),
            keys: BTreeSet::new(),
            end: Position::default(),
            bytes: 0,
        }
    }

    /// Extends the index by scanning from its end, unless it is half full. The other half is
    /// reserved for later writes.
    fn maybe_extend(&mut self, storage: &ShardStorage) {
        if self.bytes >= MAX_INDEX_BYTES / 2 {
            return;
        }
        let rest = ListQuery {
            bucket: self.bucket.clone(),
            prefix: self.prefix.clone(),
            from: self.end.clone(),
            end: Partitions::MAX,
        };
        let (positions, next) = walk(storage, &rest);
        self.end = next;
        positions.into_iter().for_each(|position| self.set(position, true));
    }

    /// Adds or removes a key. If the index exceeds its size limit, its range is truncated.
    fn set(&mut self, position: Position, is_stored: bool) {
        let size = |position: &Position| 2 * size_of::<Position>() + position.name.len();
        let bytes = size(&position);
        if !is_stored {
            if self.keys.remove(&position) {
                self.bytes -= bytes;
            }
        } else if position < self.end && self.keys.insert(position) {
            self.bytes += bytes;
        }
        while self.bytes > MAX_INDEX_BYTES
            && let Some(last) = self.keys.pop_last()
        {
            self.bytes -= size(&last);
            self.end = last;
        }
    }

    fn serves(&self, query: &ListQuery) -> bool {
        self.bucket == query.bucket && self.prefix == query.prefix
    }

    /// Returns what [`walk`] would, or `None` if the query begins beyond the index.
    fn lookup(&self, query: &ListQuery) -> Option<(Vec<Position>, Position)> {
        let end = Position::start_of(query.end).min(self.end.clone());
        if query.from >= end {
            return None;
        }
        let mut keys = self.keys.range(&query.from..&end).cloned();
        let page = keys.by_ref().take(PAGE_KEYS).collect();
        let next = keys.next();
        Some((page, next.unwrap_or(end)))
    }
}

/// Searches the store for matching keys. Returns them, and the position at which the search ended.
fn walk(storage: &ShardStorage, query: &ListQuery) -> (Vec<Position>, Position) {
    let mut found = Vec::new();
    let mut at = query.from.clone();
    let mut batch = MIN_BATCH;
    let mut work = 0;
    loop {
        if at.partition < query.end && !storage.is_own(Partition(at.partition)) {
            at = Position::start_of(storage.next_own(Partition(at.partition)).0);
        }
        if at.partition >= query.end {
            return (found, Position::start_of(query.end));
        }
        if work >= MAX_WORK || found.len() >= PAGE_KEYS {
            return (found, at);
        }
        let records = storage.scan_sizes(&at.encode(&query.bucket), batch);
        if records.is_empty() {
            return (found, Position::start_of(query.end));
        }
        let cost: usize = records.iter().map(|(_, bytes)| 1 + bytes / BYTES_PER_UNIT).sum();
        work += cost;
        batch = if cost > MAX_WORK / 8 { MIN_BATCH } else { MAX_BATCH.min(2 * batch) };
        for (key, _) in records {
            match Position::decode(&key, &query.bucket) {
                Ok(position) if position.partition == at.partition => {
                    if position.name.starts_with(&query.prefix) {
                        found.push(position.clone());
                    }
                    at = position.successor();
                }
                // The bucket has no more keys in this partition, and none before `partition`.
                Ok(Position { partition, .. }) | Err(partition) => {
                    at = Position::start_of(partition.max(at.partition + 1));
                    batch = MIN_BATCH;
                    break;
                }
            }
        }
    }
}

/// Reads the records at `positions`. The page ends at `next`, or earlier if they are large.
fn read_versions(
    storage: &ShardStorage,
    bucket: &str,
    positions: Vec<Position>,
    next: Position,
) -> ShardPage {
    let mut keys = Vec::new();
    let mut work = 0;
    for position in positions {
        if work >= MAX_WORK {
            return ShardPage { keys, next: position };
        }
        // Skip a corrupt key, which does not match its hash. Background scans report it.
        let Ok(key) = format::parse_record_key(&position.encode(bucket)) else { continue };
        match storage.read(&key) {
            Stored::Absent => {}
            Stored::Corrupt | Stored::Found(Record { corrupt: Some(_), .. }) => {
                keys.push((position, None));
            }
            Stored::Found(Record { object, .. }) => {
                let bytes: usize = object.entries().iter().map(|(_, entry)| size(entry)).sum();
                work += 1 + bytes / BYTES_PER_UNIT;
                let live = object.entries().iter().map(|(dot, _)| *dot).collect();
                keys.push((position, Some(Versions { seen: object.seen().clone(), live })));
            }
        }
    }
    ShardPage { keys, next }
}

fn size(entry: &Entry) -> usize {
    size_of::<Entry>()
        + match entry {
            Entry::Value(value) => value.bytes.len(),
            Entry::Addition(addition) => addition.sku.len(),
        }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cartwheel_protocol::{bucket::BucketName, id::NodeId, key::Key, view::ViewId};
    use metrics::Counter;

    use super::*;
    use crate::{
        committer::{Overlay, ShardId},
        engine::MemoryEngine,
    };

    const PARTITIONS: Partitions = Partitions::new(16).expect("a power of two");

    /// The second of two shards, with the keys that it should list.
    struct Fixture {
        storage: ShardStorage,
        stored: BTreeSet<Position>,
    }

    impl Fixture {
        fn new() -> Self {
            let overlay = Overlay::new(Arc::new(MemoryEngine::new()), ShardId(1), 0);
            let storage = ShardStorage::new(NodeId(1), overlay, ShardId(1), 2, Counter::noop());
            Self { storage, stored: BTreeSet::new() }
        }

        /// Writes or removes the shard's share of `count` numbered keys with this prefix.
        fn write(&mut self, bucket: &str, prefix: &str, count: usize, record: Option<&Record>) {
            for number in 0..count {
                let name = format!("{prefix}{number}");
                let key = Key::new(BucketName::new(bucket).expect("a name"), name.as_bytes());
                let key = RecordKey { partition: PARTITIONS.of(&key), key };
                if !self.storage.is_own(key.partition) {
                    continue;
                }
                if bucket == "b" && record.is_some() {
                    self.stored.insert(Position::of(&key));
                } else if bucket == "b" {
                    self.stored.remove(&Position::of(&key));
                }
                self.storage.write(key, record.cloned());
            }
        }

        /// Lists a prefix of bucket `b`, checks the keys, and returns the number of pages.
        fn check(&mut self, prefix: &str, start: u32, end: u32) -> usize {
            let mut query = query(prefix, start, end);
            let mut listed = Vec::new();
            let mut pages = 0;
            while query.from.partition < end {
                let page = self.storage.list(&query);
                assert!(page.next > query.from);
                listed.extend(page.keys.into_iter().map(|(position, _)| position));
                query.from = page.next;
                pages += 1;
            }
            let expected = self.stored.range(Position::start_of(start)..Position::start_of(end));
            let expected = expected.filter(|position| position.name.starts_with(prefix.as_bytes()));
            assert!(listed.iter().eq(expected), "{prefix:?} in {start}..{end}");
            pages
        }
    }

    fn query(prefix: &str, start: u32, end: u32) -> ListQuery {
        ListQuery {
            bucket: "b".into(),
            prefix: prefix.into(),
            from: Position::start_of(start),
            end,
        }
    }

    #[test]
    fn small_prefix_beside_a_large_one_takes_one_page_once_indexed_and_follows_writes() {
        let record = Record::default();
        let mut shard = Fixture::new();
        for bucket in ["a", "b", "b2"] {
            shard.write(bucket, "small", 40, Some(&record));
        }
        shard.write("b", "large", 20_000, Some(&record));
        assert!(shard.check("small", 0, 16) > 1, "the first listing walks in bounded steps");
        shard.write("b", "small", 20, None);
        shard.write("b", "smaller", 20, Some(&record));
        shard.write("a", "smallest", 20, Some(&record));
        assert_eq!(shard.check("small", 0, 16), 1);
        assert_eq!(shard.check("small", 3, 9), 1);
        shard.check("large", 9, 12);
        shard.check("", 0, 16);
    }

    #[test]
    fn index_that_outgrows_its_limit_still_lists_every_key() {
        let mut shard = Fixture::new();
        assert_eq!(shard.check("k", 0, 16), 1);
        shard.write("b", "k", 12_000, Some(&Record::default()));
        shard.check("k", 0, 16);
        shard.write("b", "k", 11_000, None);
        shard.check("k", 0, 16);
    }

    #[test]
    fn record_marked_corrupt_is_listed_without_versions() {
        let mut shard = Fixture::new();
        let corrupt = Record { corrupt: Some(ViewId::of_layout(1)), ..Record::default() };
        shard.write("b", "k", 10, Some(&corrupt));
        let keys = shard.storage.list(&query("", 0, 16)).keys;
        assert!(!keys.is_empty() && keys.iter().all(|(_, versions)| versions.is_none()));
    }
}
