//! Targeted scenarios: small clusters in which the adversary attacks one part of the protocol.
//!
//! Their carts are short-lived. An owner that lacks a write asks for the whole cart at the next
//! one, which would repair a lost copy before the loss is detected.

use std::num::NonZeroU64;

use cartwheel_campaign::{
    fault::{DiskFull, Fault, Kill, Leave, NEMESES, Need, NodeNumber, Pause, Rejoin, Remove, Wipe},
    schedule::{Planned, Schedule, ScheduleParams},
    workload::Workload,
};
use cartwheel_environment::rng::Rng;
use cartwheel_simulator::{Adversary, DiskSpeed, Neighbours, Network, Span};

use super::{EAGER_BYTES, LARGE_CARTS, SHARED_CHANGES, rare_nemeses};
use crate::{BucketQuorums, Scenario, simulated_cluster::Reaping};

impl Scenario {
    /// Runs frequent reap rounds, combined with delayed messages, restarts and draining nodes.
    pub(crate) fn target_reaping(&mut self, rng: &mut Rng) {
        let mut adversary = self.make_small(rng);
        adversary.block_ppm /= 2;
        adversary.keeps_owners_stale = false;
        adversary.crash_ppm = sometimes(0.6, 60_000, rng);
        self.cluster.reaping = Some(Reaping { every_ms: rng.between(50, 300), older_than_ms: 1 });
        self.cluster.partitions = 1;
        self.cluster.limits.insert("reap-page".to_owned(), rng.between(1, 4) as usize);
        self.clients.rate = rng.between(20, 100) as u32;
        (self.clients.carts, self.clients.removes, self.clients.strict) = (1, 90, 10);
        (self.clients.adds, self.clients.cart_size) = (35, rng.between(1, 6));
        adversary.unfit_crash_ppm = sometimes(0.4, 1_000_000, rng);
        self.cluster.adversary = Some(adversary);
    }

    /// Corrupts records while strict writes to them are in progress.
    pub(crate) fn target_repair(&mut self, rng: &mut Rng) {
        let mut adversary = self.make_small(rng);
        adversary.corrupt_ppm = rng.between(5_000, 100_000);
        adversary.change_ppm = sometimes(0.4, 10_000, rng);
        self.cluster.adversary = Some(adversary);
        if rng.chance(0.25) {
            (self.cluster.n, self.cluster.other_n) = (5, 5);
        }
    }

    /// Changes the layout frequently, and crashes nodes while they vote.
    pub(crate) fn target_layout_changes(&mut self, rng: &mut Rng) {
        let mut adversary = self.make_small(rng);
        adversary.change_ppm = rng.between(2_000, 30_000);
        adversary.crash_ppm = sometimes(0.5, 400_000, rng);
        self.cluster.adversary = Some(adversary);
        self.cluster.partitions = 1 << rng.between(1, 3);
        self.cluster.n = *rng.pick(&[1, 3, 3, 3, 5]).unwrap_or(&3);
        self.cluster.other_n = self.cluster.n;
        self.clients.removes = rng.between(20, 90) as u8;
    }

    /// Issues and withdraws operator commands of all kinds, which amend the changes in progress.
    pub(crate) fn target_commands(&mut self, rng: &mut Rng) {
        let mut adversary = self.make_small(rng);
        let nemeses: [&[&str]; 3] = [&[], &["kill"], &["partition"]];
        self.plan_faults(1, rng.pick(&nemeses).copied().unwrap_or_default(), rng);
        adversary.command_ppm = rng.between(30_000, 300_000);
        adversary.changes_spread = true;
        adversary.block_ppm /= 4;
        self.cluster.adversary = Some(adversary);
    }

    /// Upgrades the nodes to a newer wire version, and rolls some back before and during the vote.
    pub(crate) fn target_upgrades(&mut self, rng: &mut Rng) {
        let mut adversary = self.make_small(rng);
        let nemeses: [&[&str]; 3] = [&[], &["kill"], &["partition"]];
        self.plan_faults(1, rng.pick(&nemeses).copied().unwrap_or_default(), rng);
        adversary.upgrades = true;
        adversary.change_ppm = sometimes(0.3, 5_000, rng);
        adversary.block_ppm /= 4;
        self.cluster.adversary = Some(adversary);
    }

