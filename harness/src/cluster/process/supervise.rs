//! The primitives of long-running operations: membership changes, restarts and reap rounds.

use std::{
    path::Path,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant, SystemTime},
};

use anyhow::bail;
use cartwheel_campaign::{
    cluster_api::Cluster as _,
    fault::{Build, Fault, NodeNumber},
    operator::Job,
};
use cartwheel_client::{
    Connection, NodeId,
    members::{Command, Members, NewChange, StagedChange},
    reaping::made_before,
};
use cartwheel_protocol::view::View;
use futures::future::join_all;

use crate::cluster::{
    process::{NodeSlot, ProcessCluster, Role, STOP_WITHIN},
    wait_until_quiet,
};

/// The time between two polls of a change that is carried through.
const POLL_EVERY: Duration = Duration::from_millis(50);
/// Timeout for what a node knows of the members.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);
/// Timeout for staging a change.
const STAGE_WITHIN: Duration = Duration::from_secs(1);

/// One process of a node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct NodeRun {
    pub(super) slot: NodeNumber,
    pub(super) pid: u32,
}

impl ProcessCluster {
    /// Whether a node is done with its part of a rolling job.
    pub(super) async fn has_finished(&self, node: NodeNumber, job: Job) -> bool {
        let address = self.slots.lock().await.get(&node).map(|slot| slot.address);
        let Some(address) = address else { return true };
        match job {
            Job::Switch(_) if !self.has_run_long_enough(node) => false,
            Job::Restart | Job::Switch(_) => self.check_ready(node, address).await.is_ok(),
            // A run of reap rounds ends with its process.
            Job::Reap { .. } if !self.is_running(node).await => true,
            Job::Reap { .. } => self.poll_reap(node, &address.to_string()).await,
        }
    }

    /// Returns whether a node's reap run has ended, and if so, counts its rounds once.
    async fn poll_reap(&self, node: NodeNumber, address: &str) -> bool {
        let Ok(client) = self.client.connect().await else { return false };
        let Ok(seen) = client.reaping_at(address, ANSWER_WITHIN).await else { return false };
        let has_ended = seen.permille.is_none();
        if has_ended && self.uncounted_reaps.lock().remove(&node) {
            self.reap_rounds.fetch_add(seen.rounds, Ordering::Relaxed);
        }
        has_ended
    }

    /// Counts the rounds of the runs that outlasted their turn or their fault.
    pub(super) async fn count_late_reaps(&self) {
        for (taker, address) in self.running().await {
            if self.uncounted_reaps.lock().contains(&taker.slot) {
                self.poll_reap(taker.slot, &address).await;
            }
        }
    }

    /// Whether the process in a slot runs and is not paused.
    async fn is_running(&self, node: NodeNumber) -> bool {
        self.running().await.iter().any(|(taker, _)| taker.slot == node)
    }

    /// Has a node begin a run of reap rounds, unless it is down or paused.
    pub(super) async fn begin_to_reap(&self, node: NodeNumber, older_than: Duration) -> bool {
        let running = self.running().await;
        let Some((_, address)) = running.iter().find(|(taker, _)| taker.slot == node) else {
            return false;
        };
        let Ok(client) = self.client.connect().await else { return false };
        let up_to = made_before(self.operators_clock(), older_than);
        {
            let mut newest = self.reaped_up_to.lock();
            *newest = Some(up_to).max(*newest);
        }
        let response = client.reap_at(address, Some(up_to), ANSWER_WITHIN).await;
        let has_begun = matches!(response, Ok(Ok(())));
        if has_begun {
            self.uncounted_reaps.lock().insert(node);
        }
        has_begun
    }

    /// The wall clock of the operator who has nodes reap.
    fn operators_clock(&self) -> SystemTime {
        let ahead_ms = self.operator.conditions().operator_clock_ms;
        let ahead = Duration::from_millis(ahead_ms.unsigned_abs());
        if ahead_ms < 0 { SystemTime::now() - ahead } else { SystemTime::now() + ahead }
    }

    /// Restarts a node gracefully, on another build and its binary if they are given. Returns
    /// `false` if the node is down or paused, or runs that build already.
    pub(super) async fn restart(
        &self,
        node: NodeNumber,
        switch: Option<(Build, &Path)>,
    ) -> anyhow::Result<bool> {
        let mut slots = self.slots.lock().await;
        let can_restart =
            |slot: &&mut NodeSlot| slot.is_in_use() && slot.is_running() && !slot.is_corrupt;
        let Some(slot) = slots.get_mut(&node).filter(can_restart) else { return Ok(false) };
        match switch {
            Some((build, _)) if build == slot.process.build() => return Ok(false),
            Some((build, binary)) => slot.process.set_build(build, binary),
            None => {}
        }
        if let Some(exit) = slot.process.stop(STOP_WITHIN).await? {
            self.record_exit(node, exit);
        }
        slot.process.start()?;
        Ok(true)
    }

