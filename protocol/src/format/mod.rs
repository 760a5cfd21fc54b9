//! The wire and storage format of records, messages, requests and views.
//!
//! Every encoded value is one version byte followed by the postcard encoding of the type, which
//! derives `Serialize` and `Deserialize`. Random ids and hashes are fixed-width, other integers are
//! varints.
//!
//! Decoding never panics: any input yields a value or a [`DecodeError`]. Each type validates its
//! own invariants (sorted, distinct, valid names, checksums) in `try_from` or `deserialize_with`.
//!
//! # Changing a type
//!
//! Postcard is positional, so adding or reordering a field changes the bytes and fails the test of
//! the samples in `protocol/tests/golden_bytes/`, which are frozen. Anything new may be sent or
//! stored only after `View::wire_version` has reached the version that introduced it (rule U1).
//! "Formats" in `CONTRIBUTING.md` says how.
//!
//! The test also fails for a new message variant until `tests/samples.rs` has a sample of it.
//! Add it to the files with `UPDATE_GOLDENFILES=1 cargo test --lib golden`.
//!
//! The public functions are not generic, so the serde code is compiled once, in this crate.

mod bound;
mod context;
mod postcard_io;
mod record_key;
mod size;
#[cfg(test)]
mod tests;

use alloc::{string::String, vec::Vec};
use core::fmt;

use serde::{Deserialize, Serialize};

pub(crate) use self::bound::{decode_bound, encode_bound, encoded_len};
pub use self::{
    record_key::{parse_record_key, record_key_bytes},
    size::{message_size_hint, request_size_hint, response_size_hint},
};
use crate::{
    membership::{LastSeenIncarnation, PersistentState, Stamped},
    merkle::KeptTrees,
    message::Message,
    record::Record,
    requests::request::{Request, Response},
    versions::context::CorruptContext,
    wire_version::{BASE_VERSION, Formats},
};

/// An error from decoding a value.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum DecodeError {
    /// The input is empty.
    Empty,
    /// The version byte names a format that this build does not support.
    Format(u8),
    /// The input is truncated or is not a valid encoding.
    Malformed {
        /// The name of the type being decoded.
        what: &'static str,
        /// What is wrong with the bytes.
        why: String,
    },
    /// Bytes are left over after the value.
    Trailing {
        /// The name of the type being decoded.
        what: &'static str,
        /// The number of bytes left.
        bytes: usize,
    },
    /// A causal context in the value is truncated or corrupt.
    CorruptContext,
    /// The decoded value violates an invariant, which the message describes.
    Invalid(String),
}

/// Encodes a stored record.
pub fn encode_record(record: &Record) -> Vec<u8> {
    encode(record.object.size_hint(), record)
}

/// Decodes the output of [`encode_record`].
///
/// # Errors
/// Fails if the format version is unsupported, or the bytes are not exactly one valid value.
pub fn decode_record(bytes: &[u8]) -> Result<Record, DecodeError> {
    decode("record", bytes)
}

/// Encodes a message between replicas.
pub fn encode_message(message: &Message) -> Vec<u8> {
    encode(message_size_hint(message), message)
}

/// Decodes the output of [`encode_message`].
///
/// # Errors
/// Fails if the format version is unsupported, or the bytes are not exactly one valid value.
pub fn decode_message(bytes: &[u8]) -> Result<Message, DecodeError> {
    decode("message", bytes)
}

/// Encodes a client request.
pub fn encode_request(request: &Request) -> Vec<u8> {
    encode(request_size_hint(request), request)
}

/// Decodes the output of [`encode_request`].
///
/// # Errors
/// Fails if the format version is unsupported, or the bytes are not exactly one valid value.
pub fn decode_request(bytes: &[u8]) -> Result<Request, DecodeError> {
    decode("request", bytes)
}

/// Encodes a response to a client.
pub fn encode_response(response: &Response) -> Vec<u8> {
    encode(response_size_hint(response), response)
}

/// Decodes the output of [`encode_response`].
///
/// # Errors
/// Fails if the format version is unsupported, or the bytes are not exactly one valid value.
pub fn decode_response(bytes: &[u8]) -> Result<Response, DecodeError> {
    decode("response", bytes)
}

/// Encodes a membership message with its clock reading.
pub fn encode_member_message(message: &Stamped) -> Vec<u8> {
    encode(0, message)
}

/// Decodes the output of [`encode_member_message`].
///
/// # Errors
/// Fails if the format version is unsupported, or the bytes are not exactly one valid value.
pub fn decode_member_message(bytes: &[u8]) -> Result<Stamped, DecodeError> {
    decode("member message", bytes)
}

/// Encodes the durable state of membership.
///
/// The first byte is the wire version that the state needs, which keeps an older binary from
/// opening the store (rule U1). It covers an undecided vote too, which that binary would otherwise
/// take for corruption.
pub fn encode_persistent_state(saved: &PersistentState) -> Vec<u8> {
    postcard_io::append([saved.wire_version()].into(), saved)
}

/// Decodes the output of [`encode_persistent_state`].
///
/// # Errors
/// Fails if the format version is unsupported, or the bytes are not exactly one valid value.
pub fn decode_persistent_state(bytes: &[u8]) -> Result<PersistentState, DecodeError> {
    let (&version, content) = bytes.split_first().ok_or(DecodeError::Empty)?;
    let Formats { oldest, newest } = Formats::SUPPORTED;
    if !(oldest..=newest).contains(&version) {
        return Err(DecodeError::Format(version));
    }
    postcard_io::parse("saved membership", content)
}

/// Encodes a list of incarnations: a store's own, or the last seen ones of its peers.
pub fn encode_incarnations(incarnations: &[LastSeenIncarnation]) -> Vec<u8> {
    encode(0, incarnations)
}

/// Decodes the output of [`encode_incarnations`].
///
/// # Errors
/// Fails if the format version is unsupported, or the bytes are not exactly one valid value.
pub fn decode_incarnations(bytes: &[u8]) -> Result<Vec<LastSeenIncarnation>, DecodeError> {
    decode("list of incarnations", bytes)
}

/// Encodes the Merkle trees that a node saves at a clean shutdown.
pub fn encode_trees(trees: &KeptTrees) -> Vec<u8> {
    encode(0, trees)
}

/// Decodes the output of [`encode_trees`].
///
/// # Errors
/// Fails if the format version is unsupported, or the bytes are not exactly one valid value.
pub fn decode_trees(bytes: &[u8]) -> Result<KeptTrees, DecodeError> {
    decode("trees", bytes)
}

fn encode(size_hint: usize, value: &(impl Serialize + ?Sized)) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(1 + size_hint);
    bytes.push(BASE_VERSION);
    postcard_io::append(bytes, value)
}

fn decode<'de, T: Deserialize<'de>>(
    what: &'static str,
    bytes: &'de [u8],
) -> Result<T, DecodeError> {
    match bytes {
        [] => Err(DecodeError::Empty),
        [BASE_VERSION, content @ ..] => postcard_io::parse(what, content),
        [other, ..] => Err(DecodeError::Format(*other)),
    }
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("empty input: missing format version"),
            Self::Format(format) => write!(f, "format {format}, which this build cannot read"),
            Self::Malformed { what, why } => write!(f, "not a {what}: {why}"),
            Self::Trailing { what, bytes } => write!(f, "{bytes} bytes left over after a {what}"),
            Self::CorruptContext => CorruptContext.fmt(f),
            Self::Invalid(why) => f.write_str(why),
        }
    }
}

impl core::error::Error for DecodeError {}
