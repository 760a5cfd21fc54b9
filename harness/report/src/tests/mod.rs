use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use cartwheel_campaign::{
    audit::Audit,
    executor::{
        Check, Ending, FinalPhase, Judged, LOW_DISK, Record, Required, Run, Setup, SlaResults,
        TraceStep,
    },
    fault::{Kill, NodeNumber},
    history::Recorder,
};
use cartwheel_checker::{
    Event, EventType, HistoryWriter, Process, Value, Verdict,
    cart::{self, CartValue, Item, Line, Shown},
    cas_register::{self, CONDITION_FAILED},
    writable::{self, Quorums, Writable},
};
use cartwheel_scenarios::Scenario;

use super::{property::Status, summary::MAX_LINES, *};

mod causes;
mod witnesses;

const ADD_ID: &str = "019b76da-ab93-7ea2-85e8-1eef41b81485";

/// Client 3 adds batteries while client 4 adds milk. Twelve reads and a final read follow, which
/// return the batteries unless they are lost.
fn events(is_lost: bool) -> Vec<Event> {
    let item = |add_id: &str, sku: &str| Item::new(add_id, sku, 1);
    let add = |item: &Item| CartValue::Add { cart: "<c>".into(), item: item.clone() };
    let read = |items| CartValue::Read { cart: "<c>".into(), items };
    let batteries = item(ADD_ID, "batteries");
    let milk = item("b", "milk");
    let mut events = vec![
        Event::cart(EventType::Invoke, 3, add(&batteries)),
        Event::cart(EventType::Invoke, 4, add(&milk)),
        Event::cart(EventType::Ok, 3, add(&batteries)),
        Event::cart(EventType::Ok, 4, add(&milk)),
    ];
    let items = if is_lost { vec![milk] } else { vec![milk, batteries] };
    let pair = [
        Event::cart(EventType::Invoke, 0, read(None)),
        Event::cart(EventType::Ok, 0, read(Some(items))),
    ];
    events.extend(std::iter::repeat_n(pair.clone(), 12).flatten());
    events.extend(pair.map(Event::with_final));
    events
        .into_iter()
        .zip(0..)
        .map(|(e, index)| e.at(index, index as i64 * 1_000_000_000))
        .collect()
}

/// The results of a campaign that is inconclusive for the reasons in `missing`.
fn results(events: &[Event], missing: &[&str]) -> Results {
    results_of(cart::check(events), missing)
}

fn results_of<C: Check>(check: C, missing: &[&str]) -> Results<C> {
    let missing = missing.iter().map(|why| (*why).to_owned()).collect();
    let ending = Ending { missing_evidence: missing, ..Ending::default() };
    results_with(check, Record { ending, ..Record::default() })
}

fn results_with<C: Check>(check: C, record: Record) -> Results<C> {
    let run = Run::nothing(FinalPhase::default());
    let command = "cartwheel campaign --seed 1".to_owned();
    Results::new(&Scenario::draw(1).plan(), run, Judged::new(check, record), command)
}

pub(super) fn write_history(events: &[Event]) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::with_suffix(".jsonl").expect("a file");
    let mut writer = HistoryWriter::create(file.path()).expect("a file");
    events.iter().for_each(|event| writer.append(event).expect("an event is written"));
    writer.flush().expect("the file is written");
    file
}

/// Returns the summary and the page of a campaign in which n2 was killed.
fn report(
    events: &[Event],
    results: &Results<impl Explained>,
    platform: PlatformKind,
) -> (Summary, String) {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("history.jsonl");
    fs::copy(write_history(events), &path).expect("a history");
    fs::create_dir(dir.path().join("nodes")).expect("a directory");
    fs::write(dir.path().join("nodes/n1.log"), "").expect("a log");
    let history = History::read(&path, results.judged.check.lost()).expect("a history");
    let fault = Kill { node: NodeNumber(1) }.into();
    let faults = [FaultInterval { fault, from: Duration::from_millis(500), to: None }];
    let campaign = Finished { results, platform, faults: &faults, history: &history };
    let statistics = Statistics::new(&results.judged.check, &history);
    let summary = Summary::of_campaign(&campaign, &statistics, Path::new("report.html"));
    let page = page::of_campaign(&campaign, &summary, &[], &[]).expect("a page");
    (summary, page)
}