    /// Nodes crash while they catch up, and pages that they requested arrive after the restart.
    pub(crate) fn target_late_pages(&mut self, rng: &mut Rng) {
        self.target_layout_changes(rng);
        self.cluster.limits.insert("handoff-page".to_owned(), rng.between(1, 3) as usize);
        // Several pages are merged during one fsync, so a crash loses them.
        let sync_us = Span::new(5_000, rng.between(10_000, 40_000));
        self.cluster.disk = Some(DiskSpeed { sync_us, ..DiskSpeed::SOUND });
        if let Some(adversary) = &mut self.cluster.adversary {
            (adversary.block_ppm, adversary.crash_ppm) = (0, 0);
            adversary.withhold_ppm = rng.between(50_000, 300_000);
        }
    }

    /// Writes and read repairs, whole or as deltas, arrive after their entries were reaped.
    pub(crate) fn target_late_objects(&mut self, rng: &mut Rng) {
        self.target_reaping(rng);
        if rng.chance(0.7) {
            self.cluster.limits.insert("large-object-bytes".to_owned(), 1);
        }
        let withhold_ppm = rng.between(100_000, 500_000);
        let crash_ppm = sometimes(0.5, 60_000, rng);
        self.cluster.adversary =
            Some(Adversary { withhold_ppm, crash_ppm, ..Adversary::default() });
    }

    /// Leaves few sources for catch-up and repair: the read quorum is one, or an owner leaves.
    pub(crate) fn target_sources(&mut self, rng: &mut Rng) {
        let mut adversary = self.make_small(rng);
        self.plan_faults(1, &[], rng);

        let nodes = self.schedule.nodes;
        let node = NodeNumber(rng.below(nodes as u64) as usize);
        let fault = match rng.below(4) {
            // Every node is an owner, so all partitions get fewer owners.
            0 => {
                (self.cluster.n, self.cluster.other_n) = (nodes as u8, nodes as u8);
                Some(Fault::Leave(Leave { node }))
            }
            // With a strict read quorum of one, a dead owner must be declared lost.
            1 => {
                self.write_to_all_owners();
                adversary = Adversary { accepts_losses: true, ..Adversary::default() };
                Some(Fault::Remove(Remove { node, returns: false }))
            }
            _ => {
                self.write_to_all_owners();
                (adversary.keeps_owners_stale, adversary.accepts_losses) = (false, rng.chance(0.5));
                adversary.corrupt_ppm = rng.between(20_000, 200_000);
                adversary.change_ppm = rng.between(10_000, 60_000);
                if adversary.accepts_losses && rng.chance(0.5) {
                    // An isolated owner must refuse to accept a loss.
                    self.plan_faults(1, &["partition"], rng);
                }
                None
            }
        };

        let at_ms = rng.between(1_000, 2_000);
        let for_ms = 1_500;
        self.schedule.faults.extend(fault.map(|fault| Planned::new(at_ms, for_ms, fault)));
        self.cluster.adversary = Some(adversary);
    }

    /// Gives the buckets of a small cluster W = N and R = 1.
    fn write_to_all_owners(&mut self) {
        let n = self.cluster.n;
        let quorums = Some(BucketQuorums { r: 1, w: n, strict_r: 1, strict_w: n });
        self.cluster.quorums = quorums;
        self.cluster.other_quorums = quorums;
    }

    /// Delays owners in a multi-zone cluster, so that they respond after the fallback timeout.
    pub(crate) fn make_owners_late(&mut self, rng: &mut Rng) {
        self.make_small(rng);
        self.plan_faults(3, &[], rng);
        (self.cluster.n, self.cluster.other_n) = (2, 2);
        self.cluster.fallback_after_ms = rng.between(5, 20) as u32;
        self.cluster.measures_latency = false;
        let late_us = Span::new(20_000, 100_000);
        self.cluster.network = Some(Network { late_ppm: 200_000, late_us, ..Network::SOUND });
        self.cluster.disk = None;
        (self.clients.workload, self.clients.strict) = (Workload::Cart, 0);
        self.clients.concurrency = 3;
        if rng.chance(0.3) {
            // Two of three owners share a zone, and a hint reaches one before the third has a copy.
            self.plan_faults(2, &[], rng);
            (self.cluster.n, self.cluster.other_n, self.cluster.handoff_every_ms) = (3, 3, 20);
        }
    }

