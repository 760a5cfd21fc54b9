//! A client's first dials, which check that its seeds belong to one cluster (I1).

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use tokio::time::timeout;

use super::{Routes, is_member_address};
use crate::{error::Error, service::Directory};

/// How long `connect` waits for the other seeds once one has responded.
const SEED_GRACE: Duration = Duration::from_millis(300);

impl Routes {
    /// Dials all seeds at once, and fetches the directory from the first in order that responds.
    /// The dials of slow seeds go on in the background, and can still fail [`Routes::check_seeds`].
    pub(crate) async fn connect(
        self: &Arc<Self>,
        fetch_timeout: Duration,
    ) -> Result<Arc<Directory>, Error> {
        let addresses = self.seed_addresses();
        let mut dials = FuturesUnordered::new();
        for (at, address) in addresses.iter().cloned().enumerate() {
            let routes = self.clone();
            dials.push(tokio::spawn(async move {
                routes.dial_seed(&address).await.map_err(|why| (at, why))
            }));
        }

        let mut errors = Vec::new();
        loop {
            match dials.next().await.map(|dial| dial.expect("a dial does not panic")) {
                Some(Ok(())) => break,
                Some(Err(error)) => errors.push(error),
                None => {
                    let first = errors.into_iter().min().map(|(_, why)| why);
                    return Err(Error::Unreachable(first.unwrap_or("no address is known".into())));
                }
            }
        }
        if timeout(SEED_GRACE, dials.count()).await.is_err() {
            for address in addresses.iter().filter(|it| self.endpoint(it).dialled.lock().is_none())
            {
                self.mark_failed(address, "the other seeds have responded first");
            }
        }
        self.check_seeds()?;

        let directory = self.refresh(fetch_timeout).await.map_err(Error::Unreachable)?;
        // A name may stand for many nodes, to which requests go by other addresses.
        self.endpoints.lock().retain(|address, _| {
            self.seeds.contains(address) || is_member_address(Some(&directory), address)
        });
        Ok(directory)
    }

    /// Fails if the dials of [`Routes::connect`] have reached two clusters. The order of the seeds
    /// would otherwise decide which cluster gets the client's writes.
    pub(crate) fn check_seeds(&self) -> Result<(), Error> {
        self.two_clusters.get().cloned().map_or(Ok(()), Err)
    }

    async fn dial_seed(&self, address: &str) -> Result<(), String> {
        let dial = self.endpoint(address).dial(self.connecting.clone(), None);
        let cluster = dial.await.map_err(|why| format!("{address}: {why}"))?.cluster();
        let (first, first_address) = self.first_reached.get_or_init(|| (cluster, address.into()));
        if cluster != *first {
            self.two_clusters.get_or_init(|| {
                Error::Invalid(format!(
                    "the addresses lead to two clusters: {first} at {first_address}, and {cluster} \
                     at {address}"
                ))
            });
        }
        Ok(())
    }
}
