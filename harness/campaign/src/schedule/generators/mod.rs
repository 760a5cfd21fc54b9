//! Fault generators: one function per nemesis, which draws a fault for a given time.

mod cluster_wide;
mod disk;
mod network;
mod process;

use crate::{
    fault::Nemesis,
    schedule::planner::{Generated, Planner},
};

type Generator = fn(&mut Planner<'_>, u64) -> Option<Generated>;

const GENERATORS: &[(&Nemesis, Generator)] = &[
    (Nemesis::KILL, process::kill),
    (Nemesis::PAUSE, process::pause),
    (Nemesis::ROLLING_RESTART, process::rolling_restart),
    (Nemesis::CLOCK, process::clock),
    (Nemesis::UPGRADE, process::upgrade),
    (Nemesis::PARTITION, network::partition),
    (Nemesis::SLOW, network::slow),
    (Nemesis::LOSS, network::loss),
    (Nemesis::CLIENT_CUT, network::client_cut),
    (Nemesis::IMPOSTOR, network::impostor),
    (Nemesis::READDRESS, network::readdress),
    (Nemesis::WIPE, disk::wipe),
    (Nemesis::DISK_FULL, disk::disk_full),
    (Nemesis::CORRUPT, disk::corrupt),
    (Nemesis::CLONE, disk::clone),
    (Nemesis::ROLLBACK, disk::rollback),
    (Nemesis::POWER, disk::power),
    (Nemesis::MEMBERSHIP, cluster_wide::membership),
    (Nemesis::ZONE, cluster_wide::zone),
    (Nemesis::ZONE_DESTROY, cluster_wide::zone_destroy),
    (Nemesis::REAP, cluster_wide::reap),
    (Nemesis::OVERLOAD, cluster_wide::overload),
    (Nemesis::WAIT, cluster_wide::wait),
];

/// Generates a fault of this nemesis for the given time, in milliseconds since the workload
/// started. Returns `None` if the fault budget does not allow one.
pub(super) fn draw(nemesis: &Nemesis, planner: &mut Planner<'_>, at_ms: u64) -> Option<Generated> {
    let (_, generator) = GENERATORS
        .iter()
        .find(|(known, _)| *known == nemesis)
        .expect("every nemesis has a generator");
    generator(planner, at_ms)
}
