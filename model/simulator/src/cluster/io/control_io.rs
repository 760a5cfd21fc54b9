//! The I/O of a simulated control thread, with the checks of each step of membership.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use cartwheel_driver::{
    commit::Write,
    control::{Control, Event as ControlEvent, Incarnations, Io},
};
use cartwheel_properties::{claims::check_member_effect, panics};
use cartwheel_protocol::{
    Input,
    id::NodeId,
    membership::{
        LastSeenIncarnation, MemberEffect, MemberEffects, MemberInput, MemberMessage, MemberTimer,
        Membership,
    },
    view::Epoch,
};

use crate::{
    cluster::{Cluster, FollowUp, Observed, Purpose, scripted::Signal},
    event::{Event, Run},
    host::Process,
};

/// The cluster, as the control thread of one node sees it during one call.
pub(crate) struct ControlIo<'a> {
    cluster: &'a mut Cluster,
    run: Run,
    /// Whether a gossip period has begun.
    has_gossiped: bool,
    /// Whether the driver has drawn a random number.
    has_drawn: bool,
    /// The newer incarnation for which the process must stop.
    displaced_by: Option<LastSeenIncarnation>,
}

impl Cluster {
    /// Starts the membership of a new process.
    pub(crate) fn start_control(&mut self, host: usize) {
        let me = self.hosts[host].id();
        let saved = self.hosts[host].disk.saved();
        self.checks().note_control_start(host);
        self.call_control(host, |control, io| *control = Some(Control::start(me, saved, io)));
    }

    /// Gives an event to a node's control thread, unless the node is down.
    pub(crate) fn control(&mut self, host: usize, event: ControlEvent) {
        self.checks().note_control_event(host, &event);
        self.call_control(host, |control, io| {
            let Some(control) = control else { return };
            control.handle(event, io);
            // A node looks at its timers after every event. One that is due has its own event here.
            if io.cluster.ghost.processes[host].control.next_timer_us() > io.cluster.now_us {
                control.fire_due(io);
            }
        });
    }

    /// Lets a control thread fire its timers. Returns whether a gossip period has begun.
    pub(crate) fn fire_member_timers(&mut self, of: Run) -> bool {
        let now_us = self.now_us;
        let Some(process) = self.process_of(of) else { return false };
        process.wakeups_us.retain(|at_us| *at_us > now_us);
        let mut has_gossiped = false;
        self.call_control(of.host, |control, io| {
            control.as_mut().expect("it has set a timer").fire_due(io);
            has_gossiped = io.has_gossiped;
        });
        self.checks().check_timers_fired(of);
        has_gossiped
    }

    /// Runs `call` on a node's driver, which meanwhile leaves the cluster, and checks the outcome.
    pub(crate) fn call_control(
        &mut self,
        host: usize,
        call: impl FnOnce(&mut Option<Control>, &mut ControlIo<'_>),
    ) {
        let Some(process) = &mut self.hosts[host].process else { return };
        let Process { run, started_us, .. } = *process;
        let mut control = process.control.take();
        let mut io = ControlIo {
            cluster: self,
            run,
            has_gossiped: false,
            has_drawn: false,
            displaced_by: None,
        };
        call(&mut control, &mut io);
        if let Some(newer) = io.displaced_by {
            return self.displaced(host, &newer);
        }

        let due = control.as_ref().and_then(Control::next_due);
        let due_us = due.map(|due| started_us + due.as_nanos().div_ceil(1_000) as u64);
        self.process_of(run).expect("a process outlives a call").control = control;
        self.checks().check_control_call(host, due_us);
        due_us.into_iter().for_each(|due_us| self.wake_control(run, due_us.max(self.now_us + 1)));
        self.maybe_sync(host);
    }

    fn wake_control(&mut self, of: Run, at_us: u64) {
        if self.process_of(of).is_some_and(|process| process.wakeups_us.insert(at_us)) {
            self.events.add(at_us, Event::MemberTimer { of });
        }
    }
}

impl ControlIo<'_> {
    fn process(&self) -> &Process {
        self.cluster.hosts[self.run.host].process.as_ref().expect("a process outlives a call")
    }

    /// Checks that a message or a view which leaves the control thread is durable (rule L1).
    fn check_durable(&mut self, output: &MemberEffect) {
        let at = &self.cluster.hosts[self.run.host];
        if let Some(durable) = at.disk.durable_saved().filter(|_| !self.cluster.ghost.skips_claims)
        {
            self.cluster.record_violation(check_member_effect(at.id(), durable, output));
        }
    }

