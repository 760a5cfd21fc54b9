//! The inputs and effects of a replica.

use alloc::{sync::Arc, vec::Vec};
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    id::{AddId, NodeId, RequestId},
    key::{Key, Partition},
    latency::Latency,
    membership::ClusterTime,
    merkle::TreeId,
    message::Message,
    replica::repair::barrier::PassScope,
    requests::request::{Request, Response},
    ring::{
        reap_page::ReapPage,
        view::{View, ViewId},
    },
    versions::object::Object,
};

/// An event that the driver passes to a replica.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Input {
    /// A client's request. The caller numbers requests; [`Effect::Reply`] repeats the number.
    Request {
        /// The request number, unique within this incarnation.
        number: u64,
        /// The request.
        request: Request,
    },
    /// Cancels a read whose client no longer waits; no reply is sent. Other requests are
    /// unaffected.
    Abandon {
        /// The number given in [`Input::Request`].
        number: u64,
    },
    /// A message from a peer.
    Message {
        /// The sender, as identified by the transport.
        from: NodeId,
        /// The message.
        message: Message,
    },
    /// A timer that was set and not cancelled has fired.
    Timeout(Timer),
    /// An fsync has completed: all writes up to and including the step that requested it are
    /// durable.
    Synced(SyncToken),
    /// The view to adopt. It is the first input after a start; Membership has persisted it.
    View(Arc<View>),
    /// The failure detector has started or stopped suspecting a peer. This affects routing, but
    /// never safety.
    Suspect {
        /// The peer.
        node: NodeId,
        /// Whether it is suspected.
        suspected: bool,
    },
    /// The connection to a peer has opened, or it has closed or could not be opened. A sloppy read
    /// waits only for connected owners (Q4). A peer counts as connected until this says otherwise.
    Connection {
        /// The peer.
        node: NodeId,
        /// Whether messages can be sent to it.
        is_open: bool,
    },
    /// The measured response times of a peer have changed. This affects timers and routing, but
    /// never safety.
    Latency {
        /// The peer.
        node: NodeId,
        /// Its expected response times.
        latency: Latency,
    },
    /// The level of free disk space has changed (H2). The initial level is [`FreeSpace::Ample`].
    Space(FreeSpace),
    /// The cluster's time, from
    /// [`ClusterClock::replica_time`](crate::membership::ClusterClock::replica_time). It has no
    /// effects, and only tells a cart which ids are from the future (C1).
    Time(ClusterTime),
    /// Starts a reap run over the partitions whose first owner is this node (T1), unless one is in
    /// progress. [`Report::ReapEnded`] reports its end.
    Reap(ReapRun),
    /// Requests a pass of a [`crate::Barrier`] (B1).
    Barrier(PassScope),
}

/// The parameters of a reap run.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct ReapRun {
    /// The newest cancelled add_id that may be reaped; `None` keeps all. Additions with ids up to a
    /// reaped one are refused afterwards, so it must be older than any id that a client may still
    /// send.
    pub bound: Option<AddId>,
    /// How old a reaped add_id must also be by the slowest node's clock, in milliseconds.
    pub min_age_ms: u64,
    /// The partition at which the run starts or resumes.
    pub from: Partition,
}

impl ReapRun {
    /// Returns a run over all partitions, without a minimum age.
    pub fn up_to(bound: Option<AddId>) -> Self {
        Self { bound, min_age_ms: 0, from: Partition(0) }
    }
}

/// The level of free disk space, from the most to the least (H2).
///
/// Reads, reaping, deletes, cancellations and writes to the [system
/// bucket](crate::bucket::SYSTEM_BUCKET) are allowed at every level, because they are needed to
/// free space.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub enum FreeSpace {
    /// At least the reserve is free.
    Ample,
    /// Less than the reserve is free: clients' writes that add data are refused.
    Short,
    /// Less is free than the next compaction may need: merges that grow a record are refused too.
    /// They are not acknowledged, so their senders keep them.
    Critical,
}

