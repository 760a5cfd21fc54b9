//! Messages between replicas: replication, reads, hinted handoff, anti-entropy and repair.
//!
//! A [`Message`] is opaque outside this crate. Drivers route it by partition and priority and never
//! inspect its body, so a protocol change does not affect them.

mod content;
mod delta;
mod kinds;

use alloc::{sync::Arc, vec, vec::Vec};
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    id::{AddId, Incarnation, NodeId, RequestId},
    key::{Key, Partition},
    merkle::{Branch, Differing, Sum},
    requests::request::{Request, Response},
    ring::{
        reap_page::{Reapable, sorted_items},
        view::ViewId,
    },
    versions::object::{Digest, Object},
};

pub(crate) use self::delta::DeltaBody;
pub use self::{
    content::{Carried, Content},
    kinds::MESSAGE_KINDS,
};

/// Up to this many digests are too little work to be throttled as a page. Sparse hints make
/// hundreds of such messages.
const FEW_OFFERS: usize = 16;

/// A message between replicas. Any message may be lost, delayed or duplicated, except that the
/// transport must never duplicate a forwarded register put (F1).
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Message {
    /// The sender's view when it created the message.
    pub(crate) view: ViewId,
    /// The partition, which determines the receiving shard.
    pub(crate) partition: Partition,
    /// The payload, which is opaque to drivers.
    pub(crate) body: Body,
}

/// The payload of a message. Most variants form request and response pairs.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) enum Body {
    /// Replicates a write, to fill the slot of the owner `slot`.
    Put { request: RequestId, slot: NodeId, key: Key, object: Object },
    /// Acknowledges that a write is durable at the sender, for the slot of the owner `slot`.
    PutOk { request: RequestId, slot: NodeId },
    /// Requests the receiver's replica of `key`.
    Get { request: RequestId, key: Key },
    /// The result of reading the sender's replica.
    GetOk { request: RequestId, result: ReadResult },
    /// Read repair: delivers the merged object to a stale owner. There is no response.
    Repair { key: Key, object: Object },
    /// Hinted handoff or a barrier: offers records to one of their owners.
    Handoff { offers: Arc<[Offer]> },
    /// The receipt for each offered digest.
    HandoffOk { receipts: Arc<[(Digest, Receipt)]> },
    /// Catch-up: requests a page of the partition's objects in buckets with replication factor `n`,
    /// after the key `after` and up to `until`. It is to omit those whose digests are `known`.
    Sync {
        n: u8,
        requester: Incarnation,
        after: Option<Key>,
        until: Option<Key>,
        known: Arc<[Digest]>,
    },
    /// A catch-up page, in key order. The next page starts after `next`, which is `None` on the
    /// last page.
    SyncPage {
        n: u8,
        requester: Incarnation,
        after: Option<Key>,
        objects: Arc<[(Key, Object)]>,
        next: Option<Key>,
    },
    /// Anti-entropy: requests a comparison of `sums` with the receiver's Merkle tree for
    /// replication factor `n`. A barrier sends a nonce in place of a sum, to learn a branch's
    /// children; that difference says nothing about the trees.
    Compare { n: u8, sums: Arc<[(Branch, Sum)]>, is_nonce: bool },
    /// The branches that differ, or `None` if the sender's tree is incomplete. `of` identifies the
    /// request by the total of its sums.
    CompareOk { n: u8, of: Sum, differing: Option<Arc<[Differing]>> },
    /// Anti-entropy: requests a comparison of the sender's per-key digests for a key range within
    /// `leaves`.
    Keys {
        n: u8,
        leaves: Arc<[Branch]>,
        after: Option<Key>,
        until: Option<Key>,
        keys: Arc<[(Key, Digest)]>,
    },
    /// The objects that the requester lacks, and the keys that it should send in return. The next
    /// page starts after `next`, which is `None` on the last page.
    KeysOk {
        n: u8,
        after: Option<Key>,
        next: Option<Key>,
        objects: Arc<[(Key, Object)]>,
        wanted: Arc<[Key]>,
    },
    /// Forwards a client request from a non-owner to the owner that should coordinate it.
    Forward { request: RequestId, asked: Request },
    /// The response to a forwarded request.
    ForwardOk { request: RequestId, response: Response },
    /// Requests the receiver's replica of `key`, to repair the sender's corrupt record.
    Recover { key: Key },
    /// The sender's object, empty if it has none. If `corrupt` is set, it contains only the writes
    /// since the corruption.
    RecoverOk { key: Key, object: Object, corrupt: bool },
    /// Requests a retransmission of the receiver's verdict for the reap round of the message's
    /// view.
    Judge,
    /// The sender's verdict on the reap round, and its incarnation.
    JudgeOk { fit: bool, incarnation: Incarnation },
    /// Commits a reap round to which all nodes agreed: the receiver reaps each item that is still
    /// unchanged. There is no response.
    Reap {
        floor: Option<AddId>,
        #[serde(deserialize_with = "sorted_items")]
        items: Arc<[Reapable]>,
    },
    /// Rejects an object that was sent in a view from before a reap round, or a message about a
    /// deleted bucket. The receiver must adopt the newer view before it retransmits.
    Outdated,
    /// A message that carries only the part of an object that the receiver lacks.
    Delta(DeltaBody),
}

