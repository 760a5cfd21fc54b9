//! The figures of a comparison against what is known independently, and its arguments.

use std::fs;

use cartwheel_campaign::{
    executor::PlannedOperation,
    fault::{Connections, Link, NodeNumber, Partition, Shape},
    schedule::Planned,
};
use cartwheel_environment::rng::Rng;
use cartwheel_report::Promise;
use clap::Parser;
use uuid::Uuid;

use super::*;
use crate::runner::{args::tests::with_store, context::RunContext, simulated};

#[derive(Debug, Parser)]
struct Command {
    #[command(flatten)]
    args: CompareArgs,
}

fn resolve(words: &str) -> Result<Comparison, String> {
    let line = ["compare"].into_iter().chain(words.split_whitespace());
    let command = Command::try_parse_from(line).map_err(|why| why.to_string())?;
    command.args.resolve(&"cartwheel".into()).map_err(|why| why.to_string())
}

/// Runs a simulated campaign whose plan may be edited, and reads it as a comparison does.
fn run_with(flags: &str, edit: impl FnOnce(&mut CampaignPlan)) -> Run {
    let store = tempfile::tempdir().expect("a directory");
    let spec = with_store(store.path(), &format!("--measure --on simulator {flags}"));
    let seed = spec.seed.unwrap_or(1);
    let mut plan = spec.plan(seed).expect("a plan");
    edit(&mut plan);
    let context = RunContext::create(&spec, None).expect("a directory");
    let verdict = simulated::run(&spec, &plan, &context).expect("a verdict").verdict;
    let config = Configuration { name: String::new(), flags: Vec::new(), spec, simulator: None };
    config.read(seed, Some(verdict), context.dir.path()).expect("results")
}

/// Returns the figures of a campaign that must keep its guarantees.
fn measure(flags: &str) -> Measurements {
    let run = run_with(flags, |_| {});
    assert_eq!(run.verdict(), Verdict::Valid, "{flags}: {run:?}");
    run.measurements.expect("measurements")
}

#[test]
fn overlapping_quorums_of_owners_are_never_stale() {
    let faults = "--nodes 5 --nemesis partition,kill --fault-every 2s --timeout 200ms --carts 4 \
                  --time-limit 10s";
    for quorums in ["", "--r 3 --w 1", "--n 4 --r 2 --w 3"] {
        let strict = measure(&format!("{faults} {quorums} --without sloppy-quorums"));
        assert_eq!(strict.stale_read_fraction, Some(0.0), "{quorums}");
    }
    for control in ["", "--r 1 --w 1 --without sloppy-quorums"] {
        assert!(measure(&format!("{faults} {control}")).stale_read_fraction > Some(0.0));
    }
}

/// Every node owns every cart. The writes go to the first W nodes, which are cut off from the rest.
#[test]
fn one_random_owner_is_stale_as_often_as_it_lacks_the_write() {
    const CARTS: u64 = 200;
    for (n, w) in [(3, 1), (3, 2), (5, 2)] {
        let flags = format!(
            "--nodes {n} --n {n} --r 1 --w {w} --without read-repair --nemesis none --time-limit 4s"
        );
        let run = run_with(&flags, |plan| {
            let links = (0..n).flat_map(|from| (0..n).map(move |to| (from, to)));
            let cut = links.filter(|(from, to)| (*from < w) != (*to < w));
            let cut = cut.map(|(from, to)| Link { from: NodeNumber(from), to: NodeNumber(to) });
            let connections = Connections::Reset;
            let partition = Partition { shape: Shape::Halves, connections, cut: cut.collect() };
            plan.schedule.faults = vec![Planned::new(500, 3_500, partition.into())];

            let mut rng = Rng::new(1);
            let mut operations = Vec::new();
            for cart in 0..CARTS {
                let at = |node: u64| PlannedOperation {
                    at_us: 1_000_000 + 10_000 * cart,
                    cart: format!("cart-{cart}"),
                    node: Some(NodeNumber(node as usize)),
                    only: true,
                    ..PlannedOperation::default()
                };
                let add = (Uuid::from_u128(cart.into()).to_string(), "milk".to_owned(), 1);
                operations.push(PlannedOperation { add: Some(add), ..at(0) });
                operations.push(at(rng.below(n as u64)));
            }
            plan.operations = Some(operations);
        });
        let figures = run.measurements.expect("measurements");
        assert_eq!((figures.acknowledged_count, figures.lost_count), (CARTS, Some(0)));
        let stale = figures.stale_read_fraction.expect("reads");
        let expected = (n - w) as f64 / n as f64;
        assert!((stale - expected).abs() < 0.08, "N = {n}, W = {w}: {stale}");
    }
}

