//! A cluster of real processes for one test, and operations on its carts.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use cartwheel_campaign::{
    cluster_api::{Action, Call, CallError, CallResponse, Cluster},
    fault::{Kill, NodeNumber},
    workload::CallOptions,
};
use cartwheel_checker::cart::Item;
use cartwheel_client::Client;
use cartwheel_harness::{
    cluster::process::{ClusterSpec, NetworkKind, ProcessCluster},
    dev::example_buckets,
};
use cartwheel_protocol::{bucket::Spread, key::Partitions};
use tempfile::TempDir;

use crate::command::cartwheel;

/// Timeout of one operation.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Far fewer partitions than the default: with that many, the background work of unoptimized nodes
/// starves the requests of other tests.
const PARTITIONS: u32 = 16;

/// Nodes that end with the test, in a directory that goes with it.
pub(crate) struct TestCluster {
    pub(crate) nodes: ProcessCluster,
    dir: TempDir,
}

impl TestCluster {
    /// Starts this number of nodes and waits until all of them answer.
    pub(crate) async fn start(nodes: usize) -> Self {
        Self::start_with(nodes, &[]).await
    }

    /// The same for nodes that are dealt out to zones in turn, with buckets that count nodes.
    pub(crate) async fn start_in_zones(nodes: usize, zones: usize) -> Self {
        Self::start_as(nodes, &[], |spec| {
            spec.zones = zones;
            spec.spread = Some(Spread::Node);
            // Balance can only be judged with several partitions per node.
            spec.partitions = Partitions::new(4 * PARTITIONS).expect("a power of two");
        })
        .await
    }

    /// Three nodes with HTTP ports.
    pub(crate) async fn start_with_http() -> Self {
        Self::start_with_http_and(&[]).await
    }

    /// The same with further options of `serve`.
    pub(crate) async fn start_with_http_and(options: &[(&str, &str)]) -> Self {
        Self::start_serving_http(3, options).await
    }

    /// The same with this number of nodes.
    pub(crate) async fn start_serving_http(nodes: usize, options: &[(&str, &str)]) -> Self {
        Self::start_as(nodes, options, |spec| spec.first_http_port = Some(0)).await
    }

    /// The same with these options of `serve`, without dashes, and their values.
    pub(crate) async fn start_with(nodes: usize, options: &[(&str, &str)]) -> Self {
        Self::start_as(nodes, options, |_| {}).await
    }

    /// The same with links that can be cut.
    pub(crate) async fn start_linked(nodes: usize, options: &[(&str, &str)]) -> Self {
        Self::start_as(nodes, options, |spec| spec.network = NetworkKind::Proxy).await
    }

    /// The same with any change of the specification.
    pub(crate) async fn start_as(
        nodes: usize,
        options: &[(&str, &str)],
        change: impl FnOnce(&mut ClusterSpec),
    ) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        // The disk of temporary directories may be small.
        let no_reserve = ("free-space-reserve", "0B");
        let sets_its_own = options.iter().any(|(name, _)| *name == no_reserve.0);
        let default = (!sets_its_own).then_some(&no_reserve);
        let options = default.into_iter().chain(options);
        let binary = Path::new(env!("CARGO_BIN_EXE_cartwheel"));
        let mut spec = ClusterSpec {
            options: options.map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect(),
            partitions: Partitions::new(PARTITIONS).expect("a power of two"),
            ..ClusterSpec::in_dir(binary, nodes, dir.path())
        };
        spec.buckets.extend(example_buckets());
        change(&mut spec);
        let nodes = ProcessCluster::start(&spec).await;
        let nodes = nodes.expect("the cluster starts");
        Self { nodes, dir }
    }

    /// Connects a client through the first node.
    pub(crate) async fn client(&self) -> Client {
        Client::connect([self.nodes.addresses()[0].to_string()]).await.expect("the node answers")
    }

    /// The directory of a node's store.
    pub(crate) fn store(&self, node: usize) -> PathBuf {
        self.dir.path().join("data").join(NodeNumber(node).to_string())
    }

    /// A path beside the stores that is free for the test's own use.
    pub(crate) fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// The log of a node.
    pub(crate) fn log(&self, node: usize) -> PathBuf {
        self.dir.path().join("nodes").join(format!("{}.log", NodeNumber(node)))
    }

    /// Returns what a node has logged so far.
    pub(crate) fn read_log(&self, node: usize) -> String {
        std::fs::read_to_string(self.log(node)).expect("a log")
    }

    /// Runs a command that must succeed at the first node, and returns its output.
    pub(crate) fn run(&self, command: &str) -> String {
        let command = format!("{command} --timeout 60s --node {}", self.nodes.addresses()[0]);
        let (code, said) = cartwheel(&command.split(' ').collect::<Vec<_>>());
        assert_eq!(code, 0, "{command}: {said}");
        said
    }

    /// Kills a node with SIGKILL.
    pub(crate) async fn kill(&self, node: usize) {
        let kill = Kill { node: NodeNumber(node) };
        assert!(self.nodes.begin(node, &kill.into()).await.expect("a kill"), "it was dead");
    }

    /// Starts a killed node again.
    pub(crate) async fn restart(&self, node: usize) {
        self.nodes.end(node).await.expect("a start");
    }

    /// Adds one article to a cart. `node` is asked first.
    pub(crate) async fn add(
        &self,
        node: Option<usize>,
        cart: &str,
        add_id: &str,
        w: Option<u8>,
    ) -> Result<CallResponse, CallError> {
        let item = Item::new(add_id, "milk", 1);
        let action = Action::Change { cancel: Vec::new(), add: Some(item) };
        self.call(node, cart, action, w).await
    }

    /// The add_ids that a cart shows.
    pub(crate) async fn show(&self, node: Option<usize>, cart: &str, r: Option<u8>) -> Vec<String> {
        match self.call(node, cart, Action::Read, r).await {
            Ok(CallResponse::Cart { items, .. }) => {
                items.into_iter().map(|item| item.add_id).collect()
            }
            other => panic!("{cart} was not shown: {other:?}"),
        }
    }

    async fn call(
        &self,
        node: Option<usize>,
        cart: &str,
        action: Action,
        quorum: Option<u8>,
    ) -> Result<CallResponse, CallError> {
        let call = CallOptions::new(TIMEOUT).call("carts", cart, action);
        self.nodes.call(Call { node: node.map(NodeNumber), quorum, ..call }).await
    }
}

/// A fresh id for an addition.
pub(crate) fn add_id() -> String {
    uuid::Uuid::now_v7().to_string()
}
