//! Stories: anomalies explained with the names of clients, products and nodes instead of ids.
//!
//! A story shows the witnesses that the checker has named, the writes of the item, the faults that
//! were active between the first and the last witness, and the nodes' key traces. It names no
//! cause.

use std::collections::BTreeMap;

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
    summary::list,
    timeline::Anchor,
};

/// The classes of anomalies that the cart checker's [`Class`] lacks.
pub(crate) const DIVERGED: &str = "diverged";
pub(crate) const FAILED_WRITE: &str = "failed write";
pub(crate) const MONITOR: &str = "monitor";
/// The maximum number of stories about one class of anomalies.
pub(crate) const MAX_PER_CLASS: usize = 3;
/// The maximum number of faults that a sentence names, and that are steps.
const MAX_NAMED: usize = 3;
const MAX_DRAWN: usize = 30;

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

/// An operation, a fault, or a change of a node's copy.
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
    Write,
    Fault,
    /// A node's copy.
    Copy,
    /// A read that proves the anomaly.
    Proof,
}

/// What the stories of a history are made from.
pub(crate) struct Sources<'a> {
    /// The operations on the carts that get a story, in the order of their invocations.
    pub(crate) operations: &'a [Operation],
    pub(crate) faults: &'a Faults,
}

/// The witnesses of one anomaly, and the writes that name its addition.
struct Evidence<'a> {
    cart: &'a str,
    /// Empty if the anomaly concerns no addition.
    add_id: &'a str,
    operations: Vec<&'a Operation>,
    /// The faults that were active from the first witness to the last.
    faults: Vec<&'a Fault>,
}

impl Sources<'_> {
    pub(crate) fn anomaly(&self, anomaly: &Anomaly, trace: &[TraceStep]) -> Story {
        let Anomaly { class, cart, add_id, witnesses, .. } = anomaly;
        let evidence = Evidence::new(self, cart, add_id, witnesses);
        let promise = evidence.find(|operation| operation.has_event(anomaly.promised_index));
        let proof = evidence.find(|operation| operation.has_event(anomaly.read_index));
        let proof = proof.or_else(|| evidence.find(|read| evidence.is_returned_by(read)));
        let promised = promise.map(acknowledgement).unwrap_or_default();
        let is_removal = promise.is_some_and(|write| !evidence.is_added_by(write));
        let mut text = evidence.sentence(*class, is_removal, &promised, proof);

        if *class == Class::Lost {
            if let Some(miss) = evidence.find(|read| read.is_read() && !read.is_final)
                && miss.completed.time_ns >= 0
            {
                let since = seconds(miss.completed.time_ns);
                text += &format!(" Reads always missed it from {since} on.");
            }
            if let Some(TraceStep { node, time_ns, cause, copies: 0, .. }) = trace.last() {
                text += &format!(" {node} dropped the last copy{} ({cause}).", at(*time_ns));
            }
        }

        let steps = evidence.steps().chain(trace.iter().map(Step::of_trace)).collect();
        evidence.story(class_name(*class), text, Anchor::Item(add_id.clone()), steps)
    }

    /// Explains how the replicas differ in this addition, or else in their digests.
    pub(crate) fn divergence(&self, diverged: &Diverged, add_id: Option<&String>) -> Story {
        let Diverged { cart, nodes, differing, digests, witnesses } = diverged;
        let item = add_id.map_or("", String::as_str);
        // A replica has missed one of the item's writes, so those are witnesses too.
        let operations = Evidence::new(self, cart, item, witnesses).operations;
        let witnesses: Vec<_> = operations.iter().map(|it| it.completed.index).collect();
        let evidence = Evidence::new(self, cart, item, &witnesses);
        let Some((add_id, holders)) = add_id.and_then(|id| differing.get_key_value(id)) else {
            let step = |read: &&Operation| {
                let digest = digests.get(read.node.as_ref()?)?;
                Some(Step::of(read, &format!("{}{}", read_kind(read), via(read)), digest))
            };
            let steps = evidence.operations.iter().filter_map(step).collect();
            let nodes = listed(nodes, "and");
            let text = format!("{nodes} have the same items in {cart}, but their digests differ.");
            return evidence.story(DIVERGED, text, Anchor::Key(cart.clone()), steps);
        };

        let others: Vec<_> = nodes.iter().filter(|it| !holders.contains(it)).cloned().collect();
        let [holders, others] = [listed(holders, "and"), listed(&others, "or")];
        let text = format!("{} in {cart} is on {holders}, but not on {others}.", evidence.name());
        evidence.story(DIVERGED, text, Anchor::Item(add_id.clone()), evidence.steps().collect())
    }

    pub(crate) fn refusal(&self, refused: &Refused) -> Option<Story> {
        let write = self.operations.iter().find(|write| write.completed.index == refused.index)?;
        let evidence = Evidence::new(self, write.cart(), "", &[refused.index]);
        let error = match &refused.error {
            Some(Value::Text(error)) => format!(" ({error})"),
            Some(error) => format!(" ({error})"),
            None => String::new(),
        };
        let text = format!(
            "client {}'s write to {}{}{} was not acknowledged{error}, although no known fault \
             explains it.",
            write.client,
            write.cart(),
            via(write),
            at(write.invoked.time_ns),
        );
        let anchor = Anchor::Completion(refused.index);
        Some(evidence.story(FAILED_WRITE, text, anchor, evidence.steps().collect()))
    }

    pub(crate) fn violation(&self, violation: &MonitorViolation) -> Story {
        let MonitorViolation { cart, add_id, why, witnesses, .. } = violation;
        let evidence = Evidence::new(self, cart, add_id, witnesses);
        let sku = evidence.sku(evidence.find(|it| evidence.is_added_by(it)));
        let name = format!("\"{sku}\"");
        // The monitor's sentence has the id as a word of its own.
        let words = why.split_inclusive([' ', ',']).map(|word| {
            let id = word.trim_end_matches([' ', ',']);
            if id == add_id { word.replacen(id, &name, 1) } else { word.to_owned() }
        });
        let deeds: Vec<_> = evidence.operations.iter().map(|it| evidence.deed(it)).collect();
        let text = format!("In {cart}, {}: {}.", words.collect::<String>(), listed(&deeds, "and"));
        evidence.story(MONITOR, text, Anchor::Item(add_id.clone()), evidence.steps().collect())
    }
}

