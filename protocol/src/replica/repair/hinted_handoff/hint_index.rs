//! The hint index: how many hints each partition holds for each owner. With it, hinted handoff
//! reads only the partitions that have something for a peer that responds.
//!
//! The index is in memory. A partition is counted by a scan after a restart or a view change, and
//! every write of a hint adjusts its counts.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use crate::{
    id::NodeId,
    key::{Partition, RecordKey},
    record::{Record, Stored},
    replica::{
        env::Env,
        own_copy,
        repair::{
            hinted_handoff::hint_targets,
            pages::{self, MAX_READ, MIN_READ, PageLimit},
        },
    },
    versions::object::Digest,
};

/// The number of hints per target, without zeros.
type Counts = BTreeMap<NodeId, usize>;

/// A shard's hint index.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct HintIndex {
    /// The partitions that may hold records which this node does not own. Only a scan that finds
    /// none removes a partition, because draining relies on it (H3).
    partitions: BTreeMap<Partition, Counts>,
    /// The sum of all partitions' counts.
    totals: Counts,
    /// Whether a view bump has made all counts wrong while a partition was being counted.
    is_outdated: bool,
    /// The partitions whose counts may be wrong or missing, except for the one being counted.
    uncounted: BTreeSet<Partition>,
    counting: Option<Count>,
    /// The owners that have acknowledged a hint, each with the digest of the version that it holds.
    /// They remain its targets while the receipts of others are expected.
    pub(super) receipts: BTreeMap<RecordKey, BTreeMap<NodeId, Digest>>,
}

/// The count of a partition, as far as it has come.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
struct Count {
    next: RecordKey,
    /// `None` until a record is found.
    counts: Option<Counts>,
}

/// A page of the records of one partition that this node does not own.
pub(super) struct HintPage {
    /// The records, each with its targets. One of a bucket that the view lacks has none.
    pub(super) hints: Vec<(RecordKey, Record, Vec<NodeId>)>,
    /// The start of the next page; `None` at the end of the partition.
    pub(super) next: Option<RecordKey>,
}

/// The number of partitions that one step counts at most, since empty ones do not fill its page.
const PARTITIONS_PER_STEP: u8 = 64;

impl HintIndex {
    /// Returns the number of hints, one per record and target.
    pub(crate) fn len(&self) -> usize {
        self.totals.values().sum()
    }

    /// Returns whether every partition has been counted in the current view.
    pub(crate) fn is_complete(&self) -> bool {
        self.uncounted.is_empty() && self.counting.is_none()
    }

    /// Returns whether no partition is known to hold records which this node does not own.
    pub(super) fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Returns the partitions that may hold hints, except for those that await their count.
    pub(super) fn counted(&self) -> impl Iterator<Item = Partition> + '_ {
        let counting = self.counting.as_ref().map(|count| count.next.partition);
        let partitions = self.partitions.keys().copied();
        partitions.filter(move |of| Some(*of) != counting && !self.uncounted.contains(of))
    }

    pub(super) fn targets(&self, partition: Partition) -> impl Iterator<Item = NodeId> + '_ {
        self.partitions.get(&partition).into_iter().flat_map(Counts::keys).copied()
    }

    pub(super) fn count_for(&self, owner: NodeId) -> usize {
        self.totals.get(&owner).copied().unwrap_or(0)
    }

    /// Forgets the receipts for a hint, which has just been counted towards another quorum. Their
    /// senders may have lost their disks before that write (H1).
    pub(crate) fn forget_receipts(&mut self, key: &RecordKey) {
        self.receipts.remove(key);
    }

    pub(super) fn recount(&mut self, partition: Partition) {
        self.uncounted.insert(partition);
    }

    /// Replaces a partition's counts, or removes it with `None`. Returns the previous ones.
    fn replace(&mut self, partition: Partition, counts: Option<Counts>) -> Option<Counts> {
        for (owner, count) in counts.iter().flatten() {
            *self.totals.entry(*owner).or_default() += count;
        }
        let previous = match counts {
            Some(counts) => self.partitions.insert(partition, counts),
            None => self.partitions.remove(&partition),
        };
        for (owner, count) in previous.iter().flatten() {
            self.totals.entry(*owner).and_modify(|total| *total -= count);
        }
        self.totals.retain(|_, total| *total > 0);
        previous
    }

    /// Has the partitions counted again whose last hint is gone.
    pub(super) fn recount_settled(&mut self) {
        let settled = self.partitions.iter().filter(|(_, counts)| counts.is_empty());
        self.uncounted.extend(settled.map(|(partition, _)| *partition));
    }
}

/// Has the partitions counted again in a new view, in which every hint targets all owners (H1).
/// A view bump changes no owner, so it concerns only those that hold hints. It lets a running count
/// finish first, or else the bumps of a reap run would keep it from ever reaching the later ones.
pub(super) fn adopt(env: &mut Env<'_>, is_bump: bool) {
    let mut index = core::mem::take(env.hints);
    index.receipts.clear();
    index.is_outdated = is_bump && index.counting.is_some();
    if !is_bump {
        index.counting = None;
        index.uncounted.clear();
        for partition in env.view.partitions().iter().filter(|of| env.shard.holds(*of)) {
            if owns_all(env, partition) {
                index.replace(partition, None);
            } else {
                index.recount(partition);
            }
        }
    } else if !index.is_outdated {
        index.uncounted.extend(index.partitions.keys());
    }
    *env.hints = index;
}

