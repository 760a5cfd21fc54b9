//! Settings of a simulated cluster.

use std::{fmt, num::NonZeroU64};

use cartwheel_driver::Limits;
use cartwheel_environment::{ZoneLatency, rng::Rng};
use cartwheel_protocol::{
    Config, bucket::Bucket, id::ClusterId, key::Partitions, membership::MemberConfig,
    mutants::Mutant,
};
use serde::{Deserialize, Serialize};

/// The default wall-clock time at which a simulation begins, in microseconds since 1970.
pub(crate) const EPOCH_US: u64 = 1_767_225_600_000_000;
/// The memory for inputs that gives one shard the default [`Limits::max_read_bytes`].
pub(crate) const WAITING_BYTES: usize = 64 << 20;
/// The pause after a page at which a node's throttle doubles the pauses of background work.
const HALF_SPEED_PAUSE_US: u64 = 2_000;
/// The most that the throttle adds to such a pause.
const MAX_EXTRA_PAUSE_MS: u64 = 1_000;

/// An inclusive range.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Span {
    /// The minimum.
    pub min: u64,
    /// The maximum.
    pub max: u64,
}

/// The baseline faults of the network. Probabilities are in parts per million.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Network {
    /// One-way delay, in microseconds.
    pub delay_us: Span,
    /// The probability that a message is dropped.
    pub lost_ppm: u64,
    /// The probability that a message is duplicated.
    pub duplicated_ppm: u64,
    /// The probability that a message is delayed by `late_us`.
    pub late_ppm: u64,
    /// Delay of a late message, in microseconds.
    pub late_us: Span,
    /// The bandwidth of each direction between two nodes, in bytes per second; unlimited by
    /// default. Messages wait their turn and arrive in order, as on a TCP connection, unless they
    /// are late. Membership messages bypass the queue, as on real nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_per_s: Option<NonZeroU64>,
}

/// The fsync latency of the disks.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct DiskSpeed {
    /// The normal fsync latency, in microseconds.
    pub sync_us: Span,
    /// The probability of a slow fsync, in parts per million.
    pub slow_ppm: u64,
    /// The latency of a slow fsync, in microseconds.
    pub slow_us: Span,
}

/// The turns of the shards. By default, each event gets a turn at once, and each step a commit.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct DriverSettings {
    /// See [`Limits::turn_inputs`].
    pub turn_inputs: usize,
    /// See [`Limits::turn_bytes`].
    pub turn_bytes: usize,
    /// The time for which requests, messages and completed fsyncs gather in an inbox before a turn,
    /// in microseconds.
    pub turn_delay_us: u64,
    /// The pause after each page that a shard has served, in microseconds. The pauses of its own
    /// background work grow with it, as under a node's throttle.
    pub page_pause_us: u64,
    /// The memory for the waiting and running inputs of a node's shards, if it is scarce.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_bytes: Option<usize>,
    /// The sizes of each disk's store, which is then audited after its commits and crashes. With
    /// `None`, it has a node's sizes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store: Option<StoreSettings>,
}

/// The sizes of a store, which small carts may exceed.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct StoreSettings {
    /// See [`Limits::cache_bytes`].
    pub cache_bytes: u64,
    /// See [`Limits::min_cached_records`].
    pub min_cached_records: u64,
    /// See [`Limits::min_split_bytes`].
    pub min_split_bytes: usize,
    /// Unless this is zero, the cluster begins with the base wire version, in which no cart has two
    /// rows, and is upgraded from this time on, in microseconds.
    pub heads_from_us: u64,
    /// Whether entries have sled's tags instead of fjall's.
    pub is_sled: bool,
    /// The size of a chunk, in bytes. Values of twice that size are chunked.
    pub chunk_bytes: usize,
    /// The number of chunks in a batch.
    pub batch_chunks: usize,
    /// The longest time before a prefetch reads, and again until it is done, in microseconds. With
    /// zero, reads are never slow, and nothing is prefetched.
    pub prefetch_us: u64,
    /// See [`Limits::max_reads`].
    pub max_reads: usize,
    /// See [`Limits::max_waiting_inputs`].
    pub max_waiting_inputs: usize,
}

