//! Layouts of a live cluster whose members change many times in a row: every layout is balanced and
//! spans its zones, and a join moves little more than the joiner's share.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use cartwheel_campaign::fault::{Fault, Join, Leave, NodeNumber, Replace, Weight, ZoneNumber};
use cartwheel_client::{Client, Directory, NodeId, Zone, members::Member};
use cartwheel_environment::rng::Rng;

use crate::{cluster::TestCluster, running::poll};

/// The fewest members.
const MIN_MEMBERS: usize = 4;
/// The most members.
const MAX_MEMBERS: usize = 6;
/// The number of owners of each partition.
const N: usize = 3;
/// Timeout of one change.
const CHANGE_WITHIN: Duration = Duration::from_secs(60);

/// The targets of layouts.
struct Targets {
    /// The most that a node may hold, in multiples of its share.
    load: f64,
    /// The most that a join may move, in multiples of the joiner's share.
    join: f64,
}

#[tokio::test]
#[ignore = "slow: changes the members of a live cluster many times"]
async fn layouts_stay_balanced_through_thirty_random_commands() {
    let commands = random_commands(1, 30, 1);
    live_through(1, &commands, &Targets { load: 1.05, join: 1.2 }).await;
}

#[tokio::test]
#[ignore = "slow: changes the members of a live cluster many times"]
async fn layouts_span_three_zones_through_sixteen_random_commands() {
    let commands = random_commands(9, 16, 3);
    let joins_in = |zone: usize| {
        let joins = |fault: &Fault| matches!(fault, Fault::Join(join) if join.zone.0 == zone);
        commands.iter().filter(|step| joins(&step.fault)).count()
    };
    let zones = (0..3).filter(|zone| joins_in(*zone) > 0).count();
    assert!(zones > 1, "joins in several zones: {commands:?}");
    live_through(3, &commands, &Targets { load: 1.25, join: 1.5 }).await;
}

/// A change of the members.
#[derive(Debug)]
struct Step {
    fault: Fault,
    /// The names and weights of the members after it.
    members: BTreeMap<String, u32>,
}

/// Draws commands for a cluster of four nodes that are dealt out to zones in turn.
fn random_commands(seed: u64, count: usize, zones: usize) -> Vec<Step> {
    let mut rng = Rng::of(seed, 0);
    let mut fresh = (4..).map(NodeNumber);
    // The zone and the weight of each node.
    let mut members: BTreeMap<NodeNumber, (usize, u32)> =
        (0..4).map(|node| (NodeNumber(node), (node % zones, 1))).collect();
    let mut commands = Vec::new();
    while commands.len() < count {
        let nth = rng.below(members.len() as u64) as usize;
        let (&one, &(zone, weight)) = members.iter().nth(nth).expect("a member");
        let alone = members.values().filter(|(other, _)| *other == zone).count() == 1;
        // The first node stays, because it is asked for the layout. So does the last one of a zone.
        let stays = one == NodeNumber(0) || alone;
        let fault: Fault = match rng.below(5) {
            0 | 1 if members.len() < MAX_MEMBERS => {
                let node = fresh.next().expect("endless");
                let zone = rng.below(zones as u64) as usize;
                members.insert(node, (zone, 1));
                Join { node, zone: ZoneNumber(zone) }.into()
            }
            0..=2 if members.len() > MIN_MEMBERS && !stays => {
                members.remove(&one);
                Leave { node: one }.into()
            }
            3 if one != NodeNumber(0) => {
                let new = fresh.next().expect("endless");
                members.remove(&one);
                // Campaigns replace by a node of weight 1.
                members.insert(new, (zone, 1));
                Replace { old: one, new }.into()
            }
            4 => {
                let heavier = weight % 3 + 1;
                members.insert(one, (zone, heavier));
                Weight { node: one, weight: heavier }.into()
            }
            _ => continue,
        };
        let named = members.iter().map(|(node, (_, weight))| (node.to_string(), *weight));
        commands.push(Step { fault, members: named.collect() });
    }
    for kind in ["join", "leave", "replace", "weight"] {
        let is_drawn = commands.iter().any(|step| step.fault.events().begin == kind);
        assert!(is_drawn, "no {kind} with seed {seed}: {commands:?}");
    }
    commands
}

/// Waits for the layout with these members. The asked node may be the last to have it, and a layout
/// that forgets a node may follow.
async fn layout_of(client: &Client, members: &BTreeMap<String, u32>) -> Arc<Directory> {
    let read = async || client.refresh().await.expect("a layout");
    let has_members = |directory: &Arc<Directory>| {
        let named = directory.members.iter().map(|seat| (seat.name.to_string(), seat.weight));
        named.collect::<BTreeMap<_, _>>() == *members
    };
    poll(CHANGE_WITHIN, &format!("a layout of {members:?}"), read, has_members).await
}

/// Carries out all commands on a live cluster, and checks every layout.
async fn live_through(zones: usize, commands: &[Step], targets: &Targets) {
    let cluster = TestCluster::start_in_zones(4, zones).await;
    let client = cluster.client().await;
    let mut before = client.refresh().await.expect("a layout");
    for (number, Step { fault, members }) in commands.iter().enumerate() {
        let carried = cluster.nodes.carry_through(number, fault.clone(), CHANGE_WITHIN).await;
        carried.unwrap_or_else(|why| panic!("{why:#}, of {commands:?}"));
        let after = layout_of(&client, members).await;
        let checked = check(&Placement::of(&before), &Placement::of(&after), zones, targets);
        checked.unwrap_or_else(|why| panic!("{why} after {fault:?} of {commands:?}"));
        before = after;
    }
    cluster.nodes.stop().await;
}

