//! Reap scheduling (rule T1): a *reap run* garbage-collects the node's shards one at a time, in
//! rounds. An operator or the node's schedule starts it.
//!
//! Each round bumps the view, so concurrent rounds on two shards or nodes would abort each other. A
//! scheduled run therefore waits until the view has been stable for a while.
//!
//! The time at which a scheduled run is due is saved, and advances only when the run has completed,
//! so restarts neither postpone nor skip it. If a silent node or a layout change interrupts it, it
//! resumes at the same shard and partition.

use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant, SystemTime},
};

use cartwheel_protocol::{ReapRun, id::AddId, key::Partition};
use cartwheel_rpc::reaping::{Freed, ReapEnd, ReapError, ReapSeen, made_before};
use metrics::{Counter, counter, gauge};

use crate::{config::NodeConfig, shard::ShardStatus};

/// How long the view must be stable before a scheduled run starts. A recent change may mean that
/// another node is reaping.
const VIEW_STABLE_FOR: Duration = Duration::from_secs(2);
/// Retry delay for a scheduled run that failed because a node was down or the layout changed. An
/// overdue run also waits up to this long after startup.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// The schedule of automatic reap runs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Schedule {
    /// Interval between runs.
    pub(crate) every: Duration,
    /// Minimum age of the cancelled cart additions that are collected.
    pub(crate) older_than: Duration,
}

impl Schedule {
    /// Returns the configured schedule, or `None` if the node does not reap on its own.
    pub(crate) fn from_config(config: &NodeConfig) -> Option<Self> {
        let every = Duration::from_secs(config.reap_every_s.into());
        let older_than = Duration::from_secs(config.reap_older_than_s.into());
        (!every.is_zero()).then_some(Self { every, older_than })
    }
}

/// Schedules reap runs and tracks their progress.
pub(crate) struct Reaping {
    /// Status of each shard.
    shards: Vec<Arc<ShardStatus>>,
    schedule: Option<Schedule>,
    /// Time of the next scheduled run; `None` while one runs, or without a schedule.
    next: Option<Instant>,
    /// Whether `next` is the due time of a new period and still has to be persisted.
    is_unsaved: bool,
    run: Option<Run>,
    /// The rest of the scheduled run, if it was interrupted, with its `rounds` and `given_up`.
    interrupted: Option<(ReapOrder, u64, u64)>,
    /// Why that run was interrupted. Retries that end likewise are not logged.
    obstacle: Option<ReapEnd>,
    /// The outcome of the last run, until it is logged.
    outcome: Option<String>,
    begun: u64,
    /// Number of rounds in the current or last run.
    rounds: u64,
    given_up: u64,
    end: Option<ReapEnd>,
    counters: [Counter; 2],
}

/// A reap run in progress.
struct Run {
    /// The command of the shard that is currently reaping.
    order: ReapOrder,
    is_scheduled: bool,
}

/// A command that starts reaping on one shard.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct ReapOrder {
    pub(super) shard: u16,
    pub(super) run: ReapRun,
}

impl ReapOrder {
    /// Returns the first command of a run that collects cancelled add ids up to `bound`. The age of
    /// `bound` by this node's wall clock is the minimum age by all other clocks.
    fn first(bound: Option<AddId>, clock: SystemTime) -> Self {
        let now_ms = made_before(clock, Duration::ZERO).time_ms();
        let min_age_ms = bound.map_or(0, |bound| now_ms.saturating_sub(bound.time_ms()));
        Self { shard: 0, run: ReapRun { min_age_ms, ..ReapRun::up_to(bound) } }
    }
}

/// The result of one shard's part of a reap run.
pub(super) struct ShardRun {
    pub(super) shard: u16,
    pub(super) end: ReapEnd,
    /// The partition at which it ended.
    pub(super) partition: Partition,
    /// Number of rounds.
    pub(super) rounds: u32,
    /// Number of pages in which keys were skipped.
    pub(super) given_up: u32,
}

