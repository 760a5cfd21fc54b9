//! Reap rounds: every later view inherits a round's fence and floor, even with concurrent decrees.

use std::sync::Arc;

use cartwheel_protocol::{
    Report,
    id::{AddId, NodeId},
    key::{Key, Partition},
    membership::{
        Ballot, Decree, MemberEffect, MemberInput, MemberMessage, MemberTimer, Membership,
        PersistentState, Proposal, Vote,
    },
    object::Digest,
    reap_page::{ReapPage, ReapScope, Reapable, Reaped},
    view::{View, ViewBump, ViewId},
};
use cartwheel_simulator::scripted::members::{Members, bucket, change, with_seeds};

use super::bumps::{first_of_three, saves, sent_views, step, weight};

const FLOOR: Option<AddId> = Some(AddId(7));

/// A reap page with one arbitrary key.
fn page() -> Arc<ReapPage> {
    let key = Key::new(bucket(2, 2).name, &b"k"[..]);
    let item = Reapable { key, digest: Digest(1), scope: ReapScope::Whole };
    Arc::new(ReapPage { partition: Partition(0), items: [item].into() })
}

/// Regression: a node whose clock was two days ahead reaped a cart, after which the cluster refused
/// retries that were seconds old.
#[test]
fn floor_is_at_most_the_slowest_clock_minus_the_minimum_age() {
    const HOUR_MS: u64 = 3_600_000;
    let floor_at = |c: &Members, node| c.view(node).and_then(|view| view.reaped().floor);
    with_seeds(0..20, |seed| {
        let mut cluster = Members::new(seed, 3, bucket(2, 2));
        for (node, hours) in [(1, 20), (2, 20), (3, 10)] {
            cluster.set_clock(node, hours * HOUR_MS);
        }
        cluster.run(2_000)?;
        for (wanted, allowed) in [(5, 5), (9, 8)] {
            let view = cluster.view_id(1).expect("the node has a view");
            let before = floor_at(&cluster, 1);
            let floor = Some(AddId::first_at(wanted * HOUR_MS));
            cluster.report(1, Report::Reap { view, page: page(), floor, min_age_ms: 2 * HOUR_MS });
            cluster.wait(10_000, "a round starts", |c| floor_at(c, 1) != before)?;
            assert_eq!(floor_at(&cluster, 1).map(|floor| floor.time_ms() / HOUR_MS), Some(allowed));
        }
        Ok(())
    });
}

#[test]
fn round_starts_although_the_clocks_are_read_in_different_gossip_periods() {
    let (mut node, view) = first_of_three();
    let floor = Some(AddId::first_at(5));
    let report = Report::Reap { view: view.id(), page: page(), floor, min_age_ms: 0 };
    step(&mut node, MemberInput::Report { shard: 0, report });
    let mut effects = step(&mut node, MemberInput::Clock { asker: NodeId(1), now_ms: 9 });
    for from in [NodeId(2), NodeId(3)] {
        step(&mut node, MemberInput::Timeout(MemberTimer::Gossip));
        effects = step(&mut node, MemberInput::Message { from, message: MemberMessage::Clock(9) });
    }
    let (saved, _) = saves(&effects).pop().expect("the view is bumped");
    assert_eq!(saved.view.reaped().floor, floor);
}

/// Requests a reap round in `view`. If one starts, returns the state to persist and the input that
/// completes the fsync.
fn request_round(
    node: &mut Membership,
    view: ViewId,
) -> Option<(Arc<PersistentState>, MemberInput)> {
    let report = Report::Reap { view, page: page(), floor: FLOOR, min_age_ms: 0 };
    let effects = step(node, MemberInput::Report { shard: 0, report });
    saves(&effects).pop().map(|(saved, token)| (saved, MemberInput::Synced(token)))
}

/// Extracts the view that is installed in the shards.
fn installed_view(effects: &[MemberEffect]) -> Option<Arc<View>> {
    effects.iter().find_map(|effect| {
        let MemberEffect::View(view) = effect else { return None };
        Some(view.clone())
    })
}

fn decree(reaped: Reaped) -> Decree {
    Decree::Joint { commands: [change(1, 1, weight(5))].into(), withdrawn: [].into(), reaped }
}

/// Delivers an `Accept` from n2, and returns whether the node votes for it.
fn votes(node: &mut Membership, after: ViewId, round: u64, decree: Decree, is_bound: bool) -> bool {
    let ballot = Ballot { round, proposer: 2 };
    let message =
        MemberMessage::Accept(after, ballot, Proposal { decree: decree.clone(), is_bound });
    let effects = step(node, MemberInput::Message { from: NodeId(2), message });
    saves(&effects)
        .iter()
        .any(|(saved, _)| saved.accepted == Some(Vote { ballot, decree: decree.clone() }))
}

