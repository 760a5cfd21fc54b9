//! Register histories: a valid and an invalid history for each rule.

mod random;

use cartwheel_checker::{
    Event,
    EventType::{self, Fail, Info, Invoke, Ok},
    HistoryWriter, Value,
    Verdict::{self, Invalid, Unknown, Valid},
    cas_register::{self, CONDITION_FAILED, Outcome, Request, Results},
    write_edn,
};

/// An operation on key 0. Only the order of the times matters.
#[derive(Clone, Copy, Debug)]
struct Call {
    request: Request,
    outcome: Outcome,
    from: i64,
    to: i64,
}

fn read(value: impl Into<Option<i64>>) -> Request {
    Request::Read(value.into())
}

fn write(value: i64) -> Request {
    Request::Write(Some(value))
}

fn cas(old: impl Into<Option<i64>>, new: i64) -> Request {
    Request::Cas { old: old.into(), new: Some(new) }
}

fn ok(request: Request, from: i64, to: i64) -> Call {
    Call { request, outcome: Outcome::Ok, from, to }
}

/// Returns operations that do not overlap.
fn sequence(steps: &[(Request, Outcome)]) -> Vec<Call> {
    let call =
        |(&(request, outcome), at): (_, i64)| Call { outcome, ..ok(request, 2 * at, 2 * at + 1) };
    steps.iter().zip(0..).map(call).collect()
}

/// Returns the events of the calls. The process of each call is its index.
fn events(calls: &[Call]) -> Vec<Event> {
    let mut events = Vec::new();
    for (call, process) in calls.iter().zip(0..) {
        let event = |event_type: EventType| call.request.to_event(event_type, process, 0);
        let argument = if call.request.written().is_some() { call.request } else { read(None) };
        events.push(argument.to_event(Invoke, process, 0).at(0, call.from));
        let completion = match call.outcome {
            Outcome::Ok => event(Ok),
            Outcome::ConditionFailed => event(Fail).with_error(CONDITION_FAILED),
            Outcome::Fail => event(Fail),
            Outcome::Info => event(Info),
        };
        events.push(completion.at(0, call.to));
    }
    events.sort_by_key(|event| event.time);
    events.iter_mut().zip(0..).for_each(|(event, index)| event.index = index);
    events
}

fn check(calls: &[Call]) -> Results {
    cas_register::check(&events(calls))
}

/// Returns the verdict on `steps`, run sequentially after writing and reading 1.
fn verdict(steps: &[(Request, Outcome)]) -> Verdict {
    check(&sequence(&[&[(write(1), OK), (read(1), OK)], steps].concat())).valid
}

const OK: Outcome = Outcome::Ok;

#[test]
fn a_read_returns_the_latest_write() {
    assert_eq!(verdict(&[(write(2), OK), (read(2), OK)]), Valid);
    assert_eq!(verdict(&[(write(2), OK), (read(1), OK)]), Invalid);
    assert_eq!(verdict(&[(read(None), OK)]), Invalid);
    assert_eq!(verdict(&[(read(2), OK), (write(2), OK)]), Invalid);
}

#[test]
fn a_key_is_missing_at_first() {
    assert_eq!(check(&sequence(&[(read(None), OK), (cas(None, 1), OK)])).valid, Valid);
    assert_eq!(check(&sequence(&[(read(0), OK), (write(1), OK)])).valid, Invalid);
}

#[test]
fn a_concurrent_write_takes_effect_at_one_instant() {
    let reads = |first, second| {
        let writes = [ok(write(1), 0, 1), ok(write(2), 2, 9)];
        check(&[writes, [ok(read(first), 3, 4), ok(read(second), 5, 6)]].concat()).valid
    };
    assert_eq!(
        [reads(1, 1), reads(1, 2), reads(2, 2), reads(2, 1)],
        [Valid, Valid, Valid, Invalid]
    );
}

#[test]
fn only_one_of_two_concurrent_cas_operations_succeeds() {
    let race = |outcome| {
        check(&[ok(write(1), 0, 1), ok(cas(1, 2), 2, 5), Call { outcome, ..ok(cas(1, 3), 3, 4) }])
    };
    assert_eq!(race(Outcome::ConditionFailed).valid, Valid);
    assert_eq!(race(OK).valid, Invalid);
}

