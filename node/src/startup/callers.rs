//! Callers: the members that dial a node while it waits for its replacement. They stand in for its
//! seeds, which may be retired, or may be only the node itself.

use std::{collections::VecDeque, convert::Infallible, net::TcpListener as StdListener, sync::Arc};

use cartwheel_rpc::{
    handshake::{Hello, HelloResponse, Kind, Refused},
    tls::Tls,
};
use futures::{
    FutureExt,
    future::{pending, ready},
};
use parking_lot::Mutex;

use super::{listeners::answer_handshakes_unbound, predecessor::Predecessor};
use crate::config::NodeConfig;

/// Maximum number of remembered callers.
const MAX_CALLERS: usize = 16;

/// The addresses of the latest callers, oldest first. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Callers(Arc<Mutex<VecDeque<String>>>);

impl Callers {
    /// Refuses every handshake with `why`, and records the callers that `old` trusts. Runs until
    /// dropped, which closes the port.
    pub(super) async fn listen(
        self,
        old: Predecessor,
        given: Option<&StdListener>,
        config: &NodeConfig,
        tls: Option<Tls>,
        why: &'static str,
    ) -> Infallible {
        let Some((cluster, node)) = old.known else { return pending().await };
        let decide = move |hello: Hello| {
            if let Some(address) = old.caller(&hello) {
                self.record(address);
            }
            let refused = if matches!(hello.kind, Kind::Bootstrap { .. }) {
                Refused::HasCluster { cluster, node }
            } else {
                // This makes a member that probes its seeds announce its address.
                Refused::NoCluster { node, why: why.to_owned() }
            };
            ready(HelloResponse::Refused(refused)).boxed()
        };
        answer_handshakes_unbound(given, config, tls, Arc::new(decide)).await
    }

    /// Returns the callers' addresses.
    pub(super) fn addresses(&self) -> Vec<String> {
        self.0.lock().iter().cloned().collect()
    }

    fn record(&self, address: &str) {
        let mut callers = self.0.lock();
        callers.retain(|known| known != address);
        if callers.len() == MAX_CALLERS {
            callers.pop_front();
        }
        callers.push_back(address.to_owned());
    }
}
