//! The state of the membership model: members, disks, messages and ghost state as one value that is
//! cheap to clone.

use std::{fmt, sync::Arc};

use cartwheel_properties::{Decrees, describe_saved, known_rows, lost_knowledge};
use cartwheel_protocol::{
    Report,
    id::NodeId,
    membership::{
        MemberEffect, MemberInput, MemberMessage, MemberTimer, Membership, PersistentState,
        nodes_to_catch_up,
    },
    mutants::{self, Mutant},
    view::{View, ViewId},
};

use super::{
    DecreePlan, Event,
    host::{Host, Packet, PendingSave},
    plan::DecreeSetup,
};
use crate::{
    budget::{Budget, Budgets},
    hashed::Hashed,
    observer::{Observer, Witness},
    property::{Property, panics},
    reduction::Reduction,
    world::plan::clocks::{NOW_MS, clock_ms},
};

/// The minimum age of reaped cancellations: one day.
const MIN_AGE_MS: u64 = 86_400_000;

/// A state of the membership model. Unchanged parts are shared with the previous state.
#[derive(Clone, Eq, Hash, PartialEq)]
pub struct Cluster {
    setup: Hashed<DecreeSetup>,
    pub(super) hosts: Vec<Hashed<Host>>,
    network: Hashed<Vec<Hashed<Packet>>>,
    pub(super) ghost: Hashed<Decrees>,
    /// The remaining event budgets.
    pub(crate) left: Budgets,
}

impl Cluster {
    /// Returns the initial state: every node is up, and has the first view and its staged changes.
    pub fn new(plan: &DecreePlan, mutant: Option<Mutant>) -> Self {
        let setup = plan.setup(mutant);
        let _guard = mutants::enable(mutant);
        let host = |_: &NodeId| Hashed::new(Host::new(PersistentState::new(setup.view.clone())));
        let mut cluster = Self {
            hosts: setup.nodes.iter().map(host).collect(),
            network: Hashed::new(Vec::new()),
            ghost: Hashed::new(Decrees::default()),
            left: plan.budgets,
            setup: Hashed::new(setup),
        };
        if let Err(panic) = panics::catch(|| cluster.start_all(plan)) {
            let why = format!("While the nodes start, {panic}");
            cluster.ghost.make_mut().violate(Property::NoStepPanics, why);
        }
        cluster
    }

    /// Starts every node, and brings it to the state in which the plan begins.
    fn start_all(&mut self, plan: &DecreePlan) {
        (0..self.hosts.len()).for_each(|at| self.start(at, &mut ()));

        // The shards report on the first view, and all but the aborting members hear of it.
        if plan.in_progress.is_some() && !plan.reports {
            let view = self.setup.view.clone();
            (0..self.hosts.len()).for_each(|at| self.queue_reports(at, &view));
        }
        while let Some(at) = self.hosts.iter().position(|host| !host.unreported.is_empty()) {
            self.report(at, &mut ());
        }
        for at in &plan.aborting {
            let node = self.setup.nodes[usize::from(*at)];
            self.network.make_mut().retain(|packet| packet.to != node);
        }
        while !self.network.is_empty() {
            self.deliver(0, &mut ());
        }

        for change in self.setup.changes.clone() {
            self.step(usize::from(change.at), MemberInput::Stage(change.staged), &mut ());
        }
        if self.setup.gossip {
            self.gossip_everywhere();
        }
    }

    /// The nodes.
    pub fn hosts(&self) -> impl ExactSizeIterator<Item = &Host> {
        self.hosts.iter().map(|host| &**host)
    }

    /// The messages in flight, sorted.
    pub fn packets(&self) -> &[Hashed<Packet>] {
        &self.network
    }

    /// Returns the remaining budget for this kind of event.
    pub fn left(&self, kind: Budget) -> u8 {
        self.left.left(kind)
    }

    pub(super) fn setup(&self) -> &DecreeSetup {
        &self.setup
    }

    /// Enables this cluster's mutant until the guard is dropped. The checkers have their own
    /// threads, so every method through which they reach the core begins with this.
    pub(super) fn enable_mutant(&self) -> mutants::Guard {
        mutants::enable(self.setup.mutant)
    }

