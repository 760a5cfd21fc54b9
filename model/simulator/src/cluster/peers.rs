//! Peer connections: dialing, the handshake and seed discovery.

use std::time::Duration;

use cartwheel_driver::shard::Event as ShardEvent;
use cartwheel_protocol::{
    Input,
    id::NodeId,
    membership::{Evidence, LastSeenIncarnation, MemberInput},
};

use super::{Cluster, FollowUp, Purpose, scripted::Part};
use crate::{
    event::{Event, Run},
    settings::Span,
};

/// The backoff after a failed connection attempt.
const REDIAL_US: Span = Span::new(100_000, 400_000);
/// The interval between seed queries while any seed is unreachable.
const SEED_RETRY_US: u64 = 500_000;
/// The interval between seed queries while all seeds are reachable.
const SEED_REFRESH_US: u64 = 30_000_000;

impl Cluster {
    /// Dials every contact that the node is not connected to. Like a real node, it closes a
    /// connection if the peer is now believed to be at another address.
    pub(super) fn dial_contacts(&mut self, host: usize) {
        let Some(process) = &mut self.hosts[host].process else { return };
        let run = process.run;
        let Some(contacts) = process.contacts.dial(process.membership.addresses()) else { return };
        let contacts = contacts.clone();
        let connected = &mut process.connected;
        connected.retain(|node, _| contacts.contains_key(node));
        let missing: Vec<NodeId> =
            contacts.keys().copied().filter(|node| !connected.contains_key(node)).collect();
        for (node, to) in connected.clone() {
            if contacts[&node] != self.hosts[to].member.address {
                self.disconnect(host, to);
            }
        }
        for node in missing {
            self.events.add(self.now_us + 1, Event::Dial { of: run, node });
        }
    }

    /// Tries to connect to `node` at its known address, and schedules a retry on failure.
    pub(super) fn dial(&mut self, of: Run, node: NodeId) {
        let from = of.host;
        let Some(process) = self.process_of(of) else { return };
        let address = process.contacts.dialled().get(&node).cloned();
        let Some(address) = address.filter(|_| !process.connected.contains_key(&node)) else {
            return;
        };
        let listens = self.hosts.iter().position(|host| host.member.address == address);
        let reachable = listens.filter(|to| {
            let is_linked = !self.is_cut(from, *to) && !self.is_cut(*to, from);
            let is_there = self.hosts[*to].is_responsive() && self.hosts[*to].id() == node;
            is_linked && is_there && !self.is_too_old(from, *to) && !self.is_too_old(*to, from)
        });
        let is_connected = reachable.is_some_and(|to| self.handshake(from, to));
        if !is_connected && self.hosts[from].is_run(of) {
            self.report_connection(from, node);
            let pause = REDIAL_US.draw(&mut self.random(Purpose::Connection, from as u64));
            self.events.add(self.now_us + pause, Event::Dial { of, node });
        }
    }

    /// Runs the handshake, in which each side checks that the other's incarnation is not outdated
    /// (rule I3). Returns whether the connection is established.
    fn handshake(&mut self, from: usize, to: usize) -> bool {
        let dialer = self.announcement(from);
        let past = self.hosts[from].disk.past.with_commits(dialer.run.commits);
        let taken = self.hosts[to].disk.known.take(dialer.node, &dialer.address, &past);
        if let Err(newer) = taken {
            self.displaced(from, &newer);
            return false;
        }
        self.hosts[to].disk.record_progress(&dialer);
        let listener = self.announcement(to);
        if self.hosts[from].disk.known.is_outdated(listener.node, &listener.run) {
            return false;
        }
        if let Some(process) = &mut self.hosts[from].process {
            process.connected.insert(listener.node, to);
        }
        self.time_handshake(from, to);
        self.report_wire_version(from, listener.node);
        self.report_connection(from, listener.node);
        let opened = MemberInput::Evidence(Evidence::Opened(listener.node));
        self.follow_ups.push_back(FollowUp::Member(from, opened));
        self.greeted(to, dialer);
        true
    }

