//! Seed discovery: finds out which nodes listen at the configured seed addresses.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use cartwheel_driver::startup::{Lookup, SeedWatch};
use cartwheel_protocol::{id::NodeId, membership::LastSeenIncarnation, wire_version::Formats};
use cartwheel_rpc::{
    connect::{ConnectionError, dial},
    handshake::{HandshakeError, Hello, Kind, Refused, Welcome},
    names,
};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use super::{ControlEvent, ControlInbox};
use crate::transport::{Identity, Limits, TcpPeers};

/// The longest pause between probes of a seed that leads to no connected node. Such a seed may be
/// rebuilt at any time, and `init --if-needed` waits only a little longer for a member to dial it.
const LOST_SEED_INTERVAL: Duration = Duration::from_secs(5);

/// Probes the seeds on the schedule of a [`SeedWatch`], and reports the nodes found to the control
/// thread. Announces this cluster to seeds that are still waiting for one.
pub(crate) async fn watch_seeds(
    seeds: Vec<String>,
    identity: Identity,
    peers: Arc<TcpPeers>,
    control: ControlInbox,
) {
    let began = Instant::now();
    let watch =
        SeedWatch::new(identity.node, identity.address.clone(), seeds.clone(), began.elapsed());
    let watch = Mutex::new(watch);
    let mut next_round = began;
    let mut last_found: BTreeMap<&String, Vec<NodeId>> = BTreeMap::new();
    loop {
        let now = Instant::now();
        let is_round = now >= next_round;
        let due = if is_round { watch.lock().due() } else { Vec::new() };
        let mut reachable = peers.connected();
        reachable.push(identity.node);
        let is_lost = |seed: &String| {
            !last_found.get(seed).into_iter().flatten().any(|node| reachable.contains(node))
        };

        // Seeds that hang must not delay the probes of the others.
        let chosen: Vec<_> =
            seeds.iter().filter(|seed| due.contains(seed) || is_lost(seed)).collect();
        let probes = chosen.iter().map(|seed| probe_seed(seed, &watch, &identity, &control));
        let found = join_all(probes).await;
        last_found.extend(chosen.into_iter().zip(found));

        if is_round {
            next_round = Instant::now() + watch.lock().end_round(began.elapsed());
        }
        sleep_until(next_round.min(now + LOST_SEED_INTERVAL)).await;
    }
}

/// Probes all addresses of a seed, and returns the nodes of this cluster that it finds.
async fn probe_seed(
    seed: &str,
    watch: &Mutex<SeedWatch>,
    identity: &Identity,
    control: &ControlInbox,
) -> Vec<NodeId> {
    let lookup = look_up(seed.to_owned()).await;
    let (addresses, gone) = watch.lock().resolved(lookup);
    gone.into_iter().for_each(|gone| control.notify(ControlEvent::SeedGone(gone.into())));

    let mut found = Vec::new();
    let mut errors = Vec::new();
    for result in join_all(addresses.iter().map(|at| probe(at, identity, control))).await {
        match result {
            Ok(node) => found.push(node),
            Err(closed) => errors.push(closed.to_string()),
        }
    }
    let has_changed = watch.lock().probed(seed, &found);
    if has_changed && found.is_empty() {
        tracing::info!(seed, why = errors.join("; "), "a seed is unavailable");
    } else if has_changed {
        tracing::info!(seed, "a seed is available");
    }
    found
}

/// Looks up the addresses of a name.
pub(crate) async fn look_up(name: String) -> Lookup {
    Lookup { found: names::expand(&name).await, name }
}

/// Reports the node at `address` to the control thread, or invites it if it has no cluster.
async fn probe(
    address: &str,
    identity: &Identity,
    control: &ControlInbox,
) -> Result<NodeId, ConnectionError> {
    match identify(address, identity).await {
        Ok(Welcome { node, run, .. }) => {
            let seen = LastSeenIncarnation { node, run, address: address.into() };
            control.notify(ControlEvent::Seed(seen));
            Ok(node)
        }
        Err(closed) => {
            if has_no_cluster(&closed) {
                invite(address, identity).await;
            }
            Err(closed)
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
