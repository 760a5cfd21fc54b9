//! Bugs that were found, each with the steps that showed it.

use std::sync::Arc;

use cartwheel_protocol::{
    id::{Incarnation, NodeId},
    key::Partitions,
    layout::{Command, Layout},
    membership::{
        Ballot, Beat, Choice, Decree, Disposition, Evidence, MemberConfig, MemberEffect,
        MemberInput, MemberMessage, MemberTimer, Membership, Proposal, Row, Run, Saved, Staged,
        StagedChange, Status, Vote,
    },
    rules::Rules,
    view::View,
};
use cartwheel_simulator::scripted::members::{Members, bucket, change, network, with_seeds};

use crate::raises::{first_of_three, saves};

const LONG: u64 = 60_000;

fn step(membership: &mut Membership, input: MemberInput) -> Vec<MemberEffect> {
    let mut effects = Vec::new();
    membership.step(input, &mut effects);
    effects
}

/// The view of three nodes, and the joint view in which this change is carried out.
fn views(staged: &Staged) -> (Arc<View>, Arc<View>) {
    let cluster = Members::new(0, Rules::sound(), 3, bucket(2, 2));
    let view = cluster.view(1).expect("a view").clone();
    let StagedChange::Change { command, .. } = &staged.change else { panic!("it changes nothing") };
    let next: Layout = view.layout().step(std::slice::from_ref(command), false).expect("it fits");
    let joint = view.joint(1, Arc::new(next), Default::default(), Default::default());
    (view, Arc::new(joint))
}

/// A promise that came while a newer view was being saved brought about a vote, which was saved
/// with the older view over the newer one: after a crash the node went back.
#[test]
fn a_vote_is_not_saved_over_a_newer_view() {
    let staged = change(1, 1, Command::Weight(NodeId(1), 5));
    let (view, joint) = views(&staged);
    let mut node = Membership::new(NodeId(1), MemberConfig::new("n1", "host:1"));
    step(&mut node, MemberInput::Start(Some(Arc::new(Saved::new(view.clone())))));
    step(&mut node, MemberInput::Stage(staged));
    step(&mut node, MemberInput::Chosen(Choice::Backoff, 0));
    let effects = step(&mut node, MemberInput::Timeout(MemberTimer::Propose));
    let own_promise = saves(&effects).pop().expect("its promise is saved first").1;
    step(&mut node, MemberInput::Synced(own_promise));
    let mut undisturbed = node.clone();
    let message = MemberMessage::View(joint.clone());
    let effects = step(&mut node, MemberInput::Message { from: NodeId(2), message });
    assert_eq!(saves(&effects).len(), 1, "the newer view is being saved");
    let ballot = Ballot { round: 1, proposer: 1 };
    let message = MemberMessage::Promise(view.id(), ballot, None);
    let promise = MemberInput::Message { from: NodeId(2), message };
    let effects = step(&mut undisturbed, promise.clone());
    assert_eq!(saves(&effects).len(), 1, "without a newer view it votes");
    let effects = step(&mut node, promise);
    assert_eq!(saves(&effects), [], "the newer view was saved over");
    let finish = Proposal { decree: Decree::Finish, is_bound: false };
    let message = MemberMessage::Accept(view.id(), ballot, finish);
    let effects = step(&mut node, MemberInput::Message { from: NodeId(2), message });
    assert_eq!(effects, []);
}

/// The proposer of a change died after one member had voted for it, and nobody remembered the
/// change: the vote stayed, no reap round completed any more, and the next change carried it out
/// first.
#[test]
fn a_vote_is_finished_although_its_proposer_has_forgotten_the_change() {
    with_seeds(0..50, finish_forgotten_vote);
}

#[cfg(feature = "mutants")]
#[test]
fn a_vote_that_nobody_finishes_is_noticed() {
    let rules = Rules::without(cartwheel_protocol::rules::Mutant::VoteNotDue);
    let why = (0..1_000).find_map(|seed| finish_forgotten_vote(seed, rules).err());
    assert!(why.as_ref().is_some_and(|why| why.contains("no vote is left")), "{why:?}");
}

fn finish_forgotten_vote(seed: u64, rules: Rules) -> Result<(), String> {
    let mut cluster = Members::new(seed, rules, 3, bucket(2, 2));
    let has_voted =
        |c: &Members, node: u64| c.saved(node).is_some_and(|saved| saved.accepted.is_some());
    cluster.run(2_000)?;
    cluster.cut(&[3]);
    cluster.stage(1, change(1, 1, Command::Weight(NodeId(2), 5)));
    cluster.wait(LONG, "n2 votes", |c| has_voted(c, 2))?;
    cluster.crash(1);
    cluster.heal();
    cluster.start(1);
    cluster.wait(LONG, "no vote is left", |c| c.nodes().all(|node| !has_voted(c, node)))
}

