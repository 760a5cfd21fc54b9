//! Liveness: experiments on clones of the cluster, which must make progress under a lasting fault
//! or load. Unlike the [checks](super::checks), they drive the hosts that they judge.

mod busy_trees;
mod progress;

pub(super) use self::progress::Outages;