impl fmt::Display for StoreSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cache_bytes, min_split_bytes, chunk_bytes, prefetch_us, .. } = self;
        let prefetches = if *prefetch_us > 0 { "with" } else { "without" };
        write!(
            f,
            "a cache of {cache_bytes} B {prefetches} prefetches, two rows for carts from \
             {min_split_bytes} B, chunks of {chunk_bytes} B"
        )
    }
}

impl Default for DriverSettings {
    fn default() -> Self {
        let turn_inputs = Limits::default().turn_inputs;
        Self {
            turn_inputs,
            turn_bytes: 0,
            turn_delay_us: 0,
            page_pause_us: 0,
            waiting_bytes: None,
            store: None,
        }
    }
}

impl DriverSettings {
    /// Whether inputs may wait in a shard, or be shed there, although no fault is active.
    pub fn has_delays(&self) -> bool {
        self.turn_delay_us + self.page_pause_us + self.prefetch_us() > 0
            || self.waiting_bytes.is_some()
    }

    pub(crate) fn prefetch_us(&self) -> u64 {
        self.store.map_or(0, |store| store.prefetch_us)
    }

    pub(crate) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes.unwrap_or(WAITING_BYTES)
    }

    /// Returns the pause that background work takes instead of one of `after_ms`.
    pub(crate) fn throttle_ms(&self, after_ms: u32) -> u32 {
        let extra_ms = u64::from(after_ms).saturating_mul(self.page_pause_us) / HALF_SPEED_PAUSE_US;
        after_ms.saturating_add(extra_ms.min(MAX_EXTRA_PAUSE_MS) as u32)
    }

    /// Returns the time of the first upgrade, if the cluster begins with the base version.
    pub(crate) fn upgrade_at_us(&self) -> Option<u64> {
        self.store.map(|store| store.heads_from_us).filter(|at_us| *at_us > 0)
    }

    /// Returns the limits of one of a node's `shards` shards.
    pub(crate) fn limits(&self, shards: u16) -> Limits {
        let max_read_bytes = self.waiting_bytes() / 4 / usize::from(shards);
        let Self { turn_inputs, turn_bytes, .. } = *self;
        let limits = Limits { turn_inputs, turn_bytes, max_read_bytes, ..Limits::default() };
        let Some(store) = self.store else { return limits };
        Limits {
            cache_bytes: store.cache_bytes,
            min_cached_records: store.min_cached_records,
            min_split_bytes: store.min_split_bytes,
            max_reads: store.max_reads,
            max_waiting_inputs: store.max_waiting_inputs,
            ..limits
        }
    }
}

/// The faults that the adversary injects; none by default. Probabilities are in parts per million.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Adversary {
    /// The time for which messages are blocked, in microseconds.
    pub block_us: u64,
    /// The probability that one kind of message to one node is *blocked* for a period of
    /// `block_us`: dropped, or delayed until the period ends.
    pub block_ppm: u64,
    /// The probability that a message or its duplicate is withheld until its receiver restarts,
    /// adopts a new view or reaps a record. Withholding a catch-up page may also crash the
    /// receiver.
    pub withhold_ppm: u64,
    /// Whether to keep owners stale: most replication messages are dropped or delayed, and all
    /// copies sent by read repair or anti-entropy are dropped.
    pub keeps_owners_stale: bool,
    /// The probability that a node crashes and restarts soon after persisting a view or a vote.
    pub crash_ppm: u64,
    /// The probability that a node that is unfit in the current reap round crashes and restarts
    /// soon after a write, which may make it look fit.
    pub unfit_crash_ppm: u64,
    /// The probability that a record is corrupted on a running node soon after it was written. This
    /// uses the key's whole fault budget, except for `reserved_losses`.
    pub corrupt_ppm: u64,
    /// How many copies of each key other faults may destroy, such as a wiped disk.
    pub reserved_losses: usize,
    /// The probability that a client request triggers a change of the receiving node's weight.
    pub change_ppm: u64,
    /// Whether some of those changes create a bucket instead. The first nodes that know it get
    /// writes to it at once.
    pub creates_buckets: bool,
    /// The probability per gossip period that a node gets random operator commands. They may
    /// withdraw any change, so they cannot be combined with other membership changes.
    pub command_ppm: u64,
    /// Whether those commands also change a bucket's spread.
    pub changes_spread: bool,
    /// Whether they include addresses, restores and upgrades, and sometimes come in bursts.
    pub uses_all_commands: bool,
    /// Whether the nodes are upgraded one by one to a pretended next wire version, and rolled back.
    pub upgrades: bool,
    /// The probability per gossip period that a node's free disk space gets a random level.
    pub fill_ppm: u64,
    /// The probability per gossip period that a node gets a request of any kind and size.
    pub request_ppm: u64,
    /// The probability per gossip period that a node gets a write whose ids come in any order, and
    /// may be late retries.
    pub retry_ppm: u64,
    /// Whether the operator immediately accepts data loss for every corrupt record and removed
    /// node. Within the fault budget, this must not lose any write.
    pub accepts_losses: bool,
    /// Whether a permanently removed or replaced node keeps running with a hung disk until it has
    /// left the layout, instead of being killed first.
    pub hangs_disks: bool,
    /// Whether expiry runs all the time in the buckets that have a period, which must be the
    /// shortest. This cuts links and skews one clock, so it cannot be combined with clock faults.
    pub expires: bool,
}

