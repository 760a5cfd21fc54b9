//! Peer connections: dialing, the handshake and seed discovery.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use cartwheel_driver::{
    control::Event as ControlEvent,
    shard::Event as ShardEvent,
    startup::{Lookup, SeedWatch},
};
use cartwheel_protocol::id::NodeId;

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
        self.network.names = names;
    }

    /// Removes and returns the dials that a starting node may have received.
    pub(crate) fn take_stray_dials(&mut self) -> Vec<(usize, String)> {
        std::mem::take(self.network.stray_dials.get_or_insert_default())
    }

    /// Returns the addresses that a seed stands for.
    fn resolve(&self, seed: &str) -> Vec<String> {
        if let Some(addresses) = self.network.names.get(seed) {
            return addresses.clone();
        }
        let host = (0..self.hosts.len()).find(|host| host_name(*host) == seed);
        vec![host.map_or(seed, |host| &self.hosts[host].member.address).to_owned()]
    }

    /// Opens a connection from a host to an address, and returns the host whose node answers.
    fn reach(&mut self, from: usize, address: &str) -> Option<usize> {
        let listens = |host: &Host| host.is_responsive() && *host.member.address == *address;
        let to = self.hosts.iter().position(listens);
        if let (None, Some(dials)) = (to, &mut self.network.stray_dials) {
            dials.push((from, address.to_owned()));
        }
        to.filter(|to| !self.network.is_cut(from, *to) && !self.network.is_cut(*to, from))
    }

    /// Dials every peer that the node is not connected to. Like a real node, it closes a connection
    /// if the peer is now believed to be at another address.
    pub(super) fn set_peers(&mut self, run: Run, peers: &BTreeMap<NodeId, Arc<str>>) {
        let host = run.host;
        let Some(process) = self.process_of(run).filter(|process| process.peers != *peers) else {
            return;
        };
        process.peers = peers.clone();
        process.reported.retain(|node, _| peers.contains_key(node));
        let connected = &mut process.connected;
        connected.retain(|node, _| peers.contains_key(node));
        let missing: Vec<NodeId> =
            peers.keys().copied().filter(|node| !connected.contains_key(node)).collect();
        for (node, to) in connected.clone() {
            if peers[&node] != self.hosts[to].member.address {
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
        // A node that has yet to notice a closed connection redials afterwards.
        let is_open = process.reported.get(&node) == Some(&true);
        let Some(address) = process.peers.get(&node).filter(|_| !is_open).cloned() else { return };
        self.check(|checks| checks.check_address(from, node, &address));
        let reachable = self.reach(from, &address).filter(|to| {
            let is_too_old = self.is_too_old(from, *to) || self.is_too_old(*to, from);
            self.hosts[*to].id() == node && !is_too_old
        });
        let is_connected = reachable.is_some_and(|to| self.handshake(from, to));
        if !is_connected && self.hosts[from].is_run(of) {
            self.report_connection(of, node);
            let pause = REDIAL_US.draw(&mut self.random(Purpose::Connection, from as u64));
            self.events.add(self.now_us + pause, Event::Dial { of, node });
        }
    }

    /// Runs the handshake, in which each side checks that the other's incarnation is not outdated
    /// (rule I3). Returns whether the connection is established.
    fn handshake(&mut self, from: usize, to: usize) -> bool {
        let dialer = self.hosts[from].announcement();
        let past = self.hosts[from].incarnations().history();
        if let Err(newer) = self.hosts[to].incarnations().admit(dialer.node, &dialer.address, &past)
        {
            self.displaced(from, &newer);
            return false;
        }
        self.hosts[to].disk.record_progress(dialer.node, dialer.run, self.now_us);
        let listener = self.hosts[to].announcement();
        let is_current = !self.hosts[from].incarnations().is_outdated(listener.node, &listener.run);
        if is_current && let Some(process) = &mut self.hosts[from].process {
            let run = process.run;
            process.connected.insert(listener.node, to);
            self.time_handshake(from, to);
            self.report_connection(run, listener.node);
        }
        self.note_meeting(to, from);
        self.control(to, ControlEvent::Greeted(dialer));
        is_current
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

    /// Tells a node's control thread if a peer's connection has opened, closed or been refused.
    pub(super) fn report_connection(&mut self, of: Run, node: NodeId) {
        let Some(process) = self.process_of(of) else { return };
        let peer = process.connected.get(&node).copied();
        let is_open = peer.is_some();
        if process.peers.contains_key(&node)
            && process.reported.insert(node, is_open) != Some(is_open)
        {
            let version =
                peer.map(|peer| self.formats(of.host).newest.min(self.formats(peer).newest));
            self.control(of.host, ControlEvent::Connection { node, is_open, version });
        }
    }

    /// Records that a handshake has shown the process on `peer` to the node on `host`.
    fn note_meeting(&mut self, host: usize, peer: usize) {
        if let Some(process) = &self.hosts[peer].process {
            self.ghost.processes[host].met.insert(self.hosts[peer].id(), process.run);
        }
    }

    /// Probes the seeds that are due, and schedules the next round.
    pub(super) fn ask_seeds(&mut self, of: Run) {
        let host = of.host;
        let Some(process) = self.process_of(of) else { return };
        let mut watch = process.seed_watch.take().unwrap_or_else(|| self.watch_seeds(host));
        for name in watch.due() {
            let found = Ok(self.resolve(&name));
            let (addresses, gone) = watch.resolved(Lookup { name: name.clone(), found });
            gone.into_iter().for_each(|it| self.control(host, ControlEvent::SeedGone(it.into())));

            let mut found = Vec::new();
            for address in addresses {
                if let Some(seed) = self.reach(host, &address) {
                    found.push(self.hosts[seed].id());
                    self.note_meeting(host, seed);
                    self.control(host, ControlEvent::Seed(self.hosts[seed].announcement()));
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
