//! Faults at the leader: a schedule marks them, and the injector picks their node when they begin.

use std::collections::BTreeMap;

use crate::schedule::Schedule;

impl Schedule {
    /// Aims every second kill, pause, partition and wipe at the leader, starting with the first of
    /// each. Faults that begin together keep their nodes, which must be distinct.
    #[must_use]
    pub fn with_faults_at_leader(mut self) -> Self {
        let mut counts = BTreeMap::<_, u64>::new();
        for together in self.faults.chunk_by_mut(|one, next| one.at_ms == next.at_ms) {
            let [planned] = together else { continue };
            let count = counts.entry(planned.fault.nemesis().name).or_default();
            planned.at_leader = planned.fault.can_aim() && count.is_multiple_of(2);
            *count += 1;
        }
        self
    }
}
