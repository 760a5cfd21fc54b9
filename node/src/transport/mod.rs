//! Peer transport: one outgoing connection per peer, reconnected with backoff.
//!
//! Delivery is in order and at most once, and senders never block. Messages that overflow a queue,
//! or are queued when a connection is lost, are dropped and counted; the protocol treats that as
//! message loss. A lost connection is reported immediately, so a killed peer is detected without
//! waiting for a timeout. An idle connection is probed with empty batches, so a link that silently
//! drops packets is detected too.
//!
//! A connection whose certificates are outdated is [replaced](tls::replacement) without losing a
//! message.
//!
//! A connection is [lent](crate::sync::lend), so a shard usually writes its batches itself.

mod chunks;
mod feed;
mod identity;
mod limits;
mod link;
mod outage;
#[cfg(test)]
pub(crate) mod tests;
mod window;

use std::{
    collections::BTreeMap,
    fmt,
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

pub(crate) use cartwheel_driver::control::Incarnations;
use cartwheel_protocol::{Message, format, id::NodeId, membership::Stamped};
use cartwheel_rpc::{
    connect::{ConnectionError, timed_dial},
    handshake::{HandshakeError, Refused, Welcome},
    stream::Stream,
    tls,
};
use futures::FutureExt;
use metrics::counter;
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    task::{JoinError, JoinSet},
    time,
};

pub(crate) use self::{chunks::Assembler, identity::Identity, limits::Limits};
use self::{feed::feed, link::Link};
use crate::sync::{Gate, lend::lend};

/// How long an outage or a suspicion must last before the node's status reports it. It allows for
/// several attempts to reconnect.
pub(crate) const LASTING: Duration = Duration::from_secs(5);

/// The interface through which shards send messages to peers.
///
/// Messages are sent in order and delivered at most once. Tests can implement this trait to delay
/// or drop individual messages.
pub(crate) trait PeerTransport: Send + Sync + 'static {
    /// Queues a message without blocking. Sending may be deferred until [`PeerTransport::flush`].
    fn queue(&self, to: NodeId, message: &Message) -> Result<(), Dropped>;

    /// Sends the messages queued for a peer.
    fn flush(&self, to: NodeId);

    /// Sends one message.
    fn send(&self, to: NodeId, message: &Message) -> Result<(), Dropped> {
        self.queue(to, message).map(|()| self.flush(to))
    }
}

/// Why a message was dropped instead of queued.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub(crate) enum Dropped {
    /// The peer's queue is full.
    #[error("the queue is full")]
    Full,
    /// There is no connection to the peer now, or its wire version is too old for the message.
    #[error("not connected")]
    NotConnected,
    /// There is no such peer.
    #[error("unknown peer")]
    UnknownPeer,
}

/// Callbacks for connection events. They run on a transport task and must not block.
pub(crate) trait PeerEvents: Send + Sync + 'static {
    /// Called when the handshake has completed, in `round_trip`, and messages can be sent.
    fn on_opened(&self, node: NodeId, round_trip: Duration);

    /// Called once per outage, when the connection is lost or the first attempt fails. Also called
    /// whenever the peer refuses this node because of a stale store (rule I3).
    fn on_closed(&self, node: NodeId, why: &ConnectionError);
}

/// Counters of the messages to one peer since the transport's start.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct PeerCounts {
    /// Messages handed to a connection.
    pub(crate) sent: u64,
    /// Messages dropped because the queue was full.
    pub(crate) full: u64,
    /// Messages dropped while disconnected, including those queued when the connection was lost.
    pub(crate) unconnected: u64,
    /// Batches and gossip that the peer dropped because its own queue was full.
    pub(crate) overloaded: u64,
    /// The number of times that a connection was opened.
    pub(crate) opened: u64,
}

/// Connections to all peers over TCP.
pub(crate) struct TcpPeers {
    identity: Identity,
    limits: Limits,
    events: Arc<dyn PeerEvents>,
    /// Total bytes queued for all peers.
    memory: Arc<Gate>,
    /// The peers to dial; replaced as a whole when the members change.
    routes: watch::Sender<BTreeMap<NodeId, Arc<Link>>>,
    tasks: Mutex<JoinSet<()>>,
    /// The mutant `flip-bit`.
    flips_bits: bool,
}

impl TcpPeers {
    /// Creates a transport without peers; see [`TcpPeers::set_peers`]. Queued bytes count against
    /// `memory`.
    pub(crate) fn new(
        identity: Identity,
        limits: Limits,
        events: Arc<dyn PeerEvents>,
        memory: Arc<Gate>,
    ) -> Self {
        let routes = watch::Sender::default();
        let tasks = Mutex::default();
        Self { identity, limits, events, memory, routes, tasks, flips_bits: false }
    }