    /// Shows an effect of the core to the checks and the adversary, before the driver executes it.
    fn note_effect(&mut self, effect: &MemberEffect) {
        let host = self.run.host;
        let cluster = &mut *self.cluster;
        cluster.checks().note_member_effect(host, effect);
        if let MemberEffect::Send { to, message } = effect {
            cluster.check(|checks| checks.check_sent_version(host, *to, message));
            cluster.checks().check_successors(host, message);
        } else if let MemberEffect::View(view) = effect {
            cluster.ghost.transfers.note_view(view.id());
            if !cluster.ghost.decrees.is_known(view) || !view.lists(cluster.hosts[host].id()) {
                cluster.checks().probe_staging(host, view);
                cluster.checks().probe_condition(host, view);
            }
            cluster.checks().check_view(host, view);
            cluster.checks().check_listed(view);
        } else if let MemberEffect::SetTimer { after_ms, .. } = effect {
            // Nodes whose timers are due together run in the order in which they have set them.
            cluster.wake_control(self.run, cluster.now_us + u64::from(*after_ms) * 1_000);
        }
    }
}

impl Io for ControlIo<'_> {
    fn now(&self) -> Duration {
        self.cluster.uptime(self.run.host)
    }

    fn wall_ms(&self) -> u64 {
        self.cluster.clock_ms(self.run.host)
    }

    fn random(&mut self, bound: u64) -> u64 {
        self.has_drawn = true;
        let number = self.cluster.random(Purpose::Choice, self.run.host as u64).below(bound);
        self.cluster.checks().note_draw(self.run.host, bound, number);
        number
    }

    fn membership(&self) -> &Membership {
        &self.process().membership
    }

    fn step(&mut self, input: MemberInput, effects: &mut MemberEffects) {
        let host = self.run.host;
        let cluster = &mut *self.cluster;
        // An operator may stage `Forget` for a node that has not drained; that is no false claim.
        let is_message = matches!(input, MemberInput::Message { .. });
        let is_external = is_message || matches!(input, MemberInput::Stage(_));
        let may_claim_drained = !is_external && !cluster.hosts[host].stages_own_forget();
        let evidence = if let MemberInput::Evidence(seen) = input { Some(seen) } else { None };
        self.has_gossiped |= input == MemberInput::Timeout(MemberTimer::Gossip);
        cluster.checks().check_member_input(host, &input);
        cluster.checks().note_accepted(host, &input);
        cluster.checks().note_ballot(host, &input);

        let node = cluster.hosts[host].id();
        cluster.observer.inspect(|observe| observe(Observed::MemberInput(&input)));
        let at = &mut cluster.hosts[host];
        let membership = &mut at.process.as_mut().expect("a process outlives a call").membership;
        // The driver's buffer may still hold effects, which must not count twice.
        let mut new = MemberEffects::new();
        panics::step(node, None, || membership.step(input.clone(), &mut new));
        if is_message {
            for row in membership.rows().filter(|row| row.node != node && row.run.start > 0) {
                at.disk.record_progress(row.node, row.run, cluster.now_us);
            }
        }

        if cluster.member_trace.is_some() {
            cluster.trace_member_step(host, &input, &new);
        }
        cluster.checks().check_paxos(node, &input, &new);
        if let Some(behaviour) = &mut cluster.behaviour {
            new.iter().for_each(|effect| behaviour.member_effect(node, effect));
            behaviour.end_step(cluster.now_us);
        }
        if may_claim_drained && cluster.hosts[host].stages_own_forget() {
            cluster.check(|checks| checks.check_drained(host));
        }
        new.retain(|effect| cluster.passes_hook(host, || Signal::MemberEffect(effect.clone())));
        new.iter().for_each(|effect| self.note_effect(effect));
        if self.displaced_by.is_none() {
            effects.append(&mut new);
        }

        let cluster = &mut *self.cluster;
        cluster.checks().check_accepted(host);
        if cluster.settings.upgrades() {
            cluster.check(|checks| checks.check_wire_version(host));
        }
        if let Some(evidence) = evidence {
            cluster.checks().check_suspicion(host, evidence);
        }
    }

    fn incarnations(&self) -> &Incarnations {
        &self.process().incarnations
    }

    fn durable_commits(&self) -> u64 {
        self.cluster.hosts[self.run.host].disk.commits
    }

    fn commit(&mut self, writes: Vec<Write>) -> u64 {
        let host = self.run.host;
        let (saved, has_peers) = self.cluster.checks().check_control_writes(host, &writes);
        if let Some(saved) = &saved {
            self.cluster.maybe_inject_after_vote(self.run, saved.accepted.is_some());
        }
        let disk = &mut self.cluster.hosts[host].disk;
        disk.peers_due_us.take_if(|_| has_peers);
        let step = disk.commit_metadata(writes, saved);
        self.cluster.ghost.processes[host].control.awaited_step = Some(step);
        step
    }

    fn send(&mut self, to: NodeId, message: MemberMessage) {
        let host = self.run.host;
        self.cluster.checks().check_member_send(host, to, &message);
        self.check_durable(&MemberEffect::Send { to, message: message.clone() });
        if self.has_drawn {
            // Saved scenarios need the draws for this message after the others of its event.
            self.cluster.follow_ups.push_back(FollowUp::Gossip(host, to, message));
        } else {
            self.cluster.send_stamped(host, to, message);
        }
    }

    fn query_clock(&mut self, peer: NodeId) {
        self.cluster.ghost.processes[self.run.host].control.new_peer.take_if(|new| *new == peer);
        self.cluster.query_clock(self.run.host, peer);
    }

    fn set_peers(&mut self, peers: &BTreeMap<NodeId, Arc<str>>) {
        self.cluster.set_peers(self.run, peers);
    }

    fn notify_shards(&mut self, input: Input) {
        let host = self.run.host;
        self.cluster.ghost.processes[host].control.given.apply(&input);
        if let Input::View(view) = &input {
            self.check_durable(&MemberEffect::View(view.clone()));
            self.cluster.set_clock_view(host, view);
            self.cluster.disconnect_old_peers(host);
            self.cluster.plan_early_writes(self.run, view);
        }
        self.cluster.notify_shards(host, &input);
    }

    fn displace(&mut self, newer: &LastSeenIncarnation) {
        self.displaced_by = Some(newer.clone());
    }

    fn report_disagreement(&mut self, peer: NodeId, epoch: Epoch) {
        let name = &self.cluster.hosts[self.run.host].member.name;
        let error = format!("{name} and {peer} have two layouts in {epoch:?}");
        self.cluster.unexpected_errors.push(error);
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_driver::{control::write_peer_incarnations, storage::MEMBERSHIP};
    use cartwheel_protocol::membership::{Ballot, Evidence};

    use super::*;
    use crate::Settings;

    const PEER: NodeId = NodeId(2);

    /// Steps membership with a message, and returns its effects instead of executing them.
    fn receive(io: &mut ControlIo<'_>, message: MemberMessage) -> MemberEffects {
        let input = MemberInput::Message { from: PEER, message };
        io.cluster.checks().note_control_event(0, &ControlEvent::Input(input.clone()));
        let mut effects = MemberEffects::new();
        io.step(input, &mut effects);
        effects
    }

    fn prepare(io: &mut ControlIo<'_>) -> MemberEffect {
        let view = io.membership().view().expect("it is a member").id();
        receive(io, MemberMessage::Prepare(view, Ballot { round: 9, proposer: PEER.0 })).remove(0)
    }

    #[test]
    fn a_driver_that_neglects_a_duty_is_detected() {
        let mut cluster = Cluster::new(Settings::new(1, 3)).expect("the layout forms");
        cluster.run_until(2_500_000);
        assert_eq!(cluster.violation(), None);
        let detects = |expected: &str, mistake: fn(&mut ControlIo<'_>)| {
            let mut cluster = cluster.clone();
            cluster.call_control(0, |_, io| mistake(io));
            let why = &cluster.violation().expect(expected).why;
            assert!(why.contains(expected), "{why}");
        };

        detects("not due", |io| io.step(MemberInput::Timeout(MemberTimer::Gossip), &mut vec![]));
        detects("without a cause", |io| {
            io.step(MemberInput::Evidence(Evidence::Silent(PEER)), &mut vec![]);
        });
        detects("misses the step", |io| drop(receive(io, MemberMessage::AskClock)));
        detects("does not send", |io| drop(receive(io, MemberMessage::AskView)));
        detects("unasked", |io| io.send(PEER, MemberMessage::AskView));
        detects("no commit is pending", |io| drop(prepare(io)));
        detects("not on the disk", |io| {
            let MemberEffect::Save { token, .. } = prepare(io) else { panic!("no promise") };
            io.step(MemberInput::Synced(token), &mut vec![]);
        });
        detects("has not saved", |io| _ = io.commit(vec![Write::new(MEMBERSHIP.into(), None)]));
        detects("other incarnations", |io| _ = io.commit(vec![write_peer_incarnations(&[])]));
        detects("leaves its shards", |io| {
            io.notify_shards(Input::Connection { node: PEER, is_open: false });
        });
        detects("dials {}", |io| io.set_peers(&BTreeMap::new()));
        detects("goes on", |io| {
            let newer = io.incarnations().last(PEER).expect("they have met");
            io.note_effect(&MemberEffect::Displaced(newer));
        });
    }

    #[test]
    fn a_crash_forgets_the_commit_counts_of_peers_since_the_last_save() {
        let mut cluster = Cluster::new(Settings::new(1, 3)).expect("the layout forms");
        cluster.run_until(5_000_000);
        let before = cluster.hosts[0].incarnations().last(PEER).expect("they have met").run;
        cluster.restart(0);
        let after = cluster.hosts[0].incarnations().last(PEER).expect("it was saved").run;
        assert!(after.incarnation == before.incarnation && after.commits < before.commits);
    }
}
