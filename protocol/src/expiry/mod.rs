//! Expiry: garbage collection of the keys whose newest live entry is older than their bucket's
//! *period* (rule E1).
//!
//! An [`Expiry`] run is a client of the cluster, and the order of its steps makes it safe:
//!
//! 1. It reads every member's wall clock. The *cutoff* is the slowest minus the period, so one
//!    correct clock ensures that older entries have reached their age.
//! 2. It passes a [barrier](crate::Barrier). Every write that was acknowledged before an entry
//!    reached its age is now on all owners, even one that only fallbacks had stored.
//! 3. It scans the first owner of each partition for candidates, and reads each strictly.
//! 4. If no live entry is newer than the cutoff, and the layout is still the one whose period it
//!    used, it removes exactly the entries that it read (V4). A concurrent write survives.
//!
//! A run stores nothing, so it may stop at any step, and several may run at once. It relies on
//! [`admit`] to keep new writes from being stored with old timestamps.

mod admission;
#[cfg(test)]
mod tests;

use alloc::{collections::BTreeMap, sync::Arc, vec::Vec};
use core::{fmt, time::Duration};

pub use self::admission::admit;
use crate::{
    bucket::{Bucket, Kind},
    id::{AddId, NodeId},
    key::{Key, Partition},
    layout::view::{View, ViewId},
    repair::copies::{CopyPage, CopyQuery},
    requests::request::{Operation, Refusal, Request, Response},
    rules::{Mutant, Rules},
    versions::{
        context::Context,
        object::{Entry, Object},
        version::{Dot, VersionVector},
    },
};

/// The number of scheduled runs per period.
const RUNS_PER_PERIOD: u32 = 10;
/// The longest interval between scheduled runs.
const MAX_INTERVAL: Duration = Duration::from_secs(86_400);
/// The timeout of a run's requests, in milliseconds.
const TIMEOUT_MS: u32 = 5_000;

/// One run over all expiring buckets of a view.
///
/// The driver performs one [`ExpiryAction`] at a time, and MUST pass its result to
/// [`Expiry::step`]. If an action fails, it drops the run.
#[derive(Clone, Debug)]
pub struct Expiry {
    view: Arc<View>,
    rules: Rules,
    /// The slowest member's clock before the barrier, in milliseconds since the Unix epoch.
    slowest_ms: u64,
    /// The buckets that remain. The last is the current one.
    buckets: Vec<Bucket>,
    /// The current partition.
    partition: Partition,
    /// The key after which the partition's next page begins; `None` after its last.
    next: Option<Key>,
    /// The remaining keys of the page that have expired at the scanned node.
    candidates: Vec<Key>,
    /// The removal of the last candidate, while the view is being checked.
    removal: Option<Operation>,
    /// Whether that removal leaves entries for another one.
    is_partial: bool,
    removed: u64,
    skipped: Option<(u64, Refusal)>,
}

/// What the driver of an [`Expiry`] does next.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ExpiryAction {
    /// Read the wall clocks of these nodes.
    ReadClocks(Vec<NodeId>),
    /// Begin a new barrier, and wait until it is complete.
    PassBarrier,
    /// Read a page of this node's records.
    Scan(NodeId, CopyQuery),
    /// Send this request to any node.
    Request(Request),
    /// Ask this node for its current view.
    ReadView(NodeId),
    /// Nothing: the run has visited every key.
    Finish,
}

/// The result of an [`ExpiryAction`].
#[derive(Clone, Debug)]
pub enum ExpiryInput {
    /// The clocks of the nodes that responded, in milliseconds since the Unix epoch.
    Clocks(BTreeMap<NodeId, u64>),
    /// The barrier is complete.
    BarrierPassed,
    /// The node's page.
    Page(CopyPage),
    /// The response to the request.
    Response(Response),
    /// The node's view.
    View(ViewId),
}

/// The reason why a run ends early.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Postponed {
    /// This member did not respond.
    Silent(NodeId),
    /// The layout is changing or has changed, and a bucket's period may be part of that change.
    LayoutChanged,
    /// A read or a removal was refused for a reason that would apply to any key.
    Refused(Refusal),
}

