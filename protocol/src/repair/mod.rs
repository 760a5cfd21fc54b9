//! Replica synchronisation and garbage collection: the background work that makes the store
//! eventually consistent (paper §4.6 and §4.7).
//!
//! * `hinted_handoff/`: delivery of writes from fallbacks and former owners.
//! * `transfer.rs`: digest offers and flow control, for hinted handoff and barriers.
//! * `anti_entropy/`: Merkle-tree exchange between owners.
//! * `barrier/`: replication of all earlier writes, on request.
//! * `catch_up.rs`: data transfer to new owners during a layout change.
//! * `corruption/`: repair of corrupt records from other owners.
//! * `reaping.rs`: garbage collection of tombstones and old version-vector entries.
//! * `purge.rs`: removal of the records of deleted buckets.
//! * `copies.rs`: scans for backups.
//! * `pages.rs`: paging and rate limiting for all of these.
//!
//! Read repair belongs to the read path, in `requests/quorum/read.rs`.

pub(crate) mod anti_entropy;
pub(crate) mod barrier;
pub(crate) mod catch_up;
pub(crate) mod copies;
pub(crate) mod corruption;
pub(crate) mod hinted_handoff;
pub(crate) mod pages;
pub(crate) mod purge;
pub(crate) mod reaping;
pub(crate) mod transfer;
