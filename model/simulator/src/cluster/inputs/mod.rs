//! Inputs that the cluster adds to those of its caller.

pub(crate) mod barriers;
pub(crate) mod commands;
pub(crate) mod expiry;
pub(crate) mod neighbours;
pub(crate) mod requests;
pub(crate) mod upgrades;
