//! Platforms: what a campaign runs on, and what the harness can do there.

pub(super) mod flags;
mod nemeses;

use std::path::PathBuf;

use cartwheel_campaign::fault::PlatformKind;
use cartwheel_client::Tls;

use crate::cluster::{
    process::{Hosts, NetworkKind},
    running::FaultFile,
    third_party::TargetFile,
};

/// A [`PlatformKind`], with the contents of the files that its flags name.
#[derive(Clone, Debug)]
pub(in crate::runner) enum Platform {
    Proxy,
    Kernel,
    Hosts(Hosts),
    Target(Box<Target>),
    Running(Running),
    Simulator,
}

/// The store of `--target`.
#[derive(Clone, Debug)]
pub(in crate::runner) struct Target {
    pub(in crate::runner) path: PathBuf,
    pub(in crate::runner) file: TargetFile,
}

/// The cluster of `--against`.
#[derive(Clone, Debug)]
pub(in crate::runner) struct Running {
    /// The addresses of some of its nodes.
    pub(in crate::runner) addresses: Vec<String>,
    pub(in crate::runner) tls: Option<Tls>,
    /// The user's faults; empty without `--faults`.
    pub(in crate::runner) faults: FaultFile,
}

impl Platform {
    pub(in crate::runner) fn is_simulated(&self) -> bool {
        matches!(self, Self::Simulator)
    }

    pub(in crate::runner) fn kind(&self) -> PlatformKind {
        match self {
            Self::Proxy => PlatformKind::Proxy,
            Self::Kernel => PlatformKind::Kernel,
            Self::Hosts(_) => PlatformKind::Hosts,
            Self::Target(_) => PlatformKind::Target,
            Self::Running(_) => PlatformKind::Running,
            Self::Simulator => PlatformKind::Simulator,
        }
    }

    /// Returns the target file, if the store is not Cartwheel.
    pub(in crate::runner) fn target(&self) -> Option<&TargetFile> {
        if let Self::Target(target) = self { Some(&target.file) } else { None }
    }

    pub(in crate::runner) fn hosts(&self) -> Option<&Hosts> {
        if let Self::Hosts(hosts) = self { Some(hosts) } else { None }
    }

    /// Whether the harness starts processes on this machine, which share its CPUs and its disk.
    pub(in crate::runner) fn has_local_nodes(&self) -> bool {
        matches!(self, Self::Proxy | Self::Kernel | Self::Target(_))
    }

    /// Returns the network that the harness puts between the nodes.
    pub(in crate::runner) fn network(&self) -> NetworkKind {
        match self {
            Self::Proxy => NetworkKind::Proxy,
            Self::Kernel | Self::Hosts(_) | Self::Target(_) => NetworkKind::Kernel,
            Self::Running(_) | Self::Simulator => NetworkKind::Direct,
        }
    }

    /// Returns why the disks cannot be audited, or `None` if they can.
    pub(super) fn audit_obstacle(&self) -> Option<&'static str> {
        match self {
            Self::Proxy | Self::Kernel => None,
            Self::Hosts(_) => Some("the disks are on other hosts"),
            Self::Target(_) => Some("the harness cannot read a target's files"),
            Self::Running(_) => Some("the harness did not start the nodes"),
            Self::Simulator => Some("only real nodes have a disk audit"),
        }
    }

    /// Returns why availability cannot be judged, or `None` if it can.
    pub(super) fn availability_obstacle(&self) -> Option<&'static str> {
        match self {
            Self::Target(_) => Some("the quorums of another store are unknown"),
            Self::Running(running) if running.faults.is_empty() => {
                Some("the faults are unknown without --faults")
            }
            Self::Proxy | Self::Kernel | Self::Hosts(_) | Self::Running(_) | Self::Simulator => {
                None
            }
        }
    }

    /// Returns why clients cannot use the HTTP API, or `None` if they can.
    pub(super) fn http_obstacle(&self) -> Option<&'static str> {
        match self {
            Self::Proxy | Self::Kernel | Self::Hosts(_) => None,
            Self::Target(_) => Some("another store has its own API"),
            Self::Running(_) => Some("a running cluster does not announce its HTTP ports"),
            Self::Simulator => Some("simulated nodes have no HTTP API"),
        }
    }
}
