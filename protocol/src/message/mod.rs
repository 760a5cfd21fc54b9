//! Messages between replicas: replication, reads, hinted handoff, anti-entropy and repair.
//!
//! A [`Message`] is opaque outside this crate. Drivers route it by partition and priority and never
//! inspect its body, so a protocol change does not affect them.

mod content;
mod delta;
mod kinds;
mod mutants;

use alloc::{sync::Arc, vec, vec::Vec};
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    id::{AddId, Incarnation, NodeId, RequestId},
    key::{Key, Partition},
    layout::{
        reap_page::{Reapable, sorted_items},
        view::ViewId,
    },
    merkle::{Branch, Differing, Sum},
    requests::request::{Request, Response},
    versions::object::{Digest, Object},
};

pub(crate) use self::delta::DeltaBody;
pub use self::{
    content::{Carried, Content},
    kinds::MESSAGE_KINDS,
};

/// One message from one replica to another. Any may be lost, delayed or duplicated, but a forwarded
/// register put, which the transport never duplicates (F1).
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Message {
    /// The view of the shard that sent it, when it decided to.
    pub(crate) view: ViewId,
    /// The partition, which chooses the receiving shard.
    pub(crate) partition: Partition,
    /// The body. Drivers carry it and do not look.
    pub(crate) body: Body,
}

/// The bodies of messages, in pairs of question and answer.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) enum Body {
    /// Hold this object in the slot of this owner.
    Put { request: RequestId, slot: NodeId, key: Key, object: Object },
    /// The object is durable here, in that slot.
    PutOk { request: RequestId, slot: NodeId },
    /// Send your copy of this key.
    Get { request: RequestId, key: Key },
    /// The sender's copy.
    GetOk { request: RequestId, answer: Answer },
    /// Merge this: your copy was seen to lack some of it. There is no answer.
    Repair { key: Key, object: Object },
    /// A hint: merge what the sender holds for you.
    Handoff { key: Key, object: Object, digest: Digest },
    /// The hint with this digest is durable here; `owner` says whether the sender owns the key.
    HandoffOk { key: Key, digest: Digest, owner: bool },
    /// Send a page of the partition's objects, in buckets with this `n`, after this key or from the
    /// start.
    Sync { n: u8, after: Option<Key> },
    /// The page, in the order of the keys. The next one begins after `next`; `None` if this was the
    /// last.
    SyncPage { n: u8, after: Option<Key>, objects: Arc<[(Key, Object)]>, next: Option<Key> },
    /// Compare your tree for buckets with this `n` with the sender's sums.
    Compare { n: u8, sums: Arc<[(Branch, Sum)]> },
    /// The branches that differ, of those whose sums add up to `of`; `None` if the tree is not
    /// complete.
    CompareOk { n: u8, of: Sum, differing: Option<Arc<[Differing]>> },
    /// Compare your records under these leaves, between two keys, with the sender's digests.
    Keys {
        n: u8,
        leaves: Arc<[Branch]>,
        after: Option<Key>,
        until: Option<Key>,
        keys: Arc<[(Key, Digest)]>,
    },
    /// The objects that the asker lacks, and the keys whose objects the sender wants. The next page
    /// begins after `next`; `None` if this was the last.
    KeysOk {
        n: u8,
        after: Option<Key>,
        next: Option<Key>,
        objects: Arc<[(Key, Object)]>,
        wanted: Arc<[Key]>,
    },
    /// Coordinate this request: the sender owns no copy.
    Forward { request: RequestId, asked: Request },
    /// The response to a forwarded request.
    ForwardOk { request: RequestId, response: Response },
    /// Send your copy of this key: the sender's was damaged.
    Recover { key: Key },
    /// The sender's copy, which is empty if it has none. A `damaged` copy holds only what was
    /// written since its corruption.
    RecoverOk { key: Key, object: Object, damaged: bool },
    /// Repeat your verdict on the reap round that began with this view.
    Judge,
    /// The sender's verdict on the reap round, and its incarnation.
    JudgeOk { fit: bool, incarnation: Incarnation },
    /// Drop this if it is still what you hold: all nodes are fit. There is no answer.
    Reap {
        floor: Option<AddId>,
        #[serde(deserialize_with = "sorted_items")]
        items: Arc<[Reapable]>,
    },
    /// The sender is in a reap round's view, above the one in which you sent an object: adopt it,
    /// and send again.
    Outdated,
    /// A message about a large object, which carries only the entries that the receiver lacks.
    Delta(DeltaBody),
}