/// An action for the driver to execute. Effects must be executed in order.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Effect {
    /// Send a client its response. Each request gets exactly one, unless it is abandoned or the
    /// process ends first.
    Reply {
        /// The number given in [`Input::Request`].
        number: u64,
        /// The response.
        response: Response,
    },
    /// Send to a peer, at most once, without waiting for the step's writes.
    Send {
        /// The receiver, never this node.
        to: NodeId,
        /// The message.
        message: Message,
    },
    /// Fsync all writes up to and including this step's, then return the token as
    /// [`Input::Synced`].
    Sync(SyncToken),
    /// Set a timer, or reset it if it is already running.
    SetTimer {
        /// The timer.
        timer: Timer,
        /// The delay from now, in milliseconds.
        after_ms: u32,
        /// Whether this is a pause between pages of background work, which the driver may extend
        /// while request latency is high (paper §6.5). True for [`Timer::HandoffPage`],
        /// [`Timer::Recover`] within a pass, [`Timer::CatchUp`] between pages, [`Timer::Trees`]
        /// within a scan, [`Timer::AntiEntropy`] between exchanges or pages, and
        /// [`Timer::Barrier`] between batches.
        yields: bool,
    },
    /// Cancel the timer if it is set.
    CancelTimer(Timer),
    /// Pass a report to the node, for Membership or for metrics.
    Report(Report),
}

/// The continuation to run after an fsync. It is self-contained, so the replica does not track
/// pending fsyncs; a crash loses it together with the writes that it waits for.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub enum SyncToken {
    /// The coordinator's local write for this request, made in this view, is durable.
    Coordinated(RequestId, ViewId),
    /// Catch-up from one source is complete and durable, for one partition and replication factor.
    Merged {
        /// The partition, and the replication factor of the buckets.
        tree: TreeId,
        /// The owner from which the data was fetched.
        source: NodeId,
        /// The joint view in which its pages were read.
        view: ViewId,
    },
    /// The node is not a member in this view, and the shard has handed off all its records.
    Drained(ViewId),
    /// This accept-loss request has cleared a record's corruption mark.
    LossAccepted(RequestId),
    /// This node started a reap round in this view, and its own positive verdict may now be counted
    /// (T1).
    Judged(ViewId),
    /// An acknowledgement to send.
    Acknowledge {
        /// The receiver.
        to: NodeId,
        /// The acknowledgement.
        message: Message,
    },
    /// The barrier pass with this number has pushed all its records (B1).
    Barrier(u64),
}

/// The named timers of a replica. A stale timer is a no-op.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Timer {
    /// A replica has not responded in time: try a fallback, or retransmit.
    Fallback(RequestId),
    /// The request has timed out.
    Deadline(RequestId),
    /// A sloppy read has waited long enough for its owners: any R nodes suffice from now on (Q4).
    OwnerWait(RequestId),
    /// It is time to look for hints to deliver.
    Handoff,
    /// The next page of hints is due.
    HandoffPage,
    /// The offers to this peer have timed out, or the pause after its refusal is over.
    Transfer(NodeId),
    /// The next catch-up page is due, or a page request has timed out.
    CatchUp,
    /// The next page of the scan that builds Merkle trees is due.
    Trees,
    /// The next anti-entropy exchange is due, or the current one has timed out.
    AntiEntropy,
    /// The trees that are being written are due for anti-entropy again.
    BusyTrees,
    /// The next corruption scan or repair attempt is due.
    Recover,
    /// The next page of a purge or reap run is due, or something that the run awaits is overdue.
    Reap,
    /// The next batch of a barrier pass is due, or the current one has timed out.
    Barrier,
}

