//! Laws of the merge, checked on states that replicas can reach (C1, V4, V5).
//!
//! Each law is a function of a history. With the cargo feature `mutants` the same law is shown to
//! reject a core that breaks a rule.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use cartwheel_protocol::{
    id::{AddId, Incarnation, PutId},
    object::{Addition, Entry, MergePolicy, Object, Value},
    vector_clock::{Actor, Dot, VersionVector},
};
use proptest::{
    collection::vec,
    prelude::*,
    test_runner::{TestCaseError, TestCaseResult, TestRunner},
};

use crate::support::history::{Shape, Step, World};

/// A property that is checked against one history.
type Law = fn(Shape, &[Step]) -> TestCaseResult;

fn live(object: &Object) -> BTreeMap<Dot, Entry> {
    object.entries().iter().cloned().collect()
}

fn live_add_ids(object: &Object) -> BTreeSet<AddId> {
    object.additions().iter().map(|addition| addition.add_id).collect()
}

fn add_id(entry: &Entry) -> Option<AddId> {
    match entry {
        Entry::Addition(addition) => Some(addition.add_id),
        Entry::Value(_) => None,
    }
}

/// A naive reference implementation of the merge.
fn merge_by_definition(a: &Object, b: &Object) -> Object {
    let left = live(a);
    let right = live(b);
    let cancelled: BTreeSet<AddId> = a.cancelled().iter().chain(b.cancelled()).copied().collect();
    let mut entries: BTreeMap<Dot, Entry> = BTreeMap::new();
    for (dot, entry) in left.iter().chain(&right) {
        let here = left.contains_key(dot) || !a.seen().covers(*dot);
        let there = right.contains_key(dot) || !b.seen().covers(*dot);
        if here && there && add_id(entry).is_none_or(|id| !cancelled.contains(&id)) {
            entries.insert(*dot, entry.clone());
        }
    }
    let seen = a.seen().dots().iter().chain(b.seen().dots());
    Object::from_parts(
        VersionVector::from_dots(seen.copied()),
        entries.into_iter().collect(),
        cancelled.into_iter().collect(),
    )
}

/// Samples a history's states, including the final state of each replica.
fn sample(world: &World) -> Vec<Object> {
    let mut states = world.copies();
    states.extend(world.states.iter().rev().step_by(3).take(6).cloned());
    states.sort();
    states.dedup();
    states
}

/// The merge is idempotent, commutative and associative, and loses no dot.
fn is_a_join(shape: Shape, history: &[Step]) -> TestCaseResult {
    let world = World::after(shape, history);
    let merge = |a: &Object, b: &Object| a.merge(b, world.policy);
    let states = sample(&world);
    for a in &states {
        prop_assert_eq!(&merge(a, a), a, "idempotent");
        prop_assert_eq!(&merge(a, &Object::new()), a, "the new object is neutral");
        for b in &states {
            let ab = merge(a, b);
            prop_assert_eq!(&ab, &merge(b, a), "commutative: {} and {}", a, b);
            prop_assert_eq!(&merge(a, &ab), &ab, "absorbing: {} and {}", a, b);
            prop_assert!(ab.seen().includes(a.seen()) && ab.seen().includes(b.seen()));
            for c in &states {
                let left = merge(&ab, c);
                let right = merge(a, &merge(b, c));
                prop_assert_eq!(left, right, "associative: {}, {} and {}", a, b, c);
            }
        }
    }
    Ok(())
}

/// The merge is monotone: `a ≤ b` implies `merge(a, c) ≤ merge(b, c)`.
fn is_monotone(shape: Shape, history: &[Step]) -> TestCaseResult {
    let world = World::after(shape, history);
    let merge = |a: &Object, b: &Object| a.merge(b, world.policy);
    let states = sample(&world);
    for a in &states {
        for b in states.iter().filter(|b| merge(a, b) == **b) {
            for c in &states {
                let low = merge(a, c);
                let high = merge(b, c);
                prop_assert_eq!(&merge(&low, &high), &high, "{} below {}, with {}", a, b, c);
            }
        }
    }
    Ok(())
}

/// The merge agrees with the reference implementation.
fn follows_its_definition(shape: Shape, history: &[Step]) -> TestCaseResult {
    let world = World::after(shape, history);
    let states = sample(&world);
    for a in &states {
        for b in &states {
            let merged = a.merge(b, world.policy);
            prop_assert_eq!(merged, merge_by_definition(a, b), "{} and {}", a, b);
        }
    }
    Ok(())
}

/// When all copies are merged, the live dots are those that no context of a write covers.
fn drops_what_contexts_cover(shape: Shape, history: &[Step]) -> TestCaseResult {
    let world = World::after(shape, history);
    let left: BTreeSet<Dot> = live(&world.merged()).into_keys().collect();
    let made = world.made.iter().copied();
    let expected: BTreeSet<Dot> = made.filter(|dot| !world.used.covers(*dot)).collect();
    prop_assert_eq!(left, expected);
    Ok(())
}

