//! Stories: anomalies explained with the names of clients, products and nodes instead of ids.
//!
//! A story states only what the history and the nodes' key traces recorded. For example, it says
//! that a kill came between a write and the reads that missed it, and not that it caused the loss.

use std::collections::BTreeSet;

use cartwheel_campaign::{
    executor::{MonitorViolation, TraceStep},
    words::{counted, listed, seconds},
};
use cartwheel_checker::{
    EventType, Value,
    cart::{Anomaly, Class, Diverged},
    writable::{ClientKind, Refused},
};

use super::{
    history::{
        Operation,
        faults::{Fault, Faults},
    },
    pattern::Pattern,
    timeline::Anchor,
};

/// The classes of anomalies that the cart checker's [`Class`] lacks.
pub(crate) const DIVERGED: &str = "diverged";
pub(crate) const FAILED_WRITE: &str = "failed write";
pub(crate) const MONITOR: &str = "monitor";
/// The maximum number of stories about one class of anomalies.
pub(crate) const MAX_PER_CLASS: usize = 3;
/// The maximum number of faults that a sentence names, and that a timeline shows.
const MAX_NAMED: usize = 3;
const MAX_DRAWN: usize = 8;

/// One anomaly, explained.
#[derive(Debug)]
pub(crate) struct Story {
    /// The class of the anomaly, in a word or two.
    pub(crate) class: &'static str,
    pub(crate) text: String,
    /// What the anomaly is about, such as an id to search the history for.
    pub(crate) anchor: Anchor,
    /// What happened, in order.
    pub(crate) steps: Vec<Step>,
    /// HTML that replaces the diagram of the steps.
    pub(crate) picture: Option<String>,
}

/// An operation, a run of equal reads, a fault, or the time for which a node stored the addition.
#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) from_ns: i64,
    /// `None` if it never ended.
    pub(crate) to_ns: Option<i64>,
    pub(crate) who: String,
    pub(crate) what: String,
    pub(crate) role: Role,
}

/// The part that a step plays in its story.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Role {
    /// A write that adds or removes the item.
    Write,
    Fault,
    /// A concurrent write that no read shows together with this one.
    Concurrent,
    Read,
    /// A node's copy.
    Copy,
    /// The read that proves the anomaly.
    Proof,
}

/// What the stories of a history are made from.
pub(crate) struct Sources<'a> {
    /// The operations on the carts that get a story, in the order of their invocations.
    pub(crate) operations: &'a [Operation],
    pub(crate) faults: &'a Faults,
    pub(crate) pattern: &'a Pattern,
}

/// One addition, and the operations on its cart.
struct Addition<'a> {
    sources: &'a Sources<'a>,
    cart: &'a str,
    add_id: &'a str,
    operations: Vec<&'a Operation>,
}

/// What happened between an acknowledged write and the reads that did not show it.
#[derive(Default)]
struct Interval<'a> {
    /// The faults that overlapped the write.
    during: Vec<&'a Fault>,
    /// The faults that began later. Those after which a read still showed the write come last.
    later: Vec<&'a Fault>,
    /// A concurrent write that no read shows together with this one.
    rival: Option<&'a Operation>,
}

