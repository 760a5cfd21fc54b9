//! Fault injection for simulated clusters. As with real processes, the conditions of all active
//! faults are enforced together.

use std::{
    collections::{BTreeMap, BTreeSet},
    slice::from_ref,
    time::Duration,
};

use cartwheel_campaign::{
    cluster_api::{
        Cluster as _,
        rolling::{Job, Next, Rolling},
    },
    fault::{
        Clock, Condition, Connections, Corruption, Fault, NodeNumber, Rejoin, Remove, Replace,
        ZoneNumber,
    },
    schedule::MIN_MEMBERS,
};
use cartwheel_protocol::{ReapRun, id::AddId, ring::Command};
use cartwheel_simulator::{Cut, Link as SimulatedLink};

use super::{Reaping, Role, SimulatedCluster};

impl SimulatedCluster {
    /// Starts a fault, unless its preconditions are not met. Returns whether it had any effect.
    pub(super) fn begin_fault(&self, id: usize, fault: &Fault) -> bool {
        if !self.can_begin(fault) {
            return false;
        }

        let before = (self.simulation().now_us(), self.simulation().counts().by_path);
        self.state().ways_before.insert(id, before);
        self.state().active.insert(id, fault.clone());
        self.maybe_hang(fault);
        let changed = self.enforce();

        match fault {
            Fault::Kill(_)
            | Fault::Pause(_)
            | Fault::Partition(_)
            | Fault::Loss(_)
            | Fault::ClientCut(_)
            | Fault::ZoneCut(_)
            | Fault::ZoneKill(_)
            | Fault::ZoneDestroy(_)
            | Fault::Wait(_)
            | Fault::Power(_)
            | Fault::DiskFull(_)
            | Fault::Impostor(_) => return changed,
            Fault::Slow(slow) => {
                return changed && (slow.delay_ms > 0 || slow.bytes_per_s.is_some());
            }
            Fault::Command(_) => return false,
            // The executor sends the additions.
            Fault::Overload(_) => {}
            Fault::Join(join) => self.join(join.node, join.zone),
            Fault::Leave(leave) => {
                self.state().roles.insert(leave.node, Role::Drains);
                self.begin_change(Command::Leave(self.id(leave.node)), "leaves-completed");
            }
            Fault::Remove(remove) => {
                self.begin_change(Command::Remove(self.id(remove.node)), "removals-completed");
            }
            Fault::Replace(replace) => {
                let zone = self.zone(replace.old);
                self.add_host(replace.new, zone);
                self.simulation_mut().start(replace.new.0);
                self.replace(self.id(replace.old), replace.new);
            }
            Fault::Weight(weight) => {
                let command = Command::Weight(self.id(weight.node), weight.weight);
                self.begin_change(command, "weights-completed");
            }
            Fault::Wipe(wipe) => self.wipe(&[wipe.node], wipe.way),
            Fault::Corrupt(corrupt) => {
                let (at_ppm, to_end) = match &corrupt.corruption {
                    Corruption::Flip { at_ppm, .. } => (at_ppm.as_slice(), false),
                    Corruption::Truncate { at_ppm } => (from_ref(at_ppm), true),
                };
                return self.simulation_mut().corrupt(corrupt.node.0, at_ppm, to_end) > 0;
            }
            Fault::Reap(reap) => {
                let older_than = Duration::from_secs(reap.older_than_s.into());
                self.roll(id, Job::Reap { older_than }, &reap.nodes);
            }
            Fault::RollingRestart(restart) => self.roll(id, Job::Restart, &restart.nodes),
            Fault::Upgrade(upgrade) => self.roll(id, Job::Switch(upgrade.to), &upgrade.nodes),
            Fault::Readdress(readdress) => self.readdress(&readdress.nodes),
            Fault::Clock(_) => {
                let job = Job::Reap { older_than: cartwheel_campaign::fault::REAP_OLDER_THAN };
                self.roll(id, job, &self.members());
            }
            Fault::Rollback(rollback) => self.simulation_mut().copy_disk(rollback.node.0),
            Fault::CloneStore(clone) => {
                self.simulation_mut().crash(clone.node.0);
                self.simulation_mut().copy_disk(clone.node.0);
                self.enforce();
            }
        }
        true
    }