#[test]
fn round_starts_with_a_bumped_view_that_carries_its_page() {
    let (mut node, view) = first_of_three();
    let (saved, synced) = request_round(&mut node, view.id()).expect("the view is bumped");
    let id = ViewId { bump: ViewBump { number: 1, by: NodeId(1) }, ..view.id() };
    assert_eq!(saved.view.id(), id);
    assert_eq!(saved.view.page(), Some(&page()));
    assert_eq!(saved.view.reaped(), Reaped { fence: Some(id), floor: FLOOR });
    let effects = step(&mut node, synced);
    assert_eq!(sent_views(&effects), [(2, id), (3, id)]);
    assert_eq!(installed_view(&effects).as_ref(), Some(&saved.view));
    // A later bump has no page, but inherits this round's fence and floor.
    let report = Report::Corrupt(id);
    let effects = step(&mut node, MemberInput::Report { shard: 0, report });
    let (later, _) = saves(&effects).pop().expect("the view is bumped");
    assert_eq!((later.view.page(), later.view.reaped()), (None, saved.view.reaped()));
}

#[test]
fn no_round_starts_in_a_stale_or_joint_view_or_after_a_vote() {
    let (mut node, view) = first_of_three();
    let joint =
        Arc::new(View::clone(&view)).layout().step(&[weight(5)], false).expect("a valid change");
    let joint = view.joint(1, Arc::new(joint), Default::default(), Reaped::default());
    let mut changing = first_of_three().0;
    let message = MemberMessage::View(Arc::new(joint.clone()));
    let effects = step(&mut changing, MemberInput::Message { from: NodeId(2), message });
    let (_, token) = saves(&effects).pop().expect("the joint view is saved");
    step(&mut changing, MemberInput::Synced(token));
    assert!(request_round(&mut changing, joint.id()).is_none(), "the layout changes");
    assert!(request_round(&mut changing, view.id()).is_none(), "the view is stale");
    assert!(votes(&mut node, view.id(), 1, decree(Reaped::default()), false));
    assert!(request_round(&mut node, view.id()).is_none(), "it has voted");
}

#[test]
fn node_that_has_voted_is_excluded_from_a_round() {
    let (mut node, view) = first_of_three();
    assert!(votes(&mut node, view.id(), 1, decree(Reaped::default()), false));
    let round = Arc::new(view.reaping(NodeId(2), page(), FLOOR));
    let message = MemberMessage::View(round.clone());
    let effects = step(&mut node, MemberInput::Message { from: NodeId(2), message });
    let (saved, token) = saves(&effects).pop().expect("the view is saved");
    assert_eq!(saved.view, round, "the page is kept for peers");
    let effects = step(&mut node, MemberInput::Synced(token));
    assert_eq!(
        installed_view(&effects),
        Some(Arc::new(round.without_page())),
        "the shards get no page"
    );
}

#[test]
fn acceptor_ignores_unbound_proposals_that_lose_a_round() {
    let (mut node, view) = first_of_three();
    let (saved, synced) = request_round(&mut node, view.id()).expect("the view is bumped");
    let known = saved.view.reaped();
    // Check once while the view is being persisted, and once after it is installed.
    for round in [1, 2] {
        assert!(!votes(&mut node, view.id(), round, decree(Reaped::default()), false));
        let lower = Reaped { floor: Some(AddId(6)), ..known };
        assert!(!votes(&mut node, view.id(), round, decree(lower), false));
        step(&mut node, synced.clone());
    }
    let mut bound = node.clone();
    assert!(votes(&mut bound, view.id(), 3, decree(Reaped::default()), true));
    assert!(votes(&mut node, saved.view.id(), 3, decree(known), false));
}

#[test]
fn view_inherits_the_fence_and_floor_of_its_decree() {
    let (_, view) = first_of_three();
    let reaping = view.reaping(NodeId(2), page(), FLOOR);
    let reaped = reaping.reaped();
    // The decree yields the same view whether or not a node has adopted the round's view.
    let outcomes = [&*view, &reaping].map(|before| {
        cartwheel_protocol::membership::outcome(before, &decree(reaped)).expect("a valid change")
    });
    assert_eq!(outcomes[0], outcomes[1]);
    let finished = outcomes[0].finished().expect("there is a change to finish");
    assert_eq!((outcomes[0].reaped(), finished.reaped()), (reaped, reaped));
}
