//! Scenario generation: maps a seed to a scenario.
//!
//! Each seed selects its own kinds, frequency and severity of faults (swarm testing), and lowers
//! some limits of the core so that they are reached. Schedules stay within the fault budget, so
//! every failure is a bug.

pub(crate) mod buckets;
mod client_facing;
#[cfg(test)]
mod coverage;
mod deployments;
pub(crate) mod driver_limits;
mod targeted;

use std::{collections::BTreeMap, num::NonZeroU64};

use cartwheel_campaign::{
    executor::majority,
    fault::{NEMESES, Need, Nemesis, PlatformKind, Wait},
    schedule::{Planned, Schedule, ScheduleParams},
    workload::Workload,
};
use cartwheel_environment::{ZoneLatency, rng::Rng};
use cartwheel_protocol::{Config, MAX_TREE_DEPTH, id::ClusterId};
use cartwheel_simulator::{DiskSpeed, Neighbours, Network, Span};

use crate::{
    STORE_EVERY,
    scenario::{ClientPlan, ClusterPlan, Scenario},
    simulated_cluster::Reaping,
};

/// The base label of the random streams for scenario generation.
const STREAM: u64 = 0x5ce7_a210;
/// One in this many seeds runs the `cas-register` workload.
const REGISTERS_EVERY: u64 = 8;
/// The maximum replication factor. Its quorum must fit in the smallest cluster.
const MAX_N: u8 = 5;
/// The core's page and table sizes, each with small values to choose from. Most pagination bugs
/// show up with pages of one record.
const SIZES: [(&str, &[usize]); 7] = [
    ("handoff-page", &[1, 1, 2, 3, 8]),
    ("tree-page", &[1, 1, 2, 3, 8]),
    ("reap-page", &[1, 2, 3, 4]),
    ("max-marks", &[1, 2, 3, 4]),
    ("repair-parallel", &[1, 2]),
    ("large-object-bytes", &[1, 100, 300, 800, 2_000]),
    ("max-replied", &[1, 2, 8]),
];
/// Byte limits of a page that are small enough for a few carts to exceed.
const PAGE_BYTES: (&str, &[usize]) = ("page-bytes", &[1, 200, 400, 800, 2_000]);
/// Sizes of a backlog of hints up to which objects are sent without offering their digests first.
pub(crate) const EAGER_BYTES: (&str, &[usize]) = ("eager-bytes", &[0, 0, 400, 2_000]);
/// Sizes from which a read compares digests, which the default leaves to larger carts.
const DIGEST_READ_BYTES: (&str, &[usize]) = ("digest-read-bytes", &[1, 1, 200]);
/// Limits on concurrent background work, with values that a few partitions exceed.
const BATCHES: [(&str, &[usize]); 2] =
    [("catch-up-parallel", &[1, 2, 8]), ("anti-entropy-batch", &[3, 8, 64])];
/// The core's peer selection settings, each with the values to choose from.
pub(crate) const CHOICES: [(&str, &[usize]); 3] =
    [("first-source", &[1, 2]), ("first-fallback", &[1, 2]), ("read-all-one-in", &[2, 4, 16])];

/// Limits on the changes that run at once for one cart, low enough for additions to share them.
pub(crate) const SHARED_CHANGES: (&str, &[usize]) = ("max-running-shared", &[1, 2]);
/// Limits with which a cart of one or two additions is large, and a few of them fill the window.
pub(crate) const LARGE_CARTS: [(&str, &[usize]); 2] =
    [("max-running-bytes", &[256, 32 << 10]), ("window-bytes", &[1, 400, 2_000])];
/// Limits on the requests that wait for one key, which a burst exceeds.
const WAITING: (&str, &[usize]) = ("max-waiting", &[2, 8]);

/// A stress mode for short-lived work that rarely overlaps a fault. A storm repeats that work
/// constantly, and slows the network so that other events interleave with it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Storm {
    Reaping,
    Repairing,
    Changing,
}

