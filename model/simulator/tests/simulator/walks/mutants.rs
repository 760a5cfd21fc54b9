//! Mutants: for each disabled membership rule, some seed must find a violation.

use cartwheel_properties::Property;
use cartwheel_protocol::mutants::{self, Mutant};

use super::agreement::{walk, walk_amended, walk_read_one, walk_reaped, walk_rivals};

/// Asserts that some seed makes the mutant violate `property`.
fn assert_detected(mutant: Mutant, property: Property, run: impl Fn(u64) -> Result<(), String>) {
    const SEEDS: u64 = 1_000;
    let _guard = mutants::enable(Some(mutant));
    let seen = (0..SEEDS).find_map(|seed| Some((seed, run(seed).err()?)));
    let (seed, why) = seen.unwrap_or_else(|| panic!("{mutant} survives {SEEDS} seeds"));
    assert!(why.contains(property.name()), "{mutant}, seed {seed}: {why}");
    assert!(why.contains(" adopts "), "{mutant}, seed {seed} has no event log: {why}");
}

#[test]
fn conflicting_decrees_are_detected() {
    assert_detected(Mutant::AcceptorForgetsVotes, Property::MembersAgreeOnViews, walk_rivals);
}

#[test]
fn forgotten_decree_is_detected() {
    assert_detected(Mutant::VoteOnEarlierDecree, Property::MembersAgreeOnViews, walk_rivals);
}

#[test]
fn view_bump_that_forgets_votes_is_detected() {
    assert_detected(Mutant::BumpForgetsVotes, Property::MembersAgreeOnViews, walk_rivals);
}

#[test]
fn unpersisted_view_is_detected() {
    assert_detected(Mutant::ViewNotPersisted, Property::ViewsAreMonotonic, walk);
}

#[test]
fn gossip_that_overwrites_newer_state_is_detected() {
    assert_detected(Mutant::GossipOverwritesNewer, Property::GossipStateIsMonotonic, walk);
}

#[test]
fn amendment_that_keeps_progress_is_detected() {
    let run = |seed| walk_amended(seed).map(|_| ());
    assert_detected(Mutant::AmendKeepsProgress, Property::ChangesWaitForShards, run);
}

#[test]
fn change_finished_without_a_quorum_is_detected() {
    assert_detected(Mutant::FinishBeforeAdoption, Property::ChangesReachQuorum, walk_read_one);
}

#[test]
fn reaping_with_a_pending_vote_is_detected() {
    let run = |seed| walk_reaped(seed).map(|_| ());
    assert_detected(Mutant::ReapIgnoresPendingVote, Property::ViewsKeepReapRounds, run);
}

#[test]
fn decree_that_forgets_a_reap_round_is_detected() {
    let run = |seed| walk_reaped(seed).map(|_| ());
    assert_detected(Mutant::DecreeIgnoresReapRound, Property::ViewsKeepReapRounds, run);
}