/// The sender of a message, and the view that its shard had then.
#[derive(Clone, Copy)]
pub(crate) struct Sender {
    pub(crate) node: NodeId,
    pub(crate) view: ViewId,
}

/// The way in which copies of objects reach a node, apart from answers to reads.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Way {
    /// A coordinator's write comes to an owner.
    Replicated,
    /// A fallback holds it for a silent owner.
    Hinted,
    /// The holder of a hint hands it over.
    HandedOff,
    /// A read has found a stale owner.
    Repaired,
    /// Owners have compared their trees.
    Exchanged,
    /// A new owner catches up.
    CaughtUp,
    /// An owner's damaged record is repaired.
    Recovered,
}

/// What waits for a message. A driver that must choose handles messages by priority, and may delay
/// those that ask for a page.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Priority {
    /// A client's request.
    Request,
    /// Background work, which is handled as it comes.
    Background,
    /// A page of background work: the receiver decides when it answers, as a slow network would.
    Page,
}

/// One node's answer to a read.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) enum Answer {
    /// Nothing here.
    Absent,
    /// The copy.
    Found(Object),
    /// There is a record and it is damaged: never evidence of absence (W1).
    Damaged,
}

impl Body {
    /// The key that the message names, if any.
    pub(crate) fn key(&self) -> Option<&Key> {
        match self {
            Self::Put { key, .. }
            | Self::Get { key, .. }
            | Self::Repair { key, .. }
            | Self::Handoff { key, .. }
            | Self::HandoffOk { key, .. }
            | Self::Recover { key }
            | Self::RecoverOk { key, .. } => Some(key),
            Self::Delta(body) => body.key(),
            Self::Forward { asked, .. } => Some(&asked.key),
            Self::PutOk { .. }
            | Self::GetOk { .. }
            | Self::Sync { .. }
            | Self::SyncPage { .. }
            | Self::Compare { .. }
            | Self::CompareOk { .. }
            | Self::Keys { .. }
            | Self::KeysOk { .. }
            | Self::Judge
            | Self::JudgeOk { .. }
            | Self::Reap { .. }
            | Self::Outdated
            | Self::ForwardOk { .. } => None,
        }
    }
}

impl Body {
    /// Whether the message is an answer, so that a node handles it that is no member any more.
    pub(crate) fn is_answer(&self) -> bool {
        match self {
            Self::PutOk { .. }
            | Self::GetOk { .. }
            | Self::HandoffOk { .. }
            | Self::SyncPage { .. }
            | Self::CompareOk { .. }
            | Self::KeysOk { .. }
            | Self::RecoverOk { .. }
            | Self::JudgeOk { .. }
            | Self::Outdated
            | Self::ForwardOk { .. } => true,
            Self::Put { .. }
            | Self::Get { .. }
            | Self::Repair { .. }
            | Self::Handoff { .. }
            | Self::Sync { .. }
            | Self::Compare { .. }
            | Self::Keys { .. }
            | Self::Recover { .. }
            | Self::Reap { .. }
            | Self::Forward { .. } => false,
            // A question to former members too.
            Self::Judge => true,
            Self::Delta(body) => body.is_answer(),
        }
    }

    /// Whether the message brings an object that the receiver may merge.
    pub(crate) fn brings_object(&self) -> bool {
        match self {
            Self::Put { .. }
            | Self::GetOk { .. }
            | Self::Repair { .. }
            | Self::Handoff { .. }
            | Self::SyncPage { .. }
            | Self::KeysOk { .. }
            | Self::RecoverOk { .. } => true,
            Self::Delta(body) => body.brings_object(),
            Self::PutOk { .. }
            | Self::Get { .. }
            | Self::HandoffOk { .. }
            | Self::Sync { .. }
            | Self::Compare { .. }
            | Self::CompareOk { .. }
            | Self::Keys { .. }
            | Self::Recover { .. }
            | Self::Forward { .. }
            | Self::ForwardOk { .. }
            | Self::Judge
            | Self::JudgeOk { .. }
            | Self::Reap { .. }
            | Self::Outdated => false,
        }
    }
}

impl Message {
    /// The partition, by which a driver chooses the shard.
    pub fn partition(&self) -> Partition {
        self.partition
    }

    /// The key, if the message names exactly one.
    pub fn key(&self) -> Option<&Key> {
        self.body.key()
    }

    /// The request that the message belongs to, unless it is about a large object.
    pub fn request(&self) -> Option<RequestId> {
        let (Body::Put { request, .. }
        | Body::PutOk { request, .. }
        | Body::Get { request, .. }
        | Body::GetOk { request, .. }
        | Body::Forward { request, .. }
        | Body::ForwardOk { request, .. }) = self.body
        else {
            return None;
        };
        Some(request)
    }

