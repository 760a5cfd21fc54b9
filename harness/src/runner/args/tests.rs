//! Flags: good and bad ones, and the command that repeats a campaign.

use std::path::Path;

use cartwheel_campaign::{
    fault::{Fault, Rejoin},
    schedule::Schedule,
};
use clap::Parser;

use crate::runner::args::{CampaignArgs, CampaignSpec};

#[derive(Debug, Parser)]
struct Command {
    #[command(flatten)]
    args: CampaignArgs,
}

/// Parses and resolves the flags of a campaign in an optimized build.
pub(in crate::runner) fn resolve(words: &str) -> Result<CampaignSpec, String> {
    let line = ["cartwheel", "campaign"].into_iter().chain(words.split_whitespace());
    let command = Command::try_parse_from(line.clone().skip(1)).map_err(|why| why.to_string())?;
    command.args.resolve(line.map(Into::into), false).map_err(|why| why.to_string())
}

/// Resolves valid flags, for a campaign that writes to `store`.
pub(in crate::runner) fn with_store(store: &Path, words: &str) -> CampaignSpec {
    let mut spec = resolve(words).expect("valid flags");
    spec.args.store = store.to_owned();
    spec
}

/// Returns the error of flags that give no plan.
fn refusal(words: &str) -> String {
    resolve(words).and_then(|spec| spec.plan(1).map_err(|why| why.to_string())).expect_err(words)
}

#[test]
fn live_campaign_waits_for_enough_additions() {
    let awaited = |flags| resolve(flags).expect("flags").plan(1).expect("a plan").awaited_additions;
    assert_eq!(awaited(""), 500);
    assert_eq!(awaited("--rate 100 --time-limit 16s"), 200);
    assert_eq!(awaited("--rate 10 --time-limit 5s"), 100);
    assert_eq!(awaited("--add-fraction 0"), 0);
    assert_eq!(awaited("--on simulator"), 0);
}

#[test]
fn wait_is_refused_unless_its_lost_disks_are_a_minority_and_the_only_ones() {
    let plan = |flags| resolve(&format!("--nemesis wait,{flags}")).expect("flags").plan(1);
    for (flags, remedy) in [
        ("kill --nodes 4", "--nodes 5 or more"),
        ("wipe", "leave out 'wipe'"),
        ("membership", "leave out 'membership'"),
        ("disk-full", "leave out 'disk-full'"),
        ("kill --workload cas-register", "--workload cart"),
    ] {
        let error = plan(flags).expect_err(flags).to_string();
        assert!(error.contains(remedy), "{error}");
    }
    assert!(plan("kill,pause,partition").expect("a plan").schedule.counts()["wait"] > 1);
}

#[test]
fn no_fault_leaves_fewer_members_than_replicas() {
    let removes = |flags: &str| {
        let spec = resolve(&format!("--nodes 5 --nemesis wipe {flags}")).expect("flags");
        let mut faults = (1..10).flat_map(|seed| spec.plan(seed).expect("a plan").schedule.faults);
        faults.any(|planned| matches!(planned.fault, Fault::Wipe(wipe) if wipe.way == Rejoin::Join))
    };
    assert!(removes("") && !removes("--n 5"));
}

#[test]
fn more_disks_are_lost_only_on_request() {
    let lost = |flags: &str| {
        let spec = resolve(&format!("--nemesis wipe {flags}")).expect("flags");
        spec.plan(1).expect("a plan").schedule.max_lost_disks()
    };
    assert_eq!(["", "--n 5", "--lose-disks 3", "--w 1 --lose-disks 1"].map(lost), [1, 2, 3, 1]);
}

#[test]
fn clients_do_not_miss_an_sla_by_their_own_settings() {
    let plan = |flags| resolve(flags).expect("flags").plan(1);
    let error = plan("--sla p99<5s").expect_err("the timeout is 2s").to_string();
    assert!(error.contains("--timeout") && error.contains("at least 5s"), "{error}");
    let pinned = |flags| plan(flags).expect("a plan").pinned_clients;
    assert_eq!(pinned(""), 1);
    assert_eq!(pinned("--sla p99<2s"), 0);
    assert_eq!(pinned("--sla p99<2s --pinned-clients 1"), 1);
}