impl Scenario {
    /// Generates a scenario deterministically from a seed.
    pub fn draw(seed: u64) -> Self {
        let mut scenario = Self::draw_with_usual_buckets(seed);
        let mut rng = Rng::of(seed, STREAM + 56);
        if rng.chance(0.25) {
            scenario.vary_buckets(&mut rng);
        }
        scenario.draw_driver(&mut Rng::of(seed, STREAM + 60));
        let digest_reads = draw_limits(&[DIGEST_READ_BYTES], &mut Rng::of(seed, STREAM + 62));
        scenario.cluster.limits.extend(digest_reads);
        // These are the seeds with which `cargo verify` checks a change of the driver.
        if seed.is_multiple_of(STORE_EVERY) {
            let mut clone_rng = Rng::of(seed, STREAM + 63);
            scenario.draw_deployment(&mut Rng::of(seed, STREAM + 61), &mut clone_rng);
        }
        scenario
    }

    /// Generates a scenario with no other bucket settings than its faults call for.
    pub(crate) fn draw_with_usual_buckets(seed: u64) -> Self {
        let mut scenario = Self::draw_scheduled(seed);
        let mut rng = Rng::of(seed, STREAM + 44);
        scenario.clients.roams = rng.chance(0.5);
        // A live campaign always restarts a node to skew its clock.
        scenario.cluster.clock_restart_ppm = Some(*rng.pick(&[250_000, 1_000_000]).unwrap_or(&0));

        // These judge what clients see. The faults that are added below would excuse most of it.
        match rng.below(32) {
            _ if has_registers(seed) => {}
            0..=4 => return scenario.with_partitions(&mut rng),
            5..=7 => return scenario.with_membership_changes(&mut rng),
            8 | 9 => return scenario.with_lagging_owners(&mut rng),
            10 => return scenario.with_full_carts(&mut rng),
            11 => return scenario.with_hot_cart(&mut rng),
            // Unlike those above, this returns early because it spends the whole fault budget.
            31 => return scenario.with_repairs_during_faults(&mut rng),
            _ => {}
        }

        let mut rng = Rng::of(seed, STREAM + 1);
        match rng.below(16) {
            0 | 1 => scenario.target_reaping(&mut rng),
            2 | 3 => scenario.target_repair(&mut rng),
            4 | 5 => scenario.target_layout_changes(&mut rng),
            6 => scenario.make_owners_late(&mut rng),
            7 => scenario.target_sources(&mut rng),
            8 => scenario.target_late_pages(&mut rng),
            9 => scenario.target_late_objects(&mut rng),
            10 => scenario.target_failover(&mut rng),
            11 => scenario.target_queues(&mut rng),
            // These last minutes, so they must not get the load that is added below.
            12 if seed.is_multiple_of(2) => return scenario.with_expiry(&mut rng),
            // Further faults would excuse the redundant copies that these look for.
            13 if seed % 4 < 2 => return scenario.with_transfers(&mut rng),
            13 if seed % 4 == 2 => return scenario.with_vanishing_successor(&mut rng),
            14 => scenario.target_upgrades(&mut rng),
            15 => scenario.target_commands(&mut rng),
            _ => {}
        }

        // Choose these settings independently, so that every kind of scenario is tested with them.
        let mut rng = Rng::of(seed, STREAM + 2);
        scenario.cluster.limits.extend(draw_limits(&CHOICES, &mut rng));
        if rng.chance(0.5) {
            scenario.use_second_bucket(&mut rng);
        }
        scenario.cluster.limits.extend(draw_limits(&[PAGE_BYTES], &mut rng));
        scenario.cluster.tree_depth =
            rng.chance(0.5).then(|| rng.between(0, MAX_TREE_DEPTH.into()) as u8);
        if let Some(adversary) = &mut scenario.cluster.adversary
            && adversary.withhold_ppm == 0
            && adversary.command_ppm == 0
            && rng.chance(0.25)
        {
            adversary.withhold_ppm = rng.between(1_000, 50_000);
        }
        let takes_out = |planned: &Planned| planned.fault.taken_out().is_some();
        if scenario.schedule.faults.iter().any(takes_out) && rng.chance(0.5) {
            scenario.cluster.adversary.get_or_insert_default().hangs_disks = true;
        }

        // Separate random streams keep one choice from shifting the numbers that the others draw.
        if has_registers(seed) && !scenario.accepts_losses() {
            scenario.use_registers(&mut Rng::of(seed, STREAM + 3));
        }
        scenario.maybe_separate_zones(&mut Rng::of(seed, STREAM + 5));
        scenario.draw_extremes(&mut Rng::of(seed, STREAM + 6));
        scenario.maybe_hang_disks(&mut Rng::of(seed, STREAM + 20));
        // Barriers repair replicas, so in every seed they would hide the bugs of other repairs.
        scenario.cluster.runs_barriers = Rng::of(seed, STREAM + 7).chance(0.2);
        scenario.cluster.abandons_reaps = Rng::of(seed, STREAM + 8).chance(0.1);
        scenario.maybe_add_hot_keys(&mut Rng::of(seed, STREAM + 40));
        scenario.draw_lines(&mut Rng::of(seed, STREAM + 41));
        scenario.draw_transfers(&mut Rng::of(seed, STREAM + 42));
        scenario.maybe_defer_busy_trees(&mut Rng::of(seed, STREAM + 43));
        if let Some(adversary) = &mut scenario.cluster.adversary {
            adversary.creates_buckets = adversary.change_ppm > 0;
        }
        scenario
    }