/// Adjusts the counts before a record is replaced by `after`.
pub(crate) fn update(env: &mut Env<'_>, key: &RecordKey, after: Option<&Record>) {
    let Some(bucket) = env.bucket(key).filter(|bucket| !env.owns(key, bucket)) else { return };
    mutant!(HintNotIndexed, if after.is_some() => return);
    let targets = |record| hint_targets::at_non_owner(env, key, bucket.n, record);
    let before = env.storage.read(key);
    let removed = if let Stored::Found(record) = &before { targets(record) } else { Vec::new() };
    let added = after.map_or_else(Vec::new, targets);
    let index = &mut *env.hints;
    let has_passed =
        |count: &&mut Count| count.next.partition == key.partition && *key < count.next;
    if let Some(count) = index.counting.as_mut().filter(has_passed) {
        adjust(count.counts.get_or_insert_default(), &removed, &added);
    }
    let mut counts = index.replace(key.partition, None).unwrap_or_default();
    adjust(&mut counts, &removed, &added);
    index.replace(key.partition, Some(counts));
}

fn adjust(counts: &mut Counts, removed: &[NodeId], added: &[NodeId]) {
    for owner in removed {
        counts.entry(*owner).and_modify(|count| *count -= 1);
    }
    for owner in added {
        *counts.entry(*owner).or_default() += 1;
    }
    counts.retain(|_, count| *count > 0);
}

/// Counts up to one page of records. Returns the partitions with hints whose count has ended.
pub(super) fn count_page(env: &mut Env<'_>) -> Vec<Partition> {
    let mut counted = Vec::new();
    let mut limit = PageLimit::new(env.config, env.config.handoff_page);
    for _ in 0..PARTITIONS_PER_STEP {
        let begin = |partition| Count { next: RecordKey::start_of(partition), counts: None };
        let count = env.hints.counting.take();
        let count = count.or_else(|| env.hints.uncounted.pop_first().map(begin));
        let Some(Count { next: from, mut counts }) = count else { break };
        let partition = from.partition;

        let HintPage { hints, next } = read_page(env, from, &mut limit);
        for (_, _, targets) in hints {
            adjust(counts.get_or_insert_default(), &[], &targets);
        }
        match (next, counts) {
            (Some(next), counts) => env.hints.counting = Some(Count { next, counts }),
            (None, counts) => {
                counted.extend(counts.as_ref().map(|_| partition));
                env.hints.replace(partition, counts);
            }
        }

        let index = &mut *env.hints;
        if index.is_complete() && core::mem::take(&mut index.is_outdated) {
            index.uncounted.extend(index.partitions.keys());
        }
        if limit.is_reached() {
            break;
        }
    }

    counted
}

/// Reads a page that begins with `from`, and deducts it from `limit`. It seeks past the buckets
/// that this node owns.
pub(super) fn read_page(env: &mut Env<'_>, mut from: RecordKey, limit: &mut PageLimit) -> HintPage {
    let until = Some(Partition(from.partition.0 + 1));
    let mut hints = Vec::new();
    loop {
        let count = hints.len().min(limit.records).clamp(MIN_READ, MAX_READ);
        let read = env.storage.scan(&from, until, count);
        let mut is_end = read.len() < count;

        for (key, stored) in read {
            limit.deduct(key.key.name.len() + pages::size_of(&stored));
            let stored = own_copy::inspect(env, &key, stored);
            let bucket = env.bucket(&key);
            let is_owned = bucket.is_some_and(|bucket| env.owns(&key, bucket));
            from = if is_owned { key.after_bucket() } else { key.clone().successor() };
            if !is_owned && stored != Stored::Absent {
                let record =
                    if let Stored::Found(record) = stored { record } else { Record::default() };
                let targets = bucket.map(|of| hint_targets::at_non_owner(env, &key, of.n, &record));
                hints.push((key, record, targets.unwrap_or_default()));
            }
            if is_owned || limit.is_reached() {
                is_end = false;
                break;
            }
        }

        if is_end || limit.is_reached() {
            return HintPage { hints, next: (!is_end).then_some(from) };
        }
    }
}

/// Whether the node owns the partition's keys in every bucket, so that no record in it is a hint.
fn owns_all(env: &Env<'_>, partition: Partition) -> bool {
    mutant!(HandoffSkipsOwned, return mutants::owns_any(env, partition));
    let min_n = env.view.layout().buckets().iter().map(|bucket| bucket.n).min();
    min_n.is_some_and(|n| env.view.owns(env.me, partition, n))
}

#[cfg(feature = "mutants")]
mod mutants {
    use super::*;

    /// `handoff-skips-owned`: returns whether the node owns the partition's keys in any bucket.
    pub(super) fn owns_any(env: &Env<'_>, partition: Partition) -> bool {
        env.view.layout().sizes().into_iter().any(|n| env.view.owns(env.me, partition, n))
    }
}