impl Sources<'_> {
    pub(crate) fn anomaly(&self, anomaly: &Anomaly, trace: &[TraceStep]) -> Story {
        Addition::new(self, &anomaly.cart, &anomaly.add_id).story(anomaly, trace)
    }

    pub(crate) fn divergence(&self, diverged: &Diverged) -> Story {
        let Diverged { cart, nodes, differing, digests } = diverged;
        let is_typical = |(add_id, _): &(&String, _)| self.pattern.typical.contains(*add_id);
        let example = differing.iter().find(is_typical).or(differing.first_key_value());
        let addition = Addition::new(self, cart, example.map_or("", |(add_id, _)| add_id));
        let mut writes = addition.operations.iter().rev().filter(|it| it.is_ok() && !it.is_read());
        let write = writes.find(|it| example.is_none() || addition.is_written_by(it));

        let copies = || addition.operations.iter().filter(|it| it.is_final && it.is_local);
        let interval = write.zip(copies().next());
        let interval = interval.map(|(write, read)| addition.interval(write, read, None));
        let interval = interval.unwrap_or_default();
        let mut steps = interval.steps();

        let mut text = if let Some((_, holders)) = example {
            steps.extend(addition.writes());
            steps.extend(addition.reads(|read| read.is_final && read.is_local));
            let others: Vec<_> = nodes.iter().filter(|it| !holders.contains(it)).cloned().collect();
            let [holders, others] = [listed(holders, "and"), listed(&others, "or")];
            format!("{} in {cart} is on {holders}, but not on {others}.", addition.name())
        } else {
            steps.extend(write.map(|write| Step::of(write, describe_write(write), Role::Write)));
            steps.extend(copies().filter_map(|read| {
                let digest = digests.get(read.node.as_ref()?)?;
                Some(Step::of(
                    read,
                    format!("final local read{}: {digest}", via(read)),
                    Role::Proof,
                ))
            }));
            let nodes = listed(nodes, "and");
            format!("{nodes} have the same items in {cart}, but their digests differ.")
        };

        if let Some(write) = write {
            let what = match example {
                Some(_) if addition.is_added_by(write) => "It",
                Some(_) => "Its removal",
                None => "The last write",
            };
            text += &format!(" {what} was acknowledged{}.", acknowledgement(write));
            text += &interval.overlaps();
        }
        let anchor = example.map_or(Anchor::Key(cart.clone()), |(id, _)| Anchor::Item(id.clone()));
        Story::new(DIVERGED, text, anchor, steps)
    }

    pub(crate) fn refusal(&self, refused: &Refused) -> Option<Story> {
        let write = self.operations.iter().find(|write| write.completed.index == refused.index)?;
        let during = self.faults.between(write.invoked.time_ns, write.completed.time_ns).collect();
        let interval = Interval { during, ..Interval::default() };
        let error = match &refused.error {
            Some(Value::Text(error)) => format!(" ({error})"),
            Some(error) => format!(" ({error})"),
            None => String::new(),
        };
        let text = format!(
            "client {}'s write to {}{}{} was not acknowledged{error}, although no known fault \
             explains it.{}",
            write.client,
            write.cart(),
            via(write),
            at(write.invoked.time_ns),
            interval.overlaps(),
        );
        let mut steps = interval.steps();
        steps.push(Step::of(write, format!("write{}: not acknowledged", via(write)), Role::Write));
        Some(Story::new(FAILED_WRITE, text, Anchor::Completion(refused.index), steps))
    }

    pub(crate) fn violation(&self, violation: &MonitorViolation) -> Story {
        let MonitorViolation { cart, add_id, index, time_ns, why } = violation;
        let addition = Addition::new(self, cart, add_id);
        let is_proof = |operation: &Operation| operation.has_event(Some(*index));
        let mut text = format!("In {cart}{}, {why}.", at(*time_ns));
        if let Some(proof) = addition.find(is_proof) {
            let kind = if proof.is_read() { read_kind(proof) } else { "write" };
            text += &format!(" The request is client {}'s {kind}{}.", proof.client, via(proof));
        }

        let mut steps = addition.writes();
        steps.extend(addition.reads(is_proof));
        if let Some(write) = addition.find(|it| addition.is_added_by(it)) {
            let outcome = if write.is_ok() {
                format!("acknowledged{}", acknowledgement(write))
            } else {
                format!("sent{} and not acknowledged", via(write))
            };
            text += &format!(" The item is {}, {outcome}.", addition.name());
            let during = self.faults.between(write.invoked.time_ns, *time_ns).collect::<Vec<_>>();
            if !during.is_empty() {
                text += &format!(" The time between the two overlapped {}.", named(&during));
            }
            steps.extend(Interval { during, ..Interval::default() }.steps());
        }
        Story::new(MONITOR, text, Anchor::Item(add_id.clone()), steps)
    }
}

