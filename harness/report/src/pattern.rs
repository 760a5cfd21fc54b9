//! Patterns: what the operations behind a class of anomalies have in common.
//!
//! A circumstance is reported only if it is evidence: most anomalous operations share it, clearly
//! fewer of the others do, and chance does not explain the difference.

use std::collections::{BTreeMap, BTreeSet};

use cartwheel_campaign::words::{seconds, thousands};

use super::history::{
    Operation,
    faults::{Fault, Faults},
};

const SECOND_NS: i64 = 1_000_000_000;
/// The number of other operations that is enough to estimate their shares.
const MAX_OTHERS: u64 = 50_000;
/// The minimum difference between the shares of the anomalous and of the other operations.
const MIN_GAP: f64 = 0.2;
/// The maximum probability that chance alone produces a pattern.
const MAX_CHANCE: f64 = 0.001;

/// The anomalous operations, and a sample of the others of their kind, by add_id or index.
pub(crate) struct Survey {
    anomalous: BTreeMap<String, Option<Sample>>,
    others: BTreeMap<String, Sample>,
    /// One in this many of the other operations is kept.
    stride: u64,
    seen: u64,
}

/// The circumstances of one operation.
struct Sample {
    cart: String,
    time_ns: i64,
    node: Option<String>,
    served_by: Option<String>,
    is_concurrent: bool,
}

