//! The load of the `overload` fault: a burst with a client, and thus a retry budget, of its own.
//! The campaign's driver sends the additions that the history records.

use std::time::{Duration, Instant};

use cartwheel_client::{Client, ClientConfig};
use futures::{
    FutureExt as _, StreamExt as _,
    future::{RemoteHandle, join},
    stream,
};
use tokio::time::sleep_until;

use crate::{burst::BurstWriters, cluster::process::ProcessCluster, fault::Overload};

/// The time after which a burst moves to new carts, before a reap can make its ids too old.
const RENEW_EVERY: Duration = Duration::from_secs(5);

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
        let (task, handle) = burst(client, overload.clone()).remote_handle();
        tokio::spawn(task);
        Some(handle)
    }
}

async fn burst(client: Client, Overload { carts, per_s }: Overload) {
    let periods = stream::unfold(Instant::now(), |start| async move {
        sleep_until(start.into()).await;
        Some((start, start + RENEW_EVERY))
    });
    let send = |start| {
        let writers = BurstWriters::new(&client, carts.get().into());
        async move {
            let offered = writers.clone().offer(per_s.get().into(), start, RENEW_EVERY);
            if let (Err(error), ()) = join(writers.fill(), offered).await {
                tracing::info!(%error, "some carts of a burst have stayed small");
            }
        }
    };
    periods.for_each_concurrent(None, send).await;
}
