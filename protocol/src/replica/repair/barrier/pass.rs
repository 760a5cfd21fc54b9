//! One pass of a barrier: a shard pushes its records to their owners, one batch at a time.
//!
//! A record is pushed as an offer, which the owner acknowledges after its fsync. An owner skips
//! the branches of its Merkle tree that equal the other owner's. Most records of a differing leaf
//! are equal too, so an offer begins with only the digest (H4).
//!
//! Anti-entropy's own exchanges would prove nothing: they skip pairs that were equal once, their
//! pushes are not acknowledged, and a delayed response looks like a new one. A pass therefore
//! compares a nonce in place of a branch's sum. The response echoes it and, since it differs, lists
//! the sums of the branch's children.

use alloc::{collections::BTreeMap, vec, vec::Vec};

use super::PassScope;
use crate::{
    id::NodeId,
    key::{Key, RecordKey},
    merkle::{Branch, Differing, Sum, TreeId},
    message::{Body, Sender},
    record::Stored,
    replica::{
        env::Env,
        own_copy,
        repair::{
            anti_entropy,
            hinted_handoff::hint_targets,
            pages,
            transfer::{Snapshot, Transfers},
        },
        step::{Effect, SyncToken, Timer},
    },
    ring::view::ViewId,
    versions::object::Digest,
};

/// The minimum pause between two batches, in milliseconds, which lets foreground requests run.
const BATCH_GAP_MS: u32 = 1;

/// A pass in progress.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct Pass {
    number: u64,
    /// The view in which the pass began. Acknowledgements from older views do not count.
    view: ViewId,
    /// The remaining work. It is a stack, so that a page is pushed before the next one is read.
    tasks: Vec<Task>,
    /// The tasks of this batch that await a response, with the digest of each pushed object.
    awaited: BTreeMap<Task, Option<Digest>>,
    /// The approximate size of the records that this batch has read.
    bytes: usize,
    /// The number of timeouts since the last response.
    timeouts: u8,
}

#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
enum Task {
    /// Finds the children of a branch that differ at another owner.
    Compare { to: NodeId, tree: TreeId, branch: Branch },
    /// Reads a page of the keys under a branch, for the owner `to` or else for their hint targets.
    Scan { to: Option<NodeId>, tree: TreeId, branch: Branch, after: Option<Key> },
    /// Offers the current snapshot of a record to an owner.
    Push { to: NodeId, key: RecordKey },
}

impl Pass {
    pub(super) fn start(env: &mut Env<'_>, number: u64, scope: PassScope) -> Self {
        let mut tasks = Vec::new();
        for n in env.view.layout().sizes() {
            for partition in env.view.partitions().iter().filter(|of| env.shard.holds(*of)) {
                tasks.extend(first_tasks(env, TreeId { partition, n }, scope));
            }
        }
        let view = env.view.id();
        let pass = Self { number, view, tasks, awaited: BTreeMap::new(), bytes: 0, timeouts: 0 };
        pass.maybe_end_batch(env);
        pass
    }

    /// Handles the timer: runs the next batch, beginning with the tasks that got no response. A
    /// pending offer is retransmitted by its window. Replacing it by a newer snapshot could keep a
    /// hot key from ever arriving.
    pub(crate) fn run_batch(&mut self, env: &mut Env<'_>, transfers: &mut Transfers) {
        if !self.awaited.is_empty() {
            self.timeouts = self.timeouts.saturating_add(1);
        }
        let repeated = self.repeat(|task, digest| match task {
            Task::Push { to, key } => transfers.pending(*to, key) != digest,
            Task::Compare { .. } | Task::Scan { .. } => true,
        });
        let count = if self.awaited.is_empty() { env.config.anti_entropy_batch } else { repeated };

        self.bytes = 0;
        let mut offers = BTreeMap::<NodeId, Vec<_>>::new();
        for _ in 0..count {
            let Some(task) = self.tasks.pop() else { break };
            match task {
                Task::Compare { to, tree, branch } => {
                    let sums = [(branch, self.nonce(env))].into();
                    env.send(to, tree.partition, Body::Compare { n: tree.n, sums, is_nonce: true });
                    self.awaited.insert(task, None);
                }
                Task::Scan { to, tree, branch, after } => {
                    self.scan(env, to, tree, branch, after.as_ref());
                }
                Task::Push { to, key } => {
                    if let Some(snapshot) = self.push(env, to, &key) {
                        offers.entry(to).or_default().push((key, snapshot));
                    }
                }
            }
            if self.bytes >= env.config.page_bytes {
                break;
            }
        }

        for (to, records) in offers {
            transfers.offer(env, to, records);
        }

        if !self.awaited.is_empty() {
            let factor = 1 << self.timeouts.min(env.config.retransmit_doublings);
            env.set_timer(Timer::Barrier, env.config.transfer_timeout_ms.saturating_mul(factor));
        }
        self.maybe_end_batch(env);
    }

    /// Pushes the awaited records again, because a view bump has discarded their offers.
    pub(crate) fn repeat_offers(&mut self, env: &mut Env<'_>) {
        if self.repeat(|task, _| matches!(task, Task::Push { .. })) > 0 {
            self.maybe_end_batch(env);
        }
    }

