//! Faults and nemeses, as data that schedules, flags and histories share.
//!
//! A *nemesis*, selected with `--nemesis`, generates one or more kinds of [`Fault`]. Each nemesis
//! has one file in a subdirectory and one row in the table below. The file defines its name and
//! requirements, how its faults are generated, their share of the fault budget, and the
//! [`Condition`] that holds while they are active. Each kind of cluster applies the faults in its
//! own `faults` module. See *Adding a nemesis* in CONTRIBUTING.md.

#[macro_use]
mod table;

mod command;
mod describe;
mod names;
mod nemesis;

mod cluster;
mod disk;
mod network;
mod process;

#[cfg(test)]
mod tests;

pub use cluster::reap::OLDER_THAN as REAP_OLDER_THAN;
pub use command::CommandFault;
pub use describe::{Condition, Cost, Events, LinkFault};
pub use disk::corrupt::Corruption;
pub use disk::wipe::Rejoin;
pub use names::{Link, NodeNumber, ZoneNumber};
pub use nemesis::{Need, Nemesis};
pub use network::shape::{Connections, Shape};
pub use process::upgrade::Build;

pub(crate) use cluster::membership::Change;

// One row per nemesis: its module and its fault types.
nemeses! {
    process::kill: Kill;
    process::pause: Pause;
    network::partition: Partition;
    cluster::membership: Join, Leave, Remove, Replace, Weight;
    disk::wipe: Wipe;
    process::rolling_restart: RollingRestart;
    cluster::zone: ZoneCut, ZoneKill;
    cluster::zone_destroy: ZoneDestroy;
    disk::disk_full: DiskFull;
    disk::corrupt: Corrupt;
    cluster::reap: Reap;
    network::slow: Slow;
    network::loss: Loss;
    network::client_cut: ClientCut;
    network::impostor: Impostor;
    process::clock: Clock;
    network::readdress: Readdress;
    disk::clone: CloneStore;
    disk::rollback: Rollback;
    process::upgrade: Upgrade;
    disk::power: Power;
    cluster::overload: Overload;
}
