//! Views that begin reap rounds: their trace is in every later view, whatever decrees do meanwhile.

use std::sync::Arc;

use cartwheel_protocol::{
    Fact,
    id::{AddId, NodeId},
    key::{Key, Partition},
    membership::{
        Ballot, Decree, MemberEffect, MemberInput, MemberMessage, Membership, Proposal, Saved, Vote,
    },
    object::Digest,
    reap_page::{ReapPage, ReapScope, Reapable, Reaped},
    view::{Raise, View, ViewId},
};
use cartwheel_simulator::scripted::members::{Members, bucket, change, with_seeds};

use crate::raises::{first_of_three, saves, step, told, weight};

const FLOOR: Option<AddId> = Some(AddId(7));

/// A page with any key: which one does not matter here.
fn page() -> Arc<ReapPage> {
    let key = Key::new(bucket(2, 2).name, &b"k"[..]);
    let item = Reapable { key, digest: Digest(1), scope: ReapScope::Whole };
    Arc::new(ReapPage { partition: Partition(0), items: [item].into() })
}

fn want_floor(cluster: &mut Members, node: u64, view: ViewId, floor: AddId) {
    let fact = Fact::Reap { view, page: page(), floor: Some(floor) };
    cluster.report(node, fact);
}

/// A machine ten years ahead used a cart and reaped: every addition in the cluster was refused as
/// too old until then.
#[test]
fn no_floor_lies_beyond_the_least_of_all_clocks() {
    const HOUR_MS: u64 = 3_600_000;
    let floor = |hours: u64| AddId(u128::from(hours * HOUR_MS) << 80);
    let floor_at = |c: &Members, node| c.view(node).and_then(|view| view.reaped().floor);
    with_seeds(0..20, |seed, rules| {
        let mut cluster = Members::new(seed, rules, 3, bucket(2, 2));
        for (node, hours) in [(1, 20), (2, 20), (3, 10)] {
            cluster.set_clock(node, hours * HOUR_MS);
        }
        cluster.run(2_000)?;
        let view = cluster.view_id(1).expect("it has a view");
        want_floor(&mut cluster, 1, view, floor(15));
        cluster.run(5_000)?;
        assert_eq!(floor_at(&cluster, 1), None, "n3's clock is five hours behind it");
        want_floor(&mut cluster, 1, view, floor(10));
        let begins = |c: &Members| floor_at(c, 2) == Some(floor(10));
        cluster.wait(10_000, "a round begins whose floor is of the past", begins)
    });
}

/// Has a shard ask for a round above this view. Returns the state that is to be saved then.
fn want(node: &mut Membership, view: ViewId) -> Option<(Arc<Saved>, MemberInput)> {
    let fact = Fact::Reap { view, page: page(), floor: FLOOR };
    let effects = step(node, MemberInput::Report { shard: 0, fact });
    saves(&effects).pop().map(|(saved, ticket)| (saved, MemberInput::Synced(ticket)))
}

/// The view that the shards are given.
fn given(effects: &[MemberEffect]) -> Option<Arc<View>> {
    effects.iter().find_map(|effect| match effect {
        MemberEffect::View(view) => Some(view.clone()),
        MemberEffect::Send { .. }
        | MemberEffect::Save { .. }
        | MemberEffect::Suspect { .. }
        | MemberEffect::Addresses
        | MemberEffect::Displaced(_)
        | MemberEffect::Disagrees { .. }
        | MemberEffect::SetTimer { .. }
        | MemberEffect::ReadClock { .. }
        | MemberEffect::Choose { .. } => None,
    })
}

fn decree(reaped: Reaped) -> Decree {
    Decree::Joint { commands: [change(1, 1, weight(5))].into(), withdrawn: [].into(), reaped }
}

/// Has the second member ask for a vote. Returns whether it is given.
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
fn a_round_begins_with_a_raised_view_that_names_its_page() {
    let (mut node, view) = first_of_three();
    let (saved, synced) = want(&mut node, view.id()).expect("the view is raised");
    let id = ViewId { raise: Raise { number: 1, by: NodeId(1) }, ..view.id() };
    assert_eq!(saved.view.id(), id);
    assert_eq!(saved.view.page(), Some(&page()));
    assert_eq!(saved.view.reaped(), Reaped { fence: Some(id), floor: FLOOR });
    let effects = step(&mut node, synced);
    assert_eq!(told(&effects), [(2, id), (3, id)]);
    assert_eq!(given(&effects).as_ref(), Some(&saved.view));
    // A later raise has no page, and carries the trace of this round.
    let fact = Fact::Damaged(id);
    let effects = step(&mut node, MemberInput::Report { shard: 0, fact });
    let (later, _) = saves(&effects).pop().expect("the view is raised");
    assert_eq!((later.view.page(), later.view.reaped()), (None, saved.view.reaped()));
}

#[test]
fn there_is_no_round_above_an_older_view_nor_while_the_layout_changes_nor_for_who_has_voted() {
    let (mut node, view) = first_of_three();
    let joint = Arc::new(View::clone(&view)).layout().step(&[weight(5)], false).expect("it fits");
    let joint = view.joint(1, Arc::new(joint), Default::default(), Reaped::default());
    let mut changing = first_of_three().0;
    let message = MemberMessage::View(Arc::new(joint.clone()));
    let effects = step(&mut changing, MemberInput::Message { from: NodeId(2), message });
    let (_, ticket) = saves(&effects).pop().expect("the joint view is saved");
    step(&mut changing, MemberInput::Synced(ticket));
    assert!(want(&mut changing, joint.id()).is_none(), "the layout changes");
    assert!(want(&mut changing, view.id()).is_none(), "the view is another");
    assert!(votes(&mut node, view.id(), 1, decree(Reaped::default()), false));
    assert!(want(&mut node, view.id()).is_none(), "it has voted");
}

#[test]
fn who_has_voted_takes_no_part_in_a_round() {
    let (mut node, view) = first_of_three();
    assert!(votes(&mut node, view.id(), 1, decree(Reaped::default()), false));
    let round = Arc::new(view.reaping(NodeId(2), page(), FLOOR));
    let message = MemberMessage::View(round.clone());
    let effects = step(&mut node, MemberInput::Message { from: NodeId(2), message });
    let (saved, ticket) = saves(&effects).pop().expect("the view is saved");
    assert_eq!(saved.view, round, "others may yet hear of it from here");
    let effects = step(&mut node, MemberInput::Synced(ticket));
    assert_eq!(given(&effects), Some(Arc::new(round.without_page())), "its shards judge nothing");
}

#[test]
fn an_acceptor_votes_for_no_decree_that_forgets_a_round_unless_it_is_bound() {
    let (mut node, view) = first_of_three();
    let (saved, synced) = want(&mut node, view.id()).expect("the view is raised");
    let known = saved.view.reaped();
    // First while the view is being saved, and again when the node goes by it.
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
fn what_a_decree_leads_to_carries_what_the_decree_names() {
    let (_, view) = first_of_three();
    let reaping = view.reaping(NodeId(2), page(), FLOOR);
    let reaped = reaping.reaped();
    // Every node makes the same view of the decree, whether it has come to the round's view or not.
    let outcomes = [&*view, &reaping].map(|before| {
        cartwheel_protocol::membership::outcome(before, &decree(reaped)).expect("it fits")
    });
    assert_eq!(outcomes[0], outcomes[1]);
    let finished = outcomes[0].finished().expect("there is a change to finish");
    assert_eq!((outcomes[0].reaped(), finished.reaped()), (reaped, reaped));
}
