//! Executor tests against the fake cluster, with and without injected bugs.

mod cutover;
mod final_phase;

use std::time::Duration;

use cartwheel_checker::{Verdict, cas_register, writable::Quorums};

use crate::{
    cluster_api::fake::{FakeCluster, Flaws},
    executor::{
        Campaign, CampaignPlan, Check, Ending, Gate, Judged, Record, Results, Run, Setup, Stop,
    },
    fault::{Fault, Join, Kill, Leave, NEMESES, Nemesis, NodeNumber, Rejoin, Wipe, ZoneNumber},
    history::{History, Recorder},
    schedule::{Planned, Schedule, ScheduleParams},
    workload::{Mix, Workload},
};

fn params() -> ScheduleParams {
    ScheduleParams { time_limit_ms: 700, fault_every_ms: 100, ..ScheduleParams::default() }
}

fn plan(workload: Workload) -> CampaignPlan {
    CampaignPlan {
        workload,
        rate: 2_000.0,
        timeout: Duration::from_millis(20),
        quiet_within: Duration::from_millis(300),
        ..CampaignPlan::small(Schedule::generate(1, &params()))
    }
}

/// Runs a whole campaign on the fake cluster.
async fn campaign(workload: Workload, flaws: Flaws, stop: &Stop) -> (Results, FakeCluster) {
    let cluster = FakeCluster::new(5, flaws);
    (campaign_on(&cluster, workload, stop).await, cluster)
}

async fn campaign_on(cluster: &FakeCluster, workload: Workload, stop: &Stop) -> Results {
    campaign_of(cluster, plan(workload), stop).await
}

async fn campaign_of(cluster: &FakeCluster, plan: CampaignPlan, stop: &Stop) -> Results {
    let quorums = Quorums {
        timeout_ns: 20_000_000,
        max_unavailable: Some(1),
        sloppy: None,
        has_registers: false,
    };
    let recorder = recorder(&plan, Some(quorums));
    let gate = Gate::live();
    let epoch = Duration::from_secs(1_700_000_000);
    let campaign = Campaign { cluster, plan: &plan, recorder: &recorder, stop, gate: &gate, epoch };
    let run = campaign.drive().await;
    finish(&plan, run, recorder, History::check)
}

/// Starts a history in memory.
fn recorder(plan: &CampaignPlan, quorums: Option<Quorums>) -> Recorder {
    let recorder = Recorder::in_memory();
    Setup::new(plan, quorums.ok_or_else(|| "no quorums".to_owned())).record(&recorder);
    recorder
}

/// Ends a history and judges it.
fn finish<C: Check>(
    plan: &CampaignPlan,
    run: Run,
    recorder: Recorder,
    check: fn(&History) -> C,
) -> Results<C> {
    Ending::new(plan, &run).record(&recorder);
    let history = recorder.into_history();
    let judged = Judged::new(check(&history), Record::new(history.outline().map(Ok)));
    Results::new(plan, run, judged, "again".to_owned())
}

/// Runs the `cas-register` workload on the fake cluster.
async fn cas_results(flaws: Flaws) -> Results<cas_register::Results> {
    let plan = plan(Workload::CasRegister);
    let recorder = recorder(&plan, None);
    let campaign = Campaign {
        cluster: &FakeCluster::new(5, flaws),
        plan: &plan,
        recorder: &recorder,
        stop: &Stop::default(),
        gate: &Gate::default(),
        epoch: Duration::ZERO,
    };
    let run = campaign.drive().await;
    finish(&plan, run, recorder, |history| cas_register::check(&history.to_events()))
}

#[tokio::test]
async fn registers_are_linearizable_with_unknown_outcomes_and_not_with_lost_writes() {
    let silent = Flaws { silent_every: Some(3), ..Flaws::default() };
    let check = cas_results(silent).await.judged.check;
    assert_eq!(check.valid, Verdict::Valid, "{:?}", check.error);
    let forgetful = Flaws { forgets_every: Some(3), ..Flaws::default() };
    assert_eq!(cas_results(forgetful).await.judged.check.valid, Verdict::Invalid);
}

#[tokio::test]
async fn registers_that_refuse_every_cas_are_unknown() {
    let flaws = Flaws { refuses_cas: true, ..Flaws::default() };
    let results = cas_results(flaws).await;
    assert_eq!(results.judged.check.valid, Verdict::Unknown);
    assert!(
        results.judged.ending.missing_evidence[0].contains("only 0 cas operations"),
        "{:?}",
        results.judged.ending.missing_evidence
    );
}

async fn results(workload: Workload, flaws: Flaws) -> Results {
    campaign(workload, flaws, &Stop::default()).await.0
}

