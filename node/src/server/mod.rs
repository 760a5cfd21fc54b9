//! RPC server: one listener for both peers and clients.
//!
//! Each connection runs in its own task, so invalid input closes only that connection. After the
//! handshake, [`peer`] or [`client`] serves it and calls the [`NodeService`], which [`NodeHandle`]
//! implements. Admission control bounds [`connections`] and requests in flight.
//!
//! A client's handler is dropped at its deadline, on cancellation and when the client disconnects.
//! A write that has started then continues in its shard. Client and HTTP connections are
//! [lent](crate::sync::lend), so a shard usually writes its replies to the socket itself.

mod acks;
mod barriers;
pub(crate) mod certificate;
mod client;
pub(crate) mod connections;
pub(crate) mod disks;
mod handle;
pub(crate) mod http;
mod isolation;
pub(crate) mod join;
mod peer;
pub(crate) mod problems;
mod refusals;
pub(crate) mod removal;
mod responses;
#[cfg(test)]
pub(crate) mod scripted;
mod slow_readers;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod trust_tests;
mod uploads;

use std::{
    future::{Future, ready},
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use cartwheel_protocol::{
    BarrierStatus, Message, PassScope,
    id::{AddId, NodeId},
    membership::{LastSeenIncarnation, Stamped},
    queue::stall,
    request::{Refusal, Request, Response},
};
use cartwheel_rpc::{
    codec::FrameError,
    connect::set_options,
    copies::{CopyError, CopyPage, CopyQuery},
    handshake::{self, Hello, HelloResponse, Kind, Refused, Welcome},
    members::{ChangePreview, DiskError, DiskReport, Members, NewChange, StageError},
    reaping::{ReapError, ReapSeen},
    service::{Clocks, Directory, RequestError, Status},
    tls::{self, Role},
};
use futures::FutureExt;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    task::JoinHandle,
    time::timeout,
};

pub(crate) use self::handle::NodeHandle;
use self::{
    barriers::Barriers,
    client::Caller,
    connections::{Connection, Connections},
    refusals::{Refusals, Sender},
};
use crate::{
    load::memory::Memory,
    shard::Reply,
    sync::lend::lend,
    transport::{Identity, Limits},
};

/// The node behind the server: it handles requests, messages and gossip.
///
/// The provided methods describe a node without membership.
pub(crate) trait NodeService: Send + Sync + 'static {
    /// Executes a client request. Dropping the future cancels it, except for a started write.
    fn handle(&self, request: Request) -> impl Future<Output = Reply> + Send;

    /// Returns the memory budget, against which responses count.
    fn memory(&self) -> &Memory;

    /// Returns the age of the running commit; zero if none is running.
    fn commit_age(&self) -> Duration {
        Duration::ZERO
    }

    /// Queues a peer's messages in order, without blocking.
    fn deliver(&self, from: NodeId, messages: Vec<Message>) -> Result<(), Overloaded>;

    /// Called when a peer connects, with its incarnation and advertised address.
    fn greeted(&self, _peer: LastSeenIncarnation) {}

    /// Queues a membership message from a peer, without blocking.
    fn gossip(&self, _from: NodeId, _message: Stamped) -> Result<(), Overloaded> {
        Ok(())
    }

    /// Returns the error to send if the node currently refuses all client requests.
    fn refusal(&self) -> Option<RequestError> {
        None
    }

    /// Returns the cluster's state as this node knows it.
    fn members(&self) -> impl Future<Output = Members> + Send {
        ready(Members::default())
    }

    /// Stages all of `changes` or none. With `only_plan`, only previews them.
    fn stage(
        &self,
        _changes: Vec<NewChange>,
        _only_plan: bool,
    ) -> impl Future<Output = Result<ChangePreview, StageError>> + Send {
        ready(Err(StageError::NoView))
    }

    /// Starts a reap run, which may garbage-collect cancelled add ids up to `up_to`.
    fn reap(&self, _up_to: Option<AddId>) -> impl Future<Output = Result<(), ReapError>> + Send {
        ready(Err(ReapError::NoMember))
    }

    /// Returns the progress of the current or last reap run.
    fn reaping(&self) -> impl Future<Output = ReapSeen> + Send {
        ready(ReapSeen::default())
    }

    /// Returns a page of the node's local records in one partition.
    fn copies(&self, _: CopyQuery) -> impl Future<Output = Result<CopyPage, CopyError>> + Send {
        ready(Err(CopyError::NoView))
    }

    /// Requests a barrier pass, if a scope is given, and returns the status of all shards or none.
    fn barrier(&self, _: Option<PassScope>) -> impl Future<Output = Vec<BarrierStatus>> + Send {
        ready(Vec::new())
    }

    /// Measures the node's free space and live data.
    fn disk(&self) -> impl Future<Output = Result<DiskReport, DiskError>> + Send {
        ready(Ok(DiskReport::default()))
    }

    /// Returns the node's wall clock and the cluster's time.
    fn clock(&self) -> Clocks {
        Clocks::default()
    }

    /// Returns the layout for clients; `None` before the node has a view.
    fn directory(&self) -> Option<Directory> {
        None
    }

    /// Returns the node's state and counters.
    fn status(&self) -> Status {
        Status::default()
    }
}

