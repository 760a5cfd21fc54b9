//! The final phase of a campaign: heal all faults, wait for convergence, take the final reads, and
//! check that every member accepts a write.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use cartwheel_checker::cart::CartValue;
use cartwheel_environment::rng::Rng;
use futures::future::join_all;

use crate::{
    cluster_api::CallError,
    executor::{Campaign, Clients, Repair, final_reads::Health, plan::majority},
    fault::NodeNumber,
    workload::{CallOptions, Carts, Generator, VersionCounts},
};

/// The cart to which each member must accept a write after healing. It is not in the history.
pub const PROBE_CART: &str = "probe";
/// The base label of the probes' random streams.
const PROBES: u64 = 0x0960_be00;
/// The interval between convergence checks.
pub(super) const CHECK_EVERY: Duration = Duration::from_millis(100);
/// The maximum number of attempts of a final read.
pub(super) const FINAL_TRIES: usize = 5;
/// The number of checks before an addition counts as under-replicated. Nodes are read one by one,
/// so a single check can miss a copy that is being handed off.
const REPLICATION_CHECKS: usize = 3;
/// The maximum number of carts or reasons listed in an error.
pub(super) const MAX_NAMED: usize = 5;

/// The outcome of the final phase.
#[derive(Debug, Default)]
pub struct FinalPhase {
    /// The reasons why the history is inconclusive, if any.
    pub missing: Vec<String>,
    /// What repair achieved, if the campaign is measured.
    pub repair: Option<Repair>,
    /// The time from healing until the cluster was quiet.
    pub quiet_after: Option<Duration>,
    /// The number of acknowledged additions that were on fewer nodes than their quorum right after
    /// healing; `None` if that is not known.
    pub under_replicated: Option<u64>,
    /// See [`Results::missing_by_node`](super::Results::missing_by_node).
    pub missing_by_node: BTreeMap<NodeNumber, Option<u64>>,
}

impl FinalPhase {
    /// Returns an inconclusive outcome with the given reasons.
    pub fn unknown(missing: Vec<String>) -> Self {
        Self { missing, ..Self::default() }
    }
}

