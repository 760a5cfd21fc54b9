//! Verdicts on clusters that do not recover from their faults.

use cartwheel_checker::{
    Event, EventType,
    cart::{CartValue, Item},
    writable::{Stall, Writable},
};

use super::*;
use crate::{
    cluster_api::Cluster as _,
    executor::{FinalPhase, LOW_DISK, Required},
};

const N2: NodeNumber = NodeNumber(1);
/// Repair intervals below and above the plan's `quiet_within`.
const FAST: Option<Duration> = Some(Duration::ZERO);
const SLOW: Option<Duration> = Some(Duration::from_secs(30));

/// Runs a short campaign without faults, in which all clients are sloppy and fail over.
async fn judge(flaws: Flaws, repair_interval: Option<Duration>) -> Results {
    let plan = CampaignPlan {
        repair_interval,
        time_limit: Duration::from_millis(200),
        awaited_additions: 60,
        pinned_clients: 0,
        mix: Mix { strict: 0.0, ..Mix::default() },
        ..plan_of(&[], &[])
    };
    campaign_of(&FakeCluster::new(5, flaws), plan, &Stop::default()).await
}

#[track_caller]
fn assert_unknown(results: &Results, reason: &str) {
    let error = results.judged.check.error.as_deref().unwrap_or_default();
    assert_eq!(results.judged.check.valid, Verdict::Unknown, "{error}");
    assert!(error.contains(reason), "{error}");
}

#[tokio::test]
async fn replicas_that_only_read_repair_would_fix_are_diverged() {
    let sound = judge(Flaws::default(), None).await;
    assert_eq!(
        (sound.under_replicated_count, sound.judged.check.diverged_count),
        (Some(0), Some(0))
    );
    let results = judge(Flaws { under_replicated: true, ..Flaws::default() }, None).await;
    assert_eq!(
        (results.judged.check.valid, results.judged.check.lost_count),
        (Verdict::Invalid, Some(0))
    );
    assert!(
        results.judged.check.diverged_count > Some(0) && results.under_replicated_count > Some(0)
    );
    assert_eq!(results.missing_by_node[&NodeNumber(0)], Some(0));
    assert_eq!(results.missing_by_node[&N2], Some(results.judged.check.required_count));
}

#[tokio::test]
async fn low_disk_excuses_divergence_and_never_a_loss() {
    let run = async |flaws| {
        let cluster = &FakeCluster::new(5, flaws);
        let plan =
            &CampaignPlan { mix: Mix { strict: 0.0, ..Mix::default() }, ..plan_of(&[], &[]) };
        let recorder = recorder(plan, None);
        let campaign = Campaign {
            cluster,
            plan,
            recorder: &recorder,
            stop: &Stop::default(),
            gate: &Gate::default(),
            epoch: Duration::from_secs(1_700_000_000),
        };
        let low_disk = async {
            loop {
                let stall = Stall { from: 0, to: 1, cause: LOW_DISK.to_owned() };
                recorder.stall(cluster.now(), stall);
                cluster.sleep_until(cluster.now() + Duration::from_millis(10)).await;
            }
        };
        let run = tokio::select! {
            run = campaign.drive() => run,
            never = low_disk => never,
        };
        finish(plan, run, recorder, History::check)
    };
    assert_unknown(&run(Flaws { odd_copy: Some(N2), ..Flaws::default() }).await, "differ");
    assert!(
        run(Flaws { forgets_every: Some(2), odd_copy: Some(N2), ..Flaws::default() })
            .await
            .judged
            .check
            .lost_count
            > Some(0)
    );
}

#[tokio::test]
async fn only_interference_from_outside_excuses_failed_writes_and_never_a_loss() {
    let lost_host = Ending { lost_host: Some("n1 is gone".to_owned()), ..Ending::default() };
    let killed = Ending { killed_nodes: [NodeNumber(0)].into(), ..Ending::default() };
    let crashed = Ending { unexpected_errors: vec!["n1 panicked".to_owned()], ..Ending::default() };
    for (ending, forgets_every, expected) in [
        (&lost_host, None, Verdict::Unknown),
        (&lost_host, Some(2), Verdict::Invalid),
        (&killed, None, Verdict::Unknown),
        (&killed, Some(2), Verdict::Invalid),
        (&crashed, None, Verdict::Invalid),
    ] {
        let check = judge(Flaws { forgets_every, ..Flaws::default() }, None).await.judged.check;
        let record = Record {
            writable: Some(Writable { refused_count: 3, ..Writable::default() }),
            ending: ending.clone(),
            ..Record::default()
        };
        assert_eq!(Judged::new(check, record).check.valid, expected, "{ending:?}");
    }
}

