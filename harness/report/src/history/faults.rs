//! The faults of a history, from the events of its nemesis. Explanations use these instead of a
//! campaign's schedule, so that `cartwheel check` gives the same ones. The checker pairs the
//! events, and this module describes the faults.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, iter,
    sync::OnceLock,
};

use cartwheel_campaign::{
    fault::NodeNumber,
    words::{counted, listed},
};
use cartwheel_checker::{
    Event, Value,
    cart::DESTROY_DISKS,
    writable::pairing::{Pairing, is_fault_event},
};

/// The maximum number of nodes by which a side of a partition is named.
const MAX_LISTED: usize = 6;

/// The maximum length of a value that is analyzed. Each is copied several times, and kept.
const MAX_VALUE_BYTES: usize = 1 << 20;

/// The nouns for the events whose names do not make one.
const NOUNS: [(&str, &str); 12] = [
    ("power-off", "power loss"),
    ("start-loss", "packet loss"),
    ("slow-links", "slowdown"),
    ("fill-disk", "full disk"),
    ("skew-clocks", "clock skew"),
    ("copy-store", "rollback"),
    ("corrupt", "corruption"),
    ("remove", "removal"),
    ("replace", "replacement"),
    ("zone-destroy", "zone loss"),
    (DESTROY_DISKS, "disk loss"),
    ("start", "fault"),
];

/// The faults in the order of their beginnings.
#[derive(Debug, Default)]
pub(crate) struct Faults {
    all: Vec<Fault>,
    pairing: Pairing,
    /// Level `k` has the latest end of each block of 2^k faults. It is built at the first query.
    ends_ns: OnceLock<Vec<Vec<i64>>>,
    /// The previous event, unless it was a repetition.
    previous: Option<(String, Value)>,
}

/// One fault. It displays as `the kill of n2`.
#[derive(Debug)]
pub(crate) struct Fault {
    /// A noun: `kill`, `power loss`.
    pub(crate) kind: String,
    /// The nodes that it affects most, such as the minority side of a partition. A partition
    /// without a minority side has none.
    pub(crate) nodes: Vec<String>,
    /// Negative if the history has no times.
    pub(crate) from_ns: i64,
    /// `None` if it never ended.
    pub(crate) to_ns: Option<i64>,
    /// The event that began it.
    begin: (String, Value),
}

impl Faults {
    /// Takes the next event of the nemesis. As in Jepsen, each may be recorded twice: before and
    /// after it takes effect. A fault begins at the second record, because a node may acknowledge
    /// writes until then.
    pub(crate) fn observe(&mut self, mut event: Event) {
        if let Some(beginning) = event.value.cut_to(MAX_VALUE_BYTES) {
            event.value = format!("{beginning} …").into();
        }
        let Event { f, value, time, .. } = &event;
        if !is_fault_event(f) {
            return;
        }
        self.ends_ns.take();
        // Jepsen's first record names no nodes yet.
        let is_repeated = self.previous.take().is_some_and(|(previous, first)| {
            previous == *f && (first == *value || matches!(first, Value::Nil | Value::Keyword(_)))
        });
        self.previous = (!is_repeated).then(|| (f.clone(), value.clone()));
        if !self.pairing.is_end(f) {
            self.all.pop_if(|_| is_repeated);
            self.pairing.begin(self.all.len(), &event);
            self.all.push(Fault::new(event.f, event.value, event.time));
        } else if !is_repeated {
            for number in self.pairing.end(&event) {
                self.all[number].to_ns = Some(*time);
            }
        }
    }

    pub(crate) fn all(&self) -> &[Fault] {
        &self.all
    }

    /// The faults that were active at any time in this span.
    pub(crate) fn between(&self, from_ns: i64, to_ns: i64) -> impl Iterator<Item = &Fault> {
        let first = self.next_unended(0, from_ns);
        let unended = iter::successors(first, move |at| self.next_unended(at + 1, from_ns));
        unended.map(|at| &self.all[at]).take_while(move |it| (0..=to_ns).contains(&it.from_ns))
    }

    /// Returns the first fault from position `at` on that had not ended before `time_ns`. It skips
    /// whole blocks, so that one long fault does not make every query scan all later ones.
    fn next_unended(&self, mut at: usize, time_ns: i64) -> Option<usize> {
        let levels = self.ends_ns.get_or_init(|| {
            let ends = self.all.iter().map(|fault| fault.to_ns.unwrap_or(i64::MAX)).collect();
            let halve = |level: &Vec<i64>| {
                let pairs = level.chunks(2).map(|pair| pair[0].max(pair[pair.len() - 1]));
                (level.len() > 1).then(|| pairs.collect())
            };
            iter::successors(Some(ends), halve).collect()
        });
        while at < self.all.len() {
            let is_over = |k: &usize| at.is_multiple_of(1 << k) && levels[*k][at >> k] < time_ns;
            let Some(k) = (0..levels.len()).take_while(is_over).last() else { return Some(at) };
            at += 1 << k;
        }
        None
    }

    /// The number of faults of each kind.
    pub(crate) fn counts(&self) -> BTreeMap<&str, u64> {
        let mut counts = BTreeMap::new();
        self.all.iter().for_each(|fault| *counts.entry(fault.kind.as_str()).or_default() += 1);
        counts
    }
}

