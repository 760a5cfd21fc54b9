//! Histories round-trip between JSON and EDN, and parse errors name their line.

use std::path::PathBuf;

use cartwheel_checker::{
    Event, EventType, HistoryWriter, Process, ReadError, Value, Verdict,
    cart::{self, CartValue, Item, Line, Shown},
    cas_register, read_events, read_history, set, set_full, write_edn,
};
use proptest::{prelude::*, sample::Index, test_runner::RngSeed};

/// Writes a file and reads it as a history.
pub(crate) fn read(name: &str, contents: &[u8]) -> Result<Vec<Event>, String> {
    let dir = tempfile::tempdir().expect("a directory");
    let path: PathBuf = dir.path().join(name);
    std::fs::write(&path, contents).expect("written");
    read_history(&path).map_err(|error| error.to_string())
}

fn as_json(events: &[Event]) -> Vec<u8> {
    let mut writer = HistoryWriter::new(Vec::new());
    events.iter().for_each(|event| writer.append(event).expect("written"));
    writer.into_inner().expect("bytes")
}

fn as_edn(events: &[Event]) -> Vec<u8> {
    let mut edn = Vec::new();
    write_edn(events, &mut edn).expect("written");
    edn
}

/// Generates strings, including ones that need escaping or resemble EDN syntax.
fn text() -> impl Strategy<Value = String> {
    prop_oneof![
        "[a-z]{1,8}",
        any::<String>(),
        "[\\x00-\\x1f\\x7f]{1,3}",
        Just(":key".to_owned()),
        Just("nil \"quoted\" \\ \n\t\r;".to_owned()),
    ]
}

/// Generates map keys as the JSON parser produces them: keywords where valid, otherwise strings.
fn key() -> impl Strategy<Value = Value> {
    prop_oneof![
        "[a-z][a-z0-9_-]{0,6}[?!]?".prop_map(Value::Keyword),
        "[0-9 :/]{1,4}".prop_map(Value::Text),
    ]
}

fn line() -> Line {
    let attributes = Some(r#"{"size": "M"}"#.to_owned());
    Line { sku: "shirt".into(), attributes, quantity: 1 << 40, add_ids: vec!["a1".into()] }
}

/// Values that both formats can hold.
fn value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Nil),
        any::<bool>().prop_map(Value::Bool),
        any::<i64>().prop_map(Value::Int),
        any::<i32>().prop_map(|number| Value::Float((f64::from(number) / 8.0).into())),
        text().prop_map(Value::Text),
    ];
    leaf.prop_recursive(3, 16, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::Vector),
            prop::collection::btree_map(key(), inner, 0..4).prop_map(Value::Map),
        ]
    })
}

/// Values that only EDN can hold.
fn edn_value() -> impl Strategy<Value = Value> {
    value().prop_recursive(2, 8, 3, |inner| {
        prop_oneof![
            "[a-z]{1,5}".prop_map(Value::Keyword),
            prop_oneof![
                prop::num::f64::NORMAL,
                Just(f64::INFINITY),
                Just(f64::NEG_INFINITY),
                Just(f64::NAN)
            ]
            .prop_map(|number| Value::Float(number.into())),
            "-?[1-9]([0-9]{20}N|\\.[0-9][1-9]M|/7)".prop_map(Value::Symbol),
            "[a-z]{2,5}x".prop_map(Value::Symbol),
            prop::collection::btree_set(inner.clone(), 0..3).prop_map(Value::Set),
            ("[a-z]{1,5}", inner).prop_map(|(tag, inner)| Value::Tagged(tag, Box::new(inner))),
        ]
    })
}

fn item() -> impl Strategy<Value = Item> {
    (text(), text(), prop::option::of(text()), any::<i32>(), any::<bool>()).prop_map(
        |(add_id, sku, attributes, quantity, is_setting)| Item {
            attributes,
            is_setting,
            add_id,
            sku,
            quantity: quantity.unsigned_abs(),
        },
    )
}

fn cart_value() -> impl Strategy<Value = CartValue> {
    let ids = || prop::collection::vec(text(), 0..3);
    prop_oneof![
        (text(), item()).prop_map(|(cart, item)| CartValue::Add { cart, item }),
        (text(), ids()).prop_map(|(cart, add_ids)| CartValue::Cancel { cart, add_ids }),
        (text(), ids(), prop::option::of(item()))
            .prop_map(|(cart, cancel, add)| CartValue::Change { cart, cancel, add }),
        (text(), prop::option::of(prop::collection::vec(item(), 0..3)))
            .prop_map(|(cart, items)| CartValue::Read { cart, items }),
    ]
}

