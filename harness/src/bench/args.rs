//! The flags of `cartwheel bench`.

use clap::{Args, ValueEnum};

use crate::{bench::gap, workload::LWW_BUCKET};

/// The flags that a comparison cannot have.
const NOT_COMPARED: [&str; 6] = ["against", "gap", "join", "restart", "repair", "hints"];

/// Arguments of `cartwheel bench`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  cartwheel bench                                   (puts with 64 clients and with one, gets)
  cartwheel bench --operation get --clients 64
  cartwheel bench --operation put --rate 2000       (open loop: latency from when each was due)
  cartwheel bench --against-peers --gateway         (by turns with etcd, Redis and DynamoDB's API)
  cartwheel bench --gap                             (the longest time without writes as nodes die)
  cartwheel bench --join --time 60                  (latencies while a node joins)
  cartwheel bench --restart get --keys 1000000      (until a killed node serves and has its trees)
  cartwheel bench --repair 1000 --rate 1000         (latencies while 1,000 of the keys are repaired)
  cartwheel bench --hints 1000 --nodes 4 --rate 1000  (while hints of 1,000 keys are handed over)
  cartwheel bench --against 127.0.0.1:7400 --json")]
pub struct BenchArgs {
    /// A node of a running cluster, host:port [default: a cluster of its own]
    #[arg(long, value_name = "ADDRESS")]
    pub against: Option<String>,
    /// That cluster has the keys from an earlier run: gets need not write them first
    #[arg(long, requires = "against")]
    pub filled: bool,
    /// Take turns with etcd and Redis, as far as they are on the PATH, and print ratios
    #[arg(long, conflicts_with_all = NOT_COMPARED)]
    pub against_peers: bool,
    /// Take turns with PutItem and GetItem of DynamoDB's API, on the same nodes
    #[arg(long, conflicts_with_all = NOT_COMPARED)]
    pub gateway: bool,
    /// The number of nodes of a cluster of its own
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=32))]
    pub nodes: u16,
    /// What is measured [default: put with all clients, put with one, get with all]
    #[arg(long, value_enum)]
    pub operation: Option<Operation>,
    /// Measure the write gap instead: the longest time without an acknowledged write when nodes of
    /// three are killed or paused. A paused node never refuses, so a put that it was sent waits for
    /// it, and a cart-add is made elsewhere [default operation: cart-add]
    #[arg(long, value_name = "OPERATION", num_args = 0..=1, default_missing_value = "cart-add",
        value_parser = gap::parse_write,
        conflicts_with_all = ["against", "nodes", "operation", "r", "w"])]
    pub gap: Option<Operation>,
    /// Clients of `--gap` drop a write after this time without telling the library, as an
    /// application with a timeout of its own does
    #[arg(long, value_name = "MS", requires = "gap",
        value_parser = clap::value_parser!(u64).range(1..=60_000))]
    pub give_up_ms: Option<u64>,
    /// Measure the impact of a join instead: latencies while a node joins, relative to those before
    /// it, for `--time` each [default operation: put]
    #[arg(long, value_name = "OPERATION", num_args = 0..=1, default_missing_value = "put",
        value_enum, conflicts_with_all = ["against", "gap", "operation"])]
    pub join: Option<Operation>,
    /// Measure the impact of a restart instead: how long a node that was killed takes until it
    /// serves and until its trees are whole, and latencies from then on, relative to those before,
    /// for `--time` each [default operation: put]
    #[arg(long, value_name = "OPERATION", num_args = 0..=1, default_missing_value = "put",
        value_enum, conflicts_with_all = ["against", "gap", "join", "operation"])]
    pub restart: Option<Operation>,
    /// Measure the impact of repairs instead: a node is killed and misses writes of this many keys,
    /// which exchanges of trees bring it; latencies of operations on the other keys until then,
    /// relative to those before, for at most `--time` each. Nodes have no fallbacks then [default
    /// operation: get]
    #[arg(long, value_name = "KEYS",
        conflicts_with_all = ["against", "gap", "join", "restart"])]
    pub repair: Option<u64>,
    /// The same with hints that bring the node what it missed: nodes do not compare trees then, and
    /// there must be four or more, so that one holds what another misses [default operation: get]
    #[arg(long, value_name = "KEYS",
        conflicts_with_all = ["against", "gap", "join", "restart", "repair"])]
    pub hints: Option<u64>,
    /// How often the write gap with each fault, or an impact, is measured
    #[arg(long, default_value_t = 5,
        value_parser = clap::value_parser!(u64).range(1..=1_000))]
    pub repetitions: u64,
    /// The number of clients that work at the same time
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    pub clients: u64,
    /// Operations due in a second, whatever the cluster does (open loop) [default: closed loop]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub rate: Option<u64>,
    /// How long each measurement takes, in seconds
    #[arg(long, default_value_t = 10, value_name = "SECONDS",
        value_parser = clap::value_parser!(u64).range(1..=3_600))]
    pub time: u64,
    /// The number of keys
    #[arg(long, default_value_t = 100_000,
        value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    pub keys: u64,
    /// The length of values, in bytes
    #[arg(long, default_value_t = 100, value_name = "BYTES",
        value_parser = clap::value_parser!(u64).range(1..=1_048_576))]
    pub value_bytes: u64,
    /// The bucket. In one with siblings, puts pile up siblings: use update there
    #[arg(long, default_value = LWW_BUCKET)]
    pub bucket: String,
    /// The quorum of reads [default: the bucket's]
    #[arg(short, long)]
    pub r: Option<u8>,
    /// The quorum of writes [default: the bucket's]
    #[arg(short, long)]
    pub w: Option<u8>,
    /// The seed from which keys are drawn
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Print the report as JSON
    #[arg(long)]
    pub json: bool,
    /// Any option of `serve`, as NAME=VALUE; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = crate::options::parse)]
    pub node_option: Vec<(String, String)>,
}

impl BenchArgs {
    /// The operations to measure, each with its number of clients.
    pub(super) fn plan(&self) -> Vec<(Operation, u64)> {
        let all = self.clients;
        match self.operation {
            Some(operation) => vec![(operation, all)],
            None => vec![(Operation::Put, all), (Operation::Put, 1), (Operation::Get, all)],
        }
    }
}

/// An operation that is measured.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum Operation {
    /// Write a value without reading.
    Put,
    /// Read a value that is there.
    Get,
    /// Read a value and write another with its context.
    Update,
    /// Add to a cart (in the bucket `carts`).
    CartAdd,
}

impl Operation {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::Update => "update",
            Self::CartAdd => "cart-add",
        }
    }

    pub(super) fn writes(self) -> bool {
        match self {
            Self::Put | Self::Update | Self::CartAdd => true,
            Self::Get => false,
        }
    }
}
