//! Control: runs a node's membership state machine, as a shard runs a replica.
//!
//! It turns events into inputs, and executes the effects: gossip, timers, suspicions, views, and
//! saves, after which membership continues only once they are durable (rule L1). It also chooses
//! whom the node dials (rule I2), and persists the peers' [`Incarnations`] (rule I3).
//!
//! **Invariant:** this module contains no membership rules. A view reaches the shards only as an
//! effect of the core, which first asks for it to be persisted.

mod incarnations;
mod io;
pub mod staging;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use cartwheel_protocol::{
    Input,
    id::NodeId,
    membership::{
        Contacts, Evidence, LastSeenIncarnation, MemberEffect, MemberEffects, MemberInput,
        MemberSyncToken, MemberTimer, PersistentState, Row,
    },
};

pub use self::{
    incarnations::{Incarnations, PEER_INCARNATIONS, write_peer_incarnations},
    io::{Event, Io},
};
use crate::{
    commit::Write,
    storage::{MEMBERSHIP, encode_membership},
};

/// Interval at which the commit counts of other nodes are saved, if they have changed.
const SAVE_EVERY: Duration = Duration::from_secs(10);

/// The executor of a node's membership. It lives from the node's start until it stops.
#[derive(Clone, Debug)]
pub struct Control {
    me: NodeId,
    contacts: Contacts,
    timers: BTreeMap<MemberTimer, Duration>,
    /// The step and the token of each save that is not durable yet, in step order.
    pending_syncs: VecDeque<(u64, MemberSyncToken)>,
    /// The peers' incarnations as this process last saved them.
    saved_incarnations: Vec<LastSeenIncarnation>,
    /// When they were last found to be up to date.
    saved_at: Duration,
    effects: MemberEffects,
}

impl Control {
    /// Starts the membership of node `me` from its `saved` state and the stored incarnations.
    pub fn start(me: NodeId, saved: Option<Arc<PersistentState>>, io: &mut impl Io) -> Self {
        let mut control = Self {
            me,
            contacts: Contacts::new(me),
            timers: BTreeMap::new(),
            pending_syncs: VecDeque::new(),
            saved_incarnations: Vec::new(),
            saved_at: io.now(),
            effects: MemberEffects::new(),
        };
        control.step(MemberInput::Start(saved), io);
        for last_seen in io.incarnations().known() {
            control.step(MemberInput::Met(last_seen), io);
        }
        control
    }

    /// Handles an event, with all inputs that follow from it.
    pub fn handle(&mut self, event: Event, io: &mut impl Io) {
        match event {
            Event::Input(input @ MemberInput::Message { from, .. }) => {
                if self.contacts.heard_from(from) {
                    self.dial(io);
                }
                self.step(input, io);
                self.update_incarnations(io);
            }
            Event::Input(input) => self.step(input, io),
            Event::Connection { node, is_open, version } => {
                self.step(MemberInput::WireVersion { node, version }, io);
                io.notify_shards(Input::Connection { node, is_open });
                if is_open {
                    self.step(MemberInput::Evidence(Evidence::Opened(node)), io);
                    self.ask_new_peer(node, io);
                } else {
                    self.step(MemberInput::Evidence(Evidence::Closed(node)), io);
                    if self.contacts.closed(node) {
                        self.dial(io);
                    }
                }
            }
            Event::Greeted(peer) => {
                let node = peer.node;
                let is_new = self.contacts.greeted(node, peer.address.clone());
                self.meet(peer, is_new, io);
                self.update_incarnations(io);
                self.ask_new_peer(node, io);
            }
            Event::Seed(seed) => {
                let node = seed.node;
                let is_new = self.contacts.seed(node, seed.address.clone());
                self.meet(seed, is_new, io);
                self.step(MemberInput::Seed(node), io);
            }
            Event::SeedGone(address) => {
                if self.contacts.forget_seed(&address) {
                    self.dial(io);
                }
            }
            Event::Durable(durable) => {
                while let Some((_, token)) =
                    self.pending_syncs.pop_front_if(|(step, _)| *step <= durable)
                {
                    self.step(MemberInput::Synced(token), io);
                }
            }
        }
    }

    /// Fires the timers that are due, and returns whether there was one.
    pub fn fire_due(&mut self, io: &mut impl Io) -> bool {
        let now = io.now();
        let mut has_fired = false;
        for timer in [MemberTimer::Gossip, MemberTimer::Propose] {
            if self.timers.get(&timer).is_some_and(|at| *at <= now) {
                self.timers.remove(&timer);
                self.announce_commits(io);
                self.update_incarnations(io);
                self.step(MemberInput::Timeout(timer), io);
                has_fired = true;
            }
        }
        has_fired
    }