#[tokio::test]
async fn write_gap_is_judged_only_if_nothing_else_can_have_caused_or_hidden_it() {
    let sound = judge(Flaws::default(), None).await.judged.check;
    let killed = Ending { killed_nodes: [NodeNumber(0)].into(), ..Ending::default() };
    let stepped = Ending { clock_step_s: Some(60), ..Ending::default() };
    let stopped = Ending { missing_evidence: vec!["interrupted".to_owned()], ..Ending::default() };
    for (limit_ms, ending, expected) in [
        (2_000, Some(Ending::default()), Verdict::Valid),
        (2_000, Some(stopped.clone()), Verdict::Unknown),
        (1_000, Some(Ending::default()), Verdict::Invalid),
        (1_000, Some(stopped), Verdict::Invalid),
        (1_000, Some(killed), Verdict::Unknown),
        (1_000, Some(stepped), Verdict::Unknown),
        (1_000, None, Verdict::Unknown),
    ] {
        let recorder = Recorder::in_memory();
        Setup { max_write_gap_ms: Some(limit_ms), ..Setup::default() }.record(&recorder);
        ending.iter().for_each(|ending| ending.record(&recorder));
        let mut events = recorder.into_history().to_events();
        let add = CartValue::Add { cart: "ann".into(), item: Item::new("a", "milk", 1) };
        events.insert(1, Event::cart(EventType::Invoke, 0, add.clone()).at(1, 0));
        events.insert(2, Event::cart(EventType::Ok, 0, add).at(2, 1_500_000_000));

        let judged = Judged::new(sound.clone(), Record::new(events.iter().map(Ok)));
        let gap = judged.write_gap.expect("the setup has a limit");
        assert_eq!((gap.valid, judged.check.valid), (expected, expected), "{ending:?}");
    }
}

/// Returns the record of 100 writes without any fault, of which the first `failures` fail.
fn record_of_writes(setup: Setup, failures: u64) -> Record {
    let recorder = Recorder::in_memory();
    let quorums =
        Quorums { timeout_ns: 1_000, max_unavailable: Some(1), sloppy: None, has_registers: false };
    Setup { quorums: Some(quorums), ..setup }.record(&recorder);
    Ending::default().record(&recorder);

    let mut events = recorder.into_history().to_events();
    for number in 0..100 {
        let item = Item::new(format!("a{number}"), "milk", 1);
        let add = CartValue::Add { cart: "ann".into(), item };
        let outcome = if number < failures { EventType::Fail } else { EventType::Ok };
        events.insert(1, Event::cart(outcome, 0, add.clone()));
        events.insert(1, Event::cart(EventType::Invoke, 0, add));
    }
    Record::new(events.iter().map(Ok))
}

#[tokio::test]
async fn writes_that_fail_on_remote_hosts_are_reported_and_are_no_violation() {
    let sound = judge(Flaws::default(), None).await.judged.check;
    let lossy = judge(Flaws { forgets_every: Some(2), ..Flaws::default() }, None).await;
    let remote = Setup { is_remote: true, ..Setup::default() };
    let required = Setup { require: vec![Required::Availability], ..remote.clone() };
    for (check, setup, failures, expected) in [
        (&sound, &Setup::default(), 2, Verdict::Invalid),
        (&sound, &remote, 2, Verdict::Valid),
        (&sound, &required, 2, Verdict::Unknown),
        (&sound, &required, 0, Verdict::Valid),
        (&lossy.judged.check, &remote, 2, Verdict::Invalid),
    ] {
        let judged = Judged::new(check.clone(), record_of_writes(setup.clone(), failures));
        assert_eq!(judged.check.valid, expected, "{setup:?} with {failures} failures");
        let found = judged.always_writable.expect("the setup has quorums");
        assert_eq!(found.refused.len() as u64, failures);
        assert_eq!(found.not_judged.is_some(), setup.is_remote && failures > 0);
    }
}

