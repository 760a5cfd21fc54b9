//! A client's first dials, which check that its seeds belong to one cluster (I1).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use cartwheel_rpc::names;
use futures::{
    FutureExt,
    future::{join_all, select_ok},
};
use tokio::time::timeout;

use super::{Routes, is_member_address};
use crate::{error::ConnectError, service::Directory};

/// How long `connect` waits for the other seeds once one has responded.
const SEED_GRACE: Duration = Duration::from_millis(300);

impl Routes {
    /// Dials all seeds at once, and fetches the directory from the first in order that responds.
    ///
    /// A slow seed that this cluster does not list may belong to another, so its dial is awaited.
    /// The other slow dials go on in the background, and can still fail [`Routes::check_seeds`].
    pub(crate) async fn connect(
        self: &Arc<Self>,
        fetch_timeout: Duration,
    ) -> Result<(), ConnectError> {
        let addresses = self.seed_addresses();
        let mut dials = Vec::new();
        for address in addresses.clone() {
            let routes = self.clone();
            let task = tokio::spawn(async move { routes.dial_seed(&address).await });
            dials.push(task.map(|ended| ended.expect("a dial does not panic")).shared());
        }
        let Some(first) = dials.first() else {
            return Err(ConnectError::NoLayout("no address is known".into()));
        };
        if select_ok(dials.clone()).await.is_err() {
            first.clone().await?;
        }

        if timeout(SEED_GRACE, join_all(dials.clone())).await.is_err() {
            for address in addresses.iter().filter(|it| self.endpoint(it).dialled.lock().is_none())
            {
                self.mark_failed(address, "the other seeds have responded first");
            }
        }
        self.check_seeds()?;

        let directory = self.refresh(fetch_timeout).await.map_err(ConnectError::NoLayout)?;
        // The name of a dead member may never resolve, so a majority has to suffice.
        let listed = listed_addresses(&directory);
        self.connecting.await_names(&listed, listed.len() / 2 + 1).await;

        for (address, dial) in addresses.iter().zip(dials) {
            if self.connecting.cluster.is_none()
                && dial.peek().is_none()
                && !self.is_listed(address, &listed)
                && !self.connecting.dialled_addresses(address).is_empty()
                && let Err(why) = dial.await
            {
                tracing::debug!(%why, "skipping a seed that the cluster does not list");
            }
        }
        self.check_seeds()?;

        // A name may stand for many nodes, to which requests go by other addresses.
        self.endpoints.lock().retain(|address, _| {
            self.seeds.contains(address) || is_member_address(Some(&directory), address)
        });
        Ok(())
    }

    /// Fails if the dials of [`Routes::connect`] have reached two clusters. The order of the seeds
    /// would otherwise decide which cluster gets the client's writes.
    pub(crate) fn check_seeds(&self) -> Result<(), ConnectError> {
        self.two_clusters.get().cloned().map_or(Ok(()), Err)
    }

    /// Dials every address behind the seeds, however slow. Returns for each whether it is accounted
    /// for: it responds, or the cluster lists it.
    pub(crate) async fn account_for_seeds(&self) -> Result<BTreeMap<String, bool>, ConnectError> {
        let directory = self.directory().expect("the client has connected");
        let listed = listed_addresses(&directory);
        let accounts = join_all(self.seeds.iter().map(|seed| self.account_for(seed, &listed)));
        let accounts = accounts.await;
        self.check_seeds()?;
        Ok(accounts.into_iter().flatten().collect())
    }

    /// A dual-stack name has two addresses for each node, which may listen on only one. So only the
    /// address family that is better accounted for is returned.
    async fn account_for(&self, seed: &str, listed: &[&str]) -> Vec<(String, bool)> {
        let addresses = names::expand(seed).await.unwrap_or_else(|_| vec![seed.to_owned()]);
        let dials = join_all(addresses.iter().map(|address| self.dial_seed(address))).await;
        if dials.iter().any(Result::is_err) {
            self.connecting.await_names(listed, listed.len()).await;
        }

        let mut families: BTreeMap<bool, Vec<(String, bool)>> = BTreeMap::new();
        for (address, dial) in addresses.into_iter().zip(dials) {
            let is_accounted_for = dial.is_ok() || self.is_listed(&address, listed);
            let is_ipv4 = !address.starts_with('[');
            families.entry(is_ipv4).or_default().push((address, is_accounted_for));
        }
        let best = families.into_values().max_by_key(|all| all.iter().filter(|it| it.1).count());
        best.unwrap_or_default()
    }

    /// Returns whether `address` is one of `listed`, perhaps under another host name.
    fn is_listed(&self, address: &str, listed: &[&str]) -> bool {
        if listed.contains(&address) {
            return true;
        }
        let own = self.connecting.dialled_addresses(address);
        let mut others = listed.iter().flat_map(|other| self.connecting.dialled_addresses(other));
        others.any(|other| own.contains(&other))
    }

    async fn dial_seed(&self, address: &str) -> Result<(), ConnectError> {
        let dial = self.endpoint(address).dial(self.connecting.clone(), None);
        let cluster = dial.await.map_err(|why| ConnectError::Dial(address.into(), why))?.cluster();
        let (first, first_address) = self.first_reached.get_or_init(|| (cluster, address.into()));
        if cluster != *first {
            self.two_clusters.get_or_init(|| {
                ConnectError::TwoClusters(*first, first_address.clone(), cluster, address.into())
            });
        }
        Ok(())
    }
}

/// Returns the addresses of the members, and of the joining and the draining nodes.
fn listed_addresses(directory: &Directory) -> Vec<&str> {
    let members = directory.members.iter().chain(&directory.joining);
    members.chain(directory.layout().draining()).map(|member| &*member.address).collect()
}
