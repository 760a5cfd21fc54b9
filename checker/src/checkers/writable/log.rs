//! The writes, faults and stalls of a history, and the excuses that they give each write.

use std::{
    borrow::Borrow,
    collections::{BTreeMap, BTreeSet},
};

use super::{
    ClientKind, ErrorKind, Excuse, Quorums, Refused, STALL, Stall, VIA,
    excuses::MAX_SIBLINGS,
    faults::{Faults, Node, nodes},
    is_http,
    pairing::{always_ends, is_fault_event},
};
use crate::{
    format::at_event,
    history::{Event, EventType, Process, Value, cart::CartOperation},
};

/// What the checker keeps of a history.
#[derive(Debug, Default)]
pub(super) struct Log {
    /// The writes, by invocation time.
    pub(super) writes: Vec<Write>,
    nemesis: Vec<Event>,
    /// The stalls, by start time.
    stalls: Vec<Stall>,
    /// For each stall, when it and all earlier ones have recovered.
    all_recovered: Vec<i64>,
    /// Names the first operation that is not understood, and so might be a write.
    pub(super) error: Option<String>,
    /// For each register, when the write after its first [`MAX_SIBLINGS`] was invoked.
    many_siblings_since: BTreeMap<Option<Value>, i64>,
}

/// One write. Everything but `failure` comes from its invocation.
#[derive(Debug)]
pub(super) struct Write {
    pub(super) invoked: i64,
    pub(super) deadline: i64,
    pub(super) client: ClientKind,
    pub(super) is_http: bool,
    pub(super) contacted: Option<Node>,
    /// `None` for a write to a cart, which keeps those small.
    put: Option<Box<Put>>,
    /// `None` if the write was acknowledged.
    pub(super) failure: Option<Box<Failure>>,
}

/// What only a register put has.
#[derive(Debug)]
struct Put {
    /// The nodes that it can go through, if they are known.
    via: Option<BTreeSet<Node>>,
    /// Puts without a key count as puts to the same register.
    key: Option<Value>,
}

/// How a write ended that was not acknowledged.
#[derive(Debug)]
pub(super) struct Failure {
    /// The time of the completion, or the deadline if that is earlier.
    pub(super) time: i64,
    pub(super) outcome: EventType,
    pub(super) refused: Refused,
}

impl Log {
    pub(super) fn new(
        events: impl IntoIterator<Item = impl Borrow<Event>>,
        quorums: &Quorums,
    ) -> Self {
        let mut log = Self::default();
        let mut open = BTreeMap::new();
        let mut end = 0;

        for event in events {
            let event: &Event = event.borrow();
            end = end.max(event.time);
            match &event.process {
                Process::Client(process) => {
                    let operation = CartOperation::from_name(&event.f);
                    if let Err(reason) = &operation {
                        log.error.get_or_insert_with(|| at_event(event.index, reason));
                    }
                    if event.final_read || matches!(operation, Ok(CartOperation::Read) | Err(_)) {
                        continue;
                    }
                    if event.event_type == EventType::Invoke {
                        open.insert(*process, Write::new(event, quorums));
                    } else if let Some(mut write) = open.remove(process) {
                        write.failure = (event.event_type != EventType::Ok)
                            .then(|| Failure::new(event, event.time.min(write.deadline)));
                        log.writes.push(write);
                    }
                }
                Process::Named(_) if event.process == Process::harness() => {}
                // A malformed stall excuses nothing.
                Process::Named(_) if event.f == STALL => {
                    log.stalls.extend(Stall::parse(&event.value));
                }
                Process::Named(_) => log.nemesis.push(event.clone()),
            }
        }

        // A write that never completed has timed out, unless the history ends before its deadline.
        log.writes.extend(open.into_values().filter(|write| write.deadline < end));
        log.writes.sort_by_key(|write| write.invoked);
        log.stalls.sort_by_key(|stall| stall.from);
        let mut recovered = i64::MIN;
        for stall in &log.stalls {
            recovered = recovered.max(stall.recovered());
            log.all_recovered.push(recovered);
        }

        let mut puts = BTreeMap::new();
        for put in log.writes.iter().filter(|_| quorums.has_registers) {
            let count = puts.entry(put.key()).or_insert(0);
            if *count == MAX_SIBLINGS {
                log.many_siblings_since.insert(put.key().clone(), put.invoked);
            }
            *count += 1;
        }
        log
    }

