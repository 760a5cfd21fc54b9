//! Runs of reap rounds (T1): begun by an operator or by the node's schedule, one shard after the
//! other.
//!
//! Each round is a view of its own, so rounds of two shards or two nodes at once would end each
//! other. A scheduled run therefore waits until the view has not changed for a while.

use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant, SystemTime},
};

use cartwheel_protocol::id::AddId;
use cartwheel_rpc::reaping::{Freed, ReapEnd, ReapError, ReapSeen, made_before};
use metrics::{Counter, counter};

use crate::{config::NodeConfig, shard::ShardStatus};

/// Time without a change of the view before a scheduled run begins: another node's rounds may be
/// running.
const VIEW_STABLE_FOR: Duration = Duration::from_secs(2);
/// Pause before a scheduled run that failed is tried again, because a node was away or the layout
/// changed.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// Schedule of the node's own runs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Schedule {
    /// Interval of the runs.
    pub(crate) every: Duration,
    /// Age from which cancelled additions may be forgotten.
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

/// State of the node's runs.
pub(crate) struct Reaping {
    /// Status of each shard.
    shards: Vec<Arc<ShardStatus>>,
    schedule: Option<Schedule>,
    next: Option<Instant>,
    run: Option<Run>,
    begun: u64,
    /// Rounds of the present run, or of the last one.
    rounds: u64,
    given_up: u64,
    end: Option<ReapEnd>,
    counters: [Counter; 2],
}

/// A run that has begun.
struct Run {
    up_to: Option<AddId>,
    /// Shard that reaps now.
    shard: u16,
    is_scheduled: bool,
}

/// Order to a shard to reap.
#[derive(Debug, Eq, PartialEq)]
pub(super) struct ReapOrder {
    pub(super) shard: u16,
    /// Newest add_id whose cancelled addition may go.
    pub(super) up_to: Option<AddId>,
}

/// A shard's part of a run, at its end.
pub(super) struct ShardRun {
    pub(super) shard: u16,
    pub(super) end: ReapEnd,
    /// Number of rounds.
    pub(super) rounds: u32,
    /// Number of rounds that were given up.
    pub(super) given_up: u32,
}

impl Reaping {
    pub(crate) fn new(shards: Vec<Arc<ShardStatus>>, schedule: Option<Schedule>) -> Self {
        // A random part, so that nodes that start together do not reap together.
        let first = |schedule: Schedule| schedule.every.mul_f64(rand::random_range(0.5..1.0));
        let counters =
            [counter!("cartwheel_reap_rounds_total"), counter!("cartwheel_reap_given_up_total")];
        Self {
            shards,
            schedule,
            next: schedule.map(|schedule| Instant::now() + first(schedule)),
            run: None,
            begun: 0,
            rounds: 0,
            given_up: 0,
            end: None,
            counters,
        }
    }

    /// Time at which the schedule must be looked at.
    pub(super) fn next(&self) -> Option<Instant> {
        self.next
    }

    /// Whether a run has begun and not ended.
    pub(super) fn is_running(&self) -> bool {
        self.run.is_some()
    }

    /// Begins a run for an operator.
    pub(super) fn begin(&mut self, up_to: Option<AddId>) -> Result<ReapOrder, ReapError> {
        if self.run.is_some() { Err(ReapError::UnderWay) } else { Ok(self.start(up_to, false)) }
    }

