//! The availability checker: a write must succeed whenever a quorum is available for it.
//!
//! The nemesis events determine which nodes are *disturbed*. A node named by a fault is disturbed
//! from the start of the fault until [`RECOVERY_NS`] after its end. For membership changes and lost
//! disks, the end is the next quiet point (when the cluster has converged).
//!
//! A write is *judged* if, between its invocation and its completion, no more nodes were disturbed
//! than its quorum tolerates, the contacted node was not among them, and the write was not rejected
//! for overload. A judged write that failed or has an unknown outcome is a violation.
//!
//! A fault counts against every node that it could affect: both ends of a cut link, and all nodes
//! during a rolling restart. A failure that a fault may have caused is therefore never reported.
//!
//! A failed write is also not judged if it overlaps a [`Stall`] of the machine that the harness has
//! measured. Such writes are counted separately.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use serde::Serialize;

use crate::{
    format::{self, Format, JsonLines, ReadError, read_history},
    history::{Event, EventType, Process, Value},
    verdict::Verdict,
};

/// How long a node still counts as disturbed after a fault, in nanoseconds. This allows for
/// restarts, reconnections and failure detection.
pub const RECOVERY_NS: i64 = 5_000_000_000;
/// The event that records a [`Stall`].
pub const STALL: &str = "stall";
/// The recovery time after a stall, as a multiple of its duration. It is capped at [`RECOVERY_NS`].
const STALL_RECOVERY: i64 = 4;
/// The maximum number of refused writes that are described in detail. All are counted.
const MAX_DESCRIBED: usize = 100;
/// The event that starts a clock skew.
const CLOCK_SKEW: &str = "skew-clocks";
/// Transient faults, as pairs of start and end events.
const TRANSIENT: [(&str, &str); 18] = [
    ("kill", "start"),
    ("pause", "resume"),
    ("start-partition", "stop-partition"),
    ("slow-links", "restore-links"),
    ("start-loss", "stop-loss"),
    ("start-client-cut", "stop-client-cut"),
    ("start-rolling-restart", "stop-rolling-restart"),
    ("start-upgrade", "stop-upgrade"),
    ("start-downgrade", "stop-downgrade"),
    ("start-zone-cut", "stop-zone-cut"),
    ("zone-kill", "zone-start"),
    ("power-off", "power-on"),
    ("fill-disk", "free-disk"),
    ("reap", "after-reap"),
    ("start-command", "stop-command"),
    ("start-impostor", "stop-impostor"),
    (CLOCK_SKEW, "restore-clocks"),
    ("readdress", "after-readdress"),
];
/// Faults that last until the next quiet point, each paired with its follow-up event.
const PERSISTENT: [(&str, &str); 10] = [
    ("join", "after-join"),
    ("leave", "after-leave"),
    ("remove", "after-remove"),
    ("replace", "after-replace"),
    ("weight", "after-weight"),
    ("wipe", "after-wipe"),
    ("zone-destroy", "after-zone-destroy"),
    ("corrupt", "start-corrupted"),
    ("start-clone", "stop-clone"),
    ("copy-store", "roll-back"),
];

/// Returns whether the checker knows the fault with these start and end events. A known fault
/// disturbs only the nodes that it names. An unknown one excuses every write until the next quiet
/// point.
pub fn is_known_fault(begin: &str, end: &str) -> bool {
    TRANSIENT.iter().chain(&PERSISTENT).any(|known| *known == (begin, end))
}

/// The results of the availability checker.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Writable {
    /// The number of writes that were required to succeed.
    pub judged_count: u64,
    /// The number of judged writes that were not acknowledged.
    pub refused_count: u64,
    /// Details of the first 100 judged writes that were not acknowledged.
    pub refused: Vec<Refused>,
    /// The number of failed writes that were not judged because of a stall, by its cause.
    pub stalled: BTreeMap<String, u64>,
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
}

impl Writable {
    /// Returns invalid if a judged write was not acknowledged, and unknown if no write was judged.
    pub fn verdict(&self) -> Verdict {
        match (self.refused_count, self.judged_count) {
            (0, 0) => Verdict::Unknown,
            (0, _) => Verdict::Valid,
            _ => Verdict::Invalid,
        }
    }
}

