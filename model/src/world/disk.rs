//! A node's disk: durable records, and the batches that are not synced yet.

use cartwheel_protocol::{
    SyncToken,
    id::Incarnation,
    key::{Partition, RecordKey},
    object::Object,
    record::{Record, Storage, Stored},
    vector_clock::{Actor, Dot, VersionVector},
};

use crate::hashed::Hashed;

/// An ordered map of records with a tail of unsynced batches, one for each step. A crash keeps any
/// prefix of the tail.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct Disk {
    durable: Vec<(RecordKey, Hashed<Cell>)>,
    tail: Vec<Hashed<Batch>>,
    /// The writes of the step in progress.
    open: Vec<Write>,
}

/// The record that one write puts under a key; `None` removes it.
type Write = (RecordKey, Option<Hashed<Cell>>);

/// A record on the disk.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum Cell {
    /// A record that can be read.
    Sound(Record),
    /// A record whose checksum fails.
    Corrupt,
}

/// The writes of one step, and the sync tokens to deliver once they are durable.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Batch {
    writes: Vec<Write>,
    tokens: Vec<SyncToken>,
}

/// An object before and after a write.
#[derive(Clone, Debug)]
pub(crate) struct Replacement {
    pub(crate) before: Object,
    pub(crate) after: Object,
}

impl Batch {
    /// Whether the batch has no writes.
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// The records that it writes.
    pub fn records(&self) -> impl Iterator<Item = (&RecordKey, &Record)> {
        self.writes.iter().filter_map(|(key, cell)| Some((key, cell.as_ref()?.record()?)))
    }

    /// The keys whose records it removes.
    pub fn removals(&self) -> impl Iterator<Item = &RecordKey> {
        self.writes.iter().filter(|(_, cell)| cell.is_none()).map(|(key, _)| key)
    }
}

impl Cell {
    pub(crate) fn stored(&self) -> Stored {
        match self {
            Self::Sound(record) => Stored::Found(record.clone()),
            Self::Corrupt => Stored::Corrupt,
        }
    }

    /// Whether the record can be read and has no mark of earlier corruption.
    pub fn is_intact(&self) -> bool {
        self.record().is_some_and(|record| record.corrupt.is_none())
    }

    /// The record, if it can be read.
    pub fn record(&self) -> Option<&Record> {
        match self {
            Self::Sound(record) => Some(record),
            Self::Corrupt => None,
        }
    }
}

impl Disk {
    /// The unsynced batches, oldest first.
    pub fn tail(&self) -> &[Hashed<Batch>] {
        &self.tail
    }

    /// The durable records.
    pub fn durable(&self) -> impl Iterator<Item = (&RecordKey, &Cell)> {
        self.durable.iter().map(|(key, cell)| (key, &**cell))
    }

    /// The durable record under `key`.
    pub fn durable_cell(&self, key: &RecordKey) -> Option<&Cell> {
        self.durable.iter().find(|(known, _)| known == key).map(|(_, cell)| &**cell)
    }

    /// Returns the current record under `key`, including unsynced writes.
    pub fn cell(&self, key: &RecordKey) -> Option<&Cell> {
        match self.open.iter().find(|(written, _)| written == key) {
            Some((_, cell)) => cell.as_deref(),
            None => self.cell_before(key),
        }
    }

    /// The record under `key` before the step in progress.
    fn cell_before(&self, key: &RecordKey) -> Option<&Cell> {
        let mut writes = self.tail.iter().rev().flat_map(|batch| batch.writes.iter());
        match writes.find(|(written, _)| written == key) {
            Some((_, cell)) => cell.as_deref(),
            None => self.durable_cell(key),
        }
    }

    /// Whether every durable record is readable and not marked corrupt.
    pub(crate) fn is_intact(&self) -> bool {
        self.durable.iter().all(|(_, cell)| cell.is_intact())
    }

