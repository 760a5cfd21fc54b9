//! The flags of `cartwheel campaign` as they are parsed, and their resolution into a
//! [`CampaignSpec`].

use std::{ffi::OsString, fmt::Display, path::PathBuf, time::Duration};

use cartwheel_args::duration_in;
use cartwheel_campaign::{
    executor::{Required, Sla},
    fault::Nemesis,
    workload::Workload,
};
use cartwheel_environment::ZoneLatency;
use cartwheel_protocol::{
    Mechanism,
    bucket::{Bucket, Spread},
    key::Partitions,
};
use cartwheel_scenarios::SeedRange;
use clap::{Args, builder::RangedI64ValueParser};

use super::{
    BadArguments, CampaignSpec, MAX_NODES, MAX_ZONES, command::Typed, configuration, partitions,
    platform::flags::PlatformFlags, rate, zones,
};

/// The flags that only shape a generated schedule. `--schedule` replaces them.
pub(super) const GENERATOR_FLAGS: [&str; 5] =
    ["nemesis", "fault_every", "fault_for", "long_cut", "single_faults"];

/// The flags that apply to `--replay`. A path decides everything else.
const REPLAY_FLAGS: [&str; 8] =
    ["replay", "seed", "seeds", "mutant", "node_option", "store", "keep_data", "verbose"];

/// The flags that `-h` shows.
const COMMON_FLAGS: &[&str] = &[
    "time_limit",
    "seed",
    "seeds",
    "shrink",
    "replay",
    "nemesis",
    "fault_every",
    "nodes",
    "node_option",
    "workload",
    "concurrency",
    "rate",
    "store",
    "verbose",
];

const EXAMPLES: &str = "Examples:
  cartwheel campaign
  cartwheel campaign --time-limit 10s --nemesis kill --seed 7
  cartwheel campaign --nodes 6 --time-limit 2m --nemesis kill,pause,partition,membership,wipe
  cartwheel campaign --nodes 6 --zones 3 --zone-latency 70ms --nemesis kill,zone,zone-destroy
  cartwheel campaign --nemesis power,kill,partition          # as root
  cartwheel campaign --workload lww-cart --nemesis none      # a control that must fail
  cartwheel campaign --workload cas-register --nemesis kill,pause,partition,clock,membership
  cartwheel campaign --network kernel --nemesis kill,partition,loss,client-cut
  cartwheel campaign --hosts hosts.toml --nemesis kill,pause,partition,loss
  cartwheel campaign --against db1:7400,db2:7400 --tls certs/ann --faults faults.toml
  cartwheel campaign --target harness/targets/etcd.toml --nemesis kill,pause,partition,loss
  cartwheel campaign --binary old/cartwheel --nemesis upgrade,kill
  cartwheel campaign --sla 'p99.9<300ms' --rate 500 --single-faults
  cartwheel campaign --target harness/targets/etcd.toml --max-write-gap 5s --single-faults
  cartwheel campaign --seeds 1..20 --time-limit 30s --require availability
  cartwheel campaign --schedule store/latest/schedule.json
  cartwheel campaign --shrink store/latest
  cartwheel campaign --replay out/sloppy-stale-read.replay   # from `model check --save out`
  cartwheel campaign --replay quorums --seeds 1..100 --node-option engine=sled
  cartwheel campaign --nodes 7 --n 5 --without read-repair,anti-entropy
  cartwheel campaign --w 1 --nemesis partition,wipe --lose-disks 1
  cartwheel campaign --w 1 --carts 2 --node-option gossip-every=200ms

Exit codes: 0 valid, 1 invalid, 2 unknown, 254 bad arguments, 255 crashed.";

