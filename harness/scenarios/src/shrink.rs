//! Shrinking: finds the fewest operations and faults, and the simplest cluster, that fail in the
//! same way.
//!
//! The simulator's random numbers depend on the time, not on earlier draws. Removing one operation
//! therefore leaves most of the run unchanged.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use cartwheel_protocol::mutants::Mutant;

use super::{Failure, Kind, Played, Scenario, play};

/// The state of minimizing a failing scenario.
pub struct Shrinking {
    /// The smallest scenario so far.
    pub scenario: Scenario,
    /// The failure of the smallest scenario.
    pub failure: Failure,
    /// The number of candidate scenarios tried.
    pub played: u64,
    mutant: Option<Mutant>,
    deadline: Instant,
}

impl Shrinking {
    /// Starts from a failed run. Returns `None` if replaying the run's recorded operations does not
    /// reproduce the failure.
    pub fn begin(
        scenario: &Scenario,
        played: &Played,
        mutant: Option<Mutant>,
        timeout: Duration,
    ) -> Option<Self> {
        let failure = played.failure.clone()?;
        let deadline = Instant::now() + timeout;
        let scenario = scenario.clone();
        let mut shrinking = Self { scenario, failure, played: 0, mutant, deadline };
        let given = shrinking.scenario.with_history(&played.history.to_events());
        shrinking.try_scenario(given).then_some(shrinking)
    }

    /// Shrinks the scenario until no simplification keeps the failure, or the deadline passes.
    pub fn run(&mut self) {
        self.drop_campaign_or_deployment();
        self.cut_end();
        loop {
            let before = self.scenario.clone();
            self.drop_faults();
            self.drop_operations();
            self.simplify_cluster();
            if self.scenario == before || Instant::now() >= self.deadline {
                return;
            }
        }
    }

    /// The number of operations and faults.
    pub fn actions(&self) -> usize {
        let operations = self.scenario.operations.as_ref().map_or(0, Vec::len);
        operations + self.scenario.schedule.faults.len() + self.scenario.deployment.len()
    }

    /// Runs a smaller scenario, and keeps it if it fails in the same way.
    fn try_scenario(&mut self, smaller: Scenario) -> bool {
        // Recorded add ids keep their skewed timestamps. Without the clock fault to explain them,
        // their correct refusal as too old would look like the original failure.
        let clocks = |scenario: &Scenario| scenario.schedule.counts().get("clock").copied();
        let has_other_clocks = clocks(&smaller) != clocks(&self.scenario);
        let is_other = self.failure.kind == Kind::Refused && has_other_clocks;
        if is_other || smaller == self.scenario || Instant::now() >= self.deadline {
            return false;
        }
        self.played += 1;
        let failure = play(&smaller, self.mutant).failure;
        let is_same = failure.as_ref().is_some_and(|failure| failure.is_like(&self.failure));
        if let Some(failure) = failure.filter(|_| is_same) {
            (self.scenario, self.failure) = (smaller, failure);
        }
        is_same
    }

    /// Keeps only the part of a scenario with a deployment that fails. The two are independent.
    fn drop_campaign_or_deployment(&mut self) {
        if self.scenario.deployment.is_empty()
            || self.try_scenario(Scenario { deployment: Vec::new(), ..self.scenario.clone() })
        {
            return;
        }
        let mut smaller = Scenario { operations: Some(Vec::new()), ..self.scenario.clone() };
        smaller.schedule.faults.clear();
        smaller.schedule.quiet_at_ms.clear();
        smaller.schedule.time_limit_ms = 1;
        self.try_scenario(smaller);
    }

    /// Repeatedly drops the second half of the run while the failure persists.
    fn cut_end(&mut self) {
        while let Some(last_us) = self.operations().last().map(|operation| operation.at_us) {
            let mut smaller = self.scenario.clone();
            let half_us = last_us / 2;
            smaller.schedule.faults.retain(|planned| planned.at_ms * 1_000 <= half_us);
            let operations = smaller.operations.iter_mut().flatten();
            let kept = operations.filter(|operation| operation.at_us <= half_us).count();
            smaller.operations.iter_mut().for_each(|all| all.truncate(kept));
            if !self.try_scenario(smaller) {
                return;
            }
        }
    }

    fn operations(&self) -> &[cartwheel_campaign::executor::PlannedOperation] {
        self.scenario.operations.as_deref().unwrap_or_default()
    }

    fn drop_faults(&mut self) {
        self.drop_from(|scenario| &mut scenario.deployment);
        self.drop_from(|scenario| &mut scenario.schedule.faults);
        self.drop_from(|scenario| &mut scenario.schedule.quiet_at_ms);
    }

    fn drop_operations(&mut self) {
        self.drop_from(|scenario| scenario.operations.get_or_insert_default());
    }

