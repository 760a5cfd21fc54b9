//! Simulated disks: stored records, and the unsynced writes that a crash may lose.

use std::{
    cell::{Cell, OnceCell},
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use cartwheel_driver::{
    commit::{self, Commit, ShardId},
    control::PEER_INCARNATIONS,
    engine::{Reader, checksum},
    storage::{self, Loaded, ShardStorage, encode_membership},
};
use cartwheel_environment::rng::Rng;
use cartwheel_protocol::{
    format::decode_incarnations,
    id::{Incarnation, NodeId},
    key::{Partition, RecordKey},
    membership::{IncarnationHistory, LastSeenIncarnations, PersistentState, Run},
    record::{Record, Storage, Stored},
    shard_of,
};

use crate::{
    settings::StoreSettings,
    store::{Activity, Compared, Contents, Marks, Mismatch, Store},
};

/// The writer id of the membership state machine. Shards use their index.
pub(crate) const MEMBERSHIP: u16 = u16::MAX;
/// The time within which a peer's commit count must be stored. Guarantees: "Peers record them every
/// 10 seconds", at the next gossip.
const SAVE_PEERS_WITHIN_US: u64 = 11_000_000;

/// One node's disk.
///
/// The driver reads and writes its [`Store`], and the checks read its [`Oracle`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    pub(crate) oracle: Oracle,
    saved: Option<Arc<PersistentState>>,
    /// The writers' commits that wait for a round, each with the most recent step at its arrival.
    queued: VecDeque<(u64, Commit)>,
    store: Store,
    /// Whether the store is audited after its commits and crashes, which takes time.
    pub(crate) is_audited: bool,
    /// The first difference between the store and the oracle.
    pub(crate) mismatch: Option<Mismatch>,
    /// The last step that an fsync has covered.
    pub(crate) synced_step: u64,
    /// The number of fsyncs that committed at least one write.
    pub(crate) commits: u64,
    /// The store's incarnation history.
    pub(crate) past: IncarnationHistory,
    /// The last seen incarnations of other nodes that are durable in the store.
    pub(crate) known: LastSeenIncarnations,
    /// The last process that ran on the store.
    pub(crate) incarnation: Option<Incarnation>,
    /// The latest progress of each peer's store that was reported to this node. Ghost state, which
    /// the checks use instead of `known`.
    pub(crate) peer_progress: BTreeMap<NodeId, Progress>,
    /// The time by which that progress must be committed, if some is not. Ghost state.
    pub(crate) peers_due_us: Option<u64>,
}

/// The latest version of all records, and an undo log of the unsynced writes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Oracle {
    records: BTreeMap<RecordKey, Stored>,
    /// Unsynced writes, oldest first.
    tail: VecDeque<Write>,
    /// The number of the most recent step.
    step: u64,
    /// The reads through [`Storage`]: one per lookup or scan, and one per scanned record.
    pub(crate) reads: Cell<u64>,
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

/// The part of an oracle that belongs to one shard, for reading.
pub(crate) struct ShardDisk<'a> {
    pub(crate) oracle: &'a Oracle,
    pub(crate) shard: u16,
    pub(crate) shards: u16,
}

impl Disk {
    /// Creates an empty disk, whose store is audited if there are settings for it.
    pub(crate) fn new(store: Option<&StoreSettings>) -> Self {
        Self { store: Store::new(store), is_audited: store.is_some(), ..Self::default() }
    }

    /// Opens the store for a new process.
    pub(crate) fn open(&mut self) {
        let opened = self.store.open();
        self.note(opened);
        self.forget_progress();
    }