    /// Ends a fault, if it is active.
    pub(super) fn end_fault(&self, id: usize) {
        let ways = self.simulation().counts().by_path;
        let fault = {
            let mut state = self.state();
            state.rolling.remove(&id);
            let fault = state.active.remove(&id);
            let before = state.ways_before.remove(&id);
            if let (Some(fault), Some((began_us, before))) = (&fault, before) {
                let name = fault.nemesis().name;
                let state = &mut *state;
                let covered = state.covered.entry(name).or_default();
                for (way, (now, before)) in ways.iter().zip(before).enumerate() {
                    covered[way] += now - before;
                    if *now > before {
                        state.moments.entry((name, way)).or_insert(began_us);
                    }
                }
            }
            fault
        };
        match fault {
            Some(Fault::Remove(remove)) if remove.returns => {
                self.state().roles.insert(remove.node, Role::Drains);
            }
            Some(
                Fault::Remove(Remove { node, .. }) | Fault::Replace(Replace { old: node, .. }),
            ) if !self.simulation().hangs_disks() => {
                self.give_up(node);
            }
            Some(Fault::Rollback(rollback)) => self.roll_back(rollback.node),
            Some(Fault::ZoneDestroy(zone)) => self.wipe(&zone.nodes, Rejoin::Replace),
            Some(_) | None => {}
        }
        self.enforce();
    }

    /// Hangs the disk of a permanently removed node, if the adversary is configured to.
    fn maybe_hang(&self, fault: &Fault) {
        if let Some(node) = fault.taken_out().filter(|_| self.simulation().hangs_disks()) {
            self.state().roles.insert(node, Role::Hangs);
            self.simulation_mut().set_hung(node.0, true);
        }
    }

    /// Whether the cluster meets the preconditions of a fault.
    fn can_begin(&self, fault: &Fault) -> bool {
        let cost = fault.cost();
        let shrinks = cost.leaves.is_some() && cost.joins.is_none();
        let members = self.members();
        let can_shrink = members.len() > MIN_MEMBERS + self.state().changes.shrinking();
        let must_serve = cost.is_permanent || cost.disks > 0;
        let serves = |node: &NodeNumber| {
            members.contains(node)
                && self.simulation().is_up(node.0)
                && !self.state().roles.contains_key(node)
        };
        let is_in_use = |node: &NodeNumber| self.in_use().contains(&node.0);
        let mut nodes = fault.nodes().into_iter();
        (can_shrink || !shrinks)
            && nodes.all(|node| if must_serve { serves(&node) } else { is_in_use(&node) })
            && self.keeps_a_majority(fault, shrinks)
    }

    /// Whether, with this further fault, a majority survives a destroyed zone and can decide its
    /// replacement. The planner cannot guarantee this, because it counts unfinished joins.
    fn keeps_a_majority(&self, fault: &Fault, shrinks: bool) -> bool {
        let state = self.state();
        let leaving = state.changes.shrinking() + usize::from(shrinks);
        let active = state.active.values().filter(|_| shrinks);
        active.chain([fault]).all(|fault| {
            let Fault::ZoneDestroy(zone) = fault else { return true };
            2 * zone.nodes.len() + leaving < state.members.len()
        })
    }

    /// Applies the combined conditions of all active faults to the nodes, links and disks. Returns
    /// whether a process was started or killed, or any other condition is in effect.
    fn enforce(&self) -> bool {
        let faults: Vec<Fault> = self.state().active.values().cloned().collect();
        let any = |is_such: &dyn Fn(Condition<'_>) -> bool| {
            faults.iter().any(|fault| is_such(fault.condition()))
        };
        let mut changed = any(&|condition| !condition.links.is_empty());
        for host in self.in_use() {
            let node = NodeNumber(host);
            let hangs = self.state().roles.get(&node) == Some(&Role::Hangs);
            let is_down = !hangs && any(&|condition| condition.killed.contains(&node));
            let is_paused = any(&|condition| condition.paused.contains(&node));
            let is_full = any(&|condition| condition.full_disks.contains(&node));
            let of_node = |clock: &Clock| if clock.node == node { clock.node_s } else { 0 };
            let clock_ms = self.wrong_clock_ms(of_node);
            let is_up = self.simulation().is_up(host);
            let mut simulation = self.simulation_mut();
            changed |= is_up == is_down || is_paused || is_full || clock_ms != 0;
            simulation.set_clock(host, clock_ms);
            match is_down {
                true => simulation.crash(host),
                false => simulation.start(host),
            }
            if simulation.settings().out_of_memory_after_ms.is_some() {
                simulation.set_hung(host, hangs || is_paused);
            } else {
                simulation.pause(host, is_paused);
            }
            simulation.set_full(host, is_full);
        }
        self.enforce_links(&faults);
        changed
    }