    /// The objects that the step in progress replaces.
    pub(crate) fn replacements(&self) -> impl Iterator<Item = Replacement> {
        self.open.iter().filter_map(|(key, cell)| {
            let before = self.cell_before(key).and_then(Cell::record)?;
            let after = cell.as_ref().and_then(|cell| cell.record());
            let after = after.map(|record| record.object.clone()).unwrap_or_default();
            Some(Replacement { before: before.object.clone(), after })
        })
    }

    /// The keys that the step in progress writes, each with its record before the step.
    pub(crate) fn overwritten(&self) -> Vec<(RecordKey, Stored)> {
        let before = |key| self.cell_before(key).map_or(Stored::Absent, Cell::stored);
        self.open.iter().map(|(key, _)| (key.clone(), before(key))).collect()
    }

    /// The record under `key` that survives any crash.
    pub(crate) fn read_durable(&self, key: &RecordKey) -> Stored {
        self.durable_cell(key).map_or(Stored::Absent, Cell::stored)
    }

    /// Whether the step in progress repairs a corrupt record.
    pub(crate) fn repairs_record(&self) -> bool {
        self.open.iter().any(|(key, cell)| {
            let before = self.cell_before(key).and_then(Cell::record);
            let was_marked = before.is_some_and(|record| record.corrupt.is_some());
            was_marked && cell.as_ref().is_some_and(|cell| cell.is_intact())
        })
    }

    /// Whether the record of a key is stored for other nodes.
    pub(crate) fn has_hint(&self, key: &RecordKey) -> bool {
        self.cell(key).and_then(Cell::record).is_some_and(|record| record.hint_targets.is_some())
    }

    /// Whether the step in progress removes a hint.
    pub(crate) fn drops_hint(&self) -> bool {
        let removed = self.open.iter().filter(|(_, cell)| cell.is_none()).map(|(key, _)| key);
        let mut before = removed.filter_map(|key| self.cell_before(key)?.record());
        before.any(|record| record.hint_targets.is_some())
    }

    /// Ends the step in progress and returns its writes as one batch, unless it has neither writes
    /// nor sync tokens.
    pub(crate) fn end_step(&mut self, tokens: Vec<SyncToken>) -> Option<Hashed<Batch>> {
        if self.open.is_empty() && tokens.is_empty() {
            return None;
        }
        let batch = Hashed::new(Batch { writes: std::mem::take(&mut self.open), tokens });
        self.tail.push(batch.clone());
        Some(batch)
    }

    /// Makes the oldest batch durable and returns its sync tokens.
    pub(crate) fn sync(&mut self) -> Vec<SyncToken> {
        if self.tail.is_empty() {
            return Vec::new();
        }
        let batch = self.tail.remove(0);
        for (key, cell) in &batch.writes {
            set(&mut self.durable, key, cell.clone());
        }
        batch.tokens.clone()
    }

    /// Loses the tail in a crash, apart from its first `keep` batches.
    pub(crate) fn crash(&mut self, keep: usize) {
        for _ in 0..keep {
            self.sync();
        }
        self.tail.clear();
    }

    /// Stores a durable tombstone under `key`.
    pub(crate) fn hold_tombstone(&mut self, key: RecordKey) {
        let dot = Dot { actor: Actor { incarnation: Incarnation(1), n: 1 }, counter: 1 };
        let seen = VersionVector::from_dots([dot]);
        let object = Object::from_parts(seen, Vec::new(), Vec::new());
        self.write(key, Some(Record { object, ..Record::default() }));
        self.end_step(Vec::new());
        self.sync();
    }

    /// Corrupts the durable record under `key`. Unsynced writes to it are not affected.
    pub(crate) fn corrupt(&mut self, key: &RecordKey) {
        set(&mut self.durable, key, Some(Hashed::new(Cell::Corrupt)));
    }
}

