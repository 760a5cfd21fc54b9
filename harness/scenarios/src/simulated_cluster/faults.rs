//! The operator's primitives on simulated nodes, links and disks.

use std::{collections::BTreeMap, slice::from_ref, time::Duration};

use cartwheel_campaign::{
    cluster_api::Cluster as _,
    fault::{Connections, Corruption, Fault, Link, NodeNumber, PlatformKind, Rejoin},
    operator::{Action, Job, Node, Primitives, Role},
};
use cartwheel_protocol::{ReapRun, id::AddId, membership::StagedChange, ring::Command};
use cartwheel_simulator::{Cut, Link as SimulatedLink};

use super::{Reaping, SimulatedCluster};

impl Primitives for SimulatedCluster {
    async fn nodes(&self) -> BTreeMap<NodeNumber, Node> {
        let simulation = self.simulation();
        let node = |(number, role): (NodeNumber, Role)| {
            let member = simulation.member(number.0).clone();
            (number, Node { member, role, is_sound: simulation.is_up(number.0) })
        };
        self.in_use().into_iter().map(node).collect()
    }

    async fn apply(&self, action: Action<'_>) -> anyhow::Result<bool> {
        match action {
            Action::Impose(_, fault) => {
                self.maybe_hang(fault);
                self.enforce();
                return Ok(fault.nemesis().runs_on(PlatformKind::Simulator));
            }
            Action::Lift(id, fault) => {
                self.note_coverage(id, fault);
                self.enforce();
            }
            Action::Add { node, zone, joins } => {
                self.simulation_mut().add_host(node.0, zone.0);
                self.set_role(node, Role::Serves);
                self.set_joins(node, joins);
                self.simulation_mut().start(node.0);
            }
            Action::Erase(nodes) => nodes.iter().for_each(|node| self.erase(*node)),
            Action::Renew(nodes, joins) => {
                nodes.iter().for_each(|node| self.set_joins(*node, joins));
                self.enforce();
            }
            Action::Drain(node) => self.set_role(node, Role::Drains),
            Action::Retire(node) => {
                self.set_role(node, Role::Over);
                self.simulation_mut().crash(node.0);
            }
            Action::Discard(node) => {
                self.set_role(node, Role::Over);
                self.erase(node);
            }
            Action::Begin(node, Job::Restart | Job::Switch(_)) => {
                self.simulation_mut().crash(node.0);
                self.enforce();
            }
            Action::Begin(node, Job::Reap { older_than }) => return Ok(self.reap(node, older_than)),
            Action::Readdress(nodes) => self.readdress(nodes),
            Action::Corrupt(corrupt) => {
                let (at_ppm, to_end) = match &corrupt.corruption {
                    Corruption::Flip { at_ppm, .. } => (at_ppm.as_slice(), false),
                    Corruption::Truncate { at_ppm } => (from_ref(at_ppm), true),
                };
                return Ok(self.simulation_mut().corrupt(corrupt.node.0, at_ppm, to_end) > 0);
            }
            Action::CopyStore(node) => self.simulation_mut().copy_disk(node.0),
            Action::RollBack(node) => Box::pin(self.roll_back(node)).await?,
            Action::StartClone(node) => {
                self.simulation_mut().crash(node.0);
                self.simulation_mut().copy_disk(node.0);
                self.state().cloned.push(node);
                self.enforce();
            }
            Action::StopClone(node) => self.state().cloned.retain(|cloned| *cloned != node),
            Action::StartImpostor(..) | Action::StopImpostor(_) => return Ok(false),
            // The executor's additions are all the load.
            Action::StartBurst(..) | Action::StopBurst(_) => {}
        }
        Ok(true)
    }

    async fn is_done(&self, node: NodeNumber, job: Job) -> bool {
        match job {
            Job::Restart | Job::Switch(_) => self.simulation().is_up(node.0),
            Job::Reap { .. } => !self.simulation().reaps(node.0),
        }
    }

    async fn stage(&self, id: u128, command: Command, accept_loss: bool) -> Result<(), String> {
        let members = self.members();
        let mut simulation = self.simulation_mut();
        let mut staged = Err("no node runs".to_owned());
        for NodeNumber(host) in members {
            if staged.is_ok() || !simulation.is_up(host) {
                continue;
            }
            let command = command.clone();
            staged = if accept_loss {
                let change = StagedChange::Change { command, accept_loss, force: true };
                simulation.stage_change(host, id, change)
            } else {
                simulation.stage(host, id, command)
            };
        }
        staged
    }
}

impl SimulatedCluster {
    /// Refreshes the members and the seeds, and shows the newest view to the operator.
    pub(super) async fn poll_members(&self) -> anyhow::Result<()> {
        let Some(view) = self.simulation().newest_view().cloned() else { return Ok(()) };
        let members = view.layout().members().iter();
        let mut hosts: Vec<_> = members.filter_map(|of| self.simulation().host_of(of.id)).collect();
        hosts.sort_unstable();
        self.state().members = hosts.iter().copied().map(NodeNumber).collect();
        self.simulation_mut().set_seeds(hosts);
        self.operator.poll_changes(self, &view, |id| self.simulation().knows_change(id)).await
    }

