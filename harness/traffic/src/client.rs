//! An instance of the client library that connects on first use, and can be given new addresses.

use std::sync::Arc;

use cartwheel_client::{Client, ClientConfig, ClusterId, ConnectError, ConnectOptions};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

/// A [`Client`] that is connected when it is first used.
pub struct LazyClient {
    options: Mutex<ConnectOptions>,
    current: Mutex<Arc<Connection>>,
}

/// The addresses that the client is given, and the client once it is connected.
struct Connection {
    addresses: Vec<String>,
    client: OnceCell<Client>,
}

impl Connection {
    fn to(addresses: Vec<String>) -> Arc<Self> {
        Arc::new(Self { addresses, client: OnceCell::new() })
    }
}

impl LazyClient {
    /// Creates a client from the addresses (`HOST:PORT`) of some of a cluster's nodes.
    pub fn new(addresses: Vec<String>, options: ConnectOptions) -> Self {
        Self { options: Mutex::new(options), current: Mutex::new(Connection::to(addresses)) }
    }

    /// Gives the client other addresses, as an operator does after all nodes have moved. It is
    /// connected to the same cluster again when it is next used.
    pub fn reconnect(&self, addresses: Vec<String>) {
        let mut current = self.current.lock();
        if let Some(directory) = current.client.get().and_then(Client::directory) {
            self.options.lock().cluster = Some(ClusterId(directory.cluster));
        }
        *current = Connection::to(addresses);
    }

    /// Returns how many requests the current client has hedged.
    pub fn hedges(&self) -> u64 {
        self.current.lock().client.get().map_or(0, Client::hedges)
    }

    /// Returns the client, and connects it first if necessary.
    ///
    /// # Errors
    /// No node responds with the layout.
    pub fn connect(&self) -> BoxFuture<'_, Result<Client, ConnectError>> {
        Box::pin(async {
            let current = Arc::clone(&self.current.lock());
            let connect = || {
                let connecting = self.options.lock().clone();
                let config = ClientConfig { connecting, ..ClientConfig::default() };
                Box::pin(Client::open(current.addresses.clone(), config))
            };
            current.client.get_or_try_init(connect).await.cloned()
        })
    }
}