    /// Neighbours ask for W = N on large carts while a node is out, so that their changes run until
    /// they time out. There is no other fault, and the workload's writes must succeed.
    pub(crate) fn target_queues(&mut self, rng: &mut Rng) {
        self.make_small(rng);
        self.plan_faults(1, &[], rng);
        let Self { cluster, clients, schedule, .. } = self;
        let nodes = rng.between(3, 4);
        (schedule.nodes, schedule.time_limit_ms) = (nodes as usize, 7_000);
        let node = NodeNumber(rng.below(nodes) as usize);
        let fault =
            if rng.chance(0.7) { Fault::Kill(Kill { node }) } else { Fault::Pause(Pause { node }) };
        schedule.faults.push(Planned::new(1_500, 5_000, fault));
        (cluster.n, cluster.other_n, cluster.shards) = (nodes as u8, nodes as u8, 1);
        (cluster.network, cluster.disk) = (None, None);
        for (name, values) in LARGE_CARTS.into_iter().chain([SHARED_CHANGES]) {
            cluster.limits.extend(rng.pick(values).map(|value| (name.to_owned(), *value)));
        }
        cluster.neighbours = Some(Neighbours {
            carts: rng.between(25, 50),
            bursts_per_s: rng.between(50, 100),
            max_burst: rng.between(1, 4),
            writes_all_ppm: rng.between(300_000, 900_000),
        });
        (clients.workload, clients.strict) = (Workload::Cart, 10);
        (clients.rate, clients.cart_size) = (50, rng.between(10, 40));
    }

    /// Takes three nodes out of service, each in its own way, so that some keys have no working
    /// owner. There are no other faults, so the history shows which writes had a quorum.
    pub(crate) fn target_failover(&mut self, rng: &mut Rng) {
        self.make_small(rng);
        self.plan_faults(1, &[], rng);
        let Self { cluster, clients, schedule, .. } = self;
        (cluster.network, cluster.disk) = (None, None);
        cluster.fallback_after_ms = rng.between(20, 100) as u32;
        clients.strict = rng.below(10) as u8;
        // Many carts and partitions make it likely that these nodes are all the owners of one.
        (clients.carts, cluster.partitions) = (8, 32);
        schedule.nodes = if rng.chance(0.75) { 5 } else { 6 };
        schedule.time_limit_ms = 5_000;
        let mut nodes: Vec<NodeNumber> = (0..schedule.nodes).map(NodeNumber).collect();
        rng.shuffle(&mut nodes);
        for node in nodes.into_iter().take(3) {
            let fault = match rng.below(5) {
                0 => Fault::from(DiskFull { node }),
                1 | 2 => Fault::from(Kill { node }),
                _ => Fault::from(Pause { node }),
            };
            schedule.faults.push(Planned::new(rng.between(100, 1_000), 4_000, fault));
        }
        schedule.faults.sort_by_key(|planned| planned.at_ms);
    }

    /// A wiped node stages its replacement while there is no majority, and is down when the
    /// majority returns.
    pub(crate) fn with_vanishing_successor(mut self, rng: &mut Rng) -> Self {
        self.make_small(rng);
        self.plan_faults(1, &[], rng);
        let Self { cluster, schedule, .. } = &mut self;
        schedule.nodes = 4;
        schedule.time_limit_ms = 8_000;
        // With an adversary, even an idle one, writes may time out.
        cluster.adversary = Some(Adversary::default());

        let mut nodes = [0, 1, 2, 3].map(NodeNumber);
        rng.shuffle(&mut nodes);
        let [node, voter, ..] = nodes;
        schedule.faults = vec![
            Planned::new(1_000, 100, Fault::from(Wipe { node, way: Rejoin::ByItself })),
            Planned::new(1_050, 4_000, Fault::from(Kill { node: voter })),
            Planned::new(rng.between(4_000, 5_500), 2_000, Fault::from(Kill { node })),
        ];
        self
    }

