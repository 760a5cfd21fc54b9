//! Identifiers of nodes, incarnations, requests and writes.

use alloc::{format, string::String, sync::Arc};
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{limits::MAX_ID_LEAD_MS, serde_fields::fixed};

/// Identifies a node: a store (a disk) and the process that serves it. The 64 random bits are
/// generated when the store is formatted, so a wiped or rebuilt disk is a new node. Printed as `n`
/// and hexadecimal digits.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct NodeId(#[serde(with = "fixed")] pub u64);

/// Identifies one process lifetime: 64 random bits that the driver generates at every start (the
/// model uses a counter). It makes actors unique across restarts without persistent state.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Incarnation(#[serde(with = "fixed")] pub u64);

/// Identifies a cluster: 64 random bits generated at bootstrap. It is used to reject the nodes and
/// contexts of other clusters.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct ClusterId(pub u64);

/// A failure domain: a data centre, a rack, a room. Compared by name only.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Zone(pub Arc<str>);

/// Identifies a client request at its coordinator.
///
/// It combines the caller's request number with two incarnations, so a response from before a
/// restart never counts for a later request (rule Q1), and the core needs no counter.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct RequestId {
    /// The coordinator's incarnation.
    pub coordinator: Incarnation,
    /// The incarnation of the node that the client contacted. It differs from `coordinator` only
    /// for a forwarded request.
    pub caller: Incarnation,
    /// The caller's request number, unique within its incarnation.
    pub number: u64,
}

/// The unique, time-ordered id (a UUIDv7) that a client assigns to a cart addition and reuses in
/// retries. Larger ids are newer.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct AddId(#[serde(with = "fixed")] pub u128);

/// The unique id that a client assigns to a register put and reuses in retries. Entries with the
/// same id count as one value.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct PutId(#[serde(with = "fixed")] pub u128);

impl AddId {
    /// Returns the UUIDv7 timestamp, in milliseconds since the Unix epoch.
    pub const fn time_ms(self) -> u64 {
        (self.0 >> 80) as u64
    }

    /// Returns whether the timestamp is more than [`MAX_ID_LEAD_MS`] after `time_ms`.
    pub const fn is_ahead_of(self, time_ms: u64) -> bool {
        self.time_ms().saturating_sub(time_ms) > MAX_ID_LEAD_MS
    }

    /// Returns the lowest id with this timestamp, in milliseconds since the Unix epoch.
    pub const fn first_at(time_ms: u64) -> Self {
        Self((time_ms as u128) << 80)
    }

    /// Formats the id as the hyphenated UUID that clients know. `Display` is the form of traces.
    pub(crate) fn to_uuid(self) -> String {
        let hex = format!("{:032x}", self.0);
        [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{:x}", self.0)
    }
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "i{:x}", self.0)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.coordinator == self.caller {
            write!(f, "r{}@{}", self.number, self.caller)
        } else {
            write!(f, "r{}@{}/{}", self.number, self.caller, self.coordinator)
        }
    }
}

impl fmt::Display for AddId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a{:x}", self.0)
    }
}

impl fmt::Display for PutId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "p{:x}", self.0)
    }
}

/// Serializes sorted, distinct add_ids as one byte string, 16 little-endian bytes each. A cart has
/// thousands.
pub(crate) mod add_ids {
    use alloc::{sync::Arc, vec::Vec};

    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    use crate::{id::AddId, serde_fields::check_ascending};

    pub(crate) fn serialize<S: Serializer>(
        ids: &[AddId],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let bytes: Vec<[u8; 16]> = ids.iter().map(|id| id.0.to_le_bytes()).collect();
        serializer.serialize_bytes(bytes.as_flattened())
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Arc<[AddId]>, D::Error> {
        let (ids, []) = <&[u8]>::deserialize(from)?.as_chunks() else {
            return Err(Error::custom("the cancelled add_ids are not 16 bytes each"));
        };
        if ids.is_empty() {
            return Ok(Arc::default());
        }
        let ids: Arc<[AddId]> = ids.iter().map(|id| AddId(u128::from_le_bytes(*id))).collect();
        check_ascending(ids, "the cancelled add_ids", |id| id)
    }
}