#[test]
fn clock_step_leaves_availability_unjudged() {
    let plan = plan_of(&[], &[]);
    let recorder = recorder(&plan, None);
    let run = Run { clock_step_s: Some(60), ..Run::nothing(FinalPhase::default()) };
    let found = finish(&plan, run, recorder, History::check).judged.always_writable;
    assert_eq!(found, Some(Writable::unjudged("the machine's wall clock stepped by 60 s")));
}

#[tokio::test]
async fn quiet_point_does_not_repair() {
    let cluster = FakeCluster::new(5, Flaws { under_replicated: true, ..Flaws::default() });
    let plan = CampaignPlan { mix: Mix { strict: 0.0, ..Mix::default() }, ..plan_of(&[], &[600]) };
    assert_eq!(campaign_of(&cluster, plan, &Stop::default()).await.quiet_points, 0);
}

#[tokio::test]
async fn no_cart_is_diverged_while_any_copy_changes() {
    let stuck = Flaws { odd_copy: Some(N2), ..Flaws::default() };
    assert!(judge(stuck, FAST).await.judged.check.diverged_count > Some(0));
    let results = judge(Flaws { keeps_changing: true, ..stuck }, FAST).await;
    assert_unknown(&results, "the copies of n1 and n2 differ");
    assert_eq!(
        (results.judged.check.lost_count, results.judged.check.diverged_count),
        (Some(0), None)
    );
}

#[tokio::test]
async fn divergence_needs_a_settled_cluster_or_a_wait_beyond_the_repair_interval() {
    let lagging = Flaws { empty_copy: Some(N2), ..Flaws::default() };
    for flaws in [Flaws { unsettled: true, ..lagging }, Flaws { black_box: true, ..lagging }] {
        assert_unknown(&judge(flaws, SLOW).await, "raise --quiet-within above 30 s");
        assert!(judge(flaws, FAST).await.judged.check.diverged_count > Some(0), "{flaws:?}");
    }
}

#[tokio::test]
async fn leftover_hints_are_unknown() {
    for (flaws, reason) in [
        (Flaws { keeps: true, ..Flaws::default() }, "non-owner n5 still stores a copy"),
        (
            Flaws { keeps_hints: true, ..Flaws::default() },
            "n5 has a pending handoff to 1 of the owners",
        ),
    ] {
        assert_unknown(&judge(flaws, FAST).await, reason);
    }
}

#[tokio::test]
async fn losses_are_found_although_nodes_disagree_or_one_is_dead() {
    let lossy = Flaws { forgets_every: Some(2), ..Flaws::default() };
    for flaws in [
        Flaws { empty_copy: Some(N2), ..lossy },
        Flaws { dead: Some(N2), unsettled: true, ..lossy },
        Flaws { odd_copy: Some(N2), unsettled: true, ..lossy },
    ] {
        assert!(judge(flaws, SLOW).await.judged.check.lost_count > Some(0), "{flaws:?}");
    }
}

#[tokio::test]
async fn additions_that_a_dead_node_of_another_store_might_hold_are_unknown() {
    let flaws =
        Flaws { forgets_every: Some(2), dead: Some(N2), black_box: true, ..Flaws::default() };
    let results = judge(flaws, FAST).await;
    assert_unknown(&results, "no copy from n2");
    assert_eq!((results.judged.check.lost_count, results.missing_by_node[&N2]), (None, None));
    assert_eq!(results.missing_by_node[&NodeNumber(0)], Some(results.judged.check.unknown_count));
}

#[tokio::test]
async fn member_that_takes_no_write_after_healing_is_not_valid() {
    let flaws = Flaws { read_only: Some(NodeNumber(4)), ..Flaws::default() };
    assert_unknown(&judge(flaws, None).await, "n5 took no write");
    let missing = cas_results(flaws).await.judged.ending.missing_evidence;
    assert!(missing[0].contains("n5 took no write"), "{missing:?}");
}

#[tokio::test]
async fn run_without_a_successful_read_is_unknown() {
    let results = judge(Flaws { refuses_reads: true, ..Flaws::default() }, None).await;
    assert_unknown(&results, "no read succeeded");
}