/// Arguments of `cartwheel campaign`.
// A file can replace the default of each private field, so those are read from a `CampaignSpec`.
#[derive(Args, Clone, Debug, PartialEq)]
#[command(mut_args = |flag| {
    let is_common = COMMON_FLAGS.contains(&flag.get_id().as_str());
    // Shrinking uses the flags of the failed campaign.
    let shrinking = ["shrink", "shrink_for"];
    let is_shrinking = shrinking.contains(&flag.get_id().as_str());
    let flag = if is_shrinking { flag } else { flag.conflicts_with_all(shrinking) };
    let is_replaying = REPLAY_FLAGS.contains(&flag.get_id().as_str());
    let flag = if is_replaying { flag } else { flag.conflicts_with("replay") };
    flag.hide_short_help(!is_common)
})]
#[command(after_help = "Use --help for all options, the list of nemeses and examples.")]
#[command(after_long_help = format!("{}\n\n{EXAMPLES}", nemeses_help()))]
pub struct CampaignArgs {
    /// How long the workload runs, not counting waits for slow clients or for layout changes
    #[arg(long, default_value = "60s", value_name = "DURATION", value_parser = parse_time_limit)]
    time_limit: Duration,
    /// Seed of the fault schedule and the workload [default: random]
    #[arg(long)]
    seed: Option<u64>,
    /// Run one campaign per seed in this range (TO is excluded), and print a summary
    #[arg(long, value_name = "FROM..TO", conflicts_with = "seed")]
    pub seeds: Option<SeedRange>,
    /// Rerun the invalid campaign in this directory with fewer faults
    #[arg(long, value_name = "DIR")]
    pub shrink: Option<PathBuf>,
    /// Time limit of --shrink
    #[arg(long, default_value = "15m", value_name = "DURATION", value_parser = parse_time_limit,
        requires = "shrink")]
    pub shrink_for: Duration,
    /// Step real nodes along a path of the model, and compare them with it after every step: a
    /// .replay file, or a random path through a preset or a subject for each seed
    #[arg(long, value_name = "FILE|PRESET", value_parser = cartwheel_model::cli::name_or_file)]
    pub replay: Option<String>,
    /// Comma-separated nemeses (--help lists them), or none
    #[arg(long, default_value_t = Nemeses(Nemesis::DEFAULT.to_vec()), value_name = "NAMES",
        value_parser = parse_nemeses, help_heading = "Faults")]
    nemesis: Nemeses,
    /// Mean time between faults
    #[arg(long, default_value = "3s", value_name = "DURATION",
        value_parser = duration_in("100ms", "1h"), help_heading = "Faults")]
    pub fault_every: Duration,
    /// Duration of each fault, except membership changes and lost disks [default: random]
    #[arg(long, value_name = "DURATION", value_parser = duration_in("100ms", "1h"),
        conflicts_with = "single_faults", help_heading = "Faults")]
    pub fault_for: Option<Duration>,
    /// Silently cut the clients off from all nodes once, for this long (needs --network kernel)
    #[arg(long, value_name = "DURATION", value_parser = duration_in("1s", "1h"),
        help_heading = "Faults")]
    pub long_cut: Option<Duration>,
    /// Kill, pause or isolate only one node at a time
    #[arg(long, conflicts_with = "long_cut", help_heading = "Faults")]
    pub single_faults: bool,
    /// Number of disks that may be lost before the replicas converge. With W or more, additions can
    /// be lost [default: W − 1, or 1 with --measure]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=32),
        help_heading = "Faults")]
    pub lose_disks: Option<u8>,
    /// Replay the faults of a schedule.json, by default with its seed, nodes, zones and time limit
    #[arg(long, value_name = "FILE", conflicts_with_all = GENERATOR_FLAGS,
        help_heading = "Faults")]
    pub schedule: Option<PathBuf>,
    /// What the campaign runs on.
    #[command(flatten)]
    platform: PlatformFlags,
    /// Start the nodes on this Cartwheel binary, such as an older release [default: this binary]
    #[arg(long, value_name = "FILE", help_heading = "Cluster")]
    pub binary: Option<PathBuf>,
    /// Initial number of nodes, up to 32 (200 simulated); a target file may set another default
    #[arg(long, default_value_t = 5, default_value_if("measure", "true", "7"), value_name = "N",
        value_parser = clap::value_parser!(u16).range(1..=i64::from(MAX_NODES)),
        help_heading = "Cluster")]
    nodes: u16,
    /// Replication factor
    #[arg(long, default_value_t = 3, value_parser = parse_replicas(), help_heading = "Cluster")]
    pub n: u8,
    /// Switch off these comma-separated mechanisms: sloppy-quorums, hinted-handoff, read-repair,
    /// anti-entropy or vector-clocks (as lww-cart). All but the last are switched on again for the
    /// final reads
    #[arg(long, value_name = "NAMES", value_delimiter = ',',
        value_parser = configuration::parse_mechanism, help_heading = "Cluster")]
    pub without: Vec<Mechanism>,
    /// Number of partitions of the ring
    #[arg(long, help = partitions::help(), value_name = "N", help_heading = "Cluster")]
    pub partitions: Option<Partitions>,
    /// Number of zones, to which the nodes are assigned round-robin
    #[arg(long, default_value_t = 1, value_name = "N",
        value_parser = clap::value_parser!(u16).range(1..=i64::from(MAX_ZONES)),
        help_heading = "Cluster")]
    zones: u16,
    /// Round-trip time between zones, for nodes and clients: one for all pairs, or a
    /// comma-separated list for z1-z2, z1-z3, z2-z3, z1-z4 and so on [default: none]
    #[arg(long, value_name = "DURATIONS", value_parser = zones::parse_latency,
        conflicts_with = "hosts", help_heading = "Cluster")]
    pub zone_latency: Option<ZoneLatency>,
    /// What the write quorum counts: node or zone [default: as `init` chooses]
    #[arg(long, value_name = "UNIT", value_parser = zones::parse_spread, help_heading = "Cluster")]
    pub spread: Option<Spread>,
    /// Break a rule on purpose: a mutant of the protocol, skip-fsync, ack-before-commit,
    /// lose-base or flip-bit (requires a build with mutants)
    #[arg(long, value_name = "NAME", help_heading = "Cluster")]
    pub mutant: Option<String>,
    /// Set an option of `serve` on every node; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = crate::options::parse,
        help_heading = "Cluster")]
    pub node_option: Vec<(String, String)>,
    /// Workload: cart, paper-cart (the paper's merge), cas-register (linearizability of atomic
    /// registers), or a control that must fail: lww-cart or cas-sloppy. With --target also set or
    /// register, and the default follows from the file's operations
    #[arg(long, default_value = "cart", value_name = "NAME", help_heading = "Workload")]
    workload: Workload,
    /// Number of clients
    #[arg(long, default_value_t = 10, value_name = "N",
        value_parser = clap::value_parser!(u64).range(1..=1_000), help_heading = "Workload")]
    pub concurrency: u64,
    /// Number of clients that stay with one node and never fail over [default: 1, or 0 with --sla]
    #[arg(long, value_name = "N", help_heading = "Workload")]
    pub pinned_clients: Option<u64>,
    /// Operations per second, across all clients
    #[arg(long, help = rate::help(), value_name = "N",
        value_parser = clap::value_parser!(u64).range(1..=100_000), help_heading = "Workload")]
    pub rate: Option<u64>,
    /// Make a latency percentile part of the verdict, such as 'p99.9<300ms'. Clients then run open
    /// loop, and failed requests count as misses
    #[arg(long, value_name = "OBJECTIVE", help_heading = "Workload")]
    pub sla: Option<Sla>,
    /// Fail on an outage: make the verdict invalid if no write is acknowledged for longer than
    /// this, whatever the faults
    #[arg(long, value_name = "DURATION", value_parser = duration_in("1ms", "1h"),
        help_heading = "Workload")]
    pub max_write_gap: Option<Duration>,
    /// Run as `compare` does: count messages and time the repair, without bursts or audit. The
    /// default is then 7 nodes, sloppy library clients that fail over, and a standard schedule
    #[arg(long, help_heading = "Workload")]
    pub measure: bool,
    /// Make the verdict unknown unless these were judged: availability, copies, or a monitor such
    /// as 'strict reads are monotonic'
    #[arg(long, value_name = "PROPERTY", value_delimiter = ',', help_heading = "Workload")]
    pub require: Vec<Required>,
    /// Timeout of each operation
    #[arg(long, default_value = "2s", value_name = "DURATION",
        value_parser = duration_in("10ms", "1m"), help_heading = "Workload")]
    pub timeout: Duration,
    /// Number of carts or registers in use at a time [default: 20 carts, or one register per 4
    /// clients]
    #[arg(long, value_name = "N",
        value_parser = clap::value_parser!(u64).range(1..=100_000), help_heading = "Workload")]
    pub carts: Option<u64>,
    /// Additions to a cart, or operations on a register, before a new one replaces it
    /// [default: 40, or 300 with compare-and-set]
    #[arg(long, value_name = "N",
        value_parser = clap::value_parser!(u64).range(1..=900), help_heading = "Workload")]
    pub cart_size: Option<u64>,
    /// Fraction of operations that are additions, 0 to 1
    #[arg(long, default_value_t = 0.5, value_name = "FRACTION", value_parser = parse_fraction,
        help_heading = "Workload")]
    pub add_fraction: f64,
    /// Fraction of clients that use strict quorums, 0 to 1
    #[arg(long, default_value_t = 0.3, default_value_if("measure", "true", "0"),
        value_name = "FRACTION", value_parser = parse_fraction, help_heading = "Workload")]
    pub strict_fraction: f64,
    /// Fraction of clients that use the HTTP API, 0 to 1 [default: 0.3, or 0 with --sla]
    #[arg(long, value_name = "FRACTION", value_parser = parse_fraction, help_heading = "Workload")]
    pub http_fraction: Option<f64>,
    /// Never present session tokens: a control, in which clients must miss their own changes
    #[arg(long, conflicts_with = "target", help_heading = "Workload")]
    pub drop_tokens: bool,
    /// Read quorum of sloppy reads [default: the bucket's]
    #[arg(long, value_parser = parse_replicas(), help_heading = "Workload")]
    pub r: Option<u8>,
    /// Write quorum of sloppy writes [default: the bucket's]
    #[arg(long, value_parser = parse_replicas(), help_heading = "Workload")]
    w: Option<u8>,
    /// How long the cluster may take to converge, and how long the workload may be extended for
    /// slow clients or for layout changes
    #[arg(long, default_value = "60s", value_name = "DURATION",
        value_parser = duration_in("1s", "1h"), help_heading = "Slow machines")]
    pub quiet_within: Duration,
    /// Directory for histories, logs and reports
    #[arg(long, default_value = "store", value_name = "DIR", help_heading = "Output")]
    pub store: PathBuf,
    /// Even if the verdict is valid, keep the nodes' data, the carts of --against, and the
    /// histories and logs of --seeds
    #[arg(long, help_heading = "Output")]
    pub keep_data: bool,
    /// Print all statistics and explain more anomalies
    #[arg(short, long, help_heading = "Output")]
    pub verbose: bool,
    /// Do not try to reproduce a failure in the simulator; for the reruns of --shrink
    #[arg(long, hide = true)]
    pub skip_simulator: bool,
}

