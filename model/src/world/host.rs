//! Hosts: a node's process, its disk, and the progress that it has reported.

use std::{collections::BTreeSet, sync::Arc};

use cartwheel_properties::claims::{HintReceipts, SloppyReads};
use cartwheel_protocol::{
    Config, FreeSpace, Input, Replica, Timer,
    id::{Incarnation, NodeId},
    membership::ClusterTime,
    membership::{IncarnationHistory, LastSeenIncarnation, LastSeenIncarnations, Progress, Run},
    view::ViewId,
};

use crate::world::{disk::Disk, reap::RoundRequest};

/// A node: its volatile process state and its disk.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Host {
    /// The process; `None` while it is down.
    pub(crate) replica: Option<Replica>,
    /// The disk.
    pub(crate) disk: Disk,
    /// The timers that are set.
    pub(crate) timers: BTreeSet<Timer>,
    /// The timers of a barrier or of catch-up that are set as a pause, and not as a timeout.
    pub(crate) pauses: BTreeSet<Timer>,
    /// The bitset of suspected peers.
    pub(crate) suspects: u16,
    /// What the check of honest reads knows of the process.
    pub(crate) reads: SloppyReads,
    /// What the check of settled hints knows of the process.
    pub(crate) receipts: HintReceipts,
    /// Number of times the process has started.
    starts: u8,
    /// Number of client requests sent to this incarnation.
    pub(crate) requests: u64,
    /// Its disk was lost, and the node never comes back.
    pub(crate) is_lost: bool,
    /// The index of the view that the shards have adopted.
    pub(crate) view: Option<u8>,
    /// The index of the persisted view, which the node restarts with.
    pub(crate) saved_view: Option<u8>,
    /// The free disk space, which is ample again after a restart.
    pub(crate) space: FreeSpace,
    /// A disk snapshot, which may be restored.
    pub(crate) copy: Option<Copy>,
    /// The cumulative progress that the shards have reported, which survives crashes.
    pub(crate) progress: Progress,
    /// The index of the view in which a shard detected corruption and requested a view bump.
    pub(crate) wants_above: Option<u8>,
    /// The reap round that a shard wants to begin.
    pub(crate) round_request: Option<RoundRequest>,
    /// The view in which the node reported that it is drained.
    pub(crate) drained: Option<ViewId>,
}

/// A snapshot of a node's durable state.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Copy {
    disk: Disk,
    saved_view: Option<u8>,
}

impl Host {
    /// The cluster's time, which stands still: 100 days. A later timestamp is from the future.
    pub(crate) const TIME: ClusterTime = ClusterTime { unix_ms: 100 * 86_400_000, is_agreed: true };

    /// A node that has never run.
    pub(crate) fn new() -> Self {
        Self {
            replica: None,
            disk: Disk::default(),
            timers: BTreeSet::new(),
            pauses: BTreeSet::new(),
            suspects: 0,
            reads: SloppyReads::default(),
            receipts: HintReceipts::default(),
            starts: 0,
            requests: 0,
            is_lost: false,
            view: None,
            saved_view: None,
            space: FreeSpace::Ample,
            copy: None,
            progress: Progress::default(),
            wants_above: None,
            round_request: None,
            drained: None,
        }
    }

    /// Starts a new incarnation of the process.
    pub(crate) fn start(&mut self, id: NodeId, config: &Arc<Config>) {
        self.starts += 1;
        let mut replica = Replica::new(id, self.incarnation(id), Arc::clone(config));
        replica.step(&mut self.disk, Input::Time(Self::TIME), &mut Vec::new());
        self.replica = Some(replica);
    }

    /// Returns the latest incarnation of this node, whose id is given.
    pub(crate) fn incarnation(&self, id: NodeId) -> Incarnation {
        Incarnation(id.0 * 16 + u64::from(self.starts))
    }

    /// Ends the process. Of the unsynced batches the first `keep` survive.
    pub(crate) fn crash(&mut self, keep: usize) {
        *self = self.crashed(keep);
    }

    /// Returns what survives a crash, without copying the process first.
    pub(crate) fn crashed(&self, keep: usize) -> Self {
        let mut disk = self.disk.clone();
        disk.crash(keep);
        Self {
            disk,
            starts: self.starts,
            is_lost: self.is_lost,
            saved_view: self.saved_view,
            copy: self.copy.clone(),
            progress: self.progress,
            drained: self.drained,
            ..Self::new()
        }
    }

    /// Loses the disk, and with it the node.
    pub(crate) fn wipe(&mut self) {
        self.crash(0);
        self.disk = Disk::default();
        self.saved_view = None;
        self.is_lost = true;
    }

    /// Takes a snapshot of the durable state.
    pub(crate) fn copy(&mut self) {
        let mut disk = self.disk.clone();
        disk.crash(0);
        self.copy = Some(Copy { disk, saved_view: self.saved_view });
    }

    /// Restores the disk snapshot. Returns whether any data is lost.
    ///
    /// Peers remember how far the store had advanced. If the snapshot is older than that, the node
    /// cannot rejoin (I3).
    pub(crate) fn roll_back(&mut self) -> bool {
        self.crash(0);
        let Some(copy) = self.copy.take() else { return false };
        let is_behind = (&copy.disk, copy.saved_view) != (&self.disk, self.saved_view);
        let run = |commits| Run { start: 1, incarnation: Incarnation(1), commits };
        let past = IncarnationHistory::new(Vec::from([run(0)])).expect("one run is in order");
        let told = |commits| LastSeenIncarnation {
            node: NodeId(1),
            run: run(commits),
            address: "".into(),
        };
        let mut known: LastSeenIncarnations =
            [told(0), told(is_behind.into())].into_iter().collect();
        if known.take(NodeId(1), "", &past).is_ok() {
            (self.disk, self.saved_view) = (copy.disk, copy.saved_view);
        } else {
            self.wipe();
        }
        is_behind
    }

    /// Whether the process runs.
    pub fn is_up(&self) -> bool {
        self.replica.is_some()
    }

    /// The free space after the next `fill`: a disk fills up in two steps, and is then cleared.
    pub(crate) fn next_space(&self) -> FreeSpace {
        match self.space {
            FreeSpace::Ample => FreeSpace::Short,
            FreeSpace::Short => FreeSpace::Critical,
            FreeSpace::Critical => FreeSpace::Ample,
        }
    }

    /// Whether the disk is too full for data from peers.
    pub(crate) fn refuses_merges(&self) -> bool {
        self.space == FreeSpace::Critical
    }

    /// Whether it suspects the node with this number.
    pub(crate) fn does_suspect(&self, other: u8) -> bool {
        self.suspects >> other & 1 == 1
    }
}
