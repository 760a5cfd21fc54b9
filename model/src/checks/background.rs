//! Liveness of background work: from a world at rest, hinted handoff, anti-entropy and the repair
//! of corrupt records run to completion. The first two must also complete among the other nodes if
//! any one node goes down for good.

use cartwheel_properties::claims::handoff_targets;
use cartwheel_protocol::{FreeSpace, Input, Mechanism, Timer, id::NodeId, key::RecordKey};

use crate::world::{World, action::Action, disk::Cell, host::Host};

/// Number of complete passes that background work may take. It is enough for hints, which go from
/// their holder to an owner and no further, for an owner to compare its tree with each of three
/// others, and to repair a record.
const ROUNDS: usize = 3;

impl World {
    /// Returns a world in which background work has run its course and left a hint for a live node.
    /// That violates `HintedHandoffCompletes`.
    pub(crate) fn stuck_handoff(&self) -> Option<Self> {
        if !self.must_hand_off() {
            return None;
        }
        let mut world = self.with_free_space();
        // A page may have nothing but keys of another bucket.
        for _ in 0..ROUNDS * (1 + self.setup.other_keys.len()) {
            world.hand_off_and_compare();
        }
        if !world.is_handed_off() {
            return Some(world);
        }
        self.stuck_in_outage(Self::is_handed_off, Self::hand_off)
    }

    /// Whether hinted handoff must complete from this world.
    pub(super) fn must_hand_off(&self) -> bool {
        let is_readable = |host: &Host| host.disk.durable().all(|(_, of)| of.record().is_some());
        self.is_at_rest()
            && !self.setup.plan.lacks(Mechanism::HintedHandoff)
            && (self.setup.plan.trees || self.has_hints())
            && self.hosts().all(is_readable)
    }

    /// Whether anti-entropy must converge from this world. It need not while a node suspects a live
    /// peer, because it skips suspected peers, or during a layout change, because a new owner's
    /// Merkle trees are compared only afterwards.
    pub(super) fn must_converge(&self) -> bool {
        let is_readable = |host: &Host| host.is_lost || host.disk.is_intact();
        let is_trusted = |(host, at): (&Host, u8)| {
            host.is_lost || !self.hosts().any(|other| other.does_suspect(at))
        };
        self.setup.plan.trees
            && self.newest().next().is_none()
            && self.is_at_rest()
            && self.hosts().all(is_readable)
            && self.hosts().zip(0..).all(is_trusted)
    }

    /// Returns a world in which background work has run its course and live owners still differ.
    /// That violates `AntiEntropyConverges`.
    pub(crate) fn stuck_anti_entropy(&self) -> Option<Self> {
        if !self.must_converge() {
            return None;
        }
        let mut world = self.with_free_space();
        if !world.reaches(Self::owners_are_equal, Self::hand_off_and_compare) {
            return Some(world);
        }
        self.stuck_in_outage(Self::owners_are_equal, Self::hand_off_and_compare)
    }

    /// Takes each node down in turn, with and without the others suspecting it. Returns the first
    /// world in which repeating `step` does not reach the goal.
    fn stuck_in_outage(&self, goal: fn(&Self) -> bool, step: fn(&mut Self)) -> Option<Self> {
        if goal(self) {
            return None;
        }
        for down in 0..self.hosts.len() {
            let mut unnoticed = self.with_free_space();
            unnoticed.wipe(down, &mut ());
            if goal(&unnoticed) {
                continue;
            }
            let mut noticed = unnoticed.clone();
            let suspicion = Input::Suspect { node: self.setup.nodes[down], suspected: true };
            for at in (0..self.hosts.len()).filter(|at| unnoticed.hosts[*at].is_up()) {
                noticed.input(at, suspicion.clone(), &mut ());
            }
            for mut world in [noticed, unnoticed] {
                if !world.reaches(goal, step) {
                    return Some(world);
                }
            }
        }
        None
    }

    /// Whether every remaining hint waits only for nodes that are lost.
    pub(super) fn is_handed_off(&self) -> bool {
        !(0..self.hosts.len()).any(|at| self.holds_a_deliverable_hint(at))
    }

