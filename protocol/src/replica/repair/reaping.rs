//! Reap rounds: garbage collection of tombstones, removed cart items and old version-vector entries
//! (rules T1 and V6).
//!
//! A tombstone must be kept until the data that it supersedes is gone from every disk, every
//! message in flight and every node's memory. A *round* establishes this for one page of keys. The
//! first owner of the partition coordinates it: it collects candidates, and asks Membership for a
//! view bump that carries the page. In the step that adopts this view, each shard discards the
//! objects that it has in memory and gives its *verdict*: an owner is *fit* if it stores exactly
//! the objects that the page lists, and a non-owner if it stores none of them. From then on the
//! shard refuses objects sent in an older view, and additions at or below the view's floor.
//!
//! Once all nodes are fit, the superseded data is in no store and cannot arrive in a message. Each
//! owner then reaps the listed objects that are still unchanged, however late it is notified. A
//! replica that has not reaped yet may resurrect the tombstone, but never the deleted value.
//!
//! A verdict is sent after its step's fsync, so the state that it describes is on disk. The verdict
//! itself is kept only in memory. A shard that starts up in the round's view is not fit, because it
//! cannot know what it sent in that view before the restart. Neither is a shard whose node has
//! voted on the next decree, because it receives the view without the page.
//!
//! A view change or a negative verdict aborts the round without effect, and its keys are retried in
//! a new round that every node judges. Keys that have changed at the coordinator are busy, and are
//! skipped until the next run. A verdict names no key, so one that differs only at another node is
//! isolated by bisection.
//!
//! A run pauses while a node is suspected, and ends only if the silence lasts. It reports where it
//! ended, so that the driver can resume it. Deleted buckets need no rounds (`purge.rs`), but a run
//! waits until the shard has purged them.

use alloc::{collections::BTreeMap, sync::Arc, vec::Vec};

use crate::{
    bucket::Bucket,
    id::{AddId, Incarnation, NodeId},
    key::{Partition, RecordKey},
    message::{Body, Sender},
    record::{Record, Stored},
    replica::{
        env::Env,
        own_copy,
        repair::{pages, purge},
        step::{Effect, Freed, ReapEnd, ReapRun, Report, SyncToken, Timer},
    },
    ring::{
        reap_page::{ReapPage, ReapScope, Reapable},
        view::ViewId,
    },
    versions::vector_clock::Actor,
};

/// The maximum number of empty partitions skipped in one step.
const MAX_PARTITIONS: usize = 64;
/// The pause between two pages, in milliseconds, which lets foreground requests run.
const PAGE_GAP_MS: u32 = 5;
/// How far a slow clock may lower the floor, in milliseconds, before the run reports skipped keys.
const TOLERATED_SKEW_MS: u64 = 3_600_000;

/// A shard's reap state: its verdict in the current round, and the run that it coordinates, if any.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct Reaping {
    /// Whether the shard is fit, if the current view starts a round for one of its partitions.
    verdict: Option<bool>,
    run: Option<Run>,
    /// The position of the purge of deleted buckets, if one is in progress.
    purge: Option<RecordKey>,
    /// The last known incarnation of each node. Their version-vector entries are not pruned.
    running: BTreeMap<NodeId, Incarnation>,
}

/// A run through all partitions of which this node is the first owner, page after page.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
struct Run {
    /// The newest cancelled add id that may be reaped.
    bound: Option<AddId>,
    min_age_ms: u64,
    /// The partition of the current page.
    partition: Partition,
    /// The start of the next page.
    next: RecordKey,
    /// The remaining keys of the current page, one batch per round. The last batch is tried first.
    batches: Vec<Vec<Candidate>>,
    /// Whether another node was unfit for the last batch.
    is_rejected: bool,
    /// Whether the current page is counted in `given_up`.
    is_incomplete: bool,
    stage: Stage,
    /// The number of aborted rounds for the current page.
    tries: u8,
    /// The number of timeouts in the current stage.
    timeouts: u8,
    /// The number of rounds that have reaped something.
    rounds: u32,
    given_up: u32,
}