impl Campaign<'_> {
    /// Runs the final phase. `processes` holds each client's current process id.
    pub(super) async fn final_phase(&self, processes: &[u64], clients: &Clients<'_>) -> FinalPhase {
        let Campaign { cluster, recorder, stop, .. } = *self;
        recorder.nemesis(cluster.now(), "heal", "everything");
        if let Err(error) = cluster.heal().await {
            return FinalPhase::unknown(vec![format!("the cluster does not heal: {error:#}")]);
        }
        recorder.nemesis(cluster.now(), "heal", "everything");
        let outcome = stop.unless(self.after_healing(processes, clients)).await;
        outcome.unwrap_or_else(|| {
            FinalPhase::unknown(vec!["interrupted before the final reads".to_owned()])
        })
    }

    async fn after_healing(&self, processes: &[u64], clients: &Clients<'_>) -> FinalPhase {
        let Campaign { cluster, plan, .. } = *self;
        let repair = self.measure_repair().await;
        // A write that is stranded in a hint is not lost.
        if let Err(error) = cluster.enable_mechanisms().await {
            return FinalPhase::unknown(vec![format!("the nodes do not restart: {error:#}")]);
        }

        let healed = cluster.now();
        let not_ready = cluster.ready().await.err().map(|error| format!("{error:#}"));
        // Count before hinted handoff and repair hide the missing copies.
        let under_replicated = self.count_under_replicated().await;

        let (health, mut missing) = match not_ready {
            Some(reason) => (Health::NotReady, vec![reason]),
            None => {
                let reasons = self.wait_until_settled(healed + plan.quiet_within).await;
                (if reasons.is_empty() { Health::Settled } else { Health::Unsettled }, reasons)
            }
        };

        let mut outcome = match clients {
            Clients::Carts => self.read_carts(processes, health, healed).await,
            Clients::Registers(registers) => {
                let is_settled = health == Health::Settled;
                let quiet_after = is_settled.then(|| cluster.now().saturating_sub(healed));
                let missing = registers.read_everything(processes[0]).await;
                FinalPhase { missing, quiet_after, ..FinalPhase::default() }
            }
        };
        missing.append(&mut outcome.missing);

        // A cluster that has shrunk below N members may have no write quorum left.
        // Guarantees: "a write needs any W reachable nodes"
        let has_shrunk = cluster.members().len() < plan.schedule.nodes.min(plan.n.into());
        if missing.is_empty() && !has_shrunk {
            let probes = cluster.members().into_iter().map(|node| self.probe(node, clients));
            missing.extend(join_all(probes).await.into_iter().filter_map(Result::err));
        }
        FinalPhase { missing, repair, under_replicated, ..outcome }
    }

    /// Repeats a final read until it succeeds, at most [`FINAL_TRIES`] times.
    pub(super) async fn retry_final_read<E>(
        &self,
        read: impl AsyncFn() -> Result<(), E>,
    ) -> Result<(), E> {
        for _ in 1..FINAL_TRIES {
            if read().await.is_ok() {
                return Ok(());
            }
            self.cluster.sleep_until(self.cluster.now() + CHECK_EVERY).await;
        }
        read().await
    }

    /// Writes through a node until it accepts a write, for at most `quiet_within`.
    async fn probe(&self, node: NodeNumber, clients: &Clients<'_>) -> Result<(), String> {
        let Campaign { cluster, plan, epoch, .. } = *self;
        let deadline = cluster.now() + plan.quiet_within;
        let rng = Rng::of(plan.seed, PROBES + node.0 as u64);
        let mut generator = Generator::new(rng, plan.mix, Arc::new(Carts::new(1, 1)), epoch);
        let item = generator.item(cluster.now());
        let mut addition = CartValue::Add { cart: PROBE_CART.to_owned(), item };
        let options = CallOptions { r: plan.r, w: plan.w, ..self.only_at(node) };
        let versions = VersionCounts::default();

        loop {
            let is_last = cluster.now() >= deadline;
            let written: Result<(), CallError> = match clients {
                Clients::Carts => plan
                    .workload
                    .execute(cluster, &addition, options, None, &versions)
                    .await
                    .map(drop),
                Clients::Registers(registers) => registers.probe(node, options).await,
            };
            let Err(error) = written else { return Ok(()) };

            if is_last {
                let seconds = plan.quiet_within.as_secs();
                return Err(format!(
                    "after healing, {node} took no write for {seconds} s: {error}"
                ));
            }

            let renewed = error.floor_ms.and_then(|floor_ms| generator.renew(&addition, floor_ms));
            addition = renewed.unwrap_or(addition);
            cluster.sleep_until(cluster.now() + CHECK_EVERY).await;
        }
    }

    /// Counts the acknowledged additions that are on fewer nodes than their write quorum. Returns
    /// `None` if a local copy cannot be read, or if copies have moved.
    async fn count_under_replicated(&self) -> Option<u64> {
        let Campaign { cluster, plan, recorder, .. } = *self;
        if !plan.workload.has_carts() || cluster.is_black_box() || self.moves_copies() {
            return None;
        }
        // The first check has no suspects yet, and takes all additions of each cart in turn.
        let mut carts = recorder.carts();
        carts.retain(|cart| !recorder.kept(cart).is_empty());
        let mut suspects = BTreeMap::new();
        for check in 0..REPLICATION_CHECKS {
            if check > 0 && !carts.is_empty() {
                cluster.sleep_until(cluster.now() + CHECK_EVERY).await;
            }
            for (cart, copies) in self.survey(carts).await {
                if !copies.failures.is_empty() {
                    return None;
                }
                let mut additions = suspects.remove(&cart).unwrap_or_else(|| recorder.kept(&cart));
                additions.retain(|addition| {
                    let needed = plan.w.filter(|_| !addition.strict).unwrap_or(majority(plan.n));
                    let holders = copies.answers.values().filter(|it| it.has(&addition.add_id));
                    holders.count() < usize::from(needed)
                });
                if !additions.is_empty() {
                    suspects.insert(cart, additions);
                }
            }
            carts = suspects.keys().cloned().collect();
        }
        Some(suspects.values().map(|additions| additions.len() as u64).sum())
    }

    /// Whether the schedule loses disks or changes members, so that an acknowledged write may be
    /// on fewer members than its quorum.
    pub(super) fn moves_copies(&self) -> bool {
        self.plan.schedule.faults.iter().any(|planned| planned.fault.cost().moves_copies())
    }

    /// Returns the options of a sloppy request to one node, without failover.
    pub(super) fn only_at(&self, node: NodeNumber) -> CallOptions {
        CallOptions { node: Some(node), only: true, ..CallOptions::new(self.plan.timeout) }
    }
}
