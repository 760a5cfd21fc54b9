//! Overload protection: the [`memory`] budget, the free disk [`space`] reserve, and the
//! [`throttle`] that slows background work when client requests suffer.

pub(crate) mod memory;
pub(crate) mod space;
pub(crate) mod throttle;
