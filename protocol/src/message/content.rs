//! A read-only description of what a message requests or claims. The model and the simulator
//! compare these claims with the sender's storage; drivers have no use for them.

use super::{Body, DeltaBody, Message, Offer, ReadResult, Receipt};
use crate::{
    id::{NodeId, RequestId},
    key::Key,
    versions::{
        delta::Delta,
        object::{Digest, Object},
        vector_clock::{Dot, VersionVector},
    },
};

/// An object as a message carries it.
#[derive(Clone, Copy, Debug)]
pub struct Carried<'a> {
    /// The object, without the omitted entries.
    pub object: &'a Object,
    /// The sorted dots of the live entries that a delta omits because the receiver has seen them.
    pub omitted: &'a [Dot],
    /// The base of a cart's change. Then `object` has only the write's last dot, its new entries
    /// and the request's cancellations, and says nothing about the entries that the base covers.
    pub base: Option<&'a VersionVector>,
}

/// What a message requests or claims about the records of its partition.
#[derive(Clone, Copy, Debug)]
pub enum Content<'a> {
    /// Requests that the receiver store a write.
    Write {
        /// The request that the write belongs to.
        request: RequestId,
        /// The owner whose slot the receiver is to fill.
        slot: NodeId,
        /// The key.
        key: &'a Key,
        /// The object.
        carried: Carried<'a>,
    },
    /// Claims that a write is durable at the sender.
    WriteHeld {
        /// The request that the write belongs to.
        request: RequestId,
        /// The owner whose slot the sender fills.
        slot: NodeId,
    },
    /// Offers versions of the sender's records.
    Offers(&'a [Offer]),
    /// Answers offers, and claims that the held ones are durable at the sender.
    Receipts(&'a [(Digest, Receipt)]),
    /// Requests the receiver's copy of a key, for a read or to repair a corrupt record.
    Read(&'a Key),
    /// Claims that this is the sender's intact copy; `None` if it has no record.
    Copy(Option<Carried<'a>>),
    /// Claims that the sender's intact copy has this digest.
    CopyDigest(Digest),
    /// Requests a catch-up page, and claims that the sender has the objects with these digests.
    Known(&'a [Digest]),
    /// Claims that these are all of the sender's records in a range of keys, except for those that
    /// the requester knows.
    Page {
        /// The replication factor of the buckets that the page covers.
        n: u8,
        /// The key after which the range begins; `None` at the start of the partition.
        after: Option<&'a Key>,
        /// The last key of the range; `None` at the end of the partition.
        until: Option<&'a Key>,
        /// The objects, in the order of their keys.
        objects: &'a [(Key, Object)],
    },
}

impl Message {
    /// What the message requests or claims, if it is of a kind that [`Content`] describes.
    #[expect(clippy::wildcard_enum_match_arm, reason = "a new message need not claim anything")]
    pub fn content(&self) -> Option<Content<'_>> {
        Some(match &self.body {
            Body::Put { request, slot, key, object, .. } => {
                Content::Write { request: *request, slot: *slot, key, carried: object.into() }
            }
            Body::Delta(DeltaBody::Put { request, slot, key, delta, .. }) => {
                Content::Write { request: *request, slot: *slot, key, carried: delta.into() }
            }
            Body::Delta(DeltaBody::Change { request, slot, key, change }) => {
                let carried = Carried { base: Some(&change.base), ..(&change.written).into() };
                Content::Write { request: *request, slot: *slot, key, carried }
            }
            Body::PutOk { request, slot, .. } => {
                Content::WriteHeld { request: *request, slot: *slot }
            }
            Body::Handoff { offers } => Content::Offers(offers),
            Body::HandoffOk { receipts } => Content::Receipts(receipts),
            Body::Sync { known, .. } => Content::Known(known),
            Body::Get { key, .. }
            | Body::Recover { key, .. }
            | Body::Delta(DeltaBody::Get { key, .. } | DeltaBody::GetIfDifferent { key, .. }) => {
                Content::Read(key)
            }
            Body::RecoverOk { corrupt: true, .. } => return None,
            Body::RecoverOk { object, .. } => Content::Copy(Some(object.into())),
            Body::GetOk { result, .. } => match result {
                ReadResult::Absent => Content::Copy(None),
                ReadResult::Found(object) => Content::Copy(Some(object.into())),
                ReadResult::Corrupt => return None,
            },
            Body::Delta(DeltaBody::GetOk { delta, .. }) => Content::Copy(Some(delta.into())),
            Body::Delta(DeltaBody::GetEqual { digest, .. }) => Content::CopyDigest(*digest),
            Body::SyncPage { n, after, objects, next, .. } => {
                Content::Page { n: *n, after: after.as_ref(), until: next.as_ref(), objects }
            }
            _ => return None,
        })
    }

    /// Returns the client's read for which this message queries a replica, or in which it is a
    /// replica's response. A response without [content](Self::content) reports a corrupt record.
    pub fn read_id(&self) -> Option<RequestId> {
        let (Body::Get { request, .. }
        | Body::GetOk { request, .. }
        | Body::Delta(
            DeltaBody::Get { request, .. }
            | DeltaBody::GetOk { request, .. }
            | DeltaBody::GetIfDifferent { request, .. }
            | DeltaBody::GetEqual { request, .. },
        )) = self.body
        else {
            return None;
        };
        Some(request)
    }
}

impl<'a> From<&'a Object> for Carried<'a> {
    fn from(object: &'a Object) -> Self {
        Self { object, omitted: &[], base: None }
    }
}

impl<'a> From<&'a Delta> for Carried<'a> {
    fn from(delta: &'a Delta) -> Self {
        Self { object: &delta.object, omitted: &delta.known, base: None }
    }
}
