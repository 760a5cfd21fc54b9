//! The nodes' HTTP ports.

use std::net::SocketAddr;

use anyhow::Context as _;

use super::ProcessCluster;
use crate::fault::NodeNumber;

/// The option with which nodes serve HTTP, at a port that the system chooses.
pub(crate) fn http_option() -> (String, String) {
    ("http".to_owned(), "127.0.0.1:0".to_owned())
}

impl ProcessCluster {
    /// The address of a node's HTTP port in its present run.
    ///
    /// # Errors
    /// Its log names none.
    pub fn http_address(&self, node: NodeNumber) -> anyhow::Result<SocketAddr> {
        let log = std::fs::read_to_string(self.spec.logs.join(format!("{node}.log")))?;
        let address = log.rsplit_once("http=").and_then(|(_, rest)| rest.split_whitespace().next());
        Ok(address.with_context(|| format!("{node} has no HTTP port"))?.parse()?)
    }
}
