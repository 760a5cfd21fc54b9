//! The nodes' wall clocks, and the cluster's time (rule K1).

use std::time::{Duration, Instant};

use crate::{
    admin::{ONE_NODE_TIMEOUT, left},
    client::Client,
    error::Error,
    service::Clocks,
};

impl Client {
    /// Returns the cluster's time since the Unix epoch, from the first node that has an agreed one.
    /// Returns `None` if no node reports one within `timeout`.
    pub async fn cluster_time(&self, timeout: Duration) -> Option<Duration> {
        let deadline = Instant::now() + timeout;
        for address in self.addresses() {
            match self.clocks_at(&address, left(deadline).min(ONE_NODE_TIMEOUT)).await {
                Ok(Clocks { cluster: Some(time), .. }) => return Some(time),
                Ok(Clocks { cluster: None, .. }) => {}
                Err(error) => tracing::debug!(%error, "a node's clock could not be read"),
            }
        }
        None
    }

    /// Returns the clocks of the node at `address`.
    async fn clocks_at(&self, address: &str, timeout: Duration) -> Result<Clocks, Error> {
        self.call_at(address, None, timeout, async |connection| connection.clock(timeout).await)
            .await
    }
}
