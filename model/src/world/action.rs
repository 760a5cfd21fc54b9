//! Actions: the transitions of a world, their text in traces and replay files, and which of them
//! are enabled.

use std::hash::{Hash, Hasher};

use cartwheel_protocol::{FreeSpace, Timer, mutants::Mutant};

use crate::{
    budget::Budget,
    hashed::FoldHasher,
    property::{Property, panics},
    reduction::Reduction,
    world::{World, host::Host, plan::Suspicion},
};

/// One step of a world. Nodes and clients are numbered from zero, messages by their position in
/// [`crate::world::network::Network::packets`].
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Action {
    /// A client sends the request of its next task to a node.
    Invoke {
        /// The client.
        client: u8,
        /// The node.
        at: u8,
    },
    /// A client sends the same request to one more node while the first attempt is in flight.
    Retry {
        /// The client.
        client: u8,
        /// The node.
        at: u8,
    },
    /// A message arrives.
    Deliver(u16),
    /// A message arrives and stays in flight, so that it arrives once more.
    Duplicate(u16),
    /// A message is lost.
    Drop(u16),
    /// A node's oldest unsynced batch becomes durable, and its sync tokens are delivered.
    Sync(u8),
    /// A node's timer fires.
    Fire(u8, Timer),
    /// A node begins to suspect another.
    Suspect {
        /// The node that suspects.
        node: u8,
        /// The node that is suspected.
        other: u8,
    },
    /// A node ends its suspicion of another.
    Trust {
        /// The node that suspected.
        node: u8,
        /// The node that is trusted again.
        other: u8,
    },
    /// A process crashes.
    Crash {
        /// The node.
        node: u8,
        /// Number of unsynced batches that survive, oldest first.
        keep: u8,
    },
    /// All messages in flight from a dead process are lost with it.
    DropSent(u8),
    /// A process restarts.
    Restart(u8),
    /// A disk is lost, and with it the node.
    Wipe(u8),
    /// A disk is copied.
    Copy(u8),
    /// A disk is restored from its earlier copy.
    RollBack(u8),
    /// The free space of a disk goes to its next level: short, critical, and ample again.
    Fill(u8),
    /// The next planned decree is made; decrees are numbered from one.
    Decree(u8),
    /// A node adopts a newer view.
    Adopt {
        /// The node.
        node: u8,
        /// The number of the view.
        view: u8,
    },
    /// An operator starts reaping at a node.
    Reap(u8),
    /// A node bumps the view, because a shard detected corruption or requested a reap round.
    Bump(u8),
    /// The caller of a barrier polls a node.
    Poll {
        /// The caller's position among those that wait, or the next position for a new caller.
        caller: u8,
        /// The node.
        node: u8,
        /// Whether the caller gets no response, and discards the round.
        fails: bool,
    },
    /// The checksum of a durable record fails from now on.
    Corrupt {
        /// The node.
        node: u8,
        /// The number of the key.
        key: u8,
    },
    /// A client stops waiting for a read.
    Abandon {
        /// The node that was asked.
        at: u8,
        /// The number of the request at that node.
        number: u8,
    },
}

impl World {
    /// The line that names an enabled action, unique among those enabled here.
    pub fn line(&self, action: Action) -> String {
        let line = self.setup.renamed(&self.raw_line(action));
        // Plans name nodes by their numbers already.
        if let Action::Decree(view) = action {
            return format!("{line}: {}", self.setup.plan.decrees[usize::from(view) - 1]);
        }
        line
    }

    fn raw_line(&self, action: Action) -> String {
        let node = |index: u8| self.node(index);
        match action {
            Action::Invoke { client, at } => {
                format!("c{} asks {}: {}", client + 1, node(at), self.next_request(client))
            }
            Action::Retry { client, at } => format!("c{} retries at {}", client + 1, node(at)),
            Action::Abandon { at, number } => format!("abandon r{number} at {}", node(at)),
            Action::Deliver(index) => {
                format!("deliver {}", self.network().name(usize::from(index)))
            }
            Action::Duplicate(index) => {
                format!("duplicate {}", self.network().name(usize::from(index)))
            }
            Action::Drop(index) => format!("drop {}", self.network().name(usize::from(index))),
            Action::Sync(at) => format!("sync {}", node(at)),
            Action::Fire(at, timer) => format!("fire {} {timer}", node(at)),
            Action::Suspect { node: at, other } => format!("{} suspects {}", node(at), node(other)),
            Action::Trust { node: at, other } => format!("{} trusts {}", node(at), node(other)),
            Action::Crash { node: at, keep } => format!("crash {} keep {keep}", node(at)),
            Action::DropSent(at) => format!("lose what {} sent", node(at)),
            Action::Restart(at) => format!("restart {}", node(at)),
            Action::Wipe(at) => format!("wipe {}", node(at)),
            Action::Copy(at) => format!("copy the disk of {}", node(at)),
            Action::RollBack(at) => format!("roll back the disk of {}", node(at)),
            Action::Fill(at) => match self.hosts[usize::from(at)].next_space() {
                FreeSpace::Short => format!("fill the disk of {}", node(at)),
                FreeSpace::Critical => format!("fill the disk of {} completely", node(at)),
                FreeSpace::Ample => format!("free the disk of {}", node(at)),
            },
            Action::Decree(view) => {
                let leads_to = self.setup().decreed_views[usize::from(view)];
                format!("decree {}", self.view(leads_to).id())
            }
            Action::Adopt { node: at, view } => {
                format!("{} adopts {}", node(at), self.view(view).id())
            }
            Action::Reap(at) => format!("{} reaps", node(at)),
            Action::Bump(at) => format!("{} bumps the view", node(at)),
            Action::Poll { caller, node, fails } => self.poll_line(caller, node, fails),
            Action::Corrupt { node: at, key } => {
                format!("corrupt {} {}", node(at), self.setup().keys[usize::from(key)])
            }
        }
    }