#[test]
fn the_printed_command_reproduces_all_flags() {
    let drawn = "--on simulator --nodes 3 --zones 3 --time-limit 7s --workload paper-cart \
        --nemesis kill,zone \
        --fault-every 700ms --concurrency 3 --rate 50 --timeout 900ms --pinned-clients 2 --carts 2 \
        --cart-size 9 --add-fraction 0.7 --strict-fraction 0.2 \
        --r 2 --w 1 --quiet-within 2m \
        --mutant expire-hints --node-option shards=1 --node-option gossip-every=300ms";
    let file = tempfile::NamedTempFile::new().expect("a file");
    let schedule = r#"{"seed": 4, "nodes": 1, "time_limit_ms": 9000, "faults": []}"#;
    std::fs::write(&file, schedule).expect("written");
    let path = file.path().display();
    let scheduled = format!("--nodes 1 --schedule {path} --node-option mutant=expire-hints");
    for words in ["", drawn, &scheduled] {
        let mut spec = resolve(&format!("{words} --seed 9")).expect("good arguments");
        let command = spec.command(9);
        let (cargo, flags) = command.split_once(" campaign").expect("a campaign");
        let again = resolve(flags).expect("the command is one");
        assert_eq!(again.command(9), command);
        spec.args.rate = Some(spec.rate());
        assert_eq!(again.args, spec.args);
        assert_eq!(cargo.contains("--features mutants"), words.contains("mutant"), "{cargo}");
    }
}

#[test]
fn the_printed_command_omits_defaults_and_output_flags() {
    let command = |words| resolve(words).expect("good arguments").command(9);
    let defaults = "--nodes 5 --nemesis partition,pause,kill --add-fraction 0.50 --on processes";
    assert_eq!(command(defaults), "cartwheel campaign --seed 9 --rate 400");
    assert_eq!(command("--time-limit 1m"), "cartwheel campaign --seed 9 --rate 400", "1m is 60s");
    assert_eq!(
        command("--seeds 1..20 --nodes=7 --store elsewhere --keep-data -v"),
        "cartwheel campaign --seed 9 --nodes 7 --rate 400"
    );
}

#[test]
fn unoptimized_build_lowers_only_the_default_rate_of_live_campaigns() {
    for (words, is_unoptimized, rate) in
        [("", true, 40), ("", false, 400), ("--rate 400", true, 400), ("--on simulator", true, 400)]
    {
        let spec = CampaignSpec { is_unoptimized, ..resolve(words).expect("good arguments") };
        assert_eq!(spec.plan(1).expect("a plan").rate, f64::from(rate), "{words}");
        assert_eq!(spec.rate_notice().is_some(), rate == 40, "{words}");

        let shrinking = spec.flags_beside_schedule().join(" ");
        for rerun in [spec.command(1), spec.on_simulator().command(1), shrinking] {
            assert!(rerun.ends_with(&format!("--rate {rate}")), "{rerun}");
        }
    }
}

#[test]
fn a_word_with_spaces_is_quoted_for_the_shell() {
    assert_eq!(cartwheel_args::quoted("store/latest/schedule.json"), "store/latest/schedule.json");
    assert_eq!(cartwheel_args::quoted("my store/it's.json"), r"'my store/it'\''s.json'");
}

#[test]
fn a_seed_draws_the_same_plan_again() {
    let spec = resolve("").expect("defaults");
    let plan = |seed| spec.plan(seed).expect("a plan").schedule;
    assert_eq!(plan(3), plan(3));
    assert_ne!(plan(3).faults, plan(4).faults);
    assert_eq!(
        resolve("--nemesis none").expect("none").plan(3).expect("a plan").schedule.faults,
        []
    );
}

#[test]
fn only_the_simulator_runs_two_hundred_nodes() {
    let plan = |words| resolve(words).expect("valid flags").plan(1).map(|plan| plan.schedule.nodes);
    assert_eq!(plan("--nodes 200 --on simulator").expect("a plan"), 200);
    let error = plan("--nodes 33").expect_err("too many processes").to_string();
    assert!(error.contains("1 to 32, or up to 200 with --on simulator"), "{error}");
}

