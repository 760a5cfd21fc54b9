//! Fault injection on real processes: how each kind of fault begins and is healed.
//!
//! The conditions of all active faults are enforced together, so faults may overlap: a node that
//! two faults keep down restarts when both have ended.

mod copies;
mod corrupt_files;
mod corrupt_stores;
mod impostors;
mod new_nodes;
mod overload;
mod power;
mod readdress;
mod upgrades;

use std::time::Duration;

use anyhow::Context as _;
use cartwheel_campaign::{
    cluster_api::{Cluster as _, rolling::Job},
    fault::{Clock, Condition, Fault, NodeNumber, REAP_OLDER_THAN, ZoneNumber},
    schedule::MIN_MEMBERS,
};
use cartwheel_client::members::Command;

pub(super) use self::new_nodes::erase;
use crate::cluster::process::{ProcessCluster, Role};

impl ProcessCluster {
    /// Begins a fault. Returns whether it changed anything: it is left out where the cluster lacks
    /// what it needs.
    pub(super) async fn begin_fault(&self, id: usize, fault: &Fault) -> anyhow::Result<bool> {
        if !self.can_begin(fault).await {
            return Ok(false);
        }
        self.note_fault(fault).await;
        self.active().insert(id, fault.clone());
        let mut changed = self.network.begin(id, fault, &self.active_faults()).await?;
        changed |= if let Fault::Power(power) = fault {
            self.cut_power(&power.nodes).await?
        } else {
            self.enforce(fault.condition()).await?
        };
        match fault {
            Fault::Kill(_)
            | Fault::Pause(_)
            | Fault::Partition(_)
            | Fault::Slow(_)
            | Fault::Loss(_)
            | Fault::ClientCut(_)
            | Fault::ZoneCut(_)
            | Fault::ZoneKill(_)
            | Fault::Wait(_)
            | Fault::Power(_)
            | Fault::DiskFull(_) => return Ok(changed),
            Fault::Join(join) => {
                self.start_fresh(join.node, join.zone, true).await?;
                let seat = self.seat(join.node).await?;
                self.changes().expect(Command::Join(seat), "joins-completed");
            }
            Fault::Leave(leave) => {
                let change = Command::Leave(self.node_id(leave.node)?);
                self.set_role(leave.node, Role::Drains).await;
                self.changes().begin(change, Some("leaves-completed"));
            }
            Fault::Remove(remove) => {
                self.note_exit(remove.node).await;
                let change = Command::Remove(self.node_id(remove.node)?);
                self.changes().begin(change, Some("removals-completed"));
            }
            Fault::Replace(replace) => {
                self.note_exit(replace.old).await;
                let zone = self.zone(replace.old).await.context("there is no node to replace")?;
                self.start_fresh(replace.new, zone, false).await?;
                self.replace(self.node_id(replace.old)?, replace.new).await?;
            }
            Fault::Command(_) => anyhow::bail!("{fault} needs --against or --target"),
            Fault::Weight(weight) => {
                let change = Command::Weight(self.node_id(weight.node)?, weight.weight);
                self.changes().begin(change, Some("weights-completed"));
            }
            Fault::Wipe(wipe) => {
                self.kill(wipe.node).await?;
                self.note_exit(wipe.node).await;
                self.wipe(wipe.node, wipe.way).await?;
            }
            // The disks are erased when the fault ends.
            Fault::ZoneDestroy(_) => {}
            Fault::Corrupt(corrupt) => {
                return self.corrupt_store(corrupt.node, &corrupt.corruption).await;
            }
            Fault::Reap(reap) => {
                let older_than = Duration::from_secs(reap.older_than_s.into());
                return self.begin_rolling(id, Job::Reap { older_than }, &reap.nodes).await;
            }
            Fault::RollingRestart(restart) => {
                return self.begin_rolling(id, Job::Restart, &restart.nodes).await;
            }
            Fault::Upgrade(upgrade) => {
                return self.begin_rolling(id, Job::Switch(upgrade.to), &upgrade.nodes).await;
            }
            Fault::Readdress(readdress) => return self.readdress(&readdress.nodes).await,
            Fault::Clock(_) => {
                let job = Job::Reap { older_than: REAP_OLDER_THAN };
                self.begin_rolling(id, job, &self.members()).await?;
                return Ok(changed);
            }
            Fault::Overload(overload) => {
                let Some(burst) = self.start_burst(overload).await else { return Ok(false) };
                self.bursts().insert(id, burst);
            }
            Fault::Impostor(impostor) => self.start_impostor(id, impostor.node).await?,
            Fault::Rollback(rollback) => self.copy_store(rollback.node).await?,
            Fault::CloneStore(clone) => self.start_clone(clone.node).await?,
        }
        Ok(true)
    }

