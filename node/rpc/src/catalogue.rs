//! The catalogue (DynamoDB tables and access keys) on the wire: its bucket, and the confirmation
//! that a node's gateway has stored a change.
//!
//! A gateway keeps a copy of the catalogue, so that it can serve while it is cut off. A deletion or
//! revocation is therefore complete only when every node has confirmed it (rule G4).

use std::{pin::Pin, sync::Arc, time::Duration};

pub use cartwheel_protocol::bucket::SYSTEM_BUCKET;
use serde::{Deserialize, Serialize};

/// The bucket of atomic tables, and of available tables without a sort key.
pub const REGISTERS: &str = "default";
/// The bucket of available tables with a sort key.
pub const CARTS: &str = "carts";
/// The first byte of the keys of tables' records, which the table's id follows. It never occurs in
/// UTF-8, so no plain HTTP route can name such a record (rule G7).
pub const TABLE_MARK: u8 = 0xff;

/// Returns the id of the table to which a record belongs, if its key has that form.
pub fn table_id_of(key: &[u8]) -> Option<[u8; 16]> {
    key.strip_prefix(&[TABLE_MARK])?.first_chunk().copied()
}

/// Returns whether a key belongs to the catalogue or to a table, so that only nodes and operators
/// may access it directly (rule G7).
pub fn is_reserved(bucket: &str, key: &[u8]) -> bool {
    bucket == SYSTEM_BUCKET || table_id_of(key).is_some() && [REGISTERS, CARTS].contains(&bucket)
}

/// A decided version of one record of the catalogue.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Revision {
    /// The record's key in [`SYSTEM_BUCKET`].
    pub key: String,
    /// The number of writes to the record, up to and including this one.
    pub version: u64,
}

/// The reason why a node did not confirm revisions.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum ConfirmError {
    /// The gateway could not read the records or write its file. Retry later.
    #[error("{0}")]
    Failed(String),
    /// The call requires an admin certificate.
    #[error("this requires a certificate for admin.cartwheel.internal")]
    Forbidden,
}

/// The future returned by [`CatalogueCopy::confirm`].
pub type Confirming = Pin<Box<dyn Future<Output = Result<(), ConfirmError>> + Send>>;

/// A gateway's copy of the catalogue, as its node sees it.
pub trait CatalogueCopy: Send + Sync {
    /// Returns once the copy durably holds these revisions or later ones. Dropping the future does
    /// not cancel the work.
    fn confirm(self: Arc<Self>, revisions: Vec<Revision>) -> Confirming;

    /// Returns the time since the last complete refresh began, or since the gateway started if
    /// there has been none.
    fn age(&self) -> Duration;

    /// Returns the ids of the nodes that failed to confirm a pending deletion or revocation.
    fn unconfirmed(&self) -> Vec<u64>;
}
