//! Nodes that start at other addresses than those that layouts and gossip remember (rule I2).

use std::sync::Arc;

use cartwheel_protocol::{
    id::{Incarnation, NodeId},
    layout::{Command, Member},
    membership::{
        MemberConfig, MemberEffect, MemberInput, MemberMessage, Membership, Row, Run, Saved,
        Sighting,
    },
    rules::Rules,
};
use cartwheel_simulator::scripted::members::{Members, ROUGH, SOUND, bucket, change, with_seeds};

const LONG: u64 = 60_000;

/// Whether each node decides on changes and hears of the others.
fn is_one_cluster(cluster: &Members) -> bool {
    cluster.is_settled()
        && cluster.nodes().all(|node| cluster.membership(node).suspected().is_empty())
}

/// All nodes of a cluster were stopped and started at new addresses, with correct seeds: each
/// dialled the others where the layout listed them, and they were three lone nodes for ever.
#[test]
fn a_whole_cluster_that_moves_finds_itself_by_its_seeds() {
    with_seeds(0..20, |seed, rules| {
        let mut cluster = Members::new(seed, rules, 5, bucket(2, 2));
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
        // The nodes' own changes of address are decided too, in layouts before or after.
        cluster.wait(LONG, "a majority decides", |cluster| {
            let first = cluster.view(5).and_then(|view| view.layout().member(NodeId(1)).cloned());
            cluster.is_settled() && first.is_some_and(|member| member.weight == 5)
        })
    });
}

#[test]
fn a_node_that_moves_is_found_by_all_though_it_has_no_seed() {
    with_seeds(0..20, |seed, rules| {
        let mut cluster = Members::new(seed, rules, 5, bucket(2, 2));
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
fn a_node_that_moves_while_it_is_cut_off_has_its_new_address_in_the_layout_afterwards() {
    with_seeds(0..20, |seed, rules| {
        let mut cluster = Members::new(seed, rules, 5, bucket(2, 2));
        let before = cluster.member(4).address;
        cluster.cut(&[4, 5]);
        cluster.crash(4);
        cluster.start_elsewhere(4);
        cluster.stage(1, change(1, 1, Command::Weight(NodeId(4), 5)));
        cluster.wait(LONG, "the others begin to change its weight", |cluster| {
            cluster.view(1).is_some_and(|view| view.next().is_some())
        })?;
        cluster.heal();
        cluster.wait(LONG, "both changes are carried out", |cluster| {
            let member = cluster.view(1).and_then(|view| view.layout().member(NodeId(4)).cloned());
            let is_both = |member: Member| member.weight == 5 && member.address != before;
            cluster.is_settled() && member.is_some_and(is_both)
        })
    });
}

fn run(start: u64) -> Run {
    Run { start, incarnation: Incarnation(start), commits: 0 }
}

fn sighting(start: u64, address: &str) -> Sighting {
    Sighting { node: NodeId(2), run: run(start), address: address.into() }
}

fn node_in_a_cluster() -> Membership {
    let cluster = Members::new(0, Rules::sound(), 3, bucket(2, 2));
    let config = MemberConfig { run: run(3), ..MemberConfig::new("n1", "host1:7400") };
    let mut node = Membership::new(NodeId(1), config);
    let saved = Saved::new(cluster.view(1).expect("a view").clone());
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
fn the_newest_run_that_gossip_or_a_handshake_tells_of_has_the_address() {
    let mut node = node_in_a_cluster();
    let row = |start, address: &str| Row {
        run: run(start),
        ..Row::new(NodeId(2), "n2".into(), address.into())
    };
    for (told, is) in [
        (MemberInput::Met(sighting(4, "a:1")), "a:1"),
        (MemberInput::Met(sighting(3, "b:1")), "a:1"),
        (gossip(row(3, "z:1")), "a:1"),
        (gossip(row(4, "c:1")), "c:1"),
        (gossip(row(5, "a:2")), "a:2"),
        (MemberInput::Met(sighting(6, "d:1")), "d:1"),
    ] {
        node.step(told.clone(), &mut Vec::new());
        assert_eq!(&*node.addresses()[&NodeId(2)], is, "{told:?}");
    }
}

#[test]
fn a_node_of_which_others_know_a_newer_run_is_told_to_stop() {
    let mut node = node_in_a_cluster();
    for (start, stops) in [(2, false), (3, false), (4, true)] {
        let row = Row { run: run(start), ..Row::new(NodeId(1), "n1".into(), "copy:1".into()) };
        let mut effects = Vec::new();
        node.step(gossip(row), &mut effects);
        let told = |effect: &MemberEffect| matches!(effect, MemberEffect::Displaced(_));
        assert_eq!(effects.iter().any(told), stops, "start {start}");
    }
}
