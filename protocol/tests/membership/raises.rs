//! Raised views: the same layouts go on under a new number, whatever decrees do meanwhile.

use std::sync::Arc;

use cartwheel_protocol::{
    Fact,
    id::NodeId,
    layout::Command,
    membership::{
        Ballot, Decree, MemberConfig, MemberEffect, MemberInput, MemberMessage, MemberTicket,
        MemberTimer, Membership, Proposal, Saved, Vote,
    },
    reap_page::Reaped,
    rules::Rules,
    view::{Raise, View, ViewId},
};
use cartwheel_simulator::scripted::members::{Members, bucket, change};

pub(crate) fn step(membership: &mut Membership, input: MemberInput) -> Vec<MemberEffect> {
    let mut effects = Vec::new();
    membership.step(input, &mut effects);
    effects
}

/// The first of three members as it starts.
pub(crate) fn first_of_three() -> (Membership, Arc<View>) {
    let cluster = Members::new(0, Rules::sound(), 3, bucket(2, 2));
    let view = cluster.view(1).expect("a view").clone();
    let config = MemberConfig { shards: 2, ..MemberConfig::new("n1", "host:1") };
    let mut node = Membership::new(NodeId(1), config);
    step(&mut node, MemberInput::Start(Some(Arc::new(Saved::new(view.clone())))));
    (node, view)
}

/// The raise with this number by a node.
fn raise_by(number: u64, node: u64) -> Raise {
    Raise { number, by: NodeId(node) }
}

fn damage(node: &mut Membership, shard: u16, view: ViewId) -> Vec<MemberEffect> {
    step(node, MemberInput::Report { shard, fact: Fact::Damaged(view) })
}

/// The states that are to be saved, with their tickets.
pub(crate) fn saves(effects: &[MemberEffect]) -> Vec<(Arc<Saved>, MemberTicket)> {
    let save = |effect: &MemberEffect| match effect {
        MemberEffect::Save { saved, ticket } => Some((saved.clone(), ticket.clone())),
        MemberEffect::Send { .. }
        | MemberEffect::View(_)
        | MemberEffect::Suspect { .. }
        | MemberEffect::Addresses
        | MemberEffect::Displaced(_)
        | MemberEffect::Disagrees { .. }
        | MemberEffect::ReadClock { .. }
        | MemberEffect::SetTimer { .. }
        | MemberEffect::Choose { .. } => None,
    };
    effects.iter().filter_map(save).collect()
}

/// The views that other nodes are told.
pub(crate) fn told(effects: &[MemberEffect]) -> Vec<(u64, ViewId)> {
    let view_to = |effect: &MemberEffect| match effect {
        MemberEffect::Send { to, message: MemberMessage::View(view) } => Some((to.0, view.id())),
        MemberEffect::Send { .. }
        | MemberEffect::Save { .. }
        | MemberEffect::View(_)
        | MemberEffect::Suspect { .. }
        | MemberEffect::Addresses
        | MemberEffect::Displaced(_)
        | MemberEffect::Disagrees { .. }
        | MemberEffect::ReadClock { .. }
        | MemberEffect::SetTimer { .. }
        | MemberEffect::Choose { .. } => None,
    };
    effects.iter().filter_map(view_to).collect()
}

#[test]
fn a_raised_view_is_saved_then_gone_by_and_told_to_everybody_listed() {
    let (mut node, view) = first_of_three();
    let effects = damage(&mut node, 0, view.id());
    let raised = ViewId { raise: raise_by(1, 1), ..view.id() };
    let [(saved, ticket)] = &saves(&effects)[..] else { panic!("one view is saved") };
    assert_eq!(saved.view.id(), raised);
    assert_eq!(saved.view.layout(), view.layout());
    assert_eq!(told(&effects), [], "nobody hears of it before it is on disk");
    assert_eq!(node.view().map(|view| view.id()), Some(view.id()));
    let effects = step(&mut node, MemberInput::Synced(ticket.clone()));
    assert_eq!(told(&effects), [(2, raised), (3, raised)]);
    assert!(effects.contains(&MemberEffect::View(saved.view.clone())), "the shards go by it");
}

#[test]
fn one_raise_is_for_all_that_wait_and_there_is_one_a_period() {
    let (mut node, view) = first_of_three();
    let first = saves(&damage(&mut node, 0, view.id()));
    assert_eq!(saves(&damage(&mut node, 1, view.id())), [], "it is under way");
    step(&mut node, MemberInput::Synced(first[0].1.clone()));
    assert_eq!(saves(&damage(&mut node, 1, view.id())), [], "there is a newer one");
    let raised = first[0].0.view.id();
    assert_eq!(saves(&damage(&mut node, 1, raised)), [], "this period has had its raise");
    let effects = step(&mut node, MemberInput::Timeout(MemberTimer::Gossip));
    let [(saved, _)] = &saves(&effects)[..] else { panic!("the next period has one") };
    assert_eq!(saved.view.id().raise, raise_by(2, 1));
    let effects = step(&mut node, MemberInput::Timeout(MemberTimer::Gossip));
    assert_eq!(saves(&effects), [], "nobody waits any more");
}

#[test]
fn a_vote_holds_on_in_a_raised_view() {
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
    let raise = saves(&damage(&mut node, 0, view.id())).pop().expect("it is saved");
    assert_eq!(raise.0.accepted, given, "a crash keeps the vote");
    // A message names the other view of the era, first while the raised view is being saved, and
    // again when the node goes by it.
    let asks = |node: &mut Membership, round| {
        let effects = step(node, from_two(MemberMessage::Prepare(view.id(), ballot(round, 3))));
        let (saved, ticket) = saves(&effects).pop().expect("a promise is saved");
        assert_eq!(saved.view.id().raise, raise_by(1, 1), "never over the newer view");
        let MemberTicket::Send { message, .. } = ticket else { panic!("a promise is sent") };
        message
    };
    for round in [2, 3] {
        let MemberMessage::Promise(_, at, vote) = asks(&mut node, round) else {
            panic!("it promises");
        };
        assert_eq!((at, vote), (ballot(round, 3), given.clone()));
        step(&mut node, MemberInput::Synced(raise.1.clone()));
    }
}

#[test]
fn what_a_decree_leads_to_is_not_raised() {
    let (_, view) = first_of_three();
    let raised = view.raised(NodeId(1)).raised(NodeId(2));
    assert_eq!(raised.id().raise, raise_by(2, 2));
    let next = raised.layout().step(&[weight(5)], false).expect("it fits");
    let joint = raised.joint(1, Arc::new(next), Default::default(), Reaped::default());
    let finished = joint.raised(NodeId(3)).finished().expect("there is a change to finish");
    for after in [joint.id(), finished.id()] {
        assert_eq!(after.raise, Raise::NONE);
        assert!(after > raised.id());
    }
}

pub(crate) fn weight(weight: u32) -> Command {
    Command::Weight(NodeId(1), weight)
}
