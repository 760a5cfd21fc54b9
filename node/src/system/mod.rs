//! x

pub(crate) mod clock;
pub(crate) mod durable;
pub(crate) mod process;
