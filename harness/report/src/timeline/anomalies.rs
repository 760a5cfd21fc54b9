//! The places of anomalies: the key of each, and the operations that show it.

use std::collections::{HashMap, HashSet};

use cartwheel_checker::EventType;
use serde::Serialize;

use super::{entries::Entry, excerpt, format_time, key_name};

/// An anomaly as a checker reports it.
#[derive(Debug)]
pub(crate) struct Finding {
    pub(crate) class: &'static str,
    pub(crate) anchor: Anchor,
    pub(crate) proof: Proof,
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
    /// The last operation on this key.
    Key(String),
}

/// The read that shows the anomaly of an item.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Proof {
    /// The first of the reads that have lacked it ever since.
    Missing,
    /// The first of the reads that have returned it ever since, although it was removed.
    Back,
    /// The first read that returned it.
    Returned,
    /// The read whose invocation has this index.
    Read(u64),
    /// The read that lacks it, by the index of either of its events.
    MissedBy(u64),
    /// The checker names none.
    Unknown,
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
    places: Vec<Place>,
    by_anchor: HashMap<&'a Anchor, Vec<usize>>,
    by_read: HashMap<u64, Vec<usize>>,
    /// The anomalies of each key whose write is known, and whose proof depends on all later reads.
    watched: HashMap<String, Vec<usize>>,
}

/// The operation that an anomaly is about, and the read that proves it.
#[derive(Clone, Default)]
struct Place {
    subject: Option<Mark>,
    proof: Option<Mark>,
    /// The position of the last invocation of a read that showed the write.
    last_seen: usize,
}

/// What is remembered of an operation.
#[derive(Clone)]
struct Mark {
    key: String,
    position: usize,
    completed_at: Option<usize>,
    span: [i64; 2],
    is_ok: bool,
    /// `client 3's add 1 × milk (served by n1)`.
    name: String,
}

impl Finding {
    /// Returns a finding about which only its class and its anchor are known.
    pub(crate) fn new(class: &'static str, anchor: Anchor) -> Self {
        Self { class, anchor, proof: Proof::Unknown, remark: String::new(), legal_order: None }
    }
}

impl<'a> Locator<'a> {
    pub(super) fn new(findings: &'a [Finding]) -> Self {
        let mut by_anchor: HashMap<_, Vec<_>> = HashMap::new();
        let mut by_read: HashMap<_, Vec<_>> = HashMap::new();
        for (number, finding) in findings.iter().enumerate() {
            by_anchor.entry(&finding.anchor).or_default().push(number);
            if let Proof::Read(index) | Proof::MissedBy(index) = finding.proof {
                by_read.entry(index).or_default().push(number);
            }
        }
        let places = vec![Place::default(); findings.len()];
        Self { findings, places, by_anchor, by_read, watched: HashMap::new() }
    }

    /// Takes the next operation.
    pub(super) fn observe(&mut self, entry: &Entry) {
        if self.findings.is_empty() {
            return;
        }

        let mut anchors =
            vec![Anchor::Invocation(entry.position), Anchor::Key(entry.content.key.clone())];
        anchors.extend(entry.completion.as_ref().map(|event| Anchor::Completion(event.index)));
        for number in anchors.iter().flat_map(|anchor| self.by_anchor.get(anchor)).flatten() {
            self.places[*number].subject = Some(Mark::of(entry));
        }
        let events = entry.completion.iter().chain([&entry.invocation]);
        for number in events.flat_map(|event| self.by_read.get(&event.index)).flatten() {
            self.places[*number].proof = Some(Mark::of(entry));
        }

        entry.content.added.iter().for_each(|item| self.observe_write(entry, item, false));
        entry.content.removed.iter().for_each(|item| self.observe_write(entry, item, true));
        if let Some(returned) = &entry.content.returned {
            self.observe_read(entry, returned);
        }
    }

