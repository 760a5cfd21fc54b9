//! `campaign --replay`, and the gate behind which its nodes run. `tests/mutant_build.rs` shows that
//! differences are detected.

use std::{
    fs,
    io::{BufRead as _, BufReader, Read as _},
    path::Path,
    process::{self, Stdio},
    time::Duration,
};

use assert_cmd::Command;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::command::finish;

const REPLAY: &str = "campaign --replay";
/// n1 crashes, and keeps a write that it has not acknowledged.
const RESTART: &str = "cartwheel model replay 2\npreset: restart\nviolates: nothing\n\n\
    c1 asks n1: put b/k p11=c1.1\ncrash n1 keep 1\n";

fn directory() -> TempDir {
    tempfile::tempdir().expect("a directory")
}

/// Runs a command in `dir`, and expects this exit code and these texts, wherever lines are wrapped.
#[track_caller]
fn expect(dir: impl AsRef<Path>, line: &str, code: i32, texts: &[&str]) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_cartwheel"));
    let (actual, said) =
        finish(command.args(line.split(' ')).current_dir(dir), Duration::from_secs(120));
    let words = Vec::from_iter(said.split_whitespace()).join(" ");
    assert!(
        actual == code && texts.iter().all(|it| words.contains(it)),
        "{line}: {actual}\n{said}"
    );
}

#[test]
fn every_example_fails_on_real_nodes_and_again_in_its_history() {
    for (name, finding) in [
        ("clock-truncation", "✗ 1 removed item came back"),
        ("lost-disk", "✗ 1 of 1 acknowledged addition was lost"),
        ("lww-loses-a-write", "✗ 1 of 2 acknowledged additions was lost"),
        ("monotonic-reads", "✗ \"strict reads are monotonic\" failed"),
        ("sloppy-stale-read", "✗ stale reads missed"),
        ("stale-read", "✗ stale reads missed"),
    ] {
        let dir = directory();
        let replay = format!("{REPLAY} out/{name}.replay");
        expect(&dir, &format!("model check {name} --save out"), 1, &[&replay]);
        let findings = [finding, "✓ the nodes matched the model"];
        expect(&dir, &replay, 1, &[finding, findings[1], &replay]);
        expect(&dir, "check store/latest", 1, &findings);
        for (file, text) in [("junit.xml", "<failure"), ("report.html", ">INVALID<")] {
            let content = fs::read_to_string(dir.path().join("store/latest").join(file));
            assert!(content.expect(file).contains(text), "{name}: {file}");
        }
    }
}

#[test]
fn released_replay_file_is_followed() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/model/tests/released/stale-read.replay");
    let dir = directory();
    fs::copy(file, dir.path().join("old")).expect("a copy");
    expect(&dir, &format!("{REPLAY} old"), 1, &["✗ stale reads missed"]);
}

#[test]
fn node_restarts_from_its_store_and_one_that_cannot_is_named() {
    let dir = directory();
    fs::write(dir.path().join("path"), RESTART).expect("a file");
    let on = |engine| format!("{REPLAY} path --node-option engine={engine}");
    for engine in ["fjall", "sled"] {
        expect(&dir, &on(engine), 0, &["✓ the nodes matched the model", "faults 1 kill"]);
    }
    expect(&dir, &on("memory"), 2, &["n1 failed: it ended with", "used the memory engine"]);
}

#[test]
fn path_that_no_longer_exists_is_finished_and_passes_only_if_it_was_judged() {
    let dir = directory();
    for (preset, code, text) in [
        ("client: put at n1", 0, "✓ no acknowledged addition was lost"),
        ("client: get at n1", 2, "no addition was acknowledged"),
    ] {
        let header = "cartwheel model replay 2\npreset: mine\nline: why: A test.";
        let file = format!("{header}\nline: {preset}\nviolates: limits hold\n\nsync n1\n");
        fs::write(dir.path().join("path"), file).expect("a file");
        expect(&dir, &format!("{REPLAY} path"), code, &[text, "step 1 no longer exists: sync n1"]);
    }
}

/// Saves the counterexample of a preset, and changes the last step of its path.
fn save_and_damage(dir: &TempDir, preset: &str) {
    expect(dir, &format!("model check {preset} --save out"), 1, &[]);
    let saved = fs::read_to_string(dir.path().join(format!("out/{preset}.replay")));
    let damaged = format!("{}x\n", saved.expect("the path").trim_end());
    fs::write(dir.path().join("damaged"), damaged).expect("a file");
}

