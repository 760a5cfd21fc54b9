//! Scenarios: the cluster, its network and disks, its clients and its faults, drawn from one seed
//! or read from a file.

use std::{collections::BTreeMap, fmt, str::FromStr, time::Duration};

use cartwheel_simulator::{
    Adversary, DiskSpeed, Network, Settings,
    protocol::{
        MAX_TREE_DEPTH,
        bucket::{Bucket, BucketName, Kind},
        key::Partitions,
        rules::Rules,
    },
};
use serde::{Deserialize, Serialize};

use crate::{
    driver::{CampaignPlan, PlannedOperation, majority},
    schedule::{MIN_MEMBERS, Schedule},
    simulate::cluster::{OTHER_BUCKET, Reaping},
    workload::{Mix, Workload, buckets},
};

/// Everything that is decided before a simulated campaign starts. A file that holds it repeats the
/// campaign, whatever later versions draw from the seed.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// The seed from which delays, losses and crashes follow.
    pub seed: u64,
    /// Another future than the one that the seed has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub future: Option<Fork>,
    /// The nodes.
    pub cluster: ClusterPlan,
    /// The clients.
    pub clients: ClientPlan,
    /// The faults.
    pub schedule: Schedule,
    /// The operations of the clients, if they are not drawn from the seed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operations: Option<Vec<PlannedOperation>>,
}

/// Another future: from a moment on delays, losses and crashes follow from a number of its own.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Fork {
    /// The moment, in microseconds.
    pub from_us: u64,
    /// The number.
    pub number: u64,
}

/// The nodes of a scenario, beside their number and zones, which the schedule has.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterPlan {
    /// The number of owners of a key.
    pub n: u8,
    /// The number of owners in a second bucket.
    pub other_n: u8,
    /// Whether half of the carts are stored in the second bucket. Otherwise it stays empty, and
    /// only adds to the partitions that a node owns.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uses_other: bool,
    /// Whether a write needs all owners and a read one, in place of majorities.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub writes_all: bool,
    /// The number of partitions.
    pub partitions: u32,
    /// The number of shards of each node.
    pub shards: u16,
    /// Whether nodes restart with other numbers of shards.
    pub shards_vary: bool,
    /// Whether messages are encoded and decoded.
    pub encodes: bool,
    /// The gossip period, in milliseconds.
    pub gossip_every_ms: u32,
    /// The number of periods without a heartbeat after which a node is suspected.
    pub suspect_after: u32,
    /// Time after which an owner is taken for silent, in milliseconds.
    pub fallback_after_ms: u32,
    /// How often the pause between retransmissions doubles; never if missing.
    #[serde(default)]
    pub retransmit_doublings: u8,
    /// Pause between two passes over the hints, in milliseconds.
    pub handoff_every_ms: u32,
    /// Pause between two rotations of comparing trees, in milliseconds.
    pub anti_entropy_rest_ms: u32,
    /// Pause before sources and judges are asked again, in milliseconds; the core's if missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_ms: Option<u32>,
    /// The depth of the Merkle trees; the core's if missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tree_depth: Option<u8>,
    /// The schedule by which nodes reap; none if missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reaping: Option<Reaping>,
    /// Whether fallbacks stand in for silent owners. Without them owners lack writes until they
    /// compare their trees.
    #[serde(default = "yes", skip_serializing_if = "is_yes")]
    pub fallbacks: bool,
    /// Limits of the core that are not the defaults, by name.
    pub limits: BTreeMap<String, usize>,
    /// The faults of the network; none if missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<Network>,
    /// The time that disks take; little if missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskSpeed>,
    /// Faults that are aimed at steps of the protocol; none if missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adversary: Option<Adversary>,
}

/// As campaigns have it.
fn some_strict() -> u8 {
    30
}

fn yes() -> bool {
    true
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde asks for it so")]
fn is_yes(value: &bool) -> bool {
    *value
}

/// The clients of a scenario.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ClientPlan {
    /// The workload. One on registers ignores `adds`, `removes` and `strict`.
    pub workload: Workload,
    /// The number of clients.
    pub concurrency: u64,
    /// The number of operations that all clients together begin in a second.
    pub rate: u32,
    /// The number of carts or registers in use at a time.
    pub carts: usize,
    /// The number of additions that a cart takes, or of operations that a register takes.
    pub cart_size: u64,
    /// The part of operations that add, in hundredths.
    pub adds: u8,
    /// The part of the others that remove what they were shown, in hundredths.
    pub removes: u8,
    /// The part of all operations that are strict, in hundredths.
    #[serde(default = "some_strict")]
    pub strict: u8,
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
        parts.ok_or_else(|| "allowed is MICROSECONDS:NUMBER".to_owned())
    }
}

/// The number of clients that ask their own node and no other.
const PINNED_CLIENTS: u64 = 1;

