//! End-to-end throughput: the client library against three nodes over loopback TCP.
//!
//! The nodes run in this process with the default configuration and fsync to the temporary
//! directory (`TMPDIR`). Each iteration is one request from each of several concurrent clients.
//! A cluster is started only if the name filter selects one of its benchmarks, and any failed
//! request aborts the run.

#[allow(dead_code, reason = "the tests use the rest of the fixture")]
#[path = "../tests/node/cluster.rs"]
mod cluster;

use std::{
    cell::LazyCell,
    collections::VecDeque,
    time::{Duration, Instant},
};

use cartwheel_allocator as _;
use cartwheel_client::{AddId, Addition, Cart, Client, Options, new_add_id};
use cartwheel_node::{EngineKind, NodeConfig};
use cartwheel_protocol::bucket::{Bucket, BucketName, Conflict, Kind};
use criterion::{
    BenchmarkGroup, BenchmarkId, Criterion, SamplingMode, Throughput, criterion_group,
    criterion_main, measurement::WallTime,
};
use futures::future::join_all;
use tokio::runtime::Runtime;

use crate::cluster::{Cluster, TIMEOUT};

/// The number of nodes, which is also the replication factor N.
const NODES: usize = 3;
const QUORUMS: [Quorum; 3] = [Quorum { r: 2, w: 2 }, Quorum { r: 1, w: 1 }, Quorum { r: 1, w: 3 }];
/// Setup and verification reach every replica.
const ALL: Quorum = Quorum { r: 3, w: 3 };

/// A last-write-wins bucket, in which puts without a context create no siblings.
const REGISTERS: &str = "registers";
const REGISTER_CLIENTS: u64 = 64;
const KEYS_PER_CLIENT: u64 = 16;
const VALUE: [u8; 100] = [0x5a; 100];

const CART_CLIENTS: u64 = 4;
const CART_ITEMS: [usize; 3] = [1, 100, 900];

#[derive(Clone, Copy)]
struct Quorum {
    r: u8,
    w: u8,
}

impl Quorum {
    fn id(self, function: &str) -> BenchmarkId {
        BenchmarkId::new(function, format!("n{NODES}-r{}-w{}", self.r, self.w))
    }

    fn options(self, bucket: &str) -> Options {
        Options { r: Some(self.r), w: Some(self.w), timeout: TIMEOUT, ..Options::bucket(bucket) }
    }
}

/// A running cluster and its client. Dropping it stops the nodes and deletes their data.
struct Fixture {
    cluster: Cluster,
    client: Client,
    runtime: Runtime,
}

impl Fixture {
    fn start(engine: EngineKind) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let name = BucketName::new(REGISTERS).expect("a valid name");
        let registers = Bucket {
            conflict: Conflict::LastWriteWins,
            ..Bucket::new(name, Kind::Register, NODES as u8)
        };
        // The tests' fixture overrides these two options.
        let defaults = NodeConfig::default();
        let configure = |_, config: &mut NodeConfig| {
            config.shards = defaults.shards;
            config.gossip_every_ms = defaults.gossip_every_ms;
        };
        let cluster = runtime.block_on(Cluster::start_with_buckets(
            NODES,
            engine,
            vec![registers],
            configure,
        ));
        let addresses = (0..NODES).map(|node| cluster.node(node).address().to_string());
        let client = runtime.block_on(Client::connect(addresses)).expect("the client connects");
        Self { cluster, client, runtime }
    }

    /// Starts a cluster and writes every key to all replicas.
    fn with_registers(engine: EngineKind) -> Self {
        let fixture = Self::start(engine);
        let options = ALL.options(REGISTERS);
        fixture.time(0..REGISTER_CLIENTS, KEYS_PER_CLIENT, async |client, iteration| {
            fixture.put(&key(*client, iteration), &options).await;
        });
        fixture
    }

    /// Runs `iterations` requests per client in a closed loop and returns the elapsed time.
    fn time<C>(
        &self,
        clients: impl IntoIterator<Item = C>,
        iterations: u64,
        request: impl AsyncFn(&mut C, u64),
    ) -> Duration {
        let request = &request;
        let loops = clients.into_iter().map(|mut client| async move {
            for iteration in 0..iterations {
                request(&mut client, iteration).await;
            }
        });
        let start = Instant::now();
        self.runtime.block_on(join_all(loops));
        start.elapsed()
    }

    /// Times `iterations` additions to each of some new carts with this many items.
    fn time_additions(&self, items: usize, quorum: Quorum, iterations: u64) -> Duration {
        let shoppers = (0..CART_CLIENTS).map(|_| Shopper::new(self, items));
        let mut shoppers = self.runtime.block_on(join_all(shoppers));
        let add = async |shopper: &mut &mut Shopper, _| shopper.add(self, quorum).await;
        let elapsed = self.time(&mut shoppers, iterations, add);
        for shopper in &shoppers {
            self.runtime.block_on(shopper.assert_constant_size(self));
        }
        elapsed
    }

    async fn put(&self, key: &[u8], options: &Options) {
        self.client.put(key, None, &VALUE, options).await.expect("the put succeeds");
    }

    async fn get(&self, key: &[u8], options: &Options) {
        let found = self.client.get(key, options).await.expect("the get succeeds");
        assert_eq!(found.values, [VALUE]);
    }

    fn cart(&self, shopper: &Shopper, quorum: Quorum) -> Cart {
        self.client.cart_with(shopper.cart.0.to_be_bytes(), quorum.options("carts"))
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        for node in 0..NODES {
            self.runtime.block_on(self.cluster.kill(node));
        }
    }
}