    /// Whether the plan applies a reduction.
    fn reduces(&self, reduction: Reduction) -> bool {
        self.setup.reductions.has(reduction)
    }

    pub(super) fn host(&self, node: NodeId) -> &Host {
        &self.hosts[self.index(node)]
    }

    pub(super) fn index(&self, node: NodeId) -> usize {
        let at = self.setup.nodes.iter().position(|known| *known == node);
        at.expect("members know only members")
    }

    /// Whether the plan's proposer order, if any, lets this member propose next.
    pub(super) fn is_the_turn_of(&self, node: u8) -> bool {
        let so_far = self.setup.proposals - self.left(Budget::Propose);
        let next = self.setup.proposing.get(usize::from(so_far));
        self.setup.proposing.is_empty() || next == Some(&node)
    }

    pub(super) fn may_crash(&self, at: usize) -> bool {
        let crashing = &self.setup.crashing;
        self.left(Budget::Crash) > 0 && (crashing.is_empty() || crashing.contains(&(at as u8)))
    }

    /// Applies an enabled event. A panic of the core becomes a violation, after which no event is
    /// enabled.
    ///
    /// # Panics
    ///
    /// If the event is not enabled.
    pub fn apply(&mut self, event: Event, observer: &mut dyn Observer) {
        if let Err(panic) = panics::catch(|| self.execute(event, observer)) {
            observer.panic(&panic);
            let why = format!("In the last step, {}.", panic.summary());
            self.ghost.make_mut().violate(Property::NoStepPanics, why);
        }
    }

    fn execute(&mut self, event: Event, observer: &mut dyn Observer) {
        let _guard = self.enable_mutant();
        match event {
            Event::Deliver(index) => self.deliver(usize::from(index), observer),
            Event::Sync(at) => self.sync(usize::from(at), observer),
            Event::Propose(at) => {
                self.spend(Budget::Propose, observer);
                self.hosts[usize::from(at)].make_mut().propose_is_set = false;
                let input = MemberInput::Timeout(MemberTimer::Propose);
                self.step(usize::from(at), input, observer);
            }
            Event::Report(at) => self.report(usize::from(at), observer),
            Event::Bump(at) => {
                self.spend(Budget::ViewBump, observer);
                let view = self.hosts[usize::from(at)].membership.as_ref().and_then(|of| of.view());
                if let Some(view) = view.map(|view| view.id()) {
                    self.ghost.make_mut().wants_above(self.setup.nodes[usize::from(at)], view);
                }
                self.report_from_shard(usize::from(at), Report::Corrupt, observer);
            }
            Event::Reap(at) => {
                self.spend(Budget::Reap, observer);
                let page = self.setup.page.clone();
                let floor = Some(self.setup.floor);
                let reap = |view| Report::Reap { view, page, floor, min_age_ms: MIN_AGE_MS };
                self.report_from_shard(usize::from(at), reap, observer);
            }
            Event::Crash { node, keep } => {
                self.spend(Budget::Crash, observer);
                self.crash(usize::from(node), usize::from(keep), observer);
            }
            Event::Restart(at) => {
                observer.note(Witness::Restarted);
                self.start(usize::from(at), observer);
            }
        }
        if self.reduces(Reduction::EagerSync) {
            self.sync_safe_disks(observer);
        }
        if self.reduces(Reduction::IgnoredMessages) {
            self.drop_ignored_messages();
        }
    }

    /// Passes membership a shard's report about its current view.
    fn report_from_shard(
        &mut self,
        at: usize,
        report: impl FnOnce(ViewId) -> Report,
        observer: &mut dyn Observer,
    ) {
        let view = self.hosts[at].membership.as_ref().and_then(|of| of.view());
        let Some(view) = view.map(|view| view.id()) else { return };
        self.step(at, MemberInput::Report { shard: 0, report: report(view) }, observer);
    }

    fn spend(&mut self, kind: Budget, observer: &mut dyn Observer) {
        assert!(self.left.spend(kind), "the budget of {} is spent", kind.name());
        if self.left == Budgets::default() {
            observer.note(Witness::BudgetsSpent);
        }
    }

