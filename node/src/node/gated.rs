//! A gated node: a store, one shard behind a [`gate`], the transport and the RPC server.
//!
//! The model plays the part of startup and membership, so the node has neither. It has no HTTP port
//! either, and listens on a free port of the loopback interface.

use std::{
    future::pending,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use cartwheel_protocol::{KeptTrees, Message, id::NodeId, request::Request, wire_version::Formats};
use cartwheel_rpc::{connect::ConnectionError, gate::Start};
use tokio::runtime::Handle;

use super::fail_stop;
use crate::{
    config::{FLIP_BIT, NodeConfig},
    control::{self, outbound::ShardOutbound},
    engine::EngineKind,
    error::NodeError,
    load::memory::{Memory, Part},
    server::{NodeService, Overloaded, Server, connections::bind},
    shard::{
        Reply, Router,
        gate::{self, Controls},
        pool::{Common, Inboxes},
    },
    store::gated,
    system::clock::WallClock,
    transport::{Identity, Limits, PeerEvents, TcpPeers},
};

/// The timeout of connections. A message must not be lost because the machine is busy.
const PATIENCE: Duration = Duration::from_hours(1);

/// Serves until the replayer kills the process, or is gone.
pub(super) async fn serve(config: NodeConfig) -> Result<!, NodeError> {
    let config = NodeConfig { shards: 1, ..config };
    let system = |what| move |source| NodeError::System { what, source };
    config.enable_mutant()?;
    let dir = gated::check_dir(&config.data)?;
    let start = gate::read().map_err(system("--gate needs a replayer on standard input"))?;
    let Start { node, incarnation, config: core, time } = start;
    let store = gated::open(&dir, node, core.cluster, config.engine.unwrap_or(EngineKind::Fjall))?;

    let listener = bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
    let listener = listener.map_err(system("cannot listen on the loopback interface"))?;
    let address = listener.local_addr().map_err(system("the listener has no address"))?;
    let identity = Identity {
        cluster: core.cluster,
        node: store.id.id,
        address: address.to_string().into(),
        formats: Formats::SUPPORTED,
        required_version: Arc::default(),
        incarnations: Arc::default(),
        tls: None,
    };
    let limits =
        Limits { connect: PATIENCE, handshake: PATIENCE, deliver: PATIENCE, ..Limits::default() };

    let inboxes = Inboxes::new(&config);
    let router = Arc::new(inboxes.router(WallClock::with_offset(0)));
    let service = Arc::new(Service(router.clone()));
    let queued = inboxes.memory().part(Part::Peers).clone();
    let peers = TcpPeers::new(identity.clone(), limits.clone(), service.clone(), queued);
    let peers = Arc::new(peers.flipping_bits(config.has_mutant(FLIP_BIT)));
    let controls = Controls { router, peers: peers.clone(), network: Handle::current() };
    let common = Common {
        id: store.id.id,
        incarnation,
        core,
        engine: store.engine.clone(),
        trees: KeptTrees::default(),
        time: Arc::new(move || time),
        fail_stop: fail_stop(None),
        gate: Some(Arc::new(controls)),
    };
    let outbound = |id| ShardOutbound::new(id, peers.clone(), control::inbox().0);
    let _shards = inboxes.start(&common, &config, outbound, || {})?;
    let _server = Server::start(listener, identity, limits, service);

    tracing::info!(node = %store.id.id, %incarnation, %address, "the node serves behind a gate");
    gate::write(&address).map_err(system("cannot answer the replayer"))?;
    pending().await
}

/// Passes whatever arrives to the shard's inbox, where the gate finds it.
struct Service(Arc<Router>);

impl NodeService for Service {
    async fn handle(&self, request: Request) -> Reply {
        self.0.request(request).await
    }

    fn memory(&self) -> &Memory {
        self.0.memory()
    }

    fn deliver(&self, from: NodeId, messages: Vec<Message>) -> Result<(), Overloaded> {
        self.0.deliver(from, messages).ok_or(Overloaded)
    }
}

impl PeerEvents for Service {
    fn on_opened(&self, node: NodeId, round_trip: Duration) {
        self.0.connected(node, round_trip);
    }

    fn on_closed(&self, node: NodeId, why: &ConnectionError) {
        tracing::info!(peer = %node, %why, "a connection closed");
    }
}
