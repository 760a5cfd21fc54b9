//! Regression tests for membership. Each test's comment describes the original bug.

use std::sync::Arc;

use cartwheel_protocol::{
    id::{Incarnation, NodeId},
    key::Partitions,
    membership::{
        Ballot, Beat, Choice, Decree, Disposition, Evidence, MemberConfig, MemberEffect,
        MemberInput, MemberMessage, MemberTimer, Membership, PersistentState, Proposal, Row, Run,
        Staged, StagedChange, Status, Vote,
    },
    ring::{Command, Layout},
    view::View,
};
use cartwheel_simulator::scripted::members::{Members, bucket, change, network, with_seeds};

use super::bumps::{first_of_three, saves, step};

const LONG: u64 = 60_000;

/// Returns a three-node view and the joint view that applies `staged` to it.
fn views(staged: &Staged) -> (Arc<View>, Arc<View>) {
    let cluster = Members::new(0, 3, bucket(2, 2));
    let view = cluster.view(1).expect("a view").clone();
    let StagedChange::Change { command, .. } = &staged.change else { panic!("expected a command") };
    let next: Layout =
        view.layout().step(std::slice::from_ref(command), false).expect("a valid change");
    let joint = view.joint(1, Arc::new(next), Default::default(), Default::default());
    (view, Arc::new(joint))
}

/// A promise that arrived while a newer view was being persisted triggered a vote. Persisting the
/// vote overwrote the newer view, so the node reverted to the older one after a crash.
#[test]
fn persisting_a_vote_does_not_overwrite_a_newer_view() {
    let staged = change(1, 1, Command::Weight(NodeId(1), 5));
    let (view, joint) = views(&staged);
    let mut node = Membership::new(NodeId(1), MemberConfig::new("n1", "host:1"));
    step(&mut node, MemberInput::Start(Some(Arc::new(PersistentState::new(view.clone())))));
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
    assert_eq!(saves(&effects), [], "the newer view must not be overwritten");
    let finish = Proposal { decree: Decree::Finish, is_bound: false };
    let message = MemberMessage::Accept(view.id(), ballot, finish);
    let effects = step(&mut node, MemberInput::Message { from: NodeId(2), message });
    assert_eq!(effects, []);
}

/// A proposer crashed after one member had voted, and the staged change was lost. The leftover vote
/// blocked all reap rounds, and its decree was applied ahead of the next change.
#[test]
fn orphaned_vote_is_completed_after_its_proposer_crashes() {
    with_seeds(0..50, finish_forgotten_vote);
}

#[cfg(feature = "mutants")]
#[test]
fn mutant_that_ignores_orphaned_votes_is_caught() {
    use cartwheel_protocol::mutants::{Mutant, enable};

    let _guard = enable(Some(Mutant::PendingVoteNotProposed));
    let why = (0..1_000).find_map(|seed| finish_forgotten_vote(seed).err());
    assert!(why.as_ref().is_some_and(|why| why.contains("no vote is left")), "{why:?}");
}

