//! Scripted histories of a few writes and the faults around them.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::{
    cart::{CartValue, Item},
    history::{EventType, Process, Value},
};

const S: i64 = 1_000_000_000;
/// Carts with N = 3, W = 2 and a timeout of 2 s, in a cluster whose members are unknown.
const OWNERS: Quorums =
    Quorums { timeout_ns: 2 * S, max_unavailable: Some(1), sloppy: None, has_registers: false };

fn add(event_type: EventType, time: i64, node: Option<&str>) -> Event {
    let item = Item::new("a1", "milk", 1);
    let value = CartValue::Add { cart: "c1".into(), item };
    let event = Event::cart(event_type, 1, value).at(0, time);
    match node {
        Some(node) => event.with_node(node),
        None => event,
    }
}

/// A nemesis event: its time in seconds, its `f` and its value.
type Step = (i64, &'static str, Value);

/// Checks writes that are given by their invocation times and completions.
fn check_writes(
    faults: &[Step],
    writes: impl IntoIterator<Item = (i64, Event)>,
    quorums: &Quorums,
) -> Writable {
    let nemesis = |(at, f, value): &Step| Event::nemesis(*f, value.clone()).at(0, at * S);
    let mut events: Vec<Event> = faults.iter().map(nemesis).collect();
    for ((time, completion), process) in writes.into_iter().zip(0..) {
        let completion = Event { process: Process::Client(process), ..completion };
        events.push(Event { event_type: EventType::Invoke, time, ..completion.clone() });
        events.push(completion);
    }
    events.sort_by_key(|event| event.time);
    check(&events, quorums)
}

/// Checks one write that is invoked at second 10 and ends with `completion`.
fn check_write(faults: &[Step], completion: Event, quorums: &Quorums) -> Writable {
    check_writes(faults, [(10 * S, completion)], quorums)
}

/// Returns ten successful writes for each of these seconds.
fn successes(seconds: std::ops::Range<i64>) -> impl Iterator<Item = (i64, Event)> {
    let times = (seconds.start * 10..seconds.end * 10).map(|tenths| tenths * S / 10);
    times.map(|time| (time, add(EventType::Ok, time + 1, None)))
}

/// Returns a write that fails at this second.
fn failure(second: i64) -> (i64, Event) {
    (second * S, add(EventType::Fail, second * S + 1, None))
}

fn timed_out(node: Option<&str>) -> Event {
    add(EventType::Info, 11 * S, node)
}

fn with(mut event: Event, key: &str, value: impl Into<Value>) -> Event {
    event.extras.push((key.to_owned(), value.into()));
    event
}

fn refused(faults: &[Step], node: Option<&str>, max_unavailable: usize) -> Writable {
    check_write(
        faults,
        timed_out(node),
        &Quorums { max_unavailable: Some(max_unavailable), ..OWNERS },
    )
}

fn is_violation(faults: &[Step], node: Option<&str>) -> bool {
    refused(faults, node, 1).verdict() == Verdict::Invalid
}

#[test]
fn write_refused_despite_a_quorum_is_a_violation() {
    assert!(is_violation(&[], Some("n1")));
    assert!(is_violation(&[(9, "kill", "n2".into())], Some("n1")), "one node is down");
    assert!(is_violation(&[(9, "kill", "n2".into())], None), "no preferred node");
    let over = [(1, "kill", "n1".into()), (2, "start", "n1".into())];
    assert!(is_violation(&over, Some("n1")), "the node recovered long ago");
    let quiet = [(1, "wipe", "n1".into()), (4, "quiet", "reached".into())];
    assert!(is_violation(&quiet, Some("n1")), "the cluster has converged since");
    let healed = [(1, "pause", "n1".into()), (2, "heal", "everything".into())];
    assert!(is_violation(&healed, Some("n1")));
    assert!(is_violation(&[(12, "kill", "n1".into())], Some("n1")), "a later fault");
}

#[test]
fn write_excused_by_a_fault_is_not_judged() {
    let pair = |f: &'static str, value: Value| [(9, f, value)];
    assert!(!is_violation(&pair("kill", "n1".into()), Some("n1")), "its node is down");
    let two = [(8, "kill", "n2".into()), (9, "pause", "n3".into())];
    assert!(!is_violation(&two, Some("n1")), "two nodes are down");
    assert_eq!(refused(&pair("kill", "n2".into()), Some("n1"), 0).verdict(), Verdict::Unknown);
    let cut = Value::Map(BTreeMap::from([("n2".into(), Value::Vector(vec!["n3".into()]))]));
    let cut = Value::Vector(vec!["halves".into(), cut]);
    assert!(!is_violation(&pair("start-partition", cut), Some("n1")));
    let just_back = [(1, "kill", "n1".into()), (7, "start", "n1".into())];
    assert!(!is_violation(&just_back, Some("n1")));
    let lasting = [(1, "wipe", "n1".into()), (2, "after-wipe", "n1".into())];
    assert!(!is_violation(&lasting, Some("n1")), "a wipe lasts until the next quiet point");
    assert!(
        !is_violation(&pair("flood", "n9".into()), Some("n1")),
        "an unknown fault excuses every write"
    );
    assert!(!is_violation(&[(10, "kill", "n1".into())], Some("n1")), "killed mid-write");
}

/// A stall between these milliseconds, recorded after the write has failed.
fn stall(from_ms: i64, to_ms: i64) -> Step {
    let cause = "cpu-wait".to_owned();
    (20, STALL, Stall { from: from_ms * 1_000_000, to: to_ms * 1_000_000, cause }.into())
}

#[test]
fn operation_that_is_not_understood_leaves_availability_unjudged() {
    let misspelt = (S, Event { f: "Add".to_owned(), ..failure(1).1 });
    assert_eq!(check_writes(&[], successes(0..20), &OWNERS).verdict(), Verdict::Valid);
    let found = check_writes(&[], successes(0..20).chain([misspelt]), &OWNERS);
    assert!(found.not_judged.expect("a reason").contains("Add is not a cart operation"));
}

#[test]
fn too_many_faults_at_once_end_the_judging_but_keep_earlier_violations() {
    let found = |faults, failure| {
        let faults = vec![(30, "kill", "n2".into()); faults];
        check_writes(&faults, successes(0..20).chain([failure]), &OWNERS)
    };
    assert_eq!(found(MAX_TRACKED, failure(40)).verdict(), Verdict::Invalid);
    assert_eq!(found(MAX_TRACKED + 1, failure(10)).verdict(), Verdict::Invalid);
    let why = found(MAX_TRACKED + 1, failure(40)).not_judged;
    assert_eq!(why.as_deref(), Some("more than 1000 faults were in effect at once"));
}

#[test]
fn short_stall_does_not_hide_a_long_one_around_it() {
    assert!(!is_violation(&[stall(0, 19_000), stall(1_000, 1_200)], None));
}

#[test]
fn write_in_a_stall_or_its_recovery_is_not_judged_whatever_its_outcome() {
    for stall in [stall(10_200, 10_900), stall(0, 19_000), stall(7_000, 8_000)] {
        for write in [timed_out(None), add(EventType::Ok, 10 * S + 1, None)] {
            let found = check_write(std::slice::from_ref(&stall), write, &OWNERS);
            assert_eq!((found.judged_count, found.verdict()), (0, Verdict::Unknown));
            assert_eq!(found.stalled, BTreeMap::from([("cpu-wait".to_owned(), 1)]));
        }
    }
}

#[test]
fn fault_before_the_deadline_prevents_a_judgement_but_excuses_no_earlier_failure() {
    let kill = [(12, "kill", "n1".into())];
    let found = |outcome| check_write(&kill, add(outcome, 11 * S, Some("n1")), &OWNERS);
    assert_eq!(found(EventType::Ok).excused, BTreeMap::from([(Excuse::NoQuorum, 1)]));
    let failed = found(EventType::Fail);
    assert_eq!((failed.judged_count, failed.refused_count), (0, 1));
    let late = add(EventType::Info, 14 * S, Some("n1"));
    assert!(is_judged(&[(13, "kill", names("n1 n2 n3 n4"))], late), "it missed its deadline");
}

#[test]
fn write_that_never_completes_has_timed_out_unless_the_history_ends_first() {
    let refused = |end| {
        let events = [add(EventType::Invoke, 0, None), Event::nemesis("heal", "all").at(1, end)];
        check(events, &OWNERS).refused_count
    };
    assert_eq!([refused(S), refused(3 * S)], [0, 1]);
}

#[test]
fn too_few_judged_writes_give_no_verdict() {
    let why = |faults: &[Step], end| check_writes(faults, successes(0..end), &OWNERS).not_judged;
    assert_eq!(why(&[], 10), None);
    assert_eq!(why(&[], 9).as_deref(), Some("fewer than 100 writes had to succeed"));
    let outage = |at| [(at, "kill", names("n1 n2"))];
    assert_eq!(why(&outage(14), 60), None);
    assert_eq!(why(&outage(13), 60).as_deref(), Some("only 110 of 600 writes had to succeed"));
}

#[test]
fn stalls_are_blamed_only_if_enough_writes_had_been_judged_without_them() {
    let check =
        |end| check_writes(&[stall(0, 100)], successes(0..end).chain([failure(0)]), &OWNERS);
    assert!(check(10).is_starved(), "{:?}", check(10).not_judged);
    assert!(check(10).not_judged.is_some_and(|why| why.starts_with("fewer than 100 writes")));
    assert!(!check(9).is_starved(), "{:?}", check(9).not_judged);
}

#[test]
fn stalls_must_leave_half_of_the_time_under_faults() {
    let why = |stall| {
        let faults = [(10, "kill", "n1".into()), (20, "start", "n1".into()), stall];
        // Too few writes begin during the fault to judge the history without its stalls.
        check_writes(&faults, successes(0..60).step_by(2), &OWNERS).not_judged
    };
    assert_eq!(why(stall(30_000, 45_000)), None);
    assert_eq!(why(stall(15_000, 15_200)), None);
    let hidden = why(stall(12_000, 15_000));
    assert_eq!(hidden.as_deref(), Some("stalls of the machine excused 100% of the time"));
}

#[test]
fn stalled_history_passes_only_if_it_needs_no_excuse_and_its_writes_met_the_faults() {
    let stalled = [stall(0, 60_000), (61, "heal", "everything".into())];
    let with_kill =
        |end| [&stalled[..], &[(10, "kill", "n1".into()), (end, "start", "n1".into())]].concat();
    for faults in [&stalled[..], &with_kill(20)] {
        let found = check_writes(faults, successes(0..60), &OWNERS);
        assert_eq!((found.verdict(), found.judged_count), (Verdict::Valid, 600));
        let found = check_writes(faults, successes(0..60).chain([failure(30)]), &OWNERS);
        assert!(found.is_starved() && found.verdict() == Verdict::Unknown, "{found:?}");
    }
    assert!(check_writes(&with_kill(19), successes(0..60), &OWNERS).is_starved());
}

#[test]
fn early_wipe_does_not_dilute_the_time_under_faults() {
    let wipe = [(1, "wipe", "n1".into()), (2, "after-wipe", "n1".into())];
    let kill = [(40, "kill", "n1".into()), (50, "start", "n1".into()), stall(41_000, 50_000)];
    let why =
        check_writes(&[&wipe[..], &kill].concat(), successes(0..60).chain([failure(45)]), &OWNERS)
            .not_judged;
    assert!(why.is_some_and(|why| why.starts_with("stalls")));
}

#[test]
fn writes_of_a_burst_do_not_lower_the_judged_share_even_without_a_quorum() {
    let faults = [(20, "start-overload", Value::Int(9_000)), (20, "kill", names("n1 n2"))];
    assert_eq!(check_writes(&faults, successes(0..120), &OWNERS).not_judged, None);
}

#[test]
fn too_many_siblings_are_allowed_only_after_as_many_puts() {
    let quorums = Quorums { has_registers: true, ..OWNERS };
    let found = |others| {
        let refusal = with(add(EventType::Fail, 11 * S, None), ERROR_KIND, "too-many-siblings");
        let writes = successes(0..7).take(others).chain([(10 * S, refusal)]);
        let found = check_writes(&[], writes, &quorums);
        (found.judged_count, found.refused_count)
    };
    assert_eq!([found(63), found(64)], [(64, 1), (64, 0)]);
}

/// Generates faults of every sort that gives an excuse, each with its end.
fn any_faults() -> impl Strategy<Value = Vec<Step>> {
    let kinds = vec![
        ("kill", "start"),
        ("pause", "resume"),
        ("start-overload", "stop-overload"),
        ("skew-clocks", "restore-clocks"),
        ("wipe", "after-wipe"),
    ];
    let targets = prop::sample::select(vec!["n1", "n2 n3", "n1 n2 n3 n4"]);
    let fault = (prop::sample::select(kinds), targets, 0..25_i64, 0..4_i64).prop_map(
        |((begin, end), nodes, at, length)| {
            vec![(at, begin, names(nodes)), (at + length, end, names(nodes))]
        },
    );
    let stall = (0..25_000_i64, 200..2_000_i64).prop_map(|(at, ms)| vec![stall(at, at + ms)]);
    prop::collection::vec(prop_oneof![4 => fault, 1 => stall], 0..4).prop_map(|all| all.concat())
}

/// Generates the completion of a write that is invoked at time 0, by its deadline or after it.
fn any_outcome() -> impl Strategy<Value = Event> {
    let outcomes = prop::sample::select(vec![EventType::Ok, EventType::Fail, EventType::Info]);
    let errors = prop::sample::select(vec!["", "overloaded", "too-old", "too-many-siblings"]);
    (outcomes, errors, 1..3 * S)
        .prop_map(|(outcome, error, time)| with(add(outcome, time, None), ERROR_KIND, error))
}

proptest! {
    /// Checks one write at a time, so that equal counts mean equal sets.
    #[test]
    fn outcome_never_decides_whether_a_write_is_judged(
        faults in any_faults(),
        invoked in 0..30 * S,
        strict: bool,
        outcomes in prop::collection::vec(any_outcome(), 8),
    ) {
        let found = |completion: Event| {
            let write = Event { time: invoked + completion.time, strict, ..completion };
            check_writes(&faults, [(invoked, write)], &cluster(&[0, 1, 2, 3, 4]))
        };
        let success = found(add(EventType::Ok, 1, None));
        for completion in outcomes {
            let has_failed = completion.event_type != EventType::Ok;
            let flipped = found(completion);
            prop_assert_eq!(flipped.judged_count, success.judged_count);
            prop_assert_eq!(&flipped.excused, &success.excused);
            if flipped.judged_count == 1 {
                prop_assert_eq!(flipped.refused_count, u64::from(has_failed));
            }
        }
    }
}

#[test]
fn stall_at_another_time_excuses_nothing() {
    assert!(is_violation(&[stall(11_001, 19_000)], None), "it began later");
    assert!(is_violation(&[stall(8_800, 9_000)], None), "short stall, short recovery");
    assert!(is_violation(&[stall(0, 4_900)], None), "recovery is limited");
    assert!(is_violation(&[(9, STALL, Value::Nil)], None), "a malformed stall");
}

/// A burst that ends at this second.
fn burst(end: i64) -> Vec<Step> {
    vec![(1, "start-overload", Value::Int(9_000)), (end, "stop-overload", Value::Int(9_000))]
}

#[test]
fn overload_is_excused_only_until_three_seconds_after_a_burst() {
    let failed = add(EventType::Fail, 11 * S, None).with_error("overloaded");
    let shed = || with(failed.clone(), ERROR_KIND, "overloaded");
    assert!(!is_judged(&burst(20), shed()));
    assert!(!is_judged(&burst(7), shed()));
    assert!(is_judged(&burst(6), shed()), "the cluster has not recovered");
    assert!(is_judged(&[], shed()), "there was no burst");
    assert!(is_judged(&burst(20), timed_out(None)), "a burst excuses no timeout");
    assert!(is_judged(&burst(20), failed), "a message excuses nothing");
}

#[test]
fn recovery_needs_later_writes_of_which_none_has_failed() {
    assert_eq!(check_writes(&burst(6), successes(10..30), &OWNERS).verdict(), Verdict::Valid);
    let too_early = check_write(&burst(7), add(EventType::Ok, 11 * S, None), &OWNERS);
    assert!(too_early.recovery_doubt().is_some_and(|doubt| doubt.contains("no later write")));
    let stalled = refused(&[burst(6), vec![stall(1_000, 19_000)]].concat(), None, 1);
    assert!(stalled.recovery_doubt().is_some_and(|doubt| doubt.contains("stall")));
}

#[test]
fn reap_does_not_excuse_a_sloppy_write() {
    assert!(is_judged(&[(9, "reap", names("n1 n2 n3 n4 n5"))], timed_out(None)));
}

#[test]
fn expired_add_id_is_excused_only_during_clock_skew() {
    let failed = with(add(EventType::Fail, 20 * S, None), ERROR_KIND, "too-old");
    let judged = |faults: &[(i64, &str)]| {
        let clocks = |(at, f): &(i64, &str)| Event::nemesis(*f, "n9").at(0, at * S);
        let mut events: Vec<Event> = faults.iter().map(clocks).collect();
        events.extend([add(EventType::Invoke, 19 * S, None), failed.clone()]);
        check(&events, &OWNERS).refused_count
    };
    assert_eq!(judged(&[(9, "skew-clocks")]), 0);
    assert_eq!(judged(&[(9, "skew-clocks"), (17, "restore-clocks")]), 0);
    assert_eq!(judged(&[(9, "skew-clocks"), (13, "restore-clocks")]), 1);
    assert_eq!(judged(&[]), 1);
}

#[test]
fn writes_that_are_acknowledged_are_judged_and_reads_are_not() {
    let mut read = add(EventType::Invoke, 1, None);
    read.f = "read".into();
    let mut failed = add(EventType::Fail, 2, None);
    failed.f = "read".into();
    let events = [read, failed, add(EventType::Invoke, 3, None), add(EventType::Ok, 4, None)];
    let found = check(&events, &OWNERS);
    assert_eq!((found.judged_count, found.refused_count), (1, 0));
}

/// N = 3 and W = 2, with one node for each entry of `domains`.
fn cluster(domains: &[usize]) -> Quorums {
    let sloppy = SloppyQuorum { size: 2, domains: domains.to_vec(), max_skipped: 4 };
    Quorums { sloppy: Some(sloppy), ..OWNERS }
}

/// Returns whether a failed write is a violation in a cluster of five nodes.
fn is_judged(faults: &[Step], write: Event) -> bool {
    check_write(faults, write, &cluster(&[0, 1, 2, 3, 4])).verdict() == Verdict::Invalid
}

fn pinned(node: &str) -> Event {
    with(timed_out(Some(node)), PINNED, true)
}

fn names(nodes: &str) -> Value {
    Value::Vector(nodes.split(' ').map(Value::from).collect())
}

fn down(nodes: &str) -> Step {
    (1, "power-off", names(nodes))
}

/// A fault of the links from `senders` to `receiver`.
fn one_way(f: &'static str, senders: &str, receiver: &str) -> Step {
    let links = Value::Map(BTreeMap::from([(receiver.into(), names(senders))]));
    (1, f, Value::Vector(vec!["one-way".into(), links]))
}

#[test]
fn sloppy_write_needs_any_two_nodes_and_a_strict_one_its_owners() {
    assert!(is_judged(&[down("n1 n2 n3")], timed_out(Some("n1"))));
    assert!(!is_judged(&[down("n1 n2 n3 n4")], timed_out(None)));
    assert!(is_judged(&[down("n1")], timed_out(None).with_strict(true)));
    assert!(!is_judged(&[down("n1 n2")], timed_out(None).with_strict(true)));
}

#[test]
fn http_write_is_judged_unless_its_client_and_its_gateway_skip_too_many_nodes_together() {
    let http = || with(timed_out(Some("n1")), HTTP, true);
    assert!(is_judged(&[down("n1 n2")], http()), "each skips two nodes");
    assert!(!is_judged(&[down("n1 n2 n3")], http()), "each skips three");
    assert!(is_judged(&[down("n1 n2 n3")], timed_out(Some("n1"))));
    let split = ["n1", "n2"].map(|node| one_way("start-partition", "n3 n4 n5", node));
    assert!(is_judged(&split, http()), "every node is a gateway, and skips at most three");
    assert!(is_judged(&[down("n2")], http().with_strict(true)));
}

#[test]
fn coordinator_needs_healthy_links_in_both_directions() {
    for f in ["start-partition", "start-zone-cut", "slow-links", "start-loss"] {
        let deaf = [one_way(f, "n1 n2 n3 n4", "n5")];
        assert!(is_judged(&deaf, timed_out(Some("n5"))), "the client fails over");
        assert!(is_judged(&deaf, pinned("n1")));
        assert!(!is_judged(&deaf, pinned("n5")));
        assert!(is_judged(&[one_way(f, "n1 n2 n3", "n5")], pinned("n5")));
        assert!(!is_judged(&[down("n1 n2 n3"), one_way(f, "n4", "n5")], timed_out(None)));
    }
}

#[test]
fn node_that_is_cut_off_from_clients_counts_only_as_a_replica() {
    let cut = |nodes| [(1, "start-client-cut", names(nodes))];
    assert!(is_judged(&cut("n1 n2 n3 n4"), timed_out(None)));
    assert!(!is_judged(&cut("n1 n2 n3 n4 n5"), timed_out(None)));
}

#[test]
fn quorum_must_span_zones_and_be_found_in_time() {
    let quorums = Quorums { max_unavailable: Some(0), ..cluster(&[0, 1, 0, 1, 0, 1, 0]) };
    let judged = |nodes| check_write(&[down(nodes)], timed_out(None), &quorums).judged_count;
    assert_eq!(judged("n1 n2 n3 n4"), 1);
    assert_eq!(judged("n2 n4 n6"), 0, "one zone is left");
    assert_eq!(judged("n1 n2 n3 n4 n5"), 0, "too many nodes must be skipped");
}

#[test]
fn even_a_strict_write_must_survive_the_loss_of_one_zone() {
    let quorums = cluster(&[0, 1, 2, 0, 1, 2]);
    let judged = |faults: &[Step]| {
        let found = check_write(faults, timed_out(None).with_strict(true), &quorums);
        (found.refused_count, found.zone_gone_judged_count)
    };
    let gone = || (3, "zone-destroy", names("n1 n4"));
    assert_eq!(judged(&[gone()]), (1, 1));
    assert_eq!(judged(&[gone(), (9, "after-zone-destroy", names("n1 n4"))]), (1, 0));
    assert_eq!(judged(&[gone(), down("n2")]), (0, 0), "two zones are disturbed");
    let smaller = [(1, "leave", "n2".into()), (2, "quiet", "reached".into()), gone()];
    assert_eq!(judged(&smaller), (0, 0), "the zones may have changed");
}

#[test]
fn client_must_leave_an_isolated_zone_however_slow_its_timers() {
    let sloppy = SloppyQuorum { size: 2, domains: vec![0, 1, 2, 0, 1, 2], max_skipped: 0 };
    let quorums = Quorums { sloppy: Some(sloppy), ..OWNERS };
    let judged = |faults: &[Step], write| check_write(faults, write, &quorums).judged_count;
    let cut = |node| one_way("start-zone-cut", "n2 n3 n5 n6", node);
    assert_eq!(judged(&[cut("n1"), cut("n4")], timed_out(Some("n1"))), 1);
    assert_eq!(judged(&[cut("n1"), cut("n4")], pinned("n1")), 0);
    assert_eq!(judged(&[cut("n1"), down("n2")], timed_out(None)), 0);
}

#[test]
fn former_member_and_moved_node_do_not_count() {
    let after =
        |f, end: Step| is_judged(&[down("n1 n2 n3"), (1, f, "n4".into()), end], timed_out(None));
    assert!(after("wipe", (2, "quiet", "reached".into())));
    assert!(!after("leave", (2, "quiet", "reached".into())));
    assert!(!after("readdress", (2, "after-readdress", "n4".into())));
}

#[test]
fn equal_faults_that_overlap_end_separately() {
    let steps = [(1, "pause"), (2, "pause"), (3, "resume"), (4, "resume")];
    let steps = steps.map(|(at, f)| (at, f, Value::from("n1")));
    assert!(!is_judged(&steps[..3], pinned("n1")));
    assert!(is_judged(&steps, pinned("n1")));
}

#[test]
fn register_put_is_judged_by_the_nodes_that_it_goes_through() {
    let quorums = Quorums { has_registers: true, ..cluster(&[0, 1, 2, 3, 4]) };
    let is_judged = |faults: &[Step], put| check_write(faults, put, &quorums).refused_count == 1;
    let via = |nodes| with(timed_out(Some("n1")), VIA, names(nodes));
    assert!(is_judged(&[down("n2 n3 n4")], via("n1")));
    assert!(is_judged(&[down("n5")], via("n1 n2 n3 n4")));
    assert!(!is_judged(&[down("n4")], via("n1 n2 n3 n4")));
    assert!(!is_judged(&[one_way("start-partition", "n2", "n1")], via("n1 n2 n3 n4")));
    assert!(!is_judged(&[(1, "join", "n6".into())], via("n1")), "the owners may change");
    assert!(is_judged(&[], timed_out(None)));
    assert!(!is_judged(&[down("n5")], timed_out(None)), "the client may have chosen n5");
}

#[test]
fn node_gets_two_seconds_to_reconnect_and_five_to_start() {
    let ended = |begin, end, at| [(1, begin, Value::from("n1")), (at, end, "n1".into())];
    assert!(is_judged(&ended("pause", "resume", 7), pinned("n1")));
    assert!(!is_judged(&ended("pause", "resume", 8), pinned("n1")));
    assert!(is_judged(&ended("kill", "start", 4), pinned("n1")));
    assert!(!is_judged(&ended("kill", "start", 5), pinned("n1")));
}
