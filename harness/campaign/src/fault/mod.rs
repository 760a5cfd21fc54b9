//! Faults and nemeses, as data that schedules, flags and histories share.
//!
//! A *nemesis*, selected with `--nemesis`, generates one or more kinds of [`Fault`]. Each nemesis
//! has one file in a subdirectory and one row in the table below. The file defines its name and
//! requirements, its faults' share of the fault budget, and the [`Condition`] that holds while they
//! are active. [`schedule`](crate::schedule) generates the faults, and the
//! [`operator`](crate::operator) carries them out. See *Adding a nemesis* in CONTRIBUTING.md.

#[macro_use]
mod table;

mod command;
mod describe;
mod names;
mod nemesis;

mod cluster_wide;
mod disk;
mod network;
mod process;

#[cfg(test)]
mod tests;

use std::{fmt, str::FromStr};

pub use cluster_wide::reap::OLDER_THAN as REAP_OLDER_THAN;
pub use command::CommandFault;
pub use describe::{Condition, Cost, Events, LinkFault};
pub use disk::corrupt::Corruption;
pub use disk::wipe::Rejoin;
pub use names::{Link, NodeNumber, ZoneNumber};
pub use nemesis::{Need, Nemesis, PlatformKind};
pub use network::shape::{Connections, Shape};
pub use process::upgrade::Build;

pub(crate) use describe::node_names;
pub(crate) use process::clock::DAY_S;

// One row per nemesis: its constant in `Nemesis`, its module and its fault types.
nemeses! {
    KILL in process::kill: Kill;
    PAUSE in process::pause: Pause;
    PARTITION in network::partition: Partition;
    MEMBERSHIP in cluster_wide::membership: Join, Leave, Remove, Replace, Weight;
    WIPE in disk::wipe: Wipe;
    ROLLING_RESTART in process::rolling_restart: RollingRestart;
    ZONE in cluster_wide::zone: ZoneCut, ZoneKill;
    ZONE_DESTROY in cluster_wide::zone_destroy: ZoneDestroy;
    DISK_FULL in disk::disk_full: DiskFull;
    CORRUPT in disk::corrupt: Corrupt;
    REAP in cluster_wide::reap: Reap;
    SLOW in network::slow: Slow;
    LOSS in network::loss: Loss;
    CLIENT_CUT in network::client_cut: ClientCut;
    IMPOSTOR in network::impostor: Impostor;
    CLOCK in process::clock: Clock;
    READDRESS in network::readdress: Readdress;
    CLONE in disk::clone: CloneStore;
    ROLLBACK in disk::rollback: Rollback;
    UPGRADE in process::upgrade: Upgrade;
    POWER in disk::power: Power;
    OVERLOAD in cluster_wide::overload: Overload;
    WAIT in disk::wait: Wait;
}

impl Nemesis {
    /// The nemeses that `--nemesis` has by default.
    pub const DEFAULT: [&'static Self; 3] = [Self::KILL, Self::PAUSE, Self::PARTITION];
    /// The nemesis of [`CommandFault`].
    pub const COMMAND: &'static Self = &command::NEMESIS;

    /// Returns the nemeses that `--nemesis` can name: [`NEMESES`] and [`Self::COMMAND`].
    pub fn all() -> impl Iterator<Item = &'static Self> {
        NEMESES.iter().copied().chain([Self::COMMAND])
    }
}

impl FromStr for &'static Nemesis {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        Nemesis::all().find(|nemesis| nemesis.name == name).ok_or_else(|| {
            let names: Vec<_> = Nemesis::all().map(|nemesis| nemesis.name).collect();
            cartwheel_args::unknown_name("nemesis", name, &names)
        })
    }
}

impl Fault {
    /// Returns a short name for progress lines and charts: `kill n2`, `partition n1 n2 | n3 n4 n5`.
    pub fn label(&self) -> String {
        self.describe().label()
    }

    /// Returns the history events for the fault's start and end.
    pub fn events(&self) -> Events {
        self.describe().events()
    }

    /// Returns the nodes that must exist when the fault starts.
    pub fn nodes(&self) -> Vec<NodeNumber> {
        self.describe().nodes()
    }

    /// Returns the share of the fault budget that the fault uses.
    pub fn cost(&self) -> Cost<'_> {
        self.describe().cost()
    }

    /// Returns the state to enforce while the fault is active.
    pub fn condition(&self) -> Condition<'_> {
        self.describe().condition()
    }

    /// Returns the same fault with this node as its victim, if the kind of fault supports that.
    pub fn aimed_at(&self, node: NodeNumber) -> Option<Self> {
        if let Self::Partition(partition) = self {
            partition.aimed_at(node).map(Self::Partition)
        } else if let Self::Kill(_) = self {
            Some(Kill { node }.into())
        } else if let Self::Pause(_) = self {
            Some(Pause { node }.into())
        } else if let Self::Wipe(wipe) = self {
            Some(Wipe { node, ..*wipe }.into())
        } else {
            None
        }
    }

    /// Whether [`Self::aimed_at`] supports this fault.
    pub(crate) fn can_aim(&self) -> bool {
        self.aimed_at(NodeNumber(0)).is_some()
    }

    /// Returns the member that this fault permanently removes or replaces.
    pub fn taken_out(&self) -> Option<NodeNumber> {
        let (Self::Remove(Remove { node, returns: false })
        | Self::Replace(Replace { old: node, .. })) = self
        else {
            return None;
        };
        Some(*node)
    }
}

impl fmt::Display for Fault {
    /// Formats as `kill n2`, `partition halves n1→n3 n3→n1` or `replace n2 by n6`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe().text())
    }
}