impl Fault {
    fn new(f: String, value: Value, from_ns: i64) -> Self {
        let how = first_name(&value);
        let noun = NOUNS.iter().find(|(event, _)| *event == f).map(|(_, noun)| *noun);
        let command = how.filter(|_| f == "start-command");
        // Jepsen's partitioner may begin with a plain `start`.
        let partition = (f == "start" && how == Some("isolated")).then_some("partition");
        let kind = partition.or(noun).or(command).unwrap_or(f.trim_start_matches("start-"));
        let kind = kind.to_owned();

        let mut fault = Self { kind, nodes: Vec::new(), from_ns, to_ns: None, begin: (f, value) };
        if matches!(fault.kind.as_str(), "kill" | "pause") {
            fault.nodes = targets(fault.value());
        } else if fault.kind != "partition" {
            let mut mentions = BTreeMap::new();
            count_nodes(fault.value(), &mut mentions);
            let max = mentions.values().max();
            let nodes = mentions.iter().filter(|(_, count)| Some(*count) == max);
            fault.nodes = nodes.map(|(node, _)| node.to_string()).collect();
        } else if let Some([smaller, larger]) = fault.sides()
            && smaller.len() < larger.len()
        {
            fault.nodes = smaller.into_iter().map(str::to_owned).collect();
        }
        fault
    }

    /// The sender and the receiver of each link that a partition cuts. As in Jepsen, its value is a
    /// name and a map from each node to those that it does not hear.
    pub(crate) fn cut_links(&self) -> BTreeSet<[&str; 2]> {
        let mut links = BTreeSet::new();
        if self.kind == "partition"
            && let Some([_, Value::Map(unheard)]) = self.value().elements().as_deref()
        {
            for (receiver, senders) in unheard {
                let senders = senders.elements().into_iter().flatten();
                links.extend(senders.filter_map(|it| Some([it.name()?, receiver.name()?])));
            }
        }
        links
    }

    /// The two sides of a partition, the smaller first, if it cuts exactly the links between them.
    fn sides(&self) -> Option<[Vec<&str>; 2]> {
        let links = self.cut_links();
        let mut sides = links.first()?.map(|end| {
            let mut side: Vec<_> = links.iter().filter(|it| it[0] == end).map(|it| it[1]).collect();
            side.sort_by_key(|node| (node.len(), *node));
            side
        });
        sides.reverse();
        sides.sort_by_key(Vec::len);

        let [one, other] = &sides;
        let are_apart = |a, b| links.contains(&[a, b]) && links.contains(&[b, a]);
        let is_split = links.len() == 2 * one.len() * other.len()
            && one.iter().all(|a| other.iter().all(|b| are_apart(*a, *b)));
        (is_split && self.shape().is_none()).then_some(sides)
    }

    /// The shape of a partition, if it is one that has no two sides.
    fn shape(&self) -> Option<&str> {
        first_name(self.value()).filter(|name| matches!(*name, "ring" | "bridge" | "one-way"))
    }

    /// The value of the event that began it.
    pub(crate) fn value(&self) -> &Value {
        &self.begin.1
    }

    /// Whether the fault destroys a disk, or removes its node without draining it.
    pub(crate) fn is_disk_loss(&self) -> bool {
        let f = self.begin.0.as_str();
        matches!(f, "wipe" | DESTROY_DISKS | "zone-destroy" | "remove" | "replace" | "corrupt")
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.kind.as_str(), listed(&self.nodes, "and")) {
            ("partition", _) => match self.sides() {
                Some([one, other]) => write!(f, "the partition {} | {}", side(&one), side(&other)),
                None => write!(f, "the {} partition", self.shape().unwrap_or("network")),
            },
            (kind, nodes) if nodes.is_empty() => write!(f, "the {kind}"),
            (kind @ ("kill" | "pause" | "wipe" | "rollback" | "removal"), nodes) => {
                write!(f, "the {kind} of {nodes}")
            }
            (kind, nodes) => write!(f, "the {kind} on {nodes}"),
        }
    }
}

/// Names a side of a partition: `n1 n2`, or `7 nodes`.
fn side(nodes: &[&str]) -> String {
    if nodes.len() > MAX_LISTED { counted(nodes.len() as u64, "node") } else { nodes.join(" ") }
}

/// The name with which a value begins: the shape of a partition, or the name of a command.
fn first_name(value: &Value) -> Option<&str> {
    value.elements()?.first()?.name()
}

/// Returns the nodes of a kill or a pause: one, a list, or as in Jepsen the keys of a map. A name
/// without a digit may be no node's, such as `all`.
fn targets(value: &Value) -> Vec<String> {
    let keys = if let Value::Map(results) = value { Some(results.keys().collect()) } else { None };
    let values = keys.or_else(|| value.elements()).unwrap_or_else(|| vec![value]);
    let is_node = |name: &&str| name.contains(char::is_numeric) && !name.contains(' ');
    let mut nodes = Vec::from_iter(values.into_iter().filter_map(Value::name).filter(is_node));
    nodes.sort_by_key(|node| (node.len(), *node));
    nodes.into_iter().map(str::to_owned).collect()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_finds_the_same_faults_as_a_scan() {
        let fault = |number: i64| Fault {
            to_ns: (number != 3).then_some(10 * number + number % 7 * 9),
            ..Fault::new("kill".to_owned(), Value::Nil, 10 * number)
        };
        let faults = Faults { all: (0..37).map(fault).collect(), ..Faults::default() };
        for from_ns in 0..450 {
            let to_ns = from_ns + 15;
            let is_active =
                |it: &&Fault| it.from_ns <= to_ns && it.to_ns.is_none_or(|end| from_ns <= end);
            let scanned = faults.all.iter().filter(is_active).map(|it| it.from_ns);
            assert!(faults.between(from_ns, to_ns).map(|it| it.from_ns).eq(scanned), "{from_ns}");
        }
    }
}