    pub(super) fn forget_stalls(&mut self) {
        self.stalls.clear();
        self.all_recovered.clear();
    }

    pub(super) fn has_faults(&self) -> bool {
        self.nemesis.iter().any(|event| is_fault_event(&event.f) && !always_ends(&event.f))
    }

    pub(super) fn has_stalls(&self) -> bool {
        !self.stalls.is_empty()
    }

    /// Returns the longest stall that overlaps a period, counting its recovery.
    pub(super) fn stall_in(&self, from: i64, to: i64) -> Option<&Stall> {
        let begun = self.stalls.partition_point(|stall| stall.from <= to);
        let over = self.all_recovered[..begun].partition_point(|recovered| *recovered < from);
        let overlapping = self.stalls[over..begun].iter().filter(|it| from <= it.recovered());
        overlapping.max_by_key(|stall| stall.to.abs_diff(stall.from))
    }
}

impl Write {
    /// Returns a write that has not completed.
    fn new(invocation: &Event, quorums: &Quorums) -> Self {
        let deadline = quorums.deadline(invocation.time);
        let put = || {
            let key = invocation.value.elements().and_then(|pair| pair.first().copied().cloned());
            Box::new(Put { via: invocation.extra(VIA).map(nodes), key })
        };
        Self {
            invoked: invocation.time,
            deadline,
            client: ClientKind::of(invocation),
            is_http: is_http(invocation),
            contacted: invocation.node.as_deref().and_then(Node::parse),
            put: quorums.has_registers.then(put),
            failure: Some(Failure::new(invocation, deadline)),
        }
    }

    /// The nodes that a register put can go through, if they are known.
    pub(super) fn via(&self) -> Option<&BTreeSet<Node>> {
        self.put.as_ref()?.via.as_ref()
    }

    fn key(&self) -> &Option<Value> {
        self.put.as_ref().map_or(&None, |put| &put.key)
    }
}

impl Failure {
    /// Returns the failure of a write whose last event is `event`.
    fn new(event: &Event, time: i64) -> Box<Self> {
        let refused = Refused {
            index: event.index,
            f: event.f.clone(),
            node: event.node.clone(),
            error: event.error.clone(),
            error_kind: ErrorKind::of(event),
        };
        let is_definite = event.event_type == EventType::Fail;
        let outcome = if is_definite { EventType::Fail } else { EventType::Info };
        Box::new(Self { time, outcome, refused })
    }
}

/// Replays the nemesis events of a log. The times of its queries must not decrease.
#[derive(Debug)]
pub(super) struct Replay<'a> {
    log: &'a Log,
    quorums: &'a Quorums,
    /// The nemesis events that `faults` has not seen.
    remaining: &'a [Event],
    pub(super) faults: Faults,
}

impl<'a> Replay<'a> {
    pub(super) fn new(log: &'a Log, quorums: &'a Quorums) -> Self {
        Self { log, quorums, remaining: &log.nemesis, faults: Faults::default() }
    }

    /// Returns the excuses that apply from the invocation of a write to `until`, which is at most
    /// its deadline.
    pub(super) fn excuses(&mut self, write: &Write, until: i64) -> Vec<Excuse> {
        self.advance(until);
        let Some(during) = self.faults.since(write.invoked) else { return vec![Excuse::NoQuorum] };
        let many_siblings_since = self.log.many_siblings_since.get(write.key());
        let all = [
            (Excuse::NoQuorum, !self.quorums.is_available(write, &self.faults, &during)),
            (Excuse::Overload, during.has_overload),
            (Excuse::ClockSkew, during.has_clock_skew),
            (Excuse::Siblings, many_siblings_since.is_some_and(|since| *since <= until)),
            (Excuse::Stall, self.log.stall_in(write.invoked, until).is_some()),
        ];
        all.into_iter().filter_map(|(excuse, applies)| applies.then_some(excuse)).collect()
    }

    /// Returns whether a fault is active at this time.
    pub(super) fn has_fault_at(&mut self, time: i64) -> bool {
        self.advance(time);
        self.faults.is_any_active(time)
    }

    fn advance(&mut self, until: i64) {
        // No later query reaches further back than one timeout.
        let timeout_ns = self.quorums.timeout_ns;
        while let Some((event, rest)) = self.remaining.split_first()
            && event.time <= until
        {
            self.faults.forget(event.time.saturating_sub(timeout_ns));
            self.faults.observe(event);
            self.remaining = rest;
        }
    }
}
