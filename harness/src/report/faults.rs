//! The faults of a history, from the events of its nemesis. Explanations use these instead of a
//! campaign's schedule, so that `cartwheel check` gives the same ones.

use std::{collections::BTreeMap, fmt};

use cartwheel_campaign::fault::NodeNumber;
use cartwheel_checker::{
    Event, Value,
    cart::{DESTROY_DISKS, START_WAIT},
    writable::{STALL, is_known_fault},
};

use crate::words::listed;

/// Nemesis events that neither begin nor end a fault.
const NOT_FAULTS: [&str; 4] = ["quiet", "waits-for", START_WAIT, STALL];
/// The nouns for the events whose names do not make one.
const NOUNS: [(&str, &str); 11] = [
    ("power-off", "power loss"),
    ("start-loss", "packet loss"),
    ("slow-links", "slowdown"),
    ("fill-disk", "full disk"),
    ("skew-clocks", "clock skew"),
    ("copy-store", "rollback"),
    ("corrupt", "corruption"),
    ("remove", "removal"),
    ("zone-destroy", "zone loss"),
    (DESTROY_DISKS, "disk loss"),
    ("start", "fault"),
];

/// The faults in the order of their beginnings.
#[derive(Debug, Default)]
pub(super) struct Faults(Vec<Fault>);

/// One fault. It displays as `the kill of n2`.
#[derive(Debug)]
pub(super) struct Fault {
    /// A noun: `kill`, `power loss`.
    pub(super) kind: String,
    /// The nodes that it affects most, such as the minority side of a partition. A partition
    /// without two sides has none.
    pub(super) nodes: Vec<String>,
    /// Negative if the history has no times.
    pub(super) from_ns: i64,
    /// `None` if it never ended.
    pub(super) to_ns: Option<i64>,
    /// The event that began it.
    begin: (String, Value),
}

impl Faults {
    /// Takes the next event of the nemesis. As in Jepsen, each may be recorded twice: before and
    /// after it takes effect.
    pub(super) fn observe(&mut self, event: Event) {
        let Event { f, value, time, .. } = event;
        let ends = |fault: &Fault| {
            let begin = &fault.begin.0;
            let stopped = f.strip_prefix("stop");
            is_known_fault(begin, &f) || stopped.is_some() && stopped == begin.strip_prefix("start")
        };
        if f == "heal" || self.0.iter().any(ends) {
            // An event that names no earlier fault ends all of its kind.
            let is_named = self.0.iter().any(|fault| ends(fault) && fault.begin.1 == value);
            for fault in self.0.iter_mut().filter(|fault| f == "heal" || ends(fault)) {
                if !is_named || fault.begin.1 == value {
                    fault.to_ns.get_or_insert(time);
                }
            }
        } else if !NOT_FAULTS.contains(&f.as_str()) && !f.starts_with("stop") {
            // Jepsen's first event has no nodes yet.
            let is_repeated = |last: &mut Fault| {
                let is_same =
                    last.begin.1 == value || last.nodes.is_empty() && last.begin.1.is_scalar();
                last.to_ns.is_none() && last.begin.0 == f && is_same
            };
            let from_ns = self.0.pop_if(is_repeated).map_or(time, |first| first.from_ns);
            self.0.push(Fault::new(f, value, from_ns));
        }
    }

    pub(super) fn all(&self) -> &[Fault] {
        &self.0
    }

    /// The faults that were active at any time in this span.
    pub(super) fn between(&self, from_ns: i64, to_ns: i64) -> impl Iterator<Item = &Fault> {
        let begun = self.0.iter().take_while(move |fault| (0..=to_ns).contains(&fault.from_ns));
        begun.filter(move |fault| fault.to_ns.is_none_or(|end| from_ns <= end))
    }

    /// The number of faults of each kind.
    pub(super) fn counts(&self) -> BTreeMap<&str, u64> {
        let mut counts = BTreeMap::new();
        self.0.iter().for_each(|fault| *counts.entry(fault.kind.as_str()).or_default() += 1);
        counts
    }
}

impl Fault {
    fn new(f: String, value: Value, from_ns: i64) -> Self {
        // The value of a partition begins with its shape, and that of a command with its name.
        let how = value.elements().and_then(|elements| elements.first()?.name());
        let noun = NOUNS.iter().find(|(event, _)| *event == f).map(|(_, noun)| *noun);
        let command = how.filter(|_| f == "start-command");
        let kind = noun.or(command).unwrap_or(f.trim_start_matches("start-")).to_owned();
        let mut mentions = BTreeMap::new();
        if !matches!(how, Some("ring" | "bridge" | "one-way")) {
            count_nodes(&value, &mut mentions);
        }
        let max = mentions.values().max();
        let nodes = mentions.iter().filter(|(_, count)| Some(*count) == max);
        let nodes = nodes.map(|(node, _)| node.to_string()).collect();
        Self { kind, nodes, from_ns, to_ns: None, begin: (f, value) }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.kind.as_str(), listed(&self.nodes, "and")) {
            (kind, nodes) if nodes.is_empty() => write!(f, "the {kind}"),
            ("partition", nodes) => write!(f, "the partition that isolated {nodes}"),
            (kind @ ("kill" | "pause" | "wipe" | "rollback" | "removal"), nodes) => {
                write!(f, "the {kind} of {nodes}")
            }
            (kind, nodes) => write!(f, "the {kind} on {nodes}"),
        }
    }
}

/// Counts how often a value names each node. A map of links names a node once for each link.
fn count_nodes(value: &Value, counts: &mut BTreeMap<NodeNumber, usize>) {
    if let Some(node) = value.name().and_then(|name| name.parse().ok()) {
        *counts.entry(node).or_default() += 1;
    } else if let Value::Map(links) = value {
        for (to, senders) in links {
            count_nodes(senders, counts);
            senders.elements().into_iter().flatten().for_each(|_| count_nodes(to, counts));
        }
    } else {
        value.elements().into_iter().flatten().for_each(|element| count_nodes(element, counts));
    }
}
