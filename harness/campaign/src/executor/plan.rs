//! The plan of a campaign: its clients, their work, and the schedule of faults.

use std::time::Duration;

use cartwheel_checker::writable::{Quorums, SloppyQuorum};
use cartwheel_environment::ZoneLatency;
use cartwheel_protocol::{
    bucket::Spread,
    client::retry::HEDGE_DELAY,
    latency::{fallback_delay, hedge_delay},
};

use crate::{
    executor::{PlannedOperation, Sla},
    fault::{Nemesis, ZoneNumber},
    schedule::Schedule,
    workload::{CART_BUCKET, CallOptions, Mix, Workload},
};

/// The [`CampaignPlan::repair_interval`] of nodes with default options, and of other stores.
pub const DEFAULT_REPAIR_INTERVAL: Duration = Duration::from_secs(30);
/// The shortest timeout of an operation that leaves room for slow commits.
const MIN_SLOW_COMMITS_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns a majority of `n` replicas: the strict write quorum, and the default sloppy one.
pub const fn majority(n: u8) -> u8 {
    n / 2 + 1
}

/// Everything that is decided before a campaign starts.
#[derive(Clone, Debug)]
pub struct CampaignPlan {
    /// The seed for all random choices.
    pub seed: u64,
    /// The workload of the clients.
    pub workload: Workload,
    /// The number of clients.
    pub concurrency: u64,
    /// The total request rate of all clients, per second.
    pub rate: f64,
    /// The latency that the cluster must meet. With an SLA the clients run open loop.
    pub sla: Option<Sla>,
    /// The duration of the workload.
    pub time_limit: Duration,
    /// The relative frequencies of operations.
    pub mix: Mix,
    /// Whether strict cart operations have clients of their own, so that sloppy ones go on while
    /// they wait for owners. Otherwise every client issues both.
    pub has_strict_clients: bool,
    /// Whether clients never present their session tokens: the control of read-your-writes.
    pub drops_tokens: bool,
    /// Whether every client that is not pinned tries the nodes in turn, as behind a load balancer.
    pub roams: bool,
    /// The number of clients that are pinned to one node and never fail over.
    pub pinned_clients: u64,
    /// The number of clients that use the HTTP API instead of the client library.
    pub http_clients: u64,
    /// The number of carts or registers in use at a time.
    pub carts: usize,
    /// The number of additions to a cart, or of operations on a register, until it is retired.
    pub cart_size: u64,
    /// The time between two bursts of simultaneous additions to one of these carts; `None` sends
    /// none. Only the `cart` workload has bursts.
    pub burst_every: Option<Duration>,
    /// The operations to replay; `None` generates random ones.
    pub operations: Option<Vec<PlannedOperation>>,
    /// The replication factor.
    pub n: u8,
    /// The sloppy read quorum; `None` uses the bucket's default.
    pub r: Option<u8>,
    /// The sloppy write quorum; `None` uses the bucket's default.
    pub w: Option<u8>,
    /// Whether the write quorum counts nodes or zones.
    pub spread: Spread,
    /// The latency between zones, for nodes and clients.
    pub zone_latency: ZoneLatency,
    /// Timeout of one operation.
    pub timeout: Duration,
    /// Timeout for the cluster to become quiet.
    pub quiet_within: Duration,
    /// The longest time for which the store's repair may change no replica although it has work
    /// left; `None` if that is not known.
    pub repair_interval: Option<Duration>,
    /// Whether messages are counted, and repair is timed before the final reads.
    pub is_measured: bool,
    /// The requested nemeses. The verdict is unknown unless each of them injects a fault.
    pub nemeses: Vec<&'static Nemesis>,
    /// The minimum number of acknowledged additions or register writes for a valid verdict.
    pub min_additions: u64,
    /// The target number of acknowledged additions. The campaign's clock slows down while clients
    /// are behind this target; 0 disables that.
    pub awaited_additions: u64,
    /// The fault schedule.
    pub schedule: Schedule,
}

impl CampaignPlan {
    /// Returns a plan for tests, in which four clients use three carts.
    pub fn small(schedule: Schedule) -> Self {
        Self {
            seed: 1,
            workload: Workload::Cart,
            concurrency: 4,
            rate: 100.0,
            sla: None,
            time_limit: Duration::from_millis(schedule.time_limit_ms),
            mix: Mix::default(),
            has_strict_clients: true,
            drops_tokens: false,
            roams: false,
            pinned_clients: 1,
            http_clients: 0,
            carts: 3,
            cart_size: 20,
            burst_every: None,
            operations: None,
            n: 3,
            r: None,
            w: None,
            spread: Spread::Node,
            zone_latency: ZoneLatency::default(),
            timeout: Duration::from_secs(1),
            quiet_within: Duration::from_secs(60),
            repair_interval: None,
            is_measured: false,
            nemeses: schedule.nemeses(),
            // Low, because the test machine may be busy.
            min_additions: 5,
            awaited_additions: 0,
            schedule,
        }
    }

    /// Returns the time in the schedule from which an audit delays commits. There is none in a
    /// campaign without faults, or if the delay could make a sound store fail writes.
    pub fn slow_commits_from_ms(&self) -> Option<u64> {
        let allows_delay = !self.schedule.faults.is_empty()
            && !self.schedule.nemeses().contains(&Nemesis::OVERLOAD)
            && self.zone_latency.is_zero()
            && self.timeout >= MIN_SLOW_COMMITS_TIMEOUT;
        allows_delay.then_some(self.schedule.time_limit_ms / 2)
    }

