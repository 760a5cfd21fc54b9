//! The *Use* commands of `--help`: a local cluster, and reads and writes.

pub(crate) mod cart;
pub(crate) mod dev;
pub(crate) mod list;
pub(crate) mod register;
