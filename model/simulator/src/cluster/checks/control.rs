//! The duties of membership's driver (rules R4, L1, I2 and I3).
//!
//! The checks derive what is due from the driver's events and the core's effects, and compare that
//! with the driver's outputs. They never read its state. It may leave out or add an input that
//! makes no difference to the core, and need not repeat what the shards know.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
    sync::Arc,
};

use cartwheel_driver::{
    commit::Write,
    control::{Event, PEER_INCARNATIONS},
    engine::checksum,
    storage::MEMBERSHIP,
};
use cartwheel_properties::Property;
use cartwheel_protocol::{
    Input,
    format::{decode_persistent_state, encode_persistent_state},
    id::NodeId,
    membership::{
        Choice, Contacts, Evidence, MemberEffect, MemberInput, MemberMessage, MemberSyncToken,
        MemberTimer, Membership, PersistentState,
    },
    view::View,
};

use super::{Checks, ghost::ProcessGhost};
use crate::{
    cluster::{inputs::upgrades::NEXT, traces::member_trace::describe_input},
    disk::{decode_peers, progress_of},
    event::Run,
};

/// What the driver of one process has yet to do.
#[derive(Clone, Debug, Default)]
pub(crate) struct Duties {
    inputs: Vec<MemberInput>,
    /// The random numbers to draw, each with its bound.
    choices: VecDeque<(Choice, u64)>,
    messages: Vec<(NodeId, MemberMessage)>,
    /// The saves that membership waits for, oldest first.
    saves: VecDeque<(Arc<PersistentState>, MemberSyncToken)>,
    /// The step of the last commit, until the driver has been told that it is durable.
    pub(crate) awaited_step: Option<u64>,
    /// The timers that membership has set, each with its time in microseconds.
    timers: BTreeMap<MemberTimer, u64>,
    /// The peers to dial, from the start of membership on.
    contacts: Option<Contacts>,
    /// The peer whose clock must be queried.
    pub(crate) new_peer: Option<NodeId>,
    /// Whether the current call must also save the peers' incarnations, if that is due.
    saves_peers: bool,
    /// Whether the current call must stop the process.
    is_displaced: bool,
    /// What the shards must know.
    wanted: ShardState,
    /// What they were given.
    pub(crate) given: ShardState,
}

/// What shards learn from the control thread.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ShardState {
    view: Option<Arc<View>>,
    suspected: BTreeSet<NodeId>,
    disconnected: BTreeSet<NodeId>,
}

impl ShardState {
    pub(crate) fn apply(&mut self, input: &Input) {
        if let Input::View(view) = input {
            self.view = Some(view.clone());
        } else if let Input::Suspect { node, suspected } = *input {
            set_member(&mut self.suspected, node, suspected);
        } else if let Input::Connection { node, is_open } = *input {
            set_member(&mut self.disconnected, node, !is_open);
        }
    }
}

impl Duties {
    /// Returns the time of the next timer in microseconds, or the maximum if none is set.
    pub(crate) fn next_timer_us(&self) -> u64 {
        self.timers.values().copied().min().unwrap_or(u64::MAX)
    }
}

