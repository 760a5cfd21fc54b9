//! Random histories of commands.

use std::collections::BTreeMap;

use cartwheel_protocol::{
    id::{NodeId, Zone},
    ring::{Command, Layout},
};
use proptest::{
    collection::vec, prelude::*, sample::Index, strategy::ValueTree, test_runner::TestRunner,
};

use super::{
    clusters::{buckets, form, member},
    measure::{Ring, whole},
};

/// A command template, whose node index is resolved against the members when it is applied.
#[derive(Clone, Debug)]
enum Draft {
    Join(u64, u32),
    Leave(Index),
    Remove(Index),
    Replace(Index, u32),
    Weight(Index, u32),
    Zone(Index, u64),
    Bucket(u8),
}

/// Generates drafts with weights up to `heaviest` in `zones` zones.
fn drafts(heaviest: u32, zones: u64) -> impl Strategy<Value = Draft> {
    let weights = 1..=heaviest;
    let zone = 0..zones;
    let node = any::<Index>;
    prop_oneof![
        4 => (zone.clone(), weights.clone()).prop_map(|(zone, weight)| Draft::Join(zone, weight)),
        2 => node().prop_map(Draft::Leave),
        1 => node().prop_map(Draft::Remove),
        1 => (node(), weights.clone()).prop_map(|(node, weight)| Draft::Replace(node, weight)),
        2 => (node(), weights).prop_map(|(node, weight)| Draft::Weight(node, weight)),
        1 => (node(), zone).prop_map(|(node, zone)| Draft::Zone(node, zone)),
        1 => (1_u8..=5).prop_map(Draft::Bucket),
    ]
}

/// Resolves a draft to a command and, for a join, the new node's id.
fn command(draft: &Draft, layout: &Layout, fresh: u64) -> Option<(Command, Option<NodeId>)> {
    let nth = |index: &Index| &layout.members()[index.index(layout.members().len())];
    let command = match draft {
        Draft::Join(zone, weight) => {
            let joiner = member(fresh, *zone, *weight);
            return Some((Command::Join(joiner.clone()), Some(joiner.id)));
        }
        Draft::Leave(index) => Command::Leave(nth(index).id),
        Draft::Remove(index) => Command::Remove(nth(index).id),
        Draft::Replace(index, weight) => {
            let old = nth(index);
            let mut new = member(fresh, 0, *weight);
            new.zone = old.zone.clone();
            Command::Replace { old: old.id, new }
        }
        Draft::Weight(index, weight) => Command::Weight(nth(index).id, *weight),
        Draft::Zone(index, zone) => Command::Zone(nth(index).id, Zone(format!("z{zone}").into())),
        Draft::Bucket(n) if layout.sizes().contains(n) => return None,
        Draft::Bucket(n) => Command::BucketCreate(buckets(&[*n]).remove(0)),
    };
    Some((command, None))
}

/// Applies each draft as a separate step, and calls `check` after each.
fn apply_all(
    mut layout: Layout,
    drafts: &[Draft],
    mut check: impl FnMut(&Layout, &Layout, Option<NodeId>) -> Result<(), String>,
) -> Result<Layout, TestCaseError> {
    for (step, draft) in drafts.iter().enumerate() {
        let Some((command, joiner)) = command(draft, &layout, 1_000 + step as u64) else {
            continue;
        };
        let shrinks = matches!(command, Command::Leave(_) | Command::Remove(_));
        if shrinks && layout.members().len() <= 3 {
            continue;
        }
        let next = layout.step(std::slice::from_ref(&command), true);
        let next = next.map_err(|error| TestCaseError::fail(format!("{command}: {error}")))?;
        check(&layout, &next, joiner)
            .map_err(|missed| TestCaseError::fail(format!("{layout}, {command}: {missed}")))?;
        layout = next;
    }
    Ok(layout)
}