/// The nemeses that `--nemesis` names, in the order of the table.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Nemeses(pub(super) Vec<&'static Nemesis>);

impl CampaignArgs {
    /// Uses this certificate for `--against`, unless `--tls` names one. Other campaigns ignore it.
    /// clap cannot supply it, because a value from the environment would conflict with their flags.
    #[must_use]
    pub fn with_default_tls(mut self, dir: Option<PathBuf>) -> Self {
        self.platform.default_tls = dir;
        self
    }

    /// Reads the files that the flags name, and applies their defaults. `line` is the command line
    /// that was parsed, beginning with the binary. `is_unoptimized` describes that binary's node.
    ///
    /// # Errors
    /// Fails if a file is unusable, or if a flag would have no effect.
    pub fn resolve(
        self,
        line: impl IntoIterator<Item = OsString>,
        is_unoptimized: bool,
    ) -> Result<CampaignSpec, BadArguments> {
        let spec = CampaignSpec {
            platform: self.platform.clone().into_platform()?,
            seed: self.seed,
            time_limit: self.time_limit,
            nodes: self.nodes,
            zones: self.zones,
            workload: self.workload,
            nemesis: self.nemesis.clone(),
            w: self.w,
            schedule_file: None,
            is_unoptimized,
            typed: Typed::new(line).map_err(|error| BadArguments(error.to_string()))?,
            args: self,
        };

        let mut spec = spec.with_schedule_applied()?.with_configuration_applied()?;
        if let Some(hosts) = spec.platform.hosts() {
            spec.nodes = hosts.count();
        }
        if let Some(file) = spec.platform.target() {
            spec = spec.with_target_applied(file);
        }
        spec.check_effects()?;
        Ok(spec)
    }
}