    /// Persists the peers' incarnations if they have changed. Call it before a graceful shutdown.
    pub fn save_incarnations(&mut self, io: &mut impl Io) {
        let known = self.learn_incarnations(io);
        if known != self.saved_incarnations {
            io.commit(vec![write_peer_incarnations(&known)]);
        }
        self.saved_incarnations = known;
        self.saved_at = io.now();
    }

    /// Returns the time at which [`Self::fire_due`] must be called next. It may have passed.
    pub fn next_due(&self) -> Option<Duration> {
        self.timers.values().copied().min()
    }

    /// Reports a handshake to membership, and dials the peer if it is a new contact.
    fn meet(&mut self, peer: LastSeenIncarnation, is_new: bool, io: &mut impl Io) {
        self.step(MemberInput::Met(peer), io);
        if is_new {
            self.dial(io);
        }
    }

    /// Asks a peer for the view and the time, if the node lacks them. A request and its response
    /// need a connection each, so this runs when either opens.
    ///
    /// A node without a view treats every peer as a seed: it may be the only configured seed, and
    /// have lost its disk.
    fn ask_new_peer(&mut self, node: NodeId, io: &mut impl Io) {
        if io.membership().view().is_none() {
            self.step(MemberInput::Seed(node), io);
        }
        io.query_clock(node);
    }

    fn dial(&mut self, io: &mut impl Io) {
        if let Some(peers) = self.contacts.dial(io.membership().addresses()) {
            io.set_peers(peers);
        }
    }

    /// Steps membership, and feeds back the random numbers and clock readings that it requests.
    fn step(&mut self, input: MemberInput, io: &mut impl Io) {
        let mut effects = std::mem::take(&mut self.effects);
        let mut inputs = VecDeque::new();
        let mut next = Some(input);
        while let Some(input) = next {
            io.step(input, &mut effects);
            // A displaced node stops as in a crash, so the other effects of its step are lost.
            let is_displaced = |effect: &MemberEffect| matches!(effect, MemberEffect::Displaced(_));
            if effects.iter().any(is_displaced) {
                effects.retain(is_displaced);
            }
            inputs.extend(effects.drain(..).filter_map(|effect| self.execute(effect, io)));
            next = inputs.pop_front();
        }
        self.effects = effects;
    }

    /// Executes an effect, and returns the resulting input, if any.
    fn execute(&mut self, effect: MemberEffect, io: &mut impl Io) -> Option<MemberInput> {
        match effect {
            MemberEffect::Send { to, message } => io.send(to, message),
            MemberEffect::Save { saved, token } => {
                let value = Some(encode_membership(&saved));
                let step = io.commit(vec![Write::new(Bytes::from_static(MEMBERSHIP), value)]);
                self.pending_syncs.push_back((step, token));
            }
            MemberEffect::View(view) => io.notify_shards(Input::View(view)),
            MemberEffect::Suspect { node, suspected } => {
                io.notify_shards(Input::Suspect { node, suspected });
            }
            MemberEffect::Addresses => self.dial(io),
            MemberEffect::Displaced(newer) => io.displace(&newer),
            MemberEffect::Disagrees { node, epoch } => io.report_disagreement(node, epoch),
            MemberEffect::SetTimer { timer, after_ms } => {
                self.timers.insert(timer, io.now() + Duration::from_millis(after_ms.into()));
            }
            MemberEffect::ReadClock { asker } => {
                return Some(MemberInput::Clock { asker, now_ms: io.wall_ms() });
            }
            MemberEffect::Choose { choice, among } => {
                return Some(MemberInput::Chosen(choice, io.random(among.max(1))));
            }
        }
        None
    }

    /// Publishes the store's durable commit count to peers, through handshakes and gossip.
    fn announce_commits(&mut self, io: &mut impl Io) {
        let commits = io.durable_commits();
        io.incarnations().set_commits(commits);
        self.step(MemberInput::Commits(commits), io);
    }

    /// Updates the peers' last seen incarnations. A new incarnation is persisted immediately, and
    /// newer commit counts every [`SAVE_EVERY`].
    fn update_incarnations(&mut self, io: &mut impl Io) {
        let known = self.learn_incarnations(io);
        let identity = |of: &LastSeenIncarnation| (of.node, of.run.start, of.run.incarnation);
        let saved = self.saved_incarnations.iter().map(identity);
        let has_new_incarnation = !known.iter().map(identity).eq(saved);
        if has_new_incarnation || io.now() >= self.saved_at + SAVE_EVERY {
            self.save_incarnations(io);
        }
    }

    /// Merges the incarnations learned from gossip into the known set, and returns that set.
    fn learn_incarnations(&self, io: &impl Io) -> Vec<LastSeenIncarnation> {
        let others = io.membership().rows().filter(|row| row.node != self.me && row.run.start > 0);
        io.incarnations().learn(others.map(last_seen));
        io.incarnations().known()
    }
}

fn last_seen(row: &Row) -> LastSeenIncarnation {
    LastSeenIncarnation { node: row.node, run: row.run, address: row.label.address.clone() }
}
