//! The timeline: invocations paired with their completions, and the events of the nemesis that
//! limit what is guaranteed.

use std::collections::BTreeMap;

use super::{CLOCK_ERROR_MS, Request};
use crate::history::{Event, EventType, Process, Value};

/// Nanoseconds per millisecond.
pub(super) const MS: i64 = 1_000_000;

/// A history's operations and relevant faults. Positions are indexes into its events.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    /// The operations, in the order of their invocations.
    pub(super) operations: Vec<Operation>,
    /// The start and end positions of each successful wait for convergence.
    quiet_points: Vec<(usize, usize)>,
    /// The positions at which a node's clock was skewed.
    skews: Vec<usize>,
    /// The first position at which two clocks were skewed at once, which may be a majority.
    majority_skewed: Option<usize>,
    /// The position and the node of each store rollback.
    rollbacks: Vec<(usize, String)>,
    /// The position of the first reap, which can drop the write ids of a table with a sort key.
    pub(super) first_reap: Option<usize>,
    /// Whether this is a rolling upgrade. Version 0.1.0 forgets write ids and drops expired edits.
    pub(super) has_old_nodes: bool,
}

/// A request and its outcome.
#[derive(Debug)]
pub(super) struct Operation {
    pub(super) process: u64,
    /// The request, with its result if it succeeded.
    pub(super) request: Request,
    /// `Info` if it never completed.
    pub(super) outcome: EventType,
    pub(super) error: String,
    /// The last node that the client contacted.
    pub(super) node: Option<String>,
    pub(super) is_strict: bool,
    pub(super) is_final: bool,
    /// Whether this is a further attempt of an acknowledged write.
    pub(super) is_late_attempt: bool,
    /// Whether a late attempt of this write may have missed its id.
    pub(super) may_repeat: bool,
    /// The elements that a late attempt has read together with this write's id.
    pub(super) survivors: Vec<u32>,
    pub(super) invoked: Moment,
    pub(super) completed: Moment,
}

/// The position and time of an event in the history.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    pub(super) position: usize,
    /// Negative if the history has no times.
    pub(super) time_ns: i64,
}

impl Timeline {
    /// Pairs invocations with completions. Fails at the first malformed event.
    pub(super) fn new(events: &[Event]) -> Result<Self, String> {
        let mut timeline = Self::default();
        let mut open = BTreeMap::new();
        for (position, event) in events.iter().enumerate() {
            let Process::Client(process) = event.process else { continue };
            let malformed = |why: &str| format!("event {}: {why}", event.index);
            let request = Request::from_event(event).map_err(|why| malformed(&why))?;
            let moment = Moment { position, time_ns: event.time };
            if event.event_type == EventType::Invoke {
                if open.insert(process, timeline.operations.len()).is_some() {
                    return Err(malformed("its process is still busy"));
                }
                timeline.operations.push(Operation::invoke(process, request, event, moment));
                continue;
            }
            let invoked = open.remove(&process).map(|at| &mut timeline.operations[at]);
            let operation = invoked.filter(|invoked| invoked.request.kind() == request.kind());
            let operation = operation.ok_or_else(|| malformed("it completes no invocation"))?;
            operation.complete(request, event, moment);
        }
        timeline.record_faults(events);
        Ok(timeline)
    }

    fn record_faults(&mut self, events: &[Event]) {
        let mut quiet_began = None;
        let mut skewed: Vec<&Value> = Vec::new();
        for (position, event) in events.iter().enumerate() {
            match (event.f.as_str(), event.value.name()) {
                ("quiet", Some("begins")) => quiet_began = Some(position),
                ("quiet", Some("reached")) => {
                    self.quiet_points.extend(quiet_began.take().map(|began| (began, position)));
                }
                ("skew-clocks", _) => {
                    self.skews.push(position);
                    if skewed.iter().any(|other| **other != event.value) {
                        self.majority_skewed.get_or_insert(position);
                    }
                    skewed.push(&event.value);
                }
                ("restore-clocks", _) => skewed.retain(|other| **other != event.value),
                ("roll-back", Some(node)) => self.rollbacks.push((position, node.to_owned())),
                ("reap", _) => self.first_reap = self.first_reap.or(Some(position)),
                ("start-upgrade" | "start-downgrade", _) => self.has_old_nodes = true,
                _ => {}
            }
        }
    }

