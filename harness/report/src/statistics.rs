//! Statistics: the figures by which campaigns with different quorums or stores are compared.

use cartwheel_campaign::{
    executor::{Judged, SlaResults, WriteGapResults},
    words::{counted, millis, percent, seconds, thousands},
    workload::VersionCounts,
};
use cartwheel_checker::{Verdict, writable::ClientKind};
use serde::Serialize;

use super::{
    explained::{Explained, Row},
    history::{History, aggregates::Latencies, staleness::Reads},
    property::{Property, Status},
};

/// The object `statistics` of `results.json`. It has the same keys for every workload; a figure
/// that was not measured is `null`. Fractions are from 0 to 1, and final reads are left out.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Statistics {
    acknowledged_count: u64,
    lost_count: Option<u64>,
    /// The cart items whose removal was acknowledged.
    removed_count: Option<u64>,
    /// The fraction of the clients' time in which writes succeeded. For carts, it covers the sloppy
    /// clients that may fail over.
    write_availability: Option<f64>,
    strict_write_availability: Option<f64>,
    pinned_write_availability: Option<f64>,
    /// The fraction of the time in which cart reads succeeded, for the same clients.
    read_availability: Option<f64>,
    longest_write_gap_ms: Option<f64>,
    /// The fraction of successful cart reads in which the store missed an addition or a removal
    /// that had been acknowledged before they began, whatever the session made of it. Lost
    /// additions do not count.
    stale_read_fraction: Option<f64>,
    /// The fraction of successful cart reads that said they were degraded.
    degraded_read_fraction: Option<f64>,
    latency_ms: Option<Percentiles>,
    read_latency_ms: Option<Percentiles>,
    write_latency_ms: Option<Percentiles>,
    #[serde(skip)]
    reads: Reads,
    /// `read_availability` in words.
    #[serde(skip)]
    readable: Option<String>,
}

/// Percentiles of the latency of successful operations, in milliseconds.
#[derive(Clone, Copy, Debug, Serialize)]
struct Percentiles {
    p50: f64,
    p99: f64,
    #[serde(rename = "p99.9")]
    p999: f64,
    max: f64,
}

impl Statistics {
    /// Computes the statistics of a history and its checker's results.
    pub(crate) fn new(check: &impl Explained, history: &History) -> Self {
        let totals = check.totals();
        let reads = history.staleness.reads;
        let fraction = |part: u64, whole: u64| (whole > 0).then(|| part as f64 / whole as f64);
        let availability = |kind| history.availability.cart_writes.get(&kind)?.fraction();
        Self {
            acknowledged_count: totals.acknowledged,
            lost_count: totals.lost,
            removed_count: history.staleness.removed_count(),
            write_availability: history.availability.writes().fraction(),
            strict_write_availability: availability(ClientKind::Strict),
            pinned_write_availability: availability(ClientKind::Pinned),
            read_availability: history.availability.reads().fraction(),
            longest_write_gap_ms: history.availability.longest_gap_ms,
            stale_read_fraction: fraction(reads.stale, reads.ok),
            degraded_read_fraction: reads.degraded.and_then(|count| fraction(count, reads.ok)),
            latency_ms: Percentiles::of(&history.latencies),
            read_latency_ms: Percentiles::of(&history.read_latencies),
            write_latency_ms: Percentiles::of(&history.write_latencies),
            reads,
            readable: history.availability.reads().percent().map(|share| {
                format!("readable {share} of the time {}; ", history.availability.limit())
            }),
        }
    }

    /// The summary's row on cart reads; `None` if none succeeded.
    pub(crate) fn reads(&self) -> Option<Row> {
        let Reads { ok, stale, degraded } = self.reads;
        let mut text = self.readable.clone().unwrap_or_default();
        text += &format!("{} of {} were stale", percent(stale, ok), thousands(ok));
        text.extend(degraded.map(|count| format!(", {} degraded", percent(count, ok))));
        (ok > 0).then_some(("reads", text))
    }

    /// The rows that `--verbose` prints in addition to those of the checker.
    pub(crate) fn details(&self) -> Vec<Row> {
        let mut rows = Vec::new();
        if self.read_latency_ms.is_none() && self.write_latency_ms.is_none() {
            rows.extend(self.latency_ms.map(|latency| ("latency", latency.text())));
        }
        rows.extend(self.read_latency_ms.map(|latency| ("read latency", latency.text())));
        rows.extend(self.write_latency_ms.map(|latency| ("write latency", latency.text())));
        let removed = self.removed_count.map(|count| counted(count, "addition"));
        let how = "in acknowledged removal requests, each of which may name several";
        rows.extend(removed.map(|additions| ("removed", format!("{additions} {how}"))));
        rows
    }
}

impl Percentiles {
    fn of(latencies: &Latencies) -> Option<Self> {
        let at = |share| latencies.quantile_ms(share);
        Some(Self { p50: at(0.5)?, p99: at(0.99)?, p999: at(0.999)?, max: at(1.0)? })
    }

