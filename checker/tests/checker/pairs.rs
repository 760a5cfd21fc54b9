//! Cart histories in pairs: `X-ok.jsonl` is valid, and `X-bad.jsonl` differs in one detail and is
//! rejected for exactly that reason.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use cartwheel_checker::{
    HistoryWriter, Value, Verdict,
    cart::{self, Results},
    read_history,
};

/// The anomaly in the bad history of each pair: its class, and the addition or cart.
const INVALID: [(&str, &str, &str); 42] = [
    ("lost", "lost", "a2"),
    ("lost-dead-node", "lost", "a2"),
    ("lost-cancel", "lost", "a1"),
    ("lost-change", "lost", "a2"),
    ("resurrected", "resurrected", "a1"),
    ("resurrected-strict", "resurrected", "a1"),
    ("phantom", "phantom", "a9"),
    ("phantom-quantity", "phantom", "a1"),
    ("phantom-cart", "phantom", "a2"),
    ("duplicated", "duplicated", "a1"),
    ("denied", "denied", "a2"),
    ("diverged", "diverged", "c1"),
    ("diverged-removal", "diverged", "c1"),
    ("diverged-beneath", "diverged", "c1"),
    ("stale-strict", "stale-strict", "a1"),
    ("stale-strict-later", "stale-strict", "a1"),
    ("stale-strict-overlap", "stale-strict", "a1"),
    ("stale-strict-cancel", "stale-strict", "a1"),
    ("stale-strict-failed-cancel", "stale-strict", "a1"),
    ("stale-strict-seen-again", "stale-strict", "a1"),
    ("stale-strict-final", "stale-strict", "a1"),
    ("lost-masked", "lost", "a1"),
    ("resurrected-masked", "resurrected", "a1"),
    ("phantom-setting", "phantom", "a1"),
    ("unseen", "unseen", "a1"),
    ("unseen-removal", "unseen", "a1"),
    ("unseen-new-process", "unseen", "a1"),
    ("unseen-cancel", "unseen", "a1"),
    ("unseen-open-cancel", "unseen", "a1"),
    ("unseen-strict", "unseen", "a1"),
    ("unseen-reaped", "unseen", "a1"),
    ("unseen-reaped-removal", "unseen", "a1"),
    ("misreported-settings", "misreported", "a1"),
    ("misreported-additions", "misreported", "a1"),
    ("misreported-attributes", "misreported", "a2"),
    ("misreported-split", "misreported", "a2"),
    ("misreported-supplied", "misreported", "a1"),
    ("misreported-hidden", "misreported", "a1"),
    ("misreported-strict", "misreported", "a1"),
    ("misreported-replaced", "misreported", "a1"),
    ("misreported-removed", "misreported", "a1"),
    ("misreported-resent", "misreported", "a1"),
];

/// Inconclusive histories, each with its expected error.
const UNKNOWN: [(&str, &str); 12] = [
    ("vanished", "1 carts have additions that vanished between final reads: c1"),
    ("vanished-unnamed", "1 carts have additions that vanished between final reads: c1"),
    ("differing-reads", "1 carts have final reads that differ between nodes: c1"),
    ("unread", "1 carts have no final read after their last acknowledgement: c1"),
    ("unread-later", "1 carts have no final read after their last acknowledgement: c1"),
    ("unread-failed", "1 carts have final reads that failed and were not retried: c1"),
    ("senseless-busy", "event 3: process 1 is still busy with another operation"),
    ("senseless-overlap", "event 1: session 0 has overlapping operations on one cart"),
    ("senseless-reused", "event 4: process 1 is reused after an unknown outcome"),
    ("senseless-uninvited", "event 2: process 1 has no open operation"),
    (
        "senseless-shape",
        r#"event 2: {:add_id "a9", :quantity 1, :sku "milk"} is not a list of add_ids"#,
    ),
    ("senseless-operation", "event 2: drop is not a cart operation (add, cancel, change, read)"),
];

fn data() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data")
}

/// Checks a history file, and asserts that the in-memory check gives the same results.
fn check(name: &str) -> Results {
    let path = data().join(format!("{name}.jsonl"));
    let results = cart::check_file(&path);
    let events = read_history(&path).expect("every line is an event");
    assert_eq!(cart::check(&events), results, "{name}");
    results
}

