//! Memory of nodes whose objects are nearly as large as their budget.
//!
//! ```text
//! cargo test --release --test e2e -- --ignored --nocapture large_objects
//! ```

use std::{
    fs,
    time::{Duration, Instant},
};

use cartwheel_campaign::{
    cluster_api::Cluster,
    fault::{Connections, Link, NodeNumber, Partition, Shape},
};
use cartwheel_client::{Client, NodeId, Options, Target};
use cartwheel_harness::cluster::wait_until_quiet;
use futures::{StreamExt, stream};

use crate::cluster::TestCluster;

const MEMORY_MIB: u64 = 512;
const KEYS: usize = 10;
/// Siblings that each of the three nodes takes of each key.
const APART: usize = 20;
const VALUE_BYTES: usize = 1 << 20;
/// Time limit of each operation, and of each phase.
const MAX_WAIT: Duration = Duration::from_secs(300);

/// Most resident memory that a process has had, in MiB.
fn peak_mib(pid: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("the node runs");
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = peak.and_then(|peak| peak.trim().strip_suffix(" kB"));
    kib.and_then(|kib| kib.parse::<u64>().ok()).expect("Linux tells it") >> 10
}

/// A cluster with a client, which shows the memory of its nodes after each phase.
struct Stage {
    cluster: TestCluster,
    client: Client,
    pids: Vec<u32>,
    began: Instant,
    /// Phases in which a node took more than the budget and a quarter.
    over: Vec<String>,
}

impl Stage {
    async fn start() -> Self {
        let memory = format!("{MEMORY_MIB}MiB");
        let cluster = TestCluster::start_linked(3, &[("memory", &memory)]).await;
        let addresses = cluster.nodes.addresses().iter().map(ToString::to_string);
        let client = Client::connect(addresses).await.expect("the nodes answer");
        let pids = cluster.nodes.pids().await;
        Self { cluster, client, pids, began: Instant::now(), over: Vec::new() }
    }

    #[expect(clippy::print_stdout, reason = "its figures are what the test is run for")]
    async fn check(&mut self, phase: &str) {
        assert_eq!(self.cluster.nodes.pids().await, self.pids, "no node has ended");
        let peaks: Vec<u64> = self.pids.iter().copied().map(peak_mib).collect();
        let took = self.began.elapsed().as_secs();
        println!("{phase:8} {took:4} s, most resident memory of the nodes {peaks:?} MiB");
        let most = MEMORY_MIB + MEMORY_MIB / 4;
        if peaks.iter().any(|peak| *peak > most) {
            self.over.push(format!("{phase}: {peaks:?} MiB, allowed are {most}"));
        }
        self.began = Instant::now();
    }

    async fn quiet(&self) {
        wait_until_quiet(&self.client, MAX_WAIT, |_| {}).await.expect("the copies become equal");
    }

    /// Writes siblings of every key at every node, while no node hears another.
    async fn write_apart(&self) {
        let nodes = (0..3).flat_map(|from| (0..3).map(move |to| (from, to)));
        let links = nodes.filter(|(from, to)| from != to);
        let cut = links.map(|(from, to)| Link { from: NodeNumber(from), to: NodeNumber(to) });
        let shape = Shape::Isolate;
        let connections = Connections::Reset;
        let partition = Partition { shape, connections, cut: cut.collect() };
        self.cluster.nodes.begin(0, &partition.into()).await.expect("the links are cut");
        let members = self.client.directory().expect("a layout").members.clone();
        let write = |node: NodeId| async move {
            let alone = options().with_quorums(Some(1), Some(1)).at(Target::First(node));
            for number in 0..APART * KEYS {
                let value = vec![number as u8; VALUE_BYTES];
                let key = key(number % KEYS);
                self.client.put(&key, None, &value, &alone).await.expect("one copy is enough");
            }
        };
        stream::iter(&members).for_each_concurrent(None, |seat| write(seat.id)).await;
        self.cluster.nodes.end(0).await.expect("the links heal");
    }

    /// Reads every key eight times, eight at a time.
    async fn read(&self) {
        let read = |number: usize| async move {
            let found = self.client.get(&key(number % KEYS), &options()).await;
            assert_eq!(found.expect("it is read in time").values.len(), 3 * APART);
        };
        stream::iter(0..8 * KEYS).for_each_concurrent(8, read).await;
    }

    async fn empty(&self) {
        for number in 0..KEYS {
            let key = key(number);
            let options = options();
            let found = self.client.get(&key, &options).await.expect("it is read");
            let deleted = self.client.delete(&key, &found.context, &options).await;
            deleted.expect("it is deleted");
            let found = self.client.get(&key, &options).await.expect("it is read");
            assert!(found.values.is_empty());
        }
    }
}

fn key(number: usize) -> Vec<u8> {
    format!("large-{number}").into_bytes()
}

fn options() -> Options {
    Options::default().with_timeout(MAX_WAIT)
}

#[tokio::test]
#[ignore = "writes gigabytes and takes minutes, on Linux"]
async fn large_objects_are_written_apart_merged_read_and_emptied_within_the_budget() {
    assert_eq!(std::env::consts::OS, "linux", "measuring peak memory needs Linux");
    let mut stage = Stage::start().await;
    stage.write_apart().await;
    stage.check("written").await;
    stage.quiet().await;
    stage.check("merged").await;
    stage.read().await;
    stage.check("read").await;
    stage.empty().await;
    stage.quiet().await;
    stage.check("emptied").await;
    stage.cluster.nodes.stop().await;
    assert_eq!(
        stage.cluster.nodes.unexpected_errors(),
        Vec::<String>::new(),
        "they end when told to"
    );
    assert_eq!(stage.over, Vec::<String>::new());
}
