//! Errors that prevent a node from starting or continuing.

use std::{
    io::{self, ErrorKind},
    net::SocketAddr,
    path::PathBuf,
};

use cartwheel_driver::startup::Advice;
use cartwheel_protocol::{id::NodeId, membership::LastSeenIncarnation};

use crate::{config::ConfigError, engine::EngineError, store::StoreError};

/// An error that prevents a node from starting or continuing.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The store cannot be opened, read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The store was rolled back: peers have seen a later state of this node.
    #[error(
        "the store is behind: other nodes have seen {known}, which it lacks. It was rolled back \
         or is an old copy, so as {node} it would lose acknowledged writes; nothing was changed. \
         {advice}"
    )]
    Behind {
        /// Id of the node.
        node: NodeId,
        /// The incarnation that the store lacks, entirely or in part.
        known: LastSeenIncarnation,
        /// What the operator can do.
        advice: Advice,
    },
    /// The store is unusable, and the members have not agreed to replace it.
    #[error(
        "the store in {} is unusable, and was left in place because the cluster has not agreed to \
         replace it ({why}). Start the other nodes. {advice}",
        path.display()
    )]
    NoReplacement {
        /// Directory of the store.
        path: PathBuf,
        /// The last response or error from each seed and caller.
        why: String,
        /// What the operator can do.
        advice: Advice,
    },
    /// The store is unusable, and a new one does not fit beside it.
    #[error(
        "the store in {} is unusable, and was left in place because a new one needs about \
         {needed_mib}MiB beside it and {free_mib}MiB are free. Add space, or start once with \
         --discard-unusable-store to delete it after the cluster has agreed to replace it. Writes \
         that only this store has are then lost, so copy it first; see \"A store is corrupt\" in \
         docs/how-to/recovery.md",
        path.display()
    )]
    NoRoom {
        /// Directory of the store.
        path: PathBuf,
        /// Estimated space for the new store, in MiB.
        needed_mib: u64,
        /// Free space of the file system, in MiB.
        free_mib: u64,
    },
    /// The node cannot listen on an address.
    #[error(
        "cannot listen on {address}: {source}; choose another address or port with --{flag} \
         HOST:PORT"
    )]
    Listen {
        /// Flag that set the address.
        flag: &'static str,
        /// Address that was tried.
        address: SocketAddr,
        /// The underlying OS error.
        source: io::Error,
    },
    /// Any other OS error.
    #[error("{what}: {source}")]
    System {
        /// Action that failed.
        what: &'static str,
        /// The underlying OS error.
        source: io::Error,
    },
}

impl NodeError {
    /// Whether the configuration is at fault.
    #[must_use]
    pub fn is_configuration(&self) -> bool {
        match self {
            Self::Config(_) => true,
            Self::Store(error) => error.is_configuration(),
            // The address is in use, privileged or not local; configuring another one fixes that.
            Self::Listen { source, .. } => matches!(
                source.kind(),
                ErrorKind::AddrInUse | ErrorKind::AddrNotAvailable | ErrorKind::PermissionDenied
            ),
            Self::Behind { .. }
            | Self::NoReplacement { .. }
            | Self::NoRoom { .. }
            | Self::System { .. } => false,
        }
    }
}

impl From<EngineError> for NodeError {
    fn from(error: EngineError) -> Self {
        Self::Store(error.into())
    }
}
