//! `cartwheel init`: bootstraps a new cluster on a node with an empty store.

use std::time::Duration;

use cartwheel_client::{
    Closed, bootstrap_cluster,
    handshake::{HandshakeError, Welcome},
};
use serde_json::json;

use crate::{
    connect::{Certificate, DEFAULT_NODE, block_on},
    exit::{Exit, Failure},
    output,
};

/// Arguments of `cartwheel init`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel serve --data n1 --name n1 --seed 127.0.0.1:7400 --seed 127.0.0.1:7401 --join
  cartwheel init 127.0.0.1:7400

A cluster is founded once in its life. All nodes start by the same command line, with the same
seeds; those with an empty store wait. This command makes one of them the first member, and the
others join it. So a node that has lost its disk waits too, and joins its old cluster again.")]
pub(crate) struct Args {
    /// The node that is to be the first member, HOST:PORT
    #[arg(default_value = DEFAULT_NODE, value_name = "HOST:PORT")]
    node: String,
    /// Found a cluster although some of the node's seeds do not answer
    #[arg(long)]
    despite_silence: bool,
    #[command(flatten)]
    certificate: Certificate,
    /// How long to wait for the answer once connected, in milliseconds
    #[arg(long, default_value_t = 30_000, value_name = "MS",
        value_parser = clap::value_parser!(u64).range(1..=600_000))]
    timeout: u64,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Bootstraps a cluster.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    let Args { node: address, despite_silence, certificate, timeout, json: as_json } = args;
    let within = Duration::from_millis(*timeout);
    let tls = certificate.read()?;
    let result = block_on(async {
        let result = bootstrap_cluster(address, *despite_silence, tls.as_ref(), within).await;
        result.map_err(|why| failure(address, &why))
    });
    let Welcome { cluster, node, .. } = result?;
    if *as_json {
        output::json(&json!({ "cluster": cluster.to_string(), "node": node.to_string() }))?;
    } else {
        output::line(format!(
            "cluster {cluster} is founded, and {node} at {address} is its first member; nodes that \
             were started with --join and know it become members now"
        ));
    }
    Ok(Exit::Done)
}

fn failure(address: &str, why: &Closed) -> Failure {
    let exit = match why {
        Closed::Handshake(HandshakeError::Refused(_)) => Exit::Failed,
        Closed::Handshake(HandshakeError::Timeout(_)) => Exit::Unknown,
        Closed::Unreachable { .. }
        | Closed::Insecure { .. }
        | Closed::Handshake(_)
        | Closed::Ended
        | Closed::Silent(_)
        | Closed::Undecodable(_) => Exit::Crashed,
    };
    Failure::new(exit, format!("{address}: {why}"))
}
