//! Fault descriptions: the cost, condition and history events that every kind of fault defines.

use std::{fmt, time::Duration};

use cartwheel_checker::Value;

use crate::fault::{Clock, Connections, Link, NodeNumber};

/// Implemented by every kind of fault. The fault's event names must also be listed in
/// `checker/src/checkers/writable/faults.rs`.
pub(super) trait Describe {
    /// Returns a one-line description, such as `kill n2`.
    fn text(&self) -> String;

    /// A shorter text for progress lines and charts, without the list of links.
    fn label(&self) -> String {
        spaced(&self.text().split(' ').filter(|word| !word.contains('→')).collect::<Vec<_>>())
    }

    /// Returns the history events for the fault's start and end.
    fn events(&self) -> Events;

    /// Returns the nodes that must exist when the fault starts.
    fn nodes(&self) -> Vec<NodeNumber>;

    /// Returns the share of the fault budget that the fault uses.
    fn cost(&self) -> Cost<'_> {
        Cost::default()
    }

    /// Returns the state to enforce while the fault is active.
    fn condition(&self) -> Condition<'_> {
        Condition::default()
    }
}

/// A fault's share of the [fault budget](crate::schedule).
#[derive(Clone, Copy, Debug, Default)]
pub struct Cost<'a> {
    /// The nodes that are down or paused during the fault. For a permanent fault, its duration
    /// approximates the time until a replacement runs.
    pub down: &'a [NodeNumber],
    /// The number of additional nodes that are down at any one time, as in a rolling restart.
    pub down_in_turn: usize,
    /// The number of lost disks (or zones): wiped, corrupted, or removed without draining.
    pub disks: usize,
    /// The node that becomes a member.
    pub joins: Option<NodeNumber>,
    /// The node that leaves the cluster.
    pub leaves: Option<NodeNumber>,
    /// Whether the effect outlasts the fault. Other faults can be ended early to free budget.
    pub is_permanent: bool,
}

impl Cost<'_> {
    /// How many nodes are down at any moment while the fault lasts.
    pub fn down_count(&self) -> usize {
        self.down.len() + self.down_in_turn
    }

    /// Whether the fault causes rebalancing or repair, by losing a disk or changing the members.
    pub fn moves_copies(&self) -> bool {
        self.disks > 0 || self.joins.is_some() || self.leaves.is_some()
    }
}

/// The state that an active fault imposes on processes, links and disks. A cluster enforces the
/// conditions of all active faults together, so faults may overlap and end in any order.
#[derive(Clone, Copy, Debug, Default)]
pub struct Condition<'a> {
    /// Nodes that are killed with SIGKILL.
    pub killed: &'a [NodeNumber],
    /// Nodes whose processes are stopped with SIGSTOP.
    pub paused: &'a [NodeNumber],
    /// Nodes whose disks are full.
    pub full_disks: &'a [NodeNumber],
    /// Links that are cut, slow or lossy.
    pub links: &'a [Link],
    /// The fault applied to `links`.
    pub link_fault: LinkFault,
    /// Nodes that exchange no packets with the clients.
    pub cut_from_clients: &'a [NodeNumber],
    /// The clock skew, if any.
    pub clocks: Option<&'a Clock>,
}

/// The faults of a link; none by default.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct LinkFault {
    /// If set, the link is cut, with this effect on open connections.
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
    /// The name of the start event.
    pub begin: &'static str,
    /// The name of the end event.
    pub end: &'static str,
    /// The value of both events: the affected nodes or links.
    pub value: Value,
}

impl Events {
    pub(super) fn new(begin: &'static str, end: &'static str, value: impl Into<Value>) -> Self {
        Self { begin, end, value: value.into() }
    }
}

/// Encodes a list of nodes as an event value.
pub(crate) fn node_names(nodes: &[NodeNumber]) -> Value {
    Value::Vector(nodes.iter().map(|node| node.to_string().into()).collect())
}

/// Encodes links as an event value: the fault's description `how`, and a map from each receiver to
/// its affected senders.
pub(super) fn link_map(how: impl Into<Value>, links: &[Link]) -> Value {
    let mut senders = std::collections::BTreeMap::<_, Vec<Value>>::new();
    for Link { from, to } in links {
        senders.entry(Value::Text(to.to_string())).or_default().push(from.to_string().into());
    }
    let senders = senders.into_iter().map(|(to, from)| (to, Value::Vector(from))).collect();
    Value::Vector(vec![how.into(), Value::Map(senders)])
}

/// Joins names with spaces.
pub(super) fn spaced(names: &[impl fmt::Display]) -> String {
    names.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}
