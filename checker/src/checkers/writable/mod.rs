//! The availability checker: a write must succeed whenever a quorum is available for it.
//!
//! The nemesis events determine who could reach whom. A fault *disturbs* the nodes or links that it
//! names from its start until [`RECOVERY_NS`] after its end. For membership changes and lost disks,
//! the end is the next quiet point (when the cluster has converged).
//!
//! A write is *judged* if one of these held from its invocation to its completion:
//!
//! - The write is sloppy, and its client could reach a node that could reach W nodes (or zones) in
//!   both directions, counting itself. Here, a partition or pause is over after [`RECONNECT_NS`].
//! - The faults named no more nodes (or zones) than a quorum of owners tolerates, and not the
//!   contacted node.
//!
//! A register put cannot fail over, so every node that it can go through must have had a quorum.
//! A judged write that failed or has an unknown outcome is a violation. A refusal for overload is
//! excused only during a burst and for [`OVERLOAD_RECOVERY_NS`] after it.
//!
//! A failed write is also not judged if it overlaps a [`Stall`] of the machine that the harness has
//! measured. Such writes are counted separately.

mod faults;
mod kinds;
mod quorums;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, path::Path};

use serde::Serialize;

pub use faults::is_known_fault;
pub use kinds::{ClientKind, ERROR_KIND, ErrorKind, PINNED, VIA};
pub use quorums::{Quorums, SloppyQuorum};

use self::faults::{Disturbance, Faults};
use crate::{
    format::{self, Format, JsonLines, ReadError, read_history},
    history::{Event, EventType, Process, Value},
    verdict::Verdict,
};

/// How long a node or link still counts as disturbed after a fault, in nanoseconds. This allows for
/// restarts and reconnections.
pub const RECOVERY_NS: i64 = 5_000_000_000;
/// How long sloppy quorums may take to use a node again after a partition or a pause, in
/// nanoseconds. A connection attempt times out after 1 s, and the next follows within 0.5 s.
pub const RECONNECT_NS: i64 = 2_000_000_000;
/// How long after a burst a node may still refuse writes for overload, in nanoseconds.
pub const OVERLOAD_RECOVERY_NS: i64 = 3_000_000_000;
/// The event that records a [`Stall`].
pub const STALL: &str = "stall";
/// The recovery time after a stall, as a multiple of its duration. It is capped at [`RECOVERY_NS`].
const STALL_RECOVERY: i64 = 4;
/// The maximum number of refused writes that are described in detail. All are counted.
const MAX_DESCRIBED: usize = 100;

/// The results of the availability checker.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Writable {
    /// The number of writes that were required to succeed.
    pub judged_count: u64,
    /// The number of sloppy writes.
    pub sloppy_count: u64,
    /// The number of sloppy writes that were required to succeed.
    pub sloppy_judged_count: u64,
    /// The number of judged writes that began and ended during one `zone-destroy` fault.
    pub zone_gone_judged_count: u64,
    /// The number of judged writes that were not acknowledged.
    pub refused_count: u64,
    /// Details of the first 100 judged writes that were not acknowledged.
    pub refused: Vec<Refused>,
    /// The number of failed writes that were not judged because of a stall, by its cause.
    pub stalled: BTreeMap<String, u64>,
    /// The evidence of recovery from overload; `None` if the history has no burst.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after_overload: Option<AfterOverload>,
}

/// The writes that had a quorum and began when the cluster should have recovered from a burst.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct AfterOverload {
    /// The number that were acknowledged.
    pub ok_count: u64,
    /// The number that were not, whether or not the machine stalled.
    pub failed_count: u64,
}

/// A period in which the machine kept the harness or a node from running. It is the value of a
/// [`STALL`] event, which is recorded when the stall is over.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Stall {
    /// The start of the stall on the history's clock, in nanoseconds.
    pub from: i64,
    /// The end of the stall, on the same clock.
    pub to: i64,
    /// The measured cause, such as `cpu-wait`.
    pub cause: String,
}

