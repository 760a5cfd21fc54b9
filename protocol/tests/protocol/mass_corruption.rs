//! More corrupt records than a shard's repair table holds: unrepairable records must not starve the
//! others.

use cartwheel_protocol::{
    Config, Effect, Report, Timer,
    id::{ClusterId, NodeId},
    key::RecordKey,
    record::Stored,
    request::Request,
};
use cartwheel_simulator::scripted::{NodeEffect, Replicas, Setup};

use crate::support::requests::{key, put, sloppy};

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
/// More records than fit in the repair table.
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

fn corrupt_records(cluster: &mut Replicas, id: NodeId, keys: &[RecordKey]) {
    keys.iter().for_each(|key| cluster.overwrite(id, key, Stored::Corrupt));
}

/// Corrupts the records `all` on n1 and `lost` on n2, and restarts n1.
fn corrupt_and_restart(cluster: &mut Replicas, all: &[RecordKey], lost: &[RecordKey]) {
    corrupt_records(cluster, N1, all);
    corrupt_records(cluster, N2, lost);
    cluster.crash(N1, 0);
    cluster.start(N1);
    cluster.adopt_own(N1);
}

fn is_repaired(cluster: &Replicas, key: &RecordKey) -> bool {
    matches!(cluster.stored(N1, key), Stored::Found(record) if record.corrupt.is_none())
}

/// Returns whether a shard has requested a view bump to repair corruption.
fn wants_newer_view(cluster: &Replicas, effects: &[NodeEffect]) -> bool {
    let found = Effect::Report(Report::Corrupt(cluster.view.id()));
    effects.iter().any(|by| by.effect == found)
}

/// Fires n1's repair timer once, and bumps the view if requested.
fn repair_some(cluster: &mut Replicas) {
    let mut effects = cluster.fire(N1, Timer::Recover);
    effects.extend(cluster.run_until_idle());
    if wants_newer_view(cluster, &effects) {
        cluster.bump(N1);
        cluster.adopt(N2);
        cluster.run_until_idle();
    }
}

fn repair_all(cluster: &mut Replicas, repairable: &[RecordKey]) {
    let mut turns = 0;
    while !repairable.iter().all(|key| is_repaired(cluster, key)) {
        turns += 1;
        let left = repairable.iter().filter(|key| !is_repaired(cluster, key)).count();
        assert!(turns < 1_000, "{left} repairable records are still corrupt");
        repair_some(cluster);
    }
}

#[test]
fn unrepairable_records_do_not_starve_others() {
    let (mut cluster, keys) = filled();
    let (lost, repairable) = keys.split_at(MANY);
    corrupt_and_restart(&mut cluster, &keys, lost);
    repair_all(&mut cluster, repairable);
    assert!(lost.iter().all(|key| !is_repaired(&cluster, key)));
}

/// Unrepairable records must not cause others to be skipped, and a view change during the retries
/// must not reset their progress.
#[test]
fn repair_resumes_when_an_unresponsive_owner_recovers() {
    let (mut cluster, keys) = filled();
    let (repairable, lost) = keys.split_at(MANY - FEW);
    corrupt_and_restart(&mut cluster, &keys, lost);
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
