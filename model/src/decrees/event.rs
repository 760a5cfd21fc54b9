//! Events: the transitions of the membership model, their text, and which of them are enabled.

use std::hash::{Hash, Hasher};

use super::Cluster;
use crate::{budget::Budget, hashed::FoldHasher, property::Property, text::crash_line};

/// One step of a cluster. Nodes are numbered from zero, messages by their position in
/// [`Cluster::packets`].
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Event {
    /// A message arrives.
    Deliver(u16),
    /// A node's oldest pending state becomes durable, and its sync token is delivered.
    Sync(u8),
    /// A node's proposal timer fires.
    Propose(u8),
    /// A node's shards report that they have adopted a view, or caught up.
    Report(u8),
    /// A node's shard detects corruption and requests a view bump.
    Bump(u8),
    /// A node's shard begins a reap round.
    Reap(u8),
    /// A process crashes.
    Crash {
        /// The node.
        node: u8,
        /// Number of pending states that survive, oldest first.
        keep: u8,
    },
    /// A process restarts.
    Restart(u8),
}

impl Cluster {
    /// Lists the enabled events in a fixed order.
    pub fn list(&self, events: &mut Vec<Event>) {
        if self.ghost.violated() == Some(Property::NoStepPanics) {
            return;
        }

        let _guard = self.enable_mutant();
        for (index, packet) in self.packets().iter().enumerate() {
            if self.host(packet.to).is_up() {
                events.push(Event::Deliver(index as u16));
            }
        }
        for (at, host) in self.hosts().enumerate() {
            let node = at as u8;
            if !host.is_up() {
                events.push(Event::Restart(node));
                continue;
            }
            if !host.tail.is_empty() {
                events.push(Event::Sync(node));
            }
            if host.propose_is_set && self.is_the_turn_of(node) && self.left(Budget::Propose) > 0 {
                events.push(Event::Propose(node));
            }
            if !host.unreported.is_empty() {
                events.push(Event::Report(node));
            }
            if self.setup().bumping.contains(&node) && self.left(Budget::ViewBump) > 0 {
                events.push(Event::Bump(node));
            }
            if self.setup().reaper == Some(node) && self.left(Budget::Reap) > 0 {
                events.push(Event::Reap(node));
            }
            if self.may_crash(at) {
                let keeps = 0..=host.tail.len() as u8;
                events.extend(keeps.map(|keep| Event::Crash { node, keep }));
            }
        }
    }

    /// The line that names an enabled event.
    pub fn line(&self, event: Event) -> String {
        let node = |at: u8| self.setup().nodes[usize::from(at)];
        match event {
            Event::Deliver(index) => self.delivery_line(usize::from(index)),
            Event::Sync(at) => format!("{} syncs its disk", node(at)),
            Event::Propose(at) => format!("{} proposes", node(at)),
            Event::Report(at) => format!("the shards of {} report", node(at)),
            Event::Bump(at) => format!("{} bumps the view", node(at)),
            Event::Reap(at) => format!("{} begins a reap round", node(at)),
            Event::Crash { node: at, keep } => crash_line(node(at), keep),
            Event::Restart(at) => format!("{} restarts", node(at)),
        }
    }

    /// A message's text omits details, so messages in flight with the same text are numbered.
    fn delivery_line(&self, index: usize) -> String {
        let text = |at: usize| {
            let packet = &self.packets()[at];
            format!("{} receives {} from {}", packet.to, packet.message, packet.from)
        };
        let line = text(index);
        match (0..index).filter(|earlier| text(*earlier) == line).count() {
            0 => line,
            earlier => format!("{line} #{}", earlier + 1),
        }
    }

    /// Returns an id for an event that, unlike a message's position, is the same in every cluster
    /// in which the event is enabled.
    pub fn event_id(&self, event: Event) -> u64 {
        let mut hasher = FoldHasher::default();
        match event {
            Event::Deliver(index) => {
                (0_u8, self.packets()[usize::from(index)].fingerprint()).hash(&mut hasher);
            }
            Event::Sync(_)
            | Event::Propose(_)
            | Event::Report(_)
            | Event::Bump(_)
            | Event::Reap(_)
            | Event::Crash { .. }
            | Event::Restart(_) => (1_u8, event).hash(&mut hasher),
        }
        hasher.finish()
    }
}
