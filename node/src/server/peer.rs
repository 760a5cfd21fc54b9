//! Peer connections: receives batches of messages and delivers them in order.

use std::sync::atomic::Ordering;

use cartwheel_protocol::{
    Message, format,
    id::NodeId,
    membership::{LastSeenIncarnation, Run, Stamped},
};
use cartwheel_rpc::{
    codec::FrameError,
    handshake::Welcome,
    service::{Chunk, DeliverError, Peer},
    stream::Stream,
    tls,
};
use futures::FutureExt;
use tarpc::{Request, Response, context::Context, server::Serve};

use super::{Common, NodeService, Overloaded, acks::Acks, refusals::Sender};
use crate::transport::Assembler;

/// Serves a peer until its connection ends, it sends bytes that cannot be decoded, or its
/// certificate is refused. No call is ever left running, so there is nothing to drain.
pub(super) async fn serve<S: NodeService>(
    stream: Stream,
    peer: LastSeenIncarnation,
    welcome: Welcome,
    common: &Common,
    service: &S,
) {
    let LastSeenIncarnation { node: from, run, .. } = peer;
    let format = welcome.format;
    let assemblers = Default::default();
    let link = PeerLink { from, run, format, common, service, assemblers, is_broken: false };
    let distrusted = tls::distrusted(&stream);
    let served = tokio::select! {
        biased;
        why = distrusted => {
            let _peer = peer_span(service, from).entered();
            return common.refusals.note_distrusted(Sender::Peer(from), &why);
        }
        served = link.serve_calls(Acks::over(stream, format)) => served,
    };
    match served {
        Ok(()) => tracing::debug!(peer = %from, "a peer's connection ended"),
        Err(error) => {
            peer_span(service, from).in_scope(|| common.note_broken(Sender::Peer(from), &error));
        }
    }
}

/// Returns a span that adds a member's name to the lines that are logged in it.
fn peer_span(service: &impl NodeService, peer: NodeId) -> tracing::Span {
    let directory = service.directory();
    let member = directory.as_ref().and_then(|directory| directory.view.member(peer));
    tracing::warn_span!("peer", name = member.map(|member| &*member.name))
}

/// The RPC handler for one peer connection.
struct PeerLink<'a, S> {
    from: NodeId,
    run: Run,
    /// The connection's wire version.
    format: u8,
    common: &'a Common,
    service: &'a S,
    /// Reassembly buffers: one for replication messages and one for membership messages.
    assemblers: [Assembler; 2],
    /// Whether the connection is closed after the current call.
    is_broken: bool,
}

impl<S: NodeService> PeerLink<'_, S> {
    /// Handles calls one after the other, so that batches and the chunks of a message stay in
    /// order. No handler waits, so there are no deadlines or cancellations for a tarpc channel to
    /// track.
    async fn serve_calls(mut self, mut acks: Acks) -> Result<(), FrameError> {
        while !self.is_broken
            && let Some(Request { context, id, message }) = acks.next_call().await?
        {
            let served = Peer::serve(&mut self).serve(context, message).now_or_never();
            let message = served.expect("the handlers of a peer do not wait");
            acks.respond(Response { request_id: id, message }).await?;
        }
        Ok(())
    }

    fn decode_batch(&mut self, batch: Vec<Chunk>) -> Result<Vec<Message>, String> {
        let assembler = &mut self.assemblers[0];
        let mut messages = Vec::with_capacity(batch.len());
        for chunk in batch {
            if let Some(bytes) = assembler.add(chunk).map_err(|error| error.to_string())? {
                messages.push(format::decode_message(&bytes).map_err(|error| error.to_string())?);
            }
        }
        Ok(messages)
    }

    fn decode_gossip(&mut self, chunk: Chunk) -> Result<Option<Stamped>, String> {
        let assembler = &mut self.assemblers[1];
        let Some(bytes) = assembler.add(chunk).map_err(|error| error.to_string())? else {
            return Ok(None);
        };
        format::decode_member_message(&bytes).map(Some).map_err(|error| error.to_string())
    }

    /// Closes the connection after undecodable data, and returns the error for the peer.
    fn broken(&mut self, why: String) -> DeliverError {
        let _peer = peer_span(self.service, self.from).entered();
        self.common.refusals.note_undecodable(Sender::Peer(self.from), &why);
        self.is_broken = true;
        DeliverError::Undecodable(why)
    }

    /// Closes the connection if a newer incarnation of the peer is known, which fences off an old
    /// process that was presumed dead (rule I3), or if the peer's binary is now too old (rule U1).
    fn check_peer(&mut self) -> Result<(), DeliverError> {
        let identity = &self.common.identity;
        if identity.incarnations.is_outdated(self.from, &self.run)
            || identity.is_too_old(self.format)
        {
            self.is_broken = true;
            return Err(DeliverError::Overloaded);
        }
        Ok(())
    }

    fn overloaded(&self) -> DeliverError {
        self.common.overloaded_batches.fetch_add(1, Ordering::Relaxed);
        DeliverError::Overloaded
    }
}

impl<S: NodeService> Peer for &mut PeerLink<'_, S> {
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
