//! Barriers complete under traffic, but only once the owners have every earlier write (rule B1).

use cartwheel_protocol::{FreeSpace, mutants::Mutant};
use cartwheel_simulator::{
    Cluster, Settings,
    scripted::requests::{add_milk, key, sloppy},
};

/// Adds to one cart every 20 ms, and returns the number of barriers that complete meanwhile.
fn shop(cluster: &mut Cluster, seconds: u64) -> u64 {
    let before = cluster.counts().barriers;
    for turn in 0..seconds as usize * 50 {
        let until_us = cluster.now_us() + 20_000;
        cluster.request(turn % 5, sloppy(key("carts", "hot"), add_milk(until_us.into())));
        while cluster.now_us() < until_us && cluster.violation().is_none() {
            cluster.take_outcomes();
            cluster.run_until(until_us);
        }
    }
    cluster.counts().barriers - before
}

/// Returns a cluster in which only fallbacks have the cart, because its owners' disks are full.
fn with_full_owners(mutant: Option<Mutant>) -> Cluster {
    let settings = Settings { shards: 2, runs_barriers: true, mutant, ..Settings::new(1, 5) };
    let mut cluster = Cluster::new(settings).expect("the layout forms");
    cluster.run_until(1_000_000);
    let view = cluster.newest_view().expect("the nodes run").clone();
    for owner in view.owners(view.place(key("carts", "hot")).partition, 3) {
        cluster.set_space(cluster.host_of(*owner).expect("a host"), FreeSpace::Critical);
    }
    shop(&mut cluster, 2);
    cluster
}

#[test]
fn barriers_wait_for_full_owners_and_then_complete_under_traffic() {
    let mut cluster = with_full_owners(None);
    assert_eq!(shop(&mut cluster, 1), 0);
    (0..5).for_each(|host| cluster.set_full(host, false));
    assert!(shop(&mut cluster, 4) >= 4);
    assert_eq!(cluster.violation(), None);
}

#[cfg(feature = "mutants")]
#[test]
fn a_barrier_that_completes_too_early_is_detected() {
    use cartwheel_properties::Property;

    for mutant in [Mutant::BarrierSkipsHints, Mutant::BarrierIgnoresAcks] {
        let cluster = with_full_owners(Some(mutant));
        let violated = cluster.violation().map(|violation| violation.property);
        assert_eq!(violated, Some(Property::BarriersCoverEarlierWrites), "{mutant}");
    }
}