/// The members of a layout, and the owners of each partition as indexes into them.
struct Placement {
    members: Vec<Member>,
    rows: Vec<Vec<u16>>,
}

impl Placement {
    fn of(directory: &Directory) -> Self {
        let layout = directory.layout();
        let rows = layout.partitions().iter().map(|at| layout.owner_indexes(at)[..N].to_vec());
        Self { members: layout.members().to_vec(), rows: rows.collect() }
    }

    /// The owners of each partition.
    fn owners(&self) -> Vec<Vec<&Member>> {
        let member = |at: &u16| &self.members[usize::from(*at)];
        self.rows.iter().map(|row| row.iter().map(member).collect()).collect()
    }
}

/// The share of a node, in slots. With as many zones as owners each zone has one slot of every
/// partition; with one zone all slots are dealt out over all nodes. No node has more than one slot
/// of a partition.
fn share(placement: &Placement, node: &Member, zones: usize) -> f64 {
    let partitions = placement.rows.len() as f64;
    let group = placement.members.iter().filter(|seat| zones == 1 || seat.zone == node.zone);
    let mut weights: Vec<f64> = group.map(|seat| f64::from(seat.weight)).collect();
    weights.sort_by(|a, b| b.total_cmp(a));
    let mut slots = if zones == 1 { N as f64 * partitions } else { partitions };
    let mut level = slots / weights.iter().sum::<f64>();
    for (at, weight) in weights.iter().enumerate() {
        level = slots / weights[at..].iter().sum::<f64>();
        if weight * level < partitions {
            break;
        }
        slots -= partitions;
    }
    (f64::from(node.weight) * level).min(partitions)
}

/// Checks a layout, and what moved since the one before it.
fn check(
    before: &Placement,
    after: &Placement,
    zones: usize,
    targets: &Targets,
) -> Result<(), String> {
    let rows = after.owners();
    for seat in &after.members {
        let load = rows.iter().flatten().filter(|owner| owner.id == seat.id).count() as f64;
        let share = share(after, seat, zones);
        if load > (targets.load * share).max((share - 1e-6).ceil()) {
            return Err(format!("{} has {load} slots, its share is {share:.1}", seat.name));
        }
    }
    for (number, row) in rows.iter().enumerate() {
        let mut spanned: Vec<&str> = row.iter().map(|owner| &*owner.zone.0).collect();
        spanned.sort_unstable();
        spanned.dedup();
        if spanned.len() < zones {
            return Err(format!("partition {number} spans {spanned:?} of {zones} zones"));
        }
    }
    let is_new = |seat: &&Member| before.members.iter().all(|known| known.id != seat.id);
    let stay = before.members.iter().all(|seat| after.members.iter().any(|s| s.id == seat.id));
    let Some(joiner) = after.members.iter().find(is_new).filter(|_| stay) else { return Ok(()) };
    let moved = |(old, new): (&Vec<&Member>, &Vec<&Member>)| {
        new.iter().filter(|owner| old.iter().all(|seat| seat.id != owner.id)).count()
    };
    let moved = before.owners().iter().zip(&rows).map(moved).sum::<usize>() as f64;
    let share = share(after, joiner, zones);
    if moved > targets.join * share {
        return Err(format!("the join of {} moved {moved}, its share is {share:.1}", joiner.name));
    }
    Ok(())
}

#[test]
fn layouts_that_miss_a_target_are_noticed() {
    let seat = |node: u64, zone: u64| Member {
        id: NodeId(node),
        name: format!("n{node}").into(),
        address: "nowhere:1".into(),
        zone: Zone(format!("z{zone}").into()),
        weight: 1,
    };
    let placement = |members: u64, zones: u64, owners: &[[u16; 3]]| Placement {
        members: (0..members).map(|node| seat(node, node % zones)).collect(),
        rows: owners.iter().map(|row| row.to_vec()).collect(),
    };
    let targets = Targets { load: 1.05, join: 1.2 };
    let said = |before: &Placement, after: &Placement, zones| {
        check(before, after, zones, &targets).expect_err("it misses a target")
    };
    let even = placement(4, 1, &[[0, 1, 2], [1, 2, 3], [2, 3, 0], [3, 0, 1]]);
    assert_eq!(check(&even, &even, 1, &targets), Ok(()));
    let uneven = placement(4, 1, &[[0, 1, 2], [0, 2, 3], [2, 3, 0], [3, 0, 1]]);
    assert!(said(&even, &uneven, 1).contains("n0 has 4 slots"));
    let zoned = placement(6, 3, &[[0, 1, 2], [3, 4, 5], [0, 1, 2], [3, 4, 5]]);
    assert_eq!(check(&zoned, &zoned, 3, &targets), Ok(()));
    let crowded = placement(6, 3, &[[0, 3, 2], [1, 4, 5], [0, 1, 2], [3, 4, 5]]);
    assert!(said(&zoned, &crowded, 3).contains("partition 0 spans"));
    let three = placement(3, 1, &[[0, 1, 2]; 4]);
    assert_eq!(check(&three, &even, 1, &targets), Ok(()));
    let shuffled = placement(5, 1, &[[3, 4, 0], [0, 4, 1], [1, 2, 4], [2, 3, 1]]);
    assert!(said(&even, &shuffled, 1).contains("the join of n4 moved 7, its share is 2.4"));
}