    /// In half of the scenarios, compares busy trees only once in several rotations. The others
    /// have more exchanges that race with writes.
    fn maybe_defer_busy_trees(&mut self, rng: &mut Rng) {
        // As by default, the period is much longer than a rotation and its pause.
        let period_ms = self.cluster.anti_entropy_rest_ms.max(500) * rng.between(4, 8) as u32;
        self.cluster.anti_entropy_busy_ms = rng.chance(0.5).then_some(period_ms);
    }

    /// Varies when hints are offered by digest. Limits the bandwidth of some scenarios, and adds
    /// data to move.
    fn draw_transfers(&mut self, rng: &mut Rng) {
        let may_refuse = !self.must_be_writable();
        let cluster = &mut self.cluster;
        cluster.limits.extend(draw_limits(&[EAGER_BYTES], rng));
        // A slow link rightly makes writes fail, and would take minutes for the largest objects.
        if may_refuse && cluster.adversary.is_none_or(|of| of.request_ppm == 0) && rng.chance(0.2) {
            let network = cluster.network.get_or_insert(Network::SOUND);
            network.bytes_per_s = NonZeroU64::new(128 << 10 << rng.below(5));
        }
        cluster.cold_values_per_s = (may_refuse && rng.chance(0.1)).then(|| rng.between(5, 30));
        // A small page holds one such value. Each lost page costs a timeout, so a layout change
        // would outlast the wait for convergence.
        let is_lossy = cluster.network.is_some_and(|network| network.lost_ppm > 0);
        if cluster.cold_values_per_s.is_some() && is_lossy {
            cluster.limits.remove(PAGE_BYTES.0);
        }
    }

    /// Adds settings and attributes. In a few scenarios, two additions overflow a session token,
    /// which must still hold the latest.
    pub(crate) fn draw_lines(&mut self, rng: &mut Rng) {
        let clients = &mut self.clients;
        clients.settings = rng.below(70) as u8;
        clients.attributes = rng.below(60) as u8;
        clients.attribute_bytes = if rng.chance(0.1) { 900 } else { 1 };
    }

    /// Adds bursts of additions to some scenarios, and lowers the limits of the request queue.
    fn maybe_add_hot_keys(&mut self, rng: &mut Rng) {
        if !rng.chance(0.2) {
            return;
        }
        self.clients.burst_every_ms = NonZeroU64::new(rng.between(300, 1_500));
        self.cluster.limits.extend(draw_limits(&[SHARED_CHANGES], rng));
        // On a slow network, the other limits rightly make writes fail.
        if !self.must_be_writable() {
            self.cluster.limits.extend(draw_limits(&LARGE_CARTS, rng));
            self.cluster.limits.extend(draw_limits(&[WAITING], rng));
            self.cluster.neighbours.get_or_insert(Neighbours {
                carts: rng.between(2, 8),
                bursts_per_s: rng.between(1, 5),
                max_burst: 12,
                writes_all_ppm: 0,
            });
        }
    }

