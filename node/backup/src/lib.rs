//! Backup and restore (rule I5). A backup is the merge of all replicas, stored in checksummed
//! files.
//!
//! A backup is a directory. Its manifest, `backup.json`, records the cluster, the bucket
//! definitions and the *parts*: files of records in partition order. The manifest is written
//! last. An interrupted backup is never resumed, because its parts would lack later writes.
//!
//! * [`cluster`] backs up a live cluster by reading every node, hints included.
//! * [`stores`] backs up the stores of stopped nodes.
//! * [`restore`] writes or merges a backup into buckets.
//! * [`dir`] and [`part`] implement the directory and the file format.

pub mod cluster;
mod collect;
pub mod dir;
mod error;
mod manifest;
mod merge;
pub mod part;
mod rename;
pub mod restore;
#[cfg(test)]
mod samples;
pub mod stores;
mod walk;

pub use dir::{BackupDir, NewBackup};
pub use error::{BackupError, Fault};
pub use manifest::{Coverage, Manifest, Origin, select_buckets};
pub use walk::Progress;
