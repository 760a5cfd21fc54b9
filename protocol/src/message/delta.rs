//! Delta messages, which carry only part of an object: a cart's change (`PutChange`), the
//! entries of a large object that the receiver has not seen (`GetUnseen`, `PutUnseen` and so on),
//! or a digest (`GetIfDifferent`, `GetEqual`).

use core::fmt;

use serde::{Deserialize, Serialize};

use super::{Body, Priority};
use crate::{
    id::{NodeId, RequestId},
    key::Key,
    versions::{change::Change, delta::Delta, object::Digest, vector_clock::VersionVector},
};

/// The bodies of delta messages. Each has a counterpart in [`Body`] that carries the whole object.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) enum DeltaBody {
    /// Requests the entries of `key` that `seen` does not cover.
    Get { request: RequestId, key: Key, seen: VersionVector },
    /// The replica's object, as a delta against the request's version vector.
    GetOk { request: RequestId, delta: Delta },
    /// Replicates a write of a large register as a delta, to fill the slot of the owner `slot`.
    Put { request: RequestId, slot: NodeId, key: Key, delta: Delta },
    /// Requests the whole object, because the sender lacks the base of a delta or change.
    PutLacks { request: RequestId, slot: NodeId, key: Key },
    /// Read repair with a delta against the stale replica's version vector. There is no response.
    Repair { key: Key, delta: Delta },
    /// Replicates a write of a cart as its change, to fill the slot of the owner `slot`.
    Change { request: RequestId, slot: NodeId, key: Key, change: Change },
    /// Requests the receiver's replica of `key`, unless it has this digest.
    GetIfDifferent { request: RequestId, key: Key, digest: Digest },
    /// The replica's object is the one with this digest.
    GetEqual { request: RequestId, digest: Digest },
}

impl DeltaBody {
    pub(super) fn key(&self) -> Option<&Key> {
        match self {
            Self::Get { key, .. }
            | Self::Put { key, .. }
            | Self::Change { key, .. }
            | Self::PutLacks { key, .. }
            | Self::Repair { key, .. }
            | Self::GetIfDifferent { key, .. } => Some(key),
            Self::GetOk { .. } | Self::GetEqual { .. } => None,
        }
    }

    pub(super) fn is_response(&self) -> bool {
        match self {
            Self::GetOk { .. } | Self::PutLacks { .. } | Self::GetEqual { .. } => true,
            Self::Get { .. }
            | Self::GetIfDifferent { .. }
            | Self::Put { .. }
            | Self::Change { .. }
            | Self::Repair { .. } => false,
        }
    }

    pub(super) fn carries_object(&self) -> bool {
        match self {
            Self::GetOk { .. } | Self::Put { .. } | Self::Change { .. } | Self::Repair { .. } => {
                true
            }
            // It stands for the object, so the same fences apply (T1).
            Self::GetEqual { .. } => true,
            Self::Get { .. } | Self::GetIfDifferent { .. } | Self::PutLacks { .. } => false,
        }
    }

    pub(super) fn priority(&self) -> Priority {
        match self {
            Self::Get { .. }
            | Self::GetOk { .. }
            | Self::Put { .. }
            | Self::Change { .. }
            | Self::PutLacks { .. }
            | Self::GetIfDifferent { .. }
            | Self::GetEqual { .. } => Priority::Request,
            Self::Repair { .. } => Priority::Background,
        }
    }
}

impl From<DeltaBody> for Body {
    fn from(body: DeltaBody) -> Self {
        Self::Delta(body)
    }
}

impl fmt::Display for DeltaBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Get { request, key, seen } => {
                write!(f, "GetUnseen {key} {request} beyond {seen}")
            }
            Self::GetOk { request, delta } => write!(f, "GetUnseenOk {request} {delta}"),
            Self::Put { request, slot, key, delta } => {
                write!(f, "PutUnseen {key} {request} for {slot} {delta}")
            }
            Self::PutLacks { request, slot, key } => {
                write!(f, "PutLacks {key} {request} for {slot}")
            }
            Self::Repair { key, delta } => write!(f, "RepairUnseen {key} {delta}"),
            Self::Change { request, slot, key, change } => {
                write!(f, "PutChange {key} {request} for {slot} {change}")
            }
            Self::GetIfDifferent { request, key, digest } => {
                write!(f, "GetIfDifferent {key} {request} from {digest}")
            }
            Self::GetEqual { request, digest } => write!(f, "GetEqual {request} {digest}"),
        }
    }
}
