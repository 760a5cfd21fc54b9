//! `campaign --against`, on a cluster that the test starts as an operator would, with TLS.

use std::fs;

use assert_cmd::Command;
use serde_json::Value;

use crate::{
    access::certificate,
    bootstrap::reserve,
    campaigns::campaign,
    command::cartwheel,
    running::{Running, eventually},
};

#[test]
#[ignore = "slow: runs four live campaigns"]
fn campaign_against_a_running_cluster_heals_its_faults_and_leaves_other_keys_alone() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let here = dir.display();
    let ports = [reserve(), reserve(), reserve()];
    let seed = ports[0].0.as_str();
    let mut nodes = Vec::new();
    for (name, (address, _)) in ["db1", "db2", "db3"].into_iter().zip(&ports) {
        let tls = certificate(dir, "node", name);
        let data = format!("{here}/{name}");
        let serve = ["serve", "--data", &data, "--name", name, "--tls", &tls, "--join"];
        let network = ["--listen", address, "--free-space-reserve", "0B"];
        let seeds: Vec<_> = ports.iter().flat_map(|(address, _)| ["--seed", address]).collect();
        let node = Running::start(&[&serve[..], &network, &seeds].concat(), dir);
        fs::write(dir.join(format!("{name}.pid")), node.pid().to_string()).expect("a file");
        nodes.push(node);
    }
    let admin = certificate(dir, "admin", "ann");
    let (code, said) = cartwheel(&["init", seed, "--tls", &admin, "--timeout", "60s"]);
    assert_eq!(code, 0, "{said}");
    let tls = certificate(dir, "client", "shop");
    let cart = |arguments: &[&str]| {
        let connection = ["--strict", "--node", seed, "--tls", &tls, "--timeout", "30s"];
        let (code, said) = cartwheel(&[&["cart"], arguments, &connection].concat());
        assert_eq!(code, 0, "{said}");
        said
    };
    // The workload calls its first cart the same.
    cart(&["add", "cart-0", "caviar"]);
    let foreign = cart(&["show", "cart-0"]);

    let store = dir.join("store");
    let file = format!("{here}/faults.toml");
    let write_faults = |duration: &str| {
        let signal = |name| {
            format!("kill -{name} $(cat {here}/$NODE_NAME.pid); echo {name} >>{here}/signals")
        };
        let commands = format!("begin = '{}'\nheal = '{}'", signal("STOP"), signal("CONT"));
        let text = format!("[[fault]]\nname = 'freeze'\nduration = '{duration}'\n{commands}");
        fs::write(&file, text).expect("a file");
    };
    let signals = || fs::read_to_string(dir.join("signals")).unwrap_or_default();
    let against = ["--against", seed, "--tls", &tls, "--rate", "200", "--timeout", "10s"];
    let short = ["--time-limit", "4s", "--quiet-within", "3m"];
    let faults = ["--faults", &file, "--fault-every", "1s"];

    write_faults("2s");
    let (code, results, said) = campaign(&store, &[&against[..], &short, &faults].concat());
    assert_eq!((code, &results["faults"]["command"]), (0, &Value::from(1)), "{said}");
    assert_eq!(signals(), "STOP\nCONT\n");
    let history = fs::read_to_string(store.join("latest/history.jsonl")).expect("a history");
    assert!(history.contains(r#""remote?":true"#), "the nodes' stalls are not watched");
    // On a busy machine, one stall can excuse every write that had a quorum.
    let writable = &results["always-writable"];
    let with_quorum = [&writable["judged-count"], &writable["excused"]["stall"]];
    assert!(with_quorum.iter().any(|count| count.as_u64() > Some(0)), "{results}");
    for file in ["history.jsonl", "report.html"] {
        let text = fs::read_to_string(store.join("latest").join(file)).expect(file);
        assert!(text.contains("freeze"), "{file} does not show the fault");
    }
    let first_cart = |results: &Value| {
        let prefix = results["against"]["key-prefix"].as_str().expect("a prefix");
        cart(&["show", &format!("{prefix}cart-0")])
    };
    assert!(said.contains("emptied the") && first_cart(&results).contains("empty"), "{said}");

    let keep = ["--keep-data", "--carts", "1", "--cart-size", "900", "--add-fraction", "1"];
    let (code, results, said) = campaign(&store, &[&against[..], &short, &keep].concat());
    assert_eq!((code, &results["always-writable"]["judged-count"]), (0, &0.into()), "{said}");
    assert!(said.contains("availability was not judged: the faults are unknown"), "{said}");
    assert!(said.contains("kept the") && !first_cart(&results).contains("empty"), "{said}");
    assert!(said.contains("no client uses HTTP, because"), "{said}");

    let cas = [&against[..], &short, &["--workload", "cas-register"]].concat();
    let (code, said) = cartwheel(&[&["campaign"], &cas[..]].concat());
    assert!(code == 254 && said.contains("bucket create atomic --atomic"), "{said}");
    let create = ["bucket", "create", "atomic", "--atomic", "--node", seed, "--tls", &admin];
    let (code, said) = cartwheel(&create);
    assert_eq!(code, 0, "{said}");
    let (code, _, said) = campaign(&store, &cas);
    assert!(code == 0 && said.contains("kept the registers under campaign-"), "{said}");

    write_faults("9m");
    let store = store.display().to_string();
    let long = ["campaign", "--time-limit", "10m", "--store", &store];
    let running = Running::start(&[&long[..], &against, &faults].concat(), dir);
    eventually("the fault begins", || signals().ends_with("STOP\n"));
    let (said, code) = running.interrupt();
    assert_eq!((code, signals()), (Some(2), "STOP\nCONT\n".repeat(2)), "{said}");

    assert_eq!(cart(&["show", "cart-0"]), foreign);
}

/// Regression test: unlike every other command, `--against` ignored the variable.
#[test]
fn certificate_of_the_environment_is_used_only_against_a_running_cluster() {
    let dir = tempfile::tempdir().expect("a directory");
    let run = |flags: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_cartwheel"));
        command.arg("campaign").args(flags.split(' ')).current_dir(dir.path());
        let output = command.env("CARTWHEEL_TLS", "from-env").output().expect("it runs");
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let (address, _reserved) = reserve();

    let (code, said) = run(&format!("--against {address}"));
    assert!(
        code == Some(254) && said.contains("CARTWHEEL_TLS") && said.contains("from-env"),
        "{said}"
    );
    let (code, said) = run(&format!("--against {address} --tls from-flag"));
    assert!(code == Some(254) && said.contains("from-flag"), "{said}");
    let (code, said) = run("--on simulator --nemesis none --time-limit 2s --seed 7");
    assert_eq!(code, Some(0), "{said}");
}
