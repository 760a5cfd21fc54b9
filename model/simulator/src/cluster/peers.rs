//! Peer connections: dialing, the handshake and seed discovery.

use cartwheel_protocol::{
    id::NodeId,
    membership::{Evidence, MemberInput, Sighting},
};

use super::{Cluster, FollowUp, Purpose};
use crate::{
    event::{Event, Run},
    settings::Span,
};

/// The pause before a node is dialled again that did not answer.
const REDIAL_US: Span = Span::new(100_000, 400_000);
/// The pause before seeds are asked again of which one did not answer.
const ASK_AGAIN_US: u64 = 500_000;
/// The pause before all seeds are asked again.
const ASK_ALL_AGAIN_US: u64 = 30_000_000;

impl Cluster {
    /// Dials the contacts of a node to which it is not connected.
    pub(super) fn dial_contacts(&mut self, host: usize) {
        let Some(process) = &mut self.hosts[host].process else { return };
        let run = process.run;
        let Some(contacts) = process.contacts.dial(process.membership.addresses()) else { return };
        let contacts = contacts.clone();
        let connected = &mut process.connected;
        connected.retain(|node, _| contacts.contains_key(node));
        let missing: Vec<NodeId> =
            contacts.keys().copied().filter(|node| !connected.contains_key(node)).collect();
        for node in missing {
            self.events.add(self.now_us + 1, Event::Dial { of: run, node });
        }
    }

    /// Connects a node to another one, if that answers where it is dialled.
    pub(super) fn dial(&mut self, of: Run, node: NodeId) {
        let from = of.host;
        let Some(process) = self.process_of(of) else { return };
        let address = process.contacts.dialled().get(&node).cloned();
        let Some(address) = address.filter(|_| !process.connected.contains_key(&node)) else {
            return;
        };
        let listens = self.hosts.iter().position(|host| host.member.address == address);
        let answers = listens.filter(|to| {
            let is_linked = !self.is_cut(from, *to) && !self.is_cut(*to, from);
            is_linked && self.hosts[*to].answers() && self.hosts[*to].id() == node
        });
        let is_connected = answers.is_some_and(|to| self.handshake(from, to));
        if !is_connected && self.hosts[from].is_run(of) {
            let pause = REDIAL_US.draw(&mut self.random(Purpose::Connection, from as u64));
            self.events.add(self.now_us + pause, Event::Dial { of, node });
        }
    }

    /// The handshake: the node that is dialled takes the other's run, and the other makes sure that
    /// it talks to the newest one (rule I3).
    fn handshake(&mut self, from: usize, to: usize) -> bool {
        let dialer = self.sighting(from);
        let rules = self.settings.core.rules;
        let past = self.hosts[from].disk.past.as_far_as(dialer.run.commits);
        let taken = self.hosts[to].disk.known.take(dialer.node, &dialer.address, &past, rules);
        if let Err(newer) = taken {
            self.displaced(from, &newer);
            return false;
        }
        self.hosts[to].disk.note_told(&dialer);
        let listener = self.sighting(to);
        if self.hosts[from].disk.known.is_outdated(listener.node, &listener.run) {
            return false;
        }
        if let Some(process) = &mut self.hosts[from].process {
            process.connected.insert(listener.node, to);
        }
        let opened = MemberInput::Evidence(Evidence::Opened(listener.node));
        self.follow_ups.push_back(FollowUp::Member(from, opened));
        self.greeted(to, dialer);
        true
    }

    /// A node learns who has dialled it, and dials back.
    fn greeted(&mut self, host: usize, dialer: Sighting) {
        let Some(process) = &mut self.hosts[host].process else { return };
        let is_waiting = process.membership.view().is_none();
        let node = dialer.node;
        let must_dial = process.contacts.greeted(node, dialer.address.clone());
        self.follow_ups.push_back(FollowUp::Member(host, MemberInput::Met(dialer)));
        if must_dial {
            self.dial_contacts(host);
        }
        if is_waiting {
            self.follow_ups.push_back(FollowUp::Member(host, MemberInput::Seed(node)));
        }
    }

    /// What a running node tells of itself.
    pub(super) fn sighting(&self, host: usize) -> Sighting {
        let at = &self.hosts[host];
        let mut run = at.disk.past.last();
        run.commits = run.commits.max(at.disk.commits);
        Sighting { node: at.id(), run, address: at.member.address.clone() }
    }

    /// Takes note of how far this store and the other nodes are.
    pub(super) fn note_runs(&mut self, host: usize) {
        let at = &mut self.hosts[host];
        let Some(process) = &at.process else { return };
        let me = at.member.id;
        let rows = process.membership.rows();
        for row in rows.filter(|row| row.node != me && row.run.start > 0) {
            let address = row.label.address.clone();
            let sighting = Sighting { node: row.node, run: row.run, address };
            at.disk.note_told(&sighting);
            at.disk.known.learn(sighting);
        }
        let commits = MemberInput::Commits(at.disk.commits);
        self.step_member(host, commits);
    }

    /// A node notices that a connection has come or gone.
    pub(super) fn connection(&mut self, of: Run, evidence: Evidence) {
        let Some(process) = self.process_of(of) else { return };
        let must_dial = match evidence {
            Evidence::Closed(node) => process.contacts.closed(node),
            Evidence::Opened(_) | Evidence::Answered(_) | Evidence::Silent(_) => false,
        };
        if must_dial {
            self.dial_contacts(of.host);
        }
        self.step_member(of.host, MemberInput::Evidence(evidence));
    }

    /// A node asks who answers at the seeds' addresses.
    pub(super) fn ask_seeds(&mut self, of: Run) {
        let host = of.host;
        if !self.hosts[host].is_run(of) {
            return;
        }
        let mut again_us = ASK_ALL_AGAIN_US;
        let seeds = [&self.seeds[..], &self.hosts[host].seeds].concat();
        for seed in seeds.into_iter().filter(|seed| *seed != host) {
            if !self.hosts[seed].answers() || self.is_cut(host, seed) || self.is_cut(seed, host) {
                again_us = ASK_AGAIN_US;
                continue;
            }
            let met = self.sighting(seed);
            let node = met.node;
            let Some(process) = &mut self.hosts[host].process else { return };
            let must_dial = process.contacts.seed(node, met.address.clone());
            self.follow_ups.push_back(FollowUp::Member(host, MemberInput::Met(met)));
            if must_dial {
                self.dial_contacts(host);
            }
            self.follow_ups.push_back(FollowUp::Member(host, MemberInput::Seed(node)));
        }
        self.events.add(self.now_us + again_us, Event::Seeds { of });
    }
}
