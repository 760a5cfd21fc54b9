//! Barriers: one that begins in any state, and completes, leaves every acknowledged write on all of
//! its owners (rule B1). The simulator adds traffic and faults while barriers run.

use cartwheel_protocol::{Barrier, BarrierStatus, Input, Timer};

use crate::world::World;

/// The number of polls after which a barrier counts as blocked.
const MAX_POLLS: usize = 32;

impl World {
    /// Describes an acknowledged write that an owner would lack after a barrier.
    pub(crate) fn missed_by_barrier(&self) -> Option<String> {
        let after = self.after_barrier()?;
        self.acknowledged().filter(|write| self.disks_left(write) > 0).find_map(|write| {
            let key = self.record_key(write.op);
            let lacks = |at: &usize| {
                self.setup.owns_in(*at, self.newest(), key)
                    && after.hosts[*at].disk.is_intact()
                    && after.count_holders(write.op, |holder| holder == *at) == 0
            };
            let owner = (0..self.hosts.len()).find(lacks)? + 1;
            let write = write.op;
            Some(format!("A barrier that begins now completes although n{owner} lacks {write}."))
        })
    }

    /// Loses the messages in flight and runs a barrier. Returns `None` if the barrier is blocked,
    /// or if no write has been acknowledged.
    pub(super) fn after_barrier(&self) -> Option<Self> {
        self.acknowledged().next()?;
        let mut world = self.clone();
        for node in &self.setup.nodes {
            world.network.make_mut().drop_from(*node);
        }
        let mut barrier = Barrier::default();
        for _ in 0..MAX_POLLS {
            let mut statuses: Vec<BarrierStatus> = Vec::new();
            for at in self.newest().listed().into_iter().map(|node| self.setup.index(node)) {
                if let Some(scope) = barrier.request() {
                    world.input(at, Input::Barrier(scope), &mut ());
                }
                statuses.push(world.hosts[at].replica.as_ref()?.barrier_status()?);
            }
            if barrier.observe(&statuses) {
                return (statuses[0].view.epoch() == self.newest().id().epoch()).then_some(world);
            }
            world.fire_everywhere(Timer::Recover);
            world.fire_everywhere(Timer::Barrier);
        }
        None
    }
}
