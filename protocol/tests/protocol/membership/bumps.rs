//! View bumps: persistence, rate limiting and interaction with Paxos.

use std::sync::Arc;

use cartwheel_protocol::{
    Report,
    id::NodeId,
    membership::{
        Ballot, Decree, MemberConfig, MemberEffect, MemberInput, MemberMessage, MemberSyncToken,
        MemberTimer, Membership, PersistentState, Proposal, Vote,
    },
    reap_page::Reaped,
    ring::Command,
    view::{View, ViewBump, ViewId},
};
use cartwheel_simulator::scripted::members::{Members, bucket, change};

pub(crate) fn step(membership: &mut Membership, input: MemberInput) -> Vec<MemberEffect> {
    let mut effects = Vec::new();
    membership.step(input, &mut effects);
    effects
}

/// Starts n1 of a three-member cluster, and returns it with its view.
pub(crate) fn first_of_three() -> (Membership, Arc<View>) {
    let cluster = Members::new(0, 3, bucket(2, 2));
    let view = cluster.view(1).expect("a view").clone();
    let config = MemberConfig { shards: 2, ..MemberConfig::new("n1", "host:1") };
    let mut node = Membership::new(NodeId(1), config);
    step(&mut node, MemberInput::Start(Some(Arc::new(PersistentState::new(view.clone())))));
    (node, view)
}

fn bump_by(number: u64, node: u64) -> ViewBump {
    ViewBump { number, by: NodeId(node) }
}

fn report_corruption(node: &mut Membership, shard: u16, view: ViewId) -> Vec<MemberEffect> {
    step(node, MemberInput::Report { shard, report: Report::Corrupt(view) })
}

/// Extracts the state and the token of each `Save` effect.
pub(crate) fn saves(effects: &[MemberEffect]) -> Vec<(Arc<PersistentState>, MemberSyncToken)> {
    let save = |effect: &MemberEffect| {
        let MemberEffect::Save { saved, token } = effect else { return None };
        Some((saved.clone(), token.clone()))
    };
    effects.iter().filter_map(save).collect()
}

/// Extracts the recipient and the view id of each `View` message.
pub(crate) fn sent_views(effects: &[MemberEffect]) -> Vec<(u64, ViewId)> {
    let view_to = |effect: &MemberEffect| {
        let MemberEffect::Send { to, message: MemberMessage::View(view) } = effect else {
            return None;
        };
        Some((to.0, view.id()))
    };
    effects.iter().filter_map(view_to).collect()
}

#[test]
fn bumped_view_is_persisted_before_use_and_broadcast() {
    let (mut node, view) = first_of_three();
    let effects = report_corruption(&mut node, 0, view.id());
    let bumped = ViewId { bump: bump_by(1, 1), ..view.id() };
    let [(saved, token)] = &saves(&effects)[..] else { panic!("one view is saved") };
    assert_eq!(saved.view.id(), bumped);
    assert_eq!(saved.view.layout(), view.layout());
    assert_eq!(sent_views(&effects), [], "no broadcast before the fsync");
    assert_eq!(node.view().map(|view| view.id()), Some(view.id()));
    let effects = step(&mut node, MemberInput::Synced(token.clone()));
    assert_eq!(sent_views(&effects), [(2, bumped), (3, bumped)]);
    assert!(effects.contains(&MemberEffect::View(saved.view.clone())), "shards get the view");
}

#[test]
fn bumps_are_coalesced_and_limited_to_one_per_period() {
    let (mut node, view) = first_of_three();
    let first = saves(&report_corruption(&mut node, 0, view.id()));
    assert_eq!(saves(&report_corruption(&mut node, 1, view.id())), [], "a bump is in progress");
    step(&mut node, MemberInput::Synced(first[0].1.clone()));
    assert_eq!(saves(&report_corruption(&mut node, 1, view.id())), [], "already bumped");
    let bumped = first[0].0.view.id();
    assert_eq!(saves(&report_corruption(&mut node, 1, bumped)), [], "one bump per period");
    let effects = step(&mut node, MemberInput::Timeout(MemberTimer::Gossip));
    let [(saved, _)] = &saves(&effects)[..] else { panic!("expected a bump in the next period") };
    assert_eq!(saved.view.id().bump, bump_by(2, 1));
    let effects = step(&mut node, MemberInput::Timeout(MemberTimer::Gossip));
    assert_eq!(saves(&effects), [], "no shard is waiting");
}

#[test]
fn vote_survives_a_view_bump() {
    let (mut node, view) = first_of_three();
    let ballot = |round, proposer| Ballot { round, proposer };
    let decree = Decree::Joint {
        commands: [change(1, 1, weight(5))].into(),
        withdrawn: [].into(),
        reaped: Reaped::default(),
    };
    let from_two = |message| MemberInput::Message { from: NodeId(2), message };
    let proposal = Proposal { decree: decree.clone(), is_bound: false };
    step(&mut node, from_two(MemberMessage::Accept(view.id(), ballot(1, 2), proposal)));
    let given = Some(Vote { ballot: ballot(1, 2), decree });
    let bump = saves(&report_corruption(&mut node, 0, view.id())).pop().expect("it is saved");
    assert_eq!(bump.0.accepted, given, "a crash keeps the vote");
    // Send a `Prepare` with the view id from before the bump: once while the bumped view is being
    // persisted, and once after it is installed.
    let asks = |node: &mut Membership, round| {
        let effects = step(node, from_two(MemberMessage::Prepare(view.id(), ballot(round, 3))));
        let (saved, token) = saves(&effects).pop().expect("a promise is saved");
        assert_eq!(saved.view.id().bump, bump_by(1, 1), "the bumped view is not overwritten");
        let MemberSyncToken::Send { message, .. } = token else { panic!("a promise is sent") };
        message
    };
    for round in [2, 3] {
        let MemberMessage::Promise(_, at, vote) = asks(&mut node, round) else {
            panic!("expected a promise");
        };
        assert_eq!((at, vote), (ballot(round, 3), given.clone()));
        step(&mut node, MemberInput::Synced(bump.1.clone()));
    }
}

#[test]
fn decree_resets_the_bump_counter() {
    let (_, view) = first_of_three();
    let bumped = view.bumped(NodeId(1)).bumped(NodeId(2));
    assert_eq!(bumped.id().bump, bump_by(2, 2));
    let next = bumped.layout().step(&[weight(5)], false).expect("a valid change");
    let joint = bumped.joint(1, Arc::new(next), Default::default(), Reaped::default());
    let finished = joint.bumped(NodeId(3)).finished().expect("there is a change to finish");
    for after in [joint.id(), finished.id()] {
        assert_eq!(after.bump, ViewBump::NONE);
        assert!(after > bumped.id());
    }
}

pub(crate) fn weight(weight: u32) -> Command {
    Command::Weight(NodeId(1), weight)
}