#[test]
fn damaged_path_is_not_taken_for_a_fix() {
    let dir = directory();
    save_and_damage(&dir, "sloppy-stale-read");
    let texts = ["no longer exists", "of another path"];
    expect(&dir, &format!("{REPLAY} damaged"), 2, &texts);
    expect(&dir, "check store/latest", 2, &texts);
}

#[test]
fn violation_on_the_way_to_rest_counts_although_a_later_write_would_hide_it() {
    let dir = directory();
    let preset = "why: A test.\nowners: 2\nw: 1\nclock-entries: 1\n\
        client: put at n1, get at n1 quorum 1, put at n1 after c2.2\n\
        client: get at n2 strict after c1.2, put at n2 strict\n";
    fs::write(dir.path().join("mine"), preset).expect("a file");
    save_and_damage(&dir, "mine");
    expect(&dir, &format!("{REPLAY} damaged"), 1, &["no longer exists"]);
}

#[test]
fn random_paths_match_the_model_and_leave_only_a_summary() {
    let dir = directory();
    let line = format!("{REPLAY} hinted-handoff --seeds 1..5");
    expect(
        &dir,
        &line,
        0,
        &["skipped, as", "VALID: the nodes matched the model on 4 random paths"],
    );
    assert_eq!(dir.path().join("store/replay").read_dir().expect("the runs").count(), 1);
    expect(&dir, &format!("{REPLAY} abandoned-read --seed 7"), 0, &["abandoned-read --seed 7"]);
}

#[test]
fn what_cannot_be_replayed_is_refused_before_a_node_starts() {
    let dir = directory();
    fs::write(dir.path().join("path"), RESTART).expect("a file");
    fs::write(dir.path().join("cut"), RESTART.replace("2\n", "3\nsteps: 3\n")).expect("a file");
    let mixed = "why: A test.\nowners: 2\nclient: put at n1\ncorrupt: 1\n";
    fs::write(dir.path().join("mixed"), mixed).expect("a file");
    for (arguments, text) in [
        ("mixed --seeds 0..20", "with a corrupt record"),
        ("ring-join --seed 1", "a path of ring-join with a change of the layout"),
        ("overload", "with max-pending"),
        ("membership", "with votes on the layout"),
        ("quorum", "did you mean"),
        ("./absent", "cannot read ./absent"),
        ("cut", "it was cut short"),
        ("path --seeds 1..3", "a seed would have no effect"),
        ("path --nodes 3", "cannot be used with"),
        ("path --node-option read-repair=false", "only engine"),
    ] {
        expect(&dir, &format!("{REPLAY} {arguments}"), 254, &[text]);
        assert!(!dir.path().join("store").exists(), "{arguments}");
    }
}

#[test]
fn interrupted_series_is_unknown_and_says_how_to_continue() {
    let dir = directory();
    let mut command = process::Command::new(env!("CARGO_BIN_EXE_cartwheel"));
    command.args(["campaign", "--replay", "restart", "--seeds", "1..1000000"]).current_dir(&dir);
    let mut child = command.stdout(Stdio::piped()).spawn().expect("it starts");
    let mut output = BufReader::new(child.stdout.take().expect("a pipe"));
    let mut said = String::new();
    // It handles signals before it prints anything.
    output.read_line(&mut said).expect("its first line");
    kill_process(Pid::from_child(&child), Signal::INT).expect("it runs");

    output.read_to_string(&mut said).expect("the rest");
    assert_eq!(child.wait().expect("it ends").code(), Some(2), "{said}");
    assert!(said.contains("to continue: cartwheel campaign --replay restart --seeds"), "{said}");
}

#[test]
fn gated_and_ordinary_nodes_refuse_each_others_stores() {
    let dir = directory();
    expect(&dir, &format!("{REPLAY} siblings --seed 1 --keep-data"), 0, &[]);
    expect(&dir, "format --data ordinary --name n1", 0, &[]);
    let gated = "store/latest/data/n1";
    let identities = || {
        [gated, "ordinary"]
            .map(|data| fs::read(dir.path().join(data).join("node.toml")).expect(data))
    };
    let before = identities();

    let serve = "serve --listen 127.0.0.1:0 --name n1 --data";
    expect(&dir, &format!("{serve} {gated}"), 254, &["was created with --gate"]);
    expect(&dir, &format!("{serve} ordinary --gate"), 255, &["it is the store of n1"]);
    // Its own store is accepted, but only its parent can command a gated node.
    expect(&dir, &format!("{serve} {gated} --gate"), 255, &["needs a replayer on standard input"]);
    assert_eq!(identities(), before);
    // The mark is a name that no other store can have, whichever release has formatted it.
    expect(&dir, "format --data other --name (gated)", 255, &["invalid node name"]);
}