    /// Adds the inputs and sizes that ordinary clusters and workloads lack. The tests in
    /// `coverage.rs` fail if the core has one that no seed produces.
    fn draw_extremes(&mut self, rng: &mut Rng) {
        let Self { cluster, schedule, .. } = self;
        cluster.limits.extend(draw_limits(&BATCHES, rng));

        // A scenario without an adversary must stay writable.
        let Some(adversary) = &mut cluster.adversary else { return };
        if rng.chance(0.25) {
            adversary.fill_ppm = rng.between(30_000, 300_000);
        }
        // A throttled link would take minutes for the largest objects.
        if !adversary.hangs_disks && (adversary.command_ppm > 0 || rng.chance(0.2)) {
            adversary.request_ppm = 2_000 * u64::from(cluster.gossip_every_ms);
            // Only unusual requests reach this limit, and twice as many ids exceed any one request.
            cluster.limits.insert("max-removals".to_owned(), 1_200);
        }
        if adversary.command_ppm > 0 {
            adversary.uses_all_commands = true;
            adversary.upgrades = rng.chance(0.7);
        }

        // Large clusters are slow to simulate, so their runs are short.
        let large = if cluster.reaping.is_some() { 0.4 } else { 0.15 };
        if schedule.faults.is_empty() && rng.chance(large) {
            schedule.time_limit_ms = 3_000;
            if cluster.reaping.is_some() {
                cluster.partitions = 256;
            } else {
                schedule.nodes = 18;
            }
        }

        if cluster.reaping.is_some() && rng.chance(0.5) {
            adversary.retry_ppm = 5_000 * u64::from(cluster.gossip_every_ms);
        }
    }

    /// In half of the scenarios with pauses, hangs the nodes' disks instead of their processes.
    fn maybe_hang_disks(&mut self, rng: &mut Rng) {
        if self.schedule.nemeses().contains(&Nemesis::PAUSE) && rng.chance(0.5) {
            self.cluster.out_of_memory_after_ms = Some(rng.below(1_000));
        }
    }

    /// Puts the zones of half of the scenarios apart, by up to the width of an ocean.
    pub(crate) fn maybe_separate_zones(&mut self, rng: &mut Rng) {
        if rng.chance(0.5) {
            let max_ms = if rng.chance(0.5) { 20 } else { 150 };
            let pairs = 0..ZoneLatency::pairs(self.schedule.zones);
            let round_trips = pairs.map(|_| rng.between(1, max_ms) as u32);
            self.cluster.zone_latency_ms = ZoneLatency(round_trips.collect());
        }
    }

    /// Whether the operator accepts the loss of data, which voids linearizability (A6).
    fn accepts_losses(&self) -> bool {
        self.cluster.adversary.is_some_and(|adversary| adversary.accepts_losses)
    }

    /// Replaces the carts by atomic registers, with up to four clients each.
    ///
    /// Most keys are short-lived. Every round rewrites the whole record, and so would repair a lost
    /// copy before a read can miss it.
    fn use_registers(&mut self, rng: &mut Rng) {
        let clients = &mut self.clients;
        clients.workload = Workload::CasRegister;
        // An operation takes about five requests.
        clients.rate = rng.between(30, 100) as u32;
        clients.carts = clients.concurrency.div_ceil(rng.between(1, 4)) as usize;
        clients.cart_size = 2 << rng.between(0, 5);
    }

    /// Stores half of the carts in a bucket with a higher N, which tolerates at least as many lost
    /// disks. Single-zone clusters only, because the larger quorum would need all three zones.
    pub(crate) fn use_second_bucket(&mut self, rng: &mut Rng) {
        let cluster = &mut self.cluster;
        let has_own_quorums = cluster.quorums.is_some() || cluster.neighbours.is_some();
        if self.schedule.zones == 1 && cluster.n < MAX_N && !has_own_quorums {
            cluster.other_n = rng.between((cluster.n + 1).max(3).into(), MAX_N.into()) as u8;
            cluster.uses_other = true;
        }
    }

