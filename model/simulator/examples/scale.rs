//! Measures how the protocol's costs grow with the cluster, and fails if one exceeds its bound. It
//! prints the figures of `docs/explanation/performance.md` as CSV, which `docs/images/paper` plots:
//!
//! ```text
//! cargo run -p cartwheel-simulator --example scale
//! ```

#![expect(clippy::print_stdout, reason = "the table is the output")]

use cartwheel_protocol::{
    Config,
    bucket::BucketName,
    id::AddId,
    key::{Key, Partitions},
    membership::Membership,
    object::Addition,
    request::{Operation, Request, Response},
    ring::Command,
};
use cartwheel_simulator::{Cluster, RequestOutcome, Settings};

const SECOND: u64 = 1_000_000;
const CARTS: u64 = 5_000;
/// The replication factor of the built-in buckets.
const N: u8 = 3;
/// The time that anti-entropy gets to back off, and then the time for which traffic is counted.
const IDLE_SECONDS: u64 = 20;

/// A column's name and its value for one cluster.
type Figure = (&'static str, f64);

fn main() {
    for (row, nodes) in [5, 50, 200].into_iter().enumerate() {
        let figures = measure(nodes, Partitions::DEFAULT);
        if row == 0 {
            let names: Vec<_> = figures.iter().map(|(name, _)| *name).collect();
            println!("nodes,{}", names.join(","));
        }
        let values: Vec<_> = figures.iter().map(|(_, value)| format!("{value:.2}")).collect();
        println!("{nodes},{}", values.join(","));
    }
}

fn measure(nodes: usize, partitions: Partitions) -> Vec<Figure> {
    let mut settings = Settings { partitions, encodes_messages: true, ..Settings::new(1, nodes) };
    settings.core.read_all_one_in = Config::NODE_READ_ALL_ONE_IN;
    let mut cluster = Cluster::new(settings).expect("the nodes form a valid layout");
    stagger_timers(&mut cluster);
    wait_until(&mut cluster, "the start", |cluster| cluster.unsettled().is_empty());
    let mut figures = Vec::new();
    figures.extend(requests(&mut cluster));
    figures.extend(idle_traffic(&mut cluster));
    figures.push(gossip_convergence(&mut cluster));
    figures.extend(join(&mut cluster));
    figures
}

/// Spreads the nodes' timers over a second. They start together, and would gossip in lockstep.
fn stagger_timers(cluster: &mut Cluster) {
    let hosts = cluster.hosts();
    run_for(cluster, SECOND / 2);
    (0..hosts).for_each(|host| cluster.pause(host, true));
    run_for(cluster, SECOND / 2);
    for host in 0..hosts {
        cluster.pause(host, false);
        run_for(cluster, SECOND / hosts as u64);
    }
}

/// Measures the messages between nodes for an addition and for a read.
fn requests(cluster: &mut Cluster) -> [Figure; 2] {
    let addition = messages_per_request(cluster, |cart| {
        let add = [Addition::new(AddId(cart.into()), "milk", 1)];
        Operation::Change { cancel: [].into(), add: add.into(), context: None }
    });
    let read = messages_per_request(cluster, |_| Operation::Get);
    assert!((4.0..4.1).contains(&addition), "{addition} messages per addition");
    assert!((2.0..2.5).contains(&read), "{read} messages per read");
    [("addition", addition), ("read", read)]
}

/// Sends one request per cart to an owner, as the client library does.
fn messages_per_request(cluster: &mut Cluster, operation: impl Fn(u64) -> Operation) -> f64 {
    let view = cluster.newest_view().expect("the nodes run").clone();
    cluster.take_traffic();
    for cart in 1..=CARTS {
        let key = key_of(cart);
        let owner = view.owners(view.partitions().of(&key), N)[0];
        let operation = operation(cart);
        let request = Request { key, operation, quorum: None, strict: false, timeout_ms: 1_000 };
        cluster.request(cluster.host_of(owner).expect("the owner runs"), request);
        run_for(cluster, SECOND / CARTS);
    }
    run_for(cluster, SECOND);
    cluster.take_traffic().request_messages as f64 / CARTS as f64
}

fn key_of(cart: u64) -> Key {
    Key::new(BucketName::new("carts").expect("a valid name"), format!("cart-{cart}").as_bytes())
}

/// Measures the kB/s that the average node sends while no client is active.
fn idle_traffic(cluster: &mut Cluster) -> [Figure; 2] {
    run_for(cluster, IDLE_SECONDS * SECOND);
    cluster.take_traffic();
    run_for(cluster, IDLE_SECONDS * SECOND);
    let traffic = cluster.take_traffic();
    let nodes = cluster.hosts() as f64;
    let per_node = |bytes: u64| bytes as f64 / 1e3 / IDLE_SECONDS as f64 / nodes;
    let gossip = per_node(traffic.member_bytes);
    assert!(gossip > 0.0 && gossip < 0.2 + 0.05 * nodes, "gossip takes {gossip} kB/s per node");
    let anti_entropy = per_node(traffic.shard_bytes);
    assert!(anti_entropy < (0.05 * nodes).min(3.0), "anti-entropy takes {anti_entropy} kB/s");
    [("gossip", gossip), ("anti-entropy", anti_entropy)]
}

/// Measures the seconds until every node has seen every node's current heartbeat.
fn gossip_convergence(cluster: &mut Cluster) -> Figure {
    const TRIALS: u32 = 5;
    let mut total = 0.0;
    for _ in 0..TRIALS {
        let mut newest = vec![0; cluster.hosts()];
        for (host, row) in cluster.memberships().flat_map(|node| node.rows().enumerate()) {
            newest[host] = row.heartbeat.max(newest[host]);
        }
        let knows =
            |node: &Membership| node.rows().zip(&newest).all(|(row, beat)| row.heartbeat >= *beat);
        total += wait_until(cluster, "gossip", |cluster| cluster.memberships().all(knows));
    }
    let seconds = total / f64::from(TRIALS);
    assert!(seconds < 2.0 * (cluster.hosts() as f64).log2(), "gossip converges in {seconds} s");
    ("heartbeats", seconds)
}

/// Adds a node. Measures the seconds until the cluster is quiet again, and the copies that changed
/// their owner and that were sent, as percentages of all stored copies.
fn join(cluster: &mut Cluster) -> [Figure; 3] {
    let host = cluster.hosts();
    cluster.add_host(host, 0);
    cluster.set_joins(host, Some(Command::Join(cluster.member(host).clone())));
    let before = cluster.newest_view().expect("the nodes run").clone();
    cluster.take_traffic();
    cluster.start(host);
    let seconds = wait_until(cluster, "the join", |cluster| cluster.unsettled().is_empty());
    cluster.note_quiet();
    assert!(cluster.violation().is_none(), "{:?}", cluster.violation());

    let percent = |copies: u64| 100.0 * copies as f64 / CARTS as f64 / f64::from(N);
    let sent = percent(cluster.take_traffic().copies);
    let after = cluster.newest_view().expect("the nodes run");
    let new_owners = |partition| {
        after.owners(partition, N).iter().filter(|node| !before.owns(**node, partition, N)).count()
    };
    let slots: usize = after.partitions().iter().map(new_owners).sum();
    let share = (after.partitions().count() as usize * usize::from(N)).div_ceil(cluster.hosts());
    assert!(slots <= share, "a join moves {slots} slots for a share of {share}");
    let partitions = (1..=CARTS).map(|cart| after.partitions().of(&key_of(cart)));
    let moved = percent(partitions.map(new_owners).sum::<usize>() as u64);
    assert!((moved..=1.3 * moved).contains(&sent), "a join sends {sent}% to move {moved}%");
    [("join", seconds), ("moved", moved), ("sent", sent)]
}

/// Runs the cluster until a condition holds, and returns the seconds that it took.
fn wait_until(cluster: &mut Cluster, what: &str, is_done: impl Fn(&Cluster) -> bool) -> f64 {
    let began_us = cluster.now_us();
    while !is_done(cluster) {
        assert!(cluster.now_us() - began_us < 120 * SECOND, "{what}: {:?}", cluster.unsettled());
        run_for(cluster, SECOND / 10);
    }
    (cluster.now_us() - began_us) as f64 / SECOND as f64
}

/// Runs the cluster for `us` microseconds, in which no request may fail.
fn run_for(cluster: &mut Cluster, us: u64) {
    let until_us = cluster.now_us() + us;
    while cluster.now_us() < until_us {
        cluster.run_until(until_us);
        assert!(cluster.violation().is_none(), "{:?}", cluster.violation());
        for (_, outcome) in cluster.take_outcomes() {
            let RequestOutcome::Response(Response::Written { .. } | Response::Found { .. }) =
                outcome
            else {
                panic!("a request failed: {outcome:?}");
            };
        }
    }
}

#[test]
fn costs_of_a_small_cluster_are_within_their_bounds() {
    measure(8, Partitions::new(64).expect("a power of two"));
}