fn key(client: u64, iteration: u64) -> [u8; 8] {
    (client * KEYS_PER_CLIENT + iteration % KEYS_PER_CLIENT).to_be_bytes()
}

/// A client that keeps its cart at a constant size: each addition also removes the oldest item.
///
/// The cart begins with 2,048 removals, as a long-lived one. It keeps all further ones too, so each
/// sample has new carts.
struct Shopper {
    cart: AddId,
    /// The items in the cart, oldest first.
    items: VecDeque<AddId>,
}

impl Shopper {
    async fn new(fixture: &Fixture, items: usize) -> Self {
        let removed: Vec<_> = (0..Bucket::CANCELLED_BOUND).map(|_| new_add_id()).collect();
        let shopper =
            Self { cart: new_add_id(), items: (0..items).map(|_| new_add_id()).collect() };
        let added: Vec<_> = shopper.items.iter().copied().map(addition).collect();
        fixture.cart(&shopper, ALL).change(&removed, &added).await.expect("the change succeeds");
        shopper
    }

    async fn add(&mut self, fixture: &Fixture, quorum: Quorum) {
        let oldest = self.items.pop_front().expect("no cart is empty");
        let add_id = new_add_id();
        self.items.push_back(add_id);
        let cart = fixture.cart(self, quorum);
        cart.change(&[oldest], &[addition(add_id)]).await.expect("the addition succeeds");
    }

    async fn assert_constant_size(&self, fixture: &Fixture) {
        let shown = fixture.cart(self, ALL).show().await.expect("the read succeeds");
        let items: usize = shown.items.iter().map(|item| item.additions.len()).sum();
        assert_eq!(items, self.items.len());
    }
}

fn addition(add_id: AddId) -> Addition {
    Addition::new(add_id, "milk", 1)
}

fn group<'a>(c: &'a mut Criterion, name: &str, clients: u64) -> BenchmarkGroup<'a, WallTime> {
    let mut group = c.benchmark_group(format!("end_to_end/{name}"));
    group.sampling_mode(SamplingMode::Flat).throughput(Throughput::Elements(clients));
    group
}

fn registers(c: &mut Criterion, name: &str, request: impl AsyncFn(&Fixture, &[u8], &Options)) {
    let mut group = group(c, name, REGISTER_CLIENTS);
    for engine in EngineKind::ON_DISK {
        let fixture = LazyCell::new(|| Fixture::with_registers(engine));
        for quorum in QUORUMS {
            let options = quorum.options(REGISTERS);
            group.bench_function(quorum.id(&engine.to_string()), |b| {
                let fixture = &*fixture;
                b.iter_custom(|iterations| {
                    fixture.time(0..REGISTER_CLIENTS, iterations, async |client, iteration| {
                        request(fixture, &key(*client, iteration), &options).await;
                    })
                });
            });
        }
    }
    group.finish();
}

fn put(c: &mut Criterion) {
    registers(c, "put", Fixture::put);
}

fn get(c: &mut Criterion) {
    registers(c, "get", Fixture::get);
}

fn cart_add(c: &mut Criterion) {
    let mut group = group(c, "cart_add", CART_CLIENTS);
    for engine in EngineKind::ON_DISK {
        for items in CART_ITEMS {
            let fixture = LazyCell::new(|| Fixture::start(engine));
            for quorum in QUORUMS {
                group.bench_function(quorum.id(&format!("{engine}/{items}-items")), |b| {
                    b.iter_custom(|iterations| fixture.time_additions(items, quorum, iterations));
                });
            }
        }
    }
    group.finish();
}

criterion_group! {
    name = benches;
    config = Criterion::default()
        .sample_size(10)
        .nresamples(10_000)
        .warm_up_time(Duration::from_millis(500))
        .measurement_time(Duration::from_secs(2));
    targets = put, get, cart_add
}
criterion_main!(benches);