/// Checks the write availability of a cart workload. `may_miss` is the number of unavailable owners
/// that a quorum tolerates: N − W, or fewer if the workload's strict writes tolerate fewer.
pub fn check<'a>(events: impl IntoIterator<Item = &'a Event>, may_miss: usize) -> Writable {
    let mut checker = WritableChecker { may_miss, ..WritableChecker::default() };
    events.into_iter().for_each(|event| checker.observe(event));
    checker.finish()
}

/// Like [`check`], for a history file of either format. JSON lines are streamed.
///
/// # Errors
/// Fails if the file cannot be read or contains a malformed event.
pub fn check_file(path: impl AsRef<Path>, may_miss: usize) -> Result<Writable, ReadError> {
    let path = path.as_ref();
    let (format, reader) = format::open(path)?;
    match format {
        Format::JsonLines => {
            let mut checker = WritableChecker { may_miss, ..WritableChecker::default() };
            JsonLines::new(reader)
                .try_for_each(|event| event.map(|event| checker.observe(&event)))?;
            Ok(checker.finish())
        }
        Format::Edn => Ok(check(&read_history(path)?, may_miss)),
    }
}

#[derive(Debug, Default)]
struct WritableChecker {
    may_miss: usize,
    faults: Faults,
    /// The invocation times of in-flight writes, by process.
    open: BTreeMap<u64, i64>,
    stalls: Vec<Stall>,
    /// The writes that failed despite a quorum. They are judged at the end, because a stall is
    /// recorded after the failures that it causes.
    failed: Vec<FailedWrite>,
    found: Writable,
}

#[derive(Debug)]
struct FailedWrite {
    invoked: i64,
    completed: i64,
    refused: Refused,
}

impl WritableChecker {
    fn observe(&mut self, event: &Event) {
        let process = match &event.process {
            // A malformed stall excuses nothing.
            Process::Named(_) if event.f == STALL => {
                return self.stalls.extend(Stall::parse(&event.value));
            }
            Process::Named(_) => return self.faults.observe(event),
            Process::Client(process) => *process,
        };
        if !matches!(event.f.as_str(), "add" | "cancel" | "change") {
            return;
        }
        if event.event_type == EventType::Invoke {
            self.open.insert(process, event.time);
            return;
        }
        let Some(invoked) = self.open.remove(&process) else { return };
        let oldest = self.open.values().copied().min().unwrap_or(event.time);
        self.faults.forget(oldest.min(invoked));
        if is_overload(event)
            || !self.faults.leave_a_quorum(event, invoked, self.may_miss)
            || self.faults.may_have_expired_id(event, invoked)
        {
            return;
        }
        if event.event_type == EventType::Ok {
            self.found.judged_count += 1;
            return;
        }
        let f = event.f.clone();
        let node = event.node.clone();
        let error = event.error.clone();
        let refused = Refused { index: event.index, f, node, error };
        self.failed.push(FailedWrite { invoked, completed: event.time, refused });
    }

    /// Judges the failed writes that no stall explains.
    fn finish(self) -> Writable {
        let Self { mut stalls, failed, mut found, .. } = self;
        stalls.sort_by_key(|stall| stall.from);
        for FailedWrite { invoked, completed, refused } in failed {
            let begun = &stalls[..stalls.partition_point(|stall| stall.from <= completed)];
            let recent = |stall: &&Stall| invoked <= stall.to.saturating_add(RECOVERY_NS);
            let overlaps = |stall: &&Stall| invoked <= stall.recovered();
            let overlapping = begun.iter().rev().take_while(recent).filter(overlaps);
            if let Some(stall) = overlapping.max_by_key(|stall| stall.to.abs_diff(stall.from)) {
                *found.stalled.entry(stall.cause.clone()).or_default() += 1;
                continue;
            }
            found.judged_count += 1;
            found.refused_count += 1;
            if found.refused.len() < MAX_DESCRIBED {
                found.refused.push(refused);
            }
        }
        found
    }
}

