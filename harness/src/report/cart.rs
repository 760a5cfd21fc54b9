//! The report's view of the cart checker: its properties, stories and statistics.

use cartwheel_campaign::driver::AdditionTraces;
use cartwheel_checker::{cart, writable::Writable};

use super::{
    explained::{Explained, Row},
    history::History,
    property::{self, Property},
    story::{self, Story},
};
use crate::words::{counted, millis, thousands};

impl Explained for cart::Results {
    fn properties(&self, history: &History, writable: &Writable) -> Vec<Property> {
        let mut properties = property::of_carts(self, history);
        // A history from another harness may say nothing about availability.
        if *writable != Writable::default() {
            properties.push(property::writable(writable, self.error.is_none()));
        }
        properties
    }

    fn stories(
        &self,
        history: &History,
        writable: &Writable,
        traces: &AdditionTraces,
    ) -> Vec<Story> {
        story::stories(self, &writable.refused, history, traces)
    }

    fn times_ns(&self, history: &History, writable: &Writable) -> Vec<i64> {
        story::times_ns(self, &writable.refused, history)
    }

    fn longest_write_gap_ms(&self) -> Option<f64> {
        self.availability.longest_gap_ms
    }

    fn allows_stale_reads(&self) -> bool {
        !self.fresh_reads
    }

    fn details(&self, history: &History) -> Vec<Row> {
        let acknowledged = thousands(self.acknowledged_count);
        let attempted = thousands(self.attempt_count);
        let carts = counted(self.cart_count, "cart");
        let mut rows =
            vec![("additions", format!("{acknowledged} of {attempted} acknowledged, in {carts}"))];
        let quantiles = [("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999), ("max", 1.0)];
        let latency =
            |(name, share)| Some(format!("{name} {}", millis(history.latency_ms(share)?)));
        let latencies: Option<Vec<_>> = quantiles.into_iter().map(latency).collect();
        rows.extend(latencies.map(|all| ("latency", all.join(", ") + " (successful operations)")));
        let gap = self.availability.longest_gap_ms.map(millis);
        rows.extend(gap.map(|gap| ("longest gap", format!("{gap} without an acknowledged write"))));

        let stale = counted(self.stale_count, "addition");
        let worst = thousands(self.worst_stale_latency_ms);
        rows.push((
            "stale reads",
            format!("{stale}, for at most {worst} ms (allowed in sloppy reads)"),
        ));
        let own = thousands(self.read_your_writes_count);
        let seen = thousands(self.monotonic_reads_count);
        let sessions = format!("{own} read-your-writes and {seen} monotonic-reads violations");
        rows.push(("without token", sessions + " (allowed)"));
        let recovered = counted(self.recovered_count, "addition");
        rows.push((
            "recovered",
            format!("{recovered} with an unknown outcome took effect (allowed)"),
        ));
        rows
    }
}
