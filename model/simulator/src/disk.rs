//! Simulated disks: stored records, and the unsynced writes that a crash may lose.

use std::{
    cell::Cell,
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use cartwheel_protocol::{
    id::{Incarnation, NodeId},
    key::{Partition, RecordKey},
    membership::{IncarnationHistory, LastSeenIncarnation, LastSeenIncarnations, PersistentState},
    record::{Record, Storage, Stored},
    shard_of,
};

/// The writer id of the membership state machine. Shards use their index.
pub(crate) const MEMBERSHIP: u16 = u16::MAX;

/// One node's disk.
///
/// It holds the latest version of all data, and an undo log of the unsynced writes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    records: BTreeMap<RecordKey, Stored>,
    saved: Option<Arc<PersistentState>>,
    /// Unsynced writes, oldest first.
    tail: VecDeque<Write>,
    /// The number of the most recent step.
    step: u64,
    /// The number of fsyncs that committed at least one write.
    pub(crate) commits: u64,
    /// The reads through [`Storage`]: one per lookup or scan, and one per scanned record.
    pub(crate) reads: Cell<u64>,
    /// The store's incarnation history.
    pub(crate) past: IncarnationHistory,
    /// The last seen incarnations of other nodes.
    pub(crate) known: LastSeenIncarnations,
    /// The last process that ran on the store.
    pub(crate) incarnation: Option<Incarnation>,
    /// The latest progress of each peer's store that was reported to this node. Ghost state, which
    /// the checks use instead of `known`.
    pub(crate) peer_progress: BTreeMap<NodeId, Progress>,
}

/// A store's last incarnation and commit count. Simulated incarnations increase on each host, so a
/// greater value is a later state.
pub(crate) type Progress = (Option<Incarnation>, u64);

/// An unsynced write.
#[derive(Clone, Debug)]
struct Write {
    step: u64,
    writer: u16,
    before: Before,
}

/// The previous value that a write replaced.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly every write is of a record")]
enum Before {
    Record(RecordKey, Stored),
    Saved(Option<Arc<PersistentState>>),
}

/// The part of a disk that belongs to one shard.
pub(crate) struct ShardDisk<'a> {
    pub(crate) disk: &'a mut Disk,
    pub(crate) shard: u16,
    pub(crate) shards: u16,
}

impl Disk {
    /// Begins the next step, and returns its number. All writes until the next one belong to it.
    pub(crate) fn begin_step(&mut self) -> u64 {
        self.step += 1;
        self.step
    }

    /// The sequence number of the current state-machine step, with which new writes are tagged.
    pub(crate) fn step(&self) -> u64 {
        self.step
    }

    /// Returns the store's last incarnation and commit count.
    pub(crate) fn progress(&self) -> Progress {
        (self.incarnation, self.commits)
    }

    /// Records a peer's reported progress in the ghost state.
    pub(crate) fn record_progress(&mut self, last_seen: &LastSeenIncarnation) {
        let peer_progress = self.peer_progress.entry(last_seen.node).or_default();
        *peer_progress =
            (Some(last_seen.run.incarnation), last_seen.run.commits).max(*peer_progress);
    }

    /// Whether there are unsynced writes.
    pub(crate) fn has_tail(&self) -> bool {
        !self.tail.is_empty()
    }

    /// Makes all writes up to a step durable.
    pub(crate) fn sync(&mut self, step: u64) {
        let before = self.tail.len();
        while self.tail.front().is_some_and(|write| write.step <= step) {
            self.tail.pop_front();
        }
        self.commits += u64::from(self.tail.len() < before);
    }

    /// Rolls back a suffix of each writer's unsynced steps. `keep` maps a writer's number of
    /// unsynced steps to the number that survive. Returns the number of lost steps.
    pub(crate) fn crash(&mut self, mut keep: impl FnMut(u64) -> u64) -> u64 {
        let mut steps: BTreeMap<u16, Vec<u64>> = BTreeMap::new();
        for write in &self.tail {
            let of_writer = steps.entry(write.writer).or_default();
            if of_writer.last() != Some(&write.step) {
                of_writer.push(write.step);
            }
        }
        let mut lost = 0;
        let mut first_lost = BTreeMap::new();
        for (writer, steps) in steps {
            let kept = keep(steps.len() as u64).min(steps.len() as u64);
            lost += steps.len() as u64 - kept;
            first_lost.extend(steps.get(kept as usize).map(|step| (writer, *step)));
        }
        while let Some(write) = self.tail.pop_back() {
            if first_lost.get(&write.writer).is_none_or(|first| write.step < *first) {
                continue;
            }
            match write.before {
                Before::Record(key, before) => drop(self.set(key, before)),
                Before::Saved(before) => self.saved = before,
            }
        }
        lost
    }

    /// Returns the latest membership state, synced or not.
    pub(crate) fn saved(&self) -> Option<Arc<PersistentState>> {
        self.saved.clone()
    }

    /// Returns the durable membership state, ignoring unsynced writes.
    pub(crate) fn durable_saved(&self) -> Option<&PersistentState> {
        let first = self.tail.iter().find_map(|write| match &write.before {
            Before::Saved(before) => Some(before),
            Before::Record(..) => None,
        });
        first.unwrap_or(&self.saved).as_deref()
    }

    /// Writes the membership state as part of the current step.
    pub(crate) fn save(&mut self, saved: Arc<PersistentState>) {
        let before = Before::Saved(self.saved.replace(saved));
        self.tail.push_back(Write { step: self.step, writer: MEMBERSHIP, before });
    }

