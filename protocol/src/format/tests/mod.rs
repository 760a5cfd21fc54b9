//! Round trips, corrupt input and invalid values. `golden.rs` pins the exact bytes.

mod golden;
mod member_samples;
mod membership;
mod samples;
mod strategies;

use alloc::{
    string::{String, ToString},
    vec,
    vec::Vec,
};
use core::{assert_matches, fmt::Debug};

use proptest::prelude::*;

use self::{samples::*, strategies::*};
use super::*;
use crate::{
    id::{Incarnation, RequestId},
    key::{Key, Partition, RecordKey},
    merkle::{Branch, MAX_DEPTH, Sum},
    message::{Body, DeltaBody},
    ring::reap_page::{ReapScope, Reapable},
    versions::{delta::Delta, vector_clock::VersionVector},
    view::View,
};

/// An encoder and its decoder.
struct Codec<T: 'static> {
    encode: fn(&T) -> Vec<u8>,
    decode: fn(&[u8]) -> Result<T, DecodeError>,
}

const RECORD: Codec<Record> = Codec { encode: encode_record, decode: decode_record };
const MESSAGE: Codec<Message> = Codec { encode: encode_message, decode: decode_message };
const REQUEST: Codec<Request> = Codec { encode: encode_request, decode: decode_request };
const RESPONSE: Codec<Response> = Codec { encode: encode_response, decode: decode_response };

impl<T: Debug + PartialEq> Codec<T> {
    fn round_trips(&self, value: &T) -> Result<(), TestCaseError> {
        let bytes = (self.encode)(value);
        prop_assert_eq!(bytes[0], BASE_VERSION);
        let decoded = (self.decode)(&bytes);
        prop_assert_eq!(decoded.as_ref(), Ok(value));
        Ok(())
    }

    fn copy(&self, value: &T) -> T {
        (self.decode)(&(self.encode)(value)).expect("a valid encoding")
    }

    /// Checks that `bytes` either decode to a value that round-trips, or fail with a message.
    fn is_total(&self, bytes: &[u8]) -> Result<(), TestCaseError> {
        match (self.decode)(bytes) {
            Ok(value) => prop_assert_eq!(&self.copy(&value), &value),
            Err(error) => prop_assert!(!error.to_string().is_empty()),
        }
        Ok(())
    }

    fn survives_corruption(&self, value: &T, bit: usize, len: usize) -> Result<(), TestCaseError> {
        let mut bytes = (self.encode)(value);
        let bit = bit % (8 * bytes.len());
        bytes[bit / 8] ^= 1 << (bit % 8);
        self.is_total(&bytes)?;
        bytes[bit / 8] ^= 1 << (bit % 8);
        let cut = &bytes[..len % bytes.len()];
        prop_assert!((self.decode)(cut).is_err(), "a {}-byte prefix decodes", cut.len());
        bytes.push(0);
        let is_refused =
            matches!((self.decode)(&bytes), Err(DecodeError::Trailing { bytes: 1, .. }));
        prop_assert!(is_refused, "a trailing byte is accepted");
        Ok(())
    }
}

fn encode_view(view: &View) -> Vec<u8> {
    encode(0, view)
}

fn decode_view(bytes: &[u8]) -> Result<View, DecodeError> {
    decode("view", bytes)
}

fn encode_version_vector(seen: &VersionVector) -> Vec<u8> {
    postcard_io::append(Vec::new(), seen)
}

fn decode_version_vector(bytes: &[u8]) -> Result<VersionVector, DecodeError> {
    postcard_io::parse("version vector", bytes)
}