#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
enum Stage {
    /// Pausing before the next page or round.
    Collecting,
    /// Waiting for this suspected node to respond.
    AwaitingPeer(NodeId),
    /// Waiting for Membership to bump the view with this page and floor.
    AwaitingBump(Arc<ReapPage>, Option<AddId>),
    /// Waiting for verdicts in the bumped view. The listed nodes have reported that they are fit.
    Round(Arc<ReapPage>, Vec<NodeId>),
}

/// A key that has garbage.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
struct Candidate {
    item: Reapable,
    /// The newest add id that reaping it removes.
    floor: Option<AddId>,
}

/// Returns whether a verdict given in `view` belongs to the current round.
fn is_current_round(env: &Env<'_>, view: ViewId) -> bool {
    mutant!(VerdictCountsInEpoch, return view.epoch() == env.view.id().epoch());
    view == env.view.id()
}

impl Reaping {
    /// Returns the partition being reaped, if a run is in progress.
    pub(crate) fn partition(&self) -> Option<Partition> {
        self.run.as_ref().map(|run| run.partition)
    }

    /// Returns whether the shard may still store records of deleted buckets.
    pub(crate) fn is_purging(&self) -> bool {
        self.purge.is_some()
    }

    /// Starts to purge deleted buckets, from the first record.
    pub(crate) fn start_purge(&mut self, env: &mut Env<'_>) {
        self.purge = Some(RecordKey::start_of(Partition(0)));
        if let Some(run) = &mut self.run {
            run.stage = Stage::Collecting;
        }
        env.pause(Timer::Reap, PAGE_GAP_MS);
    }

    /// Starts a run, unless one is in progress.
    pub(crate) fn start(&mut self, env: &mut Env<'_>, run: ReapRun) {
        if self.run.is_some() {
            return;
        }
        self.run = Some(Run {
            bound: run.bound,
            min_age_ms: run.min_age_ms,
            partition: run.from,
            next: RecordKey::start_of(run.from),
            batches: Vec::new(),
            is_rejected: false,
            is_incomplete: false,
            stage: Stage::Collecting,
            tries: 0,
            timeouts: 0,
            rounds: 0,
            given_up: 0,
        });
        self.timeout(env);
    }

    /// Handles a new view, and gives the verdict if it starts a round. This must precede any other
    /// work of the shard in that view.
    pub(crate) fn adopt(&mut self, env: &mut Env<'_>, is_first: bool) {
        mutant!(VerdictCountsInEpoch, if mutants::continue_round(self, env) => return);
        self.verdict = None;
        let coordinator = env.view.id().bump.by;
        let page = env.view.page().filter(|page| env.shard.holds(page.partition));
        mutant!(ReapVerdictOnRequest, let page = page.filter(|_| coordinator == env.me));
        mutant!(NewVerdictAfterRestart, let is_first = false);
        if let Some(page) = page.filter(|_| !is_first) {
            self.judge(env, page);
        }

        // The rest concerns only a shard that has a run of its own.
        let Some(run) = &mut self.run else { return };
        let own_page = env.view.page().filter(|_| coordinator == env.me);
        let floor = env.view.reaped().floor;
        let is_lowered = |wanted: Option<AddId>| {
            mutant!(ReapIgnoresLoweredFloor, return false);
            floor < wanted
        };
        let fit = self.verdict == Some(true);
        match &run.stage {
            Stage::Collecting | Stage::AwaitingPeer(_) => {}
            Stage::AwaitingBump(page, wanted) if own_page == Some(page) && is_lowered(*wanted) => {
                // By the slowest clock, some of the page's cancellations are too young.
                let time_ms = |id: Option<AddId>| id.map_or(0, |id| id.time_ms());
                if time_ms(*wanted) - time_ms(floor) > TOLERATED_SKEW_MS {
                    run.count_incomplete_page();
                }
                run.bound = floor;
                run.retry(env);
            }
            Stage::AwaitingBump(page, _) if own_page == Some(page) && fit => {
                run.stage = Stage::Round(page.clone(), Vec::new());
                run.timeouts = 0;
                env.set_timer(Timer::Reap, env.config.reap_retry_ms);
            }
            Stage::AwaitingBump(..) | Stage::Round(..) => run.retry(env),
        }
    }

