//! Catch-up: before a layout change finishes, new owners fetch their partitions from the current
//! owners (rule L3).
//!
//! A new owner of a partition must durably merge it from enough current owners (its *sources*) to
//! intersect every strict write quorum. If the number of owners shrinks, all remaining owners must
//! do so. Only sources in the same joint view count: a strict write that reaches such a source
//! later can only be acknowledged by a coordinator in that view, which also sends it to the new
//! owners.
//!
//! A view bump keeps the progress made so far: the owners are the same, and strict writes still go
//! to both layouts.
//!
//! The sources of a partition are read one after another, nearest first, in pages. A request lists
//! the digests of the new owner's records in its range, and the source omits those objects (H4). So
//! the first source sends the data, and the others only what differs. The request carries the
//! cursor, and neither side stores it: after a crash, catch-up compares the digests again. A page
//! counts only in the incarnation that requested it, because a crash may lose the listed records.
//!
//! On a timeout, every source with an outstanding request counts as unresponsive, for all
//! partitions, until it sends a page. A dead source therefore costs one timeout in total, not one
//! per partition. It is still sent each partition's first request, so that its recovery is noticed.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    vec::Vec,
};

use crate::{
    id::{Incarnation, NodeId},
    invariants::{debug_invariant, invariant},
    key::{Key, RecordKey},
    merkle::TreeId,
    message::{Body, Sender},
    record::{Record, Stored},
    replica::{
        env::Env,
        own_copy::{self, Merged},
        repair::pages::{self, Backoff, PageLimit, PartitionPage},
        step::{Effect, Report, SyncToken, Timer},
    },
    requests::request::Access,
    ring::view::{View, ViewId},
    versions::object::{Digest, Object},
};

/// A shard's catch-up progress in a joint view.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct CatchUp {
    /// The unfinished transfers, by partition and replication factor. They start in key order.
    tasks: BTreeMap<TreeId, Task>,
    /// The number of each source's timeouts since its last page, up to [`PATIENCE_WITH_NEAREST`].
    timeouts: BTreeMap<NodeId, u8>,
    backoff: Backoff,
    /// Whether this shard has reported in this view that it is caught up.
    reported: bool,
    timer: TimerUse,
}

/// The current purpose of the catch-up timer.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
enum TimerUse {
    /// The timer is not set.
    #[default]
    Idle,
    /// The timeout of the outstanding page requests.
    AwaitPages,
    /// The pause before the next request. `bytes` counts the data received during the pause.
    Pause { bytes: usize },
}

/// The transfer of one partition, for the buckets of one replication factor.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
struct Task {
    /// The number of sources that must be merged.
    quorum: usize,
    sources: Vec<Source>,
}

/// An owner in the current layout, and the progress of the transfer from it.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
struct Source {
    node: NodeId,
    progress: Progress,
}

#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
enum Progress {
    /// The page after this key (the first page if `None`) has yet to be requested.
    Next(Option<Key>),
    /// The request for the page after this key is outstanding.
    Requested(Option<Key>),
    /// The last page is merged but not yet fsynced.
    Merged,
    /// All pages are merged and fsynced.
    Durable,
}

/// A request for a page, as received from a new owner.
pub(crate) struct PageRequest {
    pub(crate) id: TreeId,
    pub(crate) requester: Incarnation,
    /// The key after which the page begins; `None` for the first page.
    pub(crate) after: Option<Key>,
    /// The last key that `known` covers; `None` if it covers the rest of the partition.
    pub(crate) until: Option<Key>,
    /// The digests of the requester's records in that range.
    pub(crate) known: Arc<[Digest]>,
}

/// A page of a partition, as received from a source.
pub(crate) struct SourcePage {
    pub(crate) id: TreeId,
    pub(crate) requester: Incarnation,
    /// The key after which the page begins; `None` for the first page.
    pub(crate) after: Option<Key>,
    pub(crate) objects: Arc<[(Key, Object)]>,
    /// The key after which the next page begins; `None` if this was the last one.
    pub(crate) next: Option<Key>,
}