    /// Makes the encoding of each message name another view, as a control for replays.
    pub(crate) fn flipping_bits(self, flips_bits: bool) -> Self {
        Self { flips_bits, ..self }
    }

    /// Maintains connections to exactly these peers, skipping this node itself. Must be called
    /// within a tokio runtime.
    pub(crate) fn set_peers(&self, peers: impl IntoIterator<Item = (NodeId, Arc<str>)>) {
        let peers = peers.into_iter().filter(|(node, _)| *node != self.identity.node);
        self.routes.send_modify(|routes| {
            let dial = |(node, address): (NodeId, Arc<str>)| match routes.remove(&node) {
                Some(link) if link.address == address => (node, link),
                moved => {
                    if let Some(link) = moved {
                        link.stop.send_replace(true);
                    }
                    (node, self.dial(node, address))
                }
            };
            let wanted: BTreeMap<NodeId, Arc<Link>> = peers.map(dial).collect();
            for (_, gone) in std::mem::replace(routes, wanted) {
                gone.stop.send_replace(true);
            }
        });
    }

    /// Shortens the backoff for a peer that has connected to this node. An attempt that is in
    /// progress goes on.
    pub(crate) fn redial_soon(&self, peer: NodeId) {
        if let Some(link) = self.routes.borrow().get(&peer) {
            link.greeted.notify_one();
        }
    }

    /// Queues a membership message for a peer, without blocking.
    ///
    /// # Errors
    /// Fails if the peer is unknown or disconnected, or its queue is full.
    pub(crate) fn gossip(&self, to: NodeId, stamped: &Stamped) -> Result<(), Dropped> {
        let link = self.routes.borrow().get(&to).cloned().ok_or(Dropped::UnknownPeer)?;
        link.push_gossip(
            format::encode_member_message(stamped),
            stamped.message.wire_version(),
            &self.limits,
        )
    }

    /// The wire version of the connection to a peer, if there is one.
    pub(crate) fn wire_version(&self, peer: NodeId) -> Option<u8> {
        self.routes.borrow().get(&peer)?.wire_version()
    }

    /// From now on, refuses peers that do not support this wire version, in both directions.
    pub(crate) fn require_wire_version(&self, version: u8) {
        self.identity.required_version.fetch_max(version, Ordering::Relaxed);
    }

    /// The peers that are connected now, sorted.
    pub(crate) fn connected(&self) -> Vec<NodeId> {
        let routes = self.routes.borrow();
        let open = routes.iter().filter(|(_, link)| link.wire_version().is_some());
        open.map(|(node, _)| *node).collect()
    }

    /// The peers whose links have been disconnected or flapping for [`LASTING`], sorted.
    pub(crate) fn unreachable(&self) -> Vec<NodeId> {
        let now = Instant::now();
        let routes = self.routes.borrow();
        let down = routes.iter().filter(|(_, link)| link.outage.lock().has_lasted(now));
        down.map(|(node, _)| *node).collect()
    }

    /// Returns the address and last connection error of each disconnected peer.
    pub(crate) fn connect_errors(&self) -> Vec<(Arc<str>, String)> {
        let routes = self.routes.borrow();
        let connect_error =
            |link: &Arc<Link>| Some((link.address.clone(), link.connect_error.lock().clone()?));
        routes.values().filter_map(connect_error).collect()
    }

    /// Returns the last connection error of a peer, if it is disconnected.
    pub(crate) fn connect_error(&self, peer: NodeId) -> Option<String> {
        let link = self.routes.borrow().get(&peer).cloned()?;
        link.connect_error.lock().clone()
    }

    /// Returns the counters of each peer.
    pub(crate) fn counts(&self) -> Vec<(NodeId, PeerCounts)> {
        self.routes.borrow().iter().map(|(node, link)| (*node, link.counts())).collect()
    }

    /// Closes all connections and discards queued messages.
    pub(crate) async fn shutdown(&self) {
        self.set_peers([]);
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        while let Some(ended) = tasks.join_next().await {
            note_panic(ended);
        }
    }

    fn dial(&self, node: NodeId, address: Arc<str>) -> Arc<Link> {
        let link = Arc::new(Link::new(address, self.memory.clone()));
        let dialer = Dialer {
            node,
            identity: self.identity.clone(),
            limits: self.limits.clone(),
            events: self.events.clone(),
            link: link.clone(),
        };
        let mut tasks = self.tasks.lock();
        while let Some(ended) = tasks.try_join_next() {
            note_panic(ended);
        }
        tasks.spawn(dialer.run().boxed());
        drop(tasks);
        link
    }
}

fn note_panic(ended: Result<(), JoinError>) {
    if let Err(error) = ended {
        tracing::error!(%error, "a peer's task panicked");
    }
}

impl PeerTransport for TcpPeers {
    fn flush(&self, to: NodeId) {
        if let Some(link) = self.routes.borrow().get(&to) {
            link.wake_sender();
        }
    }

