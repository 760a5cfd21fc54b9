//! Stories: anomalies explained with the names of clients, products and nodes instead of ids.
//!
//! A story states only what the history and the nodes' key traces recorded. For example, it says
//! that another write overlapped a lost addition, and not that this write caused the loss.

use std::collections::{BTreeMap, BTreeSet};

use cartwheel_campaign::driver::{AdditionTraces, TraceStep};
use cartwheel_checker::{
    EventType, Value,
    cart::{self, Anomaly, Class, Diverged},
    writable::Refused,
};

use super::history::{History, Moment, Operation};
use crate::words::{counted, seconds};

/// The maximum number of stories about one class of anomalies.
pub(super) const MAX_PER_CLASS: usize = 5;
/// The maximum number of concurrent writes in a story.
const MAX_CONCURRENT: usize = 3;

/// One anomaly, explained.
#[derive(Debug)]
pub(crate) struct Story {
    /// The class of the anomaly, in a word or two.
    pub(super) class: &'static str,
    pub(super) text: String,
    /// The id to search the history for.
    pub(super) add_id: Option<String>,
    /// What happened, in order.
    pub(super) steps: Vec<Step>,
    /// HTML that replaces the diagram of the steps.
    pub(super) picture: Option<String>,
}

/// An operation, a run of equal reads, or the time during which a node stored the addition.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) from_ns: i64,
    /// `None` if a node never dropped the addition.
    pub(super) to_ns: Option<i64>,
    pub(super) who: String,
    pub(super) what: String,
    pub(super) role: Role,
}

/// The part that a step plays in its story.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Role {
    /// A write that adds or removes the item.
    Write,
    /// Another write to the same cart at the same time.
    Concurrent,
    Read,
    /// A node's copy.
    Copy,
    /// The read that proves the anomaly.
    Proof,
}

/// One addition, and the operations on its cart.
struct Addition<'a> {
    cart: &'a str,
    add_id: &'a str,
    operations: Vec<&'a Operation>,
}

/// Selects the anomalies that get a story: the first of each class. Strict final reads miss every
/// lost addition, so those are not told again as stale reads.
pub(super) fn examples(check: &cart::Results) -> Vec<&Anomaly> {
    let is_new = |anomaly: &&Anomaly| {
        anomaly.class != Class::StaleStrict || check.lost.binary_search(&anomaly.add_id).is_err()
    };
    let classes = check.anomalies.chunk_by(|one, other| one.class == other.class);
    classes.flat_map(|class| class.iter().filter(is_new).take(MAX_PER_CLASS)).collect()
}

/// Explains the first anomalies of each class, the worst class first.
pub(super) fn stories(
    check: &cart::Results,
    refused: &[Refused],
    history: &History,
    traces: &AdditionTraces,
) -> Vec<Story> {
    let of_additions = examples(check).into_iter().map(|anomaly| {
        let trace = traces.get(&anomaly.add_id).map_or(&[][..], Vec::as_slice);
        Addition::new(history, &anomaly.cart, &anomaly.add_id).story(anomaly, trace)
    });
    let diverged = check.diverged.iter().take(MAX_PER_CLASS).map(|cart| divergence(cart, history));
    let refused = refused.iter().take(MAX_PER_CLASS).map(|write| refusal(write, history));
    of_additions.chain(diverged).chain(refused).collect()
}

/// Places anomalies on the time axis. Most are only found by the final reads, so each stands at the
/// write that it concerns, or else at the first read that returned the item.
pub(super) fn times_ns(check: &cart::Results, refused: &[Refused], history: &History) -> Vec<i64> {
    let added = [
        &check.lost,
        &check.stale_strict,
        &check.duplicated,
        &check.denied,
        &check.unseen,
        &check.misreported,
    ];
    let diverged = check.diverged.iter().flat_map(|cart| cart.differing.keys());
    let mut added: BTreeSet<_> = added.into_iter().flatten().chain(diverged).collect();
    added.extend(check.stale.iter().filter(|_| check.fresh_reads));
    let mut removed: BTreeSet<_> = check.resurrected.iter().collect();
    let mut returned: BTreeSet<_> = check.phantom.iter().collect();
    let mut times = Vec::new();
    for operation in &history.operations {
        let mut count = operation.added().iter().filter(|item| added.remove(&item.add_id)).count();
        count += operation.returned().iter().filter(|item| returned.remove(&item.add_id)).count();
        count += refused.iter().filter(|write| write.index == operation.completed.index).count();
        if operation.is_ok() {
            count += operation.removed().iter().filter(|add_id| removed.remove(add_id)).count();
        }
        times.extend(std::iter::repeat_n(operation.completed.time_ns, count));
    }
    times
}

