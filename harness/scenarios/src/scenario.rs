//! Scenarios: the cluster, its network and disks, its clients and its faults, generated from a seed
//! or read from a file.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    num::NonZeroU64,
    str::FromStr,
    time::Duration,
};

use cartwheel_campaign::{
    executor::{CampaignPlan, PlannedOperation},
    schedule::Schedule,
    workload::{Mix, Workload},
};
use cartwheel_environment::ZoneLatency;
use cartwheel_protocol::{MAX_TREE_DEPTH, bucket::Spread, key::Partitions, mutants::Mutant};
use cartwheel_simulator::{
    Adversary, DiskSpeed, DriverSettings, Neighbours, Network, Settings, deployment::Step,
};
use serde::{Deserialize, Serialize};

use crate::{BucketQuorums, RequestQuorums, simulated_cluster::Reaping};

/// The complete input of a simulated campaign. A saved scenario reproduces the campaign even if
/// later versions generate a different one from the same seed.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// The version of the file format. A file without one has version 1.
    #[serde(default = "one")]
    pub version: u64,
    /// The seed for delays, message losses and crash outcomes.
    pub seed: u64,
    /// An optional switch to a different seed during the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fork: Option<Fork>,
    /// The cluster configuration.
    pub cluster: ClusterPlan,
    /// The workload configuration.
    pub clients: ClientPlan,
    /// The fault schedule.
    pub schedule: Schedule,
    /// The client operations to replay; `None` generates them from the seed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operations: Option<Vec<PlannedOperation>>,
    /// The steps of a deployment, which runs on machines of its own once the campaign has passed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deployment: Vec<Step>,
    /// The names of the monitors that judge its history, if its workload has the built-in carts.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub require: BTreeSet<String>,
}

/// A fork of a run: from a given time on, delays, losses and crashes use a different seed.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Fork {
    /// The time of the fork, in microseconds.
    pub from_us: u64,
    /// The seed after the fork.
    pub number: u64,
}

/// The cluster configuration of a scenario. The numbers of nodes and zones are in the schedule.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterPlan {
    /// The replication factor.
    pub n: u8,
    /// The replication factor of a second bucket.
    pub other_n: u8,
    /// Whether half of the carts are stored in the second bucket. Otherwise it stays empty, and
    /// only adds to the partitions that a node owns.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uses_other: bool,
    /// The quorums of all buckets but the second; `None` uses majorities.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quorums: Option<BucketQuorums>,
    /// The quorums of the second bucket; `None` uses majorities.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_quorums: Option<BucketQuorums>,
    /// What W counts; `None` counts zones if there are several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spread: Option<Spread>,
    /// Whether the registers that expire, if there are any, use last-write-wins.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub expires_last_write_wins: bool,
    /// The number of partitions.
    pub partitions: u32,
    /// The number of shards of each node.
    pub shards: u16,
    /// Whether nodes restart with a random number of shards.
    pub shards_vary: bool,
    /// Whether messages are encoded and decoded.
    pub encodes_messages: bool,
    /// Whether clones of the cluster must make progress while a minority stays down, and repair
    /// under continuous writes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub checks_liveness: bool,
    /// Whether barriers run all the time, and are checked against the disks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub runs_barriers: bool,
    /// Whether a reap run ends as soon as it has to wait, at whatever stage of a round.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub abandons_reaps: bool,
    /// If set, a `pause` fault stops only the node's disk, and the node runs out of memory after
    /// this many milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub out_of_memory_after_ms: Option<u64>,
    /// The probability that a node restarts when its clock is skewed or restored, in parts per
    /// million; `None` is zero.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_restart_ppm: Option<u64>,
    /// The gossip period, in milliseconds.
    pub gossip_every_ms: u32,
    /// The number of periods without a heartbeat after which a node is suspected.
    pub suspect_after: u32,
    /// The timeout after which a fallback replaces an unresponsive owner, in milliseconds.
    pub fallback_after_ms: u32,
    /// Whether timers and routing follow measured latency; off by default.
    #[serde(default)]
    pub measures_latency: bool,
    /// The maximum exponent of the retransmission backoff; zero by default.
    #[serde(default)]
    pub retransmit_doublings: u8,
    /// The interval between hinted handoff passes, in milliseconds.
    pub handoff_every_ms: u32,
    /// The pause between full anti-entropy passes, in milliseconds.
    pub anti_entropy_rest_ms: u32,
    /// The period in which a tree that is being written is compared once, in milliseconds; `None`
    /// compares it in every pass.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anti_entropy_busy_ms: Option<u32>,
    /// Whether anti-entropy skips trees that are known to be equal, as real nodes do.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub anti_entropy_skips_equal: bool,
    /// The retry interval of repair, catch-up and reap rounds, in milliseconds; `None` uses the
    /// core's defaults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_ms: Option<u32>,
    /// The depth of the Merkle trees; `None` uses the core's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tree_depth: Option<u8>,
    /// The schedule of periodic garbage collection, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reaping: Option<Reaping>,
    /// Whether sloppy quorums use fallbacks. Without hinted handoff, an owner that misses a write
    /// stays stale until it is repaired.
    #[serde(default = "yes", skip_serializing_if = "is_yes")]
    pub fallbacks: bool,
    /// Overrides of the core's limits, by name.
    pub limits: BTreeMap<String, usize>,
    /// The network's faults; `None` is a reliable network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<Network>,
    /// The round-trip times between zones.
    #[serde(default, skip_serializing_if = "ZoneLatency::is_zero")]
    pub zone_latency_ms: ZoneLatency,
    /// The fsync latency; `None` is a healthy SSD.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskSpeed>,
    /// The shards' turns and stores; `None` gives each event a turn at once, and a node's store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub driver: Option<DriverSettings>,
    /// The faults targeted at specific protocol steps, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adversary: Option<Adversary>,
    /// The load from outside the workload, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub neighbours: Option<Neighbours>,
    /// The rate of values that are written once to check the cost of moving them, per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cold_values_per_s: Option<u64>,
}

