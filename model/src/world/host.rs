//! Hosts: a node's process, its disk, and the progress that it has reported.

use std::{collections::BTreeSet, sync::Arc};

use cartwheel_protocol::{
    Config, Replica, Timer,
    id::{Incarnation, NodeId},
    membership::{Past, Progress, Run, Sighting, Sightings},
    rules::Rules,
    view::ViewId,
};

use crate::world::{disk::Disk, reap::RoundRequest};

/// A node: its process, which a crash loses, and its disk.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Host {
    /// The process; `None` while it is down.
    pub(crate) replica: Option<Replica>,
    /// The disk.
    pub(crate) disk: Disk,
    /// The timers that are set.
    pub(crate) timers: BTreeSet<Timer>,
    /// The nodes that it suspects, as a set of bits.
    pub(crate) suspects: u16,
    /// Number of its runs.
    starts: u8,
    /// Number of requests that clients sent to this run.
    pub(crate) requests: u64,
    /// Its disk was lost, and the node never comes back.
    pub(crate) is_lost: bool,
    /// The view that its shards have adopted, by number.
    pub(crate) view: Option<u8>,
    /// The view on its disk, with which it starts, by number.
    pub(crate) saved_view: Option<u8>,
    /// Clients' writes are refused until the process starts again.
    pub(crate) is_full: bool,
    /// A copy of its disk, which may be put back.
    pub(crate) copy: Option<Copy>,
    /// What its shards have ever reported of their views, which stays true.
    pub(crate) progress: Progress,
    /// The view in which a shard found damage, by number: that shard wants a newer one.
    pub(crate) wants_above: Option<u8>,
    /// The reap round that a shard wants to begin.
    pub(crate) round_request: Option<RoundRequest>,
    /// The view in which it reported that it holds nothing any more.
    pub(crate) drained: Option<ViewId>,
}

/// What is copied of a disk.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Copy {
    disk: Disk,
    saved_view: Option<u8>,
}

impl Host {
    /// A node that has never run.
    pub(crate) fn new() -> Self {
        Self {
            replica: None,
            disk: Disk::default(),
            timers: BTreeSet::new(),
            suspects: 0,
            starts: 0,
            requests: 0,
            is_lost: false,
            view: None,
            saved_view: None,
            is_full: false,
            copy: None,
            progress: Progress::default(),
            wants_above: None,
            round_request: None,
            drained: None,
        }
    }

    /// Starts a new run of the process.
    pub(crate) fn start(&mut self, id: NodeId, config: &Arc<Config>) {
        self.starts += 1;
        let incarnation = Incarnation(id.0 * 16 + u64::from(self.starts));
        self.replica = Some(Replica::new(id, incarnation, Arc::clone(config)));
    }

    /// Ends the process. Of the unsynced batches the first `keep` survive.
    pub(crate) fn crash(&mut self, keep: usize) {
        self.disk.crash(keep);
        self.replica = None;
        self.timers.clear();
        self.suspects = 0;
        self.requests = 0;
        self.view = None;
        self.is_full = false;
        self.wants_above = None;
        self.round_request = None;
    }

    /// Loses the disk, and with it the node.
    pub(crate) fn wipe(&mut self) {
        self.crash(0);
        self.disk = Disk::default();
        self.saved_view = None;
        self.is_lost = true;
    }

    /// Copies what is durable.
    pub(crate) fn copy(&mut self) {
        let mut disk = self.disk.clone();
        disk.crash(0);
        self.copy = Some(Copy { disk, saved_view: self.saved_view });
    }

    /// Puts the copy of the disk in its place. Returns whether that loses anything.
    ///
    /// The other nodes remember how far the store was. If the copy lacks any of that, the node does
    /// not come back (I3).
    pub(crate) fn put_back(&mut self, rules: Rules) -> bool {
        self.crash(0);
        let Some(copy) = self.copy.take() else { return false };
        let is_behind = (&copy.disk, copy.saved_view) != (&self.disk, self.saved_view);
        let run = |commits| Run { start: 1, incarnation: Incarnation(1), commits };
        let past = Past::new(Vec::from([run(0)])).expect("one run is in order");
        let told = |commits| Sighting { node: NodeId(1), run: run(commits), address: "".into() };
        let mut known: Sightings = [told(0), told(is_behind.into())].into_iter().collect();
        if known.take(NodeId(1), "", &past, rules).is_ok() {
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

    /// The disk.
    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    /// Whether it suspects the node with this number.
    pub(crate) fn does_suspect(&self, other: u8) -> bool {
        self.suspects >> other & 1 == 1
    }
}
