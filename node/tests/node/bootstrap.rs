//! Bootstrap: identically configured nodes wait until an operator initializes one of them, and a
//! node that lost its disk rejoins its old cluster (rule I4).

use std::net::SocketAddr;

use cartwheel_client::{
    Client, ConnectionError, Options as RequestOptions, bootstrap_cluster,
    handshake::HandshakeError, ports::Reservation,
};
use cartwheel_node::{Node, NodeConfig, NodeError, Options};
use tokio::task::JoinHandle;

use crate::{
    changes::within,
    cluster::{TIMEOUT, page, reserve},
};

/// Node configurations that differ only in name, directory and ports.
struct Template {
    _dir: tempfile::TempDir,
    configs: Vec<NodeConfig>,
    _reserved: Vec<Reservation>,
}

/// A node that is starting, and may wait indefinitely for a cluster.
type Starting = JoinHandle<Result<Node, NodeError>>;

impl Template {
    /// Configures `nodes` nodes whose seeds are the first `seeds` of them, each node's own address
    /// included.
    fn new(nodes: usize, seeds: usize) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let (addresses, mut reserved): (Vec<_>, Vec<_>) = (0..nodes).map(|_| reserve()).unzip();
        let seed: Vec<String> = addresses.iter().take(seeds).map(SocketAddr::to_string).collect();
        let mut configs = Vec::new();
        for (number, listen) in (1..).zip(addresses) {
            let (http, socket) = reserve();
            reserved.push(socket);
            configs.push(NodeConfig {
                data: dir.path().join(format!("n{number}")),
                name: Some(format!("n{number}")),
                seed: seed.clone(),
                join: true,
                listen,
                http: Some(http),
                shards: 1,
                gossip_every_ms: 50,
                suspect_after: 20,
                free_space_reserve_mib: Some(0),
                ..NodeConfig::default()
            });
        }
        Self { _dir: dir, configs, _reserved: reserved }
    }

    fn start(&self, number: usize) -> Starting {
        tokio::spawn(Node::start(self.configs[number].clone(), Options::default()))
    }

    fn address(&self, number: usize) -> String {
        self.configs[number].listen.to_string()
    }

    /// Waits until the node is alive but not ready, for a reason that contains `word`.
    async fn waits(&self, number: usize, word: &str) {
        let http = self.configs[number].http.expect("an HTTP port");
        within(&format!("n{} waits: {word}", number + 1), async || {
            let listens = tokio::net::TcpStream::connect(http).await.is_ok();
            let ready = if listens { page(http, "/ready").await } else { return None };
            (ready.starts_with("HTTP/1.1 503") && ready.contains(word)).then_some(())
        })
        .await;
        let health = page(http, "/health").await;
        assert!(health.starts_with("HTTP/1.1 200"), "{health}");
    }

    async fn bootstrap(&self, number: usize) -> Result<(), ConnectionError> {
        bootstrap_cluster(&self.address(number), false, None, TIMEOUT).await.map(|_| ())
    }
}

async fn started(starting: Starting) -> Node {
    let started = tokio::time::timeout(TIMEOUT, starting).await.expect("it starts in time");
    started.expect("no panic").expect("it starts")
}

/// Asserts that a bootstrap was refused, and returns the reason.
fn refused(bootstrapped: Result<(), ConnectionError>) -> String {
    let closed = bootstrapped.expect_err("the bootstrap is refused");
    assert!(matches!(closed, ConnectionError::Handshake(HandshakeError::Refused(_))), "{closed}");
    closed.to_string()
}

