//! Causal contexts, request options, and the results of reads and writes.

use std::{fmt, str::FromStr, time::Duration};

use cartwheel_protocol::{
    bucket::BucketName, context::Context as CoreContext, id::NodeId, key::Key, vector_clock::Dot,
};
use data_encoding::HEXLOWER_PERMISSIVE;

use crate::error::Error;

/// The causal context of a read: an opaque vector clock that identifies the values it returned.
///
/// Pass it to the next write of the same key to replace those values. A context is valid only for
/// its cluster, bucket and key. It can be stored as bytes ([`Context::to_bytes`]) or as hexadecimal
/// text (`Display` and `FromStr`).
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Context(pub(crate) CoreContext);

/// Per-request options.
///
/// The default is the bucket `default` with its default R and W, a sloppy quorum, and a timeout of
/// five seconds.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Options {
    /// The name of the bucket.
    pub bucket: String,
    /// The read quorum R, from 1 to the bucket's N. `None` uses the bucket's default.
    pub r: Option<u8>,
    /// The write quorum W, from 1 to the bucket's N. `None` uses the bucket's default.
    pub w: Option<u8>,
    /// Whether only owners count towards the quorum (strict), or fallback replicas too (sloppy).
    pub strict: bool,
    /// The timeout for the whole operation, including retries.
    pub timeout: Duration,
    /// Which node coordinates the request.
    pub target: Target,
}

/// Selects the node that coordinates a request.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Target {
    /// Prefer the key's owners, and fail over to other nodes.
    #[default]
    Owners,
    /// Try this node first, then fail over as usual.
    First(NodeId),
    /// Make a single attempt at this node, without failover or retries.
    Only(NodeId),
}

/// The result of reading a register.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Found {
    /// The current values: none if the key is missing or deleted, and several (siblings) after
    /// concurrent writes.
    pub values: Vec<Vec<u8>>,
    /// The causal context to pass to the next write of this key.
    pub context: Context,
    /// The number of owners (primary replicas) that responded.
    pub owners: u8,
    /// The number of fallback replicas that responded.
    pub fallbacks: u8,
    /// Whether the read gave up waiting for R owners, so that values may well be missing. A read
    /// that is not degraded can still be stale.
    pub degraded: bool,
}

/// One node's replica of a key, for diagnostics.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LocalReplica<T> {
    /// The replica's visible content: a register's values or a cart's items.
    pub content: T,
    /// A hash of the replicated state, including cancellations and the version vector. Replicas
    /// with equal digests are identical.
    pub digest: u128,
    /// The version vector, as the latest dot of each actor.
    pub clock: Vec<Dot>,
    /// Whether the node stores a record for the key, which may be a tombstone.
    pub is_stored: bool,
    /// The number of owners for which the node holds this record as a hint.
    pub hint_targets: u8,
}

/// The acknowledgement of a write: where it was durable when the quorum was reached.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Written {
    /// The number of the key's N replica slots that stored it. A slot is filled by its owner or by
    /// a fallback.
    pub slots: u8,
    /// The number of distinct nodes that stored it.
    pub nodes: u8,
    /// The number of distinct zones that those nodes are in.
    pub zones: u8,
}

impl Context {
    /// Serializes the context, with a checksum.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.0.encode()
    }

    /// Deserializes a context produced by [`Context::to_bytes`].
    ///
    /// # Errors
    /// Returns [`Error::CorruptContext`] if the bytes are malformed or the checksum does not match.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        CoreContext::decode(bytes).map(Self).map_err(|_| Error::CorruptContext)
    }
}

impl fmt::Display for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER_PERMISSIVE.encode(&self.to_bytes()))
    }
}

impl FromStr for Context {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let bytes = HEXLOWER_PERMISSIVE.decode(text.as_bytes());
        Self::from_bytes(&bytes.map_err(|_| Error::CorruptContext)?)
    }
}

impl Default for Options {
    fn default() -> Self {
        Self::bucket("default")
    }
}

impl Options {
    /// Returns the default options for the bucket `name`.
    pub fn bucket(name: impl Into<String>) -> Self {
        Self {
            bucket: name.into(),
            r: None,
            w: None,
            strict: false,
            timeout: Duration::from_secs(5),
            target: Target::Owners,
        }
    }

    /// Sets R and W. `None` uses the bucket's default.
    #[must_use]
    pub fn with_quorums(self, r: Option<u8>, w: Option<u8>) -> Self {
        Self { r, w, ..self }
    }

    /// Requires a strict quorum, in which only owners count.
    #[must_use]
    pub fn strict(self) -> Self {
        Self { strict: true, ..self }
    }

    /// Sets the timeout for the whole operation, including retries.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets which node coordinates the request.
    #[must_use]
    pub fn at(self, target: Target) -> Self {
        Self { target, ..self }
    }

    /// Returns the key with this name in the options' bucket.
    pub(crate) fn key(&self, name: &[u8]) -> Result<Key, Error> {
        Ok(Key::new(self.bucket_name()?, name))
    }

    pub(crate) fn bucket_name(&self) -> Result<BucketName, Error> {
        BucketName::new(&self.bucket).ok_or_else(|| Error::BucketName(self.bucket.clone()))
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::{
        context::Binding,
        id::{ClusterId, Incarnation},
        vector_clock::{Actor, VersionVector},
    };

    use super::*;

    fn context() -> Context {
        let key = Options::default().key(b"k").expect("a valid name");
        let actor = Actor { incarnation: Incarnation(77), n: 1 };
        let seen = VersionVector::from_dots([Dot { actor, counter: 3 }]);
        Context(CoreContext::new(Binding::new(ClusterId(1), &key), seen))
    }

    #[test]
    fn context_round_trips_as_text_and_corruption_is_detected() {
        let text = context().to_string();
        assert_eq!(text.parse(), Ok(context()));
        for at in 0..text.len() {
            let mut corrupt = text.clone().into_bytes();
            corrupt[at] = if corrupt[at] == b'0' { b'1' } else { b'0' };
            let corrupt = String::from_utf8(corrupt).expect("ASCII");
            assert_eq!(corrupt.parse::<Context>(), Err(Error::CorruptContext), "at {at}");
        }
        for text in ["", "0", "zz", "+1"] {
            assert_eq!(text.parse::<Context>(), Err(Error::CorruptContext), "{text:?}");
        }
    }
}
