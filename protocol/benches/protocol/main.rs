//! Microbenchmarks of the protocol core: encoding, layouts, merges and single replica steps.

mod format;
mod inputs;
mod layout;
mod merge;
mod replica;

use std::time::Duration;

use criterion::{Criterion, criterion_group, criterion_main};

criterion_group! {
    name = benches;
    // With criterion's defaults, these benchmarks would take 20 minutes.
    config = Criterion::default()
        .sample_size(20)
        .nresamples(10_000)
        .warm_up_time(Duration::from_millis(200))
        .measurement_time(Duration::from_secs(1));
    targets = format::benches, layout::benches, merge::benches, replica::benches
}
criterion_main!(benches);
