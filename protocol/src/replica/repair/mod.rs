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
//! Read repair belongs to the read path, in `replica/coordinator/reads.rs`.

pub(super) mod anti_entropy;
pub(super) mod barrier;
pub(super) mod catch_up;
pub(super) mod copies;
pub(super) mod corruption;
pub(super) mod hinted_handoff;
pub(super) mod pages;
pub(super) mod purge;
pub(super) mod reaping;
pub(super) mod transfer;
