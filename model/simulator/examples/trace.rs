//! The smallest simulated cluster: five nodes, a bad network, a crash, and two hundred additions to
//! carts. It prints the trace, a hash of everything that happened. One seed has one trace, on every
//! machine and in every build:
//!
//! ```text
//! cargo run -p cartwheel-simulator --example trace 7
//! ```

#![expect(clippy::print_stdout, reason = "the trace is the output")]

use std::env;

use cartwheel_simulator::{
    Answer, Cluster, Network, Settings,
    protocol::{
        bucket::BucketName,
        id::AddId,
        key::Key,
        object::Addition,
        request::{Operation, Request, Response},
    },
};

fn main() {
    let seed = env::args().nth(1).map_or(1, |seed| seed.parse().expect("a seed is a number"));
    let network = Network { lost_ppm: 20_000, twice_ppm: 20_000, ..Network::SOUND };
    let settings = Settings { network, encodes: true, ..Settings::new(seed, 5) };
    let mut cluster = Cluster::new(settings).expect("five nodes can found a cluster");
    let mut acknowledged = 0;

    for id in 0..200 {
        match id {
            50 => cluster.crash(1),
            150 => cluster.start(1),
            _ => {}
        }
        cluster.request(2 + id % 3, add(&format!("cart-{}", id % 7), id as u128 + 1));
        acknowledged += pass(&mut cluster, 10_000);
    }
    while !cluster.unsettled().is_empty() {
        assert!(cluster.now_us() < 100_000_000, "not at rest: {:?}", cluster.unsettled());
        acknowledged += pass(&mut cluster, 100_000);
    }

    let seconds = cluster.now_us() as f64 / 1e6;
    let trace = cluster.trace();
    println!("{acknowledged} acknowledged, at rest after {seconds:.1} s, trace {trace:016x}");
}

/// Lets time pass, in microseconds, and counts the writes that are acknowledged meanwhile.
fn pass(cluster: &mut Cluster, us: u64) -> usize {
    let until_us = cluster.now_us() + us;
    let mut written = 0;
    while cluster.now_us() < until_us {
        cluster.run_until(until_us);
        let answers = cluster.take_answers().into_iter();
        written += answers.filter(|(_, answer)| is_written(answer)).count();
    }
    written
}

fn is_written(answer: &Answer) -> bool {
    matches!(answer, Answer::Response(Response::Written { .. }))
}

fn add(cart: &str, id: u128) -> Request {
    let bucket = BucketName::new("carts").expect("a valid name");
    let add = [Addition { add_id: AddId(id), sku: "milk".into(), quantity: 1 }].into();
    let operation = Operation::Change { cancel: [].into(), add, context: None };
    let key = Key::new(bucket, cart.as_bytes());
    Request { key, operation, quorum: None, strict: false, timeout_ms: 1_000 }
}