impl Story {
    fn new(class: &'static str, text: String, anchor: Anchor, mut steps: Vec<Step>) -> Self {
        steps.sort_by_key(|step| step.from_ns);
        Self { class, text, anchor, steps, picture: None }
    }

    /// The id to search the history for, if the story is about an addition.
    pub(crate) fn add_id(&self) -> Option<&str> {
        if let Anchor::Item(add_id) = &self.anchor { Some(add_id) } else { None }
    }
}

impl<'a> Interval<'a> {
    /// Returns a sentence on the faults that overlapped the write, and one on its rival.
    fn overlaps(&self) -> String {
        let mut text = String::new();
        if !self.during.is_empty() {
            text += &format!(" The write overlapped {}.", named(&self.during));
        }
        if let Some(rival) = self.rival {
            let write = describe_write(rival);
            text += &format!(
                " Client {} concurrently {write}, and no later read shows both writes.",
                rival.client
            );
        }
        text
    }

    /// Puts faults that concern disks before the other later ones, even if they followed the miss.
    fn prefer(&mut self, mut faults: Vec<&'a Fault>) {
        faults.retain(|fault| !is_among(fault, &self.during));
        self.later.retain(|fault| !is_among(fault, &faults));
        self.later.splice(0..0, faults);
    }

    fn steps(&self) -> Vec<Step> {
        let faults = self.during.iter().chain(&self.later).take(MAX_DRAWN).map(|fault| Step {
            from_ns: fault.from_ns,
            to_ns: fault.to_ns,
            who: "nemesis".to_owned(),
            what: fault.to_string().trim_start_matches("the ").to_owned()
                + &fault.to_ns.map(|to| format!(", until {}", seconds(to))).unwrap_or_default(),
            role: Role::Fault,
        });
        let rival =
            self.rival.map(|write| Step::of(write, describe_write(write), Role::Concurrent));
        faults.chain(rival).collect()
    }
}

impl<'a> Addition<'a> {
    fn new(sources: &'a Sources<'a>, cart: &'a str, add_id: &'a str) -> Self {
        let operations = sources.operations.iter();
        let operations = operations.filter(|operation| operation.cart() == cart).collect();
        Self { sources, cart, add_id, operations }
    }

    fn story(&self, anomaly: &Anomaly, trace: &[TraceStep]) -> Story {
        let promise = self.find(|operation| operation.has_event(anomaly.promised_index));
        let proof = self.find(|operation| operation.has_event(anomaly.read_index));
        let proof = proof.or_else(|| self.find(|operation| self.is_returned_by(operation)));
        // The final reads only prove what an earlier read may have shown first.
        let is_lasting = matches!(anomaly.class, Class::Lost | Class::Resurrected);
        let onset = promise.zip(proof).filter(|_| is_lasting);
        let onset = onset.map(|(write, proof)| self.onset(write, proof));
        let last_drop =
            trace.last().filter(|last| last.copies == 0 && anomaly.class == Class::Lost);
        let lost_ns = last_drop.map(|last| last.time_ns);
        let interval =
            promise.zip(onset.or(proof)).map(|(write, read)| self.interval(write, read, lost_ns));
        let mut interval = interval.unwrap_or_default();
        let promised = promise.map(acknowledgement).unwrap_or_default();
        let is_removal = promise.is_some_and(|write| !self.is_added_by(write));
        let mut text = self.sentence(anomaly.class, is_removal, &promised, proof);
        text += &interval.overlaps();

        // The sentence about an item that came back has already named the proof.
        let is_new = |read: &&Operation| !is_removal || !read.has_event(anomaly.read_index);
        let since =
            onset.filter(is_new).map(|read| read.completed.time_ns).filter(|time_ns| *time_ns >= 0);
        if let Some(since) = since.map(seconds) {
            let verb = if is_removal { "returned" } else { "missed" };
            text += &format!(" Reads always {verb} it from {since} on.");
        }

        // Reads can miss an addition long before it is lost, as when its only copy is cut off.
        let (copies, erasures) = copies(trace, self.sources.faults);
        let is_lost = anomaly.class == Class::Lost;
        if let Some(TraceStep { node, time_ns, cause, .. }) = last_drop {
            let time = seconds(*time_ns);
            text += &format!(" {node} dropped the last copy at {time} ({cause}).");
        } else if is_lost && !erasures.is_empty() {
            text += &format!(" It lost a copy in {}.", named(&erasures));
            interval.prefer(erasures);
        } else {
            if is_lost && let Some(write) = promise {
                interval.prefer(self.disk_losses(write));
            }
            // A rival may have replaced the write before these began, so they are only drawn.
            if interval.rival.is_none() && !interval.later.is_empty() {
                text += &format!(" After the write came {}.", named(&interval.later));
            }
        }

        let mut steps = self.writes();
        steps.extend(interval.steps());
        steps.extend(self.reads(|read| proof.is_some_and(|proof| std::ptr::eq(proof, read))));
        steps.extend(copies);
        Story::new(class_name(anomaly.class), text, Anchor::Item(self.add_id.to_owned()), steps)
    }