/// Replaces a refusal for overload, by the server or by a shard, if its cause is a stalled disk
/// (rule O3).
fn blame_stalled_disk(
    result: Result<Reply, RequestError>,
    commit_age: impl FnOnce() -> Duration,
) -> Result<Reply, RequestError> {
    let is_overloaded = matches!(
        result,
        Ok(Reply { response: Response::Refused(Refusal::Overloaded), .. })
            | Err(RequestError::Overloaded)
    );
    if is_overloaded && let Some(refusal) = stall::instead_of_overload(commit_age()) {
        return Ok(Response::Refused(refusal).into());
    }
    result
}

/// The queue is full and the messages were dropped. The protocol treats this as message loss.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Overloaded;

/// Counters of a server since its start.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct ServerCounts {
    /// Connections that are open now.
    pub(crate) connections: u64,
    /// Open connections from peers, a subset of `connections`.
    pub(crate) peers: u64,
    /// Connections that were refused or did not complete the handshake.
    pub(crate) refused_connections: u64,
    /// Connections closed because of undecodable data.
    pub(crate) undecodable: u64,
    /// Requests refused as *overloaded*.
    pub(crate) overloaded_requests: u64,
    /// Batches of messages that were dropped because the node's queue was full.
    pub(crate) overloaded_batches: u64,
    /// Requests in flight now.
    pub(crate) requests: u64,
}

/// A listener and its connections. Dropping it closes them immediately; see [`Server::shutdown`]
/// for a graceful stop.
pub(crate) struct Server {
    common: Arc<Common>,
    stage: watch::Sender<Stage>,
    accepting: JoinHandle<()>,
}

/// The stages of a shutdown.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Stage {
    Open,
    /// New connections and client requests are refused.
    Draining,
    Closed,
}

/// State that all connections share.
struct Common {
    identity: Identity,
    limits: Limits,
    requests: Arc<Semaphore>,
    /// Held while the control thread has a request of a caller without admin privileges.
    clients_turn: Arc<tokio::sync::Mutex<()>>,
    barriers: Arc<Barriers>,
    connections: Connections,
    peers: AtomicUsize,
    refusals: Refusals,
    overloaded_requests: AtomicU64,
    overloaded_batches: AtomicU64,
}

/// A handle to the counters of a [`Server`].
#[derive(Clone)]
pub(crate) struct Counter(Arc<Common>);

impl Counter {
    /// Admits an in-process request; see [`Common::admit_request`].
    pub(crate) fn admit_request(&self) -> Result<OwnedSemaphorePermit, RequestError> {
        self.0.admit_request()
    }

    /// Returns the server's counters.
    pub(crate) fn counts(&self) -> ServerCounts {
        self.0.counts()
    }
}

impl Common {
    /// Acquires a permit for one in-flight request, or fails as overloaded.
    fn admit_request(&self) -> Result<OwnedSemaphorePermit, RequestError> {
        self.requests.clone().try_acquire_owned().map_err(|_| {
            self.overloaded_requests.fetch_add(1, Ordering::Relaxed);
            RequestError::Overloaded
        })
    }