impl Stall {
    fn parse(value: &Value) -> Option<Self> {
        let Value::Vector(fields) = value else { return None };
        let [Value::Text(cause), Value::Int(from), Value::Int(to)] = &fields[..] else {
            return None;
        };
        Some(Self { from: *from, to: *to, cause: cause.clone() })
    }

    /// Returns the time by which the cluster should have recovered from this stall.
    pub fn recovered(&self) -> i64 {
        let length = self.to.saturating_sub(self.from);
        self.to.saturating_add(length.saturating_mul(STALL_RECOVERY).min(RECOVERY_NS))
    }
}

impl From<Stall> for Value {
    fn from(Stall { from, to, cause }: Stall) -> Self {
        Self::Vector(vec![Self::Text(cause), Self::Int(from), Self::Int(to)])
    }
}

/// A write that was not acknowledged although a quorum was available.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Refused {
    /// The index of its completion.
    pub index: u64,
    /// The operation's name.
    pub f: String,
    /// The contacted node; `None` if the client had no preference.
    pub node: Option<String>,
    /// The error that the client got.
    pub error: Option<Value>,
    /// The kind of that error.
    #[serde(skip)]
    pub error_kind: Option<ErrorKind>,
}

impl Writable {
    fn count_judged(&mut self, is_sloppy: bool, is_zone_gone: bool) {
        self.judged_count += 1;
        self.sloppy_judged_count += u64::from(is_sloppy);
        self.zone_gone_judged_count += u64::from(is_zone_gone);
    }

    /// Returns why the history does not show a recovery from its bursts, although it has no
    /// violation. A cluster that stays overloaded stalls its own machine, so a stall is no excuse.
    pub fn recovery_doubt(&self) -> Option<&'static str> {
        let after = self.after_overload.filter(|_| self.refused_count == 0)?;
        if after.failed_count > 0 {
            Some("recovery from overload is unproven: later writes failed in a stall")
        } else if after.ok_count == 0 {
            Some("recovery from overload is unproven: no later write could be judged")
        } else {
            None
        }
    }

    /// Returns invalid if a judged write was not acknowledged, and unknown if no write was judged
    /// or a recovery is in doubt.
    pub fn verdict(&self) -> Verdict {
        match (self.refused_count, self.judged_count) {
            (0, 0) => Verdict::Unknown,
            (0, _) if self.recovery_doubt().is_some() => Verdict::Unknown,
            (0, _) => Verdict::Valid,
            _ => Verdict::Invalid,
        }
    }
}

/// Checks the write availability of a cart workload.
pub fn check<'a>(events: impl IntoIterator<Item = &'a Event>, quorums: &Quorums) -> Writable {
    let mut checker = WritableChecker::default();
    events.into_iter().for_each(|event| checker.observe(event, quorums));
    checker.finish()
}

/// Like [`check`], for a history file of either format. JSON lines are streamed.
///
/// # Errors
/// Fails if the file cannot be read or contains a malformed event.
pub fn check_file(path: impl AsRef<Path>, quorums: &Quorums) -> Result<Writable, ReadError> {
    let path = path.as_ref();
    let (format, reader) = format::open(path)?;
    match format {
        Format::JsonLines => {
            let mut checker = WritableChecker::default();
            JsonLines::new(reader)
                .try_for_each(|event| event.map(|event| checker.observe(&event, quorums)))?;
            Ok(checker.finish())
        }
        Format::JsonArray | Format::Edn => Ok(check(&read_history(path)?, quorums)),
    }
}

#[derive(Debug, Default)]
struct WritableChecker {
    faults: Faults,
    /// The invocation times of in-flight writes, by process.
    open: BTreeMap<u64, i64>,
    stalls: Vec<Stall>,
    /// The writes that failed despite a quorum. They are judged at the end, because a stall is
    /// recorded after the failures that it causes.
    failed: Vec<FailedWrite>,
    after_overload: AfterOverload,
    found: Writable,
}