    /// Decides whether this shard is fit, and notifies the round's coordinator after the fsync.
    fn judge(&mut self, env: &mut Env<'_>, page: &ReapPage) {
        let fit = page.items.iter().all(|item| is_fit(env, page.partition, item));
        self.verdict = Some(fit);
        env.effects.push(Effect::Report(Report::Judged { fit }));
        let view = env.view.id();
        let coordinator = env.view.id().bump.by;
        if coordinator == env.me {
            return env.effects.push(Effect::Sync(SyncToken::Judged(view)));
        }
        let body = Body::JudgeOk { fit, incarnation: env.incarnation };
        mutant!(VerdictBeforeSync, return env.send(coordinator, page.partition, body));
        env.acknowledge(coordinator, env.message(page.partition, body));
    }

    /// Resends the verdict at the coordinator's request. A shard without a verdict is not fit.
    pub(crate) fn repeat_verdict(&self, env: &mut Env<'_>, from: Sender, partition: Partition) {
        if !is_current_round(env, from.view) {
            return;
        }
        let fit = self.verdict == Some(true);
        let body = Body::JudgeOk { fit, incarnation: env.incarnation };
        env.acknowledge(from.node, env.message(partition, body));
    }

    /// Counts the coordinator's own positive verdict after its fsync.
    pub(crate) fn synced(&mut self, env: &mut Env<'_>, view: ViewId) {
        self.add_fit(env, Sender { node: env.me, view });
    }

    /// Counts another node's verdict.
    pub(crate) fn add_verdict(
        &mut self,
        env: &mut Env<'_>,
        from: Sender,
        fit: bool,
        incarnation: Incarnation,
    ) {
        self.running.insert(from.node, incarnation);
        if fit {
            return self.add_fit(env, from);
        }
        let run = self.run.as_mut().filter(|_| is_current_round(env, from.view));
        if let Some(run) = run.filter(|run| matches!(run.stage, Stage::Round(..))) {
            run.is_rejected = true;
            run.retry(env);
        }
    }

    /// Counts a positive verdict, and finishes the round once all nodes are fit.
    fn add_fit(&mut self, env: &mut Env<'_>, from: Sender) {
        let Some(run) = self.run.as_mut().filter(|_| is_current_round(env, from.view)) else {
            return;
        };
        let Stage::Round(page, fit) = &mut run.stage else { return };
        if !fit.contains(&from.node) {
            fit.push(from.node);
        }
        let page = page.clone();
        let nodes = env.view.listed();
        mutant!(ReapAsksOnlyOwners, let nodes = mutants::owners(env, &page));
        mutant!(ReapForgetsDraining, let nodes = mutants::members(env));
        if nodes.iter().all(|node| fit.contains(node)) {
            run.finish_round(env, &page, env.view.reaped().floor);
        }
    }

    /// Continues a run that waits for `node`, which is no longer suspected. It advances even if
    /// another node is suspected by now, so that overlapping suspicions cannot stall it.
    pub(crate) fn trust(&mut self, env: &mut Env<'_>, node: NodeId) {
        if let Some(run) = self.run.as_mut().filter(|run| run.stage == Stage::AwaitingPeer(node)) {
            let end = run.advance(env, &self.running);
            self.maybe_end(env, end);
        }
    }

    /// Handles the timer: purges or scans the next page, or repeats the request for a view bump or
    /// for the missing verdicts.
    pub(crate) fn timeout(&mut self, env: &mut Env<'_>) {
        if let Some(from) = self.purge.take() {
            self.purge = purge::drop_page(env, from);
            if self.purge.is_some() || self.run.is_some() {
                env.pause(Timer::Reap, PAGE_GAP_MS);
            }
            return;
        }

        let Some(run) = &mut self.run else { return };
        let suspected = env.view.listed().into_iter().find(|node| env.is_suspected(*node));
        let end = match &run.stage {
            // A suspected node would probably give no verdict, and it cannot be left out: it may
            // store data that would be resurrected.
            Stage::Collecting => match suspected.filter(|_| env.view.next().is_none()) {
                Some(node) => {
                    run.stage = Stage::AwaitingPeer(node);
                    let waits = u32::from(env.config.reap_waits);
                    env.set_timer(Timer::Reap, env.config.reap_retry_ms.saturating_mul(waits));
                    None
                }
                None => run.advance(env, &self.running),
            },
            Stage::AwaitingPeer(node) => Some(ReapEnd::Away(*node)),
            Stage::AwaitingBump(..) if run.timeouts >= env.config.reap_waits => {
                Some(suspected.map_or(ReapEnd::NotBumped, ReapEnd::Away))
            }
            Stage::AwaitingBump(page, floor) => {
                run.timeouts += 1;
                run.request_bump(env, page.clone(), *floor);
                None
            }
            Stage::Round(_, fit) if run.timeouts >= env.config.reap_waits => {
                env.view.listed().into_iter().find(|node| !fit.contains(node)).map(ReapEnd::Away)
            }
            Stage::Round(page, fit) => {
                run.timeouts += 1;
                let peers = env.view.listed().into_iter().filter(|node| *node != env.me);
                for node in peers.filter(|node| !fit.contains(node)).collect::<Vec<_>>() {
                    env.send(node, page.partition, Body::Judge);
                }
                env.set_timer(Timer::Reap, env.config.reap_retry_ms);
                None
            }
        };

        self.maybe_end(env, end);
    }