    /// Generates a scenario with scheduled faults and no adversary.
    pub(crate) fn draw_scheduled(seed: u64) -> Self {
        let mut rng = Rng::of(seed, STREAM);
        let nodes = rng.between(4, 9) as usize;
        let zones = if rng.chance(0.25) { 3 } else { 1 };
        // Prefer the usual N = 3. With more owners than zones, one zone's loss could cost a quorum.
        let n = if zones > 1 || rng.chance(0.6) { 3 } else { rng.between(1, MAX_N.into()) as u8 };
        let mut cluster = draw_cluster(n, zones > 1, &mut rng);

        let mut clients = ClientPlan {
            workload: if rng.chance(0.7) { Workload::Cart } else { Workload::PaperCart },
            concurrency: rng.between(2, 12),
            rate: 200,
            carts: rng.between(1, 8) as usize,
            cart_size: rng.between(5, 40),
            adds: rng.between(25, 60) as u8,
            removes: rng.between(20, 90) as u8,
            strict: 30,
            settings: 0,
            attributes: 0,
            attribute_bytes: 0,
            pinned: 1,
            roams: false,
            burst_every_ms: None,
            quorums: None,
        };

        let storm = Storm::draw(&mut rng);
        if let Some(storm) = storm {
            storm.apply(&mut cluster, &mut clients, &mut rng);
        }

        let nemeses = storm.map_or(&[][..], Storm::nemeses);
        let max_interval_ms = if storm.is_some() { 600 } else { 2_000 };
        let schedule = draw_schedule(seed, [nodes, zones], n, nemeses, max_interval_ms, &mut rng);
        Self {
            version: Self::VERSION,
            seed,
            fork: None,
            cluster,
            clients,
            schedule,
            operations: None,
            deployment: Vec::new(),
            require: Default::default(),
        }
    }
}

impl Storm {
    /// Picks a storm for half of the seeds.
    fn draw(rng: &mut Rng) -> Option<Self> {
        match rng.below(6) {
            0 => Some(Self::Reaping),
            1 => Some(Self::Repairing),
            2 => Some(Self::Changing),
            _ => None,
        }
    }

    /// Returns the names of the nemeses to combine with the storm; empty means any.
    fn nemeses(self) -> &'static [&'static str] {
        match self {
            Self::Reaping => &[],
            Self::Repairing => &["corrupt", "kill", "partition", "pause"],
            Self::Changing => &["membership", "kill", "partition", "pause", "wipe"],
        }
    }

    fn apply(self, cluster: &mut ClusterPlan, clients: &mut ClientPlan, rng: &mut Rng) {
        let often = Reaping { every_ms: rng.between(50, 200), older_than_ms: 1 };
        cluster.reaping = (self == Self::Reaping).then_some(often);
        cluster.network = Some(Network {
            delay_us: Span::new(500, rng.between(5_000, 50_000)),
            lost_ppm: rng.below(20_000),
            duplicated_ppm: rng.below(50_000),
            late_ppm: rng.between(20_000, 200_000),
            late_us: Span::new(20_000, rng.between(100_000, 1_000_000)),
            bytes_per_s: None,
        });
        if self != Self::Reaping && rng.chance(0.7) {
            cluster.fallbacks = false;
            cluster.anti_entropy_rest_ms = rng.between(2_000, 10_000) as u32;
            clients.strict = 80;
        }
        cluster.partitions = 1 << rng.between(0, 2);
        clients.carts = rng.between(1, 3) as usize;
        clients.cart_size = rng.between(2, 10);
        clients.removes = rng.between(60, 90) as u8;
    }
}

/// Whether a seed runs the `cas-register` workload, if its faults allow that.
fn has_registers(seed: u64) -> bool {
    seed % REGISTERS_EVERY == REGISTERS_EVERY - 1
}

/// Sets each of these limits, with probability one half, to one of its values.
pub(crate) fn draw_limits(limits: &[(&str, &[usize])], rng: &mut Rng) -> BTreeMap<String, usize> {
    let draw = |(name, values): &(&str, &[usize])| {
        let value = if rng.chance(0.5) { rng.pick(values) } else { None };
        Some(((*name).to_owned(), *value?))
    };
    limits.iter().filter_map(draw).collect()
}

