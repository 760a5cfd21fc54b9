//! A peer's connection: batches of messages, one after the other.

use std::sync::{Arc, Mutex, PoisonError, atomic::Ordering};

use cartwheel_protocol::{
    Message, format,
    id::NodeId,
    membership::{MemberMessage, Run, Sighting},
};
use cartwheel_rpc::{
    codec::Frames,
    handshake::Welcome,
    service::{DeliverError, Peer, Piece},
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
    peer: Sighting,
    welcome: Welcome,
    common: Arc<Common>,
    service: Arc<S>,
) {
    let broken = Arc::new(Notify::new());
    let assemblers = Arc::default();
    let transport = Acks::over(Frames::of_acceptor(welcome.format).over(stream));
    let channel = BaseChannel::with_defaults(transport.map_ok(clamped(common.limits.request)));
    let Sighting { node: from, run, .. } = peer;
    let link = PeerLink { from, run, common, service, assemblers, broken: broken.clone() };
    let serve = link.clone().serve();
    // One after the other: batches and the parts of a message stay in order.
    let serving = channel
        .requests()
        .scan((), |(), next| ready(link.common.valid_request(Sender::Peer(from), next)))
        .for_each(|request| request.execute(serve.clone()));
    tokio::select! {
        () = serving => tracing::debug!(peer = %from, "a peer's connection ended"),
        () = broken.notified() => {}
    }
}

/// The service of one peer's connection.
struct PeerLink<S> {
    from: NodeId,
    run: Run,
    common: Arc<Common>,
    service: Arc<S>,
    /// One for messages between shards, one for those between memberships.
    assemblers: Arc<[Mutex<Assembler>; 2]>,
    broken: Arc<Notify>,
}

impl<S: NodeService> PeerLink<S> {
    fn decode_batch(&self, batch: Vec<Piece>) -> Result<Vec<Message>, String> {
        let mut assembler = self.assemblers[0].lock().unwrap_or_else(PoisonError::into_inner);
        let mut messages = Vec::with_capacity(batch.len());
        for piece in batch {
            if let Some(bytes) = assembler.add(piece).map_err(|error| error.to_string())? {
                messages.push(format::decode_message(&bytes).map_err(|error| error.to_string())?);
            }
        }
        Ok(messages)
    }

    fn decode_gossip(&self, piece: Piece) -> Result<Option<MemberMessage>, String> {
        let mut assembler = self.assemblers[1].lock().unwrap_or_else(PoisonError::into_inner);
        let Some(bytes) = assembler.add(piece).map_err(|error| error.to_string())? else {
            return Ok(None);
        };
        format::decode_member_message(&bytes).map(Some).map_err(|error| error.to_string())
    }

    /// Ends the connection of a peer that sent bytes that cannot be decoded.
    fn broken(&self, why: String) -> DeliverError {
        self.common.refusals.note_undecodable(Sender::Peer(self.from), &why);
        self.broken.notify_one();
        DeliverError::Undecodable(why)
    }

    /// Ends the connection of a run that another one has followed: a process that was thought to be
    /// gone must not speak beside its successor (rule I3).
    fn check_run(&self) -> Result<(), DeliverError> {
        if self.common.identity.runs.is_outdated(self.from, &self.run) {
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
    async fn deliver(self, _: Context, batch: Vec<Piece>) -> Result<(), DeliverError> {
        self.check_run()?;
        let messages = self.decode_batch(batch).map_err(|why| self.broken(why))?;
        if messages.is_empty() {
            return Ok(());
        }
        self.service.deliver(self.from, messages).map_err(|Overloaded| self.overloaded())
    }

    async fn gossip(self, _: Context, piece: Piece) -> Result<(), DeliverError> {
        self.check_run()?;
        match self.decode_gossip(piece).map_err(|why| self.broken(why))? {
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
            common: self.common.clone(),
            service: self.service.clone(),
            assemblers: self.assemblers.clone(),
            broken: self.broken.clone(),
        }
    }
}