impl Scenario {
    /// The cluster to simulate.
    pub fn settings(&self, rules: Rules) -> Settings {
        let Self { seed, cluster, clients, schedule, .. } = self;
        let has_zones = schedule.zones > 1;
        let name = BucketName::new(OTHER_BUCKET).expect("a valid name");
        let is_used = |bucket: &Bucket| {
            cluster.uses_other && bucket.name.as_str() == clients.workload.bucket()
        };
        let other = match buckets(cluster.other_n, has_zones).into_iter().find(is_used) {
            Some(of_workload) => Bucket { name, ..of_workload },
            None => Bucket::new(name, Kind::Register, cluster.other_n),
        };
        let mut settings = Settings {
            zones: (0..schedule.nodes).map(|node| node % schedule.zones).collect(),
            buckets: buckets(cluster.n, has_zones).into_iter().chain([other]).collect(),
            partitions: Partitions::new(cluster.partitions).unwrap_or(Partitions::DEFAULT),
            shards: cluster.shards.max(1),
            shards_vary: cluster.shards_vary,
            encodes: cluster.encodes,
            futures: self.future.iter().map(|future| (future.from_us, future.number)).collect(),
            gossip_every_ms: cluster.gossip_every_ms,
            suspect_after: cluster.suspect_after,
            network: cluster.network.unwrap_or(Network::SOUND),
            disk: cluster.disk.unwrap_or(DiskSpeed::SOUND),
            adversary: cluster.adversary,
            ..Settings::new(*seed, schedule.nodes)
        };
        for bucket in settings.buckets.iter_mut().filter(|_| cluster.writes_all) {
            (bucket.w, bucket.strict_w, bucket.r, bucket.strict_r) = (bucket.n, bucket.n, 1, 1);
        }
        let core = &mut settings.core;
        core.rules = rules;
        core.fallbacks = cluster.fallbacks;
        core.fallback_after_ms = cluster.fallback_after_ms;
        core.retransmit_doublings = cluster.retransmit_doublings;
        core.handoff_every_ms = cluster.handoff_every_ms;
        core.anti_entropy_rest_ms = cluster.anti_entropy_rest_ms;
        core.tree_depth =
            cluster.tree_depth.map_or(core.tree_depth, |depth| depth.min(MAX_TREE_DEPTH));
        if let Some(ms) = cluster.retry_ms {
            (core.repair_retry_ms, core.catch_up_retry_ms, core.reap_retry_ms) = (ms, ms, ms);
        }
        for (name, value) in &cluster.limits {
            if let Some(limit) = core.limit_mut(name) {
                *limit = *value;
            }
        }
        settings
    }

    /// The campaign to carry out on it.
    pub fn plan(&self) -> CampaignPlan {
        let Self { seed, future: _, cluster, clients, schedule, operations } = self;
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
                ..Mix::default()
            },
            pinned_clients: PINNED_CLIENTS,
            carts: clients.carts,
            cart_size: clients.cart_size,
            operations: operations.clone(),
            n: cluster.n,
            r: None,
            w: None,
            timeout: Duration::from_secs(2),
            // The network stays as bad as it is. Reaping page by page, one key each, takes minutes.
            quiet_within: Duration::from_secs(900),
            nemeses: schedule.nemeses(),
            min_additions: 1,
            awaited_additions: 0,
            schedule: schedule.clone(),
        }
    }

    /// Whether writes must succeed while the schedule leaves them their quorum. Without fallbacks a
    /// write waits for the owners alone, an adversary's faults are in no history, and the checker
    /// takes a majority for the quorum.
    pub(super) fn must_be_writable(&self) -> bool {
        self.cluster.fallbacks && self.cluster.adversary.is_none() && !self.cluster.writes_all
    }

    /// How many owners of any key may be missing while its writes must succeed; `None` if writes
    /// are not judged. Nodes that left before a quiet point may leave a key fewer than n owners.
    pub(super) fn may_miss(&self) -> Option<usize> {
        let Self { cluster, schedule, .. } = self;
        let costs = schedule.faults.iter().map(|planned| planned.fault.cost());
        let shrinking = costs.filter(|cost| cost.leaves.is_some() && cost.joins.is_none());
        let left = if schedule.quiet_at_ms.is_empty() { 0 } else { shrinking.count() };
        let members = schedule.nodes.saturating_sub(left).max(MIN_MEMBERS);
        let n = if cluster.uses_other { cluster.other_n } else { cluster.n };
        let spare = members.min(n.into()).checked_sub(majority(n).into())?;
        self.must_be_writable().then_some(self.plan().may_miss()?.min(spare))
    }

    /// Checks a scenario that was read from a file.
    ///
    /// # Errors
    /// One of its operations does not belong to its workload.
    pub(super) fn validate(&self) -> anyhow::Result<()> {
        let workload = self.clients.workload;
        let field = if workload.is_cas() { "register" } else { "cart" };
        for operation in self.operations.iter().flatten() {
            let has_register = operation.register.is_some();
            anyhow::ensure!(
                has_register == workload.is_cas() && has_register == operation.cart.is_empty(),
                "the operation at {} µs must name only a {field} in the workload {workload}",
                operation.at_us
            );
        }
        Ok(())
    }

    /// The same with the operations that its clients were seen to make.
    #[must_use]
    pub fn with_history(&self, events: &[cartwheel_checker::Event]) -> Self {
        let operations =
            PlannedOperation::of_history(events, self.clients.concurrency, PINNED_CLIENTS);
        Self { operations: Some(operations), ..self.clone() }
    }
}
