//! Errors that prevent a node from starting or continuing.

use std::{
    io::{self, ErrorKind},
    net::SocketAddr,
    path::PathBuf,
};

use cartwheel_protocol::{id::NodeId, layout::LayoutError, membership::Sighting};

use crate::{config::ConfigError, engine::EngineError, store::StoreError};

/// Reason why a node cannot start or go on.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// An option that is not allowed.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// An error of the store.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The cluster file describes an impossible layout.
    #[error("invalid layout in the cluster file: {0}")]
    Layout(#[from] LayoutError),
    /// The cluster file does not list this node.
    #[error(
        "{} does not list this node: {name} has the id {id}, because a new or wiped store is a \
         new node; its entry is {line}",
        cluster.display()
    )]
    NotMember {
        /// Path of the cluster file.
        cluster: PathBuf,
        /// Name of the node.
        name: String,
        /// Id of the node.
        id: NodeId,
        /// Line to add to the cluster file.
        line: String,
    },
    /// Others remember more of the node than its store has.
    #[error(
        "the store is behind: other nodes have seen {known}, which it lacks. It was rolled back \
         or is an old copy, so as {node} it would lose acknowledged writes; nothing was changed. \
         To replace the node, move the data directory away and start with --name, --seed and \
         --join. Only if the newer state is lost everywhere, such as after a power failure on all \
         disks, start once with --accept-rollback"
    )]
    Behind {
        /// Id of the node.
        node: NodeId,
        /// Run that the store lacks, or has not all of.
        known: Sighting,
    },
    /// The store cannot serve, and the other nodes cannot do without it.
    #[error(
        "cannot replace {node} yet, so its store was left in place: {why}. Start the other nodes \
         first. If their stores are unusable too, keep all of them: together they may still \
         contain every acknowledged write"
    )]
    NoReplacement {
        /// Id of the node.
        node: NodeId,
        /// Last reason that was heard.
        why: String,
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
        /// Error of the operating system.
        source: io::Error,
    },
    /// Any other error of the operating system.
    #[error("{what}: {source}")]
    System {
        /// Action that failed.
        what: &'static str,
        /// Error of the operating system.
        source: io::Error,
    },
}

impl NodeError {
    /// Whether the configuration is at fault.
    #[must_use]
    pub fn is_configuration(&self) -> bool {
        match self {
            Self::Config(_) | Self::Layout(_) | Self::NotMember { .. } => true,
            Self::Store(error) => error.is_configuration(),
            // The port is taken, privileged or not this machine's: another one helps.
            Self::Listen { source, .. } => matches!(
                source.kind(),
                ErrorKind::AddrInUse | ErrorKind::AddrNotAvailable | ErrorKind::PermissionDenied
            ),
            Self::Behind { .. } | Self::NoReplacement { .. } | Self::System { .. } => false,
        }
    }
}

impl From<EngineError> for NodeError {
    fn from(error: EngineError) -> Self {
        Self::Store(error.into())
    }
}