    /// Returns the number of clients that issue only strict operations; `None` if every client
    /// issues both kinds. Each kind that the mix calls for gets at least one client.
    pub(super) fn strict_clients(&self) -> Option<u64> {
        let fraction = self.mix.strict;
        let min = u64::from(fraction > 0.0);
        // One sloppy client must be able to fail over, unless all clients are pinned.
        let pinned = if self.pinned_clients < self.concurrency { self.pinned_clients } else { 0 };
        let max = self.concurrency.saturating_sub(if fraction < 1.0 { pinned + 1 } else { 0 });
        let count = (fraction * self.concurrency as f64).round() as u64;
        (self.has_strict_clients && min <= max).then(|| count.clamp(min, max))
    }

    /// Returns the mix of one client. The strict clients come first.
    pub(super) fn mix_of(&self, thread: u64) -> Mix {
        let mut mix = if self.workload == Workload::Cart { self.mix } else { self.mix.plain() };
        if self.workload == Workload::Set {
            mix.removes = 0.0;
        }
        let Some(count) = self.strict_clients() else { return mix };
        Mix { strict: if thread < count { 1.0 } else { 0.0 }, ..mix }
    }

    /// Returns the index of a client's fixed node, modulo the number of members. Pinned clients
    /// take consecutive nodes. Of the others, only every second one has a fixed node.
    pub(super) fn fixed_node(&self, thread: u64) -> Option<u64> {
        let unpinned = self.concurrency.saturating_sub(self.pinned_clients);
        match thread.checked_sub(unpinned) {
            Some(rank) => Some(unpinned / 2 + rank),
            None => (thread % 2 == 1).then_some(thread / 2),
        }
    }

    /// Returns whether a client uses the HTTP API. Such clients are spread evenly among the strict
    /// and the sloppy ones.
    pub(super) fn uses_http(&self, thread: u64) -> bool {
        let before =
            |thread| (thread * self.http_clients + self.concurrency / 2) / self.concurrency;
        before(thread + 1) > before(thread)
    }

    /// Returns whether a `clock` fault skews a client's clock. It does for every third client, and
    /// for the last one that uses HTTP.
    pub(super) fn is_skewed(&self, thread: u64) -> bool {
        thread.is_multiple_of(3)
            || (0..self.concurrency).rfind(|other| self.uses_http(*other)) == Some(thread)
    }

    /// Returns the options of a process's sloppy requests to any node.
    ///
    /// If zones are apart, pairs of clients live in them in turn, as they prefer the nodes in turn.
    pub(super) fn options_of(&self, process: u64) -> CallOptions {
        let pair = (process % self.concurrency / 2) as usize;
        let zone = (!self.zone_latency.is_zero()).then(|| ZoneNumber(pair % self.schedule.zones));
        let Self { r, w, timeout, .. } = *self;
        CallOptions { zone, node: None, only: false, is_http: false, strict: false, r, w, timeout }
    }

    /// Returns the shortest timeout within which a loaded cluster must complete a write.
    ///
    /// Guarantees: "A write may take a second, plus four round trips between zones"
    pub fn min_timeout(latency: &ZoneLatency) -> Duration {
        Duration::from_secs(1) + 4 * latency.max_round_trip()
    }

    /// Returns the quorums by which write availability is judged, for nodes that wait for
    /// at least `fallback_after` before they try a fallback.
    ///
    /// Returns `None` if the workload has no carts, or the timeout is below [`Self::min_timeout`].
    pub fn quorums(&self, fallback_after: Duration) -> Option<Quorums> {
        let round_trip = self.zone_latency.max_round_trip();
        if !self.workload.has_carts() || self.timeout < Self::min_timeout(&self.zone_latency) {
            return None;
        }

        let Schedule { nodes, zones, .. } = self.schedule;
        let by_zone = self.spread == Spread::Zone;
        let majority = majority(self.n);
        let mut size = self.w.unwrap_or(majority);
        // Timers may follow the standing latency. One that a fault has inflated is no excuse.
        let mut per_skip = hedge_delay(2 * round_trip, HEDGE_DELAY, self.timeout)
            + fallback_delay(round_trip, fallback_after);
        let has_registers = self.workload.bucket() != CART_BUCKET;
        if has_registers {
            // A write is a get and a put, which share the timeout.
            size = size.max(self.r.unwrap_or(majority));
            per_skip *= 2;
        }

        let sloppy = SloppyQuorum {
            size: size.into(),
            domains: (0..nodes).map(|node| if by_zone { node % zones } else { node }).collect(),
            // The other half of the timeout is left for the write itself.
            max_skipped: (self.timeout / 2).div_duration_f64(per_skip) as usize,
        };

        // With fewer zones than replicas, one owner may be the only one in its zone.
        let owners = nodes.min(self.n.into());
        let domains = if by_zone { owners.min(zones) } else { owners };
        let max_unavailable = domains.checked_sub(size.max(majority).into());

        let timeout_ns = i64::try_from(self.timeout.as_nanos()).unwrap_or(i64::MAX);
        Some(Quorums { timeout_ns, max_unavailable, sloppy: Some(sloppy), has_registers })
    }
}