/// A version of a record that its holder offers to an owner (H4).
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Offer {
    /// The key.
    pub key: Key,
    /// The digest of the key and the object, by which the receipt names the offer.
    pub digest: Digest,
    /// The object, if the owner wants it or probably lacks it.
    pub object: Option<Object>,
}

/// An owner's response to an [`Offer`].
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Receipt {
    /// The owner's durable record includes the offered version.
    Held,
    /// The owner's record has another digest, so it needs the object.
    Wanted,
    /// The owner has no space for the object, or its view lacks the bucket.
    Refused,
}

/// The sender of a message, and its view at the time of sending.
#[derive(Clone, Copy)]
pub(crate) struct Sender {
    pub(crate) node: NodeId,
    pub(crate) view: ViewId,
}

/// The mechanism by which an object is replicated to a node.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum ReplicationPath {
    /// A coordinator replicates a write to an owner.
    Replicated,
    /// A coordinator sends a write to a fallback, which stores a hint.
    Hinted,
    /// Hinted handoff delivers a hint to an owner.
    HandedOff,
    /// Read repair updates a stale owner.
    Repaired,
    /// Anti-entropy transfers an object that differs between owners.
    Exchanged,
    /// A new owner catches up.
    CaughtUp,
    /// An owner's corrupt record is repaired.
    Recovered,
}

/// A message's scheduling class. Under load, a driver handles messages by priority and may delay
/// page requests.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Priority {
    /// A client's request.
    Request,
    /// Background work that is not throttled.
    Background,
    /// A request for a page of background work, which the receiver may delay.
    Page,
}

/// The result of reading one replica.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) enum ReadResult {
    /// The replica has no record of the key.
    Absent,
    /// The replica's object.
    Found(Object),
    /// The record is corrupt. This must never be treated as "not found" (W1).
    Corrupt,
}

