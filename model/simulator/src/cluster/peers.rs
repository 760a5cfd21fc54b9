//! Peer connections: dialing, the handshake and seed discovery.

use std::{collections::BTreeMap, time::Duration};

use cartwheel_driver::{
    shard::Event as ShardEvent,
    startup::{Lookup, Meeting, Reaction, SeedWatch},
};
use cartwheel_protocol::{
    Input,
    id::NodeId,
    membership::{Evidence, LastSeenIncarnation, MemberInput},
};

use super::{Cluster, FollowUp, Purpose};
use crate::{
    event::{Event, Run},
    host::{Host, host_name},
    settings::Span,
};

/// The backoff after a failed connection attempt.
const REDIAL_US: Span = Span::new(100_000, 400_000);

impl Cluster {
    /// Replaces the DNS names of the cluster's deployment.
    pub(crate) fn set_names(&mut self, names: BTreeMap<String, Vec<String>>) {
        self.network.set_names(names);
    }

    /// Removes and returns the dials that a starting node may have received.
    pub(crate) fn take_stray_dials(&mut self) -> Vec<(usize, String)> {
        self.network.take_stray_dials()
    }

    /// Returns the addresses that a seed stands for.
    fn resolve(&self, seed: &str) -> Vec<String> {
        if let Some(addresses) = self.network.lookup(seed) {
            return addresses.clone();
        }
        let host = (0..self.hosts.len()).find(|host| host_name(*host) == seed);
        vec![host.map_or(seed, |host| &self.hosts[host].member.address).to_owned()]
    }

    /// Opens a connection from a host to an address, and returns the host whose node answers.
    fn reach(&mut self, from: usize, address: &str) -> Option<usize> {
        let listens = |host: &Host| host.is_responsive() && *host.member.address == *address;
        let to = self.hosts.iter().position(listens);
        if to.is_none() {
            self.network.note_stray_dial(from, address);
        }
        to.filter(|to| !self.network.is_cut(from, *to) && !self.network.is_cut(*to, from))
    }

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
        self.check(|checks| checks.check_address(from, node, &address));
        let reachable = self.reach(from, &address).filter(|to| {
            let is_too_old = self.is_too_old(from, *to) || self.is_too_old(*to, from);
            self.hosts[*to].id() == node && !is_too_old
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
        self.meet(from, Meeting::Opened(listener.node));
        self.meet(to, Meeting::Greeted(dialer));
        true
    }

    /// Returns the round trip that a handshake with a host measures, from a zone or from next to
    /// the host. Returns `None` if latency is not measured.
    pub fn measured_round_trip(&self, zone: Option<usize>, host: usize) -> Option<Duration> {
        let one_way_us = zone.map_or(0, |zone| self.zone_delay_us(zone, host));
        self.settings.measures_latency.then(|| Duration::from_micros(2 * one_way_us))
    }

    /// Gives the round trip of a handshake to the shards of the dialer.
    fn time_handshake(&mut self, from: usize, to: usize) {
        let node = self.hosts[to].id();
        let zone = self.hosts[from].zone;
        let Some(round_trip) = self.measured_round_trip(Some(zone), to) else { return };
        let Some(process) = &self.hosts[from].process else { return };
        for shard in 0..process.shards.len() as u16 {
            let event = ShardEvent::Connected { node, round_trip };
            self.follow_ups.push_back(FollowUp::Shard(from, shard, event));
        }
    }

    /// Tells a node's shards if a peer has been connected or disconnected.
    fn report_connection(&mut self, host: usize, node: NodeId) {
        let Some(process) = &mut self.hosts[host].process else { return };
        let is_open = process.connected.contains_key(&node);
        let told = &mut process.disconnected;
        let has_changed = if is_open { told.remove(&node) } else { told.insert(node) };
        if has_changed {
            self.notify_shards(host, &Input::Connection { node, is_open });
        }
    }

    /// Lets the node on `host` react to a handshake, or to a change of its seeds.
    fn meet(&mut self, host: usize, meeting: Meeting) {
        if let Meeting::Seed(peer) | Meeting::Greeted(peer) = &meeting {
            let run =
                self.host_of(peer.node).and_then(|at| Some(self.hosts[at].process.as_ref()?.run));
            if let Some(run) = run {
                self.ghost.processes[host].met.insert(peer.node, run);
            }
        }
        let Some(process) = &mut self.hosts[host].process else { return };
        let has_view = process.membership.view().is_some();
        for reaction in meeting.apply(&mut process.contacts, has_view) {
            match reaction {
                Reaction::Step(input) => self.follow_ups.push_back(FollowUp::Member(host, input)),
                Reaction::Dial => self.dial_contacts(host),
            }
        }
    }

    /// Returns the id, incarnation and address that a running node announces.
    pub(crate) fn announcement(&self, host: usize) -> LastSeenIncarnation {
        self.hosts[host].announcement()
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
        if !self.hosts[of.host].is_run(of) {
            return;
        }
        if let Evidence::Closed(node) = evidence {
            self.meet(of.host, Meeting::Closed(node));
            self.report_wire_version(of.host, node);
            self.report_connection(of.host, node);
        }
        self.step_member(of.host, MemberInput::Evidence(evidence));
    }

    /// Probes the seeds that are due, and schedules the next round.
    pub(super) fn ask_seeds(&mut self, of: Run) {
        let host = of.host;
        let Some(process) = self.process_of(of) else { return };
        let mut watch = process.seed_watch.take().unwrap_or_else(|| self.watch_seeds(host));
        for name in watch.due() {
            let found = Ok(self.resolve(&name));
            let (addresses, gone) = watch.resolved(Lookup { name: name.clone(), found });
            gone.into_iter().for_each(|gone| self.meet(host, gone));

            let mut found = Vec::new();
            for address in addresses {
                if let Some(seed) = self.reach(host, &address) {
                    found.push(self.hosts[seed].id());
                    self.meet(host, Meeting::Seed(self.announcement(seed)));
                }
            }
            watch.probed(&name, &found);
        }

        let pause = watch.end_round(self.now());
        self.events.add(self.now_us + pause.as_micros() as u64, Event::Seeds { of });
        if let Some(process) = self.process_of(of) {
            process.seed_watch = Some(watch);
        }
    }

    /// Fixes the seeds of a process that has just started.
    fn watch_seeds(&self, host: usize) -> SeedWatch {
        let at = &self.hosts[host];
        let of_cluster = self.seeds.iter().filter(|seed| **seed != host);
        let seeds = of_cluster.copied().map(host_name).chain(at.seeds.iter().cloned()).collect();
        SeedWatch::new(at.id(), at.member.address.clone(), seeds, self.now())
    }
}
