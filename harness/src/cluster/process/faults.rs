//! Faults on processes: begun, healed, and enforced as long as they are active.
//!
//! Each fault says in its own file (`fault/`) how it begins and heals. The conditions that active
//! faults demand are enforced here, for all of them together: a node that two faults keep down
//! starts again when both have ended.

use crate::{
    cluster::process::{ProcessCluster, Role, links},
    fault::{Clock, Condition, Fault, NodeNumber, ZoneNumber},
    schedule::MIN_MEMBERS,
};

impl ProcessCluster {
    /// Begins a fault. Returns whether it changed anything: it is left out where the cluster lacks
    /// what it needs.
    pub(super) async fn begin_fault(&self, id: usize, fault: &Fault) -> anyhow::Result<bool> {
        if !fault.can_begin(self).await {
            return Ok(false);
        }
        self.active().insert(id, fault.clone());
        fault.begin(self, id).await
    }

    /// Ends a fault, if it was begun.
    pub(super) async fn end_fault(&self, id: usize) -> anyhow::Result<()> {
        self.rolling().remove(&id);
        let fault = self.active().remove(&id);
        match fault {
            Some(fault) => fault.heal(self).await,
            None => Ok(()),
        }
    }

    /// Puts the nodes and links of a condition that holds now, or holds no more, into the state
    /// that all active faults together demand. Returns whether that changed any.
    pub(crate) async fn enforce(&self, changed: Condition<'_>) -> anyhow::Result<bool> {
        let mut any = links::enforce(&self.links, self.active().values(), changed.links);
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
        let has_ended = self.maybe_mishap(slot)?.is_some();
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
            process.pause(paused)?;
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
            let slot = slots.get_mut(&number).filter(|slot| slot.is_in_use() && !slot.damaged);
            let Some(slot) = slot else { return Ok(false) };
            if !slot.process.set_clock(ahead_ms) {
                return Ok(false);
            }
            self.maybe_mishap(slot)?;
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

    /// Whether an equal fault is active.
    pub(crate) fn is_active(&self, fault: &Fault) -> bool {
        self.active().values().any(|other| other == fault)
    }

    /// Whether a node is in this slot, down or not.
    pub(crate) async fn is_in_use(&self, number: NodeNumber) -> bool {
        self.slots.lock().await.get(&number).is_some_and(|slot| slot.is_in_use())
    }

    /// Whether the node is a member that runs on a sound store.
    pub(crate) async fn serves(&self, number: NodeNumber) -> bool {
        self.count_serving(&[number]).await > 0
    }

    /// How many of these nodes are members that run on sound stores.
    pub(crate) async fn count_serving(&self, numbers: &[NodeNumber]) -> usize {
        let members = self.roster.members();
        let slots = self.slots.lock().await;
        let serves = |number: &&NodeNumber| {
            let slot = slots.get(number).filter(|slot| slot.role == Role::Serves);
            slot.is_some_and(|slot| slot.process.is_up() && !slot.damaged)
                && members.contains(number)
        };
        numbers.iter().filter(serves).count()
    }

    /// Whether enough members are left for one more to go.
    pub(crate) fn can_shrink(&self) -> bool {
        self.roster.members().len() > MIN_MEMBERS + self.changes().shrinking()
    }

    /// Whether a node has a disk of its own.
    pub(crate) async fn has_own_disk(&self, number: NodeNumber) -> bool {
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
        self.maybe_mishap(slot)?;
        slot.process.kill().await
    }
}
