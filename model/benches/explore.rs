//! Model-checker speed: the time to exhaust a preset, and the cost of transitions.

use std::time::Duration;

use cartwheel_model::{
    explore::{Limits, exhaust},
    presets::Preset,
    world::World,
};
use criterion::{BatchSize, Criterion, SamplingMode, criterion_group, criterion_main};

fn explore(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("explore");
    group.sampling_mode(SamplingMode::Flat);
    for name in ["owners-crash", "mutual-suspicion"] {
        group.bench_function(name, |bencher| {
            let plan = &Preset::named(name).expect("a preset of that name").plan;
            bencher.iter(|| exhaust(plan, None, Limits::default(), 1, &mut |_, _| true));
        });
    }
    group.finish();
}

fn step(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("world");
    group.bench_function("every first step", |bencher| {
        let preset = Preset::named("owners-crash").expect("a preset of that name");
        let start = World::new(preset.world(), None);
        let actions = start.enabled();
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