    /// The copies of objects that the message brings to the node `to`, and the way they take.
    /// Deltas of large objects are no copies.
    pub fn copies(&self, to: NodeId) -> Option<(Way, Vec<&Object>)> {
        match &self.body {
            Body::Put { slot, object, .. } if *slot == to => Some((Way::Replicated, vec![object])),
            Body::Put { object, .. } => Some((Way::Hinted, vec![object])),
            Body::Handoff { object, .. } => Some((Way::HandedOff, vec![object])),
            Body::Repair { object, .. } => Some((Way::Repaired, vec![object])),
            Body::KeysOk { objects, .. } => Some((Way::Exchanged, all_of(objects))),
            Body::SyncPage { objects, .. } => Some((Way::CaughtUp, all_of(objects))),
            Body::RecoverOk { object, .. } if !object.is_new() => {
                Some((Way::Recovered, vec![object]))
            }
            Body::PutOk { .. }
            | Body::Get { .. }
            | Body::GetOk { .. }
            | Body::HandoffOk { .. }
            | Body::Sync { .. }
            | Body::Compare { .. }
            | Body::CompareOk { .. }
            | Body::Keys { .. }
            | Body::Forward { .. }
            | Body::ForwardOk { .. }
            | Body::Recover { .. }
            | Body::RecoverOk { .. }
            | Body::Judge
            | Body::JudgeOk { .. }
            | Body::Reap { .. }
            | Body::Outdated
            | Body::Delta(_) => None,
        }
    }

    /// Whether it is about keys, and not only about sums of trees: for whoever tells what happened.
    pub fn names_keys(&self) -> bool {
        !matches!(self.body, Body::Compare { .. } | Body::CompareOk { .. } | Body::Sync { .. })
    }

    /// Whether the sender says that it is fit in the reap round of its view (T1).
    pub fn claims_fitness(&self) -> bool {
        matches!(self.body, Body::JudgeOk { fit: true, .. })
    }

    /// The view of the sender.
    pub fn view(&self) -> ViewId {
        self.view
    }

    /// The priority for a driver that must choose.
    pub fn priority(&self) -> Priority {
        match &self.body {
            Body::Put { .. }
            | Body::PutOk { .. }
            | Body::Get { .. }
            | Body::GetOk { .. }
            | Body::Forward { .. }
            | Body::ForwardOk { .. } => Priority::Request,
            Body::Delta(body) => body.priority(),
            Body::Sync { .. } | Body::Keys { .. } => Priority::Page,
            Body::Repair { .. }
            | Body::Handoff { .. }
            | Body::HandoffOk { .. }
            | Body::SyncPage { .. }
            | Body::Compare { .. }
            | Body::CompareOk { .. }
            | Body::KeysOk { .. }
            | Body::Recover { .. }
            | Body::RecoverOk { .. }
            | Body::Judge
            | Body::JudgeOk { .. }
            | Body::Reap { .. }
            | Body::Outdated => Priority::Background,
        }
    }

    /// Whether the transport may deliver the message twice: any but a forwarded register put (F1).
    pub fn may_be_duplicated(&self) -> bool {
        match &self.body {
            Body::Forward { asked, .. } => asked.operation.is_repeatable(),
            Body::Put { .. }
            | Body::PutOk { .. }
            | Body::Get { .. }
            | Body::GetOk { .. }
            | Body::Repair { .. }
            | Body::Handoff { .. }
            | Body::HandoffOk { .. }
            | Body::Sync { .. }
            | Body::SyncPage { .. }
            | Body::Compare { .. }
            | Body::CompareOk { .. }
            | Body::Keys { .. }
            | Body::KeysOk { .. }
            | Body::Recover { .. }
            | Body::RecoverOk { .. }
            | Body::Judge
            | Body::JudgeOk { .. }
            | Body::Reap { .. }
            | Body::Outdated
            | Body::Delta(_)
            | Body::ForwardOk { .. } => true,
        }
    }
}

fn all_of(objects: &[(Key, Object)]) -> Vec<&Object> {
    objects.iter().map(|(_, object)| object).collect()
}