fn finish_forgotten_vote(seed: u64) -> Result<(), String> {
    let mut cluster = Members::new(seed, 3, bucket(2, 2));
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

/// The proposal backoff did not grow, so no ballot succeeded if two round trips took longer than
/// the backoff.
#[test]
fn slow_links_do_not_keep_a_decree_from_being_decided() {
    with_seeds(0..10, |seed| {
        let mut cluster = Members::new(seed, 3, bucket(2, 2));
        cluster.set_network(network(0, 0, 250));
        cluster.stage(1, change(1, 1, Command::Weight(NodeId(2), 5)));
        cluster.wait(LONG, "the change is done", |c| {
            c.is_settled() && c.view_id(1).is_some_and(|view| view.layout == 2)
        })
    });
}

/// An amendment kept a command that depended on the withdrawn one. The decree was invalid, received
/// no votes, and was proposed forever.
#[test]
fn commands_that_depend_on_a_withdrawn_join_are_dropped() {
    with_seeds(0..10, |seed| {
        let mut cluster = Members::new(seed, 3, bucket(2, 2));
        let member = cluster.member(9);
        cluster.stage(1, change(1, 1, Command::Join(member)));
        cluster.stage(1, change(2, 1, Command::Weight(NodeId(9), 5)));
        cluster.wait(LONG, "both commands are in progress", |c| {
            c.view(1).is_some_and(|view| view.change().commands.len() == 2)
        })?;
        cluster.stage(2, Staged { id: 3, base: 1, change: StagedChange::Withdraw(1) });
        cluster.wait(LONG, "the change is amended", Members::is_settled)?;
        assert!(!cluster.members(1).contains(&9));
        Ok(())
    });
}

/// A no-op change stayed staged, and visible to operators, until another change was proposed.
#[test]
fn no_op_change_is_not_staged() {
    let mut cluster = Members::new(0, 3, bucket(2, 2));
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
    assert_eq!(cluster.membership(1).staged().count(), 1, "an effective change is staged");
}

/// An invalid change was silently discarded when other changes were settled.
#[test]
fn refused_change_stays_staged_with_its_reason() {
    let mut cluster = Members::with_zones(0, 3, bucket(2, 2), 3);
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
    let preview = cluster.membership(2).preview(&staged).expect("the node has a view");
    let [(_, Disposition::Refused(why))] = preview.dispositions.as_slice() else {
        panic!("{preview:?}")
    };
    assert!(why.to_string().contains("would span 2 zones"), "{why}");
    assert_eq!(preview.next.number(), 2, "nothing applies");
}

/// A restarted node lost its own reported progress, so its peers resent its row in every gossip
/// exchange.
#[test]
fn restarted_node_recovers_its_progress_from_gossip() {
    with_seeds(0..10, |seed| {
        let mut cluster = Members::new(seed, 3, bucket(2, 2));
        cluster.add_joiner(9, &[1]);
        cluster.wait(LONG, "n9 is a member", |c| c.is_member(9) && c.is_settled())?;
        cluster.run(1_000)?;
        cluster.crash(9);
        cluster.start(9);
        cluster.wait(5_000, "n1 and n9 agree on n9's progress", |c| {
            let of_nine = |observer: u64| {
                let mut rows = c.membership(observer).rows();
                rows.find(|row| row.node == NodeId(9)).map(|row| (row.view, row.caught_up))
            };
            of_nine(9).is_some_and(|mine| mine.1.is_some()) && of_nine(9) == of_nine(1)
        })
    });
}

/// A peer that opened a connection and then stopped responding was never suspected again for missed
/// heartbeats.
#[test]
fn peer_that_stops_responding_after_connecting_is_suspected_again() {
    with_seeds(0..10, |seed| {
        let mut cluster = Members::new(seed, 3, bucket(2, 2));
        cluster.cut(&[3]);
        let suspects = |c: &Members| c.membership(1).suspected().contains(&NodeId(3));
        cluster.wait(10_000, "n3 is suspected", suspects)?;
        let evidence = Evidence::Opened(NodeId(3));
        cluster.notice(1, evidence);
        assert!(!suspects(&cluster));
        cluster.wait(10_000, "n3 is suspected again", suspects)
    });
}

/// A node whose join was withdrawn was dropped from the layout without handing off the copies that
/// it had stored as a fallback.
#[test]
fn live_joiner_drains_when_its_join_is_withdrawn() {
    with_seeds(0..10, |seed| {
        let mut cluster = Members::new(seed, 3, bucket(2, 2));
        cluster.stuck.insert(9);
        cluster.add_joiner(9, &[1]);
        cluster.wait(LONG, "the join is in progress", |c| {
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

/// Two idle nodes that had timed out on each other stayed suspected. Anti-entropy between them
/// never ran, so the cluster never converged.
#[test]
fn mutual_suspicion_between_idle_nodes_clears() {
    with_seeds(0..20, |seed| {
        let mut cluster = Members::new(seed, 7, bucket(2, 2));
        cluster.run(5_000)?;
        let silent = |node| Evidence::Silent(NodeId(node));
        cluster.notice(1, silent(3));
        cluster.notice(3, silent(1));
        let suspects = |cluster: &Members, node| !cluster.membership(node).suspected().is_empty();
        assert!(suspects(&cluster, 1) && suspects(&cluster, 3));
        cluster.wait(1_000, "the suspicions clear", |cluster| {
            !suspects(cluster, 1) && !suspects(cluster, 3)
        })
    });
}

/// Binaries with different placement algorithms derived different layouts from the same decree, and
/// the mismatch went undetected.
#[test]
fn different_layouts_in_one_epoch_are_reported() {
    let heavier = |weight| {
        let command = Command::Weight(NodeId(1), weight);
        views(&change(1, 1, command)).1
    };
    let mine = heavier(5);
    let other = heavier(6);
    assert_eq!(mine.id(), other.id(), "same view id");
    let node_in = |view: &Arc<View>, id: u64| {
        let mut node = Membership::new(NodeId(id), MemberConfig::new("n", "host:1"));
        step(&mut node, MemberInput::Start(Some(Arc::new(PersistentState::new(view.clone())))));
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
        let told = MemberEffect::Disagrees { node: NodeId(2), epoch: mine.id().epoch() };
        assert_eq!(effects.contains(&told), disagrees, "{effects:?}");
    }
}

/// A node adopted and persisted a view with fewer partitions, which did not match the partitions of
/// its stored records.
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
    let next = Arc::new(other.layout().step(&[], false).expect("a valid change"));
    let other = Arc::new(other.joint(1, next, Default::default(), Default::default()));
    let mut node = Membership::new(NodeId(1), MemberConfig::new("n1", "host:1"));
    step(&mut node, MemberInput::Start(Some(Arc::new(PersistentState::new(view)))));
    for (sent, taken) in [(other, 0), (joint, 1)] {
        let message = MemberMessage::View(sent);
        let effects = step(&mut node, MemberInput::Message { from: NodeId(2), message });
        assert_eq!(saves(&effects).len(), taken);
    }
}

/// A member's proposal timer fired while it was persisting the decree's outcome, so it persisted
/// its old vote with the new view. After a crash this became an invalid vote on the next decree,
/// which blocked consensus permanently.
#[test]
fn vote_is_not_persisted_into_the_next_epoch() {
    let staged = change(1, 1, Command::Weight(NodeId(1), 5));
    let (view, joint) = views(&staged);
    let commands = [staged].into();
    let withdrawn = [].into();
    let decree = Decree::Joint { commands, withdrawn, reaped: view.reaped() };
    let promised = Ballot { round: 1, proposer: 2 };
    let accepted = Some(Vote { ballot: promised, decree });
    let saved = PersistentState { promised, accepted, ..PersistentState::new(view) };
    let mut node = Membership::new(NodeId(1), MemberConfig::new("n1", "host:1"));
    step(&mut node, MemberInput::Start(Some(Arc::new(saved))));
    let mut undisturbed = node.clone();
    let effects = step(&mut undisturbed, MemberInput::Timeout(MemberTimer::Propose));
    assert_eq!(saves(&effects).len(), 1, "an undecided vote starts a new ballot");
    let message = MemberMessage::View(joint);
    step(&mut node, MemberInput::Message { from: NodeId(2), message });
    let effects = step(&mut node, MemberInput::Timeout(MemberTimer::Propose));
    assert_eq!(saves(&effects), [], "no ballot starts for a decided decree");
}

/// A restarted node learned of a peer's old incarnation, then received a delayed heartbeat with the
/// commit count of the new one. It attributed the count to the old incarnation and reported the
/// peer's store as rolled back, which stopped a healthy node.
#[test]
fn commit_count_is_not_attributed_to_an_older_incarnation() {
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
    assert_eq!(known(&node), Some((8, 9)), "the first incarnation had 9 commits");
    step(&mut node, gossip(&[beat(9, 1, 10)], &[]));
    assert_eq!(known(&node), Some((9, 10)));
}
