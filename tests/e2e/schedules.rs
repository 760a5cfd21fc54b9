//! Campaigns with fixed schedules: membership changes, lost and corrupt disks, and reap rounds.

use std::{fs, path::Path};

use serde_json::{Value, json};

use super::campaigns::{RELAXED_TIMEOUTS, campaign};

/// A schedule to be written.
struct GivenSchedule<'a> {
    nodes: usize,
    zones: usize,
    time_limit_s: u64,
    /// Faults with their fields, each with its beginning and its length in milliseconds.
    faults: &'a [(u64, u64, Value)],
    quiet_at_ms: &'a [u64],
}

impl<'a> GivenSchedule<'a> {
    /// These faults for five nodes and twenty seconds.
    fn new(faults: &'a [(u64, u64, Value)]) -> Self {
        Self { nodes: 5, zones: 1, time_limit_s: 20, faults, quiet_at_ms: &[] }
    }

    /// Writes the schedule into a directory and returns the file's path.
    fn write(&self, dir: &Path) -> String {
        let planned = |(at_ms, for_ms, fault): &(u64, u64, Value)| {
            let at_ms = *at_ms;
            let for_ms = *for_ms;
            json!({ "at_ms": at_ms, "for_ms": for_ms, "fault": fault })
        };
        let faults: Vec<_> = self.faults.iter().map(planned).collect();
        let schedule = json!({
            "seed": 1, "nodes": self.nodes, "zones": self.zones,
            "time_limit_ms": self.time_limit_s * 1_000, "faults": faults,
            "quiet_at_ms": self.quiet_at_ms,
        });
        let path = dir.join("schedule.json");
        fs::write(&path, schedule.to_string()).expect("a file");
        path.to_str().expect("a path in UTF-8").to_owned()
    }

    /// Runs the schedule in a campaign that must be valid. Returns its results and its output.
    fn assert_valid(&self, store: &Path, flags: &[&str]) -> (Value, String) {
        let schedule = self.write(store);
        let arguments = [&["--schedule", &schedule], flags, &RELAXED_TIMEOUTS].concat();
        let (code, results, said) = campaign(store, &arguments);
        assert_eq!((code, &results["valid?"]), (0, &Value::Bool(true)), "{said}");
        (results, said)
    }
}

#[test]
fn fault_of_no_length_ends_at_once_and_delay_of_no_length_does_not_count() {
    let store = tempfile::tempdir().expect("a directory");
    let run = |faults| {
        let schedule = GivenSchedule::new(faults).write(store.path());
        campaign(store.path(), &["--on", "simulator", "--rate", "20", "--schedule", &schedule])
    };

    let kill = |node| (1_000, 0, json!({ "kind": "kill", "node": node }));
    let kills = ["n1", "n2", "n3", "n4", "n5"].map(kill);
    let (code, results, said) = run(&kills);
    assert_eq!((code, &results["faults"]["kill"]), (0, &json!(5)), "{said}");
    assert!(results["acknowledged-count"].as_u64() > Some(100), "{said}");

    let slow = [(1_000, 1_000, json!({ "kind": "slow", "delay_ms": 0, "links": [["n1", "n2"]] }))];
    let (code, _, said) = run(&slow);
    assert!(code == 2 && said.contains("slow was asked for and never acted"), "{said}");
}

#[test]
#[ignore = "slow: runs a live campaign"]
fn members_come_and_go_and_a_wiped_disk_costs_nothing() {
    let store = tempfile::tempdir().expect("a directory");
    let wipe = json!({ "kind": "wipe", "node": "n1", "way": "replace" });
    let faults = [
        (500, 2_000, json!({ "kind": "join", "node": "n6", "zone": "z1" })),
        (1_500, 2_000, wipe),
        (6_000, 2_000, json!({ "kind": "leave", "node": "n2" })),
        (7_000, 1_000, json!({ "kind": "kill", "node": "n3" })),
        (12_000, 2_000, json!({ "kind": "replace", "old": "n4", "new": "n7" })),
        (13_000, 5_000, json!({ "kind": "rolling-restart", "nodes": ["n5", "n3"] })),
    ];
    let schedule = GivenSchedule { quiet_at_ms: &[11_000], ..GivenSchedule::new(&faults) };
    let (results, said) = schedule.assert_valid(store.path(), &[]);
    assert_eq!(results["quiet-points"], 1, "{said}");
    let faults = &results["faults"];
    for (name, count) in [
        ("joins-completed", 1),
        ("leaves-completed", 1),
        ("replaces-completed", 2),
        ("membership", 3),
        ("wipe", 1),
        ("kill", 1),
        ("rolling-restart", 1),
    ] {
        assert_eq!(faults[name], count, "{name} of {faults}\n{said}");
    }
    assert!(results["acknowledged-count"].as_u64() > Some(150), "{said}");
}

