//! Tests of the campaign executor that need real replication or exact times: availability, bursts,
//! the `wait` nemesis and SLAs.

use std::time::Duration;

use cartwheel_campaign::{
    executor::{CampaignPlan, Ending, Judged, Judgement, Results, Setup, Stop},
    fault::{Fault, Kill, NodeNumber, Pause, Wait},
    history::Recorder,
    schedule::{Planned, Schedule},
    workload::Mix,
};
use cartwheel_checker::Verdict;
use cartwheel_simulator::{Cluster as Simulation, Settings};

use crate::SimulatedCluster;

/// Returns the plan of a short campaign on five nodes. Each fault comes with its start time, in
/// milliseconds.
fn plan_of(faults: &[(u64, Fault)]) -> CampaignPlan {
    let planned = |(at_ms, fault): &(u64, Fault)| Planned::new(*at_ms, 100, fault.clone());
    let faults = faults.iter().map(planned).collect();
    CampaignPlan::small(Schedule::of(5, 700, faults))
}

/// Runs four seconds of one pinned client with an SLA on a simulated cluster.
fn campaign_with_sla(sla: &str, faults: Vec<Planned>) -> Results {
    let mut plan = CampaignPlan {
        sla: Some(sla.parse().expect("an SLA")),
        concurrency: 1,
        time_limit: Duration::from_secs(4),
        timeout: Duration::from_millis(800),
        ..plan_of(&[])
    };
    plan.schedule.faults = faults;
    simulated(&plan, true)
}

/// Runs a campaign on five simulated nodes, with or without sloppy quorums.
fn simulated(plan: &CampaignPlan, fallbacks: bool) -> Results {
    let mut settings =
        Settings { buckets: plan.workload.buckets(3, plan.spread), ..Settings::new(1, 5) };
    settings.core.fallbacks = fallbacks;
    let quorums = plan.quorums(Duration::from_millis(settings.core.fallback_after_ms.into()));
    let cluster = SimulatedCluster::new(Simulation::new(settings).expect("a layout"));
    let recorder = Recorder::in_memory();
    Setup::new(plan, quorums.ok_or_else(|| "no quorums".to_owned())).record(&recorder);
    let run = cluster.drive(plan, &recorder, &Stop::default()).expect("no invariant is violated");
    Ending::new(plan, &run).record(&recorder);
    let Judgement::Carts(judged) = Judgement::of(&recorder.into_history()) else {
        panic!("the workload has carts");
    };
    Results::new(plan, run, *judged, "again".to_owned())
}

#[test]
fn with_three_nodes_down_only_a_cluster_with_fallbacks_is_writable() {
    let kills = [2, 3, 4].map(|node| (0, Kill { node: NodeNumber(node) }.into()));
    let mut plan = CampaignPlan { mix: Mix { adds: 1.0, ..Mix::default() }, ..plan_of(&kills) };
    plan.schedule.faults.iter_mut().for_each(|planned| planned.for_ms = 3_000);
    let found =
        |fallbacks| simulated(&plan, fallbacks).judged.always_writable.expect("it was checked");
    let with_fallbacks = found(true);
    assert!(with_fallbacks.judged_count > 0 && with_fallbacks.refused_count == 0);
    assert_eq!(found(false).verdict(), Verdict::Invalid);
}

#[test]
fn fault_that_changes_nothing_does_not_count() {
    // Each begins while n1 is dead and n2 is paused.
    let count = |json: &str| {
        let fault: Fault = serde_json::from_str(json).expect("a fault");
        let name = fault.nemesis().name;
        let kill = Kill { node: NodeNumber(0) }.into();
        let pause = Pause { node: NodeNumber(1) }.into();
        let faults = simulated(&plan_of(&[(0, kill), (0, pause), (50, fault)]), true).faults;
        faults.get(name).copied().unwrap_or(0) - u64::from(["kill", "pause"].contains(&name))
    };
    for json in [
        r#"{"kind": "kill", "node": "n1"}"#,
        r#"{"kind": "pause", "node": "n1"}"#,
        r#"{"kind": "pause", "node": "n2"}"#,
        r#"{"kind": "partition", "shape": "ring", "connections": "stall", "cut": []}"#,
        r#"{"kind": "partition", "shape": "ring", "connections": "stall", "cut": [["n3", "n3"]]}"#,
        r#"{"kind": "slow", "delay_ms": 0, "links": [["n3", "n4"]]}"#,
        r#"{"kind": "clock", "node": "n3", "node_s": 0, "clients_s": 0, "operator_s": 0}"#,
        r#"{"kind": "rolling-restart", "nodes": []}"#,
        r#"{"kind": "rolling-restart", "nodes": ["n1", "n2"]}"#,
        r#"{"kind": "reap", "nodes": ["n1"], "older_than_s": 1}"#,
        r#"{"kind": "readdress", "nodes": []}"#,
        r#"{"kind": "power", "nodes": []}"#,
        r#"{"kind": "zone-destroy", "zone": "z1", "nodes": []}"#,
        r#"{"kind": "weight", "node": "n3", "weight": 1}"#,
    ] {
        assert_eq!(count(json), 0, "{json}");
    }
    for json in [
        r#"{"kind": "kill", "node": "n2"}"#,
        r#"{"kind": "clock", "node": "n3", "node_s": 1, "clients_s": 0, "operator_s": 0}"#,
        r#"{"kind": "clock", "node": "n3", "node_s": 0, "clients_s": 1, "operator_s": 0}"#,
        r#"{"kind": "rolling-restart", "nodes": ["n1", "n2", "n3"]}"#,
        r#"{"kind": "weight", "node": "n3", "weight": 2}"#,
    ] {
        assert_eq!(count(json), 1, "{json}");
    }
}