impl<'a> Addition<'a> {
    fn new(history: &'a History, cart: &'a str, add_id: &'a str) -> Self {
        let operations = history.operations.iter();
        let operations = operations.filter(|operation| operation.cart() == cart).collect();
        Self { cart, add_id, operations }
    }

    fn story(&self, anomaly: &Anomaly, trace: &[TraceStep]) -> Story {
        let promise = self.find(|operation| operation.has_event(anomaly.promised_index));
        let proof = self.find(|operation| operation.has_event(anomaly.read_index));
        let proof = proof.or_else(|| self.find(|operation| self.is_returned_by(operation)));
        let concurrent = promise.map(|write| self.concurrent_with(write)).unwrap_or_default();
        let item = format!("{} in {}", self.name(), self.cart);
        let promised = promise.map(|write| at(write.completed)).unwrap_or_default();
        let read = proof.map_or_else(
            || "a read".to_owned(),
            |read| format!("client {}'s {}{}", read.client, read_kind(read), at(read.invoked)),
        );
        let (class, mut text) = match anomaly.class {
            Class::Lost => {
                let fate = "and never removed, but no final read has it.";
                ("lost", format!("{item} was acknowledged{promised} {fate}"))
            }
            Class::Resurrected => {
                ("came back", format!("{item} was removed{promised}, but {read} returned it."))
            }
            Class::Phantom => {
                let fate = "which no client had added with that id and quantity.";
                (
                    "phantom",
                    format!("{read} returned \"{}\" in {}, {fate}", self.sku(proof), self.cart),
                )
            }
            Class::Duplicated => ("duplicate", format!("{item} appeared twice in {read}.")),
            Class::Denied => {
                ("phantom", format!("{item} was reported as failed, but {read} returned it."))
            }
            Class::Unseen if promise.is_some_and(|write| self.is_added_by(write)) => {
                let fate = "in the same session did not show it.";
                ("own change", format!("{item} was acknowledged{promised}, but {read} {fate}"))
            }
            Class::Unseen => {
                let fate = "in the same session showed it.";
                ("own change", format!("{item} was removed{promised}, but {read} {fate}"))
            }
            Class::Misreported => {
                let fate = "does not follow from the store's response and the session's changes.";
                ("wrong line", format!("what {read} showed for the line of {item} {fate}"))
            }
            Class::Stale if proof.is_some_and(|read| self.is_returned_by(read)) => {
                ("stale read", format!("{item} was removed{promised}, but {read} returned it."))
            }
            Class::StaleStrict | Class::Stale | Class::ReadYourWrites | Class::MonotonicReads => {
                ("stale read", format!("{item} was acknowledged{promised}, but {read} missed it."))
            }
        };
        if let Some(other) = concurrent.first() {
            let write = describe_write(other);
            text += &format!(" Client {} {write} at the same time.", other.client);
        }
        if let Some(last) = trace.last().filter(|last| last.copies == 0)
            && anomaly.class == Class::Lost
        {
            let time = seconds(last.time_ns);
            text += &format!(" {} dropped the last copy at {time} ({}).", last.node, last.cause);
        }
        let mut steps = self.writes(&concurrent);
        steps.extend(self.reads(proof));
        steps.extend(copies(trace));
        steps.sort_by_key(|step| step.from_ns);
        Story { class, text, add_id: Some(self.add_id.to_owned()), steps, picture: None }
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

    /// The other acknowledged writes to the cart that overlap `write`.
    fn concurrent_with(&self, write: &Operation) -> Vec<&'a Operation> {
        let overlaps = |other: &&Operation| {
            other.invoked.index < write.completed.index
                && write.invoked.index < other.completed.index
        };
        let others = self.operations.iter().copied();
        let others = others.filter(|o| o.is_ok() && !o.is_read() && !self.is_written_by(o));
        others.filter(overlaps).take(MAX_CONCURRENT).collect()
    }

