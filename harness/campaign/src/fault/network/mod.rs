//! Faults of links and addresses.

pub(super) mod client_cut;
pub(super) mod impostor;
pub(super) mod loss;
pub(super) mod partition;
pub(super) mod readdress;
pub(super) mod shape;
pub(super) mod slow;
