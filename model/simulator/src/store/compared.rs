//! The storage of a simulated step: the oracle, and beside it the driver's records.

use std::cell::OnceCell;

use cartwheel_driver::storage::Records;
use cartwheel_protocol::{
    key::{Partition, RecordKey},
    object::{Digest, Object},
    record::{Record, Storage, Stored},
};

use crate::disk::{Oracle, ShardDisk};

/// The length to which an entry is cut in a message.
const MAX_ENTRY_CHARS: usize = 60;

/// A difference between a store and its oracle.
#[derive(Clone, Debug)]
pub(crate) struct Mismatch {
    /// The record that differs, if the difference is in one.
    pub(crate) key: Option<RecordKey>,
    /// How the store reads that record, or else what it does wrong.
    pub(crate) why: String,
    /// When the difference shows, such as "after a crash".
    pub(crate) occasion: &'static str,
}

/// Sends every call to both storages, and gives the core the oracle's answers.
pub(crate) struct Compared<'a> {
    pub(crate) oracle: &'a mut Oracle,
    pub(crate) shard: u16,
    pub(crate) shards: u16,
    pub(crate) records: Records<'a>,
    /// The first difference.
    pub(crate) mismatch: OnceCell<Mismatch>,
}

impl Mismatch {
    pub(crate) fn new(why: String) -> Self {
        Self { key: None, why, occasion: "in a step" }
    }

    /// Says on what occasion the difference shows.
    pub(crate) fn when(self, occasion: &'static str) -> Self {
        Self { occasion, ..self }
    }
}

/// Compares what a store has read with what was written.
pub(super) fn compare(key: &RecordKey, read: &Stored, written: &Stored) -> Result<(), Mismatch> {
    if read == written {
        return Ok(());
    }
    let why = match (read, written) {
        (Stored::Found(read), Stored::Found(written)) => difference(read, written),
        (Stored::Found(_), _) => format!("as a record, although it is {written}"),
        (_, Stored::Found(_)) => format!("as {read}, although it was written and is intact"),
        (Stored::Absent | Stored::Corrupt, _) => format!("as {read}, although it is {written}"),
    };
    Err(Mismatch { key: Some(key.clone()), ..Mismatch::new(why) })
}

/// Compares two results of a scan. A key that one of them omits counts as absent there.
pub(super) fn compare_pages(
    read: &[(RecordKey, Stored)],
    written: &[(RecordKey, Stored)],
) -> Result<(), Mismatch> {
    if read == written {
        return Ok(());
    }
    let find = |page: &[(RecordKey, Stored)], key: &RecordKey| {
        let found = page.iter().find(|(listed, _)| listed == key);
        found.map_or(Stored::Absent, |(_, stored)| stored.clone())
    };
    for (key, _) in written.iter().chain(read) {
        compare(key, &find(read, key), &find(written, key))?;
    }
    Err(Mismatch::new("lists its records twice or out of order".to_owned()))
}

/// Describes the first part in which two records differ.
fn difference(read: &Record, written: &Record) -> String {
    let only_in = |one: &Record, other: &Record| {
        let others = other.object.entries();
        let (dot, entry) = one.object.entries().iter().find(|entry| !others.contains(entry))?;
        Some(format!("{dot} {:.MAX_ENTRY_CHARS$}", entry.to_string()))
    };
    if let Some(entry) = only_in(written, read) {
        return format!("without its entry {entry}");
    }
    if let Some(entry) = only_in(read, written) {
        return format!("with the entry {entry}, which it does not have");
    }

    let [read_rest, written_rest] = [read, written].map(|record| {
        let Record { object, .. } = record;
        let object = Object::from_parts(object.seen().clone(), vec![], object.cancelled().into());
        Stored::Found(Record { object, ..record.clone() })
    });
    format!("with the right entries, but otherwise as {read_rest} instead of {written_rest}")
}

impl Compared<'_> {
    fn oracle(&self) -> ShardDisk<'_> {
        ShardDisk { oracle: self.oracle, shard: self.shard, shards: self.shards }
    }
}

impl Storage for Compared<'_> {
    fn read(&self, key: &RecordKey) -> Stored {
        let written = self.oracle().read(key);
        if let Err(mismatch) = compare(key, &self.records.read(key), &written) {
            self.mismatch.get_or_init(|| mismatch);
        }
        written
    }

    fn write(&mut self, key: RecordKey, record: Option<Record>) {
        self.records.write(key.clone(), record.clone());
        self.oracle.write(self.shard, key, record);
    }

    fn scan(
        &self,
        from: &RecordKey,
        until: Option<Partition>,
        limit: usize,
    ) -> Vec<(RecordKey, Stored)> {
        let written = self.oracle().scan(from, until, limit);
        if let Err(mismatch) = compare_pages(&self.records.scan(from, until, limit), &written) {
            self.mismatch.get_or_init(|| mismatch.when("in a scan"));
        }
        written
    }

    fn digest(&self, key: &RecordKey, object: &Object) -> Digest {
        let digest = object.digest(&key.key);
        assert_eq!(self.records.digest(key, object), digest, "the cached digest of {key} (R4)");
        digest
    }

    fn is_known_to_have(&self, key: &RecordKey, digest: Digest) -> bool {
        if !self.records.is_known_to_have(key, digest) {
            return false;
        }
        let written = self.oracle().read(key);
        let has_digest = matches!(&written, Stored::Found(Record { object, corrupt: None, .. })
            if object.digest(&key.key) == digest);
        if !has_digest {
            let why = format!("as having the digest {digest}, although it is {written}");
            self.mismatch.get_or_init(|| Mismatch { key: Some(key.clone()), ..Mismatch::new(why) });
        }
        has_digest
    }
}