    fn deliver(&mut self, index: usize, observer: &mut dyn Observer) {
        let packet = self.network.make_mut().remove(index);
        let from = packet.from;
        let message = packet.message.clone();
        let at = self.index(packet.to);
        let is_gossip = matches!(message, MemberMessage::GossipOk { .. });
        let before = is_gossip.then(|| self.hosts[at].clone());
        self.step(at, MemberInput::Message { from, message }, observer);
        let rows = |host: &Host| host.membership.as_ref().map(|of| known_rows(of.rows()));
        let before = before.and_then(|host| rows(&host));
        let Some((now, before)) = rows(&self.hosts[at]).zip(before) else { return };
        observer.exercise(Property::GossipStateIsMonotonic.into());
        if let Some(why) = lost_knowledge(packet.to, &now, &before) {
            self.ghost.make_mut().violate(Property::GossipStateIsMonotonic, why);
        }
    }

    fn start(&mut self, at: usize, observer: &mut dyn Observer) {
        let node = self.setup.nodes[at];
        let config = self.setup.configs[at].clone();
        let host = self.hosts[at].make_mut();
        host.membership = Some(Membership::new(node, config));
        let saved = host.saved.clone();
        self.ghost.make_mut().node_started(node);
        self.step(at, MemberInput::Start(Some(saved)), observer);
    }

    fn crash(&mut self, at: usize, keep: usize, observer: &mut dyn Observer) {
        let me = self.setup.nodes[at].0;
        let PersistentState { promised, accepted, .. } = self.hosts[at].newest_save();
        let has_voted = accepted.as_ref().is_some_and(|vote| vote.ballot == *promised);
        if promised.round > 0 && promised.proposer != me && !has_voted {
            observer.note(Witness::VoterCrashed);
        }
        let host = self.hosts[at].make_mut();
        if keep > 0 {
            observer.note(Witness::CrashKept);
            host.saved = host.tail[keep - 1].saved.clone();
        }
        if keep < host.tail.len() {
            observer.note(Witness::CrashLost);
        }
        host.membership = None;
        host.tail.clear();
        host.unreported.clear();
        host.propose_is_set = false;
    }

    /// Makes a node's oldest pending state durable and delivers its sync token.
    fn sync(&mut self, at: usize, observer: &mut dyn Observer) {
        let host = self.hosts[at].make_mut();
        let PendingSave { saved, token } = host.tail.remove(0);
        host.saved = saved;
        self.step(at, MemberInput::Synced(token), observer);
    }

    /// Delivers the next pending shard report to the node's membership.
    fn report(&mut self, at: usize, observer: &mut dyn Observer) {
        let (shard, report) = self.hosts[at].make_mut().unreported.remove(0);
        if let Report::CaughtUp(view) = report {
            self.ghost.make_mut().shard_caught_up(self.setup.nodes[at], view);
        }
        self.step(at, MemberInput::Report { shard, report }, observer);
    }

    /// Loses all messages in flight.
    pub(super) fn lose_messages(&mut self) {
        self.network = Hashed::new(Vec::new());
    }

    /// Runs gossip until all members converge.
    pub(super) fn gossip_everywhere(&mut self) {
        (0..self.hosts.len()).chain(0..self.hosts.len()).for_each(|at| self.gossip(at));
    }

    /// Lets each member with a pending proposal propose in turn.
    pub(super) fn propose_everywhere(&mut self) {
        for at in 0..self.hosts.len() {
            if std::mem::take(&mut self.hosts[at].make_mut().propose_is_set) {
                self.step(at, MemberInput::Timeout(MemberTimer::Propose), &mut ());
                self.settle();
            }
        }
        self.gossip_everywhere();
    }

    fn gossip(&mut self, at: usize) {
        self.step(at, MemberInput::Timeout(MemberTimer::Gossip), &mut ());
        self.settle();
    }