    /// Returns the sentence that states an anomaly.
    fn sentence(
        &self,
        class: Class,
        is_removal: bool,
        promised: &str,
        proof: Option<&'a Operation>,
    ) -> String {
        let item = format!("{} in {}", self.name(), self.cart);
        let read = proof.map_or_else(
            || "a read".to_owned(),
            |read| {
                format!(
                    "client {}'s {}{}{}",
                    read.client,
                    read_kind(read),
                    via(read),
                    at(read.invoked.time_ns)
                )
            },
        );
        let broken = |whose| {
            let (write, result) =
                if is_removal { ("removed", "returned") } else { ("acknowledged", "missed") };
            format!("{item} was {write}{promised}, but {read}{whose} {result} it.")
        };
        match class {
            Class::Lost => {
                let fate = "and never removed, but no final read has it.";
                format!("{item} was acknowledged{promised} {fate}")
            }
            Class::Phantom => {
                let fate = "which no client had added with that id and quantity.";
                format!("{read} returned \"{}\" in {}, {fate}", self.sku(proof), self.cart)
            }
            Class::Duplicated => format!("{item} appeared twice in {read}."),
            Class::Denied => {
                format!("{item} was reported as failed, but {read} returned it.")
            }
            Class::Unseen => broken(" in the same session"),
            Class::Misreported => {
                let sku = self.sku(self.find(|it| self.is_added_by(it)));
                let lines = proof.and_then(|read| read.shown.as_ref()).into_iter();
                let lines = lines.flat_map(|shown| &shown.lines).filter(|line| line.sku == sku);
                let items = proof.into_iter().flat_map(Operation::returned);
                let shown = quantities(lines.map(|line| line.quantity.to_string()));
                let items = items.filter(|item| item.sku == sku);
                let stored = quantities(items.map(|item| item.quantity.to_string()));
                format!(
                    "{read} misreported {item}: it showed {shown} of that product, which does not \
                     follow from the store's items ({stored}) and the session's changes."
                )
            }
            Class::Resurrected | Class::StaleStrict | Class::Stale => broken(""),
        }
    }