    /// Drops the elements of one of the scenario's lists that the failure does not need.
    fn drop_from<T>(&mut self, list: fn(&mut Scenario) -> &mut Vec<T>) {
        drop_parts(list(&mut self.scenario.clone()).len(), |part| {
            let mut smaller = self.scenario.clone();
            list(&mut smaller).drain(part);
            self.try_scenario(smaller)
        });
    }

    /// Tries to simplify the cluster, one setting at a time.
    fn simplify_cluster(&mut self) {
        let simpler: [fn(&mut Scenario); _] = [
            |scenario| scenario.cluster.checks_liveness = false,
            |scenario| scenario.cluster.runs_barriers = false,
            |scenario| scenario.cluster.abandons_reaps = false,
            |scenario| scenario.cluster.out_of_memory_after_ms = None,
            |scenario| scenario.cluster.clock_restart_ppm = None,
            |scenario| scenario.cluster.adversary = None,
            |scenario| scenario.cluster.adversary.iter_mut().for_each(|of| of.fill_ppm = 0),
            |scenario| scenario.cluster.adversary.iter_mut().for_each(|of| of.request_ppm = 0),
            |scenario| scenario.cluster.adversary.iter_mut().for_each(|of| of.retry_ppm = 0),
            |scenario| scenario.cluster.adversary.iter_mut().for_each(|of| of.upgrades = false),
            |scenario| scenario.cluster.adversary.iter_mut().for_each(|of| of.crash_ppm = 0),
            |scenario| scenario.cluster.adversary.iter_mut().for_each(|of| of.unfit_crash_ppm = 0),
            |scenario| scenario.cluster.adversary.iter_mut().for_each(|of| of.corrupt_ppm = 0),
            |scenario| scenario.cluster.adversary.iter_mut().for_each(|of| of.change_ppm = 0),
            |scenario| scenario.cluster.adversary.iter_mut().for_each(|of| of.block_ppm = 0),
            |scenario| scenario.cluster.adversary.iter_mut().for_each(|of| of.withhold_ppm = 0),
            |scenario| {
                scenario.cluster.adversary.iter_mut().for_each(|of| of.keeps_owners_stale = false)
            },
            |scenario| scenario.cluster.adversary.iter_mut().for_each(|of| of.hangs_disks = false),
            |scenario| scenario.cluster.neighbours = None,
            |scenario| scenario.cluster.cold_values_per_s = None,
            |scenario| scenario.clients.burst_every_ms = None,
            |scenario| scenario.clients.quorums = None,
            Scenario::use_majorities,
            |scenario| scenario.cluster.expires_last_write_wins = false,
            |scenario| scenario.cluster.uses_other = false,
            |scenario| scenario.cluster.reaping = None,
            |scenario| scenario.cluster.network = None,
            |scenario| scenario.cluster.network.iter_mut().for_each(|of| of.bytes_per_s = None),
            |scenario| scenario.cluster.zone_latency_ms.0.clear(),
            |scenario| scenario.cluster.disk = None,
            |scenario| scenario.cluster.driver = None,
            |scenario| scenario.cluster.driver.iter_mut().for_each(|of| of.turn_delay_us = 0),
            |scenario| scenario.cluster.driver.iter_mut().for_each(|of| of.page_pause_us = 0),
            |scenario| scenario.cluster.driver.iter_mut().for_each(|of| of.waiting_bytes = None),
            |scenario| scenario.cluster.encodes_messages = false,
            |scenario| scenario.cluster.shards_vary = false,
            |scenario| scenario.cluster.shards = 1,
            |scenario| scenario.cluster.partitions = 2,
            |scenario| scenario.cluster.limits.clear(),
            |scenario| scenario.cluster.tree_depth = None,
        ];
        for simplify in simpler {
            let mut smaller = self.scenario.clone();
            simplify(&mut smaller);
            self.try_scenario(smaller);
        }
        for name in self.scenario.cluster.limits.clone().into_keys() {
            let mut smaller = self.scenario.clone();
            smaller.cluster.limits.remove(&name);
            self.try_scenario(smaller);
        }
    }
}

/// Delta debugging: tries to drop ever smaller ranges from a list of `count` elements. `try_drop`
/// removes a range from the list if the failure persists without it, and returns whether it did.
pub fn drop_parts(mut count: usize, mut try_drop: impl FnMut(Range<usize>) -> bool) {
    let mut size = count.div_ceil(2);
    while size > 0 && count > 0 {
        let mut from = 0;
        while from < count {
            let to = (from + size).min(count);
            if try_drop(from..to) {
                count -= to - from;
            } else {
                from = to;
            }
        }
        size = if size == 1 { 0 } else { size.div_ceil(2) };
    }
}
