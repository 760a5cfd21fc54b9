//! Bootstrap as in the operations guide: certificates, `serve --seed --join` and `init`. Only
//! clusters on a kernel network have TLS.

use std::{
    net::SocketAddr,
    path::PathBuf,
    time::{Duration, Instant},
};

use cartwheel_client::{ConnectOptions, Tls};
use tokio::{process::Command, time::sleep};

use crate::{
    cluster::process::{ClusterSpec, NetworkKind, ProcessCluster, host::output},
    workload::{LWW_BUCKET, PAPER_BUCKET},
};

/// The name of the certificate that the harness and its clients use.
const ADMIN: &str = "harness";
/// The timeout of `init` and of each request of `bucket create`.
const TIMEOUT: &str = "60s";
/// How long, and how often, an upgrade is repeated while the nodes connect to each other.
const UPGRADE_WITHIN: Duration = Duration::from_secs(10);
const UPGRADE_EVERY: Duration = Duration::from_millis(100);

impl ProcessCluster {
    /// Raises a cluster that began with a cluster file to the binary's wire version (rule U1).
    ///
    /// # Errors
    /// A member is old or stays disconnected.
    pub async fn finalize_upgrade(&self) -> anyhow::Result<()> {
        let nodes: Vec<_> = self.addresses.iter().map(ToString::to_string).collect();
        let began = Instant::now();
        loop {
            let mut command = Command::new(&self.spec.binary);
            command.args(["member", "finalize-upgrade", "--node", &nodes.join(",")]);
            command.env_remove("CARTWHEEL_TLS");
            match output(&mut command).await {
                Err(_) if began.elapsed() < UPGRADE_WITHIN => sleep(UPGRADE_EVERY).await,
                result => return result.map(drop),
            }
        }
    }
}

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

    /// Runs `init` against a node, which waits until all seeds have joined, and creates the
    /// workloads' buckets.
    pub(super) async fn bootstrap(&self, first: SocketAddr) -> anyhow::Result<()> {
        let steps: [&[&str]; 3] = [
            &["init"],
            &["bucket", "create", PAPER_BUCKET, "--conflict", "siblings"],
            &["bucket", "create", LWW_BUCKET, "--conflict", "last-write-wins"],
        ];
        for step in steps {
            let mut command = Command::new(&self.binary);
            command.args(step).args(["--node", &first.to_string(), "--timeout", TIMEOUT]);
            if let Some(spread) = self.spread {
                command.args(["--spread", &spread.to_string()]);
            }
            if let Some(certificate) = self.certificate(ADMIN) {
                command.arg("--tls").arg(certificate);
            }
            output(&mut command).await?;
        }
        Ok(())
    }

    fn certificates(&self) -> PathBuf {
        self.data.join("certs")
    }
}