    /// The successful reads that began after `write` was acknowledged.
    fn reads_after(&self, write: &Operation) -> impl DoubleEndedIterator<Item = &'a Operation> {
        let reads = self.operations.iter().copied().filter(|it| it.is_read() && it.is_ok());
        reads.filter(|read| write.completed.index < read.invoked.index)
    }

    /// Whether `read` shows what `write` did to this addition.
    fn is_shown(&self, write: &Operation, read: &Operation) -> bool {
        self.is_returned_by(read) == self.is_added_by(write)
    }

    /// The first of the reads up to `proof` that all fail to show `write`.
    fn onset(&self, write: &Operation, proof: &'a Operation) -> &'a Operation {
        let reads = self.reads_after(write).filter(|it| it.invoked.index <= proof.invoked.index);
        reads.rev().take_while(|read| !self.is_shown(write, read)).last().unwrap_or(proof)
    }

    /// Collects what happened between `write` and `miss`, a read that does not show it. If the
    /// last copy is known to have been dropped at `lost_ns`, no later fault can be the cause.
    fn interval(&self, write: &Operation, miss: &Operation, lost_ns: Option<i64>) -> Interval<'a> {
        let sightings = || self.reads_after(write).filter(|read| self.is_shown(write, read));
        let last_seen = sightings().rfind(|read| read.invoked.index < miss.invoked.index);
        let last_seen_ns = last_seen.map_or(0, |read| read.invoked.time_ns);
        let until_ns = miss.completed.time_ns.min(lost_ns.unwrap_or(i64::MAX));
        let written_ns = write.completed.time_ns;
        let faults = self.sources.faults.between(write.invoked.time_ns, until_ns.max(written_ns));
        let (during, mut later): (Vec<_>, Vec<_>) =
            faults.partition(|fault| fault.from_ns <= written_ns);
        later.sort_by_key(|fault| fault.to_ns.is_some_and(|to| to < last_seen_ns));

        // Writes overlap all the time, so one that a read shows beside this one is no rival.
        let is_rival = |other: &&Operation| {
            !other.is_read()
                && other.invoked.index < write.completed.index
                && write.invoked.index < other.completed.index
                && other.outcome != EventType::Fail
                && !self.is_written_by(other)
                && !sightings().any(|read| has_effect(other, read))
        };
        let rivals = self.operations.iter().copied().filter(is_rival);
        let rival = rivals.min_by_key(|other| !has_effect(other, miss));
        Interval { during, later, rival }
    }

    /// Returns the faults that can have destroyed a copy of `write`. Those after which no read
    /// showed it come first, and among them those on its coordinator.
    fn disk_losses(&self, write: &Operation) -> Vec<&'a Fault> {
        let stored_ns = write.completed.time_ns;
        let later = self.sources.faults.between(stored_ns, i64::MAX);
        let mut losses: Vec<_> = later.filter(|fault| fault.can_destroy(stored_ns)).collect();
        let last_seen = self.reads_after(write).rfind(|read| self.is_shown(write, read));
        let last_seen_ns = last_seen.map_or(0, |read| read.invoked.time_ns);
        losses.sort_by_key(|fault| {
            let is_cleared = fault.to_ns.is_some_and(|to| to < last_seen_ns);
            (is_cleared, write.node.as_ref().is_none_or(|node| !fault.nodes.contains(node)))
        });
        losses
    }

    fn find(&self, is_it: impl Fn(&Operation) -> bool) -> Option<&'a Operation> {
        self.operations.iter().copied().find(|operation| is_it(operation))
    }

    fn is_added_by(&self, operation: &Operation) -> bool {
        operation.added().is_some_and(|item| item.add_id == self.add_id)
    }

    fn is_written_by(&self, operation: &Operation) -> bool {
        self.is_added_by(operation) || operation.removed().iter().any(|id| id == self.add_id)
    }

    fn is_returned_by(&self, operation: &Operation) -> bool {
        operation.returned().iter().any(|item| item.add_id == self.add_id)
    }

    /// The product, as `operation` added or returned it.
    fn sku(&self, operation: Option<&'a Operation>) -> &'a str {
        let mut items = operation.into_iter().flat_map(|o| o.returned().iter().chain(o.added()));
        items.find(|item| item.add_id == self.add_id).map_or("an item", |item| &item.sku)
    }

    /// The addition's name for people: `client 3's "batteries"`.
    fn name(&self) -> String {
        match self.find(|operation| self.is_added_by(operation)) {
            Some(add) => format!("client {}'s \"{}\"", add.client, self.sku(Some(add))),
            None => self.sku(self.find(|read| self.is_returned_by(read))).to_owned(),
        }
    }

    fn writes(&self) -> Vec<Step> {
        let own = self.operations.iter().filter(|operation| self.is_written_by(operation));
        let own = own.map(|write| {
            let what = if self.is_added_by(write) {
                format!("adds \"{}\"", self.sku(Some(write)))
            } else {
                "removes it".to_owned()
            };
            let outcome = match write.outcome {
                EventType::Ok => "acknowledged",
                EventType::Fail => "failed",
                EventType::Info | EventType::Invoke => "outcome unknown",
            };
            Step::of(write, format!("{what}{}: {outcome}", via(write)), Role::Write)
        });
        own.collect()
    }

    /// The reads that returned the addition or began after it completed. Consecutive reads with the
    /// same result are one step.
    fn reads(&self, is_proof: impl Fn(&Operation) -> bool) -> Vec<Step> {
        let added = self.find(|operation| self.is_added_by(operation));
        let is_relevant = |read: &Operation| {
            self.is_returned_by(read)
                || added.is_some_and(|add| add.completed.index < read.invoked.index)
        };
        let reads = self.operations.iter().copied().filter(|o| o.is_read() && o.is_ok());
        let reads: Vec<_> = reads.filter(|read| is_relevant(read)).collect();

        // A write of the item ends a run, so that the steps show which reads came after it.
        let writes: Vec<_> = self.operations.iter().filter(|o| self.is_written_by(o)).collect();
        let key = |read: &Operation| {
            let after = writes.iter().filter(|write| write.completed.index < read.invoked.index);
            let proof = is_proof(read).then_some(read.invoked.index);
            (self.is_returned_by(read), read.is_final, proof, after.count())
        };

        let step = |run: &[&Operation]| {
            let first = run[0];
            let result = if self.is_returned_by(first) { "present" } else { "missing" };
            let role = if is_proof(first) { Role::Proof } else { Role::Read };
            if run.len() == 1 {
                return Step::of(
                    first,
                    format!("{}{}: {result}", read_kind(first), via(first)),
                    role,
                );
            }
            let clients: BTreeSet<_> = run.iter().map(|read| read.client).collect();
            let noun = if first.is_final { "final read" } else { "read" };
            Step {
                from_ns: first.invoked.time_ns,
                to_ns: run.iter().map(|read| read.completed.time_ns).max(),
                who: counted(clients.len() as u64, "client"),
                what: format!("{}: {result}", counted(run.len() as u64, noun)),
                role,
            }
        };

        reads.chunk_by(|one, other| key(one) == key(other)).map(step).collect()
    }
}

