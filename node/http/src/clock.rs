//! The cluster's time (rule G5): the latest time that the clocks of a majority of all members have
//! reached.
//!
//! A minority of wrong clocks, ahead or behind, cannot move that time outside the range of the
//! correct ones. A node polls all clocks and advances its estimate by the monotonic clock in
//! between, or for as long as it is cut off.
//!
//! A poll gives only bounds: a response takes time, and a silent member's clock may show anything.
//! The estimate is kept while it lies within them, and otherwise moves to the nearer one. It can
//! therefore step back, so a time that was learned from wrong clocks ends when they are corrected.
//!
//! The first estimate needs bounds that are close together. If one of three members is silent and
//! the other two disagree, either may be right, and the lower bound would let a single slow clock
//! stamp the writes of a healthy node.
//!
//! In a large cluster, most polls are replaced by a random sample, which can only confirm the
//! estimate. If a sampled clock is silent or disagrees, all clocks are polled at once.

use std::{
    sync::{Mutex, MutexGuard, PoisonError, Weak},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use cartwheel_client::{AddId, Client, ClockReading, Error, check_add_id};
use futures::FutureExt;
use metrics::gauge;
use tokio::{sync::OnceCell, time::sleep};
use uuid::{Builder, Uuid};

use crate::{Api, mutants::Mutant};

/// The pause between two polls of the members' clocks.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The same pause while the cluster's time is unknown.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time for which a poll waits for a member.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);
/// The distance from the cluster's time at which a node warns about its own clock. It is also the
/// largest uncertainty with which that time is first learned.
const MAX_SKEW: Duration = Duration::from_secs(5);
/// The number of clocks in a sample. A wrong estimate disagrees with at least half of all clocks,
/// so fewer than one sample in 256 confirms it.
const SAMPLE_SIZE: usize = 8;
/// The distance from the estimate up to which a sampled clock confirms it.
const SAMPLE_TOLERANCE: Duration = Duration::from_millis(50);
/// The maximum time between two polls of all clocks, which also correct smaller errors.
const MAX_POLL_AGE: Duration = Duration::from_secs(30);

/// A reading of the API's clock.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Now {
    /// Microseconds since the Unix epoch.
    pub(crate) micros: u64,
    /// Whether this is the cluster's time. A node that has never learned it reads its own clock.
    pub(crate) is_cluster_time: bool,
}

/// An estimate of the cluster's time. It reads no clock itself.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClusterClock {
    /// The cluster's time since the Unix epoch at some instant, once it has been learned.
    learned: Option<(Instant, Duration)>,
}

/// A node's [`ClusterClock`], shared between its requests and the task that polls.
#[derive(Debug, Default)]
pub(crate) struct SharedClock {
    estimate: Mutex<ClusterClock>,
    /// Set when the first poll has ended, whatever its result.
    first_poll: OnceCell<()>,
}

/// Returns the cluster's time since the Unix epoch, for tools that run outside a node. `within` is
/// the time for which a member may be silent.
///
/// # Errors
/// Returns a message unless a majority of the members responds, with clocks that determine the
/// time.
pub async fn cluster_time(client: &Client, within: Duration) -> Result<Duration, String> {
    let readings = client.clocks(within).await;
    let mut clock = ClusterClock::default();
    clock.observe(&readings, Instant::now());
    clock.time(Instant::now()).ok_or_else(|| {
        let have = readings.iter().flatten().count();
        let all = readings.len();
        let why = if 2 * have > all { "their clocks disagree" } else { "it needs a majority" };
        format!("the cluster's time is unknown: {have} of {all} members responded, and {why}")
    })
}

impl Now {
    /// Converts a time since the Unix epoch.
    pub(crate) fn new(time: Duration, is_cluster_time: bool) -> Self {
        Self { micros: u64::try_from(time.as_micros()).unwrap_or(u64::MAX), is_cluster_time }
    }

    /// Returns the whole seconds since the Unix epoch.
    pub(crate) fn seconds(self) -> u64 {
        self.micros / 1_000_000
    }

    /// Generates an id for a cart addition: a UUIDv7 with this time.
    pub(crate) fn add_id(self) -> AddId {
        let random = Uuid::new_v4().into_bytes();
        let random = std::array::from_fn(|at| random[at]);
        let id = Builder::from_unix_timestamp_millis(self.micros / 1_000, &random).into_uuid();
        AddId(id.as_u128())
    }
}