#[test]
fn a_failed_condition_is_an_observation_and_other_failures_are_not() {
    assert_eq!(verdict(&[(cas(2, 3), Outcome::ConditionFailed), (read(1), OK)]), Valid);
    assert_eq!(verdict(&[(cas(1, 3), Outcome::ConditionFailed)]), Invalid);
    assert_eq!(verdict(&[(cas(1, 3), Outcome::Fail), (read(7), Outcome::Fail)]), Valid);
    assert_eq!(verdict(&[(write(3), Outcome::Fail), (read(3), OK)]), Invalid);
    // CASSANDRA-12126: a condition fails on an unfinished write, which then vanishes.
    let observed = [(write(2), Outcome::Info), (cas(1, 3), Outcome::ConditionFailed)];
    assert_eq!(verdict(&[&observed[..], &[(read(2), OK)]].concat()), Valid);
    assert_eq!(verdict(&[&observed[..], &[(read(1), OK)]].concat()), Invalid);
}

#[test]
fn an_unknown_write_takes_effect_at_most_once_after_its_invocation() {
    let unknown = (write(2), Outcome::Info);
    assert_eq!(verdict(&[unknown, (read(1), OK)]), Valid);
    assert_eq!(verdict(&[unknown, (write(3), OK), (read(3), OK), (read(2), OK)]), Valid);
    assert_eq!(verdict(&[(read(2), OK), unknown]), Invalid);
    let twice = [unknown, (read(2), OK), (write(3), OK), (read(2), OK)];
    assert_eq!(verdict(&twice), Invalid);
    assert_eq!(verdict(&[&[unknown], &twice[..]].concat()), Valid);
    assert_eq!(verdict(&[(cas(1, 2), Outcome::Info), (read(2), OK)]), Valid);
    assert_eq!(verdict(&[(cas(3, 2), Outcome::Info), (read(2), OK)]), Invalid);

    let mut never_completed = events(&[ok(write(2), 0, 9), ok(cas(2, 3), 1, 2)]);
    never_completed.pop();
    assert_eq!(cas_register::check(&never_completed).valid, Valid);
}

#[test]
fn keys_are_independent_and_the_earliest_violation_is_first() {
    let steps = [("a", write(1)), ("b", read(None)), ("c", read(1)), ("b", read(1))];
    let pair = |(key, request): (_, Request)| [Invoke, Ok].map(|it| request.to_event(it, 0, key));
    let results = cas_register::check(&steps.map(pair).concat());
    assert_eq!((results.valid, results.key_count, results.invalid_key_count), (Invalid, 3, 2));
    let keys: Vec<_> = results.violations.iter().map(|violation| violation.key.name()).collect();
    assert_eq!(keys, [Some("c"), Some("b")]);
}

#[test]
fn a_violation_shows_the_writes_of_the_values_concerned() {
    let mut steps = vec![(write(1), OK), (write(5), OK), (write(2), OK), (write(3), Outcome::Info)];
    steps.extend([(read(2), OK); 10]);
    steps.extend([(read(1), OK), (read(4), OK)]);
    let violation = &check(&sequence(&steps)).violations[0];
    assert_eq!(violation.operation.process, 14);
    assert_eq!(violation.possible_values, [2.into(), 3.into()]);
    let context: Vec<_> = violation.context.iter().map(|operation| operation.process).collect();
    assert_eq!(context, [0, 2, 3, 10, 11, 12, 13]);
}

#[test]
fn a_history_that_proves_nothing_is_unknown() {
    for steps in [
        &[][..],
        &[(write(1), Outcome::Info), (read(None), OK), (cas(1, 2), Outcome::ConditionFailed)],
        &[(write(1), OK), (read(1), Outcome::Info)],
        &[(read(None), OK), (write(1), OK)],
        &[(Request::Write(None), OK), (read(None), OK)],
    ] {
        assert_eq!(check(&sequence(steps)).valid, Unknown, "{steps:?}");
    }
}

#[test]
fn a_malformed_history_is_unknown_and_the_error_names_the_event() {
    let invoke = write(1).to_event(Invoke, 0, 0);
    let raw = |f: &str| Event { f: f.to_owned(), ..write(1).to_event(Invoke, 1, 0) };
    for (event, why) in [
        (invoke.clone(), "process 0 already has an open operation"),
        (write(1).to_event(Ok, 1, 0), "process 1 has no open operation"),
        (write(2).to_event(Ok, 0, 0), "it differs from the invocation of process 0"),
        (write(1).to_event(Ok, 0, 1), "it differs from the invocation of process 0"),
        (read(1).to_event(Fail, 0, 0), "it differs from the invocation of process 0"),
        (raw("add"), "f is add, not read, write or cas"),
        (raw("cas"), "the value [0 1] has no key, unlike the earlier ones"),
        (
            Event { f: "write".to_owned(), ..cas(1, 2).to_event(Invoke, 1, 0) },
            "the value of a write is [0 [1 2]], not scalar or [key, scalar]",
        ),
    ] {
        let results = cas_register::check(&[invoke.clone(), event.at(1, 0)]);
        assert_eq!((results.valid, results.error), (Unknown, Some(format!("event 1: {why}"))));
    }
}

