//! The network: the messages in flight, which may arrive in any order.

use std::fmt;

use cartwheel_protocol::{Message, id::NodeId};

use crate::hashed::Hashed;

/// The messages in flight, sorted.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct Network(Vec<Hashed<Packet>>);

/// One message in flight.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Packet {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The message.
    pub message: Message,
}

impl Network {
    /// The messages in flight in a fixed order.
    pub fn packets(&self) -> &[Hashed<Packet>] {
        &self.0
    }

    /// Puts a message in flight, unless `is_set` and an identical one is in flight already.
    pub fn send(&mut self, packet: &Hashed<Packet>, is_set: bool) {
        match self.0.binary_search_by(|known| Packet::cmp(known, packet)) {
            Ok(_) if is_set => {}
            Ok(at) | Err(at) => self.0.insert(at, packet.clone()),
        }
    }

    /// Removes the message at `index`, and returns it.
    pub fn take(&mut self, index: usize) -> Hashed<Packet> {
        self.0.remove(index)
    }

    /// Drops all messages to `node`.
    pub fn drop_to(&mut self, node: NodeId) {
        self.0.retain(|packet| packet.to != node);
    }

    /// Drops all messages from `node`.
    pub fn drop_from(&mut self, node: NodeId) {
        self.0.retain(|packet| packet.from != node);
    }

    /// The text of the message at `index`, unique among those in flight: messages with the same
    /// text are numbered.
    pub fn name(&self, index: usize) -> String {
        let text = self.0[index].to_string();
        let same = |packet: &&Hashed<Packet>| packet.to_string() == text;
        match self.0[..index].iter().filter(same).count() {
            0 => text,
            before => format!("{text} #{}", before + 1),
        }
    }
}

impl fmt::Display for Packet {
    /// `n1→n3 Put default/k r1@i11 for n3 {…}`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}→{} {}", self.from, self.to, self.message)
    }
}