impl ClusterClock {
    /// Corrects the estimate by a poll that ended before `at`. `readings` has one element for each
    /// member, which is `None` if the member was silent.
    fn observe(&mut self, readings: &[Option<ClockReading>], at: Instant) {
        let rank = if Mutant::LatestClockCounts.is_on() {
            0
        } else if Mutant::MajorityOfResponses.is_on() {
            readings.iter().flatten().count() / 2
        } else {
            readings.len() / 2
        };
        // A clock was read at some moment between the request and its response.
        let earliest = |reading: &ClockReading| {
            let since =
                if Mutant::DelayCountsAsTime.is_on() { reading.sent } else { reading.received };
            reading.time.saturating_add(at - since)
        };
        let latest = |reading: &ClockReading| reading.time.saturating_add(at - reading.sent);
        let lower = nth_latest(readings.iter().flatten().map(earliest), rank);
        let upper = readings.iter().map(|reading| reading.as_ref().map_or(Duration::MAX, latest));
        let upper = nth_latest(upper, rank).unwrap_or(Duration::MAX);
        let is_vague = lower.is_some_and(|lower| upper.saturating_sub(lower) > MAX_SKEW);
        if self.learned.is_none() && is_vague && !Mutant::LearnsFromVagueBounds.is_on() {
            return;
        }
        let upper = if Mutant::TimeNeverStepsBack.is_on() { Duration::MAX } else { upper };
        // `None` is less than any time, so this is the later of the two that are known.
        let time = self.time(at).max(lower);
        self.learned = time.map(|time| (at, time.min(upper)));
    }

    /// Returns whether `sample` makes a poll of all clocks unnecessary.
    fn is_confirmed_by(&self, sample: &[Option<ClockReading>]) -> bool {
        let Some((polled, time)) = self.learned else { return false };
        let agrees = |reading: ClockReading| {
            let age = reading.received - polled;
            let earliest = time.saturating_add(reading.sent - polled);
            let latest = time.saturating_add(age);
            let error = reading.time.abs_diff(reading.time.clamp(earliest, latest));
            age < MAX_POLL_AGE && error <= SAMPLE_TOLERANCE
        };
        sample.len() == SAMPLE_SIZE && sample.iter().all(|reading| reading.is_some_and(agrees))
    }

    /// Returns the cluster's time at `at`, or else what `own_clock` reads.
    fn now(&self, at: Instant, own_clock: impl FnOnce() -> Duration) -> Now {
        match self.time(at) {
            Some(_) if Mutant::OwnClockCounts.is_on() => Now::new(own_clock(), true),
            Some(time) => Now::new(time, true),
            None => Now::new(own_clock(), false),
        }
    }

    fn time(&self, at: Instant) -> Option<Duration> {
        self.learned.map(|(then, time)| time.saturating_add(at - then))
    }
}

