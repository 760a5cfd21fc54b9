//! Aggregates of a history's operations, whose size does not depend on their number: latency
//! histograms, and the columns of the charts.

use std::time::Duration;

use cartwheel_checker::EventType;
use hdrhistogram::Histogram;

/// The width of a column in the shortest campaigns.
const MIN_WIDTH_NS: i64 = 31_250_000;
/// The maximum number of columns.
const MAX_COLUMNS: usize = 160;
/// Columns are merged until they average [`MIN_PER_COLUMN`] operations, but not below this number.
const MIN_COLUMNS: usize = 10;
const MIN_PER_COLUMN: u64 = 10;

/// A distribution of latencies, to `DIGITS` significant digits. Its maximum is exact.
#[derive(Clone, Debug)]
pub(crate) struct Latencies<const DIGITS: u8 = 3> {
    micros: Histogram<u64>,
    max_us: u64,
}

impl<const DIGITS: u8> Default for Latencies<DIGITS> {
    fn default() -> Self {
        Self { micros: Histogram::new(DIGITS).expect("at most five digits"), max_us: 0 }
    }
}

impl<const DIGITS: u8> Latencies<DIGITS> {
    pub(crate) fn record(&mut self, ms: f64) {
        let us = (ms * 1e3).round() as u64;
        self.micros.record(us).expect("the histogram grows to any latency in nanoseconds");
        self.max_us = self.max_us.max(us);
    }

    fn merge(&mut self, other: &Self) {
        self.micros.add(&other.micros).expect("the histogram grows to the other's range");
        self.max_us = self.max_us.max(other.max_us);
    }

    /// Adds the requests that clients would have sent every `interval` while they waited. This is
    /// HdrHistogram's correction for coordinated omission.
    pub(crate) fn corrected(&self, interval: Duration) -> Self {
        Self { micros: self.micros.clone_correct(interval.as_micros() as u64), ..*self }
    }

    pub(crate) fn count(&self) -> u64 {
        self.micros.len()
    }

    /// Returns a quantile in milliseconds, by the nearest-rank method; `None` without latencies.
    pub(crate) fn quantile_ms(&self, share: f64) -> Option<f64> {
        let us = self.micros.value_at_quantile(share).min(self.max_us);
        (!self.micros.is_empty()).then(|| us as f64 / 1e3)
    }
}

/// Operations by their time of completion, in columns of equal width from time 0. The width doubles
/// whenever the history outgrows the columns.
#[derive(Clone, Debug)]
pub(crate) struct Columns {
    width_ns: i64,
    pub(crate) all: Vec<Column>,
}

/// The operations that completed within one column.
#[derive(Clone, Debug, Default)]
pub(crate) struct Column {
    pub(crate) ok: u32,
    pub(crate) failed: u32,
    pub(crate) unknown: u32,
    /// The latencies of the successful operations.
    pub(crate) latencies: Latencies<2>,
}

impl Default for Columns {
    /// Returns empty columns for the first second.
    fn default() -> Self {
        let count = (1_000_000_000 / MIN_WIDTH_NS) as usize;
        Self { width_ns: MIN_WIDTH_NS, all: vec![Column::default(); count] }
    }
}

impl Columns {
    pub(crate) fn record(&mut self, time_ns: i64, outcome: EventType, latency_ms: Option<f64>) {
        while time_ns / self.width_ns >= MAX_COLUMNS as i64 {
            self.widen();
        }
        let at = (time_ns.max(0) / self.width_ns) as usize;
        self.all.resize_with(self.all.len().max(at + 1), Column::default);
        let column = &mut self.all[at];
        match outcome {
            EventType::Ok => {
                column.ok += 1;
                latency_ms.into_iter().for_each(|ms| column.latencies.record(ms));
            }
            EventType::Fail => column.failed += 1,
            EventType::Info | EventType::Invoke => column.unknown += 1,
        }
    }

    /// Returns columns that are wide enough for their rates and quantiles to mean something.
    pub(crate) fn smoothed(&self) -> Self {
        let total: u64 = self.all.iter().map(|column| u64::from(column.total())).sum();
        let max = ((total / MIN_PER_COLUMN) as usize).max(2 * MIN_COLUMNS);
        let mut smoothed = self.clone();
        while smoothed.all.len() > max {
            smoothed.widen();
        }
        smoothed
    }

    /// The time that the columns cover.
    pub(crate) fn seconds(&self) -> f64 {
        self.all.len() as f64 * self.width_ns as f64 / 1e9
    }

    fn widen(&mut self) {
        let merged = |pair: &[Column]| {
            let mut sum = Column::default();
            for column in pair {
                sum.ok += column.ok;
                sum.failed += column.failed;
                sum.unknown += column.unknown;
                sum.latencies.merge(&column.latencies);
            }
            sum
        };
        self.all = self.all.chunks(2).map(merged).collect();
        self.width_ns *= 2;
    }
}

impl Column {
    pub(crate) fn total(&self) -> u32 {
        self.ok + self.failed + self.unknown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_within_a_thousandth_and_the_maximum_is_exact() {
        let mut latencies = <Latencies>::default();
        assert_eq!(latencies.quantile_ms(0.5), None);
        (1..=10_000).for_each(|ms| latencies.record(f64::from(ms)));
        let median = latencies.quantile_ms(0.5).expect("a median");
        assert!((5_000.0..=5_005.0).contains(&median), "{median}");
        assert_eq!(latencies.quantile_ms(1.0), Some(10_000.0));
    }

    #[test]
    fn one_long_wait_stands_for_the_requests_that_it_held_back() {
        let mut latencies = <Latencies>::default();
        (0..199).for_each(|_| latencies.record(1.0));
        latencies.record(2_000.0);
        assert_eq!(latencies.quantile_ms(0.99), Some(1.0));
        let p99 = latencies.corrected(Duration::from_millis(250)).quantile_ms(0.99);
        assert!(p99.is_some_and(|ms| (1_490.0..1_510.0).contains(&ms)), "{p99:?}");
    }

    #[test]
    fn columns_of_a_night_are_few_and_keep_every_operation_in_its_place() {
        let mut columns = Columns::default();
        columns.record(0, EventType::Fail, None);
        for second in 0..36_000 {
            let ms = if second == 1 { 900.0 } else { 1.0 };
            columns.record(second * 1_000_000_000, EventType::Ok, Some(ms));
        }
        assert_eq!((columns.all.len(), columns.seconds()), (141, 141.0 * 256.0));
        let first = &columns.all[0];
        assert_eq!((first.ok, first.failed), (256, 1));
        assert_eq!(first.latencies.quantile_ms(1.0), Some(900.0));
        assert_eq!(columns.all.iter().map(Column::total).sum::<u32>(), 36_001);
    }
}
