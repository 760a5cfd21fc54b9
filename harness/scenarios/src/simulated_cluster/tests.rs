use std::{assert_matches, time::Duration};

use cartwheel_campaign::cluster_api::Action;
use cartwheel_environment::ZoneLatency;
use cartwheel_simulator::Settings;

use cartwheel_campaign::workload::CallOptions;

use super::*;

fn cluster(seed: u64) -> SimulatedCluster {
    SimulatedCluster::new(Simulation::new(Settings::new(seed, 5)).expect("the layout forms"))
}

fn read(key: &str) -> Call {
    CallOptions::new(Duration::from_secs(1)).call("carts", key, Action::Read)
}

#[test]
fn sleep_advances_virtual_time_exactly() {
    let cluster = cluster(1);
    let slept = cluster.run(async {
        let began = cluster.now();
        cluster.sleep_until(began + Duration::from_secs(3_600)).await;
        cluster.now() - began
    });
    assert_eq!(slept, Some(Duration::from_secs(3_600)));
}

/// The availability checker does not judge a register put that may go through a failed node.
#[test]
fn register_puts_succeed_while_their_last_owner_is_out_of_memory() {
    let settings = Settings { out_of_memory_after_ms: Some(0), ..Settings::new(1, 5) };
    let cluster = SimulatedCluster::new(Simulation::new(settings).expect("the layout forms"));
    let put = |node| {
        let action = Action::Put { context: None, value: vec![1] };
        cluster.call(Call { bucket: "default".to_owned(), action, node, ..read("k") })
    };
    let finished = cluster.run(async {
        cluster.sleep_until(Duration::from_secs(2)).await;
        let owners = cluster.owners("default", "k").await.expect("the bucket exists");
        cluster.simulation_mut().set_hung(owners[0].0, true);
        put(Some(owners[1])).await.expect("two owners work");
        owners[1..].iter().for_each(|owner| cluster.simulation_mut().crash(owner.0));
        for _ in 0..10 {
            cluster.sleep_until(cluster.now() + Duration::from_millis(700)).await;
            put(None).await.expect("two fallbacks work");
        }
    });
    assert_eq!(finished, Some(()), "{:?}", cluster.simulation().violation());
}

#[test]
fn read_takes_a_round_trip_to_the_coordinator_and_one_to_a_replica() {
    let zone_latency = ZoneLatency(vec![20, 20, 40]);
    let settings = Settings { zones: vec![0, 1, 2], zone_latency, ..Settings::new(1, 3) };
    let cluster = SimulatedCluster::new(Simulation::new(settings).expect("the layout forms"));
    let centiseconds_from = |zone| {
        cluster.run(async {
            cluster.sleep_until(cluster.now() + Duration::from_secs(1)).await;
            let began = cluster.now();
            let zone = Some(ZoneNumber(zone));
            let call = Call { zone, node: Some(NodeNumber(0)), only: true, ..read("c") };
            cluster.call(call).await.expect("a cart");
            (cluster.now() - began).as_millis() / 10
        })
    };
    assert_eq!([0, 1].map(centiseconds_from), [Some(2), Some(4)]);
}

/// Reads 20 carts from the third of three distant zones, in a cluster that has served no request
/// yet. Returns the longest read in milliseconds, and the messages between nodes.
fn distant_reads(measures_latency: bool) -> (u128, u64) {
    let mut settings = Settings {
        zones: vec![0, 1, 2, 0, 1, 2],
        zone_latency: ZoneLatency(vec![70, 200, 130]),
        measures_latency,
        encodes_messages: true,
        ..Settings::new(1, 6)
    };
    settings.core.read_all_one_in = 0;
    let cluster = SimulatedCluster::new(Simulation::new(settings).expect("the layout forms"));
    let longest = cluster.run(async {
        cluster.sleep_until(Duration::from_secs(2)).await;
        let mut longest = Duration::ZERO;
        for cart in 0..20 {
            let began = cluster.now();
            let call = Call { zone: Some(ZoneNumber(2)), ..read(&cart.to_string()) };
            cluster.call(call).await.expect("a cart");
            longest = longest.max(cluster.now() - began);
        }
        longest
    });
    let messages = cluster.simulation_mut().take_traffic().request_messages;
    (longest.expect("the reads end").as_millis(), messages)
}

#[test]
fn read_across_zones_asks_only_the_nearest_owners() {
    let (longest_ms, messages) = distant_reads(true);
    assert!((130..135).contains(&longest_ms), "{longest_ms} ms");
    assert_eq!(messages, 2 * 20, "one replica is asked, with no hedge and no fallback");
    assert!(distant_reads(false).1 > 4 * 20, "fixed timers fire too early");
}

#[test]
fn client_fails_over_unless_pinned() {
    let cluster = cluster(2);
    let response = cluster.run(async {
        let owner = cluster.owners("carts", "c").await.expect("a layout")[0];
        cluster.simulation_mut().crash(owner.0);
        let pinned_clients = Call { node: Some(owner), only: true, ..read("c") };
        assert!(cluster.call(pinned_clients).await.is_err_and(|error| error.definite));
        cluster.call(read("c")).await
    });
    assert_matches!(response, Some(Ok(CallResponse::Cart { .. })));
}