impl Checks<'_> {
    /// Records the inputs with which membership must start.
    pub(crate) fn note_control_start(&mut self, host: usize) {
        let at = &self.hosts[host];
        let duties = &mut self.ghost.processes[host].control;
        duties.contacts = Some(Contacts::new(at.id()));
        duties.inputs.push(MemberInput::Start(at.disk.saved()));
        duties.inputs.extend(at.disk.known.iter().cloned().map(MemberInput::Met));
    }

    /// Records what must follow from an event.
    pub(crate) fn note_control_event(&mut self, host: usize, event: &Event) {
        let Some(process) = &self.hosts[host].process else { return };
        let ProcessGhost { control: duties, upgraded_peers, .. } = &mut self.ghost.processes[host];
        let Some(contacts) = &mut duties.contacts else { return };
        let mut has_other_contacts = false;
        match *event {
            Event::Input(ref input) => {
                if let MemberInput::Message { from, .. } = input {
                    has_other_contacts = contacts.heard_from(*from);
                    duties.saves_peers = true;
                }
                duties.inputs.push(input.clone());
            }
            Event::Connection { node, is_open, version } => {
                let evidence =
                    if is_open { Evidence::Opened(node) } else { Evidence::Closed(node) };
                duties.inputs.push(MemberInput::WireVersion { node, version });
                duties.inputs.push(MemberInput::Evidence(evidence));
                duties.wanted.apply(&Input::Connection { node, is_open });
                duties.new_peer = is_open.then_some(node);
                set_member(upgraded_peers, node, version == Some(NEXT.newest));
                has_other_contacts = !is_open && contacts.closed(node);
            }
            Event::Greeted(ref peer) => {
                duties.inputs.push(MemberInput::Met(peer.clone()));
                duties.new_peer = Some(peer.node);
                duties.saves_peers = true;
                has_other_contacts = contacts.greeted(peer.node, peer.address.clone());
            }
            Event::Seed(ref seed) => {
                duties
                    .inputs
                    .extend([MemberInput::Met(seed.clone()), MemberInput::Seed(seed.node)]);
                has_other_contacts = contacts.seed(seed.node, seed.address.clone());
            }
            Event::SeedGone(ref address) => has_other_contacts = contacts.forget_seed(address),
            Event::Durable(step) => drop(duties.awaited_step.take_if(|last| *last <= step)),
        }
        if has_other_contacts {
            contacts.dial(process.membership.addresses());
        }
        if process.membership.view().is_none() {
            duties.inputs.extend(duties.new_peer.map(MemberInput::Seed));
        }
    }

    /// Records what an effect of the core asks for.
    pub(crate) fn note_member_effect(&mut self, host: usize, effect: &MemberEffect) {
        let at = &self.hosts[host];
        let now_ms = self.wall_clock_ms().saturating_add_signed(at.clock_ms);
        let duties = &mut self.ghost.processes[host].control;
        match effect.clone() {
            MemberEffect::Send { to, message } => duties.messages.push((to, message)),
            MemberEffect::Save { saved, token } => duties.saves.push_back((saved, token)),
            MemberEffect::View(view) => duties.wanted.view = Some(view),
            MemberEffect::Suspect { node, suspected } => {
                duties.wanted.apply(&Input::Suspect { node, suspected });
            }
            MemberEffect::Addresses => {
                if let (Some(contacts), Some(process)) = (&mut duties.contacts, &at.process) {
                    contacts.dial(process.membership.addresses());
                }
            }
            MemberEffect::SetTimer { timer, after_ms } => {
                duties.timers.insert(timer, self.now_us + u64::from(after_ms) * 1_000);
            }
            MemberEffect::Choose { choice, among: ..=1 } => {
                duties.inputs.push(MemberInput::Chosen(choice, 0));
            }
            MemberEffect::Choose { choice, among } => duties.choices.push_back((choice, among)),
            MemberEffect::ReadClock { asker } => {
                duties.inputs.push(MemberInput::Clock { asker, now_ms });
            }
            MemberEffect::Displaced(_) => duties.is_displaced = true,
            MemberEffect::Disagrees { .. } => {}
        }
    }

    /// Records a random number that the driver has drawn.
    pub(crate) fn note_draw(&mut self, host: usize, bound: u64, number: u64) {
        let duties = &mut self.ghost.processes[host].control;
        if let Some((choice, _)) = duties.choices.pop_front_if(|(_, among)| *among == bound) {
            duties.inputs.push(MemberInput::Chosen(choice, number));
        }
    }

    /// Checks that an input has a cause, that a timer is due, and that a save is durable.
    pub(crate) fn check_member_input(&mut self, host: usize, input: &MemberInput) {
        let at = &self.hosts[host];
        let Some(process) = &at.process else { return };
        let duties = &mut self.ghost.processes[host].control;
        let mistake = if let MemberInput::Timeout(timer) = input {
            duties.saves_peers = true;
            if duties.timers.remove(timer).is_none_or(|due_us| due_us > self.now_us) {
                "although it is not due"
            } else if *timer == MemberTimer::Gossip && !at.announces_its_commits() {
                "and announces another commit count than its store has"
            } else {
                return;
            }
        } else if let MemberInput::Synced(token) = input {
            // A later state includes the earlier ones.
            let durable = at.disk.durable_saved();
            let is_durable = duties.saves.iter().any(|(saved, _)| Some(&**saved) == durable);
            match duties.saves.pop_front() {
                Some((_, next)) if next == *token && is_durable => return,
                Some((_, next)) if next == *token => "while its save is not on the disk",
                Some(_) | None => "that is not the next one",
            }
        } else if let Some(position) = duties.inputs.iter().position(|due| due == input) {
            duties.inputs.remove(position);
            return;
        } else if *input == MemberInput::Commits(at.disk.commits)
            || !makes_a_difference(&process.membership, input)
        {
            return;
        } else {
            "without a cause"
        };
        self.violate_control_duty(host, &format!("{} {mistake}", describe_input(input)));
    }

    /// Checks that membership has asked for a message, which is sent at most once.
    pub(crate) fn check_member_send(&mut self, host: usize, to: NodeId, message: &MemberMessage) {
        let due = &mut self.ghost.processes[host].control.messages;
        match due.iter().position(|(receiver, due)| *receiver == to && due == message) {
            Some(position) => drop(due.remove(position)),
            None => self.violate_control_duty(host, &format!("sends {message} to {to} unasked")),
        }
    }

    /// Checks the bytes of a commit. Returns the membership state in it, if any, and whether it has
    /// the peers' incarnations.
    pub(crate) fn check_control_writes(
        &mut self,
        host: usize,
        writes: &[Write],
    ) -> (Option<Arc<PersistentState>>, bool) {
        let last = |key: &[u8]| writes.iter().rfind(|write| write.key == key);
        let mut saved = None;
        if let Some(write) = last(MEMBERSHIP) {
            let bytes = write.value.as_ref().and_then(|it| checksum::verify(MEMBERSHIP, it).ok());
            let mut asked = self.ghost.processes[host].control.saves.iter().map(|(it, _)| it);
            saved = asked.rfind(|asked| bytes == Some(&encode_persistent_state(asked))).cloned();
            match &saved {
                Some(saved) if !self.ghost.skips_claims => self.check_save(host, saved),
                Some(_) => {}
                None => self.violate_control_duty(host, "stores a state that it has not saved"),
            }
            // A simulated disk keeps the decoded state. No build decodes the next wire version.
            if !self.settings.upgrades()
                && bytes.and_then(|it| decode_persistent_state(it).ok()).as_ref()
                    != saved.as_deref()
            {
                self.violate_control_duty(host, "stores a state that it could not read again");
            }
        }
        let peers = last(PEER_INCARNATIONS).map(|write| decode_peers(write.value.as_deref()));
        if let Some(peers) = &peers
            && peers.as_ref().map(progress_of).as_ref()
                != Some(&self.hosts[host].disk.peer_progress)
        {
            self.violate_control_duty(host, "stores other incarnations than it was told of");
        }
        (saved, peers.is_some())
    }

    /// Checks that a call has left nothing undone. The driver's next timer is at `due_us`.
    pub(crate) fn check_control_call(&mut self, host: usize, due_us: Option<u64>) {
        let at = &self.hosts[host];
        let Some(process) = &at.process else { return };
        let duties = &mut self.ghost.processes[host].control;
        let next_timer_us = duties.next_timer_us();
        let Some(contacts) = &mut duties.contacts else { return };
        if *contacts.dialled() != process.peers {
            // The driver may have looked up the addresses without being asked.
            contacts.dial(process.membership.addresses());
        }

        let missed = duties.inputs.drain(..).find(|it| makes_a_difference(&process.membership, it));
        let unsent = duties.messages.drain(..).find(|(to, _)| process.connected.contains_key(to));
        let mistake = if duties.is_displaced {
            "goes on although it is displaced".to_owned()
        } else if let Some(input) = missed {
            format!("misses the step in which it {}", describe_input(&input))
        } else if let Some((to, message)) = unsent {
            format!("does not send {message} to {to}")
        } else if let Some((choice, among)) = duties.choices.pop_front() {
            format!("draws no random number below {among} for its choice {choice:?}")
        } else if let Some(peer) = duties.new_peer.take() {
            format!("does not query the clock of {peer}")
        } else if !duties.saves.is_empty() && duties.awaited_step.is_none() {
            "waits for a save, but no commit is pending".to_owned()
        } else if due_us.unwrap_or(u64::MAX) > next_timer_us {
            "does not wake up when a timer is due".to_owned()
        } else if duties.given != duties.wanted {
            "leaves its shards with another view, or other suspicions or connections".to_owned()
        } else if *contacts.dialled() != process.peers {
            format!("dials {:?} instead of {:?}", process.peers, contacts.dialled())
        } else if mem::take(&mut duties.saves_peers)
            && at.disk.peers_due_us.is_some_and(|due_us| due_us <= self.now_us)
        {
            "does not store a peer's incarnation or commit count in time".to_owned()
        } else {
            return;
        };
        self.violate_control_duty(host, &mistake);
    }

    /// Checks that no timer is overdue after the driver has fired its timers.
    pub(crate) fn check_timers_fired(&mut self, of: Run) {
        let next_us = self.ghost.processes[of.host].control.next_timer_us();
        if self.hosts[of.host].is_run(of) && next_us < self.now_us {
            self.violate_control_duty(of.host, "does not run a timer that is due");
        }
    }

    fn violate_control_duty(&mut self, host: usize, what: &str) {
        let why = format!("the membership of {} {what}", self.hosts[host].member.name);
        self.report_violation(Property::InputsComeWhenDue, why);
    }
}

fn set_member(nodes: &mut BTreeSet<NodeId>, node: NodeId, is_member: bool) {
    if is_member {
        nodes.insert(node);
    } else {
        nodes.remove(&node);
    }
}

/// Whether an input would change the state of membership, or have an effect.
fn makes_a_difference(membership: &Membership, input: &MemberInput) -> bool {
    let mut after = membership.clone();
    let mut effects = Vec::new();
    after.step(input.clone(), &mut effects);
    !effects.is_empty() || after != *membership
}