    fn enforce_links(&self, faults: &[Fault]) {
        let hosts = self.simulation().hosts();
        let mut faulty: BTreeMap<(usize, usize), SimulatedLink> = BTreeMap::new();
        for fault in faults {
            let Condition { links, link_fault, .. } = fault.condition();
            let links: BTreeSet<_> = links.iter().map(|link| (link.from.0, link.to.0)).collect();
            for ends in links {
                let link = faulty.entry(ends).or_default();
                link.cut = match (link_fault.cut, link.cut) {
                    (Some(Connections::Reset), _) => Some(Cut::Resets),
                    (Some(Connections::Stall), None) => Some(Cut::Stalls),
                    (_, cut) => cut,
                };
                link.delay_us += link_fault.delay.as_micros() as u64;
                link.bytes_per_s = link_fault.bytes_per_s.or(link.bytes_per_s);
            }
        }
        for (from, to) in (0..hosts).flat_map(|from| (0..hosts).map(move |to| (from, to))) {
            let link = faulty.remove(&(from, to)).unwrap_or_default();
            self.simulation_mut().set_link(from, to, link);
        }
    }

    /// Returns the total skew, over all active faults, of the clock that `of` selects, in
    /// milliseconds.
    pub(super) fn wrong_clock_ms(&self, of: impl Fn(&Clock) -> i64) -> i64 {
        let state = self.state();
        let clocks = state.active.values().filter_map(|fault| fault.condition().clocks);
        clocks.map(of).sum::<i64>() * 1_000
    }

    fn id(&self, node: NodeNumber) -> cartwheel_protocol::id::NodeId {
        self.simulation().member(node.0).id
    }

    fn zone(&self, node: NodeNumber) -> ZoneNumber {
        let zone = self.simulation().member(node.0).zone.to_string();
        zone.try_into().expect("the simulator names zones as the harness does")
    }

    fn begin_change(&self, command: Command, counts_as: &'static str) {
        self.state().changes.begin(command, Some(counts_as));
    }

    fn add_host(&self, node: NodeNumber, zone: ZoneNumber) {
        self.simulation_mut().add_host(node.0, zone.0);
        self.state().used.insert(node.0);
    }

    fn join(&self, node: NodeNumber, zone: ZoneNumber) {
        self.add_host(node, zone);
        let mut simulation = self.simulation_mut();
        let join = Command::Join(simulation.member(node.0).clone());
        simulation.set_joins(node.0, Some(join.clone()));
        simulation.start(node.0);
        drop(simulation);
        self.state().changes.expect(join, "joins-completed");
    }

    /// Queues the changes that replace `old` with the node on `new` and then forget `old`.
    fn replace(&self, old: cartwheel_protocol::id::NodeId, new: NodeNumber) {
        let new = self.simulation().member(new.0).clone();
        self.begin_change(Command::Replace { old, new }, "replaces-completed");
        self.state().changes.begin(Command::Forget(old), None);
    }

    /// Wipes the disks of all these nodes, and only then restarts them.
    pub(super) fn wipe(&self, nodes: &[NodeNumber], way: Rejoin) {
        nodes.iter().for_each(|node| self.reformat(*node, way));
        self.enforce();
    }

    /// Crashes a node and erases its disk. It will start as a new node that joins in this way.
    fn reformat(&self, node: NodeNumber, way: Rejoin) {
        let old = self.id(node);
        let new = {
            let mut simulation = self.simulation_mut();
            simulation.crash(node.0);
            simulation.lose_disk(node.0);
            let new = simulation.member(node.0).clone();
            let joins = (way != Rejoin::Replace).then(|| Command::Join(new.clone()));
            simulation.set_joins(node.0, joins);
            new
        };
        match way {
            Rejoin::Replace => self.replace(old, node),
            Rejoin::ByItself => {
                let mut state = self.state();
                state.changes.expect(Command::Replace { old, new }, "replaces-completed");
                state.changes.begin(Command::Forget(old), None);
            }
            Rejoin::Join => {
                self.begin_change(Command::Remove(old), "removals-completed");
                let mut state = self.state();
                state.changes.begin(Command::Forget(old), None);
                state.changes.expect(Command::Join(new), "joins-completed");
            }
        }
    }

