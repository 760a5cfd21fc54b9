//! Simulated hosts: a disk, and the volatile state of the process that runs on it.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use cartwheel_driver::{
    control::{Control, Incarnations},
    shard::{self as driver, Usage},
    startup::SeedWatch,
};
use cartwheel_properties::claims::stages_own_forget;
use cartwheel_protocol::{
    FreeSpace, ReapRun, Replica,
    id::{Incarnation, NodeId},
    key::Partition,
    membership::{self, ClusterClock, LastSeenIncarnation, Membership},
    ring::{Command, Member},
    shard_of,
    view::{View, ViewId},
};

use crate::{
    disk::Disk,
    event::{Event, Run},
    settings::Settings,
};

/// A simulated machine. It runs one node at a time, and gets a new node id when its disk is lost.
#[derive(Clone, Debug)]
pub(crate) struct Host {
    /// The identity with which the node starts. The node id belongs to the disk.
    pub(crate) member: Member,
    /// The index of the host's zone.
    pub(crate) zone: usize,
    /// The number of times that the host's address has changed.
    pub(crate) moves: u32,
    /// The number of disks that were lost here.
    pub(crate) disks_lost: u64,
    /// The number of processes that were started here.
    pub(crate) runs: u64,
    /// The command with which the node joins, unless it is an initial member.
    pub(crate) joins: Option<Command>,
    /// The names or addresses of this node's seeds, in addition to the cluster's seeds.
    pub(crate) seeds: Vec<String>,
    /// The newest view that the stub shards have adopted. Real shards adopt views immediately.
    pub(crate) adopted: Option<ViewId>,
    pub(crate) disk: Disk,
    /// A disk snapshot, for rollback and clone faults.
    pub(crate) copy: Option<Box<Disk>>,
    pub(crate) process: Option<Process>,
    /// The events queued while the process is paused; `None` if it is not paused.
    pub(crate) deferred: Option<Vec<Event>>,
    /// The free space of the disk.
    pub(crate) space: FreeSpace,
    /// Whether the node has yet to be upgraded, or has been rolled back.
    pub(crate) has_old_binary: bool,
    /// Whether a rollback has left the node stopped, so that its next upgrade starts it.
    pub(crate) awaits_upgrade: bool,
    /// Whether the disk's syncs do not complete.
    pub(crate) is_hung: bool,
    /// How far the wall clock is ahead, in milliseconds.
    pub(crate) clock_ms: i64,
    /// The number of shards at the next start.
    pub(crate) shards: u16,
}

/// A node's volatile state, which is lost in a crash.
#[derive(Clone, Debug)]
pub(crate) struct Process {
    pub(crate) run: Run,
    /// The time of the start, in microseconds.
    pub(crate) started_us: u64,
    pub(crate) membership: Membership,
    pub(crate) clock: ClusterClock,
    /// The driver of membership, except during a call, and in a fixture that runs only shards.
    pub(crate) control: Option<Control>,
    /// The times of its scheduled wakeups, in microseconds.
    pub(crate) wakeups_us: BTreeSet<u64>,
    pub(crate) incarnations: Incarnations,
    /// The peers that the node dials, with their addresses.
    pub(crate) peers: BTreeMap<NodeId, Arc<str>>,
    /// The schedule of probes of the seeds, from the first one on.
    pub(crate) seed_watch: Option<SeedWatch>,
    /// The host of each connected peer.
    pub(crate) connected: BTreeMap<NodeId, usize>,
    /// Whether each peer's connection was open when it was last reported to the control thread.
    pub(crate) reported: BTreeMap<NodeId, bool>,
    pub(crate) shards: Vec<Shard>,
    /// The start of the running fsync, if any.
    pub(crate) syncing_since_us: Option<u64>,
    /// The time by which everything that waited for the last slow fsync has been synced.
    pub(crate) slow_until_us: u64,
    /// The last step of that fsync, if it is due and waits only for a hung disk.
    pub(crate) hung_sync: Option<u64>,
    /// The shard of each request whose client waits for a response, by the client's number.
    pub(crate) calls: BTreeMap<u64, u16>,
    /// The garbage collection in progress, if any.
    pub(crate) reaping: Option<ReapRun>,
    /// The number of reap rounds that were completed.
    pub(crate) rounds: u64,
}

/// A shard with its inbox.
#[derive(Clone, Debug)]
pub(crate) struct Shard {
    /// The driver, except during its turn. It identifies a client by the number of its request.
    pub(crate) driver: Option<Box<driver::Shard<u64>>>,
    pub(crate) inbox: VecDeque<driver::Event<u64>>,
    /// The time of the next scheduled turn, in microseconds.
    pub(crate) next_turn_us: Option<u64>,
    /// The number of prefetches whose results have yet to reach the inbox.
    pub(crate) prefetches: usize,
    /// The memory that the driver has last reported.
    pub(crate) usage: Usage,
    /// The shard's current view.
    pub(crate) view: Option<Arc<View>>,
}

impl Shard {
    pub(crate) fn new(driver: driver::Shard<u64>) -> Self {
        Self {
            driver: Some(Box::new(driver)),
            inbox: VecDeque::new(),
            next_turn_us: None,
            prefetches: 0,
            usage: Usage::default(),
            view: None,
        }
    }

    /// Reports an fsync. As in a node, an event that is still in the inbox brings the newest step.
    pub(crate) fn note_durable(&mut self, step: u64) {
        match self.inbox.iter_mut().find(|event| matches!(event, driver::Event::Durable(_))) {
            Some(waiting) => *waiting = driver::Event::Durable(step),
            None => self.inbox.push_back(driver::Event::Durable(step)),
        }
    }

