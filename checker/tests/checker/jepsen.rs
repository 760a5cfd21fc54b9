//! Histories in Jepsen's EDN.

use std::path::{Path, PathBuf};

use cartwheel_checker::{Value, read_history, write_edn};

fn data() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/jepsen")
}

#[test]
fn edn_vector_is_equivalent_to_one_map_per_line() {
    let lines = data().join("set-0160.edn");
    let text = std::fs::read_to_string(&lines).expect("the history");
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("vector.edn");
    std::fs::write(&file, format!("; Knossos writes this\n[{text}]\n")).expect("written");
    assert_eq!(read_history(&file).expect("events"), read_history(&lines).expect("events"));
}

#[test]
fn missing_index_and_time_get_defaults() {
    let text = "{:process 0, :type :invoke, :f :add, :value 1}
        {:process 0 :type :ok :f :add :value 1}
        ; a set, commas, and a tag
        {:process 1, :type :invoke, :f :read, :value nil},,
        {:process 1, :type :ok, :f :read, :value #{1}}
        {:process 2, :type :invoke, :f :read, :value nil}
        {:process 2, :type :ok, :f :read, :value #jepsen/seen (1 1)}";
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("history");
    std::fs::write(&file, text).expect("written");
    let history = read_history(&file).expect("the history");
    assert_eq!(history.iter().map(|event| event.index).collect::<Vec<_>>(), [0, 1, 2, 3, 4, 5]);
    assert!(history.iter().all(|event| event.time == -1));
    let one = Value::Int(1);
    assert_eq!(history[3].value.elements(), Some(vec![&one]));
    assert_eq!(history[5].value.elements(), Some(vec![&one, &one]));
}

#[test]
fn edn_round_trips() {
    let files: Vec<_> = data().read_dir().expect("the samples").collect();
    assert_eq!(files.len(), 12);
    for file in files {
        let file = file.expect("an entry").path();
        let text = std::fs::read_to_string(&file).expect("the history");
        let mut written = Vec::new();
        write_edn(&read_history(&file).expect("events"), &mut written).expect("written");
        assert_eq!(String::from_utf8(written).expect("text"), text, "{}", file.display());
    }
}