impl Reaping {
    /// Creates the scheduler. `due_in` is the time until the persisted due time, if there is one.
    pub(crate) fn new(
        shards: Vec<Arc<ShardStatus>>,
        schedule: Option<Schedule>,
        due_in: Option<Duration>,
    ) -> Self {
        // Add jitter, so that nodes that start together do not reap together.
        let spread = |delay: Duration| delay.mul_f64(rand::random_range(0.5..1.0));
        // The upper bound corrects a due time from a wrong clock or a longer interval.
        let first = |Schedule { every, .. }| match due_in {
            Some(due_in) => due_in.clamp(spread(RETRY_AFTER.min(every)), every),
            None => spread(every),
        };
        let counters =
            [counter!("cartwheel_reap_rounds_total"), counter!("cartwheel_reap_given_up_total")];
        Self {
            shards,
            schedule,
            next: schedule.map(|schedule| Instant::now() + first(schedule)),
            is_unsaved: true,
            run: None,
            interrupted: None,
            obstacle: None,
            outcome: None,
            begun: 0,
            rounds: 0,
            given_up: 0,
            end: None,
            counters,
        }
    }

    /// Exports the Unix time of the last complete run.
    pub(crate) fn export_completion(at: Duration) {
        gauge!("cartwheel_reap_completed_timestamp_seconds").set(at.as_secs() as f64);
    }

    /// Returns when [`Reaping::begin_scheduled`] should next be called.
    pub(super) fn next(&self) -> Option<Instant> {
        self.next
    }

    /// Returns the delay until the next scheduled run if it has to be persisted, once per period.
    pub(super) fn take_unsaved_delay(&mut self) -> Option<Duration> {
        let next = self.next.filter(|_| self.is_unsaved)?;
        self.is_unsaved = false;
        Some(next.saturating_duration_since(Instant::now()))
    }

    /// Returns whether a reap run is in progress.
    pub(super) fn is_running(&self) -> bool {
        self.run.is_some()
    }

    /// Starts a manual run, which covers all partitions. Fails if a run is already in progress.
    pub(super) fn begin(
        &mut self,
        up_to: Option<AddId>,
        clock: SystemTime,
    ) -> Result<ReapOrder, ReapError> {
        if self.run.is_some() {
            return Err(ReapError::UnderWay);
        }
        Ok(self.start(ReapOrder::first(up_to, clock), false))
    }

    /// Begins the next scheduled run if it is due, the view is stable and this node is a member.
    /// `clock` is the wall clock.
    pub(super) fn begin_scheduled(
        &mut self,
        now: Instant,
        clock: SystemTime,
        view_changed: Instant,
        is_member: bool,
    ) -> Option<ReapOrder> {
        let schedule = self.schedule.filter(|_| self.next.is_some_and(|at| at <= now))?;
        if self.run.is_some() || !is_member {
            self.next = Some(now + RETRY_AFTER.min(schedule.every));
            return None;
        }
        if now.duration_since(view_changed) < VIEW_STABLE_FOR {
            self.next = Some(view_changed + VIEW_STABLE_FOR.mul_f64(rand::random_range(1.0..3.0)));
            return None;
        }
        self.next = None;
        let first = ReapOrder::first(Some(made_before(clock, schedule.older_than)), clock);
        let (order, rounds, given_up) = self.interrupted.take().unwrap_or((first, 0, 0));
        self.start(order, true);
        (self.rounds, self.given_up) = (rounds, given_up);
        Some(order)
    }

    /// Plans the next scheduled run after one has ended.
    fn schedule_next(&mut self, every: Duration, end: ReapEnd) {
        let is_done = end == ReapEnd::Done;
        self.is_unsaved |= is_done;
        let delay = if is_done { every } else { RETRY_AFTER.min(every) };
        self.next = Some(Instant::now() + delay);
    }

    fn start(&mut self, order: ReapOrder, is_scheduled: bool) -> ReapOrder {
        (self.rounds, self.given_up, self.end) = (0, 0, None);
        self.begun += 1;
        self.run = Some(Run { order, is_scheduled });
        if !is_scheduled || self.obstacle.is_none() {
            tracing::info!(is_scheduled, "reap run {} started", self.begun);
        }
        order
    }

