//! The wire and storage format of records, messages, requests and views.
//!
//! Every encoded value is one version byte ([`VERSION`]) followed by the postcard encoding of the
//! type, which derives `Serialize` and `Deserialize`. Random ids and hashes are fixed-width, other
//! integers are varints. Peers negotiate the version in their handshake
//! ([`Formats::highest_common`]).
//!
//! Decoding never panics: any input yields a value or a [`DecodeError`]. Each type validates its
//! own invariants (sorted, distinct, valid names, checksums) in `try_from` or `deserialize_with`.
//!
//! # Changing a type
//!
//! Format 1 is frozen since release 0.1.0: no sample in `protocol/tests/golden_bytes/` may change.
//! Postcard is positional, so adding or reordering a field changes the bytes and fails the golden
//! test. To change an encoding, keep a copy of the old types and raise the version.
//!
//! The test also fails for a new message variant until `tests/samples.rs` has a sample of it.
//! Regenerate the files with `UPDATE_GOLDENFILES=1 cargo test -p cartwheel-protocol golden`.
//!
//! The public functions are not generic, so the serde code is compiled once, in this crate.

mod context;
mod negotiation;
mod postcard_io;
mod record_key;
mod size;
#[cfg(test)]
mod tests;

use alloc::{string::String, vec::Vec};
use core::fmt;

use serde::{Deserialize, Serialize};

pub use self::{
    negotiation::{DisjointFormats, Formats},
    record_key::{parse_record_key, record_key_bytes},
    size::{message_size_hint, request_size_hint, response_size_hint},
};
use crate::{
    layout::view::View,
    membership::{MemberMessage, Saved, Sighting},
    merkle::KeptTrees,
    message::Message,
    record::Record,
    requests::request::{Request, Response},
    versions::context::DamagedContext,
};

/// The format version: the first byte of every encoded value.
pub const VERSION: u8 = 1;

/// The reason for which bytes could not be decoded.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum DecodeError {
    /// There are no bytes, not even the format's number.
    Empty,
    /// The first byte names a format that this build does not read.
    Format(u8),
    /// The bytes end early, or no value has this encoding.
    Malformed {
        /// The type that was read.
        what: &'static str,
        /// The codec's error.
        why: postcard::Error,
    },
    /// Bytes are left over after the value.
    Trailing {
        /// The type that was read.
        what: &'static str,
        /// The number of bytes left.
        bytes: usize,
    },
    /// A context in the value is cut short or changed.
    DamagedContext,
    /// A value was read that breaks this invariant.
    Invalid(String),
}

/// Encodes a stored record.
pub fn encode_record(record: &Record) -> Vec<u8> {
    encode(record.object.size_hint(), record)
}

/// Decodes the output of [`encode_record`].
pub fn decode_record(bytes: &[u8]) -> Result<Record, DecodeError> {
    decode("record", bytes)
}

/// Encodes a message between replicas.
pub fn encode_message(message: &Message) -> Vec<u8> {
    encode(message_size_hint(message), message)
}

/// Decodes the output of [`encode_message`].
pub fn decode_message(bytes: &[u8]) -> Result<Message, DecodeError> {
    decode("message", bytes)
}

/// Encodes a client request.
pub fn encode_request(request: &Request) -> Vec<u8> {
    encode(request_size_hint(request), request)
}

/// Decodes the output of [`encode_request`].
pub fn decode_request(bytes: &[u8]) -> Result<Request, DecodeError> {
    decode("request", bytes)
}

/// Encodes a response to a client.
pub fn encode_response(response: &Response) -> Vec<u8> {
    encode(response_size_hint(response), response)
}

/// Decodes the output of [`encode_response`].
pub fn decode_response(bytes: &[u8]) -> Result<Response, DecodeError> {
    decode("response", bytes)
}

/// Encodes a membership message.
pub fn encode_member_message(message: &MemberMessage) -> Vec<u8> {
    encode(0, message)
}

/// Decodes the output of [`encode_member_message`].
pub fn decode_member_message(bytes: &[u8]) -> Result<MemberMessage, DecodeError> {
    decode("member message", bytes)
}

/// Encodes a view with its layouts.
pub fn encode_view(view: &View) -> Vec<u8> {
    encode(0, view)
}

/// Decodes the output of [`encode_view`].
pub fn decode_view(bytes: &[u8]) -> Result<View, DecodeError> {
    decode("view", bytes)
}

/// Encodes the durable state of membership.
pub fn encode_saved(saved: &Saved) -> Vec<u8> {
    encode(0, saved)
}

/// Decodes the output of [`encode_saved`].
pub fn decode_saved(bytes: &[u8]) -> Result<Saved, DecodeError> {
    decode("saved membership", bytes)
}

/// Encodes a list of process runs: a store's own, or those it remembers of peers.
pub fn encode_sightings(sightings: &[Sighting]) -> Vec<u8> {
    encode(0, sightings)
}

/// Decodes the output of [`encode_sightings`].
pub fn decode_sightings(bytes: &[u8]) -> Result<Vec<Sighting>, DecodeError> {
    decode("runs", bytes)
}

/// Encodes the Merkle trees that a node saves at a clean shutdown.
pub fn encode_trees(trees: &KeptTrees) -> Vec<u8> {
    encode(0, trees)
}

/// Decodes the output of [`encode_trees`].
pub fn decode_trees(bytes: &[u8]) -> Result<KeptTrees, DecodeError> {
    decode("trees", bytes)
}

fn encode(size_hint: usize, value: &(impl Serialize + ?Sized)) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(1 + size_hint);
    bytes.push(VERSION);
    postcard_io::append(bytes, value)
}

fn decode<'de, T: Deserialize<'de>>(
    what: &'static str,
    bytes: &'de [u8],
) -> Result<T, DecodeError> {
    match bytes {
        [] => Err(DecodeError::Empty),
        [VERSION, content @ ..] => postcard_io::parse(what, content),
        [other, ..] => Err(DecodeError::Format(*other)),
    }
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("no bytes, not even the format's number"),
            Self::Format(format) => {
                write!(f, "format {format}; this build reads {VERSION}")
            }
            Self::Malformed { what, why } => write!(f, "not a {what}: {why}"),
            Self::Trailing { what, bytes } => write!(f, "{bytes} bytes left over after a {what}"),
            Self::DamagedContext => DamagedContext.fmt(f),
            Self::Invalid(why) => f.write_str(why),
        }
    }
}

impl core::error::Error for DecodeError {}