/// Lists the anomalies that make `results` invalid.
fn faults(results: &Results) -> Vec<(&'static str, String)> {
    let lists = [
        ("lost", &results.lost),
        ("resurrected", &results.resurrected),
        ("phantom", &results.phantom),
        ("duplicated", &results.duplicated),
        ("denied", &results.denied),
        ("stale-strict", &results.stale_strict),
        ("unseen", &results.unseen),
        ("misreported", &results.misreported),
    ];
    let listed = lists.iter().flat_map(|(class, names)| names.iter().map(|n| (*class, n.clone())));
    let diverged = results.diverged.iter().map(|diverged| ("diverged", diverged.cart.clone()));
    listed.chain(diverged).collect()
}

#[test]
fn good_histories_are_valid_and_bad_ones_invalid_for_the_named_reason() {
    for (name, class, what) in INVALID {
        let good = check(&format!("{name}-ok"));
        assert_eq!((good.valid, faults(&good)), (Verdict::Valid, Vec::new()), "{name}");
        let bad = check(&format!("{name}-bad"));
        let found = (bad.valid, faults(&bad));
        assert_eq!(found, (Verdict::Invalid, vec![(class, what.to_owned())]), "{name}");
    }
}

#[test]
fn inconclusive_histories_are_unknown_with_a_reason() {
    for (name, reason) in UNKNOWN {
        assert_eq!(check(&format!("{name}-ok")).valid, Verdict::Valid, "{name}");
        let bad = check(&format!("{name}-bad"));
        assert_eq!((bad.valid, bad.error.as_deref()), (Verdict::Unknown, Some(reason)), "{name}");
    }
}

/// A monotonic clock, such as Java's `nanoTime`, may be negative.
#[test]
fn results_do_not_depend_on_the_origin_of_times() {
    const ORIGIN_NS: i64 = 1_000_000_000_000;
    for name in ["lost-dead-node-bad", "stale-strict-ok"] {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let mut writer = HistoryWriter::new(&file);
        for mut event in read_history(data().join(format!("{name}.jsonl"))).expect("a history") {
            event.time -= ORIGIN_NS;
            if let Some(Value::Vector(error)) = &mut event.error
                && let [_, Value::Int(down_since)] = &mut error[..]
            {
                *down_since -= ORIGIN_NS;
            }
            writer.append(&event).expect("written");
        }
        assert_eq!(cart::check_file(file.path()), check(name), "{name}");
    }
}

