//! Bootstrap: identically configured nodes wait until an operator initializes one of them, and a
//! node that lost its disk rejoins its old cluster (rule I4).

use std::{
    net::{Ipv4Addr, SocketAddr},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use cartwheel_client::{
    BootstrapError, BootstrapOptions, Bootstrapped, Client, ConnectionError, NodeId,
    Options as RequestOptions, Spread, bootstrap_cluster,
    handshake::{HandshakeError, HelloResponse, Kind, Refused, greet, read_hello, respond},
    members::Command,
    ports::Reservation,
};
use cartwheel_node::{Node, NodeConfig, NodeError, Options, format_store, store_id};
use cartwheel_protocol::wire_version::Formats;
use cartwheel_rpc::names;
use futures::future::join_all;
use tokio::{
    io::{AsyncReadExt, copy, copy_bidirectional},
    net::{TcpListener, TcpStream},
    sync::Notify,
    task::JoinHandle,
};

use crate::{
    changes::{change, is_member, within},
    cluster::{TIMEOUT, bootstrap_options, page, reserve, with_failure_output},
};

/// Node configurations that differ only in name, directory and ports.
struct Template {
    dir: Arc<tempfile::TempDir>,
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
        Self { dir: Arc::new(dir), configs, _reserved: reserved }
    }

    fn start(&self, number: usize) -> Starting {
        let options = with_failure_output(Options::default(), &self.dir);
        tokio::spawn(Node::start(self.configs[number].clone(), options))
    }

    fn start_all(&self, numbers: Range<usize>) -> Vec<Starting> {
        numbers.map(|number| self.start(number)).collect()
    }

    fn address(&self, number: usize) -> String {
        self.configs[number].listen.to_string()
    }

    /// Waits until the node is alive but not ready, for a reason that contains `word`.
    async fn waits(&self, number: usize, word: &str) {
        let http = self.configs[number].http.expect("an HTTP port");
        within(&format!("n{} waits: {word}", number + 1), async || {
            let listens = TcpStream::connect(http).await.is_ok();
            let ready = if listens { page(http, "/ready").await } else { return None };
            (ready.starts_with("HTTP/1.1 503") && ready.contains(word)).then_some(())
        })
        .await;
        let health = page(http, "/health").await;
        assert!(health.starts_with("HTTP/1.1 200"), "{health}");
    }

    /// Bootstraps the cluster through a node, once it has found `members` nodes.
    async fn bootstrap(
        &self,
        number: usize,
        members: usize,
    ) -> Result<Bootstrapped, BootstrapError> {
        bootstrap_cluster(&self.address(number), &bootstrap_options(members), |_| {}).await
    }

    /// Requests a bootstrap until the node refuses it for a reason that contains `word`.
    async fn refuses(&self, number: usize, members: usize, word: &str) {
        let has_refused = Notify::new();
        let note = |why: &ConnectionError| {
            if why.to_string().contains(word) {
                has_refused.notify_one();
            }
        };
        let address = self.address(number);
        let options = bootstrap_options(members);
        tokio::select! {
            ended = bootstrap_cluster(&address, &options, note) => {
                let why = ended.expect_err(word).to_string();
                assert!(why.contains(word), "{word} is missing in: {why}");
            }
            () = has_refused.notified() => {}
        }
    }
}

async fn started(starting: Starting) -> Node {
    let started = tokio::time::timeout(TIMEOUT, starting).await.expect("it starts in time");
    started.expect("no panic").expect("it starts")
}