#[tokio::test]
async fn a_correct_cluster_is_valid_and_every_fault_is_applied_and_healed() {
    let (results, cluster) = campaign(Workload::Cart, Flaws::default(), &Stop::default()).await;
    assert_eq!(results.judged.check.valid, Verdict::Valid, "{:?}", results.judged.check.error);
    let applied: u64 = NEMESES.iter().map(|nemesis| results.faults[nemesis.name]).sum();
    assert_eq!(applied, cluster.begun.get() as u64);
    assert!(cluster.begun.get() > 0 && cluster.active.borrow().is_empty());
    assert!(results.judged.ending.missing_evidence.is_empty() && results.quiet_after_ms.is_some());
}

#[tokio::test]
async fn a_cluster_that_forgets_acknowledged_writes_is_invalid() {
    let flaws = Flaws { forgets_every: Some(10), ..Flaws::default() };
    let results = results(Workload::Cart, flaws).await;
    assert_eq!(results.judged.check.valid, Verdict::Invalid);
    assert!(results.judged.check.lost_count > Some(0));
}

#[tokio::test]
async fn an_unknown_outcome_retires_its_process_and_loses_nothing() {
    let flaws = Flaws { silent_every: Some(7), ..Flaws::default() };
    let results = results(Workload::Cart, flaws).await;
    // The checker rejects a history that reuses a process after an unknown outcome.
    assert_eq!(results.judged.check.error, None);
    assert!(results.judged.check.recovered_count > 0);
    // No write is lost, but writes timed out although a quorum was available.
    let found = results.judged.always_writable.expect("it was judged");
    assert!(found.refused_count > 0 && found.judged_count > found.refused_count, "{found:?}");
    assert_eq!(
        (results.judged.check.lost_count, results.judged.check.valid),
        (Some(0), Verdict::Invalid)
    );
}

#[tokio::test]
async fn carts_in_registers_keep_additions_with_siblings_and_lose_them_without() {
    let paper = results(Workload::PaperCart, Flaws::default()).await;
    assert_eq!(paper.judged.check.lost_count, Some(0), "{:?}", paper.judged.check.lost);
    assert!(paper.judged.check.acknowledged_count > 50);
    assert!(paper.versions.is_some_and(|versions| versions.reads()[0] > 0));
    let lww = Flaws { last_write_wins: true, ..Flaws::default() };
    let lww = results(Workload::LwwCart, lww).await;
    assert_eq!(lww.judged.check.valid, Verdict::Invalid);
    assert!(lww.judged.check.lost_count > Some(0));
}

#[tokio::test]
async fn an_interrupted_campaign_is_unknown_and_healed() {
    let stop = Stop::default();
    let cluster = FakeCluster::new(5, Flaws::default());
    let request = async {
        while cluster.active.borrow().is_empty() {
            tokio::task::yield_now().await;
        }
        stop.request();
    };
    let interrupted =
        async { tokio::join!(request, campaign_on(&cluster, Workload::Cart, &stop)).1 };
    let timeout = Duration::from_secs(30);
    let results = tokio::time::timeout(timeout, interrupted).await.expect("a fault has begun");
    assert_eq!(results.judged.check.valid, Verdict::Unknown);
    assert!(results.judged.check.error.expect("a reason").contains("interrupted"));
    assert!(cluster.active.borrow().is_empty());
}

#[tokio::test]
async fn results_json_keeps_its_stable_keys() {
    let results = results(Workload::Cart, Flaws::default()).await;
    let json = serde_json::to_value(&results).expect("json");
    for key in [
        "valid?",
        "seed",
        "workload",
        "acknowledged-count",
        "attempt-count",
        "lost-count",
        "lost",
        "resurrected-count",
        "resurrected",
        "phantom-count",
        "phantom",
        "duplicated-count",
        "duplicated",
        "recovered-count",
        "recovered",
        "diverged-count",
        "diverged",
        "stale-count",
        "stale",
        "worst-stale-latency-ms",
        "faults",
        "availability",
        "under-replicated-count",
        "command",
    ] {
        assert!(json.get(key).is_some(), "{key} is missing in {json}");
    }
    assert_eq!(json["valid?"], true);
    assert_eq!(json["workload"], "cart");
    assert!(json["faults"]["kill"].is_u64() && json["faults"]["pause"].is_u64());
    assert!(json["availability"]["longest-gap-ms"].is_f64(), "{}", json["availability"]);
}

/// Returns a plan with the given quiet points and faults. Each fault lasts 100 ms.
fn plan_of(faults: &[(u64, Fault)], quiet_at_ms: &[u64]) -> CampaignPlan {
    let planned = |(at_ms, fault): &(u64, Fault)| Planned::new(*at_ms, 100, fault.clone());
    let faults = faults.iter().map(planned).collect();
    let quiet_at_ms = quiet_at_ms.to_vec();
    let schedule = Schedule { quiet_at_ms, ..Schedule::of(5, 700, faults) };
    schedule.check(&params()).expect("it keeps within the budget");
    CampaignPlan { nemeses: schedule.nemeses(), schedule, ..plan(Workload::Cart) }
}

