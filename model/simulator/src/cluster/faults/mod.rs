//! Faults of nodes and disks, and the adversary that aims them at steps of the protocol.

pub(crate) mod adversary;
pub(crate) mod new_buckets;
mod nodes;
mod stalls;