    /// Whether a node holds a hint for which no lost node is an excuse.
    ///
    /// A forgotten node hands nothing off. A write that it still coordinates may store its copy
    /// again, but that copy fills no slot, and `acknowledged is durable` does not count it (H3).
    pub(crate) fn holds_a_deliverable_hint(&self, at: usize) -> bool {
        let Some(view) = self.view_of(at) else { return self.holds_a_hint(at) };
        if !view.lists(self.setup.nodes[at]) {
            return false;
        }
        let is_live = |node: &NodeId| !self.hosts[self.setup.index(*node)].is_lost;
        self.setup.keys.iter().any(|key| {
            let record = self.hosts[at].disk.durable_cell(key).and_then(Cell::record);
            record.filter(|_| !self.setup.owns_in(at, view, key)).is_some_and(|record| {
                let targets = handoff_targets(self.setup.nodes[at], view, key, record);
                targets.is_empty() || targets.iter().any(is_live)
            })
        })
    }

    /// Returns a copy of the world in which no disk is too full for background work.
    fn with_free_space(&self) -> Self {
        let mut world = self.clone();
        for at in (0..self.hosts.len()).filter(|at| self.hosts[*at].refuses_merges()) {
            world.input(at, Input::Space(FreeSpace::Ample), &mut ());
        }
        world
    }

    /// Hands off as many hints as possible, then runs one anti-entropy step. Anti-entropy runs last
    /// so that a record that it leaves on a non-owner is detected.
    fn hand_off_and_compare(&mut self) {
        self.reaches(Self::is_handed_off, Self::hand_off);
        self.fire_if_set(Timer::BusyTrees);
        self.fire_everywhere(Timer::AntiEntropy);
    }

    /// Runs one step of hinted handoff: unanswered offers time out, and scans go on or begin.
    fn hand_off(&mut self) {
        for peer in 0..self.hosts.len() {
            self.fire_if_set(Timer::Transfer(self.setup.nodes[peer]));
        }
        self.fire_if_set(Timer::HandoffPage);
        self.fire_everywhere(Timer::Handoff);
    }

    /// Repeats a step of background work until the goal is reached, and returns whether it was.
    ///
    /// The bound allows for the smallest limits: a step may cover a single record or partition,
    /// and a pass may deliver a single record, as it does through a full window. Catch-up reads
    /// a partition again from each owner of the other buckets.
    fn reaches(&mut self, goal: impl Fn(&Self) -> bool, step: impl Fn(&mut Self)) -> bool {
        let records = self.setup.keys.len() + self.setup.other_keys.len();
        let plan = &self.setup.plan;
        let reads = usize::from(plan.partitions) * (1 + usize::from(plan.others.owners));
        let steps_per_pass = records + reads;
        for _ in 0..ROUNDS * records * steps_per_pass {
            if goal(self) {
                return true;
            }
            step(self);
        }
        goal(self)
    }

    /// Fires a timer at every node where it is set, then runs until quiescent.
    fn fire_everywhere(&mut self, timer: Timer) {
        self.fire_if_set(timer);
        self.run_to_rest();
    }

    fn fire_if_set(&mut self, timer: Timer) {
        for at in 0..self.hosts.len() {
            if self.hosts[at].timers.contains(&timer) {
                self.input(at, Input::Timeout(timer), &mut ());
            }
        }
    }

    /// Delivers all messages, syncs all disks and completes all trees.
    pub(super) fn run_to_rest(&mut self) {
        let may_run = |action: &Action| {
            matches!(action, Action::Deliver(_) | Action::Sync(_) | Action::Fire(_, Timer::Trees))
        };
        while let Some(action) = self.enabled().into_iter().find(may_run) {
            self.execute(action, &mut ());
        }
    }

