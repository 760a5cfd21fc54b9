//! Test fixture: real RPC servers backed by mock nodes that follow a script of responses.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "../../client/tests/polling/mod.rs"]
mod polling;

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use cartwheel_protocol::{
    Message,
    id::{ClusterId, NodeId},
    membership::Stamped,
    request::{Request, Response},
    wire_version::Formats,
};
use cartwheel_rpc::{
    ports::{Reservation, reserve},
    service::Status,
};
use tokio::{net::TcpListener, sync::Notify};

pub(crate) use self::polling::until;
use super::{NodeService, Overloaded, Server};
use crate::{
    load::memory::Memory,
    shard::Reply,
    sync::lend,
    transport::{Identity, Limits},
};

pub(crate) const CLUSTER: ClusterId = ClusterId(0xc0ffee);
pub(crate) const WRITTEN: Response = Response::Written { slots: 2, nodes: 2, zones: 1 };
const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A node's reaction to one request.
pub(crate) enum Act {
    /// Responds immediately.
    Respond(Response),
    /// Never responds.
    Silence,
    /// Responds when notified.
    When(Arc<Notify>, Response),
}

/// A mock node that follows a script and records the requests and messages it receives.
#[derive(Default)]
pub(crate) struct Node {
    pub(crate) acts: Mutex<VecDeque<Act>>,
    pub(crate) requests: Mutex<Vec<Request>>,
    pub(crate) delivered: Mutex<Vec<(NodeId, Message)>>,
    pub(crate) gossip: Mutex<Vec<(NodeId, Stamped)>>,
    pub(crate) rejects_batches: Mutex<bool>,
    pub(crate) commit_age: Mutex<Duration>,
    /// The seeds in the status, with which a test makes that response large.
    pub(crate) seeds: Mutex<Vec<String>>,
    memory: OnceLock<Memory>,
}

impl Node {
    pub(crate) fn will(&self, acts: impl IntoIterator<Item = Act>) {
        self.acts.lock().unwrap().extend(acts);
    }

    pub(crate) fn requests(&self) -> Vec<Request> {
        self.requests.lock().unwrap().clone()
    }
}

impl NodeService for Node {
    async fn handle(&self, request: Request) -> Reply {
        assert!(!lend::is_borrower(), "a handler starts on a shard's thread");
        self.requests.lock().unwrap().push(request);
        let act = self.acts.lock().unwrap().pop_front();
        match act.expect("the test says what to do with each request") {
            Act::Respond(response) => response.into(),
            Act::Silence => std::future::pending().await,
            Act::When(told, response) => {
                told.notified().await;
                response.into()
            }
        }
    }

    fn memory(&self) -> &Memory {
        self.memory.get_or_init(|| Memory::new(64 << 20, 0))
    }

    fn commit_age(&self) -> Duration {
        *self.commit_age.lock().unwrap()
    }

    fn deliver(&self, from: NodeId, messages: Vec<Message>) -> Result<(), Overloaded> {
        if *self.rejects_batches.lock().unwrap() {
            return Err(Overloaded);
        }
        self.delivered.lock().unwrap().extend(messages.into_iter().map(|m| (from, m)));
        Ok(())
    }

    fn gossip(&self, from: NodeId, message: Stamped) -> Result<(), Overloaded> {
        if *self.rejects_batches.lock().unwrap() {
            return Err(Overloaded);
        }
        self.gossip.lock().unwrap().push((from, message));
        Ok(())
    }

    fn status(&self) -> Status {
        let seeds = self.seeds.lock().unwrap().clone();
        Status { name: "fake".into(), seeds, ..Status::default() }
    }
}

/// Three servers, each with its node.
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Arc<Node>>,
    pub(crate) servers: Vec<Option<Server>>,
    pub(crate) addresses: Vec<String>,
    /// Each node's port, also after it was killed.
    reserved: Vec<Reservation>,
}

pub(crate) fn node_id(at: usize) -> NodeId {
    NodeId(at as u64 + 1)
}

pub(crate) fn identity(node: NodeId, address: &str) -> Identity {
    Identity {
        cluster: CLUSTER,
        node,
        address: Arc::from(address),
        formats: Formats::SUPPORTED,
        required_version: Arc::default(),
        incarnations: Arc::default(),
        tls: None,
    }
}

impl Cluster {
    pub(crate) async fn start(limits: &Limits) -> Self {
        let mut cluster =
            Self { nodes: vec![], servers: vec![], addresses: vec![], reserved: vec![] };
        for at in 0..3 {
            let (address, reserved) = reserve().unwrap();
            let listener = TcpListener::bind(address).await.unwrap();
            let address = address.to_string();
            let node = Arc::new(Node::default());
            let identity = identity(node_id(at), &address);
            let server = Server::start(listener, identity, limits.clone(), node.clone());
            cluster.nodes.push(node);
            cluster.servers.push(Some(server));
            cluster.addresses.push(address);
            cluster.reserved.push(reserved);
        }
        cluster
    }

    /// Closes a node at once; its address refuses connections from then on.
    pub(crate) async fn kill(&mut self, at: usize) {
        let server = self.servers[at].take().unwrap();
        server.shutdown(Duration::ZERO).await;
    }
}
