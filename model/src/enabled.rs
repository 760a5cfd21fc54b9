//! Enabled actions: everything that may happen next in a world.

use cartwheel_protocol::Timer;

use crate::{
    action::{Action, budget_of},
    budget::Budget,
    plan::Suspicion,
    world::World,
};

impl World {
    /// The enabled actions in a fixed order: requests, messages, disks, timers, suspicions, layout
    /// changes, reaping, faults.
    pub fn enabled(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        self.list(&mut actions);
        actions
    }

    /// Appends the actions of [`World::enabled`].
    pub fn list(&self, actions: &mut Vec<Action>) {
        self.list_clients(actions);
        self.list_messages(actions);
        for (at, host) in self.hosts.iter().enumerate() {
            if host.is_up() && !host.disk.tail().is_empty() {
                actions.push(Action::Sync(at as u8));
            }
        }
        self.list_timers(actions);
        self.list_suspicions(actions);
        self.list_changes(actions);
        self.list_reaping(actions);
        for at in 0..self.hosts.len() {
            self.list_faults(at as u8, actions);
        }
    }

    fn list_reaping(&self, actions: &mut Vec<Action>) {
        let Some(reaper) = self.setup.plan.reaper else { return };
        let replica = self.hosts[usize::from(reaper.node)].replica.as_ref();
        let is_idle = replica.is_some_and(|replica| replica.reaps_at().is_none());
        if self.left(Budget::Reap) > 0 && is_idle && self.is_over(reaper.after) {
            actions.push(Action::Reap(reaper.node));
        }
    }

    fn list_messages(&self, actions: &mut Vec<Action>) {
        let can_duplicate = self.left(Budget::Duplicate) > 0;
        let can_drop = self.left(Budget::Drop) > 0;
        let lossy = &self.setup.plan.lossy;
        for (index, packet) in self.network.packets().iter().enumerate() {
            let is_lossy =
                lossy.is_empty() || lossy.contains(&(self.setup.index(packet.from) as u8));
            if can_drop && is_lossy {
                actions.push(Action::Drop(index as u16));
            }
            if !self.hosts[self.setup.index(packet.to)].is_up() {
                continue;
            }
            actions.push(Action::Deliver(index as u16));
            if can_duplicate && is_lossy && packet.message.may_be_duplicated() {
                actions.push(Action::Duplicate(index as u16));
            }
        }
    }

    fn list_timers(&self, actions: &mut Vec<Action>) {
        for (at, host) in self.hosts.iter().enumerate() {
            for timer in &host.timers {
                let matters = match timer {
                    Timer::Mend => host.disk.has_damage(),
                    Timer::Handoff => self.may_hand_off(at),
                    Timer::Fallback(_)
                    | Timer::Deadline(_)
                    | Timer::CatchUp
                    | Timer::AntiEntropy
                    | Timer::Trees
                    | Timer::Reap => true,
                };
                if budget_of(*timer).is_none_or(|budget| self.left(budget) > 0) && matters {
                    actions.push(Action::Fire(at as u8, *timer));
                }
            }
        }
    }

    /// Whether the timer of hand-off makes a difference at a node. Owners hold no hints, and a node
    /// with an empty disk has only to report that it is drained. Where there are more partitions
    /// than one, a pass may be half done when the view changes.
    fn may_hand_off(&self, at: usize) -> bool {
        let host = &self.hosts[at];
        self.view_of(at).is_some_and(|view| {
            let reports =
                !self.setup.plan.decrees.is_empty() && !view.is_member(self.setup.nodes[at]);
            let owns = self.setup.owns_in(at, view) && self.setup.plan.partitions == 1;
            !owns && (!host.disk.is_empty() || reports)
        })
    }

    fn list_suspicions(&self, actions: &mut Vec<Action>) {
        for Suspicion { node, other } in self.setup.plan.possible_suspicions.iter().copied() {
            let host = &self.hosts[usize::from(node)];
            if host.is_up() && host.does_suspect(other) {
                actions.push(Action::Trust { node, other });
            } else if host.is_up() && self.left(Budget::Suspect) > 0 {
                actions.push(Action::Suspect { node, other });
            }
        }
    }

    fn list_faults(&self, node: u8, actions: &mut Vec<Action>) {
        let host = &self.hosts[usize::from(node)];
        let is_among = |nodes: &[u8]| nodes.is_empty() || nodes.contains(&node);
        if host.is_up() && self.left(Budget::Crash) > 0 && is_among(&self.setup.plan.crashing) {
            actions.push(Action::Crash { node, keep: 0 });
            let tail = host.disk.tail().iter().enumerate();
            // To keep a batch that writes nothing is the same as to lose it.
            actions.extend(
                tail.filter(|(_, batch)| !batch.is_empty())
                    .map(|(keep, _)| Action::Crash { node, keep: keep as u8 + 1 }),
            );
        }
        // All messages of the dead process are lost, or none: some of them may have arrived before.
        // That some arrive after its restart and others never do takes the budget of drops.
        if !host.is_up() && self.network.packets().iter().any(|p| p.from == self.node(node)) {
            actions.push(Action::DropSent(node));
        }
        let comes_back = !host.is_lost || !self.setup.config.rules.wiped_disk_is_new();
        if !host.is_up() && comes_back {
            actions.push(Action::Restart(node));
        }
        let may_lose = !host.is_lost && is_among(&self.setup.plan.losing);
        if may_lose && self.left(Budget::Wipe) > 0 {
            actions.push(Action::Wipe(node));
        }
        if may_lose && host.copy.is_none() && self.left(Budget::Copy) > 0 {
            actions.push(Action::Copy(node));
        }
        if host.is_up() && !host.is_full && may_lose && self.left(Budget::Fill) > 0 {
            actions.push(Action::Fill(node));
        }
        if host.copy.is_some() && !host.is_lost {
            actions.push(Action::PutBack(node));
        }
        if may_lose && self.left(Budget::Damage) > 0 {
            for (number, key) in self.setup.keys.iter().enumerate() {
                if host.disk.durable_cell(key).is_some_and(|cell| cell.record().is_some()) {
                    actions.push(Action::Damage { node, key: number as u8 });
                }
            }
        }
    }
}