/// An event that a replica reports to its node.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Report {
    /// A message has arrived from a suspected peer.
    Responded(NodeId),
    /// A peer has not responded in time.
    Silent(NodeId),
    /// A peer has a newer view.
    Newer(NodeId),
    /// The shard has adopted this view.
    Adopted(ViewId),
    /// The shard has durably caught up on all its partitions in this joint view (L3).
    CaughtUp(ViewId),
    /// The node is not a member in this view, and the shard has handed off all its records (H3).
    Drained(ViewId),
    /// The shard has completed anti-entropy for every tree with every other owner in this view.
    /// Reported only while a former member is draining.
    ComparedAll(ViewId),
    /// The shard has found a corrupt record whose repair needs a view newer than this one (W1).
    Corrupt(ViewId),
    /// The shard wants to begin a reap round (T1).
    Reap {
        /// The view to bump.
        view: ViewId,
        /// The objects to reap in the round.
        page: Arc<ReapPage>,
        /// The newest cancelled add_id of the page.
        floor: Option<AddId>,
        /// How far the view's floor must stay behind the slowest clock, in milliseconds.
        min_age_ms: u64,
    },
    /// The shard's verdict in a reap round. This and the following reports are for metrics and
    /// status.
    Judged {
        /// Whether the shard agreed that the page is safe to reap.
        fit: bool,
    },
    /// The amount of data that a reap round or a purge has freed at this node.
    Reaped(Freed),
    /// A reap run has ended.
    ReapEnded {
        /// The reason.
        end: ReapEnd,
        /// The partition at which an interrupted run can be resumed.
        partition: Partition,
        /// The number of rounds that have reaped something.
        rounds: u32,
        /// The number of pages in which keys were skipped, because they changed, their replicas
        /// differ or the view kept changing.
        given_up: u32,
    },
    /// An anti-entropy exchange has ended.
    Compared {
        /// The tree.
        tree: TreeId,
        /// The partner.
        with: NodeId,
        /// The result.
        outcome: Compared,
    },
}

/// The result of an anti-entropy exchange.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Compared {
    /// The roots were equal.
    Equal,
    /// This many keys differed and were merged in both directions. Zero means that a tree did not
    /// match its data.
    Differed(u32),
    /// The exchange failed: the partner is suspected, has timed out, or has an incomplete tree.
    Missed,
}

/// The reason why a reap run ended.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum ReapEnd {
    /// All partitions were reaped.
    Done,
    /// The given node is unreachable, and may store data that reaping would let reappear.
    Away(NodeId),
    /// A membership change is in progress.
    Changing,
    /// The view was not bumped: this node is no longer a member, or has voted on a change.
    NotBumped,
}

/// The amount of data that a reap round has freed at one owner.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Freed {
    /// Records that were removed.
    pub records: u64,
    /// Cancelled add_ids, including those of removed records.
    pub cancelled: u64,
    /// Entries of version vectors, including those of removed records.
    pub clock_entries: u64,
    /// The approximate encoded size of the freed data, in bytes.
    pub bytes: u64,
}

impl Freed {
    pub(crate) fn add(&mut self, key: &Key, before: &Object, after: Option<&Object>) {
        let count = |of: fn(&Object) -> usize| (of(before) - after.map_or(0, of)) as u64;
        self.records += u64::from(after.is_none());
        self.cancelled += count(|object| object.cancelled().len());
        self.clock_entries += count(|object| object.seen().len());
        let name = if after.is_none() { key.name.len() } else { 0 };
        self.bytes += name as u64 + count(Object::size_hint);
    }
}

/// The effects of one step, in order.
pub type Effects = Vec<Effect>;

impl fmt::Display for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Request { number, request } => write!(f, "request r{number} {request}"),
            Self::Abandon { number } => write!(f, "abandon r{number}"),
            Self::Message { from, message } => write!(f, "{from}: {message}"),
            Self::Timeout(timer) => write!(f, "timeout {timer}"),
            Self::Synced(token) => write!(f, "synced {token}"),
            Self::View(view) => write!(f, "view {}", view.id()),
            Self::Suspect { node, suspected: true } => write!(f, "suspect {node}"),
            Self::Suspect { node, suspected: false } => write!(f, "trust {node}"),
            Self::Connection { node, is_open: true } => write!(f, "connected to {node}"),
            Self::Connection { node, is_open: false } => write!(f, "disconnected from {node}"),
            Self::Latency { node, latency: Latency { read_ms, write_ms } } => {
                write!(f, "{node} reads in {read_ms} ms and writes in {write_ms} ms")
            }
            Self::Barrier(scope) => write!(f, "barrier pass over {scope}"),
            Self::Time(ClusterTime { unix_ms, is_agreed }) => {
                write!(f, "time {unix_ms} ms{}", if *is_agreed { "" } else { ", not agreed" })
            }
            Self::Space(FreeSpace::Ample) => f.write_str("space free"),
            Self::Space(FreeSpace::Short) => f.write_str("space short"),
            Self::Space(FreeSpace::Critical) => f.write_str("space critical"),
            Self::Reap(ReapRun { bound: Some(bound), .. }) => write!(f, "reap up to {bound}"),
            Self::Reap(ReapRun { bound: None, .. }) => f.write_str("reap"),
        }
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Reply { number, response } => write!(f, "reply r{number} {response}"),
            Self::Send { to, message } => write!(f, "→ {to} {message}"),
            Self::Sync(token) => write!(f, "sync {token}"),
            Self::SetTimer { timer, after_ms, yields } => {
                write!(f, "set {timer} {after_ms} ms{}", if *yields { " or later" } else { "" })
            }
            Self::CancelTimer(timer) => write!(f, "cancel {timer}"),
            Self::Report(report) => write!(f, "report {report}"),
        }
    }
}

