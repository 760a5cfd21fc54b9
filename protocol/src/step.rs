//! The inputs and effects of a replica.

use alloc::{sync::Arc, vec::Vec};
use core::fmt;

use crate::{
    id::{AddId, NodeId, RequestId},
    key::Key,
    layout::{
        reap_page::ReapPage,
        view::{View, ViewId},
    },
    merkle::TreeId,
    message::Message,
    requests::request::{Request, Response},
    versions::object::Object,
};

/// Everything that can happen to a replica.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Input {
    /// A client's request. The caller numbers requests; [`Effect::Reply`] repeats the number.
    Request {
        /// Unique within the run of this process.
        number: u64,
        /// The request.
        request: Request,
    },
    /// Nobody waits for the response to a read any more: it ends without one. Nothing happens for
    /// any other request, which goes on.
    Abandon {
        /// The caller's number of the request.
        number: u64,
    },
    /// A message of a peer.
    Message {
        /// The sender, as the transport knows it.
        from: NodeId,
        /// The message.
        message: Message,
    },
    /// A timer that was set and not cancelled has fired.
    Timeout(Timer),
    /// All writes of the step that asked for this barrier, and of those before it, are on disk.
    Synced(Ticket),
    /// The view to adopt. It is the first input after a start; Membership has persisted it.
    View(Arc<View>),
    /// A change of the failure detector's opinion of a peer. It only chooses fallbacks.
    Suspect {
        /// The peer.
        node: NodeId,
        /// Whether it is suspected.
        suspected: bool,
    },
    /// Free disk space has reached another level (H2). After a start a replica assumes that it is
    /// ample.
    Space(FreeSpace),
    /// Begin a run of reap rounds over the partitions of which this node is the first owner (T1),
    /// unless a run is under way. [`Fact::ReapEnded`] reports its end.
    Reap {
        /// The newest cancelled add_id that may go; `None` keeps all. Later additions with such an
        /// id are refused, so it must be older than any that a client may still send.
        bound: Option<AddId>,
    },
}

/// The level of free disk space, from the most to the least (H2).
///
/// Reads, reaping, deletes, cancellations and writes to the
/// [system bucket](crate::bucket::SYSTEM_BUCKET) go on at every level, because freeing space takes
/// all of them.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum FreeSpace {
    /// At least the reserve is free.
    Ample,
    /// Less than the reserve is free: clients' writes that add data are refused.
    Short,
    /// Less is free than the next compaction may need: merges that grow a record are refused too.
    /// They are not acknowledged, so their senders keep them.
    Critical,
}

/// What the driver must do, in order.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Effect {
    /// Send a client its response. Each request gets exactly one, unless it is abandoned or the
    /// process ends first.
    Reply {
        /// The caller's number of the request.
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
    /// Hand the ticket back when all writes up to and including this step's are on disk.
    Sync(Ticket),
    /// Set a timer; it replaces the same timer if that is set.
    SetTimer {
        /// The timer.
        timer: Timer,
        /// The delay from now, in milliseconds.
        after_ms: u32,
        /// Whether it may fire later: it is the pause before the next page of background work,
        /// which the driver makes longer while foreground requests suffer (paper §6.5). That holds
        /// for [`Timer::Handoff`] and [`Timer::Recover`] within a pass, [`Timer::CatchUp`] between
        /// two pages, [`Timer::Trees`] within a scan and [`Timer::AntiEntropy`] between two
        /// exchanges or pages.
        yields: bool,
    },
    /// Cancel the timer if it is set.
    CancelTimer(Timer),
    /// Report a fact to Membership.
    Report(Fact),
}

/// The continuation of a step after its barrier. It is a value, not a number, so nothing has to be
/// remembered; a crash loses it together with the writes that it waits for.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Ticket {
    /// The coordinator's own copy is durable, as it was written while the request counted in this
    /// view.
    Coordinated(RequestId, ViewId),
    /// All that a source held of a partition, for buckets of one replication factor, is merged and
    /// durable.
    Merged {
        /// The partition, and the replication factor of the buckets.
        tree: TreeId,
        /// The source.
        source: NodeId,
        /// The joint view in which its pages were read.
        view: ViewId,
    },
    /// The node, which is no member in this view, holds nothing any more.
    Drained(ViewId),
    /// The mark of a damaged record is gone, as this request asked.
    LossAccepted(RequestId),
    /// This node, which began a reap round with this view, is fit itself (T1).
    Judged(ViewId),
    /// An acknowledgement to send.
    Acknowledge {
        /// The receiver.
        to: NodeId,
        /// The acknowledgement.
        message: Message,
    },
}

/// The named timers of a replica. One that fires after it lost its meaning does nothing.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Timer {
    /// An owner was silent for so long that a fallback is asked.
    Fallback(RequestId),
    /// The client waits no longer.
    Deadline(RequestId),
    /// The next page of hints is due.
    Handoff,
    /// The next page of catching up is due, or pages that were asked for did not come.
    CatchUp,
    /// The next page of a scan for trees is due.
    Trees,
    /// The next exchange of trees is due, or a partner was silent.
    AntiEntropy,
    /// The next search for damaged records is due, and other owners are asked about known ones.
    Recover,
    /// The next page of a run of reaping is due, or a node was silent.
    Reap,
}