/// A circumstance that operations may share.
#[derive(Clone, Copy)]
enum Circumstance<'a> {
    /// A fault of this kind that affects the operation's node is active.
    ViaAffected(&'a str),
    /// A fault of this kind begins within a second.
    ShortlyBefore(&'a str),
    /// A fault of this kind is active.
    During(&'a str),
    DuringAny,
    /// This fault has not begun yet.
    Before(&'a Fault),
    Via(&'a str),
    Concurrent,
}

/// The strongest evidence of a survey.
#[derive(Debug, Default)]
pub(crate) struct Pattern {
    /// `None` if no circumstance is evidence.
    pub(crate) text: Option<String>,
    /// The keys of the anomalies that share the circumstance.
    pub(crate) typical: BTreeSet<String>,
}

impl Survey {
    /// Begins a survey of about `total` operations, of which those with these keys are anomalous.
    pub(crate) fn new(keys: impl Iterator<Item = String>, total: u64) -> Self {
        let anomalous = keys.map(|key| (key, None)).collect();
        Self { anomalous, others: BTreeMap::new(), stride: total / MAX_OTHERS + 1, seen: 0 }
    }

    /// Records an operation at this time. It replaces an earlier one with the same key.
    pub(crate) fn record(&mut self, key: &str, operation: &Operation, time_ns: i64) {
        let sample = Sample {
            cart: operation.cart().to_owned(),
            time_ns,
            node: operation.node.clone(),
            served_by: operation.served_by.clone(),
            // A write that times out overlaps others only because it takes so long.
            is_concurrent: operation.is_concurrent && operation.is_ok(),
        };
        self.seen += 1;
        if let Some(anomalous) = self.anomalous.get_mut(key) {
            *anomalous = Some(sample);
        } else if self.seen.is_multiple_of(self.stride) {
            self.others.insert(key.to_owned(), sample);
        }
    }

    /// Forgets an operation that could not have become anomalous.
    pub(crate) fn forget(&mut self, key: &str) {
        self.others.remove(key);
    }

    /// Finds the circumstance that sets the anomalies apart most clearly. Its sentence calls them
    /// `subject` (`lost additions were acknowledged`), and the rest `others`.
    pub(crate) fn pattern(mut self, faults: &Faults, subject: &str, others: &str) -> Pattern {
        let role = self.choose_nodes();
        let anomalous: Vec<_> =
            self.anomalous.iter().filter_map(|(key, it)| Some((key, it.as_ref()?))).collect();
        let samples = || anomalous.iter().map(|(_, sample)| *sample);
        // One accident often causes several anomalies in a cart, which are not independent.
        let accidents: BTreeSet<_> =
            samples().map(|it| (&it.cart, it.time_ns / SECOND_NS)).collect();
        let mut pattern = Pattern::default();
        let mut best = 0.0;
        for circumstance in Circumstance::candidates(faults, samples()) {
            let shared = anomalous.iter().filter(|(_, it)| circumstance.holds(it, faults));
            let typical: BTreeSet<_> = shared.map(|(key, _)| (*key).clone()).collect();
            let rest = self.others.values().filter(|it| circumstance.holds(it, faults)).count();
            let share = typical.len() as f64 / anomalous.len().max(1) as f64;
            // Laplace's rule keeps a small sample from proving anything.
            let usual = (rest + 1) as f64 / (self.others.len() + 2) as f64;
            // The Chernoff bound on the probability of such a share is e^-strength.
            let strength = accidents.len() as f64 * divergence(share, usual);
            if share < 0.5 || share < usual + MIN_GAP || (-strength).exp() > MAX_CHANCE {
                continue;
            }
            if strength <= best {
                continue;
            }
            best = strength;
            let total = thousands(anomalous.len() as u64);
            let count = match typical.len() {
                count if count == anomalous.len() => format!("all {total}"),
                count => format!("{} of {total}", thousands(count as u64)),
            };
            let rest = match rest {
                0 if self.stride == 1 => "none".to_owned(),
                0 => "none in a sample".to_owned(),
                rest => format!("{}%", (100 * rest).div_ceil(self.others.len())),
            };
            let how = circumstance.describe(faults, role);
            pattern.text = Some(format!("{count} {subject} {how}, against {rest} of {others}."));
            pattern.typical = typical;
        }
        pattern
    }

    /// Compares operations by the nodes that served them if the history names any, and otherwise
    /// by the clients' first choices. Returns the words for that role.
    fn choose_nodes(&mut self) -> &'static str {
        let mut samples: Vec<_> =
            self.anomalous.values_mut().flatten().chain(self.others.values_mut()).collect();
        if samples.iter().all(|sample| sample.served_by.is_none()) {
            return "first choice";
        }
        samples.iter_mut().for_each(|sample| sample.node = sample.served_by.take());
        "serving node"
    }
}

impl<'a> Circumstance<'a> {
    /// Lists the circumstances worth testing. Of two that are equally strong, the earlier wins.
    fn candidates(
        faults: &'a Faults,
        samples: impl Iterator<Item = &'a Sample> + Clone,
    ) -> Vec<Self> {
        let kinds = faults.counts().into_keys();
        let of_kind =
            |kind| [Self::ViaAffected(kind), Self::ShortlyBefore(kind), Self::During(kind)];
        let mut all: Vec<_> = kinds.flat_map(of_kind).collect();
        all.extend([Self::DuringAny, Self::Concurrent]);
        let nodes: BTreeSet<_> = samples.clone().filter_map(|it| it.node.as_deref()).collect();
        all.extend(nodes.into_iter().map(Self::Via));
        // A store that forgets everything loses all that precedes its last such fault.
        let last_ns = samples.map(|it| it.time_ns).max().unwrap_or(i64::MAX);
        let is_last = |fault: &&Fault| fault.to_ns.unwrap_or(fault.from_ns) >= last_ns;
        all.extend(faults.all().iter().find(is_last).map(Self::Before));
        all
    }

    fn holds(self, sample: &Sample, faults: &Faults) -> bool {
        let Sample { time_ns, node, .. } = sample;
        let mut active = faults.between(*time_ns, *time_ns);
        match self {
            Self::ViaAffected(kind) => active.any(|fault| {
                fault.kind == kind && node.as_ref().is_some_and(|node| fault.nodes.contains(node))
            }),
            Self::ShortlyBefore(kind) => faults
                .between(*time_ns, time_ns + SECOND_NS)
                .any(|fault| fault.kind == kind && fault.from_ns >= *time_ns),
            Self::During(kind) => active.any(|fault| fault.kind == kind),
            Self::DuringAny => active.next().is_some(),
            Self::Before(fault) => *time_ns < fault.from_ns,
            Self::Via(name) => node.as_deref() == Some(name),
            Self::Concurrent => sample.is_concurrent,
        }
    }

    /// Returns the words for the circumstance. `role` is that of a node.
    fn describe(self, faults: &Faults, role: &str) -> String {
        let of_kind = |kind: &'a str| faults.all().iter().filter(move |it| it.kind == kind);
        let name = |kind: &'a str| match of_kind(kind).collect::<Vec<_>>()[..] {
            [only] => only.to_string(),
            _ if kind.starts_with(['a', 'e', 'i', 'o', 'u']) => format!("an {kind}"),
            _ => format!("a {kind}"),
        };
        match self {
            Self::ViaAffected(kind) => {
                let nodes: BTreeSet<_> = of_kind(kind).flat_map(|fault| &fault.nodes).collect();
                let only = nodes.first().filter(|_| nodes.len() == 1);
                let node = only.map_or("an affected node", |node| node.as_str());
                format!("with {node} as the {role} during {}", name(kind))
            }
            Self::ShortlyBefore(kind) => format!("less than 1 s before {}", name(kind)),
            Self::During(kind) => format!("during {}", name(kind)),
            Self::DuringAny => "during a fault".to_owned(),
            Self::Before(fault) => format!("before {fault} at {}", seconds(fault.from_ns)),
            Self::Via(node) => format!("with {node} as the {role}"),
            Self::Concurrent => "concurrently with another write to the cart".to_owned(),
        }
    }
}

/// The Kullback-Leibler divergence of two shares, in nats.
fn divergence(share: f64, usual: f64) -> f64 {
    let term = |p: f64, q: f64| if p > 0.0 { p * (p / q).ln() } else { 0.0 };
    term(share, usual) + term(1.0 - share, 1.0 - usual)
}
