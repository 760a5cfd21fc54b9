//! The limit on the time between two acknowledged writes, by which an outage of any store fails.
//!
//! A gap runs from one acknowledgement to the next, whichever clients got them, and whatever the
//! clients did in between: they may all be blocked in reads. The start and the end of the workload,
//! and of each quiet point, bound a gap too. No fault excuses one.

use std::{ops::Range, time::Duration};

use cartwheel_checker::{
    Event, EventType, Process, Value, Verdict,
    cas_register::CONDITION_FAILED,
    writable::{STALL, Stall},
};
use serde::Serialize;

/// Whether the gaps between acknowledged writes stayed within their limit.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct WriteGapResults {
    /// Invalid if a gap exceeded the limit, unknown if there is an `error`.
    #[serde(rename = "valid?")]
    pub valid: Verdict,
    /// The reason why that is undecided.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The limit, in milliseconds.
    pub limit_ms: u64,
    /// The length of the longest gap, in milliseconds.
    pub longest_ms: f64,
    /// The start of the longest gap, on the history's clock.
    pub longest_from_ns: i64,
    /// The number of gaps that exceeded the limit.
    pub exceeded_count: u64,
}

/// Finds the gaps in a stream of events. Times are in nanoseconds.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    limit_ms: u64,
    /// The current gap up to the latest event of a client; `None` while the clients are paused.
    current: Option<Range<i64>>,
    longest: Range<i64>,
    exceeded: Vec<Range<i64>>,
    stalls: Vec<Stall>,
    has_acknowledgement: bool,
    /// Whether the final phase has begun.
    is_over: bool,
}

impl Gaps {
    pub(super) fn new(limit_ms: u64) -> Self {
        Self { limit_ms, ..Self::default() }
    }

    /// Takes the next event of a history.
    pub(super) fn observe(&mut self, event: &Event) {
        if event.process == Process::nemesis() {
            match (event.f.as_str(), event.value.name()) {
                (STALL, _) => self.stalls.extend(Stall::parse(&event.value)),
                // Operations in flight still complete after the beginning.
                ("quiet", stage) if stage != Some("begins") => self.close(),
                ("heal", Some("everything")) => self.is_over = true,
                _ => {}
            }
        } else if matches!(event.process, Process::Client(_)) && !self.is_over {
            self.current.get_or_insert(event.time..event.time).end = event.time;
            if acknowledges_write(event) {
                self.has_acknowledgement = true;
                self.close();
                self.current = Some(event.time..event.time);
            }
        }
    }

    /// Returns the verdict. It is unknown if only stalls of the machine made gaps too long.
    pub(super) fn judge(mut self) -> WriteGapResults {
        self.close();
        self.stalls.sort_by_key(|stall| stall.from);
        let mut results = WriteGapResults {
            valid: Verdict::from_bool(self.exceeded.is_empty()),
            error: None,
            limit_ms: self.limit_ms,
            longest_ms: length(&self.longest).as_nanos() as f64 / 1e6,
            longest_from_ns: self.longest.start,
            exceeded_count: self.exceeded.len() as u64,
        };
        if self.exceeded.is_empty() {
            if !self.has_acknowledgement {
                results.doubt("no write was acknowledged");
            }
        } else if !self.exceeded.iter().any(|gap| self.exceeds_without_stalls(gap)) {
            results.doubt("it was exceeded only while the machine stalled: use one with less load");
        }
        results
    }

    fn close(&mut self) {
        let Some(gap) = self.current.take() else { return };
        if length(&gap) > length(&self.longest) {
            self.longest = gap.clone();
        }
        if self.exceeds(&gap) {
            self.exceeded.push(gap);
        }
    }

    fn exceeds(&self, gap: &Range<i64>) -> bool {
        length(gap) > Duration::from_millis(self.limit_ms)
    }

    /// Whether a part of the gap exceeds the limit, and overlaps no stall or its recovery period.
    ///
    /// Guarantees: "A node or client that its machine keeps from running, for lack of CPU time or
    /// because of a slow disk, counts as unreachable."
    fn exceeds_without_stalls(&self, gap: &Range<i64>) -> bool {
        let mut from = gap.start;
        for stall in &self.stalls {
            if self.exceeds(&(from..stall.from.min(gap.end))) {
                return true;
            }
            from = from.max(stall.recovered());
        }
        self.exceeds(&(from..gap.end))
    }
}

