//! Messages about large objects.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::{
    format::{
        DecodeError,
        mirror::{
            key::{self, Key},
            message::{RequestId, into_request_id, request_id},
            object::{self, DecodedObject, Dot},
            primitive::Random64,
        },
    },
    id::NodeId,
    message::Unseen as LiveUnseen,
    versions::{delta::Delta as LiveDelta, object::Object as LiveObject},
};

#[derive(Deserialize, Serialize)]
pub(super) enum Unseen<'a, O> {
    Get {
        request: RequestId,
        #[serde(borrow)]
        key: Key<'a>,
        seen: Vec<Dot>,
    },
    GetOk(RequestId, Delta<O>),
    Put {
        request: RequestId,
        slot: Random64,
        #[serde(borrow)]
        key: Key<'a>,
        delta: Delta<O>,
    },
    PutLacks(RequestId, Random64),
    Repair {
        #[serde(borrow)]
        key: Key<'a>,
        delta: Delta<O>,
    },
}

#[derive(Deserialize, Serialize)]
pub(super) struct Delta<O> {
    object: O,
    known: Vec<Dot>,
}

/// The approximate size of a message's content, in bytes.
pub(super) fn size_hint(unseen: &LiveUnseen) -> usize {
    let of = |delta: &LiveDelta| object::size_hint(&delta.object) + 20 * delta.known.len();
    match unseen {
        LiveUnseen::Get { key, seen, .. } => key.name.len() + 20 * seen.len(),
        LiveUnseen::GetOk { delta, .. } => of(delta),
        LiveUnseen::Put { key, delta, .. } | LiveUnseen::Repair { key, delta } => {
            key.name.len() + of(delta)
        }
        LiveUnseen::PutLacks { .. } => 0,
    }
}

pub(super) fn unseen<'a, O>(
    unseen: &'a LiveUnseen,
    object: impl Fn(&'a LiveObject) -> O,
) -> Unseen<'a, O> {
    let delta = |delta: &'a LiveDelta| Delta {
        object: object(&delta.object),
        known: object::dots(&delta.known),
    };
    match unseen {
        LiveUnseen::Get { request, key, seen } => Unseen::Get {
            request: request_id(*request),
            key: key::key(key),
            seen: object::dots(seen.dots()),
        },
        LiveUnseen::GetOk { request, delta: new } => {
            Unseen::GetOk(request_id(*request), delta(new))
        }
        LiveUnseen::Put { request, slot, key, delta: new } => Unseen::Put {
            request: request_id(*request),
            slot: Random64(slot.0),
            key: key::key(key),
            delta: delta(new),
        },
        LiveUnseen::PutLacks { request, slot } => {
            Unseen::PutLacks(request_id(*request), Random64(slot.0))
        }
        LiveUnseen::Repair { key, delta: new } => {
            Unseen::Repair { key: key::key(key), delta: delta(new) }
        }
    }
}

pub(super) fn into_unseen(
    unseen: Unseen<'_, DecodedObject<'_>>,
) -> Result<LiveUnseen, DecodeError> {
    Ok(match unseen {
        Unseen::Get { request, key, seen } => LiveUnseen::Get {
            request: into_request_id(request),
            key: key::into_key(&key)?,
            seen: object::into_seen(seen)?,
        },
        Unseen::GetOk(request, delta) => {
            LiveUnseen::GetOk { request: into_request_id(request), delta: into_delta(delta)? }
        }
        Unseen::Put { request, slot, key, delta } => LiveUnseen::Put {
            request: into_request_id(request),
            slot: NodeId(slot.0),
            key: key::into_key(&key)?,
            delta: into_delta(delta)?,
        },
        Unseen::PutLacks(request, slot) => {
            LiveUnseen::PutLacks { request: into_request_id(request), slot: NodeId(slot.0) }
        }
        Unseen::Repair { key, delta } => {
            LiveUnseen::Repair { key: key::into_key(&key)?, delta: into_delta(delta)? }
        }
    })
}

fn into_delta(delta: Delta<DecodedObject<'_>>) -> Result<LiveDelta, DecodeError> {
    let known = object::into_dots(delta.known)?.into();
    Ok(LiveDelta { object: object::into_object(delta.object)?, known })
}