/// The minimum pause between two pages, in milliseconds.
const PAGE_GAP_MS: u32 = 1;
/// The number of timeouts after which a more distant source is read in place of a nearer one. The
/// first is common, because a source does not respond until it has learnt of the change.
const PATIENCE_WITH_NEAREST: u8 = 2;

impl CatchUp {
    /// Restarts catch-up in a new epoch, discarding the progress of the previous one.
    pub(crate) fn start(&mut self, env: &mut Env<'_>) {
        self.cancel_timer(env);
        *self = Self::default();
        if env.view.next().is_none() {
            return;
        }
        let sizes = env.view.layout().live_sizes();
        let partitions = env.view.partitions().iter().filter(|p| env.shard.holds(*p));
        for partition in partitions {
            for &n in &sizes {
                let id = TreeId { partition, n };
                if let Some(task) = Task::new(env, id) {
                    self.tasks.insert(id, task);
                }
            }
        }
        self.request_pages(env);
    }

    /// Requests pages up to the concurrency limit, or reports that the shard has caught up if no
    /// task is left.
    fn request_pages(&mut self, env: &mut Env<'_>) {
        if self.tasks.is_empty() {
            if !self.reported {
                self.reported = true;
                self.cancel_timer(env);
                env.effects.push(Effect::Report(Report::CaughtUp(env.view.id())));
            }
            return;
        }
        while self.request_page(env) {}
        self.await_pages(env);
    }

    /// Requests one page. Returns `false` if no request is due.
    fn request_page(&mut self, env: &mut Env<'_>) -> bool {
        let Some((id, source)) = self.next_source(env) else { return false };
        if let Progress::Next(after) = &mut source.progress {
            let after = after.take();
            source.progress = Progress::Requested(after.clone());
            send_request(env, source.node, id, after);
        }
        true
    }

    /// Returns the source from which to request the next page.
    fn next_source(&mut self, env: &Env<'_>) -> Option<(TreeId, &mut Source)> {
        let timeouts = &self.timeouts;
        let parallel = self.backoff.shrink(env.config.catch_up_parallel);
        let mut active = self.tasks.iter_mut().take(parallel);
        active.find_map(|(id, task)| task.next_source(env, timeouts).map(|source| (*id, source)))
    }

    fn await_pages(&mut self, env: &mut Env<'_>) {
        self.timer = TimerUse::AwaitPages;
        env.set_timer(Timer::CatchUp, self.backoff.stretch(env.config.transfer_timeout_ms));
    }

    /// Throttles the next request after receiving `received` bytes.
    fn pause(&mut self, env: &mut Env<'_>, received: usize) {
        if let TimerUse::Pause { bytes } = &mut self.timer {
            *bytes = bytes.saturating_add(received);
        } else if self.next_source(env).is_some() {
            self.timer = TimerUse::Pause { bytes: 0 };
            pages::pause(env, Timer::CatchUp, PAGE_GAP_MS, received);
        } else {
            self.await_pages(env);
        }
    }

    fn cancel_timer(&mut self, env: &mut Env<'_>) {
        if core::mem::take(&mut self.timer) != TimerUse::Idle {
            env.cancel_timer(Timer::CatchUp);
        }
    }

    /// Handles the timer: requests the next page after a pause, or times out outstanding requests.
    pub(crate) fn timeout(&mut self, env: &mut Env<'_>) {
        match core::mem::take(&mut self.timer) {
            TimerUse::Idle => {}
            TimerUse::AwaitPages => self.expire_requests(env),
            TimerUse::Pause { bytes } => {
                self.request_page(env);
                self.pause(env, bytes);
            }
        }
    }

    /// Counts a timeout for every source with an outstanding request, and retries.
    fn expire_requests(&mut self, env: &mut Env<'_>) {
        let mut silent = self.withdraw_requests(|_| true);
        silent.sort_unstable();
        silent.dedup();
        if !silent.is_empty() {
            self.backoff.raise(env.config.page_doublings);
        }
        for source in silent {
            let timeouts = self.timeouts.entry(source).or_default();
            *timeouts = PATIENCE_WITH_NEAREST.min(*timeouts + 1);
        }
        self.request_pages(env);
    }

