//! Overload protection: the [`memory`] budget, the free disk [`space`] reserve, the watchdog for a
//! disk [`stall`], and the [`throttle`] that slows background work when client requests suffer.

pub(crate) mod memory;
pub(crate) mod space;
pub(crate) mod stall;
pub(crate) mod throttle;
