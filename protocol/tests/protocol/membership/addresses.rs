//! Nodes that restart at a different address than the layout and gossip record (rule I2).

use std::sync::Arc;

use cartwheel_protocol::{
    id::{Incarnation, NodeId},
    membership::{
        Contacts, LastSeenIncarnation, MemberConfig, MemberEffect, MemberInput, MemberMessage,
        Membership, PersistentState, Row, Run,
    },
    ring::{Command, Member},
};
use cartwheel_simulator::scripted::members::{Members, ROUGH, SOUND, bucket, change, with_seeds};

const LONG: u64 = 60_000;

/// Whether all changes are settled and no node suspects another.
fn is_one_cluster(cluster: &Members) -> bool {
    cluster.is_settled()
        && cluster.nodes().all(|node| cluster.membership(node).suspected().is_empty())
}

/// Regression: after all nodes restarted at new addresses with correct seeds, each kept dialling
/// the stale addresses in the layout and stayed isolated.
#[test]
fn cluster_reconnects_through_seeds_after_all_addresses_change() {
    with_seeds(0..20, |seed| {
        let mut cluster = Members::new(seed, 5, bucket(2, 2));
        cluster.set_network(ROUGH);
        cluster.run(3_000)?;
        (1..=5).for_each(|node| cluster.crash(node));
        for node in 1..=5 {
            cluster.set_seeds(node, &[1, 2]);
            cluster.start_elsewhere(node);
        }
        cluster.set_network(SOUND);
        cluster.wait(LONG, "they find each other", is_one_cluster)?;
        cluster.stage(3, change(1, 1, Command::Weight(NodeId(1), 5)));
        // The address changes also create layouts, so check the weight, not the layout number.
        cluster.wait(LONG, "a majority decides", |cluster| {
            let first = cluster.view(5).and_then(|view| view.layout().member(NodeId(1)).cloned());
            cluster.is_settled() && first.is_some_and(|member| member.weight == 5)
        })
    });
}

/// Regression: a joiner ignored its seed's handshake, which came before its first view. It then
/// dialled the view's stale addresses until the seeds were probed again, 30 s later.
#[test]
fn joiner_reaches_its_seed_although_its_first_view_has_stale_addresses() {
    with_seeds(0..20, |seed| {
        // Without a majority, the layout keeps the old addresses.
        let mut cluster = Members::new(seed, 5, bucket(2, 2));
        (1..=5).for_each(|node| cluster.crash(node));
        cluster.start_elsewhere(1);
        cluster.add_joiner(6, &[1]);
        cluster.wait(LONG, "it has a view", |cluster| cluster.view(6).is_some())?;
        cluster.wait(5_000, "it gossips with its seed", |cluster| {
            cluster.membership(6).rows().any(|row| row.node == NodeId(1) && row.heartbeat > 0)
        })
    });
}

#[test]
fn node_without_seeds_is_found_at_its_new_address() {
    with_seeds(0..20, |seed| {
        let mut cluster = Members::new(seed, 5, bucket(2, 2));
        for _ in 0..2 {
            cluster.run(2_000)?;
            cluster.crash(4);
            cluster.run(2_000)?;
            cluster.start_elsewhere(4);
        }
        cluster.wait(LONG, "the others find it", is_one_cluster)
    });
}

#[test]
fn address_change_during_a_partition_reaches_the_layout() {
    with_seeds(0..20, |seed| {
        let mut cluster = Members::new(seed, 5, bucket(2, 2));
        let before = cluster.member(4).address;
        cluster.cut(&[4, 5]);
        cluster.crash(4);
        cluster.start_elsewhere(4);
        cluster.stage(1, change(1, 1, Command::Weight(NodeId(4), 5)));
        cluster.wait(LONG, "the others begin to change its weight", |cluster| {
            cluster.view(1).is_some_and(|view| view.next().is_some())
        })?;
        cluster.heal();
        cluster.wait(LONG, "both changes are applied", |cluster| {
            let member = cluster.view(1).and_then(|view| view.layout().member(NodeId(4)).cloned());
            let is_both = |member: Member| member.weight == 5 && member.address != before;
            cluster.is_settled() && member.is_some_and(is_both)
        })
    });
}

fn run(start: u64) -> Run {
    Run { start, incarnation: Incarnation(start), commits: 0 }
}

fn last_seen(start: u64, address: &str) -> LastSeenIncarnation {
    LastSeenIncarnation { node: NodeId(2), run: run(start), address: address.into() }
}

fn node_in_a_cluster() -> Membership {
    let cluster = Members::new(0, 3, bucket(2, 2));
    let config = MemberConfig { run: run(3), ..MemberConfig::new("n1", "host1:7400") };
    let mut node = Membership::new(NodeId(1), config);
    let saved = PersistentState::new(cluster.view(1).expect("a view").clone());
    node.step(MemberInput::Start(Some(Arc::new(saved))), &mut Vec::new());
    node
}

fn gossip(row: Row) -> MemberInput {
    let message = MemberMessage::GossipOk {
        beats: [].into(),
        rows: [row].into(),
        staged: [].into(),
        wants: None,
    };
    MemberInput::Message { from: NodeId(3), message }
}

#[test]
fn address_of_the_newest_incarnation_wins() {
    let mut node = node_in_a_cluster();
    let row = |start, address: &str| Row {
        run: run(start),
        ..Row::new(NodeId(2), "n2".into(), address.into())
    };
    for (told, is) in [
        (MemberInput::Met(last_seen(4, "a:1")), "a:1"),
        (MemberInput::Met(last_seen(3, "b:1")), "a:1"),
        (gossip(row(3, "z:1")), "a:1"),
        (gossip(row(4, "c:1")), "c:1"),
        (gossip(row(5, "a:2")), "a:2"),
        (MemberInput::Met(last_seen(6, "d:1")), "d:1"),
    ] {
        node.step(told.clone(), &mut Vec::new());
        assert_eq!(&*node.addresses()[&NodeId(2)], is, "{told:?}");
    }
}

#[test]
fn node_stops_when_peers_have_seen_a_newer_incarnation() {
    let mut node = node_in_a_cluster();
    for (start, stops) in [(2, false), (3, false), (4, true)] {
        let row = Row { run: run(start), ..Row::new(NodeId(1), "n1".into(), "copy:1".into()) };
        let mut effects = Vec::new();
        node.step(gossip(row), &mut effects);
        let told = |effect: &MemberEffect| matches!(effect, MemberEffect::Displaced(_));
        assert_eq!(effects.iter().any(told), stops, "start {start}");
    }
}

#[test]
fn unlisted_nodes_are_remembered_and_dialled_back_up_to_the_limits() {
    let mut contacts = Contacts::new(NodeId(0));
    let remembered = Contacts::MAX_ANNOUNCED as u64;
    let dialled = (1..=remembered + 1).filter(|node| contacts.greeted(NodeId(*node), "h:1".into()));
    assert_eq!(dialled.count(), Contacts::MAX_DIALLED_BACK);
    assert!(contacts.closed(NodeId(1)));
    assert!(!contacts.heard_from(NodeId(remembered + 1)));
    assert!(contacts.heard_from(NodeId(remembered)));
}
