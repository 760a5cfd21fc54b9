//! Tests of generated schedules: their contents, stability and fault budget.

use std::{assert_matches, collections::BTreeSet};

use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

use crate::{
    fault::{
        Fault, Join, Kill, Leave, NEMESES, Nemesis, NodeNumber, Rejoin, Remove, Shape, Wipe,
        ZoneDestroy, ZoneKill, ZoneNumber,
    },
    schedule::{
        Act, MIN_MEMBERS, Planned, Schedule, ScheduleError, ScheduleParams, generate::Profile,
        max_nodes_down,
    },
};

/// Parses a comma-separated list of nemesis names.
fn nemeses(names: &str) -> Vec<&'static Nemesis> {
    names.split(',').map(|name| name.parse().expect("a nemesis")).collect()
}

/// Returns parameters for two minutes of faults, including membership changes and wipes.
fn long_params(nodes: usize) -> ScheduleParams {
    let nemeses = nemeses("kill,pause,partition,membership,wipe");
    ScheduleParams { nodes, nemeses, time_limit_ms: 120_000, ..ScheduleParams::default() }
}

#[test]
fn the_default_schedule_of_a_seed_is_stable() {
    let schedule = Schedule::generate(7, &ScheduleParams::default());
    let first: Vec<_> = schedule
        .faults
        .iter()
        .take(3)
        .map(|planned| format!("{} {} {}", planned.at_ms, planned.for_ms, planned.fault))
        .collect();
    let expected = [
        "2000 21877 partition isolate n1→n3 n2→n3 n3→n1 n3→n2 n3→n4 n3→n5 n4→n3 n5→n3",
        "14257 14512 partition ring n1→n4 n1→n5 n2→n3 n2→n4 n3→n2 n3→n5 n4→n1 n4→n2 n5→n1 n5→n3",
        "16695 477 pause n1",
    ];
    assert_eq!(first, expected);
}

/// Pins a hash of the schedules for a fixed list of nemeses, so that a seed keeps generating the
/// same schedule.
#[test]
fn schedules_with_all_nemeses_are_stable() {
    let names = "kill,pause,partition,membership,wipe,rolling-restart,zone,zone-destroy,\
        disk-full,corrupt,reap,slow";
    let nodes = 6;
    let zones = 3;
    let nemeses = nemeses(names);
    let params = ScheduleParams { fault_every_ms: 1_500, nodes, zones, nemeses, ..long_params(6) };
    let texts = (0..20).map(|seed| serde_json::to_string(&Schedule::generate(seed, &params)));
    let texts: String = texts.map(|text| text.expect("json")).collect();
    // The hash is that of release 0.10.0, whose files have no version.
    let texts = texts.replace(r#""version":1,"#, "");
    // FNV-1a.
    let hash = texts.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
    });
    assert_eq!(hash, 0x73c8_9dfa_0412_a8f8);
}

#[test]
fn a_default_minute_has_more_than_five_kills_three_partitions_three_pauses() {
    for seed in 0..2_000 {
        let counts = Schedule::generate(seed, &ScheduleParams::default()).counts();
        assert!(counts["kill"] > 5, "seed {seed}: {counts:?}");
        assert!(counts["partition"] > 3, "seed {seed}: {counts:?}");
        assert!(counts["pause"] > 3, "seed {seed}: {counts:?}");
    }
}

#[test]
fn a_default_minute_opens_with_a_long_isolation_of_the_leader_and_ends_calm() {
    for seed in 0..200 {
        let faults =
            Schedule::generate(seed, &ScheduleParams::default()).with_faults_at_leader().faults;
        let first = &faults[0];
        assert_matches!(&first.fault, Fault::Partition(p) if p.shape == Shape::Isolate);
        assert!(first.at_leader && first.for_ms > 15_000, "seed {seed}");
        assert!(faults[1].at_ms >= first.at_ms + 12_000, "seed {seed}");
        assert!(faults.iter().all(|p| p.at_ms + p.for_ms <= 55_000), "seed {seed}");
    }
}

