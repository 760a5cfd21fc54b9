//! Bootstrapping of a new cluster.

use std::time::Duration;

use cartwheel_protocol::format::Formats;
use cartwheel_rpc::{
    connect::dial,
    handshake::{Hello, Kind, Welcome},
    tls::Tls,
};

use crate::connection::{ConnectOptions, ConnectionError};

/// Bootstraps a new cluster with the node at `address` (`host:port`) as its first member, and
/// returns the ids of the cluster and the node once it is serving.
///
/// The node's store must be new. The node first checks that none of its seeds belongs to a cluster;
/// with `despite_silence` it proceeds even if some do not respond. With TLS this requires an admin
/// certificate.
///
/// # Errors
/// Returns [`ConnectionError`] if the node is unreachable or refuses. If `timeout` expires, the
/// cluster may have been created. It is safe to retry at the same node, which refuses to bootstrap
/// twice.
pub async fn bootstrap_cluster(
    address: &str,
    despite_silence: bool,
    tls: Option<&Tls>,
    timeout: Duration,
) -> Result<Welcome, ConnectionError> {
    let kind = Kind::Bootstrap { despite_silence };
    let hello = Hello { kind, cluster: None, formats: Formats::SUPPORTED, layout: None };
    let (_, welcome) =
        dial(address, &hello, tls, ConnectOptions::default().connect, timeout).await?;
    Ok(welcome)
}
