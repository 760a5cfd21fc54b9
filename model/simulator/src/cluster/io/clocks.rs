//! The cluster's time: stamps membership messages and requests.

use cartwheel_properties::Share;
use cartwheel_protocol::{
    expiry,
    id::NodeId,
    membership::{ClusterTime, LocalTime, MemberMessage, Stamp},
    request::{Operation, Refusal, Request},
    view::View,
};

use crate::{cluster::Cluster, event::Envelope};

impl Cluster {
    /// Stamps a membership message with the sender's clock, and sends it.
    pub(crate) fn send_stamped(&mut self, host: usize, to: NodeId, message: MemberMessage) {
        let now = self.local_time(host);
        let Some(process) = &self.hosts[host].process else { return };
        let stamped = process.clock.stamp(to, message, now);
        self.send(host, to, Envelope::Member(Box::new(stamped)));
    }

    /// Requests a peer's clock, unless the node's time is agreed. It shifts no other random draw.
    pub(crate) fn query_clock(&mut self, host: usize, peer: NodeId) {
        let now = self.local_time(host);
        if let Some(query) = self.hosts[host].process.as_ref().and_then(|it| it.clock.query(now)) {
            let own_draws = (self.now_us, (peer.0 + 1) << 8);
            let last_random = std::mem::replace(&mut self.last_random, own_draws);
            self.send_stamped(host, peer, query);
            self.last_random = last_random;
        }
    }

    /// Gives a new view to a node's clock.
    pub(crate) fn set_clock_view(&mut self, host: usize, view: &View) {
        let now = self.local_time(host);
        if let Some(process) = &mut self.hosts[host].process {
            process.clock.set_view(view, now);
        }
    }

    /// Gives a received stamp to a node's clock, and checks the resulting time.
    pub(crate) fn observe_stamp(&mut self, host: usize, from: NodeId, stamp: Stamp) {
        let now = self.local_time(host);
        if let Some(process) = &mut self.hosts[host].process {
            process.clock.observe(from, stamp, now);
        }
        let is_judged = self.checks().check_cluster_time(host, now);
        if self.hosts.iter().any(|at| at.clock_ms != 0) {
            self.counts.clock_readings += Share::one(is_judged != Ok(false));
        }
        self.record_violation(is_judged.map(drop));
    }

    /// Returns the cluster's time as a node gives it to its shards.
    pub(crate) fn replica_time(&self, host: usize) -> ClusterTime {
        let now = LocalTime { wall_ms: self.clock_ms(host), monotonic_ms: self.now_us / 1_000 };
        let process = self.hosts[host].process.as_ref();
        process.map(|process| process.clock.replica_time(now)).unwrap_or_default()
    }

    /// Stamps a client's request, and checks it against the cluster's time (rule E1).
    pub(crate) fn admit(&mut self, host: usize, request: &mut Request) -> Result<(), Refusal> {
        let now = self.local_time(host);
        if let Operation::Put { time_us, .. } = &mut request.operation {
            *time_us = now.wall_ms * 1_000 + self.now_us % 1_000;
        }
        let Some(process) = &self.hosts[host].process else { return Ok(()) };
        let view = process.membership.view();
        let Some(bucket) = view.and_then(|view| view.bucket(&request.key.bucket)) else {
            return Ok(());
        };
        expiry::admit(request, bucket, &process.clock, now)
    }

    /// Reads a node's clocks, and records the node if its wall clock is wrong.
    fn local_time(&mut self, host: usize) -> LocalTime {
        if self.hosts[host].clock_ms != 0 {
            self.ghost.wrong_clocks.insert(self.hosts[host].id());
        }
        LocalTime { wall_ms: self.clock_ms(host), monotonic_ms: self.now_us / 1_000 }
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_properties::Property;

    use super::*;
    use crate::Settings;

    const DAY_MS: i64 = 86_400_000;

    #[test]
    fn gossip_gives_every_node_the_time_despite_a_wrong_clock() {
        for nodes in [3, 64] {
            let mut cluster = Cluster::new(Settings::new(1, nodes)).expect("the layout forms");
            cluster.set_clock(0, DAY_MS);
            cluster.run_until(10_000 * u64::from(cluster.settings.gossip_every_ms));
            assert_eq!(cluster.violation(), None);
            for host in 0..nodes {
                let now = cluster.local_time(host);
                let time = cluster.hosts[host].process.as_ref().expect("it runs").clock.time(now);
                let error_ms = time.unix_ms.abs_diff(cluster.wall_clock_ms());
                assert!(time.is_agreed && error_ms < 100, "host {host} of {nodes}: {time:?}");
            }
        }
    }

    #[test]
    fn a_wrong_time_is_detected() {
        let mut cluster = Cluster::new(Settings::new(1, 3)).expect("the layout forms");
        (0..2).for_each(|host| cluster.set_clock(host, DAY_MS));
        cluster.run_until(10_000_000);
        assert_eq!(cluster.violation(), None, "two wrong clocks are excused");
        cluster.ghost.wrong_clocks.clear();
        let now = cluster.local_time(2);
        let violated = cluster.checks().check_cluster_time(2, now).map_err(|of| of.property);
        assert_eq!(violated, Err(Property::NoClockDecidesAlone));
    }

    #[test]
    fn an_upper_bound_in_the_past_is_detected_without_agreement() {
        let mut cluster = Cluster::new(Settings::new(1, 2)).expect("the layout forms");
        cluster.set_clock(0, -DAY_MS);
        cluster.set_clock(1, -2 * DAY_MS);
        cluster.run_until(10_000_000);
        let now = cluster.local_time(0);
        cluster.ghost.wrong_clocks.clear();
        let why =
            cluster.checks().check_cluster_time(0, now).expect_err("both clocks are slow").why;
        assert!(why.ends_with("in the past"), "{why}");
    }
}
