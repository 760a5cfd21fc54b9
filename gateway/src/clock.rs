//! The cluster's time (rule G5).

/// A reading of the gateway's clock.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Now {
    /// Microseconds since the Unix epoch.
    pub(crate) micros: u64,
    /// Whether this is the cluster's time. A gateway that has never learned it reads its own clock,
    /// and expires nothing.
    pub(crate) is_cluster_time: bool,
}
