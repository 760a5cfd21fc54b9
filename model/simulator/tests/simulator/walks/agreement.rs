//! Random walks of membership: despite message loss, delays, partitions and crashes, members agree
//! on views, views never regress, and every staged change is eventually settled.

use std::cell::Cell;

use cartwheel_protocol::{
    Report,
    id::{AddId, NodeId},
    key::Partition,
    membership::{Staged, StagedChange},
    object::Digest,
    reap_page::{ReapPage, ReapScope, Reapable},
    ring::Command,
};
use cartwheel_simulator::scripted::{
    members::{Members, ROUGH, SOUND, bucket, change, network, with_seeds},
    requests::key,
};

/// Injects random faults and changes for a few seconds, then heals the cluster.
pub(crate) fn walk(seed: u64) -> Result<(), String> {
    let members = 3 + seed % 3;
    let mut cluster = Members::new(seed, members, bucket(2, 2));
    cluster.set_network(network(20, 10, 20 << (seed % 4)));
    let mut changes = 0;
    for _ in 0..30 {
        cluster.run(20 + seed % 7 * 60)?;
        disturb(&mut cluster, members, &mut changes);
    }
    end_faults(&mut cluster)
}

/// Ends all faults, and waits until every change is settled.
fn end_faults(cluster: &mut Members) -> Result<(), String> {
    cluster.heal();
    cluster.set_network(SOUND);
    let down: Vec<u64> = cluster.nodes().filter(|n| !cluster.is_up(*n)).collect();
    down.into_iter().for_each(|node| cluster.start(node));
    cluster.wait(120_000, "everything is settled", Members::is_settled)
}

/// Crashes or starts a node, cuts it off, heals the links, or stages a change.
fn disturb(cluster: &mut Members, members: u64, changes: &mut u128) {
    let node = 1 + cluster.random.below(members);
    match cluster.random.below(8) {
        0 | 1 if cluster.is_up(node) => cluster.crash(node),
        2 | 3 if !cluster.is_up(node) => cluster.start(node),
        4 => cluster.cut(&[node]),
        5 => cluster.heal(),
        _ if cluster.is_up(node) => {
            let of = NodeId(1 + cluster.random.below(members));
            let weight = 1 + cluster.random.below(9) as u32;
            let base = cluster.view_id(node).map_or(1, |view| view.layout);
            *changes += 1;
            let command = match cluster.random.below(10) {
                0 if *changes > 6 && of.0 > 2 => Command::Leave(of),
                _ => Command::Weight(of, weight),
            };
            cluster.stage(node, change(*changes, base, command));
        }
        _ => {}
    }
}

#[test]
fn members_agree_on_views() {
    with_seeds(seeds(300), walk);
}

/// With W = 3 and R = 1 a change must be seen by all owners before it finishes.
pub(crate) fn walk_read_one(seed: u64) -> Result<(), String> {
    let mut cluster = Members::new(seed, 4, bucket(1, 3));
    cluster.set_network(ROUGH);
    for id in 1..=4 {
        let slow = cluster.random.below(4) + 1;
        cluster.cut(&[slow]);
        let on = 1 + slow % 4;
        cluster.stage(on, change(id, id as u64, Command::Weight(NodeId(on), 2 + id as u32)));
        cluster.run(1_500)?;
        cluster.heal();
        cluster.wait(60_000, "the change is done", Members::is_settled)?;
    }
    Ok(())
}

#[test]
fn a_change_finishes_when_owners_have_seen_it() {
    with_seeds(seeds(60), walk_read_one);
}

/// Joins two nodes, of which one never catches up, and withdraws that join mid-change. Returns
/// whether the change was amended; with some seeds the joins end up in separate changes.
pub(crate) fn walk_amended(seed: u64) -> Result<bool, String> {
    let mut cluster = Members::new(seed, 3, bucket(2, 2));
    cluster.set_network(ROUGH);
    cluster.stuck.insert(9);
    cluster.add_joiner(8, &[1]);
    cluster.add_joiner(9, &[1]);
    let both = |c: &Members| c.view(1).is_some_and(|view| view.change().commands.len() == 2);
    if cluster.wait(5_000, "both joins are in one change", both).is_err() {
        return cluster.result().map(|()| false);
    }
    cluster.run(1_000)?;
    let commands = cluster.view(1).expect("a view").change().commands.clone();
    let of_nine = commands.iter().find(|staged| staged.change.to_string().contains("n9"));
    let Some(of_nine) = of_nine.map(|staged| staged.id) else { return Ok(false) };
    cluster.stage(2, Staged { id: 7, base: 1, change: StagedChange::Withdraw(of_nine) });
    cluster.wait(60_000, "n8 is a member without n9", |c| c.is_member(8) && c.is_settled())?;
    Ok(true)
}