#[tokio::test]
async fn an_aimed_fault_begins_and_ends_on_the_node_that_led_at_its_start() {
    let kill = Fault::from(Kill { node: NodeNumber(4) });
    let mut plan = plan_of(&[(0, kill.clone()), (100, kill.clone()), (200, kill)], &[]);
    plan.schedule = plan.schedule.with_faults_at_leader();
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("history.jsonl");
    let recorder = Recorder::create(&path).expect("a history");
    let campaign = Campaign {
        cluster: &FakeCluster::new(5, Flaws::default()),
        plan: &plan,
        recorder: &recorder,
        stop: &Stop::default(),
        gate: &Gate::default(),
        epoch: Duration::ZERO,
    };
    let (overloads, _) = futures::channel::mpsc::unbounded();
    super::Injector::new(&campaign, Duration::ZERO, overloads).run().await;
    recorder.finish().expect("written");
    let history = std::fs::read_to_string(path).expect("a history");
    let events = history.lines().map(|line| serde_json::from_str(line).expect("JSON"));
    let mut nodes: Vec<_> = events.map(|event: serde_json::Value| event["value"].clone()).collect();
    nodes.dedup();
    assert_eq!(nodes, ["n1", "n5", "n3"]);
}

fn two_wipes() -> CampaignPlan {
    let wipe = |node| Wipe { node: NodeNumber(node), way: Rejoin::Replace }.into();
    plan_of(&[(100, wipe(0)), (400, wipe(1))], &[300])
}

#[tokio::test]
async fn disks_are_lost_only_with_quiet_points_in_between() {
    let cluster = FakeCluster::new(5, Flaws::default());
    let results = campaign_of(&cluster, two_wipes(), &Stop::default()).await;
    assert_eq!(results.judged.check.valid, Verdict::Valid, "{:?}", results.judged.check.error);
    assert_eq!((results.quiet_points, results.faults["wipe"]), (1, 2));
    assert_eq!(cluster.max_lost.get(), 1, "the cluster was settled before the second");
    assert!(results.faults["changes-completed"] == 2, "{:?}", results.faults);
}

#[tokio::test]
async fn a_missed_quiet_point_stops_disk_losses_and_makes_the_verdict_unknown() {
    let cluster = FakeCluster::new(5, Flaws { unsettled: true, ..Flaws::default() });
    let results = campaign_of(&cluster, two_wipes(), &Stop::default()).await;
    assert_eq!(results.judged.check.valid, Verdict::Unknown);
    assert_eq!((results.quiet_points, results.faults["wipe"]), (0, 1));
    assert_eq!(cluster.max_lost.get(), 1);
    let error = results.judged.check.error.expect("a reason");
    assert!(
        error.contains("waiting for convergence at") && error.contains("a change is in progress"),
        "{error}"
    );
}

#[tokio::test]
async fn quiet_points_pause_clients_and_extend_the_run() {
    let cluster = FakeCluster::new(5, Flaws::default());
    let quiet = plan_of(&[], &[100, 200, 300]);
    let began = std::time::Instant::now();
    let results = campaign_of(&cluster, quiet, &Stop::default()).await;
    let lasted = began.elapsed();
    assert_eq!(results.judged.check.valid, Verdict::Valid, "{:?}", results.judged.check.error);
    assert_eq!(results.quiet_points, 3);
    let min = Duration::from_millis(700 + 3 * 20);
    assert!(lasted > min, "each quiet point waits for abandoned requests: {lasted:?}");
}

#[tokio::test]
async fn clients_talk_to_members_only() {
    let join = Join { node: NodeNumber(5), zone: ZoneNumber(0) }.into();
    let leave = Leave { node: NodeNumber(0) }.into();
    let cluster = FakeCluster::new(5, Flaws::default());
    let plan = plan_of(&[(1, leave), (2, join)], &[]);
    let results = campaign_of(&cluster, plan, &Stop::default()).await;
    assert_eq!(results.judged.check.valid, Verdict::Valid, "{:?}", results.judged.check.error);
    assert_eq!(results.faults["membership"], 2);
    let asked = cluster.asked.borrow();
    assert!(asked.contains(&NodeNumber(5)), "{asked:?}");
    assert!(!asked.contains(&NodeNumber(0)), "{asked:?}");
}

