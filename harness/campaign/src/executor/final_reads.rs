//! The final reads of carts.
//!
//! The checker takes a final read as the store's last word, so a cart gets only those reads whose
//! result further repair could not excuse. The additions of a cart without any are unknown.
//!
//! Guarantees: "Once faults end, all owners of a key converge on the same state." That names no
//! deadline, so slow repair gives an unknown verdict, and never a valid one.

use std::{collections::BTreeMap, time::Duration};

use cartwheel_checker::cart::CartValue;
use futures::future::join_all;

use crate::{
    cluster_api::{Action, Call},
    executor::{
        Campaign, FinalPhase,
        convergence::{Copies, ItemHash, Survey},
        final_phase::MAX_NAMED,
        plan::majority,
    },
    fault::NodeNumber,
    history::Invocation,
    workload::{CallOptions, Workload},
};

/// The cause of a stall in which the machine's disk was nearly full, so that nodes may have refused
/// writes and repairs.
pub const LOW_DISK: &str = "low-disk";

/// The state of the cluster after healing.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Health {
    /// The cluster reports no pending work.
    Settled,
    /// The nodes are ready, and report pending work.
    Unsettled,
    /// A node did not become ready.
    NotReady,
}

/// What the wait for convergence has shown.
#[derive(Clone, Copy, Debug)]
struct Waited {
    is_settled: bool,
    /// Whether no copy has changed for a whole `quiet_within`.
    is_stuck: bool,
    /// Whether the copies are stuck, and slow repair cannot explain that.
    has_repair_ended: bool,
}

/// The final reads of one cart.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Reads {
    /// The cart is quiet: each replica is read, and then the cart through each node.
    All,
    /// The replicas have diverged. Each is read, and no quorum read repairs them.
    Replicas,
    /// The cart is read through the nodes that answer, and its replicas are not compared.
    ThroughNodes,
    /// The same with R = N: the owners have not converged yet, but together they have every write.
    FromAllOwners,
    /// Repair may still change the result.
    None,
}