/// The pause before the next attempt did not grow: where four messages took longer, no attempt ever
/// succeeded.
#[test]
fn slow_links_do_not_keep_a_decree_from_being_decided() {
    with_seeds(0..10, |seed, rules| {
        let mut cluster = Members::new(seed, rules, 3, bucket(2, 2));
        cluster.set_network(network(0, 0, 250));
        cluster.stage(1, change(1, 1, Command::Weight(NodeId(2), 5)));
        cluster.wait(LONG, "the change is done", |c| {
            c.is_settled() && c.view_id(1).is_some_and(|view| view.layout == 2)
        })
    });
}

/// Without the command that was withdrawn, the others made no layout any more, because one of them
/// rested on it: nobody voted for the amendment, and it was proposed for ever.
#[test]
fn what_rests_on_a_withdrawn_join_is_given_up_with_it() {
    with_seeds(0..10, |seed, rules| {
        let mut cluster = Members::new(seed, rules, 3, bucket(2, 2));
        let member = cluster.member(9);
        cluster.stage(1, change(1, 1, Command::Join(member)));
        cluster.stage(1, change(2, 1, Command::Weight(NodeId(9), 5)));
        cluster.wait(LONG, "both are under way", |c| {
            c.view(1).is_some_and(|view| view.change().commands.len() == 2)
        })?;
        cluster.stage(2, Staged { id: 3, base: 1, change: StagedChange::Withdraw(1) });
        cluster.wait(LONG, "the change is amended", Members::is_settled)?;
        assert!(!cluster.members(1).contains(&9));
        Ok(())
    });
}

/// A change that asks for what is so already was proposed only together with another one, and shown
/// until then.
#[test]
fn a_change_to_what_is_so_already_is_not_kept() {
    let mut cluster = Members::new(0, Rules::sound(), 3, bucket(2, 2));
    let member = cluster.member(2);
    for (id, command) in [
        Command::Weight(NodeId(1), 1),
        Command::Join(member.clone()),
        Command::Address(NodeId(2), member.address),
        Command::Forget(NodeId(77)),
        Command::BucketCreate(bucket(2, 2)),
    ]
    .into_iter()
    .enumerate()
    {
        let text = command.to_string();
        cluster.stage(1, change(id as u128, 1, command));
        assert_eq!(cluster.membership(1).staged().next(), None, "{text}");
    }
    cluster.stage(1, change(9, 1, Command::Weight(NodeId(1), 2)));
    assert_eq!(cluster.membership(1).staged().count(), 1, "this one is of use");
}

/// A change that the layout refused was settled together with others, and nobody was told.
#[test]
fn a_refused_change_stays_and_says_why() {
    let mut cluster = Members::with_zones(0, Rules::sound(), 3, bucket(2, 2), 3);
    let leave = change(1, 1, Command::Leave(NodeId(3)));
    cluster.stage(1, leave.clone());
    cluster.stage(1, change(2, 1, Command::Weight(NodeId(1), 2)));
    let done = cluster.wait(LONG, "the other one is done, and gossip has reached n2", |c| {
        c.membership(2).staged().next().is_some()
            && (1..=3).all(|n| c.view_id(n).is_some_and(|view| view.layout == 2))
    });
    assert_eq!(done, Ok(()));
    let staged: Vec<Staged> = cluster.membership(2).staged().cloned().collect();
    assert_eq!(staged, [leave]);
    let preview = cluster.membership(2).preview(&staged).expect("it has a view");
    let [(_, Disposition::Refused(why))] = preview.dispositions.as_slice() else {
        panic!("{preview:?}")
    };
    assert!(why.to_string().contains("would span 2 zones"), "{why}");
    assert_eq!(preview.next.number(), 2, "nothing applies");
}