#[test]
#[ignore = "slow: runs a live campaign"]
fn a_destroyed_zone_loses_nothing_where_copies_are_spread_over_zones() {
    let store = tempfile::tempdir().expect("a directory");
    let destroy = json!({ "kind": "zone-destroy", "zone": "z2", "nodes": ["n2", "n5"] });
    let kill = json!({ "kind": "zone-kill", "zone": "z1", "nodes": ["n1", "n4"] });
    let faults = [(2_000, 3_000, destroy), (15_000, 2_000, kill)];
    let plan =
        GivenSchedule { nodes: 6, zones: 3, quiet_at_ms: &[14_000], ..GivenSchedule::new(&faults) };
    let (results, said) = plan.assert_valid(store.path(), &[]);
    let faults = &results["faults"];
    assert_eq!((&faults["zone-destroy"], &faults["zone"]), (&json!(1), &json!(1)), "{said}");
    assert_eq!(faults["replaces-completed"], 2, "{said}");
}

#[test]
#[ignore = "needs mounts; slow: runs a live campaign"]
fn a_node_whose_disk_is_full_refuses_until_there_is_space_and_nothing_is_lost() {
    let store = tempfile::tempdir().expect("a directory");
    // Each run of n5 needs up to two seconds to measure and log a change, once it has started.
    let faults = [
        (500, 14_500, json!({ "kind": "disk-full", "node": "n5" })),
        (5_500, 1_500, json!({ "kind": "kill", "node": "n5" })),
        (6_500, 2_000, json!({ "kind": "kill", "node": "n2" })),
    ];
    let schedule = GivenSchedule::new(&faults).write(store.path());
    let output = assert_cmd::Command::new(env!("CARGO_BIN_EXE_cartwheel"))
        .args(["campaign", "--schedule", &schedule, "--keep-data"])
        .args(RELAXED_TIMEOUTS)
        .arg("--store")
        .arg(store.path())
        .timeout(std::time::Duration::from_secs(600))
        .output()
        .expect("it runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{said}");
    let latest = store.path().join("latest");
    let results = fs::read(latest.join("results.json")).expect("results");
    let results: Value = serde_json::from_slice(&results).expect("results are JSON");
    assert_eq!(
        (&results["faults"]["disk-full"], &results["faults"]["kill"]),
        (&json!(1), &json!(2))
    );
    let log = fs::read_to_string(latest.join("nodes/n5.log")).expect("a log");
    let count = |words: &str| log.matches(words).count();
    assert_eq!(count("are refused; add space"), 2, "once in each run of n5:\n{log}");
    assert_eq!(count("problem ended: the disk is short of space"), 1, "{log}");
    let history = fs::read_to_string(latest.join("history.jsonl")).expect("a history");
    assert!(history.contains("short of space"), "the client that asks n5 alone was refused");
    assert!(latest.join("data/n5/store").is_dir(), "what was on the disks is kept");
}

#[test]
#[ignore = "slow: runs a live campaign"]
fn corrupt_files_lose_nothing() {
    let store = tempfile::tempdir().expect("a directory");
    let corrupt = |node, how| json!({ "kind": "corrupt", "node": node, "corruption": how });
    let flips = |at_ppm: &[u32]| json!({ "how": "flip", "at_ppm": at_ppm, "bit": 3 });
    let cut = json!({ "how": "truncate", "at_ppm": 500_000 });
    let faults = [
        (2_000, 1_000, corrupt("n2", flips(&[150_000, 400_000, 700_000, 950_000]))),
        (3_500, 700, json!({ "kind": "kill", "node": "n4" })),
        (6_500, 800, corrupt("n3", cut)),
    ];
    let plan =
        GivenSchedule { time_limit_s: 12, quiet_at_ms: &[6_000], ..GivenSchedule::new(&faults) };
    // A node can survive corruption in sled's files. In fjall's it costs the store, like a wipe.
    let (results, said) = plan.assert_valid(store.path(), &["--node-option", "engine=sled"]);
    assert_eq!(results["quiet-points"], 1, "{said}");
    let faults = &results["faults"];
    assert_eq!((&faults["corrupt"], &faults["kill"]), (&json!(2), &json!(1)), "{said}");
    // A node that comes upon the corruption says so, whether it serves with it or not.
    let logs = ["n2", "n3"].map(|node| {
        let path = store.path().join(format!("latest/nodes/{node}.log"));
        fs::read_to_string(path).expect("a log")
    });
    let reports = |log: &String| {
        ["corrupt record", "corrupt block", "is corrupt"].iter().any(|text| log.contains(text))
    };
    assert!(logs.iter().any(reports), "{logs:?}\n{said}");
    assert!(results["acknowledged-count"].as_u64() > Some(60), "{said}");
}

