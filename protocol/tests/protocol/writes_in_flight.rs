//! Pending writes with unresponsive owners: the choice of fallback, and the effect of a reap round.

use cartwheel_protocol::{
    Input,
    bucket::Spread,
    id::{AddId, NodeId},
    request::{Operation, Response},
};
use cartwheel_simulator::scripted::{Replicas, Setup};

use crate::support::requests::{add_milk, cancel, key, put, sloppy};

/// Rule Q3. Any other zone is safe too, so no invariant of the model or the simulator covers this.
#[test]
fn fallback_is_in_the_zone_of_the_suspected_owner() {
    let zones = ["a", "b", "c"].map(str::to_owned).to_vec();
    for (nodes, first_fallback) in [6, 9].into_iter().flat_map(|n| (0..3).map(move |at| (n, at))) {
        let mut setup =
            Setup { nodes, zones: zones.clone(), spread: Spread::Zone, ..Setup::default() };
        setup.config.first_fallback = first_fallback;
        for owner in [NodeId(2), NodeId(3)] {
            let mut cluster = Replicas::new(&setup);
            cluster.step(NodeId(1), Input::Suspect { node: owner, suspected: true });
            cluster.request(NodeId(1), sloppy(key("default", "k"), put(1, *b"v")));
            cluster.sync(NodeId(1));
            let view = &cluster.view;
            let fallbacks = cluster.net.iter().filter(|flight| flight.to > NodeId(3));
            let asked: Vec<_> = fallbacks.map(|flight| view.zone(flight.to)).collect();
            assert_eq!(asked, [view.zone(owner)], "{nodes} nodes, {owner} suspected");
        }
    }
}

/// Rule T1: a reap round makes a write continue with the coordinator's stored copy. If that was
/// corrupted and then repaired from owners that missed the write, the write is gone.
#[test]
fn write_that_a_repair_undid_is_not_acknowledged_after_a_reap_round() {
    let coordinator = NodeId(1);
    let run = |cluster: &mut Replicas, cart: &str, operation: Operation| {
        cluster.request(coordinator, sloppy(key("carts", cart), operation));
        cluster.run_until_idle();
    };
    for write in [add_milk(6), cancel(5)] {
        for is_undone in [false, true] {
            let mut cluster = Replicas::new(&Setup::default());
            run(&mut cluster, "reaped", add_milk(1));
            run(&mut cluster, "reaped", cancel(1));
            run(&mut cluster, "cart", add_milk(5));
            let cart = cluster.view.place(key("carts", "cart"));
            let number = cluster.request(coordinator, sloppy(cart.key.clone(), write.clone()));
            cluster.sync(coordinator);
            cluster.net.clear();
            if is_undone {
                let repaired = cluster.stored(NodeId(2), &cart);
                cluster.overwrite(coordinator, &cart, repaired);
            }
            cluster.reap(coordinator, Some(AddId(1)));
            let reply = &cluster.replies[&number];
            assert_eq!(matches!(reply, Response::Written { .. }), !is_undone, "{write:?}: {reply}");
        }
    }
}
