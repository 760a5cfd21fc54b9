//! A storage that logs its accesses, and an object to fill it with.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
};

use cartwheel_protocol::{
    id::{Incarnation, PutId},
    key::{Partition, RecordKey},
    object::{Entry, Object, Value},
    record::{Record, Storage, Stored},
    vector_clock::{Actor, Dot, VersionVector},
};

/// Records in memory, and the keys that scans have returned.
#[derive(Default)]
pub(crate) struct Listing {
    records: BTreeMap<RecordKey, Record>,
    corrupt: BTreeSet<RecordKey>,
    listed: RefCell<Vec<RecordKey>>,
    reads: Cell<usize>,
    writes: usize,
}

impl Listing {
    pub(crate) fn of(records: BTreeMap<RecordKey, Record>) -> Self {
        Self { records, ..Self::default() }
    }

    /// Makes a record, if it exists, read as corrupt until it is written again.
    pub(crate) fn corrupt(&mut self, key: RecordKey) {
        if self.records.contains_key(&key) {
            self.corrupt.insert(key);
        }
    }

    /// Returns the keys that scans have listed since the last call.
    pub(crate) fn take_listed(&self) -> Vec<RecordKey> {
        self.listed.take()
    }

    /// Returns the number of reads of single records.
    pub(crate) fn reads(&self) -> usize {
        self.reads.get()
    }

    pub(crate) fn writes(&self) -> usize {
        self.writes
    }

    fn stored(&self, key: &RecordKey) -> Stored {
        if self.corrupt.contains(key) { Stored::Corrupt } else { self.records.read(key) }
    }
}

impl Storage for Listing {
    fn read(&self, key: &RecordKey) -> Stored {
        self.reads.set(self.reads() + 1);
        self.stored(key)
    }

    fn write(&mut self, key: RecordKey, record: Option<Record>) {
        self.writes += 1;
        self.corrupt.remove(&key);
        self.records.write(key, record);
    }

    fn scan(
        &self,
        from: &RecordKey,
        until: Option<Partition>,
        limit: usize,
    ) -> Vec<(RecordKey, Stored)> {
        let found = self.records.scan(from, until, limit);
        self.listed.borrow_mut().extend(found.iter().map(|(key, _)| key.clone()));
        found.iter().map(|(key, _)| (key.clone(), self.stored(key))).collect()
    }
}

/// Returns a register with one value of `bytes` bytes.
pub(crate) fn object(bytes: usize) -> Object {
    let dot = Dot { actor: Actor { incarnation: Incarnation(9), n: 1 }, counter: 1 };
    let value = Value { put_id: PutId(1), time_us: 0, bytes: vec![b'v'; bytes].into() };
    let seen = VersionVector::from_dots([dot]);
    Object::from_parts(seen, vec![(dot, Entry::Value(value))], Vec::new())
}