#[test]
#[ignore = "slow: runs a live campaign"]
fn reap_rounds_among_other_faults_lose_nothing() {
    let store = tempfile::tempdir().expect("a directory");
    // A run skips keys that are being written, so each node has several.
    let nodes = ["n3", "n1", "n4", "n2", "n5"].repeat(6);
    let reap = json!({ "kind": "reap", "nodes": nodes, "older_than_s": 2 });
    let kill = json!({ "kind": "kill", "node": "n2" });
    let faults = [(1_000, 700, kill), (4_500, 24_500, reap)];
    let schedule = GivenSchedule { time_limit_s: 30, ..GivenSchedule::new(&faults) };
    // On a busy machine rounds would yield to requests until the campaign is over, and slow nodes
    // would be suspected.
    let patient = ["--node-option", "background-min-speed=100%"];
    let patient = [&patient[..], &["--node-option", "fallback-after=1s"]].concat();
    let (results, said) = schedule.assert_valid(store.path(), &patient);
    let faults = &results["faults"];
    assert_eq!((&faults["reap"], &faults["kill"]), (&json!(1), &json!(1)), "{said}");
    assert!(faults["reap-rounds-completed"].as_u64() > Some(0), "{said}");
}

#[test]
#[ignore = "slow: runs a live campaign"]
fn readdressing_around_a_replacement_and_a_leave_is_valid() {
    let store = tempfile::tempdir().expect("a directory");
    let faults = [
        (500, 2_000, json!({ "kind": "replace", "old": "n1", "new": "n6" })),
        (501, 1_000, json!({ "kind": "readdress", "nodes": ["n6", "n2"] })),
        (7_000, 2_000, json!({ "kind": "leave", "node": "n3" })),
        (7_001, 1_000, json!({ "kind": "readdress", "nodes": ["n2", "n4", "n5", "n6"] })),
    ];
    let schedule = GivenSchedule { quiet_at_ms: &[6_000], ..GivenSchedule::new(&faults) };
    let (results, said) = schedule.assert_valid(store.path(), &[]);
    for name in ["replaces-completed", "leaves-completed"] {
        assert_eq!(results["faults"][name], 1, "{name}: {said}");
    }
}

#[test]
#[ignore = "slow: runs a live campaign"]
fn an_impostor_and_wrong_clocks_cost_nothing() {
    let store = tempfile::tempdir().expect("a directory");
    const DAY_S: i64 = 86_400;
    let clock = json!({ "kind": "clock", "node": "n3", "node_s": 3 * DAY_S,
        "clients_s": -2 * DAY_S, "operator_s": 9 * DAY_S });
    let faults = [(500, 3_000, json!({ "kind": "impostor", "node": "n2" })), (4_000, 4_000, clock)];
    let schedule = GivenSchedule::new(&faults);
    let (results, said) = schedule.assert_valid(store.path(), &[]);
    let faults = &results["faults"];
    assert_eq!((&faults["impostor"], &faults["clock"]), (&json!(1), &json!(1)), "{said}");
}

#[test]
#[ignore = "slow: runs a live campaign"]
fn a_node_may_be_down_while_a_copy_of_its_store_waits() {
    let store = tempfile::tempdir().expect("a directory");
    let faults = [
        (500, 7_000, json!({ "kind": "clone-store", "node": "n2" })),
        (3_000, 3_000, json!({ "kind": "kill", "node": "n2" })),
    ];
    let schedule = GivenSchedule { time_limit_s: 12, ..GivenSchedule::new(&faults) };
    let (results, said) = schedule.assert_valid(store.path(), &[]);
    let faults = &results["faults"];
    assert_eq!((&faults["clone"], &faults["kill"]), (&json!(1), &json!(1)), "{said}");
}

#[test]
fn a_schedule_that_loses_more_than_is_promised_is_refused() {
    let store = tempfile::tempdir().expect("a directory");
    let wipe = |node| json!({ "kind": "wipe", "node": node, "way": "join" });
    let faults = [(500, 2_000, wipe("n1")), (4_000, 2_000, wipe("n2"))];
    let schedule = GivenSchedule::new(&faults).write(store.path());
    let output = assert_cmd::Command::new(env!("CARGO_BIN_EXE_cartwheel"))
        .args(["campaign", "--schedule", &schedule, "--store"])
        .arg(store.path())
        .timeout(std::time::Duration::from_secs(60))
        .output()
        .expect("it runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(254), "{said}");
    assert!(
        said.contains("disks lost since the last pause for convergence (`quiet_at_ms`) to 2"),
        "{said}"
    );
    assert!(!store.path().join("latest").exists(), "nothing was started");
}