async fn all_started(starting: Vec<Starting>) -> Vec<Node> {
    join_all(starting.into_iter().map(started)).await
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
    let mut starting = template.start_all(0..4);
    for number in 0..4 {
        let command = format!("cartwheel init {}", template.address(number));
        template.waits(number, &command).await;
    }
    // A seed that is silent may have a cluster.
    template.refuses(2, 1, &format!("{} is unreachable", template.address(4))).await;

    starting.push(template.start(4));
    let bootstrapped = template.bootstrap(3, 1).await.expect("all nodes wait");
    assert_eq!(bootstrapped.directory.members.len(), 5);
    let nodes = all_started(starting).await;
    for status in nodes.iter().map(Node::status) {
        assert_eq!((status.cluster, status.view.as_str()), (bootstrapped.cluster.0, "v1"));
    }
    for number in [3, 0] {
        template.refuses(number, 1, "already belongs to cluster").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_layout_has_the_joining_nodes_that_contacted_a_seed_and_later_ones_join() {
    let mut template = Template::new(5, 1);
    template.configs[2].join = false;
    let mut starting = template.start_all(0..3);
    template.refuses(1, 3, "found 2 of 3 expected nodes").await;
    starting.push(template.start(3));
    let directory = template.bootstrap(1, 3).await.expect("three nodes join").directory;
    let mut names: Vec<&str> = directory.members.iter().map(|member| &*member.name).collect();
    names.sort_unstable();
    assert_eq!(names, ["n1", "n2", "n4"]);
    starting.push(template.start(4));
    let mut nodes = all_started(starting).await;
    let _without_join = nodes.remove(2);
    are_members(&nodes, 4).await;
    assert_eq!(nodes[0].status().view, "v2");
}

/// The last two nodes are not each other's seeds, and meet only as contacts of the first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_bootstraps_create_one_cluster() {
    let template = Template::new(3, 1);
    let starting = template.start_all(0..3);
    for number in 0..3 {
        template.waits(number, "cartwheel init").await;
    }
    let options =
        BootstrapOptions { if_needed: true, caller_wait: Duration::ZERO, ..bootstrap_options(1) };
    let addresses = [1, 2, 2].map(|number| template.address(number));
    let calls = addresses.iter().map(|address| bootstrap_cluster(address, &options, |_| {}));
    let results: Result<Vec<_>, _> = join_all(calls).await.into_iter().collect();
    let results = results.expect("every call ends with a cluster");
    assert_eq!(results.iter().filter(|result| result.is_new).count(), 1, "{results:?}");
    assert!(results.iter().all(|result| result.cluster == results[0].cluster), "{results:?}");
    are_members(&all_started(starting).await, 3).await;
}

/// Regression test: a retry after a lost response left the buckets of three zones counting nodes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bootstrap_whose_response_is_lost_is_recognized_and_complete() {
    let mut template = Template::new(3, 3);
    for (config, zone) in template.configs.iter_mut().zip(["a", "b", "c"]) {
        config.zone = Some(zone.to_owned());
    }
    let _starting = template.start_all(0..3);
    for number in 0..3 {
        template.waits(number, "cartwheel init").await;
    }
    let relay = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = relay.local_addr().expect("it is bound").to_string();
    let relaying = async {
        let mut has_lost_welcome = false;
        loop {
            let (mut near, _) = relay.accept().await.expect("a connection");
            let mut far = TcpStream::connect(template.address(0)).await.expect("the node listens");
            if has_lost_welcome {
                tokio::spawn(async move { copy_bidirectional(&mut near, &mut far).await });
                continue;
            }
            let (mut from_node, mut to_node) = far.split();
            tokio::select! {
                ended = copy(&mut near, &mut to_node) => assert!(ended.is_ok(), "{ended:?}"),
                response = from_node.read_u8() => assert!(response.is_ok(), "{response:?}"),
            }
            has_lost_welcome = Client::connect([template.address(0)]).await.is_ok();
        }
    };
    let options = bootstrap_options(1);
    let bootstrapped = tokio::select! {
        () = relaying => unreachable!("the relay never ends"),
        ended = bootstrap_cluster(&address, &options, |_| {}) => ended.expect("the retry succeeds"),
    };
    let directory = bootstrapped.directory;
    assert!(bootstrapped.is_new && directory.members.len() == 3, "{directory:?}");
    assert!(directory.buckets().all(|bucket| bucket.spread == Spread::Zone), "{directory:?}");
}