    /// Repeats the requests that were lost with the connection to a node.
    pub(crate) fn reconnect(&mut self, env: &mut Env<'_>, node: NodeId) {
        if !self.withdraw_requests(|source| source == node).is_empty() {
            self.fail_over(env);
        }
    }

    /// Makes the outstanding requests to some sources due again, and returns the source of each.
    fn withdraw_requests(&mut self, selects: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        let mut withdrawn = Vec::new();
        let sources = self.tasks.values_mut().flat_map(|task| &mut task.sources);
        for source in sources.filter(|source| selects(source.node)) {
            if let Progress::Requested(after) = &mut source.progress {
                source.progress = Progress::Next(after.take());
                withdrawn.push(source.node);
            }
        }
        withdrawn
    }

    /// Turns to other sources as soon as a node is suspected or disconnected.
    pub(crate) fn fail_over(&mut self, env: &mut Env<'_>) {
        while self.request_page(env) {}
    }

    /// Merges a page that a source has sent.
    pub(crate) fn merge_page(&mut self, env: &mut Env<'_>, from: Sender, page: SourcePage) {
        if !is_in_epoch(env, from) {
            return;
        }
        let SourcePage { id, requester, after, objects, next } = page;
        mutant!(PageOutlivesRestart, let requester = env.incarnation);
        if requester != env.incarnation {
            return;
        }

        self.timeouts.remove(&from.node);
        let mut sources = self.tasks.get_mut(&id).into_iter().flat_map(|task| &mut task.sources);
        let source = sources.find(|source| source.node == from.node);
        let Some(source) = source.filter(|source| source.awaits(&after)) else {
            // The page was requested twice, so the timeout may be too short for this link.
            return self.backoff.raise(env.config.page_doublings);
        };

        let bytes = objects.iter().map(|(_, object)| object.size_hint()).sum();
        for (key, object) in objects.iter() {
            if env.view.partitions().of(key) != id.partition {
                // The peer sent a key of another partition, which no read would find here.
                return;
            }
            let key = RecordKey { partition: id.partition, key: key.clone() };
            match own_copy::merge(env, &key, object, None) {
                Merged::Held => {}
                // The object cannot be merged here, so the source does not count.
                Merged::UnknownBucket | Merged::NoSpace => return,
            }
        }

        self.backoff.relax();
        if next.is_some() {
            source.progress = Progress::Next(next);
            self.pause(env, bytes);
        } else {
            mutant!(CaughtUpBeforeSync, return self.set_durable(env, id, from.node));
            source.progress = Progress::Merged;
            let source = from.node;
            let view = env.view.id();
            env.effects.push(Effect::Sync(SyncToken::Merged { tree: id, source, view }));
            self.pause(env, bytes);
        }
    }

    /// Handles the fsync of the last page from `source`, which was merged in `view`.
    pub(crate) fn synced(&mut self, env: &mut Env<'_>, id: TreeId, source: NodeId, view: ViewId) {
        if view.epoch() == env.view.id().epoch() {
            self.set_durable(env, id, source);
        }
    }

    fn set_durable(&mut self, env: &mut Env<'_>, id: TreeId, source: NodeId) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let source = task.sources.iter_mut().find(|known| known.node == source);
        source.into_iter().for_each(|source| source.progress = Progress::Durable);
        if !task.is_done() {
            return;
        }
        self.tasks.remove(&id);
        if self.tasks.is_empty() {
            self.request_pages(env);
        } else {
            self.pause(env, 0);
        }
    }

    /// The number of partitions that are still to be merged, counted for each replication factor.
    pub(crate) fn left(&self) -> usize {
        self.tasks.len()
    }

