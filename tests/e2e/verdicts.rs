//! Verdicts survive interrupts, time limits and full disks.

use std::{fs, path::Path, process::Command};

use crate::{command::cartwheel, running::Running};

fn start(line: &str, dir: &Path) -> Running {
    Running::start(&line.split_whitespace().collect::<Vec<_>>(), dir)
}

/// Runs a campaign whose `--store` is a tmpfs of `size` with `used_mib` of other files. Returns its
/// exit code and output, followed by its `summary.md`.
fn campaign_on_disk(size: &str, used_mib: u32, flags: &str) -> (Option<i32>, String) {
    let store = tempfile::tempdir().expect("a directory");
    let script = format!(
        r#"mount -t tmpfs -o size={size} tmpfs "$1" || exit
        echo mounted
        head -c {used_mib}M /dev/zero >"$1/other"
        "$0" campaign {flags} --store "$1" 2>&1
        code=$?
        cat "$1/latest/summary.md"
        exit $code"#
    );
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", &script, env!("CARGO_BIN_EXE_cartwheel")]);
    let output = command.arg(store.path()).output().expect("unshare runs");
    assert!(output.stdout.starts_with(b"mounted"), "{output:?}");
    (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned())
}

#[test]
#[ignore = "needs mounts"]
fn violation_is_reported_although_the_history_fills_the_disk() {
    let flags = "--on simulator --workload lww-cart --nemesis none --seed 7 --time-limit 10s";
    let (code, said) = campaign_on_disk("2m", 0, flags);
    assert_eq!(code, Some(1), "{said}");
    assert!(
        said.contains("history.jsonl was not written") && said.contains("### INVALID"),
        "{said}"
    );
}

#[test]
#[ignore = "needs mounts; slow: runs a live campaign"]
fn nearly_full_disk_makes_the_sound_store_unknown() {
    let flags = "--nodes 3 --nemesis none --seed 1 --rate 100 --time-limit 3s --quiet-within 2s \
        --node-option engine=sled --node-option free-space-reserve=60MiB";
    let (code, said) = campaign_on_disk("256m", 200, flags);
    assert_eq!(code, Some(2), "{said}");
    assert!(said.contains("disk was nearly full"), "{said}");
}

#[test]
fn cancelled_series_keeps_the_violation_of_its_first_seed() {
    let dir = tempfile::tempdir().expect("a directory");
    let flags = "--on simulator --workload lww-cart --nodes 3 --nemesis none --time-limit 2s";
    let series = start(&format!("campaign --seeds 7..100000 {flags}"), dir.path());
    series.until("INVALID");
    let (said, code) = series.interrupt();
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("to continue: cartwheel campaign --seeds "), "{said}");
    let junit = fs::read_to_string(dir.path().join("store/latest/junit.xml")).expect("a report");
    assert!(junit.contains("<failure") && junit.contains("did not finish"), "{junit}");
}

#[test]
fn simulation_that_leaves_out_seeds_is_unknown() {
    let line = "simulate --seeds 1..100000 --jobs 1 --time-limit 100ms";
    let (code, said) = cartwheel(&line.split(' ').collect::<Vec<_>>());
    assert!(code == 2 && said.contains("..100000 --time-limit 100ms"), "{said}");
}

#[test]
fn interrupted_model_check_is_unknown() {
    let dir = tempfile::tempdir().expect("a directory");
    let check = start("model check crash+drop+handoff", dir.path());
    check.until("preset");
    assert_eq!(check.interrupt().1, Some(2));
}

#[test]
fn refused_campaign_leaves_no_earlier_verdict_unless_it_replays_that() {
    let dir = tempfile::tempdir().expect("a directory");
    let latest = dir.path().join("latest");
    std::os::unix::fs::symlink("earlier", &latest).expect("a link");
    let store = dir.path().to_str().expect("UTF-8");
    let schedule = format!("--schedule={store}/latest/schedule.json");
    for (flag, is_kept) in [(schedule.as_str(), true), ("--node-option=sharts=1", false)] {
        let (code, output) = cartwheel(&["campaign", "--store", store, flag]);
        assert_eq!((code, latest.is_symlink()), (254, is_kept), "{output}");
    }
}

#[test]
fn text_of_a_file_controls_no_terminal_and_no_ci_server() {
    let foreign = r"x\u001b[2J\n::error::forged ##[error]";
    let event = |kind, items| {
        format!(r#"{{"process":0,"type":"{kind}","f":"read","value":["c",{items}]}}"#) + "\n"
    };
    let items = format!(r#"[{{"add_id":"{foreign}","sku":"{foreign}","quantity":1}}]"#);
    let history = event("invoke", "null") + &event("ok", &items);
    let object = format!(r#"{{"{foreign}": 1}}"#);
    let preset = "x\u{1b}[2J##[error]: 1\n".to_owned();

    let dir = tempfile::tempdir().expect("a directory");
    let store = dir.path().join("store").display().to_string();
    for (command, name, text) in [
        (&["check", "--verbose"][..], "history.jsonl", &history),
        (&["model", "check"], "my.preset", &preset),
        (&["simulate", "--replay"], "scenario.json", &object),
        (&["campaign", "--store", &store, "--schedule"], "schedule.json", &object),
    ] {
        let file = dir.path().join(name).display().to_string();
        fs::write(&file, text).expect("a file");
        let (_, said) = cartwheel(&[command, &[&file]].concat());
        assert!(said.contains(r"x\u001b[2J") && !said.contains('\u{1b}'), "{said:?}");
        assert!(!said.contains("##["), "{said}");
        assert!(!said.lines().any(|line| line.trim_start().starts_with("::")), "{said}");
    }
}