    /// Learns who is a member, and shows the newest view to the operator.
    pub(super) async fn poll_members(&self) -> anyhow::Result<()> {
        let reports = self.reports().await;
        self.adopt_new_nodes(&reports).await?;
        let Some(view) = self.newest_view(&reports).await else { return Ok(()) };
        self.roster.set_members(|node| view.is_member(NodeId(node)));

        // A process must keep a change that it has accepted until that is settled. To stage it
        // again meanwhile would hide a node that drops changes.
        let running = self.running().await;
        self.takers.lock().retain(|id, taker| {
            running.iter().any(|(run, _)| run == taker) && !view.change().settled.contains(id)
        });
        let is_known = |id| {
            let mut staged = reports.iter().flat_map(|(_, report)| &report.staged);
            self.takers.lock().contains_key(&id) || staged.any(|staged| staged.id == id)
        };
        self.operator.poll_changes(self, &view, is_known).await
    }

    /// Returns the newest view that these reports summarize, unless it cannot be fetched.
    async fn newest_view(&self, reports: &[(NodeRun, Members)]) -> Option<Arc<View>> {
        let seen = reports.iter().filter_map(|(run, report)| Some((run, report.view.as_ref()?)));
        let (run, seen) = seen.max_by_key(|(_, seen)| (seen.layout, seen.next.is_some()))?;
        let known = self.operator.changes().view().cloned();
        if known.as_ref().is_some_and(|view| view.id().to_string() == seen.id) {
            return known;
        }
        let address = self.slots.lock().await.get(&run.slot)?.address.to_string();
        let client = self.client.connect().await.ok()?;
        let fetch = async |connection: &Connection| connection.directory(ANSWER_WITHIN).await;
        Some(Arc::new(client.call_at(&address, None, ANSWER_WITHIN, fetch).await.ok()??.view))
    }

    /// Stages a change through the first node that takes it. Fails with the last refusal.
    pub(super) async fn stage_change(
        &self,
        id: u128,
        command: Command,
        accept_loss: bool,
    ) -> Result<(), String> {
        let change = StagedChange::Change { command, accept_loss, force: true };
        let change = NewChange { id, change, skips_disk_check: true };
        let client = self.client.connect().await.map_err(|error| error.to_string())?;
        let mut refused = "no node runs".to_owned();
        for (taker, address) in self.running().await {
            match client.stage_at(&address, vec![change.clone()], false, STAGE_WITHIN).await {
                Ok(Ok(_)) => {
                    self.takers.lock().insert(id, taker);
                    return Ok(());
                }
                // The others would say the same.
                Ok(Err(why)) if !why.may_retry_elsewhere() => return Err(why.to_string()),
                Ok(Err(why)) => refused = why.to_string(),
                Err(error) => refused = error.to_string(),
            }
        }
        Err(refused)
    }

    /// The runs of all nodes that can answer, with their addresses.
    async fn running(&self) -> Vec<(NodeRun, String)> {
        let slots = self.slots.lock().await;
        let run = |slot: &NodeSlot| {
            let can_answer = slot.is_in_use() && !slot.process.is_paused();
            let pid = slot.process.pid().filter(|_| can_answer)?;
            Some((NodeRun { slot: slot.number, pid }, slot.address.to_string()))
        };
        slots.values().filter_map(run).collect()
    }

    /// What every node that answers knows of the members, with the run that told it.
    pub(super) async fn reports(&self) -> Vec<(NodeRun, Members)> {
        let running = self.running().await;
        let Ok(client) = self.client.connect().await else { return Vec::new() };
        let asked = running.iter().map(|(run, address)| {
            let answer = client.members_at(address, ANSWER_WITHIN);
            async { Some((*run, answer.await.ok()?)) }
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// The membership changes that are not completed, and the nodes of which it is not known
    /// yet what became of their corrupt stores, in sentences.
    pub async fn uncompleted(&self) -> Vec<String> {
        let mut waits = self.operator.changes().waits_for();
        let slots = self.slots.lock().await;
        let drains = slots.values().filter(|slot| slot.role == Role::Drains);
        waits.extend(drains.map(|slot| format!("{} has not drained", slot.number)));
        let corrupt = slots.values().filter(|slot| slot.is_corrupt && slot.is_in_use());
        waits.extend(corrupt.map(|slot| format!("{} has a corrupt store", slot.number)));
        waits
    }

    /// Begins a membership change and polls it until it is completed.
    ///
    /// # Errors
    /// It changes nothing, fails, or is not completed in time.
    pub async fn carry_through(
        &self,
        id: usize,
        fault: impl Into<Fault>,
        within: Duration,
    ) -> anyhow::Result<()> {
        let fault = fault.into();
        if !self.begin(id, &fault).await? {
            bail!("{fault} changed nothing");
        }
        let deadline = Instant::now() + within;
        loop {
            self.poll_members().await?;
            let waits = self.uncompleted().await;
            if waits.is_empty() {
                return Ok(());
            }
            if Instant::now() > deadline {
                bail!("{fault}: not within {} s: {}", within.as_secs(), waits.join("; "));
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// Waits until the cluster is settled. Returns what it waits for after `within`.
    pub(super) async fn wait_until_settled(
        &self,
        within: Duration,
        on_wait: &mut dyn FnMut(&[String]),
    ) -> Vec<String> {
        let waits = self.uncompleted().await;
        if !waits.is_empty() {
            return waits;
        }
        let quiet = async {
            let client = self.client.connect().await.map_err(|error| vec![error.to_string()])?;
            wait_until_quiet(&client, within, on_wait).await.map_err(|not| not.waits_for)?;
            // Clients that ask for owners from here on are to know the layout.
            client.refresh().await.map_err(|error| vec![error.to_string()])
        };
        quiet.await.map_or_else(|waits| waits, |_| Vec::new())
    }
}
