//! The places of anomalies: the key of each, and the operations that show it.

use std::collections::{BTreeSet, HashMap, HashSet};

use cartwheel_checker::EventType;
use serde::Serialize;

use super::{entries::Entry, excerpt, format_time, key_name};

/// An anomaly as a checker reports it.
#[derive(Debug)]
pub(crate) struct Finding {
    pub(crate) class: &'static str,
    pub(crate) anchor: Anchor,
    /// The operations that prove it, each by the index of one of its events. The writes of its item
    /// are shown too.
    pub(crate) witnesses: Vec<u64>,
    /// What else is known about it, if anything.
    pub(crate) remark: String,
    /// For a register, the positions of the operations in a legal order.
    pub(crate) legal_order: Option<Vec<usize>>,
}

/// What an anomaly is about.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) enum Anchor {
    /// The addition with this add_id, or the element of a set with this JSON.
    Item(String),
    /// The operation whose invocation has this position.
    Invocation(usize),
    /// The operation whose completion has this index.
    Completion(u64),
    /// A key as a whole.
    Key(String),
}

/// An anomaly at its place.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Anomaly {
    #[serde(skip)]
    pub(crate) class: &'static str,
    #[serde(skip)]
    pub(crate) anchor: Anchor,
    #[serde(skip)]
    pub(super) key: String,
    #[serde(rename = "key")]
    pub(super) key_name: String,
    /// Its class and its key, if it has one: `lost in cart-1`.
    pub(crate) title: String,
    pub(crate) text: String,
    /// Whether it is about an item, which reads return or lack.
    is_of_item: bool,
    /// The period of `operations`.
    pub(super) from: i64,
    pub(super) to: i64,
    /// The positions of the operations that show it.
    pub(super) operations: Vec<usize>,
    pub(super) legal_order: Option<Vec<usize>>,
}

/// Finds the places of anomalies in one pass over the operations. It numbers them as `findings`.
pub(super) struct Locator<'a> {
    findings: &'a [Finding],
    /// The operations of each finding.
    marks: Vec<Vec<Mark>>,
    by_anchor: HashMap<&'a Anchor, Vec<usize>>,
    by_witness: HashMap<u64, Vec<usize>>,
}

/// What is remembered of an operation.
struct Mark {
    key: String,
    position: usize,
    span: [i64; 2],
    is_witness: bool,
    is_removal: bool,
    /// `client 3's add 1 × milk (served by n1)`, `missed by client 4's read of 2 items`.
    name: String,
}

impl Finding {
    /// Returns a finding about which only its class and its anchor are known.
    pub(crate) fn new(class: &'static str, anchor: Anchor) -> Self {
        Self { class, anchor, witnesses: Vec::new(), remark: String::new(), legal_order: None }
    }
}

impl<'a> Locator<'a> {
    pub(super) fn new(findings: &'a [Finding]) -> Self {
        let mut by_anchor: HashMap<_, Vec<_>> = HashMap::new();
        let mut by_witness: HashMap<_, Vec<_>> = HashMap::new();
        for (number, finding) in findings.iter().enumerate() {
            by_anchor.entry(&finding.anchor).or_default().push(number);
            for index in &finding.witnesses {
                by_witness.entry(*index).or_default().push(number);
            }
        }
        let marks = findings.iter().map(|_| Vec::new()).collect();
        Self { findings, marks, by_anchor, by_witness }
    }

    /// Takes the next operation.
    pub(super) fn observe(&mut self, entry: &Entry) {
        if self.findings.is_empty() {
            return;
        }

        let events = entry.completion.iter().chain([&entry.invocation]);
        let witnessed: BTreeSet<_> =
            events.flat_map(|event| self.by_witness.get(&event.index)).flatten().collect();
        let items = entry.content.added.iter().chain(&entry.content.removed);
        let anchors = items.cloned().map(Anchor::Item).chain([Anchor::Invocation(entry.position)]);
        let mut numbers = witnessed.clone();
        numbers.extend(anchors.flat_map(|anchor| self.by_anchor.get(&anchor)).flatten());
        if numbers.is_empty() {
            return;
        }

        let returned = entry.content.returned.as_ref().map(HashSet::<&String>::from_iter);
        for number in numbers {
            let mut mark = Mark::of(entry, witnessed.contains(number));
            if let Anchor::Item(item) = &self.findings[*number].anchor {
                mark.is_removal = entry.content.removed.contains(item);
                if let Some(items) = &returned {
                    let verb = if items.contains(item) { "returned by " } else { "missed by " };
                    mark.name.insert_str(0, verb);
                }
            }
            self.marks[*number].push(mark);
        }
    }

    /// Returns the anomalies whose operations were found.
    pub(super) fn into_anomalies(self, has_times: bool) -> Vec<Anomaly> {
        let placed = self.findings.iter().zip(self.marks);
        placed.filter_map(|(finding, marks)| Anomaly::new(finding, marks, has_times)).collect()
    }
}

impl Anomaly {
    fn new(finding: &Finding, mut marks: Vec<Mark>, has_times: bool) -> Option<Self> {
        // Another cart may have an addition with the same id.
        let key = marks.iter().max_by_key(|mark| mark.is_witness)?.key.clone();
        // A later removal has no bearing on the anomaly.
        let end = marks.iter().filter(|mark| mark.is_witness).map(|mark| mark.span[1]).max();
        marks.retain(|mark| mark.key == key && !(mark.is_removal && Some(mark.span[0]) > end));
        marks.sort_by_key(|mark| mark.position);

        let at = |mark: &Mark| format!("{} at {}", mark.name, format_time(mark.span[1], has_times));
        let mut clauses: Vec<_> = marks.iter().map(at).collect();
        if !finding.remark.is_empty() {
            clauses.push(excerpt(&finding.remark));
        }

        let key_name = key_name(&key);
        let class = finding.class;
        Some(Self {
            class,
            title: if key_name.is_empty() {
                class.into()
            } else {
                format!("{class} in {key_name}")
            },
            anchor: finding.anchor.clone(),
            is_of_item: matches!(finding.anchor, Anchor::Item(_)),
            key,
            key_name,
            text: clauses.join("; "),
            from: marks.iter().map(|mark| mark.span[0]).min()?,
            to: marks.iter().map(|mark| mark.span[1]).max()?,
            operations: marks.iter().map(|mark| mark.position).collect(),
            legal_order: finding.legal_order.clone(),
        })
    }
}

impl Mark {
    fn of(entry: &Entry, is_witness: bool) -> Self {
        let mut name = format!("client {}'s {}", entry.client, excerpt(&entry.content.label));
        if let Some(node) = entry.served_by() {
            name += &format!(" (served by {node})");
        } else if let Some(node) = entry.node() {
            name += &format!(" (sent to {node})");
        }
        match entry.outcome() {
            EventType::Ok => {}
            EventType::Fail => name += " (failed)",
            EventType::Info | EventType::Invoke => name += " (outcome unknown)",
        }
        let key = entry.content.key.clone();
        Self {
            key,
            position: entry.position,
            span: entry.span(),
            is_witness,
            is_removal: false,
            name,
        }
    }
}
