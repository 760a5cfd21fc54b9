//! File descriptors: divides the process's limit of open files between the store and the ports.
//!
//! A store that cannot open a file stops the node, so connections must never use its share.

use rustix::process::{Resource, getrlimit};

/// A limit of open files, and the shares that follow from it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Descriptors {
    pub(crate) limit: usize,
}

impl Descriptors {
    /// The lowest limit with which a node starts.
    pub(crate) const MIN: usize = 256;

    /// Returns the current limit of this process.
    pub(crate) fn of_process() -> Self {
        let limit = getrlimit(Resource::Nofile).current;
        Self { limit: limit.and_then(|limit| limit.try_into().ok()).unwrap_or(usize::MAX) }
    }

    /// Returns how many table files the engine may keep open for reads.
    pub(crate) fn cached_tables(self) -> usize {
        (self.limit / 8).min(900)
    }

    /// Returns how many deleted files may stay open, so that they are truncated gradually.
    pub(crate) fn pending_deletes(self) -> usize {
        (self.limit / 64).min(64)
    }

    /// Returns how many client connections fit on each of the two ports.
    pub(crate) fn connections(self) -> usize {
        // The store's files, and outgoing connections.
        let own = (self.limit / 2).min(2_048);
        (self.limit - own) / 2 - self.spare_connections()
    }

    /// Returns how many more connections each port accepts for peers, probes and handshakes.
    pub(crate) fn spare_connections(self) -> usize {
        (self.limit / 16).min(1_024)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_leave_room_for_compactions_and_outgoing_connections() {
        for limit in [Descriptors::MIN, 1_024, 4_096, 7_200, 65_536, usize::MAX] {
            let shares = Descriptors { limit };
            let ports = 2 * (shares.connections() + shares.spare_connections());
            let left = limit - ports - shares.cached_tables() - shares.pending_deletes();
            assert!(left >= (limit / 4).min(1_024), "{left} of {limit}");
        }
    }
}
