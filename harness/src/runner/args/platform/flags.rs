//! The flags that choose a [`Platform`].

use std::path::{Path, PathBuf};

use cartwheel_client::Tls;
use clap::Args;

use super::{Platform, Running, Target};
use crate::{
    cluster::{
        process::{Hosts, NetworkKind},
        running::FaultFile,
        third_party::TargetFile,
    },
    runner::args::BadArguments,
};

/// The flags that do not apply to another store.
const CARTWHEEL_FLAGS: &[&str] = &[
    "against",
    "tls",
    "faults",
    "on",
    "network",
    "hosts",
    "long_cut",
    "binary",
    "partitions",
    "zones",
    "zone_latency",
    "spread",
    "mutant",
    "node_option",
    "strict_fraction",
    "http_fraction",
    "n",
    "without",
    "lose_disks",
    "measure",
    "r",
    "w",
];

/// The flags that need nodes which the harness starts itself. `--nemesis` has its own error.
const OWN_CLUSTER_FLAGS: &[&str] = &[
    "schedule",
    "on",
    "binary",
    "nodes",
    "partitions",
    "zones",
    "zone_latency",
    "spread",
    "network",
    "hosts",
    "fault_for",
    "long_cut",
    "single_faults",
    "mutant",
    "node_option",
    "n",
    "without",
    "lose_disks",
    "measure",
];

#[derive(Args, Clone, Debug, PartialEq)]
pub(in crate::runner::args) struct PlatformFlags {
    /// Where to run: processes, or simulator (virtual time)
    #[arg(long, value_parser = ["processes", "simulator"], default_value = "processes",
        value_name = "BACKEND", hide_possible_values = true, help_heading = "Cluster")]
    on: String,
    /// Network: proxy (loopback, no privileges), or kernel (namespaces, nftables and TLS)
    #[arg(long, value_enum, default_value_t = NetworkKind::Proxy, value_name = "KIND",
        hide_possible_values = true, help_heading = "Cluster")]
    network: NetworkKind,
    /// Run one node on each host of this TOML file, through ssh or another command prefix
    #[arg(long, value_name = "FILE", help_heading = "Cluster",
        conflicts_with_all = ["on", "network", "nodes", "long_cut"])]
    hosts: Option<PathBuf>,
    /// Test another store, which this TOML file describes, on a kernel network
    #[arg(long, value_name = "FILE", conflicts_with_all = CARTWHEEL_FLAGS,
        help_heading = "Cluster")]
    target: Option<PathBuf>,
    /// Test the running cluster with these comma-separated nodes, under a random key prefix
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',',
        conflicts_with_all = OWN_CLUSTER_FLAGS, help_heading = "A running cluster")]
    against: Vec<String>,
    /// Directory with tls.crt, tls.key and ca.crt; a client certificate is enough [env:
    /// CARTWHEEL_TLS]
    #[arg(long, value_name = "DIR", requires = "against",
        conflicts_with_all = OWN_CLUSTER_FLAGS, help_heading = "A running cluster")]
    tls: Option<PathBuf>,
    /// The directory in `CARTWHEEL_TLS`.
    #[arg(skip)]
    pub(in crate::runner::args) default_tls: Option<PathBuf>,
    /// TOML file of shell commands that begin and heal faults [default: no faults]
    #[arg(long, value_name = "FILE", requires = "against",
        conflicts_with_all = OWN_CLUSTER_FLAGS, help_heading = "A running cluster")]
    faults: Option<PathBuf>,
}

impl PlatformFlags {
    /// Returns the platform, with the contents of its files.
    pub(in crate::runner::args) fn into_platform(self) -> Result<Platform, BadArguments> {
        Ok(if let Some(path) = self.target {
            Platform::Target(Box::new(Target { file: read_target(&path)?, path }))
        } else if !self.against.is_empty() {
            let source = if self.tls.is_some() { "--tls" } else { "CARTWHEEL_TLS" };
            Platform::Running(Running {
                addresses: self.against,
                tls: self.tls.or(self.default_tls).map(|dir| read_tls(&dir, source)).transpose()?,
                faults: self.faults.as_deref().map(read_faults).transpose()?.unwrap_or_default(),
            })
        } else if let Some(path) = self.hosts {
            Platform::Hosts(read_hosts(&path)?)
        } else if self.on == "simulator" {
            Platform::Simulator
        } else if self.network == NetworkKind::Kernel {
            Platform::Kernel
        } else {
            Platform::Proxy
        })
    }
}

fn read_target(path: &Path) -> Result<TargetFile, BadArguments> {
    TargetFile::read(path).map_err(|why| {
        BadArguments::field("--target", path.display(), format!("a usable target file: {why:#}"))
    })
}

fn read_hosts(path: &Path) -> Result<Hosts, BadArguments> {
    Hosts::read(path).map_err(|why| {
        BadArguments::field("--hosts", path.display(), format!("a usable hosts file: {why:#}"))
    })
}

fn read_tls(dir: &Path, source: &'static str) -> Result<Tls, BadArguments> {
    Tls::read(dir).and_then(|tls| tls.check_validity().map(|()| tls)).map_err(|why| {
        let allowed = format!("a directory with tls.crt, tls.key and ca.crt ({why})");
        BadArguments::field(source, dir.display(), allowed)
    })
}

fn read_faults(path: &Path) -> Result<FaultFile, BadArguments> {
    FaultFile::read(path).map_err(|why| {
        let allowed = format!("[[fault]] tables with name, begin and heal: {why:#}");
        BadArguments::field("--faults", path.display(), allowed)
    })
}
