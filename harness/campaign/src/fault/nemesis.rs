//! Nemesis definitions: the name and requirements of each kind of fault.

use std::{fmt, ops::RangeInclusive};

/// A family of faults that `--nemesis` can name. Nemeses are compared by name.
#[derive(Debug)]
pub struct Nemesis {
    /// The name in flags and results.
    pub name: &'static str,
    /// The description for `--help`.
    pub about: &'static str,
    /// The platforms that can carry out its faults.
    pub platforms: &'static [PlatformKind],
    /// The requirements on the cluster and the machine.
    pub needs: &'static [Need],
    /// Whether its faults may lose a disk. Such nemeses alternate in a schedule.
    pub costs_disks: bool,
    /// Whether its faults restart nodes or start new ones. In-memory nodes cannot be restarted.
    pub restarts_nodes: bool,
    /// The usual range of fault durations, in milliseconds.
    pub lasts_ms: RangeInclusive<u64>,
}

/// A requirement of a nemesis on the cluster or the machine.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Need {
    /// Links between nodes: two nodes or more.
    Links,
    /// Five nodes or more, so that two are a minority.
    FiveNodes,
    /// Two zones or more.
    Zones,
    /// At least two copies of every acknowledged write: W ≥ 2.
    SecondCopy,
    /// A separate file system for each node. Mounting them requires root.
    OwnDisks,
    /// Disks that drop unsynced writes on demand: ext4 on loop devices, or simulated disks.
    LoopDevices,
}

/// What a campaign runs on.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PlatformKind {
    /// Local processes, each behind a fault-injecting proxy.
    Proxy,
    /// Local processes, each in a network namespace.
    Kernel,
    /// One process on each of several hosts.
    Hosts,
    /// Another store, in network namespaces.
    Target,
    /// A cluster that the harness did not start. The user's commands replace the nemeses.
    Running,
    /// A simulated cluster in virtual time.
    Simulator,
}

impl PlatformKind {
    /// The platforms on which the harness injects faults itself.
    pub const WITH_NEMESES: [Self; 5] =
        [Self::Proxy, Self::Kernel, Self::Hosts, Self::Target, Self::Simulator];

    /// Returns the flag of `campaign` that selects the platform.
    pub fn flag(self) -> &'static str {
        match self {
            Self::Proxy => "--network proxy",
            Self::Kernel => "--network kernel",
            Self::Hosts => "--hosts",
            Self::Target => "--target",
            Self::Running => "--against",
            Self::Simulator => "--on simulator",
        }
    }
}

impl Nemesis {
    /// Whether this platform can carry out the nemesis's faults.
    pub fn runs_on(&self, platform: PlatformKind) -> bool {
        self.platforms.contains(&platform)
    }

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
