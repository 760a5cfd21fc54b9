//! Simulated hosts: a disk, and the volatile state of the process that runs on it.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use cartwheel_properties::claims::stages_own_forget;
use cartwheel_protocol::{
    Replica, Ticket, Timer,
    bucket::{Bucket, Spread},
    id::{AddId, Incarnation, NodeId},
    key::{Partition, RecordKey},
    layout::{Command, Member},
    membership::{Contacts, MemberTicket, MemberTimer, Membership, Staged},
    request::Request,
    shard_of,
    view::{Era, View, ViewId},
};

use crate::{
    disk::Disk,
    event::{Event, Run},
};

/// A place for a node. One node after another may be there: a lost disk makes another one.
#[derive(Clone, Debug)]
pub(crate) struct Host {
    /// The node as its next start tells it. Its id is written on the disk.
    pub(crate) member: Member,
    /// The number of its zone.
    pub(crate) zone: usize,
    /// The number of addresses that the host has had.
    pub(crate) moves: u32,
    /// The number of disks that were lost here.
    pub(crate) disks_lost: u64,
    /// The number of processes that were started here.
    pub(crate) runs: u64,
    /// The command that makes the node a member, if it was none at the beginning.
    pub(crate) joins: Option<Command>,
    /// The hosts whose addresses this node is started with, beside the cluster's seeds.
    pub(crate) seeds: Vec<usize>,
    /// The newest view that stubs of shards have adopted. Real shards adopt a view at once.
    pub(crate) adopted: Option<ViewId>,
    pub(crate) disk: Disk,
    /// A copy of the disk, to be put back.
    pub(crate) copy: Option<Box<Disk>>,
    pub(crate) process: Option<Process>,
    /// What has come in while the process is paused; `None` while it is not.
    pub(crate) deferred: Option<Vec<Event>>,
    /// Whether the disk is short of space.
    pub(crate) is_full: bool,
    /// Whether the disk's syncs never complete.
    pub(crate) is_hung: bool,
    /// How far the wall clock is ahead, in milliseconds.
    pub(crate) clock_ms: i64,
    /// The number of shards of the next run.
    pub(crate) shards: u16,
}

/// A node's process: what a crash loses.
#[derive(Clone, Debug)]
pub(crate) struct Process {
    pub(crate) run: Run,
    pub(crate) membership: Membership,
    /// The changes that the node has accepted from operators and still has staged.
    pub(crate) accepted: Vec<Staged>,
    pub(crate) member_timers: BTreeMap<MemberTimer, u64>,
    pub(crate) contacts: Contacts,
    /// The hosts to which the node is connected, by the node there.
    pub(crate) connected: BTreeMap<NodeId, usize>,
    pub(crate) shards: Vec<Shard>,
    /// Barriers that are not on disk yet, in the order of their steps.
    pub(crate) barriers: VecDeque<(u64, Barrier)>,
    pub(crate) is_syncing: bool,
    /// The number of requests that the process has taken.
    pub(crate) taken: u64,
    /// Requests that have no reply yet, by their numbers in this run: the client's number, and the
    /// shard.
    pub(crate) requests: BTreeMap<u64, (u64, u16)>,
    /// The writes among them that the node coordinates as an owner.
    pub(crate) writes: BTreeMap<u64, Write>,
    /// The run of reap rounds, if there is one.
    pub(crate) reaping: Option<Reaping>,
    /// The number of reap rounds that were completed.
    pub(crate) rounds: u64,
}

/// A shard, with its timers. Each is known by the number of the event that will fire it.
#[derive(Clone, Debug)]
pub(crate) struct Shard {
    pub(crate) replica: Replica,
    pub(crate) timers: BTreeMap<Timer, u64>,
    /// The view by which the shard goes.
    pub(crate) view: Option<Arc<View>>,
    /// The era in which it has caught up last.
    pub(crate) caught_up: Option<Era>,
}

