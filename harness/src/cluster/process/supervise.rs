//! Supervision of long-running operations: membership changes, rolling restarts and reap rounds.

use std::{
    path::Path,
    sync::atomic::Ordering,
    time::{Duration, Instant, SystemTime},
};

use anyhow::bail;
use cartwheel_campaign::{
    cluster_api::{
        Cluster as _,
        rolling::{Job, Next, Rolling},
    },
    fault::{Build, Fault, NodeNumber},
};
use cartwheel_client::{
    members::{Members, NewChange},
    reaping::made_before,
};
use futures::future::join_all;

use crate::cluster::{
    process::{
        NodeSlot, ProcessCluster, Role, STOP_WITHIN,
        changes::{NewestView, NodeRun},
    },
    wait_until_quiet,
};

/// The time between two polls of a change that is carried through.
const POLL_EVERY: Duration = Duration::from_millis(50);
/// Timeout for what a node knows of the members.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);
/// Timeout for staging a change.
const STAGE_WITHIN: Duration = Duration::from_secs(1);

/// The result of one step of a rolling job.
enum RollingStep {
    /// A node has begun.
    Begun,
    /// A node that cannot begin now was passed over.
    Skipped,
    /// The node that has begun is not done, or was not until now.
    Waits,
    /// No node is left.
    Over,
}

impl ProcessCluster {
    /// Moves on every rolling job: the next node begins when the one before is done.
    pub(super) async fn poll_rolling(&self) -> anyhow::Result<()> {
        let ids: Vec<usize> = self.rolling().keys().copied().collect();
        for id in ids {
            self.step_rolling(id).await?;
        }
        Ok(())
    }

    /// Starts a rolling job with the first of these nodes that can begin. Returns whether there is
    /// one.
    pub(crate) async fn begin_rolling(
        &self,
        id: usize,
        job: Job,
        nodes: &[NodeNumber],
    ) -> anyhow::Result<bool> {
        self.rolling().insert(id, Rolling::new(job, nodes));
        loop {
            match self.step_rolling(id).await? {
                RollingStep::Begun => return Ok(true),
                RollingStep::Skipped => {}
                RollingStep::Waits | RollingStep::Over => return Ok(false),
            }
        }
    }

    async fn step_rolling(&self, id: usize) -> anyhow::Result<RollingStep> {
        let next =
            self.rolling().get_mut(&id).map(|rolling| (rolling.job(), rolling.next(self.now())));
        let Some((job, next)) = next else { return Ok(RollingStep::Over) };
        match next {
            Next::Nothing => Ok(RollingStep::Over),
            Next::Check(node) => {
                if self.is_done(node, job).await
                    && let Some(rolling) = self.rolling().get_mut(&id)
                {
                    rolling.done(node);
                }
                Ok(RollingStep::Waits)
            }
            Next::Begin(node) => {
                let begun = match job {
                    Job::Restart => self.restart(node, None).await?,
                    Job::Switch(to) => self.switch_binary(node, to).await?,
                    Job::Reap { older_than } => self.begin_to_reap(node, older_than).await,
                };
                if !begun {
                    return Ok(RollingStep::Skipped);
                }
                if let Some(rolling) = self.rolling().get_mut(&id) {
                    rolling.begun(node, self.now());
                }
                Ok(RollingStep::Begun)
            }
        }
    }

    /// Whether a node is done with its part of a rolling job.
    async fn is_done(&self, node: NodeNumber, job: Job) -> bool {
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
    async fn begin_to_reap(&self, node: NodeNumber, older_than: Duration) -> bool {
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
        let ahead_ms = self.wrong_clock_ms(|clock| clock.operator_s);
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

    /// Learns who is a member, stages the changes that are due, and ends the nodes that have
    /// drained.
    pub(super) async fn poll_members(&self) -> anyhow::Result<()> {
        let answers = self.reports().await;
        self.adopt_new_nodes(&answers).await?;
        let reports: Vec<Members> = answers.into_iter().map(|(_, members)| members).collect();
        let Some(view) = NewestView::of(&reports) else { return Ok(()) };
        self.roster.set_members(|node| view.lists(node));
        let running = self.running().await;
        let runs = |taker: NodeRun| running.iter().any(|(known, _)| *known == taker);
        self.changes().note_progress(view, self.now());
        let due = self.changes().due(view, Instant::now(), runs);
        for change in due {
            let id = change.id;
            let staged = self.stage(change, &running).await;
            self.changes().note_staged(id, staged);
        }
        self.end_drained(view).await
    }

    /// Stages a change through the first node that takes it. Returns that node, or what the last
    /// one said against it.
    async fn stage(
        &self,
        change: NewChange,
        running: &[(NodeRun, String)],
    ) -> Result<NodeRun, String> {
        let client = self.client.connect().await.map_err(|error| error.to_string())?;
        let mut refused = "no node runs".to_owned();
        for (taker, address) in running {
            match client.stage_at(address, vec![change.clone()], false, STAGE_WITHIN).await {
                Ok(Ok(_)) => return Ok(*taker),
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

    /// Ends the processes of former members that have drained.
    async fn end_drained(&self, view: NewestView<'_>) -> anyhow::Result<()> {
        let mut slots = self.slots.lock().await;
        for slot in slots.values_mut().filter(|slot| slot.role == Role::Drains) {
            let node = self.roster.node(slot.number);
            // A node that was removed while it was down drains only when it is back.
            let is_awaited = node.is_some_and(|node| view.lists(node) || view.drains(node));
            if is_awaited || !view.is_single() {
                continue;
            }
            if let Some(exit) = slot.process.stop(STOP_WITHIN).await? {
                self.record_exit(slot.number, exit);
            }
            slot.role = Role::Over;
            self.roster.remove(slot.number);
        }
        Ok(())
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
        let mut waits = self.changes().waits_for();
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
        if !self.begin_fault(id, &fault).await? {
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
