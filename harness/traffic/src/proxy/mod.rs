//! A fault-injecting TCP proxy in front of each node, which cuts, delays and throttles peer
//! traffic.
//!
//! Each node advertises its proxy's address, so all peers connect through it. The first frame of a
//! connection identifies the dialing node; after that, each direction follows the state of its own
//! link. The proxy needs no privileges and parses nothing else. Connections from applications are
//! not affected, but one in another zone dials through a second proxy: [`Proxy::delaying`].

mod links;
mod pump;

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use cartwheel_campaign::fault::{Link, NodeNumber};
use cartwheel_client::ports::reserve;
use parking_lot::Mutex;
use tokio::{
    io::AsyncReadExt,
    net::{TcpListener, TcpSocket, TcpStream},
    task::{JoinHandle, JoinSet},
};

pub use links::{LinkState, Links};

use crate::proxy::links::LinkView;

/// The longest first frame, in bytes. A dialer that sends more without saying who it is counts as
/// a client.
const MAX_HELLO: usize = 1 << 16;
/// The maximum number of connections that wait to be accepted.
const BACKLOG: u32 = 1_024;
/// The pause after a connection could not be accepted.
const RETRY_AFTER: Duration = Duration::from_millis(10);

/// The dialer, as far as its first bytes tell.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Dialer {
    /// More bytes are needed.
    Undecided,
    /// A node of the cluster.
    Node(NodeNumber),
    /// Any other program.
    Other,
}

/// Identifies a dialer by the first bytes of its connection.
pub type Identify = Arc<dyn Fn(&[u8]) -> Dialer + Send + Sync>;

/// The proxy before one node. Dropping it closes its listener and all connections.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    target: Arc<Mutex<Option<SocketAddr>>>,
    accepting: JoinHandle<()>,
}

/// The state that all connections of a proxy share.
#[derive(Clone)]
struct Shared {
    node: NodeNumber,
    links: Arc<Links>,
    identify: Identify,
    target: Arc<Mutex<Option<SocketAddr>>>,
}

impl Proxy {
    /// Listens on a loopback port; with 0 the system chooses. It refuses all connections before
    /// [`Proxy::set_target`].
    ///
    /// # Errors
    /// The port is taken, or there is no free one.
    pub fn start(
        port: u16,
        node: NodeNumber,
        links: Arc<Links>,
        identify: Identify,
    ) -> io::Result<Self> {
        // For port 0, macOS could choose a port that is reserved for a node.
        let reserved = (port == 0).then(reserve).transpose()?;
        let port = reserved.as_ref().map_or(port, |(address, _)| address.port());
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind(([127, 0, 0, 1], port).into())?;
        let listener = socket.listen(BACKLOG)?;
        let address = listener.local_addr()?;
        let target = Arc::new(Mutex::new(None));
        let shared = Shared { node, links, identify, target: Arc::clone(&target) };
        let accepting = tokio::spawn(accept(listener, shared));
        Ok(Self { address, target, accepting })
    }

    /// Starts a proxy without faults that delays each direction of every connection to `target`.
    ///
    /// # Errors
    /// There is no free port.
    pub fn delaying(target: SocketAddr, latency: Duration) -> io::Result<Self> {
        // Both directions follow the only link of a private table.
        let end = NodeNumber(0);
        let links = Arc::new(Links::default());
        links.change(Link { from: end, to: end }, |state| state.latency = latency);
        let proxy = Self::start(0, end, links, Arc::new(move |_| Dialer::Node(end)))?;
        proxy.set_target(Some(target));
        Ok(proxy)
    }

    /// The address under which peers reach the node.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Leads new connections to this address; `None` refuses them.
    pub fn set_target(&self, target: Option<SocketAddr>) {
        *self.target.lock() = target;
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn accept(listener: TcpListener, shared: Shared) {
    let mut connections = JoinSet::new();
    loop {
        match listener.accept().await {
            Ok((dialer, _)) => {
                connections.spawn(connect(dialer, shared.clone()));
            }
            Err(error) => {
                tracing::warn!(node = %shared.node, %error, "the proxy cannot accept");
                tokio::time::sleep(RETRY_AFTER).await;
            }
        }
        while connections.try_join_next().is_some() {}
    }
}

/// Serves one connection, from its first byte to its last. Errors are not reported: both ends see
/// that the connection is closed.
async fn connect(mut dialer: TcpStream, shared: Shared) {
    // The link's faults depend on who dials, which only the first bytes tell.
    let mut hello = Vec::new();
    let who = loop {
        match (shared.identify)(&hello) {
            Dialer::Undecided if hello.len() < MAX_HELLO => {}
            Dialer::Undecided | Dialer::Other => break None,
            Dialer::Node(node) => break Some(node),
        }
        match dialer.read_buf(&mut hello).await {
            Ok(0) | Err(_) => return,
            Ok(_) => {}
        }
    };

    let (there, back) = match who {
        Some(peer) => {
            let there = Link { from: peer, to: shared.node };
            let back = Link { from: shared.node, to: peer };
            (Some(shared.links.view(there)), Some(shared.links.view(back)))
        }
        None => (None, None),
    };
    let refused = |view: &Option<LinkView>| {
        view.as_ref().is_some_and(|view| view.now().cut && view.now().refuses)
    };
    if refused(&there) || refused(&back) {
        return pump::reset(&dialer);
    }

    let target = *shared.target.lock();
    let Some(target) = target else { return pump::reset(&dialer) };
    let Ok(node) = TcpStream::connect(target).await else { return pump::reset(&dialer) };
    pump::both_ways(dialer, node, hello, there, back).await;
}

#[cfg(test)]
mod tests;
