//! `cartwheel bench` on small clusters: the reports, not the speed.

use assert_cmd::Command;
use cartwheel_campaign::fault::NodeNumber;
use cartwheel_traffic::load::{Api, HttpApi, Operation, Requests, Workload};
use serde_json::Value;

use crate::{cluster::TestCluster, command::cartwheel, running::Running};

/// Runs a benchmark in a directory of its own, and returns its report.
fn bench(arguments: &[&str]) -> Value {
    let folder = tempfile::tempdir().expect("a folder");
    let output = Command::new(env!("CARGO_BIN_EXE_cartwheel"))
        .arg("bench")
        .args(arguments)
        .args(["--json", "--clients", "4", "--keys", "200"])
        .current_dir(folder.path())
        .timeout(std::time::Duration::from_secs(120))
        .output()
        .expect("it runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{said}");
    assert_eq!(std::fs::read_dir(folder.path()).expect("a folder").count(), 0, "it leaves nothing");
    serde_json::from_slice(&output.stdout).expect("a report in JSON")
}

#[test]
#[ignore = "slow: benchmarks live clusters"]
fn a_short_benchmark_prints_all_its_figures_as_json() {
    let report = bench(&["--time-limit", "1s"]);
    for (key, value) in [("nodes", 3.into()), ("keys", 200.into())] {
        let value: Value = value;
        assert_eq!(report[key], value, "{key}: {report}");
    }
    assert!(report["value-bytes"] == 100 && report["processors"].as_u64() > Some(0), "{report}");
    let rows = report["rows"].as_array().expect("rows");
    let measured = rows.iter().map(|row| (row["operation"].as_str(), row["clients"].as_u64()));
    let planned = [(Some("put"), Some(4)), (Some("put"), Some(1)), (Some("get"), Some(4))];
    assert!(measured.eq(planned), "{report}");
    for row in rows {
        let figure = |key: &str| row[key].as_f64().unwrap_or_else(|| panic!("no {key}: {row}"));
        assert!(figure("ok-count") > 0.0 && figure("per-s") > 0.0, "{row}");
        assert_eq!(row["failed-count"], 0, "{row}");
        let sorted = ["p50-ms", "p99-ms", "p999-ms", "max-ms"].map(figure);
        assert!(sorted.is_sorted() && sorted[0] > 0.0, "{row}");
        assert!(row.get("rate").is_some_and(Value::is_null), "{row}");
        assert!(row.get("server-cpu-us").is_some() && row["hedged-count"].is_u64(), "{row}");
    }
}

#[test]
fn a_mix_reports_its_writes_and_reads_separately() {
    let flags = "--operation put --reads 50 --skew 1 --time-limit 1s --warm-up 0s";
    let report = bench(&flags.split(' ').collect::<Vec<_>>());
    let row = &report["rows"][0];
    let parts = row["parts"].as_array().expect("parts");
    assert_eq!(row["operation"], "mix");
    assert!(parts.iter().map(|part| &part["operation"]).eq(["put", "get"]), "{row}");
    assert!(parts.iter().all(|part| part["ok-count"].as_u64() > Some(0)), "{row}");
}