#[test]
fn some_default_minutes_have_a_majority_down_or_a_second_long_fault() {
    let mut outages = 0;
    let mut long_faults = 0;
    for seed in 0..200 {
        let schedule = Schedule::generate(seed, &ScheduleParams::default()).with_faults_at_leader();
        let is_outage = |planned: &Planned| disturbed(&schedule, planned.at_ms).1 == 3;
        assert!(!schedule.faults.iter().any(|p| is_outage(p) && p.at_leader), "seed {seed}");
        outages += usize::from(schedule.faults.iter().any(is_outage));
        long_faults += usize::from(schedule.faults[1..].iter().any(|p| p.for_ms > 10_000));
    }
    assert!((60..140).contains(&outages), "{outages}");
    assert!((60..140).contains(&long_faults), "{long_faults}");
}

#[test]
fn a_fixed_duration_is_never_cut_short() {
    let params =
        ScheduleParams { nodes: 3, fault_for_ms: Some(20_000), ..ScheduleParams::default() };
    for seed in 0..200 {
        let schedule = Schedule::generate(seed, &params);
        assert_eq!(schedule.nemeses(), params.nemeses, "seed {seed}");
        assert!(schedule.faults.iter().all(|planned| planned.for_ms == 20_000), "seed {seed}");
        assert!(schedule.counts()["partition"] <= 2, "seed {seed}: partitions overlap");
    }
}

#[test]
fn a_membership_change_cannot_aim_at_the_leader() {
    let leave = Leave { node: NodeNumber(0) }.into();
    let mut schedule = schedule_of(&[(1, leave)], &[]).with_faults_at_leader();
    schedule.check(&ScheduleParams::default()).expect("it is not aimed");
    schedule.faults[0].at_leader = true;
    assert!(refusal(&schedule).contains("only kill, pause, partition and wipe"));
}

#[test]
fn survives_being_saved_and_loaded() {
    let schedule = Schedule::generate(1, &ScheduleParams::default());
    let text = serde_json::to_string_pretty(&schedule).expect("json");
    assert_eq!(serde_json::from_str::<Schedule>(&text).expect("schedule"), schedule);
}

#[test]
fn two_minutes_include_joins_leaves_replacements_and_wipes() {
    for (seed, nodes) in (0..1_500).map(|seed| (seed, 5 + seed as usize % 3)) {
        let schedule = Schedule::generate(seed, &long_params(nodes));
        let any = |is: fn(&Fault) -> bool| schedule.faults.iter().any(|p| is(&p.fault));
        assert!(any(|fault| matches!(fault, Fault::Join(_))), "seed {seed}");
        assert!(any(|fault| matches!(fault, Fault::Leave(_))), "seed {seed}");
        assert!(any(|fault| matches!(fault, Fault::Replace(_))), "seed {seed}");
        assert!(any(|fault| matches!(fault, Fault::Wipe(_))), "seed {seed}");
        assert!((2..=8).contains(&schedule.quiet_at_ms.len()), "seed {seed}");
        assert!(schedule.counts()["kill"] >= 3, "seed {seed}");
    }
}

#[test]
fn zone_faults_hit_exactly_one_whole_zone() {
    let mut destroyed = 0;
    for seed in 0..300 {
        let nemeses = nemeses("zone,zone-destroy,kill");
        let params = ScheduleParams { zones: 3, nodes: 6, nemeses, ..long_params(6) };
        let schedule = Schedule::generate(seed, &params);
        for planned in &schedule.faults {
            if let Fault::ZoneDestroy(ZoneDestroy { zone, nodes, .. })
            | Fault::ZoneKill(ZoneKill { zone, nodes }) = &planned.fault
            {
                let of_zone: Vec<_> = (0..6).filter(|n| n % 3 == zone.0).map(NodeNumber).collect();
                assert_eq!(nodes, &of_zone, "seed {seed}");
            }
        }
        let [first, second, ..] = &schedule.faults[..] else { panic!("seed {seed}: few faults") };
        assert_eq!(first.fault.nemesis().name, "zone-destroy", "seed {seed}");
        assert!(first.at_ms + first.for_ms <= second.at_ms, "seed {seed}: it is not alone");
        destroyed += schedule.counts().get("zone-destroy").copied().unwrap_or(0);
    }
    assert!(destroyed > 600, "{destroyed}");
}

#[test]
fn a_zero_budget_loses_no_disk() {
    for seed in 0..200 {
        // `generate` would draw ever denser schedules in search of a wipe.
        let params = ScheduleParams { may_lose: 0, ..long_params(5) };
        let schedule = Schedule::draw(seed, 0, Profile::Long, &params);
        assert!(
            schedule.faults.iter().all(|planned| planned.fault.cost().disks == 0),
            "seed {seed}"
        );
        assert_eq!(schedule.quiet_at_ms, [0; 0]);
        assert!(schedule.counts().contains_key("membership"), "seed {seed}");
    }
}

