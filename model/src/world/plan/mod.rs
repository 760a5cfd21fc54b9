//! Plans: the cluster to check, the scripts of its clients, and the faults that may occur.
//!
//! A plan is the parsed form of a preset. [`decrees`] describes its layout changes, `ring` finds
//! node ids that give its keys their owners, and [`setup`] derives what all states share.

pub mod clocks;
pub mod decrees;
pub(crate) mod ring;
pub mod setup;
mod warmup;

use cartwheel_protocol::{
    Mechanism,
    bucket::{Bucket, Conflict, Kind, Spread},
    id::AddId,
};

use self::{clocks::SlowClock, decrees::PlannedDecree};
use crate::{
    budget::{Budget, Budgets},
    property::Property,
    reduction::Reductions,
    world::client::{Op, Script, Task},
};

/// A small cluster with its clients and its faults. Nodes are numbered from zero: the members,
/// then the outsiders. Unless the plan names the owners of each key, they are the first members.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct WorldPlan {
    /// The replication factor N.
    pub(crate) owners: u8,
    /// Number of fallbacks: the members beyond N.
    pub(crate) fallbacks: u8,
    /// The maximum number of owners and fallbacks that are initial members.
    pub(crate) members: u8,
    /// Number of additional nodes that are not initial members.
    pub(crate) outsiders: u8,
    /// The zones of the nodes, by number; zero for nodes beyond the list.
    pub(crate) zones: Vec<u8>,
    pub(crate) spread: Spread,
    /// The decrees, made one after the other.
    pub(crate) decrees: Vec<PlannedDecree>,
    /// Number of decrees that were made before the start.
    pub(crate) decreed: u8,
    /// The nodes that still have the first view at the start, whatever was decreed.
    pub(crate) behind: Vec<u8>,
    pub(crate) kind: Kind,
    pub(crate) conflict: Conflict,
    /// The bucket's R and W.
    pub(crate) quorums: Quorums,
    /// The minimum R of strict requests, if it is not the default; see [`Self::strict_quorums`].
    pub(crate) strict_r: Option<u8>,
    /// The minimum W of strict requests, if it is not the default.
    pub(crate) strict_w: Option<u8>,
    /// The number of entries to which coordinators truncate vector clocks, if they do.
    pub(crate) clock_entries: Option<u8>,
    /// The opt-in properties that are checked.
    pub(crate) required: Vec<Property>,
    /// Two additional buckets that no client uses, whose names sort before and after the main one.
    pub(crate) others: OtherBuckets,
    /// Number of partitions.
    pub(crate) partitions: u8,
    /// The initial owners of each key, in any order, which select its partition. If this is empty,
    /// all keys are in the first partition.
    pub(crate) key_owners: Vec<Vec<u8>>,
    /// Number of cancelled add_ids that a cart remembers.
    pub(crate) cancelled_bound: u32,
    /// Number of keys that clients use.
    pub(crate) keys: u8,
    /// Limits of replicas, by the names that [`cartwheel_protocol::Config::limit_mut`] knows.
    pub(crate) limits: Vec<(String, usize)>,
    /// Whether Merkle-tree anti-entropy is enabled.
    pub(crate) trees: bool,
    /// The mechanisms that are switched off.
    pub(crate) without: Vec<Mechanism>,
    /// Whether fsync remains a separate action after the crash budget is spent.
    pub(crate) slow_disks: bool,
    /// The nodes that `slow_disks` applies to; empty for all.
    pub(crate) slow: Vec<u8>,
    /// The script of each client.
    pub(crate) clients: Vec<Script>,
    pub(crate) budgets: Budgets,
    pub(crate) reductions: Reductions,
    /// The last warm-up task. Its client runs up to and including this task before the exploration
    /// begins, with immediate message delivery and fsync.
    pub(crate) begins_after: Option<Op>,
    /// The nodes that are unreachable during the warm-up.
    pub(crate) unreachable: Vec<u8>,
    /// The suspicions that may start and end during the exploration.
    pub(crate) possible_suspicions: Vec<Suspicion>,
    /// The suspicions at the start.
    pub(crate) suspicions: Vec<Suspicion>,
    /// The nodes whose messages may be duplicated or lost; empty for all.
    pub(crate) lossy: Vec<u8>,
    /// The nodes that may crash; empty for all.
    pub(crate) crashing: Vec<u8>,
    /// The nodes whose disk may be wiped or corrupted; empty for all.
    pub(crate) faulty_disks: Vec<u8>,
    /// The nodes whose Merkle trees are one level deeper, since the depth is a per-node setting.
    pub(crate) deeper_trees: Vec<u8>,
    /// Whether anti-entropy skips trees that it found equal, as real nodes do.
    pub(crate) skips_equal: bool,
    /// Whether replicas have the settings of a default node, and not the scaled-down ones.
    pub(crate) has_node_config: bool,
    /// The nodes to which all others have measured a long latency. If there is none, nothing is
    /// measured.
    pub(crate) distant: Vec<u8>,
    pub(crate) reaper: Option<Reaper>,
    /// The clock that limits the floor of reap rounds, as long as its node is listed.
    pub(crate) slow_clock: Option<SlowClock>,
}

/// A read quorum and a write quorum.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct Quorums {
    pub(crate) r: u8,
    pub(crate) w: u8,
}

