//! Seed discovery: finds out which nodes listen at the configured seed addresses.

use std::{collections::BTreeSet, time::Duration};

use cartwheel_protocol::{format::Formats, id::ClusterId, membership::Sighting};
use cartwheel_rpc::{
    connect::{Closed, dial},
    handshake::{HandshakeError, Hello, Kind, Refused, Welcome},
    tls::Tls,
};
use tokio::time::Instant;

use super::{ControlEvent, ControlInbox};
use crate::transport::{Identity, Limits};

/// First pause before seeds that did not answer are tried again.
const PAUSE: Duration = Duration::from_millis(250);
/// Longest such pause. Each round without an answer doubles it, until all seeds are tried again.
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// Interval at which all seeds are tried again: by then other nodes may answer there.
const RETRY_ALL: Duration = Duration::from_secs(30);

/// Tells the control thread which nodes answer at the seeds' addresses, again and again. A seed
/// that waits for a cluster is told of this one.
pub(crate) async fn watch_seeds(seeds: Vec<String>, identity: Identity, control: ControlInbox) {
    let cluster = identity.cluster;
    let mut asked = seeds.clone();
    let mut pause = PAUSE;
    // Seeds of which it was logged that they do not answer.
    let mut silent: BTreeSet<String> = BTreeSet::new();
    let mut all_again = Instant::now() + RETRY_ALL;
    loop {
        let mut unanswered = Vec::new();
        for seed in asked {
            match identify(&seed, Some(cluster), identity.tls.as_ref()).await {
                Ok(Welcome { node, run, .. }) => {
                    silent.remove(&seed);
                    let address = seed.into();
                    control.notify(ControlEvent::Seed(Sighting { node, run, address }));
                }
                Err(closed) => {
                    let why = closed.to_string();
                    if waits(&closed) {
                        invite(&seed, &identity).await;
                    }
                    if silent.insert(seed.clone()) {
                        tracing::info!(seed, why, "a seed does not answer");
                    }
                    unanswered.push(seed);
                }
            }
        }
        if !unanswered.is_empty() && Instant::now() + pause < all_again {
            tokio::time::sleep(pause).await;
            (asked, pause) = (unanswered, MAX_PAUSE.min(pause * 2));
        } else {
            tokio::time::sleep_until(all_again).await;
            (asked, pause) = (seeds.clone(), PAUSE);
            all_again = Instant::now() + RETRY_ALL;
        }
    }
}

/// Asks which node answers at an address, and for its cluster.
pub(crate) async fn identify(
    address: &str,
    cluster: Option<ClusterId>,
    tls: Option<&Tls>,
) -> Result<Welcome, Closed> {
    let hello = Hello { kind: Kind::Client, cluster, formats: Formats::SPOKEN, layout: None };
    let Limits { connect, handshake, .. } = Limits::default();
    let (_, welcome) = dial(address, &hello, tls, connect, handshake).await?;
    Ok(welcome)
}

fn waits(closed: &Closed) -> bool {
    matches!(closed, Closed::Handshake(HandshakeError::Refused(Refused::NoCluster { .. })))
}

/// Tells a node that waits for a cluster where it can ask for this one.
async fn invite(address: &str, identity: &Identity) {
    let Limits { connect, handshake, .. } = Limits::default();
    // It answers that it waits; the seed is asked again.
    let tls = identity.tls.as_ref();
    drop(dial(address, &identity.hello(), tls, connect, handshake).await);
}