    /// Delivers messages and syncs disks until nothing is pending.
    fn settle(&mut self) {
        loop {
            if let Some(at) = self.hosts.iter().position(|host| !host.tail.is_empty()) {
                self.sync(at, &mut ());
            } else if !self.network.is_empty() {
                self.deliver(0, &mut ());
            } else {
                return;
            }
        }
    }

    /// Syncs the disks of nodes that cannot crash.
    fn sync_safe_disks(&mut self, observer: &mut dyn Observer) {
        for at in 0..self.hosts.len() {
            while !self.hosts[at].tail.is_empty() && !self.may_crash(at) {
                self.sync(at, observer);
            }
        }
    }

    /// Drops the messages that their receivers could only ignore.
    fn drop_ignored_messages(&mut self) {
        for index in (0..self.network.len()).rev() {
            let packet = &self.network[index];
            let host = self.host(packet.to);
            // The trial keeps a stale response that a changed core would count, or panic on.
            if host.ignores(&packet.message)
                && panics::catch(|| host.is_unaffected_by(packet)) == Ok(true)
            {
                self.network.make_mut().remove(index);
            }
        }
    }

    /// Passes one input to a node's membership and executes the effects.
    fn step(&mut self, at: usize, input: MemberInput, observer: &mut dyn Observer) {
        let id = self.setup.nodes[at];
        let Some(membership) = &mut self.hosts[at].make_mut().membership else { return };
        let mut effects = Vec::new();
        panics::step(id, None, || membership.step(input.clone(), &mut effects));
        self.check_paxos(id, &input, &effects, observer);
        for effect in effects {
            observer.member_effect(id, &effect);
            self.check_effect(at, &effect);
            match effect {
                MemberEffect::Send { to, message } => {
                    self.send(Packet { from: id, to, message }, observer);
                }
                MemberEffect::Save { saved, token } => {
                    self.check_save(at, &saved, observer);
                    self.hosts[at].make_mut().tail.push(PendingSave { saved, token });
                }
                MemberEffect::View(view) => self.install_view(at, &view, observer),
                MemberEffect::Suspect { .. }
                | MemberEffect::Addresses
                | MemberEffect::Displaced(_)
                | MemberEffect::Disagrees { .. } => {}
                MemberEffect::SetTimer { timer: MemberTimer::Gossip, .. } => {}
                MemberEffect::SetTimer { timer: MemberTimer::Propose, .. } => {
                    self.hosts[at].make_mut().propose_is_set = true;
                }
                MemberEffect::ReadClock { asker } => {
                    let now_ms = clock_ms(self.setup.slow_clock, at);
                    self.step(at, MemberInput::Clock { asker, now_ms }, observer);
                }
                // The choice is a backoff duration, which is irrelevant because the model has no
                // time.
                MemberEffect::Choose { choice, among: _ } => {
                    self.step(at, MemberInput::Chosen(choice, 0), observer);
                }
            }
        }
    }

    /// Puts a message in flight.
    fn send(&mut self, packet: Packet, observer: &mut dyn Observer) {
        if matches!(packet.message, MemberMessage::Promise(..) | MemberMessage::Accepted(..)) {
            observer.exercise(Property::AcksMatchDisk.into());
        }
        if let MemberMessage::Accept(after, _, proposal) = &packet.message {
            let differs = |host: &Host| {
                let save = host.newest_save();
                let voted = save.accepted.as_ref().filter(|vote| vote.decree != proposal.decree);
                voted.is_some() && save.view.id().epoch() == after.epoch()
            };
            if proposal.is_bound {
                observer.note(Witness::AcceptedDecreeAdopted);
            }
            if self.hosts().any(differs) {
                observer.note(Witness::CompetingDecrees);
            }
        }
        match self.network.binary_search_by(|known| (**known).cmp(&packet)) {
            Ok(_) if self.reduces(Reduction::MessageSet) => {}
            Ok(at) | Err(at) => self.network.make_mut().insert(at, Hashed::new(packet)),
        }
    }

    /// Describes the violation if a view finishes a change that too few owners have adopted.
    fn unseen(&self, view: &View) -> Option<String> {
        let seen = |node| {
            let host = self.host(node);
            let given = host.membership.as_ref().and_then(|membership| membership.view());
            Some(given.unwrap_or(&host.saved.view).id())
        };
        let finishes = view.next().is_none() && !self.ghost.is_known(view);
        finishes.then(|| self.ghost.unseen(view, seen)).flatten()
    }

