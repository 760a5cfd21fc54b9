//! Tests of whole scenarios.

mod executor;

use std::{ops::Range, time::Duration};

use cartwheel_campaign::{
    executor::Stop,
    fault::{Connections, Fault, Nemesis},
    workload::Workload,
};
use cartwheel_checker::{Verdict, cas_register};
use cartwheel_environment::rng::Rng;
use cartwheel_simulator::{Behaviour, Network, Property, Span};

use super::{judge::subject, *};

/// The number of seeds in the smoke test. `cartwheel simulate` runs thousands.
const SEEDS: u64 = 12;

fn first_scenario(is_wanted: impl Fn(&Scenario) -> bool) -> Scenario {
    (0..1_000).map(Scenario::draw).find(is_wanted).expect("one of the first seeds draws it")
}

fn batch_of(seeds: Range<u64>, shard: (u64, u64)) -> Batch {
    let within = Duration::from_secs(600);
    let stop = Stop::default();
    Batch { seeds, shard, jobs: 1, within, stop, mutant: None, require: Vec::new() }
}

/// In some of these seeds, the shard that panics has requests whose futures are then dropped.
#[test]
fn a_panic_of_the_core_is_a_violation_with_its_location() {
    for scenario in (0..6).map(Scenario::draw) {
        let mut settings = scenario.settings(None);
        // The core computes the leaf of a key from four digits.
        settings.core.tree_depth = 5;
        let played = play::play_with(&scenario, settings, |_| {});

        let failure = played.failure.expect("the core panics");
        assert_eq!(failure.kind, Kind::Violation(Property::NoStepPanics), "{failure}");
        assert!(failure.what.contains("at protocol/src/merkle.rs:"), "{failure}");
    }
}

#[test]
fn the_first_seeds_pass() {
    let batch = Batch { jobs: 2, ..batch_of(0..SEEDS, (0, 1)) };
    let summary = play_batch(&batch, |_| {});
    assert_eq!(summary.clusters, SEEDS);
    assert_eq!(summary.failures, []);
    assert!(summary.counts.duplicated > 0, "{:?}", summary.counts);

    // Lossy networks, and partitions that stall connections, are too rare for the first seeds.
    let is_lossy = |it: &Scenario| it.cluster.network.is_some_and(|of| of.lost_ppm > 1_000);
    let stalls = |fault: &Fault| fault.condition().link_fault.cut == Some(Connections::Stall);
    let is_new = |nemesis: &&Nemesis| !summary.faults.contains_key(nemesis.name);
    let scenario = first_scenario(|it| {
        is_lossy(it)
            && it.schedule.faults.iter().any(|it| stalls(&it.fault))
            && it.schedule.nemeses().iter().any(is_new)
    });
    let played = play(&scenario, None);
    assert_eq!(played.failure, None, "seed {}", scenario.seed);
    let counts = played.counts;
    assert!(counts.lost > 0 && counts.held > 0, "seed {}: {counts:?}", scenario.seed);
    let mut faults = summary.faults;
    faults.extend(played.faults);
    assert!(faults.len() > 5, "{faults:?}");
}

/// The control: without fallbacks, the rule for sloppy quorums fails under partitions.
#[test]
fn partitions_without_an_adversary_require_sloppy_writes_to_succeed() {
    let scenario = Scenario::draw_scheduled(1).with_partitions(&mut Rng::new(1));
    assert_eq!(play(&scenario, None).failure, None);
    let mut settings = scenario.settings(None);
    settings.core.fallbacks = false;
    let failure = play::play_with(&scenario, settings, |_| {}).failure;
    assert_eq!(failure.map(|failure| failure.kind), Some(Kind::Refused));
}

#[test]
#[ignore = "slow: replays a scenario for each of its steps"]
fn recording_has_what_clients_get() {
    let mut scenario = Scenario::draw_scheduled(1).with_lagging_owners(&mut Rng::new(1));
    scenario.schedule.time_limit_ms = 100;
    let record = |step| play_recorded(&scenario, None, Some(Behaviour::new(step))).behaviour;
    let steps = record(None).expect("a recording").steps.len();
    let mut missing = vec!["answers call", "a client of", "a session shows", "token", "a line"];
    for step in 0..steps {
        let text = record(Some(step)).expect("a recording").description.concat();
        missing.retain(|result| !text.contains(result));
        if missing.is_empty() {
            return;
        }
    }
    panic!("no step has {missing:?}");
}

#[test]
fn sharded_batches_run_each_seed_once() {
    let play = |shard| play_batch(&batch_of(0..3, shard), |_| {}).clusters;
    assert_eq!([play((0, 2)), play((1, 2))], [2, 1]);
}

#[test]
fn stopped_batch_says_where_its_shard_continues() {
    let batch = batch_of(5..1_000_000, (2, 3));
    let summary = play_batch(&batch, |_| batch.stop.request());
    assert_eq!(summary.left, Some(5 + 3 * summary.clusters..1_000_000));
}

