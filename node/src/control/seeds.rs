//! Seed discovery: finds out which nodes listen at the configured seed addresses.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use cartwheel_protocol::{id::NodeId, membership::LastSeenIncarnation, wire_version::Formats};
use cartwheel_rpc::{
    connect::{ConnectionError, dial},
    handshake::{HandshakeError, Hello, Kind, Refused, Welcome},
    names,
};
use futures::future::join_all;
use tokio::time::Instant;

use super::{ControlEvent, ControlInbox};
use crate::transport::{Identity, Limits};

/// Initial backoff for unresponsive seeds.
const MIN_BACKOFF: Duration = Duration::from_millis(250);
/// Maximum backoff. The delay doubles after each failed round, and resets every [`RETRY_ALL`].
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Interval at which all seeds are probed again, since an address may move to a different node.
const RETRY_ALL: Duration = Duration::from_secs(30);

/// Periodically probes every address of the seeds, and reports the nodes found to the control
/// thread. Announces this cluster to seeds that are still waiting for one.
pub(crate) async fn watch_seeds(seeds: Vec<String>, identity: Identity, control: ControlInbox) {
    let mut watch =
        Watch { identity, control, addresses: BTreeMap::new(), silent: BTreeSet::new() };
    let mut targets = seeds.clone();
    let mut backoff = MIN_BACKOFF;
    let mut retry_all_at = Instant::now() + RETRY_ALL;
    loop {
        let mut unresponsive = Vec::new();
        for seed in targets {
            let found = watch.probe(&seed).await;
            if needs_retry(&seed, &found, watch.identity.node, &watch.identity.address) {
                unresponsive.push(seed);
            }
        }
        if !unresponsive.is_empty() && Instant::now() + backoff < retry_all_at {
            tokio::time::sleep(backoff).await;
            (targets, backoff) = (unresponsive, MAX_BACKOFF.min(backoff * 2));
        } else {
            tokio::time::sleep_until(retry_all_at).await;
            (targets, backoff) = (seeds.clone(), MIN_BACKOFF);
            retry_all_at = Instant::now() + RETRY_ALL;
        }
    }
}

/// Returns whether `seed` is probed again soon, after it has led to the `found` nodes. A name that
/// all nodes share may lead only to this one, because DNS does not list the others yet.
fn needs_retry(seed: &str, found: &[NodeId], me: NodeId, own_address: &str) -> bool {
    let is_only_mine = seed == own_address || seed.parse::<SocketAddr>().is_ok();
    found.is_empty() || !is_only_mine && found.iter().all(|node| *node == me)
}

/// What the probes of the seeds have found so far.
struct Watch {
    identity: Identity,
    control: ControlInbox,
    /// The addresses at which each seed was last probed.
    addresses: BTreeMap<String, Vec<String>>,
    /// Seeds that have already been logged as unresponsive.
    silent: BTreeSet<String>,
}

impl Watch {
    /// Probes all addresses of `seed`, and returns the nodes of this cluster that have responded.
    async fn probe(&mut self, seed: &str) -> Vec<NodeId> {
        let addresses = names::expand(seed).await;
        let before = self.addresses.insert(seed.to_owned(), addresses.clone());
        for address in before.into_iter().flatten() {
            if !self.addresses.values().any(|current| current.contains(&address)) {
                self.control.notify(ControlEvent::SeedGone(address.into()));
            }
        }

        let mut found = Vec::new();
        let mut errors = Vec::new();
        for result in join_all(addresses.iter().map(|address| self.probe_at(address))).await {
            match result {
                Ok(node) => found.push(node),
                Err(closed) => errors.push(closed.to_string()),
            }
        }
        if found.is_empty() {
            if self.silent.insert(seed.to_owned()) {
                tracing::info!(seed, why = errors.join("; "), "a seed is unavailable");
            }
        } else if self.silent.remove(seed) {
            tracing::info!(seed, "a seed is available");
        }
        found
    }

    /// Reports the node at `address` to the control thread, or invites it if it has no cluster.
    async fn probe_at(&self, address: &str) -> Result<NodeId, ConnectionError> {
        match identify(address, &self.identity).await {
            Ok(Welcome { node, run, .. }) => {
                let seen = LastSeenIncarnation { node, run, address: address.into() };
                self.control.notify(ControlEvent::Seed(seen));
                Ok(node)
            }
            Err(closed) => {
                if has_no_cluster(&closed) {
                    invite(address, &self.identity).await;
                }
                Err(closed)
            }
        }
    }
}

/// Performs a handshake to learn which node of this cluster listens at `address`.
async fn identify(address: &str, identity: &Identity) -> Result<Welcome, ConnectionError> {
    let kind = Kind::Client { origin: Some(identity.address.to_string()) };
    let hello = Hello { kind, cluster: Some(identity.cluster), formats: Formats::SUPPORTED };
    let Limits { connect, handshake, .. } = Limits::default();
    let (_, welcome) = dial(address, &hello, identity.tls.as_ref(), connect, handshake).await?;
    Ok(welcome)
}

fn has_no_cluster(closed: &ConnectionError) -> bool {
    matches!(closed, ConnectionError::Handshake(HandshakeError::Refused(Refused::NoCluster { .. })))
}

/// Connects as a peer to a node that is waiting for a cluster, so that it learns our address.
async fn invite(address: &str, identity: &Identity) {
    let Limits { connect, handshake, .. } = Limits::default();
    // The node refuses the handshake, as expected. The seed is probed again later.
    let tls = identity.tls.as_ref();
    drop(dial(address, &identity.hello(), tls, connect, handshake).await);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_name_is_retried_until_it_leads_to_another_node() {
        let me = NodeId(1);
        let is_retried = |seed, found: &[NodeId]| needs_retry(seed, found, me, "n1:7400");
        assert!(is_retried("all:7400", &[me]));
        assert!(!is_retried("all:7400", &[me, NodeId(2)]));
        for own in ["n1:7400", "127.0.0.1:7400"] {
            assert!(is_retried(own, &[]));
            assert!(!is_retried(own, &[me]));
        }
    }
}
