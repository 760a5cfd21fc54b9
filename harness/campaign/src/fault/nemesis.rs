//! Nemesis definitions: the name, requirements and generator of each kind of fault.

use std::{fmt, ops::RangeInclusive, str::FromStr};

use crate::{
    fault::{
        NEMESES,
        cluster::zone_destroy,
        network::partition,
        process::{kill, pause},
    },
    schedule::{Generated, Planner},
};

/// A generator of faults. Nemeses are compared by name.
#[derive(Debug)]
pub struct Nemesis {
    /// The name in flags and results.
    pub name: &'static str,
    /// The description for `--help`.
    pub about: &'static str,
    /// The requirements on the cluster and the machine.
    pub needs: &'static [Need],
    /// Whether its faults may lose a disk. Such nemeses alternate in a schedule.
    pub costs_disks: bool,
    /// Whether its faults restart nodes or start new ones. In-memory nodes cannot be restarted.
    pub restarts_nodes: bool,
    /// The usual range of fault durations, in milliseconds.
    pub lasts_ms: RangeInclusive<u64>,
    /// Generates a fault for the given time, in milliseconds since the workload started. Returns
    /// `None` if the fault budget does not allow one.
    pub(crate) draw: fn(&mut Planner<'_>, u64) -> Option<Generated>,
}

/// A requirement of a nemesis on the cluster or the machine.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Need {
    /// Links between nodes: two nodes or more.
    Links,
    /// Two zones or more.
    Zones,
    /// At least two copies of every acknowledged write: W ≥ 2.
    SecondCopy,
    /// A separate file system for each node. Mounting them requires root.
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
    pub const DEFAULT: [&'static Self; 3] = [Self::KILL, &pause::NEMESIS, Self::PARTITION];
    /// The nemesis that erases a whole zone.
    pub const ZONE_DESTROY: &'static Self = &zone_destroy::NEMESIS;
    pub(crate) const KILL: &'static Self = &kill::NEMESIS;
    pub(crate) const PARTITION: &'static Self = &partition::NEMESIS;

    /// Whether the nemesis has this requirement.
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
