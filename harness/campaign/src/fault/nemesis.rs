//! A nemesis: what `--nemesis` names, what it needs, and how a schedule draws its faults.

use std::{fmt, ops::RangeInclusive, str::FromStr};

use crate::{
    fault::{
        NEMESES,
        network::partition,
        process::{kill, pause},
    },
    schedule::{Drawn, Planner},
};

/// One row of the table. Two rows are equal if they have the same name.
#[derive(Debug)]
pub struct Nemesis {
    /// The name in flags and results.
    pub name: &'static str,
    /// What it does, for `--help`.
    pub about: &'static str,
    /// What it cannot do without.
    pub needs: &'static [Need],
    /// Whether its faults may cost a disk. Nemeses that do take turns in a schedule.
    pub costs_disks: bool,
    /// Whether its faults end processes and start them again, or start new ones. With records in
    /// memory alone a node cannot be started again.
    pub restarts_nodes: bool,
    /// The shortest and the longest time that its faults last, in milliseconds.
    pub lasts_ms: RangeInclusive<u64>,
    /// Draws a fault that may begin at this moment, in milliseconds since the clients began;
    /// nothing if the fault budget has no room for one.
    pub(crate) draw: fn(&mut Planner<'_>, u64) -> Option<Drawn>,
}

/// Something that a nemesis needs of the cluster or of the machine.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Need {
    /// Links between nodes: two nodes or more.
    Links,
    /// Two zones or more.
    Zones,
    /// A second copy of whatever is acknowledged: w = 2 or more.
    SecondCopy,
    /// A disk of its own for each node. Only root may mount them.
    OwnDisks,
    /// Disks that drop unsynced writes on demand: ext4 on loop devices, or simulated disks.
    LoopDevices,
    /// A network that filters packets: `--network kernel`.
    KernelNetwork,
    /// A second binary to upgrade from.
    OldBinary,
    /// Real processes: a simulated cluster has no such fault.
    Processes,
}

impl Nemesis {
    /// The nemeses that `--nemesis` has by default.
    pub const DEFAULT: [&'static Self; 3] = [&kill::NEMESIS, &pause::NEMESIS, &partition::NEMESIS];

    /// Whether it cannot do without this.
    pub fn needs(&self, need: Need) -> bool {
        self.needs.contains(&need)
    }
}

impl PartialEq for Nemesis {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Nemesis {}

impl fmt::Display for Nemesis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl FromStr for &'static Nemesis {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        NEMESES.iter().copied().find(|nemesis| nemesis.name == name).ok_or_else(|| {
            let names: Vec<_> = NEMESES.iter().map(|nemesis| nemesis.name).collect();
            cartwheel_args::unknown_name("nemesis", name, &names)
        })
    }
}
