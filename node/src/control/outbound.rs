//! Outbound side of a shard: messages go to the transport, reports to membership.

use std::sync::Arc;

use cartwheel_protocol::{Fact, Message, format, id::NodeId};
use metrics::{Counter, counter};
use tokio::{runtime::Handle, sync::oneshot};

use super::ControlInbox;
use crate::{
    committer::ShardId,
    metrics::{dropped, unconnected},
    shard::{Outbound, Reply},
    transport::{Dropped, PeerTransport},
};

/// Bytes of messages from which on they are not kept until the end of a turn.
const WAITING_BYTES: usize = 256 << 10;

/// Outbound side of one shard.
pub(crate) struct ShardOutbound {
    shard: ShardId,
    transport: Arc<dyn PeerTransport>,
    control: ControlInbox,
    /// Messages of this turn. They are sent together, so that the transport makes few and large
    /// batches.
    waiting: Vec<(NodeId, Message)>,
    /// Size of these messages.
    bytes: usize,
    /// Replies of this turn.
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
        self.bytes = 0;
        let mut peers = Vec::new();
        // To the protocol, a dropped message is lost on the network.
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
        // The network's thread is woken once. Woken for each, it would take this one's CPU,
        // and write each to its socket alone.
        let transport = self.transport.clone();
        let replies = std::mem::take(&mut self.replies);
        self.network.spawn(async move {
            peers.into_iter().for_each(|peer| transport.flush(peer));
            // A client may have gone away.
            replies.into_iter().for_each(|(to, reply)| drop(to.send(reply)));
        });
    }

    fn report(&mut self, fact: Fact) {
        self.control.report(self.shard.0, fact);
    }
}