    /// Asserts the invariants that hold between steps.
    pub(crate) fn assert_invariants(&self, view: &View) {
        let is_done = self.tasks.is_empty();
        invariant!(is_done || !self.reported, "a shard that has caught up has no task (L3)");
        debug_invariant!(
            if view.next().is_some() { self.reported == is_done } else { is_done },
            "a shard catches up only in a joint view, and reports when it is done (L3)"
        );
        debug_invariant!(
            is_done || self.timer != TimerUse::Idle,
            "a timer is set while a shard catches up"
        );
    }
}

impl Task {
    /// Plans the transfer of a partition. Returns `None` if this node need not catch up, or if its
    /// own copy already meets the quorum.
    fn new(env: &Env<'_>, TreeId { partition, n }: TreeId) -> Option<Self> {
        let view = env.view;
        let current = view.owners(partition, n);
        let is_owner = current.contains(&env.me);
        let must_catch_up = view.must_catch_up(env.me, partition, n);
        mutant!(ShrinkSkipsCatchUp, let must_catch_up = must_catch_up && !is_owner);
        if !must_catch_up {
            return None;
        }
        let strict_w = view.layout().least_quorum(n, |bucket| bucket.strict_w);
        let full_quorum = (current.len() + 1).saturating_sub(strict_w).max(1);
        let lost = current.iter().filter(|node| view.is_declared_lost(**node)).count();
        // Read a quorum, or all owners not declared lost if those are fewer.
        let quorum = full_quorum.min(current.len() - lost);
        mutant!(LostOwnerCountsAsSource, let quorum = full_quorum.saturating_sub(lost));
        let quorum = quorum.saturating_sub(usize::from(is_owner));
        let others =
            current.iter().filter(|node| **node != env.me && !view.is_declared_lost(**node));
        let source = |node: &NodeId| Source { node: *node, progress: Progress::Next(None) };
        let mut sources: Vec<Source> = others.map(source).collect();
        let first = env.config.first_source % sources.len().max(1);
        sources.rotate_left(first);
        debug_invariant!(quorum <= sources.len(), "catching up has enough sources");
        (quorum > 0).then_some(Self { quorum, sources })
    }

    fn is_done(&self) -> bool {
        let durable = |source: &&Source| source.progress == Progress::Durable;
        self.sources.iter().filter(durable).count() >= self.quorum
    }

    /// Returns the next source to ask: the nearest healthy one that is unfinished, and the
    /// unhealthy ones before it, which may have recovered. Returns `None` if all of those have a
    /// request outstanding, or enough sources are merged.
    fn next_source(
        &mut self,
        env: &Env<'_>,
        timeouts: &BTreeMap<NodeId, u8>,
    ) -> Option<&mut Source> {
        let nodes: Vec<NodeId> = self.sources.iter().map(|source| source.node).collect();
        let mut unfinished: Vec<_> = self.sources.iter_mut().filter(|of| !of.is_merged()).collect();
        if nodes.len() - unfinished.len() >= self.quorum {
            return None;
        }

        let distance = |node| {
            let is_in_other_zone = env.view.zone(node) != env.view.zone(env.me);
            (is_in_other_zone, env.distance(node, &nodes, Access::Read))
        };
        unfinished.sort_by_key(|source| distance(source.node));
        let farthest = distance(unfinished.last()?.node);

        for source in unfinished {
            if matches!(source.progress, Progress::Next(_)) {
                return Some(source);
            }
            let node = source.node;
            let timeouts = timeouts.get(&node).copied().unwrap_or(0);
            // A brief suspicion is no reason to move the data between zones.
            let is_responsive = if distance(node) < farthest {
                timeouts < PATIENCE_WITH_NEAREST
            } else {
                timeouts == 0 && !env.is_suspected(node)
            };
            if is_responsive && env.is_connected(node) {
                break;
            }
        }
        None
    }
}

impl Source {
    fn is_merged(&self) -> bool {
        matches!(self.progress, Progress::Merged | Progress::Durable)
    }