    /// Returns the round trip that a handshake with a host measures, from a zone or from next to
    /// the host. Returns `None` if latency is not measured.
    pub fn measured_round_trip(&self, zone: Option<usize>, host: usize) -> Option<Duration> {
        let one_way_us = zone.map_or(0, |zone| self.zone_delay_us(zone, host));
        self.settings.measures_latency.then(|| Duration::from_micros(2 * one_way_us))
    }

    /// Gives the round trip of a handshake to the shards of the dialer, unless a script drives it.
    fn time_handshake(&mut self, from: usize, to: usize) {
        if matches!(self.part, Part::Shards { .. } | Part::Membership(_)) {
            return;
        }
        let node = self.hosts[to].id();
        let zone = self.hosts[from].zone;
        let Some(round_trip) = self.measured_round_trip(Some(zone), to) else { return };
        let Some(process) = &self.hosts[from].process else { return };
        for shard in 0..process.shards.len() as u16 {
            let event = ShardEvent::Connected { node, round_trip };
            self.follow_ups.push_back(FollowUp::Shard(from, shard, event));
        }
    }

    /// Tells a node's shards if a peer has been connected or disconnected, unless a script drives
    /// them.
    fn report_connection(&mut self, host: usize, node: NodeId) {
        let Some(process) = &mut self.hosts[host].process else { return };
        let is_open = process.connected.contains_key(&node);
        let told = &mut process.disconnected;
        let has_changed = if is_open { told.remove(&node) } else { told.insert(node) };
        if has_changed && !matches!(self.part, Part::Shards { .. }) {
            self.notify_shards(host, &Input::Connection { node, is_open });
        }
    }

    /// Handles an incoming connection: records the dialer, and dials back if necessary.
    fn greeted(&mut self, host: usize, dialer: LastSeenIncarnation) {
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

    /// Returns the id, incarnation and address that a running node announces.
    pub(super) fn announcement(&self, host: usize) -> LastSeenIncarnation {
        let at = &self.hosts[host];
        let mut run = at.disk.past.last();
        run.commits = run.commits.max(at.disk.commits);
        LastSeenIncarnation { node: at.id(), run, address: at.member.address.clone() }
    }

    /// Persists the peer incarnations learned by gossip, and reports the store's commit count to
    /// membership.
    pub(super) fn note_runs(&mut self, host: usize) {
        let at = &mut self.hosts[host];
        let Some(process) = &at.process else { return };
        let me = at.member.id;
        let rows = process.membership.rows();
        for row in rows.filter(|row| row.node != me && row.run.start > 0) {
            let address = row.label.address.clone();
            let last_seen = LastSeenIncarnation { node: row.node, run: row.run, address };
            at.disk.record_progress(&last_seen);
            at.disk.known.learn(last_seen);
        }
        let commits = MemberInput::Commits(at.disk.commits);
        self.step_member(host, commits);
    }

    /// Notifies a node that a connection has opened or closed.
    pub(super) fn connection(&mut self, of: Run, evidence: Evidence) {
        let Some(process) = self.process_of(of) else { return };
        let must_dial = match evidence {
            Evidence::Closed(node) => process.contacts.closed(node),
            Evidence::Opened(_) | Evidence::Responded(_) | Evidence::Silent(_) => false,
        };
        if must_dial {
            self.dial_contacts(of.host);
        }
        if let Evidence::Closed(node) = evidence {
            self.report_wire_version(of.host, node);
            self.report_connection(of.host, node);
        }
        self.step_member(of.host, MemberInput::Evidence(evidence));
    }

    /// Discovers the nodes at the seed addresses, and schedules the next query.
    pub(super) fn ask_seeds(&mut self, of: Run) {
        let host = of.host;
        if !self.hosts[host].is_run(of) {
            return;
        }
        let mut again_us = SEED_REFRESH_US;
        let seeds = [&self.seeds[..], &self.hosts[host].seeds].concat();
        for seed in seeds.into_iter().filter(|seed| *seed != host) {
            if !self.hosts[seed].is_responsive()
                || self.is_cut(host, seed)
                || self.is_cut(seed, host)
            {
                again_us = SEED_RETRY_US;
                continue;
            }
            let met = self.announcement(seed);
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