    /// Returns an id for an action that, unlike a message's position, is the same in every world in
    /// which the action is enabled.
    pub fn action_id(&self, action: Action) -> u64 {
        let packet = |index: u16| self.network.packets()[usize::from(index)].fingerprint();
        let mut hasher = FoldHasher::default();
        match action {
            Action::Deliver(index) => (0_u8, packet(index)).hash(&mut hasher),
            Action::Duplicate(index) => (1_u8, packet(index)).hash(&mut hasher),
            Action::Drop(index) => (2_u8, packet(index)).hash(&mut hasher),
            // Freeing a disk must not inherit the priority of filling it.
            Action::Fill(at) => {
                (4_u8, at, self.hosts[usize::from(at)].refuses_merges()).hash(&mut hasher);
            }
            Action::Invoke { .. }
            | Action::Retry { .. }
            | Action::Abandon { .. }
            | Action::Sync(_)
            | Action::Fire(..)
            | Action::Suspect { .. }
            | Action::Trust { .. }
            | Action::Crash { .. }
            | Action::DropSent(_)
            | Action::Restart(_)
            | Action::Wipe(_)
            | Action::Copy(_)
            | Action::RollBack(_)
            | Action::Decree(_)
            | Action::Adopt { .. }
            | Action::Reap(_)
            | Action::Bump(_)
            | Action::Poll { .. }
            | Action::Corrupt { .. } => (3_u8, action).hash(&mut hasher),
        }
        hasher.finish()
    }
}

impl World {
    /// The enabled actions in a fixed order: requests, messages, disks, timers, suspicions, layout
    /// changes, reaping, barriers, faults.
    pub fn enabled(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        self.list(&mut actions);
        actions
    }

    /// Appends the actions of [`World::enabled`].
    pub fn list(&self, actions: &mut Vec<Action>) {
        if self.ghost.violated == Some(Property::NoStepPanics) {
            return;
        }

        let _guard = self.enable_mutant();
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
        self.list_polls(actions);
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
                let has_budget = budget_of(host, *timer).is_none_or(|budget| self.left(budget) > 0);
                // A timer whose trial panics must fire, so that a step shows the panic.
                if has_budget && panics::catch(|| self.skips_timer(at, *timer)) != Ok(true) {
                    actions.push(Action::Fire(at as u8, *timer));
                }
            }
        }
    }

    /// Whether a reduction keeps a timer from firing.
    fn skips_timer(&self, at: usize, timer: Timer) -> bool {
        if let Timer::OwnerWait(_) = timer {
            self.reduces(Reduction::EarlyOwnerWait) && !self.trial(at, timer).responds()
        } else if timer == Timer::Handoff && self.reduces(Reduction::IdleHandoff) {
            let turn = self.trial(at, timer);
            turn.is_silent() && turn.host.fingerprint() == self.hosts[at].fingerprint()
        } else {
            false
        }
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
            let keeps = 0..=host.disk.tail().len() as u8;
            actions.extend(keeps.map(|keep| Action::Crash { node, keep }));
        }
        // The crashed process's remaining messages are dropped all together or not at all.
        // Delivering some after the restart and losing others requires the `drop` budget.
        if !host.is_up() && self.network.packets().iter().any(|p| p.from == self.node(node)) {
            actions.push(Action::DropSent(node));
        }
        let comes_back = !host.is_lost || Mutant::WipedDiskKeepsIdentity.is_enabled();
        if !host.is_up() && comes_back {
            actions.push(Action::Restart(node));
        }

        let may_lose = !host.is_lost && is_among(&self.setup.plan.faulty_disks);
        if may_lose && self.left(Budget::Wipe) > 0 {
            actions.push(Action::Wipe(node));
        }
        if may_lose && host.copy.is_none() && self.left(Budget::Rollback) > 0 {
            actions.push(Action::Copy(node));
        }
        if host.is_up() && may_lose && self.left(Budget::Fill) > 0 {
            actions.push(Action::Fill(node));
        }
        if host.copy.is_some() && !host.is_lost {
            actions.push(Action::RollBack(node));
        }
        if may_lose && self.left(Budget::Corrupt) > 0 {
            for (number, key) in self.setup.keys.iter().enumerate() {
                if host.disk.durable_cell(key).is_some_and(|cell| cell.record().is_some()) {
                    actions.push(Action::Corrupt { node, key: number as u8 });
                }
            }
        }
    }
}

/// The budget that a node's timer spends when it fires.
pub(crate) fn budget_of(host: &Host, timer: Timer) -> Option<Budget> {
    match timer {
        Timer::Fallback(_) => Some(Budget::ReplicaTimeout),
        Timer::Deadline(_) => Some(Budget::Deadline),
        // Each read sets this timer once.
        Timer::OwnerWait(_) => None,
        Timer::Handoff | Timer::Transfer(_) => Some(Budget::Handoff),
        // A scan has finitely many pages, and only the handoff timer begins one.
        Timer::HandoffPage => None,
        // Catch-up and a barrier have finitely many pauses, but may time out any number of times.
        Timer::CatchUp | Timer::Barrier if host.pauses.contains(&timer) => None,
        Timer::CatchUp => Some(Budget::CatchUp),
        Timer::AntiEntropy | Timer::BusyTrees => Some(Budget::AntiEntropy),
        // This timer is set only until the trees are complete.
        Timer::Trees => None,
        Timer::Barrier => Some(Budget::ReplicaTimeout),
        Timer::Recover => Some(Budget::Recover),
        Timer::Reap => Some(Budget::Reap),
    }
}