#[test]
#[ignore = "slow: measures twelve rounds of a second"]
fn http_api_is_compared_with_the_client_library() {
    for load in ["update", "cart-add --items 5 --reads 50 --skew 2"] {
        let flags = format!("--http --time-limit 1s --warm-up 0s --operation {load}");
        let report = bench(&flags.split(' ').collect::<Vec<_>>());
        let sides = report["comparisons"].as_array().expect("comparisons");
        assert!(sides.iter().map(|side| &side["side"]).eq(["cartwheel", "http"]), "{report}");
        for round in sides[1]["rounds"].as_array().expect("rounds") {
            assert!(round["ok-count"].as_u64() > Some(0) && round["failed-count"] == 0, "{round}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn running_cluster_gets_new_values_each_time_and_keeps_its_own_keys() {
    let cluster = TestCluster::start(2).await;
    let node = cluster.nodes.addresses()[0].to_string();
    cluster.run("put key-0 precious --bucket logins");
    let flags = format!("--against {node} --bucket logins --operation get --time-limit 1s");
    let values = [(); 2].map(|()| {
        bench(&Vec::from_iter(flags.split(' ').chain(["--warm-up", "0s"])));
        cluster.run("get cartwheel-bench-0 --bucket logins --raw")
    });
    assert_ne!(values[0], values[1], "a repeated value is cheaper to store");
    assert_eq!(cluster.run("get key-0 --bucket logins --raw"), "precious");
}

#[tokio::test(flavor = "multi_thread")]
async fn carts_are_filled_with_more_removals_than_one_change_holds() {
    let cluster = TestCluster::start(3).await;
    let node = cluster.nodes.addresses()[0].to_string();
    let flags = format!("bench --against {node} --operation get --keys 1 --items 1 --clients 1");
    let flags = format!("{flags} --removals 5000 --time-limit 1s --warm-up 0s");
    let (code, output) = cartwheel(&Vec::from_iter(flags.split(' ')));
    assert_eq!(code, 0, "{output}");

    let client = cluster.client().await;
    let cart = client.cart("cartwheel-bench-0").show().await.expect("a read");
    assert_eq!((cart.items.len(), cart.cancelled.len()), (1, 5_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_requests_give_exit_code_2_and_no_latency() {
    let cluster = TestCluster::start(2).await;
    let node = cluster.nodes.addresses()[0].to_string();
    // A bucket of carts refuses every put.
    let (code, output) = cartwheel(&[
        "bench",
        "--against",
        &node,
        "--bucket",
        "carts",
        "--time-limit",
        "1s",
        "--json",
    ]);
    assert!(code == 2 && output.contains("too few put requests succeeded"), "{code}: {output}");
    assert!(output.replace(' ', "").contains(r#""p99-ms":null"#), "{output}");

    for bucket in ["carts", "logins"] {
        let (code, output) =
            cartwheel(&["bench", "--against", &node, "--bucket", bucket, "--skip-fill"]);
        assert!(code == 255 && output.contains("the get found nothing"), "{code}: {output}");
    }
}

/// Nodes refuse a quorum of one only if the request is strict.
#[tokio::test(flavor = "multi_thread")]
async fn strict_reaches_the_nodes_through_both_apis() {
    const REFUSAL: &str = "a strict request needs at least 2";
    let cluster = TestCluster::start_with_http().await;
    let node = cluster.nodes.addresses()[0].to_string();
    let flags =
        format!("--against {node} --bucket logins --operation put --time-limit 1s --strict");
    let flags = Vec::from_iter(flags.split(' ').chain(["--warm-up", "0s"]));
    assert_eq!(bench(&flags)["strict"], true);
    let (code, output) = cartwheel(&[&["bench", "-w", "1"], &flags[..]].concat());
    assert!(code == 2 && output.contains(REFUSAL), "{code}: {output}");

    let http = HttpApi::new(vec![cluster.nodes.http_address(NodeNumber(0)).expect("a port")]);
    let workload = Workload {
        seed: 1,
        keys: 1,
        skew: 0.0,
        reads_percent: 0,
        prefix: "http",
        bucket: "logins",
        value_bytes: 1,
        r: Some(1),
        w: Some(1),
        strict: true,
    };
    let requests = Requests::new(workload, Api::Http(&http));
    for operation in [Operation::Put, Operation::Get, Operation::CartAdd] {
        let error = requests.probe(operation).await.expect_err("a quorum of one");
        assert!(error.contains(REFUSAL), "{operation:?}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_bucket_is_named_with_the_command_that_creates_it() {
    let cluster = TestCluster::start(2).await;
    let node = cluster.nodes.addresses()[0].to_string();
    let (code, output) = cartwheel(&["bench", "--against", &node, "--bucket", "new"]);
    assert!(code == 255 && output.contains("the cluster has no bucket new"), "{code}: {output}");

    let command = output.split('`').find_map(|part| part.strip_prefix("cartwheel "));
    let (code, output) = cartwheel(&Vec::from_iter(command.expect("a command").split(' ')));
    assert_eq!(code, 0, "{output}");
    bench(&["--against", &node, "--bucket", "new", "--operation", "put", "--time-limit", "1s"]);

    let (code, output) = cartwheel(&["bench", "--against", &node, "--bucket", "a;b"]);
    assert!(code == 254 && !output.contains("bucket create"), "{code}: {output}");
}

#[test]
fn flags_without_an_effect_are_refused() {
    for (flags, reason) in [
        ("--operation put --items 5", "need --operation cart-add or get"),
        ("--operation get --items 5 --bucket lww", "--bucket needs"),
        ("--operation get --reads 50", "--reads needs"),
        ("--operation cart-add --reads 50", "need --items"),
        ("--operation get --bucket carts", "need --items"),
        ("--operation put --reads 100", "use --operation get"),
        ("--skew NaN", "expected a number from 0 to 3"),
        ("--operation cart-add --bucket lww", "--bucket needs"),
        ("--during kill --value-size 100B", "--value-size needs"),
        ("--operation put -r 1", "-r needs"),
        ("--tls certs", "--tls needs --against"),
        ("--http --skip-fill", "--skip-fill needs --against"),
        ("--against h:1 --nodes 3", "cannot be used with"),
        ("--against h:1 --node-option shards=1", "cannot be used with"),
        ("--against h:1 --skip-fill --operation put", "--skip-fill needs --operation"),
        ("--against h:1 --skip-fill --operation get -w 1", "-w needs"),
        ("--against h:1 --skip-fill --operation get --value-size 1B", "--value-size needs"),
        ("--against h:1 --skip-fill --operation cart-add --items 5", "cannot be used with"),
    ] {
        let arguments: Vec<_> = std::iter::once("bench").chain(flags.split(' ')).collect();
        let (code, output) = cartwheel(&arguments);
        assert!(code == 254 && output.contains(reason), "{flags}: {code}: {output}");
    }
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "slow: benchmarks a live cluster"]
fn dead_node_discards_the_measurement() {
    use rustix::process::{Pid, Signal, kill_process};

    let dir = tempfile::tempdir().expect("a directory");
    let flags = ["bench", "--operation", "put", "--rate", "20", "--time-limit", "3s"];
    let bench = Running::start(&flags, dir.path());
    bench.until("put with");
    let nodes = std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", bench.pid()));
    let nodes = nodes.expect("its children");
    let last = nodes.split_whitespace().last().and_then(|pid| Pid::from_raw(pid.parse().ok()?));
    kill_process(last.expect("a node"), Signal::KILL).expect("it runs");
    assert_eq!(bench.finish(), (String::new(), Some(255)));
}

#[test]
fn ctrl_c_leaves_nothing_behind() {
    let dir = tempfile::tempdir().expect("a directory");
    let entries = || std::fs::read_dir(dir.path()).expect("a directory").count();
    let bench = Running::start(&["bench", "--clients", "2", "--time-limit", "10m"], dir.path());
    bench.until("put with 2 clients");
    assert!(entries() > 0, "the nodes store their data here");
    let (output, code) = bench.interrupt();
    assert_eq!((code, entries()), (Some(2), 0), "{output}");
}

#[test]
#[ignore = "slow: benchmarks live clusters"]
fn during_reports_latencies_and_write_gap_of_each_phase() {
    for (nemesis, api) in [("kill", &["--http"][..]), ("partition", &[])] {
        let report = bench(&[&["--during", nemesis, "--time-limit", "2s"], api].concat());
        let during = &report["during"];
        assert!(during["fault"].as_str().is_some_and(|name| name.starts_with(nemesis)), "{report}");
        let phases = during["phases"].as_array().expect("phases");
        assert!(phases.iter().map(|row| &row["phase"]).eq(["before", "during", "after"]));
        for row in phases {
            assert_eq!(row["operation"], "cart-add", "{row}");
            for figure in ["per-s", "p999-ms", "longest-gap-ms"] {
                assert!(row[figure].as_f64() > Some(0.0), "{figure}: {row}");
            }
        }
        assert_eq!(phases[0]["failed-count"], 0, "{report}");
    }
}

#[test]
#[ignore = "slow: benchmarks live clusters"]
fn write_gap_shows_an_outage() {
    let report = bench(&["--during", "pause", "--time-limit", "2s", "-w", "3"]);
    let gap = &report["during"]["phases"][1]["longest-gap-ms"];
    assert!(gap.as_f64() > Some(1_000.0), "W=3 is unreachable while a node is paused: {report}");
}

#[test]
fn during_rejects_impossible_faults() {
    for (arguments, reason) in [
        (&["flood"][..], "unknown nemesis 'flood'; expected one of kill, pause"),
        (&["zone"], "needs zones"),
        (&["upgrade"], "two binaries"),
        (&["partition", "--nodes", "1"], "needs more than --nodes 1"),
        (&["wipe", "--nodes", "2"], "needs more than --nodes 2"),
        (&["kill", "--node-option", "engine=memory"], "restarts nodes"),
        (&["kill", "--against", "127.0.0.1:1"], "cannot be used with"),
    ] {
        let (code, output) = cartwheel(&[&["bench", "--during"], arguments].concat());
        assert!(code == 254 && output.contains(reason), "{arguments:?}: {code}: {output}");
    }
}
