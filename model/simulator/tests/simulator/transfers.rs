//! The cost of moving data: all encoded bytes between shards, including digests, acknowledgements
//! and anti-entropy, against the bytes of the values that must move.

use std::{num::NonZeroU64, sync::Arc};

use cartwheel_environment::ZoneLatency;
use cartwheel_protocol::{
    bucket::BucketName,
    id::{NodeId, PutId},
    key::{Key, Partitions},
    request::{Operation, Request, Response},
    ring::Command,
    view::View,
};
use cartwheel_simulator::{Cluster, Network, RequestOutcome, Settings};

const SECOND: u64 = 1_000_000;
const VALUES: u64 = 3_000;
const VALUE_BYTES: usize = 1 << 10;
/// Pages and bandwidths are divided by this, so that few values take as many windows and timeouts
/// as this many times more would.
const SCALE: usize = 4;
/// The replication factor of the built-in buckets.
const N: u8 = 3;
/// The limit of bytes sent per byte needed for a layout change.
const CHANGE_FACTOR: f64 = 1.3;
/// The same limit for a backlog of hints, which anti-entropy delivers too, and for a transfer that
/// loses its pages in flight to a restart.
const RECOVERY_FACTOR: f64 = 1.5;

#[test]
fn a_backlog_of_hints_is_sent_about_once_at_any_bandwidth() {
    let partitions = Partitions::new(256).expect("a power of two");
    // The windows of all shards share a link.
    let away = with_hints_for_first_node(Settings { partitions, shards: 4, ..settings(4) });
    let factors = [1, 10, 10_000].map(|mbit_per_s| {
        let mut cluster = away.clone();
        limit(&mut cluster, mbit_per_s);
        cluster.start(0);
        settle(&mut cluster);
        factor(&mut cluster, None, &[0])
    });
    assert_at_most(RECOVERY_FACTOR, &factors);
}

#[test]
fn hints_that_have_arrived_are_not_sent_again_after_a_restart() {
    let away = with_hints_for_first_node(settings(4));
    let factors = [0..1, 1..4].map(|restarted| {
        let mut cluster = away.clone();
        limit(&mut cluster, 10);
        cluster.start(0);
        restart_halfway(&mut cluster, 0, restarted);
        settle(&mut cluster);
        factor(&mut cluster, None, &[0])
    });
    assert_at_most(RECOVERY_FACTOR, &factors);
}

#[test]
fn a_join_a_leave_and_a_rebuild_send_little_more_than_what_moves() {
    let full = filled(settings(5));
    let cost = |change| [10, 10_000].map(|mbit_per_s| cost_of(&full, change, mbit_per_s));
    assert_at_most(CHANGE_FACTOR, &cost(join));
    assert_at_most(CHANGE_FACTOR, &cost(rebuild));
    // Four nodes catch up, and each asks several sources for its first pages, because the first
    // source has not learnt of the change yet. That costs a tenth of this little data.
    assert_at_most(CHANGE_FACTOR + 0.15, &cost(leave));
}

#[test]
fn catch_up_adapts_to_a_link_on_which_a_page_outlasts_the_timeout() {
    assert_at_most(2.1, &[cost_of(&filled(settings(5)), leave, 1)]);
}

#[test]
fn a_join_resumes_after_a_restart_of_either_side() {
    let full = filled(settings(5));
    let before = view(&full);
    let factors = [5..6, 0..5].map(|restarted| {
        let mut cluster = full.clone();
        limit(&mut cluster, 10);
        join(&mut cluster);
        restart_halfway(&mut cluster, 5, restarted);
        settle(&mut cluster);
        factor(&mut cluster, Some(&before), &[5])
    });
    assert_at_most(RECOVERY_FACTOR, &factors);
}