fn draw_cluster(n: u8, has_zones: bool, rng: &mut Rng) -> ClusterPlan {
    let limits = draw_limits(&SIZES, rng);
    ClusterPlan {
        n,
        // The second bucket must tolerate at least as many lost disks as the first.
        other_n: if has_zones { n } else { rng.between(n.max(3).into(), MAX_N.into()) as u8 },
        uses_other: false,
        quorums: None,
        other_quorums: None,
        spread: None,
        expires_last_write_wins: false,
        partitions: 1 << rng.between(1, 5),
        shards: rng.between(1, 3) as u16,
        shards_vary: rng.chance(0.3),
        checks_liveness: true,
        runs_barriers: false,
        abandons_reaps: false,
        out_of_memory_after_ms: None,
        clock_restart_ppm: None,
        encodes_messages: rng.chance(0.1),
        gossip_every_ms: rng.between(100, 500) as u32,
        suspect_after: rng.between(3, 10) as u32,
        fallback_after_ms: rng.between(5, 150) as u32,
        measures_latency: true,
        retransmit_doublings: Config::new(ClusterId(0)).retransmit_doublings,
        handoff_every_ms: rng.between(20, 1_000) as u32,
        anti_entropy_rest_ms: rng.between(50, 2_000) as u32,
        anti_entropy_busy_ms: None,
        anti_entropy_skips_equal: true,
        reaping: rng.chance(0.5).then(|| Reaping {
            every_ms: rng.between(100, 1_000),
            older_than_ms: rng.between(1, 1_500),
        }),
        fallbacks: true,
        driver: None,
        adversary: None,
        neighbours: None,
        cold_values_per_s: None,
        retry_ms: None,
        tree_depth: None,
        limits,
        network: rng.chance(0.6).then(|| Network {
            delay_us: Span::new(50, rng.between(200, 20_000)),
            lost_ppm: rng.below(50_000),
            duplicated_ppm: rng.below(50_000),
            late_ppm: rng.below(20_000),
            late_us: Span::new(10_000, rng.between(20_000, 3_000_000)),
            bytes_per_s: None,
        }),
        zone_latency_ms: ZoneLatency::default(),
        disk: rng.chance(0.4).then(|| DiskSpeed {
            sync_us: Span::new(100, rng.between(500, 20_000)),
            slow_ppm: rng.below(50_000),
            slow_us: Span::new(20_000, rng.between(50_000, 1_000_000)),
        }),
    }
}

/// Returns the nemeses that a seed's schedule may include. A schedule is too short to recover from
/// `overload`, `wait` excludes other disk faults, and every simulated crash already has the effect
/// of `power`.
pub(crate) fn drawn_nemeses() -> impl Iterator<Item = &'static Nemesis> {
    NEMESES.iter().copied().filter(|nemesis| {
        nemesis.runs_on(PlatformKind::Simulator)
            && ![Nemesis::OVERLOAD, Nemesis::WAIT, Nemesis::POWER].contains(nemesis)
    })
}

/// Returns the drawn nemeses that a default campaign lacks.
pub(crate) fn rare_nemeses() -> Vec<&'static Nemesis> {
    drawn_nemeses().filter(|nemesis| !Nemesis::DEFAULT.contains(nemesis)).collect()
}

/// Generates a schedule from a random subset of the nemeses in `only`, or of all if it is empty.
/// `max_interval_ms` bounds the mean interval between faults.
fn draw_schedule(
    seed: u64,
    [nodes, zones]: [usize; 2],
    n: u8,
    only: &[&str],
    max_interval_ms: u64,
    rng: &mut Rng,
) -> Schedule {
    let copies = usize::from(majority(n)).min(if zones > 1 { zones } else { nodes });
    let has = |need: Need| match need {
        Need::Zones => zones > 1,
        Need::SecondCopy => copies > 1,
        Need::Links | Need::OwnDisks => true,
        Need::FiveNodes => nodes >= Wait::MIN_NODES,
        Need::LoopDevices => false,
    };
    let may_act = |nemesis: &&'static Nemesis| {
        let is_asked = only.is_empty() || only.contains(&nemesis.name);
        is_asked && nemesis.needs.iter().all(|need| has(*need))
    };

    let mut nemeses: Vec<&'static Nemesis> = drawn_nemeses().filter(may_act).collect();
    rng.shuffle(&mut nemeses);
    nemeses.truncate(rng.between(1, 5) as usize);

    let params = ScheduleParams {
        nodes,
        zones,
        time_limit_ms: rng.between(4, 16) * 1_000,
        nemeses,
        fault_every_ms: rng.between(200, max_interval_ms),
        // A majority must survive to decide the replacement of the lost members.
        may_lose: (copies - 1).min(if zones > 1 { (zones - 1) / 2 } else { (nodes - 2) / 2 }),
        ..ScheduleParams::default()
    };
    Schedule::generate(seed, &params)
}