#[test]
fn full_disks_are_distinct_and_a_minority() {
    let mut together = 0;
    for seed in 0..300 {
        let params = ScheduleParams {
            nemeses: nemeses("disk-full,kill"),
            fault_every_ms: 700,
            ..ScheduleParams::default()
        };
        let schedule = Schedule::generate(seed, &params);
        let is_full = |planned: &&Planned| planned.fault.nemesis().name == "disk-full";
        for planned in schedule.faults.iter().filter(is_full) {
            let at_ms = planned.at_ms;
            let during = |p: &&Planned| p.at_ms <= at_ms && at_ms <= p.at_ms + p.for_ms;
            let active = schedule.faults.iter().filter(is_full).filter(during);
            let full: Vec<_> = active.flat_map(|planned| planned.fault.nodes()).collect();
            let distinct: BTreeSet<_> = full.iter().collect();
            assert_eq!(full.len(), distinct.len(), "seed {seed} at {at_ms} ms: {full:?}");
            assert!(full.len() <= max_nodes_down(5), "seed {seed} at {at_ms} ms: {full:?}");
            together += usize::from(full.len() == 2);
        }
    }
    assert!(together > 300, "{together}");
}

#[test]
fn corruption_counts_as_disk_loss_and_alternates_with_wipes() {
    for seed in 0..300 {
        let nemeses = nemeses("corrupt,wipe,kill");
        let schedule = Schedule::generate(seed, &ScheduleParams { nemeses, ..long_params(5) });
        let losses = schedule.faults.iter().filter(|planned| planned.fault.cost().disks > 0);
        let names: Vec<_> = losses.map(|planned| planned.fault.nemesis().name).collect();
        assert!(names.len() > 3 && names.iter().zip(&names[1..]).all(|(a, b)| a != b), "{names:?}");
        assert!(schedule.quiet_at_ms.len() + 1 >= names.len(), "seed {seed}");
    }
}

/// A schedule of faults that begin at the given times and last for half a second.
fn schedule_of(faults: &[(u64, Fault)], quiet_at_ms: &[u64]) -> Schedule {
    let planned = |(at_ms, fault): &(u64, Fault)| Planned::new(*at_ms, 500, fault.clone());
    let faults = faults.iter().map(planned).collect();
    let quiet_at_ms = quiet_at_ms.to_vec();
    Schedule { quiet_at_ms, ..Schedule::of(5, 60_000, faults) }
}

/// Returns the validation error of a schedule under the default parameters.
fn refusal(schedule: &Schedule) -> String {
    schedule.check(&ScheduleParams::default()).expect_err("it does not fit").to_string()
}

#[test]
fn a_schedule_for_another_cluster_is_refused() {
    let kill = |node| Fault::from(Kill { node: NodeNumber(node) });
    let without_losses = ScheduleParams { may_lose: 0, ..ScheduleParams::default() };
    schedule_of(&[(1, kill(4))], &[]).check(&without_losses).expect("it fits");
    assert_eq!(
        refusal(&schedule_of(&[(1, kill(5))], &[])),
        "fault 1 names n6, and there are 5 nodes"
    );
    assert_eq!(
        refusal(&schedule_of(&[(59_600, kill(0))], &[])),
        "fault 1 ends at 60100 ms, after the time limit of 60000 ms"
    );
    for (nodes, zones, named) in [(4, 1, "4 in 1"), (6, 1, "6 in 1"), (5, 3, "5 in 3")] {
        let params = ScheduleParams { nodes, zones, ..ScheduleParams::default() };
        let error = schedule_of(&[], &[]).check(&params).expect_err("another shape");
        assert_eq!(error.to_string(), format!("it is for 5 nodes in 1 zones, not for {named}"));
    }
    let join = Fault::from(Join { node: NodeNumber(5), zone: ZoneNumber(0) });
    let joins_and_dies = schedule_of(&[(1, join.clone()), (2, kill(5))], &[]);
    joins_and_dies.check(&without_losses).expect("it fits");
    assert_eq!(
        refusal(&schedule_of(&[(1, join.clone()), (2, join)], &[])),
        "fault 2 adds n6, but that name has already been used"
    );
}

