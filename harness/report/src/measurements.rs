//! Measurements: the figures by which `cartwheel compare` tells configurations apart.

use std::time::Duration;

use cartwheel_campaign::{
    executor::Results,
    words::{counted, millis, thousands},
};
use serde::{Deserialize, Serialize};

use super::{
    explained::{Explained, Row},
    history::History,
};

/// The fewest operations that give a p99.9, so that it rests on ten of them.
const MIN_FOR_P999: u64 = 10_000;

/// The object `measurements` in the `results.json` of a measured campaign. Fractions are from 0 to
/// 1, final reads are left out, and a figure that is not known is `null`.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Measurements {
    /// The additions that were acknowledged.
    pub acknowledged_count: u64,
    /// Those of them that were lost.
    pub lost_count: Option<u64>,
    /// The successful reads that missed a change which was acknowledged before they began. Lost
    /// additions do not count.
    pub stale_read_fraction: Option<f64>,
    /// The successful reads that undid what an earlier read had returned to their client.
    pub backward_read_fraction: Option<f64>,
    /// The fraction of the clients' time in which writes succeeded.
    pub write_availability: Option<f64>,
    /// The same for reads.
    pub read_availability: Option<f64>,
    /// The median latency of all operations, including those that failed.
    pub p50_ms: Option<f64>,
    /// Their 99th percentile, which also includes those that a waiting client did not send.
    pub p99_ms: Option<f64>,
    /// Their 99.9th percentile, likewise.
    #[serde(rename = "p99.9-ms")]
    pub p999_ms: Option<f64>,
    /// The time from the last fault and operation to the last change of a replica.
    pub last_change_ms: u64,
    /// The carts that were then left with differing owners or undelivered hints.
    pub unrepaired_cart_count: u64,
    /// The messages between replicas for reads and writes.
    pub request_messages_per_operation: Option<f64>,
    /// The messages for repair and catch-up.
    pub background_messages_per_operation: Option<f64>,
}

impl Measurements {
    /// Returns the figures of a campaign, if it was measured to its end.
    pub(crate) fn new(results: &Results<impl Explained>, history: &History) -> Option<Self> {
        let repair = results.repair?;
        let check = &results.judged.check;
        let totals = check.totals();
        let reads = history.staleness.reads;
        let operations = history.attempt_latencies.count();
        let mut latencies = history.attempt_latencies.clone();
        // With an SLA the clients run open loop, and omit nothing.
        if results.judged.ending.sla.is_none() {
            let seconds = history.availability.concurrency as f64 / results.rate as f64;
            latencies = latencies.corrected(Duration::from_secs_f64(seconds));
        }
        let ratio = |part: u64, whole: u64| (whole > 0).then(|| part as f64 / whole as f64);
        Some(Self {
            acknowledged_count: totals.acknowledged,
            lost_count: totals.lost,
            stale_read_fraction: ratio(reads.stale, reads.ok),
            backward_read_fraction: ratio(history.count_backward_reads(check.lost()), reads.ok),
            write_availability: history.availability.writes().fraction(),
            read_availability: history.availability.reads().fraction(),
            // The samples that the correction adds are all shorter, and would lower the median.
            p50_ms: history.attempt_latencies.quantile_ms(0.5),
            p99_ms: latencies.quantile_ms(0.99),
            p999_ms: if operations < MIN_FOR_P999 { None } else { latencies.quantile_ms(0.999) },
            last_change_ms: repair.last_change_ms,
            unrepaired_cart_count: repair.unrepaired_cart_count,
            request_messages_per_operation: results
                .messages
                .and_then(|messages| ratio(messages.request_count, operations)),
            background_messages_per_operation: results
                .messages
                .and_then(|messages| ratio(messages.background_count, operations)),
        })
    }

    /// The summary's rows for the figures that other campaigns lack.
    pub(crate) fn rows(&self) -> Vec<Row> {
        let mut rows = Vec::new();
        if let Some(fraction) = self.backward_read_fraction {
            rows.push((
                "monotonicity",
                format!("{:.2}% of reads went backwards", 100.0 * fraction),
            ));
        }
        if let Some((p50, p99)) = self.p50_ms.zip(self.p99_ms) {
            let text = format!("p50 {}, p99 {}, including failures", millis(p50), millis(p99));
            rows.push(("latency", text));
        }
        if let Some(requests) = self.request_messages_per_operation
            && let Some(background) = self.background_messages_per_operation
        {
            let text =
                format!("{requests:.1} per operation, and {background:.1} in the background");
            rows.push(("messages", text));
        }

        let ms = thousands(self.last_change_ms);
        let carts = counted(self.unrepaired_cart_count, "cart");
        rows.push((
            "repair",
            format!("last change {ms} ms after healing; {carts} left unrepaired"),
        ));
        rows
    }
}