    fn maybe_end(&mut self, env: &mut Env<'_>, end: Option<ReapEnd>) {
        if let Some(end) = end
            && let Some(Run { partition, rounds, given_up, .. }) = self.run.take()
        {
            let report = Report::ReapEnded { end, partition, rounds, given_up };
            env.effects.push(Effect::Report(report));
        }
    }
}

impl Run {
    /// Aborts the round. Its keys are retried, unless their page has had too many attempts.
    fn retry(&mut self, env: &mut Env<'_>) {
        self.tries += 1;
        if self.tries >= env.config.reap_tries {
            self.batches.clear();
            self.count_incomplete_page();
        }
        self.pause(env);
    }

    fn count_incomplete_page(&mut self) {
        self.given_up += u32::from(!self.is_incomplete);
        self.is_incomplete = true;
    }

    fn pause(&mut self, env: &mut Env<'_>) {
        self.stage = Stage::Collecting;
        env.pause(Timer::Reap, PAGE_GAP_MS);
    }

    /// Requests a round for the next batch, after scanning a page if none is left. Returns the
    /// reason if the run ends instead.
    fn advance(
        &mut self,
        env: &mut Env<'_>,
        running: &BTreeMap<NodeId, Incarnation>,
    ) -> Option<ReapEnd> {
        if env.view.next().is_some() {
            return Some(ReapEnd::Changing);
        }
        let batch = match self.batches.pop() {
            Some(batch) => self.narrow(env, &batch, running),
            None => match self.scan(env, running) {
                Some(batch) => batch,
                None => return Some(ReapEnd::Done),
            },
        };
        self.is_rejected = false;
        let Some(floor) = batch.iter().map(|candidate| candidate.floor).max() else {
            self.pause(env);
            return None;
        };
        let items = batch.iter().map(|candidate| candidate.item.clone()).collect();
        let page = Arc::new(ReapPage { partition: self.partition, items });
        self.batches.push(batch);
        self.stage = Stage::AwaitingBump(page.clone(), floor);
        self.timeouts = 0;
        self.request_bump(env, page, floor);
        None
    }

    /// Returns the part of an earlier batch to try now: the keys that are unchanged, or half of
    /// them if nothing here explains why the batch was rejected.
    fn narrow(
        &mut self,
        env: &Env<'_>,
        before: &[Candidate],
        running: &BTreeMap<NodeId, Incarnation>,
    ) -> Vec<Candidate> {
        let mut batch = Vec::new();
        for Candidate { item, .. } in before {
            let key = RecordKey { partition: self.partition, key: item.key.clone() };
            match self.candidate(env, &key, env.storage.read(&key), running) {
                Some(now) if now.item.digest == item.digest => batch.push(now),
                Some(_) => self.count_incomplete_page(),
                None => {}
            }
        }

        // A page's first rejection may be due to replication that was still in flight.
        if self.is_rejected && self.tries > 1 && batch == before {
            let rest = batch.split_off(batch.len() / 2);
            if batch.is_empty() {
                self.count_incomplete_page();
            } else {
                self.batches.push(rest);
            }
        }
        batch
    }