#[test]
fn a_second_lost_disk_needs_a_quiet_point() {
    let wipe = Wipe { node: NodeNumber(0), way: Rejoin::Replace }.into();
    let remove = Remove { node: NodeNumber(1), returns: true }.into();
    let faults = [(1_000, wipe), (2_000, remove)];
    schedule_of(&faults, &[1_700]).check(&ScheduleParams::default()).expect("quiet in between");
    let two_may_be_lost = ScheduleParams { may_lose: 2, ..ScheduleParams::default() };
    schedule_of(&faults, &[]).check(&two_may_be_lost).expect("it fits");
    for quiet_at_ms in [&[][..], &[500], &[2_800]] {
        assert_eq!(
            refusal(&schedule_of(&faults, quiet_at_ms)),
            "fault 2 brings the disks lost since the last pause for convergence (`quiet_at_ms`) to \
             2; the maximum is 1"
        );
    }
    let early = schedule_of(&faults, &[1_200]);
    assert_eq!(
        refusal(&early),
        "fault 1 is active at 1200 ms, a pause for convergence (`quiet_at_ms`)"
    );
}

#[test]
fn at_least_three_members_remain() {
    let leave = |node| (1_000 * node as u64, Leave { node: NodeNumber(node) }.into());
    let schedule = schedule_of(&[leave(0), leave(1)], &[]);
    schedule.check(&ScheduleParams::default()).expect("three are left");
    let smaller = Schedule { nodes: 4, ..schedule };
    assert_matches!(
        smaller.check(&ScheduleParams { nodes: 4, ..ScheduleParams::default() }),
        Err(ScheduleError::TooFewMembers { number: 2, left: 2 })
    );
}

/// Returns the specific nodes that are down or paused at `at_ms`, and the total number including
/// rolling faults.
fn disturbed(schedule: &Schedule, at_ms: u64) -> (Vec<NodeNumber>, usize) {
    let during =
        |planned: &&Planned| planned.at_ms <= at_ms && at_ms < planned.at_ms + planned.for_ms;
    let active: Vec<_> = schedule.faults.iter().filter(during).map(|p| &p.fault).collect();
    let nodes = active.iter().flat_map(|fault| fault.cost().down.to_vec()).collect();
    (nodes, active.iter().map(|fault| fault.cost().down_count()).sum())
}

/// The planned number of members at a moment.
fn members(schedule: &Schedule, at_ms: u64) -> usize {
    let begun = || schedule.faults.iter().filter(|p| p.at_ms < at_ms).map(|p| p.fault.cost());
    let joined = begun().filter(|cost| cost.joins.is_some()).count();
    schedule.nodes + joined - begun().filter(|cost| cost.leaves.is_some()).count()
}

proptest! {
    #[test]
    #[ignore = "slow: plans 256 schedules, some with hundreds of faults"]
    fn every_schedule_stays_within_the_fault_budget(
        seed in any::<u64>(),
        nodes in 1_usize..9,
        zones in 1_usize..4,
        time_limit_ms in 0_u64..90_000,
        fault_every_ms in 0_u64..10_000,
        fault_for_ms in proptest::option::weighted(0.2, 100_u64..30_000),
        may_lose in 0_usize..3,
        nemeses in proptest::sample::subsequence(NEMESES.to_vec(), 0..=NEMESES.len()),
    ) {
        let params = ScheduleParams {
            nodes, zones, time_limit_ms, nemeses, fault_every_ms, fault_for_ms, may_lose,
            ..ScheduleParams::default()
        };
        let schedule = Schedule::generate(seed, &params);
        prop_assert_eq!(&schedule, &Schedule::generate(seed, &params));
        let checked = schedule.check(&params);
        prop_assert!(checked.is_ok(), "{:?}", checked);
        prop_assert!(schedule.faults.is_sorted_by_key(|planned| planned.at_ms));
        for planned in &schedule.faults {
            prop_assert!(params.nemeses.contains(&planned.fault.nemesis()));
            let (mut busy, count) = disturbed(&schedule, planned.at_ms);
            let max = max_nodes_down(members(&schedule, planned.at_ms));
            let is_blackout = |other: &Planned| {
                matches!(other.fault, Fault::Power(_))
                    && other.fault.nodes() == busy
                    && count == members(&schedule, other.at_ms)
                    && (other.at_ms..other.at_ms + other.for_ms).contains(&planned.at_ms)
            };
            let kills = schedule.faults.iter().filter(|p| matches!(p.fault, Fault::Kill(_)));
            let is_outage = count == members(&schedule, planned.at_ms) / 2 + 1
                && count == kills.filter(|kill| kill.at_ms == planned.at_ms).count();
            let is_allowed = count <= max || is_outage || schedule.faults.iter().any(is_blackout);
            prop_assert!(is_allowed, "{:?} of {}: {:?}", busy, max, planned);
            busy.sort_unstable();
            busy.dedup();
            prop_assert_eq!(busy.len(), disturbed(&schedule, planned.at_ms).0.len());
            prop_assert!(nodes < MIN_MEMBERS || members(&schedule, planned.at_ms) >= 3);
        }
        let acts = schedule.acts();
        prop_assert_eq!(acts.len(), 2 * schedule.faults.len() + schedule.quiet_at_ms.len());
        prop_assert!(acts.is_sorted());
    }
}