/// Returns whether a write was rejected for overload, which is allowed even without a fault.
fn is_overload(event: &Event) -> bool {
    matches!(&event.error, Some(Value::Text(why)) if why.contains("overloaded"))
}

/// The active and the recently ended faults.
#[derive(Debug, Default)]
struct Faults(Vec<Fault>);

#[derive(Debug)]
struct Fault {
    f: String,
    value: Value,
    /// The disturbed nodes. `None` means all nodes, and is used for unknown faults.
    nodes: Option<BTreeSet<String>>,
    /// Whether the fault lasts until the next quiet point.
    lasts: bool,
    begun: i64,
    /// The end time; `None` while the fault is active. The nemesis logs the end twice, before and
    /// after healing, and the later time wins.
    ended: Option<i64>,
}

impl Faults {
    fn observe(&mut self, event: &Event) {
        let f = event.f.as_str();
        if f == "quiet" && event.value == Value::Text("reached".into()) {
            self.end(event.time, |fault| fault.lasts);
        } else if f == "heal" {
            self.end(event.time, |fault| !fault.lasts);
        } else if matches!(f, "quiet" | "waits-for")
            || PERSISTENT.iter().any(|(_, later)| *later == f)
        {
            // These events neither start nor end a fault.
        } else if let Some((begin, _)) = TRANSIENT.iter().find(|(_, end)| *end == f) {
            self.end(event.time, |fault| fault.f == *begin && fault.value == event.value);
        } else {
            let is_active =
                |fault: &Fault| fault.f == f && fault.value == event.value && fault.ended.is_none();
            if self.0.iter().any(is_active) {
                return;
            }
            let is_known = |table: &[(&str, &str)]| table.iter().any(|(begin, _)| *begin == f);
            let lasts = !is_known(&TRANSIENT);
            let nodes =
                (is_known(&TRANSIENT) || is_known(&PERSISTENT)).then(|| nodes(&event.value));
            let f = event.f.clone();
            let value = event.value.clone();
            let begun = event.time;
            self.0.push(Fault { f, value, nodes, lasts, begun, ended: None });
        }
    }

    /// Sets the end time of all matching faults, including those that have already ended.
    fn end(&mut self, time: i64, is_over: impl Fn(&Fault) -> bool) {
        for fault in self.0.iter_mut().filter(|fault| is_over(fault)) {
            fault.ended = Some(time);
        }
    }

    /// Drops the faults whose recovery period ended before the time `before`.
    fn forget(&mut self, before: i64) {
        let overlaps = |ended: i64| ended.saturating_add(RECOVERY_NS) >= before;
        self.0.retain(|fault| fault.ended.is_none_or(overlaps));
    }

    /// Returns whether clock skew may have caused a write to be refused because its add_id was too
    /// old. The client retries with a new id, and that retry is judged instead. If a node was also
    /// slow, the client sees an unknown outcome rather than the refusal.
    fn may_have_expired_id(&self, write: &Event, invoked: i64) -> bool {
        let is_too_old =
            matches!(&write.error, Some(Value::Text(why)) if why.contains("add_id is too old"));
        let may_be = is_too_old || write.event_type == EventType::Info;
        may_be && self.0.iter().any(|fault| fault.f == CLOCK_SKEW && fault.overlaps(write, invoked))
    }

    /// Returns whether a quorum and the contacted node were undisturbed throughout the write.
    fn leave_a_quorum(&self, write: &Event, invoked: i64, may_miss: usize) -> bool {
        let mut disturbed = BTreeSet::new();
        for fault in self.0.iter().filter(|fault| fault.overlaps(write, invoked)) {
            let Some(nodes) = &fault.nodes else { return false };
            disturbed.extend(nodes);
        }
        let is_disturbed = |node: &String| disturbed.contains(node);
        disturbed.len() <= may_miss && !write.node.as_ref().is_some_and(is_disturbed)
    }
}

