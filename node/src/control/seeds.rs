//! Seed discovery: finds out which nodes listen at the configured seed addresses.

use std::{collections::BTreeSet, time::Duration};

use cartwheel_protocol::{membership::LastSeenIncarnation, wire_version::Formats};
use cartwheel_rpc::{
    connect::{ConnectionError, dial},
    handshake::{HandshakeError, Hello, Kind, Refused, Welcome},
};
use tokio::time::Instant;

use super::{ControlEvent, ControlInbox};
use crate::transport::{Identity, Limits};

/// Initial backoff for unresponsive seeds.
const MIN_BACKOFF: Duration = Duration::from_millis(250);
/// Maximum backoff. The delay doubles after each failed round, and resets every [`RETRY_ALL`].
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Interval at which all seeds are probed again, since an address may move to a different node.
const RETRY_ALL: Duration = Duration::from_secs(30);

/// Periodically probes the seed addresses and reports the nodes found to the control thread.
/// Announces this cluster to seeds that are still waiting for one.
pub(crate) async fn watch_seeds(seeds: Vec<String>, identity: Identity, control: ControlInbox) {
    let mut targets = seeds.clone();
    let mut backoff = MIN_BACKOFF;
    // Seeds that have already been logged as unresponsive.
    let mut silent: BTreeSet<String> = BTreeSet::new();
    let mut retry_all_at = Instant::now() + RETRY_ALL;
    loop {
        let mut unresponsive = Vec::new();
        for seed in targets {
            match identify(&seed, &identity).await {
                Ok(Welcome { node, run, .. }) => {
                    if silent.remove(&seed) {
                        tracing::info!(seed, "a seed is available");
                    }
                    let address = seed.into();
                    control.notify(ControlEvent::Seed(LastSeenIncarnation { node, run, address }));
                }
                Err(closed) => {
                    let why = closed.to_string();
                    if has_no_cluster(&closed) {
                        invite(&seed, &identity).await;
                    }
                    if silent.insert(seed.clone()) {
                        tracing::info!(seed, why, "a seed is unavailable");
                    }
                    unresponsive.push(seed);
                }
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