impl Story {
    /// The id to search the history for, if the story is about an addition.
    pub(crate) fn add_id(&self) -> Option<&str> {
        if let Anchor::Item(add_id) = &self.anchor { Some(add_id) } else { None }
    }
}

impl<'a> Evidence<'a> {
    fn new(sources: &Sources<'a>, cart: &'a str, add_id: &'a str, witnesses: &[u64]) -> Self {
        let mut evidence = Self { cart, add_id, operations: Vec::new(), faults: Vec::new() };
        let on_cart = || sources.operations.iter().filter(|operation| operation.cart() == cart);
        let is_witness = |it: &&Operation| witnesses.iter().any(|at| it.has_event(Some(*at)));
        let last = on_cart().filter(is_witness).map(|it| it.completed).max_by_key(|it| it.index);
        let Some(last) = last else { return evidence };

        // A later removal has no bearing on the anomaly.
        let is_evidence = |it: &&Operation| {
            is_witness(it)
                || evidence.is_added_by(it)
                || (evidence.is_written_by(it) && it.invoked.index < last.index)
        };
        let operations: Vec<_> = on_cart().filter(is_evidence).collect();
        let first = on_cart().find(is_witness).expect("there is a last witness");
        let first_ns = first.invoked.time_ns;
        evidence.faults = sources.faults.between(first_ns, last.time_ns).collect();
        evidence.operations = operations;
        evidence
    }

