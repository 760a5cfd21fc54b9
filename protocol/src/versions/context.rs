//! Contexts: the version vector that a read returns and the next write passes back (paper §4.4).
//!
//! A forged or foreign context would silently discard later writes: it covers dots that nobody
//! showed the client. So a context is bound to its cluster, bucket and key and is checksummed (rule
//! V7).

use core::fmt;

use xxhash_rust::xxh3::xxh3_64;

use crate::{id::ClusterId, key::Key, versions::version::VersionVector};

/// What a client has seen of one key.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Context {
    binding: Binding,
    seen: VersionVector,
}

/// The 64-bit hash of a cluster and a key that a context belongs to.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Binding(pub(crate) u64);

/// The bytes are no context: cut short, changed, or of a format that this build does not read.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct DamagedContext;

impl Binding {
    /// The binding of a key in a cluster.
    pub fn new(cluster: ClusterId, key: &Key) -> Self {
        let cluster = cluster.0.to_le_bytes();
        let hash = key.hash128().to_le_bytes();
        Self(xxh3_64(&[&cluster[..], &hash].concat()))
    }
}

impl Context {
    /// What `seen` covers of the key that `binding` names.
    pub fn new(binding: Binding, seen: VersionVector) -> Self {
        Self { binding, seen }
    }

    /// The writes that it covers.
    pub fn seen(&self) -> &VersionVector {
        &self.seen
    }

    pub(crate) fn binding(&self) -> Binding {
        self.binding
    }

    /// Whether it belongs to that key of that cluster.
    pub fn is_bound_to(&self, binding: Binding) -> bool {
        self.binding == binding
    }
}

impl fmt::Display for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "context {}", self.seen)
    }
}

impl fmt::Display for DamagedContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the context is damaged; read the key again and use the context of that read")
    }
}

impl core::error::Error for DamagedContext {}