/// Buckets that no client uses, so that sizes, quorums and records differ within a partition.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct OtherBuckets {
    /// The replication factor; zero if there are no such buckets.
    pub(crate) owners: u8,
    /// Their strict quorums; zero for majorities.
    pub(crate) quorums: Quorums,
    /// Number of keys in the first of them, whose owners hold a tombstone from the start.
    pub(crate) keys: u8,
}

/// One node's suspicion of another, by their numbers.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Suspicion {
    pub(crate) node: u8,
    pub(crate) other: u8,
}

/// The node at which an operator starts reaping, once an operation has finished.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Reaper {
    pub(crate) node: u8,
    pub(crate) after: Op,
    /// The newest addition whose cancellation may be reaped; `None` for no limit.
    pub(crate) up_to: Option<Op>,
}

impl WorldPlan {
    /// A cluster with one key, majorities as quorums, no clients and no faults.
    pub fn new(owners: u8, fallbacks: u8, kind: Kind) -> Self {
        let majority = owners / 2 + 1;
        Self {
            owners,
            fallbacks,
            members: u8::MAX,
            outsiders: 0,
            zones: Vec::new(),
            spread: Spread::Node,
            decrees: Vec::new(),
            decreed: 0,
            behind: Vec::new(),
            kind,
            conflict: Conflict::Siblings,
            quorums: Quorums { r: majority, w: majority },
            strict_r: None,
            strict_w: None,
            clock_entries: None,
            required: Vec::new(),
            others: OtherBuckets::default(),
            partitions: 1,
            key_owners: Vec::new(),
            cancelled_bound: Bucket::CANCELLED_BOUND,
            keys: 1,
            limits: Vec::new(),
            trees: false,
            without: Vec::new(),
            slow_disks: false,
            slow: Vec::new(),
            clients: Vec::new(),
            budgets: Budgets::default(),
            reductions: Reductions::default(),
            begins_after: None,
            unreachable: Vec::new(),
            possible_suspicions: Vec::new(),
            suspicions: Vec::new(),
            lossy: Vec::new(),
            crashing: Vec::new(),
            faulty_disks: Vec::new(),
            deeper_trees: Vec::new(),
            skips_equal: true,
            has_node_config: false,
            distant: Vec::new(),
            reaper: None,
            slow_clock: None,
        }
    }

    /// Enables Merkle-tree anti-entropy.
    #[must_use]
    pub fn trees(mut self) -> Self {
        self.trees = true;
        self
    }

    /// Adds one more client.
    #[must_use]
    pub fn client(mut self, script: Script) -> Self {
        self.clients.push(script);
        self
    }

    /// Sets the budget for a kind of event.
    #[must_use]
    pub fn may(mut self, kind: Budget, count: u8) -> Self {
        self.budgets = self.budgets.with(kind, count);
        self
    }

    /// Makes a node suspect another at the start.
    #[must_use]
    pub fn suspects(mut self, node: u8, other: u8) -> Self {
        self.suspicions.push(Suspicion { node, other });
        self
    }

    /// Switches a mechanism off. Call this after setting `trees` and `conflict`.
    pub(crate) fn switch_off(&mut self, mechanism: Mechanism) {
        match mechanism {
            Mechanism::AntiEntropy => self.trees = false,
            Mechanism::VectorClocks => self.conflict = Conflict::LastWriteWins,
            Mechanism::SloppyQuorums | Mechanism::HintedHandoff | Mechanism::ReadRepair => {}
        }
        if !self.lacks(mechanism) {
            self.without.push(mechanism);
        }
    }

    /// Whether a mechanism was switched off, so that what it provides is not required.
    pub(crate) fn lacks(&self, mechanism: Mechanism) -> bool {
        self.without.contains(&mechanism)
    }

    /// The number of nodes: the members at the start, and the outsiders.
    pub(crate) fn nodes(&self) -> u8 {
        self.initial_members() + self.outsiders
    }

    /// The number of members at the start.
    pub(crate) fn initial_members(&self) -> u8 {
        self.members.min(self.owners + self.fallbacks)
    }

    /// The minimum quorums of strict requests. These must overlap, so they default to the bucket's
    /// R and W if R + W > N, and to majorities otherwise.
    pub(crate) fn strict_quorums(&self) -> Quorums {
        let Quorums { r, w } = self.quorums;
        let overlap = r.saturating_add(w) > self.owners;
        let default = |quorum| if overlap { quorum } else { self.owners / 2 + 1 };
        Quorums { r: self.strict_r.unwrap_or(default(r)), w: self.strict_w.unwrap_or(default(w)) }
    }

    /// Whether a property is checked: an opt-in property only if the plan requires it.
    pub(crate) fn checks(&self, property: Property) -> bool {
        !property.is_opt_in() || self.required.contains(&property)
    }

    /// The task of an operation, if its client has one.
    pub(crate) fn task(&self, op: Op) -> Option<&Task> {
        self.clients.get(usize::from(op.client))?.tasks.get(usize::from(op.step))
    }

    /// The id of an operation's addition. A client may cancel one that no task makes.
    pub(crate) fn add_id(&self, op: Op) -> AddId {
        op.add_id(self.task(op).map_or(0, |task| task.time_ms))
    }

    /// The zone of a node.
    pub(crate) fn zone(&self, node: usize) -> u8 {
        self.zones.get(node).copied().unwrap_or(0)
    }
}
