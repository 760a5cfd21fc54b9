//! The scan of one node's records, on which backups and listings are built.

pub use cartwheel_protocol::{CopyPage, CopyQuery};
use serde::{Deserialize, Serialize};

/// The reason why a node rejected a [`CopyQuery`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum CopyError {
    /// The node has not received a layout yet.
    #[error("the node has no layout yet; it is waiting for its seeds")]
    NoView,
    /// The partition or the cursor is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The node is shutting down, or has no memory for the page.
    #[error("the node is busy; retry later")]
    Busy,
    /// The call requires an admin certificate.
    #[error("this requires a certificate for admin.cartwheel.internal")]
    Forbidden,
}