    /// Returns one shard's part of the oracle.
    pub(crate) fn of_shard(&self, shard: u16, shards: u16) -> ShardDisk<'_> {
        ShardDisk { oracle: &self.oracle, shard, shards }
    }

    /// Gives `work` the storage of one shard, whose reads seem to wait as long as `waits`.
    pub(crate) fn access<T>(
        &mut self,
        [shard, shards]: [u16; 2],
        storage: &mut ShardStorage,
        waits: Duration,
        work: impl FnOnce(&mut Compared<'_>) -> T,
    ) -> T {
        let reader = self.store.reader(waits);
        let mut compared = Compared {
            oracle: &mut self.oracle,
            shard,
            shards,
            records: storage.over(&reader),
            mismatch: OnceCell::new(),
        };
        let result = work(&mut compared);
        let mismatch = compared.mismatch.into_inner();
        self.note(mismatch.map_or(Ok(()), Err));
        result
    }

    /// Returns what the store has read and written, if it is audited.
    pub(crate) fn activity(&self) -> Option<Activity> {
        self.is_audited.then(|| self.store.activity())
    }

    /// Reads the committed state of a record from the store; `None` if that fails.
    pub(crate) fn prefetch(&self, key: &RecordKey, waits: Duration) -> Option<Loaded> {
        Loaded::read(&self.store.reader(waits), key).ok()
    }

    /// Queues a writer's commit for the next round.
    pub(crate) fn queue(&mut self, commit: Commit) {
        // A round that has begun must not take in a commit that has come later.
        if self.queued.back().is_some_and(|(step, _)| *step == self.oracle.step) {
            self.oracle.step += 1;
        }
        self.queued.push_back((self.oracle.step, commit));
    }

    /// Whether writes or commits wait for an fsync.
    pub(crate) fn needs_sync(&self) -> bool {
        self.has_tail() || !self.queued.is_empty()
    }

    /// Whether a shard has an unsynced write in the steps up to `step`.
    pub(crate) fn has_unsynced(&self, shard: u16, step: u64) -> bool {
        let mut earlier = self.oracle.tail.iter().take_while(|write| write.step <= step);
        earlier.any(|write| write.writer == shard)
    }

    /// Begins the next step, and returns its number. All writes until the next one belong to it.
    pub(crate) fn begin_step(&mut self) -> u64 {
        self.oracle.step += 1;
        self.oracle.step
    }

    /// The sequence number of the current state-machine step, with which new writes are tagged.
    pub(crate) fn step(&self) -> u64 {
        self.oracle.step
    }

    /// Returns the store's last incarnation and commit count.
    pub(crate) fn progress(&self) -> Progress {
        (self.incarnation, self.commits)
    }

    /// Records a peer's reported progress in the ghost state, and when it must be stored.
    pub(crate) fn record_progress(&mut self, peer: NodeId, run: Run, now_us: u64) {
        let known = self.peer_progress.entry(peer).or_default();
        let progress = (Some(run.incarnation), run.commits);
        if progress > *known {
            let due_us = now_us + if progress.0 == known.0 { SAVE_PEERS_WITHIN_US } else { 0 };
            self.peers_due_us = Some(due_us.min(self.peers_due_us.unwrap_or(u64::MAX)));
            *known = progress;
        }
    }

    /// Forgets what a process was told of its peers, but has not made durable.
    fn forget_progress(&mut self) {
        self.peer_progress = progress_of(&self.known);
        self.peers_due_us = None;
    }

    /// Whether only the peers' incarnations wait for an fsync.
    pub(crate) fn has_only_peers(&self) -> bool {
        let is_peers =
            |commit: &Commit| matches!(&commit.writes[..], [it] if it.key == PEER_INCARNATIONS);
        self.oracle.tail.iter().all(|write| write.writer == MEMBERSHIP)
            && self.queued.iter().all(|(_, commit)| is_peers(commit))
    }

    /// Whether there are unsynced writes.
    pub(crate) fn has_tail(&self) -> bool {
        !self.oracle.tail.is_empty()
    }

    /// Runs a round that makes all writes up to a step durable, and audits the store.
    pub(crate) fn sync(&mut self, step: u64, rng: &mut Rng) -> Marks {
        // A power loss costs a full scan, so a larger store gets fewer.
        let loses_power = rng.below(self.oracle.records.len() as u64 / 2 + 1) == 0;
        let before = if loses_power { self.durable_contents() } else { None };

        let writes = self.oracle.tail.partition_point(|write| write.step <= step);
        let mut keys = Vec::new();
        for write in self.oracle.tail.drain(..writes) {
            if let (Before::Record(key, _), true) = (write.before, self.is_audited) {
                keys.push(key);
            }
        }
        self.commits += u64::from(writes > 0);
        self.synced_step = step;

        let commits = self.queued.partition_point(|(queued, _)| *queued <= step);
        let round = self.queued.drain(..commits).map(|(_, commit)| commit).collect();
        let marks = self.run_round(round);
        let mut checked =
            keys.iter().try_for_each(|key| self.store.check_record(key, self.durable(key)));
        if let Some(before) = before
            && let Some(after) = self.durable_contents()
        {
            checked = checked.and_then(|()| self.store.check_power_loss(&before, &after, rng));
        }
        self.note(checked);
        marks
    }

    fn run_round(&mut self, round: Vec<Commit>) -> Marks {
        let mut marks = Marks::new();
        let committed = self.store.commit(round, &mut marks);
        self.note(committed);
        if marks.iter().any(|(writer, _)| writer.0 == MEMBERSHIP) {
            let row = self.store.reader(Duration::ZERO).read(PEER_INCARNATIONS);
            match row.ok().and_then(|row| decode_peers(row.as_deref())) {
                Some(known) => self.known = known,
                None => self.note(Err(
                    Mismatch::new("cannot read its peers".to_owned()).when("after a commit")
                )),
            }
        }
        marks
    }

    /// Returns what a restart must find in the store, if it is audited.
    fn durable_contents(&self) -> Option<Contents> {
        if !self.is_audited {
            return None;
        }
        let commits = self.store.commits();
        let mut records: BTreeMap<&RecordKey, &Stored> = self.oracle.records.iter().collect();
        for write in self.oracle.tail.iter().rev() {
            if let Before::Record(key, before) = &write.before {
                records.insert(key, before);
            }
        }
        let present = records.into_iter().filter(|(_, stored)| **stored != Stored::Absent);
        let records = present.map(|(key, stored)| (key.clone(), stored.clone())).collect();
        Some(Contents { records, membership: self.durable_saved().map(encode_membership), commits })
    }

    /// Keeps the first difference between the store and the oracle.
    fn note(&mut self, checked: Result<(), Mismatch>) {
        if let Err(mismatch) = checked {
            self.mismatch.get_or_insert(mismatch);
        }
    }

    /// Rolls back a suffix of each writer's unsynced steps. `keep` maps a writer's number of
    /// unsynced steps to the number that may survive. Returns the number of lost steps.
    ///
    /// The store commits the rest, and loses power in a round with that suffix.
    pub(crate) fn crash(&mut self, keep: impl FnMut(u64) -> u64, rng: &mut Rng) -> u64 {
        let (first_lost, lost_steps) = self.choose_lost(keep);
        let is_kept = |writer, step| first_lost.get(&writer).is_none_or(|first| step < *first);
        while let Some(write) = self.oracle.tail.pop_back() {
            match write.before {
                _ if is_kept(write.writer, write.step) => {}
                Before::Record(key, before) => drop(self.oracle.set(key, before)),
                Before::Saved(before) => self.saved = before,
            }
        }

        let mut kept = Vec::new();
        let mut lost = Vec::new();
        for (step, commit) in self.queued.drain(..) {
            if is_kept(commit.shard.0, step) { kept.push(commit) } else { lost.push(commit) }
        }
        self.run_round(kept);
        let checked = self.store.crash(lost, self.durable_contents().as_ref(), rng);
        self.note(checked);
        self.forget_progress();
        lost_steps
    }

    /// Returns the first step that each writer loses in a crash, and the number of lost steps.
    fn choose_lost(&self, mut keep: impl FnMut(u64) -> u64) -> (BTreeMap<u16, u64>, u64) {
        let mut steps: BTreeMap<u16, Vec<u64>> = BTreeMap::new();
        for write in &self.oracle.tail {
            let of_writer = steps.entry(write.writer).or_default();
            if of_writer.last() != Some(&write.step) {
                of_writer.push(write.step);
            }
        }
        let mut lost = 0;
        let mut first_lost = BTreeMap::new();
        for (writer, steps) in steps {
            let kept = keep(steps.len() as u64).min(steps.len() as u64);
            let Some(&first) = steps.get(kept as usize) else { continue };
            // A store keeps all steps of a commit, or none.
            let mut earlier = self.queued.iter().filter(|(step, _)| *step < first);
            let last_kept = earlier.rfind(|(_, commit)| commit.shard.0 == writer);
            let first = last_kept.map_or(0, |(step, _)| step + 1);
            lost += steps.iter().filter(|step| **step >= first).count() as u64;
            first_lost.insert(writer, first);
        }
        (first_lost, lost)
    }

    /// Returns the latest membership state, synced or not.
    pub(crate) fn saved(&self) -> Option<Arc<PersistentState>> {
        self.saved.clone()
    }

    /// Returns the durable membership state, ignoring unsynced writes.
    pub(crate) fn durable_saved(&self) -> Option<&PersistentState> {
        let first = self.oracle.tail.iter().find_map(|write| match &write.before {
            Before::Saved(before) => Some(before),
            Before::Record(..) => None,
        });
        first.unwrap_or(&self.saved).as_deref()
    }

    /// Writes the membership state in a step and a commit of its own, and returns that step.
    pub(crate) fn save(&mut self, saved: Arc<PersistentState>) -> u64 {
        let key = Bytes::from_static(storage::MEMBERSHIP);
        let write = commit::Write::new(key, Some(encode_membership(&saved)));
        self.commit_metadata(vec![write], Some(saved))
    }

    /// Queues a commit of the control thread, which may have a `saved` state. Returns its step.
    pub(crate) fn commit_metadata(
        &mut self,
        writes: Vec<commit::Write>,
        saved: Option<Arc<PersistentState>>,
    ) -> u64 {
        let step = self.begin_step();
        self.queue(Commit { shard: ShardId(MEMBERSHIP), step, writes, dead_bytes: 0 });
        let before = Before::Saved(self.saved.clone());
        self.oracle.tail.push_back(Write { step, writer: MEMBERSHIP, before });
        self.saved = saved.or(self.saved.take());
        step
    }

    pub(crate) fn records(&self) -> &BTreeMap<RecordKey, Stored> {
        &self.oracle.records
    }

    /// Returns the writes of the current step as (key, before, after), newest first.
    pub(crate) fn written(&self) -> impl Iterator<Item = (&RecordKey, &Stored, &Stored)> {
        let now = self.oracle.tail.iter().rev().take_while(|write| write.step == self.oracle.step);
        now.filter_map(|write| match &write.before {
            Before::Record(key, before) => Some((key, before, self.record(key))),
            Before::Saved(_) => None,
        })
    }

    /// Returns the latest version of a record, synced or not.
    pub(crate) fn record(&self, key: &RecordKey) -> &Stored {
        self.oracle.records.get(key).unwrap_or(&Stored::Absent)
    }

    /// Returns the durable version of a record, ignoring unsynced writes.
    pub(crate) fn durable(&self, key: &RecordKey) -> &Stored {
        let first = self.oracle.tail.iter().find_map(|write| match &write.before {
            Before::Record(written, before) if written == key => Some(before),
            Before::Record(..) | Before::Saved(_) => None,
        });
        first.or_else(|| self.oracle.records.get(key)).unwrap_or(&Stored::Absent)
    }

    /// Whether the last write of a record is on disk.
    pub(crate) fn is_synced(&self, key: &RecordKey) -> bool {
        let mut unsynced = self.oracle.tail.iter();
        !unsynced.any(|write| matches!(&write.before, Before::Record(of, _) if of == key))
    }

    /// Corrupts a synced record, so that it reads as a checksum failure.
    pub(crate) fn corrupt(&mut self, key: &RecordKey, rng: &mut Rng) {
        // Another flip could undo the first.
        if let Some(stored @ Stored::Found(_)) = self.oracle.records.get_mut(key) {
            *stored = Stored::Corrupt;
            self.store.corrupt(key, rng);
        }
    }

    /// Replaces a synced record behind the back of the node's process.
    pub(crate) fn overwrite(&mut self, key: &RecordKey, stored: Stored) {
        let record = match stored.clone() {
            Stored::Found(record) => Some(record),
            Stored::Corrupt => Some(Record::default()),
            Stored::Absent => None,
        };
        self.store.overwrite(key, record.clone());
        self.oracle.set(key.clone(), record.map_or(Stored::Absent, Stored::Found));
        if stored == Stored::Corrupt {
            self.corrupt(key, &mut Rng::new(0));
        }
    }
}

