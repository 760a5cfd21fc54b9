//! The subcommands, in the three groups of `--help`.

pub(crate) mod admin;
pub(crate) mod client;
mod private_file;
pub(crate) mod verification;