#[test]
fn bad_values_are_named_with_what_is_allowed() {
    for (words, named) in [
        ("--nodes 0", "1..=200"),
        ("--zones 0", "1..=9"),
        ("--workload carts", "did you mean 'cart'?"),
        ("--nemesis kill,flood", "unknown nemesis 'flood'; expected one of kill, pause"),
        ("--nemesis kill,partiton", "did you mean 'partition'?"),
        ("--time-limit 30", "needs a unit, such as 30ms, 30s or 30m"),
        ("--strict-fraction 1.5", "expected a number from 0 to 1"),
        ("--sla p99.9", "such as 'p99.9<300ms'"),
        ("--node-option shards", "expected NAME=VALUE"),
    ] {
        let said = resolve(words).expect_err(words);
        assert!(said.contains(named), "{words}: {said}");
    }
    assert!(refusal("--nemesis wipe --w 1").contains("--w 2 or more"));
    assert!(refusal("--max-write-gap 399ms --rate 100").contains("at least 400ms, or a higher"));
    assert!(refusal("--max-write-gap 1s --add-fraction 0").contains("no such flag"));
    assert!(refusal("--max-write-gap 9s --time-limit 9s").contains("less than 9s"));
    assert!(refusal("--zone-latency 9ms").contains("--zones 2 or more"));
    assert!(refusal("--zones 3 --zone-latency 9ms,8ms").contains("pairs of zones (3)"));
    assert!(refusal("--zones 3 --zone-latency 500ms").contains("--timeout 3s or more"));
    assert!(refusal("--spread zone").contains("--zones 2 or more"));
    assert!(refusal("--zones 2 --nemesis zone-destroy").contains("use more --zones or --spread"));
    assert!(refusal("--nemesis zone").contains("--zones 2 or more"));
    assert!(
        refusal("--workload cas-register --sla p99<1s")
            .contains("for --sla: expected no such flag")
    );
    assert!(
        refusal("--nemesis kill,slow --single-faults").contains("only kill, pause and partition")
    );
    assert!(refusal("--workload cas-register --w 3").contains("no quorum per request"));
    assert!(refusal("--workload cas-register --r 1").contains("no quorum per request"));
    assert!(
        refusal("--workload cas-sloppy --add-fraction 1").contains("mix of operations is fixed")
    );
    let alone = refusal("--nodes 1 --w 1");
    assert!(alone.contains("default nemesis partition: use --nemesis kill,pause"), "{alone}");
    assert!(
        refusal("--nodes 1 --w 1 --nemesis partition").contains("for --nemesis: expected kill")
    );
    assert!(refusal("--nodes 1 --nemesis none").contains("default write quorum of 2: add --w 1"));
    let quorums = ["--nodes 1 --w 2", "--nodes 2 --w 3", "--zones 2 --spread zone --w 3"];
    for (words, allowed) in quorums.into_iter().zip(["1 to 1", "1 to 2", "1 to 2"]) {
        let said = refusal(words);
        assert!(said.contains("for --w: ") && said.contains(allowed), "{words}: {said}");
    }
    assert!(refusal("--schedule /nowhere.json").contains("/nowhere.json"));
    assert!(refusal("--node-option engine=memory").contains("cannot restart"));
    let paused = resolve("--node-option engine=memory --nemesis pause").expect("good arguments");
    assert!(paused.plan(1).is_ok(), "nobody is killed");
}

#[test]
fn flag_without_an_effect_is_refused_by_name() {
    for (mode, flag) in [
        ("--on simulator", "--network kernel"),
        ("--on simulator", "--network proxy"),
        ("--on simulator", "--http-fraction 0.3"),
        ("--on simulator", "--keep-data"),
        ("--against a:1", "--http-fraction 1"),
        ("--against a:1", "--fault-every 3s"),
        ("--workload paper-cart", "--http-fraction 1"),
        ("--workload cas-register", "--add-fraction 0.5"),
        ("--schedule s.json", "--nemesis kill"),
        ("--schedule s.json", "--fault-every 1s"),
        ("--nemesis none", "--fault-every 1s"),
        ("--nemesis none", "--fault-for 1s"),
        ("--nemesis none", "--single-faults"),
        ("--nemesis membership,wipe", "--fault-for 1s"),
        ("--concurrency 2", "--pinned-clients 3"),
        ("--nodes 3", "--zones 4"),
        ("--strict-fraction 1", "--r 1"),
        ("--strict-fraction 1", "--w 1"),
        ("--node-option mutant=a", "--mutant b"),
    ] {
        let error = refusal(&format!("{mode} {flag}"));
        assert!(error.contains(flag.split(' ').next().expect("a name")), "{mode}: {error}");
    }
}

