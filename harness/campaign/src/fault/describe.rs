//! Fault descriptions: the cost, condition and history events that every kind of fault defines.

use std::{fmt, time::Duration};

use cartwheel_checker::Value;

use crate::fault::{Clock, Connections, Fault, Link, NodeNumber};

/// Implemented by every kind of fault, in its own file. Otherwise only the checker's table in
/// `checker/src/checkers/writable.rs` knows its events.
pub(super) trait Describe {
    /// The fault in one line, for people: `kill n2`.
    fn text(&self) -> String;

    /// A shorter text for progress lines and charts, without the list of links.
    fn label(&self) -> String {
        spaced(&self.text().split(' ').filter(|word| !word.contains('→')).collect::<Vec<_>>())
    }

    /// Its two events in a history.
    fn events(&self) -> Events;

    /// The nodes that must be there when it begins.
    fn nodes(&self) -> Vec<NodeNumber>;

    /// What it takes of the fault budget. A schedule never spends more than there is.
    fn cost(&self) -> Cost<'_> {
        Cost::default()
    }

    /// What holds as long as it is active.
    fn condition(&self) -> Condition<'_> {
        Condition::default()
    }
}

/// A fault's cost, in the terms of the promise: fewer than half of the nodes are down at any
/// moment (unless all lose power), at most w − 1 disks are lost between two quiet points, and three
/// members stay.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cost<'a> {
    /// The nodes that are down or paused while it lasts. A fault for good keeps them down for about
    /// its length, until a replacement runs.
    pub down: &'a [NodeNumber],
    /// How many more nodes are down at any moment, each in its turn.
    pub down_in_turn: usize,
    /// How many disks (or zones) are lost: wiped ones, damaged ones, and those of nodes that the
    /// cluster stops asking before they have drained.
    pub disks: usize,
    /// The node that becomes a member.
    pub joins: Option<NodeNumber>,
    /// The node that is no member any more.
    pub leaves: Option<NodeNumber>,
    /// Whether its end does not bring back what it took. Any other fault may end at any moment.
    pub is_permanent: bool,
}

impl Cost<'_> {
    /// How many nodes are down at any moment while the fault lasts.
    pub fn down_count(&self) -> usize {
        self.down.len() + self.down_in_turn
    }

    /// Whether copies are moved or repaired because of it: a disk is lost, or members change.
    pub fn moves_copies(&self) -> bool {
        self.disks > 0 || self.joins.is_some() || self.leaves.is_some()
    }
}

/// What an active fault holds processes, links and disks to. A cluster enforces the conditions of
/// all active faults together, so faults may overlap and end in any order.
#[derive(Clone, Copy, Debug, Default)]
pub struct Condition<'a> {
    /// Nodes whose processes are ended with SIGKILL.
    pub killed: &'a [NodeNumber],
    /// Nodes whose processes are stopped with SIGSTOP.
    pub paused: &'a [NodeNumber],
    /// Nodes whose disks are full.
    pub full_disks: &'a [NodeNumber],
    /// Links that are cut, slow or lossy.
    pub links: &'a [Link],
    /// What is wrong with those links.
    pub link_fault: LinkFault,
    /// Nodes that exchange no packets with the clients.
    pub cut_from_clients: &'a [NodeNumber],
    /// Wall clocks that are wrong.
    pub clocks: Option<&'a Clock>,
}

/// A fault of links. The default is none.
#[derive(Clone, Copy, Debug, Default)]
pub struct LinkFault {
    /// Nothing gets through, and this becomes of the connections that exist.
    pub cut: Option<Connections>,
    /// Added one-way delay.
    pub delay: Duration,
    /// Throughput limit of each connection, in bytes per second.
    pub bytes_per_s: Option<u64>,
    /// The probability that a packet is dropped, in percent.
    pub loss_percent: u8,
}

/// The events of one fault in a history.
#[derive(Clone, Debug)]
pub struct Events {
    /// The name of the event at its beginning.
    pub begin: &'static str,
    /// The name of the event at its end.
    pub end: &'static str,
    /// The value of both: the nodes, or which nodes no longer hear which.
    pub value: Value,
}

impl Events {
    pub(super) fn new(begin: &'static str, end: &'static str, value: impl Into<Value>) -> Self {
        Self { begin, end, value: value.into() }
    }
}

/// Nodes, as the value of an event.
pub(super) fn node_names(nodes: &[NodeNumber]) -> Value {
    Value::Vector(nodes.iter().map(|node| node.to_string().into()).collect())
}

/// Links, as the value of an event: for each receiver the senders that it no longer hears, or hears
/// late. `how` says which.
pub(super) fn link_map(how: impl Into<Value>, links: &[Link]) -> Value {
    let mut senders = std::collections::BTreeMap::<_, Vec<Value>>::new();
    for Link { from, to } in links {
        senders.entry(Value::Text(to.to_string())).or_default().push(from.to_string().into());
    }
    let senders = senders.into_iter().map(|(to, from)| (to, Value::Vector(from))).collect();
    Value::Vector(vec![how.into(), Value::Map(senders)])
}

/// Names with spaces in between.
pub(super) fn spaced(names: &[impl fmt::Display]) -> String {
    names.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

impl Fault {
    /// Its short name for progress lines and charts: `kill n2`, `partition n1 n2 | n3 n4 n5`.
    pub fn label(&self) -> String {
        self.describe().label()
    }

    /// Its two events in a history.
    pub fn events(&self) -> Events {
        self.describe().events()
    }

    /// The nodes that must be there when it begins.
    pub fn nodes(&self) -> Vec<NodeNumber> {
        self.describe().nodes()
    }

    /// What it takes of the fault budget.
    pub fn cost(&self) -> Cost<'_> {
        self.describe().cost()
    }

    /// What holds as long as it is active.
    pub fn condition(&self) -> Condition<'_> {
        self.describe().condition()
    }
}

impl fmt::Display for Fault {
    /// `kill n2`, `partition halves n1→n3 n3→n1`, `replace n2 by n6`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe().text())
    }
}