    fn counts(&self) -> ServerCounts {
        let in_flight = self.limits.requests_in_flight - self.requests.available_permits();
        ServerCounts {
            connections: self.connections.open() as u64,
            peers: self.peers.load(Ordering::Relaxed) as u64,
            refused_connections: self.refusals.connections(),
            undecodable: self.refusals.undecodable(),
            overloaded_requests: self.overloaded_requests.load(Ordering::Relaxed),
            overloaded_batches: self.overloaded_batches.load(Ordering::Relaxed),
            requests: in_flight as u64,
        }
    }
}

impl Server {
    /// Accepts connections on `listener` from now on. Must be called within a tokio runtime.
    pub(crate) fn start<S: NodeService>(
        listener: TcpListener,
        identity: Identity,
        limits: Limits,
        service: Arc<S>,
    ) -> Self {
        let (stage, stages) = watch::channel(Stage::Open);
        let for_handshakes = limits.spare_connections / 2;
        let connections = Connections::new("rpc", peer_limit(&limits), for_handshakes);
        let common = Arc::new(Common {
            identity,
            requests: Arc::new(Semaphore::new(limits.requests_in_flight)),
            clients_turn: Arc::default(),
            barriers: Arc::default(),
            limits,
            connections,
            peers: AtomicUsize::new(0),
            refusals: Refusals::default(),
            overloaded_requests: AtomicU64::new(0),
            overloaded_batches: AtomicU64::new(0),
        });
        let accepting = tokio::spawn(accept(listener, common.clone(), stages, service).boxed());
        Self { common, stage, accepting }
    }

    /// Returns a handle to the counters that outlives the server.
    pub(crate) fn counter(&self) -> Counter {
        Counter(self.common.clone())
    }

    /// Refuses new connections and requests, waits up to `grace` for requests in flight, then
    /// closes all connections. Peer connections stay open meanwhile, because those requests need
    /// replica responses. Returns whether every request completed in time.
    pub(crate) async fn shutdown(self, grace: Duration) -> bool {
        self.stage.send_replace(Stage::Draining);
        let all = u32::try_from(self.common.limits.requests_in_flight).unwrap_or(u32::MAX);
        let drained = timeout(grace, self.common.requests.acquire_many(all)).await.is_ok();
        self.stage.send_replace(Stage::Closed);
        if let Err(error) = self.accepting.await {
            tracing::error!(%error, "the listener's task panicked");
        }
        drained
    }
}

/// Returns the number of established connections from which even peers are refused. The rest of the
/// port is left to handshakes, so that no established connection is ever evicted.
fn peer_limit(limits: &Limits) -> usize {
    limits.connections + limits.spare_connections / 2
}

async fn accept<S: NodeService>(
    listener: TcpListener,
    common: Arc<Common>,
    stages: watch::Receiver<Stage>,
    service: Arc<S>,
) {
    let mut draining = stages.clone();
    let accepting = common.connections.accept(&listener, |stream, from, connection| {
        serve(stream, from, connection, common.clone(), stages.clone(), service.clone())
    });
    tokio::select! {
        never = accepting => match never {},
        _ = draining.wait_for(|stage| *stage >= Stage::Draining) => {}
    }
}

/// Serves one connection, from the handshake to its end.
async fn serve<S: NodeService>(
    stream: TcpStream,
    from: SocketAddr,
    connection: Connection,
    common: Arc<Common>,
    mut stages: watch::Receiver<Stage>,
    service: Arc<S>,
) {
    if let Err(error) = set_options(&stream) {
        tracing::debug!(%from, %error, "cannot set socket options");
        return;
    }

    let handshake_timeout = common.limits.handshake;
    let mut stream =
        match tls::accept(common.identity.tls.as_ref(), stream, handshake_timeout).await {
            Ok(stream) => stream,
            Err(error) => return common.refusals.note_connection(from, &error.into()),
        };

    let role = tls::role(&stream);
    let receive = handshake::receive(&mut stream, handshake_timeout, |hello| {
        match Role::check(role, hello) {
            Ok(()) => common.respond(hello, role, &connection),
            Err(refused) => HelloResponse::Refused(refused),
        }
    });
    let (hello, welcome) = match receive.await {
        Ok((hello, Some(welcome))) => (hello, welcome),
        // An identity query ends with the handshake.
        Ok((_, None)) => return,
        Err(error) => {
            common.refusals.note_connection(from, &error);
            return;
        }
    };

    let closed = stages.clone();
    let serving = async {
        match hello.kind {
            Kind::Peer { node, address, past } => {
                let _open = OpenPeer::new(common.clone());
                let peer = LastSeenIncarnation { node, run: past.last(), address: address.into() };
                service.greeted(peer.clone());
                peer::serve(stream, peer, welcome, &common, &*service).await;
            }
            Kind::IdentityQuery { .. } | Kind::Probe { .. } => {}
            Kind::Client { .. } => {
                let source = (!is_node(&hello, role)).then(|| from.ip().into());
                let caller = Caller { from: Sender::At(from.ip()), role, source };
                lend(client::serve(stream, caller, welcome, common, closed, service)).await;
            }
            // The handshake has already refused bootstrap requests.
            Kind::Bootstrap { .. } => {}
        }
    };

    // Write completed responses before closing.
    tokio::select! {
        biased;
        () = serving => {}
        _ = stages.wait_for(|stage| *stage == Stage::Closed) => {}
    }
}