impl Expiry {
    /// Returns the interval at which `node` starts runs, or `None` if it starts none. The first
    /// member starts them all. It needs no deputy, because a run needs every member anyway.
    pub fn interval(view: &View, node: NodeId) -> Option<Duration> {
        view.layout().members().first().filter(|first| first.id == node)?;
        let shortest = view.layout().live_buckets().filter_map(Bucket::expire_after).min()?;
        Some(MAX_INTERVAL.min(shortest / RUNS_PER_PERIOD))
    }

    /// Creates a run. It skips the buckets that are closed for a restore, because their keys may
    /// still lack their newest entries.
    pub fn new(view: Arc<View>, rules: Rules) -> Self {
        let expires = |bucket: &&Bucket| bucket.expire_after_s.is_some() && !bucket.is_closed();
        Self {
            buckets: view.layout().buckets().iter().filter(expires).cloned().collect(),
            view,
            rules,
            slowest_ms: 0,
            partition: Partition(0),
            next: None,
            candidates: Vec::new(),
            removal: None,
            is_partial: false,
            removed: 0,
            skipped: None,
        }
    }

    /// Returns the first action.
    ///
    /// # Errors
    /// Fails during a layout change.
    pub fn start(&self) -> Result<ExpiryAction, Postponed> {
        if self.view.next().is_some() {
            Err(Postponed::LayoutChanged)
        } else if self.buckets.is_empty() {
            Ok(ExpiryAction::Finish)
        } else if self.rules.mutant(Mutant::CutoffAfterBarrier) {
            Ok(ExpiryAction::PassBarrier)
        } else {
            Ok(ExpiryAction::ReadClocks(self.members().collect()))
        }
    }

    /// Takes the result of the last action, and returns the next one.
    ///
    /// # Errors
    /// Returns why the run must end. Its earlier removals stand.
    pub fn step(&mut self, input: ExpiryInput) -> Result<ExpiryAction, Postponed> {
        let reads_clocks_last = self.rules.mutant(Mutant::CutoffAfterBarrier);
        match input {
            ExpiryInput::Clocks(clocks_ms) => {
                self.slowest_ms = self.slowest(&clocks_ms)?;
                if reads_clocks_last || self.rules.mutant(Mutant::ExpirySkipsBarrier) {
                    return Ok(self.scan(None));
                }
                Ok(ExpiryAction::PassBarrier)
            }
            ExpiryInput::BarrierPassed if reads_clocks_last => {
                Ok(ExpiryAction::ReadClocks(self.members().collect()))
            }
            ExpiryInput::BarrierPassed => Ok(self.scan(None)),
            ExpiryInput::Page(CopyPage { copies, next, .. }) => {
                let expired = copies.into_iter().filter(|(_, object)| self.has_expired(object));
                self.candidates = expired.map(|(key, _)| key).collect();
                self.next = next;
                Ok(self.advance())
            }
            ExpiryInput::Response(response) => self.take_response(response),
            ExpiryInput::View(view) => {
                if view.epoch() != self.view.id().epoch()
                    && !self.rules.mutant(Mutant::ExpiryIgnoresLayout)
                {
                    return Err(Postponed::LayoutChanged);
                }
                let removal = self.removal.take().expect("the driver reads a view only if asked");
                Ok(self.request(removal))
            }
        }
    }

    /// Returns the number of keys that the run has removed so far.
    pub fn removed(&self) -> u64 {
        self.removed
    }

    /// Returns the number of keys whose read or removal was refused, and the last refusal, if any.
    /// The run continues after them, so that they do not starve the others.
    pub fn skipped(&self) -> Option<(u64, Refusal)> {
        self.skipped
    }

    /// Returns the clock by which the run judges age, in milliseconds since the Unix epoch, once it
    /// has been read.
    pub fn clock_ms(&self) -> Option<u64> {
        Some(self.slowest_ms).filter(|clock_ms| *clock_ms > 0)
    }

    fn slowest(&self, clocks_ms: &BTreeMap<NodeId, u64>) -> Result<u64, Postponed> {
        let clock_of = |node| clocks_ms.get(&node).copied().ok_or(Postponed::Silent(node));
        let mut clocks_ms = self.members().map(clock_of).collect::<Result<Vec<_>, _>>()?;
        if !self.rules.mutant(Mutant::CutoffFromOneClock) {
            clocks_ms.sort_unstable();
        }
        Ok(clocks_ms[0])
    }