#[test]
fn only_properties_that_were_exercised_get_a_tick() {
    let events = events(false);
    let (summary, _) = report(&events, &results(&events, &[]), PlatformKind::Proxy);
    let expected = [
        "  ✓ no acknowledged addition was lost: 2 checked",
        "  ✓ 1 other property held (see --verbose)",
        "  - no removed item came back: not exercised",
        "  - no strict read was stale: not exercised",
        "  - all replicas converged: not exercised",
        "  faults        1 kill",
        "  not injected  no disk loss, power loss, full disk, clock skew, packet loss or \
         membership change",
        "  fsync         not tested: no commit could be checked, and the nemesis `power` did not \
         run",
        "  report        report.html",
        "  reproduce     cartwheel campaign --seed 1",
    ];
    let lines = summary.lines(false, false);
    assert!(lines[0].starts_with("VALID: "), "{lines:?}");
    assert_eq!(lines[1..], expected);

    let lines = summary.lines(true, false);
    for line in [
        "  ✓ no read had a duplicate or phantom item: 13 checked, 1 of them final",
        "  availability  writable 100% of the time at any latency, longest gap 2,000 ms",
        "  reads         readable 100% of the time at any latency; 0.00% of 12 were stale",
    ] {
        assert!(lines.contains(&line.to_owned()), "{lines:#?}");
    }
}

#[test]
fn a_history_with_sessions_gets_their_ticks_or_an_explanation() {
    let lines = |is_shown: bool| {
        let item = Item::new("a", "milk", 1);
        let add = CartValue::Add { cart: "c".into(), item: item.clone() };
        let read = |items| CartValue::Read { cart: "c".into(), items };
        let event =
            |event_type, value| Event { session: Some(0), ..Event::cart(event_type, 0, value) };
        let line =
            Line { sku: "milk".into(), attributes: None, quantity: 1, add_ids: vec!["a".into()] };
        let shown = Shown { lines: Vec::from_iter(is_shown.then_some(line)), ..Shown::default() };
        let events = [
            event(EventType::Invoke, add.clone()),
            event(EventType::Ok, add),
            event(EventType::Invoke, read(None)),
            Event { shown: Some(Box::new(shown)), ..event(EventType::Ok, read(Some(Vec::new()))) },
            Event::cart(EventType::Invoke, 1, read(None)).with_final(),
            Event::cart(EventType::Ok, 1, read(Some(vec![item]))).with_final(),
        ];
        let events: Vec<_> =
            events.into_iter().zip(0..).map(|(e, index)| e.at(index, -1)).collect();
        report(&events, &results(&events, &[]), PlatformKind::Proxy).0.lines(true, false).join("\n")
    };
    let valid = lines(true);
    for part in [
        "✓ every client saw its own changes: 1 read checked, 1 needed the session token",
        "✓ every line had the right items and quantity: 1 checked",
        "100% of 1 were stale, 0.00% degraded",
    ] {
        assert!(valid.contains(part), "{part} is missing:\n{valid}");
    }
    let invalid = lines(false);
    for part in ["INVALID", "✗ clients missed their own change", "in the same session"] {
        assert!(invalid.contains(part), "{part} is missing:\n{invalid}");
    }
}

#[test]
fn an_inconclusive_campaign_gets_no_tick_in_any_report() {
    let events = events(false);
    let mut results = results(&events, &["interrupted"]);
    results.judged.always_writable = Some(Writable { judged_count: 2, ..Writable::default() });
    let (summary, page) = report(&events, &results, PlatformKind::Simulator);
    let text = summary.lines(true, false).join("\n");
    assert!(text.starts_with("UNKNOWN") && text.contains("interrupted"), "{text}");
    assert!(!text.contains('✓') && !page.contains('✓'), "{text}");
    let xml = junit::render(&results, &summary).expect("it renders");
    assert_eq!(xml.matches("<skipped").count(), summary.properties.len(), "{xml}");
    assert_eq!(xml.matches("<error").count(), 1, "{xml}");
}

#[test]
fn writes_that_were_not_judged_are_reported_with_the_cause() {
    let events = events(false);
    let mut results = results(&events, &[]);
    let stalled = [("cpu-wait".to_owned(), 2), ("disk-wait".to_owned(), 1)].into();
    results.judged.always_writable =
        Some(Writable { judged_count: 2, stalled, ..Writable::default() });
    let (summary, page) = report(&events, &results, PlatformKind::Proxy);
    let brief = summary.lines(false, false).join("\n");
    assert!(!brief.contains("cpu-wait"), "{brief}");
    for text in [&brief, &page, &markdown::render(&summary)] {
        assert!(text.contains("3 writes during stalls of the machine"), "{text}");
    }
    for text in [summary.lines(true, false).join("\n"), page] {
        assert!(text.contains("2 cpu-wait, 1 disk-wait"), "{text}");
    }
}