    /// Whether the cluster was quiet between the completion of a write and the start of a read.
    pub(super) fn is_settled(&self, write: &Operation, read: &Operation) -> bool {
        let is_between = |(began, ended): &(usize, usize)| {
            write.completed.position < *began && *ended < read.invoked.position
        };
        write.precedes(read) && (read.is_final || self.quiet_points.iter().any(is_between))
    }

    /// Whether the timestamp of `write` is certainly later than `time_ns`. A node that restarts
    /// with a skewed clock may stamp with it, and later writes inherit such timestamps, so this is
    /// never certain after the first skew.
    pub(super) fn is_stamped_after(&self, write: &Operation, time_ns: i64) -> bool {
        let is_skewed = self.skews.iter().any(|skew| *skew < write.completed.position);
        !is_skewed && time_ns >= 0 && write.invoked.time_ns > time_ns + CLOCK_ERROR_MS * MS
    }

    /// Whether the cluster's time may have reached `time_ns` by the end of a read (rule G5).
    pub(super) fn may_have_reached(&self, time_ns: i64, read: &Operation) -> bool {
        let Moment { position, time_ns: now_ns } = read.completed;
        now_ns < 0
            || time_ns <= now_ns + CLOCK_ERROR_MS * MS
            || self.majority_skewed.is_some_and(|skew| skew < position)
    }

    /// Whether the node that answered `request` was rolled back after `change` began. It may then
    /// have forgotten a deletion or revocation that it had confirmed.
    pub(super) fn may_have_forgotten(&self, change: &Operation, request: &Operation) -> bool {
        let during = change.invoked.position..request.completed.position;
        self.rollbacks.iter().any(|(position, node)| {
            during.contains(position) && request.node.as_ref().is_none_or(|asked| asked == node)
        })
    }
}

impl Operation {
    fn invoke(process: u64, request: Request, event: &Event, invoked: Moment) -> Self {
        Self {
            process,
            request,
            outcome: EventType::Info,
            error: String::new(),
            node: event.node.clone(),
            is_strict: event.strict,
            is_final: event.final_read,
            is_late_attempt: false,
            may_repeat: false,
            survivors: Vec::new(),
            invoked,
            completed: invoked,
        }
    }

    fn complete(&mut self, request: Request, event: &Event, completed: Moment) {
        self.request = request;
        self.outcome = event.event_type;
        self.error = event.error.as_ref().and_then(Value::name).unwrap_or_default().to_owned();
        self.node = event.node.clone().or(self.node.take());
        self.completed = completed;
    }

    pub(super) fn is_ok(&self) -> bool {
        self.outcome == EventType::Ok
    }

    pub(super) fn has_failed(&self) -> bool {
        self.outcome == EventType::Fail
    }

    /// Returns whether this operation may have taken effect by the end of `other`.
    pub(super) fn may_affect(&self, other: &Self) -> bool {
        !self.has_failed() && self.invoked.position < other.completed.position
    }

    /// Returns whether this operation completed before `other` was invoked.
    pub(super) fn precedes(&self, other: &Self) -> bool {
        self.completed.position < other.invoked.position
    }

    /// Returns whether this operation succeeded, and cannot take effect after its completion.
    pub(super) fn is_over(&self) -> bool {
        let is_in_flight =
            matches!(&self.request, Request::Write(write) if write.retried && !write.answered);
        self.is_ok() && !is_in_flight && !self.may_repeat
    }

    /// Returns whether this operation is over, and its result is that of its only attempt.
    pub(super) fn is_finished(&self) -> bool {
        self.is_over() && !matches!(&self.request, Request::Write(write) if write.retried)
    }
}
