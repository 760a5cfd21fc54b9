//! The speed of the simulator: five nodes that take 200 operations a second and do everything that
//! nodes do in the background.

use std::time::{Duration, Instant};

use cartwheel_simulator::protocol::rules::Rules;

use super::{ClientPlan, Scenario, play};
use crate::{schedule::Schedule, simulate::cluster::Reaping, workload::Workload};

/// The virtual time of each run.
const LASTS: Duration = Duration::from_secs(60);
const RUNS: u64 = 5;

/// Measures a few runs, and says how fast the one in the middle was.
pub(super) fn bench() -> String {
    let mut speeds: Vec<f64> = (0..RUNS).map(measure).collect();
    speeds.sort_by(f64::total_cmp);
    let least = speeds[0];
    let middle = speeds[speeds.len() / 2];
    let max = speeds[speeds.len() - 1];
    format!("{middle:.0} × real time on one thread ({least:.0} to {max:.0} in {RUNS} runs)")
}

fn measure(seed: u64) -> f64 {
    let mut scenario = Scenario::draw_scheduled(seed);
    let time_limit_ms = LASTS.as_millis() as u64;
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
