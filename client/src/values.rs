//! Contexts, options, and the results of reads and writes.

use std::{fmt, str::FromStr, time::Duration};

use cartwheel_protocol::{context::Context as CoreContext, id::NodeId};

use crate::error::Error;

/// The causal context of a read: the write that follows from the read takes it. Callers keep it as
/// opaque bytes or as their hexadecimal text.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Context(pub(crate) CoreContext);

/// Options of an operation. `Options::default()` is the bucket `default` with its own quorums,
/// sloppy, within five seconds.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Options {
    /// The bucket.
    pub bucket: String,
    /// The read quorum; `None` is the bucket's default.
    pub r: Option<u8>,
    /// The write quorum; `None` is the bucket's default.
    pub w: Option<u8>,
    /// Whether only owners count (strict), not their fallbacks too (sloppy).
    pub strict: bool,
    /// The time for the whole operation, retries included.
    pub timeout: Duration,
    /// The node that coordinates the operation.
    pub target: Target,
}

/// The node that coordinates the operation.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Target {
    /// An owner of the key, or another node if that one fails.
    #[default]
    Owners,
    /// This node first, then the others.
    First(NodeId),
    /// This node, once, and no other.
    Only(NodeId),
}

/// The result of reading a register.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Found {
    /// No value, one, or siblings.
    pub values: Vec<Vec<u8>>,
    /// The context for the write that follows.
    pub context: Context,
    /// The number of owners that answered.
    pub owners: u8,
    /// The number of fallbacks that answered.
    pub fallbacks: u8,
}

/// One node's own copy of a key.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Held<T> {
    /// What the copy shows: values, or a cart's items.
    pub content: T,
    /// The hash of all that nodes exchange of the copy, including what it does not show:
    /// cancellations and the version vector. Two copies are equal if their digests are.
    pub digest: u128,
    /// Its version vector: each coordinator of the key, with the number of its writes that are
    /// seen.
    pub clock: Vec<(String, u64)>,
    /// Whether the node stores a record of the key at all.
    pub is_stored: bool,
    /// The number of owners that lack it as far as the node knows: it keeps a hint for each of
    /// them.
    pub owes: u8,
}

/// A write that is durable on a quorum of slots.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Written {
    /// The number of the key's slots that hold it.
    pub slots: u8,
    /// The number of distinct nodes that hold it.
    pub nodes: u8,
    /// The number of distinct zones of those nodes.
    pub zones: u8,
}

impl Context {
    /// Encodes the context.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.0.encode()
    }

    /// Decodes a context and checks it for damage.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        CoreContext::decode(bytes).map(Self).map_err(|_| Error::DamagedContext)
    }
}

impl fmt::Display for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_bytes().iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl FromStr for Context {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        if !text.len().is_multiple_of(2) {
            return Err(Error::DamagedContext);
        }
        let digit = |byte: u8| char::from(byte).to_digit(16).ok_or(Error::DamagedContext);
        let pairs = text.as_bytes().chunks_exact(2);
        let bytes = pairs.map(|pair| Ok((digit(pair[0])? << 4 | digit(pair[1])?) as u8));
        Self::from_bytes(&bytes.collect::<Result<Vec<u8>, Error>>()?)
    }
}

impl Default for Options {
    fn default() -> Self {
        Self::bucket("default")
    }
}

impl Options {
    /// Options for a bucket: its own quorums, sloppy, within five seconds.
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

    /// Sets the quorums.
    #[must_use]
    pub fn with_quorums(self, r: Option<u8>, w: Option<u8>) -> Self {
        Self { r, w, ..self }
    }

    /// Counts owners only.
    #[must_use]
    pub fn strict(self) -> Self {
        Self { strict: true, ..self }
    }

    /// Sets the time for the whole operation.
    #[must_use]
    pub fn within(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets the node that coordinates the operation.
    #[must_use]
    pub fn at(self, target: Target) -> Self {
        Self { target, ..self }
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::{
        context::Binding,
        id::{ClusterId, Incarnation},
        version::{Actor, Dot, VersionVector},
    };

    use super::*;

    fn context() -> Context {
        let key = cartwheel_protocol::key::Key::new(
            cartwheel_protocol::bucket::BucketName::new("default").expect("a valid name"),
            &b"k"[..],
        );
        let actor = Actor { incarnation: Incarnation(77), n: 1 };
        let seen = VersionVector::from_dots([Dot { actor, counter: 3 }]);
        Context(CoreContext::new(Binding::new(ClusterId(1), &key), seen))
    }

    #[test]
    fn a_context_survives_as_text_and_damage_is_noticed() {
        let text = context().to_string();
        assert_eq!(text.parse(), Ok(context()));
        for at in 0..text.len() {
            let mut damaged = text.clone().into_bytes();
            damaged[at] = if damaged[at] == b'0' { b'1' } else { b'0' };
            let damaged = String::from_utf8(damaged).expect("ASCII");
            assert_eq!(damaged.parse::<Context>(), Err(Error::DamagedContext), "at {at}");
        }
        for text in ["", "0", "zz", "+1"] {
            assert_eq!(text.parse::<Context>(), Err(Error::DamagedContext), "{text:?}");
        }
    }
}