#[test]
fn simulated_rerun_omits_the_flags_that_the_simulator_refuses() {
    let spec = resolve("--binary old --nodes 3 --http-fraction 1").expect("flags").on_simulator();
    assert_eq!(spec.command(1), "cartwheel campaign --seed 1 --on simulator --nodes 3 --rate 400");
}

#[test]
fn a_network_refuses_what_it_cannot_carry_out() {
    for (words, expected) in [
        ("--nemesis kill,loss", "'loss' needs --network kernel"),
        ("--long-cut 30s", "'client-cut' needs --network kernel"),
        ("--network kernel --nemesis slow", "'slow' needs --network proxy"),
        ("--network kernel --nemesis impostor", "'impostor' needs --network proxy"),
        ("--network kernel --nemesis readdress", "'readdress' needs --network proxy"),
        ("--network kernel --nemesis clone", "'clone' needs --network proxy"),
        ("--network kernel --zones 3 --zone-latency 9ms", "only the proxy delays traffic"),
        ("--network kernel --long-cut 45s", "--time-limit 65s or more"),
    ] {
        let error = refusal(words);
        assert!(error.contains(expected), "{words}: {error}");
    }
}

#[test]
fn a_fixed_duration_must_leave_time_for_every_nemesis() {
    let plan = |words| resolve(words).expect("good arguments").plan(1);
    assert_eq!(plan("--fault-for 20s").expect("a plan").schedule.faults[0].for_ms, 20_000);
    let error = plan("--fault-for 1m").expect_err("too long").to_string();
    assert!(error.contains("a longer --time-limit, so that kill can act"), "{error}");
}

#[test]
fn a_long_cut_is_added_to_the_schedule() {
    let spec = resolve("--network kernel --nodes 3 --long-cut 40s").expect("good arguments");
    let faults = spec.plan(1).expect("a plan").schedule.faults;
    let cut = faults.iter().find(|planned| planned.for_ms == 40_000).expect("the long cut");
    assert_eq!(cut.fault.to_string(), "client-cut n1 n2 n3");
    assert!(faults.is_sorted_by_key(|planned| planned.at_ms));
}

