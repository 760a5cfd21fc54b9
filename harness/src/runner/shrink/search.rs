//! The search for a smaller failing schedule.
//!
//! A live run takes up to minutes, so the search first guesses: it tries the 1, 2, 4, … faults
//! with the most anomalies, in runs that are trimmed to those faults. The simulator's delta
//! debugging then removes what it can from the first guess that fails.

use std::{cmp::Reverse, collections::BTreeMap};

use cartwheel_campaign::schedule::{Planned, Schedule};
use cartwheel_scenarios::drop_parts;

/// The time that a trimmed schedule keeps before its first fault and after its last.
const MARGIN_MS: u64 = 5_000;
/// How long before or after a fault an anomaly is still attributed to it.
const NEARBY_S: u64 = 1;

/// Returns the smallest schedule for which `fails` returned true, or else `original`. No candidate
/// is tried twice. `anomalies` counts the anomalies in each second of the original run.
pub(super) fn smallest(
    original: &Schedule,
    anomalies: &BTreeMap<u64, u64>,
    mut fails: impl FnMut(&Schedule) -> bool,
) -> Schedule {
    let mut tried = vec![original.clone()];
    let mut fails = |candidate: &Schedule| {
        if tried.contains(candidate) {
            return false;
        }
        tried.push(candidate.clone());
        fails(candidate)
    };
    let guess = guesses(original, anomalies).into_iter().find(&mut fails);
    // If no guess failed, the failure may depend on the original timing.
    let may_trim = guess.is_some();
    let mut best = guess.unwrap_or_else(|| original.clone());
    drop_parts(best.faults.len(), |part| {
        let mut smaller = best.clone();
        smaller.faults.drain(part);
        let smaller = if may_trim { trimmed(smaller) } else { smaller };
        let has_failed = fails(&smaller);
        if has_failed {
            best = smaller;
        }
        has_failed
    });
    let shorter = trimmed(best.clone());
    if fails(&shorter) { shorter } else { best }
}

/// Returns trimmed schedules of the 1, 2, 4, … likeliest faults: those with the most anomalies,
/// and among equals the longest.
fn guesses(original: &Schedule, anomalies: &BTreeMap<u64, u64>) -> Vec<Schedule> {
    let mut suspects: Vec<_> = original.faults.iter().collect();
    suspects.sort_by_key(|planned| {
        let from_s = (planned.at_ms / 1_000).saturating_sub(NEARBY_S);
        let to_s = end_ms(planned) / 1_000 + NEARBY_S;
        let nearby: u64 = anomalies.range(from_s..=to_s).map(|(_, count)| count).sum();
        Reverse((nearby, planned.for_ms))
    });
    let sizes = (0..).map(|power| 1_usize << power).take_while(|size| *size < suspects.len());
    let guess = |size: usize| {
        let mut schedule = original.clone();
        schedule.faults.retain(|planned| suspects[..size].contains(&planned));
        trimmed(schedule)
    };
    sizes.map(guess).collect()
}

/// Cuts the time before the first fault and after the last one down to [`MARGIN_MS`].
fn trimmed(mut schedule: Schedule) -> Schedule {
    let first_ms = schedule.faults.iter().map(|planned| planned.at_ms).min().unwrap_or(MARGIN_MS);
    let last_ms = schedule.faults.iter().map(end_ms).max().unwrap_or(MARGIN_MS);
    let cut_ms = first_ms.saturating_sub(MARGIN_MS);
    schedule.quiet_at_ms.retain(|at_ms| (first_ms..last_ms).contains(at_ms));
    let starts = schedule.faults.iter_mut().map(|planned| &mut planned.at_ms);
    for at_ms in starts.chain(&mut schedule.quiet_at_ms) {
        *at_ms -= cut_ms;
    }
    let needed_ms = (last_ms - cut_ms + MARGIN_MS).next_multiple_of(1_000);
    schedule.time_limit_ms = schedule.time_limit_ms.min(needed_ms);
    schedule
}

fn end_ms(planned: &Planned) -> u64 {
    planned.at_ms + planned.for_ms
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Twelve kills, five seconds apart. Each lasts 1,000 ms plus its number.
    fn original() -> Schedule {
        let kill = json!({ "kind": "kill", "node": "n1" });
        let fault = |n: u64| json!({ "at_ms": n * 5_000, "for_ms": 1_000 + n, "fault": kill });
        let faults: Vec<_> = (0..12).map(fault).collect();
        let schedule = json!({
            "seed": 1, "nodes": 3, "time_limit_ms": 60_000, "faults": faults,
            "quiet_at_ms": [3_000, 23_000],
        });
        serde_json::from_value(schedule).expect("a schedule")
    }

    fn numbers(schedule: &Schedule) -> Vec<u64> {
        schedule.faults.iter().map(|planned| planned.for_ms - 1_000).collect()
    }

    #[test]
    fn fault_with_the_anomalies_is_found_in_two_short_runs() {
        let mut lengths_ms = Vec::new();
        let best = smallest(&original(), &BTreeMap::from([(35, 9), (50, 1)]), |candidate| {
            lengths_ms.push(candidate.time_limit_ms);
            numbers(candidate).contains(&7)
        });
        assert_eq!(numbers(&best), [7]);
        assert_eq!(lengths_ms, [12_000, 10_000]);
    }

    #[test]
    fn two_necessary_faults_keep_the_quiet_point_between_them() {
        let fails = |candidate: &Schedule| [2, 6].iter().all(|n| numbers(candidate).contains(n));
        let best = smallest(&original(), &BTreeMap::new(), fails);
        assert_eq!(numbers(&best), [2, 6]);
        assert_eq!(best.quiet_at_ms, [18_000]);
    }

    #[test]
    fn failure_that_needs_the_whole_run_is_not_trimmed() {
        let best = smallest(&original(), &BTreeMap::new(), |candidate| {
            candidate.time_limit_ms == 60_000 && numbers(candidate).contains(&7)
        });
        assert_eq!((numbers(&best), best.time_limit_ms), (vec![7], 60_000));
    }

    #[test]
    fn schedule_is_unchanged_if_nothing_smaller_fails() {
        assert_eq!(smallest(&original(), &BTreeMap::new(), |_| false), original());
    }
}