proptest! {
    #[test]
    fn version_vectors_round_trip(seen in any_seen()) {
        let bytes = encode_version_vector(&seen);
        prop_assert_eq!(decode_version_vector(&bytes), Ok(seen));
    }

    #[test]
    fn records_round_trip(record in any_record()) {
        RECORD.round_trips(&record)?;
    }

    #[test]
    fn messages_round_trip(message in any_message()) {
        MESSAGE.round_trips(&message)?;
    }

    #[test]
    fn requests_round_trip(request in any_request()) {
        REQUEST.round_trips(&request)?;
    }

    #[test]
    fn responses_round_trip(response in any_response()) {
        RESPONSE.round_trips(&response)?;
    }

    #[test]
    fn random_bytes_never_panic(mut bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
        if let Ok(seen) = decode_version_vector(&bytes) {
            prop_assert_eq!(decode_version_vector(&encode_version_vector(&seen)), Ok(seen));
        }
        for first in [None, Some(BASE_VERSION)] {
            if let (Some(first), Some(byte)) = (first, bytes.first_mut()) {
                *byte = first;
            }
            RECORD.is_total(&bytes)?;
            MESSAGE.is_total(&bytes)?;
            REQUEST.is_total(&bytes)?;
            RESPONSE.is_total(&bytes)?;
        }
        if let Ok(key) = parse_record_key(&bytes) {
            prop_assert_eq!(record_key_bytes(&key), bytes);
        }
    }

    #[test]
    fn corrupt_records_never_panic(record in any_record(), bit: usize, len: usize) {
        RECORD.survives_corruption(&record, bit, len)?;
    }

    #[test]
    fn corrupt_messages_never_panic(message in any_message(), bit: usize, len: usize) {
        MESSAGE.survives_corruption(&message, bit, len)?;
    }

    #[test]
    fn corrupt_requests_never_panic(request in any_request(), bit: usize, len: usize) {
        REQUEST.survives_corruption(&request, bit, len)?;
    }

    #[test]
    fn record_keys_are_ordered_as_their_bytes(a in any_record_key(), b in any_record_key()) {
        let a_bytes = record_key_bytes(&a);
        let start = record_key_bytes(&RecordKey::start_of(b.partition));
        prop_assert_eq!(a_bytes < start, a.partition < b.partition);
        let with_key = |key| RecordKey { partition: a.partition, key };
        let neighbour = with_key(Key::new(a.key.bucket.clone(), b.key.name.clone()));
        let leaf = with_key(Key::start_of(a.key.bucket.clone(), b.key.leaf_bits()));
        prop_assert_eq!(a < leaf, a_bytes < record_key_bytes(&leaf));
        for other in [b, neighbour] {
            prop_assert_eq!(a.cmp(&other), a_bytes.cmp(&record_key_bytes(&other)));
            prop_assert_eq!(a < other, a.clone().successor() <= other);
        }
        let successor = record_key_bytes(&a.clone().successor());
        prop_assert_eq!(successor, [&a_bytes[..], &[0]].concat());
        prop_assert_eq!(parse_record_key(&a_bytes), Ok(a));
    }
}

#[test]
fn record_key_encoding_is_stable_and_validated() {
    let key = RecordKey { partition: Partition(258), key: key("carts", "k") };
    let mut bytes = record_key_bytes(&key);
    assert_eq!(bytes, b"\0\0\x01\x02carts\0\xc4\x59k");
    assert!(reason(parse_record_key, bytes[..11].to_vec()).contains("truncated"));
    bytes[12] ^= 1;
    assert!(reason(parse_record_key, bytes).contains("does not match its hash"));
}

#[test]
fn empty_input_and_unknown_version_are_rejected() {
    assert_eq!(decode_record(&[]), Err(DecodeError::Empty));
    let mut bytes = encode_record(&Record::default());
    bytes[0] = 9;
    let refused = decode_record(&bytes).expect_err("there is no format 9");
    assert_eq!(refused, DecodeError::Format(9));
    assert_eq!(refused.to_string(), "format 9, which this build cannot read");
}

/// Returns the error message for bytes that violate an invariant.
fn reason<T: Debug>(decode: fn(&[u8]) -> Result<T, DecodeError>, bytes: Vec<u8>) -> String {
    decode(&bytes).expect_err("an invariant is broken").to_string()
}

#[test]
fn invalid_record_is_rejected() {
    let dot = |incarnation: u64, counter: u64| {
        let mut bytes = incarnation.to_le_bytes().to_vec();
        bytes.extend([1, counter as u8]);
        bytes
    };
    let seen = |dots: &[Vec<u8>]| [vec![dots.len() as u8], dots.concat()].concat();
    let record = |seen: Vec<u8>, entries: Vec<u8>, cancelled: Vec<u8>, targets: Vec<u8>| {
        [vec![BASE_VERSION], seen, entries, cancelled, vec![0], targets, vec![0]].concat()
    };
    let none = || vec![0];
    let addition = |at: Vec<u8>| [at, vec![1], vec![0; 16], vec![1, b'x', 0, 1, 0]].concat();
    let good = record(
        seen(&[dot(1, 1), dot(2, 1)]),
        [vec![2], addition(dot(1, 1)), addition(dot(2, 1))].concat(),
        none(),
        none(),
    );
    assert!(decode_record(&good).is_ok(), "{:?}", decode_record(&good));

    let swapped = record(seen(&[dot(2, 1), dot(1, 1)]), none(), none(), none());
    assert!(reason(decode_record, swapped).contains("actors of a version vector"));
    let twice = record(seen(&[dot(1, 1), dot(1, 2)]), none(), none(), none());
    assert!(reason(decode_record, twice).contains("actors of a version vector"));
    let zero = record(seen(&[dot(1, 0)]), none(), none(), none());
    assert!(reason(decode_record, zero).contains("counter is zero"));
    let entries = [vec![2], addition(dot(1, 1)), addition(dot(1, 1))].concat();
    let same_dot = record(none(), entries, none(), none());
    assert!(reason(decode_record, same_dot).contains("entries of an object"));
    let cancelled = [vec![2], vec![5; 16], vec![4; 16]].concat();
    let unsorted = record(none(), none(), cancelled, none());
    assert!(reason(decode_record, unsorted).contains("cancelled add_ids"));
    let view = [vec![1, 1, 0], vec![0; 8]].concat();
    let owners = [vec![1], view.clone(), vec![2], vec![7; 16]].concat();
    assert!(reason(decode_record, record(none(), none(), none(), owners)).contains("hint targets"));
    let without_targets = record(none(), none(), none(), [vec![1], view, none()].concat());
    assert!(reason(decode_record, without_targets).contains("no targets"));
}

