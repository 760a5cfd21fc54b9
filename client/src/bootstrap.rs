//! Founding a cluster: an operator's call to a node that waits for one.

use std::time::Duration;

use cartwheel_protocol::format::Formats;
use cartwheel_rpc::{
    connect::dial,
    handshake::{Hello, Kind, Welcome},
    tls::Tls,
};

use crate::connection::{Closed, Connecting};

/// Has the node at `address` (`host:port`), whose store is new, found a cluster of which it is the
/// first member. Returns when that serves. The node asks its seeds first; with `despite_silence` it
/// does not matter that some do not answer. Within TLS that takes an operator's certificate.
///
/// # Errors
/// [`Closed`]: nobody listens there; the node refuses, and nothing was founded; or no answer came
/// within `within`, and the node may have founded one.
pub async fn bootstrap_cluster(
    address: &str,
    despite_silence: bool,
    tls: Option<&Tls>,
    within: Duration,
) -> Result<Welcome, Closed> {
    let kind = Kind::Bootstrap { despite_silence };
    let hello = Hello { kind, cluster: None, formats: Formats::SPOKEN, layout: None };
    let (_, welcome) = dial(address, &hello, tls, Connecting::default().connect, within).await?;
    Ok(welcome)
}
