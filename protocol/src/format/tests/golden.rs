//! Golden bytes: the committed encoding of every kind of record and message.
//!
//! They are frozen since release 0.3.0. `UPDATE_GOLDENFILES=1 cargo test --lib golden` adds new
//! samples to the files, and refuses to change or remove one.

extern crate std;

use alloc::{
    collections::BTreeSet,
    format,
    string::{String, ToString},
    vec::Vec,
};
use core::any::type_name;
use std::{env, fs};

use serde::{Serialize, de::DeserializeOwned};

use super::{decode_view, encode_view, member_samples, samples};
use crate::{client::cart::Session, format::*, message::Body, requests::request::Response};

pub(super) struct Sample {
    pub(super) name: &'static str,
    /// The value as text, written as a comment above its bytes.
    comment: Option<String>,
    pub(super) bytes: Vec<u8>,
    /// Decodes bytes as the sample's type and encodes the result.
    pub(super) reencode: fn(&[u8]) -> Result<Vec<u8>, DecodeError>,
}

/// Encodes named values as [`Sample`]s, and checks that each decodes to the same value.
macro_rules! encoded {
    ($values:expr, $encode:ident, $decode:ident, $comment:expr) => {
        $values.into_iter().map(|(name, value)| {
            let bytes = $encode(&value);
            assert_eq!($decode(&bytes).as_ref(), Ok(&value), "{name}");
            let reencode = |bytes: &[u8]| $decode(bytes).map(|value| $encode(&value));
            Sample { name, comment: $comment(&value), bytes, reencode }
        })
    };
}

fn as_text(value: &impl ToString) -> Option<String> {
    Some(value.to_string())
}

fn no_text<T>(_: &T) -> Option<String> {
    None
}

fn data() -> Vec<Sample> {
    let records = encoded!(samples::records(), encode_record, decode_record, as_text);
    let messages = encoded!(samples::messages(), encode_message, decode_message, as_text);
    let requests = encoded!(samples::requests(), encode_request, decode_request, as_text);
    let responses = encoded!(samples::responses(), encode_response, decode_response, as_text);
    records.chain(messages).chain(requests).chain(responses).collect()
}

pub(super) fn membership() -> Vec<Sample> {
    let views = encoded!(member_samples::views(), encode_view, decode_view, no_text);
    let messages = member_samples::messages().into_iter();
    let messages = messages.map(|(name, message)| (name, Stamped::from(message)));
    let messages = messages.chain([("stamped", member_samples::stamped())]);
    let messages = encoded!(messages, encode_member_message, decode_member_message, no_text);
    let saved = encoded!(
        member_samples::saved(),
        encode_persistent_state,
        decode_persistent_state,
        no_text
    );
    let incarnations =
        encoded!(member_samples::incarnations(), encode_incarnations, decode_incarnations, no_text);
    views.chain(messages).chain(saved).chain(incarnations).collect()
}

fn trees() -> Vec<Sample> {
    encoded!([("trees", samples::trees())], encode_trees, decode_trees, no_text).collect()
}

fn tokens() -> Vec<Sample> {
    fn encode(session: &Session) -> Vec<u8> {
        session.token(samples::context().binding())
    }
    fn decode(token: &[u8]) -> Result<Session, DecodeError> {
        let session = Session::resume(token, samples::context().binding());
        session.map_err(|error| DecodeError::Invalid(format!("{error:?}")))
    }
    encoded!([("session", samples::session())], encode, decode, no_text).collect()
}

fn check_file(file: &str, samples: &[Sample]) {
    let mut text = String::new();
    for Sample { name, comment, bytes, reencode } in samples {
        assert!(reencode(&bytes[..bytes.len() - 1]).is_err(), "{name} decodes although truncated");
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        text.extend(comment.iter().map(|comment| format!("# {comment}\n")));
        text += &format!("{name}: {hex}\n");
    }
    let path = format!("{}/tests/golden_bytes/{file}", env!("CARGO_MANIFEST_DIR"));
    let golden = fs::read_to_string(&path).expect("the golden file is committed");
    assert_kept(&golden, &text);
    if env::var("UPDATE_GOLDENFILES").is_ok_and(|value| value == "1") {
        fs::write(&path, &text).expect("the golden file is writable");
    } else {
        assert!(text == golden, "{file} lacks a sample or a comment: set UPDATE_GOLDENFILES=1");
    }
}

/// Asserts that every sample in the text `golden` is also in `actual`.
fn assert_kept(golden: &str, actual: &str) {
    for sample in golden.lines().filter(|line| !line.starts_with('#')) {
        assert!(
            actual.lines().any(|line| line == sample),
            "a frozen encoding has changed (see \"Formats\" in CONTRIBUTING.md): {sample}"
        );
    }
}

#[test]
#[should_panic(expected = "CONTRIBUTING.md): get: 0302")]
fn golden_sample_cannot_be_changed() {
    assert_kept("# old\nput: 0301\nget: 0302\n", "# new\nput: 0301\nscan: 0304\nget: 0303\n");
}

#[test]
fn golden_bytes_are_unchanged() {
    check_file("data.txt", &data());
    check_file("membership.txt", &membership());
    check_file("trees.txt", &trees());
    check_file("tokens.txt", &tokens());
}

/// Asserts that `values` include every variant of the enum `T`. The first byte of an encoded enum
/// is its variant index, and serde rejects an unknown index before it reads any field.
fn assert_all_variants<T: DeserializeOwned + Serialize>(values: impl IntoIterator<Item = T>) {
    let index = |value: T| postcard_io::append(Vec::new(), &value)[0];
    let sampled: BTreeSet<u8> = values.into_iter().map(index).collect();
    let exists = |index: &u8| {
        !matches!(postcard::from_bytes::<T>(&[*index]), Err(postcard::DeserializerError::Custom(_)))
    };
    for index in (0..0x80).filter(exists) {
        assert!(sampled.contains(&index), "variant {index} of {} has no sample", type_name::<T>());
    }
}

#[test]
fn every_variant_has_a_golden_sample() {
    let bodies = || samples::messages().into_iter().map(|(_, message)| message.body);
    assert_all_variants(bodies());
    assert_all_variants(
        bodies().filter_map(|body| if let Body::Delta(body) = body { Some(body) } else { None }),
    );
    assert_all_variants(bodies().filter_map(|body| {
        if let Body::GetOk { result, .. } = body { Some(result) } else { None }
    }));
    assert_all_variants(samples::requests().into_iter().map(|(_, request)| request.operation));
    assert_all_variants(samples::responses().into_iter().map(|(_, response)| response));
    assert_all_variants(samples::refusals());
    assert_all_variants(member_samples::messages().into_iter().map(|(_, message)| message));
    assert_all_variants(member_samples::commands());
}

#[test]
#[should_panic(expected = "variant 3 of")]
fn missing_variant_is_detected() {
    let responses = samples::responses().into_iter().map(|(_, response)| response);
    assert_all_variants(responses.filter(|response| !matches!(response, Response::Refused(_))));
}