impl fmt::Display for SyncToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Coordinated(request, _) => write!(f, "coordinated {request}"),
            Self::Merged { tree, source, view } => {
                write!(f, "merged {tree} of {source} in {view}")
            }
            Self::Drained(view) => write!(f, "drained in {view}"),
            Self::Barrier(pass) => write!(f, "barrier pass {pass}"),
            Self::LossAccepted(request) => write!(f, "loss accepted {request}"),
            Self::Judged(view) => write!(f, "judged in {view}"),
            Self::Acknowledge { to, message } => write!(f, "→ {to} {message}"),
        }
    }
}

impl fmt::Display for Timer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fallback(request) => write!(f, "fallback {request}"),
            Self::Deadline(request) => write!(f, "deadline {request}"),
            Self::OwnerWait(request) => write!(f, "owner-wait {request}"),
            Self::Handoff => f.write_str("handoff"),
            Self::HandoffPage => f.write_str("handoff-page"),
            Self::Transfer(peer) => write!(f, "transfer {peer}"),
            Self::CatchUp => f.write_str("catch-up"),
            Self::Trees => f.write_str("trees"),
            Self::AntiEntropy => f.write_str("anti-entropy"),
            Self::BusyTrees => f.write_str("busy-trees"),
            Self::Barrier => f.write_str("barrier"),
            Self::Recover => f.write_str("recover"),
            Self::Reap => f.write_str("reap"),
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Responded(node) => write!(f, "{node} answered"),
            Self::Silent(node) => write!(f, "{node} silent"),
            Self::Newer(node) => write!(f, "{node} has a newer view"),
            Self::Adopted(view) => write!(f, "adopted {view}"),
            Self::CaughtUp(view) => write!(f, "caught up in {view}"),
            Self::Drained(view) => write!(f, "drained in {view}"),
            Self::ComparedAll(view) => write!(f, "all trees compared in {view}"),
            Self::Corrupt(view) => write!(f, "corruption found in {view}"),
            Self::Reap { view, page, floor: None, .. } => write!(f, "reap {page} above {view}"),
            Self::Reap { view, page, floor: Some(floor), .. } => {
                write!(f, "reap {page} above {view}, up to {floor}")
            }
            Self::Judged { fit } => write!(f, "{}fit", if *fit { "" } else { "not " }),
            Self::Reaped(freed) => write!(f, "reaped {freed}"),
            Self::ReapEnded { end, rounds, given_up, .. } => {
                write!(f, "reaping ended: {end}, {rounds} rounds, {given_up} pages given up")
            }
            Self::Compared { tree, with, outcome } => {
                write!(f, "{tree} compared with {with}: ")?;
                match outcome {
                    Compared::Equal => f.write_str("equal"),
                    Compared::Differed(keys) => write!(f, "{keys} keys differed"),
                    Compared::Missed => f.write_str("missed"),
                }
            }
        }
    }
}

impl fmt::Display for ReapEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done => f.write_str("done"),
            Self::Away(node) => write!(f, "{node} is away"),
            Self::Changing => f.write_str("a membership change is in progress"),
            Self::NotBumped => f.write_str("the view was not bumped"),
        }
    }
}

impl fmt::Display for Freed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { records, cancelled, clock_entries, bytes } = self;
        write!(f, "{records} records, {cancelled} cancelled ids, {clock_entries} clock entries, ")?;
        write!(f, "about {bytes} bytes")
    }
}