/// The default percentage of strict operations, as in [`Mix::default`].
fn default_strict() -> u8 {
    30
}

fn one() -> u64 {
    1
}

fn yes() -> bool {
    true
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde requires this signature")]
fn is_yes(value: &bool) -> bool {
    *value
}

/// The clients of a scenario.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ClientPlan {
    /// The workload. The cas workloads ignore `adds`, `removes` and `strict`.
    pub workload: Workload,
    /// The number of clients.
    pub concurrency: u64,
    /// The total request rate of all clients, per second.
    pub rate: u32,
    /// The number of carts or registers in use at a time.
    pub carts: usize,
    /// The number of additions to a cart, or operations on a register, after which it is retired.
    pub cart_size: u64,
    /// The percentage of operations that are additions.
    pub adds: u8,
    /// The percentage of reads that are followed by a removal.
    pub removes: u8,
    /// The percentage of operations that use strict quorums.
    #[serde(default = "default_strict")]
    pub strict: u8,
    /// The percentage of the removals that set the quantity of a line instead.
    #[serde(default)]
    pub settings: u8,
    /// The percentage of additions that have attributes.
    #[serde(default)]
    pub attributes: u8,
    /// The length of the value in those attributes, in bytes.
    #[serde(default)]
    pub attribute_bytes: usize,
    /// The number of clients that are pinned to one node and never fail over.
    #[serde(default = "one")]
    pub pinned: u64,
    /// Whether each client that is not pinned tries the nodes in turn, so that a session meets
    /// replicas that lack its changes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub roams: bool,
    /// The time between two bursts of simultaneous additions to one cart, in milliseconds. Only
    /// the `cart` workload has bursts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub burst_every_ms: Option<NonZeroU64>,
    /// The range of the quorums that operations ask for; with `None`, all use their bucket's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quorums: Option<RequestQuorums>,
}

impl fmt::Display for Fork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.from_us, self.number)
    }
}

impl FromStr for Fork {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.split_once(':').and_then(|(from_us, number)| {
            Some(Self { from_us: from_us.parse().ok()?, number: number.parse().ok()? })
        });
        parts.ok_or_else(|| "expected MICROSECONDS:NUMBER".to_owned())
    }
}