impl fmt::Display for Adversary {
    /// Formats as `blocks messages, corrupts records`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let faults = [
            (self.block_ppm > 0, "blocks messages"),
            (self.withhold_ppm > 0, "withholds messages"),
            (self.keeps_owners_stale, "keeps owners stale"),
            (self.crash_ppm > 0, "crashes nodes that save a view or a vote"),
            (self.unfit_crash_ppm > 0, "crashes nodes that are not fit in a reap round"),
            (self.corrupt_ppm > 0, "corrupts records"),
            (self.change_ppm > 0, "changes weights"),
            (self.change_ppm > 0 && self.creates_buckets, "writes to buckets as it creates them"),
            (self.command_ppm > 0, "issues and withdraws operator commands"),
            (self.upgrades, "upgrades and rolls back nodes"),
            (self.fill_ppm > 0, "fills disks"),
            (self.request_ppm > 0, "sends unusual requests"),
            (self.retry_ppm > 0, "sends late retries"),
            (self.accepts_losses, "accepts losses"),
            (self.expires, "revives expiring keys, cuts links and skews a clock"),
            (self.hangs_disks, "hangs the disks of removed nodes"),
        ];
        let used: Vec<&str> = faults.iter().filter(|(is, _)| *is).map(|(_, what)| *what).collect();
        f.write_str(&used.join(", "))
    }
}

/// Clients outside the workload that send bursts of additions to their own carts.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Neighbours {
    /// The number of their carts.
    pub carts: u64,
    /// The number of bursts per second, at all nodes together.
    pub bursts_per_s: u64,
    /// The most additions in a burst. They go to one cart at one node.
    pub max_burst: u64,
    /// The probability that an addition asks for W = N, in parts per million. This cannot be
    /// combined with membership changes, which may leave fewer than N nodes for its copies.
    pub writes_all_ppm: u64,
}

