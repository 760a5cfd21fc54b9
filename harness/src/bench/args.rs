//! The flags of `cartwheel bench`.

use std::time::Duration;

use anyhow::ensure;
use cartwheel_args::{duration_in, size_in};
use cartwheel_campaign::{
    fault::Nemesis,
    progress::say,
    workload::{CART_BUCKET, LWW_BUCKET},
};
use cartwheel_protocol::bucket::BucketName;
use cartwheel_traffic::load::{Api, Load, Operation, Requests, Workload};
use clap::Args;

use crate::bench::during;

/// The modes that bring their own data.
const COMPARISONS: [&str; 2] = ["http", "during"];
/// The default of `--value-size`.
const VALUE_BYTES: u64 = 100;

/// Arguments of `cartwheel bench`.
#[derive(Args, Clone, Debug)]
#[command(after_long_help = "Examples:
  cartwheel bench                                # puts with 64 clients and with one, then gets
  cartwheel bench --operation get --clients 64 --time-limit 30s
  cartwheel bench --operation put --rate 2000    # open loop, free of coordinated omission
  cartwheel bench --operation cart-add --keys 2000 --items 50 --removals 50
  cartwheel bench --http                         # compare with the HTTP API
  cartwheel bench --during kill                  # latency and write gap around a fault
  cartwheel bench --against 127.0.0.1:7400 --json

Exit codes: 0 measured, 2 interrupted, most requests failed or were never sent, or failures took
most of the time (which the fault of --during may cause), 254 bad arguments, 255 the cluster cannot
be reached or filled, or a node that was started here has died.")]
pub struct BenchArgs {
    /// Duration of each measurement
    #[arg(long, default_value = "10s", value_name = "DURATION",
        value_parser = duration_in("1s", "1h"))]
    pub time_limit: Duration,
    /// Seed for choosing keys and the fault
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Print the report as JSON
    #[arg(long)]
    pub json: bool,
    /// Operation to measure: put, get, update (get, then put) or cart-add [default: put and get;
    /// cart-add with --during]
    #[arg(
        long,
        value_enum,
        value_name = "NAME",
        hide_possible_values = true,
        help_heading = "Workload"
    )]
    pub(super) operation: Option<Operation>,
    /// Number of concurrent clients
    #[arg(long, default_value_t = 64, value_name = "N",
        value_parser = clap::value_parser!(u64).range(1..=10_000), help_heading = "Workload")]
    pub clients: u64,
    /// Start this many operations per second (open loop) [default: closed loop]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1_000_000),
        help_heading = "Workload")]
    pub rate: Option<u64>,
    /// Number of keys
    #[arg(long, default_value_t = 100_000, value_name = "N",
        value_parser = clap::value_parser!(u64).range(1..=10_000_000), help_heading = "Workload")]
    pub keys: u64,
    /// Size of each value [default: 100B]
    #[arg(long, value_name = "SIZE", value_parser = size_in("1B", "1MiB"),
        help_heading = "Workload")]
    pub(super) value_size: Option<u64>,
    /// Number of items that each cart starts with
    #[arg(long, default_value_t = 0, value_name = "N", conflicts_with_all = COMPARISONS,
        value_parser = clap::value_parser!(u16).range(..=900), help_heading = "Workload")]
    pub items: u16,
    /// Number of removals that each cart starts with
    #[arg(long, default_value_t = 0, value_name = "N", conflicts_with_all = COMPARISONS,
        value_parser = clap::value_parser!(u16).range(..=2_048), help_heading = "Workload")]
    pub removals: u16,
    /// Bucket. Blind puts accumulate in a bucket that keeps siblings, so use update there [default:
    /// lww; carts for cart-add]
    #[arg(long, value_name = "NAME", value_parser = BucketName::parse, help_heading = "Workload")]
    pub(super) bucket: Option<BucketName>,
    /// Read quorum [default: the bucket's]
    #[arg(short, long, help_heading = "Workload")]
    pub r: Option<u8>,
    /// Write quorum [default: the bucket's]
    #[arg(short, long, help_heading = "Workload")]
    pub w: Option<u8>,
    /// Number of nodes to start
    #[arg(long, default_value_t = 3, value_name = "N",
        value_parser = clap::value_parser!(u16).range(1..=32), help_heading = "Cluster")]
    pub nodes: u16,
    /// Set an option of `serve` on every node; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = crate::options::parse,
        help_heading = "Cluster")]
    pub node_option: Vec<(String, String)>,
    /// Measure the running cluster at these comma-separated addresses instead of starting one; it
    /// keeps the keys that are written, which are named cartwheel-bench-N
    // CARTWHEEL_NODE is ignored on purpose: a benchmark writes to the cluster that it measures.
    #[arg(
        long,
        visible_alias = "node",
        value_name = "HOST:PORT",
        value_delimiter = ',',
        conflicts_with_all = ["nodes", "node_option"],
        help_heading = "Cluster"
    )]
    pub against: Vec<String>,
    /// Do not write the keys or carts first, because an earlier run has written them
    #[arg(long, conflicts_with_all = ["items", "removals"],
        help_heading = "Cluster")]
    pub skip_fill: bool,
    /// Also measure the HTTP API on the same nodes
    #[arg(long, conflicts_with = "against", help_heading = "Comparisons")]
    pub http: bool,
    #[arg(long, value_name = "NEMESIS", value_parser = during::parse, help_heading = "Comparisons",
        conflicts_with_all = ["against", "http"],
        help = format!("Measure before, during and after one fault, for --time-limit each: {}",
            during::supported()))]
    pub(super) during: Option<&'static Nemesis>,
}

