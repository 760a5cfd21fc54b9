//! A temporary cluster for an application's tests.

use std::{
    io::{self, BufRead, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
};

/// A cluster of three real nodes, run by `cartwheel dev` on free loopback ports.
///
/// It has the buckets of `cartwheel dev`. The nodes stop and their data is removed when this is
/// dropped, or when the test's process ends in any way. Parallel tests can each start their own.
///
/// # Example
///
/// ```no_run
/// use cartwheel_client::{Client, DevCluster};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let cluster = DevCluster::start("cartwheel")?;
/// let client = Client::connect(cluster.addresses()).await?;
/// client.cart("ann").add("milk", 2).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct DevCluster {
    process: Child,
    addresses: Vec<String>,
}

impl DevCluster {
    /// Starts a cluster, and blocks until it is ready. `binary` is the path of `cartwheel`, or its
    /// name on the `PATH`.
    ///
    /// # Errors
    /// Fails if the binary cannot be run, or the cluster does not start.
    pub fn start(binary: impl AsRef<Path>) -> io::Result<Self> {
        let binary = binary.as_ref();
        let process = Command::new(binary)
            .args(["dev", "--nodes", "3", "--port", "0", "--until-stdin-closes"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| {
                io::Error::new(error.kind(), format!("cannot run {}: {error}", binary.display()))
            })?;
        let mut cluster = Self { process, addresses: Vec::new() };
        let output = BufReader::new(cluster.process.stdout.as_mut().expect("it is piped"));
        cluster.addresses = read_addresses(output)?;
        Ok(cluster)
    }

    /// Returns the nodes' addresses, for [`Client::connect`](crate::Client::connect).
    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }
}

impl Drop for DevCluster {
    fn drop(&mut self) {
        // `wait` closes the standard input first.
        if let Err(error) = self.process.wait() {
            tracing::warn!(%error, "cannot wait for `cartwheel dev`");
        }
    }
}

fn read_addresses(output: impl BufRead) -> io::Result<Vec<String>> {
    for line in output.lines() {
        if let Some((_, list)) = line?.split_once("CARTWHEEL_NODE=") {
            return Ok(list.split(',').map(str::to_owned).collect());
        }
    }
    Err(io::Error::other("`cartwheel dev` ended before it was ready; see its standard error"))
}
