//! Simulator benchmark: five nodes serve 200 operations per second with all background work on.

use std::time::{Duration, Instant};

use cartwheel_simulator::protocol::rules::Rules;

use super::{ClientPlan, Scenario, play};
use crate::{schedule::Schedule, simulate::cluster::Reaping, workload::Workload};

/// The virtual time of each run.
const RUN_DURATION: Duration = Duration::from_secs(60);
const RUNS: u64 = 5;

/// Times several runs, and formats their median speed and range.
pub(super) fn bench() -> String {
    let mut speeds: Vec<f64> = (0..RUNS).map(measure).collect();
    speeds.sort_by(f64::total_cmp);
    let min = speeds[0];
    let median = speeds[speeds.len() / 2];
    let max = speeds[speeds.len() - 1];
    format!("{median:.0} × real time on one thread ({min:.0} to {max:.0} in {RUNS} runs)")
}

fn measure(seed: u64) -> f64 {
    let mut scenario = Scenario::draw_scheduled(seed);
    let time_limit_ms = RUN_DURATION.as_millis() as u64;
    let faults = Vec::new();
    let quiet_at_ms = Vec::new();
    scenario.schedule = Schedule { seed, nodes: 5, zones: 1, time_limit_ms, faults, quiet_at_ms };
    scenario.clients = ClientPlan {
        workload: Workload::Cart,
        concurrency: 10,
        rate: 200,
        carts: 20,
        cart_size: 40,
        adds: 50,
        removes: 25,
        strict: 30,
        settings: 30,
        attributes: 20,
        attribute_bytes: 1,
        volley_every_ms: None,
    };
    let cluster = &mut scenario.cluster;
    (cluster.n, cluster.partitions, cluster.shards) = (3, 64, 1);
    (cluster.network, cluster.disk, cluster.encodes) = (None, None, false);
    (cluster.gossip_every_ms, cluster.suspect_after) = (1_000, 10);
    cluster.reaping = Some(Reaping { every_ms: 2_000, older_than_ms: 2_000 });
    cluster.limits.clear();
    let began = Instant::now();
    let played = play(&scenario, Rules::sound());
    played.lasted.as_secs_f64() / began.elapsed().as_secs_f64()
}