#[test]
fn starved_campaign_names_a_lower_rate() {
    let events = events(false);
    let text = |starved, cause: &str, rate| {
        let mut results = Results { rate, time_limit_s: 10, ..results(&events, &[]) };
        let stalled = [(cause.to_owned(), 2)].into();
        let writable = Writable { starved, stalled, ..Writable::unjudged("too few writes") };
        results.judged.always_writable = Some(writable);
        report(&events, &results, PlatformKind::Proxy).0.lines(false, false).join("\n")
    };
    assert!(text(true, "cpu-wait", 400).contains("try --rate 100, or"));
    assert!(text(true, "cpu-wait", 60).contains("try --rate 15 --time-limit 60s, or"));
    assert!(text(true, "cpu-wait", 15).contains("try a machine with less load"));
    assert!(!text(true, LOW_DISK, 400).contains("remedy"));
    assert!(!text(false, "cpu-wait", 400).contains("remedy"));
}

#[test]
fn availability_that_was_not_judged_is_in_every_headline_and_unknown_if_required() {
    let events = events(false);
    for (require, verdict) in [(None, "VALID"), (Some(Required::Availability), "UNKNOWN")] {
        let writable = Writable { judged_count: 2, ..Writable::unjudged("it snowed") };
        let mut record = Record { writable: Some(writable), ..Record::default() };
        record.setup.require.extend(require);
        let results = results_with(cart::check(&events), record);
        let (summary, page) = report(&events, &results, PlatformKind::Proxy);
        let note = "; availability was not judged: it snowed";
        let lines = summary.lines(false, false);
        assert!(lines[0].starts_with(verdict) && lines[0].ends_with(note), "{lines:#?}");
        assert!(lines[1].starts_with("  ✓") && lines[6].starts_with("  - no write"), "{lines:#?}");
        assert!(page.contains(&format!("{note}</p>")), "{page}");
        assert!(markdown::render(&summary).contains(&format!("{note}\n")));
        let xml = junit::render(&results, &summary).expect("XML");
        assert!(xml.contains("not judged, because it snowed"), "{xml}");
        assert_eq!(xml.contains("<error"), require.is_some(), "{xml}");
        let json = serde_json::to_value(&results).expect("JSON");
        assert_eq!(json["always-writable"]["not-judged"], "it snowed");
    }
}