#[derive(Debug)]
struct FailedWrite {
    invoked: i64,
    completed: i64,
    is_sloppy: bool,
    is_zone_gone: bool,
    refused: Refused,
}

impl WritableChecker {
    fn observe(&mut self, event: &Event, quorums: &Quorums) {
        let process = match &event.process {
            // A malformed stall excuses nothing.
            Process::Named(_) if event.f == STALL => {
                return self.stalls.extend(Stall::parse(&event.value));
            }
            Process::Named(_) => return self.faults.observe(event),
            Process::Client(process) => *process,
        };
        if event.final_read || !matches!(event.f.as_str(), "add" | "cancel" | "change") {
            return;
        }
        if event.event_type == EventType::Invoke {
            self.open.insert(process, event.time);
            return;
        }
        let Some(invoked) = self.open.remove(&process) else { return };
        let oldest = self.open.values().copied().min().unwrap_or(event.time);
        self.faults.forget(oldest.min(invoked));
        let is_sloppy = !event.strict;
        self.found.sloppy_count += u64::from(is_sloppy);
        let Some(during) = self.faults.since(invoked) else { return };
        if is_excused(event, &during) || !quorums.is_available(event, &self.faults, &during) {
            return;
        }
        let is_zone_gone = self.faults.zone_gone_since.is_some_and(|since| since <= invoked);
        let is_ok = event.event_type == EventType::Ok;
        if self.faults.has_had_overload && !during.has_overload {
            self.after_overload.ok_count += u64::from(is_ok);
            self.after_overload.failed_count += u64::from(!is_ok);
        }
        if is_ok {
            self.found.count_judged(is_sloppy, is_zone_gone);
            return;
        }
        let f = event.f.clone();
        let node = event.node.clone();
        let error = event.error.clone();
        let refused =
            Refused { index: event.index, f, node, error, error_kind: ErrorKind::of(event) };
        self.failed.push(FailedWrite {
            invoked,
            completed: event.time,
            is_sloppy,
            is_zone_gone,
            refused,
        });
    }

    /// Judges the failed writes that no stall explains.
    fn finish(self) -> Writable {
        let Self { faults, mut stalls, failed, after_overload, mut found, .. } = self;
        found.after_overload = faults.has_had_overload.then_some(after_overload);
        stalls.sort_by_key(|stall| stall.from);
        for FailedWrite { invoked, completed, is_sloppy, is_zone_gone, refused } in failed {
            let begun = &stalls[..stalls.partition_point(|stall| stall.from <= completed)];
            let recent = |stall: &&Stall| invoked <= stall.to.saturating_add(RECOVERY_NS);
            let overlaps = |stall: &&Stall| invoked <= stall.recovered();
            let overlapping = begun.iter().rev().take_while(recent).filter(overlaps);
            if let Some(stall) = overlapping.max_by_key(|stall| stall.to.abs_diff(stall.from)) {
                *found.stalled.entry(stall.cause.clone()).or_default() += 1;
                continue;
            }
            found.count_judged(is_sloppy, is_zone_gone);
            found.refused_count += 1;
            if found.refused.len() < MAX_DESCRIBED {
                found.refused.push(refused);
            }
        }
        found
    }
}

/// Returns whether a write's error is allowed even with a quorum.
///
/// Clock skew can make an add_id too old. The client retries with a new id, and that retry is
/// judged instead. If a node was also slow, the client sees an unknown outcome, not the refusal.
fn is_excused(write: &Event, during: &Disturbance) -> bool {
    match ErrorKind::of(write) {
        Some(ErrorKind::TooManySiblings) => true,
        Some(ErrorKind::Overloaded) => during.has_overload,
        Some(ErrorKind::TooOld) => during.has_clock_skew,
        Some(ErrorKind::Unreachable | ErrorKind::Unanswered) | None => {
            during.has_clock_skew && write.event_type == EventType::Info
        }
    }
}