#[test]
fn schedule_file_sets_the_defaults_and_flags_override_them() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let plan = |fields: &str, flags: &str| {
        std::fs::write(&file, format!(r#"{{"seed": 4, "faults": [], {fields}}}"#))
            .expect("written");
        let spec = resolve(&format!("--schedule {} {flags}", file.path().display()))?;
        let plan = spec.plan(spec.seed()).map_err(|why| why.to_string());
        plan.map(|plan| (plan.seed, plan.schedule.nodes, plan.time_limit.as_secs()))
    };
    let fields = r#""nodes": 6, "zones": 3, "time_limit_ms": 9000"#;
    assert_eq!(plan(fields, "").expect("a plan"), (4, 6, 9));
    assert_eq!(plan(fields, "--seed 1 --time-limit 60s").expect("a plan"), (1, 6, 60));
    for (fields, flags, expected) in [
        (fields, "--nodes 5", "it is for 6 nodes"),
        (r#""nodes": 0, "time_limit_ms": 9000"#, "", "nodes is 0; expected 1 to 200"),
        (r#""nodes": 3, "time_limit_ms": 0"#, "", "time_limit_ms"),
    ] {
        let error = plan(fields, flags).expect_err(expected);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn shrinking_keeps_all_flags_but_those_of_the_schedule() {
    let flags = |words| resolve(words).expect(words).flags_beside_schedule().join(" ");
    assert_eq!(
        flags("--network kernel --nodes 3 --single-faults --seeds 1..3"),
        "--network kernel --rate 400"
    );
    assert_eq!(
        flags("--on simulator --w 1 --time-limit 9s --nemesis kill"),
        "--w 1 --on simulator --rate 400"
    );
    for words in ["--shrink dir --rate 5", "--shrink-for 1m", "--shrink-for 1m --rate 5"] {
        assert!(resolve(words).expect_err(words).contains("--shrink"));
    }
}

#[test]
fn documented_schedule_format_has_every_kind_of_fault() {
    let page = include_str!("../../../../docs/reference/faults.md");
    let mut blocks = page.split("```").filter_map(|block| block.strip_prefix("json\n"));
    serde_json::from_str::<Schedule>(blocks.next().expect("an example")).expect("a schedule");
    let faults = blocks.next().expect("the list of faults");
    for line in faults.lines() {
        serde_json::from_str::<Fault>(line).expect(line);
    }
    // The error for an unknown kind lists the known ones, in backticks.
    let error = serde_json::from_str::<Fault>(r#"{"kind": ""}"#).expect_err("no kind").to_string();
    let (_, kinds) = error.split_once("expected one of").expect("a list");
    for kind in kinds.split('`').skip(1).step_by(2) {
        assert!(faults.contains(&format!(r#""kind": "{kind}""#)), "{kind} has no example");
    }
}

#[test]
fn some_clients_use_http_wherever_it_can_be_reached() {
    let http = |flags| resolve(flags).expect("flags").plan(1).expect("a plan").http_clients;
    assert_eq!(["", "--workload cas-register", "--network kernel"].map(http), [3; 3]);
    assert_eq!(["--http-fraction 1", "--http-fraction 0.01"].map(http), [10, 1]);
    assert_eq!(["--on simulator", "--against a:1", "--workload paper-cart"].map(http), [0; 3]);
    assert_eq!(["--sla p99<2s", "--sla p99<2s --http-fraction 0.5"].map(http), [0, 5]);
}

#[test]
fn commits_are_slow_for_half_of_the_snapshots_unless_that_could_fail_writes() {
    let plan = |flags, seed| resolve(flags).expect(flags).plan(seed).expect(flags);
    for seed in 0..50 {
        let plan = plan("", seed);
        let from_ms = plan.slow_commits_from_ms().expect("a slow period");
        let slow = plan.schedule.snapshots().iter().filter(|it| it.at_ms > from_ms).count();
        assert!((6..=24).contains(&slow), "seed {seed}: {slow} of 30");
    }
    for flags in [
        "--nemesis none",
        "--nemesis kill,overload",
        "--timeout 1999ms",
        "--zones 3 --zone-latency 70ms",
    ] {
        assert_eq!(plan(flags, 1).slow_commits_from_ms(), None, "{flags}");
    }
}

#[test]
fn layout_changes_of_a_small_local_cluster_default_to_few_partitions_and_reruns_keep_them() {
    for (words, expected) in [
        ("", None),
        ("--nemesis membership", Some(64)),
        ("--nemesis wipe --nodes 10 --network kernel", Some(64)),
        ("--nemesis membership --nodes 11", None),
        ("--nemesis membership --on simulator", None),
        ("--nemesis membership --partitions 1024", Some(1_024)),
    ] {
        let spec = resolve(words).expect(words);
        let spec = spec.with_partitions_for(&spec.plan(1).expect(words).schedule);
        assert_eq!(spec.args.partitions.map(|it| it.count()), expected, "{words}");
        for rerun in [spec.command(1), spec.flags_beside_schedule().join(" ")] {
            let flags = rerun.trim_start_matches("cartwheel campaign");
            assert_eq!(resolve(flags).expect(flags).args.partitions, spec.args.partitions);
        }
        assert!(!spec.on_simulator().command(1).contains("--partitions"));
    }
    for rest in ["48", "4", "64 --on simulator", "64 --against db:1", "64 --target etcd.toml"] {
        assert!(refusal(&format!("--partitions {rest}")).contains("--partitions"), "{rest}");
    }
}
