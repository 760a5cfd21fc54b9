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
//! After the barrier, a run works on many keys at once, each in an [`ExpiryTask`] of its own. It
//! waits for a free slot only before a key's read, so that the check of the layout and the removal
//! follow that read at once. Overload halves the number of slots, and the refused key starts again
//! with a new read.
//!
//! A run stores nothing, so it may stop at any step, and several may run at once. It relies on
//! [`admit`] to keep new writes from being stored with old timestamps.

mod admission;
#[cfg(test)]
mod tests;
mod window;

use alloc::{collections::BTreeMap, sync::Arc, vec, vec::Vec};
use core::{fmt, time::Duration};

pub use self::admission::admit;
use self::window::Window;
use crate::{
    bucket::{Bucket, BucketName, Kind},
    id::{AddId, NodeId},
    key::{Key, Partition},
    requests::{
        request::{Operation, Refusal, Request, Response},
        scan::{CopyPage, CopyQuery},
    },
    ring::view::{View, ViewId},
    versions::{
        context::Context,
        object::{Entry, Object},
        vector_clock::Dot,
    },
};

/// The number of scheduled runs per period.
const RUNS_PER_PERIOD: u32 = 10;
/// The longest interval between scheduled runs.
const MAX_INTERVAL: Duration = Duration::from_secs(86_400);
/// The timeout of a run's requests, in milliseconds.
const TIMEOUT_MS: u32 = 5_000;
/// The most pages that a run scans at once.
const MAX_SCANS: usize = 8;
/// How long a task waits after it has met an overloaded node.
const OVERLOAD_PAUSE: Duration = Duration::from_millis(200);

/// One run over all expiring buckets of a view.
///
/// The caller performs the actions of all tasks concurrently, and MUST pass each result to
/// [`Expiry::step`]. The run is finished when no task is left. If a step or an action fails, the
/// caller MUST drop the run and all its tasks.
#[derive(Clone, Debug)]
pub struct Expiry {
    view: Arc<View>,
    /// The slowest member's clock before the barrier, in milliseconds since the Unix epoch.
    slowest_ms: u64,
    /// The next page of each partition that is unfinished and is not being scanned.
    pages: Vec<CopyQuery>,
    /// The number of partitions to scan, counted once per bucket.
    partitions: usize,
    /// The keys that have expired at the scanned node, and have no task yet.
    candidates: Vec<Key>,
    /// The number of tasks that scan a page.
    scans: usize,
    window: Window,
    removed: u64,
    skipped: Option<(u64, Refusal)>,
}

/// A sequence of actions: the preparation of a run, the scan of a page, or the removal of a key.
#[derive(Clone, Debug)]
pub struct ExpiryTask {
    /// What the caller does next.
    pub action: ExpiryAction,
    stage: Stage,
}

/// What a task works on, and how far it has come.
#[derive(Clone, Debug)]
enum Stage {
    Preparing,
    Scanning(CopyQuery),
    Reading(Key),
    /// The layout is being checked before this removal.
    Checking(Removal),
    Removing(Removal),
}

#[derive(Clone, Debug)]
struct Removal {
    request: Request,
    /// Whether it leaves entries for another removal.
    is_partial: bool,
}