pub(super) fn parse_time_limit(text: &str) -> Result<Duration, String> {
    duration_in("1s", "1d")(text)
}

fn parse_replicas() -> RangedI64ValueParser<u8> {
    clap::value_parser!(u8).range(1..=i64::from(Bucket::MAX_N))
}

fn parse_nemeses(text: &str) -> Result<Nemeses, String> {
    if text == "none" {
        return Ok(Nemeses(Vec::new()));
    }
    let named = text.split(',').map(str::parse).collect::<Result<Vec<&Nemesis>, _>>()?;
    Ok(Nemeses(Nemesis::all().filter(|nemesis| named.contains(nemesis)).collect()))
}

/// Lists the nemeses for `--help`.
fn nemeses_help() -> String {
    let row = |nemesis: &Nemesis| format!("\n  {:<16} {}", nemesis.name, nemesis.about);
    format!("Nemeses:{}", Nemesis::all().map(row).collect::<String>())
}

fn parse_fraction(text: &str) -> Result<f64, String> {
    let fraction = text.parse().ok().filter(|number: &f64| (0.0..=1.0).contains(number));
    fraction.ok_or_else(|| "expected a number from 0 to 1".to_owned())
}

impl Display for Nemeses {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names: Vec<_> = self.0.iter().map(|nemesis| nemesis.name).collect();
        f.write_str(if names.is_empty() { "none".to_owned() } else { names.join(",") }.as_str())
    }
}