impl WriteGapResults {
    /// Makes the verdict unknown.
    pub(super) fn doubt(&mut self, why: &str) {
        self.valid = Verdict::Unknown;
        self.error = Some(format!("--max-write-gap is undecided, because {why}"));
    }
}

/// A compare-and-set whose condition failed has been answered, so it counts.
fn acknowledges_write(event: &Event) -> bool {
    let has_failed_condition = event.event_type == EventType::Fail
        && event.error.as_ref().and_then(Value::name) == Some(CONDITION_FAILED);
    event.f != "read" && (event.event_type == EventType::Ok || has_failed_condition)
}

fn length(gap: &Range<i64>) -> Duration {
    Duration::from_nanos(gap.end.saturating_sub(gap.start).try_into().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use cartwheel_checker::EventType::{Fail, Info, Invoke, Ok};

    use super::*;

    const MS: i64 = 1_000_000;

    fn client(ms: i64, event_type: EventType, f: &str) -> Event {
        Event::new(event_type, Process::Client(0), f, Value::Nil).at(0, ms * MS)
    }

    fn written(ms: i64) -> Event {
        client(ms, Ok, "add")
    }

    fn stall(from_ms: i64, to_ms: i64) -> Event {
        let stall = Stall { from: from_ms * MS, to: to_ms * MS, cause: "cpu-wait".to_owned() };
        Event::nemesis(STALL, stall)
    }

    /// Returns the verdict for a limit of a second, and the longest gap in milliseconds.
    fn judge(events: &[Event]) -> (Verdict, u64) {
        let mut gaps = Gaps::new(1_000);
        events.iter().for_each(|event| gaps.observe(event));
        let results = gaps.judge();
        assert_eq!(results.error.is_some(), results.valid == Verdict::Unknown);
        (results.valid, results.longest_ms.round() as u64)
    }

    #[test]
    fn gap_may_reach_the_limit_but_not_exceed_it() {
        assert_eq!(judge(&[written(0), written(1_000), written(1_500)]), (Verdict::Valid, 1_000));
        assert_eq!(judge(&[written(0), written(1_001), written(1_500)]), (Verdict::Invalid, 1_001));
    }

    #[test]
    fn only_an_answered_write_ends_a_gap() {
        for (between, longest) in [
            (client(900, Ok, "read"), 1_800),
            (client(900, Invoke, "add"), 1_800),
            (client(900, Fail, "add"), 1_800),
            (client(900, Info, "write"), 1_800),
            (client(900, Ok, "cancel"), 900),
            (client(900, Fail, "cas").with_error(CONDITION_FAILED), 900),
        ] {
            assert_eq!(judge(&[written(0), between, written(1_800)]).1, longest);
        }
    }

    #[test]
    fn outage_at_the_start_or_the_end_counts() {
        let outage = (Verdict::Invalid, 2_000);
        assert_eq!(judge(&[client(5_000, Invoke, "read"), written(7_000)]), outage);
        assert_eq!(judge(&[written(0), client(2_000, Fail, "read")]), outage);
        assert_eq!(judge(&[client(0, Invoke, "add"), client(2_000, Info, "add")]), outage);
        assert_eq!(judge(&[]), (Verdict::Unknown, 0));
    }

    #[test]
    fn quiet_points_and_final_reads_do_not_count() {
        let events = [
            written(0),
            Event::nemesis("quiet", "begins"),
            written(700),
            Event::nemesis("quiet", "reached"),
            client(9_000, Invoke, "add"),
            written(9_100),
            Event::nemesis("heal", "everything"),
            client(20_000, Ok, "read"),
        ];
        assert_eq!(judge(&events), (Verdict::Valid, 700));
    }

    #[test]
    fn stalls_give_unknown_unless_a_part_without_them_is_too_long() {
        // The recovery from a stall takes four times its length.
        for (stalls, expected) in [
            (vec![stall(10_500, 11_000)], Verdict::Unknown),
            (vec![stall(12_000, 12_200), stall(10_000, 10_200)], Verdict::Unknown),
            (vec![stall(10_000, 10_200)], Verdict::Invalid),
            (vec![stall(11_500, 12_000)], Verdict::Invalid),
            (vec![stall(0, 500), stall(13_000, 14_000)], Verdict::Invalid),
        ] {
            let events = [vec![written(10_000), written(13_000)], stalls].concat();
            assert_eq!(judge(&events), (expected, 3_000), "{events:?}");
        }
    }
}