/// A node forgot with a restart what it had claimed: the others knew more of it than it did itself,
/// and told it so in every exchange.
#[test]
fn a_restarted_node_learns_its_own_claims_from_others() {
    with_seeds(0..10, |seed, rules| {
        let mut cluster = Members::new(seed, rules, 3, bucket(2, 2));
        cluster.add_joiner(9, &[1]);
        cluster.wait(LONG, "n9 is a member", |c| c.is_member(9) && c.is_settled())?;
        cluster.run(1_000)?;
        cluster.crash(9);
        cluster.start(9);
        cluster.wait(5_000, "all know the same of n9", |c| {
            let of_nine = |observer: u64| {
                let mut rows = c.membership(observer).rows();
                rows.find(|row| row.node == NodeId(9)).map(|row| (row.view, row.caught_up))
            };
            of_nine(9).is_some_and(|mine| mine.1.is_some()) && of_nine(9) == of_nine(1)
        })
    });
}

/// A peer that opened a connection and then fell silent was never suspected again by its heartbeat.
#[test]
fn a_peer_that_falls_silent_after_it_opened_is_suspected_again() {
    with_seeds(0..10, |seed, rules| {
        let mut cluster = Members::new(seed, rules, 3, bucket(2, 2));
        cluster.cut(&[3]);
        let suspects = |c: &Members| c.membership(1).suspected().contains(&NodeId(3));
        cluster.wait(10_000, "n3 is suspected", suspects)?;
        let evidence = Evidence::Opened(NodeId(3));
        cluster.notice(1, evidence);
        assert!(!suspects(&cluster));
        cluster.wait(10_000, "n3 is suspected again", suspects)
    });
}

/// A joiner whose join was withdrawn was left out of every layout, with the copies that it had
/// taken in as a fallback.
#[test]
fn a_joiner_that_lives_hands_off_when_its_join_is_taken_back() {
    with_seeds(0..10, |seed, rules| {
        let mut cluster = Members::new(seed, rules, 3, bucket(2, 2));
        cluster.stuck.insert(9);
        cluster.add_joiner(9, &[1]);
        cluster.wait(LONG, "its join is under way", |c| {
            c.view(9).is_some_and(|view| view.next().is_some())
        })?;
        let of_nine = cluster.view(9).expect("a view").change().commands[0].id;
        cluster.stage(2, Staged { id: 3, base: 1, change: StagedChange::Withdraw(of_nine) });
        cluster.wait(LONG, "the change is amended", Members::is_settled)?;
        let view = cluster.view(9).expect("a view");
        assert!(view.lists(NodeId(9)) && !view.is_member(NodeId(9)), "it drains");
        assert_eq!(cluster.status(1, 9), Some(Status::Leaving));
        Ok(())
    });
}

/// Two nodes that each met a silence of the other suspected each other for as long as they had
/// nothing else to say: their trees were not compared, and the cluster never became quiet.
#[test]
fn nodes_that_suspect_each_other_and_have_nothing_to_say_are_taken_back() {
    with_seeds(0..20, |seed, rules| {
        let mut cluster = Members::new(seed, rules, 7, bucket(2, 2));
        cluster.run(5_000)?;
        let silent = |node| Evidence::Silent(NodeId(node));
        cluster.notice(1, silent(3));
        cluster.notice(3, silent(1));
        let suspects = |cluster: &Members, node| !cluster.membership(node).suspected().is_empty();
        assert!(suspects(&cluster, 1) && suspects(&cluster, 3));
        cluster.wait(1_000, "they are taken back", |cluster| {
            !suspects(cluster, 1) && !suspects(cluster, 3)
        })
    });
}

/// Two programs that lay out a cluster differently make two layouts of one decree, under one
/// number, and nobody noticed.
#[test]
fn two_layouts_under_one_number_are_told_of() {
    let heavier = |weight| {
        let command = Command::Weight(NodeId(1), weight);
        views(&change(1, 1, command)).1
    };
    let mine = heavier(5);
    let other = heavier(6);
    assert_eq!(mine.id(), other.id(), "one number");
    let node_in = |view: &Arc<View>, id: u64| {
        let mut node = Membership::new(NodeId(id), MemberConfig::new("n", "host:1"));
        step(&mut node, MemberInput::Start(Some(Arc::new(Saved::new(view.clone())))));
        node
    };
    for (theirs, disagrees) in [(&mine, false), (&other, true)] {
        let mut node = node_in(&mine, 1);
        let mut peer = node_in(theirs, 2);
        let effects = step(&mut peer, MemberInput::Chosen(Choice::Partner, 0));
        let gossip = effects.iter().find_map(|effect| {
            let MemberEffect::Send { to: NodeId(1), message } = effect else { return None };
            Some(message.clone())
        });
        let message = gossip.expect("it gossips with the first of the others");
        let effects = step(&mut node, MemberInput::Message { from: NodeId(2), message });
        let told = MemberEffect::Disagrees { node: NodeId(2), era: mine.id().era() };
        assert_eq!(effects.contains(&told), disagrees, "{effects:?}");
    }
}