impl Campaign<'_> {
    /// Waits for the carts to converge after the faults were `healed`, and takes the final reads.
    pub(super) async fn read_carts(
        &self,
        processes: &[u64],
        health: Health,
        healed: Duration,
    ) -> FinalPhase {
        let mut survey = self.first_survey().await;
        let waited = self.wait_for_repair(&mut survey, health).await;
        let is_quiet = waited.is_settled && survey.values().all(|it| it.problem().is_none());
        let quiet_after = is_quiet.then(|| self.cluster.now().saturating_sub(healed));
        let lacking = if is_quiet { BTreeMap::new() } else { self.lacking(&survey) };

        let reads = |cart: &str, copies: &Copies| self.reads_of(cart, copies, waited);
        let undecided = survey.iter().filter(|(cart, it)| reads(cart, it) != Reads::Replicas);
        let mut missing = self.not_quiet(undecided);
        if let Some(interval) = self.plan.repair_interval
            && interval >= self.plan.quiet_within
            && survey.iter().any(|(cart, copies)| {
                copies.difference().is_some() && reads(cart, copies) != Reads::Replicas
            })
        {
            let seconds = interval.as_secs();
            missing
                .insert(0, format!("to judge divergence, raise --quiet-within above {seconds} s"));
        }

        let survey = &survey;
        let readers = processes.iter().enumerate().map(|(share, process)| async move {
            let mut failed = Vec::new();
            for (cart, copies) in survey.iter().skip(share).step_by(processes.len()) {
                failed.extend(self.read_cart(*process, cart, copies, reads(cart, copies)).await);
            }
            failed
        });
        missing.extend(join_all(readers).await.into_iter().flatten().take(MAX_NAMED));
        FinalPhase { missing, quiet_after, missing_by_node: lacking, ..FinalPhase::default() }
    }

    async fn wait_for_repair(&self, survey: &mut Survey, health: Health) -> Waited {
        let Campaign { cluster, plan, recorder, .. } = *self;
        let outlasts_repair = plan.repair_interval.is_some_and(|it| plan.quiet_within > it);
        let stalls = recorder.stalls().len();
        if health == Health::Settled {
            let is_stuck = self.watch(survey, |copies| copies.problem().is_some()).await.is_stuck;
            let had_space = recorder.stalls()[stalls..].iter().all(|it| it.cause != LOW_DISK);
            let has_repair_ended =
                is_stuck && had_space && (cluster.reports_repair() || outlasts_repair);
            return Waited { is_settled: true, is_stuck, has_repair_ended };
        }
        // The cluster says that it is still working, so it takes more to show that it is not.
        let is_stuck = (health == Health::Unsettled || cluster.is_black_box())
            && outlasts_repair
            && !self.moves_copies()
            && self.watch(survey, |_| true).await.is_stuck;
        let has_repair_ended = is_stuck && recorder.stalls().len() == stalls;
        Waited { is_settled: false, is_stuck, has_repair_ended }
    }

    fn reads_of(&self, cart: &str, copies: &Copies, waited: Waited) -> Reads {
        let Campaign { cluster, plan, .. } = *self;
        let differs = copies.difference().is_some();
        if differs && copies.failures.is_empty() && waited.has_repair_ended {
            return Reads::Replicas;
        }
        let is_decided = if cluster.is_black_box() {
            (waited.is_settled || waited.has_repair_ended)
                && (!differs || waited.is_stuck && self.agree_on_removals(cart, copies))
        } else if waited.is_settled && copies.problem().is_none() {
            return Reads::All;
        } else if (waited.is_settled || cluster.reports_repair() && !self.moves_copies())
            && copies.is_complete_on_owners()
        {
            return Reads::FromAllOwners;
        } else {
            // An acknowledged write is on W nodes. If fewer are silent, then one that answered has
            // it, and so have all owners that agree, since there is no hint.
            let majority = majority(plan.n);
            let w = plan.w.unwrap_or(majority).min(majority);
            cluster.reports_repair()
                && !self.moves_copies()
                && copies.failures.len() < w.into()
                && copies.of_owners().count() >= majority.into()
                && !differs
                && copies.leftover().is_none()
        };
        if is_decided { Reads::ThroughNodes } else { Reads::None }
    }

    /// Whether the copies differ only in additions that no client has tried to remove. A lagging
    /// copy then cannot pass for a resurrection.
    fn agree_on_removals(&self, cart: &str, copies: &Copies) -> bool {
        let kept = self.recorder.kept(cart);
        let is_kept = |item: &ItemHash| kept.iter().any(|addition| item.is(&addition.add_id));
        let all = || copies.answers.values().map(|shown| &shown.items);
        all().flatten().all(|item| is_kept(item) || all().all(|items| items.contains(item)))
    }

    /// Counts the acknowledged additions that each member lacks in the carts that it owns.
    fn lacking(&self, survey: &Survey) -> BTreeMap<NodeNumber, Option<u64>> {
        let mut lacking = BTreeMap::new();
        for (cart, copies) in survey {
            let kept = self.recorder.kept(cart);
            for (node, shown) in copies.of_owners() {
                let absent = kept.iter().filter(|addition| !shown.has(&addition.add_id));
                if let Some(count) = lacking.entry(*node).or_insert(Some(0)) {
                    *count += absent.count() as u64;
                }
            }
            lacking.extend(copies.failures.keys().map(|node| (*node, None)));
        }
        lacking
    }

    /// Records the final reads of a cart. Returns messages for those that failed.
    async fn read_cart(
        &self,
        process: u64,
        cart: &str,
        copies: &Copies,
        reads: Reads,
    ) -> Vec<String> {
        let Campaign { cluster, recorder, .. } = *self;
        let invocation = |node: NodeNumber, local: bool| Invocation {
            node: Some(node.to_string()),
            strict: !local && !cluster.is_black_box(),
            final_read: true,
            local,
            ..Invocation::by(process)
        };

        let mut planned = Vec::new();
        if matches!(reads, Reads::All | Reads::Replicas) {
            planned.extend(copies.replicas().into_iter().map(|node| (node, true)));
        }
        if matches!(reads, Reads::All | Reads::ThroughNodes | Reads::FromAllOwners) {
            planned.extend(copies.answers.keys().map(|node| (*node, false)));
            // The checker must know of the nodes that may hold what the others lack.
            for (node, error) in &copies.failures {
                let error = match cluster.down_since(*node) {
                    Some(time) => cartwheel_checker::cart::down_since(time),
                    None => error.as_str().into(),
                };
                recorder.unanswered_read(cluster.now(), &invocation(*node, false), cart, error);
            }
        }

        let mut failed = Vec::new();
        let quorum = (reads == Reads::FromAllOwners).then_some(copies.owners.len() as u8);
        for (node, local) in planned {
            let read =
                async || self.read_finally(invocation(node, local), cart, node, quorum).await;
            if let Err(error) = self.retry_final_read(read).await {
                failed.push(format!("no final read of {cart} from {node}: {error}"));
            }
        }
        failed
    }

    async fn read_finally(
        &self,
        mut invocation: Invocation,
        cart: &str,
        node: NodeNumber,
        quorum: Option<u8>,
    ) -> Result<(), String> {
        let Campaign { cluster, plan, recorder, .. } = *self;
        let value = |items| CartValue::Read { cart: cart.to_owned(), items };
        recorder.invoke(cluster.now(), &invocation, value(None));
        let shown = if invocation.local {
            self.copy(cart, node).await
        } else {
            let options = CallOptions { strict: true, ..self.only_at(node) };
            let call = options.call(plan.workload.bucket(), cart, Action::Read);
            let shown = Workload::read(cluster, Call { quorum, ..call }).await;
            invocation.note_routing(cluster.last_routing());
            shown.map_err(|error| error.message)
        };
        let shown = shown.inspect_err(|error| {
            recorder.failed(cluster.now(), &invocation, value(None), error, true);
        })?;
        invocation.digest = shown.copy.map(|copy| copy.digest);
        recorder.ok(cluster.now(), &invocation, value(Some(shown.items)));
        Ok(())
    }
}