impl Oracle {
    /// Writes or removes a record in a shard's current step.
    pub(crate) fn write(&mut self, shard: u16, key: RecordKey, record: Option<Record>) {
        let before = self.set(key.clone(), record.map_or(Stored::Absent, Stored::Found));
        let before = Before::Record(key, before);
        self.tail.push_back(Write { step: self.step, writer: shard, before });
    }

    /// Replaces a record without an undo log entry, and returns the previous one.
    fn set(&mut self, key: RecordKey, stored: Stored) -> Stored {
        let before = match stored {
            Stored::Absent => self.records.remove(&key),
            Stored::Found(_) | Stored::Corrupt => self.records.insert(key, stored),
        };
        before.unwrap_or(Stored::Absent)
    }
}

/// Decodes the row of the peers' incarnations; `None` if it is corrupt.
pub(crate) fn decode_peers(row: Option<&[u8]>) -> Option<LastSeenIncarnations> {
    let Some(sealed) = row else { return Some(LastSeenIncarnations::default()) };
    let bytes = checksum::verify(PEER_INCARNATIONS, sealed).ok()?;
    Some(decode_incarnations(bytes).ok()?.into_iter().collect())
}

/// Returns the progress of each of these peers.
pub(crate) fn progress_of(peers: &LastSeenIncarnations) -> BTreeMap<NodeId, Progress> {
    peers.iter().map(|peer| (peer.node, (Some(peer.run.incarnation), peer.run.commits))).collect()
}

