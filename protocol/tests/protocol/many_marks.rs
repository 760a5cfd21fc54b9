//! Marks of more damaged records than a shard remembers: records that nothing can repair keep no
//! other record from being repaired.

use cartwheel_protocol::{
    Config, Effect, Fact, Timer,
    id::{ClusterId, NodeId},
    key::RecordKey,
    record::Stored,
    request::Request,
};
use cartwheel_simulator::scripted::{NodeEffect, Replicas, Setup};

use crate::support::requests::{key, put, sloppy};

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
/// More records than a shard remembers marks of.
const MANY: usize = 4_100;
const FEW: usize = 100;

/// Starts two owners and writes all records. The keys are in the order in which a shard scans them.
fn filled() -> (Replicas, Vec<RecordKey>) {
    let config = Config { repair_parallel: 256, ..Config::new(ClusterId(7)) };
    let mut cluster = Replicas::new(&Setup { nodes: 2, n: 2, config, ..Setup::default() });
    let mut keys = Vec::new();
    for number in 0..(MANY + FEW) as u128 {
        let key = key("default", format!("k{number}"));
        keys.push(cluster.view.place(key.clone()));
        let request = Request { quorum: Some(2), ..sloppy(key, put(number, *b"v")) };
        cluster.request(N1, request);
        cluster.run_until_idle();
    }
    keys.sort();
    (cluster, keys)
}

fn damage(cluster: &mut Replicas, id: NodeId, keys: &[RecordKey]) {
    keys.iter().for_each(|key| cluster.spoil(id, key, Stored::Damaged));
}

/// Damages all records of n1 and the lost ones of n2, and restarts n1.
fn damage_and_restart(cluster: &mut Replicas, all: &[RecordKey], lost: &[RecordKey]) {
    damage(cluster, N1, all);
    damage(cluster, N2, lost);
    cluster.crash(N1, 0);
    cluster.start(N1);
    cluster.adopt_own(N1);
}

fn is_repaired(cluster: &Replicas, key: &RecordKey) -> bool {
    matches!(cluster.stored(N1, key), Stored::Found(record) if record.damaged.is_none())
}

/// Whether a shard has found damage that is repaired in a newer view only.
fn wants_newer_view(cluster: &Replicas, effects: &[NodeEffect]) -> bool {
    let found = Effect::Report(Fact::Damaged(cluster.view.id()));
    effects.iter().any(|by| by.effect == found)
}

/// Fires n1's timer for damage once, and raises the view if n1 wants that.
fn repair_some(cluster: &mut Replicas) {
    let mut effects = cluster.fire(N1, Timer::Recover);
    effects.extend(cluster.run_until_idle());
    if wants_newer_view(cluster, &effects) {
        cluster.raise(N1);
        cluster.adopt(N2);
        cluster.run_until_idle();
    }
}

fn repair_all(cluster: &mut Replicas, repairable: &[RecordKey]) {
    let mut turns = 0;
    while !repairable.iter().all(|key| is_repaired(cluster, key)) {
        turns += 1;
        let left = repairable.iter().filter(|key| !is_repaired(cluster, key)).count();
        assert!(turns < 1_000, "{left} records that can be repaired still wait");
        repair_some(cluster);
    }
}

#[test]
fn records_that_nothing_can_repair_hold_up_no_other() {
    let (mut cluster, keys) = filled();
    let (lost, repairable) = keys.split_at(MANY);
    damage_and_restart(&mut cluster, &keys, lost);
    repair_all(&mut cluster, repairable);
    assert!(lost.iter().all(|key| !is_repaired(&cluster, key)));
}

/// Records behind those that wait for good are not passed over because they were asked about last,
/// and a view that comes while the others have their turn starts nothing again.
#[test]
fn records_that_wait_for_a_silent_owner_are_repaired_when_it_answers() {
    let (mut cluster, keys) = filled();
    let (repairable, lost) = keys.split_at(MANY - FEW);
    damage_and_restart(&mut cluster, &keys, lost);
    cluster.set_silent(N2, true);
    for _ in 0..200 {
        repair_some(&mut cluster);
    }
    assert!(repairable.iter().all(|key| !is_repaired(&cluster, key)), "n2 is down");
    cluster.set_silent(N2, false);
    cluster.adopt(N2);
    repair_all(&mut cluster, repairable);
    assert!(lost.iter().all(|key| !is_repaired(&cluster, key)));
}
