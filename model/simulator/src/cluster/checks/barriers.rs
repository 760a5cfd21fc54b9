//! Barriers: two callers run one barrier after another, amid the clients and the faults. Whenever
//! one completes, its claim is compared with the owners' disks (rule B1).

use cartwheel_properties::EarlierWrites;
use cartwheel_protocol::{
    Barrier, BarrierStatus, Input, PassScope, key::RecordKey, record::Stored,
};

use crate::cluster::Cluster;

/// The interval between two polls. The callers take turns.
const POLL_US: u64 = 30_000;

/// The callers of barriers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Barriers {
    next_us: u64,
    /// Each caller's barrier in progress, and the writes that it must cover.
    callers: [Option<(Barrier, EarlierWrites)>; 2],
    completed: u64,
}

impl Cluster {
    /// Lets the next caller poll the nodes, if that is due.
    pub(crate) fn maybe_poll_barrier(&mut self) {
        if !self.settings.runs_barriers || self.now_us < self.barriers.next_us {
            return;
        }
        self.barriers.next_us = self.now_us + POLL_US;
        let Some(view) = self.newest_view().cloned() else { return };
        self.barriers.callers.rotate_left(1);
        let (mut barrier, writes) = self.barriers.callers[0]
            .take()
            .unwrap_or_else(|| (Barrier::default(), self.ledger.earlier_writes()));
        let mut statuses = Vec::new();
        for node in view.listed() {
            let shards = self.host_of(node).and_then(|host| self.poll(host, barrier.request()));
            statuses.extend(shards.into_iter().flatten());
        }
        if !barrier.observe(&statuses) {
            self.barriers.callers[0] = Some((barrier, writes));
            return;
        }
        self.barriers.completed += 1;
        let durable = |node, key: &RecordKey| {
            self.host_of(node).map_or(&Stored::Absent, |host| self.hosts[host].disk.durable(key))
        };
        let checked = self.ledger.check_barrier(&writes, &view, durable);
        self.record_violation(checked);
    }

    /// Gives a request to a node's shards, and returns their statuses if the node responds.
    fn poll(&mut self, host: usize, request: Option<PassScope>) -> Option<Vec<BarrierStatus>> {
        if !self.hosts[host].is_responsive() {
            return None;
        }
        if let Some(scope) = request {
            self.notify_shards(host, &Input::Barrier(scope));
            self.settle();
        }
        let shards = &self.hosts[host].process.as_ref()?.shards;
        shards.iter().map(|shard| shard.replica.barrier_status()).collect()
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::{FreeSpace, rules::Rules};

    use super::*;
    use crate::{
        Settings,
        cluster::scripted::requests::{add_milk, key, sloppy},
    };

    /// Adds to one cart every 20 ms, and returns the number of barriers that complete meanwhile.
    fn shop(cluster: &mut Cluster, seconds: u64) -> u64 {
        let before = cluster.barriers.completed;
        for turn in 0..seconds as usize * 50 {
            let until_us = cluster.now_us + 20_000;
            cluster.request(turn % 5, sloppy(key("carts", "hot"), add_milk(until_us.into())));
            while cluster.now_us < until_us && cluster.violation.is_none() {
                cluster.outcomes.clear();
                cluster.run_until(until_us);
            }
        }
        cluster.barriers.completed - before
    }

    /// Returns a cluster in which only fallbacks have the cart, because its owners' disks are full.
    fn with_full_owners(rules: Rules) -> Cluster {
        let mut settings = Settings { shards: 2, runs_barriers: true, ..Settings::new(1, 5) };
        settings.core.rules = rules;
        let mut cluster = Cluster::new(settings).expect("the layout forms");
        cluster.run_until(1_000_000);
        let view = cluster.newest_view().expect("the nodes run").clone();
        for owner in view.owners(view.place(key("carts", "hot")).partition, 3) {
            cluster.set_space(cluster.host_of(*owner).expect("a host"), FreeSpace::Critical);
        }
        shop(&mut cluster, 2);
        cluster
    }

    #[test]
    fn barriers_wait_for_full_owners_and_then_complete_under_traffic() {
        let mut cluster = with_full_owners(Rules::sound());
        assert_eq!(shop(&mut cluster, 1), 0);
        (0..5).for_each(|host| cluster.set_full(host, false));
        assert!(shop(&mut cluster, 4) >= 4);
        assert_eq!(cluster.violation(), None);
    }

    #[cfg(feature = "mutants")]
    #[test]
    fn a_barrier_that_completes_too_early_is_detected() {
        use cartwheel_properties::Property;
        use cartwheel_protocol::rules::Mutant;

        for mutant in [Mutant::BarrierSkipsHints, Mutant::BarrierIgnoresAcks] {
            let cluster = with_full_owners(Rules::without(mutant));
            let violated = cluster.violation().map(|violation| violation.property);
            assert_eq!(violated, Some(Property::BarriersHold), "{mutant}");
        }
    }
}
