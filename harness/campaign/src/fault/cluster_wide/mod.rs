//! Faults that span the cluster: membership changes, overload, reap rounds and zone failures.

pub(super) mod membership;
pub(super) mod overload;
pub(super) mod reap;
pub(super) mod zone;
pub(super) mod zone_destroy;