    /// Scans the next page for candidates. Returns `None` after the last partition.
    fn scan(
        &mut self,
        env: &Env<'_>,
        running: &BTreeMap<NodeId, Incarnation>,
    ) -> Option<Vec<Candidate>> {
        self.tries = 0;
        self.is_incomplete = false;

        let limit = pages::PageLimit::new(env.config, env.config.tree_page);
        let mut batch = Vec::new();
        for _ in 0..MAX_PARTITIONS {
            let partition = next_first_owned(env, self.next.partition)?;
            let from = self.next.clone().max(RecordKey::start_of(partition));
            let page = pages::read(env.storage, from, limit);
            self.partition = partition;
            self.next = match page.last.filter(|last| last.partition == partition) {
                Some(last) => last.successor(),
                None => RecordKey::start_of(Partition(partition.0 + 1)),
            };
            if page.records.is_empty() {
                continue;
            }

            let mine = page.records.into_iter().take_while(|(key, _)| key.partition == partition);
            for (key, stored) in mine {
                // Such carts tend to be busy or to differ, and a page's tries can isolate only one.
                let has_many_removals = matches!(&stored, Stored::Found(record)
                    if record.object.cancelled().len() > Bucket::CANCELLED_BOUND as usize);
                batch.extend(self.candidate(env, &key, stored, running));
                if has_many_removals || batch.len() == env.config.reap_page {
                    self.next = key.successor();
                    break;
                }
            }
            break;
        }
        Some(batch)
    }

    /// Returns what this run may reap of a record, if anything.
    fn candidate(
        &self,
        env: &Env<'_>,
        key: &RecordKey,
        stored: Stored,
        running: &BTreeMap<NodeId, Incarnation>,
    ) -> Option<Candidate> {
        let Stored::Found(Record { object, corrupt: None, .. }) = stored else { return None };
        let bucket = env.bucket(key)?;
        let is_first = env.view.owners(key.partition, bucket.n).first() == Some(&env.me);
        // A restore in progress may write the same records again (I5).
        if !is_first || bucket.restore.is_some() {
            return None;
        }
        let has_ended = |Actor { incarnation, .. }| {
            incarnation != env.incarnation && !running.values().any(|other| *other == incarnation)
        };
        let (scope, floor) = ReapScope::of(&object, self.bound, has_ended)?;
        let item = Reapable { key: key.key.clone(), digest: object.digest(&key.key), scope };
        Some(Candidate { item, floor })
    }

    /// Tells every owner to reap the page's items, once all nodes are fit.
    fn finish_round(&mut self, env: &mut Env<'_>, page: &ReapPage, floor: Option<AddId>) {
        let owns = |node: &NodeId| {
            let sizes = env.view.layout().sizes();
            sizes.into_iter().any(|n| env.view.owns(*node, page.partition, n))
        };
        let others = env.view.listed().into_iter().filter(|node| *node != env.me);
        for owner in others.filter(owns).collect::<Vec<_>>() {
            env.send(owner, page.partition, Body::Reap { floor, items: page.items.clone() });
        }
        let reaped = drop_items(env, page.partition, floor, &page.items);
        if reaped < page.items.len() {
            self.count_incomplete_page();
        }
        self.rounds += u32::from(reaped > 0);
        self.batches.pop();
        self.pause(env);
    }

    /// Asks Membership for a view bump that carries `page`.
    fn request_bump(&self, env: &mut Env<'_>, page: Arc<ReapPage>, floor: Option<AddId>) {
        let report = Report::Reap { view: env.view.id(), page, floor, min_age_ms: self.min_age_ms };
        env.effects.push(Effect::Report(report));
        env.set_timer(Timer::Reap, env.config.reap_retry_ms);
    }
}

/// The next partition of this shard, beginning with `from`, of which this node is the first owner.
fn next_first_owned(env: &Env<'_>, from: Partition) -> Option<Partition> {
    let n = *env.view.layout().sizes().first()?;
    let mut rest = (from.0..env.view.partitions().count()).map(Partition);
    rest.find(|p| env.shard.holds(*p) && env.view.owners(*p, n).first() == Some(&env.me))
}