/// What the caller does next for an [`ExpiryTask`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ExpiryAction {
    /// Read the wall clocks of these nodes.
    ReadClocks(Vec<NodeId>),
    /// Begin a new barrier, and wait until it is complete.
    PassBarrier,
    /// Read a page of this node's records.
    Scan(NodeId, CopyQuery),
    /// Send this read to any node.
    Read(Request),
    /// Ask this node for its current view.
    ReadView(NodeId),
    /// Send this removal to this node at once. Backing off would outdate the check of the layout.
    Remove(NodeId, Request),
    /// Wait this long.
    Pause(Duration),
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
    /// The response to a read or a removal, or the refusal of a scan by an overloaded node.
    Response(Response),
    /// The node's view.
    View(ViewId),
    /// The pause is over.
    Resumed,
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
    pub fn new(view: Arc<View>) -> Self {
        let expires = |bucket: &&Bucket| bucket.expire_after_s.is_some() && !bucket.is_closed();
        let mut pages = Vec::new();
        for bucket in view.layout().buckets().iter().filter(expires) {
            pages.extend((0..view.partitions().count()).map(|partition| CopyQuery {
                partition: Partition(partition),
                bucket: Some(bucket.name.clone()),
                after: None,
                with_values: false,
            }));
        }
        Self {
            view,
            slowest_ms: 0,
            partitions: pages.len(),
            pages,
            candidates: Vec::new(),
            scans: 0,
            window: Window::default(),
            removed: 0,
            skipped: None,
        }
    }

    /// Returns the first task, or `None` if no bucket expires.
    ///
    /// # Errors
    /// Fails during a layout change.
    pub fn start(&self) -> Result<Option<ExpiryTask>, Postponed> {
        if self.view.next().is_some() {
            return Err(Postponed::LayoutChanged);
        }
        let action = ExpiryAction::ReadClocks(self.members().collect());
        mutant!(CutoffAfterBarrier, let action = ExpiryAction::PassBarrier);
        Ok((self.partitions > 0).then_some(ExpiryTask { action, stage: Stage::Preparing }))
    }

    /// Takes the result of a task's action. Returns that task with its next action or, if it is
    /// done, the tasks that can begin now.
    ///
    /// # Errors
    /// Returns why the run must end. Its earlier removals stand.
    ///
    /// # Panics
    /// If `input` is not a result of the task's action.
    pub fn step(
        &mut self,
        task: ExpiryTask,
        input: ExpiryInput,
    ) -> Result<Vec<ExpiryTask>, Postponed> {
        let next = match (task.stage, input) {
            (Stage::Preparing, input) => return self.prepare(input),
            (stage, ExpiryInput::Response(Response::Refused(refusal))) => {
                self.take_refusal(stage, refusal)?
            }
            (Stage::Scanning(query), ExpiryInput::Resumed) => Some(self.scan(query)),
            (Stage::Scanning(query), ExpiryInput::Page(page)) => {
                self.take_page(query, page);
                None
            }
            (Stage::Reading(key), ExpiryInput::Resumed) => Some(self.read(key)),
            (
                Stage::Reading(key),
                ExpiryInput::Response(Response::Found { object, context, .. }),
            ) => self.judge(key, &object, context),
            (Stage::Checking(removal), ExpiryInput::View(view)) => {
                Some(self.remove(removal, view)?)
            }
            (Stage::Removing(removal), ExpiryInput::Response(Response::Written { .. })) => {
                self.removed += u64::from(!removal.is_partial);
                self.window.grow();
                removal.is_partial.then(|| self.read(removal.request.key))
            }
            // The node's response does not match the request.
            (Stage::Reading(_) | Stage::Removing(_), ExpiryInput::Response(_)) => None,
            (stage, input) => panic!("the caller passed {input:?} to a task at {stage:?}"),
        };

        if let Some(next) = next {
            return Ok(vec![next]);
        }
        self.window.release();
        Ok(self.begin_tasks())
    }

    /// Returns how many partitions have been scanned, and their total over all buckets.
    pub fn progress(&self) -> (usize, usize) {
        (self.partitions - self.pages.len() - self.scans, self.partitions)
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

    /// Fixes the cutoff, then passes the barrier, and then begins to scan.
    fn prepare(&mut self, input: ExpiryInput) -> Result<Vec<ExpiryTask>, Postponed> {
        mutant!(CutoffAfterBarrier, return mutants::read_clocks_last(self, input));
        let ExpiryInput::Clocks(clocks_ms) = input else {
            assert!(matches!(input, ExpiryInput::BarrierPassed), "the caller skipped the barrier");
            return Ok(self.begin_tasks());
        };
        self.slowest_ms = self.slowest(&clocks_ms)?;
        mutant!(ExpirySkipsBarrier, return Ok(self.begin_tasks()));
        Ok(vec![ExpiryTask { action: ExpiryAction::PassBarrier, stage: Stage::Preparing }])
    }

    fn slowest(&self, clocks_ms: &BTreeMap<NodeId, u64>) -> Result<u64, Postponed> {
        let clock_of = |node| clocks_ms.get(&node).copied().ok_or(Postponed::Silent(node));
        let clocks_ms = self.members().map(clock_of).collect::<Result<Vec<_>, _>>()?;
        mutant!(CutoffFromOneClock, return Ok(clocks_ms[0]));
        Ok(clocks_ms.into_iter().min().expect("a layout has members"))
    }

    /// Fills the window with new tasks. It scans only when no candidate waits, which bounds their
    /// number.
    fn begin_tasks(&mut self) -> Vec<ExpiryTask> {
        let mut tasks = Vec::new();
        while self.window.has_room() {
            if let Some(key) = self.candidates.pop() {
                tasks.push(self.read(key));
            } else if self.scans < MAX_SCANS
                && let Some(query) = self.pages.pop()
            {
                self.scans += 1;
                tasks.push(self.scan(query));
            } else {
                break;
            }
            self.window.acquire();
        }
        tasks
    }

    fn scan(&self, query: CopyQuery) -> ExpiryTask {
        let bucket = query.bucket.as_ref().expect("a run scans one bucket at a time");
        let owner = self.view.owners(query.partition, self.bucket(bucket).n)[0];
        let action = ExpiryAction::Scan(owner, query.clone());
        ExpiryTask { action, stage: Stage::Scanning(query) }
    }

    fn take_page(&mut self, query: CopyQuery, page: CopyPage) {
        self.scans -= 1;
        for (key, object) in page.copies {
            if query.bucket.as_ref() == Some(&key.bucket) && self.has_expired(&key, &object) {
                self.candidates.push(key);
            }
        }
        if page.next.is_some() {
            self.pages.push(CopyQuery { after: page.next, ..query });
        }
    }

    fn read(&self, key: Key) -> ExpiryTask {
        let get = request(key.clone(), Operation::Get);
        mutant!(ExpiryReadsSloppily, let get = Request { strict: false, ..get });
        ExpiryTask { action: ExpiryAction::Read(get), stage: Stage::Reading(key) }
    }

    /// Goes on to the check of the layout, unless the read shows that the key is in use.
    fn judge(&self, key: Key, object: &Object, context: Context) -> Option<ExpiryTask> {
        let has_expired = self.has_expired(&key, object);
        mutant!(ExpiryTrustsScan, let has_expired = true);
        if !has_expired {
            return None;
        }
        let action = ExpiryAction::ReadView(self.first_owner(&key));
        Some(ExpiryTask { action, stage: Stage::Checking(self.plan_removal(key, object, context)) })
    }

    /// Sends a removal, if `view` shows that the layout is unchanged.
    fn remove(&self, removal: Removal, view: ViewId) -> Result<ExpiryTask, Postponed> {
        let has_changed = view.epoch() != self.view.id().epoch();
        mutant!(ExpiryIgnoresLayout, let has_changed = false);
        if has_changed {
            return Err(Postponed::LayoutChanged);
        }
        let owner = self.first_owner(&removal.request.key);
        let action = ExpiryAction::Remove(owner, removal.request.clone());
        Ok(ExpiryTask { action, stage: Stage::Removing(removal) })
    }

    /// Pauses a task that has met an overloaded node, and skips a key that was refused otherwise.
    fn take_refusal(
        &mut self,
        stage: Stage,
        refusal: Refusal,
    ) -> Result<Option<ExpiryTask>, Postponed> {
        if refusal.is_overload() {
            self.window.shrink();
            let stage = match stage {
                Stage::Checking(removal) | Stage::Removing(removal) => {
                    Stage::Reading(removal.request.key)
                }
                Stage::Preparing | Stage::Scanning(_) | Stage::Reading(_) => stage,
            };
            return Ok(Some(ExpiryTask { action: ExpiryAction::Pause(OVERLOAD_PAUSE), stage }));
        }
        if refusal == Refusal::NotReady || matches!(stage, Stage::Scanning(_)) {
            return Err(Postponed::Refused(refusal));
        }
        if matches!(refusal, Refusal::Unavailable { .. }) {
            self.window.shrink();
        }
        self.skipped = Some((self.skipped.map_or(1, |(count, _)| count + 1), refusal));
        Ok(None)
    }

    /// Returns whether the object has live entries, and none is newer than the cutoff.
    fn has_expired(&self, key: &Key, object: &Object) -> bool {
        let time_ms = |(_, entry): &(Dot, Entry)| match entry {
            Entry::Value(value) => value.time_us / 1_000,
            Entry::Addition(added) => added.add_id.time_ms(),
        };
        let newest_ms = object.entries().iter().map(time_ms).max();
        mutant!(ExpiryUsesOldestEntry, let newest_ms = object.entries().iter().map(time_ms).min());
        let age_ms = newest_ms.and_then(|newest_ms| self.slowest_ms.checked_sub(newest_ms));
        let period = self.bucket(&key.bucket).expire_after();
        age_ms.zip(period).is_some_and(|(age_ms, period)| Duration::from_millis(age_ms) >= period)
    }

    /// Returns the removal of what a read has returned. A merge can leave a cart with more
    /// additions than one change may cancel. It then loses the oldest, and is read again.
    fn plan_removal(&self, key: Key, object: &Object, context: Context) -> Removal {
        mutant!(ExpiryRemovesUnread, let context = mutants::cover_next_writes(&context));
        let bucket = self.bucket(&key.bucket);
        let additions = object.additions();
        let max_cancels = bucket.cancelled_bound as usize;
        let operation = match bucket.kind {
            Kind::Register => Operation::Delete { context: Some(context) },
            Kind::Cart => {
                let cancel: Arc<[AddId]> =
                    additions.iter().take(max_cancels).map(|added| added.add_id).collect();
                Operation::Change { cancel, add: Arc::default(), context: None }
            }
        };
        Removal { request: request(key, operation), is_partial: additions.len() > max_cancels }
    }

    fn members(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.view.layout().members().iter().map(|member| member.id)
    }

    fn bucket(&self, name: &BucketName) -> &Bucket {
        self.view.bucket(name).expect("a run works only on the buckets of its view")
    }

    fn first_owner(&self, key: &Key) -> NodeId {
        self.view.owners(self.view.partitions().of(key), self.bucket(&key.bucket).n)[0]
    }
}