    pub(crate) fn records(&self) -> &BTreeMap<RecordKey, Stored> {
        &self.records
    }

    /// Returns the writes of the current step as (key, before, after), newest first.
    pub(crate) fn written(&self) -> impl Iterator<Item = (&RecordKey, &Stored, &Stored)> {
        let now = self.tail.iter().rev().take_while(|write| write.step == self.step);
        now.filter_map(|write| match &write.before {
            Before::Record(key, before) => Some((key, before, self.record(key))),
            Before::Saved(_) => None,
        })
    }

    /// Returns the latest version of a record, synced or not.
    pub(crate) fn record(&self, key: &RecordKey) -> &Stored {
        self.records.get(key).unwrap_or(&Stored::Absent)
    }

    /// Returns the durable version of a record, ignoring unsynced writes.
    pub(crate) fn durable(&self, key: &RecordKey) -> &Stored {
        let first = self.tail.iter().find_map(|write| match &write.before {
            Before::Record(written, before) if written == key => Some(before),
            Before::Record(..) | Before::Saved(_) => None,
        });
        first.or_else(|| self.records.get(key)).unwrap_or(&Stored::Absent)
    }

    /// Whether the last write of a record is on disk.
    pub(crate) fn is_synced(&self, key: &RecordKey) -> bool {
        !self.tail.iter().any(|write| matches!(&write.before, Before::Record(of, _) if of == key))
    }

    /// Corrupts a record, so that it reads as a checksum failure.
    pub(crate) fn corrupt(&mut self, key: &RecordKey) {
        if let Some(stored) = self.records.get_mut(key) {
            *stored = Stored::Corrupt;
        }
    }

    /// Replaces a record without an undo log entry, and returns the previous one.
    pub(crate) fn set(&mut self, key: RecordKey, stored: Stored) -> Stored {
        let before = match stored {
            Stored::Absent => self.records.remove(&key),
            Stored::Found(_) | Stored::Corrupt => self.records.insert(key, stored),
        };
        before.unwrap_or(Stored::Absent)
    }
}

impl Storage for ShardDisk<'_> {
    fn read(&self, key: &RecordKey) -> Stored {
        self.disk.reads.update(|reads| reads + 1);
        self.disk.records.get(key).cloned().unwrap_or(Stored::Absent)
    }

    fn write(&mut self, key: RecordKey, record: Option<Record>) {
        let before = self.disk.set(key.clone(), record.map_or(Stored::Absent, Stored::Found));
        let before = Before::Record(key, before);
        let step = self.disk.step;
        let writer = self.shard;
        self.disk.tail.push_back(Write { step, writer, before });
    }

    fn scan(
        &self,
        from: &RecordKey,
        until: Option<Partition>,
        limit: usize,
    ) -> Vec<(RecordKey, Stored)> {
        let records = self.disk.records.range(from..);
        let found: Vec<_> = records
            .take_while(|(key, _)| until.is_none_or(|until| key.partition < until))
            .filter(|(key, _)| shard_of(key.partition, self.shards) == self.shard)
            .take(limit)
            .map(|(key, stored)| (key.clone(), stored.clone()))
            .collect();
        self.disk.reads.update(|reads| reads + 1 + found.len() as u64);
        found
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::{bucket::BucketName, key::Key};

    use super::*;

    fn key(partition: u32, name: &str) -> RecordKey {
        let bucket = BucketName::new("b").expect("a valid name");
        RecordKey { partition: Partition(partition), key: Key::new(bucket, name.as_bytes()) }
    }

    fn write(disk: &mut Disk, shard: u16, key: &RecordKey) {
        disk.begin_step();
        ShardDisk { disk, shard, shards: 2 }.write(key.clone(), Some(Record::default()));
    }

    #[test]
    fn a_crash_keeps_a_prefix_of_each_shards_steps() {
        let mut disk = Disk::default();
        let keys = [key(0, "a"), key(1, "b"), key(0, "c"), key(1, "d")];
        write(&mut disk, 0, &keys[0]);
        disk.sync(1);
        (1..4).for_each(|at| write(&mut disk, (at % 2) as u16, &keys[at]));
        assert_eq!(disk.durable(&keys[2]), &Stored::Absent);
        assert!(disk.written().map(|(key, _, _)| key).eq([&keys[3]]));
        let mut restored = disk.clone();
        assert_eq!(restored.crash(|steps| steps), 0);
        assert_eq!(restored.records().len(), 4);
        // Shard 0 has one unsynced step, and shard 1 has two.
        assert_eq!(disk.crash(|steps| steps - 1), 2);
        assert_eq!(disk.records().keys().collect::<Vec<_>>(), [&keys[0], &keys[1]]);
        assert!(!disk.has_tail());
    }

    #[test]
    fn a_shard_sees_its_own_partitions() {
        let mut disk = Disk::default();
        let keys = [key(0, "a"), key(1, "b"), key(2, "c")];
        keys.iter().for_each(|key| write(&mut disk, (key.partition.0 % 2) as u16, key));
        let shard = ShardDisk { disk: &mut disk, shard: 0, shards: 2 };
        let from = RecordKey::start_of(Partition(0));
        let found = |until| shard.scan(&from, until, 9).into_iter().map(|(key, _)| key);
        assert!(found(None).eq([keys[0].clone(), keys[2].clone()]));
        assert!(found(Some(Partition(2))).eq([keys[0].clone()]));
    }
}
