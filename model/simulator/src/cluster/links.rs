//! Sending: takes a node's message through the network's faults and the adversary to its receiver.

use std::sync::Arc;

use cartwheel_protocol::{Priority, id::NodeId};

use crate::{
    Cut, Link, Network, Traffic,
    cluster::{Cluster, Purpose},
    event::{Envelope, Event},
};

/// The maximum time to detect a closed connection, in microseconds.
const MAX_DETECTION_DELAY_US: u64 = 5_000;

impl Cluster {
    /// Returns the traffic since the last call.
    pub fn take_traffic(&mut self) -> Traffic {
        std::mem::take(&mut self.network.traffic)
    }

    /// Replaces the network. Messages in flight keep their arrival times.
    pub fn set_network(&mut self, network: Network) {
        Arc::make_mut(&mut self.settings).network = network;
    }

    /// Sets the state of one direction between two hosts.
    pub fn set_link(&mut self, from: usize, to: usize, link: Link) {
        let before = self.network.set_link(from, to, link);
        self.ghost.transfers.faults += u64::from(link != before);
        if link.cut.is_none() && before.cut.is_some() {
            for (sender, envelope) in self.network.take_held(from, to) {
                self.transmit(from, to, sender, envelope, true);
            }
        }
        if link.cut == Some(Cut::Resets) && before.cut != link.cut {
            self.disconnect(from, to);
            self.disconnect(to, from);
        }
    }

    /// Returns the standing one-way delay between a zone and a host.
    pub(crate) fn zone_delay_us(&self, zone: usize, host: usize) -> u64 {
        self.settings.zone_latency.one_way(zone, self.hosts[host].zone).as_micros() as u64
    }

    /// Sends a message from a host to a node, if there is a connection.
    pub(crate) fn send(&mut self, from: usize, to: NodeId, envelope: Envelope) {
        let host = &self.hosts[from];
        let sender = host.id();
        let Some(process) = &host.process else { return };
        if let Envelope::Shard(message) = &envelope {
            match message.priority() {
                Priority::Request => self.counts.request_messages += 1,
                Priority::Page | Priority::Background => self.counts.background_messages += 1,
            }
        }
        let Some(receiver) = process.connected.get(&to).copied() else {
            self.counts.unconnected += 1;
            return;
        };
        self.counts.sent += 1;
        let network = self.settings.network;
        let mut rng = self.random(Purpose::Message, from as u64);
        if rng.below(1_000_000) < network.lost_ppm {
            self.counts.lost += 1;
            return self.network.note_delay(self.now_us, 0);
        }
        let is_stale = self.ghost.transfers.answers_stale_message(&envelope, to);
        if rng.below(1_000_000) < network.duplicated_ppm && envelope.may_be_duplicated() {
            self.counts.duplicated += 1;
            self.transmit(from, receiver, sender, envelope.clone(), is_stale);
        }
        self.transmit(from, receiver, sender, envelope, is_stale);
    }

    /// Applies the link's faults to a message and schedules its delivery.
    fn transmit(
        &mut self,
        from: usize,
        to: usize,
        sender: NodeId,
        envelope: Envelope,
        is_stale: bool,
    ) {
        let now = self.now_us;
        let entered = self.network.enter((from, to), sender, &envelope, now, &mut self.counts);
        let Some(mut delay_us) = entered else { return };
        if self.withhold(to, sender, &envelope) {
            return;
        }
        let Some(blocked_us) = self.adversary_delay(from, to, &envelope) else { return };

        let network = self.settings.network;
        let mut rng = self.random(Purpose::Delay, to as u64);
        delay_us += self.zone_delay_us(self.hosts[from].zone, to);
        delay_us += network.delay_us.draw(&mut rng);
        if let (Some(rate), Envelope::Shard(_)) = (network.bytes_per_s, &envelope) {
            delay_us = self.network.queue((from, to), &envelope, rate, now, delay_us);
            self.ghost.transfers.longest_queue_us =
                self.ghost.transfers.longest_queue_us.max(delay_us);
        }

        delay_us += blocked_us;
        if rng.below(1_000_000) < network.late_ppm {
            self.counts.late += 1;
            let late_us = network.late_us.draw(&mut rng);
            self.network.note_delay(self.now_us, late_us);
            delay_us += late_us;
        }

        let envelope = if self.settings.encodes_messages {
            let crosses_zones = self.hosts[from].zone != self.hosts[to].zone;
            envelope.encode_and_decode(
                self.hosts[to].id(),
                crosses_zones,
                &mut self.network.traffic,
            )
        } else {
            envelope
        };
        let is_stale = is_stale || blocked_us > 0;
        self.events.add(now + delay_us, Event::Envelope { to, from: sender, envelope, is_stale });
    }

    /// Closes the connection from `from` to `to`. After a short delay, `from` notices and redials.
    pub(crate) fn disconnect(&mut self, from: usize, to: usize) {
        let Some(process) = &mut self.hosts[from].process else { return };
        let run = process.run;
        let nodes: Vec<NodeId> =
            process.connected.iter().filter(|(_, at)| **at == to).map(|(node, _)| *node).collect();
        for node in nodes {
            process.connected.remove(&node);
            let mut rng = Self::random_at(&self.settings, self.now_us, Purpose::Connection, node.0);
            let at = self.now_us + rng.below(MAX_DETECTION_DELAY_US);
            self.events.add(at, Event::Closed { of: run, node });
            self.events.add(at + 1, Event::Dial { of: run, node });
        }
        self.network.take_held(from, to);
    }
}