#[test]
fn amendment_restarts_catch_up() {
    let seeds = seeds(60);
    let amended = Cell::new(0);
    with_seeds(seeds.clone(), |seed| {
        amended.set(amended.get() + u64::from(walk_amended(seed)?));
        Ok(())
    });
    let amended = amended.into_inner();
    let all = seeds.end;
    assert!(amended > 0 || all < 60, "none of {all} walks had a change to amend");
}

/// Bumps views at random times, concurrently with decrees and crashes.
fn walk_bumped(seed: u64) -> Result<(), String> {
    let members = 3 + seed % 3;
    let mut cluster = Members::new(seed, members, bucket(2, 2));
    cluster.set_network(network(20, 10, 20 << (seed % 4)));
    let mut changes = 0;
    for _ in 0..60 {
        cluster.run(10 + seed % 5 * 20)?;
        for node in 1..=members {
            if cluster.random.chance(0.3) {
                report_corruption(&mut cluster, node);
            }
        }
        if cluster.random.chance(0.5) {
            disturb(&mut cluster, members, &mut changes);
        }
    }
    end_faults(&mut cluster)
}

#[test]
fn members_agree_despite_view_bumps() {
    with_seeds(seeds(300), walk_bumped);
}

/// Starts reap rounds and bumps views at random times, concurrently with decrees and crashes.
/// Returns the number of rounds in which all nodes were fit.
pub(crate) fn walk_reaped(seed: u64) -> Result<u64, String> {
    let members = 3 + seed % 3;
    let mut cluster = Members::new(seed, members, bucket(2, 2));
    cluster.set_network(network(5, 10, 10 << (seed % 4)));
    let mut changes = 0;
    for _ in 0..80 {
        cluster.run(20 + seed % 5 * 20)?;
        for node in 1..=members {
            if cluster.random.chance(0.2) {
                request_reap_round(&mut cluster, node);
            }
            if cluster.random.chance(0.03) {
                report_corruption(&mut cluster, node);
            }
        }
        if cluster.random.chance(0.3) {
            disturb(&mut cluster, members, &mut changes);
        }
    }
    end_faults(&mut cluster)?;
    Ok(cluster.fit_rounds())
}

#[test]
fn no_view_forgets_a_completed_reap_round() {
    let completed = Cell::new(0);
    with_seeds(seeds(300), |seed| {
        completed.set(completed.get() + walk_reaped(seed)?);
        Ok(())
    });
    assert!(completed.get() > 0, "rounds are completed");
}

/// Competing proposers: all members stage changes concurrently, and restart or bump the view while
/// they vote. The other walks hit this race with only one seed in hundreds.
pub(crate) fn walk_rivals(seed: u64) -> Result<(), String> {
    let mut cluster = Members::new(seed, 3, bucket(2, 2));
    cluster.set_network(network(20, 10, 20 << (seed % 3)));
    for id in 0..100 {
        let node = 1 + id % 3;
        if cluster.membership(node).staged().next().is_none() {
            let base = cluster.view_id(node).map_or(1, |view| view.layout);
            let command = Command::Weight(NodeId(node), 2 + cluster.random.below(8) as u32);
            cluster.stage(node, change(id.into(), base, command));
        }
        cluster.run(10)?;
        if cluster.saved(node).is_some_and(|saved| saved.accepted.is_some()) {
            match cluster.random.below(6) {
                0 => {
                    cluster.crash(node);
                    cluster.start(node);
                }
                1 => report_corruption(&mut cluster, node),
                2 => cluster.cut(&[node]),
                _ => {}
            }
        }
    }
    end_faults(&mut cluster)
}

#[test]
fn competing_proposers_agree() {
    with_seeds(seeds(300), walk_rivals);
}

/// Makes a node's shard report a corrupt record, which requests a view bump.
fn report_corruption(cluster: &mut Members, node: u64) {
    let Some(view) = cluster.view_id(node) else { return };
    cluster.report(node, Report::Corrupt(view));
}

/// Makes a node's shard request a reap round for an arbitrary key.
fn request_reap_round(cluster: &mut Members, node: u64) {
    let Some(view) = cluster.view_id(node) else { return };
    let item = Reapable { key: key("default", "k"), digest: Digest(1), scope: ReapScope::Whole };
    let page = ReapPage { partition: Partition(0), items: [item].into() }.into();
    let floor = Some(AddId(cluster.random.below(1_000).into()));
    cluster.report(node, Report::Reap { view, page, floor, min_age_ms: 0 });
}

/// Returns the seeds to run: `default` of them, unless `MEMBERSHIP_SEEDS` sets the number.
fn seeds(default: u64) -> std::ops::Range<u64> {
    let asked = std::env::var("MEMBERSHIP_SEEDS").ok();
    0..asked.map_or(default, |asked| asked.parse().expect("MEMBERSHIP_SEEDS is a number"))
}