    fn text(self) -> String {
        let [p50, p99, p999, max] = [self.p50, self.p99, self.p999, self.max].map(millis);
        format!("p50 {p50}, p99 {p99}, p99.9 {p999}, max {max}")
    }
}

/// The shares of reads by the number of versions that they returned; `None` without reads.
pub(crate) fn versions(counts: &VersionCounts) -> Option<Row> {
    let total = counts.reads().iter().sum();
    let [one, two, three, more] = counts.reads().map(|reads| percent(reads, total));
    let reads = counted(total, "read");
    let text = format!("{one} of {reads} saw one version, {two} two, {three} three, {more} more");
    (total > 0).then_some(("siblings", text))
}

/// The properties of `--sla` and `--max-write-gap`, as far as the campaign has these flags.
pub(crate) fn objectives<C>(judged: &Judged<C>) -> impl Iterator<Item = Property> {
    judged.ending.sla.iter().map(sla).chain(judged.write_gap.iter().map(write_gap))
}

fn write_gap(results: &WriteGapResults) -> Property {
    let limit = millis(results.limit_ms as f64);
    let gaps = counted(results.exceeded_count, "gap");
    let (status, outcome) = match results.valid {
        Verdict::Valid => (Status::Holds, format!("no gap between writes exceeded {limit}")),
        Verdict::Invalid => (Status::Violated, format!("{gaps} between writes exceeded {limit}")),
        Verdict::Unknown => {
            (Status::Unknown, format!("the limit of {limit} between writes is undecided"))
        }
    };
    let longest = millis(results.longest_ms);
    let from = seconds(results.longest_from_ns);
    let sentence = format!("{outcome}: the longest lasted {longest}, from {from}");
    Property {
        claim: "gaps between acknowledged writes stayed within their limit",
        status,
        sentence,
    }
}

fn sla(results: &SlaResults) -> Property {
    let SlaResults { objective, .. } = results;
    let (status, outcome) = match results.valid {
        Verdict::Valid => (Status::Holds, "met"),
        Verdict::Invalid => (Status::Violated, "missed"),
        Verdict::Unknown => (Status::Unknown, "unknown"),
    };
    let latency = results.latency_ms.map(|ms| format!(" at {}", millis(ms))).unwrap_or_default();
    let requests = counted(results.request_count, "request");
    let [slow, failed, allowed] =
        [results.slow_count, results.failed_count, results.allowed_count].map(thousands);
    let sentence = format!(
        "SLA {objective} {outcome}{latency}: {slow} slow and {failed} failed of {requests}, \
         {allowed} allowed"
    );
    Property { claim: "latency met the SLA", status, sentence }
}

#[cfg(test)]
mod tests {
    use cartwheel_checker::{
        Event, EventType,
        cart::{self, CartValue, Item, Shown},
    };

    use super::*;

    #[test]
    fn reads_are_stale_only_if_they_miss_what_was_acknowledged_before_they_began() {
        let item = Item::new("a", "milk", 1);
        let add = CartValue::Add { cart: "c".into(), item: item.clone() };
        let cancel = CartValue::Cancel { cart: "c".into(), add_ids: vec!["a".into()] };
        let read = |outcome, items: &[Item]| {
            let value = |items| CartValue::Read { cart: "c".into(), items };
            let invoke = Event::cart(EventType::Invoke, 1, value(None));
            let shown = Shown { is_degraded: items.is_empty(), ..Shown::default() };
            let shown = (outcome == EventType::Ok).then(|| Box::new(shown));
            [invoke, Event { shown, ..Event::cart(outcome, 1, value(Some(items.to_vec()))) }]
        };
        // After each step of the writer, one read returns the item and one does not.
        let mut events = Vec::new();
        for write in [add, cancel] {
            for step in [EventType::Invoke, EventType::Ok] {
                events.push(Event::cart(step, 0, write.clone()));
                events.extend(read(EventType::Ok, std::slice::from_ref(&item)));
                events.extend(read(EventType::Ok, &[]));
            }
        }
        events.extend(read(EventType::Fail, &[]));
        events.extend(read(EventType::Ok, &[]).map(Event::with_final));
        let timed = |(event, index): (Event, u64)| event.at(index, index as i64 * 1_000_000);
        let events: Vec<_> = events.into_iter().zip(0..).map(timed).collect();
        let statistics = Statistics::new(&cart::check(&events), &History::new(events, &[]));
        assert_eq!(statistics.stale_read_fraction, Some(2.0 / 8.0));
        let row =
            "readable 90.00% of the time at any latency; 25.00% of 8 were stale, 50.00% degraded";
        assert_eq!(statistics.reads(), Some(("reads", row.to_owned())));
        assert_eq!(statistics.read_availability, Some(0.9));
        assert_eq!(statistics.removed_count, Some(1));
        assert_eq!(statistics.read_latency_ms.map(|latency| latency.max), Some(1.0));
        assert_eq!(statistics.write_latency_ms.map(|latency| latency.p50), Some(5.0));
    }
}