    /// Permanently shuts down a removed node, and queues a `Forget` command for it.
    pub(super) fn give_up(&self, node: NodeNumber) {
        let id = self.id(node);
        self.state().roles.insert(node, Role::Over);
        self.simulation_mut().crash(node.0);
        self.simulation_mut().lose_disk(node.0);
        self.state().changes.begin(Command::Forget(id), None);
    }

    /// Rolls a disk back to its snapshot. If peers detect the rollback, the node is replaced.
    fn roll_back(&self, node: NodeNumber) {
        self.simulation_mut().crash(node.0);
        if self.simulation_mut().restore_disk(node.0) {
            self.wipe(&[node], Rejoin::Replace);
        }
    }

    /// Checks whether each cloned store may serve. If so, the clone takes over from the original
    /// node at a new address.
    pub(super) fn poll_copies(&self) {
        let copied = |fault: &Fault| {
            let Fault::CloneStore(clone) = fault else { return None };
            Some(clone.node)
        };
        let nodes: Vec<NodeNumber> = self.state().active.values().filter_map(copied).collect();
        for node in nodes {
            if self.simulation_mut().may_copy_serve(node.0) {
                self.roll_back(node);
                self.readdress(&[node]);
            }
        }
    }

    /// Restarts nodes at new addresses, which their peers learn as seeds.
    fn readdress(&self, nodes: &[NodeNumber]) {
        for node in nodes {
            self.simulation_mut().crash(node.0);
            self.simulation_mut().move_host(node.0);
        }
        self.enforce();
    }

    fn roll(&self, id: usize, job: Job, nodes: &[NodeNumber]) {
        self.state().rolling.insert(id, Rolling::new(job, nodes));
        self.poll_rolling();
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
            let older_than = Duration::from_millis(older_than_ms);
            self.begin_job(*node, Job::Reap { older_than });
        }
    }

    /// Advances every rolling job to its next node once the current one has finished.
    pub(super) fn poll_rolling(&self) {
        let now = self.now();
        let ids: Vec<usize> = self.state().rolling.keys().copied().collect();
        for id in ids {
            let next = self.state().rolling.get_mut(&id).map(|job| (job.job(), job.next(now)));
            match next {
                Some((job, Next::Check(node))) if self.is_done(node, job) => {
                    self.state().rolling.entry(id).and_modify(|rolling| rolling.done(node));
                }
                Some((job, Next::Begin(node))) if self.begin_job(node, job) => {
                    self.state().rolling.entry(id).and_modify(|rolling| rolling.begun(node, now));
                }
                Some((_, Next::Check(_) | Next::Begin(_) | Next::Nothing)) | None => {}
            }
        }
    }

    fn is_done(&self, node: NodeNumber, job: Job) -> bool {
        match job {
            Job::Restart | Job::Switch(_) => self.simulation().is_up(node.0),
            Job::Reap { .. } => !self.simulation().reaps(node.0),
        }
    }

    fn begin_job(&self, node: NodeNumber, job: Job) -> bool {
        match job {
            Job::Restart | Job::Switch(_) => {
                if !self.simulation().is_up(node.0) {
                    return false;
                }
                self.simulation_mut().crash(node.0);
                self.enforce();
                true
            }
            Job::Reap { older_than } => {
                let ahead_ms = self.wrong_clock_ms(|clock| clock.operator_s);
                let now_ms = self.simulation().wall_clock_ms().saturating_add_signed(ahead_ms);
                let min_age_ms = older_than.as_millis() as u64;
                let bound = Some(AddId::first_at(now_ms.saturating_sub(min_age_ms)));
                self.simulation_mut().reap(node.0, ReapRun { min_age_ms, ..ReapRun::up_to(bound) })
            }
        }
    }
}