/// What a replica reports to its node.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Fact {
    /// A suspected peer has answered.
    Answered(NodeId),
    /// A peer has not answered in time.
    Silent(NodeId),
    /// A peer has a newer view.
    Newer(NodeId),
    /// The shard has adopted this view.
    Adopted(ViewId),
    /// The shard has merged, durably and in this joint view, all that it must before the change may
    /// finish (L3).
    CaughtUp(ViewId),
    /// The shard holds nothing any more in this view, in which the node is no member (H3).
    Drained(ViewId),
    /// The shard has compared every tree with every other owner in this view, and merged what
    /// differed. It is told only while a former member drains.
    ComparedAll(ViewId),
    /// The shard has found damage in this view, or before it, that can only be repaired in a newer
    /// one (W1).
    Damaged(ViewId),
    /// The shard wants to begin a reap round (T1).
    Reap {
        /// The view to raise.
        view: ViewId,
        /// The page of the round.
        page: Arc<ReapPage>,
        /// The newest cancelled add_id of the page.
        floor: Option<AddId>,
    },
    /// The shard's verdict in a reap round. Like all facts that follow it is for metrics and
    /// status.
    Judged {
        /// Whether it was fit.
        fit: bool,
    },
    /// A round has freed this at this owner.
    Reaped(Freed),
    /// A run of reaping is over.
    ReapEnded {
        /// The reason.
        end: ReapEnd,
        /// The number of finished rounds.
        rounds: u32,
        /// The number of pages that were given up: a node was not fit, or silent, or the view
        /// changed, again and again.
        given_up: u32,
    },
    /// An exchange of trees has ended.
    Compared {
        /// The tree.
        tree: TreeId,
        /// The partner.
        with: NodeId,
        /// The result.
        outcome: Compared,
    },
}

/// The result of an exchange of trees.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Compared {
    /// The roots were equal.
    Equal,
    /// This number of keys differed, and were merged here and sent to the partner; with 0 a tree
    /// was wrong.
    Differed(u32),
    /// Unknown: the partner is suspected, silent, or its tree is not complete.
    Missed,
}

/// Why a run of reaping is over.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum ReapEnd {
    /// All partitions were reaped.
    Done,
    /// This node is away, and may hold what would come back.
    Away(NodeId),
    /// A change of the layout is under way.
    Changing,
    /// The view was not raised: this node is no member any more, or has voted on a change.
    NotRaised,
}

/// What a reap round has freed at one owner.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Freed {
    /// Records that were removed.
    pub records: u64,
    /// Cancelled add_ids, including those of removed records.
    pub cancelled: u64,
    /// Entries of version vectors, including those of removed records.
    pub clock_entries: u64,
    /// Their encoded size in bytes, about.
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
            Self::Synced(ticket) => write!(f, "synced {ticket}"),
            Self::View(view) => write!(f, "view {}", view.id()),
            Self::Suspect { node, suspected: true } => write!(f, "suspect {node}"),
            Self::Suspect { node, suspected: false } => write!(f, "trust {node}"),
            Self::Space(FreeSpace::Ample) => f.write_str("space free"),
            Self::Space(FreeSpace::Short) => f.write_str("space short"),
            Self::Space(FreeSpace::Critical) => f.write_str("space critical"),
            Self::Reap { bound: Some(bound) } => write!(f, "reap up to {bound}"),
            Self::Reap { bound: None } => f.write_str("reap"),
        }
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Reply { number, response } => write!(f, "reply r{number} {response}"),
            Self::Send { to, message } => write!(f, "→ {to} {message}"),
            Self::Sync(ticket) => write!(f, "sync {ticket}"),
            Self::SetTimer { timer, after_ms, yields } => {
                write!(f, "set {timer} {after_ms} ms{}", if *yields { " or later" } else { "" })
            }
            Self::CancelTimer(timer) => write!(f, "cancel {timer}"),
            Self::Report(fact) => write!(f, "report {fact}"),
        }
    }
}

impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Coordinated(request, _) => write!(f, "coordinated {request}"),
            Self::Merged { tree, source, view } => {
                write!(f, "merged {tree} of {source} in {view}")
            }
            Self::Drained(view) => write!(f, "drained in {view}"),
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
            Self::Handoff => f.write_str("handoff"),
            Self::CatchUp => f.write_str("catch-up"),
            Self::Trees => f.write_str("trees"),
            Self::AntiEntropy => f.write_str("anti-entropy"),
            Self::Recover => f.write_str("recover"),
            Self::Reap => f.write_str("reap"),
        }
    }
}

impl fmt::Display for Fact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Answered(node) => write!(f, "{node} answered"),
            Self::Silent(node) => write!(f, "{node} silent"),
            Self::Newer(node) => write!(f, "{node} has a newer view"),
            Self::Adopted(view) => write!(f, "adopted {view}"),
            Self::CaughtUp(view) => write!(f, "caught up in {view}"),
            Self::Drained(view) => write!(f, "drained in {view}"),
            Self::ComparedAll(view) => write!(f, "all trees compared in {view}"),
            Self::Damaged(view) => write!(f, "damage found in {view}"),
            Self::Reap { view, page, floor: None } => write!(f, "reap {page} above {view}"),
            Self::Reap { view, page, floor: Some(floor) } => {
                write!(f, "reap {page} above {view}, up to {floor}")
            }
            Self::Judged { fit } => write!(f, "{}fit", if *fit { "" } else { "not " }),
            Self::Reaped(freed) => write!(f, "reaped {freed}"),
            Self::ReapEnded { end, rounds, given_up } => {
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
            Self::Changing => f.write_str("a change is under way"),
            Self::NotRaised => f.write_str("the view was not raised"),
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