impl Scenario {
    /// Returns the simulator settings for this scenario.
    pub fn settings(&self, mutant: Option<Mutant>) -> Settings {
        let Self { seed, cluster, schedule, .. } = self;
        let mut settings = Settings {
            zones: (0..schedule.nodes).map(|node| node % schedule.zones).collect(),
            buckets: self.buckets(),
            partitions: Partitions::new(cluster.partitions).unwrap_or(Partitions::DEFAULT),
            shards: cluster.shards.max(1),
            shards_vary: cluster.shards_vary,
            encodes_messages: cluster.encodes_messages,
            checks_liveness: cluster.checks_liveness,
            runs_barriers: cluster.runs_barriers,
            out_of_memory_after_ms: cluster.out_of_memory_after_ms,
            clock_restart_ppm: cluster.clock_restart_ppm.unwrap_or(0),
            measures_latency: cluster.measures_latency,
            forks: self.fork.iter().map(|fork| (fork.from_us, fork.number)).collect(),
            gossip_every_ms: cluster.gossip_every_ms,
            suspect_after: cluster.suspect_after,
            network: cluster.network.unwrap_or(Network::SOUND),
            zone_latency: cluster.zone_latency_ms.clone(),
            disk: cluster.disk.unwrap_or(DiskSpeed::SOUND),
            driver: cluster.driver.unwrap_or_default(),
            adversary: cluster.adversary,
            neighbours: cluster.neighbours,
            cold_values_per_s: cluster.cold_values_per_s.unwrap_or(0),
            mutant,
            ..Settings::new(*seed, schedule.nodes)
        };

        let core = &mut settings.core;
        core.fallbacks = cluster.fallbacks;
        core.fallback_after_ms = cluster.fallback_after_ms;
        core.retransmit_doublings = cluster.retransmit_doublings;
        core.handoff_every_ms = cluster.handoff_every_ms;
        core.anti_entropy_rest_ms = cluster.anti_entropy_rest_ms;
        core.anti_entropy_busy_ms = cluster.anti_entropy_busy_ms.unwrap_or(0);
        core.anti_entropy_skips_equal = cluster.anti_entropy_skips_equal;
        core.tree_depth =
            cluster.tree_depth.map_or(core.tree_depth, |depth| depth.min(MAX_TREE_DEPTH));
        if let Some(ms) = cluster.retry_ms {
            (core.repair_retry_ms, core.transfer_timeout_ms, core.reap_retry_ms) = (ms, ms, ms);
        }
        if cluster.abandons_reaps {
            (core.reap_waits, core.reap_retry_ms) = (0, 1);
        }

        for (name, value) in &cluster.limits {
            if let Some(limit) = core.limit_mut(name) {
                *limit = *value;
            }
        }
        settings
    }

    /// Returns the campaign plan for this scenario.
    pub fn plan(&self) -> CampaignPlan {
        let Self { seed, cluster, clients, schedule, operations, .. } = self;
        CampaignPlan {
            sla: None,
            seed: *seed,
            workload: clients.workload,
            concurrency: clients.concurrency,
            rate: clients.rate.into(),
            time_limit: Duration::from_millis(schedule.time_limit_ms),
            mix: Mix {
                adds: f64::from(clients.adds) / 100.0,
                removes: f64::from(clients.removes) / 100.0,
                strict: f64::from(clients.strict) / 100.0,
                settings: f64::from(clients.settings) / 100.0,
                attributes: f64::from(clients.attributes) / 100.0,
                attribute_bytes: clients.attribute_bytes,
                ..Mix::default()
            },
            // A scenario may have only two clients, and its pinned one must issue both kinds.
            has_strict_clients: false,
            drops_tokens: false,
            roams: clients.roams,
            pinned_clients: clients.pinned,
            http_clients: 0,
            carts: clients.carts,
            cart_size: clients.cart_size,
            burst_every: clients.burst_every_ms.map(|ms| Duration::from_millis(ms.get())),
            operations: operations.clone(),
            n: cluster.n,
            r: None,
            w: None,
            spread: self.spread(),
            zone_latency: cluster.zone_latency_ms.clone(),
            // An atomic operation has the client library's default, because one round between
            // distant zones takes more than a second.
            timeout: Duration::from_secs(if clients.workload == Workload::CasRegister {
                5
            } else {
                2
            }),
            // The network stays lossy after healing, and reaping with one-key pages takes minutes.
            quiet_within: Duration::from_secs(900),
            repair_interval: None,
            is_measured: false,
            nemeses: schedule.nemeses(),
            min_additions: 1,
            awaited_additions: 0,
            schedule: schedule.clone(),
        }
    }

    /// Returns a copy of the scenario that replays the operations recorded in `events`.
    #[must_use]
    pub fn with_history(&self, events: &[cartwheel_checker::Event]) -> Self {
        let operations =
            PlannedOperation::of_history(events, self.clients.concurrency, self.clients.pinned);
        Self { operations: Some(operations), ..self.clone() }
    }
}
