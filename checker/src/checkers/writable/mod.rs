//! The availability checker: a write must succeed whenever a quorum is available for it.
//!
//! A write's *window* runs from its invocation to its deadline, however early it completes. The
//! write is *judged* if no [`Excuse`] applies in that window, so its outcome and its duration have
//! no influence on that. Only judged writes are evidence of availability, and with too few of them
//! the verdict is unknown. If stalls are the reason, the whole history is judged again without that
//! excuse, and only a pass replaces the first result.
//!
//! A judged write that fails or has an unknown outcome is a violation. So is any other write whose
//! excuses do not cover its failure, because they arose only afterwards or allow only other errors.
//!
//! The nemesis events determine who could reach whom. A fault *disturbs* the nodes or links that it
//! names from its start until [`RECOVERY_NS`] after its end. For membership changes and lost disks,
//! the end is the next quiet point (when the cluster has converged). A write has a quorum if one of
//! these holds:
//!
//! - The write is sloppy, and its client could reach a node that could reach W nodes (or zones) in
//!   both directions, counting itself. Here, a partition or pause is over after [`RECONNECT_NS`].
//! - The faults named no more nodes (or zones) than a quorum of owners tolerates, and not the
//!   contacted node.
//!
//! A register put cannot fail over, so every node that it can go through must have had a quorum.
//! An HTTP client reaches its coordinator through a *gateway*, the node whose HTTP port it calls.

mod excuses;
mod faults;
mod kinds;
mod log;
pub mod pairing;
mod quorums;
mod results;
#[cfg(test)]
mod tests;

use std::borrow::Borrow;

pub use excuses::{Excuse, OVERLOAD_RECOVERY_NS, RECONNECT_NS, RECOVERY_NS, STALL, Stall};
pub use faults::{is_known_fault, may_lose_disk};
pub use kinds::{ClientKind, ERROR_KIND, ErrorKind, HTTP, PINNED, VIA, is_http};
pub use quorums::{Quorums, SloppyQuorum};
pub use results::{AfterOverload, Refused, Writable};

use self::{
    faults::MAX_TRACKED,
    log::{Log, Replay, Write},
};
use crate::{history::Event, verdict::Verdict};

/// The minimum number of judged writes for a valid verdict.
const MIN_JUDGED: u64 = 100;
/// The minimum percentage of judged writes for a valid verdict.
const MIN_JUDGED_PERCENT: u64 = 20;
/// The maximum percentage of the time under faults in which stalls may excuse writes.
const MAX_STALLED_PERCENT: u64 = 50;
/// The number of instants at which that percentage is sampled.
const SAMPLES: i64 = 1_000;
/// The maximum number of refused writes that are described in detail. All are counted.
const MAX_DESCRIBED: usize = 100;

/// Checks the write availability of a cart workload.
pub fn check(events: impl IntoIterator<Item = impl Borrow<Event>>, quorums: &Quorums) -> Writable {
    let mut log = Log::new(events, quorums);
    if let Some(error) = log.error.take() {
        return Writable::unjudged(error);
    }
    let found = judge(&log, quorums);
    if !found.is_starved() {
        return found;
    }

    log.forget_stalls();
    let unexcused = judge(&log, quorums);
    // Stalls may have kept the clients from writing just when the faults were active.
    let has_met_faults = !log.has_faults() || judged_during_faults(&log, quorums) >= MIN_JUDGED;
    if unexcused.verdict() == Verdict::Valid && has_met_faults { unexcused } else { found }
}

/// Counts the judged writes that began while a fault was active.
fn judged_during_faults(log: &Log, quorums: &Quorums) -> u64 {
    let mut at_invocation = Replay::new(log, quorums);
    let mut at_deadline = Replay::new(log, quorums);
    let during = log.writes.iter().filter(|write| at_invocation.has_fault_at(write.invoked));
    during.filter(|write| at_deadline.excuses(write, write.deadline).is_empty()).count() as u64
}

