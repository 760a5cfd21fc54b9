//! Shared behaviour of the faults that may destroy one member's disk.

use std::slice::from_ref;

use crate::fault::{Cost, Events, Need, Nemesis, NodeNumber, PlatformKind, describe::Describe};

/// A fault that loses one member's disk. Implementors get a blanket [`Describe`] implementation.
pub(super) trait LostDisk {
    /// The names of the start and end events.
    const EVENTS: [&str; 2];

    /// Returns the member that loses its disk.
    fn node(&self) -> &NodeNumber;

    /// Returns a one-line description.
    fn text(&self) -> String;
}

/// Builds the nemesis for a [`LostDisk`] fault.
pub(super) const fn nemesis(
    name: &'static str,
    about: &'static str,
    platforms: &'static [PlatformKind],
) -> Nemesis {
    Nemesis {
        name,
        about,
        platforms,
        needs: &[Need::SecondCopy],
        costs_disks: true,
        restarts_nodes: true,
        lasts_ms: 3_000..=8_000,
    }
}

impl<F: LostDisk> Describe for F {
    fn text(&self) -> String {
        LostDisk::text(self)
    }

    fn events(&self) -> Events {
        let [begin, end] = F::EVENTS;
        Events::new(begin, end, self.node().to_string())
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        vec![*self.node()]
    }

    fn cost(&self) -> Cost<'_> {
        Cost { down: from_ref(self.node()), disks: 1, is_permanent: true, ..Cost::default() }
    }
}
