//! Leases: each host runs a shell that cleans up as soon as the harness stops sending heartbeats.
//! A normal exit, SIGKILL and a lost connection therefore all end in the same code, `lease.sh`.

use std::{path::Path, time::Duration};

use anyhow::Context as _;
use futures::future::join_all;
use tokio::{io::AsyncWriteExt as _, process::Child, task::JoinHandle};

use super::{COMMAND_TIMEOUT, Hosts, within};
use crate::cluster::process::{Host, network};

/// The time without a heartbeat after which a host cleans up.
const EXPIRY: Duration = Duration::from_secs(30);
/// The time between two heartbeats.
const HEARTBEAT_EVERY: Duration = Duration::from_secs(2);

/// The leases on all hosts of a cluster.
#[derive(Debug)]
pub struct Leases(Vec<Lease>);

#[derive(Debug)]
struct Lease {
    /// The node and its address, for messages.
    name: String,
    host: Host,
    shell: Child,
    /// Owns the shell's stdin.
    heartbeats: JoinHandle<()>,
}

impl Leases {
    /// Locks every host, removes what an earlier campaign left there, and copies `binary` to it.
    ///
    /// # Errors
    /// A host is unreachable or in use, lacks a program, or cannot run the binary. The other hosts
    /// are then released.
    pub async fn acquire(hosts: &Hosts, binary: &Path) -> anyhow::Result<Self> {
        let mut leases = Self(Vec::new());
        let mut errors = Vec::new();
        let acquired =
            hosts.iter().map(|(node, host)| Lease::acquire(format!("{node} ({host})"), host));
        for lease in join_all(acquired).await {
            match lease {
                Ok(lease) => leases.0.push(lease),
                Err(error) => errors.push(error),
            }
        }
        if errors.is_empty() {
            let copies = hosts.iter().map(async |(node, host)| {
                let copied = host.upload_binary(binary).await;
                copied.with_context(|| format!("{node} ({host}) cannot run {}", binary.display()))
            });
            errors.extend(join_all(copies).await.into_iter().filter_map(Result::err));
        }
        if errors.is_empty() {
            return Ok(leases);
        }
        errors.extend(leases.release().await.err());
        Err(combine(&errors))
    }

    /// Ends the leases, and waits until every host has cleaned up.
    ///
    /// # Errors
    /// A host did not confirm that it is clean.
    pub async fn release(self) -> anyhow::Result<()> {
        let released = join_all(self.0.into_iter().map(Lease::release)).await;
        let errors: Vec<_> = released.into_iter().filter_map(Result::err).collect();
        if errors.is_empty() { Ok(()) } else { Err(combine(&errors)) }
    }
}

impl Lease {
    async fn acquire(name: String, host: &Host) -> anyhow::Result<Self> {
        let expiry = EXPIRY.as_secs();
        let table = network::table(host);
        let script = format!("table='{table}' expiry={expiry}\n{}", include_str!("lease.sh"));
        let mut shell = host
            .open(&script)
            .await
            .with_context(|| format!("{name}: cannot run `sh` and lock the host"))?;
        let mut stdin = shell.stdin.take().context("the shell has no stdin")?;
        let heartbeats = tokio::spawn(async move {
            // `release` reports a shell that has ended.
            while stdin.write_all(b".").await.is_ok() {
                tokio::time::sleep(HEARTBEAT_EVERY).await;
            }
        });
        Ok(Self { name, host: host.clone(), shell, heartbeats })
    }

    async fn release(self) -> anyhow::Result<()> {
        self.heartbeats.abort();
        within(COMMAND_TIMEOUT, self.host.finish(self.shell)).await.map(drop).with_context(|| {
            format!(
                "{} did not confirm its cleanup; it cleans up by itself {EXPIRY:?} after losing \
                 the connection, or else in the next campaign",
                self.name
            )
        })
    }
}

fn combine(errors: &[anyhow::Error]) -> anyhow::Error {
    let lines: Vec<_> = errors.iter().map(|error| format!("{error:#}")).collect();
    anyhow::Error::msg(lines.join("\n"))
}