/// Waits until all nodes use the same layout, with `members` members.
async fn are_members(nodes: &[Node], members: usize) {
    within("all are members", async || {
        let client = Client::connect([nodes[0].address().to_string()]).await.ok()?;
        let known = client.members(TIMEOUT).await.ok()?;
        let view = known.view.filter(|view| view.next.is_none())?;
        let is_settled = |node: &Node| node.status().view == view.id;
        let listed = known.rows.iter().filter(|row| row.is_member()).count();
        (listed == members && nodes.iter().all(is_settled)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_nodes_wait_until_one_is_bootstrapped() {
    let template = Template::new(5, 5);
    let starting: Vec<Starting> = (0..4).map(|number| template.start(number)).collect();
    for number in 0..4 {
        let command = format!("cartwheel init {}", template.address(number));
        template.waits(number, &command).await;
    }
    let why = refused(template.bootstrap(2).await);
    assert!(why.contains(&template.address(4)), "a seed that is silent may have a cluster: {why}");

    let last = template.start(4);
    template.waits(4, "cartwheel init").await;
    template.bootstrap(3).await.expect("all nodes wait");
    let mut nodes = Vec::new();
    for starting in starting.into_iter().chain([last]) {
        nodes.push(started(starting).await);
    }
    are_members(&nodes, 5).await;
    let cluster = nodes[0].status().cluster;
    assert!(nodes.iter().all(|node| node.status().cluster == cluster));
    for number in [3, 0] {
        let why = refused(template.bootstrap(number).await);
        assert!(why.contains("already belongs to cluster"), "{why}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_seed_joins_its_old_cluster_again_when_it_has_lost_its_disk() {
    let template = Template::new(3, 1);
    let starting: Vec<Starting> = (0..3).map(|number| template.start(number)).collect();
    template.waits(0, "cartwheel init").await;
    template.bootstrap(0).await.expect("it waits");
    let mut nodes = Vec::new();
    for starting in starting {
        nodes.push(started(starting).await);
    }
    are_members(&nodes, 3).await;
    let cluster = nodes[0].status().cluster;
    let old = nodes[0].status().node;
    let client = Client::connect([template.address(1)]).await.expect("a response");
    client.cart("ann").add("milk", 1).await.expect("all owners are there");

    nodes.remove(0).kill().await;
    std::fs::remove_dir_all(&template.configs[0].data).expect("its disk is lost");
    nodes.insert(0, started(template.start(0)).await);
    assert_eq!(nodes[0].status().cluster, cluster);
    assert_ne!(nodes[0].status().node, old);
    are_members(&nodes, 3).await;
    let client = Client::connect([template.address(0)]).await.expect("a response");
    let options = RequestOptions::bucket("carts").strict();
    let shown = client.cart_with("ann", options).show().await.expect("two owners are there");
    assert_eq!(shown.items.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_with_seeds_in_two_clusters_reports_both_and_keeps_waiting() {
    let one = Template::new(1, 0);
    let other = Template::new(1, 0);
    let mut nodes = Vec::new();
    for template in [&one, &other] {
        let starting = template.start(0);
        template.waits(0, "knows no other node").await;
        template.bootstrap(0).await.expect("it waits");
        nodes.push(started(starting).await);
    }
    let mut torn = Template::new(1, 0);
    torn.configs[0].seed = vec![one.address(0), other.address(0)];
    let starting = torn.start(0);
    for node in &nodes {
        torn.waits(0, &format!("to {:016x}", node.status().cluster)).await;
    }
    let why = refused(torn.bootstrap(0).await);
    assert!(why.contains("different clusters"), "{why}");
    assert!(!starting.is_finished());
    starting.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_without_a_zone_does_not_add_the_default_zone() {
    let mut template = Template::new(2, 1);
    template.configs[0].zone = Some("east".to_owned());
    let starting = template.start(0);
    template.waits(0, "cartwheel init").await;
    template.bootstrap(0).await.expect("it waits");
    started(starting).await.kill().await;
    // A member needs no zone to restart.
    template.configs[0].zone = None;
    let member = started(template.start(0)).await;
    let client = Client::connect([template.address(0)]).await.expect("a response");

    for store in ["a new store", "a store with a saved view"] {
        let (failures, mut failed) = tokio::sync::mpsc::unbounded_channel();
        let report = move |why: &str| failures.send(why.to_owned()).expect("the test listens");
        let options = Options { on_failure: Some(Box::new(report)), ..Options::default() };
        let node = started(tokio::spawn(Node::start(template.configs[1].clone(), options))).await;
        let why = tokio::time::timeout(TIMEOUT, failed.recv()).await.expect(store).expect(store);
        assert!(why.contains("--zone is required") && why.contains("zones: east;"), "{why}");
        node.kill().await;
        let known = client.members(TIMEOUT).await.expect("a response");
        assert!(known.staged.is_empty(), "the join was gossiped from {store}");
        assert_eq!(member.status().view, "v1");
    }

    template.configs[1].zone = Some("z1".to_owned());
    are_members(&[member, started(template.start(1)).await], 2).await;
}

#[tokio::test]
async fn bootstrapped_node_restarts_and_a_new_store_waits() {
    let template = Template::new(1, 0);
    let starting = template.start(0);
    template.waits(0, "cartwheel init").await;
    let asked = Client::connect([template.address(0)]).await.err().expect("it has no cluster");
    assert!(asked.to_string().contains("cartwheel init"), "clients are told: {asked}");
    template.bootstrap(0).await.expect("it waits");
    let node = started(starting).await;
    let client = Client::connect([template.address(0)]).await.expect("a response");
    let one = RequestOptions::default().with_quorums(Some(1), Some(1));
    client.put(b"k", None, b"v", &one).await.expect("it serves");
    let cluster = node.status().cluster;
    let view = node.status().view;
    assert_eq!(view, "v1");
    node.kill().await;
    let node = started(template.start(0)).await;
    assert_eq!((node.status().cluster, node.status().view), (cluster, view));
    node.kill().await;

    std::fs::remove_dir_all(&template.configs[0].data).expect("its disk is lost");
    let starting = template.start(0);
    template.waits(0, "cartwheel init").await;
    assert!(!starting.is_finished(), "a node must not bootstrap by itself");
    starting.abort();
}