    /// Heals a fault, if it is active.
    pub(super) async fn end_fault(&self, id: usize) -> anyhow::Result<()> {
        self.rolling().remove(&id);
        let Some(fault) = self.active().remove(&id) else { return Ok(()) };
        match &fault {
            Fault::Remove(remove) if remove.returns => {
                self.set_role(remove.node, Role::Drains).await;
            }
            Fault::Remove(remove) => return self.give_up(remove.node).await,
            Fault::Replace(replace) => return self.give_up(replace.old).await,
            Fault::Corrupt(corrupt) => self.start_by_seeds(corrupt.node, false).await?,
            Fault::Overload(_) => drop(self.bursts().remove(&id)),
            Fault::Impostor(impostor) => self.kill_foreign_processes(impostor.node).await?,
            Fault::Rollback(rollback) => self.roll_back(rollback.node).await?,
            Fault::CloneStore(clone) => self.stop_clone(clone.node).await?,
            // The nodes are gone before any link heals.
            Fault::ZoneDestroy(zone) => self.wipe_together(&zone.nodes, &|| {}).await?,
            Fault::Kill(_)
            | Fault::Pause(_)
            | Fault::Partition(_)
            | Fault::Slow(_)
            | Fault::Loss(_)
            | Fault::ClientCut(_)
            | Fault::ZoneCut(_)
            | Fault::ZoneKill(_)
            | Fault::Power(_)
            | Fault::DiskFull(_)
            | Fault::Clock(_)
            | Fault::Join(_)
            | Fault::Leave(_)
            | Fault::Command(_)
            | Fault::Weight(_)
            | Fault::Wipe(_)
            | Fault::Wait(_)
            | Fault::Reap(_)
            | Fault::RollingRestart(_)
            | Fault::Upgrade(_)
            | Fault::Readdress(_) => {}
        }
        self.network.end(id, &fault, &self.active_faults()).await?;
        self.enforce(fault.condition()).await.map(drop)
    }

