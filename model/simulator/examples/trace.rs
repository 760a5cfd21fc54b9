//! A minimal simulation: five nodes, a lossy network, a crash, and 200 cart additions. It prints a
//! hash of all events, which is the same for a given seed on every machine and in every build:
//!
//! ```text
//! cargo run -p cartwheel-simulator --example trace 7
//! ```

#![expect(clippy::print_stdout, reason = "the trace is the output")]

use std::env;

use cartwheel_protocol::{
    bucket::BucketName,
    id::AddId,
    key::Key,
    object::Addition,
    request::{Operation, Request, Response},
};
use cartwheel_simulator::{Cluster, Network, RequestOutcome, Settings};

fn main() {
    let seed = env::args().nth(1).map_or(1, |seed| seed.parse().expect("a seed is a number"));
    let network = Network { lost_ppm: 20_000, duplicated_ppm: 20_000, ..Network::SOUND };
    let settings = Settings { network, encodes_messages: true, ..Settings::new(seed, 5) };
    let mut cluster = Cluster::new(settings).expect("five nodes form a valid layout");
    let mut acknowledged = 0;

    for id in 0..200 {
        match id {
            50 => cluster.crash(1),
            150 => cluster.start(1),
            _ => {}
        }
        cluster.request(2 + id % 3, add(&format!("cart-{}", id % 7), id as u128 + 1));
        acknowledged += run_for(&mut cluster, 10_000);
    }
    while !cluster.unsettled().is_empty() {
        assert!(cluster.now_us() < 100_000_000, "not at rest: {:?}", cluster.unsettled());
        acknowledged += run_for(&mut cluster, 100_000);
    }

    let seconds = cluster.now_us() as f64 / 1e6;
    let trace = cluster.trace();
    println!("{acknowledged} acknowledged, at rest after {seconds:.1} s, trace {trace:016x}");
}

/// Runs the cluster for `us` microseconds, and returns the number of acknowledged writes.
fn run_for(cluster: &mut Cluster, us: u64) -> usize {
    let until_us = cluster.now_us() + us;
    let mut written = 0;
    while cluster.now_us() < until_us {
        cluster.run_until(until_us);
        let outcomes = cluster.take_outcomes().into_iter();
        written += outcomes.filter(|(_, outcome)| is_written(outcome)).count();
    }
    written
}

fn is_written(outcome: &RequestOutcome) -> bool {
    matches!(outcome, RequestOutcome::Response(Response::Written { .. }))
}

fn add(cart: &str, id: u128) -> Request {
    let bucket = BucketName::new("carts").expect("a valid name");
    let add = [Addition::new(AddId(id), "milk", 1)].into();
    let operation = Operation::Change { cancel: [].into(), add, context: None };
    let key = Key::new(bucket, cart.as_bytes());
    Request { key, operation, quorum: None, strict: false, timeout_ms: 1_000 }
}