    /// Checks whether each cloned store may serve. If so, the clone takes over from the original
    /// node at a new address.
    pub(super) async fn poll_copies(&self) -> anyhow::Result<()> {
        let cloned = self.state().cloned.clone();
        for node in cloned {
            if self.simulation_mut().may_copy_serve(node.0) {
                self.roll_back(node).await?;
                self.readdress(&[node]);
            }
        }
        Ok(())
    }

    /// Starts periodic garbage collection on the next member when it is due.
    pub(super) fn poll_reaping(&self) {
        let now = self.now();
        let (members, due) = {
            let mut state = self.state();
            let members = state.members.clone();
            let Some((reaping, turns)) = &mut state.reaping else { return };
            if now < Duration::from_millis(reaping.every_ms * (*turns + 1)) {
                return;
            }
            *turns += 1;
            (members, (*reaping, *turns as usize))
        };
        let (Reaping { older_than_ms, .. }, turn) = due;
        if let Some(node) = members.get(turn % members.len().max(1)) {
            self.reap(*node, Duration::from_millis(older_than_ms));
        }
    }

    /// Applies the operator's conditions to all nodes, disks and links.
    fn enforce(&self) {
        let conditions = self.operator.conditions();
        let mut simulation = self.simulation_mut();
        for (node @ NodeNumber(host), role) in self.in_use() {
            let condition = conditions.node(node);
            let hangs = role == Role::Hangs;
            simulation.set_clock(host, condition.clock_ms);
            if condition.is_killed && !hangs {
                simulation.crash(host);
            } else {
                simulation.start(host);
            }
            if simulation.settings().out_of_memory_after_ms.is_some() {
                simulation.set_hung(host, hangs || condition.is_paused);
            } else {
                simulation.pause(host, condition.is_paused);
            }
            simulation.set_full(host, condition.is_full);
        }

        let hosts = simulation.hosts();
        for (from, to) in (0..hosts).flat_map(|from| (0..hosts).map(move |to| (from, to))) {
            let fault = conditions.link(Link { from: NodeNumber(from), to: NodeNumber(to) });
            let cut = fault.cut.map(|connections| match connections {
                Connections::Stall => Cut::Stalls,
                Connections::Reset => Cut::Resets,
            });
            let delay_us = fault.delay.as_micros() as u64;
            let link = SimulatedLink { cut, delay_us, bytes_per_s: fault.bytes_per_s };
            simulation.set_link(from, to, link);
        }
    }

    /// Hangs the disk of a permanently removed node, if the adversary is configured to.
    fn maybe_hang(&self, fault: &Fault) {
        if let Some(node) = fault.taken_out().filter(|_| self.simulation().hangs_disks()) {
            self.set_role(node, Role::Hangs);
            self.simulation_mut().set_hung(node.0, true);
        }
    }

    /// Notes which replication paths were used during a fault that counted and now ends.
    fn note_coverage(&self, id: usize, fault: &Fault) {
        let ways = self.simulation().counts().by_path;
        let state = &mut *self.state();
        let Some((began_us, before)) = state.ways_before.remove(&id) else { return };
        let name = fault.nemesis().name;
        let covered = state.covered.entry(name).or_default();
        for (way, (now, before)) in ways.iter().zip(before).enumerate() {
            covered[way] += now - before;
            if *now > before {
                state.moments.entry((name, way)).or_insert(began_us);
            }
        }
    }

    fn set_role(&self, node: NodeNumber, role: Role) {
        self.state().roles.insert(node, role);
    }

    fn set_joins(&self, node: NodeNumber, joins: bool) {
        let mut simulation = self.simulation_mut();
        let join = joins.then(|| Command::Join(simulation.member(node.0).clone()));
        simulation.set_joins(node.0, join);
    }

    fn erase(&self, node: NodeNumber) {
        self.simulation_mut().crash(node.0);
        self.simulation_mut().lose_disk(node.0);
    }

    /// Rolls a disk back to its snapshot. If peers detect the rollback, the node is replaced.
    async fn roll_back(&self, node: NodeNumber) -> anyhow::Result<()> {
        self.simulation_mut().crash(node.0);
        if self.simulation_mut().restore_disk(node.0) {
            self.operator.wipe(self, &[node], Rejoin::Replace).await?;
        }
        Ok(())
    }

    /// Restarts nodes at new addresses, which their peers learn as seeds.
    fn readdress(&self, nodes: &[NodeNumber]) {
        for node in nodes {
            self.simulation_mut().crash(node.0);
            self.simulation_mut().move_host(node.0);
        }
        self.enforce();
    }

    fn reap(&self, node: NodeNumber, older_than: Duration) -> bool {
        let ahead_ms = self.operator.conditions().operator_clock_ms;
        let now_ms = self.simulation().wall_clock_ms().saturating_add_signed(ahead_ms);
        let min_age_ms = older_than.as_millis() as u64;
        let bound = Some(AddId::first_at(now_ms.saturating_sub(min_age_ms)));
        self.simulation_mut().reap(node.0, ReapRun { min_age_ms, ..ReapRun::up_to(bound) })
    }
}
