//! Bootstrap as in the operations guide: certificates, `serve --seed --join` and `init`. Only
//! clusters on a kernel network have TLS, and with it access tokens.

use std::time::Duration;

use std::{net::SocketAddr, path::PathBuf};

use anyhow::{Context as _, bail};
use cartwheel_client::{BootstrapOptions, ConnectOptions, NewCluster, Tls, bootstrap_cluster};
use tokio::{process::Command, time::sleep};

use crate::cluster::process::{
    ClusterSpec, NetworkKind, NodeProcess, READY_WITHIN, RETRY_EVERY, host::output,
};

/// The name of the certificate and of the access token that the harness and its clients use.
const ADMIN: &str = "harness";
/// The name of the token file.
pub(super) const TOKEN_FILE: &str = "tokens.toml";

impl ClusterSpec {
    /// The directory of the certificate with this name, or `None` if the cluster has no TLS.
    pub(super) fn certificate(&self, name: &str) -> Option<PathBuf> {
        (self.network == NetworkKind::Kernel).then(|| self.certificates().join(name))
    }

    /// Issues a certificate, if the cluster has TLS. The first call creates the CA.
    pub(super) async fn issue_certificate(&self, role: &str, name: &str) -> anyhow::Result<()> {
        if self.certificate(name).is_some() {
            let mut command = Command::new(&self.binary);
            output(command.args(["cert", role, name, "--dir"]).arg(self.certificates())).await?;
        }
        Ok(())
    }

    /// Returns the harness's connection settings, with a new certificate if the cluster has TLS.
    pub(super) async fn connecting(&self) -> anyhow::Result<ConnectOptions> {
        self.issue_certificate("admin", ADMIN).await?;
        let tls = self.certificate(ADMIN).as_deref().map(Tls::read).transpose()?;
        Ok(ConnectOptions { tls, ..ConnectOptions::default() })
    }

    /// The directory of the token file, or `None` if the nodes need none.
    pub(super) fn tokens(&self) -> Option<PathBuf> {
        self.first_http_port.and(self.certificate("tokens"))
    }

    /// Creates the access token of the HTTP clients, if they need one.
    pub(super) async fn create_access_token(&self) -> anyhow::Result<Option<String>> {
        let Some(dir) = self.tokens() else { return Ok(None) };
        std::fs::create_dir_all(&dir).with_context(|| dir.display().to_string())?;
        let mut command = Command::new(&self.binary);
        command.args(["token", "create", ADMIN, "--file"]).arg(dir.join(TOKEN_FILE));
        Ok(Some(String::from_utf8(output(&mut command).await?)?.trim().to_owned()))
    }

    /// Bootstraps the cluster as `init` does, through the node at `first`, and waits until all
    /// nodes are connected. Fails early if one of their `processes` ends.
    pub(super) async fn bootstrap(
        &self,
        first: SocketAddr,
        connecting: &ConnectOptions,
        processes: Vec<&mut NodeProcess>,
    ) -> anyhow::Result<()> {
        let options = BootstrapOptions {
            cluster: NewCluster {
                min_members: self.nodes,
                partitions: self.partitions,
                spread: self.spread,
                buckets: self.buckets.clone(),
                despite_silence: false,
            },
            // An earlier start in the same directory may have been interrupted.
            if_needed: true,
            caller_wait: Duration::ZERO,
            patience: Duration::ZERO,
            connecting: connecting.clone(),
            timeout: READY_WITHIN,
        };
        let first = first.to_string();
        tokio::select! {
            done = bootstrap_cluster(&first, &options, |_| {}) => {
                done.map(drop).context("the bootstrap failed")
            }
            error = first_unexpected_exit(processes) => bail!(error?),
        }
    }

    fn certificates(&self) -> PathBuf {
        self.data.join("certs")
    }
}

/// Waits until a node ends by itself, and returns how.
async fn first_unexpected_exit(mut processes: Vec<&mut NodeProcess>) -> anyhow::Result<String> {
    loop {
        for process in &mut processes {
            if let Some(exit) = process.poll_unexpected_exit()? {
                return Ok(exit.description);
            }
        }
        sleep(RETRY_EVERY).await;
    }
}