/// The configuration of a simulated cluster.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The seed for all random choices.
    pub seed: u64,
    /// Seed changes as `(time_us, seed)`, in time order. Each replaces the seed from that time on,
    /// so a run can branch after a common prefix.
    pub forks: Vec<(u64, u64)>,
    /// The zone index of each initial member.
    pub zones: Vec<usize>,
    /// The buckets.
    pub buckets: Vec<Bucket>,
    /// The number of partitions.
    pub partitions: Partitions,
    /// The initial number of shards per node.
    pub shards: u16,
    /// Whether a crashed node restarts with a random number of shards, from one to three.
    pub shards_vary: bool,
    /// The configuration of every replica.
    pub core: Config,
    /// The mutant that the nodes run, if any. It needs a build with the feature `mutants`.
    pub mutant: Option<Mutant>,
    /// Whether nodes and clients measure latency, as real ones do. If not, timers stay at their
    /// floors and all owners count as equally near.
    pub measures_latency: bool,
    /// The gossip period, in milliseconds.
    pub gossip_every_ms: u32,
    /// The number of periods without a heartbeat after which a node is suspected.
    pub suspect_after: u32,
    /// The unit of the random backoff before a Paxos proposal, in milliseconds.
    pub backoff_ms: u32,
    /// The network between nodes.
    pub network: Network,
    /// The latency between zones, which adds to the network's delay.
    pub zone_latency: ZoneLatency,
    /// The disks' latency.
    pub disk: DiskSpeed,
    /// The shards' turns and stores.
    pub driver: DriverSettings,
    /// Faults that are targeted at steps of the protocol.
    pub adversary: Option<Adversary>,
    /// Load from outside the workload.
    pub neighbours: Option<Neighbours>,
    /// The number of values of 1 KiB per second that are written once, outside the workload, to
    /// check the cost of moving them.
    pub cold_values_per_s: u64,
    /// Whether clones of the cluster must make progress while a minority stays down, and repair
    /// under continuous writes.
    pub checks_liveness: bool,
    /// Whether the faults may destroy all copies of a write, so that removed entries may return.
    pub exceeds_fault_budget: bool,
    /// Whether barriers run all the time, and are checked against the disks.
    pub runs_barriers: bool,
    /// The time after which a sync that hangs has used up its node's memory, in milliseconds. With
    /// `None` it never does.
    pub out_of_memory_after_ms: Option<u64>,
    /// The probability that a node restarts when its wall clock is set, in parts per million.
    /// Otherwise the clock jumps while the node runs.
    pub clock_restart_ppm: u64,
    /// Whether every message is round-tripped through its wire encoding.
    pub encodes_messages: bool,
    /// The wall clock at the beginning, in microseconds since 1970.
    pub epoch_us: u64,
}

impl Span {
    /// Creates the range `min..=max`.
    pub const fn new(min: u64, max: u64) -> Self {
        Self { min, max }
    }

    /// Returns a uniformly random number in the range.
    pub(crate) fn draw(self, rng: &mut Rng) -> u64 {
        rng.between(self.min, self.max)
    }
}

impl Network {
    /// A reliable local network.
    pub const SOUND: Self = Self {
        delay_us: Span::new(50, 400),
        lost_ppm: 0,
        duplicated_ppm: 0,
        late_ppm: 0,
        late_us: Span::new(0, 0),
        bytes_per_s: None,
    };
}

impl DiskSpeed {
    /// A healthy SSD.
    pub const SOUND: Self =
        Self { sync_us: Span::new(200, 2_000), slow_ppm: 0, slow_us: Span::new(0, 0) };
}

impl Settings {
    /// Returns settings for `nodes` nodes in one zone, with a reliable network, healthy disks, the
    /// built-in buckets and the core's defaults.
    pub fn new(seed: u64, nodes: usize) -> Self {
        Self {
            seed,
            forks: Vec::new(),
            zones: vec![0; nodes],
            buckets: Bucket::built_in(),
            partitions: const { Partitions::new(16).unwrap() },
            shards: 1,
            shards_vary: false,
            // Small enough that the backup check covers pagination.
            core: Config { backup_page: 4, ..Config::new(ClusterId(1)) },
            mutant: None,
            measures_latency: true,
            gossip_every_ms: 1_000,
            suspect_after: 10,
            backoff_ms: MemberConfig::new("", "").backoff_ms,
            network: Network::SOUND,
            zone_latency: ZoneLatency::default(),
            disk: DiskSpeed::SOUND,
            driver: DriverSettings::default(),
            adversary: None,
            neighbours: None,
            cold_values_per_s: 0,
            checks_liveness: false,
            exceeds_fault_budget: false,
            runs_barriers: false,
            out_of_memory_after_ms: None,
            clock_restart_ppm: 0,
            encodes_messages: false,
            // 2026-01-01.
            epoch_us: EPOCH_US,
        }
    }

    /// Returns the true wall-clock time at a virtual time, in milliseconds since 1970.
    pub(crate) fn wall_clock_ms(&self, now_us: u64) -> u64 {
        (self.epoch_us + now_us) / 1_000
    }

    /// Whether the cluster goes through a rolling upgrade.
    pub(crate) fn upgrades(&self) -> bool {
        self.adversary.is_some_and(|adversary| adversary.upgrades)
    }
}
