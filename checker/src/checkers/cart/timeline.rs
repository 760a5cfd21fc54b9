//! The timeline of a history: the order of its events, their times, and the gaps in which no write
//! was acknowledged.

use super::results::Availability;

/// A logical time: the position of an event among the history's client events.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Moment(u32);

impl Moment {
    /// Later than every event.
    pub(crate) const NEVER: Self = Self(u32::MAX);
}

/// The history index and the timestamp of each [`Moment`].
#[derive(Debug, Default)]
pub(crate) struct Timeline {
    times: Vec<i64>,
    /// The first moment and index of each run of consecutive indexes.
    runs: Vec<(Moment, u64)>,
}

impl Timeline {
    /// Appends an event and returns its moment.
    pub(crate) fn push(&mut self, index: u64, time: i64) -> Moment {
        let moment = Moment(self.times.len() as u32);
        self.times.push(time);
        let next = self.runs.last().map(|(first, at)| at.checked_add((moment.0 - first.0).into()));
        if next.flatten() != Some(index) {
            self.runs.push((moment, index));
        }
        moment
    }

    /// Returns the event's index in the history; `None` for [`Moment::NEVER`].
    pub(crate) fn index(&self, moment: Moment) -> Option<u64> {
        self.times.get(moment.0 as usize)?;
        let begun = self.runs.partition_point(|(first, _)| *first <= moment);
        let (first, index) = self.runs[..begun].last()?;
        index.checked_add(u64::from(moment.0 - first.0))
    }

    /// Returns whether the event is known to be later than `time`.
    pub(crate) fn is_after(&self, moment: Moment, time: i64) -> bool {
        self.times.get(moment.0 as usize).is_some_and(|at| *at >= 0 && *at > time)
    }

    /// Returns the nanoseconds between two moments, if both have timestamps.
    pub(crate) fn between(&self, from: Moment, to: Moment) -> Option<u64> {
        let from = self.times.get(from.0 as usize)?;
        let to = self.times.get(to.0 as usize)?;
        (*from >= 0 && *to >= 0).then(|| to.saturating_sub(*from).max(0).unsigned_abs())
    }
}

/// The longest idle time across which a write gap continues. It covers the clients' think time, but
/// not a deliberate pause of the workload.
const RESUMED_WITHIN_NS: i64 = 1_000_000_000;

/// Counts writes and measures write gaps: periods with attempts but no acknowledgement.
#[derive(Debug, Default)]
pub struct WriteGaps {
    attempts: u64,
    acknowledged: u64,
    outstanding: u64,
    /// The start of the current gap.
    waiting_since: Option<i64>,
    /// The time at which the last in-flight write ended without an acknowledgement.
    idle_since: Option<i64>,
    last: i64,
    longest: i64,
    /// Whether any event lacks a timestamp.
    timeless: bool,
}

impl WriteGaps {
    /// Records the invocation of a write. All times are in nanoseconds.
    pub fn begin(&mut self, time: i64) {
        self.record_time(time);
        self.attempts += 1;
        self.outstanding += 1;
        let idle = self.idle_since.take();
        if idle.is_some_and(|idle| time.saturating_sub(idle) > RESUMED_WITHIN_NS) {
            self.waiting_since = None;
        }
        self.waiting_since.get_or_insert(time);
    }

    /// Records the acknowledgement of a write that has begun.
    pub fn acknowledge(&mut self, time: i64) {
        self.record_time(time);
        self.acknowledged += 1;
        self.outstanding -= 1;
        self.close(time);
        self.waiting_since = (self.outstanding > 0).then_some(time);
    }

    /// Records a failed or indeterminate write. The gap continues if another write starts soon.
    pub fn give_up(&mut self, time: i64) {
        self.record_time(time);
        self.outstanding -= 1;
        if self.outstanding == 0 {
            self.close(time);
            self.idle_since = Some(time);
        }
    }

    /// Returns the availability. A gap that is still open ends at the last write event.
    pub fn finish(mut self) -> Availability {
        self.close(self.last);
        let known = self.attempts > 0 && !self.timeless;
        Availability {
            attempt_count: self.attempts,
            ok_count: self.acknowledged,
            ok_fraction: (self.attempts > 0)
                .then(|| self.acknowledged as f64 / self.attempts as f64),
            longest_gap_ms: known.then(|| self.longest as f64 / 1e6),
        }
    }

    fn record_time(&mut self, time: i64) {
        self.timeless |= time < 0;
        self.last = self.last.max(time);
    }

    fn close(&mut self, time: i64) {
        if let Some(since) = self.waiting_since {
            self.longest = self.longest.max(time.saturating_sub(since));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::WriteGaps;

    const MS: i64 = 1_000_000;

    #[test]
    fn a_gap_counts_only_while_writes_are_attempted() {
        let mut gaps = WriteGaps::default();
        gaps.begin(0);
        gaps.acknowledge(2 * MS);
        // Clients are idle for a second. The next write then takes 5 ms over two attempts.
        gaps.begin(1_000 * MS);
        gaps.give_up(1_003 * MS);
        gaps.begin(1_004 * MS);
        gaps.acknowledge(1_005 * MS);
        let availability = gaps.finish();
        assert_eq!(availability.longest_gap_ms, Some(5.0));
        assert_eq!((availability.attempt_count, availability.ok_count), (3, 2));
    }

    #[test]
    fn a_gap_does_not_grow_while_clients_are_idle() {
        let mut gaps = WriteGaps::default();
        gaps.begin(0);
        gaps.give_up(70 * MS);
        gaps.begin(20_000 * MS);
        gaps.acknowledge(20_004 * MS);
        assert_eq!(gaps.finish().longest_gap_ms, Some(70.0));
    }

    #[test]
    fn a_gap_at_the_end_counts() {
        let mut gaps = WriteGaps::default();
        gaps.begin(0);
        gaps.begin(MS);
        gaps.acknowledge(2 * MS);
        gaps.give_up(50 * MS);
        assert_eq!(gaps.finish().longest_gap_ms, Some(48.0));
    }

    #[test]
    fn without_times_there_is_no_gap() {
        let mut gaps = WriteGaps::default();
        gaps.begin(-1);
        gaps.acknowledge(-1);
        assert_eq!(gaps.finish().longest_gap_ms, None);
    }
}
