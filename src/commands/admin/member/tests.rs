//! Arguments of member and bucket commands, and the changes that they become.

use std::sync::Arc;

use cartwheel_client::{
    Directory,
    members::{StagedSeen, ViewSeen},
};
use cartwheel_protocol::{
    bucket::{Bucket, BucketName},
    id::ClusterId,
    key::Partitions,
    membership::{Decree, outcome},
    ring::{Layout, Staged},
    view::View,
};
use clap::Parser as _;

use super::*;

#[derive(clap::Parser)]
struct Cli {
    #[command(flatten)]
    args: MemberArgs,
}

fn members() -> Members {
    let row = |node, name: &str, zone: Option<&str>, status: &str| MemberStatus {
        node,
        name: name.into(),
        address: format!("127.0.0.1:{node}"),
        zone: zone.map(Into::into),
        weight: zone.map(|_| 2),
        status: status.into(),
        ..MemberStatus::default()
    };
    let rows = vec![
        row(1, "n1", Some("a"), "up"),
        row(0xb, "n2", None, "removed"),
        row(2, "n2", Some("b"), "up"),
        row(3, "n2", None, "joining"),
    ];
    let staged = [0x1f << 120, 0x1e << 120];
    let change = |id| StagedSeen { id, ..Default::default() };
    Members { rows, staged: staged.map(change).into(), ..Members::default() }
}

/// Returns the layout commands that a command line stages.
fn commands(line: &[&str], all: &Members) -> Vec<Command> {
    let command = Cli::parse_from(line).args.command;
    let Ok(flags) = command.flags() else { panic!("{line:?} changes nothing") };
    let changes = command.changes(all, flags).expect("the nodes are known");
    changes.iter().map(|change| change.command().expect("no withdrawal").clone()).collect()
}

#[test]
fn names_prefer_members_and_ids_match_any_node() {
    let all = members();
    assert_eq!(find(&all, "n2").map(|row| row.node).ok(), Some(2));
    assert_eq!(find(&all, "nb").map(|row| row.node).ok(), Some(0xb));
    let unknown = find(&all, "n9").expect_err("there is none");
    let mistyped = find(&all, "N1").expect_err("names are case-sensitive");
    assert_eq!(mistyped.message, "unknown node 'N1'; did you mean 'n1'?");
    assert_eq!(unknown.exit, Exit::BadArguments);
    assert!(unknown.message.contains("unknown node 'n9'"), "{}", unknown.message);
}

/// Returns the message with which the arguments of `cartwheel member` are refused.
fn refusal_of(line: &str, all: &Members) -> String {
    let command = Cli::parse_from(format!("member {line}").split(' ')).args.command;
    let Ok(flags) = command.flags() else { panic!("{line} changes nothing") };
    command.changes(all, flags).expect_err(line).message
}

#[test]
fn name_that_a_draining_node_shares_is_refused() {
    let mut all = members();
    all.rows[3] = MemberStatus { node: 8, status: "leaving".into(), ..all.rows[2].clone() };
    all.view = Some(ViewSeen { draining: vec![8], ..ViewSeen::default() });
    for line in [
        "join n2",
        "leave n2",
        "remove n1 n2",
        "forget n2",
        "weight n2 3",
        "zone n2 c",
        "replace n2 n1",
        "replace n1 n2",
        "replace n2 n2",
    ] {
        let said = refusal_of(line, &all);
        assert!(said.contains("n2 (up, at") && said.contains("n8 (leaving, at"), "{line}: {said}");
    }
    assert_eq!(commands(&["member", "leave", "n8"], &all), [Command::Leave(NodeId(8))]);
    assert_eq!(commands(&["member", "forget", "n8"], &all), [Command::Forget(NodeId(8))]);

    assert_eq!(all.draining_text(8), "n2 is draining");
    all.rows[3].is_suspected = true;
    let said = all.draining_text(8);
    assert!(said.contains("`cartwheel member forget n8 --accept-loss`"), "{said}");
}

#[test]
fn name_of_two_members_or_two_waiting_nodes_is_refused() {
    let mut all = members();
    all.rows[1] = MemberStatus { node: 8, ..all.rows[2].clone() };
    for line in ["leave n2", "replace n2 n2"] {
        assert!(refusal_of(line, &all).starts_with("several nodes"), "{line}");
    }

    let mut all = members();
    all.rows[2] = MemberStatus { node: 8, ..all.rows[3].clone() };
    for line in ["join n2", "replace n1 n2"] {
        assert!(refusal_of(line, &all).starts_with("several nodes"), "{line}");
    }
}

#[test]
fn join_needs_a_zone_once_the_cluster_uses_zones() {
    let mut all = members();
    assert!(join_zone(&all, None).is_err_and(|refused| refused.message.ends_with("zones: a, b")));
    assert_eq!(join_zone(&all, Some("c")).ok(), Some("c"));
    all.rows.iter_mut().for_each(|row| row.zone = Some("z1".into()));
    assert_eq!(join_zone(&all, None).ok(), Some("z1"));
}

#[test]
fn several_members_are_removed_together_and_each_once() {
    let removes = commands(&["member", "remove", "n2", "n1", "n2"], &members());
    assert_eq!(removes, [1, 2].map(NodeId).map(Command::Remove));
}

