//! Record encoding and decoding, by cart size, number of siblings and value size.

use std::{fmt::Display, hint::black_box};

use cartwheel_protocol::{format, object::Object, record::Record};
use criterion::{BenchmarkGroup, BenchmarkId, Criterion, Throughput, measurement::WallTime};

use crate::inputs::{CARTS, VALUES, cart, dot, register};

fn record(object: Object) -> Record {
    Record { object, own: Some(dot(0, 1)), ..Record::default() }
}

fn bench_codec(
    group: &mut BenchmarkGroup<'_, WallTime>,
    parameter: impl Copy + Display,
    object: impl Fn() -> Object,
) {
    group.bench_function(BenchmarkId::new("encode", parameter), |b| {
        let record = record(object());
        b.iter(|| format::encode_record(black_box(&record)));
    });
    group.bench_function(BenchmarkId::new("decode", parameter), |b| {
        let bytes = format::encode_record(&record(object()));
        b.iter(|| format::decode_record(black_box(&bytes)).expect("a valid encoding"));
    });
}

pub(crate) fn benches(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("format/cart");
    for size in CARTS {
        bench_codec(&mut group, size.name, || cart(size, 1));
    }
    group.finish();
    let mut group = criterion.benchmark_group("format/siblings");
    for siblings in [1, 8, 64] {
        group.throughput(Throughput::Elements(siblings));
        bench_codec(&mut group, siblings, || register(siblings, 100, 1));
    }
    group.finish();
    let mut group = criterion.benchmark_group("format/value_bytes");
    for bytes in VALUES {
        group.throughput(Throughput::Bytes(bytes as u64));
        bench_codec(&mut group, bytes, || register(1, bytes, 1));
    }
    group.finish();
}