fn event(value: impl Strategy<Value = Value>) -> impl Strategy<Value = Event> {
    let process =
        prop_oneof![(0..i64::MAX as u64).prop_map(Process::Client), Just(Process::nemesis()),];
    let event_type = prop::sample::select(vec![
        EventType::Invoke,
        EventType::Ok,
        EventType::Fail,
        EventType::Info,
    ]);
    let flags = any::<(bool, bool, bool)>();
    let text = || prop::option::of("[a-z0-9]{1,4}");
    let nodes = (text(), text());
    let error = prop::option::of("[a-z ]{1,9}");
    let place = (any::<u32>(), -1..i32::MAX);
    (process, event_type, "[a-z][a-z-]{0,8}", value, flags, nodes, error, place).prop_map(
        |(
            process,
            event_type,
            f,
            value,
            (strict, final_read, local),
            (node, digest),
            error,
            place,
        )| Event {
            index: place.0.into(),
            time: place.1.into(),
            strict,
            final_read,
            local,
            node,
            digest,
            error: error.map(Value::Text),
            session: strict.then_some(place.0.into()),
            shown: local.then(|| {
                Box::new(Shown {
                    lines: vec![line()],
                    is_degraded: strict,
                    is_truncated: final_read,
                })
            }),
            reap_floor: final_read.then(|| "a0".to_owned()),
            extras: vec![("clock-offsets".to_owned(), value.clone())],
            ..Event::new(event_type, process, f, value)
        },
    )
}

