//! The flags of `cartwheel bench`.

use clap::{Args, ValueEnum};

use crate::{bench::during, fault::Nemesis, progress::say, workload::LWW_BUCKET};

/// Arguments of `cartwheel bench`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  cartwheel bench                                   (puts with 64 clients and with one, gets)
  cartwheel bench --operation get --clients 64
  cartwheel bench --operation put --rate 2000       (open loop: latency from when each was due)
  cartwheel bench --against-peers --gateway         (compare with etcd, Redis and the DynamoDB API)
  cartwheel bench --during kill                     (latencies and write gap around a fault)
  cartwheel bench --against 127.0.0.1:7400 --json")]
pub struct BenchArgs {
    /// A node of a running cluster, host:port [default: a cluster of its own]
    #[arg(long, value_name = "ADDRESS")]
    pub against: Option<String>,
    /// That cluster has the keys from an earlier run: gets need not write them first
    #[arg(long, requires = "against")]
    pub filled: bool,
    /// Take turns with etcd and Redis, as far as they are on the PATH, and print ratios
    #[arg(long, conflicts_with = "against")]
    pub against_peers: bool,
    /// Take turns with PutItem and GetItem of DynamoDB's API, on the same nodes
    #[arg(long, conflicts_with = "against")]
    pub gateway: bool,
    /// The number of nodes of a cluster of its own
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=32))]
    pub nodes: u16,
    /// What is measured [default: put with all clients, put with one, get with all; with
    /// --during, cart-add]
    #[arg(long, value_enum)]
    pub operation: Option<Operation>,
    #[arg(long, value_name = "FAULT", value_parser = during::parse,
        conflicts_with_all = ["against", "against_peers", "gateway"],
        help = format!("Measure before, during and after one fault of this nemesis, for --time \
            each: {}", during::supported()))]
    pub(super) during: Option<&'static Nemesis>,
    /// The number of clients that work at the same time
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    pub clients: u64,
    /// Operations due per second, whatever the cluster does (open loop) [default: closed loop]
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
    /// The seed from which keys and the fault are drawn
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
    /// Checks the combinations of arguments that clap cannot.
    ///
    /// # Errors
    /// The fault of `--during` is impossible on this cluster.
    pub fn check(&self) -> anyhow::Result<()> {
        self.during.map_or(Ok(()), |nemesis| during::draw(self, nemesis).map(drop))
    }

    /// Prints a progress message, unless the output is JSON.
    pub(super) fn progress(&self, message: &str) {
        if !self.json {
            say(message);
        }
    }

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
