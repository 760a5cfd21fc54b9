//! Ghost state: what the checks remember. No node can read it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use cartwheel_properties::{
    Decrees, Ledger, Violation,
    claims::{HintReceipts, SloppyReads},
};
use cartwheel_protocol::{
    Message, SyncToken, Timer, TreeId,
    id::NodeId,
    membership::{ClusterTime, Staged},
    view::{Epoch, ViewId},
};

use super::{
    changes::Listings, control::Duties, quorums::Probes, replies::Write, rounds::Rounds,
    transfers::Transfers,
};
use crate::event::Run;

/// The ghost state of a cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ghost {
    /// That of the latest process on each host.
    pub(crate) processes: Vec<ProcessGhost>,
    /// The lowest minimum age of the reap runs so far.
    pub(crate) min_age_ms: Option<u64>,
    /// The nodes that have ever read a wrong wall clock.
    pub(crate) wrong_clocks: BTreeSet<NodeId>,
    /// The nodes whose disk was rolled back, and so may lack promises and votes that they sent.
    pub(crate) rolled_back: BTreeSet<NodeId>,
    pub(crate) ledger: Ledger,
    pub(crate) decrees: Decrees,
    pub(super) listings: Listings,
    pub(crate) rounds: Rounds,
    pub(super) probes: Probes,
    pub(crate) transfers: Transfers,
    /// The newest view that a shard of each node has ever adopted.
    pub(crate) adopted: BTreeMap<NodeId, ViewId>,
    /// See [`Cluster::slow_view_changes_us`](crate::Cluster::slow_view_changes_us).
    pub(crate) slow_view_changes_us: Vec<u64>,
    pub(crate) violation: Option<Violation>,
    /// Whether claims and persisted state go unchecked.
    pub(crate) skips_claims: bool,
}

/// The ghost state of one process.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProcessGhost {
    /// The changes that the node has accepted from operators and still has staged.
    pub(crate) accepted: Vec<Staged>,
    /// The last process of each peer that a handshake has shown.
    pub(crate) met: BTreeMap<NodeId, Run>,
    /// The peers that membership has been told are connected with the next wire version.
    pub(crate) upgraded_peers: BTreeSet<NodeId>,
    /// A node that an upgrade had to wait for when this process last began a ballot.
    pub(crate) upgrade_blocker: Option<NodeId>,
    /// The nodes that this process suspected when it last began a ballot.
    pub(crate) suspected_at_ballot: Vec<NodeId>,
    /// The pending writes that the node coordinates as an owner, by their number in the replica.
    pub(super) writes: BTreeMap<u64, Write>,
    pub(crate) control: Duties,
    pub(crate) shards: Vec<ShardGhost>,
}

/// The ghost state of one shard.
#[derive(Clone, Debug, Default)]
pub(crate) struct ShardGhost {
    /// The number of messages that have left the inbox, and were neither stepped nor dropped. It
    /// omits page requests, of which the driver ignores duplicates.
    pub(crate) held_messages: usize,
    /// Whether a message or a reply has followed the last flush. A node would still buffer it.
    pub(crate) has_unflushed: bool,
    /// The timers that the replica has set, each with its time in microseconds.
    pub(crate) timers: BTreeMap<Timer, u64>,
    /// The fsyncs that the replica waits for, each with the disk's step that has asked for it.
    pub(crate) syncs: VecDeque<(u64, SyncToken)>,
    /// The stale messages that the replica has yet to get, if the cost of transfers is checked.
    pub(crate) stale: Vec<Message>,
    /// The cluster's time as the shard was last given it.
    pub(crate) time: ClusterTime,
    /// The last epoch in which the shard caught up.
    pub(crate) caught_up: Option<Epoch>,
    /// The partners with which each tree was found equal in this view, and not written since.
    pub(crate) equal: BTreeSet<(TreeId, NodeId)>,
    /// What the check of honest reads knows of the shard.
    pub(crate) reads: SloppyReads,
    /// What the check of settled hints knows of the shard.
    pub(crate) receipts: HintReceipts,
}

impl Ghost {
    /// Replaces the state of a host's process by that of a new one.
    pub(crate) fn note_spawn(&mut self, host: usize, shards: u16) {
        self.processes.resize_with(self.processes.len().max(host + 1), ProcessGhost::default);
        let shards = vec![ShardGhost::default(); shards.into()];
        self.processes[host] = ProcessGhost { shards, ..ProcessGhost::default() };
    }

    pub(crate) fn shard(&self, host: usize, shard: u16) -> &ShardGhost {
        &self.processes[host].shards[usize::from(shard)]
    }

    pub(crate) fn shard_mut(&mut self, host: usize, shard: u16) -> &mut ShardGhost {
        &mut self.processes[host].shards[usize::from(shard)]
    }
}