    /// Whether the cluster is in a state in which the fault can begin.
    async fn can_begin(&self, fault: &Fault) -> bool {
        let nodes = fault.nodes();
        match fault {
            Fault::Partition(_)
            | Fault::Slow(_)
            | Fault::Loss(_)
            | Fault::ClientCut(_)
            | Fault::ZoneCut(_)
            | Fault::Power(_)
            | Fault::Join(_)
            | Fault::Command(_)
            | Fault::Reap(_)
            | Fault::RollingRestart(_)
            | Fault::Upgrade(_)
            | Fault::Overload(_)
            | Fault::Readdress(_) => true,
            Fault::Kill(_) | Fault::Pause(_) | Fault::Impostor(_) | Fault::Clock(_) => {
                let slots = self.slots.lock().await;
                nodes.iter().all(|node| slots.get(node).is_some_and(|slot| slot.is_in_use()))
            }
            Fault::DiskFull(full) => !self.is_active(fault) && self.has_own_disk(full.node).await,
            Fault::ZoneKill(_) => self.count_serving(&nodes).await > 0,
            Fault::Leave(_) | Fault::Remove(_) => {
                self.can_shrink() && self.count_serving(&nodes).await == nodes.len()
            }
            Fault::Replace(_)
            | Fault::Weight(_)
            | Fault::Wipe(_)
            | Fault::ZoneDestroy(_)
            | Fault::Wait(_)
            | Fault::Corrupt(_)
            | Fault::Rollback(_)
            | Fault::CloneStore(_) => self.count_serving(&nodes).await == nodes.len(),
        }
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
            any |= self.enforce_on_clock(clock.node).await?;
        }
        Ok(any)
    }

    /// Whether the condition of an active fault is such.
    fn demands(&self, is_such: impl Fn(Condition<'_>) -> bool) -> bool {
        self.active().values().any(|fault| is_such(fault.condition()))
    }

    pub(super) async fn enforce_on_process(&self, number: NodeNumber) -> anyhow::Result<bool> {
        let down = self.demands(|condition| condition.killed.contains(&number));
        let paused = self.demands(|condition| condition.paused.contains(&number));
        let mut slots = self.slots.lock().await;
        let Some(slot) = slots.get_mut(&number).filter(|slot| slot.is_in_use()) else {
            return Ok(false);
        };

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
        let of_node = |clock: &Clock| if clock.node == number { clock.node_s } else { 0 };
        let ahead_ms = self.wrong_clock_ms(of_node);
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

    /// How far a clock is ahead now, in milliseconds: `of` tells it in seconds for each active
    /// fault of clocks.
    pub(super) fn wrong_clock_ms(&self, of: impl Fn(&Clock) -> i64) -> i64 {
        let active = self.active();
        let clocks = active.values().filter_map(|fault| fault.condition().clocks);
        clocks.map(of).sum::<i64>() * 1_000
    }

    async fn enforce_on_disk(&self, number: NodeNumber) -> anyhow::Result<bool> {
        let full = self.demands(|condition| condition.full_disks.contains(&number));
        let slots = self.slots.lock().await;
        let Some(disk) = slots.get(&number).and_then(|slot| slot.disk.as_ref()) else {
            return Ok(false);
        };
        disk.set_full(full)?;
        Ok(true)
    }

    fn active_faults(&self) -> Vec<Fault> {
        self.active().values().cloned().collect()
    }

    /// Whether an equal fault is active.
    fn is_active(&self, fault: &Fault) -> bool {
        self.active().values().any(|other| other == fault)
    }

    /// How many of these nodes are members that run on sound stores.
    async fn count_serving(&self, numbers: &[NodeNumber]) -> usize {
        let members = self.roster.members();
        let slots = self.slots.lock().await;
        let serves = |number: &&NodeNumber| {
            let slot = slots.get(number).filter(|slot| slot.role == Role::Serves);
            slot.is_some_and(|slot| slot.process.is_up() && !slot.is_corrupt)
                && members.contains(number)
        };
        numbers.iter().filter(serves).count()
    }

    /// Whether enough members are left for one more to go.
    fn can_shrink(&self) -> bool {
        self.roster.members().len() > MIN_MEMBERS + self.changes().shrinking()
    }

    /// Whether a node has a disk of its own.
    async fn has_own_disk(&self, number: NodeNumber) -> bool {
        let slots = self.slots.lock().await;
        slots.get(&number).is_some_and(|slot| slot.is_in_use() && slot.disk.is_some())
    }

    /// The zone of a slot.
    pub(crate) async fn zone(&self, number: NodeNumber) -> Option<ZoneNumber> {
        self.slots.lock().await.get(&number).map(|slot| slot.zone)
    }

    /// Changes the role of the node in a slot.
    pub(crate) async fn set_role(&self, number: NodeNumber, role: Role) {
        if let Some(slot) = self.slots.lock().await.get_mut(&number) {
            slot.role = role;
        }
    }

    /// Kills the process in a slot.
    pub(crate) async fn kill(&self, number: NodeNumber) -> anyhow::Result<()> {
        let mut slots = self.slots.lock().await;
        let Some(slot) = slots.get_mut(&number) else { return Ok(()) };
        self.poll_unexpected_exit(slot)?;
        slot.process.kill().await
    }
}