/// Generates a history in some format, with a few of its bytes replaced by noise or by syntax.
fn corrupt_history() -> impl Strategy<Value = Vec<u8>> {
    let events = prop::collection::vec(cart_value(), 1..3).prop_map(|values| {
        let pair =
            |it| [EventType::Invoke, EventType::Ok].map(|t| Event::cart(t, 0, Clone::clone(&it)));
        values.into_iter().flat_map(pair).collect::<Vec<_>>()
    });
    let file = (events, 0..3).prop_map(|(events, format)| match format {
        0 => as_json(&events),
        1 => serde_json::to_vec_pretty(&events).expect("JSON"),
        _ => as_edn(&events),
    });
    let noise = prop_oneof![
        prop::collection::vec(any::<u8>(), 0..4),
        r##"[\[\]{}()#_^\\":;,'\n 0-9uoNMrxé/.e-]{1,6}"##.prop_map(String::into_bytes),
    ];
    let edits = prop::collection::vec((any::<Index>(), 0..8_usize, noise), 1..4);
    (file, edits).prop_map(|(mut file, edits)| {
        for (at, removed, inserted) in edits {
            let at = at.index(file.len() + 1);
            file.splice(at..file.len().min(at + removed), inserted);
        }
        file
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn arbitrary_bytes_never_panic_and_what_is_refused_is_never_valid(
        bytes in prop_oneof![1 => any::<Vec<u8>>(), 4 => corrupt_history()],
    ) {
        let dir = tempfile::tempdir().expect("a directory");
        for name in ["h.json", "h.edn"] {
            let path = dir.path().join(name);
            std::fs::write(&path, &bytes).expect("written");
            let verdicts =
                [cart::check_file(&path).valid, cas_register::check_file(&path, &Value::Nil).valid];
            match read_history(&path) {
                Ok(events) => {
                    set::check(&events);
                    set_full::check(|| &events, set_full::Options::default());
                }
                Err(_) => prop_assert!(!verdicts.contains(&Verdict::Valid)),
            }
        }
    }

    #[test]
    fn events_may_be_pretty_printed(
        events in prop::collection::vec((event(value()), any::<bool>()), 0..5),
        line_end in "\r?\n",
    ) {
        let mut text = String::new();
        for (event, is_pretty) in &events {
            let print =
                if *is_pretty { serde_json::to_string_pretty } else { serde_json::to_string };
            text += &(print(event).expect("JSON") + "\n");
        }
        let text = text.replace('\n', &line_end);
        let events: Vec<_> = events.into_iter().map(|(event, _)| event).collect();
        prop_assert_eq!(read("h", text.as_bytes()), Ok(events));
    }

    #[test]
    fn json_to_edn_and_back_changes_nothing(
        events in prop::collection::vec(event(value()), 0..5),
    ) {
        let json = as_json(&events);
        let from_json = read("h.jsonl", &json).expect("our own JSON");
        prop_assert_eq!(&from_json, &events);
        let from_edn = read("h.edn", &as_edn(&from_json)).expect("our own EDN");
        prop_assert_eq!(&from_edn, &events);
        prop_assert_eq!(as_json(&from_edn), json);
    }

    #[test]
    fn json_array_is_read_as_it_was_written(events in prop::collection::vec(event(value()), 0..5)) {
        let array = serde_json::to_vec_pretty(&events).expect("JSON");
        for name in ["h", "h.json"] {
            prop_assert_eq!(&read(name, &array).expect("an array"), &events);
        }
    }

    #[test]
    fn edn_is_read_as_it_was_written(events in prop::collection::vec(event(edn_value()), 0..5)) {
        let edn = as_edn(&events);
        let lines = edn.iter().filter(|byte| **byte == b'\n').count();
        prop_assert_eq!(lines, events.len(), "one map a line");
        prop_assert_eq!(read("h.edn", &edn).expect("our own EDN"), events);
    }

    #[test]
    fn cart_values_are_typed_values(value in cart_value()) {
        let event = Event::cart(EventType::Ok, 3, value.clone());
        prop_assert_eq!(CartValue::from_event(&event), Ok(value));
        prop_assert_eq!(read("h.edn", &as_edn(std::slice::from_ref(&event))), Ok(vec![event]));
    }
}

#[test]
fn parse_error_names_the_first_bad_line() {
    let good = r#"{"type":"ok","process":0,"f":"add","value":1}"#;
    let cases = [
        (
            "h.jsonl",
            format!("{good}\n\n{{\"type\":\"ok\",\n{good}"),
            "line 3: the line ends in the middle",
        ),
        ("h.jsonl", format!("{good}\n{{\n  \"type\": \"ok\",\n"), "line 2: the file ends"),
        (
            "h.jsonl",
            format!("{good}\n{{\n  \"type\": \"ok\"\n  \"f\": 1\n}}\n"),
            "line 2: expected `,` or `}` at column 3 of the event's line 3",
        ),
        (
            "h.jsonl",
            format!("{good}\n{{\"type\":\"maybe\"}}\n"),
            "line 2: type is \"maybe\", not one",
        ),
        ("h.jsonl", "{\"type\":\"ok\",\"f\":\"add\"}".into(), "line 1: the event has no process"),
        ("h.jsonl", format!("{good} x\n"), "line 1: trailing characters"),
        ("h.jsonl", format!("{good}\n\u{feff}{good}"), "line 2: unexpected byte-order mark at"),
        ("h.jsonl", format!("{good}\u{1a}"), "line 1: unexpected character U+001A at column 46"),
        ("h.jsonl", "{\"index\":-1}".into(), "line 1: index is -1, not a whole number from 0"),
        ("h.edn", "{:type :ok :process 0 :f :add}\n\n{:type :ok".into(), "line 3: the file ends"),
        (
            "h.edn",
            "{:type :ok\n:process 0, :f 7}".into(),
            "line 1: f is 7, not an operation's name",
        ),
        ("h.edn", "\n[{:type :ok :process 0 :f :add} 7]".into(), "line 2: not an event"),
        ("h.edn", "{:type :ok :process 0 :f :add}\n}".into(), "line 2: not EDN: unexpected `}`"),
        ("h.json", format!("[{good},\n{good}"), "line 2: the file ends in the middle"),
        ("h.json", format!("[{good}\n{good}]"), "line 2: expected `,` or `]`"),
        ("h.json", format!("[{good},\n]"), "line 2: element 1 of the array: expected value"),
        ("h.edn", "[{:type :ok :process 0 :f :add}\n)".into(), "line 2: not EDN: unexpected `)`"),
        ("h.json", format!("[{good},\n{{}}]"), "line 2: element 1 of the array: the event has no"),
        ("h.json", format!("[{good}]\n[{good}]"), "line 2: trailing characters"),
        ("h", "what is this".into(), "line 1: not an event"),
    ];
    for (name, contents, reason) in cases {
        let error = read(name, contents.as_bytes()).expect_err(&contents);
        assert!(error.starts_with(reason), "{contents:?}: {error}");
    }
    let error = read("h.edn", b"; fine\n\xff").expect_err("no text");
    assert_eq!(error, "line 2: not UTF-8");
}

#[test]
fn brackets_in_edn_strings_characters_and_comments_do_not_end_an_event() {
    let text = r#"; [
        (#jepsen.history.Op{:type :ok :process 0 :f :add ; } "
                            :value ["}\"]\\" \} \" #{1}]}
         #_{:f :discarded} #_7)
        [] {:type :ok :process 1 :f :add}"#;
    let events = read("h.edn", text.as_bytes()).expect("EDN");
    let values: Vec<_> = events.iter().map(|event| event.value.to_string()).collect();
    assert_eq!(values, [r#"["}\"]\\" "}" "\"" #{1}]"#, "nil"]);
}

#[test]
fn array_or_vector_that_is_cut_anywhere_yields_its_whole_events_and_then_says_so() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let json = r#"{"type":"ok","process":0,"f":"add","value":["é",1.5,null]}"#;
    let edn =
        r#"#jepsen.history.Op{:type :ok :process 0 :f :add :value ["é" ##Inf \u00e9 1.5e3 nil]}"#;
    for event in [json, edn] {
        let text = format!("[{event},\n{event}]");
        for length in 3..text.len() {
            std::fs::write(&file, &text.as_bytes()[..length]).expect("written");
            let mut events: Vec<_> = read_events(file.path()).expect("a file").collect();
            let last = events.pop();
            assert!(matches!(last, Some(Err(ReadError::Truncated { .. }))), "{length}: {last:?}");
            let whole = usize::from(length > event.len()) + usize::from(length == text.len() - 1);
            assert_eq!(events.len(), whole, "{length} bytes of {text}");
        }
    }
}

#[test]
fn duplicate_key_is_rejected() {
    let cases = [
        ("h.jsonl", r#"{"type":"ok","process":0,"f":"add","value":1,"f":"read"}"#, "f"),
        ("h.jsonl", r#"{"value":1,"type":"ok","process":0,"f":"add","value":2}"#, "value"),
        ("h.jsonl", r#"{"type":"ok","process":0,"f":"add","mine":1,"mine":1}"#, "mine"),
        ("h.jsonl", r#"{"type":"ok","process":0,"f":"add","value":[{"sku":1,"sku":2}]}"#, "sku"),
        ("h.edn", r#"{:type :ok :process 0 :f :add "type" :fail}"#, "type"),
    ];
    for (name, contents, key) in cases {
        let error = read(name, contents.as_bytes()).expect_err(contents);
        let reason = format!("line 1: the key {key} is given twice");
        assert!(error.starts_with(&reason), "{contents}: {error}");
    }
}

#[test]
fn named_client_is_rejected() {
    let events = [Event::new(EventType::Invoke, Process::Named("loader".into()), "add", 1)];
    let reason = r#"process is "loader", but a client's process must be a number"#;
    for contents in [as_json(&events), as_edn(&events)] {
        assert_eq!(read("h", &contents), Err(format!("line 1: {reason}")));
    }
    assert_eq!(cart::check(&events).error, Some(format!("event 0: {reason}")));
}

#[test]
fn composed_nemesis_is_accepted() {
    for (contents, f) in [
        ("{:f [parts :start] :type :info :process :nemesis}", "[parts :start]"),
        (r#"{"f":["parts","start"],"type":"info","process":"nemesis"}"#, r#"["parts" "start"]"#),
    ] {
        assert_eq!(read("h", contents.as_bytes()), Ok(vec![Event::nemesis(f, Value::Nil)]));
    }
}

#[test]
fn json_integer_beyond_64_bits_is_rejected() {
    let min = i128::from(i64::MIN);
    let max = i128::from(i64::MAX);
    for number in [min - 1, min, max, max + 1, (1 << 64) + 1] {
        let json = format!(r#"{{"type":"ok","process":0,"f":"add","value":{number}}}"#);
        for contents in [format!("[{json}]"), json] {
            let value = read("h", contents.as_bytes()).map(|events| events[0].value.clone());
            assert_eq!(value.ok(), i64::try_from(number).ok().map(Value::Int), "{contents}");
        }
    }
}

#[test]
fn times_from_another_origin_count_from_the_start_of_the_run() {
    const S: i64 = 1_000_000_000;
    for (origin, start) in [(0, 0), (59 * S, 59 * S), (1_800_000_000 * S, S), (-7_000 * S, S)] {
        let history = |start| {
            let times = [-1, start + 500, start + 400, -1, start + 90 * S];
            let mut events = times.map(|time| Event::nemesis("kill", "n1").at(0, time));
            events[4].error = Some(vec!["down-since".into(), Value::Int(start + 9 * S)].into());
            events.to_vec()
        };
        assert_eq!(read("h", &as_edn(&history(origin))), Ok(history(start)));
    }
}

#[test]
fn version_is_read_and_a_newer_one_is_refused() {
    let first = Event::nemesis("kill", "n1").with_version();
    for print in [as_json, as_edn] {
        assert_eq!(read("h", &print(std::slice::from_ref(&first))), Ok(vec![first.clone()]));
        for (version, reason) in
            [(2, "has format version 2, but"), (0, "not a whole number from 1")]
        {
            let extras = vec![("history-version".to_owned(), Value::Int(version))];
            let error = read("h", &print(&[Event { extras, ..first.clone() }])).expect_err(reason);
            assert!(error.contains(reason), "{error}");
        }
    }
}

#[cfg(unix)]
#[test]
fn pipe_is_rejected() {
    use std::os::fd::AsRawFd as _;

    let (pipe, _writer) = std::io::pipe().expect("a pipe");
    let error = read_history(format!("/dev/fd/{}", pipe.as_raw_fd())).expect_err("a pipe");
    assert_eq!(error.to_string(), "not a regular file");
}

#[test]
fn an_empty_file_is_an_empty_history() {
    for name in ["h", "h.jsonl", "h.edn"] {
        assert_eq!(read(name, b"\n \n"), Ok(Vec::new()), "{name}");
    }
    assert_eq!(read("h.edn", b"; nothing\n#_{:type :ok}"), Ok(Vec::new()));
}

#[test]
fn field_key_with_a_second_value_is_malformed_in_every_format() {
    let item = Item::new("a", "milk", 1);
    let add = CartValue::Add { cart: "c".into(), item: item.clone() };
    let final_read = |event_type, items| {
        Event::cart(event_type, 0, CartValue::Read { cart: "c".into(), items }).with_final()
    };
    let history = [
        Event::cart(EventType::Invoke, 0, add.clone()),
        Event::cart(EventType::Ok, 0, add),
        Event::nemesis("kill", "n1"),
        final_read(EventType::Invoke, None),
        final_read(EventType::Ok, Some(vec![item])),
    ];

    let dir = tempfile::tempdir().expect("a directory");
    for (last_key, is_malformed) in [(Value::from("x"), false), (Value::from("y"), true)] {
        // Neither an absent field, nor nil, nor the nemesis's field is a second value.
        let keys = [Some("x".into()), None, Some("z".into()), Some(Value::Nil), Some(last_key)];
        let mut events = history.clone();
        for (event, key) in events.iter_mut().zip(keys) {
            event.extras.extend(key.map(|key| ("key".to_owned(), key)));
        }

        let array = serde_json::to_vec(&events).expect("JSON");
        for (name, contents, place) in [
            ("h.jsonl", as_json(&events), "line 5"),
            ("h.edn", as_edn(&events), "line 5"),
            ("h.json", array, "line 1: element 4 of the array"),
        ] {
            let path = dir.path().join(name);
            std::fs::write(&path, contents).expect("written");
            let error = read_history(&path).err().map(|error| error.to_string());
            let results = cart::check_file(&path);
            assert_eq!(results.error, error, "{name}");
            if is_malformed {
                let error = error.expect(name);
                let start = format!(r#"{place}: the field `key` is "y" here and "x" earlier"#);
                assert!(error.starts_with(&start) && error.contains("[key, value]"), "{error}");
            }
            let expected = if is_malformed { Verdict::Unknown } else { Verdict::Valid };
            assert_eq!(results.valid, expected, "{name}");
        }
    }
}

#[test]
fn format_is_detected_from_contents_without_an_extension() {
    let event = Event::nemesis("kill", "n1").at(0, 5).with_error("none");
    for contents in [as_json(std::slice::from_ref(&event)), as_edn(std::slice::from_ref(&event))] {
        assert_eq!(read("history", &contents), Ok(vec![event.clone()]));
    }
}

#[test]
fn lines_have_jepsens_keys_in_its_order() {
    let items = vec![Item::new("a1", "milk", 2)];
    let value = CartValue::Read { cart: "c1".into(), items: Some(items) };
    let mut event =
        Event::cart(EventType::Ok, 7, value).at(3, 42).with_node("n1").with_local_final();
    event.digest = Some("0d".to_owned());
    assert_eq!(
        String::from_utf8(as_edn(std::slice::from_ref(&event))).expect("text"),
        "{:index 3, :time 42, :type :ok, :process 7, :f :read, :value [\"c1\" [{:add_id \"a1\", \
         :quantity 2, :sku \"milk\"}]], :node \"n1\", :final? true, :local? true, :digest \
         \"0d\"}\n"
    );
    assert_eq!(
        String::from_utf8(as_json(&[event])).expect("text"),
        "{\"index\":3,\"time\":42,\"type\":\"ok\",\"process\":7,\"f\":\"read\",\"value\":[\"c1\",\
         [{\"add_id\":\"a1\",\"quantity\":2,\"sku\":\"milk\"}]],\"node\":\"n1\",\"final?\":true,\
         \"local?\":true,\"digest\":\"0d\"}\n"
    );
}