#[test]
fn a_join_moves_no_objects_between_zones() {
    let zones = vec![0, 1, 2, 0, 1, 2];
    let mut cluster =
        filled(Settings { zones, zone_latency: ZoneLatency(vec![20]), ..settings(6) });
    join(&mut cluster);
    settle(&mut cluster);
    let traffic = cluster.take_traffic();
    assert!(traffic.copies > VALUES / 4, "{traffic:?}");
    assert_eq!(traffic.cross_zone_copies, 0, "{traffic:?}");
}

#[test]
fn a_barrier_sends_no_object_that_its_owners_have() {
    let mut settings = settings(4);
    // With a single leaf, a barrier offers every record to every other owner.
    settings.core.tree_depth = 0;
    settings.core.anti_entropy_batch = 2;
    let mut cluster = filled(settings);
    let mut barrier = cluster.begin_barrier();
    let deadline_us = cluster.now_us() + 300 * SECOND;
    while !cluster.poll_barrier(&mut barrier) {
        assert!(cluster.now_us() < deadline_us, "the barrier does not complete");
        run_for(&mut cluster, SECOND / 20);
    }
    assert_eq!(cluster.take_traffic().copies, 0);
}

#[test]
fn hints_for_a_dead_owner_are_not_read_again_and_again() {
    let mut settings = settings(4);
    settings.core.tree_rescan_every_ms = 0;
    let mut cluster = with_hints_for_first_node(settings);
    run_for(&mut cluster, 60 * SECOND);
    let reads = cluster.take_traffic().reads;
    assert!(reads < VALUES / 2, "{reads} reads in an idle minute");
}

fn settings(nodes: usize) -> Settings {
    let partitions = Partitions::new(32).expect("a power of two");
    let mut settings = Settings { partitions, encodes_messages: true, ..Settings::new(5, nodes) };
    let core = &mut settings.core;
    for limit in
        [&mut core.page_bytes, &mut core.handoff_page, &mut core.tree_page, &mut core.eager_bytes]
    {
        *limit /= SCALE;
    }
    settings
}

fn filled(settings: Settings) -> Cluster {
    let mut cluster = Cluster::new(settings).expect("the layout forms");
    settle(&mut cluster);
    fill(&mut cluster);
    cluster
}

/// Returns a cluster whose first node is down, and has missed all values.
fn with_hints_for_first_node(settings: Settings) -> Cluster {
    let mut cluster = Cluster::new(settings).expect("the layout forms");
    settle(&mut cluster);
    cluster.crash(0);
    run_for(&mut cluster, SECOND);
    fill(&mut cluster);
    cluster
}

/// Writes all values, and resets the traffic once they are replicated.
fn fill(cluster: &mut Cluster) {
    let value: Arc<[u8]> = vec![b'v'; VALUE_BYTES].into();
    for number in 0..VALUES {
        let put_id = PutId(number.into());
        let operation = Operation::Put { context: None, put_id, time_us: 0, value: value.clone() };
        let key = key(number);
        let request = Request { key, operation, quorum: None, strict: false, timeout_ms: 1_000 };
        cluster.request(1, request);
        run_for(cluster, SECOND / VALUES);
    }
    run_for(cluster, 5 * SECOND);
    cluster.take_traffic();
}

fn key(number: u64) -> Key {
    let bucket = BucketName::new("default").expect("a valid name");
    Key::new(bucket, format!("value-{number}").as_bytes())
}

fn limit(cluster: &mut Cluster, mbit_per_s: u64) {
    let bytes_per_s = NonZeroU64::new(mbit_per_s * 125_000 / SCALE as u64);
    cluster.set_network(Network { bytes_per_s, ..Network::SOUND });
}

fn join(cluster: &mut Cluster) {
    let host = cluster.hosts();
    cluster.add_host(host, 0);
    cluster.set_joins(host, Some(Command::Join(cluster.member(host).clone())));
    cluster.start(host);
}

fn leave(cluster: &mut Cluster) {
    let node = cluster.member(4).id;
    cluster.stage(0, 1, Command::Leave(node)).expect("the node may leave");
    wait_until(cluster, |cluster| !view(cluster).lists(node));
    cluster.crash(4);
}

