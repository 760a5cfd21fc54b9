//! Group: events that a shard takes from its inbox at once, so that the engine can read ahead.
//!
//! A step waits for its record, and so for the disk where the system does not cache the store.
//! Records that are asked for together share that wait. The order of events stays as it was.

use std::collections::VecDeque;

use cartwheel_protocol::key::{Partitions, RecordKey};

use super::{Outlet, ShardEvent};

/// Bytes of events after which a group takes no more: the inbox has stopped counting them.
const MAX_BYTES: usize = 64 << 10;

/// Events that are not processed yet, oldest first.
#[derive(Default)]
pub(super) struct Group {
    events: VecDeque<ShardEvent>,
    /// `None` before the first view.
    partitions: Option<Partitions>,
}

impl Group {
    pub(super) fn push(&mut self, event: ShardEvent) {
        if let ShardEvent::View(view) = &event {
            self.partitions = Some(view.partitions());
        }
        self.events.push_back(event);
    }

    pub(super) fn pop(&mut self) -> Option<ShardEvent> {
        self.events.pop_front()
    }

    /// Takes queued events until it has so many inputs. Returns whether it has any event.
    pub(super) fn fill(&mut self, outlet: &Outlet, most_inputs: usize) -> bool {
        let (mut inputs, mut bytes) = self.events.iter().fold((0, 0), add_size);
        while inputs < most_inputs
            && bytes < MAX_BYTES
            && let Some(event) = outlet.receive_more()
        {
            (inputs, bytes) = add_size((inputs, bytes), &event);
            self.push(event);
        }
        !self.events.is_empty()
    }

    /// The records that its requests and messages name.
    pub(super) fn keys(&self) -> impl Iterator<Item = RecordKey> {
        self.events.iter().flat_map(|event| {
            let mut asked = None;
            let mut sent = &[][..];
            if let ShardEvent::Request { request: it, .. } = event {
                asked = self.partitions.map(|partitions| (partitions.of(&it.key), &it.key));
            } else if let ShardEvent::Messages { messages, .. } = event {
                sent = messages;
            }
            let sent = sent.iter().filter_map(|it| Some((it.partition(), it.key()?)));
            let named = asked.into_iter().chain(sent);
            named.map(|(partition, key)| RecordKey { partition, key: key.clone() })
        })
    }
}

/// Adds an event's inputs, and its bytes.
fn add_size((inputs, sum): (usize, usize), event: &ShardEvent) -> (usize, usize) {
    match event {
        ShardEvent::Request { bytes, .. } => (inputs + 1, sum + bytes),
        ShardEvent::Messages { messages, bytes, .. } => (inputs + messages.len(), sum + bytes),
        ShardEvent::Abandoned
        | ShardEvent::View(_)
        | ShardEvent::Input(_)
        | ShardEvent::Copies { .. }
        | ShardEvent::Durable
        | ShardEvent::Stop => (inputs + 1, sum),
    }
}