#[test]
fn legal_order_takes_in_the_open_operations_that_fit() {
    let calls = [ok(write(1), 0, 1), ok(write(2), 2, 9), ok(read(2), 3, 8), ok(read(3), 4, 5)];
    assert_eq!(check(&calls).violations[0].legal_order, [0, 2, 3]);
}

#[test]
fn concurrent_writes_are_not_tried_in_every_order() {
    let writes: Vec<_> = (0..200).map(|value| ok(write(value), value, 1_000 + value)).collect();
    let verdict = |value| check(&[&writes[..], &[ok(read(value), 2_000, 2_001)]].concat()).valid;
    assert_eq!([verdict(100), verdict(-1)], [Valid, Invalid]);
}

/// The first read needs the long write and the `cas`, and the second needs them to be overwritten.
#[test]
fn a_cas_cannot_hide_before_an_earlier_write() {
    for outcome in [OK, Outcome::Info] {
        let history = |cas_from| {
            let swap = Call { outcome, ..ok(cas(1, 2), cas_from, 11) };
            let open = [ok(write(1), 0, 10), ok(read(2), 1, 7), swap];
            check(&[&open[..], &[ok(write(3), 3, 4), ok(read(3), 8, 9)]].concat()).valid
        };
        assert_eq!([history(2), history(5)], [Valid, Invalid], "{outcome:?}");
    }
}

/// The failed condition needs the unknown write, and the read needs it to be overwritten.
#[test]
fn an_unread_unknown_write_cannot_hide_before_an_earlier_write() {
    let failed = Call { outcome: Outcome::ConditionFailed, ..ok(cas(1, 3), 2, 7) };
    let history = |unknown_from| {
        let unknown = Call { outcome: Outcome::Info, ..ok(write(2), unknown_from, 10) };
        check(&[ok(write(1), 0, 1), failed, ok(write(1), 4, 5), unknown, ok(read(1), 8, 9)]).valid
    };
    assert_eq!([history(3), history(6)], [Valid, Invalid]);
}

#[test]
fn a_search_that_reaches_its_limit_is_unknown() {
    // Before the write of 0, the register can make any of the round trips from nil.
    let mut calls = vec![ok(write(0), 500, 501), ok(read(-1), 2_000, 2_001)];
    for value in 1..=40 {
        let back = Request::Cas { old: Some(value), new: None };
        calls.push(ok(cas(None, value), value, 1_000 + value));
        calls.push(ok(back, 100 + value, 1_100 + value));
    }
    let results = check(&calls);
    assert_eq!((results.valid, results.undecided_keys), (Unknown, vec![0.into()]));
}

#[test]
fn unread_unknown_writes_do_not_exhaust_the_search() {
    let mut steps = Vec::new();
    for value in 2..1_000 {
        steps.extend([(write(-value), Outcome::Info), (write(value), OK), (read(value), OK)]);
        if value % 2 == 0 {
            // This needs one of the unknown writes.
            steps.push((cas(value, 0), Outcome::ConditionFailed));
        }
    }
    assert_eq!(verdict(&steps), Valid);
    steps.push((read(500), OK));
    assert_eq!(verdict(&steps), Invalid);
}

#[test]
fn each_failed_condition_uses_up_any_one_of_the_unread_unknown_writes() {
    let history = |failures: usize| {
        let mut steps = vec![(write(2), Outcome::Info), (write(3), Outcome::Info)];
        steps.extend([(write(0), OK), (cas(0, 0), Outcome::ConditionFailed)].repeat(failures));
        steps.extend([(write(0), OK), (read(9), OK)]);
        let violation = check(&sequence(&steps)).violations.remove(0);
        (violation.operation.outcome, violation.possible_values)
    };
    assert_eq!(history(1), (OK, vec![0.into(), 2.into(), 3.into()]));
    assert_eq!(history(2), (OK, vec![0.into()]));
    assert_eq!(history(3), (Outcome::ConditionFailed, vec![0.into()]));
}

/// Returns the verdict on a linearizable history with unknown writes of 1 to `count`. Failed
/// conditions need some of them, and only the last reads show that these must be the `needed` ones.
fn verdict_on_late_choice(count: i64, needed: &[i64]) -> Verdict {
    let mut steps: Vec<_> = (1..=count).map(|value| (write(value), Outcome::Info)).collect();
    steps.extend([(write(0), OK), (cas(0, 0), Outcome::ConditionFailed)].repeat(needed.len()));
    steps.push((write(0), OK));
    steps.extend((1..=count).filter(|it| !needed.contains(it)).map(|value| (read(value), OK)));
    // Without a later mention, they would be the obvious choice.
    steps.extend(needed.iter().map(|value| (cas(*value, 0), Outcome::ConditionFailed)));
    check(&sequence(&steps)).valid
}