    /// Begins a scheduled run if it is due, the view is stable and this node is a member. `clock`
    /// is the wall clock.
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
        self.next = Some(now + schedule.every);
        Some(self.start(Some(made_before(clock, schedule.older_than)), true))
    }

    fn start(&mut self, up_to: Option<AddId>, is_scheduled: bool) -> ReapOrder {
        (self.rounds, self.given_up, self.end) = (0, 0, None);
        self.begun += 1;
        self.run = Some(Run { up_to, shard: 0, is_scheduled });
        tracing::info!(run = self.begun, is_scheduled, "a run of reap rounds begins");
        ReapOrder { shard: 0, up_to }
    }

    /// Notes that a shard has ended its part. Returns the order for the next shard.
    pub(super) fn shard_ended(&mut self, ended: &ShardRun) -> Option<ReapOrder> {
        let ShardRun { shard, end, rounds, given_up } = *ended;
        let run = self.run.as_mut().filter(|run| run.shard == shard)?;
        self.rounds += u64::from(rounds);
        self.given_up += u64::from(given_up);
        let [all, abandoned] = &self.counters;
        all.increment(rounds.into());
        abandoned.increment(given_up.into());
        if end == ReapEnd::Done && usize::from(shard) + 1 < self.shards.len() {
            run.shard += 1;
            return Some(ReapOrder { shard: run.shard, up_to: run.up_to });
        }
        if let Some(schedule) = self.schedule.filter(|_| run.is_scheduled && end != ReapEnd::Done) {
            self.next = Some(Instant::now() + RETRY_AFTER.min(schedule.every));
        }
        (self.run, self.end) = (None, Some(end));
        let rounds = self.rounds;
        let given_up = self.given_up;
        tracing::info!(run = self.begun, %end, rounds, given_up, "a run of reap rounds is over");
        None
    }

    /// State of the runs, as clients see it.
    pub(super) fn state(&self) -> ReapSeen {
        let freed = self.shards.iter().map(|shard| shard.freed.sums());
        ReapSeen {
            runs: self.begun,
            permille: self.run.as_ref().map(|run| self.permille(run.shard)),
            rounds: self.rounds,
            given_up: self.given_up,
            end: self.end,
            freed: freed.fold(Freed::default(), Freed::and),
        }
    }

    fn permille(&self, shard: u16) -> u32 {
        let within =
            self.shards.get(usize::from(shard)).map_or(0, |at| at.reaps_at.load(Ordering::Relaxed));
        (u32::from(shard) * 1_000 + within.min(1_000)) / (self.shards.len() as u32).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EVERY: Duration = Duration::from_secs(600);

    fn reaping(shards: usize, schedule: Option<Schedule>) -> Reaping {
        Reaping::new((0..shards).map(|_| Arc::default()).collect(), schedule)
    }

    fn ended(shard: u16, end: ReapEnd, rounds: u32, given_up: u32) -> ShardRun {
        ShardRun { shard, end, rounds, given_up }
    }

    #[test]
    fn a_run_goes_from_shard_to_shard_and_ends_with_the_last() {
        let mut reaping = reaping(2, None);
        let up_to = Some(AddId(7));
        assert_eq!(reaping.begin(up_to), Ok(ReapOrder { shard: 0, up_to }));
        assert_eq!(reaping.begin(None), Err(ReapError::UnderWay));
        assert_eq!(
            reaping.shard_ended(&ended(0, ReapEnd::Done, 2, 0)),
            Some(ReapOrder { shard: 1, up_to })
        );
        assert_eq!(reaping.state().permille, Some(500));
        assert_eq!(reaping.shard_ended(&ended(1, ReapEnd::Done, 1, 1)), None);
        let seen = reaping.state();
        assert_eq!((seen.permille, seen.end), (None, Some(ReapEnd::Done)));
        assert_eq!((seen.runs, seen.rounds, seen.given_up), (1, 3, 1));
    }

    #[test]
    fn unavailable_node_ends_the_run_and_the_next_starts_fresh() {
        let mut reaping = reaping(2, None);
        assert!(reaping.begin(None).is_ok());
        assert_eq!(reaping.shard_ended(&ended(0, ReapEnd::Away(3), 4, 0)), None);
        assert_eq!(reaping.state().end, Some(ReapEnd::Away(3)));
        assert!(reaping.begin(None).is_ok());
        assert_eq!((reaping.state().end, reaping.state().rounds), (None, 0));
    }

    #[test]
    fn scheduled_run_waits_for_a_stable_view_and_retries() {
        let older_than = Duration::from_secs(60);
        let mut reaping = reaping(1, Some(Schedule { every: EVERY, older_than }));
        let now = Instant::now();
        let clock = SystemTime::now();
        let due = reaping.next().expect("there is a schedule");
        assert!(due >= now + EVERY / 2 && due <= now + EVERY);
        assert_eq!(
            reaping.begin_scheduled(due - VIEW_STABLE_FOR, clock, now, true),
            None,
            "it is not time"
        );
        assert_eq!(
            reaping.begin_scheduled(due, clock, due, true),
            None,
            "the view has just changed"
        );
        let calm = reaping.next().expect("it waits");
        let ReapOrder { shard, up_to } =
            reaping.begin_scheduled(calm, clock, due, true).expect("it is calm");
        assert!(shard == 0 && up_to.is_some());
        assert_eq!(reaping.next(), Some(calm + EVERY));
        assert_eq!(reaping.shard_ended(&ended(0, ReapEnd::Changing, 0, 0)), None);
        let again = reaping.next().expect("it is tried again");
        assert!(again < now + EVERY, "before its time");
        assert_eq!(reaping.begin_scheduled(again, clock, due, false), None, "the node may not now");
        assert!(reaping.next() > Some(again));
    }
}