fn rebuild(cluster: &mut Cluster) {
    let old = cluster.member(4).id;
    cluster.crash(4);
    cluster.lose_disk(4);
    cluster.set_joins(4, Some(Command::Join(cluster.member(4).clone())));
    cluster.start(4);
    wait_until(cluster, |cluster| view(cluster).next().is_none() && !view(cluster).is_member(old));
    if view(cluster).lists(old) {
        cluster.stage(0, 1, Command::Forget(old)).expect("the node may be forgotten");
    }
}

/// Restarts some hosts when `receiver` has got about half of its values.
fn restart_halfway(cluster: &mut Cluster, receiver: usize, hosts: std::ops::Range<usize>) {
    let half = VALUES as usize * usize::from(N) / cluster.hosts() / 2;
    wait_until(cluster, |cluster| cluster.records(receiver) >= half);
    assert!(cluster.records(receiver) < half * 3 / 2, "the transfer is nearly over");
    hosts.clone().for_each(|host| cluster.crash(host));
    run_for(cluster, SECOND);
    hosts.for_each(|host| cluster.start(host));
}

/// Runs a layout change in a clone of the cluster, and returns its [`factor`].
fn cost_of(full: &Cluster, change: fn(&mut Cluster), mbit_per_s: u64) -> f64 {
    let mut cluster = full.clone();
    limit(&mut cluster, mbit_per_s);
    change(&mut cluster);
    settle(&mut cluster);
    factor(&mut cluster, Some(&view(full)), &[0, 1, 2, 3, 4, 5])
}

/// Returns the bytes sent per byte of the values that `hosts` own now, and did not own `before`.
fn factor(cluster: &mut Cluster, before: Option<&View>, hosts: &[usize]) -> f64 {
    let after = view(cluster);
    let is_counted = |node: NodeId| cluster.host_of(node).is_some_and(|at| hosts.contains(&at));
    let mut needed = 0;
    for number in 0..VALUES {
        let partition = after.partitions().of(&key(number));
        let is_new = |node| before.is_none_or(|before| !before.owns(node, partition, N));
        let owners = after.owners(partition, N).iter().copied();
        needed += owners.filter(|node| is_counted(*node) && is_new(*node)).count() * VALUE_BYTES;
    }
    cluster.take_traffic().shard_bytes as f64 / needed as f64
}

#[track_caller]
fn assert_at_most(limit: f64, factors: &[f64]) {
    assert!(factors.iter().all(|factor| (1.0..=limit).contains(factor)), "{factors:.2?}");
}

fn view(cluster: &Cluster) -> Arc<View> {
    cluster.newest_view().expect("a node runs").clone()
}

/// Waits until the cluster is quiet, and for the retransmissions that may follow.
fn settle(cluster: &mut Cluster) {
    wait_until(cluster, |cluster| cluster.unsettled().is_empty());
    run_for(cluster, 3 * SECOND);
    cluster.note_quiet();
    assert_eq!(cluster.violation(), None);
}

fn wait_until(cluster: &mut Cluster, is_done: impl Fn(&Cluster) -> bool) {
    let deadline_us = cluster.now_us() + 300 * SECOND;
    while !is_done(cluster) {
        assert!(cluster.now_us() < deadline_us, "{:?}", cluster.unsettled());
        run_for(cluster, SECOND / 20);
    }
}

/// Runs the cluster for `us` microseconds, in which no write may fail.
fn run_for(cluster: &mut Cluster, us: u64) {
    let until_us = cluster.now_us() + us;
    while cluster.now_us() < until_us {
        cluster.run_until(until_us);
        assert_eq!(cluster.violation(), None);
        for (_, outcome) in cluster.take_outcomes() {
            let is_written = matches!(outcome, RequestOutcome::Response(Response::Written { .. }));
            assert!(is_written, "{outcome:?}");
        }
    }
}
