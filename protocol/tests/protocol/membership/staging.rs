//! Staged changes: validation, accepted losses and expiry.

use std::sync::Arc;

use cartwheel_protocol::{
    id::NodeId,
    membership::{
        Decree, Disposition, Evidence, MemberConfig, MemberInput, Membership, PersistentState,
        Staged, StagedChange, outcome,
    },
    ring::{Command, LayoutError},
    view::{Change, View},
};
use cartwheel_simulator::scripted::members::{Members, bucket, change};

pub(crate) fn accepting(id: u128, command: Command) -> Staged {
    Staged { id, base: 1, change: StagedChange::Change { command, accept_loss: true, force: true } }
}

fn unforced(id: u128, command: Command) -> Staged {
    let change = StagedChange::Change { command, accept_loss: false, force: false };
    Staged { id, base: 1, change }
}

#[test]
fn two_leaves_that_are_each_allowed_do_not_shrink_the_cluster_below_its_quorums() {
    let cluster = Members::new(0, 3, bucket(2, 2));
    let dispositions = |changes: &[Staged]| -> Vec<Disposition> {
        let preview = cluster.membership(1).preview(changes).expect("the node has a view");
        preview.dispositions.into_iter().map(|(_, disposition)| disposition).collect()
    };
    let first = unforced(1, Command::Leave(NodeId(2)));
    let second = unforced(2, Command::Leave(NodeId(3)));
    assert_eq!(dispositions(std::slice::from_ref(&second)), [Disposition::Next]);
    let both = [first.clone(), second];
    let refused = LayoutError::BelowQuorum { bucket: bucket(2, 2).name, quorum: 2, members: 1 };
    assert_eq!(dispositions(&both), [Disposition::Next, Disposition::Refused(refused)]);
    let view = cluster.view(1).expect("a view");
    let decree =
        Decree::Joint { commands: both.into(), withdrawn: [].into(), reaped: view.reaped() };
    assert!(outcome(view, &decree).is_none(), "no member votes for it");

    let forced = change(2, 1, Command::Leave(NodeId(3)));
    let unrelated = unforced(3, Command::Weight(NodeId(1), 2));
    assert_eq!(dispositions(&[first, forced, unrelated]), vec![Disposition::Next; 3]);
}

/// Creates five members: n2 and n4 in one zone, and the rest in another.
fn in_two_zones() -> Members {
    Members::with_zones(0, 5, bucket(2, 2), 2)
}

#[test]
fn a_loss_that_is_accepted_for_one_command_is_not_accepted_for_another() {
    let cluster = in_two_zones();
    let first = accepting(1, Command::Weight(NodeId(1), 2));
    let leaves = [2, 4].map(|node| Command::Leave(NodeId(node)));
    let [one, other] = &leaves;
    let changes = [first.clone(), change(2, 1, one.clone()), change(3, 1, other.clone())];
    let preview = cluster.membership(1).preview(&changes).expect("the node has a view");
    let dispositions: Vec<&Disposition> =
        preview.dispositions.iter().map(|(_, disposition)| disposition).collect();
    let refused =
        Disposition::Refused(LayoutError::ZonesLost { n: 3, partitions: 4, zones: 1, needed: 2 });
    assert_eq!(dispositions, [&Disposition::Next, &Disposition::Next, &refused]);
    let view = cluster.view(1).expect("a view");
    let decree = |commands: &[Staged]| Decree::Joint {
        commands: commands.into(),
        withdrawn: [].into(),
        reaped: view.reaped(),
    };
    assert!(outcome(view, &decree(&changes)).is_none(), "the decree is invalid too");

    let changes = [first, change(2, 1, one.clone()), accepting(3, other.clone())];
    let preview = cluster.membership(1).preview(&changes).expect("the node has a view");
    assert!(
        preview.dispositions.iter().all(|(_, disposition)| *disposition == Disposition::Next),
        "{:?}",
        preview.dispositions
    );
    let after = change(4, 1, Command::Weight(NodeId(3), 2));
    let all = [&changes[..], &[after]].concat();
    assert!(outcome(view, &decree(&all)).is_some(), "no further loss needs accepting");
}

#[test]
fn declaring_an_unsuspected_owner_lost_is_detected() {
    let mut cluster = in_two_zones();
    let named = |cluster: &Members, staged: &Staged| {
        cluster.membership(1).live_owner_declared_lost(&staged.change)
    };
    let removes = accepting(1, Command::Remove(NodeId(2)));
    assert_eq!(named(&cluster, &removes), Some(NodeId(2)));
    assert_eq!(named(&cluster, &change(1, 1, Command::Remove(NodeId(2)))), None);
    assert_eq!(named(&cluster, &accepting(1, Command::Leave(NodeId(2)))), None);
    cluster.notice(1, Evidence::Closed(NodeId(2)));
    assert_eq!(named(&cluster, &removes), None);
}

