//! Anti-entropy pauses for as long as its transfers take at the configured rate.

use cartwheel_protocol::{Compared, Config, Effect, Report, Timer, id::NodeId, request::Request};
use cartwheel_simulator::scripted::{
    NodeEffect, Replicas, Setup,
    requests::{key, put, sloppy},
};

#[test]
fn anti_entropy_is_throttled_by_the_bytes_it_transfers() {
    const RATE: u32 = 10_000;
    const BYTES: usize = 5_000;
    let setup = Setup::default();
    let config = Config {
        move_bytes_per_s: RATE,
        anti_entropy_every_ms: 5,
        anti_entropy_rest_ms: 100,
        ..setup.config.clone()
    };
    let mut cluster = Replicas::new(&Setup { config, ..setup });

    // Only n1 gets the value, because its messages to the other owners are lost.
    let write = sloppy(key("default", "a"), put(1, vec![7; BYTES]));
    cluster.request(NodeId(1), Request { quorum: Some(1), ..write });
    cluster.net.clear();
    cluster.run_until_idle();
    for owner in (1..=3).map(NodeId) {
        while cluster.replica(owner).is_some_and(|replica| replica.trees_left() > 0) {
            cluster.fire(owner, Timer::Trees);
        }
    }

    let mut after_moving_ms = None;
    let mut after_nothing_ms = None;
    for _ in 0..100 {
        let mut effects = cluster.fire(NodeId(2), Timer::AntiEntropy);
        effects.extend(cluster.run_until_idle());
        let mut ended = None;
        for NodeEffect { effect, .. } in effects.into_iter().filter(|by| by.node == NodeId(2)) {
            if let Effect::Report(Report::Compared { outcome, .. }) = effect {
                ended = Some(outcome);
            } else if let Effect::SetTimer { timer: Timer::AntiEntropy, after_ms, yields: true } =
                effect
            {
                match ended.take() {
                    Some(Compared::Differed(1)) => after_moving_ms = Some(after_ms),
                    Some(Compared::Equal) => after_nothing_ms = Some(after_ms),
                    Some(Compared::Differed(_) | Compared::Missed) | None => {}
                }
            }
        }
    }
    let transfer_ms = BYTES as u32 * 1_000 / RATE;
    let after_moving_ms = after_moving_ms.expect("the value was moved");
    assert!((transfer_ms..2 * transfer_ms).contains(&after_moving_ms), "{after_moving_ms} ms");
    let after_nothing_ms = after_nothing_ms.expect("the owners are equal in the end");
    assert!(after_nothing_ms < transfer_ms, "throttled without a transfer: {after_nothing_ms} ms");
}