#[test]
fn linearization_missed_by_a_narrow_beam_is_not_a_violation() {
    for needed in [&[1][..], &[3], &[6], &[4, 5, 6], &[1, 3, 6]] {
        assert_eq!(verdict_on_late_choice(6, needed), Valid, "{needed:?}");
    }
}

/// The beam would rather spend the `cas` than the write on the failed condition.
#[test]
fn the_upper_bound_keeps_the_choice_that_the_beam_likes_least() {
    let steps = [
        (write(2), Outcome::Info),
        (cas(1, 3), Outcome::Info),
        (cas(1, 0), Outcome::ConditionFailed),
        (write(1), OK),
        (read(3), OK),
        (cas(2, 0), Outcome::ConditionFailed),
    ];
    assert_eq!(verdict(&steps), Valid);
}

#[test]
fn linearization_missed_by_the_widest_beam_is_unknown() {
    assert_eq!(verdict_on_late_choice(48, &[47, 48]), Unknown);
}

#[test]
fn both_file_formats_give_the_same_results() {
    let events = events(&sequence(&[(write(1), OK), (cas(1, 2), Outcome::ConditionFailed)]));
    let mut json = HistoryWriter::new(Vec::new());
    events.iter().for_each(|event| json.append(event).expect("an event"));
    let json = json.into_inner().expect("JSON lines");
    let mut edn = Vec::new();
    write_edn(&events, &mut edn).expect("EDN");
    let file = tempfile::NamedTempFile::new().expect("a file");
    let check = || cas_register::check_file(&file, &Value::Nil);
    let expected = serde_json::to_value(cas_register::check(&events)).expect("JSON");
    assert_eq!(expected["violations"][0]["operation"]["request"], "cas 1→2");
    for bytes in [json, edn] {
        std::fs::write(&file, &bytes).expect("a history");
        assert_eq!(serde_json::to_value(check()).expect("JSON"), expected);
        std::fs::write(&file, &bytes[..bytes.len() - 5]).expect("a truncated history");
        assert_eq!(check().valid, Unknown);
    }
}

#[test]
fn truncated_history_keeps_its_violation_and_is_never_valid() {
    for (value, expected) in [(1, Unknown), (2, Invalid)] {
        let mut json = HistoryWriter::new(Vec::new());
        // The completion of the write is the event that gets cut.
        let events = events(&[ok(write(1), 0, 3), ok(read(value), 1, 2)]);
        events.iter().for_each(|event| json.append(event).expect("an event"));
        let json = String::from_utf8(json.into_inner().expect("JSON lines")).expect("text");
        assert_eq!(verdict_on_text(&json[..json.len() - 5], &Value::Nil), expected);
    }
}

/// Returns the verdict on the text of a history file.
fn verdict_on_text(text: &str, initial: &Value) -> Verdict {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, text).expect("a history");
    cas_register::check_file(&file, initial).valid
}

#[test]
fn a_register_without_a_key_holds_any_scalar() {
    let history = "({:process 0, :type :invoke, :f :write, :value 7}
                    {:process 0, :type :info, :f :write, :value :timed-out}
                    {:process :nemesis, :type :info, :f :stop}
                    {:process 1, :type :invoke, :f :cas, :value [7 NEW]}
                    {:process 1, :type :ok, :f :cas, :value [7 NEW]}
                    {:process 2, :type :invoke, :f :read}
                    {:process 2, :type :ok, :f :read, :value READ})";
    let scalars = ["nil", "true", "1", "1.5", r#""1""#, r#""a""#, ":a", r#"#id "a""#];
    for new in scalars {
        for read in scalars {
            let text = history.replace("NEW", new).replace("READ", read);
            let expected = if read == new { Valid } else { Invalid };
            assert_eq!(verdict_on_text(&text, &Value::Nil), expected, "{text}");
        }
    }
}

#[test]
fn every_register_starts_with_the_initial_value() {
    let history = r#"[{"process": 0, "type": "invoke", "f": "cas", "value": ["x", ["", "a"]]},
                      {"process": 0, "type": "ok", "f": "cas", "value": ["x", ["", "a"]]},
                      {"process": 0, "type": "invoke", "f": "read", "value": ["y", null]},
                      {"process": 0, "type": "ok", "f": "read", "value": ["y", ""]}]"#;
    assert_eq!(verdict_on_text(history, &"".into()), Valid);
    assert_eq!(verdict_on_text(history, &Value::Nil), Invalid);
    assert_eq!(verdict_on_text(history, &"b".into()), Invalid);
}