#[test]
fn standard_schedule_loses_additions_only_with_one_copy() {
    assert!(measure("--time-limit 15s --w 1").lost_count > Some(0));
    assert_eq!(measure("--time-limit 15s --w 2").lost_count, Some(0));
}

#[test]
fn cluster_recovers_from_the_loss_of_a_keys_only_owner() {
    assert!(measure("--time-limit 15s --n 1").lost_count > Some(0));
}

/// A write is a `Put` and a `PutOk` for each other owner. The client calls an owner itself.
#[test]
fn write_takes_two_messages_per_other_owner() {
    let flags = "--nemesis none --time-limit 5s --add-fraction 1 --concurrency 1 --rate 30";
    for (n, expected) in [(3, 4.0), (5, 8.0)] {
        let figures = measure(&format!("{flags} --n {n}"));
        let messages = figures.request_messages_per_operation.expect("messages");
        assert!((messages - expected).abs() < 0.2, "N = {n}: {messages}");
        assert_eq!((figures.unrepaired_cart_count, figures.p999_ms), (0, None));
        assert!(figures.last_change_ms < 1_000, "no timeout is part of it");
    }
}

#[test]
#[ignore = "slow: runs eleven campaigns of a minute"]
fn every_mechanism_buys_something() {
    let default = measure("");
    assert_eq!((default.lost_count, default.unrepaired_cart_count), (Some(0), 0));
    assert!(measure("--without sloppy-quorums").write_availability < default.write_availability);
    assert!(measure("--without vector-clocks").lost_count > Some(0));
    for mechanism in ["hinted-handoff", "anti-entropy"] {
        let figures = measure(&format!("--without {mechanism}"));
        assert!(figures.unrepaired_cart_count > 0, "{mechanism}");
        assert_eq!(figures.lost_count, Some(0), "{mechanism}");
    }

    // Read repair matters only if the other two do not come first.
    let backwards = |more| {
        let flags = |seed| format!("--seed {seed} --without hinted-handoff,anti-entropy{more}");
        (1..4).map(|seed| measure(&flags(seed)).backward_read_fraction.expect("reads")).sum::<f64>()
    };
    assert!(backwards(",read-repair") > 1.25 * backwards(""));
}

/// Two of three owners get the write by a message. Half of those take up to 20 ms, of which about
/// 1.3 ms have passed when the read arrives.
#[test]
#[ignore = "slow: simulates thousands of writes"]
fn freshness_follows_from_the_delays() {
    let comparison = resolve("r=1,w=1 without=read-repair").expect("valid flags");
    let curves = freshness::curves(&comparison.configs, 1, &Stop::default()).expect("curves");
    let [overlapping, single] = &curves[..] else { panic!("{curves:?}") };
    assert!(overlapping.points.iter().all(|point| point.fresh_fraction == 1.0));
    for point in &single.points {
        let late = 0.5 * (1.0 - (point.after_ms + 1.3) / 20.0).max(0.0);
        assert!((point.fresh_fraction - (1.0 - late * 2.0 / 3.0)).abs() < 0.04, "{point:?}");
    }
}