impl Step {
    fn of(operation: &Operation, what: String, role: Role) -> Self {
        Self {
            from_ns: operation.invoked.time_ns,
            to_ns: Some(operation.completed.time_ns),
            who: format!("client {}", operation.client),
            what,
            role,
        }
    }
}

/// Returns the name of a class of anomalies in reports.
pub(crate) fn class_name(class: Class) -> &'static str {
    match class {
        Class::Lost => "lost",
        Class::Resurrected => "came back",
        Class::Phantom | Class::Denied => "phantom",
        Class::Duplicated => "duplicate",
        Class::Unseen => "own change",
        Class::Misreported => "wrong line",
        Class::StaleStrict | Class::Stale => "stale read",
    }
}

/// Returns one step for each time that a node stored the addition, and the faults that erased such
/// a copy. A key trace does not record the loss of its node's disk.
fn copies<'a>(trace: &[TraceStep], faults: &'a Faults) -> (Vec<Step>, Vec<&'a Fault>) {
    let mut steps = Vec::new();
    let mut erasures = Vec::new();
    for (at, TraceStep { time_ns, node, stored, cause, .. }) in trace.iter().enumerate() {
        let step = |what, to_ns| Step {
            from_ns: *time_ns,
            to_ns,
            who: node.clone(),
            what,
            role: Role::Copy,
        };
        if !stored {
            if trace[..at].iter().rfind(|it| it.node == *node).is_none_or(|it| !it.stored) {
                steps.push(step(format!("drops it ({cause})"), Some(*time_ns)));
            }
            continue;
        }

        let stores = format!("stores it ({cause})");
        let next = trace[at + 1..].iter().find(|it| it.node == *node);
        let erased = faults.all().iter().filter_map(|it| Some((it.erases(node, *time_ns)?, it)));
        let erased = erased.filter(|(ns, _)| next.is_none_or(|next| *ns <= next.time_ns));
        if let Some(next) = next.filter(|next| !next.stored) {
            steps.push(step(format!("{stores}, drops it ({})", next.cause), Some(next.time_ns)));
        } else if let Some((erased_ns, fault)) = erased.min_by_key(|(erased_ns, _)| *erased_ns) {
            steps.push(step(format!("{stores}, until the {}", fault.kind), Some(erased_ns)));
            if !is_among(fault, &erasures) {
                erasures.push(fault);
            }
        } else {
            steps.push(step(stores, next.map(|next| next.time_ns)));
        }
    }
    (steps, erasures)
}