impl Body {
    /// Returns the key, if the message concerns exactly one.
    pub(crate) fn key(&self) -> Option<&Key> {
        match self {
            Self::Put { key, .. }
            | Self::Get { key, .. }
            | Self::Repair { key, .. }
            | Self::Recover { key }
            | Self::RecoverOk { key, .. } => Some(key),
            Self::Delta(body) => body.key(),
            Self::Forward { asked, .. } => Some(&asked.key),
            Self::PutOk { .. }
            | Self::GetOk { .. }
            | Self::Handoff { .. }
            | Self::HandoffOk { .. }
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
    /// Returns whether the message is a response. Non-members handle only responses.
    pub(crate) fn is_response(&self) -> bool {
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
            // This is a request, but former members must handle it too.
            Self::Judge => true,
            Self::Delta(body) => body.is_response(),
        }
    }

    /// Returns whether the message carries an object that the receiver may merge.
    pub(crate) fn carries_object(&self) -> bool {
        match self {
            Self::Put { .. }
            | Self::GetOk { .. }
            | Self::Repair { .. }
            | Self::SyncPage { .. }
            | Self::KeysOk { .. }
            | Self::RecoverOk { .. } => true,
            Self::Handoff { offers } => offers.iter().any(|offer| offer.object.is_some()),
            Self::Delta(body) => body.carries_object(),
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
    /// Returns the partition, which a driver uses to route the message to a shard.
    pub fn partition(&self) -> Partition {
        self.partition
    }

    /// Returns the key, if the message concerns exactly one.
    pub fn key(&self) -> Option<&Key> {
        self.body.key()
    }

    /// Returns whether the message asks for a record on behalf of a client's read.
    pub fn is_read(&self) -> bool {
        matches!(
            &self.body,
            Body::Get { .. }
                | Body::Delta(DeltaBody::Get { .. } | DeltaBody::GetIfDifferent { .. })
        ) || matches!(&self.body, Body::Forward { asked, .. } if asked.operation.is_read())
    }

    /// Returns the coordinator's digest, if the message is a digest read.
    pub fn expected_digest(&self) -> Option<Digest> {
        let Body::Delta(DeltaBody::GetIfDifferent { digest, .. }) = self.body else { return None };
        Some(digest)
    }

    /// Returns the client request that the message belongs to, or `None` for background work and
    /// the deltas of large objects.
    pub fn request(&self) -> Option<RequestId> {
        let (Body::Put { request, .. }
        | Body::PutOk { request, .. }
        | Body::Get { request, .. }
        | Body::GetOk { request, .. }
        | Body::Forward { request, .. }
        | Body::ForwardOk { request, .. }
        | Body::Delta(
            DeltaBody::Change { request, .. }
            | DeltaBody::PutLacks { request, .. }
            | DeltaBody::GetIfDifferent { request, .. }
            | DeltaBody::GetEqual { request, .. },
        )) = self.body
        else {
            return None;
        };
        Some(request)
    }

    /// Returns the objects that the message replicates to the node `to`, and the mechanism. A
    /// cart's change counts as an object with only what it wrote. The deltas of large objects and
    /// read responses are excluded.
    pub fn copies(&self, to: NodeId) -> Option<(ReplicationPath, Vec<&Object>)> {
        match &self.body {
            Body::Put { slot, object, .. } if *slot == to => {
                Some((ReplicationPath::Replicated, vec![object]))
            }
            Body::Delta(DeltaBody::Change { change, .. }) => {
                Some((ReplicationPath::Replicated, vec![&change.written]))
            }
            Body::Put { object, .. } => Some((ReplicationPath::Hinted, vec![object])),
            Body::Handoff { offers } => {
                let objects = offers.iter().filter_map(|offer| offer.object.as_ref());
                Some((ReplicationPath::HandedOff, objects.collect()))
            }
            Body::Repair { object, .. } => Some((ReplicationPath::Repaired, vec![object])),
            Body::KeysOk { objects, .. } => Some((ReplicationPath::Exchanged, all_of(objects))),
            Body::SyncPage { objects, .. } => Some((ReplicationPath::CaughtUp, all_of(objects))),
            Body::RecoverOk { object, .. } if !object.is_new() => {
                Some((ReplicationPath::Recovered, vec![object]))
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

    /// Returns `false` for Merkle tree comparisons and catch-up requests, which traces of
    /// individual keys can omit.
    pub fn names_keys(&self) -> bool {
        !matches!(self.body, Body::Compare { .. } | Body::CompareOk { .. } | Body::Sync { .. })
    }

    /// Returns whether the message is a positive verdict for the reap round of the sender's view
    /// (T1).
    pub fn claims_fitness(&self) -> bool {
        matches!(self.body, Body::JudgeOk { fit: true, .. })
    }

    /// The view of the sender.
    pub fn view(&self) -> ViewId {
        self.view
    }

    /// Returns the message's scheduling class.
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
            Body::Handoff { offers }
                if offers.len() > FEW_OFFERS && !self.body.carries_object() =>
            {
                Priority::Page
            }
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

    /// Returns whether the transport may deliver the message twice. Only a forwarded request that
    /// is not repeatable must not be duplicated (F1).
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
            Body::GetOk { request, result } => write!(f, "GetOk {request} {result}"),
            Body::Repair { key, object } => write!(f, "Repair {key} {object}"),
            Body::Handoff { offers } => {
                f.write_str("Handoff")?;
                offers.iter().try_for_each(|offer| write!(f, " {offer}"))
            }
            Body::HandoffOk { receipts } => {
                f.write_str("HandoffOk")?;
                receipts.iter().try_for_each(|(digest, receipt)| write!(f, " {receipt} {digest}"))
            }
            Body::Sync { n, requester, after, until, known } => {
                write!(f, "Sync {} n={n} for {requester}", self.partition)?;
                after.iter().try_for_each(|key| write!(f, " after {key}"))?;
                until.iter().try_for_each(|key| write!(f, " until {key}"))?;
                known.iter().try_for_each(|digest| write!(f, " has {digest}"))
            }
            Body::SyncPage { n, requester, after, objects, next } => {
                write!(f, "SyncPage {} n={n} for {requester}", self.partition)?;
                after.iter().try_for_each(|key| write!(f, " after {key}"))?;
                objects.iter().try_for_each(|(key, object)| write!(f, " {key} {object}"))?;
                f.write_str(if next.is_none() { ", all" } else { "" })
            }
            Body::Compare { n, sums, .. } => {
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
            Body::RecoverOk { key, object, corrupt } => match (corrupt, object.is_new()) {
                (false, true) => write!(f, "RecoverOk {key} absent"),
                (false, false) => write!(f, "RecoverOk {key} {object}"),
                (true, true) => write!(f, "RecoverOk {key} corrupt"),
                (true, false) => write!(f, "RecoverOk {key} corrupt, since then {object}"),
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

impl fmt::Display for Offer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.key.fmt(f)?;
        self.object.iter().try_for_each(|object| write!(f, " {object}"))?;
        write!(f, " {}", self.digest)
    }
}

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Held => "holds",
            Self::Wanted => "wants",
            Self::Refused => "refuses",
        })
    }
}

impl fmt::Display for ReadResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Absent => f.write_str("absent"),
            Self::Found(object) => object.fmt(f),
            Self::Corrupt => f.write_str("corrupt"),
        }
    }
}