    /// Puts the selected ones of the awaited tasks back on the stack, and returns their number.
    fn repeat(&mut self, selects: impl Fn(&Task, Option<Digest>) -> bool) -> usize {
        let (repeated, rest): (BTreeMap<_, _>, _) = core::mem::take(&mut self.awaited)
            .into_iter()
            .partition(|(task, digest)| selects(task, *digest));
        self.awaited = rest;
        let count = repeated.len();
        self.tasks.extend(repeated.into_keys());
        count
    }

    /// Handles the response to a comparison, if it is one of this pass.
    pub(crate) fn compared(
        &mut self,
        env: &mut Env<'_>,
        to: NodeId,
        tree: TreeId,
        of: Sum,
        differing: Option<&[Differing]>,
    ) {
        let (Some([(branch, theirs)]), Some(own)) = (differing, env.trees.tree(tree)) else {
            return;
        };
        let branch = *branch;
        let task = Task::Compare { to, tree, branch };
        if of != self.nonce(env) || self.awaited.remove(&task).is_none() {
            return;
        }
        for (digit, sum) in own.children(branch, env.config.tree_depth) {
            if !theirs.contains(&(digit, sum)) {
                self.tasks.push(visit(env, to, tree, branch.child(digit)));
            }
        }
        self.timeouts = 0;
        self.maybe_end_batch(env);
    }

    /// Handles an offer's acknowledgement. It counts even if the record has been written since.
    pub(crate) fn acknowledged(
        &mut self,
        env: &mut Env<'_>,
        from: Sender,
        key: &RecordKey,
        digest: Digest,
    ) {
        let task = Task::Push { to: from.node, key: key.clone() };
        if from.view >= self.view && self.awaited.get(&task) == Some(&Some(digest)) {
            self.awaited.remove(&task);
            self.timeouts = 0;
            self.maybe_end_batch(env);
        }
    }

    /// Returns an owner whose response has timed out.
    pub(super) fn overdue(&self) -> Option<NodeId> {
        match self.awaited.keys().next().filter(|_| self.timeouts > 0)? {
            Task::Compare { to, .. } | Task::Push { to, .. } => Some(*to),
            Task::Scan { to, .. } => *to,
        }
    }

    fn scan(
        &mut self,
        env: &mut Env<'_>,
        to: Option<NodeId>,
        tree: TreeId,
        branch: Branch,
        after: Option<&Key>,
    ) {
        let page = anti_entropy::read_leaves(env, tree, &[branch], after);
        if page.last.is_some() {
            self.tasks.push(Task::Scan { to, tree, branch, after: page.last });
        }
        for (key, stored) in page.records {
            self.bytes += pages::size_of(&stored);
            let key = RecordKey { partition: tree.partition, key };
            if env.bucket(&key).is_none_or(|bucket| bucket.is_deleted()) {
                continue;
            }
            let Stored::Found(record) = own_copy::inspect(env, &key, stored) else { continue };
            let owners = match to {
                Some(owner) => vec![owner],
                None => hint_targets::at_non_owner(env, &key, tree.n, &record),
            };
            self.tasks.extend(owners.into_iter().map(|to| Task::Push { to, key: key.clone() }));
        }
    }

    /// Returns the version to offer, unless the record was handed off or reaped after the scan.
    fn push(&mut self, env: &mut Env<'_>, to: NodeId, key: &RecordKey) -> Option<Snapshot> {
        let Stored::Found(record) = own_copy::read(env, key) else { return None };
        let snapshot = Snapshot::new(key, record.object);
        self.bytes += snapshot.object.size_hint();
        mutant!(BarrierIgnoresAcks, return Some(snapshot));
        self.awaited.insert(Task::Push { to, key: key.clone() }, Some(snapshot.digest));
        Some(snapshot)
    }

    /// Schedules the next batch, or the final fsync, unless a response is outstanding.
    fn maybe_end_batch(&self, env: &mut Env<'_>) {
        if !self.awaited.is_empty() {
            return;
        }
        if self.tasks.is_empty() {
            env.cancel_timer(Timer::Barrier);
            env.effects.push(Effect::Sync(SyncToken::Barrier(self.number)));
        } else {
            pages::pause(env, Timer::Barrier, BATCH_GAP_MS, self.bytes);
        }
    }

    /// Returns a sum that no other pass of this node sends for the same partition.
    fn nonce(&self, env: &Env<'_>) -> Sum {
        Sum((u128::from(env.incarnation.0) << 64) | u128::from(self.number))
    }
}

/// Returns the tasks that cover a tree's keys, whether or not this node owns them.
fn first_tasks(env: &Env<'_>, tree: TreeId, scope: PassScope) -> Vec<Task> {
    let owners = env.view.owners(tree.partition, tree.n);
    let is_owner = owners.contains(&env.me);
    if is_owner && scope == PassScope::Everything {
        let others = owners.iter().filter(|owner| **owner != env.me);
        others.map(|to| visit(env, *to, tree, Branch::ROOT)).collect()
    } else if !is_owner && scope >= PassScope::Hints {
        mutant!(BarrierSkipsHints, return Vec::new());
        vec![Task::Scan { to: None, tree, branch: Branch::ROOT, after: None }]
    } else {
        Vec::new()
    }
}

/// Returns the task for a branch that may differ at the owner `to`. Without anti-entropy there are
/// no trees, and all records are pushed.
fn visit(env: &Env<'_>, to: NodeId, tree: TreeId, branch: Branch) -> Task {
    if branch.depth < env.config.tree_depth && env.trees.tree(tree).is_some() {
        Task::Compare { to, tree, branch }
    } else {
        Task::Scan { to: Some(to), tree, branch, after: None }
    }
}
