//! The *Operate* commands of `--help`: running and maintaining a cluster.

pub(crate) mod backup;
pub(crate) mod cert;
pub(crate) mod expire;
pub(crate) mod init;
pub(crate) mod member;
pub(crate) mod reap;
pub(crate) mod record;
pub(crate) mod restore;
pub(crate) mod ring;
pub(crate) mod serve;
pub(crate) mod status;
mod survival;
pub(crate) mod token;
pub(crate) mod wait;
