//! Object operations on a replica's hot path: merge, put and cart changes.

use std::hint::black_box;

use cartwheel_protocol::{
    bucket::{Bucket, BucketName, Conflict, Kind},
    key::Key,
    object::MergePolicy,
};
use criterion::{BenchmarkId, Criterion, Throughput};

use crate::inputs::{CARTS, Seeded, VALUES, cart, dot, register};

/// The sibling counts to measure.
const SIBLINGS: [u64; 4] = [1, 4, 16, 64];

fn policy(kind: Kind) -> MergePolicy {
    let name = BucketName::new("bench").expect("a valid name");
    let bucket = Bucket { conflict: Conflict::Siblings, ..Bucket::new(name, kind, 3) };
    MergePolicy::of(&bucket)
}

fn merge_carts(c: &mut Criterion) {
    let policy = policy(Kind::Cart);
    let mut group = c.benchmark_group("merge/cart");
    for size in CARTS {
        group.bench_function(BenchmarkId::new("one-more", size.name), |b| {
            let stored = cart(size, 1);
            let newer = stored.change(&[], Some((dot(size.items, 1), Seeded::new(7).addition())));
            b.iter(|| black_box(&stored).merge(black_box(&newer), policy));
        });
        group.bench_function(BenchmarkId::new("nothing-new", size.name), |b| {
            let stored = cart(size, 1);
            let newer = stored.change(&[], Some((dot(size.items, 1), Seeded::new(7).addition())));
            b.iter(|| black_box(&newer).merge(black_box(&stored), policy));
        });
        group.bench_function(BenchmarkId::new("apart", size.name), |b| {
            let stored = cart(size, 1);
            let concurrent = cart(size, 2);
            b.iter(|| black_box(&stored).merge(black_box(&concurrent), policy));
        });
    }
    group.finish();
}

fn change_carts(c: &mut Criterion) {
    let mut group = c.benchmark_group("change/cart");
    for size in CARTS {
        group.bench_function(BenchmarkId::new("add", size.name), |b| {
            let stored = cart(size, 1);
            let added = Seeded::new(7).addition();
            b.iter(|| {
                let add = Some((dot(size.items, 1), added.clone()));
                black_box(&stored).change(&[], add)
            });
        });
        group.bench_function(BenchmarkId::new("cancel", size.name), |b| {
            let stored = cart(size, 1);
            let add_id = stored.additions()[size.items as usize / 2].add_id;
            b.iter(|| black_box(&stored).change(black_box(&[add_id]), None));
        });
        group.bench_function(BenchmarkId::new("show", size.name), |b| {
            let stored = cart(size, 1);
            b.iter(|| black_box(&stored).additions().len());
        });
    }
    group.finish();
}

fn registers(c: &mut Criterion) {
    let policy = policy(Kind::Register);
    let mut group = c.benchmark_group("register/siblings");
    for siblings in SIBLINGS {
        group.throughput(Throughput::Elements(siblings));
        group.bench_function(BenchmarkId::new("merge", siblings), |b| {
            let stored = register(siblings, 100, 1);
            let concurrent = register(siblings, 100, 2);
            b.iter(|| black_box(&stored).merge(black_box(&concurrent), policy));
        });
        group.bench_function(BenchmarkId::new("put-resolving", siblings), |b| {
            let stored = register(siblings, 100, 1);
            let new = Seeded::new(7).value(100);
            b.iter(|| {
                let context = black_box(stored.seen());
                stored.put(policy, context, dot(siblings, 1), new.clone())
            });
        });
    }
    group.finish();
}

fn values(c: &mut Criterion) {
    let policy = policy(Kind::Register);
    let key = Key::new(BucketName::new("bench").expect("a valid name"), *b"key");
    let mut group = c.benchmark_group("register/value");
    for bytes in VALUES {
        group.throughput(Throughput::Bytes(bytes as u64));
        group.bench_function(BenchmarkId::new("merge", bytes), |b| {
            let stored = register(1, bytes, 1);
            let concurrent = register(1, bytes, 2);
            b.iter(|| black_box(&stored).merge(black_box(&concurrent), policy));
        });
        group.bench_function(BenchmarkId::new("digest", bytes), |b| {
            let stored = register(1, bytes, 1);
            b.iter(|| black_box(&stored).digest(&key));
        });
    }
    group.finish();
}

pub(crate) fn benches(c: &mut Criterion) {
    merge_carts(c);
    change_carts(c);
    registers(c);
    values(c);
}