    /// Returns the replica, between two turns.
    pub(crate) fn replica(&self) -> &Replica {
        self.driver.as_ref().expect("the shard is not in a turn").replica()
    }
}

impl Host {
    pub(crate) fn new(member: Member, zone: usize, settings: &Settings) -> Self {
        Self {
            member,
            zone,
            moves: 0,
            disks_lost: 0,
            runs: 0,
            joins: None,
            seeds: Vec::new(),
            adopted: None,
            disk: Disk::new(settings.driver.store.as_ref()),
            copy: None,
            process: None,
            deferred: None,
            space: FreeSpace::Ample,
            has_old_binary: false,
            awaits_upgrade: false,
            is_hung: false,
            clock_ms: 0,
            shards: settings.shards,
        }
    }

    /// Returns the id of the host's current node.
    pub(crate) fn id(&self) -> NodeId {
        self.member.id
    }

    /// Whether a process runs and is not paused.
    pub(crate) fn is_responsive(&self) -> bool {
        self.process.is_some() && self.deferred.is_none()
    }

    /// Returns the view of the shard that serves `partition`, if the process is running.
    pub(crate) fn view_of(&self, partition: Partition) -> Option<&Arc<View>> {
        let shards = &self.process.as_ref()?.shards;
        shards[usize::from(shard_of(partition, shards.len() as u16))].view.as_ref()
    }

    /// Whether the node is running and has staged a `Forget` command for itself.
    pub(crate) fn stages_own_forget(&self) -> bool {
        self.process.as_ref().is_some_and(|of| stages_own_forget(self.id(), &of.membership))
    }

    /// Returns the id, incarnation and address that the running node announces.
    pub(crate) fn announcement(&self) -> LastSeenIncarnation {
        let run = self.incarnations().history().last();
        LastSeenIncarnation { node: self.id(), run, address: self.member.address.clone() }
    }

    /// Returns what the running node announces and verifies in handshakes.
    pub(crate) fn incarnations(&self) -> &Incarnations {
        &self.process.as_ref().expect("the node runs").incarnations
    }

    /// Whether gossip and handshakes have the store's durable commit count, and no more.
    pub(crate) fn announces_its_commits(&self) -> bool {
        let run = membership::Run { commits: self.disk.commits, ..self.disk.past.last() };
        let mut rows = self.process.iter().flat_map(|process| process.membership.rows());
        rows.any(|row| row.node == self.id() && row.run == run)
            && self.incarnations().history() == self.disk.past.with_commits(run.commits)
            && self.incarnations().holds(&run)
            && !self.incarnations().holds(&membership::Run { commits: run.commits + 1, ..run })
    }

    pub(crate) fn is_run(&self, run: Run) -> bool {
        self.process.as_ref().is_some_and(|process| process.run == run)
    }
}

/// Returns the host that has the disk of `node`.
pub(crate) fn host_of(hosts: &[Host], node: NodeId) -> Option<usize> {
    hosts.iter().position(|host| host.id() == node)
}

/// Returns the newest view of any running node.
pub(crate) fn newest_view(hosts: &[Host]) -> Option<&Arc<View>> {
    let views = hosts.iter().filter_map(|host| host.process.as_ref()?.membership.view());
    views.max_by_key(|view| view.id())
}

/// Returns the member record of the node on `host`. The node id changes with each lost disk.
pub(crate) fn member(host: usize, disks_lost: u64, zone: usize) -> Member {
    Member {
        id: NodeId(host as u64 + 1 + (disks_lost << 8)),
        name: format!("n{}", host + 1).into(),
        address: address(host, 0),
        zone: cartwheel_protocol::id::Zone(format!("z{}", zone + 1).into()),
        weight: 1,
    }
}

/// The number of low bits of an incarnation that hold the host's start count.
const RUN_BITS: u32 = 12;

/// Returns the incarnation of a host's `run`-th start, counted from 1.
pub(crate) fn incarnation(host: usize, run: u64) -> Incarnation {
    Incarnation((host as u64 + 1) << RUN_BITS | run)
}

/// Replaces the incarnations in request ids with node names: `r1@i3001` becomes `r1@n3`. Ids from
/// different incarnations of one node may then look the same.
pub fn with_node_names(text: &str) -> String {
    let mut named = String::with_capacity(text.len());
    let mut is_in_id = false;
    for piece in text.split_inclusive(|letter: char| !letter.is_alphanumeric()) {
        let word = piece.trim_end_matches(|letter: char| !letter.is_alphanumeric());
        let separator = &piece[word.len()..];
        let run = word.strip_prefix('i').and_then(|hex| u64::from_str_radix(hex, 16).ok());
        match run.map(|run| run >> RUN_BITS).filter(|node| is_in_id && *node > 0) {
            Some(node) => named += &format!("n{node}{separator}"),
            None => named += piece,
        }
        is_in_id = separator == "@" || (is_in_id && separator == "/");
    }
    named
}

/// Returns a host's DNS name, which follows its address.
pub(crate) fn host_name(host: usize) -> String {
    format!("host{}", host + 1)
}

/// Returns a host's address after `moves` address changes.
pub(crate) fn address(host: usize, moves: u32) -> Arc<str> {
    format!("{}:{}", host_name(host), 7_400 + moves).into()
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::id::RequestId;

    use super::*;

    #[test]
    fn request_ids_name_their_nodes() {
        let id = RequestId { caller: incarnation(2, 1), coordinator: incarnation(9, 2), number: 7 };
        let named = with_node_names(&format!("n1 → Put b/i3001 {id} {{i3001.1:1}}"));
        assert_eq!(named, "n1 → Put b/i3001 r7@n3/n10 {i3001.1:1}");
    }
}
