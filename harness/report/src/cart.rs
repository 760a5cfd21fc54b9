//! The report's view of the cart checker: its properties, stories and statistics.

use cartwheel_campaign::{
    executor::AdditionTraces,
    words::{counted, thousands},
};
use cartwheel_checker::{cart, writable::Writable};

use super::{
    diagnosis,
    explained::{Diagnosis, Explained, Row},
    history::History,
    property::{self, Property},
    timeline::Model,
};

impl Explained for cart::Results {
    const MODEL: Model = Model::Carts;

    fn properties(&self, history: &History, writable: &Writable) -> Vec<Property> {
        let mut properties = property::of_carts(self, history);
        // A history from another harness may say nothing about availability.
        if *writable != Writable::default() {
            properties.push(property::writable(writable, self.error.is_none()));
        }
        properties
    }

    fn diagnose(
        &self,
        history: &History,
        writable: &Writable,
        traces: &AdditionTraces,
    ) -> Diagnosis {
        diagnosis::of_carts(self, &writable.refused, history, traces)
    }

    fn lost(&self) -> &[String] {
        &self.lost
    }

    fn allows_stale_reads(&self) -> bool {
        !self.fresh_reads
    }

    fn details(&self) -> Vec<Row> {
        let acknowledged = thousands(self.acknowledged_count);
        let attempted = thousands(self.attempt_count);
        let carts = counted(self.cart_count, "cart");
        let mut rows =
            vec![("additions", format!("{acknowledged} of {attempted} acknowledged, in {carts}"))];

        if self.stale_count > 0 {
            let stale = counted(self.stale_count, "item");
            let worst = thousands(self.worst_stale_latency_ms);
            let allowed = if self.fresh_reads { "" } else { " (allowed in sloppy reads)" };
            rows.push((
                "staleness",
                format!("{stale} in stale reads, for up to {worst} ms{allowed}"),
            ));
        }
        let recovered = counted(self.recovered_count, "addition");
        rows.push((
            "recovered",
            format!("{recovered} with an unknown outcome took effect (allowed)"),
        ));
        rows
    }
}
