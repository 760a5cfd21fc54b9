//! Negative controls: naive placement schemes that must fail the layout checks.

use std::collections::BTreeMap;

use cartwheel_protocol::ring::Member;

use super::{
    clusters::{form, member},
    measure::Ring,
};

const PARTITIONS: u64 = 1024;

fn mix(partition: u64, node: u64) -> u64 {
    let mut value = partition.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ node;
    for _ in 0..2 {
        value = (value ^ value >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        value ^= value >> 27;
    }
    value
}

fn members(count: u64) -> Vec<Member> {
    (0..count).map(|number| member(number, number % 3, 1)).collect()
}

fn ring(members: Vec<Member>, list: impl Fn(u64, &[Member]) -> Vec<u64>) -> Ring {
    let lists = (0..PARTITIONS).map(|partition| list(partition, &members)).collect();
    Ring { lists: BTreeMap::from([(3, lists)]), members }
}

/// Rendezvous hashing: minimal data movement, but only statistical balance.
fn rendezvous(count: u64) -> Ring {
    ring(members(count), |partition, members| {
        let mut ids: Vec<u64> = members.iter().map(|member| member.id.0).collect();
        ids.sort_by_key(|id| mix(partition, *id));
        ids
    })
}

/// Round robin over the sorted ids: perfect balance, but a join moves almost all data.
fn round_robin(count: u64) -> Ring {
    ring(members(count), |partition, members| {
        let mut ids: Vec<u64> = members.iter().map(|member| member.id.0).collect();
        ids.sort_unstable();
        ids.rotate_left((partition % count) as usize);
        ids
    })
}

fn missed(result: Result<(), String>, what: &str) {
    let message = result.expect_err("a poor ring must miss the target");
    assert!(message.contains(what), "{message}");
}

#[test]
fn rendezvous_alone_misses_balance_and_zones() {
    let before = rendezvous(30);
    let after = rendezvous(31);
    after.check_moves(&before, members(31)[30].id.0, 3, 1.2).expect("the scheme meets this target");
    missed(after.check_loads(3, 1.05), "load");
    missed(after.check_zones(3), "zones");
}

#[test]
fn round_robin_misses_movement_and_failover() {
    let before = round_robin(30);
    let after = round_robin(31);
    after.check_loads(3, 1.1).expect("the scheme meets this target");
    missed(after.check_moves(&before, members(31)[30].id.0, 3, 1.2), "moves");
    missed(after.check_failover(3), "coordination");
    missed(after.check_first_living(3), "first living");
}

#[test]
fn fallbacks_next_on_the_ring_miss_failover() {
    // Keep the owners, but use the next node on the ring as the fallback. This concentrates a
    // failed node's load.
    let mut ring = Ring::of(&form(members(30), 1024, &[3]));
    ring.check_failover(3).expect("a good ring");
    let ids: Vec<u64> = ring.members.iter().map(|member| member.id.0).collect();
    for list in ring.lists.get_mut(&3).expect("three copies") {
        let last = ids.iter().position(|id| *id == list[2]).expect("a member");
        let next = (1..ids.len()).map(|step| ids[(last + step) % ids.len()]);
        let heir = next.into_iter().find(|id| !list[..3].contains(id)).expect("a fallback");
        list[3] = heir;
    }
    let narrow = Ring { members: ring.members.clone(), lists: ring.lists.clone() };
    missed(narrow.check_failover(3), "replicas");
    // Using the same fallback for all partitions fails too.
    for list in ring.lists.get_mut(&3).expect("three copies") {
        list[3] = if list[..3].contains(&ids[0]) { ids[1] } else { ids[0] };
    }
    missed(ring.check_failover(3), "replicas");
}