#[test]
fn node_may_leave_a_zone_that_is_being_destroyed() {
    let fault = |json| serde_json::from_str(json).expect("a fault");
    let destroy =
        fault(r#"{"kind": "zone-destroy", "zone": "z1", "nodes": ["n4"], "cut": [["n1", "n2"]]}"#);
    let mut plan = plan_of(&[(0, destroy), (100, fault(r#"{"kind": "leave", "node": "n4"}"#))]);
    plan.schedule.faults[0].for_ms = 6_000;
    plan.time_limit = Duration::from_secs(7);
    let results = simulated(&plan, true);
    assert_eq!(results.faults.get("leaves-completed"), Some(&1), "{:?}", results.faults);
    assert_eq!(results.judged.ending.missing_evidence, [""; 0]);
}

#[test]
fn bursts_are_recorded_and_an_overload_adds_a_bounded_number() {
    let run = |faults: &[(u64, Fault)]| {
        let mut plan = CampaignPlan {
            rate: 20.0,
            mix: Mix { adds: 0.0, removes: 0.0, ..Mix::default() },
            burst_every: Some(Duration::from_secs(1)),
            time_limit: Duration::from_secs(2),
            ..plan_of(faults)
        };
        plan.schedule.faults.iter_mut().for_each(|planned| planned.for_ms = 1_000);
        let results = simulated(&plan, true);
        assert!(results.shared_addition_count > Some(0), "no addition was in a shared change");
        let check = results.judged.check;
        assert_eq!((check.lost_count, check.phantom_count), (Some(0), 0));
        check.required_count
    };
    assert_eq!(run(&[]), 2 * 16);
    let overload = r#"{"kind": "overload", "carts": 1, "per_s": 20000}"#;
    assert_eq!(run(&[(0, serde_json::from_str(overload).expect("a fault"))]), (2 + 32) * 16);
}

/// Runs the schedule of the control of `wait` on simulated nodes, after applying `edit` to it.
fn campaign_with_wait(mix: Mix, edit: impl FnOnce(&mut Vec<Planned>, &mut Wait)) -> Results {
    let control = include_str!("../../../../tests/system/controls/skip-wait.json");
    let mut schedule: Schedule = serde_json::from_str(control).expect("a schedule");
    let mut others = Vec::new();
    let Fault::Wait(wait) = &mut schedule.faults[0].fault else { panic!("{schedule:?}") };
    edit(&mut others, wait);
    schedule.faults.append(&mut others);
    let plan = CampaignPlan {
        concurrency: 10,
        mix,
        time_limit: Duration::from_millis(schedule.time_limit_ms),
        timeout: Duration::from_secs(2),
        quiet_within: Duration::from_secs(20),
        nemeses: schedule.nemeses(),
        schedule,
        ..plan_of(&[])
    };
    simulated(&plan, true)
}

#[test]
fn two_destroyed_disks_cost_additions_only_without_the_barrier() {
    let Results { judged: Judged { check, .. }, faults, .. } =
        campaign_with_wait(Mix::default(), |_, wait| wait.skips_barrier = false);
    assert_eq!((check.valid, faults["wait"]), (Verdict::Valid, 1), "{check:?}");
    assert!(check.excused.is_some_and(|it| it.write_count > 0), "there was no traffic");
    // The simulator would stop at the first resurrection, before the final reads.
    let control =
        campaign_with_wait(Mix { removes: 0.0, ..Mix::default() }, |_, _| {}).judged.check;
    assert!(control.lost_count > Some(0), "{control:?}");
}

#[test]
fn a_wait_that_does_not_succeed_destroys_nothing_and_is_unknown() {
    let Results {
        judged: Judged { check, ending: Ending { missing_evidence: missing, .. }, .. },
        faults,
        ..
    } = campaign_with_wait(Mix { adds: 0.1, ..Mix::default() }, |others, wait| {
        wait.skips_barrier = false;
        others.push(Planned::new(4_000, 2_000, Kill { node: NodeNumber(4) }.into()));
    });
    assert_eq!((check.valid, check.excused, faults["wait"]), (Verdict::Unknown, None, 0));
    assert_eq!(faults.get("replaces-completed"), None);
    assert!(missing[0].contains("did not succeed, so no disk was destroyed"), "{missing:?}");
}

#[test]
fn a_paused_node_misses_the_sla_with_every_request_that_was_due_meanwhile() {
    let healthy = campaign_with_sla("p99<300ms", Vec::new());
    assert_eq!(healthy.judged.check.valid, Verdict::Valid, "{:?}", healthy.judged.check.error);
    let fault = Pause { node: NodeNumber(0) }.into();
    let paused = campaign_with_sla("p99<300ms", vec![Planned::new(1_000, 2_000, fault)]);
    // The checker would report an error if two concurrent requests shared a process.
    assert_eq!(paused.judged.check.error, None);
    assert_eq!(
        (paused.judged.check.valid, paused.judged.check.lost_count),
        (Verdict::Invalid, Some(0))
    );
    let sla = paused.judged.ending.sla.expect("it was judged");
    assert_eq!(sla.request_count, healthy.judged.ending.sla.expect("it was judged").request_count);
    // All but the last 300 ms of the pause cause misses. A closed loop would have had two or three.
    assert!((160..=180).contains(&(sla.failed_count + sla.slow_count)), "{sla:?}");
    assert!(sla.failed_count > 0 && sla.slow_count > 0, "{sla:?}");
}

#[test]
fn an_undecided_sla_leaves_the_other_checks_conclusive() {
    let results = campaign_with_sla("p99.9<300ms", Vec::new());
    assert!(
        results.judged.undecided().is_some_and(|error| error.contains("at least 1000 requests"))
    );
    assert_eq!((results.judged.check.valid, results.judged.check.error), (Verdict::Unknown, None));
}
