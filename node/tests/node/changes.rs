//! Layout changes under cart writes: no acknowledged write is lost, and removed nodes stay removed.

use std::{
    assert_matches,
    fmt::Debug,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use cartwheel_client::{
    AddId, Client, Error, NodeId, Options, Progress, Target,
    members::{Command, NewChange, StageError, Standing},
    service::RequestError,
};
use cartwheel_node::{EngineKind, NodeConfig};
use cartwheel_protocol::{
    bucket::{Bucket, BucketName, Kind},
    id::Zone,
};

use crate::cluster::{self, Cluster, TIMEOUT, polling::poll, put, reserve};

const CARTS: usize = 40;

/// Tasks that add to carts until they are stopped, and record the acknowledged additions.
///
/// Each pauses in proportion to its last latency. On a slow machine, writers that saturate the CPU
/// would hold the throttle at its floor, and a layout change would take minutes.
struct Writers {
    is_over: Arc<AtomicBool>,
    count: Arc<AtomicUsize>,
    tasks: Vec<tokio::task::JoinHandle<Vec<(usize, AddId)>>>,
}

impl Writers {
    fn start(client: &Client) -> Self {
        let is_over = Arc::new(AtomicBool::new(false));
        let count = Arc::new(AtomicUsize::new(0));
        let write = |writer: usize| {
            let client = client.clone();
            let is_over = is_over.clone();
            let count = count.clone();
            tokio::spawn(async move {
                let mut acknowledged = Vec::new();
                for round in 0.. {
                    if is_over.load(Ordering::Relaxed) {
                        break;
                    }
                    let number = (round * 7 + writer) % CARTS;
                    let mut options = Options::bucket("carts").with_timeout(Duration::from_secs(2));
                    options.strict = round % 2 == 0;
                    let cart = client.cart_with(format!("cart{number}"), options);
                    let began = Instant::now();
                    if let Ok(added) = cart.add("milk", 1).await {
                        acknowledged.push((number, added.add_id));
                        count.fetch_add(1, Ordering::Relaxed);
                    }
                    tokio::time::sleep(3 * began.elapsed()).await;
                }
                acknowledged
            })
        };
        let tasks = (0..4).map(write).collect();
        Self { is_over, count, tasks }
    }

    /// Waits for this many more acknowledged additions.
    async fn go_on_for(&self, more: usize) {
        let enough = self.count.load(Ordering::Relaxed) + more;
        within("additions are acknowledged", async || {
            (self.count.load(Ordering::Relaxed) >= enough).then_some(())
        })
        .await;
    }

    async fn end(self) -> Vec<(usize, AddId)> {
        self.is_over.store(true, Ordering::Relaxed);
        let mut acknowledged = Vec::new();
        for task in self.tasks {
            acknowledged.extend(task.await.expect("a writer ends"));
        }
        acknowledged
    }
}

/// Polls until there is a result, within a deadline.
pub(crate) async fn within<T: Debug>(what: &str, look: impl AsyncFn() -> Option<T>) -> T {
    poll(2 * TIMEOUT, what, look, Option::is_some).await.expect("a result")
}

pub(crate) async fn client(cluster: &Cluster, nodes: &[usize]) -> Client {
    let addresses = nodes.iter().map(|node| cluster.configs[*node].listen.to_string());
    Client::connect(addresses).await.expect("a response")
}

pub(crate) fn id(cluster: &Cluster, node: usize) -> u64 {
    cluster.node(node).status().node
}

/// Stages a change and waits until it is carried out.
pub(crate) async fn change(client: &Client, change: Command) {
    let change = stage(client, change).await.expect("the change is staged");
    within("the change is done", async || {
        let progress = client.progress(&change, TIMEOUT).await.ok()?;
        assert!(!matches!(progress, Progress::GivenUp { .. }), "{change:?}: {progress}");
        // A change that needs no action stays unknown, such as forgetting a node that its successor
        // has forgotten already.
        let is_moot =
            progress == Progress::Unknown && client.fulfils(&change, TIMEOUT).await.ok()?;
        (is_moot || matches!(progress, Progress::Done { .. })).then_some(())
    })
    .await;
}

async fn stage(client: &Client, change: Command) -> Result<NewChange, StageError> {
    let change = NewChange::of(change);
    let staged = client.stage(vec![change.clone()], false, TIMEOUT).await.expect("a response");
    staged.map(|_| change)
}

/// Waits until a node is a member.
pub(crate) async fn is_member(client: &Client, node: u64) {
    within("the node is a member", async || {
        let members = client.members(TIMEOUT).await.ok()?;
        let view = members.view.filter(|view| view.next.is_none())?;
        let row = members.rows.into_iter().find(|row| row.node == node)?;
        (row.is_member() && row.view == Some(view.id)).then_some(())
    })
    .await;
}

/// Waits until no layout change is pending, no node drains, and every write is on all its owners.
pub(crate) async fn converge(client: &Client) {
    client.barrier(2 * TIMEOUT, |_| {}).await.expect("the cluster converges");
}

/// Asserts that strict reads through each of `nodes` return every acknowledged addition.
async fn all_are_there(
    client: &Client,
    cluster: &Cluster,
    nodes: &[usize],
    acknowledged: &[(usize, AddId)],
) {
    for node in nodes {
        let target = Target::Only(NodeId(id(cluster, *node)));
        client.refresh().await.expect("a node returns the layout");
        for number in 0..CARTS {
            let options = Options::bucket("carts").strict().at(target);
            let shown = client.cart_with(format!("cart{number}"), options).show().await;
            let shown = shown.unwrap_or_else(|error| panic!("n{}: {error}", node + 1));
            let additions = shown.items.iter().flat_map(|item| &item.additions);
            let ids: Vec<AddId> = additions.map(|addition| addition.add_id).collect();
            let mine = acknowledged.iter().filter(|(cart, _)| *cart == number);
            for (_, add_id) in mine {
                assert!(ids.contains(add_id), "an addition to cart{number} is lost at {node}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fourth_node_joins_by_a_seed_while_carts_are_written() {
    let mut cluster = Cluster::start(3, EngineKind::Sled).await;
    let client = client(&cluster, &[0, 1, 2]).await;
    let writers = Writers::start(&client);
    writers.go_on_for(50).await;
    let fourth = cluster.join("n4", &[1]).await;
    is_member(&client, id(&cluster, fourth)).await;
    writers.go_on_for(50).await;
    let barriers = [client.clone(), client.clone()]
        .map(|caller| tokio::spawn(async move { caller.barrier(2 * TIMEOUT, |_| {}).await }));
    for barrier in barriers {
        barrier.await.expect("no panic").expect("concurrent barriers complete under traffic");
    }
    let acknowledged = writers.end().await;
    assert_eq!(client.refresh().await.expect("a layout").members.len(), 4);
    all_are_there(&client, &cluster, &[0, 1, 2, 3], &acknowledged).await;
    // The view is persisted, so the node restarts without seeds and with all other nodes down.
    cluster.kill(fourth).await;
    for node in 0..3 {
        cluster.kill(node).await;
    }
    cluster.configs[fourth] =
        NodeConfig { seed: Vec::new(), join: false, ..cluster.configs[fourth].clone() };
    cluster.restart(fourth).await.expect("the store is intact");
    assert_eq!(cluster.node(fourth).status().view, "v2");
    for node in 0..3 {
        cluster.restart(node).await.expect("the store is intact");
        assert_eq!(cluster.node(node).status().view, "v2", "not the first layout");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_leaves_while_carts_are_written_and_is_done_when_it_has_drained() {
    let cluster = Cluster::start(4, EngineKind::Memory).await;
    // The client's only seed is the node that leaves.
    let client = client(&cluster, &[3]).await;
    let writers = Writers::start(&client);
    writers.go_on_for(50).await;
    let leaver = id(&cluster, 3);
    change(&client, Command::Leave(NodeId(leaver))).await;
    writers.go_on_for(50).await;
    let acknowledged = writers.end().await;
    converge(&client).await;
    let directory = client.refresh().await.expect("a layout");
    assert!(directory.members.len() == 3 && directory.member(NodeId(leaver)).is_none());
    all_are_there(&client, &cluster, &[0, 1, 2], &acknowledged).await;
    // The node reports its removal and refuses requests.
    within("the node knows", async || {
        let members = client.members_at(&cluster.configs[3].listen.to_string(), TIMEOUT).await;
        (members.ok()?.standing == Standing::Removed).then_some(())
    })
    .await;
    let refused = cluster.client(3).await.send(&put("k", b"v")).await.expect("a response");
    assert_eq!(refused, Err(RequestError::Removed));
    assert!(cluster.node(3).status().view.contains("removed"), "{:?}", cluster.node(3).status());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: replaces a node"]
async fn replaced_node_drains_when_it_returns() {
    let mut cluster = Cluster::start(4, EngineKind::Sled).await;
    let client = client(&cluster, &[0, 1]).await;
    let writers = Writers::start(&client);
    writers.go_on_for(50).await;
    let dead = id(&cluster, 3);
    cluster.kill(3).await;
    // A new node with the same name automatically replaces the dead one once that is suspected.
    let fresh = cluster.join("n4", &[0, 2]).await;
    let new = id(&cluster, fresh);
    is_member(&client, new).await;
    writers.go_on_for(50).await;
    cluster.restart(3).await.expect("the store is intact");
    within("the old node has drained", async || {
        let members = client.members(TIMEOUT).await.ok()?;
        let view = members.view.filter(|view| view.next.is_none() && view.draining.is_empty())?;
        (view.layout > 2).then_some(())
    })
    .await;
    let acknowledged = writers.end().await;
    converge(&client).await;
    let directory = client.refresh().await.expect("a layout");
    assert!(directory.member(NodeId(dead)).is_none() && directory.member(NodeId(new)).is_some());
    all_are_there(&client, &cluster, &[0, 1, 2, fresh], &acknowledged).await;
    within("the old node reports its removal", async || {
        cluster.node(3).status().view.contains("removed").then_some(())
    })
    .await;
    // A removed id does not return, not even if the node asks to join.
    cluster.kill(3).await;
    cluster.configs[3].seed = vec![cluster.configs[0].listen.to_string()];
    cluster.configs[3].join = true;
    cluster.restart(3).await.expect("the store is intact");
    let back = cluster.client(3).await;
    let refused = back.send(&put("k", b"v")).await.expect("a response");
    assert_eq!(refused, Err(RequestError::Removed));
    assert_eq!(client.refresh().await.expect("a layout").members.len(), 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: replaces a node"]
async fn node_with_an_unusable_store_is_replaced_by_a_new_node() {
    let mut cluster = Cluster::start(3, EngineKind::Sled).await;
    let client = client(&cluster, &[0, 1]).await;
    let writers = Writers::start(&client);
    writers.go_on_for(50).await;
    let old = id(&cluster, 2);
    cluster.kill(2).await;
    let data = cluster.configs[2].data.clone();
    std::fs::write(data.join("sled/db"), "no log").expect("the log of a node that has ended");
    let refused = cluster.restart(2).await.expect_err("it has no seed to rejoin through");
    assert!(refused.to_string().contains("--name, --seed and --join"), "{refused}");

    cluster.configs[2].name = Some("n3".into());
    cluster.configs[2].seed = vec![cluster.configs[0].listen.to_string()];
    cluster.configs[2].join = true;
    cluster.restart(2).await.expect("a new node");
    let new = id(&cluster, 2);
    assert_ne!(new, old);
    is_member(&client, new).await;
    writers.go_on_for(50).await;
    let acknowledged = writers.end().await;
    // The old disk is lost for good.
    change(&client, Command::Forget(NodeId(old))).await;
    converge(&client).await;
    let directory = client.refresh().await.expect("a layout");
    assert!(directory.member(NodeId(old)).is_none() && directory.members.len() == 3);
    all_are_there(&client, &cluster, &[0, 1, 2], &acknowledged).await;
    let aside = data.join("set-aside-1");
    let kept = cartwheel_node::store_id(&aside).expect("the old store is kept");
    assert_eq!(kept.id, NodeId(old));
}

#[tokio::test]
async fn non_member_reports_its_status() {
    let mut cluster = Cluster::start(1, EngineKind::Memory).await;
    let outsider = cluster.join("n2", &[0]).await;
    assert_eq!(cluster.node(outsider).status().cluster, cluster.node(0).status().cluster);
}

#[tokio::test]
async fn refused_change_is_not_staged_and_valid_change_can_be_previewed() {
    let cluster = Cluster::start(3, EngineKind::Memory).await;
    let client = client(&cluster, &[0]).await;
    let refused =
        stage(&client, Command::Leave(NodeId(0xbad))).await.expect_err("there is no such node");
    assert!(refused.to_string().contains("nbad is not a member"), "{refused}");
    let refused = stage(&client, Command::Zone(NodeId(id(&cluster, 0)), Zone("".into()))).await;
    assert_matches!(refused, Err(StageError::Invalid(_)));
    let plan = NewChange::of(Command::Weight(NodeId(id(&cluster, 0)), 3));
    let plan = client.stage(vec![plan], true, TIMEOUT).await.expect("a response");
    let plan = plan.expect("the change is valid");
    assert_eq!((plan.from, plan.to, plan.changes.len()), (1, 2, 1));
    let members = client.members(TIMEOUT).await.expect("a response");
    assert!(members.staged.is_empty() && members.view.is_some_and(|view| view.layout == 1));
    let name = BucketName::new("lists").expect("a valid name");
    let bucket = Bucket { strict_w: 1, r: 1, w: 1, ..Bucket::new(name, Kind::Cart, 2) };
    change(&client, Command::BucketCreate(bucket)).await;
    // A change counts as done once one node has the new layout. Wait for the others, which do not
    // know the bucket until then.
    cluster.wait_for("all use the new layout", |status| status.view.starts_with("v2")).await;
    client.refresh().await.expect("a layout");
    let added = client.cart_with("ann", Options::bucket("lists")).add("milk", 1).await;
    let added = added.map_err(Error::from);
    assert!(!matches!(added, Err(Error::Refused(_))), "{added:?}");
    let first = cluster::add("ann", 1, "milk", 1);
    cluster.client(1).await.write(&first).await;
}

#[tokio::test]
async fn member_that_restarts_at_a_new_address_is_updated_in_the_layout() {
    let mut cluster = Cluster::start(3, EngineKind::Sled).await;
    let client = client(&cluster, &[0]).await;
    let moved = id(&cluster, 2);
    cluster.kill(2).await;
    let (elsewhere, _reserved) = reserve();
    cluster.configs[2].listen = elsewhere;
    cluster.configs[2].advertise = Some(elsewhere.to_string());
    cluster.restart(2).await.expect("the store is intact");
    within("the layout lists it there", async || {
        let directory = client.refresh().await.ok()?;
        let member = directory.member(NodeId(moved))?;
        (*member.address == elsewhere.to_string()).then_some(())
    })
    .await;
    cluster.wait_for("all are connected", |status| status.connected.len() == 2).await;
}