    /// Adds the faults to a text and its steps.
    fn story(
        &self,
        class: &'static str,
        mut text: String,
        anchor: Anchor,
        mut steps: Vec<Step>,
    ) -> Story {
        text += &meanwhile(&self.faults);
        let (drawn, omitted) = self.faults.split_at(self.faults.len().min(MAX_DRAWN));
        steps.extend(drawn.iter().map(|fault| Step::of_fault(fault)));
        if let Some(first) = omitted.first() {
            let what = counted(omitted.len() as u64, "more fault");
            steps.push(Step { to_ns: None, what, ..Step::of_fault(first) });
        }
        steps.sort_by_key(|step| step.from_ns);
        Story { class, text, anchor, steps, picture: None }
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
                let fate = "which no client had yet added with that id and quantity.";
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

    /// Returns what an operation did to the addition: `client 3 missed it at 1.234 s`.
    fn deed(&self, operation: &Operation) -> String {
        let deed = match (self.is_added_by(operation), operation.is_ok()) {
            _ if self.is_returned_by(operation) => "read it",
            _ if operation.is_read() => "missed it",
            _ if !self.is_written_by(operation) => "wrote",
            (true, true) => "added it",
            (true, false) => "tried to add it",
            (false, true) => "removed it",
            (false, false) => "tried to remove it",
        };
        format!("client {} {deed}{}", operation.client, at(operation.completed.time_ns))
    }

    /// Returns a step for each operation.
    fn steps(&self) -> impl Iterator<Item = Step> {
        self.operations.iter().copied().map(|operation| {
            let request = if operation.is_read() {
                read_kind(operation).to_owned()
            } else if self.is_added_by(operation) {
                format!("adds \"{}\"", self.sku(Some(operation)))
            } else if self.is_written_by(operation) {
                "removes it".to_owned()
            } else {
                "write".to_owned()
            };
            let result = match operation.outcome {
                EventType::Ok if self.is_returned_by(operation) => "present",
                EventType::Ok if operation.is_read() => "missing",
                EventType::Ok => "acknowledged",
                EventType::Fail => "failed",
                EventType::Info | EventType::Invoke => "outcome unknown",
            };
            Step::of(operation, &(request + &via(operation)), result)
        })
    }
}

impl Step {
    fn of(operation: &Operation, request: &str, result: &str) -> Self {
        Self {
            from_ns: operation.invoked.time_ns,
            to_ns: Some(operation.completed.time_ns),
            who: format!("client {}", operation.client),
            what: format!("{request}: {result}"),
            role: if operation.is_read() { Role::Proof } else { Role::Write },
        }
    }

    fn of_fault(fault: &Fault) -> Self {
        let until = fault.to_ns.map(|to| format!(", until {}", seconds(to))).unwrap_or_default();
        Self {
            from_ns: fault.from_ns,
            to_ns: fault.to_ns,
            who: "nemesis".to_owned(),
            what: fault.to_string().trim_start_matches("the ").to_owned() + &until,
            role: Role::Fault,
        }
    }

    fn of_trace(TraceStep { time_ns, node, stored, cause, .. }: &TraceStep) -> Self {
        let verb = if *stored { "stores" } else { "drops" };
        Self {
            from_ns: *time_ns,
            to_ns: Some(*time_ns),
            who: node.clone(),
            what: format!("{verb} it ({cause})"),
            role: Role::Copy,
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

/// Returns a sentence that names the faults, or counts them by kind if they are many.
pub(crate) fn meanwhile(faults: &[&Fault]) -> String {
    if faults.is_empty() {
        return String::new();
    }
    if faults.len() > MAX_NAMED {
        let mut counts = BTreeMap::new();
        faults.iter().for_each(|fault| *counts.entry(&fault.kind).or_default() += 1);
        return format!(" Faults meanwhile: {}.", list(&counts));
    }
    let names: Vec<_> = faults.iter().map(|it| format!("{it}{}", at(it.from_ns))).collect();
    format!(" Faults meanwhile: {}.", listed(&names, "and"))
}

/// Lists quantities: `2 and 3`, or `none`.
fn quantities(all: impl Iterator<Item = String>) -> String {
    let all: Vec<_> = all.collect();
    if all.is_empty() { "none".to_owned() } else { listed(&all, "and") }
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
fn at(time_ns: i64) -> String {
    if time_ns < 0 { String::new() } else { format!(" at {}", seconds(time_ns)) }
}