fn sizes() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        3 => Just(vec![3]),
        1 => Just(vec![1, 3]),
        1 => Just(vec![2, 3]),
        1 => Just(vec![3, 5]),
        1 => Just(vec![1, 2, 3, 5]),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn equal_nodes_meet_the_strict_targets(
        count in 3_u64..=100,
        sizes in sizes(),
        drafts in vec(drafts(1, 1), 1..12),
    ) {
        let layout = form((0..count).map(|number| member(number, 0, 1)), 1024, &sizes);
        let last = apply_all(layout, &drafts, |before, after, joiner| {
            let old = Ring::of_owners(before);
            let new = Ring::of_owners(after);
            for n in after.sizes() {
                new.check_loads(n, 1.05)?;
                if let Some(joiner) = joiner {
                    new.check_moves(&old, joiner.0, n, 1.2)?;
                }
            }
            Ok(())
        })?;
        let ring = Ring::of(&last);
        for n in last.sizes().into_iter().filter(|n| *n > 1) {
            ring.check_failover(n).map_err(TestCaseError::fail)?;
        }
    }

    #[test]
    fn the_same_history_makes_the_same_layout(
        count in 3_u64..=30,
        drafts in vec(drafts(4, 4), 1..6),
    ) {
        let start: Vec<_> = (0..count).map(|number| member(number, number % 4, 1)).collect();
        let forwards = apply_all(form(start.clone(), 64, &[3]), &drafts, |_, _, _| Ok(()))?;
        let reversed = form(start.into_iter().rev(), 64, &[3]);
        let backwards = apply_all(reversed, &drafts, |_, _, _| Ok(()))?;
        prop_assert_eq!(forwards.hash(), backwards.hash());
        prop_assert_eq!(forwards, backwards);
    }
}

/// The number of slots by which a join exceeds its movement target, negative if it stays below. The
/// target is 1.5 times the joiner's share, and at least that share rounded up.
fn excess(old: &Ring, new: &Ring, joiner: NodeId, n: u8) -> f64 {
    let share = new.shares(n)[&joiner.0];
    new.moved_since(old, n) as f64 - whole(share).max(1.5 * share)
}

/// Uses a fixed seed, because no bound on data movement holds for all histories.
#[test]
#[ignore = "slow: computes 400 layout histories"]
fn weights_and_zones_meet_the_wider_targets() {
    let histories = (
        (1_u64..=6, 3_u64..=100),
        vec(1_u32..=4, 100),
        prop_oneof![Just(64), Just(1024)],
        sizes(),
        vec(drafts(4, 6), 1..12),
    );
    let mut runner = TestRunner::deterministic();
    // Keyed by the partition count and by whether all buckets have the same replication factor.
    let mut excesses: BTreeMap<(u32, bool), Vec<f64>> = BTreeMap::new();
    for number in 0..400 {
        let history = histories.new_tree(&mut runner).expect("a history").current();
        let ((zones, count), weights, partitions, sizes, drafts) = history;
        let start = (0..count).map(|n| member(n, n * 7 % 11 % zones, weights[n as usize]));
        let outcome =
            apply_all(form(start, partitions, &sizes), &drafts, |before, after, joiner| {
                let old = Ring::of_owners(before);
                let new = Ring::of_owners(after);
                for n in after.sizes() {
                    new.check_zones(n)?;
                    new.check_loads(n, 1.25)?;
                    if let Some(joiner) = joiner {
                        let of_kind = excesses.entry((partitions, after.sizes().len() == 1));
                        of_kind.or_default().push(excess(&old, &new, joiner, n));
                    }
                }
                Ok(())
            });
        outcome.unwrap_or_else(|missed| panic!("history {number}: {missed}"));
    }
    for ((partitions, one_size), excesses) in excesses {
        let over = excesses.iter().filter(|excess| **excess > 0.0).count();
        let worst = excesses.iter().copied().fold(f64::NEG_INFINITY, f64::max);
        let joins = excesses.len();
        let what = format!("{partitions} partitions, one size: {one_size}");
        let summary =
            format!("{what}: {over} of {joins} joins move too much, the worst {worst} slots");
        // Replication factors share a prefix of each owner list, so balancing one also moves slots
        // of the others.
        let allowed = if partitions == 1024 && one_size { 0 } else { joins / 50 };
        assert!(joins > 100 && over <= allowed && worst <= 32.0, "{summary}");
    }
}