#[test]
fn copies_get_a_tick_or_are_in_every_headline_and_unknown_if_required() {
    let events = events(false);
    for (full_count, setup, verdict) in [
        (20, r#"{"require": ["copies"]}"#, "VALID"),
        (19, r#"{"require": ["copies"]}"#, "UNKNOWN"),
        (19, r#"{"require": []}"#, "VALID"),
    ] {
        let setup = serde_json::from_str(setup).expect("a setup");
        let mut record = Record { setup, ..Record::default() };
        record.ending.audit = Some(Audit {
            snapshot_count: 30,
            full_snapshot_count: 28,
            checked_count: 100,
            full_count,
            ..Audit::default()
        });
        let results = results_with(cart::check(&events), record);
        let (summary, page) = report(&events, &results, PlatformKind::Proxy);
        let lines = summary.lines(true, false);
        assert!(lines[0].starts_with(verdict), "{lines:#?}");

        let is_judged = full_count == 20;
        let tick = "✓ every acknowledged addition was on W disks: 28 of 30 snapshots";
        assert_eq!(lines[2].contains(tick), is_judged, "{lines:#?}");
        for text in [&lines[0], &page, &markdown::render(&summary)] {
            assert_eq!(text.contains("; copies were not judged: "), !is_judged, "{text}");
        }
        let xml = junit::render(&results, &summary).expect("XML");
        assert_eq!(xml.contains("<error"), verdict == "UNKNOWN", "{xml}");
    }
}

#[test]
fn markdown_has_the_verdict_and_escapes_what_it_quotes() {
    let events = events(true);
    let (summary, _) = report(&events, &results(&events, &["a\n# log"]), PlatformKind::Proxy);
    let text = markdown::render(&summary);
    assert!(text.starts_with("### INVALID: "), "{text}");
    for part in ["\n- ✗ ", "\n- \\- ", r"in \<c\> was", "a # log"] {
        assert!(text.contains(part), "{part} is missing:\n{text}");
    }
}

#[test]
fn a_loss_is_explained_with_names_and_recorded_facts() {
    let events = events(true);
    let mut results = results(&events, &[]);
    let story = |results: &Results| {
        report(&events, results, PlatformKind::Proxy).0.diagnosis.stories.remove(0)
    };
    let from_history = "client 3's \"batteries\" in <c> was acknowledged at 2.000 s and never \
        removed, but no final read has it. Reads always missed it from 5.000 s on.";
    assert_eq!(story(&results).text, from_history);

    let dropped = TraceStep {
        time_ns: 3_000_000_000,
        node: "n1".to_owned(),
        stored: false,
        copies: 0,
        cause: "Put from n2".to_owned(),
        input: String::new(),
    };
    results.traces.insert(ADD_ID.to_owned(), vec![dropped]);
    let from_trace = "n1 dropped the last copy at 3.000 s (Put from n2).";
    assert_eq!(story(&results).text, format!("{from_history} {from_trace}"));
}

#[test]
fn long_explanations_are_cut_unless_verbose() {
    let events = events(true);
    let long = "word ".repeat(200) + "end-of-reason";
    let mut results = results(&events, &[&long]);
    results.judged.ending.violation = Some(long);
    let (summary, _) = report(&events, &results, PlatformKind::Simulator);
    let lines = summary.lines(false, false);
    let start = lines.iter().position(|line| line.starts_with("  invariant")).expect("a reason");
    assert!(lines[start + MAX_LINES - 1].ends_with('…'), "{lines:#?}");
    assert!(lines[start + MAX_LINES].starts_with("  inconclusive"), "{lines:#?}");
    assert!(lines.iter().all(|line| line.chars().count() <= 100 && !line.contains(ADD_ID)));
    let verbose = summary.lines(true, false).join("\n");
    assert!(verbose.contains("end-of-reason") && verbose.contains(ADD_ID), "{verbose}");
}

#[test]
fn summary_keeps_the_last_line_that_each_exited_node_logged() {
    let events = events(false);
    let log = "a line that is of no interest\n".repeat(20);
    let exit = |node| format!("n{node} ended; the end of its log:\n{log}error: cause {node}");
    let lines = |exits: u32| {
        let unexpected_errors = (1..=exits).map(exit).collect();
        let missing_evidence = vec!["no final read".to_owned()];
        let ending = Ending { unexpected_errors, missing_evidence, ..Ending::default() };
        let results = results_with(cart::check(&events), Record { ending, ..Record::default() });
        report(&events, &results, PlatformKind::Proxy).0.lines(false, false).join("\n")
    };
    let text = lines(2);
    for part in ["n1 ended", "error: cause 1", "n2 ended", "error: cause 2", "no final read"] {
        assert!(text.contains(part), "{text}");
    }
    let text = lines(50);
    assert!(text.contains("and 47 more") && text.lines().count() < 50, "{text}");
}

#[test]
fn the_page_shows_faults_anomalies_and_logs() {
    let events = events(true);
    let (_, page) = report(&events, &results(&events, &[]), PlatformKind::Proxy);
    for part in [
        ">INVALID</h1>",
        "kill n2, 0.5 to 28.0 s",
        r#"<rect class="anomaly""#,
        "<details open>",
        "final read: missing",
        r#"href="nodes/n1.log""#,
        env!("CARGO_PKG_VERSION"),
    ] {
        assert!(page.contains(part), "{part} is missing in {page}");
    }
    assert!(!page.contains("<c>"), "names are escaped");
    assert!(!page.contains("http"), "the page needs no network");
}

#[test]
fn junit_has_no_character_that_xml_forbids() {
    let forbidden = ['\0', '\u{b}', '\u{fffe}', '\u{ffff}'];
    let events = events(false);
    let results = results(&events, &[&format!("n1 exited: {}", String::from_iter(forbidden))]);
    let (summary, _) = report(&events, &results, PlatformKind::Proxy);
    let xml = junit::render(&results, &summary).expect("it renders");
    assert!(xml.contains("n1 exited") && !xml.contains(forbidden), "{xml}");
}

#[test]
fn foreign_text_stays_text_in_every_report() {
    let foreign = "x\u{1b}[2J\r# forged\n::error::forged ##[error]<script>";
    let events = events(false);
    let results = Results { target: Some(foreign.to_owned()), ..results(&events, &[foreign]) };
    let (summary, page) = report(&events, &results, PlatformKind::Target);
    let terminal = summary.lines(true, false).join("\n");
    let markdown = markdown::render(&summary);
    let xml = junit::render(&results, &summary).expect("it renders");

    for text in [&terminal, &markdown, &xml, &page] {
        assert!(text.contains(r"\u001b") && !text.contains(['\u{1b}', '\r']), "{text:?}");
        assert!(!text.contains("##["), "{text}");
        assert!(!text.lines().any(|line| line.trim_start().starts_with("::")), "{text}");
    }
    assert!(!xml.contains("<script>") && !page.contains("<script>"));
    assert!(summary.lines(false, true)[0].starts_with("\u{1b}[1;33mUNKNOWN\u{1b}[0m: "));
}

#[test]
fn junit_names_the_violated_property() {
    let events = events(true);
    let results = results(&events, &[]);
    let (summary, _) = report(&events, &results, PlatformKind::Proxy);
    let xml = junit::render(&results, &summary).expect("it renders");
    assert!(xml.contains(r#"name="no acknowledged addition was lost""#), "{xml}");
    assert_eq!(xml.matches("<failure").count(), 1, "{xml}");
    assert!(xml.contains("cartwheel campaign --seed 1"), "{xml}");
    assert!(xml.contains("for example: client 3"), "{xml}");
}

/// The checker's test histories with this extension in a subdirectory of its data.
fn histories(dir: &str, extension: &str) -> Vec<PathBuf> {
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../checker/tests/data").join(dir);
    let files = fs::read_dir(data).expect("the checker's data");
    let paths = files.map(|file| file.expect("an entry").path());
    let paths: Vec<_> = paths.filter(|path| path.extension() == Some(extension.as_ref())).collect();
    assert!(!paths.is_empty());
    paths
}

#[test]
fn marks_agree_with_the_verdict_on_all_histories_of_the_checker() {
    let carts = histories("", "jsonl").into_iter().map(|path| (Checker::Cart, path));
    let sets = Checker::ALL.into_iter().filter(|(name, _)| name.starts_with("set"));
    let sets = sets.flat_map(|(_, checker)| {
        histories("jepsen", "edn").into_iter().map(move |path| (checker.clone(), path))
    });
    for (checker, path) in carts.chain(sets) {
        let checked = check_file(&path, Some(checker.clone()), &[], |_| {}).expect("results");
        let page = checked.page().expect("a page");
        let summary = checked.summary;
        let lines = summary.lines(false, false);
        let has = |status| summary.properties.iter().any(|property| property.status == status);
        let is_invalid = summary.verdict == Verdict::Invalid;
        assert_eq!(has(Status::Violated), is_invalid, "{lines:#?}");
        assert!(summary.verdict != Verdict::Unknown || !has(Status::Holds), "{lines:#?}");
        assert!(lines.len() <= 24, "{lines:#?}");
        let links = page.matches("<li><a href=\"#anomaly-").count();
        assert_eq!(links, summary.diagnosis.findings.len(), "an anomaly has no place: {lines:#?}");
        assert_eq!(links > 0, is_invalid, "{lines:#?}");
        if checker == Checker::Cart {
            assert_eq!(!summary.diagnosis.stories.is_empty(), is_invalid, "{lines:#?}");
        }
    }
}

#[test]
fn page_of_a_set_names_its_checker_its_witnesses_and_its_doubt() {
    let page = |name: &str| {
        let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../checker/tests/data/jepsen");
        let checker = Checker::SetFull(cartwheel_checker::set_full::Options::default());
        let checked = check_file(&data.join(name), Some(checker), &[], |_| {}).expect("results");
        checked.page().expect("a page")
    };
    let unknown = page("set-0015.edn");
    for part in ["<th>checker</th><td>set-full<", "no element is stable", "stable-count: 0"] {
        assert!(unknown.contains(part), "{part} is missing in {unknown}");
    }
    let lost = "client 0's add 7 (outcome unknown) at 0.001 s; returned by client 1's read of 1 \
                element at 9.001 s; missed by client 2's read of 0 elements at 9.003 s";
    assert!(page("edge/info-only.edn").contains(lost));
}

#[test]
fn truncated_set_history_is_invalid_only_if_no_later_read_could_help() {
    let verdicts = |read: &str| {
        let events = [("invoke", "add", "1"), ("ok", "add", "1"), ("invoke", "read", "null")];
        let lines = events.into_iter().chain([("ok", "read", read)]).map(|(kind, f, value)| {
            format!(r#"{{"type":"{kind}","process":0,"f":"{f}","value":{value}}}"#) + "\n"
        });
        let file = tempfile::NamedTempFile::new().expect("a file");
        fs::write(&file, lines.collect::<String>() + r#"{"ty"#).expect("a history");
        ["set", "set-full", "set-full-linearizable"].map(|name| {
            let checker = Checker::ALL.into_iter().find(|(known, _)| *known == name);
            let checked = check_file(file.path(), checker.map(|(_, checker)| checker), &[], |_| {});
            checked.expect("results").summary.verdict()
        })
    };
    assert_eq!(verdicts("[1]"), [Verdict::Unknown; 3]);
    assert_eq!(verdicts("[]"), [Verdict::Unknown, Verdict::Unknown, Verdict::Invalid]);
    assert_eq!(verdicts("[1,2]"), [Verdict::Invalid, Verdict::Unknown, Verdict::Unknown]);
}

#[test]
fn history_without_carts_points_to_the_other_checkers_unless_one_was_chosen() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, "{:type :invoke :process 0 :f :write :value 1}").expect("a history");
    for (checker, has_hint) in [(None, true), (Some(Checker::Cart), false)] {
        let reasons =
            check_file(file.path(), checker, &[], |_| {}).expect("results").summary.reasons;
        assert_eq!(reasons.iter().any(|(_, why)| why.contains("--checker")), has_hint);
    }
}

#[test]
fn no_checker_judges_a_history_that_names_its_keys_in_a_field() {
    for (name, checker) in Checker::ALL {
        let (f, read) = if name == "cas-register" { ("write", "1") } else { ("add", "[1]") };
        let mut text = String::new();
        // A read of y returns what was written to x.
        for (f, key, argument, result) in [(f, "x", "1", "1"), ("read", "y", "null", read)] {
            for (kind, value) in [("invoke", argument), ("ok", result)] {
                let fields = format!(r#""f":"{f}","key":"{key}","value":{value}"#);
                text += &format!("{{\"type\":\"{kind}\",\"process\":0,{fields}}}\n");
            }
        }
        let file = tempfile::NamedTempFile::new().expect("a file");
        fs::write(&file, text).expect("a history");

        let checked = check_file(file.path(), Some(checker), &[], |_| {}).expect("results");
        assert_eq!(checked.summary.verdict(), Verdict::Unknown, "{name}");
        // The other two checkers already stop at the first event.
        if !["cart", "writable"].contains(&name) {
            let error = checked.results["error"].as_str().expect("an error");
            assert!(error.starts_with("line 3: the field `key`"), "{name}: {error}");
        }
    }
}

#[test]
fn a_missed_sla_is_shown_in_the_summary_the_page_and_junit() {
    let events = events(false);
    let mut results = results(&events, &[]);
    results.judged.ending.sla = Some(SlaResults {
        valid: Verdict::Invalid,
        error: None,
        objective: "p99<300ms".to_owned(),
        request_count: 1_000,
        slow_count: 20,
        failed_count: 1,
        allowed_count: 10,
        latency_ms: Some(450.0),
    });
    let (summary, page) = report(&events, &results, PlatformKind::Proxy);
    let text = "300ms missed at 450 ms: 20 slow and 1 failed of 1,000 requests, 10 allowed";
    assert!(summary.lines(false, false).contains(&format!("  ✗ SLA p99<{text}")));
    assert!(page.contains(&format!("SLA p99&lt;{text}")));
    let xml = junit::render(&results, &summary).expect("XML");
    assert!(xml.contains(&format!("<failure message=\"SLA p99&lt;{text}")), "{xml}");
}

#[test]
fn a_register_campaign_explains_and_draws_its_first_violation() {
    use cas_register::Request::{Cas, Read, Write};
    let steps = [
        (0, Write(Some(1)), EventType::Ok),
        (1, Cas { old: Some(1), new: Some(2) }, EventType::Ok),
        (2, Write(Some(3)), EventType::Info),
        (0, Read(Some(1)), EventType::Ok),
    ];
    let pair = |(process, request, outcome): (u64, cas_register::Request, EventType)| {
        [EventType::Invoke, outcome].map(|it| request.to_event(it, process, 7).with_node("<n1>"))
    };
    let timed = |(event, index): (Event, u64)| event.at(index, index as i64 * 1_000_000_000);
    let events: Vec<_> = steps.into_iter().flat_map(pair).zip(0..).map(timed).collect();
    let results = results_of(cas_register::check(&events), &[]);
    let (summary, page) = report(&events, &results, PlatformKind::Proxy);
    let violation = "1 of 1 key was not linearizable";
    let example = "client 0's read returned 1 at <n1> (7.000 s), but key 7 could only hold 2 or 3.";
    let lines = summary.lines(false, false);
    assert_eq!(lines[1..3], [format!("  ✗ {violation}"), format!("  for example   {example}")]);
    assert!(markdown::render(&summary).contains("could only hold 2 or 3."));
    let xml = junit::render(&results, &summary).expect("XML");
    assert!(xml.contains(&format!("<failure message=\"{violation}")), "{xml}");
    assert_eq!(page.matches("\">client ").count(), 3, "one lane for each client");
    for text in [">cas 1→2<", ">unknown at &lt;n1&gt;<", ">could only hold 2 or 3<"] {
        assert!(page.contains(text), "{text}");
    }
    assert!(!page.contains("addition") && !page.contains("<n1>"));

    let events = &events[..6];
    let results = results_of(cas_register::check(events), &[]);
    let lines = report(events, &results, PlatformKind::Proxy).0.lines(false, false);
    assert_eq!(lines[1], "  ✓ every key was linearizable: 2 operations checked");
    assert_eq!(lines[2], "  not tested    read");
}

#[test]
fn a_failed_condition_counts_as_available() {
    let cas = cas_register::Request::Cas { old: Some(1), new: Some(2) };
    let events = [
        cas.to_event(EventType::Invoke, 0, 7).at(0, 0),
        cas.to_event(EventType::Fail, 0, 7).with_error(CONDITION_FAILED).at(1, 2_000_000),
    ];
    let results = results_of(cas_register::check(&events), &[]);
    let (summary, _) = report(&events, &results, PlatformKind::Proxy);
    let expected = "writable 100% of the time at any latency, longest gap 2.0 ms".to_owned();
    assert!(summary.facts.contains(&("availability", expected)), "{:?}", summary.facts);
}

#[test]
fn failed_cas_is_an_outage_only_in_a_history_that_marks_failed_conditions() {
    let cas = cas_register::Request::Cas { old: Some(1), new: Some(2) };
    for (error, has_figure) in [("precondition-failed", false), (CONDITION_FAILED, true)] {
        let failed = |error| cas.to_event(EventType::Fail, 0, 7).with_error(error).at(1, 2_000_000);
        let invoked = cas.to_event(EventType::Invoke, 0, 7).at(0, 0);
        let history = History::new([invoked.clone(), failed("down"), invoked, failed(error)], &[]);
        assert_eq!(summary::availability(&history).is_some(), has_figure, "{error}");
    }
}

#[test]
fn availability_is_reported_by_kind_of_client() {
    let mut events = events(false);
    let cancel = CartValue::Cancel { cart: "<c>".into(), add_ids: vec!["b".into()] };
    for (event_type, time) in [(EventType::Invoke, 0), (EventType::Fail, 1_000_000)] {
        let event = |process| Event::cart(event_type, process, cancel.clone()).at(0, time);
        let mut pinned = event(5);
        pinned.extras.push(("pinned".to_owned(), true.into()));
        events.extend([pinned, event(6).with_strict(true)]);
    }
    let (summary, page) = report(&events, &results(&events, &[]), PlatformKind::Proxy);
    let text = summary.lines(true, false).join("\n");
    assert!(
        text.contains("100% of the time at any latency (strict 0.00%, pinned 0.00%)"),
        "{text}"
    );
    let tile = "100%</dt><dd>of the time writable at any latency<br>(strict 0.00%, pinned 0.00%)";
    assert!(page.contains(tile), "{page}");
}

#[test]
fn the_page_shows_every_row_of_the_terminal_but_its_own_path() {
    let events = events(false);
    let mut results = results(&events, &["interrupted"]);
    results.shared_addition_count = Some(2);
    results.simulated = Some("<not reproduced>".to_owned());
    results.judged.ending.audit = Some(Audit { slow_commits_ns: Some([0, 1]), ..Audit::default() });
    let (summary, page) = report(&events, &results, PlatformKind::Proxy);

    let lines = summary.lines(false, false);
    let mut labels = Vec::new();
    for line in &lines[1 + summary.properties.len()..] {
        let (label, text) = line.trim().split_once("  ").expect("a label and a text");
        let is_shown = page.contains(&format!("<th>{label}</th>"))
            && page.contains(&format!(">{}<", cartwheel_campaign::words::escape(text.trim())));
        assert_eq!(is_shown, label != "report", "{line}");
        labels.push(label);
    }
    for label in ["slow commits", "fsync", "faults", "availability", "reads", "hot keys"] {
        assert!(labels.contains(&label), "{labels:?}");
    }
}

#[test]
fn password_in_a_url_is_masked_in_every_report() {
    let url = "redis://ann:hunter2@n1:6379";
    let add = CartValue::Add { cart: "c".into(), item: Item::new("c", "tea", 1) };
    let mut events = events(false);
    events.push(Event::cart(EventType::Invoke, 5, add.clone()).at(30, 30_000_000_000));
    events.push(Event::cart(EventType::Fail, 5, add).with_error(url).at(31, 31_000_000_000));
    let quorums =
        Quorums { timeout_ns: 1, max_unavailable: Some(1), sloppy: None, has_registers: false };
    let mut record =
        Record { writable: Some(writable::check(&events, &quorums)), ..Record::default() };
    record.ending.unexpected_errors.push(format!("n1 exited:\ncannot follow {url}"));
    let results = results_with(cart::check(&events), record);

    let (summary, page) = report(&events, &results, PlatformKind::Proxy);
    let xml = junit::render(&results, &summary).expect("XML");
    for text in [page, xml, markdown::render(&summary), summary.lines(true, false).join("\n")] {
        assert!(text.contains("@n1:6379)") && !text.contains("hunter2"), "{text}");
    }
}

#[test]
fn availability_names_the_timeout_and_the_longest_gap() {
    let setup: Value = serde_json::from_str(r#"{"timeout-ms": 3000}"#).expect("JSON");
    let mut events = events(false);
    events.insert(0, Event { process: Process::harness(), ..Event::nemesis("setup", setup) });
    let (summary, page) = report(&events, &results(&events, &[]), PlatformKind::Proxy);
    let text = summary.lines(true, false).join("\n");
    assert!(text.contains("writable 100% of the time within 3s, longest gap 2,000 ms"), "{text}");
    assert!(page.contains("writable within 3s") && page.contains("longest write gap"), "{page}");
}

#[test]
fn every_report_says_that_fsync_was_not_tested() {
    let events = events(false);
    let results = results(&events, &[]);
    let (summary, page) = report(&events, &results, PlatformKind::Proxy);
    for text in [page, markdown::render(&summary), junit::render(&results, &summary).expect("XML")]
    {
        assert!(text.contains("fsync") && text.contains("not tested: no commit"), "{text}");
    }
}

#[test]
fn report_says_what_was_not_injected_or_checked() {
    let facts = |nemesis: &str, is_live| {
        let mut summary = Summary::new(Verdict::Valid, String::new(), None);
        let history = History::new([Event::nemesis(nemesis, "n1")], &[]);
        summary.note_faults(&[(nemesis.to_owned(), 1)].into(), &history, is_live);
        summary.lines(false, false).join("\n")
    };
    assert!(facts("kill", true).contains("no disk loss, power loss,"));
    assert!(facts("wipe", true).contains("no power loss, full disk, clock skew or packet loss"));
    assert!(facts("command", true).contains("membership change, unless by your own faults"));
    assert!(facts("kill", false).contains("not checked   copies on W disks and fsync"));
    assert!(!facts("kill", true).contains("not checked"));
}

#[test]
fn check_takes_the_faults_and_the_platform_from_the_end_event() {
    for (observed, expected) in [(None, "none"), (Some(("pause".to_owned(), 2)), "2 pause")] {
        let recorder = Recorder::in_memory();
        Setup::default().record(&recorder);
        recorder.nemesis(Duration::ZERO, "power-off", "n1");
        let observed_faults = Some(observed.into_iter().collect());
        Ending { observed_faults, is_live: true, ..Ending::default() }.record(&recorder);
        let file = write_history(&recorder.into_history().to_events());

        let checker = Checker::CasRegister { initial: Value::Nil };
        let checked = check_file(file.path(), Some(checker), &[], |_| {}).expect("JSON");
        let facts = checked.summary.facts;
        assert!(facts.contains(&("faults", expected.to_owned())), "{facts:?}");
        assert!(facts.iter().any(|(label, _)| *label == "fsync"), "{facts:?}");
    }
}

#[test]
fn junit_suits_strict_schemas_and_servers_that_show_only_the_text() {
    let events = events(true);
    let results = results(&events, &[]);
    let (summary, _) = report(&events, &results, PlatformKind::Proxy);
    let xml = junit::render(&results, &summary).expect("XML");
    let root = xml.lines().find(|line| line.starts_with("<testsuites")).expect("a root");
    assert!(!root.contains("skipped"), "{root}");
    assert_eq!(xml.matches("<testcase").count(), xml.matches(" classname=").count());
    let text = format!(">{}; reproduce: {}", summary.properties[0].sentence, results.command);
    assert!(xml.contains(&text), "{xml}");
}

#[test]
fn only_a_run_without_an_anomaly_is_explained_by_stalls() {
    for is_lost in [false, true] {
        let events = events(is_lost);
        let mut results = results(&events, &[]);
        let why = "stalls of the machine excused 90% of the time";
        let writable = Writable { starved: true, ..Writable::unjudged(why) };
        results.judged.always_writable = Some(writable);
        let (summary, _) = report(&events, &results, PlatformKind::Proxy);
        assert_eq!(summary.subject.contains("stalls"), !is_lost);
        assert_eq!(summary.reasons.iter().any(|(label, _)| *label == "remedy"), !is_lost);
    }
}
