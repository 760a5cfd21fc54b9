//! Shared behaviour of the faults that may destroy one member's disk.

use std::slice::from_ref;

use crate::{
    fault::{Cost, Events, Need, Nemesis, NodeNumber, describe::Describe},
    schedule::{Drawn, Planner},
};

/// A fault that costs a member its disk. Its file implements this in place of [`Describe`].
pub(super) trait LostDisk {
    /// The names of the events at its beginning and at its end.
    const EVENTS: [&str; 2];

    /// The member whose disk it is.
    fn node(&self) -> &NodeNumber;

    /// The fault in one line, for people.
    fn text(&self) -> String;
}

/// The nemesis that draws such faults.
pub(super) const fn nemesis(
    name: &'static str,
    about: &'static str,
    draw: fn(&mut Planner<'_>, u64) -> Option<Drawn>,
) -> Nemesis {
    Nemesis {
        name,
        about,
        needs: &[Need::SecondCopy],
        costs_disks: true,
        restarts_nodes: true,
        lasts_ms: 3_000..=8_000,
        draw,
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