#[test]
fn different_seeds_give_different_schedules() {
    let params = ScheduleParams::default();
    assert_ne!(Schedule::generate(1, &params).faults, Schedule::generate(2, &params).faults);
}

/// A campaign in which a requested nemesis never acts is inconclusive: see `executor/evidence.rs`.
#[test]
fn every_nemesis_acts_however_short_the_time() {
    let all = "kill,pause,partition,membership,wipe,rolling-restart,corrupt,reap,slow";
    for (names, time_limit_ms) in [("kill", 3_000), ("kill,pause,partition", 8_000), (all, 60_000)]
    {
        for seed in 0..500 {
            let params = ScheduleParams {
                nemeses: nemeses(names),
                time_limit_ms,
                ..ScheduleParams::default()
            };
            let schedule = Schedule::generate(seed, &params);
            assert_eq!(schedule.nemeses(), params.nemeses, "seed {seed}: {:?}", schedule.counts());
        }
    }
}

#[test]
fn all_nemeses_fit_into_ninety_seconds() {
    // `wait` excludes the other faults of disks.
    let nemeses = NEMESES.iter().copied().filter(|nemesis| *nemesis != Nemesis::WAIT).collect();
    let params = ScheduleParams {
        nodes: 6,
        zones: 3,
        time_limit_ms: 90_000,
        nemeses,
        ..ScheduleParams::default()
    };
    for seed in 0..50 {
        let schedule = Schedule::generate(seed, &params);
        assert_eq!(schedule.nemeses(), params.nemeses, "seed {seed}: {:?}", schedule.counts());
    }
}

#[test]
fn no_other_fault_blocks_the_barrier_of_a_wait() {
    let nemeses = nemeses("kill,pause,partition,wait");
    let params = ScheduleParams { nemeses, ..ScheduleParams::default() };
    for seed in 0..200 {
        let schedule = Schedule::generate(seed, &params);
        assert_eq!(schedule.nemeses(), params.nemeses, "seed {seed}");
        let mut active = BTreeSet::new();
        for timed in schedule.acts() {
            match timed.act {
                Act::Begin(id) => assert!(active.insert(id)),
                Act::End(id) => {
                    active.remove(&id);
                    let is_wait = schedule.faults[id].fault.nemesis() == Nemesis::WAIT;
                    assert!(!is_wait || active.is_empty(), "seed {seed}: {active:?} at {id}");
                }
                Act::Snapshot | Act::Quiet => {}
            }
        }
    }
}

#[test]
fn one_second_is_too_short_for_a_fault() {
    let params = ScheduleParams {
        nemeses: nemeses("kill"),
        time_limit_ms: 1_000,
        ..ScheduleParams::default()
    };
    assert_eq!(Schedule::generate(1, &params).faults, []);
}

#[test]
fn single_faults_never_overlap_and_partitions_isolate_one_node() {
    let params = ScheduleParams::default();
    for seed in 0..20 {
        let schedule = Schedule::generate(seed, &params).with_single_faults();
        schedule.check(&params).expect("it fits");
        assert_eq!(schedule.nemeses(), params.nemeses);
        assert!(schedule.faults.is_sorted_by(|one, next| one.at_ms + one.for_ms < next.at_ms));
        for planned in &schedule.faults {
            let Fault::Partition(partition) = &planned.fault else { continue };
            let is_isolated = |node| partition.cut.iter().all(|l| l.from == node || l.to == node);
            assert!((0..params.nodes).map(NodeNumber).any(is_isolated), "{partition:?}");
            assert_eq!(partition.cut.len(), 2 * (params.nodes - 1));
        }
    }
}