#[tokio::test]
async fn an_unexpected_node_exit_makes_the_verdict_unknown() {
    let results = results(Workload::Cart, Flaws::default()).await;
    assert_eq!(results.faults["wipe"], 0, "every nemesis is listed");
    let mut check = results.judged.check;
    check.valid = Verdict::Valid;
    let unexpected_errors = vec!["n2 exited unexpectedly".to_owned()];
    let ending = Ending { unexpected_errors, ..Ending::default() };
    let check = Judged::new(check, Record { ending, ..Record::default() }).check;
    assert_eq!(check.valid, Verdict::Unknown);
    assert!(check.error.is_some_and(|error| error.contains("n2 exited unexpectedly")));
}

#[tokio::test]
async fn idle_nemesis_makes_the_verdict_unknown() {
    let cluster = FakeCluster::new(5, Flaws::default());
    let kill = (100, Kill { node: NodeNumber(0) }.into());
    let plan = CampaignPlan { nemeses: Nemesis::DEFAULT.to_vec(), ..plan_of(&[kill], &[]) };
    let results = campaign_of(&cluster, plan, &Stop::default()).await;
    assert_eq!(results.judged.check.valid, Verdict::Unknown);
    let why = results.judged.ending.missing_evidence.join("; ");
    assert!(why.contains("pause was asked for and never acted"), "{why}");
    assert!(why.contains("partition was") && !why.contains("kill was"), "{why}");
}

#[tokio::test]
async fn too_few_additions_make_the_verdict_unknown() {
    let cluster = FakeCluster::new(5, Flaws::default());
    let plan = CampaignPlan { rate: 20.0, min_additions: 100, ..plan_of(&[], &[]) };
    let results = campaign_of(&cluster, plan, &Stop::default()).await;
    assert_eq!(results.judged.check.valid, Verdict::Unknown);
    let error = results.judged.check.error.expect("a reason");
    assert!(error.contains("additions were acknowledged, and fewer than 100"), "{error}");
}

#[tokio::test]
async fn a_campaign_waits_for_slow_clients_if_it_is_told_to() {
    let cluster = FakeCluster::new(5, Flaws::default());
    let plan = CampaignPlan {
        rate: 100.0,
        time_limit: Duration::from_millis(500),
        quiet_within: Duration::from_secs(60),
        min_additions: 100,
        awaited_additions: 100,
        ..plan_of(&[], &[])
    };
    let results = campaign_of(&cluster, plan, &Stop::default()).await;
    assert_eq!(results.judged.check.valid, Verdict::Valid, "{:?}", results.judged.check.error);
}

#[test]
fn strict_and_sloppy_operations_get_clients_of_their_own() {
    let fractions = |concurrency, strict| {
        let mix = Mix { strict, ..Mix::default() };
        let plan = CampaignPlan { concurrency, mix, ..plan(Workload::Cart) };
        (0..concurrency).map(|thread| plan.mix_of(thread).strict).collect::<Vec<_>>()
    };
    assert_eq!(fractions(5, 0.4), [1.0, 1.0, 0.0, 0.0, 0.0]);
    assert_eq!(fractions(3, 0.01), [1.0, 0.0, 0.0]);
    assert_eq!(fractions(3, 0.99), [1.0, 0.0, 0.0], "one is pinned, and one fails over");
    assert_eq!(fractions(2, 0.0), [0.0, 0.0]);
    assert_eq!(fractions(2, 1.0), [1.0, 1.0]);
    assert_eq!(fractions(1, 0.3), [0.3], "a single client issues both");
}

#[test]
fn pinned_clients_take_consecutive_nodes() {
    let nodes = |pinned_clients| {
        let plan = CampaignPlan { concurrency: 5, pinned_clients, ..plan(Workload::Cart) };
        (0..5).map(|thread| plan.fixed_node(thread)).collect::<Vec<_>>()
    };
    assert_eq!(nodes(5), [0, 1, 2, 3, 4].map(Some));
    assert_eq!(nodes(3), [None, Some(0), Some(1), Some(2), Some(3)]);
}

#[test]
fn http_clients_are_spread_among_the_others() {
    let threads = |http_clients| {
        let plan = CampaignPlan { concurrency: 10, http_clients, ..plan(Workload::Cart) };
        (0..10).filter(|thread| plan.uses_http(*thread)).collect::<Vec<_>>()
    };
    assert_eq!(threads(3), [1, 4, 8], "one is strict, and the pinned client is not among them");
    assert!((0..=10).all(|count| threads(count).len() as u64 == count));
}

#[test]
fn clock_faults_skew_clients_of_both_apis() {
    let skewed = |http_clients| {
        let plan = CampaignPlan { concurrency: 10, http_clients, ..plan(Workload::Cart) };
        (0..10).filter(|thread| plan.is_skewed(*thread)).collect::<Vec<_>>()
    };
    assert_eq!(skewed(0), [0, 3, 6, 9]);
    assert_eq!(skewed(3), [0, 3, 6, 8, 9]);
}
