//! The pure half of a storage engine: [`Values`] of any size, in a [`Tree`] of small entries.
//!
//! An engine is an ordered map of bytes. It knows nothing of records, shards or steps.
//!
//! **Invariant:** an engine need not detect corrupt values. Callers add a
//! [checksum](checksum::seal) to every value, so corruption is detected with any engine.

mod batch;
pub mod checksum;
mod chunks;
#[cfg(test)]
mod fault_tests;
#[cfg(test)]
pub(crate) mod testing;
mod values;

use std::{error::Error, io, time::Duration};

use bytes::Bytes;

pub use self::{
    batch::{Batch, Replaced},
    chunks::{Format, end_of_heads},
    values::{Tree, Values, Writes},
};

/// Reads the committed values of an engine.
pub trait Reader {
    /// Reads the value of `key`, or `None` if there is none.
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] if the value's entries are malformed.
    fn read(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError>;

    /// Like [`Self::read`], and also returns how long the read has waited for the disk.
    ///
    /// # Errors
    /// As for [`Self::read`].
    fn timed_read(&self, key: &[u8]) -> Result<(Option<Bytes>, Duration), StorageError> {
        Ok((self.read(key)?, Duration::ZERO))
    }

    /// Reads up to `limit` entries in key order, from `from` (inclusive) to `until` (exclusive, if
    /// given). A short page means that the range is exhausted. An unreadable value is reported in
    /// its entry and does not end the scan.
    ///
    /// # Errors
    /// Fails if the engine cannot list its keys.
    fn scan(
        &self,
        from: &[u8],
        until: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Entry>, StorageError>;

    /// Learns that the record under `key` is corrupt, each time that a read finds so.
    fn note_corruption(&self, _key: &[u8], _reason: &str) {}
}

/// A key and its value, or why the value cannot be read.
pub type Entry = (Bytes, Result<Bytes, Unreadable>);

/// The reason why an existing value cannot be read.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{0}")]
pub struct Unreadable(pub String);

/// A failed read or commit.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// A value was read, and is invalid. Overwriting it repairs the store.
    #[error("the store is corrupt: {0}")]
    Corrupt(String),
    /// The engine cannot decode a part of its own files. No write repairs that.
    #[error("the store has a corrupt block: {0}")]
    BadBlock(String),
    /// An I/O error, which says nothing about the data (rule R2).
    #[error("the store's disk failed: {0}")]
    Io(#[from] io::Error),
    /// Any other failure.
    #[error(transparent)]
    Other(Box<dyn Error + Send + Sync>),
}