#[test]
fn only_a_promise_that_the_configuration_makes_can_be_violated() {
    let dir = tempfile::tempdir().expect("a directory");
    let results = serde_json::json!({ "measurements": Measurements::default() });
    fs::write(dir.path().join("results.json"), results.to_string()).expect("a file");
    let [loss, outage] = [Promise::NoLoss, Promise::Writable].map(Promise::claim);
    for (text, claim, expected) in [
        ("w=2", loss, Verdict::Invalid),
        ("w=1", loss, Verdict::Valid),
        ("w=1,nemesis=kill", loss, Verdict::Invalid),
        ("w=2,nemesis=wipe,lose-disks=2", loss, Verdict::Valid),
        ("w=3,nemesis=wipe,lose-disks=2", loss, Verdict::Invalid),
        ("w=1", outage, Verdict::Invalid),
        ("w=1", "all replicas converged", Verdict::Invalid),
        ("without=vector-clocks", loss, Verdict::Valid),
        ("without=hinted-handoff", loss, Verdict::Invalid),
        ("without=sloppy-quorums", loss, Verdict::Invalid),
        ("without=sloppy-quorums", outage, Verdict::Valid),
    ] {
        let failure = serde_json::json!({
            "command": "", "flags": [], "violated": [claim], "anomalies-by-second": {}
        });
        fs::write(dir.path().join(Failure::FILE), failure.to_string()).expect("a file");
        let config = resolve(text).expect("a configuration").configs.pop().expect("two of them");
        let run = config.read(1, Some(Verdict::Invalid), dir.path()).expect("results");
        assert_eq!(run.verdict(), expected, "{text}: {claim}");
        let needs_disks = expected == Verdict::Valid && !text.starts_with("without");
        assert_eq!(run.waived_for_disks.len(), usize::from(needs_disks), "{text}: {claim}");
    }
}

#[test]
fn all_configurations_get_the_same_faults() {
    for flags in ["", "-- --nemesis kill,partition,membership,wipe --nodes 5"] {
        let comparison = resolve(flags).expect("valid flags");
        assert_eq!(comparison.configs.len(), 10);
        for seed in 1..10 {
            let schedule = |spec: &CampaignSpec| spec.plan(seed).expect("a plan").schedule;
            let default = schedule(&comparison.configs[0].spec);
            assert!(default.quiet_at_ms.is_empty() && default.max_lost_disks() == 1);
            assert!(comparison.specs().all(|spec| schedule(spec) == default), "{flags}");
        }
    }
}

#[test]
fn configurations_are_named_by_what_differs_from_the_default() {
    let texts = "W=1 w=2 n=5,r=1 without=read-repair,anti-entropy zones=3,zone-latency=1ms,2ms,3ms";
    let comparison = resolve(&format!("{texts} -- --nodes 5")).expect("valid flags");
    let names: Vec<_> = comparison.configs.iter().map(|config| config.name.as_str()).collect();
    let last = "zones=3 zone-latency=1ms,2ms,3ms";
    assert_eq!(names, ["(3,2,2)", "(3,2,1)", "(5,1,3)", "no read-repair,anti-entropy", last]);
    assert_eq!(
        comparison.configs[1].spec.command(2),
        "cartwheel campaign --seed 2 --on simulator --nodes 5 --measure --w 1 --rate 40"
    );
}

#[test]
fn bad_configuration_is_refused_before_anything_runs() {
    for (words, expected) in [
        ("3,1,1", "expected NAME=VALUE"),
        ("w=4", "in the configuration w=4: invalid value '4' for --w: expected 1 to 3"),
        ("n=9", "1 to 7, the number of nodes"),
        ("without=read-repairs", "did you mean 'read-repair'?"),
        ("w=1 -- --strict-fraction 0.5", "omit --strict-fraction"),
        ("colour=red", "unexpected argument '--colour'"),
        ("w=1 -- --seed 3", "--seed cannot be passed"),
        ("workload=cas-register", "a workload with carts"),
        ("w=1 -- --nodes 2", "at least 3"),
        ("lose-disks=2", "unless --nemesis is given"),
        ("nemesis=kill,lose-disks=2", "none of the nemeses loses a disk"),
        ("without=sloppy-quorums,node-option=fallbacks=true", "--without sets this one"),
        ("node-option=engine=sled", "simulated nodes do not support"),
    ] {
        let error = resolve(words).expect_err(words);
        assert!(error.contains(expected), "{words}: {error}");
    }
}