    /// Corrupts records and changes weights during the faults of one of [`rare_nemeses`]. Repair
    /// and catch-up are brief, so they would hardly ever coincide with these faults by chance.
    pub(crate) fn with_repairs_during_faults(mut self, rng: &mut Rng) -> Self {
        self.make_small(rng);
        let nemesis = *rng.pick(&rare_nemeses()).expect("some nemeses are not in the default");
        let params = ScheduleParams {
            nodes: 6,
            zones: if nemesis.needs(Need::Zones) { 3 } else { 1 },
            // Too short for a successor to leave again. Amid weight changes, the executor might not
            // have seen its replacement complete by then.
            time_limit_ms: 6_000,
            nemeses: vec![nemesis],
            fault_every_ms: rng.between(500, 2_000),
            may_lose: usize::from(nemesis.costs_disks),
            ..ScheduleParams::default()
        };
        self.schedule = Schedule::generate(self.seed, &params);

        // N = 5 makes W = 3, so a key survives a corrupt record in addition to the lost disk. With
        // three zones, that quorum would need the one that is gone.
        if nemesis.costs_disks && params.zones == 1 {
            self.cluster.n = 5;
            self.cluster.other_n = 5;
        }
        // A weight needs partitions to move, and anti-entropy needs lost messages to repair.
        self.cluster.partitions = 8;
        self.cluster.anti_entropy_rest_ms = rng.between(100, 500) as u32;
        self.cluster.network = self.cluster.network.map(|of| Network { lost_ppm: 20_000, ..of });
        self.cluster.adversary = Some(Adversary {
            corrupt_ppm: rng.between(5_000, 50_000),
            reserved_losses: params.may_lose,
            change_ppm: sometimes(0.6, 30_000, rng),
            ..Adversary::default()
        });
        self
    }

    /// Expires keys for two periods, amid partitions and a wrong clock, with little other load.
    pub(crate) fn with_expiry(mut self, rng: &mut Rng) -> Self {
        let adversary = self.make_small(rng);
        let names = ["partition", if rng.chance(0.25) { "kill" } else { "partition" }];
        let params = ScheduleParams {
            nodes: 5,
            time_limit_ms: 120_000,
            nemeses: NEMESES.iter().filter(|of| names.contains(&of.name)).copied().collect(),
            // A barrier needs the gaps between faults.
            fault_every_ms: rng.between(10_000, 30_000),
            fault_for_ms: Some(3_000),
            may_lose: 0,
            ..ScheduleParams::default()
        };
        self.schedule = Schedule::generate(self.seed, &params);

        let Self { cluster, clients, .. } = &mut self;
        (cluster.checks_liveness, cluster.gossip_every_ms) = (false, 500);
        // Every restart makes the run begin again.
        cluster.clock_restart_ppm = Some(250_000);
        cluster.anti_entropy_rest_ms = 20_000;
        cluster.fallback_after_ms = rng.between(20, 60) as u32;
        cluster.handoff_every_ms = rng.between(1_000, 5_000) as u32;
        cluster.limits.clear();
        cluster.limits.insert("backup-page".to_owned(), rng.between(8, 64) as usize);
        cluster.reaping =
            rng.chance(0.3).then_some(Reaping { every_ms: 20_000, older_than_ms: 60_000 });

        cluster.adversary = Some(Adversary {
            expires: true,
            block_ppm: adversary.block_ppm / 16,
            keeps_owners_stale: false,
            ..adversary
        });
        (clients.concurrency, clients.rate) = (2, 1);
        self
    }