impl BenchArgs {
    /// Checks the combinations of arguments that clap cannot.
    ///
    /// # Errors
    /// The fault of `--during` is impossible on this cluster, or a flag would have no effect.
    pub fn check(&self) -> anyhow::Result<()> {
        let is_cart_add = self.operation() == Some(Operation::CartAdd);
        let is_put = self.operation() == Some(Operation::Put);
        ensure!(
            self.items + self.removals == 0 || is_cart_add,
            "--items and --removals need --operation cart-add"
        );
        ensure!(
            !is_cart_add || self.bucket() == CART_BUCKET,
            "--bucket needs --operation put, get or update: cart-add always uses {CART_BUCKET}"
        );
        ensure!(
            self.value_size.is_none() || self.value_bytes().is_some(),
            "--value-size needs --operation put or update, or get without --skip-fill"
        );
        ensure!(self.r.is_none() || !(is_put || is_cart_add), "-r needs --operation get or update");
        ensure!(
            self.w.is_none() || !self.is_read_only(),
            "-w needs writes, and --operation get with --skip-fill makes none"
        );
        ensure!(
            !(self.skip_fill && is_put),
            "--skip-fill needs --operation get, update or cart-add"
        );
        ensure!(!(self.skip_fill && self.against.is_empty()), "--skip-fill needs --against");
        self.during.map_or(Ok(()), |nemesis| during::draw(self, nemesis).map(drop))
    }

    /// Returns the only operation that is measured; `None` for puts and gets.
    pub(super) fn operation(&self) -> Option<Operation> {
        self.operation.or(self.during.and(Some(Operation::CartAdd)))
    }

    /// Returns the bucket of all requests.
    pub(super) fn bucket(&self) -> &str {
        match &self.bucket {
            Some(name) => name.as_str(),
            None if self.operation() == Some(Operation::CartAdd) => CART_BUCKET,
            None => LWW_BUCKET,
        }
    }

    /// Returns the length of the values that are written; `None` if there are none.
    pub(super) fn value_bytes(&self) -> Option<u64> {
        if self.is_read_only() || self.operation() == Some(Operation::CartAdd) {
            return None;
        }
        Some(self.value_size.unwrap_or(VALUE_BYTES))
    }

    fn is_read_only(&self) -> bool {
        self.skip_fill && self.operation() == Some(Operation::Get)
    }

    /// Prints a progress message, unless the output is JSON.
    pub(super) fn progress(&self, message: &str) {
        if !self.json {
            say(message);
        }
    }

    /// Returns the load that the arguments ask for.
    pub(super) fn load(&self, warm_up: Duration, time: Duration) -> Load {
        Load { clients: self.clients as usize, rate: self.rate, warm_up, time }
    }

    /// Returns the requests that the arguments ask for.
    pub(super) fn requests<'a>(&'a self, api: Api<'a>) -> Requests<'a> {
        // In a running cluster, the keys must not be an application's. Each API has its own keys,
        // so that it does not enlarge the other's carts or registers.
        let prefix = match api {
            Api::Client(_) if self.against.is_empty() => "key",
            Api::Client(_) => "cartwheel-bench",
            Api::Http(_) => "http",
        };
        let Self { seed, keys, r, w, .. } = *self;
        let value_bytes = self.value_bytes().unwrap_or(0) as usize;
        let workload = Workload { seed, keys, prefix, bucket: self.bucket(), value_bytes, r, w };
        Requests { workload, api }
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
