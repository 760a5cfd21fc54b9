//! Single-node faults: schedules in which at most one node is killed, paused or cut off at a time.

use cartwheel_environment::rng::Rng;

use crate::{
    fault::{Fault, NodeNumber, Shape},
    schedule::Schedule,
};

/// The label of the random stream that picks the isolated nodes.
const STREAM: u64 = 0x0051_461e;

impl Schedule {
    /// Turns a generated schedule of kills, pauses and partitions into one of single-node faults.
    ///
    /// Every partition isolates one node. Every fault ends after at most three quarters of the time
    /// until the next one, which leaves the rest for the node to return.
    #[must_use]
    pub fn with_single_faults(mut self) -> Self {
        let nodes: Vec<_> = (0..self.nodes).map(NodeNumber).collect();
        let mut rng = Rng::of(self.seed, STREAM);
        self.faults.dedup_by_key(|planned| planned.at_ms);
        let mut next_at_ms: Option<u64> = None;
        for planned in self.faults.iter_mut().rev() {
            if let Some(next_at_ms) = next_at_ms {
                planned.for_ms = planned.for_ms.min((next_at_ms - planned.at_ms) * 3 / 4);
            }
            next_at_ms = Some(planned.at_ms);
            if let Fault::Partition(partition) = &mut planned.fault {
                partition.shape = Shape::Isolate;
                partition.cut = Shape::Isolate.cut(&nodes, &mut rng);
            }
        }
        self
    }
}
