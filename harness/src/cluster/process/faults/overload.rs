//! The load of the `overload` fault: a burst with a client, and thus a retry budget, of its own.
//! The campaign's executor sends the additions that the history records.

use cartwheel_campaign::fault::Overload;
use cartwheel_client::{Client, ClientConfig};
use cartwheel_traffic::burst;
use futures::future::RemoteHandle;

use crate::cluster::process::ProcessCluster;

impl ProcessCluster {
    /// Starts a burst, which lasts until its handle is dropped. Returns `None` if no node responds.
    pub(super) async fn start_burst(&self, overload: &Overload) -> Option<RemoteHandle<()>> {
        let addresses: Vec<_> = {
            let slots = self.slots.lock().await;
            let running = slots.values().filter(|slot| slot.is_running());
            running.map(|slot| slot.address.to_string()).collect()
        };
        let config =
            ClientConfig { connecting: self.connecting.clone(), ..ClientConfig::default() };
        let connected = Client::connect_with(addresses, config).await;
        let client = connected.inspect_err(|error| tracing::info!(%error, "no burst")).ok()?;
        Some(burst::start(client, overload.clone()))
    }
}