    /// Installs a view in a node's shards.
    fn install_view(&mut self, at: usize, view: &Arc<View>, observer: &mut dyn Observer) {
        let id = view.id();
        let node = self.setup.nodes[at];
        if self.setup.reports
            && let Some(why) = self.unseen(view)
        {
            self.ghost.make_mut().violate(Property::ChangesReachQuorum, why);
        }

        let slowest_ms = self.setup.slow_clock.map_or(NOW_MS, |slow| slow.time_ms);
        let latest_ms = slowest_ms.saturating_sub(MIN_AGE_MS);
        let completed = self.ghost.make_mut().view_installed(node, view, latest_ms);
        if completed {
            observer.note(Witness::RoundCompleted);
        }

        if view.reaped().fence == Some(id) && view.page().is_none() {
            observer.note(Witness::Unfit);
        }
        let host = self.hosts[at].make_mut();
        if id.bump.number > 0 {
            observer.note(Witness::ViewBumped);
            if id.bump.by == node && host.has_promised() {
                observer.note(Witness::BumpedDuringVote);
            }
        }
        if id.layout > 1 && view.next().is_none() {
            observer.note(Witness::Changed);
        }
        if id.decree > 1 {
            observer.note(Witness::Amended);
        }

        host.unreported.clear();
        if self.setup.reports {
            self.queue_reports(at, view);
        }
    }

    /// Lets each shard of a node report that it has adopted a view, and caught up if it must.
    fn queue_reports(&mut self, at: usize, view: &View) {
        let id = view.id();
        let node = self.setup.nodes[at];
        let host = self.hosts[at].make_mut();
        self.ghost.make_mut().awaits(view, self.setup.shards);
        for shard in 0..self.setup.shards {
            host.unreported.push((shard, Report::Adopted(id)));
            if nodes_to_catch_up(view).contains(&node) {
                host.unreported.push((shard, Report::CaughtUp(id)));
            }
        }
    }
}

impl fmt::Display for Cluster {
    /// One line for each node and message.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (node, host) in self.setup.nodes.iter().zip(self.hosts()) {
            let state = if host.is_up() { "" } else { " (down)" };
            writeln!(f, "{node}{state} has saved {}", describe_saved(&host.saved))?;
        }
        self.network.iter().try_for_each(|packet| writeln!(f, "in flight: {}", **packet))?;
        self.ghost.violated().map_or(Ok(()), |property| write!(f, "violated: {property}"))
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::membership::Ballot;

    use super::*;
    use crate::{
        counterexample::Describe as _,
        presets::{Plan, Preset},
    };

    fn first_event(cluster: &Cluster) -> Option<Event> {
        let mut events = Vec::new();
        cluster.list(&mut events);
        events.first().copied()
    }

    #[test]
    fn a_panic_of_a_member_is_a_violation_that_ends_the_path() {
        let preset = Preset::named("voter-crash").expect("a preset");
        let Plan::Decrees(plan) = &preset.plan else { panic!("it has voters") };
        let mut cluster = Cluster::new(plan, None);
        while cluster.hosts[0].saved.accepted.is_none() {
            cluster.apply(first_event(&cluster).expect("n1 will vote"), &mut ());
        }

        // The member restarts with a vote that it has never promised.
        cluster.crash(0, 0, &mut ());
        Arc::make_mut(&mut cluster.hosts[0].make_mut().saved).promised = Ballot::default();
        let mut lines = cluster.apply_traced(Event::Restart(0));
        while let Some(event) = first_event(&cluster) {
            lines = cluster.apply_traced(event);
        }

        assert_eq!(cluster.violation(), Some(Property::NoStepPanics));
        let last = lines.last().expect("the last step has a line");
        assert!(last.starts_with("  n1 panics at protocol/src/membership/"), "{last}");
        assert!(last.ends_with("a vote implies a promise for its ballot (L3)"), "{last}");
    }
}
