//! The network: the links between hosts, the messages that wait on them, and DNS names.
//!
//! It knows nothing of the nodes. Its baseline faults are in the [settings](crate::Network).

use std::{collections::BTreeMap, mem, num::NonZeroU64};

use cartwheel_protocol::{Message, format, id::NodeId, membership::Stamped};

use super::Counts;
use crate::{event::Envelope, settings::Span};

/// The maximum number of messages buffered on a stalled link. Further ones are dropped.
const MAX_HELD: usize = 1_024;
/// The maximum backlog of a throttled link, in microseconds. Further messages are dropped, as by a
/// full queue.
const MAX_BACKLOG_US: u64 = 1_000_000;
/// Delays that are closer together than this count as one, in microseconds.
const MIN_DELAY_GAP_US: u64 = 100_000;

/// The state of a cluster's network.
#[derive(Clone, Debug, Default)]
pub(super) struct NetworkState {
    wires: BTreeMap<(usize, usize), Wire>,
    /// The addresses of each DNS name of a deployment.
    pub(super) names: BTreeMap<String, Vec<String>>,
    /// In a deployment, the dials that found no node of this cluster: a host and an address each.
    pub(super) stray_dials: Option<Vec<(usize, String)>>,
    /// See [`Cluster::delays_us`](super::Cluster::delays_us).
    pub(super) delays_us: Vec<Span>,
    /// The zones of the clients that wait for a response, by request number.
    pub(super) client_zones: BTreeMap<u64, usize>,
    pub(super) traffic: Traffic,
}

/// The faults of a one-way link between two hosts. The default adds none to those of the network.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Link {
    /// How the link is cut, if it is.
    pub cut: Option<Cut>,
    /// Added one-way delay, in microseconds.
    pub delay_us: u64,
    /// Throughput limit, in bytes per second.
    pub bytes_per_s: Option<u64>,
}

/// The effect of a cut link on its open connections.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Cut {
    /// Connections stay open. Messages are buffered until the link heals.
    Stalls,
    /// Connections are closed at both ends.
    Resets,
    /// Connections stay open. Messages are dropped.
    Drops,
}

/// A link and its buffered messages.
#[derive(Clone, Debug, Default)]
struct Wire {
    link: Link,
    held: Vec<(NodeId, Envelope)>,
    /// The time until which a slow link is busy.
    busy_until_us: u64,
    /// The time at which the network's bandwidth has carried all queued messages.
    queued_until_us: u64,
    /// The time at which the last of them arrives.
    last_arrival_us: u64,
}

/// The work of the nodes. Messages are counted only with [`Settings::encodes_messages`].
///
/// [`Settings::encodes_messages`]: crate::Settings::encodes_messages
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Traffic {
    /// The messages that belong to client requests, except for the deltas of large objects.
    pub request_messages: u64,
    /// The encoded bytes of all messages between shards.
    pub shard_bytes: u64,
    /// The encoded bytes of gossip and other membership messages.
    pub member_bytes: u64,
    /// The whole objects that were replicated, by any path.
    pub copies: u64,
    /// Those of the copies that went to another zone.
    pub cross_zone_copies: u64,
    /// The disk reads of all shards: one per lookup or scan, and one per scanned record.
    pub reads: u64,
}

impl NetworkState {
    /// Replaces a link, and returns the previous one.
    pub(super) fn set_link(&mut self, from: usize, to: usize, link: Link) -> Link {
        mem::replace(&mut self.wire(from, to).link, link)
    }

    /// Removes and returns the messages that a stalled link has buffered, with their senders.
    pub(super) fn take_held(&mut self, from: usize, to: usize) -> Vec<(NodeId, Envelope)> {
        mem::take(&mut self.wire(from, to).held)
    }

