//! Contexts: the version vector that a read returns and the next write passes back (paper §4.4).
//!
//! A forged or foreign context would silently discard writes, because it covers dots that the
//! client never read. A context is therefore checksummed and bound to its cluster, bucket and key
//! (rule V7).

use core::fmt;

use xxhash_rust::xxh3::xxh3_64;

use crate::{id::ClusterId, key::Key, versions::vector_clock::VersionVector};

/// A causal context: the version vector that a client has read for one key.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Context {
    binding: Binding,
    seen: VersionVector,
    time_us: Option<u64>,
}

/// The 64-bit hash of a cluster and a key that a context belongs to.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Binding(pub(crate) u64);

/// The bytes are not a valid context: they are truncated, modified or in an unsupported format.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct CorruptContext;

impl Binding {
    /// Computes the binding for a key in a cluster.
    pub fn new(cluster: ClusterId, key: &Key) -> Self {
        let mut bytes = [0; 24];
        bytes[..8].copy_from_slice(&cluster.0.to_le_bytes());
        bytes[8..].copy_from_slice(&key.hash128().to_le_bytes());
        Self(xxh3_64(&bytes))
    }
}

impl Context {
    /// Creates a context from a version vector and the binding of its key.
    pub fn new(binding: Binding, seen: VersionVector) -> Self {
        Self { binding, seen, time_us: None }
    }

    /// Adds the timestamp of the value that was read from a last-write-wins bucket.
    #[must_use]
    pub(crate) fn with_time(self, time_us: Option<u64>) -> Self {
        Self { time_us, ..self }
    }

    /// Returns the timestamp for a put with this context at `now_us`, in microseconds.
    ///
    /// Under last-write-wins it is later than that of the value that the put replaces, as with a
    /// Lamport clock (V5). Otherwise a concurrent put between the two would lose to the old value
    /// at one replica and beat the new one at another, and their merge would be empty.
    pub fn stamp(&self, now_us: u64) -> u64 {
        self.time_us.map_or(now_us, |read_us| now_us.max(read_us.saturating_add(1)))
    }

    pub(crate) fn time_us(&self) -> Option<u64> {
        self.time_us
    }

    /// Returns the context's version vector.
    pub fn seen(&self) -> &VersionVector {
        &self.seen
    }

    pub(crate) fn binding(&self) -> Binding {
        self.binding
    }

    /// Returns whether the context belongs to the cluster and key of `binding`.
    pub fn is_bound_to(&self, binding: Binding) -> bool {
        self.binding == binding
    }
}

impl fmt::Display for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "context {}", self.seen)
    }
}

impl fmt::Display for CorruptContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the context is corrupt; read the key again and use the context of that read")
    }
}

impl core::error::Error for CorruptContext {}