/// The merge of all replicas contains exactly the additions that were never cancelled.
fn shows_what_was_not_cancelled(shape: Shape, history: &[Step]) -> TestCaseResult {
    let world = World::after(shape, history);
    let expected: BTreeSet<AddId> = world.added.difference(&world.cancelled).copied().collect();
    prop_assert_eq!(live_add_ids(&world.merged()), expected);
    Ok(())
}

/// Replicas that merge each other's states converge to a fixed point.
fn converges(shape: Shape, history: &[Step]) -> TestCaseResult {
    let world = World::after(shape, history);
    let mut copies = world.copies();
    // A merge makes no entry that a later merge removes, so a few rounds are enough.
    for _ in 0..4 {
        for at in 0..copies.len() {
            let other = copies[(at + 1) % copies.len()].clone();
            copies[at] = copies[at].merge(&other, world.policy);
        }
    }
    for copy in &copies {
        prop_assert_eq!(copy, &copies[0]);
        prop_assert_eq!(&copy.merge(&copies[0], world.policy), &copies[0]);
    }
    Ok(())
}

/// A put removes exactly the entries that its context covers, and adds its own.
fn puts_exactly(shape: Shape, history: &[Step]) -> TestCaseResult {
    each_write(shape, history, |policy, before, other| {
        let context = other.seen();
        let fresh = fresh_dot(before, other);
        let value = Value { put_id: PutId(99), time_us: 99, bytes: Arc::from(*b"new") };
        let after = before.put(policy, context, fresh, value.clone());
        let mut expected = live(before);
        expected.retain(|dot, _| !context.covers(*dot));
        let deleted = before.delete(context);
        prop_assert_eq!(&live(&deleted), &expected);
        prop_assert_eq!(deleted.seen(), &before.seen().join(context));
        expected.insert(fresh, Entry::Value(value));
        prop_assert_eq!(live(&after), expected);
        prop_assert_eq!(after.seen(), &before.seen().join(context).with(fresh));
        Ok(())
    })
}

/// A cart change removes exactly the listed additions, remembers their ids, and adds its own entry.
fn changes_exactly(shape: Shape, history: &[Step]) -> TestCaseResult {
    each_write(shape, history, |_, before, other| {
        // Some of these are in the cart, and some are not.
        let named: Vec<AddId> =
            live_add_ids(other).into_iter().step_by(2).chain([AddId(77)]).collect();
        let fresh = fresh_dot(before, other);
        let added = Addition::new(AddId(99), "new", 1);
        let after = before.change(&named, Some((fresh, added.clone())));
        let mut expected = live(before);
        expected.retain(|_, entry| add_id(entry).is_none_or(|id| !named.contains(&id)));
        prop_assert_eq!(&live(&before.change(&named, None)), &expected);
        expected.insert(fresh, Entry::Addition(added));
        prop_assert_eq!(live(&after), expected);
        prop_assert_eq!(after.seen(), &before.seen().with(fresh), "no context is joined");
        for add_id in &named {
            prop_assert!(after.knows(*add_id), "{} is forgotten", add_id);
        }
        Ok(())
    })
}

/// Calls `check` for each pair of sampled states: the one written to, and the one the client read.
fn each_write(
    shape: Shape,
    history: &[Step],
    check: impl Fn(MergePolicy, &Object, &Object) -> TestCaseResult,
) -> TestCaseResult {
    let world = World::after(shape, history);
    let states = sample(&world);
    states.iter().try_for_each(|before| {
        states.iter().try_for_each(|other| check(world.policy, before, other))
    })
}

/// A dot that neither object has seen.
fn fresh_dot(a: &Object, b: &Object) -> Dot {
    let actor = Actor { incarnation: Incarnation(1), n: 1_000 };
    debug_assert!(a.seen().counter(actor) == 0 && b.seen().counter(actor) == 0);
    Dot { actor, counter: 1 }
}

/// A last-write-wins register converges to the latest put. The higher put id breaks ties.
fn ends_with_the_latest(shape: Shape, history: &[Step]) -> TestCaseResult {
    let world = World::after(shape, history);
    let merged = world.merged();
    let values = merged.values();
    let left: Vec<_> = values.iter().map(|value| (value.time_us, value.put_id)).collect();
    let latest: Vec<_> = world.puts.last().copied().into_iter().collect();
    prop_assert_eq!(left, latest);
    Ok(())
}