/// Checks the first `lines` lines of a history, followed by half a line.
fn check_truncated(name: &str, lines: usize) -> Results {
    let text = std::fs::read_to_string(data().join(format!("{name}.jsonl"))).expect("a history");
    let whole: String = text.split_inclusive('\n').take(lines).collect();
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("history.jsonl");
    std::fs::write(&path, whole + r#"{"index": 99, "ty"#).expect("written");
    cart::check_file(&path)
}

#[test]
fn truncation_adds_no_violation_and_is_never_valid() {
    let good = INVALID.iter().map(|(name, ..)| format!("{name}-ok"));
    for name in good.chain(["differing-reads-bad".to_owned()]) {
        let events = read_history(data().join(format!("{name}.jsonl"))).expect("a history");
        for lines in 0..=events.len() {
            let results = check_truncated(&name, lines);
            let found = (results.valid, faults(&results));
            assert_eq!(found, (Verdict::Unknown, Vec::new()), "{name}, {lines} lines");
            let reason = format!("line {}: the file ends in the middle of an event", lines + 1);
            assert_eq!(results.error, Some(reason));
        }
    }
}

#[test]
fn truncation_keeps_the_violations_of_the_whole_lines() {
    // The next event could have been a final read of the same cart that explains these.
    let undecided =
        |name, class| matches!(class, "lost" | "resurrected") && name != "resurrected-strict";
    for (name, class, what) in INVALID.into_iter().filter(|it| !undecided(it.0, it.1)) {
        let results = check_truncated(&format!("{name}-bad"), usize::MAX);
        let found = (results.valid, faults(&results));
        assert_eq!(found, (Verdict::Invalid, vec![(class, what.to_owned())]), "{name}");
    }
}

#[test]
fn every_pair_in_the_directory_is_tested() {
    let tested: BTreeSet<String> = INVALID
        .iter()
        .map(|(name, ..)| *name)
        .chain(UNKNOWN.iter().map(|(name, _)| *name))
        .flat_map(|name| [format!("{name}-ok.jsonl"), format!("{name}-bad.jsonl")])
        .collect();
    let files = std::fs::read_dir(data()).expect("the directory").map(|file| file.expect("a file"));
    let present: BTreeSet<String> = files
        .map(|file| file.file_name().into_string().expect("a name"))
        .filter(|name| name.ends_with(".jsonl"))
        .collect();
    assert_eq!(present, tested);
}

#[test]
fn permitted_anomalies_are_reported() {
    let recovered = check("denied-ok");
    assert_eq!(recovered.recovered, ["a2"], "unknown outcome, found later");
    assert_eq!((recovered.attempt_count, recovered.acknowledged_count), (2, 1));
    assert_eq!(recovered.ops["add"].info_count, 1);
    assert_eq!(recovered.availability.ok_fraction, Some(0.5));

    let missed = check("stale-strict-ok");
    assert_eq!(
        (missed.stale.as_slice(), missed.worst_stale_latency_ms),
        (["a1".into()].as_slice(), 1)
    );
    assert_eq!(missed.worst_stale[0].promised_index, Some(1), "the acknowledgement");
    assert_eq!(missed.worst_stale[0].read_index, Some(2), "the read's invocation");

    let lingering = check("resurrected-strict-ok");
    assert_eq!(lingering.stale, ["a1"], "visible after a sloppy cancellation, before quiet");
}

#[test]
fn a_read_that_the_session_corrects_is_still_stale() {
    for name in ["unseen-ok", "unseen-removal-ok"] {
        let Results { stale, shown, .. } = check(name);
        assert_eq!(stale, ["a1"], "{name}");
        assert_eq!((shown.judged_count, shown.corrected_count), (1, 1), "{name}");
    }
    let excused = check("unseen-reaped-ok").shown;
    assert_eq!((excused.judged_count, excused.excused_count), (0, 1));
    assert_eq!(check("lost-ok").shown, cart::ShownCounts::default());
}

#[test]
fn only_additions_that_could_be_judged_are_counted() {
    let counts = |name| {
        let results = check(name);
        (results.required_count, results.lost_count, results.unknown_count)
    };
    assert_eq!(counts("lost-dead-node-bad"), (2, Some(1), 1), "the dead node may hold a1");
    assert_eq!(counts("diverged-removal-ok"), (0, Some(0), 0), "a1 was removed");
    assert_eq!(check("unread-bad").lost_count, None);
    assert_eq!(counts("vanished-bad"), (1, None, 1));
}

#[test]
fn stale_reads_are_invalid_if_fresh_reads_are_required() {
    for (name, verdict) in [
        ("lost-ok", Verdict::Valid),
        ("stale-strict-ok", Verdict::Invalid),
        ("resurrected-strict-ok", Verdict::Invalid),
    ] {
        let mut results = check(name);
        results.require_fresh_reads();
        assert_eq!(results.valid, verdict, "{name}");
    }
}

#[test]
fn results_have_the_documented_keys() {
    let results = serde_json::to_value(check("lost-bad")).expect("JSON");
    assert_eq!(results["valid?"], false);
    assert_eq!((&results["lost-count"], &results["lost"][0]), (&1.into(), &"a2".into()));
    assert_eq!(results["anomalies"][0]["class"], "lost");
    assert_eq!(results["anomalies"][0]["cart"], "c1");
    for class in ["resurrected", "phantom", "duplicated", "recovered", "diverged", "stale"] {
        assert_eq!(results[format!("{class}-count")], 0, "{class}");
        assert_eq!(results[class], serde_json::json!([]), "{class}");
    }
    for key in ["attempt-count", "acknowledged-count", "worst-stale-latency-ms", "ops"] {
        assert!(!results[key].is_null(), "{key}");
    }
    assert!(results["availability"]["longest-gap-ms"].is_number());
    let unknown = serde_json::to_value(check("unread-bad")).expect("JSON");
    assert_eq!(unknown["valid?"], "unknown");
}