/// Returns whether this node is fit for one item. An owner must store exactly the listed object,
/// and a non-owner must store none. No version-vector entry to be pruned may belong to this node's
/// current incarnation.
fn is_fit(env: &mut Env<'_>, partition: Partition, item: &Reapable) -> bool {
    let key = RecordKey { partition, key: item.key.clone() };
    let Some(bucket) = env.bucket(&key) else { return false };
    let has_own_actor = match &item.scope {
        ReapScope::Whole => false,
        ReapScope::Spent(actors) => actors.iter().any(|actor| actor.incarnation == env.incarnation),
    };
    if has_own_actor || env.view.partitions().of(&item.key) != partition {
        return false;
    }
    match own_copy::read(env, &key) {
        Stored::Absent => !env.owns(&key, bucket),
        Stored::Found(Record { object, corrupt: None, .. }) => {
            let is_listed = object.digest(&item.key) == item.digest;
            mutant!(PruneDespiteDivergence, let is_listed =
                is_listed || mutants::covers(&object, item));
            env.owns(&key, bucket) && is_listed
        }
        Stored::Found(Record { corrupt: Some(_), .. }) | Stored::Corrupt => false,
    }
}

/// Drops or prunes the items of a finished round that this node owns and stores unchanged, and
/// returns their number.
pub(crate) fn drop_items(
    env: &mut Env<'_>,
    partition: Partition,
    floor: Option<AddId>,
    items: &[Reapable],
) -> usize {
    let mut freed = Freed::default();
    let mut reaped = 0;
    for item in items {
        let key = RecordKey { partition, key: item.key.clone() };
        let Some(bucket) = env.bucket(&key) else { continue };
        if !env.owns(&key, bucket) || env.view.partitions().of(&item.key) != partition {
            continue;
        }
        let Stored::Found(record) = own_copy::read(env, &key) else { continue };
        let before = record.object.clone();
        let has_changed = before.digest(&item.key) != item.digest;
        mutant!(ReapIgnoresLaterWrites, let has_changed = false);
        if record.corrupt.is_some() || has_changed {
            continue;
        }
        let left = item.scope.leaves(&before, floor);
        freed.add(&item.key, &before, left.as_ref());
        own_copy::write(env, &key, &before, left.map(|object| Record { object, ..record }));
        reaped += 1;
    }
    if freed != Freed::default() {
        env.effects.push(Effect::Report(Report::Reaped(freed)));
    }
    reaped
}

#[cfg(feature = "mutants")]
mod mutants {
    use super::*;
    use crate::versions::object::Object;

    /// `verdict-counts-in-epoch`: lets a round outlive a plain view bump. Returns whether it did.
    pub(super) fn continue_round(reaping: &mut Reaping, env: &mut Env<'_>) -> bool {
        if env.view.page().is_some() || env.view.next().is_some() {
            return false;
        }
        if let Some(run) = &mut reaping.run
            && matches!(run.stage, Stage::AwaitingBump(..))
        {
            run.retry(env);
        }
        true
    }

    impl Reaping {
        /// `reap-verdict-on-request`: gives a missing verdict on request, and returns whether it
        /// did.
        pub(crate) fn judge_late(&mut self, env: &mut Env<'_>, from: Sender) -> bool {
            let is_missing = self.verdict.is_none() && is_current_round(env, from.view);
            let Some(page) = env.view.page().filter(|_| is_missing) else { return false };
            self.judge(env, page);
            true
        }
    }

    /// `reap-asks-only-owners`: returns the listed nodes that own one of the page's items.
    pub(super) fn owners(env: &Env<'_>, page: &ReapPage) -> Vec<NodeId> {
        let owns = |node: NodeId, item: &Reapable| {
            let n = env.view.bucket(&item.key.bucket).map_or(0, |bucket| bucket.n);
            n > 0 && env.view.owns(node, page.partition, n)
        };
        let listed = env.view.listed().into_iter();
        listed.filter(|node| page.items.iter().any(|item| owns(*node, item))).collect()
    }

    /// `reap-forgets-draining`: returns the listed nodes that are not draining.
    pub(super) fn members(env: &Env<'_>) -> Vec<NodeId> {
        env.view.listed().into_iter().filter(|node| env.view.is_member(*node)).collect()
    }

    /// `prune-despite-divergence`: returns whether the version vector has all actors to be pruned.
    pub(super) fn covers(object: &Object, item: &Reapable) -> bool {
        let has = |actor: &Actor| object.seen().dots().iter().any(|dot| dot.actor == *actor);
        match &item.scope {
            ReapScope::Whole => false,
            ReapScope::Spent(actors) => actors.iter().all(has),
        }
    }
}