fn judge(log: &Log, quorums: &Quorums) -> Writable {
    let mut found = Writable::default();
    let mut replay = Replay::new(log, quorums);
    let mut after_overload = AfterOverload::default();
    // A burst adds writes of its own, which would outnumber the workload's.
    let mut outside_bursts = 0;
    let mut violations = Vec::new();
    let mut unjudged_failures = Vec::new();
    for write in &log.writes {
        let excuses = replay.excuses(write, write.deadline);
        outside_bursts += u64::from(!excuses.contains(&Excuse::Overload));
        let is_sloppy = write.client != ClientKind::Strict;
        found.sloppy_count += u64::from(is_sloppy);
        if replay.faults.has_had_overload && matches!(excuses[..], [] | [Excuse::Stall]) {
            after_overload.ok_count += u64::from(write.failure.is_none());
            after_overload.failed_count += u64::from(write.failure.is_some());
        }
        let failure = write.failure.as_deref();
        let Some(excuse) = excuses.first() else {
            let zone_gone_since = replay.faults.zone_gone_since;
            let is_zone_gone = zone_gone_since.is_some_and(|since| since <= write.invoked);
            found.judged_count += 1;
            found.sloppy_judged_count += u64::from(is_sloppy);
            found.zone_gone_judged_count += u64::from(is_zone_gone);
            violations.extend(failure);
            continue;
        };
        *found.excused.entry(*excuse).or_default() += 1;
        if *excuse == Excuse::Stall
            && let Some(stall) = log.stall_in(write.invoked, write.deadline)
        {
            *found.stalled.entry(stall.cause.clone()).or_default() += 1;
        }
        unjudged_failures.extend(failure.map(|failure| (write, failure)));
    }
    found.after_overload = replay.faults.has_had_overload.then_some(after_overload);
    let is_past_limit = replay.faults.is_past_limit;

    unjudged_failures.sort_by_key(|(_, failure)| failure.time);
    let mut replay = Replay::new(log, quorums);
    for (write, failure) in unjudged_failures {
        let allows = |excuse: &Excuse| excuse.allows(failure.outcome, failure.refused.error_kind);
        if !replay.excuses(write, failure.time).iter().any(allows) {
            violations.push(failure);
        }
    }
    violations.sort_by_key(|failure| failure.refused.index);
    found.refused_count = violations.len() as u64;
    found.refused = violations.iter().take(MAX_DESCRIBED).map(|it| it.refused.clone()).collect();
    if violations.is_empty() && is_past_limit {
        found.not_judged = Some(format!("more than {MAX_TRACKED} faults were in effect at once"));
    } else if violations.is_empty() {
        require_evidence(log, quorums, &mut found, outside_bursts);
    }
    found
}

/// Returns the invocation time of each write, in nanoseconds and in order, and whether [`check`]
/// judges it.
pub fn judged(
    events: impl IntoIterator<Item = impl Borrow<Event>>,
    quorums: &Quorums,
) -> Vec<(i64, bool)> {
    let log = Log::new(events, quorums);
    let mut replay = Replay::new(&log, quorums);
    let judge = |write: &Write| (write.invoked, replay.excuses(write, write.deadline).is_empty());
    log.writes.iter().map(judge).collect()
}

/// Leaves availability unjudged if the judged writes are too few to show it.
fn require_evidence(log: &Log, quorums: &Quorums, found: &mut Writable, writes: u64) {
    let percent = stalled_percent(log, quorums);
    if percent > MAX_STALLED_PERCENT {
        found.starved = true;
        found.not_judged = Some(format!("stalls of the machine excused {percent}% of the time"));
    } else if let Some(mut why) = too_few(found.judged_count, writes) {
        let stalled: u64 = found.stalled.values().sum();
        found.starved = too_few(found.judged_count + stalled, writes).is_none();
        if found.starved {
            why += &format!(", and stalls of the machine excused {stalled} more");
        }
        found.not_judged = Some(why);
    }
}

/// Returns why `judged` of `writes` are too few, if they are.
fn too_few(judged: u64, writes: u64) -> Option<String> {
    if judged < MIN_JUDGED {
        Some(format!("fewer than {MIN_JUDGED} writes had to succeed"))
    } else if judged * 100 < writes * MIN_JUDGED_PERCENT {
        Some(format!("only {judged} of {writes} writes had to succeed"))
    } else {
        None
    }
}

/// Returns the percentage of the time under faults in which a stall would have excused a new write.
/// Without faults, the whole workload counts.
///
/// This measures time, because a count of writes depends on their outcomes: clients that wait for
/// timeouts issue few writes, just when the store is unavailable.
fn stalled_percent(log: &Log, quorums: &Quorums) -> u64 {
    let invoked = |write: &Write| write.invoked;
    let span = log.writes.first().map(invoked).zip(log.writes.last().map(invoked));
    let Some((first, last)) = span.filter(|_| log.has_stalls()) else { return 0 };
    let step = last.saturating_sub(first) / SAMPLES;
    let all: Vec<_> = (0..SAMPLES).map(|sample| first + sample * step).collect();
    let mut replay = Replay::new(log, quorums);
    let under_faults: Vec<_> = all.iter().copied().filter(|at| replay.has_fault_at(*at)).collect();
    let times = if under_faults.is_empty() { all } else { under_faults };
    let is_stalled = |at: &&i64| log.stall_in(**at, quorums.deadline(**at)).is_some();
    (100 * times.iter().filter(is_stalled).count() / times.len()) as u64
}
