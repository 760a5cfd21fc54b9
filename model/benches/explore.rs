//! Model-checker speed: unique states explored per second, and the cost of one transition.

use std::{hint::black_box, time::Duration};

use cartwheel_model::{
    explore::{Limits, exhaust},
    presets::Preset,
    world::World,
};
use cartwheel_protocol::rules::Rules;
use criterion::{BatchSize, Criterion, SamplingMode, Throughput, criterion_group, criterion_main};

fn explore(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("explore");
    group.sampling_mode(SamplingMode::Flat);
    for name in ["owners-crash", "suspect-differently"] {
        let preset = Preset::named(name).expect("a preset of that name");
        let rules = Rules::sound();
        let once = || exhaust(&preset.plan, rules, Limits::default(), 1, &mut |_, _| true).states;
        group.throughput(Throughput::Elements(once()));
        group.bench_function(name, |bencher| bencher.iter(|| black_box(once())));
    }
    group.finish();
}

fn step(criterion: &mut Criterion) {
    let preset = Preset::named("owners-crash").expect("a preset of that name");
    let start = World::new(preset.world(), Rules::sound());
    let actions = start.enabled();
    let mut group = criterion.benchmark_group("world");
    group.throughput(Throughput::Elements(actions.len() as u64));
    group.bench_function("copy and step", |bencher| {
        let worlds = || vec![start.clone(); actions.len()];
        let step = |mut worlds: Vec<World>| {
            for (world, action) in worlds.iter_mut().zip(&actions) {
                world.apply(*action, &mut ());
            }
            worlds
        };
        bencher.iter_batched(worlds, step, BatchSize::SmallInput);
    });
    group.finish();
}

criterion_group! {
    name = benches;
    config = Criterion::default()
        .sample_size(10)
        .nresamples(10_000)
        .warm_up_time(Duration::from_millis(500))
        .measurement_time(Duration::from_secs(4));
    targets = explore, step
}
criterion_main!(benches);