#[test]
fn power_hits_all_nodes_first_and_later_also_zones_and_single_nodes() {
    let params = ScheduleParams {
        nodes: 6,
        zones: 3,
        nemeses: vec![Nemesis::POWER],
        may_lose: 0,
        ..ScheduleParams::default()
    };
    let mut sizes = BTreeSet::new();
    for seed in 0..20 {
        let faults = Schedule::generate(seed, &params).faults;
        assert_eq!(faults[0].fault.nodes().len(), 6, "seed {seed}");
        sizes.extend(faults.iter().map(|planned| planned.fault.nodes().len()));
    }
    assert_eq!(sizes, BTreeSet::from([1, 2, 6]));
}

#[test]
fn aimed_faults_keep_the_schedule_valid_and_only_add_to_it() {
    for seed in 0..100 {
        for nodes in [2, 3, 5] {
            let params = ScheduleParams { nodes, may_lose: 0, ..ScheduleParams::default() };
            let plain = Schedule::generate(seed, &params);
            let aimed = plain.clone().with_aimed_faults(&params);
            aimed.check(&params).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
            assert!(plain.faults.iter().all(|planned| aimed.faults.contains(planned)), "{seed}");
            assert!(aimed.faults.len() >= plain.faults.len() + 5, "seed {seed}");
        }
    }
}

#[test]
fn short_faults_accompany_membership_changes_but_never_come_between_two() {
    let params =
        ScheduleParams { nemeses: nemeses("kill,pause,membership,wipe"), ..long_params(5) };
    let mut added = 0;
    for seed in 0..100 {
        let plain = Schedule::generate(seed, &params);
        let aimed = plain.clone().with_aimed_faults(&params);
        aimed.check(&params).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
        added += aimed.faults.len() - plain.faults.len();

        let mut is_changing = false;
        let mut is_delayed = false;
        for timed in aimed.acts() {
            match timed.act {
                Act::Quiet => (is_changing, is_delayed) = (false, false),
                Act::Begin(id) if aimed.faults[id].fault.nemesis().costs_disks => {
                    assert!(!is_delayed, "seed {seed} at {} ms", timed.at_ms);
                    is_changing = true;
                }
                Act::End(id) => {
                    is_delayed |= is_changing && !plain.faults.contains(&aimed.faults[id])
                }
                Act::Begin(_) | Act::Snapshot => {}
            }
        }
    }
    assert!(added >= 500, "{added}");
}

#[test]
fn most_wipes_hit_an_isolated_node() {
    let params = long_params(5);
    let mut were_isolated = Vec::new();
    for seed in 0..100 {
        let schedule = Schedule::generate(seed, &params).with_aimed_faults(&params);
        schedule.check(&params).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
        for planned in &schedule.faults {
            let Fault::Wipe(Wipe { node, .. }) = planned.fault else { continue };
            were_isolated.push(schedule.faults.iter().any(|cut| {
                let links = cut.fault.condition().links;
                (cut.at_ms..cut.at_ms + cut.for_ms).contains(&planned.at_ms)
                    && !links.is_empty()
                    && links.iter().all(|link| link.from == node || link.to == node)
            }));
        }
    }
    assert!(2 * were_isolated.iter().filter(|was| **was).count() > were_isolated.len());
}

#[test]
fn snapshots_precede_the_end_of_a_fault_and_are_bounded() {
    let mut schedule = Schedule::generate(1, &ScheduleParams::default());
    schedule.faults = vec![Planned::new(1_000, 4_321, Kill { node: NodeNumber(0) }.into())];
    let mut acts = [schedule.acts(), schedule.snapshots()].concat();
    acts.sort_unstable();
    acts.retain(|timed| (5_000..6_000).contains(&timed.at_ms));
    assert!(acts.iter().map(|timed| timed.act).eq([Act::Snapshot, Act::End(0), Act::Snapshot]));
    schedule.time_limit_ms = 86_400_000;
    assert!((60..=120).contains(&schedule.snapshots().len()));
}