impl Storage for ShardDisk<'_> {
    fn read(&self, key: &RecordKey) -> Stored {
        self.oracle.reads.update(|reads| reads + 1);
        self.oracle.records.get(key).cloned().unwrap_or(Stored::Absent)
    }

    fn write(&mut self, key: RecordKey, _: Option<Record>) {
        unreachable!("a check writes {key}");
    }

    fn scan(
        &self,
        from: &RecordKey,
        until: Option<Partition>,
        limit: usize,
    ) -> Vec<(RecordKey, Stored)> {
        let records = self.oracle.records.range(from..);
        let found: Vec<_> = records
            .take_while(|(key, _)| until.is_none_or(|until| key.partition < until))
            .filter(|(key, _)| shard_of(key.partition, self.shards) == self.shard)
            .take(limit)
            .map(|(key, stored)| (key.clone(), stored.clone()))
            .collect();
        self.oracle.reads.update(|reads| reads + 1 + found.len() as u64);
        found
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_driver::Limits;
    use cartwheel_protocol::{bucket::BucketName, key::Key};

    use super::*;

    fn key(partition: u32, name: &str) -> RecordKey {
        let bucket = BucketName::new("b").expect("a valid name");
        RecordKey { partition: Partition(partition), key: Key::new(bucket, name.as_bytes()) }
    }

    fn write(disk: &mut Disk, shard: u16, key: &RecordKey) {
        disk.begin_step();
        let mut storage = ShardStorage::new(ShardId(shard), 2, &Limits::default());
        let record = Some(Record::default());
        disk.access([shard, 2], &mut storage, Duration::ZERO, |it| it.write(key.clone(), record));
        storage.end_step();
        disk.queue(storage.take_commit().expect("a step has ended"));
    }

    #[test]
    fn a_crash_keeps_a_prefix_of_each_shards_steps() {
        let mut disk = Disk::default();
        let keys = [key(0, "a"), key(1, "b"), key(0, "c"), key(1, "d")];
        write(&mut disk, 0, &keys[0]);
        let rng = &mut Rng::of(0, 0);
        disk.sync(1, rng);
        (1..4).for_each(|at| write(&mut disk, (at % 2) as u16, &keys[at]));
        assert_eq!(disk.durable(&keys[2]), &Stored::Absent);
        assert!(disk.written().map(|(key, _, _)| key).eq([&keys[3]]));
        let mut restored = disk.clone();
        assert_eq!(restored.crash(|steps| steps, rng), 0);
        assert_eq!(restored.records().len(), 4);
        // Shard 0 has one unsynced step, and shard 1 has two.
        assert_eq!(disk.crash(|steps| steps - 1, rng), 2);
        assert_eq!(disk.records().keys().collect::<Vec<_>>(), [&keys[0], &keys[1]]);
        assert!(!disk.has_tail());
    }

    #[test]
    fn a_shard_sees_its_own_partitions() {
        let mut disk = Disk::default();
        let keys = [key(0, "a"), key(1, "b"), key(2, "c")];
        keys.iter().for_each(|key| write(&mut disk, (key.partition.0 % 2) as u16, key));
        let shard = disk.of_shard(0, 2);
        let from = RecordKey::start_of(Partition(0));
        let found = |until| shard.scan(&from, until, 9).into_iter().map(|(key, _)| key);
        assert!(found(None).eq([keys[0].clone(), keys[2].clone()]));
        assert!(found(Some(Partition(2))).eq([keys[0].clone()]));
    }
}
