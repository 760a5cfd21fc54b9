//! The final phase of a campaign: heal all faults, wait for convergence, read every cart.
//!
//! Replicas may legitimately differ until the cluster is quiet. To test for that, every cart is
//! read with R = N, which also triggers read repair, and then from each node's local copy. A cart
//! is quiet when all owners (primary replicas) store the same object and no other node stores a
//! copy or a hint. Only then are the final reads recorded for the checker.
//!
//! Before the first read with R = N, the local copies are read once to count under-replicated
//! additions. Read repair would hide them afterwards.
//!
//! In a black-box store, a cart is quiet when reads through all nodes return the same items.
//!
//! Only gateways can find the records of items, so the `items` workload relies on the cluster's own
//! report that it is quiet, and then scans its tables. The cas workloads also rely on that report,
//! and then read every key.

use std::time::Duration;

use cartwheel_checker::cart::{CartValue, Item};
use futures::{
    future::join_all,
    stream::{self, StreamExt},
};

use crate::{
    cluster::{Action, CallError, LocalCopy},
    driver::{Campaign, Clients, plan::majority},
    fault::NodeNumber,
    history::{Invocation, LiveAddition},
    workload::{CallOptions, Shown},
};

/// The interval between convergence checks.
const CHECK_EVERY: Duration = Duration::from_millis(100);
/// The maximum number of attempts of a final read.
const FINAL_TRIES: usize = 5;
/// The number of checks before an addition counts as under-replicated. Nodes are read one by one,
/// so a single check can miss a copy that is being handed off.
const REPLICATION_CHECKS: usize = 3;
/// The maximum number of carts or reasons listed in an error.
pub(super) const MAX_NAMED: usize = 5;

/// The outcome of the final phase.
#[derive(Debug)]
pub struct FinalPhase {
    /// The reasons why the history is inconclusive, if any.
    pub missing: Vec<String>,
    /// The time from healing until the cluster was quiet.
    pub quiet_after: Option<Duration>,
    /// The number of acknowledged additions that were on fewer nodes than their quorum before any
    /// read with r = n; `None` if that is not known.
    pub under_replicated: Option<u64>,
}

/// One of the final reads.
struct FinalRead {
    cart: String,
    node: NodeNumber,
    /// Whether this is a local read instead of a quorum read through the node.
    local: bool,
}

impl FinalPhase {
    /// Returns an inconclusive outcome with the given reasons.
    pub fn unknown(missing: Vec<String>) -> Self {
        Self { missing, quiet_after: None, under_replicated: None }
    }
}

