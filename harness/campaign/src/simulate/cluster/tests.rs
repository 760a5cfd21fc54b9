use std::time::Duration;

use cartwheel_simulator::Settings;

use super::*;
use crate::cluster::Action;

fn cluster(seed: u64) -> SimulatedCluster {
    SimulatedCluster::new(Simulation::new(Settings::new(seed, 5)).expect("the layout forms"))
}

fn read(key: &str) -> Call {
    Call {
        node: None,
        only: false,
        bucket: "carts".to_owned(),
        key: key.to_owned(),
        action: Action::Read,
        strict: false,
        quorum: None,
        timeout: Duration::from_secs(1),
    }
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
    assert_eq!(response, Some(Ok(CallResponse::Cart { items: Vec::new(), copy: None })));
}
