//! A history that a checker has not understood is neither valid nor invalid.

use cartwheel_checker::{
    Event, EventType, Value,
    Verdict::{self, Invalid, Unknown, Valid},
    cart, cas_register, set, set_full,
};

use crate::formats::read;

const ITEM: &str = r#"{:add_id "a" :sku "milk" :quantity 1}"#;

/// Returns the history of one client, from the fields of each operation's two events.
fn history(operations: &[(&str, &str)]) -> Result<Vec<Event>, String> {
    let mut text = String::new();
    for (invocation, completion) in operations {
        text += &format!("{{:process 0 :type :invoke {invocation}}}\n");
        text += &format!("{{:process 0 :type :ok {completion}}}\n");
    }
    read("h.edn", text.as_bytes())
}

fn same(fields: &str) -> (&str, &str) {
    (fields, fields)
}

/// Returns the verdicts and errors of `set`, `set-full` and `set-full-linearizable`.
fn set_results(operations: &[(&str, &str)]) -> [(Verdict, Option<String>); 3] {
    let events = history(operations).expect("a history");
    let set = set::check(&events);
    let full = |linearizable| {
        let results = set_full::check(|| &events, set_full::Options { linearizable });
        (results.valid, results.error)
    };
    [(set.valid, set.error), full(false), full(true)]
}