#[test]
fn invalid_bucket_name_is_rejected() {
    let mut bytes = encode_request(&requests()[0].1);
    bytes[2] = b'D';
    assert!(reason(decode_request, bytes).contains("characters that are not allowed"));
    let key = RecordKey { partition: Partition(1), key: key("default", "k") };
    let mut bytes = record_key_bytes(&key);
    bytes[4] = b'D';
    assert!(reason(parse_record_key, bytes).contains("characters that are not allowed"));
    let empty_bucket = record_key_bytes(&RecordKey::start_of(Partition(1)));
    assert!(reason(parse_record_key, empty_bucket).contains("characters that are not allowed"));
    assert!(reason(parse_record_key, vec![0, 0, 0]).contains("truncated"));
}

#[test]
fn corrupt_context_is_rejected() {
    let put = &requests()[2].1;
    let bytes = encode_request(put);
    let context = context().encode();
    let at = bytes
        .windows(context.len())
        .position(|part| part == context)
        .expect("the request contains the context");
    let mut corrupt = bytes;
    corrupt[at + 3] ^= 1;
    assert_eq!(decode_request(&corrupt), Err(DecodeError::CorruptContext));
}

#[test]
fn invalid_message_is_rejected() {
    let rejected = |body| {
        let message = Message { view: view(), partition: Partition(0), body };
        reason(decode_message, encode_message(&message))
    };
    for branch in [Branch { depth: MAX_DEPTH + 1, digits: 0 }, Branch { depth: 1, digits: 16 }] {
        let sums = [(branch, Sum(1))].into();
        let compare = Body::Compare { n: 3, sums, is_nonce: false };
        assert!(rejected(compare).contains("no such branch"));
    }

    let items = reapable().iter().rev().cloned().collect();
    assert!(rejected(Body::Reap { floor: None, items }).contains("keys of a reap round"));
    let scope = ReapScope::Spent([dot(1, 1, 1).actor; 2].into());
    let items = [Reapable { scope, ..reapable()[0].clone() }].into();
    assert!(rejected(Body::Reap { floor: None, items }).contains("actors of a reap round"));

    let request = RequestId { coordinator: Incarnation(1), caller: Incarnation(1), number: 1 };
    let delta = Delta { object: cart(), known: [dot(2, 1, 1), dot(1, 1, 1)].into() };
    assert!(rejected(DeltaBody::GetOk { request, delta }.into()).contains("dots of a delta"));
}

#[test]
fn restore_id_zero_is_rejected() {
    let (_, restore) = &requests()[5];
    let mut bytes = encode_request(restore);
    // The version, the key `default/k` and two tags precede the id of four bytes.
    bytes.splice(13..17, [0]);
    assert!(reason(decode_request, bytes).contains("nonzero"));
}

#[test]
fn huge_length_is_rejected_without_allocating() {
    let huge = postcard_io::append(Vec::new(), &(usize::MAX / 2));
    // The lengths of a record's version vector, entries and cancelled ids.
    for empty_lists in 0..3 {
        let bytes = [&[BASE_VERSION][..], &vec![0; empty_lists], &huge].concat();
        assert_matches!(decode_record(&bytes), Err(DecodeError::Malformed { .. }));
    }
    let key_name = [&[BASE_VERSION, 1, b'b'][..], &huge].concat();
    assert_matches!(decode_request(&key_name), Err(DecodeError::Malformed { .. }));
}