/// A node adopted a view in which keys hash into fewer partitions, and went by it again at every
/// later start: the stored records had no place in it.
#[test]
fn a_view_with_another_number_of_partitions_is_ignored() {
    let staged = change(1, 1, Command::Weight(NodeId(1), 5));
    let (view, joint) = views(&staged);
    let few = Partitions::new(1).expect("a power of two");
    assert_ne!(view.partitions(), few);
    let layout = |of: &Layout| {
        let members = of.members().iter().cloned();
        Layout::form(members, few, of.buckets().iter().cloned()).expect("a layout")
    };
    let other = View::new(Arc::new(layout(view.layout())));
    let next = Arc::new(other.layout().step(&[], false).expect("it fits"));
    let other = Arc::new(other.joint(1, next, Default::default(), Default::default()));
    let mut node = Membership::new(NodeId(1), MemberConfig::new("n1", "host:1"));
    step(&mut node, MemberInput::Start(Some(Arc::new(Saved::new(view)))));
    for (sent, taken) in [(other, 0), (joint, 1)] {
        let message = MemberMessage::View(sent);
        let effects = step(&mut node, MemberInput::Message { from: NodeId(2), message });
        assert_eq!(saves(&effects).len(), taken);
    }
}

/// A member whose pause before a proposal ended while it saved the outcome of the decree promised
/// itself another attempt, and saved its vote with the newer view. After a crash that was a vote on
/// the next decree, which can have no such outcome: the members never agreed on anything again.
#[test]
fn a_vote_is_not_saved_with_the_view_that_it_led_to() {
    let staged = change(1, 1, Command::Weight(NodeId(1), 5));
    let (view, joint) = views(&staged);
    let commands = [staged].into();
    let withdrawn = [].into();
    let decree = Decree::Joint { commands, withdrawn, reaped: view.reaped() };
    let promised = Ballot { round: 1, proposer: 2 };
    let accepted = Some(Vote { ballot: promised, decree });
    let saved = Saved { promised, accepted, ..Saved::new(view) };
    let mut node = Membership::new(NodeId(1), MemberConfig::new("n1", "host:1"));
    step(&mut node, MemberInput::Start(Some(Arc::new(saved))));
    let mut undisturbed = node.clone();
    let effects = step(&mut undisturbed, MemberInput::Timeout(MemberTimer::Propose));
    assert_eq!(saves(&effects).len(), 1, "a vote is due, and so is a promise for it");
    let message = MemberMessage::View(joint);
    step(&mut node, MemberInput::Message { from: NodeId(2), message });
    let effects = step(&mut node, MemberInput::Timeout(MemberTimer::Propose));
    assert_eq!(saves(&effects), [], "it votes on a decree whose outcome it knows");
}

/// A node restarted, and was told anew of an older run of another one. Then came an answer to what
/// it had asked before: how far the other's newer run was. It took that for the older run, and told
/// the other one that its store was behind: a healthy node ended.
#[test]
fn what_is_told_of_a_newer_run_is_not_taken_for_the_older_one() {
    let (mut node, _) = first_of_three();
    let row = |heartbeat, start, commits| Row {
        heartbeat,
        run: Run { start, incarnation: Incarnation(start), commits },
        ..Row::new(NodeId(2), "n2".into(), "host2:7400".into())
    };
    let gossip = |beats: &[Beat], rows: &[Row]| {
        let beats = beats.into();
        let rows = rows.into();
        let message = MemberMessage::GossipOk { beats, rows, staged: [].into(), wants: None };
        MemberInput::Message { from: NodeId(3), message }
    };
    let known = |node: &Membership| {
        let mut rows = node.rows();
        rows.find(|row| row.node == NodeId(2)).map(|row| (row.heartbeat, row.run.commits))
    };
    step(&mut node, gossip(&[], &[row(5, 1, 9)]));
    let beat = |heartbeat, start, commits| Beat { node: NodeId(2), heartbeat, start, commits };
    step(&mut node, gossip(&[beat(8, 2, 37)], &[]));
    assert_eq!(known(&node), Some((8, 9)), "its first run had 9 commits");
    step(&mut node, gossip(&[beat(9, 1, 10)], &[]));
    assert_eq!(known(&node), Some((9, 10)));
}
