//! Outbound side of a shard: messages go to the transport, reports to membership.

use std::sync::Arc;

use cartwheel_protocol::{Message, Report, format, id::NodeId};
use metrics::{Counter, counter};
use tokio::{runtime::Handle, sync::oneshot};

use super::ControlInbox;
use crate::{
    committer::ShardId,
    metrics::{dropped, unconnected},
    shard::{Outbound, Reply},
    sync::lend,
    transport::{Dropped, PeerTransport},
};

/// Buffered message bytes that trigger a flush before the end of the turn.
const WAITING_BYTES: usize = 256 << 10;

/// Buffers one shard's outgoing messages and replies.
pub(crate) struct ShardOutbound {
    shard: ShardId,
    transport: Arc<dyn PeerTransport>,
    control: ControlInbox,
    /// Messages buffered in this turn, so that the transport can send them in large batches.
    waiting: Vec<(NodeId, Message)>,
    /// Estimated size of the buffered messages.
    bytes: usize,
    /// Client replies buffered in this turn.
    replies: Vec<(oneshot::Sender<Reply>, Reply)>,
    network: Handle,
    sent: Counter,
    full: Counter,
    unconnected: Counter,
}

impl ShardOutbound {
    pub(crate) fn new(
        shard: ShardId,
        transport: Arc<dyn PeerTransport>,
        control: ControlInbox,
    ) -> Self {
        let sent = counter!("cartwheel_messages_sent_total");
        let full = dropped("peer");
        let unconnected = unconnected("peer");
        Self {
            shard,
            transport,
            control,
            waiting: Vec::new(),
            bytes: 0,
            replies: Vec::new(),
            network: Handle::current(),
            sent,
            full,
            unconnected,
        }
    }
}

impl Outbound for ShardOutbound {
    fn send(&mut self, to: NodeId, message: Message) {
        self.bytes += format::message_size_hint(&message);
        self.waiting.push((to, message));
        if self.bytes >= WAITING_BYTES {
            self.flush();
        }
    }

    fn reply(&mut self, to: oneshot::Sender<Reply>, reply: Reply) {
        self.replies.push((to, reply));
    }

    fn flush(&mut self) {
        if self.waiting.is_empty() && self.replies.is_empty() {
            return;
        }

        let replies = self.replies.iter().map(|(_, it)| format::response_size_hint(&it.response));
        let bytes = std::mem::take(&mut self.bytes) + replies.sum::<usize>();
        let mut peers = Vec::new();
        // The protocol treats a dropped message as network loss.
        for (to, message) in self.waiting.drain(..) {
            if !peers.contains(&to) {
                peers.push(to);
            }
            match self.transport.queue(to, &message) {
                Ok(()) => self.sent.increment(1),
                Err(Dropped::Full) => self.full.increment(1),
                Err(Dropped::NotConnected | Dropped::UnknownPeer) => self.unconnected.increment(1),
            }
        }

        let transport = self.transport.clone();
        let replies = std::mem::take(&mut self.replies);
        let wake = move || {
            peers.into_iter().for_each(|peer| transport.flush(peer));
            // A client may have disconnected.
            replies.into_iter().for_each(|(to, reply)| drop(to.send(reply)));
        };
        if bytes <= lend::MAX_BYTES {
            lend::borrow(&self.network, wake);
        } else {
            // Wake the network thread only once. If it were woken per message, it would preempt
            // this thread and issue one socket write per message.
            self.network.spawn(async move { wake() });
        }
    }

    fn report(&mut self, report: Report) {
        self.control.report(self.shard.0, report);
    }
}