/// Creates a node at layout 20 whose view records `settled` settled ids.
fn after_twenty_layouts(settled: usize) -> Membership {
    let cluster = in_two_zones();
    let mut view = View::clone(cluster.view(1).expect("a view"));
    while view.layout().number() < 20 {
        let next = view.layout().step(&[], true).expect("nothing changes");
        let settled = (0..settled).map(|id| 1_000 + id as u128).collect();
        let change = Change { settled, ..Change::default() };
        let joint = view.joint(1, Arc::new(next), change, view.reaped());
        view = joint.finished().expect("it is joint");
    }
    let mut node = Membership::new(NodeId(1), MemberConfig::new("n1", "host1:7400"));
    let saved = Arc::new(PersistentState::new(Arc::new(view)));
    node.step(MemberInput::Start(Some(saved)), &mut Vec::new());
    node
}

#[test]
fn old_change_is_dropped_only_if_the_settled_list_is_full() {
    for (settled, is_kept) in [(Change::MAX_SETTLED - 1, true), (Change::MAX_SETTLED, false)] {
        let mut node = after_twenty_layouts(settled);
        let old = change(1, 20 - Staged::TOO_OLD, Command::Weight(NodeId(1), 2));
        node.step(MemberInput::Stage(old), &mut Vec::new());
        assert_eq!(node.staged().count(), usize::from(is_kept), "{settled} are remembered");
        let younger = change(2, 21 - Staged::TOO_OLD, Command::Weight(NodeId(1), 3));
        node.step(MemberInput::Stage(younger), &mut Vec::new());
        assert_eq!(node.staged().count(), usize::from(is_kept) + 1);
    }
}

#[test]
fn a_full_node_keeps_its_staged_changes_and_takes_no_more() {
    let mut node = after_twenty_layouts(0);
    for id in 0..=Staged::MAX as u128 {
        let staged = change(id, 20, Command::Weight(NodeId(1), 2));
        node.step(MemberInput::Stage(staged), &mut Vec::new());
    }
    assert!(node.staged().map(|staged| staged.id).eq(0..Staged::MAX as u128));
}

/// Creates a node in the joint view that applies `command`.
fn during(command: Command) -> Membership {
    let cluster = in_two_zones();
    let view = cluster.view(1).expect("a view");
    let commands = [change(1, 1, command)].into();
    let decree = Decree::Joint { commands, withdrawn: [].into(), reaped: view.reaped() };
    let joint = outcome(view, &decree).expect("the command applies");
    let mut node = Membership::new(NodeId(1), MemberConfig::new("n1", "host1:7400"));
    node.step(
        MemberInput::Start(Some(Arc::new(PersistentState::new(Arc::new(joint))))),
        &mut Vec::new(),
    );
    node
}

#[test]
fn a_command_that_only_the_next_layout_needs_is_kept() {
    for (in_progress, command) in [
        (Command::Weight(NodeId(3), 2), Command::Weight(NodeId(3), 1)),
        (Command::Join(in_two_zones().member(9)), Command::Forget(NodeId(9))),
    ] {
        let mut node = during(in_progress.clone());
        let staged = change(7, 1, command);
        node.step(MemberInput::Stage(staged.clone()), &mut Vec::new());
        assert!(node.staged().any(|kept| *kept == staged), "{staged} during {in_progress}");
    }
}

#[test]
fn the_withdrawal_of_a_change_that_is_no_longer_staged_is_settled() -> Result<(), String> {
    let mut cluster = in_two_zones();
    cluster.stage(1, change(1, 1, Command::Weight(NodeId(3), 1)));
    cluster.stage(1, Staged { id: 2, base: 1, change: StagedChange::Withdraw(1) });
    cluster.wait(10_000, "nothing is staged", Members::is_settled)
}

#[test]
fn a_staged_leave_does_not_block_the_removal_of_a_dead_joiner() {
    let mut node = during(Command::Join(in_two_zones().member(9)));
    node.step(MemberInput::Evidence(Evidence::Closed(NodeId(9))), &mut Vec::new());
    let leave = change(7, 1, Command::Leave(NodeId(9)));
    let remove = change(8, 1, Command::Remove(NodeId(9)));
    let preview = node.preview(&[leave, remove.clone()]).expect("the node has a view");
    let dispositions = preview.dispositions;
    assert!(dispositions.contains(&(remove, Disposition::Next)), "{dispositions:?}");
}