    /// Returns whether the page that starts after `after` is the next one expected.
    fn awaits(&self, after: &Option<Key>) -> bool {
        match &self.progress {
            Progress::Next(next) | Progress::Requested(next) => next == after,
            Progress::Merged | Progress::Durable => false,
        }
    }
}

/// Returns whether a peer has sent its message in this node's epoch.
fn is_in_epoch(env: &Env<'_>, from: Sender) -> bool {
    mutant!(UnfencedCatchUp, return true);
    from.view.epoch() == env.view.id().epoch()
}

/// Requests the page after a key, with the digests of the next page of local records.
fn send_request(env: &mut Env<'_>, to: NodeId, id: TreeId, after: Option<Key>) {
    let PartitionPage { records, last: until } = read_page(env, id, after.as_ref());
    let digest = |(key, stored): (Key, Stored)| match stored {
        Stored::Found(record) => Some(record.object.digest(&key)),
        Stored::Absent | Stored::Corrupt => None,
    };
    mutant!(CatchUpOmitsDigests, let records = Vec::new());
    let known = records.into_iter().filter_map(digest).collect();
    let body = Body::Sync { n: id.n, requester: env.incarnation, after, until, known };
    env.send(to, id.partition, body);
}

/// Serves a page request, if this node owns the partition in the current layout and is in the
/// requester's epoch. A page with a corrupt record is not sent, because omitting the record would
/// read as "not found" (W1). The requester times out and retries.
pub(crate) fn send_page(env: &mut Env<'_>, from: Sender, request: PageRequest) {
    let PageRequest { id, requester, after, until, known } = request;
    let TreeId { partition, n } = id;
    // A requester of an earlier release also asks for the factors of deleted buckets.
    let has_size = env.view.layout().sizes().contains(&n);
    if !is_in_epoch(env, from) || !has_size || !env.view.owners(partition, n).contains(&env.me) {
        return;
    }

    // The requester's digests end at `until`, so the page must not go beyond it.
    let PartitionPage { mut records, last: mut next } = read_page(env, id, after.as_ref());
    let is_beyond = |key: &Key| until.as_ref().is_some_and(|until| key > until);
    if next.as_ref().or(records.last().map(|(key, _)| key)).is_some_and(is_beyond) {
        records.retain(|(key, _)| !is_beyond(key));
        next = until;
        mutant!(PageEndsWithDigests, next = None);
    }

    // Objects that the requester already has are left out.
    let known: BTreeSet<&Digest> = known.iter().collect();
    let mut objects: Vec<(Key, Object)> = Vec::new();
    for (key, stored) in records {
        match stored {
            Stored::Found(Record { corrupt: Some(_), .. }) | Stored::Corrupt => {
                mutant!(PageSkipsCorrupt, continue);
                return;
            }
            Stored::Found(Record { object, .. }) => {
                let omits = !known.is_empty() && known.contains(&object.digest(&key));
                mutant!(PageSkipsTombstones, let omits = omits || object.entries().is_empty());
                if !omits {
                    objects.push((key, object));
                }
            }
            Stored::Absent => {}
        }
    }

    let body = Body::SyncPage { n, requester, after, objects: objects.into(), next };
    env.send(from.node, partition, body);
}

/// Reads a page of a partition's records in buckets with replication factor `n`. It marks all the
/// corrupt ones, so that one view bump covers their repair.
fn read_page(
    env: &mut Env<'_>,
    TreeId { partition, n }: TreeId,
    after: Option<&Key>,
) -> PartitionPage {
    let of_size = |key: &Key| env.view.bucket(&key.bucket).is_some_and(|bucket| bucket.n == n);
    let limit = PageLimit::new(env.config, env.config.handoff_page);
    let page = pages::read_partition(env.storage, partition, after, limit, of_size);
    let inspect = |(key, stored)| {
        let key = RecordKey { partition, key };
        let stored = own_copy::inspect(env, &key, stored);
        (key.key, stored)
    };
    PartitionPage { records: page.records.into_iter().map(inspect).collect(), last: page.last }
}