/// Searches for a history that violates `law`. With `losses`, replicas may roll back.
fn search(law: Law, shape: Shape, losses: bool) -> Result<(), String> {
    let config = ProptestConfig { cases: 1_000, failure_persistence: None, ..Default::default() };
    let mut runner = TestRunner::new(config);
    let run = |history: Vec<Step>| -> Result<(), TestCaseError> { law(shape, &history) };
    runner.run(&shape.histories(losses), run).map_err(|error| error.to_string())
}

fn holds(law: Law, shape: Shape, losses: bool) {
    if let Err(why) = search(law, shape, losses) {
        panic!("{why}");
    }
}

#[test]
fn merging_is_a_join_on_reachable_states() {
    holds(is_a_join, Shape::Register, true);
    holds(is_a_join, Shape::Cart, true);
}

#[test]
fn merging_is_monotone_on_reachable_states() {
    holds(is_monotone, Shape::Register, true);
    holds(is_monotone, Shape::Cart, true);
}

#[test]
fn merging_follows_its_definition() {
    holds(follows_its_definition, Shape::Register, true);
    holds(follows_its_definition, Shape::Cart, true);
}

#[test]
fn a_put_drops_exactly_what_its_context_covers() {
    holds(drops_what_contexts_cover, Shape::Register, false);
    holds(puts_exactly, Shape::Register, true);
}

#[test]
fn a_cancel_removes_exactly_what_it_names() {
    holds(shows_what_was_not_cancelled, Shape::Cart, false);
    holds(changes_exactly, Shape::Cart, true);
}

#[test]
fn replicas_of_every_bucket_type_converge() {
    holds(converges, Shape::Register, true);
    holds(converges, Shape::Cart, true);
    holds(converges, Shape::Latest, true);
}

#[test]
fn last_write_wins_converges_to_the_latest() {
    holds(ends_with_the_latest, Shape::Latest, false);
}

proptest! {
    /// Histories have too few ids for long runs that only one side has.
    #[test]
    fn cancelled_ids_merge_as_sets(lists in [0..64_u128, 0..64].map(|ids| vec(ids, 0..48))) {
        let policy = World::after(Shape::Cart, &[]).policy;
        let [a, b] = lists.map(|ids| {
            let cancelled = ids.into_iter().map(AddId).collect();
            Object::from_parts(VersionVector::default(), Vec::new(), cancelled)
        });
        let union: BTreeSet<_> = a.cancelled().iter().chain(b.cancelled()).copied().collect();
        let merged = a.merge(&b, policy);
        prop_assert_eq!(merged.cancelled(), Vec::from_iter(union));
    }
}

/// Negative controls: the laws must reject mutants of the core.
#[cfg(feature = "mutants")]
mod mutants {
    use cartwheel_protocol::mutants::{Mutant, enable};

    use super::*;

    fn rejects(law: Law, shape: Shape, mutant: Mutant) {
        let _guard = enable(Some(mutant));
        let verdict = search(law, shape, false);
        assert!(verdict.is_err(), "{mutant} passes");
    }

    #[test]
    fn last_write_wins_is_rejected() {
        rejects(shows_what_was_not_cancelled, Shape::Cart, Mutant::LastWriteWins);
        rejects(drops_what_contexts_cover, Shape::Register, Mutant::LastWriteWins);
        rejects(follows_its_definition, Shape::Cart, Mutant::LastWriteWins);
    }

    #[test]
    fn put_overwrites_local_is_rejected() {
        rejects(drops_what_contexts_cover, Shape::Register, Mutant::PutOverwritesLocal);
        rejects(puts_exactly, Shape::Register, Mutant::PutOverwritesLocal);
    }

    #[test]
    fn trimmed_cancellations_are_rejected() {
        rejects(is_a_join, Shape::Cart, Mutant::TrimCancelledTooEarly);
        rejects(follows_its_definition, Shape::Cart, Mutant::TrimCancelledTooEarly);
    }

    #[test]
    fn forget_cancelled_is_rejected() {
        rejects(shows_what_was_not_cancelled, Shape::Cart, Mutant::ForgetCancelled);
        rejects(changes_exactly, Shape::Cart, Mutant::ForgetCancelled);
    }
}

/// On states that replicas cannot reach, the laws need not hold. That is why histories obey V1:
/// here one dot names two values, and the merge depends on the order.
#[test]
fn a_reused_dot_breaks_the_merge() {
    let history = [Step::Put { at: 0, context: None, put_id: 1, time_us: 1 }];
    let world = World::after(Shape::Register, &history);
    let a = world.merged();
    let (dot, _) = a.entries()[0].clone();
    let value = Value { put_id: PutId(2), time_us: 2, bytes: Arc::from(*b"other") };
    let b = Object::from_parts(a.seen().clone(), vec![(dot, Entry::Value(value))], Vec::new());
    assert_ne!(a.merge(&b, world.policy), b.merge(&a, world.policy));
}
