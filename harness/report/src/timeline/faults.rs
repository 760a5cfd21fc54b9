//! The faults of a timeline, by node and by link.

use std::collections::BTreeSet;

use cartwheel_campaign::{fault::NodeNumber, history::FaultInterval};
use cartwheel_checker::Value;
use serde::Serialize;

use super::{
    excerpt,
    nearest::{Focus, Nearest},
};
use crate::{history::faults::Faults, svg::chart};

/// The limit of the faults' weights. A fault weighs [`FAULT_WEIGHT`], and one more for each link.
const MAX_WEIGHT: usize = 50_000;
const FAULT_WEIGHT: usize = 10;

/// One fault. If it has neither nodes nor links, it concerns the whole cluster.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Fault {
    pub(crate) label: String,
    /// The CSS class.
    style: &'static str,
    pub(crate) from: i64,
    /// `None` if it never ended.
    pub(crate) to: Option<i64>,
    /// The nodes that it affects, unless it affects links.
    nodes: BTreeSet<String>,
    /// The sender and the receiver of each link that it affects.
    pub(crate) links: BTreeSet<[String; 2]>,
    /// Whether those links drop everything, instead of being slow or lossy.
    is_cut: bool,
}

impl Fault {
    /// Returns a fault that a campaign has seen take effect.
    pub(super) fn of_interval(FaultInterval { fault, from, to }: &FaultInterval) -> Self {
        let links = fault.condition().links;
        let mut nodes = BTreeSet::new();
        if links.is_empty() {
            nodes.extend(fault.nodes().iter().chain(&fault.cost().joins).map(ToString::to_string));
        }
        Self {
            label: excerpt(&fault.label()),
            style: chart::style(fault),
            from: from.as_nanos() as i64,
            to: to.map(|to| to.as_nanos() as i64),
            nodes,
            is_cut: fault.condition().link_fault.cut.is_some(),
            links: links.iter().map(|link| [link.from.to_string(), link.to.to_string()]).collect(),
        }
    }

    /// Returns the faults that the nemesis recorded. A name in their values is a node if it looks
    /// like one of ours, if clients have `contacted` it, or if a partition cuts it off.
    pub(super) fn of_history(faults: &Faults, contacted: &BTreeSet<String>) -> Vec<Self> {
        let mut known = contacted.clone();
        known.extend(faults.all().iter().flat_map(|it| it.cut_links()).flatten().map(excerpt));
        known.extend(faults.all().iter().flat_map(|it| &it.nodes).map(|node| excerpt(node)));

        let mut all = Vec::new();
        for recorded in faults.all() {
            let mut fault = Self {
                label: excerpt(recorded.to_string().trim_start_matches("the ")),
                style: "other",
                from: recorded.from_ns,
                to: recorded.to_ns,
                nodes: BTreeSet::new(),
                links: BTreeSet::new(),
                is_cut: !matches!(recorded.kind.as_str(), "slowdown" | "packet loss"),
            };
            fault.collect(recorded.value(), &known);
            if let Some(style) = ["kill", "pause"].into_iter().find(|it| *it == recorded.kind) {
                fault.links.clear();
                fault.style = style;
            } else if !fault.links.is_empty() {
                fault.nodes.clear();
                fault.style = "network";
            }
            all.push(fault);
        }
        all
    }

    /// The nodes that it names, including the ends of its links.
    pub(super) fn all_nodes(&self) -> impl Iterator<Item = &String> {
        self.nodes.iter().chain(self.links.iter().flatten())
    }

    /// Adds the nodes and links of a value. As in Jepsen, a map from a name to a collection of
    /// names has a receiver and the senders that it does not hear.
    fn collect(&mut self, value: &Value, known: &BTreeSet<String>) {
        if let Some(node) = known_node(value, known) {
            self.nodes.insert(node);
        } else if let Value::Map(entries) = value {
            for (key, value) in entries {
                if let Some(receiver) = known_node(key, known) {
                    let senders = value.elements().into_iter().flatten();
                    let senders = senders.filter_map(|sender| known_node(sender, known));
                    self.links.extend(senders.map(|sender| [sender, receiver.clone()]));
                }
                self.collect(key, known);
                self.collect(value, known);
            }
        } else {
            value.elements().into_iter().flatten().for_each(|it| self.collect(it, known));
        }
    }
}

/// Returns the name in a value, if it is like those of our nodes, or among the `known` ones.
fn known_node(value: &Value, known: &BTreeSet<String>) -> Option<String> {
    let name = excerpt(value.name()?);
    (known.contains(&name) || name.parse::<NodeNumber>().is_ok()).then_some(name)
}

/// Returns the faults that fit into a page, in the order of their beginnings.
pub(super) fn select(mut faults: Vec<Fault>, focus: &Focus) -> Vec<Fault> {
    faults.sort_by_key(|fault| fault.from);
    let mut nearest = Nearest::new(MAX_WEIGHT);
    for fault in faults {
        let distance = focus.distance(fault.from, fault.to.unwrap_or(i64::MAX));
        let weight = FAULT_WEIGHT + fault.links.len();
        nearest.push(fault, distance, weight);
    }
    nearest.into_items()
}
