//! Faults and nemeses, as data that schedules, flags and histories share.
//!
//! A *nemesis* is what `--nemesis` names; it generates one or more kinds of [`Fault`]. Each nemesis
//! has one file here and one row in the table below. The file defines its name and requirements,
//! how its faults are drawn, what they cost of the fault budget, and the [`Condition`] that holds
//! while they are active. Each kind of cluster applies the faults in its own `faults` module. See
//! *A new nemesis* in CONTRIBUTING.md.

#[macro_use]
mod table;

mod command;
mod describe;
mod lost_disk;
mod names;
mod nemesis;
mod shape;

mod client_cut;
mod clock;
mod clone;
mod corrupt;
mod disk_full;
mod impostor;
mod kill;
mod loss;
mod membership;
mod partition;
mod pause;
mod power;
mod readdress;
mod reap;
mod rollback;
mod rolling_restart;
mod slow;
mod upgrade;
mod wipe;
mod zone;
mod zone_destroy;

#[cfg(test)]
mod tests;

pub use command::CommandFault;
pub use corrupt::Damage;
pub use describe::{Condition, Cost, Events, LinkFault};
pub use names::{Link, NodeNumber, ZoneNumber};
pub use nemesis::{Need, Nemesis};
pub use reap::OLDER_THAN as REAP_OLDER_THAN;
pub use shape::{Connections, Shape};
pub use upgrade::Build;
pub use wipe::Rejoin;

pub(crate) use membership::Change;

// The table: a nemesis' file, and the faults in it.
nemeses! {
    kill: Kill;
    pause: Pause;
    partition: Partition;
    membership: Join, Leave, Remove, Replace, Weight;
    wipe: Wipe;
    rolling_restart: RollingRestart;
    zone: ZoneCut, ZoneKill;
    zone_destroy: ZoneDestroy;
    disk_full: DiskFull;
    corrupt: Corrupt;
    reap: Reap;
    slow: Slow;
    loss: Loss;
    client_cut: ClientCut;
    impostor: Impostor;
    clock: Clock;
    readdress: Readdress;
    clone: CloneStore;
    rollback: Rollback;
    upgrade: Upgrade;
    power: Power;
}