    fn writes(&self, concurrent: &[&Operation]) -> Vec<Step> {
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
        let others = concurrent.iter().map(|write| {
            Step::of(write, format!("{}{}", describe_write(write), via(write)), Role::Concurrent)
        });
        own.chain(others).collect()
    }

    /// The reads that returned the addition or began after it completed. Consecutive reads with the
    /// same result are one step.
    fn reads(&self, proof: Option<&Operation>) -> Vec<Step> {
        let added = self.find(|operation| self.is_added_by(operation));
        let is_relevant = |read: &Operation| {
            self.is_returned_by(read)
                || added.is_some_and(|add| add.completed.index < read.invoked.index)
        };
        let reads = self.operations.iter().copied().filter(|o| o.is_read() && o.is_ok());
        let reads: Vec<_> = reads.filter(|read| is_relevant(read)).collect();
        let is_proof = |read: &Operation| proof.is_some_and(|proof| std::ptr::eq(proof, read));
        // A write of the item ends a run, so that the steps show which reads came after it.
        let writes: Vec<_> = self.operations.iter().filter(|o| self.is_written_by(o)).collect();
        let key = |read: &Operation| {
            let after = writes.iter().filter(|write| write.completed.index < read.invoked.index);
            (self.is_returned_by(read), read.is_final, is_proof(read), after.count())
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

/// One step for each time that a node stored the addition.
fn copies(trace: &[TraceStep]) -> Vec<Step> {
    let mut steps = Vec::new();
    let mut open = BTreeMap::new();
    for TraceStep { time_ns, node, stored, cause, .. } in trace {
        let step = |what, to_ns| Step {
            from_ns: *time_ns,
            to_ns,
            who: node.clone(),
            what,
            role: Role::Copy,
        };
        if *stored {
            open.insert(node, steps.len());
            steps.push(step(format!("stores it ({cause})"), None));
        } else if let Some(at) = open.remove(node) {
            steps[at].to_ns = Some(*time_ns);
            steps[at].what += &format!(", drops it ({cause})");
        } else {
            steps.push(step(format!("drops it ({cause})"), Some(*time_ns)));
        }
    }
    steps
}

fn divergence(diverged: &Diverged, history: &History) -> Story {
    let Diverged { cart, nodes, differing, .. } = diverged;
    let first = differing.first_key_value();
    let difference = match first {
        Some((add_id, holders)) => {
            let name = Addition::new(history, cart, add_id).name();
            format!("{name} is only on {}", holders.join(", "))
        }
        None => "they return the same items, but their digests differ".to_owned(),
    };
    let text = format!("the replicas of {cart} on {} diverged: {difference}.", nodes.join(", "));
    let add_id = first.map(|(add_id, _)| add_id.clone());
    Story { class: "diverged", text, add_id, steps: Vec::new(), picture: None }
}

fn refusal(refused: &Refused, history: &History) -> Story {
    let write = history.operations.iter().find(|write| write.completed.index == refused.index);
    let name = write.map_or_else(
        || "a write".to_owned(),
        |write| {
            let cart = write.cart();
            format!("client {}'s write to {cart}{}{}", write.client, via(write), at(write.invoked))
        },
    );
    let error = match &refused.error {
        Some(Value::Text(error)) => format!(": {error}"),
        Some(error) => format!(": {error}"),
        None => String::new(),
    };
    let text = format!("{name} was not acknowledged, although a quorum was healthy{error}.");
    Story { class: "failed write", text, add_id: None, steps: Vec::new(), picture: None }
}

/// Describes a write in the past tense: `added "milk"`.
fn describe_write(write: &Operation) -> String {
    match write.added() {
        Some(item) => format!("added \"{}\"", item.sku),
        None => format!("removed {}", counted(write.removed().len() as u64, "item")),
    }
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

/// Returns ` via n2`, or nothing if the client library chose the node.
fn via(operation: &Operation) -> String {
    operation.node.as_ref().map(|node| format!(" via {node}")).unwrap_or_default()
}

/// Returns ` at 1.234 s`, or nothing if the history has no times.
fn at(moment: Moment) -> String {
    if moment.time_ns < 0 { String::new() } else { format!(" at {}", seconds(moment.time_ns)) }
}