#[test]
fn same_seed_gives_same_run() {
    let scenario = Scenario::draw(3);
    let one = play(&scenario, None);
    let other = play(&scenario, None);
    assert_eq!((one.trace, one.history.to_events()), (other.trace, other.history.to_events()));
    assert_eq!(one.history.check(), cartwheel_checker::cart::check(&one.history.to_events()));
    assert_ne!(one.trace, play(&Scenario::draw(4), None).trace);
}

/// Clients that waited at a quiet point used to resume in random order.
#[test]
fn a_run_with_a_quiet_point_is_deterministic() {
    let scenario = first_scenario(|it| !it.schedule.quiet_at_ms.is_empty());
    assert_eq!(play(&scenario, None).trace, play(&scenario, None).trace);
}

/// Regression test: periodic reaps kept starting while the executor waited for quiescence.
#[test]
fn quiet_point_is_reached_despite_frequent_reaps() {
    let scenario = Scenario::draw_scheduled(1749);
    assert!(scenario.cluster.reaping.is_some() && !scenario.schedule.quiet_at_ms.is_empty());
    assert_eq!(play(&scenario, None).failure, None);
}

#[test]
fn seeds_vary_page_bytes_and_tree_depth_and_withhold_messages() {
    let clusters: Vec<_> = (0..200).map(|seed| Scenario::draw(seed).cluster).collect();
    assert!(clusters.iter().any(|of| of.limits.contains_key("page-bytes")));
    assert!((0..=3).all(|depth| clusters.iter().any(|of| of.tree_depth == Some(depth))));
    assert!(clusters.iter().filter_map(|of| of.adversary).any(|of| of.withhold_ppm > 0));
}

/// Only `--must-cover` checks that repairs run during the faults, which takes thousands of seeds.
#[test]
fn every_rare_nemesis_is_drawn_with_an_adversary_for_records_and_weights() {
    let mut missing = draw::rare_nemeses();
    for Scenario { cluster, schedule, .. } in (0..5_000).map(Scenario::draw) {
        if cluster.adversary.is_some_and(|of| of.corrupt_ppm > 0 && of.change_ppm > 0) {
            missing.retain(|nemesis| !schedule.nemeses().contains(nemesis));
        }
        if missing.is_empty() {
            return;
        }
    }
    panic!("no such seed has {missing:?}");
}

#[test]
fn many_seeds_store_carts_in_two_buckets_with_pages_of_one_record() {
    // The scenarios that judge clients have default page sizes, and check no liveness.
    let scenarios = (0..).map(Scenario::draw).filter(|of| of.cluster.checks_liveness);
    let scenarios = scenarios.take(200).filter(|of| of.cluster.uses_other);
    let scenarios: Vec<Scenario> = scenarios.collect();
    assert!(scenarios.len() >= 50, "{} of 200", scenarios.len());
    assert!(scenarios.iter().all(|of| of.cluster.n != of.cluster.other_n));
    assert!(scenarios.iter().any(|of| of.cluster.limits.get("handoff-page") == Some(&1)));
    let bucket_of = |cart| subject::of_cart(&scenarios[0], cart).key.key.bucket;
    assert_ne!(bucket_of("cart-0"), bucket_of("cart-1"));
}

/// Negative control: last-write-wins loses additions, and the checker must detect that.
#[test]
fn a_lost_addition_is_detected_shrunk_explained_and_replayed() {
    let mut scenario = Scenario::draw_scheduled(1);
    scenario.clients.workload = Workload::LwwCart;
    scenario.clients.carts = 1;
    scenario.schedule.time_limit_ms = 2_000;
    scenario.schedule.faults.clear();
    scenario.schedule.quiet_at_ms.clear();
    let played = play(&scenario, None);
    let failure = played.failure.as_ref().expect("the last write wins");
    assert_eq!(failure.kind, Kind::Lost, "{failure}");
    let within = Duration::from_secs(60);
    let mut shrinking = Shrinking::begin(&scenario, &played, None, within)
        .expect("it fails with the recorded operations");
    let before = shrinking.actions();
    shrinking.run();
    assert!(shrinking.actions() <= 5 && before > 50, "{before} to {}", shrinking.actions());
    let text = serde_json::to_string(&shrinking.scenario).expect("the scenario serializes");
    let read: Scenario = serde_json::from_str(&text).expect("the scenario parses");
    assert_eq!(read, shrinking.scenario);
    let report = explain(&read, &shrinking.failure, None);
    assert!(report.contains("stores it") && report.contains("adds"), "{report}");

    // A request has the same name in its arrival, its messages and its response.
    let is_bare = |word: &str| word.strip_prefix('r').is_some_and(|it| it.parse::<u64>().is_ok());
    assert!(report.contains("request r") && report.contains("answers r"), "{report}");
    assert!(!report.split([' ', ':']).any(is_bare), "{report}");
}