    fn queue(&self, to: NodeId, message: &Message) -> Result<(), Dropped> {
        let link = self.routes.borrow().get(&to).cloned().ok_or(Dropped::UnknownPeer)?;
        let mut bytes = format::encode_message(message);
        if self.flips_bits {
            bytes[1] ^= 1;
        }
        link.push(bytes, &self.limits)
    }
}

impl fmt::Debug for TcpPeers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TcpPeers").field("identity", &self.identity).finish_non_exhaustive()
    }
}

/// The task that keeps one peer connected.
#[derive(Clone)]
struct Dialer {
    node: NodeId,
    identity: Identity,
    limits: Limits,
    events: Arc<dyn PeerEvents>,
    link: Arc<Link>,
}

impl Dialer {
    async fn run(self) {
        let mut stop = self.link.stop.subscribe();
        let dialling = self.reconnect_loop();
        tokio::select! {
            () = dialling => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
        self.link.close();
    }

    async fn reconnect_loop(&self) {
        let mut backoff = self.limits.min_backoff;
        let mut was_reported = false;
        // A single handshake may have waited out a pause of the peer.
        let mut min_round_trip = Duration::MAX;
        loop {
            let closed = match self.connect().await {
                Ok((stream, welcome, round_trip)) => {
                    backoff = self.limits.min_backoff;
                    was_reported = false;
                    self.link.open(welcome.format);
                    self.link.outage.lock().opened(Instant::now());
                    tracing::debug!(peer = %self.node, "connected");
                    self.events.on_opened(self.node, round_trip);
                    min_round_trip = min_round_trip.min(round_trip);
                    let Err(closed) = self.send_over(stream, welcome.format, min_round_trip).await;
                    self.link.close();
                    let has_timed_out = matches!(closed, ConnectionError::Silent(_));
                    self.link.outage.lock().closed(has_timed_out, Instant::now());
                    closed
                }
                Err(closed) => closed,
            };
            *self.link.connect_error.lock() = Some(closed.to_string());
            if !was_reported || closed.is_behind() {
                self.events.on_closed(self.node, &closed);
                was_reported = true;
            }
            self.back_off(backoff).await;
            backoff = (backoff * 2).min(self.limits.max_backoff);
        }
    }

    /// Sends the link's messages over a connection and its replacements, until one of them fails.
    async fn send_over(
        &self,
        mut stream: Stream,
        mut format: u8,
        round_trip: Duration,
    ) -> Result<!, ConnectionError> {
        loop {
            let replacing = tls::replacement(&stream, || self.connect());
            let mut feeding = pin!(lend(feed(self.clone(), stream, format, round_trip)));
            let (replacement, welcome, _) = tokio::select! {
                biased;
                fed = &mut feeding => return Err(fed.expect_err("only a paused feed succeeds")),
                connected = replacing => connected?,
            };

            // Messages stay in order only if the old connection has delivered all of its own.
            self.link.pause();
            feeding.await?;
            self.link.resume(welcome.format);
            stream = replacement;
            format = welcome.format;
        }
    }

    /// Waits for about `backoff`, or until the peer greets this node. The minimum always applies,
    /// because two nodes that drop each other's connections would otherwise redial without pause.
    async fn back_off(&self, backoff: Duration) {
        let jitter = rand::random_range(0.5..1.0);
        let greeted = async {
            time::sleep(self.limits.min_backoff.mul_f64(jitter)).await;
            self.link.greeted.notified().await;
        };
        // Both outcomes lead to the next attempt.
        drop(time::timeout(backoff.mul_f64(jitter), greeted).await);
    }

    async fn connect(&self) -> Result<(Stream, Welcome, Duration), ConnectionError> {
        let Limits { connect, handshake, .. } = self.limits;
        let hello = self.identity.hello();
        let address = &self.link.address;
        let tls = self.identity.tls.as_ref();
        let dialled = timed_dial(address, &hello, tls, connect, handshake).await;
        let (stream, welcome, round_trip) = match dialled {
            // Not a rollback: gossip overtook the hello with a newer commit count of this
            // incarnation. The next hello will carry that count.
            Err(ConnectionError::Handshake(HandshakeError::Refused(Refused::Behind(known))))
                if self.identity.incarnations.holds(&known.run) =>
            {
                return Err(ConnectionError::Ended);
            }
            dialled => dialled?,
        };
        if welcome.node != self.node {
            counter!("cartwheel_mistaken_peers_total").increment(1);
            let expected = self.node;
            let found = welcome.node;
            return Err(HandshakeError::WrongNode { expected, found }.into());
        }
        if self.identity.incarnations.is_outdated(self.node, &welcome.run) {
            counter!("cartwheel_mistaken_peers_total").increment(1);
            return Err(HandshakeError::OlderRun(self.node).into());
        }
        Ok((stream, welcome, round_trip))
    }
}
