//! The roster: the gossiped state of every known node, one row each (paper §4.8.1).
//!
//! Merging rows is commutative and idempotent, so gossip may be lost, delayed or duplicated.
//! Counters and statuses merge to their maximum. The label comes from the newest incarnation, with
//! ties broken by value.

use alloc::{collections::BTreeMap, sync::Arc, vec::Vec};
use core::fmt;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use crate::{id::NodeId, membership::runs::Run, ring::view::ViewId, serde_fields::fixed};

/// A node's membership status. It only advances, and the id of a removed node is never reused.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Status {
    /// Known through gossip, but not yet a member.
    Joining,
    /// A member.
    Up,
    /// A member of the old layout only, or a former member that is draining.
    Leaving,
    /// A former member that has drained or has been forgotten.
    Removed,
}

/// The gossiped state of one node.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Row {
    /// The node.
    pub node: NodeId,
    /// Incremented by the node in every gossip period. It is not persisted: a restarted node
    /// resumes from the highest value that its peers report.
    pub heartbeat: u64,
    /// The node's newest known incarnation.
    pub run: Run,
    /// The node's name and address in that incarnation.
    pub label: Label,
    /// The node's membership status.
    pub status: Status,
    /// The oldest view in use by any of the node's shards.
    pub view: Option<ViewId>,
    /// The newest joint view in which all of the node's shards have caught up.
    pub caught_up: Option<ViewId>,
}

/// A node's name and address, which are fixed for an incarnation.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Label {
    /// The node's human-readable name.
    pub name: Arc<str>,
    /// The node's advertised address; empty if unknown.
    pub address: Arc<str>,
}

/// A heartbeat update: the frequently changing counters of a [`Row`].
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Beat {
    /// The node.
    pub node: NodeId,
    /// The node's heartbeat counter.
    pub heartbeat: u64,
    /// The start counter of the node's incarnation.
    pub start: u64,
    /// The store's durable commit count in that incarnation.
    pub commits: u64,
}

/// A summary of a [`Row`], from which a peer decides whether to send an update.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct RowDigest {
    /// The node.
    pub node: NodeId,
    /// The node's heartbeat counter.
    pub heartbeat: u64,
    /// A hash of the row's other fields, except the commit count.
    #[serde(with = "fixed")]
    pub rest: u64,
}

/// The rows of all known nodes, by node id.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct Roster(BTreeMap<NodeId, Row>);

/// The fields of a row that a merge changed.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct RowChanges {
    pub(crate) heartbeat: bool,
    pub(crate) label: bool,
}

impl Row {
    /// Creates the initial row for a node from its name and address.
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

    /// Computes the row's digest.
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
            let ViewId { layout, decree, bump } = view.unwrap_or(ViewId::of_layout(0));
            for number in [layout, decree, bump.number, bump.by.0] {
                hasher.update(&number.to_le_bytes());
            }
        }
        RowDigest { node: self.node, heartbeat: self.heartbeat, rest: hasher.digest() }
    }

    /// Merges `other` into this row, keeping the newer value of each field.
    fn merge(&mut self, other: &Self) -> RowChanges {
        mutant!(GossipOverwritesNewer, return mutants::overwrite(self, other));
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
        RowChanges {
            heartbeat: self.heartbeat > before.heartbeat,
            label: self.label != before.label,
        }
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

    /// Inserts a row unless its node already has one.
    pub(crate) fn add(&mut self, row: Row) {
        self.0.entry(row.node).or_insert(row);
    }

    pub(crate) fn merge(&mut self, row: &Row) -> RowChanges {
        match self.0.get_mut(&row.node) {
            Some(known) => known.merge(row),
            None => {
                self.0.insert(row.node, row.clone());
                RowChanges { heartbeat: true, label: true }
            }
        }
    }

    /// A digest of each row, ascending by node.
    pub(crate) fn digests(&self) -> Arc<[RowDigest]> {
        self.0.values().map(Row::digest).collect()
    }

    /// Returns the updates for a peer that sent `digests`: a [`Beat`] if only the heartbeat is
    /// newer, and the full row if other fields differ.
    pub(crate) fn updates_for(&self, digests: &[RowDigest]) -> (Vec<Beat>, Vec<Row>) {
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

#[cfg(feature = "mutants")]
mod mutants {
    use super::*;

    /// `gossip-overwrites-newer`: replaces the node's row with the one from gossip.
    pub(super) fn overwrite(row: &mut Row, other: &Row) -> RowChanges {
        let before = core::mem::replace(row, other.clone());
        let heartbeat = before.heartbeat != row.heartbeat;
        RowChanges { heartbeat, label: before.label != row.label }
    }
}
