//! Operating system interfaces: the wall [`clock`], [`durable`] file writes and their
//! [`rewrite`], file [`lock`]s, the [`log`], file [`descriptors`] and other [`process`] limits, and
//! a thread's [`sleeps`].

pub(crate) mod clock;
pub(crate) mod descriptors;
pub(crate) mod durable;
pub(crate) mod lock;
pub mod log;
pub(crate) mod page_cache;
pub(crate) mod process;
pub(crate) mod rewrite;
pub(crate) mod sleeps;
