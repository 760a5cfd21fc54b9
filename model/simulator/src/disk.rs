//! Simulated disks: stored records, and the unsynced writes that a crash may lose.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use cartwheel_protocol::{
    id::{Incarnation, NodeId},
    key::{Partition, RecordKey},
    membership::{Past, Saved, Sighting, Sightings},
    record::{Record, Storage, Stored},
    shard_of,
};

/// The writer of membership's state. Shards count from zero.
pub(crate) const MEMBERSHIP: u16 = u16::MAX;

/// One node's disk.
///
/// It holds everything as it was last written, and for what is not synced yet the way back.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    records: BTreeMap<RecordKey, Stored>,
    saved: Option<Arc<Saved>>,
    /// Unsynced writes, oldest first.
    tail: VecDeque<Write>,
    /// The number of the last step that wrote or asked for a barrier.
    step: u64,
    /// The number of syncs that made something durable.
    pub(crate) commits: u64,
    /// The runs of the store.
    pub(crate) past: Past,
    /// The last known runs of other nodes.
    pub(crate) known: Sightings,
    /// The last process that ran on the store.
    pub(crate) incarnation: Option<Incarnation>,
    /// The furthest progress of each other store that this node was told: the checks' counterpart
    /// of `known`.
    pub(crate) told: BTreeMap<NodeId, Progress>,
}

/// How far a store has come: its last process, and its commits. The incarnations of a host ascend,
/// so a greater value is a later state.
pub(crate) type Progress = (Option<Incarnation>, u64);

/// An unsynced write.
#[derive(Clone, Debug)]
struct Write {
    step: u64,
    writer: u16,
    before: Before,
}

/// What was there before a write.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly every write is of a record")]
enum Before {
    Record(RecordKey, Stored),
    Saved(Option<Arc<Saved>>),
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

    /// The number of the last step.
    pub(crate) fn step(&self) -> u64 {
        self.step
    }

    /// How far this store has come.
    pub(crate) fn progress(&self) -> Progress {
        (self.incarnation, self.commits)
    }

    /// Records for the checks that this node was told of another node's run.
    pub(crate) fn note_told(&mut self, sighting: &Sighting) {
        let told = self.told.entry(sighting.node).or_default();
        *told = (Some(sighting.run.incarnation), sighting.run.commits).max(*told);
    }

    /// Whether something is not synced.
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

    /// Loses unsynced writes: of each writer's steps the first few survive, as `keep` says for
    /// their number. Returns how many steps were lost.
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

    /// Membership's state as it was last written.
    pub(crate) fn saved(&self) -> Option<Arc<Saved>> {
        self.saved.clone()
    }

    /// What a crash that loses the whole tail would leave of membership's state.
    pub(crate) fn durable_saved(&self) -> Option<&Saved> {
        let first = self.tail.iter().find_map(|write| match &write.before {
            Before::Saved(before) => Some(before),
            Before::Record(..) => None,
        });
        first.unwrap_or(&self.saved).as_deref()
    }

    /// Writes membership's state, in the present step.
    pub(crate) fn save(&mut self, saved: Arc<Saved>) {
        let before = Before::Saved(self.saved.replace(saved));
        self.tail.push_back(Write { step: self.step, writer: MEMBERSHIP, before });
    }

    /// All records.
    pub(crate) fn records(&self) -> &BTreeMap<RecordKey, Stored> {
        &self.records
    }

    /// The records that the present step has written: what was there before, and what is now.
    pub(crate) fn written(&self) -> impl Iterator<Item = (&RecordKey, &Stored, &Stored)> {
        let now = self.tail.iter().rev().take_while(|write| write.step == self.step);
        now.filter_map(|write| match &write.before {
            Before::Record(key, before) => Some((key, before, self.record(key))),
            Before::Saved(_) => None,
        })
    }

    /// A record as it was last written.
    pub(crate) fn record(&self, key: &RecordKey) -> &Stored {
        self.records.get(key).unwrap_or(&Stored::Absent)
    }

    /// What a crash that loses the whole tail would leave of a record.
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

    /// Damages a record for good, as a failing checksum shows it.
    pub(crate) fn damage(&mut self, key: &RecordKey) {
        if let Some(stored) = self.records.get_mut(key) {
            *stored = Stored::Damaged;
        }
    }

    /// Replaces a record outside of any step, and returns what was there.
    pub(crate) fn set(&mut self, key: RecordKey, stored: Stored) -> Stored {
        let before = match stored {
            Stored::Absent => self.records.remove(&key),
            Stored::Found(_) | Stored::Damaged => self.records.insert(key, stored),
        };
        before.unwrap_or(Stored::Absent)
    }
}

impl Storage for ShardDisk<'_> {
    fn read(&self, key: &RecordKey) -> Stored {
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
        records
            .take_while(|(key, _)| until.is_none_or(|until| key.partition < until))
            .filter(|(key, _)| shard_of(key.partition, self.shards) == self.shard)
            .take(limit)
            .map(|(key, stored)| (key.clone(), stored.clone()))
            .collect()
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
        // Shard 0 has written once since, shard 1 twice.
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
