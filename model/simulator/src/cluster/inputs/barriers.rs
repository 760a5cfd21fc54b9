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
    callers: [Option<BarrierCall>; 2],
}

/// One caller's barrier, and the writes that it must cover.
#[derive(Clone, Debug)]
pub struct BarrierCall {
    barrier: Barrier,
    writes: EarlierWrites,
}

impl Cluster {
    /// Lets the next caller poll the nodes, if that is due.
    pub(crate) fn maybe_poll_barrier(&mut self) {
        if !self.settings.runs_barriers || self.now_us < self.barriers.next_us {
            return;
        }
        self.barriers.next_us = self.now_us + POLL_US;
        self.barriers.callers.rotate_left(1);
        let mut call = self.barriers.callers[0].take().unwrap_or_else(|| self.begin_barrier());
        if !self.poll_barrier(&mut call) {
            self.barriers.callers[0] = Some(call);
        }
    }

    /// Begins a barrier for the writes that have been acknowledged so far.
    pub fn begin_barrier(&self) -> BarrierCall {
        BarrierCall { barrier: Barrier::default(), writes: self.ghost.ledger.earlier_writes() }
    }

    /// Polls every listed node once. Returns whether the barrier is complete, and then checks it.
    pub fn poll_barrier(&mut self, BarrierCall { barrier, writes }: &mut BarrierCall) -> bool {
        let _guard = self.enable_mutant();
        let Some(view) = self.newest_view().cloned() else { return false };
        let mut statuses = Vec::new();
        for node in view.listed() {
            let shards = self.host_of(node).and_then(|host| self.poll(host, barrier.request()));
            statuses.extend(shards.into_iter().flatten());
        }
        if !barrier.observe(&statuses) {
            return false;
        }
        self.counts.barriers += 1;
        let durable = |node, key: &RecordKey| {
            self.host_of(node).map_or(&Stored::Absent, |host| self.hosts[host].disk.durable(key))
        };
        let checked = self.ghost.ledger.check_barrier(writes, &view, durable);
        self.record_violation(checked);
        true
    }

    /// Allows the loss of every write so far that this barrier does not cover.
    pub fn expect_only(&mut self, call: &BarrierCall) {
        self.ghost.ledger.keep_only(&call.writes);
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
        shards.iter().map(|shard| shard.replica().barrier_status()).collect()
    }
}