    fn take_response(&mut self, response: Response) -> Result<ExpiryAction, Postponed> {
        match response {
            Response::Found { object, context, .. }
                if self.has_expired(&object) || self.rules.mutant(Mutant::ExpiryTrustsScan) =>
            {
                self.plan_removal(&object, context);
                return Ok(ExpiryAction::ReadView(self.first_owner()));
            }
            Response::Written { .. } if self.is_partial => return Ok(self.advance()),
            Response::Written { .. } => self.removed += 1,
            Response::Found { .. } | Response::Held { .. } => {}
            Response::Refused(refusal) if refusal.is_overload() || refusal == Refusal::NotReady => {
                return Err(Postponed::Refused(refusal));
            }
            Response::Refused(refusal) => {
                self.skipped = Some((self.skipped.map_or(1, |(count, _)| count + 1), refusal));
            }
        }
        self.candidates.pop();
        Ok(self.advance())
    }

    /// Returns whether the object has live entries, and none is newer than the cutoff.
    fn has_expired(&self, object: &Object) -> bool {
        let times_ms = object.entries().iter().map(|(_, entry)| match entry {
            Entry::Value(value) => value.time_us / 1_000,
            Entry::Addition(added) => added.add_id.time_ms(),
        });
        let by_oldest = self.rules.mutant(Mutant::ExpiryJudgesOldest);
        let newest_ms = if by_oldest { times_ms.min() } else { times_ms.max() };
        let age_ms = newest_ms.and_then(|newest_ms| self.slowest_ms.checked_sub(newest_ms));
        let period = self.bucket().expire_after();
        age_ms.zip(period).is_some_and(|(age_ms, period)| Duration::from_millis(age_ms) >= period)
    }

    /// Prepares the removal of what a read has returned. A merge can leave a cart with more
    /// additions than one change may cancel. It then loses the oldest, and is read again.
    fn plan_removal(&mut self, object: &Object, mut context: Context) {
        if self.rules.mutant(Mutant::ExpiryRemovesUnread) {
            let next = |dot: &Dot| Dot { counter: dot.counter + 1, ..*dot };
            let seen = VersionVector::from_dots(context.seen().dots().iter().map(next));
            context = Context::new(context.binding(), seen);
        }
        let additions = object.additions();
        let max_cancels = self.bucket().cancelled_bound as usize;
        self.is_partial = additions.len() > max_cancels;
        self.removal = Some(match self.bucket().kind {
            Kind::Register => Operation::Delete { context: Some(context) },
            Kind::Cart => {
                let cancel: Arc<[AddId]> =
                    additions.iter().take(max_cancels).map(|added| added.add_id).collect();
                Operation::Change { cancel, add: Arc::default(), context: None }
            }
        });
    }

    /// Reads the next candidate, or else scans the next page, partition or bucket.
    fn advance(&mut self) -> ExpiryAction {
        if !self.candidates.is_empty() {
            return self.request(Operation::Get);
        }
        if self.next.is_none() {
            self.partition.0 += 1;
        }
        if self.partition.0 == self.view.partitions().count() {
            self.partition = Partition(0);
            self.buckets.pop();
        }
        if self.buckets.is_empty() { ExpiryAction::Finish } else { self.scan(self.next.clone()) }
    }

    fn scan(&self, after: Option<Key>) -> ExpiryAction {
        let bucket = Some(self.bucket().name.clone());
        let query = CopyQuery { partition: self.partition, bucket, after, with_values: false };
        ExpiryAction::Scan(self.first_owner(), query)
    }

    /// Returns a request for the last candidate.
    fn request(&self, operation: Operation) -> ExpiryAction {
        let key = self.candidates.last().expect("a request is for a candidate").clone();
        let strict = !(operation.is_read() && self.rules.mutant(Mutant::ExpiryReadsSloppily));
        let timeout_ms = TIMEOUT_MS;
        ExpiryAction::Request(Request { key, operation, quorum: None, strict, timeout_ms })
    }

    fn members(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.view.layout().members().iter().map(|member| member.id)
    }

    fn bucket(&self) -> &Bucket {
        self.buckets.last().expect("a finished run takes no input")
    }

    fn first_owner(&self) -> NodeId {
        self.view.owners(self.partition, self.bucket().n)[0]
    }
}

impl fmt::Display for Postponed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Silent(node) => write!(f, "{node} is unreachable"),
            Self::LayoutChanged => f.write_str("the layout is changing"),
            Self::Refused(refusal) => refusal.fmt(f),
        }
    }
}

impl core::error::Error for Postponed {}
