//! The operator's primitives on real processes, links and disks.

mod copies;
mod corrupt_files;
mod corrupt_stores;
mod impostors;
mod new_nodes;
mod overload;
mod power;
mod readdress;
mod upgrades;

use std::collections::BTreeMap;

use cartwheel_campaign::{
    fault::{Condition, Fault, NodeNumber, Remove, Replace, Wipe},
    operator::{Action, Job, Node, NodeCondition, Primitives},
};
use cartwheel_client::members::Command;

pub(super) use self::new_nodes::erase;
use crate::cluster::process::{NodeSlot, ProcessCluster, Role};

impl Primitives for ProcessCluster {
    async fn nodes(&self) -> BTreeMap<NodeNumber, Node> {
        let node = |slot: &NodeSlot| {
            let is_sound = slot.process.is_up() && !slot.is_corrupt;
            Some((slot.number, Node { member: self.member(slot)?, role: slot.role, is_sound }))
        };
        self.slots.lock().await.values().filter(|slot| slot.is_in_use()).filter_map(node).collect()
    }

    async fn apply(&self, action: Action<'_>) -> anyhow::Result<bool> {
        match action {
            Action::Impose(id, fault) => return self.impose(id, fault).await,
            Action::Lift(id, fault) => self.lift(id, fault).await?,
            Action::Add { node, zone, joins } => self.start_fresh(node, zone, joins).await?,
            Action::Erase(nodes) => self.erase_disks(nodes).await?,
            Action::Renew(nodes, joins) => {
                for node in nodes {
                    self.reformat(*node, joins).await?;
                    self.enforce_on_process(*node).await?;
                }
            }
            Action::Drain(node) => self.slot(node).await?.role = Role::Drains,
            Action::Retire(node) => self.retire(node).await?,
            Action::Discard(node) => self.discard(node).await?,
            Action::Begin(node, Job::Restart) => return self.restart(node, None).await,
            Action::Begin(node, Job::Switch(to)) => return self.switch_binary(node, to).await,
            Action::Begin(node, Job::Reap { older_than }) => {
                return Ok(self.begin_to_reap(node, older_than).await);
            }
            Action::Readdress(nodes) => return self.readdress(nodes).await,
            Action::Corrupt(corrupt) => {
                return self.corrupt_store(corrupt.node, &corrupt.corruption).await;
            }
            Action::CopyStore(node) => self.copy_store(node).await?,
            Action::RollBack(node) => self.roll_back(node).await?,
            Action::StartClone(node) => self.start_clone(node).await?,
            Action::StopClone(node) => self.stop_clone(node).await?,
            Action::StartImpostor(id, node) => self.start_impostor(id, node).await?,
            Action::StopImpostor(node) => self.kill_foreign_processes(node).await?,
            Action::StartBurst(id, overload) => {
                let Some(burst) = self.start_burst(overload).await else { return Ok(false) };
                self.bursts.lock().insert(id, burst);
            }
            Action::StopBurst(id) => drop(self.bursts.lock().remove(&id)),
        }
        Ok(true)
    }

    async fn is_done(&self, node: NodeNumber, job: Job) -> bool {
        self.has_finished(node, job).await
    }

    async fn stage(&self, id: u128, command: Command, accept_loss: bool) -> Result<(), String> {
        self.stage_change(id, command, accept_loss).await
    }
}

impl ProcessCluster {
    /// Imposes the condition of a fault. Returns whether a link, a process or a disk has changed.
    async fn impose(&self, id: usize, fault: &Fault) -> anyhow::Result<bool> {
        self.note_fault(fault).await;
        let mut changed = self.network.begin(id, fault, &self.operator.conditions()).await?;
        changed |= if let Fault::Power(power) = fault {
            self.cut_power(&power.nodes).await?
        } else {
            self.enforce(fault.condition()).await?
        };
        if let Fault::Wipe(Wipe { node, .. })
        | Fault::Remove(Remove { node, .. })
        | Fault::Replace(Replace { old: node, .. }) = fault
        {
            self.kill(*node).await?;
            self.note_exit(*node).await;
        }
        Ok(changed)
    }

    async fn lift(&self, id: usize, fault: &Fault) -> anyhow::Result<()> {
        if let Fault::Corrupt(corrupt) = fault {
            self.start_by_seeds(corrupt.node, false).await?;
        }
        self.network.end(id, fault, &self.operator.conditions()).await?;
        self.enforce(fault.condition()).await.map(drop)
    }

    /// Puts the nodes and disks of a condition that holds now, or holds no more, into the state
    /// that all active faults together demand. Returns whether that changed any.
    async fn enforce(&self, changed: Condition<'_>) -> anyhow::Result<bool> {
        let mut any = false;
        for node in changed.killed.iter().chain(changed.paused) {
            any |= self.enforce_on_process(*node).await?;
        }
        for node in changed.full_disks {
            any |= self.enforce_on_disk(*node).await?;
        }
        if let Some(clock) = changed.clocks {
            // The other clocks are the harness's own, so there is nothing to observe.
            any |= clock.node_s == 0 || self.enforce_on_clock(clock.node).await?;
        }
        Ok(any)
    }

    pub(super) async fn enforce_on_process(&self, number: NodeNumber) -> anyhow::Result<bool> {
        let mut slots = self.slots.lock().await;
        let Some(slot) = slots.get_mut(&number).filter(|slot| slot.is_in_use()) else {
            return Ok(false);
        };

        let NodeCondition { is_killed: down, is_paused: paused, .. } =
            self.operator.conditions().node(number);
        let mut changed = false;
        let has_ended = self.poll_unexpected_exit(slot)?.is_some();
        let process = &mut slot.process;
        if has_ended {
            if !down {
                process.start()?;
            }
        } else if down && process.is_up() {
            process.kill().await?;
            changed = true;
        }

        if !down && !process.is_up() {
            process.start()?;
            changed = true;
        }

        if process.is_up() && paused != process.is_paused() {
            process.pause(paused).await?;
            if paused {
                process.await_paused().await?;
            }
            changed = true;
        }
        Ok(changed)
    }

    /// A node's clock is set when it starts, so it is killed and starts again.
    async fn enforce_on_clock(&self, number: NodeNumber) -> anyhow::Result<bool> {
        let ahead_ms = self.operator.conditions().node(number).clock_ms;
        {
            let mut slots = self.slots.lock().await;
            let slot = slots.get_mut(&number).filter(|slot| slot.is_in_use() && !slot.is_corrupt);
            let Some(slot) = slot else { return Ok(false) };
            if !slot.process.set_clock(ahead_ms) {
                return Ok(false);
            }
            self.poll_unexpected_exit(slot)?;
            slot.process.kill().await?;
        }
        self.enforce_on_process(number).await?;
        Ok(true)
    }

    async fn enforce_on_disk(&self, number: NodeNumber) -> anyhow::Result<bool> {
        let full = self.operator.conditions().node(number).is_full;
        let mut slots = self.slots.lock().await;
        let Some(disk) = slots.get_mut(&number).and_then(|slot| slot.disk.as_mut()) else {
            return Ok(false);
        };
        disk.set_full(full)?;
        Ok(true)
    }

    /// Kills the process in a slot.
    async fn kill(&self, number: NodeNumber) -> anyhow::Result<()> {
        let mut slots = self.slots.lock().await;
        let Some(slot) = slots.get_mut(&number) else { return Ok(()) };
        self.poll_unexpected_exit(slot)?;
        slot.process.kill().await
    }
}
