//! Zone names: new ones are restricted, and those that a layout has stay valid.

use std::sync::Arc;

use cartwheel_protocol::{
    id::{NodeId, Zone},
    key::Partitions,
    membership::{
        Decree, Disposition, MemberConfig, MemberInput, Membership, PersistentState, Staged,
        outcome,
    },
    ring::{Command, Layout, LayoutError, Member},
    view::View,
};
use cartwheel_simulator::scripted::members::{bucket, change};

fn zone(name: &str) -> Zone {
    Zone(name.into())
}

fn member(id: u64, name: &str) -> Member {
    let address = format!("n{id}:1").into();
    Member { id: NodeId(id), name: format!("n{id}").into(), address, zone: zone(name), weight: 1 }
}

/// Returns what becomes of the last command in a cluster with a member in each of these zones.
fn disposition(zones: &[&str], commands: &[Command]) -> Disposition {
    let members = (1..).zip(zones).map(|(id, name)| member(id, name));
    let partitions = Partitions::new(4).expect("a power of two");
    let layout = Layout::form(members, partitions, [bucket(2, 2)]).expect("a valid layout");
    let view = Arc::new(View::new(Arc::new(layout)));
    let staged: Vec<Staged> =
        (1..).zip(commands).map(|(id, command)| change(id, 1, command.clone())).collect();

    let commands = staged.clone().into();
    let decree = Decree::Joint { commands, withdrawn: [].into(), reaped: view.reaped() };
    assert!(outcome(&view, &decree).is_some(), "a decree is valid with any name");

    let mut membership = Membership::new(NodeId(1), MemberConfig::new("n1", "n1:1"));
    let saved = Arc::new(PersistentState::new(view));
    membership.step(MemberInput::Start(Some(saved)), &mut Vec::new());
    let mut preview = membership.preview(&staged).expect("the node has a view");
    preview.dispositions.pop().expect("a command").1
}

#[test]
fn a_new_zone_must_have_a_plain_name() {
    let join = |name: &str| disposition(&["a", "b", "c"], &[Command::Join(member(4, name))]);
    assert_eq!(join("EU-west_1.a"), Disposition::Next);
    for name in ["", "east\r", "east ", "\u{feff}east", "\u{435}ast", &"e".repeat(65)] {
        assert_eq!(join(name), Disposition::Refused(LayoutError::ZoneName(zone(name))));
    }
}

#[test]
fn a_new_zone_must_not_resemble_another() {
    let similar = |new, old| Disposition::Refused(LayoutError::SimilarZones(zone(new), zone(old)));
    let zones = ["east", "west\r", "north", "north"];
    let join = |id, name| Command::Join(member(id, name));
    let rezone = |id, name| Command::Zone(NodeId(id), zone(name));
    assert_eq!(disposition(&zones, &[join(5, "East")]), similar("East", "east"));
    assert_eq!(disposition(&zones, &[join(5, "west")]), similar("west", "west\r"));
    assert_eq!(disposition(&zones, &[rezone(3, "North")]), similar("North", "north"));
    assert_eq!(disposition(&zones, &[join(5, "up"), join(6, "UP")]), similar("UP", "up"));
    assert_eq!(disposition(&zones, &[rezone(2, "west")]), Disposition::Next);
}

#[test]
fn a_zone_that_the_layout_has_stays_valid() {
    let zones = ["east", "East", "east\r", "east"];
    for command in [
        Command::Join(member(5, "East")),
        Command::Join(member(5, "east\r")),
        Command::Replace { old: NodeId(3), new: member(5, "east\r") },
        Command::Zone(NodeId(4), zone("East")),
    ] {
        assert_eq!(disposition(&zones, &[command]), Disposition::Next);
    }
}
