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

/// The default of `--warm-up`, unless the time limit is shorter.
const WARM_UP: Duration = Duration::from_secs(2);
/// The same for each round of `--http`.
const ROUND_WARM_UP: Duration = Duration::from_millis(500);
/// The largest `--skew`.
const MAX_SKEW: f64 = 3.0;
/// The default of `--value-size`.
const VALUE_BYTES: u64 = 100;

/// Arguments of `cartwheel bench`.
#[derive(Args, Clone, Debug)]
#[command(after_long_help = "Examples:
  cartwheel bench                                # puts with 64 clients and with one, then gets
  cartwheel bench --operation get --clients 64 --time-limit 30s
  cartwheel bench --operation put --rate 2000    # open loop, free of coordinated omission
  cartwheel bench --operation cart-add --keys 2000 --items 50 --removals 50
  cartwheel bench --operation put --reads 50 --skew 0.99    # YCSB's workload A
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
    /// Unmeasured time before each measurement [default: 2s, at most the time limit; 500ms for each
    /// round of --http]
    #[arg(long, value_name = "DURATION", value_parser = duration_in("0s", "1h"),
        hide_short_help = true)]
    pub(super) warm_up: Option<Duration>,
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
    /// Exponent of the keys' Zipf distribution; YCSB uses 0.99
    ///
    /// 0 is uniform. With a skew, a cart keeps the latest 50 additions, and each further one also
    /// removes the oldest. After 3072 removals, a new cart takes its place.
    #[arg(long, default_value_t = 0.0, value_name = "EXPONENT", value_parser = parse_skew,
        help_heading = "Workload")]
    pub skew: f64,
    /// Percentage of the operations that are reads instead
    #[arg(long, default_value_t = 0, value_name = "PERCENT",
        value_parser = clap::value_parser!(u8).range(..=100), help_heading = "Workload")]
    pub reads: u8,
    /// Size of each value [default: 100B]
    #[arg(long, value_name = "SIZE", value_parser = size_in("1B", "1MiB"),
        help_heading = "Workload")]
    pub(super) value_size: Option<u64>,
    /// Number of items that each cart starts with
    ///
    /// The operation get then reads carts. With --against, the items are added to those of earlier
    /// runs.
    #[arg(long, default_value_t = 0, value_name = "N",
        value_parser = clap::value_parser!(u16).range(..=900), help_heading = "Workload")]
    pub items: u16,
    /// Number of removals that each cart starts with
    #[arg(long, default_value_t = 0, value_name = "N",
        value_parser = clap::value_parser!(u16).range(..=64_000), help_heading = "Workload")]
    pub removals: u16,
    /// Bucket [default: lww; carts for cart-add or with --items]
    ///
    /// Blind puts accumulate in a bucket that keeps siblings, so use update there.
    #[arg(long, value_name = "NAME", value_parser = BucketName::parse, help_heading = "Workload")]
    pub(super) bucket: Option<BucketName>,
    /// Read quorum [default: the bucket's]
    #[arg(short, long, help_heading = "Workload")]
    pub r: Option<u8>,
    /// Write quorum [default: the bucket's]
    #[arg(short, long, help_heading = "Workload")]
    pub w: Option<u8>,
    /// Use a strict quorum, in which fallback replicas do not count
    #[arg(long, hide_short_help = true, help_heading = "Workload")]
    pub strict: bool,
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
    /// Also measure the HTTP API on the same nodes; with --during, measure only the HTTP ports of
    /// the nodes that the fault spares
    #[arg(long, conflicts_with = "against", help_heading = "Comparisons")]
    pub http: bool,
    #[arg(long, value_name = "NEMESIS", value_parser = during::parse, help_heading = "Comparisons",
        conflicts_with = "against",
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
        let is_get = self.operation() == Some(Operation::Get);
        let fills_carts = self.items + self.removals > 0;
        ensure!(
            !fills_carts || is_cart_add || is_get,
            "--items and --removals need --operation cart-add or get"
        );
        ensure!(
            !(is_cart_add || fills_carts) || self.bucket() == CART_BUCKET,
            "--bucket needs --operation put, get or update, without --items: carts are in \
             {CART_BUCKET}"
        );
        ensure!(
            self.reads == 0 || self.operation().is_some() && !is_get,
            "--reads needs --operation put, update or cart-add"
        );
        ensure!(self.reads < 100, "--reads must be below 100; use --operation get instead");
        let gets_carts = is_get && self.bucket() == CART_BUCKET;
        ensure!(
            !(gets_carts || self.uses_carts() && self.has_reads())
                || self.items > 0
                || self.skip_fill,
            "reads of carts need --items"
        );
        ensure!(
            self.value_size.is_none() || self.value_bytes().is_some(),
            "--value-size needs --operation put or update, or get without --skip-fill and --items"
        );
        ensure!(
            self.r.is_none() || self.has_reads(),
            "-r needs --operation get or update, or --reads"
        );
        ensure!(
            self.w.is_none() || !self.is_read_only(),
            "-w needs writes, and --operation get with --skip-fill makes none"
        );
        ensure!(
            !(self.skip_fill && is_put && self.reads == 0),
            "--skip-fill needs --operation get, update or cart-add, or --reads"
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
            None if self.uses_carts() => CART_BUCKET,
            None => LWW_BUCKET,
        }
    }

    /// Returns the length of the values that are written; `None` if there are none.
    pub(super) fn value_bytes(&self) -> Option<u64> {
        if self.is_read_only() || self.uses_carts() {
            return None;
        }
        Some(self.value_size.unwrap_or(VALUE_BYTES))
    }

    /// Returns whether the keys are carts that this run writes.
    pub(super) fn uses_carts(&self) -> bool {
        self.operation() == Some(Operation::CartAdd) || self.items + self.removals > 0
    }

    fn has_reads(&self) -> bool {
        self.reads > 0 || !matches!(self.operation(), Some(Operation::Put | Operation::CartAdd))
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
    pub(super) fn load(&self, time: Duration) -> Load {
        let default = if self.http && self.during.is_none() { ROUND_WARM_UP } else { WARM_UP };
        let warm_up = self.warm_up.unwrap_or(default.min(self.time_limit));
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
        let workload = Workload {
            seed: self.seed,
            keys: self.keys,
            skew: self.skew,
            reads_percent: self.reads,
            prefix,
            bucket: self.bucket(),
            value_bytes: self.value_bytes().unwrap_or(0) as usize,
            r: self.r,
            w: self.w,
            strict: self.strict,
        };
        Requests::new(workload, api)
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

fn parse_skew(text: &str) -> Result<f64, String> {
    let skew = text.parse().ok().filter(|skew| (0.0..=MAX_SKEW).contains(skew));
    skew.ok_or_else(|| format!("expected a number from 0 to {MAX_SKEW}"))
}