    /// Records a shard's result. Returns the command for the next shard if the run continues.
    pub(super) fn shard_ended(&mut self, ended: &ShardRun) -> Option<ReapOrder> {
        let ShardRun { shard, end, partition, rounds, given_up } = *ended;
        let run = self.run.as_mut().filter(|run| run.order.shard == shard)?;

        self.rounds += u64::from(rounds);
        self.given_up += u64::from(given_up);
        let [all, abandoned] = &self.counters;
        all.increment(rounds.into());
        abandoned.increment(given_up.into());

        if end == ReapEnd::Done && usize::from(shard) + 1 < self.shards.len() {
            run.order.shard += 1;
            run.order.run.from = Partition(0);
            return Some(run.order);
        }

        // A scheduled run that meets the same obstacle again is not reported again.
        let is_repeated = run.is_scheduled && self.obstacle == Some(end);
        if let Some(schedule) = self.schedule.filter(|_| run.is_scheduled) {
            self.obstacle = (end != ReapEnd::Done).then_some(end);
            run.order.run.from = partition;
            self.interrupted =
                (end != ReapEnd::Done).then_some((run.order, self.rounds, self.given_up));
            self.schedule_next(schedule.every, end);
        }

        (self.run, self.end) = (None, Some(end));
        let Self { begun, rounds, given_up, .. } = *self;
        self.outcome = (!is_repeated).then(|| {
            format!("reap run {begun} finished: {end}; {rounds} rounds, {given_up} pages given up")
        });
        None
    }

    /// Returns the outcome of a run that has just ended, for the log.
    pub(super) fn take_outcome(&mut self) -> Option<String> {
        self.outcome.take()
    }

    /// Returns the reap status in its RPC representation.
    pub(super) fn state(&self) -> ReapSeen {
        let freed = self.shards.iter().map(|shard| shard.freed.sums());
        ReapSeen {
            runs: self.begun,
            permille: self.run.as_ref().map(|run| self.permille(run.order.shard)),
            rounds: self.rounds,
            given_up: self.given_up,
            end: self.end,
            freed: freed.fold(Freed::default(), Freed::and),
        }
    }