fn is_among(fault: &Fault, faults: &[&Fault]) -> bool {
    faults.iter().any(|other| std::ptr::eq(*other, fault))
}

/// Names the first few faults: `the kill of n1 at 3.000 s and 2 other faults`.
pub(crate) fn named(faults: &[&Fault]) -> String {
    let name = |fault: &&Fault| format!("{fault} at {}", seconds(fault.from_ns));
    let mut names: Vec<_> = faults.iter().take(MAX_NAMED).map(name).collect();
    if faults.len() > MAX_NAMED {
        names.push(counted((faults.len() - MAX_NAMED) as u64, "other fault"));
    }
    listed(&names, "and")
}

/// Lists quantities: `2 and 3`, or `none`.
fn quantities(all: impl Iterator<Item = String>) -> String {
    let all: Vec<_> = all.collect();
    if all.is_empty() { "none".to_owned() } else { listed(&all, "and") }
}

/// Whether `read` shows the effect of `write`.
fn has_effect(write: &Operation, read: &Operation) -> bool {
    let has = |add_id: &String| read.returned().iter().any(|item| item.add_id == *add_id);
    match (write.added(), write.removed()) {
        (Some(item), _) => has(&item.add_id),
        (None, []) => false,
        (None, removed) => !removed.iter().any(has),
    }
}

/// Describes a write in the past tense: `added "milk" via n2`.
fn describe_write(write: &Operation) -> String {
    let what = match write.added() {
        Some(item) => format!("added \"{}\"", item.sku),
        None => format!("removed {}", counted(write.removed().len() as u64, "item")),
    };
    what + &via(write)
}

fn read_kind(read: &Operation) -> &'static str {
    match (read.is_final, read.is_local, read.is_strict) {
        (true, true, _) => "final local read",
        (true, false, _) => "final read",
        (false, true, _) => "local read",
        (false, false, true) => "strict read",
        (false, false, false) => "read",
    }
}

/// Returns ` via n2` if the operation can have used no other node. Unless the history says which
/// node served it, it has only the first choice of a client that may fail over, and nothing if the
/// client library chose.
fn via(operation: &Operation) -> String {
    if let Some(node) = &operation.served_by {
        return format!(" (served by {node})");
    }
    match &operation.node {
        Some(node) if operation.is_local || operation.kind == ClientKind::Pinned => {
            format!(" via {node}")
        }
        Some(node) => format!(" (first choice {node})"),
        None => String::new(),
    }
}

/// Returns ` via n1 at 1.234 s`, as far as the history knows.
fn acknowledgement(write: &Operation) -> String {
    via(write) + &at(write.completed.time_ns)
}

/// Returns ` at 1.234 s`, or nothing if the history has no times.
pub(crate) fn at(time_ns: i64) -> String {
    if time_ns < 0 { String::new() } else { format!(" at {}", seconds(time_ns)) }
}