/// What waits for the disk.
#[derive(Clone, Debug)]
pub(crate) enum Barrier {
    Shard(u16, Ticket),
    Member(MemberTicket),
}

/// A run of reap rounds, one shard after the other.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reaping {
    pub(crate) bound: Option<AddId>,
}

/// A client's write that an owner coordinates and has not answered.
#[derive(Clone, Debug)]
pub(crate) struct Write {
    pub(crate) key: RecordKey,
    pub(crate) n: u8,
    pub(crate) quorum: u8,
    pub(crate) is_strict: bool,
    pub(crate) by_zone: bool,
}

impl Write {
    /// The write of a request; `None` if it is a read or stays at one node.
    pub(crate) fn of(key: RecordKey, request: &Request, bucket: &Bucket) -> Option<Self> {
        let is_write = !request.operation.is_read() && !request.operation.is_local();
        let default = if request.strict { bucket.strict_w } else { bucket.w };
        let quorum = request.quorum.unwrap_or(default);
        let by_zone = bucket.spread == Spread::Zone;
        is_write.then_some(Self { key, n: bucket.n, quorum, is_strict: request.strict, by_zone })
    }

    /// Whether a node has one of the key's n slots in a view.
    pub(crate) fn has_slot(&self, node: NodeId, view: &View) -> bool {
        let owners = view.owners(self.key.partition, self.n);
        owners.len() == usize::from(self.n) && owners.contains(&node)
    }
}

impl Host {
    pub(crate) fn new(member: Member, zone: usize, shards: u16) -> Self {
        Self {
            member,
            zone,
            moves: 0,
            disks_lost: 0,
            runs: 0,
            joins: None,
            seeds: Vec::new(),
            adopted: None,
            disk: Disk::default(),
            copy: None,
            process: None,
            deferred: None,
            is_full: false,
            is_hung: false,
            clock_ms: 0,
            shards,
        }
    }

    /// The node that is here now.
    pub(crate) fn id(&self) -> NodeId {
        self.member.id
    }

    /// Whether a process runs and is not paused.
    pub(crate) fn answers(&self) -> bool {
        self.process.is_some() && self.deferred.is_none()
    }

    /// The view by which the shard of a partition goes, if the process runs.
    pub(crate) fn view_of(&self, partition: Partition) -> Option<&Arc<View>> {
        let shards = &self.process.as_ref()?.shards;
        shards[usize::from(shard_of(partition, shards.len() as u16))].view.as_ref()
    }

    /// Whether the node runs and has staged that the cluster forget it.
    pub(crate) fn stages_own_forget(&self) -> bool {
        self.process.as_ref().is_some_and(|of| stages_own_forget(self.id(), &of.membership))
    }

    pub(crate) fn is_run(&self, run: Run) -> bool {
        self.process.as_ref().is_some_and(|process| process.run == run)
    }
}

/// The names of the node at a host: the id is another one after each lost disk.
pub(crate) fn member(host: usize, disks_lost: u64, zone: usize) -> Member {
    Member {
        id: NodeId(host as u64 + 1 + (disks_lost << 8)),
        name: format!("n{}", host + 1).into(),
        address: address(host, 0),
        zone: cartwheel_protocol::id::Zone(format!("z{}", zone + 1).into()),
        weight: 1,
    }
}

/// The low bits of an incarnation, which count the runs of its host.
const RUN_BITS: u32 = 12;

/// The incarnation of a host's run, counted from 1.
pub(crate) fn incarnation(host: usize, run: u64) -> Incarnation {
    Incarnation((host as u64 + 1) << RUN_BITS | run)
}

/// Replaces the incarnations in request ids by the names of their nodes: `r1@i3001` becomes
/// `r1@n3`. Request numbers are unique in a simulated cluster, so the ids remain distinct.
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

/// The address of a host after it has moved so many times.
pub(crate) fn address(host: usize, moves: u32) -> Arc<str> {
    format!("host{}:{}", host + 1, 7_400 + moves).into()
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