    fn permille(&self, shard: u16) -> u32 {
        let within = self
            .shards
            .get(usize::from(shard))
            .map_or(0, |at| at.reap_permille.load(Ordering::Relaxed));
        (u32::from(shard) * 1_000 + within.min(1_000)) / (self.shards.len() as u32).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EVERY: Duration = Duration::from_secs(86_400);

    fn unscheduled(shards: usize) -> Reaping {
        Reaping::new((0..shards).map(|_| Arc::default()).collect(), None, None)
    }

    fn scheduled(due_in: Option<Duration>) -> Reaping {
        let schedule = Schedule { every: EVERY, older_than: Duration::from_secs(60) };
        Reaping::new(vec![Arc::default()], Some(schedule), due_in)
    }

    /// Starts the next run as if it were due and the view were stable.
    fn next_run(reaping: &mut Reaping) -> Option<ReapOrder> {
        let due = reaping.next().expect("a run is planned");
        reaping.begin_scheduled(due + VIEW_STABLE_FOR, SystemTime::now(), due, true)
    }

    fn is_due_within(reaping: &Reaping, delay: Duration) -> bool {
        reaping.next().is_some_and(|next| next <= Instant::now() + delay)
    }

    fn ended(shard: u16, end: ReapEnd, rounds: u32, given_up: u32) -> ShardRun {
        ShardRun { shard, end, partition: Partition(9), rounds, given_up }
    }

    #[test]
    fn a_run_goes_from_shard_to_shard_and_ends_with_the_last() {
        let mut reaping = unscheduled(2);
        let clock = SystemTime::now();
        let bound = Some(made_before(clock, Duration::from_secs(7)));
        let run = ReapRun { bound, min_age_ms: 7_000, from: Partition(0) };
        assert_eq!(reaping.begin(bound, clock), Ok(ReapOrder { shard: 0, run }));
        assert_eq!(reaping.begin(None, SystemTime::now()), Err(ReapError::UnderWay));
        assert_eq!(
            reaping.shard_ended(&ended(0, ReapEnd::Done, 2, 0)),
            Some(ReapOrder { shard: 1, run })
        );
        assert_eq!(reaping.state().permille, Some(500));
        assert_eq!(reaping.shard_ended(&ended(1, ReapEnd::Done, 1, 1)), None);
        let seen = reaping.state();
        assert_eq!((seen.permille, seen.end), (None, Some(ReapEnd::Done)));
        assert_eq!((seen.runs, seen.rounds, seen.given_up), (1, 3, 1));
    }

    #[test]
    fn unavailable_node_ends_the_run_and_the_next_starts_fresh() {
        let mut reaping = unscheduled(2);
        assert!(reaping.begin(None, SystemTime::now()).is_ok());
        assert_eq!(reaping.shard_ended(&ended(0, ReapEnd::Away(3), 4, 0)), None);
        assert_eq!(reaping.state().end, Some(ReapEnd::Away(3)));
        assert!(reaping.begin(None, SystemTime::now()).is_ok());
        assert_eq!((reaping.state().end, reaping.state().rounds), (None, 0));
    }

    #[test]
    fn scheduled_run_waits_for_its_time_a_stable_view_and_membership() {
        let mut reaping = scheduled(None);
        let started = Instant::now();
        let clock = SystemTime::now();
        let due = reaping.next().expect("there is a schedule");
        assert!(is_due_within(&reaping, EVERY) && !is_due_within(&reaping, EVERY / 3));
        assert_eq!(reaping.begin_scheduled(due - VIEW_STABLE_FOR, clock, started, true), None);
        assert_eq!(reaping.begin_scheduled(due, clock, due, true), None, "the view is new");
        let stable = reaping.next().expect("pending");
        assert_eq!(reaping.begin_scheduled(stable, clock, due, false), None, "no member");
        assert!(reaping.next() > Some(stable));
        assert!(next_run(&mut reaping).is_some());
    }

    #[test]
    fn due_time_advances_only_after_a_complete_run() {
        let mut reaping = scheduled(None);
        assert!(reaping.take_unsaved_delay().is_some(), "the first due time is saved");
        assert!(next_run(&mut reaping).is_some());
        assert_eq!(reaping.next(), None, "nothing begins during the run");
        assert_eq!(reaping.shard_ended(&ended(0, ReapEnd::Changing, 0, 0)), None);
        assert!(is_due_within(&reaping, RETRY_AFTER));
        assert_eq!(reaping.take_unsaved_delay(), None);
        assert!(next_run(&mut reaping).is_some());
        assert_eq!(reaping.shard_ended(&ended(0, ReapEnd::Done, 0, 0)), None);
        assert!(reaping.take_unsaved_delay().is_some_and(|delay| delay > EVERY / 2));
    }

    #[test]
    fn retry_is_logged_only_if_it_ends_differently() {
        let mut reaping = scheduled(None);
        let ends = [ReapEnd::Away(3), ReapEnd::Away(3), ReapEnd::Done, ReapEnd::Done];
        let is_logged = ends.map(|end| {
            assert!(next_run(&mut reaping).is_some());
            assert_eq!(reaping.shard_ended(&ended(0, end, 0, 0)), None);
            reaping.take_outcome().is_some()
        });
        assert_eq!(is_logged, [true, false, true, true]);
    }

    #[test]
    fn interrupted_scheduled_run_resumes_at_its_shard_and_partition() {
        let position = |order: ReapOrder| (order.shard, order.run.from.0);
        let mut reaping = scheduled(None);
        reaping.shards.resize_with(3, Arc::default);
        assert!(next_run(&mut reaping).is_some());
        assert!(reaping.shard_ended(&ended(0, ReapEnd::Done, 0, 0)).is_some());
        assert_eq!(reaping.shard_ended(&ended(1, ReapEnd::Away(3), 0, 7)), None);
        let resumed = next_run(&mut reaping).expect("it is resumed");
        assert_eq!(position(resumed), (1, 9));
        assert_eq!(reaping.state().given_up, 7);
        assert_eq!(reaping.shard_ended(&ended(1, ReapEnd::Done, 0, 0)).map(position), Some((2, 0)));
    }

    #[test]
    fn run_that_skips_all_its_garbage_is_not_complete() {
        let mut reaping = unscheduled(1);
        for (rounds, given_up, is_complete) in [(0, 0, true), (5, 1, true), (0, 1, false)] {
            assert!(reaping.begin(None, SystemTime::now()).is_ok());
            assert_eq!(reaping.shard_ended(&ended(0, ReapEnd::Done, rounds, given_up)), None);
            assert_eq!(reaping.state().is_complete(), is_complete);
        }
    }

    #[test]
    fn restart_keeps_the_saved_due_time_within_one_interval() {
        assert!(is_due_within(&scheduled(Some(Duration::ZERO)), RETRY_AFTER));
        let soon = scheduled(Some(EVERY / 10));
        assert!(is_due_within(&soon, EVERY / 10) && !is_due_within(&soon, EVERY / 11));
        assert!(is_due_within(&scheduled(Some(EVERY * 1_000)), EVERY));
    }
}