impl Fault {
    /// Returns whether this fault or its recovery period overlaps the write.
    fn overlaps(&self, write: &Event, invoked: i64) -> bool {
        let recovered = self.ended.map_or(i64::MAX, |ended| ended.saturating_add(RECOVERY_NS));
        self.begun <= write.time && invoked <= recovered
    }
}

/// Recursively collects the node names (`n1`, `n2` and so on) in a value.
fn nodes(value: &Value) -> BTreeSet<String> {
    fn add(value: &Value, to: &mut BTreeSet<String>) {
        match value {
            Value::Text(text) | Value::Keyword(text) => {
                let digits = text.strip_prefix('n').filter(|digits| !digits.is_empty());
                if digits.is_some_and(|digits| digits.bytes().all(|byte| byte.is_ascii_digit())) {
                    to.insert(text.clone());
                }
            }
            Value::Vector(values) => values.iter().for_each(|value| add(value, to)),
            Value::Set(values) => values.iter().for_each(|value| add(value, to)),
            Value::Map(map) => map.iter().for_each(|(key, value)| {
                add(key, to);
                add(value, to);
            }),
            Value::Nil
            | Value::Bool(_)
            | Value::Int(_)
            | Value::Float(_)
            | Value::Symbol(_)
            | Value::Tagged(..) => {}
        }
    }
    let mut found = BTreeSet::new();
    add(value, &mut found);
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cart::{CartValue, Item};

    const S: i64 = 1_000_000_000;

    fn add(event_type: EventType, time: i64, node: Option<&str>) -> Event {
        let item = Item { add_id: "a1".into(), sku: "milk".into(), quantity: 1 };
        let value = CartValue::Add { cart: "c1".into(), item };
        let event = Event::cart(event_type, 1, value).at(0, time);
        match node {
            Some(node) => event.with_node(node),
            None => event,
        }
    }

    /// Checks one unacknowledged write that runs from second 10 to 11. Each fault is given as its
    /// time in seconds, its `f` and its value.
    fn refused(faults: &[(i64, &str, Value)], node: Option<&str>, may_miss: usize) -> Writable {
        let mut events: Vec<Event> = faults
            .iter()
            .map(|(at, f, value)| Event::nemesis(*f, value.clone()).at(0, at * S))
            .collect();
        events.push(add(EventType::Invoke, 10 * S, node));
        events.push(add(EventType::Info, 11 * S, node));
        events.sort_by_key(|event| event.time);
        check(&events, may_miss)
    }

    fn is_violation(faults: &[(i64, &str, Value)], node: Option<&str>) -> bool {
        refused(faults, node, 1).verdict() == Verdict::Invalid
    }

    #[test]
    fn write_refused_despite_a_quorum_is_a_violation() {
        assert!(is_violation(&[], Some("n1")));
        assert!(is_violation(&[(9, "kill", "n2".into())], Some("n1")), "one node is down");
        assert!(is_violation(&[(9, "kill", "n2".into())], None), "no preferred node");
        let over = [(1, "kill", "n1".into()), (2, "start", "n1".into())];
        assert!(is_violation(&over, Some("n1")), "the node recovered long ago");
        let quiet = [(1, "wipe", "n1".into()), (4, "quiet", "reached".into())];
        assert!(is_violation(&quiet, Some("n1")), "the cluster has converged since");
        let healed = [(1, "pause", "n1".into()), (2, "heal", "everything".into())];
        assert!(is_violation(&healed, Some("n1")));
        assert!(is_violation(&[(12, "kill", "n1".into())], Some("n1")), "a later fault");
    }

    #[test]
    fn write_excused_by_a_fault_is_not_judged() {
        let pair = |f: &'static str, value: Value| [(9, f, value)];
        assert!(!is_violation(&pair("kill", "n1".into()), Some("n1")), "its node is down");
        let two = [(8, "kill", "n2".into()), (9, "pause", "n3".into())];
        assert!(!is_violation(&two, Some("n1")), "two nodes are down");
        assert_eq!(refused(&pair("kill", "n2".into()), Some("n1"), 0).verdict(), Verdict::Unknown);
        let cut = Value::Map(BTreeMap::from([("n2".into(), Value::Vector(vec!["n3".into()]))]));
        let cut = Value::Vector(vec!["halves".into(), cut]);
        assert!(!is_violation(&pair("start-partition", cut), Some("n1")));
        let just_back = [(1, "kill", "n1".into()), (7, "start", "n1".into())];
        assert!(!is_violation(&just_back, Some("n1")));
        let lasting = [(1, "wipe", "n1".into()), (2, "after-wipe", "n1".into())];
        assert!(!is_violation(&lasting, Some("n1")), "a wipe lasts until the next quiet point");
        assert!(
            !is_violation(&pair("flood", "n9".into()), Some("n1")),
            "an unknown fault excuses every write"
        );
        assert!(!is_violation(&[(10, "kill", "n1".into())], Some("n1")), "killed mid-write");
    }

    /// A stall between these milliseconds, recorded after the write has failed.
    fn stall(from_ms: i64, to_ms: i64) -> (i64, &'static str, Value) {
        let cause = "cpu-wait".to_owned();
        (20, STALL, Stall { from: from_ms * 1_000_000, to: to_ms * 1_000_000, cause }.into())
    }

    #[test]
    fn write_that_fails_in_a_stall_or_its_recovery_is_counted_and_not_judged() {
        for stall in [stall(10_200, 10_900), stall(0, 19_000), stall(7_000, 8_000)] {
            let found = refused(&[stall], None, 1);
            assert_eq!((found.judged_count, found.verdict()), (0, Verdict::Unknown));
            assert_eq!(found.stalled, BTreeMap::from([("cpu-wait".to_owned(), 1)]));
        }
    }

    #[test]
    fn stall_at_another_time_excuses_nothing() {
        assert!(is_violation(&[stall(11_001, 19_000)], None), "it began later");
        assert!(is_violation(&[stall(8_800, 9_000)], None), "short stall, short recovery");
        assert!(is_violation(&[stall(0, 4_900)], None), "recovery is limited");
        assert!(is_violation(&[(9, STALL, Value::Nil)], None), "a malformed stall");
    }

    #[test]
    fn overload_rejection_is_not_judged() {
        let invoked = add(EventType::Invoke, 1, None);
        let failed = |why: &str| add(EventType::Fail, 2, None).with_error(why);
        assert_eq!(
            check(&[invoked.clone(), failed("refused: overloaded: later")], 1).judged_count,
            0
        );
        assert_eq!(check(&[invoked, failed("refused: not ready")], 1).refused_count, 1);
    }

    #[test]
    fn expired_add_id_is_excused_only_during_clock_skew() {
        let failed =
            add(EventType::Fail, 20 * S, None).with_error("refused: the add_id is too old");
        let judged = |faults: &[(i64, &str)]| {
            let clocks = |(at, f): &(i64, &str)| Event::nemesis(*f, "n9").at(0, at * S);
            let mut events: Vec<Event> = faults.iter().map(clocks).collect();
            events.extend([add(EventType::Invoke, 19 * S, None), failed.clone()]);
            check(&events, 1).judged_count
        };
        assert_eq!(judged(&[(9, "skew-clocks")]), 0);
        assert_eq!(judged(&[(9, "skew-clocks"), (17, "restore-clocks")]), 0);
        assert_eq!(judged(&[(9, "skew-clocks"), (13, "restore-clocks")]), 1);
        assert_eq!(judged(&[]), 1);
    }

    #[test]
    fn writes_that_are_acknowledged_are_judged_and_reads_are_not() {
        let mut read = add(EventType::Invoke, 1, None);
        read.f = "read".into();
        let mut failed = add(EventType::Fail, 2, None);
        failed.f = "read".into();
        let events = [read, failed, add(EventType::Invoke, 3, None), add(EventType::Ok, 4, None)];
        let found = check(&events, 1);
        assert_eq!((found.judged_count, found.refused_count), (1, 0));
        assert_eq!(found.verdict(), Verdict::Valid);
        assert_eq!(check(&[], 1).verdict(), Verdict::Unknown);
    }
}