#[test]
fn replacement_with_the_same_name_inherits_zone_and_weight() {
    let change = replace(&members(), "n2", "n2").expect("both are there");
    let Command::Replace { old: NodeId(2), new } = change else { panic!("{change:?}") };
    assert_eq!((new.id.0, &*new.zone.0, new.weight), (3, "b", 2));

    let mut under_way = members();
    under_way.rows[2].status = "leaving".into();
    under_way.rows[3].status = "up".into();
    let repeated = replace(&under_way, "n2", "n2").expect("both are there");
    assert_eq!(repeated, Command::Replace { old: NodeId(2), new });
}

#[test]
fn change_is_selected_by_an_id_prefix() {
    let all = members();
    assert_eq!(change_id(&all, "1f").ok(), Some(0x1f << 120));
    assert_eq!(change_id(&all, "#1e").ok(), Some(0x1e << 120));
    for (text, why) in [("1", "several"), ("", "several"), ("2", "no change")] {
        let refused = change_id(&all, text).expect_err(text);
        assert!(refused.message.contains(why), "{}", refused.message);
    }
}

#[test]
fn bucket_with_a_staged_change_cannot_be_changed_again() {
    let is_allowed = |name, disposition| {
        let carts = Bucket::built_in().remove(0).name;
        let text = Command::BucketSet { name: carts, r: 2, w: 3 }.to_string();
        let staged = vec![StagedSeen { text, disposition, ..StagedSeen::default() }];
        let name = BucketName::parse(name).expect("a valid name");
        let change = NewChange::of(Command::BucketExpiry { name, after_s: None }).change;
        state::check_no_competing_change(&change, &Members { staged, ..Members::default() }).is_ok()
    };
    assert!(!is_allowed("carts", Disposition::Next));
    assert!(is_allowed("carts", Disposition::Done) && is_allowed("cart", Disposition::Next));
}

/// Returns the first view of a cluster of n1 to n4.
fn first_view() -> View {
    let seats = (1..=4).map(|node| {
        let name = format!("n{node}");
        let address = format!("{name}:1");
        seat(&MemberStatus { node, name, address, ..MemberStatus::default() }, "a", 1)
    });
    let partitions = Partitions::new(4).expect("a valid count");
    let layout = Layout::form(seats, partitions, Bucket::built_in()).expect("a valid layout");
    View::new(Arc::new(layout))
}

/// Returns the joint view in which `change` is in progress.
fn begin(view: &View, id: u128, change: StagedChange) -> View {
    let commands = [Staged { id, base: view.layout().number(), change }].into();
    let decree = Decree::Joint { commands, withdrawn: [].into(), reaped: view.reaped() };
    outcome(view, &decree).expect("a valid decree")
}

fn directory(view: &View) -> Arc<Directory> {
    Arc::new(Directory::new(ClusterId(1), view, &[].into()))
}

#[test]
fn command_does_not_follow_a_withdrawn_change() {
    let change = NewChange::of(Command::Weight(NodeId(1), 3)).change;
    let seen = |id, change: &StagedChange| StagedSeen {
        id,
        text: change.to_string(),
        ..StagedSeen::default()
    };
    let members = Members { staged: vec![seen(7, &change)], ..Members::default() };
    let mut state = State { members, directory: directory(&first_view()) };
    assert_eq!(state.pending_id(&change), Some(7));

    state.members.staged.push(seen(8, &StagedChange::Withdraw(7)));
    assert_eq!(state.pending_id(&change), None);
}

#[test]
fn departure_can_be_repeated_while_the_node_is_being_forgotten() {
    let change = |command| NewChange::of(command).change;
    let old = NodeId(4);
    let leaving = begin(&first_view(), 7, change(Command::Leave(old)));
    let draining = outcome(&leaving, &Decree::Finish).expect("a valid decree");
    let forgetting = begin(&draining, 8, change(Command::Forget(old)));
    let view = Some(ViewSeen { draining: vec![old.0], ..ViewSeen::default() });
    let members = Members { view, ..Members::default() };
    let state = State { members, directory: directory(&forgetting) };

    let new = draining.layout().members()[0].clone();
    for command in [Command::Leave(old), Command::Remove(old), Command::Replace { old, new }] {
        assert!(state.has_applied(&command), "{command}");
    }
    assert!(state.check_possible(&change(Command::Forget(old))).is_ok());
    assert!(!state.has_applied(&Command::Forget(old)));
}

#[test]
fn upgrade_cannot_be_withdrawn_once_the_version_is_raised() {
    let view = first_view();
    let at_version = |wire_version| Members {
        view: Some(ViewSeen { wire_version, ..ViewSeen::default() }),
        ..Members::default()
    };
    let change =
        StagedChange::Change { command: Command::Upgrade(4), accept_loss: true, force: false };
    let withdrawal = StagedChange::Withdraw(7);

    // The upgrade is only staged when the command starts, but overtakes the withdrawal.
    let staged = vec![StagedSeen { id: 7, text: change.to_string(), ..StagedSeen::default() }];
    let state = State { members: Members { staged, ..at_version(3) }, directory: directory(&view) };
    assert!(state.check_possible(&withdrawal).is_ok());
    assert!(state.check_withdrawal(&withdrawal, &at_version(4)).is_err());

    // The upgrade is in progress when the command starts.
    let joint = begin(&view, 7, change);
    let state = State { members: at_version(4), directory: directory(&joint) };
    assert!(state.check_possible(&withdrawal).is_err_and(|refused| refused.exit == Exit::Failed));
    assert!(state.check_possible(&StagedChange::Withdraw(8)).is_ok());
}