impl fmt::Display for Message {
    /// `Put default/k r1@i1 for n3 {…}`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.body {
            Body::Put { request, slot, key, object } => {
                write!(f, "Put {key} {request} for {slot} {object}")
            }
            Body::PutOk { request, slot } => write!(f, "PutOk {request} for {slot}"),
            Body::Get { request, key } => write!(f, "Get {key} {request}"),
            Body::GetOk { request, answer } => write!(f, "GetOk {request} {answer}"),
            Body::Repair { key, object } => write!(f, "Repair {key} {object}"),
            Body::Handoff { key, object, digest } => {
                write!(f, "Handoff {key} {object} {digest}")
            }
            Body::HandoffOk { key, digest, owner } => {
                write!(f, "HandoffOk {key} {digest}{}", if *owner { "" } else { " not owner" })
            }
            Body::Sync { n, after } => {
                write!(f, "Sync {} n={n}", self.partition)?;
                after.iter().try_for_each(|key| write!(f, " after {key}"))
            }
            Body::SyncPage { n, after, objects, next } => {
                write!(f, "SyncPage {} n={n}", self.partition)?;
                after.iter().try_for_each(|key| write!(f, " after {key}"))?;
                objects.iter().try_for_each(|(key, object)| write!(f, " {key} {object}"))?;
                f.write_str(if next.is_none() { ", all" } else { "" })
            }
            Body::Compare { n, sums } => {
                write!(f, "Compare {} n={n}", self.partition)?;
                sums.iter().try_for_each(|(branch, sum)| write!(f, " {branch} {sum}"))
            }
            Body::CompareOk { n, of, differing } => {
                write!(f, "CompareOk {} n={n} of {of}", self.partition)?;
                match differing.as_deref() {
                    None => f.write_str(" no tree"),
                    Some([]) => f.write_str(" equal"),
                    Some(differing) => differing.iter().try_for_each(|one| write_one(f, one)),
                }
            }
            Body::Keys { n, leaves, after, until, keys } => {
                write!(f, "Keys {} n={n}", self.partition)?;
                leaves.iter().try_for_each(|leaf| write!(f, " {leaf}"))?;
                after.iter().try_for_each(|key| write!(f, " after {key}"))?;
                until.iter().try_for_each(|key| write!(f, " until {key}"))?;
                keys.iter().try_for_each(|(key, digest)| write!(f, " {key} {digest}"))
            }
            Body::KeysOk { n, after, next, objects, wanted } => {
                write!(f, "KeysOk {} n={n}", self.partition)?;
                after.iter().try_for_each(|key| write!(f, " after {key}"))?;
                objects.iter().try_for_each(|(key, object)| write!(f, " {key} {object}"))?;
                wanted.iter().try_for_each(|key| write!(f, " wants {key}"))?;
                f.write_str(if next.is_none() { ", all" } else { "" })
            }
            Body::Forward { request, asked } => write!(f, "Forward {request} {asked}"),
            Body::ForwardOk { request, response } => write!(f, "ForwardOk {request} {response}"),
            Body::Recover { key } => write!(f, "Recover {key}"),
            Body::RecoverOk { key, object, damaged } => match (damaged, object.is_new()) {
                (false, true) => write!(f, "RecoverOk {key} absent"),
                (false, false) => write!(f, "RecoverOk {key} {object}"),
                (true, true) => write!(f, "RecoverOk {key} damaged"),
                (true, false) => write!(f, "RecoverOk {key} damaged, since then {object}"),
            },
            Body::Judge => write!(f, "Judge {}", self.partition),
            Body::JudgeOk { fit, incarnation } => {
                let not = if *fit { "" } else { "not " };
                write!(f, "JudgeOk {} {not}fit {incarnation}", self.partition)
            }
            Body::Reap { floor, items } => write_items(f, self.partition, items, *floor),
            Body::Outdated => f.write_str("Outdated"),
            Body::Delta(body) => body.fmt(f),
        }
    }
}

fn write_one(f: &mut fmt::Formatter<'_>, (branch, children): &Differing) -> fmt::Result {
    write!(f, " {branch} [")?;
    for (at, (digit, sum)) in children.iter().enumerate() {
        write!(f, "{}{digit:x} {sum}", if at == 0 { "" } else { " " })?;
    }
    f.write_str("]")
}

fn write_items(
    f: &mut fmt::Formatter<'_>,
    partition: Partition,
    items: &[Reapable],
    floor: Option<AddId>,
) -> fmt::Result {
    write!(f, "Reap {partition}")?;
    items.iter().try_for_each(|item| write!(f, " {item}"))?;
    floor.iter().try_for_each(|floor| write!(f, " up to {floor}"))
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Absent => f.write_str("absent"),
            Self::Found(object) => object.fmt(f),
            Self::Damaged => f.write_str("damaged"),
        }
    }
}
