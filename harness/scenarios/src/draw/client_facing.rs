//! Scenarios that judge what clients see: their writes succeed, their sessions show their own
//! changes, and their refusals are true, also of a change that they share.
//!
//! They have no adversary, so the history has all of their faults. They also skip the clones that
//! check liveness, which makes them take little time from the [targeted](super::targeted) ones.

use std::num::NonZeroU64;

use cartwheel_campaign::{
    fault::Nemesis,
    schedule::{Schedule, ScheduleParams},
    workload::Workload,
};
use cartwheel_environment::rng::Rng;
use cartwheel_simulator::{DiskSpeed, Network, Span};

use super::{CHOICES, SHARED_CHANGES, draw_limits};
use crate::{BucketQuorums, Scenario};

impl Scenario {
    /// Partitions the network again and again, while clients write on all sides.
    pub(crate) fn with_partitions(mut self, rng: &mut Rng) -> Self {
        let mut nemeses = vec![Nemesis::PARTITION; 4];
        nemeses.extend(rng.pick(&[Nemesis::PARTITION, Nemesis::KILL, Nemesis::PAUSE]));
        // Each outlasts the timeout of a write. Overlapping ones would soon cut every link.
        self.judge_clients(nemeses, 3_500, Some(rng.between(2_100, 2_500)), rng);
        // A client that fails over finds a quorum of owners on one side of most partitions.
        self.clients.pinned = self.clients.concurrency / 2;
        self.clients.rate = 40;
        self
    }

    /// Changes the membership again and again. Some changes overlap a partition or a crash.
    pub(crate) fn with_membership_changes(mut self, rng: &mut Rng) -> Self {
        let others = [Nemesis::MEMBERSHIP, Nemesis::MEMBERSHIP, Nemesis::PARTITION, Nemesis::KILL];
        let mut nemeses = vec![Nemesis::MEMBERSHIP];
        nemeses.extend(rng.pick(&others));
        self.judge_clients(nemeses, 1_500, None, rng);
        self.clients.rate = 150;
        if rng.chance(0.3) {
            self.use_second_bucket(rng);
        }
        self
    }

    /// Lets a few sessions read one replica after another, while replication is often late.
    pub(crate) fn with_lagging_owners(mut self, rng: &mut Rng) -> Self {
        self.judge_clients(Vec::new(), 1_000, None, rng);
        let Self { cluster, clients, schedule, .. } = &mut self;
        schedule.time_limit_ms = 4_000;
        let w = rng.between(1, 2) as u8;
        cluster.quorums = Some(BucketQuorums { r: 1, w, strict_r: 2, strict_w: 2 });
        let late_us = Span::new(50_000, rng.between(100_000, 400_000));
        let late_ppm = rng.between(100_000, 400_000);
        cluster.network = Some(Network { late_ppm, late_us, ..Network::SOUND });
        // Otherwise, another client's write would bring the lagging owner up to date.
        (clients.concurrency, clients.rate, clients.carts) = (rng.between(2, 4), 150, 1);
        (clients.workload, clients.adds, clients.removes) = (Workload::Cart, 20, 30);
        clients.burst_every_ms = None;
        self
    }

    /// Keeps carts at a low limit, while late messages make clients hedge. One attempt may then
    /// store an addition that another is refused.
    /// The network duplicates nothing, which would allow a definite refusal to be wrong.
    pub(crate) fn with_full_carts(self, rng: &mut Rng) -> Self {
        let mut scenario = self.with_lagging_owners(rng);
        let Self { cluster, clients, schedule, .. } = &mut scenario;
        cluster.quorums = None;
        cluster.measures_latency = false;
        // Late messages outlast the delay after which a client hedges.
        let late_us = Span::new(150_000, rng.between(300_000, 400_000));
        cluster.network = Some(Network { late_ppm: 400_000, late_us, ..Network::SOUND });
        // In the final phase, each node adds an item to the same cart.
        let limit = schedule.nodes + rng.below(3) as usize;
        cluster.limits.insert("max-cart-entries".to_owned(), limit);
        (clients.concurrency, clients.carts) = (rng.between(6, 12), 2);
        // A retired cart would be replaced by an empty one.
        (clients.adds, clients.removes, clients.cart_size) = (60, 90, 1_000);
        scenario
    }

    /// Lets many clients change one cart on slow disks, so that requests of every kind wait in the
    /// same queues.
    pub(crate) fn with_hot_cart(mut self, rng: &mut Rng) -> Self {
        self.judge_clients(Vec::new(), 1_000, None, rng);
        let Self { cluster, clients, schedule, .. } = &mut self;
        schedule.time_limit_ms = 1_500;
        cluster.disk = Some(DiskSpeed { sync_us: Span::new(5_000, 20_000), ..DiskSpeed::SOUND });
        cluster.limits.insert(SHARED_CHANGES.0.to_owned(), 1);
        (clients.workload, clients.concurrency, clients.rate) = (Workload::Cart, 32, 600);
        (clients.carts, clients.cart_size, clients.removes) = (1, 40, 90);
        (clients.strict, clients.roams) = (10, false);
        self
    }

    /// Configures a cluster with N = 3 and sloppy quorums, whose network and disks rarely fail by
    /// themselves. The other arguments are those of [`ScheduleParams`].
    fn judge_clients(
        &mut self,
        nemeses: Vec<&'static Nemesis>,
        fault_every_ms: u64,
        fault_for_ms: Option<u64>,
        rng: &mut Rng,
    ) {
        let zones = if rng.chance(0.2) { 3 } else { 1 };
        let params = ScheduleParams {
            nodes: rng.between(5, 7) as usize,
            zones,
            time_limit_ms: rng.between(6, 9) * fault_every_ms,
            nemeses,
            fault_every_ms,
            fault_for_ms,
            ..ScheduleParams::default()
        };
        self.schedule = Schedule::generate(self.seed, &params);
        self.maybe_separate_zones(rng);
        self.draw_lines(rng);

        let Self { cluster, clients, .. } = self;
        (cluster.n, cluster.other_n, cluster.partitions) = (3, 3, 1 << rng.between(1, 3));
        (cluster.fallbacks, cluster.checks_liveness, cluster.reaping) = (true, false, None);
        cluster.fallback_after_ms = rng.between(20, 60) as u32;
        cluster.anti_entropy_rest_ms = rng.between(1_000, 2_000) as u32;
        cluster.limits = draw_limits(&CHOICES, rng);
        cluster.limits.extend(draw_limits(&[SHARED_CHANGES], rng));

        cluster.network = rng.chance(0.5).then(|| Network {
            delay_us: Span::new(50, rng.between(200, 5_000)),
            lost_ppm: rng.below(50),
            duplicated_ppm: rng.below(20_000),
            ..Network::SOUND
        });
        let sync_us = Span::new(100, rng.between(500, 10_000));
        cluster.disk = rng.chance(0.5).then_some(DiskSpeed { sync_us, ..DiskSpeed::SOUND });

        clients.workload = if rng.chance(0.9) { Workload::Cart } else { Workload::PaperCart };
        (clients.concurrency, clients.rate) = (rng.between(12, 20), 80);
        (clients.carts, clients.cart_size) = (rng.between(1, 4) as usize, rng.between(5, 20));
        (clients.adds, clients.removes) = (50, rng.between(20, 90) as u8);
        (clients.strict, clients.roams) = (rng.below(4) as u8, true);
        clients.burst_every_ms = NonZeroU64::new(1_000).filter(|_| rng.chance(0.2));
    }
}
