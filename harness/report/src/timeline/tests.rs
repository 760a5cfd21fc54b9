use std::fs;

use cartwheel_checker::{Event, EventType, Process, Value};
use serde_json::json;
use tempfile::TempDir;

use super::*;
use crate::tests::write_history;

const SECOND_NS: i64 = 1_000_000_000;

/// Returns the events of successful operations, one event per second.
fn events(operations: impl IntoIterator<Item = (&'static str, serde_json::Value)>) -> Vec<Event> {
    let mut events =
        vec![Event { process: Process::harness(), ..Event::nemesis("origin", "noon") }];
    for (f, value) in operations {
        let value: Value = serde_json::from_value(value).expect("a value");
        let event = |event_type| Event::new(event_type, Process::Client(0), f, value.clone());
        events.extend([EventType::Invoke, EventType::Ok].map(event));
    }
    let timed = |(event, index): (Event, u64)| event.at(index, index as i64 * SECOND_NS);
    events.into_iter().zip(0..).map(timed).collect()
}

fn timeline(dir: &TempDir, events: &[Event], model: Model, findings: &[Finding]) -> Timeline {
    let path = dir.path().join("history.jsonl");
    fs::copy(write_history(events), &path).expect("a history");
    let history = History::read(&path, &[]).expect("a history");
    Timeline::new(&history, model, findings, None, &[])
}

#[test]
fn loss_shows_its_write_and_its_witnesses() {
    let reads = [json!([]), json!([7]), json!([]), json!([])].map(|result| ("read", result));
    let events = events([("add", json!(7))].into_iter().chain(reads));
    let lost =
        Finding { witnesses: vec![6, 7, 8], ..Finding::new("lost", Anchor::Item("7".into())) };
    let dir = tempfile::tempdir().expect("a directory");
    let anomaly = timeline(&dir, &events, Model::Set, &[lost]).anomalies.remove(0);
    let expected = "client 0's add 7 at 2.000 s; returned by client 0's read of 1 element at \
                    6.000 s; missed by client 0's read of 0 elements at 8.000 s";
    assert_eq!(anomaly.text, expected);
    assert_eq!([anomaly.from, anomaly.to], [SECOND_NS, 8 * SECOND_NS]);
}

#[test]
fn long_history_and_log_keep_what_is_near_the_anomaly() {
    // Key 0 comes first and is sound. The last write to key 1 is the anomaly.
    let counts = [keys::MAX_OF_OTHER_KEYS + 10, keys::MAX_OF_ANOMALOUS_KEYS + 10, 1];
    let keys = (0..).zip(counts).flat_map(|(key, count)| std::iter::repeat_n(key, count));
    let events = events(keys.map(|key: i64| ("write", json!([key, 1]))));
    let position = events.len() - 4;

    let dir = tempfile::tempdir().expect("a directory");
    let logs = dir.path().join("nodes");
    let noise = ("noise ".repeat(50) + "\n").repeat(logs::MAX_BYTES / 200);
    let times = format!(
        "noon\n0\t{}\tn1.log\n{}\t{}\tn1.log\n",
        noise.len(),
        events[position].time,
        noise.len() + 1
    );
    fs::create_dir(&logs).expect("a directory");
    fs::write(logs.join("n1.log"), noise + "failover\n").expect("a log");
    fs::write(logs.join("log-times.tsv"), times).expect("times");

    let finding = Finding::new("violation", Anchor::Invocation(position));
    let timeline = timeline(&dir, &events, Model::Registers, &[finding]);
    let [anomalous, other] = &timeline.keys[..] else { panic!("not two keys") };
    assert_eq!((anomalous.name.as_str(), timeline.key_count), ("key 1", 3));
    assert_eq!(anomalous.operation_count, counts[1]);
    assert_eq!(anomalous.operations[0].position, position - 2 * keys::MAX_OF_ANOMALOUS_KEYS);
    assert_eq!(other.operations.len(), keys::MAX_OF_OTHER_KEYS);
    let lines = &timeline.logs.files[0].lines;
    assert!(lines.iter().map(|(_, text)| text.len()).sum::<usize>() <= logs::MAX_BYTES);
    assert_eq!(lines.last(), Some(&(events[position].time, "failover".to_owned())));
}

#[test]
fn jepsens_faults_get_their_nodes_and_links_without_times() {
    let history = r#"
        {:process 0 :type :invoke :f :read :value nil :node "alpha"}
        {:process :nemesis :type :info :f :start :value [:isolated {"alpha" #{"beta"}}]}
        {:process :nemesis :type :info :f :stop :value :network-healed}
        {:process :nemesis :type :info :f :kill :value {"alpha" :killed}}
        {:process :nemesis :type :info :f :pause :value {"n1" ["stopped" "ok" "n2"]}}
        {:process :nemesis :type :info :f :other :value {"n1" ["ok"] "targets" ["n2"]}}
        {:process 1 :type :invoke :f :read :value nil :node "beta"}"#;
    let file = tempfile::NamedTempFile::with_suffix(".edn").expect("a file");
    fs::write(&file, history).expect("a history");
    let history = History::read(file.path(), &[]).expect("a history");
    let timeline = Timeline::new(&history, Model::Registers, &[], None, &[]);
    let faults = serde_json::to_value(&timeline.faults).expect("JSON");
    assert_eq!(faults[0]["links"], json!([["beta", "alpha"]]));
    assert_eq!([&faults[0]["from"], &faults[0]["to"]], [1, 2]);
    assert_eq!(faults[1]["nodes"], json!(["alpha"]));
    assert_eq!([&faults[2]["links"], &faults[3]["links"]], [&json!([]); 2]);
    assert_eq!(Vec::from_iter(&timeline.nodes), ["alpha", "beta", "n1", "n2"]);
    assert_eq!(timeline.time(1), "event 1");
}

#[test]
fn keys_with_a_long_common_prefix_stay_apart() {
    let events = events(["a", "b"].map(|end| ("write", json!(["k".repeat(MAX_TEXT) + end, 1]))));
    let dir = tempfile::tempdir().expect("a directory");
    let finding = Finding::new("violation", Anchor::Invocation(3));
    let timeline = timeline(&dir, &events, Model::Registers, &[finding]);
    let [anomalous, other] = &timeline.keys[..] else { panic!("not two keys") };
    assert_ne!(anomalous.name, other.name);
    assert_eq!(anomalous.name, timeline.anomalies[0].key_name);
}

#[test]
fn only_the_readable_output_of_nodes_is_embedded_and_without_passwords() {
    let dir = tempfile::tempdir().expect("a directory");
    let logs = dir.path().join("nodes");
    fs::create_dir(&logs).expect("a directory");
    let mut times = "noon\n1\t1\tn2.log\n".to_owned();
    for name in ["n1.log", "n1-adapter.log", "n1-commands.log", "faults.log"] {
        fs::write(logs.join(name), "at redis://ann:p@ss/word@n2:6379 via hunter2\n")
            .expect("a log");
        times += &format!("1\t1\t{name}\n");
    }
    fs::write(logs.join("log-times.tsv"), times).expect("times");
    let path = dir.path().join("history.jsonl");
    fs::copy(write_history(&events([])), &path).expect("a history");
    let history = History::read(&path, &[]).expect("a history");

    let logs = Timeline::new(&history, Model::Set, &[], None, &["hunter2".to_owned()]).logs;
    let [log] = &logs.files[..] else { panic!("not one log") };
    assert_eq!(log.lines, [(1, "at redis://***@n2:6379 via ***".to_owned())]);
    assert_eq!(logs.unreadable, ["n2.log"]);
}
