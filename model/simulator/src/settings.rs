//! Settings of a simulated cluster.

use std::fmt;

use cartwheel_protocol::{
    Config, bucket::Bucket, id::ClusterId, key::Partitions, membership::MemberConfig,
};
use serde::{Deserialize, Serialize};

use crate::rng::Rng;

/// A range of numbers, both ends included.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Span {
    /// The least.
    pub least: u64,
    /// The greatest.
    pub most: u64,
}

/// The faults that the network always has. Chances are in parts per million of the messages.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Network {
    /// One-way delay, in microseconds.
    pub delay_us: Span,
    /// Chance of a message to be lost.
    pub lost_ppm: u64,
    /// Chance of a message to arrive twice.
    pub twice_ppm: u64,
    /// Chance of a message to be late.
    pub late_ppm: u64,
    /// Delay of a late message, in microseconds.
    pub late_us: Span,
}

/// The time that disks take.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct DiskSpeed {
    /// Time of one sync, in microseconds.
    pub sync_us: Span,
    /// Chance of a sync to take long, in parts per million.
    pub slow_ppm: u64,
    /// Time of such a sync, in microseconds.
    pub slow_us: Span,
}

/// The means of an adversary. Chances are in parts per million; the default does nothing.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Adversary {
    /// The length of a jam, in microseconds.
    pub jam_us: u64,
    /// Chance that one kind of message to one node is jammed: lost, or held until the jam is over.
    pub jam_ppm: u64,
    /// Chance that a message, or a duplicate of it, is withheld until its receiver has restarted,
    /// adopted another view or reaped a record. If it is a page for a node that catches up, that
    /// node may also crash.
    pub withhold_ppm: u64,
    /// Whether owners are kept from having writes: most replicas are lost or late, and all repairs
    /// are lost.
    pub starves: bool,
    /// Chance that a node crashes, and starts again, soon after it has saved a view or a vote.
    pub crash_ppm: u64,
    /// Chance that a node which was not fit in the present reap round crashes, and starts again,
    /// soon after it has written a record: it may look fit by then.
    pub unfit_crash_ppm: u64,
    /// Chance that a record is damaged soon after it was written, while its node runs. It spends
    /// the whole fault budget for that key, so nothing else may lose a disk.
    pub damage_ppm: u64,
    /// Chance that a client's request is followed by a change of some member's weight.
    pub change_ppm: u64,
    /// Chance that a node is given random operator commands in a gossip period. They may withdraw
    /// any change, so nothing else may change the members.
    pub command_ppm: u64,
    /// Whether an operator accepts the loss of every damaged record and removed node at once.
    /// Within the fault budget that loses nothing.
    pub accepts_losses: bool,
    /// Whether a node that is removed or replaced for good keeps running with a hung disk until the
    /// layout no longer has it, instead of being killed first.
    pub hangs_disks: bool,
}

impl fmt::Display for Adversary {
    /// `jams messages, damages records`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let means = [
            (self.jam_ppm > 0, "jams messages"),
            (self.withhold_ppm > 0, "withholds messages"),
            (self.starves, "keeps writes from owners"),
            (self.crash_ppm > 0, "crashes nodes that save a view or a vote"),
            (self.unfit_crash_ppm > 0, "crashes nodes that are not fit in a reap round"),
            (self.damage_ppm > 0, "damages records"),
            (self.change_ppm > 0, "changes weights"),
            (self.command_ppm > 0, "issues and withdraws operator commands"),
            (self.accepts_losses, "accepts losses"),
            (self.hangs_disks, "hangs the disks of nodes that are taken out"),
        ];
        let used: Vec<&str> = means.iter().filter(|(is, _)| *is).map(|(_, what)| *what).collect();
        f.write_str(&used.join(", "))
    }
}

/// A cluster to simulate.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The seed from which everything random follows.
    pub seed: u64,
    /// Other futures, in their order: from this moment on, in microseconds, everything random
    /// follows from the number instead.
    pub futures: Vec<(u64, u64)>,
    /// The number of each first member's zone.
    pub zones: Vec<usize>,
    /// The buckets.
    pub buckets: Vec<Bucket>,
    /// The number of partitions.
    pub partitions: Partitions,
    /// The number of shards of each node. A restart may have one more or one less where
    /// `shards_vary`.
    pub shards: u16,
    /// Whether nodes start with other numbers of shards than before.
    pub shards_vary: bool,
    /// The configuration of every replica, with the rules that hold.
    pub core: Config,
    /// The gossip period, in milliseconds.
    pub gossip_every_ms: u32,
    /// The number of periods without a heartbeat after which a node is suspected.
    pub suspect_after: u32,
    /// The step of the random pause before a proposal, in milliseconds.
    pub backoff_ms: u32,
    /// The network between nodes.
    pub network: Network,
    /// The disks.
    pub disk: DiskSpeed,
    /// Faults that are aimed at steps of the protocol.
    pub adversary: Option<Adversary>,
    /// Whether every message is encoded and decoded on its way.
    pub encodes: bool,
    /// The wall clock at the beginning, in microseconds since 1970.
    pub epoch_us: u64,
}

impl Span {
    /// A range.
    pub const fn new(least: u64, most: u64) -> Self {
        Self { least, most }
    }

    /// Draws a number.
    pub(crate) fn draw(self, rng: &mut Rng) -> u64 {
        rng.between(self.least, self.most)
    }
}

impl Network {
    /// A local network that works.
    pub const SOUND: Self = Self {
        delay_us: Span::new(50, 400),
        lost_ppm: 0,
        twice_ppm: 0,
        late_ppm: 0,
        late_us: Span::new(0, 0),
    };
}

impl DiskSpeed {
    /// A solid-state disk that works.
    pub const SOUND: Self =
        Self { sync_us: Span::new(200, 2_000), slow_ppm: 0, slow_us: Span::new(0, 0) };
}

impl Settings {
    /// A cluster of this number of nodes in one zone, on a sound network and sound disks, with the
    /// built-in buckets and the defaults of the core.
    pub fn new(seed: u64, nodes: usize) -> Self {
        Self {
            seed,
            futures: Vec::new(),
            zones: vec![0; nodes],
            buckets: Bucket::built_in(),
            partitions: const { Partitions::new(16).unwrap() },
            shards: 1,
            shards_vary: false,
            // Small enough that the backups of the checks have several pages.
            core: Config { backup_page: 4, ..Config::new(ClusterId(1)) },
            gossip_every_ms: 1_000,
            suspect_after: 10,
            backoff_ms: MemberConfig::new("", "").backoff_ms,
            network: Network::SOUND,
            disk: DiskSpeed::SOUND,
            adversary: None,
            encodes: false,
            // 2026-01-01.
            epoch_us: 1_767_225_600_000_000,
        }
    }
}