    /// Returns the anomalies whose operations were found.
    pub(super) fn into_anomalies(self, has_times: bool) -> Vec<Anomaly> {
        let placed = self.findings.iter().zip(self.places);
        placed.filter_map(|(finding, place)| place.describe(finding, has_times)).collect()
    }

    /// Makes a write the subject of its item's anomalies, unless an acknowledged one already is.
    fn observe_write(&mut self, write: &Entry, item: &str, is_removal: bool) {
        for number in self.by_anchor.get(&Anchor::Item(item.to_owned())).into_iter().flatten() {
            let proof = self.findings[*number].proof;
            let subject = &mut self.places[*number].subject;
            if is_removal != (proof == Proof::Back) || subject.as_ref().is_some_and(|it| it.is_ok) {
                continue;
            }
            if subject.is_none() && matches!(proof, Proof::Missing | Proof::Back) {
                self.watched.entry(write.content.key.clone()).or_default().push(*number);
            }
            *subject = Some(Mark::of(write));
        }
    }

    fn observe_read(&mut self, read: &Entry, returned: &[String]) {
        let returned: HashSet<_> = returned.iter().cloned().map(Anchor::Item).collect();
        for number in returned.iter().flat_map(|item| self.by_anchor.get(item)).flatten() {
            if self.findings[*number].proof == Proof::Returned {
                self.places[*number].proof.get_or_insert_with(|| Mark::of(read));
            }
        }

        for number in self.watched.get(&read.content.key).into_iter().flatten() {
            let Finding { anchor, proof, .. } = &self.findings[*number];
            let place = &mut self.places[*number];
            let written_at = place.subject.as_ref().and_then(|write| write.completed_at);
            // Reads arrive as they complete, but count in the order of invocation, as in a story.
            if written_at.is_none_or(|position| read.position < position.max(place.last_seen)) {
                continue;
            }
            let is_before_proof = place.proof.as_ref().is_none_or(|it| read.position < it.position);
            if returned.contains(anchor) == (*proof == Proof::Back) {
                if is_before_proof {
                    place.proof = Some(Mark::of(read));
                }
            } else if !read.is_final() {
                place.last_seen = read.position;
                if !is_before_proof {
                    place.proof = None;
                }
            }
        }
    }
}

impl Place {
    fn describe(self, finding: &Finding, has_times: bool) -> Option<Anomaly> {
        let at = |mark: &Mark| format!("{} at {}", mark.name, format_time(mark.span[1], has_times));
        let mut clauses = Vec::from_iter(self.subject.as_ref().map(at));
        clauses.extend(self.proof.as_ref().map(at).map(|read| match finding.proof {
            Proof::Missing => format!("missing since {read}"),
            Proof::Back => format!("back since {read}"),
            Proof::Returned => format!("returned by {read}"),
            Proof::MissedBy(_) => format!("missed by {read}"),
            Proof::Read(_) | Proof::Unknown => format!("shown by {read}"),
        }));
        if !finding.remark.is_empty() {
            clauses.push(excerpt(&finding.remark));
        }

        let marks: Vec<_> = self.subject.into_iter().chain(self.proof).collect();
        let key_name = key_name(&marks.last()?.key);
        let class = finding.class;
        Some(Anomaly {
            class,
            title: if key_name.is_empty() {
                class.into()
            } else {
                format!("{class} in {key_name}")
            },
            anchor: finding.anchor.clone(),
            is_of_item: matches!(finding.anchor, Anchor::Item(_)),
            key: marks.last()?.key.clone(),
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
    fn of(entry: &Entry) -> Self {
        let mut name = format!("client {}'s {}", entry.client, excerpt(&entry.content.label));
        if let Some(node) = entry.served_by() {
            name += &format!(" (served by {node})");
        } else if let Some(node) = entry.node() {
            name += &format!(" (sent to {node})");
        }
        Self {
            key: entry.content.key.clone(),
            position: entry.position,
            completed_at: entry.completed_at,
            span: entry.span(),
            is_ok: entry.outcome() == EventType::Ok,
            name,
        }
    }
}