impl SharedClock {
    fn lock(&self) -> MutexGuard<'_, ClusterClock> {
        self.estimate.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Api {
    /// Returns the cluster's time, or the node's own if it has never learned it.
    pub(crate) fn now(&self) -> Now {
        let clock = *self.clock.lock();
        clock.now(Instant::now(), || self.own_clock())
    }

    /// Validates a caller's add_id. The node's own clock may be wrong, so it never refuses one.
    pub(crate) async fn check_add_id(&self, add_id: AddId) -> Result<(), Error> {
        if check_add_id(add_id, Some(Duration::from_micros(self.now().micros))).is_ok() {
            return Ok(());
        }
        self.await_first_poll().await;
        check_add_id(add_id, self.clock.lock().time(Instant::now()))
    }

    /// Waits until the members' clocks have been polled once, so that a node that has just started
    /// does not stamp writes with its own clock although it could know better.
    pub(crate) async fn await_first_poll(&self) {
        // Boxed, because every request would carry the future of a poll.
        let poll = || Box::pin(self.poll_clocks().map(drop));
        self.clock.first_poll.get_or_init(poll).await;
    }

    /// Reads the node's wall clock, which includes its `clock_offset`.
    fn own_clock(&self) -> Duration {
        match &self.local {
            Some(node) => node.clock(),
            None => SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(),
        }
    }

    /// Polls the members' clocks. Returns the cluster's time, if it is known.
    async fn poll_clocks(&self) -> Option<Duration> {
        let client = match self.client().await {
            Ok(client) => client,
            Err(error) => {
                tracing::debug!(%error, "the members' clocks cannot be read yet");
                return None;
            }
        };
        let estimate = *self.clock.lock();
        let members = client.directory().map_or(0, |directory| directory.members.len());
        if members > 2 * SAMPLE_SIZE && estimate.learned.is_some() {
            let sample = client.sample_clocks(SAMPLE_SIZE, POLL_TIMEOUT).await;
            if estimate.is_confirmed_by(&sample) {
                return estimate.time(Instant::now());
            }
        }
        let readings = client.clocks(POLL_TIMEOUT).await;
        let at = Instant::now();
        let mut clock = self.clock.lock();
        clock.observe(&readings, at);
        clock.time(at)
    }
}

/// Keeps the API's clock at the cluster's time for as long as the API exists, and warns
/// when the node's own clock is far from it.
pub(crate) async fn follow_cluster_time(api: Weak<Api>) {
    let mut was_skewed = false;
    while let Some(api) = api.upgrade() {
        api.await_first_poll().await;
        let time = api.poll_clocks().await;
        gauge!("cartwheel_cluster_time_known").set(f64::from(u8::from(time.is_some())));
        if let Some(time) = time {
            let skew_s = api.own_clock().as_secs_f64() - time.as_secs_f64();
            gauge!("cartwheel_clock_skew_seconds").set(skew_s);
            let is_skewed = skew_s.abs() > MAX_SKEW.as_secs_f64();
            if is_skewed && !was_skewed {
                tracing::warn!(
                    skew_s,
                    "this node's clock is far from the cluster's time; check NTP"
                );
            } else if was_skewed && !is_skewed {
                tracing::info!("this node's clock agrees with the cluster's time again");
            }
            was_skewed = is_skewed;
        }
        drop(api);
        sleep(if time.is_some() { POLL_INTERVAL } else { FIRST_POLL_INTERVAL }).await;
    }
}

/// Returns the latest of `times` after skipping `rank` of them.
fn nth_latest(times: impl Iterator<Item = Duration>, rank: usize) -> Option<Duration> {
    let mut times: Vec<Duration> = times.collect();
    times.sort_unstable();
    times.into_iter().nth_back(rank)
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR: Duration = Duration::from_secs(365 * 86_400);
    /// The correct time when the model starts.
    const START: Duration = Duration::from_secs(1_800_000_000);
    /// The time between two polls of the model.
    const STEP: Duration = Duration::from_secs(60);
    /// The round-trip time. Clocks are read in the middle of it.
    const ROUND_TRIP: Duration = Duration::from_secs(2);

    /// One poll: each member's clock at the start of the model, and whether it responds.
    type Poll = Vec<(Duration, bool)>;

    fn all_polls(members: usize) -> Vec<Poll> {
        let clocks = [START - YEAR, START, START + YEAR].into_iter();
        let states: Vec<_> = clocks.flat_map(|clock| [(clock, false), (clock, true)]).collect();
        (0..members).fold(vec![Poll::new()], |polls, _| {
            let extend = |poll: &Poll, state| [poll.as_slice(), &[state]].concat();
            let longer = polls.iter().flat_map(|poll| states.iter().map(|of| extend(poll, *of)));
            // The members are interchangeable, but for the first, whose estimate is modelled.
            longer.filter(|poll| poll[1..].is_sorted()).collect()
        })
    }

    /// The definition of rule G5.
    fn reached_by_majority(poll: &Poll) -> Duration {
        let is_reached = |time: &Duration| {
            2 * poll.iter().filter(|(clock, _)| clock >= time).count() > poll.len()
        };
        poll.iter().map(|(clock, _)| *clock).filter(is_reached).max().expect("there are members")
    }

    /// Runs the polls in order, and returns the property that a reading of the clock violates.
    fn check(polls: [&Poll; 2]) -> Result<(), &'static str> {
        let origin = Instant::now();
        let mut clock = ClusterClock::default();
        let mut highest = Duration::ZERO;
        let mut is_determined = false;
        let mut previous = None;
        for (elapsed, poll) in [STEP, 2 * STEP].into_iter().zip(polls) {
            let at = origin + elapsed;
            let reading = |&(clock, responds): &(Duration, bool)| {
                let time = clock + elapsed - ROUND_TRIP / 2;
                responds.then_some(ClockReading { time, sent: at - ROUND_TRIP, received: at })
            };
            let readings: Vec<_> = poll.iter().map(reading).collect();
            clock.observe(&readings, at);
            let now = clock.now(at, || poll[0].0 + elapsed);
            let time = Duration::from_micros(now.micros) - elapsed;
            let responses = readings.iter().flatten().count();
            let expected = reached_by_majority(poll);
            highest = highest.max(expected);
            let with_silent_at = |silent: Duration| {
                let assumed = |&(clock, responds)| (if responds { clock } else { silent }, true);
                reached_by_majority(&poll.iter().map(assumed).collect())
            };
            is_determined |= with_silent_at(Duration::ZERO) == with_silent_at(Duration::MAX);
            let agreeing = poll.iter().filter(|state| **state == (expected, true)).count();
            let is_evident = responses == poll.len() || 2 * agreeing > poll.len();
            if now.is_cluster_time != is_determined {
                return Err("the time is known once the silent members cannot change it");
            } else if !now.is_cluster_time && time != poll[0].0 {
                return Err("until then the node's own clock is used");
            } else if now.is_cluster_time && time > highest {
                return Err("the time is never beyond what a majority of the clocks has reached");
            } else if is_evident && time.abs_diff(expected) > ROUND_TRIP {
                return Err("the time follows the majority in both directions");
            } else if previous.is_some_and(|previous| {
                let is_still_right = expected.abs_diff(previous) <= ROUND_TRIP;
                (responses == 0 || is_still_right) && time != previous
            }) {
                return Err("silent members and a minority of wrong clocks change nothing");
            }
            previous = now.is_cluster_time.then_some(time);
        }
        Ok(())
    }

