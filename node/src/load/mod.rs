//! x

pub(crate) mod memory;
pub(crate) mod space;
pub(crate) mod throttle;
