//! Page queue: peers' requests for pages of background work, answered one at a time after clients'
//! requests.
//!
//! To the requesting peer, a long queue looks like a slow network: it retries or uses another node.

use std::{collections::VecDeque, time::Duration};

use cartwheel_protocol::{Message, id::NodeId};

/// Maximum number of queued requests. Each peer has only a few in flight.
const LIMIT: usize = 256;

/// The pending page requests of one shard.
#[derive(Clone, Debug, Default)]
pub(super) struct PageQueue {
    queue: VecDeque<(NodeId, Message)>,
    /// End of the throttling delay that follows the last page served.
    paused_until: Option<Duration>,
}

impl PageQueue {
    /// Queues a request, ignoring duplicates. Returns false if the queue is full.
    pub(super) fn push(&mut self, from: NodeId, message: Message) -> bool {
        let request = (from, message);
        if self.queue.contains(&request) {
            return true;
        }
        let has_room = self.queue.len() < LIMIT;
        if has_room {
            self.queue.push_back(request);
        }
        has_room
    }

    /// Returns the end of the throttling delay, if a request is queued.
    pub(super) fn next(&self) -> Option<Duration> {
        self.queue.front().and(self.paused_until)
    }

    /// Dequeues the next request, unless the queue is paused.
    pub(super) fn take(&mut self, now: Duration) -> Option<(NodeId, Message)> {
        let is_paused = self.paused_until.is_some_and(|until| now < until);
        if is_paused { None } else { self.queue.pop_front() }
    }

    /// Delays the next request until `until`.
    pub(super) fn pause(&mut self, until: Duration) {
        self.paused_until = Some(until);
    }
}
