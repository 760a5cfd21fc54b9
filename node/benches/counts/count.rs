//! Counts: the criterion measurements, and the process-wide counters behind them.

use std::{
    alloc::System,
    sync::atomic::{AtomicUsize, Ordering},
};

use criterion::{
    Throughput,
    measurement::{Measurement, ValueFormatter},
};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

pub(crate) static BYTES_SENT: Counter = Counter::new();
pub(crate) static BYTES_STORED: Counter = Counter::new();
pub(crate) static MESSAGES: Counter = Counter::new();
/// The answered requests and the moved records, by which every count is divided.
pub(crate) static OPERATIONS: Counter = Counter::new();

/// A total since the start of the process.
pub(crate) struct Counter(AtomicUsize);

impl Counter {
    const fn new() -> Self {
        Self(AtomicUsize::new(0))
    }

    pub(crate) fn add(&self, amount: usize) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    fn total(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

/// A cost per operation, summed over all nodes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Count {
    /// Heap allocations, including reallocations.
    Allocations,
    /// The size of the encoded messages between nodes, without their framing.
    BytesSent,
    /// The size of the keys and values that are committed to the engines.
    BytesStored,
    /// Messages between nodes.
    Messages,
}

impl Count {
    pub(crate) const ALL: [Self; 4] =
        [Self::Allocations, Self::BytesSent, Self::BytesStored, Self::Messages];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Allocations => "allocations",
            Self::BytesSent => "bytes-sent",
            Self::BytesStored => "bytes-stored",
            Self::Messages => "messages",
        }
    }

    fn total(self) -> usize {
        match self {
            Self::Allocations => ALLOCATOR.stats().allocations + ALLOCATOR.stats().reallocations,
            Self::BytesSent => BYTES_SENT.total(),
            Self::BytesStored => BYTES_STORED.total(),
            Self::Messages => MESSAGES.total(),
        }
    }
}

impl Measurement for Count {
    /// The totals of this count and of the operations.
    type Intermediate = (usize, usize);
    type Value = f64;

    fn start(&self) -> Self::Intermediate {
        (self.total(), OPERATIONS.total())
    }

    fn end(&self, (total, operations): Self::Intermediate) -> f64 {
        assert!(OPERATIONS.total() > operations, "the workload ran no operation");
        (self.total() - total) as f64 / (OPERATIONS.total() - operations) as f64
    }

    fn add(&self, left: &f64, right: &f64) -> f64 {
        left + right
    }

    fn zero(&self) -> f64 {
        0.0
    }

    fn to_f64(&self, value: &f64) -> f64 {
        *value
    }

    fn formatter(&self) -> &dyn ValueFormatter {
        self
    }
}

impl ValueFormatter for Count {
    fn scale_values(&self, _typical: f64, _values: &mut [f64]) -> &'static str {
        self.name()
    }

    fn scale_throughputs(&self, _: f64, _: &Throughput, _: &mut [f64]) -> &'static str {
        unreachable!("these benchmarks declare no throughput")
    }

    fn scale_for_machines(&self, _values: &mut [f64]) -> &'static str {
        self.name()
    }
}