#[test]
fn unrelated_keys_of_an_item_are_ignored() {
    let add = r#":f :add :value ["c" {:add_id "a" :sku "milk" :quantity 1 :price 3}]"#;
    let read = format!(r#":f :read :value ["c" [{ITEM}]] :final? true"#);
    let events = history(&[same(add), same(&read)]).expect("a history");
    assert_eq!(cart::check(&events).valid, Valid);
}

#[test]
fn set_checkers_name_what_they_do_not_understand() {
    let add = same(":f :add :value 1");
    let read = (":f :read", ":f :read :value [1]");
    assert_eq!(set_results(&[add, read]).map(|it| it.0), [Valid; 3]);

    let to_cart = format!(r#":f :add :value ["c" {ITEM}]"#);
    let cases = [
        (vec![add, same(":f :Add :value 2"), read], "f is Add, not add or read"),
        (vec![add, same(":f :write :value 2"), read], "use the checker cas-register"),
        (vec![same(&to_cart), read], "use the checker cart"),
        (vec![add, same(":f :add :value nil"), read], "the value of an add is nil"),
        (vec![add, (":f :add :value 2", ":f :add :value true"), read], "completed add true"),
        (vec![add, (":f :read", ":f :add :value 2"), read], "had not begun an add"),
        (vec![add, same(":f :read :value nil")], "every read returned nil"),
        (vec![add, (":f :read", r#":f :read :value ["1"]"#)], "no added element has that type"),
        (vec![same(":f :add :value [0 1]"), (":f :read", ":f :read :value [0 [1]]")], "own file"),
    ];
    for (operations, cause) in cases {
        for (verdict, error) in set_results(&operations) {
            assert_eq!(verdict, Unknown, "{operations:?}");
            assert!(error.as_ref().is_some_and(|it| it.contains(cause)), "{cause}: {error:?}");
        }
    }
}

#[test]
fn staleness_is_unknown_without_times() {
    let read = |completion| (":f :read", completion);
    let operations =
        [same(":f :add :value 1"), read(":f :read :value []"), read(":f :read :value [1]")];
    assert_eq!(set_results(&operations).map(|it| it.0), [Valid, Valid, Unknown]);
}

#[test]
fn set_full_needs_increasing_indexes() {
    let lost = [same(":f :add :value 1 :index 9"), (":f :read", ":f :read :value []")];
    let [_, (verdict, error), _] = set_results(&lost);
    assert!(verdict == Unknown && error.expect("a reason").contains("indexes must increase"));
}

#[test]
fn missing_or_misspelt_field_is_refused() {
    let cases = [
        (same(":f :write :val 1"), "line 1: the event has no field `value`"),
        ((":f :read", ":f :read :result 1"), "line 2: the event has no field `value`"),
        (same(":f :read :Strict true"), "line 1: the field `Strict` must be spelt `strict`"),
        (same(":f :read :Key 1"), "line 1: the field `Key` must be spelt `key`"),
        (
            same(":f :read :History-Version 2"),
            "line 1: the field `History-Version` must be spelt `history-version`",
        ),
        (same(":f :read :strict? true"), "line 1: the field `strict?` must be spelt `strict`"),
        (
            (":f :read", r#":f :read :value nil :session "s" :shown {:lines []}"#),
            "line 2: session is not a whole number from 0",
        ),
    ];
    for (operation, error) in cases {
        assert_eq!(history(&[operation]), Err(error.to_owned()));
    }
}

#[test]
fn change_with_a_misspelt_key_is_not_a_loss() {
    let verdict = |key: &str| {
        let add = format!(r#":f :add :value ["c" {ITEM}]"#);
        let change = format!(r#":f :change :value ["c" {{{key} ["a"]}}]"#);
        let read = same(r#":f :read :value ["c" []] :final? true"#);
        cart::check(&history(&[same(&add), same(&change), read]).expect("a history")).valid
    };
    assert_eq!([":cancel", ":remove"].map(verdict), [Valid, Unknown]);
}

#[test]
fn addition_that_completes_with_another_id_is_not_a_loss() {
    let add = format!(r#":f :add :value ["c" {ITEM}]"#);
    let read = format!(r#":f :read :value ["c" [{ITEM}]] :final? true"#);
    let verdict = |addition: (&str, &str)| {
        cart::check(&history(&[addition, same(&read)]).expect("a history")).valid
    };
    assert_eq!(verdict((&add, ":f :add :value :done")), Valid);
    assert_eq!(verdict((&add.replace(r#""a""#, r#""unassigned""#), &add)), Unknown);
}

#[test]
fn nodes_and_digests_may_be_numbers() {
    let verdict = |digest: u32| {
        let add = format!(r#":f :add :value ["c" {ITEM}]"#);
        let [first, second] = [(1, 7), (2, digest)].map(|(node, digest)| {
            let flags = format!(":final? true :local? true :node {node} :digest {digest}");
            format!(r#":f :read :value ["c" [{ITEM}]] {flags}"#)
        });
        cart::check(&history(&[same(&add), same(&first), same(&second)]).expect("a history")).valid
    };
    assert_eq!([7, 8].map(verdict), [Valid, Invalid]);
}

#[test]
fn register_values_and_keys_of_another_type_are_no_anomaly() {
    let verdict = |read: (&str, &str)| {
        let operations = [same(":f :write :value [2 1]"), read];
        cas_register::check(&history(&operations).expect("a history")).valid
    };
    let invocation = ":f :read :value [2 nil]";
    assert_eq!(verdict((invocation, ":f :read :value [2 1]")), Valid);
    assert_eq!(verdict((invocation, ":f :read :value [2 3]")), Invalid);
    assert_eq!(verdict((invocation, r#":f :read :value [2 "1"]"#)), Unknown);

    let operations = [
        same(":f :write :value [1 1]"),
        (":f :read :value [1 nil]", ":f :read :value [1 1]"),
        same(":f :write :value [2 1]"),
        same(r#":f :read :value ["2" nil]"#),
    ];
    assert_eq!(cas_register::check(&history(&operations).expect("a history")).valid, Unknown);
}

#[test]
fn failed_condition_is_recognized_in_any_spelling() {
    for error in ["condition-failed", "CONDITION_FAILED", "ConditionFailed"] {
        let mut events = history(&[same(":f :write :value 1"), same(":f :cas :value [1 2]")]);
        let events = events.as_mut().expect("a history");
        events[3].event_type = EventType::Fail;
        events[3].error = Some(Value::Text(error.to_owned()));
        assert_eq!(cas_register::check(events).valid, Invalid, "{error}");
    }
}

#[test]
fn harness_in_another_case_is_refused() {
    let error = read("h.edn", b"{:process :Harness :type :info :f :end}").expect_err("misspelt");
    assert!(error.contains(r#"must be spelt "harness""#), "{error}");
}