fn set(cells: &mut Vec<(RecordKey, Hashed<Cell>)>, key: &RecordKey, cell: Option<Hashed<Cell>>) {
    match (cells.binary_search_by(|(known, _)| known.cmp(key)), cell) {
        (Ok(at), Some(cell)) => cells[at].1 = cell,
        (Ok(at), None) => drop(cells.remove(at)),
        (Err(at), Some(cell)) => cells.insert(at, (key.clone(), cell)),
        (Err(_), None) => {}
    }
}

impl Storage for Disk {
    fn read(&self, key: &RecordKey) -> Stored {
        self.cell(key).map_or(Stored::Absent, Cell::stored)
    }

    fn write(&mut self, key: RecordKey, record: Option<Record>) {
        let cell = record.map(|record| Hashed::new(Cell::Sound(record)));
        match self.open.iter_mut().find(|(written, _)| *written == key) {
            Some(write) => write.1 = cell,
            None => self.open.push((key, cell)),
        }
    }

    fn scan(
        &self,
        from: &RecordKey,
        until: Option<Partition>,
        limit: usize,
    ) -> Vec<(RecordKey, Stored)> {
        let durable = self.durable.iter().map(|(key, _)| key);
        let unsynced = self.tail.iter().flat_map(|batch| batch.writes.iter()).map(|(key, _)| key);
        let open = self.open.iter().map(|(key, _)| key);
        let is_asked =
            |key: &&RecordKey| *key >= from && until.is_none_or(|until| key.partition < until);
        let all = durable.chain(unsynced).chain(open);
        let mut keys: Vec<&RecordKey> = all.filter(is_asked).collect();
        keys.sort_unstable();
        keys.dedup();
        let found =
            keys.into_iter().filter_map(|key| Some((key.clone(), self.cell(key)?.stored())));
        found.take(limit).collect()
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::{id::AddId, key::Key};

    use super::*;

    fn key(name: &str) -> RecordKey {
        let bucket = cartwheel_protocol::bucket::BucketName::new("carts").expect("a valid name");
        RecordKey { partition: Partition(0), key: Key::new(bucket, name.as_bytes()) }
    }

    fn record(id: u128) -> Record {
        let object =
            Object::from_parts(VersionVector::default(), Vec::new(), Vec::from([AddId(id)]));
        Record { object, ..Record::default() }
    }

    fn disk_with_three_batches() -> Disk {
        let mut disk = Disk::default();
        for (name, written) in [("a", Some(record(1))), ("b", Some(record(2))), ("a", None)] {
            disk.write(key(name), written);
            disk.end_step(Vec::new());
        }
        disk
    }

    #[test]
    fn a_read_sees_every_write_before_it() {
        let disk = disk_with_three_batches();
        assert_eq!(disk.read(&key("a")), Stored::Absent);
        assert_eq!(disk.read(&key("b")), Stored::Found(record(2)));
        assert_eq!(
            disk.scan(&RecordKey::start_of(Partition(0)), None, 9),
            [(key("b"), Stored::Found(record(2)))]
        );
    }

    #[test]
    fn a_crash_keeps_any_prefix_of_the_batches_and_nothing_else() {
        let found = |keep: usize, name: &str| {
            let mut disk = disk_with_three_batches();
            disk.crash(keep);
            disk.read(&key(name)) != Stored::Absent
        };
        let after = |keep| (found(keep, "a"), found(keep, "b"));
        let expected = [(false, false), (true, false), (true, true), (false, true)];
        assert_eq!([after(0), after(1), after(2), after(3)], expected);
    }

    #[test]
    fn a_corrupt_record_is_not_absent() {
        let mut disk = disk_with_three_batches();
        disk.crash(2);
        disk.corrupt(&key("a"));
        assert_eq!(disk.read(&key("a")), Stored::Corrupt);
        assert_eq!(
            disk.scan(&RecordKey::start_of(Partition(0)), None, 2),
            [(key("b"), Stored::Found(record(2))), (key("a"), Stored::Corrupt)]
        );
    }
}
