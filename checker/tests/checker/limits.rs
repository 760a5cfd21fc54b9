//! An event at a limit is read, and one beyond it is refused.

use std::io::{self, BufReader, Read as _};

use cartwheel_checker::{
    JsonLines,
    limits::{COLLECTION_VALUES, MAX_DEPTH, MAX_FIELDS, MAX_VALUES},
};

use crate::formats::read;

/// Reads an event with three fields and these further ones, in each format.
fn errors(fields: &[(String, String)]) -> [Option<String>; 3] {
    let mut json = r#"{"type":"ok","process":0,"f":"add""#.to_owned();
    let mut edn = "{:type :ok :process 0 :f :add".to_owned();
    for (key, value) in fields {
        json += &format!(r#","{key}":{value}"#);
        edn += &format!(" :{key} {value}");
    }
    [format!("[{json}}}]"), json + "}", edn + "}"].map(|text| read("h", text.as_bytes()).err())
}

fn assert_refused(errors: impl IntoIterator<Item = Option<String>>, cause: &str) {
    for error in errors {
        assert!(error.as_ref().is_some_and(|it| it.contains(cause)), "{error:?}");
    }
}

#[test]
fn depth_is_limited() {
    let nested = |depth| errors(&[("value".to_owned(), "[".repeat(depth) + &"]".repeat(depth))]);
    assert_eq!(nested(MAX_DEPTH - 1), [None, None, None]);
    for depth in [MAX_DEPTH, 100_000] {
        assert_refused(nested(depth), "nested deeper than the limit of 127 levels");
    }
    let prefixes = ["#tag ", "#_", "^", "#{", "#:a{"];
    assert_refused(prefixes.map(|it| read("h.edn", it.repeat(200_000).as_bytes()).err()), "nested");
}

#[test]
fn number_of_fields_is_limited() {
    let wide = |count| errors(&Vec::from_iter((3..count).map(|it| (format!("k{it}"), "0".into()))));
    assert_eq!(wide(MAX_FIELDS), [None, None, None]);
    assert_refused(wide(MAX_FIELDS + 1), "more than the limit of 1000 fields");
}

#[test]
fn number_of_values_is_limited() {
    // The rest of the event has three collections and eight scalars, counting the keys.
    let collections = "[],".repeat(MAX_VALUES / COLLECTION_VALUES - 4);
    let with_scalars = |count| {
        let value = format!(r#"[{collections} ["[\"[\\"{}]]"#, ", -1.5".repeat(count));
        errors(&[("value".to_owned(), value)])
    };
    assert_eq!(with_scalars(COLLECTION_VALUES - 8), [None, None, None]);
    let cause = "more than the limit of 2000000 values";
    assert_refused(with_scalars(COLLECTION_VALUES - 7), cause);

    let controls = format!("\"{}\"", "\x7f".repeat(MAX_VALUES));
    assert_refused(errors(&[("value".to_owned(), controls)]), cause);

    let keys = String::from_iter((0..200).map(|key| format!(":{key} 0 ")));
    let copied_namespace = format!("#:{}{{{keys}}}", "n".repeat(1 << 20));
    assert_refused([read("h.edn", copied_namespace.as_bytes()).err()], cause);
}

#[test]
fn endless_event_is_refused() {
    let endless = BufReader::new(br#"{"value":""#.chain(io::repeat(b'a')));
    let error = JsonLines::new(endless).next().expect("an error").expect_err("too long");
    assert_eq!(error.to_string(), "line 1: the event is longer than the limit of 64 MiB");
}

#[test]
fn error_does_not_quote_all_of_a_long_value() {
    for error in errors(&[("time".to_owned(), format!("\"{}\"", "é".repeat(10_000)))]) {
        let error = error.expect("an error");
        assert!(error.len() < 500 && error.contains("é…, not a whole number"), "{error}");
    }
}
