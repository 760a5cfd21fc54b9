//! The flags of a campaign against a cluster that already runs.

use std::path::PathBuf;

use clap::Args;

/// The flags that need nodes which the harness starts itself. `--nemesis` has its own error.
const OWN_CLUSTER_FLAGS: &[&str] = &[
    "schedule",
    "on",
    "binary",
    "nodes",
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
];

/// `--against` and the flags that depend on it.
#[derive(Args, Clone, Debug)]
pub struct AgainstArgs {
    /// Test the running cluster with these comma-separated nodes, under a random key prefix
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',',
        conflicts_with_all = OWN_CLUSTER_FLAGS, help_heading = "A running cluster")]
    pub against: Vec<String>,
    /// Directory with tls.crt, tls.key and ca.crt; a client certificate is enough
    #[arg(long, value_name = "DIR", requires = "against",
        conflicts_with_all = OWN_CLUSTER_FLAGS, help_heading = "A running cluster")]
    pub tls: Option<PathBuf>,
    /// TOML file of shell commands that begin and heal faults [default: no faults]
    #[arg(long, value_name = "FILE", requires = "against",
        conflicts_with_all = OWN_CLUSTER_FLAGS, help_heading = "A running cluster")]
    pub faults: Option<PathBuf>,
}
