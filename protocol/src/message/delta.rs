//! Delta messages for large objects, which carry only the entries that the receiver has not seen.
//! Traces print them as `GetUnseen`, `PutUnseen` and so on.

use core::fmt;

use serde::{Deserialize, Serialize};

use super::{Body, Priority};
use crate::{
    id::{NodeId, RequestId},
    key::Key,
    versions::{delta::Delta, version::VersionVector},
};

/// The bodies of messages about large objects. Each has a counterpart in [`Body`] that carries the
/// whole object.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) enum DeltaBody {
    /// Requests the entries of `key` that `seen` does not cover.
    Get { request: RequestId, key: Key, seen: VersionVector },
    /// The replica's object, as a delta against the request's version vector.
    GetOk { request: RequestId, delta: Delta },
    /// Replicates a write as a delta, to fill the slot of the owner `slot`.
    Put { request: RequestId, slot: NodeId, key: Key, delta: Delta },
    /// Requests the whole object, because the sender lacks the delta's base.
    PutLacks { request: RequestId, slot: NodeId },
    /// Read repair with a delta against the stale replica's version vector. There is no response.
    Repair { key: Key, delta: Delta },
}

impl DeltaBody {
    pub(super) fn key(&self) -> Option<&Key> {
        match self {
            Self::Get { key, .. } | Self::Put { key, .. } | Self::Repair { key, .. } => Some(key),
            Self::GetOk { .. } | Self::PutLacks { .. } => None,
        }
    }

    pub(super) fn is_response(&self) -> bool {
        match self {
            Self::GetOk { .. } | Self::PutLacks { .. } => true,
            Self::Get { .. } | Self::Put { .. } | Self::Repair { .. } => false,
        }
    }

    pub(super) fn carries_object(&self) -> bool {
        match self {
            Self::GetOk { .. } | Self::Put { .. } | Self::Repair { .. } => true,
            Self::Get { .. } | Self::PutLacks { .. } => false,
        }
    }

    pub(super) fn priority(&self) -> Priority {
        match self {
            Self::Get { .. } | Self::GetOk { .. } | Self::Put { .. } | Self::PutLacks { .. } => {
                Priority::Request
            }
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
            Self::PutLacks { request, slot } => write!(f, "PutLacks {request} for {slot}"),
            Self::Repair { key, delta } => write!(f, "RepairUnseen {key} {delta}"),
        }
    }
}
