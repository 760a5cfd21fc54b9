//! `cartwheel check` on history files as releases and people save them.

use std::{fs, path::Path};

use serde_json::Value;

use crate::command::cartwheel;

/// Short simulated campaigns with kills, as release 0.10.0 wrote them.
const CARTS: &str = include_str!("../../checker/tests/data/released/cart.jsonl");
const REGISTERS: &str = include_str!("../../checker/tests/data/released/cas-register.jsonl");

fn check(path: &Path, options: &[&str]) -> (i32, String) {
    cartwheel(&[&["check", path.to_str().expect("a path in UTF-8")], options].concat())
}

/// Checks a file with these contents, and returns the results.
fn results(contents: impl AsRef<[u8]>, options: &[&str]) -> Value {
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, contents).expect("a history");
    let (_, said) = check(file.path(), &[&["--json"], options].concat());
    // A violation is also named on standard error, after the JSON.
    let mut values = serde_json::Deserializer::from_str(&said).into_iter();
    values.next().expect("the results").expect(&said)
}

#[test]
fn histories_without_a_version_are_read_whole() {
    for (history, count, expected) in
        [(CARTS, "acknowledged-count", 11), (REGISTERS, "checked-count", 25)]
    {
        let results = results(history, &[]);
        assert_eq!(results[count], expected, "{results}");
        assert_eq!(results["observed-faults"]["kill"], 3, "{results}");
        // The campaigns were too short for a verdict.
        let error = results["error"].as_str().expect("a reason");
        assert!(error.starts_with("only ") && !error.contains(';'), "{error}");
    }
}

#[test]
fn every_checker_reads_a_byte_order_mark_and_utf16() {
    let set = "{:process 0 :type :invoke :f :add :value 1} {:process 0 :type :ok :f :add :value 1}
        {:process 0 :type :invoke :f :read} {:process 0 :type :ok :f :read :value [1]}";
    for (history, checker) in [(CARTS, "cart"), (REGISTERS, "cas-register"), (set, "set")] {
        let options = ["--checker", checker];
        let expected = results(history, &options);
        let marked = format!("\u{feff}{}", history.replace('\n', "\r\n"));
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(results(marked, &options), expected);
        assert_eq!(results(utf16, &options), expected);
    }
}

#[test]
fn control_character_in_a_string_hides_no_violation() {
    let controls = String::from_iter('\0'..' ');
    let history = format!(
        r#"{{:process 0 :type :invoke :f :add :value 1}} {{:process 0 :type :ok :f :add :value 1}}
        {{:process 0 :type :ok :f :read :value [] :reply "{controls}"}}"#
    );
    assert_eq!(results(history, &["--checker", "set"])["valid?"], false);
}

#[test]
fn file_that_is_not_text_is_called_so() {
    let gzip = b"\x1f\x8b\x08\x00".to_vec();
    let latin1 = [CARTS.as_bytes(), b"{\"caf\xe9\": 1}\n"].concat();
    for (contents, cause) in [(gzip, "not text"), (latin1, "line 95 or later: not text")] {
        let results = results(contents, &[]);
        assert_eq!(results["valid?"], "unknown");
        assert!(results["error"].as_str().expect("a reason").contains(cause), "{results}");
    }
}

#[test]
fn availability_is_not_judged_if_a_line_is_lost() {
    let mut lines: Vec<_> = CARTS.lines().collect();
    let acknowledges = |line: &&str| line.contains(r#""type":"ok""#) && line.contains(r#""add""#);
    lines.remove(lines.iter().position(acknowledges).expect("an acknowledged addition"));
    let found = results(lines.join("\n"), &["--checker", "writable"]);
    assert_eq!(found["not-judged"], "the history has lost an event", "{found}");
}

#[test]
fn campaign_that_has_lost_any_line_is_unknown() {
    let mut lines: Vec<_> = CARTS.lines().map(str::to_owned).collect();
    let read = lines.iter().rposition(|line| line.contains(r#"[{"add_id":"0"#));
    let read = &mut lines[read.expect("a read that returns an item")];
    *read = read.replacen(r#""add_id":"0"#, r#""add_id":"phantom-0"#, 1);
    assert_eq!(results(lines.join("\n"), &[])["valid?"], false);

    let nemesis = lines.iter().position(|line| line.contains(r#""process":"nemesis""#));
    for lost in [0, nemesis.expect("an event of the nemesis")] {
        let found = results([&lines[..lost], &lines[lost + 1..]].concat().join("\n"), &[]);
        assert_eq!(found["valid?"], "unknown", "without line {lost}: {found}");
    }
}

#[test]
fn shifted_times_are_called_so() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    for (seconds, shift) in [(59, None), (244, Some(243))] {
        let event = format!("{{:type :invoke :process 0 :f :read :time {seconds}000000000}}");
        fs::write(&file, &event).expect("a history");
        let (_, said) = check(file.path(), &["--checker", "set"]);
        assert_eq!(said.contains("shifted: 0 s is 243 s in the file"), shift.is_some(), "{said}");
        assert_eq!(results(event, &[])["time-shift-s"].as_i64(), shift);
    }
}

#[test]
fn directory_stands_for_its_history() {
    let dir = tempfile::tempdir().expect("a directory");
    let (code, said) = check(dir.path(), &[]);
    assert!(code == 254 && said.contains("history.jsonl: no such file"), "{said}");

    for name in ["history.edn", "history.jsonl"] {
        let history = dir.path().join(name);
        fs::write(&history, "").expect("a history");
        assert_eq!(check(dir.path(), &[]), check(&history, &[]));
    }

    let table = dir.path().join("history.txt");
    fs::write(&table, "0\t:invoke\t:read\tnil\n").expect("Jepsen's table");
    let (code, said) = check(&table, &[]);
    assert!(code == 254 && said.contains("check its history.edn"), "{said}");
}

#[test]
fn report_is_written_on_request_and_overwrites_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let history = dir.path().join("history.jsonl");
    for (name, events, key) in [("carts", CARTS, "cart-"), ("registers", REGISTERS, "key ")] {
        fs::write(&history, events).expect("a history");
        let report = dir.path().join(name);
        let options = ["--report", report.to_str().expect("a path in UTF-8")];
        assert_eq!(check(&history, &options), check(&history, &[]));
        let page = fs::read_to_string(&report).expect("a page");
        assert!(page.contains(&format!(r#""keys":[{{"name":"{key}"#)), "{name}");
        assert!(page.contains(">UNKNOWN</h1>") && page.contains("kill of n"), "{name}");
        assert_eq!(check(&history, &options).0, 254);

        let edn = dir.path().join("history.edn");
        let both = [options, ["--write-edn", edn.to_str().expect("a path in UTF-8")]].concat();
        assert_eq!(check(&history, &both).0, 254);
        assert!(!edn.exists(), "a refused command has left a file");
    }
}