/// Bootstraps four nodes, while the last is cut off from the news: it has no seeds, and its
/// advertised address stops leading to it once it has described itself. Returns the other three.
async fn bootstrap_unknown_to_the_last(template: &mut Template) -> Vec<Node> {
    let relay = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let advertised = relay.local_addr().expect("it is bound").to_string();
    template.configs[0].seed.push(advertised.clone());
    template.configs[3].advertise = Some(advertised);
    template.configs[3].seed.clear();
    let starting = template.start_all(0..3);
    let last = template.start(3);
    template.waits(3, "cartwheel init").await;
    let relaying = async {
        loop {
            let (mut near, _) = relay.accept().await.expect("a connection");
            let Ok(hello) = read_hello(&mut near).await else { continue };
            if matches!(hello.kind, Kind::Probe { .. }) {
                let mut far = TcpStream::connect(template.address(3)).await.expect("it listens");
                if let Err(HandshakeError::Refused(why)) = greet(&mut far, &hello, TIMEOUT).await {
                    // A caller that has given up probes again.
                    drop(respond(&mut near, &HelloResponse::Refused(why)).await);
                }
            }
        }
    };
    let nodes = tokio::select! {
        () = relaying => unreachable!("the relay never ends"),
        ended = template.bootstrap(0, 4) => panic!("a member is missing: {ended:?}"),
        nodes = all_started(starting) => nodes,
    };
    last.abort();
    assert!(last.await.is_err_and(|error| error.is_cancelled()), "it is still waiting");
    template.configs[3].advertise = None;
    template.configs[3].seed = vec![template.address(0)];
    nodes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_that_restarts_before_it_learns_of_the_bootstrap_keeps_its_place() {
    let mut template = Template::new(4, 1);
    let mut nodes = bootstrap_unknown_to_the_last(&mut template).await;
    nodes.push(started(template.start(3)).await);
    let client = Client::connect([template.address(0)]).await.expect("a response");
    let directory = client.refresh().await.expect("a layout");
    assert!(directory.member(NodeId(nodes[3].status().node)).is_some(), "{directory:?}");
    are_members(&nodes, 4).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_that_is_wiped_before_it_learns_of_the_bootstrap_is_replaced() {
    let mut template = Template::new(4, 1);
    let mut nodes = bootstrap_unknown_to_the_last(&mut template).await;
    let client = Client::connect([template.address(0)]).await.expect("a response");
    let old = store_id(&template.configs[3].data).expect("a store").id;
    assert!(client.refresh().await.expect("a layout").member(old).is_some());
    std::fs::remove_dir_all(&template.configs[3].data).expect("its disk is lost");
    nodes.push(started(template.start(3)).await);
    is_member(&client, nodes[3].status().node).await;
    let directory = client.refresh().await.expect("a layout");
    assert!(directory.member(old).is_none() && directory.members.len() == 4, "{directory:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_seed_joins_its_old_cluster_again_when_it_has_lost_its_disk() {
    let template = Template::new(3, 1);
    let starting = template.start_all(0..3);
    template.bootstrap(0, 3).await.expect("it waits");
    let mut nodes = all_started(starting).await;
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

/// The members had reached the seed, so their next regular probe is half a minute away.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: waits for the members to dial their seed"]
async fn repeated_bootstrap_of_a_removed_and_rebuilt_seed_finds_the_live_members() {
    let mut template = Template::new(4, 1);
    // The members also have seeds that hang, which must not delay their probes.
    let hanging = join_all((0..12).map(|_| TcpListener::bind("127.0.0.1:0"))).await;
    for listener in &hanging {
        let address = listener.as_ref().expect("a port").local_addr().expect("an address");
        template.configs[1..].iter_mut().for_each(|config| config.seed.push(address.to_string()));
    }
    let starting = template.start_all(0..4);
    let cluster = template.bootstrap(0, 4).await.expect("it waits").cluster;
    let mut nodes = all_started(starting).await;
    let seed = NodeId(nodes[0].status().node);
    nodes.remove(0).kill().await;
    let client = Client::connect([template.address(1)]).await.expect("a response");
    change(&client, Command::Remove(seed)).await;
    change(&client, Command::Forget(seed)).await;

    std::fs::remove_dir_all(&template.configs[0].data).expect("its disk is lost");
    let starting = template.start(0);
    template.waits(0, "waiting for a cluster").await;
    let timeout = Duration::from_secs(2);
    let options = BootstrapOptions { if_needed: true, timeout, ..bootstrap_options(1) };
    let ended = bootstrap_cluster(&template.address(0), &options, |_| {}).await;
    let why = ended.expect_err("the members are up").to_string();
    assert!(why.contains(&format!("in cluster {cluster}")), "{why}");
    starting.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn seed_of_an_older_release_blocks_a_bootstrap_until_it_is_upgraded() {
    let old = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let mut template = Template::new(1, 0);
    template.configs[0].seed = vec![old.local_addr().expect("an address").to_string()];
    let refusing = tokio::spawn(async move {
        while let Ok((mut stream, _)) = old.accept().await {
            let Ok(hello) = read_hello(&mut stream).await else { continue };
            let common = Formats { oldest: 1, newest: 2 }.highest_common(hello.formats);
            let refused = Refused::Formats(common.expect_err("these were never released"));
            // A caller that has given up probes again.
            drop(respond(&mut stream, &HelloResponse::Refused(refused)).await);
        }
    });
    let starting = template.start(0);
    let why = "is up, but cannot be probed (refused: no common format: the node speaks 1 to 2";
    for words in [why, "upgrade the node"] {
        template.refuses(0, 1, words).await;
    }
    starting.abort();
    refusing.abort();
}

/// No seed has the cluster at first, so the seeds can learn of it only from their caller.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn seeds_follow_a_bootstrap_by_a_node_that_is_no_seed() {
    let template = Template::new(3, 2);
    let starting = template.start_all(0..3);
    template.bootstrap(2, 3).await.expect("all nodes wait");
    are_members(&all_started(starting).await, 3).await;
}

/// Like a headless Service, each node's seed leads to that node first. Like a dual-stack name, it
/// also has an IPv6 address at which nobody listens.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_behind_one_seed_name_bootstrap_and_reconnect_at_new_addresses() {
    let (unused, _reserved) = reserve();
    let unused = as_ipv6(unused);
    let share_a_name = |template: &mut Template, domain: &str| {
        let all: Vec<SocketAddr> = template.configs.iter().map(|config| config.listen).collect();
        for (number, config) in template.configs.iter_mut().enumerate() {
            let host = format!("from-{number}.{domain}");
            names::define(&host, [&all[number..], &all[..number], &[unused]].concat());
            config.seed = vec![format!("{host}:7400")];
        }
    };
    let mut template = Template::new(3, 0);
    share_a_name(&mut template, "first.test");
    let starting = template.start_all(0..3);
    template.bootstrap(0, 3).await.expect("the nodes find each other");
    let nodes = all_started(starting).await;
    are_members(&nodes, 3).await;
    for node in nodes {
        assert_eq!(node.status().seeds.len(), 1, "a seed's addresses do not become seeds");
        node.kill().await;
    }

    let mut moved = Template::new(3, 0);
    share_a_name(&mut moved, "moved.test");
    for (config, before) in moved.configs.iter_mut().zip(&template.configs) {
        config.data = before.data.clone();
    }
    let nodes = all_started(moved.start_all(0..3)).await;
    within("all are connected", async || {
        nodes.iter().all(|node| node.status().connected.len() == 2).then_some(())
    })
    .await;
}

/// The data directory is as a crash leaves it between a replacement and the successor's binding.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_successor_neither_joins_nor_bootstraps_another_cluster() {
    let foreign = Template::new(1, 0);
    let starting = foreign.start(0);
    foreign.bootstrap(0, 1).await.expect("it waits");
    let _foreign_node = started(starting).await;

    let mut template = Template::new(1, 0);
    template.configs[0].seed = vec![foreign.address(0)];
    let data = &template.configs[0].data;
    let id = format_store(data, "n1").expect("a store").id;
    std::fs::write(data.join("successor-cluster"), format!("{id} c1\n")).expect("a file");
    let starting = template.start(0);
    template.waits(0, "joins only cluster 00000000000000c1").await;
    template.refuses(0, 1, "joins only cluster 00000000000000c1").await;
    starting.abort();
}

/// Returns the IPv6 form of an IPv4 loopback address.
fn as_ipv6(loopback: SocketAddr) -> SocketAddr {
    (Ipv4Addr::LOCALHOST.to_ipv6_mapped(), loopback.port()).into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn address_of_a_shared_name_that_is_down_or_fails_the_handshake_blocks_a_bootstrap() {
    let (down, _reserved) = reserve();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let mut broken = listener.local_addr().expect("an address");
    // Only a host with IPv6 can show that such an address counts in an otherwise unused family.
    if TcpStream::connect(as_ipv6(broken)).await.is_ok() {
        broken = as_ipv6(broken);
    }
    let closing = tokio::spawn(async move { while listener.accept().await.is_ok() {} });

    for (host, other) in [("down.test", down), ("broken.test", broken)] {
        let mut template = Template::new(1, 0);
        names::define(host, vec![template.configs[0].listen, other]);
        template.configs[0].seed = vec![format!("{host}:7400")];
        let starting = template.start(0);
        template.waits(0, &format!("seed {other} is unreachable")).await;
        template.refuses(0, 1, "--despite-silence").await;
        starting.abort();
    }
    closing.abort();
}

/// Starts a cluster whose member n1 is dead. Returns its n2, which keeps dialling n1's address.
async fn caller_of_a_dead_member(template: &Template) -> Node {
    let starting = template.start_all(0..2);
    template.bootstrap(0, 2).await.expect("it waits");
    let mut nodes = all_started(starting).await;
    nodes.remove(0).kill().await;
    nodes.remove(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn caller_that_lists_a_name_is_not_followed_past_other_seeds_and_blocks_every_bootstrap() {
    let old = Template::new(2, 2);
    let caller = caller_of_a_dead_member(&old).await;
    let mut new = Template::new(2, 0);
    new.configs[0].listen = old.configs[0].listen;
    new.configs[0].seed = vec![new.address(0), new.address(1)];
    new.configs[1].seed = vec![new.address(0)];

    let starting = new.start_all(0..2);
    let foreign = format!("in cluster {:016x}", caller.status().cluster);
    new.waits(0, &foreign).await;
    for word in [&foreign, "--seed", "another address"] {
        new.refuses(0, 1, word).await;
    }

    // Nobody dials the second node, but the first one tells it of the caller.
    new.waits(1, &format!("a member at {} dials it", old.address(1))).await;
    for word in [&format!("{:016x}", caller.status().cluster), "--seed"] {
        new.refuses(1, 1, word).await;
    }
    starting.iter().for_each(JoinHandle::abort);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_seed_does_not_follow_a_caller_that_lacks_its_name() {
    let old = Template::new(2, 1);
    let caller = caller_of_a_dead_member(&old).await;
    let mut new = Template::new(1, 0);
    new.configs[0].name = Some("staging".to_owned());
    new.configs[0].listen = old.configs[0].listen;
    new.configs[0].seed = vec![new.address(0)];

    let starting = new.start(0);
    new.waits(0, &format!("in cluster {:016x}", caller.status().cluster)).await;
    starting.abort();
    assert!(starting.await.is_err_and(|error| error.is_cancelled()), "it is still waiting");

    new.configs[0].seed.push(old.address(1));
    assert_eq!(started(new.start(0)).await.status().cluster, caller.status().cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_with_seeds_in_two_clusters_reports_both_and_keeps_waiting() {
    let one = Template::new(1, 0);
    let other = Template::new(1, 0);
    let mut nodes = Vec::new();
    for template in [&one, &other] {
        let starting = template.start(0);
        template.waits(0, "knows no other node").await;
        template.bootstrap(0, 1).await.expect("it waits");
        nodes.push(started(starting).await);
    }
    let mut torn = Template::new(1, 0);
    torn.configs[0].seed = vec![one.address(0), other.address(0)];
    let starting = torn.start(0);
    for node in &nodes {
        torn.waits(0, &format!("to {:016x}", node.status().cluster)).await;
    }
    torn.refuses(0, 1, "different clusters").await;
    assert!(!starting.is_finished());
    starting.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_without_a_zone_does_not_add_the_default_zone() {
    let mut template = Template::new(2, 1);
    template.configs[0].zone = Some("east".to_owned());
    let starting = template.start(0);
    template.waits(0, "cartwheel init").await;
    template.bootstrap(0, 1).await.expect("it waits");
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
    template.bootstrap(0, 1).await.expect("it waits");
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