    /// Moves many pages of cold values over slow but reliable links, after an outage or in layout
    /// changes. Restarts, full disks, barriers and reap rounds interrupt some of the transfers.
    pub(crate) fn with_transfers(mut self, rng: &mut Rng) -> Self {
        self.make_small(rng);
        let nemeses: [&[&str]; 5] =
            [&[], &[], &["membership"], &["membership", "kill"], &["kill", "disk-full"]];
        let zones = if rng.chance(0.25) { 3 } else { 1 };
        self.plan_faults(zones, rng.pick(&nemeses).copied().unwrap_or_default(), rng);

        let Self { cluster, clients, schedule, .. } = &mut self;
        if schedule.faults.is_empty() {
            let node = NodeNumber(rng.below(schedule.nodes as u64) as usize);
            let for_ms = schedule.time_limit_ms - 1_000;
            let fault = if rng.chance(0.7) {
                Fault::Kill(Kill { node })
            } else {
                Fault::Pause(Pause { node })
            };
            schedule.faults.push(Planned::new(200, for_ms, fault));
            // Several windows must outlast the timeout, but not all steps of its backoff.
            cluster.retry_ms = Some(rng.between(150, 300) as u32);
        } else {
            // A short timeout has catch-up read all sources at once.
            cluster.retry_ms = None;
        }

        let bytes_per_s = NonZeroU64::new(32 << 10 << rng.below(4));
        cluster.network = Some(Network { bytes_per_s, ..Network::SOUND });
        cluster.cold_values_per_s = Some(rng.between(40, 80));
        (cluster.partitions, cluster.disk) = (32, None);
        cluster.limits.clear();
        cluster.limits.insert("page-bytes".to_owned(), 2 << 10 << rng.below(3));
        let (name, values) = EAGER_BYTES;
        cluster.limits.extend(rng.pick(values).map(|value| (name.to_owned(), *value)));

        cluster.runs_barriers = rng.chance(0.2);
        cluster.reaping = rng.chance(0.2).then_some(Reaping { every_ms: 1_000, older_than_ms: 1 });
        // With an adversary, even an idle one, writes may time out.
        cluster.adversary = Some(Adversary::default());
        (clients.concurrency, clients.rate) = (2, 10);
        self
    }

    /// Configures a small cluster with short timers and few scheduled faults. Returns an adversary
    /// that blocks messages.
    fn make_small(&mut self, rng: &mut Rng) -> Adversary {
        let nemeses: [&[&str]; 4] = [&[], &["membership"], &["membership"], &["partition"]];
        self.plan_faults(1, rng.pick(&nemeses).copied().unwrap_or_default(), rng);

        let Self { cluster, clients, .. } = self;
        (cluster.n, cluster.other_n, cluster.partitions) = (3, 3, 1 << rng.between(0, 2));
        (cluster.fallbacks, cluster.reaping) = (true, None);
        cluster.gossip_every_ms = rng.between(30, 200) as u32;
        cluster.anti_entropy_rest_ms = rng.between(200, 2_000) as u32;
        cluster.fallback_after_ms = rng.between(30, 400) as u32;
        cluster.handoff_every_ms = rng.between(200, 1_000) as u32;
        cluster.retry_ms = Some(rng.between(40, 300) as u32);

        let delay_us = Span::new(100, rng.between(500, 5_000));
        cluster.network = Some(Network { delay_us, duplicated_ppm: 10_000, ..Network::SOUND });
        let slow_ppm = sometimes(0.6, 100_000, rng);
        let slow_us = Span::new(10_000, 200_000);
        cluster.disk = Some(DiskSpeed { slow_ppm, slow_us, ..DiskSpeed::SOUND });

        clients.workload = if rng.chance(0.6) { Workload::Cart } else { Workload::PaperCart };
        (clients.concurrency, clients.rate) = (rng.between(8, 24), 100);
        (clients.carts, clients.cart_size) = (rng.between(1, 4) as usize, rng.between(1, 4));
        (clients.adds, clients.removes, clients.strict) = (55, 10, 90);

        Adversary {
            block_us: rng.between(50_000, 1_500_000),
            block_ppm: rng.between(50_000, 400_000),
            keeps_owners_stale: rng.chance(0.7),
            ..Adversary::default()
        }
    }

    /// Generates a schedule from the named nemeses, without disk losses.
    fn plan_faults(&mut self, zones: usize, names: &[&str], rng: &mut Rng) {
        let nemeses = NEMESES.iter().filter(|nemesis| names.contains(&nemesis.name));
        let params = ScheduleParams {
            nodes: rng.between(4, 5) as usize,
            zones,
            time_limit_ms: rng.between(4, 12) * 1_000,
            nemeses: nemeses.copied().collect(),
            fault_every_ms: rng.between(500, 2_000),
            may_lose: 0,
            ..ScheduleParams::default()
        };
        self.schedule = Schedule::generate(self.seed, &params);
    }
}

/// Returns a random number in `1..=max` with the given probability, and otherwise zero.
fn sometimes(probability: f64, max: u64, rng: &mut Rng) -> u64 {
    if rng.chance(probability) { rng.between(1, max) } else { 0 }
}