    /// Checks every pair of polls in clusters of one to four members.
    fn explore() -> Result<(), String> {
        for polls in (1..=4).map(all_polls) {
            for first in &polls {
                for second in &polls {
                    check([first, second]).map_err(|why| format!("{why}: {first:?} {second:?}"))?;
                }
            }
        }
        Ok(())
    }

    #[test]
    fn cluster_time_follows_the_majority_of_all_clocks() {
        assert_eq!(explore(), Ok(()));
    }

    #[test]
    fn model_catches_every_mutant() {
        for mutant in [
            Mutant::OwnClockCounts,
            Mutant::LatestClockCounts,
            Mutant::MajorityOfResponses,
            Mutant::DelayCountsAsTime,
            Mutant::TimeNeverStepsBack,
            Mutant::LearnsFromVagueBounds,
        ] {
            assert!(mutant.with(explore).is_err(), "{mutant:?} survives");
        }
    }

    #[test]
    fn sample_confirms_only_a_recent_estimate_that_all_its_clocks_agree_with() {
        let polled = Instant::now();
        let clock = ClusterClock { learned: Some((polled, START)) };
        let reading = |start: Duration, age: Duration| {
            let at = polled + age;
            Some(ClockReading { time: start + age, sent: at, received: at })
        };
        let mut sample = [reading(START + SAMPLE_TOLERANCE, POLL_INTERVAL); SAMPLE_SIZE];
        assert!(clock.is_confirmed_by(&sample));
        assert!(!clock.is_confirmed_by(&sample[1..]));
        assert!(!ClusterClock::default().is_confirmed_by(&sample));
        for other in [
            None,
            reading(START + 2 * SAMPLE_TOLERANCE, POLL_INTERVAL),
            reading(START - 2 * SAMPLE_TOLERANCE, POLL_INTERVAL),
            reading(START, MAX_POLL_AGE),
        ] {
            sample[3] = other;
            assert!(!clock.is_confirmed_by(&sample), "{other:?}");
        }
    }

    #[test]
    fn add_ids_carry_the_given_time_and_differ() {
        let now = Now::new(START, true);
        assert_eq!(u128::from(now.add_id().time_ms()), START.as_millis());
        assert_ne!(now.add_id(), now.add_id());
    }
}