    /// Applies a link's faults to a message. Returns its delay in microseconds, or `None` if the
    /// link has buffered or dropped it.
    pub(super) fn enter(
        &mut self,
        (from, to): (usize, usize),
        sender: NodeId,
        envelope: &Envelope,
        now_us: u64,
        counts: &mut Counts,
    ) -> Option<u64> {
        let wire = self.wire(from, to);
        if wire.link.cut.is_some() {
            if wire.link.cut == Some(Cut::Drops) {
                counts.lost += 1;
            } else if wire.held.len() < MAX_HELD {
                wire.held.push((sender, envelope.clone()));
                counts.held += 1;
            }
            return None;
        }

        let Some(rate) = wire.link.bytes_per_s else { return Some(wire.link.delay_us) };
        let transfer_us = envelope.bytes() * 1_000_000 / rate.max(1);
        let backlog_us = wire.busy_until_us.saturating_sub(now_us);
        if backlog_us > MAX_BACKLOG_US {
            counts.lost += 1;
            return None;
        }
        wire.busy_until_us = now_us + backlog_us + transfer_us;
        Some(wire.link.delay_us + backlog_us + transfer_us)
    }

    /// Queues a message behind the earlier ones on its link, and returns its `delay_us` with the
    /// wait for the bandwidth added.
    pub(super) fn queue(
        &mut self,
        (from, to): (usize, usize),
        envelope: &Envelope,
        bytes_per_s: NonZeroU64,
        now_us: u64,
        delay_us: u64,
    ) -> u64 {
        let wire = self.wire(from, to);
        let transfer_us = envelope.bytes() * 1_000_000 / bytes_per_s;
        wire.queued_until_us = wire.queued_until_us.max(now_us) + transfer_us;
        wire.last_arrival_us = wire.last_arrival_us.max(wire.queued_until_us + delay_us);
        wire.last_arrival_us - now_us
    }

    /// Records a period in which a message or an fsync is delayed.
    pub(super) fn note_delay(&mut self, now_us: u64, length_us: u64) {
        let until_us = now_us + length_us;
        match self.delays_us.last_mut() {
            Some(last) if now_us <= last.max + MIN_DELAY_GAP_US => {
                last.max = last.max.max(until_us);
            }
            Some(_) | None => self.delays_us.push(Span::new(now_us, until_us)),
        }
    }

    /// Returns the links that have been used or set, each as its two hosts.
    pub(super) fn links(&self) -> Vec<(usize, usize)> {
        self.wires.keys().copied().collect()
    }

    /// Whether the link from `from` to `to` is cut.
    pub(super) fn is_cut(&self, from: usize, to: usize) -> bool {
        self.wires.get(&(from, to)).is_some_and(|wire| wire.link.cut.is_some())
    }

    fn wire(&mut self, from: usize, to: usize) -> &mut Wire {
        self.wires.entry((from, to)).or_default()
    }
}

impl Envelope {
    pub(super) fn may_be_duplicated(&self) -> bool {
        match self {
            Self::Shard(message) => message.may_be_duplicated(),
            Self::Member(_) => true,
        }
    }

    fn bytes(&self) -> u64 {
        match self {
            Self::Shard(message) => format::message_size_hint(message) as u64,
            Self::Member(_) => 1_000,
        }
    }

    /// Round-trips the message through its wire encoding, and adds it to `traffic`.
    pub(super) fn encode_and_decode(
        self,
        to: NodeId,
        crosses_zones: bool,
        traffic: &mut Traffic,
    ) -> Self {
        match self {
            Self::Shard(message) => {
                let bytes = format::encode_message(&message);
                traffic.shard_bytes += bytes.len() as u64;
                traffic.request_messages += u64::from(message.request().is_some());
                let copies = message.copies(to).map_or(0, |(_, copies)| copies.len() as u64);
                traffic.copies += copies;
                traffic.cross_zone_copies += if crosses_zones { copies } else { 0 };
                let received: Result<Message, _> = format::decode_message(&bytes);
                Self::Shard(Box::new(received.expect("an encoded message decodes")))
            }
            Self::Member(message) => {
                let bytes = format::encode_member_message(&message);
                traffic.member_bytes += bytes.len() as u64;
                let received: Result<Stamped, _> = format::decode_member_message(&bytes);
                Self::Member(Box::new(received.expect("an encoded message decodes")))
            }
        }
    }
}
