//! Operating system interfaces: the wall [`clock`], [`durable`] file writes, and [`process`]
//! limits.

pub(crate) mod clock;
pub(crate) mod durable;
pub(crate) mod process;
