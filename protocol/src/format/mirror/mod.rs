//! Format 1: postcard over *mirrors*, types of this folder that have the fields of the live ones.
//!
//! For each live type there are two functions: `record` makes its mirror, `into_record` makes the
//! live value of a mirror that was read, or says which invariant it breaks.
//!
//! Random numbers (ids of nodes, runs, requests, writes) are fixed little-endian, small ones are
//! varints. Encoding borrows from the live values; decoding borrows from the input until the live
//! value is built.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::{
    format::DecodeError,
    layout::view::View,
    membership::{MemberMessage, Saved, Sighting},
    merkle::KeptTrees,
    message::Message,
    record::Record,
    requests::request::{Request, Response},
    versions::version::VersionVector,
};

mod decree;
mod key;
mod layout;
mod membership;
mod message;
mod object;
mod primitive;
mod reap;
mod request;
mod runs;
mod staged;
mod tree;
mod unseen;
mod view;
mod view_id;

/// The number of this format, the first byte of everything encoded in it.
pub const VERSION: u8 = 1;

/// Encodes a version vector, without a format byte: it is always a part of something that has one.
pub fn encode_version_vector(seen: &VersionVector) -> Vec<u8> {
    append(Vec::with_capacity(1 + 20 * seen.len()), &object::seen(seen))
}

/// Reads what [`encode_version_vector`] wrote.
pub fn decode_version_vector(bytes: &[u8]) -> Result<VersionVector, DecodeError> {
    object::into_seen(parse("version vector", bytes)?)
}

/// Encodes the record that a store keeps for a key.
pub fn encode_record(record: &Record) -> Vec<u8> {
    frame(object::size_hint(&record.object), &object::record(record))
}

/// Reads what [`encode_record`] wrote.
pub fn decode_record(bytes: &[u8]) -> Result<Record, DecodeError> {
    object::into_record(parse("record", content(bytes)?)?)
}

/// Encodes the trees that a node keeps over a clean stop.
pub fn encode_trees(kept: &KeptTrees) -> Vec<u8> {
    frame(0, &tree::kept(kept))
}

/// Reads what [`encode_trees`] wrote.
pub fn decode_trees(bytes: &[u8]) -> Result<KeptTrees, DecodeError> {
    Ok(tree::into_kept(parse("trees", content(bytes)?)?))
}

/// Encodes a message between replicas, with the sender's view and the partition.
pub fn encode_message(message: &Message) -> Vec<u8> {
    frame(message::size_hint(message), &message::message(message))
}

/// Reads what [`encode_message`] wrote.
pub fn decode_message(bytes: &[u8]) -> Result<Message, DecodeError> {
    message::into_message(parse("message", content(bytes)?)?)
}

/// Encodes a client's request.
pub fn encode_request(asked: &Request) -> Vec<u8> {
    frame(request::size_hint(asked), &request::request(asked))
}

/// Reads what [`encode_request`] wrote.
pub fn decode_request(bytes: &[u8]) -> Result<Request, DecodeError> {
    request::into_request(parse("request", content(bytes)?)?)
}

/// Encodes the response to a client.
pub fn encode_response(response: &Response) -> Vec<u8> {
    frame(request::response_size_hint(response), &request::response(response))
}

/// Reads what [`encode_response`] wrote.
pub fn decode_response(bytes: &[u8]) -> Result<Response, DecodeError> {
    request::into_response(parse("response", content(bytes)?)?)
}

/// Encodes a view with its layouts. Preference lists are left out, and computed again when the view
/// is read.
pub fn encode_view(view: &View) -> Vec<u8> {
    frame(view::size_hint(view), &view::view(view))
}

/// Reads what [`encode_view`] wrote.
pub fn decode_view(bytes: &[u8]) -> Result<View, DecodeError> {
    view::into_view(parse("view", content(bytes)?)?)
}

/// Encodes a message between memberships.
pub fn encode_member_message(message: &MemberMessage) -> Vec<u8> {
    frame(membership::size_hint(message), &membership::message(message))
}

/// Reads what [`encode_member_message`] wrote.
pub fn decode_member_message(bytes: &[u8]) -> Result<MemberMessage, DecodeError> {
    membership::into_message(parse("member message", content(bytes)?)?)
}

/// Encodes the state that a node's membership must find again after a crash.
pub fn encode_saved(saved: &Saved) -> Vec<u8> {
    frame(view::size_hint(&saved.view), &membership::saved(saved))
}

/// Reads what [`encode_saved`] wrote.
pub fn decode_saved(bytes: &[u8]) -> Result<Saved, DecodeError> {
    membership::into_saved(parse("saved membership", content(bytes)?)?)
}

/// Encodes runs of nodes: those that a store lists of its own, or remembers of others.
pub fn encode_sightings(sightings: &[Sighting]) -> Vec<u8> {
    frame(48 * sightings.len(), &runs::sightings(sightings))
}

/// Reads what [`encode_sightings`] wrote.
pub fn decode_sightings(bytes: &[u8]) -> Result<Vec<Sighting>, DecodeError> {
    Ok(runs::into_sightings(&parse::<Vec<_>>("runs", content(bytes)?)?))
}

/// The approximate size of a message, encoded or in memory, in bytes.
pub fn message_size_hint(message: &Message) -> usize {
    message::size_hint(message)
}

/// The approximate size of a request, encoded or in memory, in bytes.
pub fn request_size_hint(request: &Request) -> usize {
    request::size_hint(request)
}

/// The approximate size of a response, encoded or in memory, in bytes.
pub fn response_size_hint(response: &Response) -> usize {
    request::response_size_hint(response)
}

fn frame(size_hint: usize, value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(1 + size_hint);
    bytes.push(VERSION);
    append(bytes, value)
}

fn append(bytes: Vec<u8>, value: &impl Serialize) -> Vec<u8> {
    postcard::serialize_with_flavor(value, primitive::Growing(bytes))
        .expect("a mirror of format 1 gives its lengths and never fails to encode")
}

fn content(bytes: &[u8]) -> Result<&[u8], DecodeError> {
    match bytes {
        [] => Err(DecodeError::Empty),
        [VERSION, content @ ..] => Ok(content),
        [other, ..] => Err(DecodeError::Format(*other)),
    }
}

fn parse<'a, T: Deserialize<'a>>(what: &'static str, bytes: &'a [u8]) -> Result<T, DecodeError> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        Ok((_, rest)) => Err(DecodeError::Trailing { what, bytes: rest.len() }),
        Err(why) => Err(DecodeError::Malformed { what, why }),
    }
}

#[cfg(test)]
mod delta_samples;
#[cfg(test)]
mod golden;
#[cfg(test)]
mod member_samples;
#[cfg(test)]
mod member_tests;
#[cfg(test)]
mod samples;
#[cfg(test)]
mod tests;
