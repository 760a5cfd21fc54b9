//! The subcommands, in the three groups of `--help`.

pub(crate) mod admin;
pub(crate) mod client;
pub(crate) mod verification;