/// Returns whether a client runs in the process of a node.
fn is_node(hello: &Hello, role: Option<Role>) -> bool {
    matches!(hello.kind, Kind::Client { origin: Some(_) }) && role == Some(Role::Node)
}

impl Common {
    fn respond(&self, hello: &Hello, role: Option<Role>, connection: &Connection) -> HelloResponse {
        match (self.admit(hello, role, connection), &hello.kind) {
            (Err(refused), _) => HelloResponse::Refused(refused),
            (Ok(_), Kind::IdentityQuery { node, address, past }) => {
                if *node == self.identity.node {
                    self.refusals.note_duplicate(address, past.last());
                }
                self.identity.identity_response(*node)
            }
            (Ok(welcome), _) => HelloResponse::Welcome(welcome),
        }
    }

    fn admit(
        &self,
        hello: &Hello,
        role: Option<Role>,
        connection: &Connection,
    ) -> Result<Welcome, Refused> {
        let Identity { cluster, node, .. } = self.identity;
        let is_peer = match hello.kind {
            Kind::Peer { .. } | Kind::IdentityQuery { .. } => true,
            Kind::Client { .. } | Kind::Probe { .. } => false,
            Kind::Bootstrap { .. } => return Err(Refused::HasCluster { cluster, node }),
        };
        match hello.cluster {
            Some(theirs) if theirs != cluster => {
                return Err(Refused::WrongCluster { ours: cluster, theirs });
            }
            None if is_peer => {
                let theirs = cartwheel_protocol::id::ClusterId(0);
                return Err(Refused::WrongCluster { ours: cluster, theirs });
            }
            Some(_) | None => {}
        }

        let max = if is_peer {
            peer_limit(&self.limits)
        } else if is_node(hello, role) {
            // Nodes find their seeds and survey disks as clients, and an overloaded cluster must be
            // able to grow. They may use half of the peers' reserve.
            self.limits.connections.midpoint(peer_limit(&self.limits))
        } else {
            self.limits.connections
        };
        connection.establish(max)?;

        let ours = self.identity.formats_for(&hello.kind);
        let format = ours.highest_common(hello.formats).map_err(Refused::Formats)?;
        let incarnations = &self.identity.incarnations;
        if let Kind::Peer { node, address, past } = &hello.kind {
            incarnations.admit(*node, address, past).map_err(Refused::Behind)?;
        }
        Ok(Welcome { cluster, node, format, run: incarnations.history().last() })
    }

    /// Reports the error that has closed a connection, and counts malformed frames.
    fn note_broken(&self, from: Sender, error: &FrameError) {
        if matches!(error, FrameError::Io(_)) {
            tracing::debug!(%error, "a connection broke");
        } else {
            self.refusals.note_undecodable(from, error);
        }
    }
}

/// Counts a peer's connection as open until it is dropped.
struct OpenPeer(Arc<Common>);

impl OpenPeer {
    fn new(common: Arc<Common>) -> Self {
        common.peers.fetch_add(1, Ordering::Relaxed);
        Self(common)
    }
}

impl Drop for OpenPeer {
    fn drop(&mut self) {
        self.0.peers.fetch_sub(1, Ordering::Relaxed);
    }
}