#[test]
fn every_eighth_seed_uses_registers_unless_losses_are_accepted() {
    let mut exempt = 0;
    for seed in 0..2_000 {
        let scenario = Scenario::draw(seed);
        let accepts_losses = scenario.cluster.adversary.is_some_and(|of| of.accepts_losses);
        let uses_registers = scenario.clients.workload == Workload::CasRegister;
        assert_eq!(uses_registers, seed % 8 == 7 && !accepts_losses, "seed {seed}");
        exempt += u64::from(seed % 8 == 7 && accepts_losses);
    }
    assert!(exempt > 0);
}

#[test]
fn atomic_registers_are_linearizable_and_their_run_is_deterministic() {
    let scenario = Scenario::draw(7);
    let played = play(&scenario, None);
    assert_eq!(played.failure, None);
    let events = played.history.to_events();
    let check = cas_register::check(&events);
    assert_eq!(check.valid, Verdict::Valid, "{check:?}");
    assert!(check.ops["cas"].ok_count > 0 && check.condition_failed_count > 0, "{check:?}");

    let subject = subject::of_cart(&scenario, &Workload::register_name(0));
    let watched = play_watching(&scenario, None, Some(subject));
    assert_eq!((watched.trace, watched.history.to_events()), (played.trace, events));
    let steps = watched.proposer_steps;
    assert!(steps.iter().any(|step| step.contains("read: get returns {promised")), "{steps:#?}");
}

/// The puts of a final read used to resume the adversary, which then blocked that read.
#[test]
fn the_adversary_stays_paused_during_the_final_reads_of_registers() {
    let scenario = Scenario::draw(1719);
    assert!(scenario.clients.workload.is_cas() && scenario.cluster.adversary.is_some());
    assert_eq!(play(&scenario, None).failure, None);
}

/// With one value per page, its layout changes took longer than the wait for convergence.
#[test]
fn cold_values_move_in_time_over_a_lossy_network() {
    let scenario = Scenario::draw(2_027_010_915_087);
    assert!(scenario.cluster.cold_values_per_s.is_some());
    assert!(scenario.cluster.network.is_some_and(|network| network.lost_ppm > 40_000));
    assert_eq!(play(&scenario, None).failure, None);
}

/// A dead member that owned no partition was to get one, and its removal was blocked.
#[test]
fn the_operator_withdraws_a_change_that_makes_a_dead_member_an_owner() {
    let scenario = Scenario::draw(5583);
    assert!(scenario.cluster.adversary.is_some_and(|adversary| adversary.command_ppm > 0));
    assert_eq!(play(&scenario, None).failure, None);
}

/// The control: plain gets and puts are not linearizable.
#[test]
fn a_sloppy_register_is_detected_shrunk_explained_and_replayed() {
    let mut scenario = Scenario::draw_scheduled(1);
    scenario.clients.workload = Workload::CasSloppy;
    scenario.clients.concurrency = 8;
    scenario.clients.cart_size = 20;
    let delay_us = Span::new(500, 10_000);
    scenario.cluster.network = Some(Network { delay_us, ..Network::SOUND });
    scenario.clients.carts = 1;
    scenario.schedule.time_limit_ms = 2_000;
    scenario.schedule.faults.clear();
    scenario.schedule.quiet_at_ms.clear();
    let played = play(&scenario, None);
    assert_eq!(played.failure.as_ref().map(|failure| failure.kind), Some(Kind::Nonlinearizable));
    let within = Duration::from_secs(60);
    let mut shrinking = Shrinking::begin(&scenario, &played, None, within)
        .expect("it fails with the recorded operations");
    let before = shrinking.actions();
    shrinking.run();
    assert!(shrinking.actions() <= 10 && before > 50, "{before} to {}", shrinking.actions());

    let text = serde_json::to_string(&shrinking.scenario).expect("the scenario serializes");
    let mut read: Scenario = serde_json::from_str(&text).expect("the scenario parses");
    read.check_operations().expect("its operations are on registers");
    assert_eq!(play(&read, None).failure.as_ref(), Some(&shrinking.failure));
    let report = explain(&read, &shrinking.failure, None);
    assert!(report.contains("invokes write") && report.contains("its record is now"), "{report}");

    read.clients.workload = Workload::CasRegister;
    assert_eq!(play(&read, None).failure, None);
    read.clients.workload = Workload::Cart;
    assert!(read.check_operations().is_err_and(|error| error.to_string().contains("only a cart")));
}

#[test]
fn a_run_that_is_watched_without_an_entry_traces_its_views() {
    // In this scenario a node leaves.
    let text = include_str!("../../../../model/simulator/seeds/finish-after-first-shard.json");
    let scenario: Scenario = serde_json::from_str(text).expect("a saved scenario");
    let plain = play(&scenario, None);
    let watched = play_watching(&scenario, None, None);
    assert_eq!(watched.trace, plain.trace, "tracing does not change the run");
    assert_eq!(plain.member_steps, [""; 0]);
    let steps = watched.member_steps;
    assert!(
        steps.len() <= 30 && steps.iter().any(|step| step.contains("installs v")),
        "{steps:#?}"
    );
}
