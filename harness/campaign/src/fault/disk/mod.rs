//! Faults of a node's disk and of the files on it.

pub(super) mod clone;
pub(super) mod corrupt;
pub(super) mod disk_full;
mod lost_disk;
pub(super) mod power;
pub(super) mod rollback;
pub(super) mod wait;
pub(super) mod wipe;
