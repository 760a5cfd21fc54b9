//! The roster: a row for every node that this one knows of, and how two rosters become one (paper
//! §4.8.1).
//!
//! Every field of a row is merged by a rule that does not depend on the order of arrival, so gossip
//! may be lost, late or repeated: of numbers the greater one wins, of statuses the higher rank, and
//! of labels that of the newest run, where ties go by the value.

use alloc::{collections::BTreeMap, sync::Arc, vec::Vec};
use core::fmt;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use crate::{
    id::NodeId,
    layout::view::ViewId,
    membership::runs::Run,
    rules::{Mutant, Rules},
    serde_fields::fixed,
};

/// A node's place in the cluster. Ranks only rise: *removed* is the end, and its id never returns.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Status {
    /// Known, and no member yet.
    Joining,
    /// A member.
    Up,
    /// A member of the older layout only, or a former one that drains.
    Leaving,
    /// No member any more, and drained or given up.
    Removed,
}

/// Everything that is known of one node.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Row {
    /// The node.
    pub node: NodeId,
    /// Advances with each gossip period of the node. It is not persisted: a node that hears of a
    /// heartbeat of its own beyond what it has sent goes on from there.
    pub heartbeat: u64,
    /// The node's newest run, as far as it is known.
    pub run: Run,
    /// The node's name and address in that run.
    pub label: Label,
    /// The node's place in the cluster.
    pub status: Status,
    /// The least view of its shards.
    pub view: Option<ViewId>,
    /// The newest joint view in which it had caught up with all that it must.
    pub caught_up: Option<ViewId>,
}

/// A node's name and address. They do not change while it runs.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Label {
    /// The node's name for people.
    pub name: Arc<str>,
    /// The address under which it can be reached; empty if unknown.
    pub address: Arc<str>,
}

/// The numbers of a row that advance all the time.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Beat {
    /// The node.
    pub node: NodeId,
    /// Its heartbeat.
    pub heartbeat: u64,
    /// The number of its run.
    pub start: u64,
    /// The durable commits of its store in that run.
    pub commits: u64,
}

/// A row in digest: enough to see which of two nodes knows more.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct RowDigest {
    /// The node.
    pub node: NodeId,
    /// Its heartbeat.
    pub heartbeat: u64,
    /// A hash of the other fields.
    #[serde(with = "fixed")]
    pub rest: u64,
}

/// The rows that a node holds, by node.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct Roster(BTreeMap<NodeId, Row>);

/// The fields that merging a row has changed.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct News {
    pub(crate) heartbeat: bool,
    pub(crate) label: bool,
}

impl Row {
    /// The row of a node of which nothing but name and address is known.
    pub fn new(node: NodeId, name: Arc<str>, address: Arc<str>) -> Self {
        Self {
            node,
            heartbeat: 0,
            run: Run::UNKNOWN,
            label: Label { name, address },
            status: Status::Joining,
            view: None,
            caught_up: None,
        }
    }

    /// The row in digest.
    pub fn digest(&self) -> RowDigest {
        let mut hasher = Xxh3::new();
        let Label { name, address } = &self.label;
        for number in [self.run.start, self.run.incarnation.0] {
            hasher.update(&number.to_le_bytes());
        }
        for text in [name, address] {
            hasher.update(&(text.len() as u64).to_le_bytes());
            hasher.update(text.as_bytes());
        }
        hasher.update(&[self.status as u8]);
        for view in [self.view, self.caught_up] {
            let ViewId { layout, decree, raise } = view.unwrap_or(ViewId::of_layout(0));
            for number in [layout, decree, raise.number, raise.by.0] {
                hasher.update(&number.to_le_bytes());
            }
        }
        RowDigest { node: self.node, heartbeat: self.heartbeat, rest: hasher.digest() }
    }

    /// Takes over every field of the other row that is newer.
    fn merge(&mut self, other: &Self, rules: Rules) -> News {
        if rules.mutant(Mutant::GossipOverwritesNewer) {
            #[cfg(feature = "mutants")]
            return self.overwrite(other);
        }
        let before = self.clone();
        self.heartbeat = self.heartbeat.max(other.heartbeat);
        self.status = self.status.max(other.status);
        self.view = self.view.max(other.view);
        self.caught_up = self.caught_up.max(other.caught_up);
        if (other.run.start, other.run.incarnation, &other.label)
            > (self.run.start, self.run.incarnation, &self.label)
        {
            self.label = other.label.clone();
        }
        self.run = self.run.max(other.run);
        News { heartbeat: self.heartbeat > before.heartbeat, label: self.label != before.label }
    }
}

impl Roster {
    pub(crate) fn row(&self, node: NodeId) -> Option<&Row> {
        self.0.get(&node)
    }

    pub(crate) fn row_mut(&mut self, node: NodeId) -> Option<&mut Row> {
        self.0.get_mut(&node)
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = &Row> {
        self.0.values()
    }

    /// Adds the row of a node that is not known yet; a row that is there stays.
    pub(crate) fn add(&mut self, row: Row) {
        self.0.entry(row.node).or_insert(row);
    }

    pub(crate) fn merge(&mut self, row: &Row, rules: Rules) -> News {
        match self.0.get_mut(&row.node) {
            Some(known) => known.merge(row, rules),
            None => {
                self.0.insert(row.node, row.clone());
                News { heartbeat: true, label: true }
            }
        }
    }

    /// A digest of each row, ascending by node.
    pub(crate) fn digests(&self) -> Arc<[RowDigest]> {
        self.0.values().map(Row::digest).collect()
    }

    /// The news for a node with these digests: heartbeats where nothing else is new, else whole
    /// rows.
    pub(crate) fn lacked_by(&self, digests: &[RowDigest]) -> (Vec<Beat>, Vec<Row>) {
        let mut beats = Vec::new();
        let mut rows = Vec::new();
        for row in self.0.values() {
            let mine = row.digest();
            let theirs = digests.binary_search_by_key(&row.node, |digest| digest.node);
            match theirs.ok().map(|at| digests[at]) {
                Some(theirs) if theirs.rest == mine.rest => {
                    if theirs.heartbeat < mine.heartbeat {
                        let Row { node, heartbeat, run: Run { start, commits, .. }, .. } = *row;
                        beats.push(Beat { node, heartbeat, start, commits });
                    }
                }
                Some(_) | None => rows.push(row.clone()),
            }
        }
        (beats, rows)
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Joining => "joining",
            Self::Up => "up",
            Self::Leaving => "leaving",
            Self::Removed => "removed",
        })
    }
}

impl fmt::Display for Row {
    /// `n4 up v3.1 caught up in v3.1`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.node, self.status)?;
        self.view.iter().try_for_each(|view| write!(f, " {view}"))?;
        self.caught_up.iter().try_for_each(|view| write!(f, " caught up in {view}"))
    }
}