impl Campaign<'_> {
    /// Repeats a final read until it succeeds, at most [`FINAL_TRIES`] times.
    pub(super) async fn retry_final_read(
        &self,
        read: impl AsyncFn() -> Result<(), CallError>,
    ) -> Result<(), CallError> {
        for _ in 1..FINAL_TRIES {
            if read().await.is_ok() {
                return Ok(());
            }
            self.cluster.sleep_until(self.cluster.now() + CHECK_EVERY).await;
        }
        read().await
    }

    /// Heals the cluster, waits for convergence and runs the final reads. `processes` holds each
    /// client's current process id.
    pub(super) async fn final_phase(&self, processes: &[u64], clients: &Clients<'_>) -> FinalPhase {
        let Campaign { cluster, plan, recorder, stop, .. } = *self;
        let interrupted =
            || FinalPhase::unknown(vec!["interrupted before the final reads".to_owned()]);
        recorder.nemesis(cluster.now(), "heal", "everything");
        if let Err(error) = cluster.heal().await {
            return FinalPhase::unknown(vec![format!("the cluster does not heal: {error:#}")]);
        }
        recorder.nemesis(cluster.now(), "heal", "everything");
        let healed = cluster.now();
        match stop.unless(cluster.ready()).await {
            None => return interrupted(),
            Some(Err(error)) => return FinalPhase::unknown(vec![format!("{error:#}")]),
            Some(Ok(())) => {}
        }
        let deadline = healed + plan.quiet_within;
        // Count before hinted handoff and repair hide the missing copies.
        let Some(under_replicated) = stop.unless(self.count_under_replicated()).await else {
            return interrupted();
        };
        let Some(missing) = stop.unless(self.wait_for_quiet(deadline)).await else {
            return interrupted();
        };
        if !missing.is_empty() {
            return FinalPhase { under_replicated, ..FinalPhase::unknown(missing) };
        }
        let quiet_after = Some(cluster.now().saturating_sub(healed));
        let reads = async {
            match clients {
                Clients::Carts => self.read_everything(processes).await,
                Clients::Items(items) => items.read_everything(processes[0]).await,
                Clients::Registers(registers) => registers.read_everything(processes[0]).await,
            }
        };
        match stop.unless(reads).await {
            None => interrupted(),
            Some(missing) => FinalPhase { missing, quiet_after, under_replicated },
        }
    }

    /// Waits for convergence at a quiet point, while clients are paused and no fault is active. On
    /// timeout, returns the reasons why the cluster is not quiet.
    pub(super) async fn quiet_point(&self) -> Vec<String> {
        let deadline = self.cluster.now() + self.plan.quiet_within;
        match self.cluster.ready().await {
            Ok(()) => self.wait_for_quiet(deadline).await,
            Err(error) => vec![format!("{error:#}")],
        }
    }

    /// Waits until the cluster is settled and every cart has converged. Returns the problems that
    /// remain at the deadline.
    async fn wait_for_quiet(&self, deadline: Duration) -> Vec<String> {
        let unsettled = self.wait_until_settled(deadline).await;
        if !unsettled.is_empty() || !self.plan.workload.has_carts() {
            return unsettled;
        }
        self.wait_for_quiet_carts(deadline).await
    }

    async fn wait_until_settled(&self, deadline: Duration) -> Vec<String> {
        let mut reported = Vec::new();
        let mut on_wait = |waits_for: &[String]| {
            if waits_for != reported {
                self.recorder.nemesis(self.cluster.now(), "waits-for", waits_for.join("; "));
                reported = waits_for.to_vec();
            }
        };
        loop {
            let left = deadline.saturating_sub(self.cluster.now());
            let mut unsettled = self.cluster.unsettled(left, &mut on_wait).await;
            if unsettled.is_empty() {
                return unsettled;
            }
            on_wait(&unsettled);
            if self.cluster.now() >= deadline {
                let seconds = self.plan.quiet_within.as_secs();
                unsettled.truncate(MAX_NAMED);
                unsettled.insert(0, format!("cluster not settled within {seconds} s"));
                return unsettled;
            }
            self.cluster.sleep_until(self.cluster.now() + CHECK_EVERY).await;
        }
    }

    /// Counts the acknowledged additions that are on fewer nodes than their write quorum. Returns
    /// `None` if a local copy cannot be read, or if the schedule loses disks or changes members,
    /// which legitimately moves copies.
    async fn count_under_replicated(&self) -> Option<u64> {
        let mut faults = self.plan.schedule.faults.iter().map(|planned| &planned.fault);
        let is_opaque = !self.plan.workload.has_carts() || self.cluster.is_black_box();
        if is_opaque || faults.any(|fault| fault.cost().moves_copies()) {
            return None;
        }
        let checks = self.recorder.carts().into_iter().map(|cart| async move {
            let mut under_replicated = self.recorder.kept(&cart);
            for check in 0..REPLICATION_CHECKS {
                if under_replicated.is_empty() {
                    break;
                }
                if check > 0 {
                    self.cluster.sleep_until(self.cluster.now() + CHECK_EVERY).await;
                }
                under_replicated = self.retain_under_replicated(&cart, under_replicated).await?;
            }
            Some(under_replicated.len() as u64)
        });
        let counts: Vec<Option<u64>> =
            stream::iter(checks).buffer_unordered(self.plan.concurrency as usize).collect().await;
        counts.into_iter().sum()
    }

    /// Returns the `additions` that are still on too few nodes.
    async fn retain_under_replicated(
        &self,
        cart: &str,
        mut additions: Vec<LiveAddition>,
    ) -> Option<Vec<LiveAddition>> {
        let mut copies = Vec::new();
        for node in self.cluster.members() {
            copies.push(self.local_copy(cart, node).await.ok()?.0.items);
        }
        additions.retain(|addition| {
            let shows = |items: &&Vec<Item>| items.iter().any(|i| i.add_id == addition.add_id);
            let majority = majority(self.plan.n);
            let needed = self.plan.w.filter(|_| !addition.strict).unwrap_or(majority);
            copies.iter().filter(shows).count() < usize::from(needed)
        });
        Some(additions)
    }

    /// Reads the contents and metadata of a node's local copy of a cart.
    async fn local_copy(&self, cart: &str, node: NodeNumber) -> Result<(Shown, LocalCopy), String> {
        let workload = self.plan.workload;
        let options = self.options(Some(node));
        let shown = workload.show(self.cluster, cart, Action::ReadLocal, options).await;
        let mut shown = shown.map_err(|error| format!("local copy of {node}: {error}"))?;
        let copy = shown.copy.take();
        Ok((shown, copy.ok_or_else(|| format!("{node} returned no replica metadata"))?))
    }

    async fn wait_for_quiet_carts(&self, deadline: Duration) -> Vec<String> {
        // A request that its client abandoned may stay in progress for one more timeout.
        self.cluster.sleep_until(self.cluster.now() + self.plan.timeout).await;
        let mut unquiet = self.recorder.carts();
        loop {
            let checks = unquiet.into_iter().map(|cart| async {
                let problem = self.check_quiet(&cart).await.err();
                problem.map(|problem| (cart, problem))
            });
            let problems: Vec<_> = stream::iter(checks)
                .buffer_unordered(self.plan.concurrency as usize)
                .filter_map(std::future::ready)
                .collect()
                .await;
            if problems.is_empty() {
                return Vec::new();
            }
            if self.cluster.now() >= deadline {
                return not_quiet(&problems, self.plan.quiet_within);
            }
            unquiet = problems.into_iter().map(|(cart, _)| cart).collect();
            self.cluster.sleep_until(self.cluster.now() + CHECK_EVERY).await;
        }
    }

    /// Checks that a cart is quiet. The error says why it is not.
    async fn check_quiet(&self, cart: &str) -> Result<(), String> {
        if self.cluster.is_black_box() {
            return self.check_reads_agree(cart).await;
        }
        let mut call = self.options(None).call(self.plan.workload.bucket(), cart, Action::Read);
        call.strict = true;
        let owners = self.owners(cart).await?;
        call.quorum = Some(u8::try_from(owners.len()).unwrap_or(u8::MAX));
        self.cluster.call(call).await.map_err(|error| format!("r=n: {error}"))?;
        let mut first: Option<(NodeNumber, String)> = None;
        for node in self.cluster.members() {
            let (_, copy) = self.local_copy(cart, node).await?;
            if copy.owes > 0 {
                return Err(format!("{node} has a pending handoff to {} owners", copy.owes));
            }
            if !owners.contains(&node) {
                if copy.is_stored {
                    return Err(format!("non-owner {node} still stores a copy"));
                }
                continue;
            }
            match &first {
                None => first = Some((node, copy.digest)),
                Some((other, digest)) if *digest != copy.digest => {
                    return Err(format!("the copies of {other} and {node} differ"));
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Checks that reads of a cart through all nodes return the same items.
    async fn check_reads_agree(&self, cart: &str) -> Result<(), String> {
        let mut first = None;
        for node in self.cluster.members() {
            let options = CallOptions { strict: true, ..self.options(Some(node)) };
            let shown = self.plan.workload.show(self.cluster, cart, Action::Read, options).await;
            let mut items = shown.map_err(|error| format!("read through {node}: {error}"))?.items;
            items.sort();
            let (other, expected) = first.get_or_insert_with(|| (node, items.clone()));
            if *expected != items {
                return Err(format!("reads through {other} and {node} differ"));
            }
        }
        Ok(())
    }

    /// Reads every cart locally from each owner, and with a strict quorum through each node.
    /// Returns messages for the reads that failed.
    async fn read_everything(&self, processes: &[u64]) -> Vec<String> {
        let mut reads = Vec::new();
        let mut missing = Vec::new();
        for cart in self.recorder.carts() {
            let read = |node, local| FinalRead { cart: cart.clone(), node, local };
            match self.owners(&cart).await {
                Ok(owners) => reads.extend(owners.into_iter().map(|owner| read(owner, true))),
                Err(error) => missing.push(format!("{cart}: {error}")),
            }
            reads.extend(self.cluster.members().into_iter().map(|node| read(node, false)));
        }
        let shares: Vec<Vec<&FinalRead>> = (0..processes.len())
            .map(|share| reads.iter().skip(share).step_by(processes.len()).collect())
            .collect();
        let readers = processes.iter().zip(shares).map(|(process, share)| async move {
            let mut failed = Vec::new();
            for read in share {
                if let Err(error) = self.read_finally(*process, read).await {
                    let FinalRead { cart, node, .. } = read;
                    failed.push(format!("no final read of {cart} from {node}: {error}"));
                }
            }
            failed
        });
        missing.extend(join_all(readers).await.into_iter().flatten());
        missing.truncate(MAX_NAMED);
        missing
    }

    async fn read_finally(&self, process: u64, read: &FinalRead) -> Result<(), String> {
        let FinalRead { cart, node, local } = read;
        let name = Some(node.to_string());
        let local = *local;
        let invocation = Invocation {
            node: name,
            strict: !local && !self.cluster.is_black_box(),
            final_read: true,
            local,
            ..Invocation::by(process)
        };
        let options = CallOptions { strict: !local, ..self.options(Some(*node)) };
        let value = |items| CartValue::Read { cart: cart.clone(), items };
        let mut last = String::new();
        for _ in 0..FINAL_TRIES {
            let action = if local { Action::ReadLocal } else { Action::Read };
            self.recorder.invoke(self.cluster.now(), &invocation, value(None));
            let shown = self.plan.workload.show(self.cluster, cart, action, options).await;
            let now = self.cluster.now();
            match shown {
                Ok(shown) => {
                    let invocation =
                        Invocation { digest: shown.copy.map(|copy| copy.digest), ..invocation };
                    self.recorder.ok(now, &invocation, value(Some(shown.items)));
                    return Ok(());
                }
                Err(error) => {
                    self.recorder.failed(now, &invocation, value(None), &error.message, true);
                    last = error.message;
                }
            }
            self.cluster.sleep_until(now + CHECK_EVERY).await;
        }
        Err(last)
    }

    async fn owners(&self, cart: &str) -> Result<Vec<NodeNumber>, String> {
        let owners = self.cluster.owners(self.plan.workload.bucket(), cart).await;
        owners.map_err(|error| format!("its owners are not known: {error:#}"))
    }

    fn options(&self, node: Option<NodeNumber>) -> CallOptions {
        CallOptions {
            node,
            only: true,
            strict: false,
            r: None,
            w: None,
            timeout: self.plan.timeout,
        }
    }
}

fn not_quiet(problems: &[(String, String)], timeout: Duration) -> Vec<String> {
    let seconds = timeout.as_secs();
    let mut missing = vec![format!("{} carts not quiet within {seconds} s", problems.len())];
    let named = problems.iter().take(MAX_NAMED);
    missing.extend(named.map(|(cart, problem)| format!("{cart}: {problem}")));
    missing
}
