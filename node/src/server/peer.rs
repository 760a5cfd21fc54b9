//! Peer connections: receives batches of messages and delivers them in order.

use std::sync::{Arc, Mutex, PoisonError, atomic::Ordering};

use cartwheel_protocol::{
    Message, format,
    id::NodeId,
    membership::{LastSeenIncarnation, Run, Stamped},
};
use cartwheel_rpc::{
    codec::Frames,
    handshake::Welcome,
    service::{Chunk, DeliverError, Peer},
    stream::Stream,
};
use futures::{StreamExt, TryStreamExt, future::ready};
use tarpc::{
    context::Context,
    server::{BaseChannel, Channel},
};
use tokio::sync::Notify;

use super::{Common, NodeService, Overloaded, acks::Acks, clamped, refusals::Sender};
use crate::transport::Assembler;

/// Serves a peer until its connection ends, or it sends bytes that cannot be decoded.
pub(super) async fn serve<S: NodeService>(
    stream: Stream,
    peer: LastSeenIncarnation,
    welcome: Welcome,
    common: Arc<Common>,
    service: Arc<S>,
) {
    let broken = Arc::new(Notify::new());
    let assemblers = Arc::default();
    let transport = Acks::over(Frames::of_acceptor(welcome.format).over(stream));
    let channel = BaseChannel::with_defaults(transport.map_ok(clamped(common.limits.request)));
    let LastSeenIncarnation { node: from, run, .. } = peer;
    let format = welcome.format;
    let link = PeerLink { from, run, format, common, service, assemblers, broken: broken.clone() };
    let serve = link.clone().serve();
    // Handle calls sequentially, so that batches and the chunks of a message stay in order.
    let serving = channel
        .requests()
        .scan((), |(), next| ready(link.common.valid_request(Sender::Peer(from), next)))
        .for_each(|request| request.execute(serve.clone()));
    tokio::select! {
        () = serving => tracing::debug!(peer = %from, "a peer's connection ended"),
        () = broken.notified() => {}
    }
}

/// The RPC handler for one peer connection.
struct PeerLink<S> {
    from: NodeId,
    run: Run,
    /// The connection's wire version.
    format: u8,
    common: Arc<Common>,
    service: Arc<S>,
    /// Reassembly buffers: one for replication messages and one for membership messages.
    assemblers: Arc<[Mutex<Assembler>; 2]>,
    broken: Arc<Notify>,
}

impl<S: NodeService> PeerLink<S> {
    fn decode_batch(&self, batch: Vec<Chunk>) -> Result<Vec<Message>, String> {
        let mut assembler = self.assemblers[0].lock().unwrap_or_else(PoisonError::into_inner);
        let mut messages = Vec::with_capacity(batch.len());
        for chunk in batch {
            if let Some(bytes) = assembler.add(chunk).map_err(|error| error.to_string())? {
                messages.push(format::decode_message(&bytes).map_err(|error| error.to_string())?);
            }
        }
        Ok(messages)
    }

    fn decode_gossip(&self, chunk: Chunk) -> Result<Option<Stamped>, String> {
        let mut assembler = self.assemblers[1].lock().unwrap_or_else(PoisonError::into_inner);
        let Some(bytes) = assembler.add(chunk).map_err(|error| error.to_string())? else {
            return Ok(None);
        };
        format::decode_member_message(&bytes).map(Some).map_err(|error| error.to_string())
    }

    /// Closes the connection after undecodable data, and returns the error for the peer.
    fn broken(&self, why: String) -> DeliverError {
        self.common.refusals.note_undecodable(Sender::Peer(self.from), &why);
        self.broken.notify_one();
        DeliverError::Undecodable(why)
    }

    /// Closes the connection if a newer incarnation of the peer is known, which fences off an old
    /// process that was presumed dead (rule I3), or if the peer's binary is now too old (rule U1).
    fn check_peer(&self) -> Result<(), DeliverError> {
        let identity = &self.common.identity;
        if identity.incarnations.is_outdated(self.from, &self.run)
            || identity.is_too_old(self.format)
        {
            self.broken.notify_one();
            return Err(DeliverError::Overloaded);
        }
        Ok(())
    }

    fn overloaded(&self) -> DeliverError {
        self.common.overloaded_batches.fetch_add(1, Ordering::Relaxed);
        DeliverError::Overloaded
    }
}

impl<S: NodeService> Peer for PeerLink<S> {
    async fn deliver(self, _: Context, batch: Vec<Chunk>) -> Result<(), DeliverError> {
        self.check_peer()?;
        let messages = self.decode_batch(batch).map_err(|why| self.broken(why))?;
        if messages.is_empty() {
            return Ok(());
        }
        self.service.deliver(self.from, messages).map_err(|Overloaded| self.overloaded())
    }

    async fn gossip(self, _: Context, chunk: Chunk) -> Result<(), DeliverError> {
        self.check_peer()?;
        match self.decode_gossip(chunk).map_err(|why| self.broken(why))? {
            None => Ok(()),
            Some(message) => {
                self.service.gossip(self.from, message).map_err(|Overloaded| self.overloaded())
            }
        }
    }
}

impl<S> Clone for PeerLink<S> {
    fn clone(&self) -> Self {
        Self {
            from: self.from,
            run: self.run,
            format: self.format,
            common: self.common.clone(),
            service: self.service.clone(),
            assemblers: self.assemblers.clone(),
            broken: self.broken.clone(),
        }
    }
}