    /// Whether continued repair, catch-up and view bumps would finish every catch-up and repair
    /// every corrupt record that is intact on enough other owners (`RepairCompletes`).
    /// Returns `None` if no repair is due, or if the plan has too few view bumps to tell.
    pub(super) fn repair_ends(&self) -> Option<bool> {
        if !self.waits_for_background() {
            return None;
        }
        let repairable: Vec<(usize, &RecordKey)> = self.repairable().collect();
        if repairable.is_empty() {
            return None;
        }
        let has_ended = |world: &Self| {
            let is_repaired = |(at, key): &(usize, &RecordKey)| {
                world.hosts[*at].disk.durable_cell(key).is_none_or(Cell::is_intact)
            };
            repairable.iter().all(is_repaired) && !world.waits_for_a_live_source()
        };
        let mut world = self.with_free_space();
        // Catch-up reads its sources one after another, and may need every owner.
        for _ in 0..self.setup.plan.owners {
            if world.reaches(has_ended, Self::repair) {
                return Some(true);
            }
            if world.lacks_a_view() {
                return None;
            }
        }
        Some(false)
    }

    /// Whether a node is still catching up although all of its possible sources are intact.
    fn waits_for_a_live_source(&self) -> bool {
        let newest = self.newest();
        let serves = |node: &NodeId| {
            let host = &self.hosts[self.setup.index(*node)];
            !host.is_lost && host.disk.durable().all(|(_, cell)| cell.is_intact())
        };
        // A node catches up in every partition and every bucket.
        let n = self.setup.bucket.n.max(self.setup.plan.others.owners);
        let mut sources = newest.partitions().iter().flat_map(|part| newest.owners(part, n));
        sources.all(|owner| newest.is_declared_lost(*owner) || serves(owner))
            && self.hosts().any(|host| !host.is_lost && host.timers.contains(&Timer::CatchUp))
    }

    /// Returns the records marked corrupt that other owners can repair, each with its node index.
    fn repairable(&self) -> impl Iterator<Item = (usize, &RecordKey)> {
        let newest = self.newest();
        let bucket = &self.setup.bucket;
        let is_repairable = move |at: usize, key: &RecordKey| {
            let owners = newest.owners(key.partition, bucket.n);
            let counts = |owner: &&NodeId| {
                **owner != self.setup.nodes[at] && !newest.is_declared_lost(**owner)
            };
            let others = owners.iter().filter(counts);
            let others: Vec<usize> = others.map(|owner| self.setup.index(*owner)).collect();
            let quorum = (owners.len() + 1).saturating_sub(bucket.strict_w.into()).max(1);
            let is_sound = |other: &&usize| {
                let host = &self.hosts[**other];
                !host.is_lost && host.disk.durable_cell(key).is_none_or(Cell::is_intact)
            };
            let sound = others.iter().filter(is_sound).count();
            let owns = self.setup.owns_in(at, newest, key);
            owns && sound > 0 && sound >= quorum.min(others.len())
        };
        let hosts = self.hosts().enumerate();
        hosts.flat_map(move |(at, host)| {
            let is_marked = |cell: &Cell| cell.record().is_some_and(|r| r.corrupt.is_some());
            let marked = host.disk.durable().filter(move |(_, cell)| is_marked(cell));
            marked
                .map(|(key, _)| key)
                .filter(move |key| is_repairable(at, key))
                .map(move |key| (at, key))
        })
    }

    /// Returns the world after running only repair, catch-up and view bumps.
    pub(crate) fn after_repair(&self) -> Self {
        let mut world = self.with_free_space();
        world.reaches(|_| false, Self::repair);
        world
    }

    /// Runs one step of repair, catch-up and view bumps.
    fn repair(&mut self) {
        self.fire_everywhere(Timer::Recover);
        self.fire_everywhere(Timer::CatchUp);
        if let Some(at) = (0..self.hosts.len()).find(|at| self.next_bumped_view(*at).is_some()) {
            self.bump(at, &mut ());
            self.run_to_rest();
        }
        let is_adoption = |action: &Action| matches!(action, Action::Adopt { .. });
        while let Some(action) = self.enabled().into_iter().find(is_adoption) {
            self.execute(action, &mut ());
            self.run_to_rest();
        }
    }

    /// Whether a node needs more view bumps than the plan allows.
    fn lacks_a_view(&self) -> bool {
        (0..self.hosts.len()).any(|at| {
            let host = &self.hosts[at];
            let bumped = |at| Some(self.view_of(at)?.bumped(self.setup.nodes[at]).id());
            host.wants_above.is_some()
                && host.wants_above == host.view
                && bumped(at).is_some_and(|id| self.setup.number_of(id).is_none())
        })
    }
}