/// Returns a strict request with the bucket's quorum.
fn request(key: Key, operation: Operation) -> Request {
    Request { key, operation, quorum: None, strict: true, timeout_ms: TIMEOUT_MS }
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

#[cfg(feature = "mutants")]
mod mutants {
    use super::*;
    use crate::versions::vector_clock::VersionVector;

    /// `cutoff-after-barrier`: reads the clocks once the barrier is passed, and then scans.
    pub(super) fn read_clocks_last(
        run: &mut Expiry,
        input: ExpiryInput,
    ) -> Result<Vec<ExpiryTask>, Postponed> {
        let ExpiryInput::Clocks(clocks_ms) = input else {
            let action = ExpiryAction::ReadClocks(run.members().collect());
            return Ok(vec![ExpiryTask { action, stage: Stage::Preparing }]);
        };
        run.slowest_ms = run.slowest(&clocks_ms)?;
        Ok(run.begin_tasks())
    }

    /// `expiry-removes-unread`: returns a context that also covers each actor's next write.
    pub(super) fn cover_next_writes(context: &Context) -> Context {
        let next = |dot: &Dot| Dot { counter: dot.counter + 1, ..*dot };
        let seen = VersionVector::from_dots(context.seen().dots().iter().map(next));
        Context::new(context.binding(), seen)
    }
}
