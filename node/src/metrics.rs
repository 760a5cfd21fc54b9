//! Metrics of a node, read at `/metrics`.
//!
//! Hot paths use cached metric handles instead of looking metrics up by name.

use std::{sync::OnceLock, time::Duration};

use cartwheel_protocol::{
    Compared, Freed,
    request::{OperationKind, Refusal, Response},
};
use metrics::{
    Counter, Histogram, counter, describe_counter, describe_gauge, describe_histogram, histogram,
};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};

/// Histogram bucket bounds for durations, in seconds.
const SECONDS: &[f64] =
    &[0.000_25, 0.000_5, 0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.5, 2.0, 10.0];

/// Returns the global Prometheus recorder, installing it on the first call. Returns `None` if the
/// embedding process has installed its own recorder.
pub(crate) fn recorder() -> Option<&'static PrometheusHandle> {
    static RECORDER: OnceLock<Option<PrometheusHandle>> = OnceLock::new();
    RECORDER
        .get_or_init(|| {
            let recorder = PrometheusBuilder::new()
                .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), SECONDS)
                .ok()?
                .build_recorder();
            let handle = recorder.handle();
            metrics::set_global_recorder(recorder).ok()?;
            describe();
            Some(handle)
        })
        .as_ref()
}

/// Metrics of one Prometheus type.
#[derive(Clone, Copy, Debug)]
pub struct MetricGroup {
    /// The type, as a heading.
    pub title: &'static str,
    /// The name and help text of each metric.
    pub metrics: &'static [(&'static str, &'static str)],
}

/// All metrics that a node exports.
pub const METRICS: [MetricGroup; 3] = [
    MetricGroup { title: "Counters", metrics: COUNTERS },
    MetricGroup { title: "Gauges", metrics: GAUGES },
    MetricGroup { title: "Histograms", metrics: HISTOGRAMS },
];

const COUNTERS: &[(&str, &str)] = &[
    ("cartwheel_requests_total", "Client requests answered, by kind and outcome"),
    (
        "cartwheel_http_responses_total",
        "HTTP responses except to probes, by route template (or other) and error code (or ok)",
    ),
    ("cartwheel_degraded_reads_total", "Sloppy reads answered with too few owners or zones"),
    ("cartwheel_shared_additions_total", "Cart additions acknowledged in a change with others"),
    ("cartwheel_steps_total", "Inputs processed by the protocol state machines"),
    ("cartwheel_prefetches_total", "Records read on other threads because the disk was slow"),
    ("cartwheel_commit_steps_total", "Protocol steps made durable by group commit"),
    ("cartwheel_commit_bytes_total", "Bytes made durable by group commit"),
    ("cartwheel_messages_sent_total", "Replication messages sent to peers"),
    ("cartwheel_messages_received_total", "Replication messages received from peers"),
    ("cartwheel_gossip_sent_total", "Gossip and other membership messages sent"),
    (
        "cartwheel_dropped_total",
        "Requests, messages and pages dropped because a queue was full or late, by queue",
    ),
    (
        "cartwheel_unconnected_total",
        "Messages dropped because the peer was not connected, by queue",
    ),
    ("cartwheel_suspicions_total", "Times the failure detector suspected a peer"),
    ("cartwheel_false_suspicions_total", "Suspicions of a peer whose connection was never lost"),
    (
        "cartwheel_layout_disagreements_total",
        "Gossip messages with a different layout under the same layout number",
    ),
    (
        "cartwheel_mistaken_peers_total",
        "Connections closed because the wrong node or an older incarnation answered",
    ),
    ("cartwheel_corrupt_records_total", "Records with a checksum mismatch"),
    ("cartwheel_exchanges_total", "Anti-entropy exchanges of Merkle trees, by outcome"),
    ("cartwheel_repaired_keys_total", "Keys that anti-entropy found to differ between replicas"),
    ("cartwheel_reap_rounds_total", "Garbage collection rounds completed by this node"),
    ("cartwheel_reap_given_up_total", "Pages in which garbage collection skipped keys"),
    ("cartwheel_reaped_total", "Data freed on this node by garbage collection, by kind"),
    ("cartwheel_undecodable_total", "Connections closed because of undecodable data"),
    ("cartwheel_connections_refused_total", "RPC connections refused or with a failed handshake"),
    ("cartwheel_connections_evicted_total", "Connections evicted for others, by port"),
    ("cartwheel_log_lines_dropped_total", "Log lines lost because standard error hung or failed"),
    (
        "cartwheel_slow_readers_closed_total",
        "Connections closed because they did not read their responses while memory was short",
    ),
    ("cartwheel_overloaded_requests_total", "Client requests refused as overloaded"),
    ("cartwheel_overloaded_batches_total", "Batches of peer messages dropped as overloaded"),
    ("cartwheel_background_pages_total", "Pages of background work processed"),
    ("cartwheel_background_pages_held_total", "Pages of background work delayed by throttling"),
];

const GAUGES: &[(&str, &str)] = &[
    ("cartwheel_tree_partitions_left", "Partitions whose Merkle trees are still being built"),
    (
        "cartwheel_most_clock_entries",
        "Entries in the largest vector clock written since the node started",
    ),
    ("cartwheel_hints", "Hints awaiting handoff: one per record and owner that lacks it"),
    ("cartwheel_members", "Members in the newest layout known to the node"),
    ("cartwheel_layout", "Number of the newest layout known to the node"),
    ("cartwheel_build_info", "Always 1; the version is in the label"),
    ("cartwheel_cluster_time_known", "1 while the node has an agreed cluster time"),
    ("cartwheel_clock_skew_seconds", "The node's wall clock minus the cluster's time"),
    (
        "cartwheel_certificate_expiry_timestamp_seconds",
        "Unix time at which a certificate expires, by certificate: node or ca",
    ),
    (
        "cartwheel_token_expiry_timestamp_seconds",
        "Unix time at which the next valid access token expires, or 0 if none does",
    ),
    ("cartwheel_problems", "Problems that need an operator, which `cartwheel status` describes"),
    ("cartwheel_connections", "Open connections from peers and clients"),
    ("cartwheel_suspected", "Suspected peers that are disconnected or silent for 5 s"),
    ("cartwheel_unreachable_members", "Members whose links have been down or flapping for 5 s"),
    (
        "cartwheel_reap_completed_timestamp_seconds",
        "Unix time of the node's last complete garbage collection run, or 0",
    ),
    (
        "cartwheel_expiry_overdue",
        "1 at the first member, if no expiry run was complete for 3 intervals",
    ),
    ("cartwheel_pending", "Requests in flight"),
    ("cartwheel_background_allowance", "Speed of background work, as a fraction of full speed"),
    ("cartwheel_foreground_seconds", "95th percentile of recent latency, by kind"),
    ("cartwheel_foreground_usual_seconds", "95th percentile of baseline latency, by kind"),
    ("cartwheel_store_bytes", "Size of the store on disk"),
    ("cartwheel_store_reclaimable_bytes", "Upper bound on removed data yet to be freed"),
    ("cartwheel_free_bytes", "Free disk space"),
    ("cartwheel_free_space_reserve_bytes", "Free disk space below which client writes are refused"),
    ("cartwheel_memory_budget_bytes", "Memory budget of the node (--memory)"),
    (
        "cartwheel_memory_waiting_limit_bytes",
        "Limit on queued bytes, above which client requests are refused as overloaded",
    ),
    (
        "cartwheel_memory_bytes",
        "Memory by part: reserved for the cache, in use for all other parts",
    ),
    ("cartwheel_commit_running_seconds", "Age of the commit in progress"),
    ("cartwheel_short_of_space", "1 while client writes are refused for lack of disk space"),
];

const HISTOGRAMS: &[(&str, &str)] = &[
    ("cartwheel_request_seconds", "Request latency from a shard's inbox to the reply, by kind"),
    ("cartwheel_commit_seconds", "Duration of one storage engine commit"),
];

fn describe() {
    COUNTERS.iter().for_each(|(name, help)| describe_counter!(*name, *help));
    GAUGES.iter().for_each(|(name, help)| describe_gauge!(*name, *help));
    HISTOGRAMS.iter().for_each(|(name, help)| describe_histogram!(*name, *help));
}

/// The kinds of client requests with their labels, in discriminant order.
const KINDS: [(OperationKind, &str); 7] = [
    (OperationKind::Get, "get"),
    (OperationKind::GetLocal, "get-local"),
    (OperationKind::AcceptLoss, "accept-loss"),
    (OperationKind::Put, "put"),
    (OperationKind::Delete, "delete"),
    (OperationKind::Change, "change"),
    (OperationKind::Restore, "restore"),
];

/// Outcome of a request, as a label.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Outcome {
    Ok,
    Invalid,
    Unavailable,
    Overloaded,
    Node,
    DiskFull,
}

impl Outcome {
    const ALL: [&'static str; 6] =
        ["ok", "invalid", "unavailable", "overloaded", "node", "disk-full"];

    fn of(response: &Response) -> Self {
        match response {
            Response::Found { .. } | Response::Held { .. } | Response::Written { .. } => Self::Ok,
            Response::Refused(refusal) => match refusal {
                Refusal::Unavailable { .. } | Refusal::OwnersSilent { .. } => Self::Unavailable,
                Refusal::Overloaded | Refusal::DiskStalled => Self::Overloaded,
                Refusal::NotReady | Refusal::Corrupt => Self::Node,
                Refusal::DiskFull => Self::DiskFull,
                Refusal::KeyEmpty
                | Refusal::NotCorrupt
                | Refusal::KeyTooLong(_)
                | Refusal::ValueTooLong(_)
                | Refusal::SkuLength(_)
                | Refusal::AttributesLength(_)
                | Refusal::UnknownBucket
                | Refusal::WrongKind(_)
                | Refusal::Quantity(_)
                | Refusal::CartFull(_)
                | Refusal::TooManyCancels { .. }
                | Refusal::TooManyAdditions(_)
                | Refusal::UncoveredEntry
                | Refusal::TooManySiblings(_)
                | Refusal::ForeignContext
                | Refusal::TooOld(_)
                | Refusal::Closed
                | Refusal::OtherRestore
                | Refusal::Quorum { .. }
                | Refusal::StrictQuorum { .. }
                | Refusal::TooFewZones { .. } => Self::Invalid,
            },
        }
    }
}

/// Counters of requests by kind and outcome, and their latencies.
#[derive(Clone)]
pub(crate) struct RequestMetrics {
    kinds: Vec<(Vec<Counter>, Histogram)>,
    degraded_reads: Counter,
}

impl RequestMetrics {
    pub(crate) fn new() -> Self {
        let outcomes = |kind: &'static str| {
            let name = "cartwheel_requests_total";
            let count = |outcome| counter!(name, "kind" => kind, "outcome" => outcome);
            Outcome::ALL.into_iter().map(count).collect()
        };
        let seconds = |kind: &'static str| histogram!("cartwheel_request_seconds", "kind" => kind);
        let kinds = KINDS.map(|(_, kind)| (outcomes(kind), seconds(kind)));
        Self { kinds: kinds.into(), degraded_reads: counter!("cartwheel_degraded_reads_total") }
    }

    pub(crate) fn record_response(&self, kind: OperationKind, response: &Response, took: Duration) {
        let (outcomes, seconds) = &self.kinds[kind as usize];
        outcomes[Outcome::of(response) as usize].increment(1);
        seconds.record(took);
        if matches!(response, Response::Found { degraded: true, .. }) {
            self.degraded_reads.increment(1);
        }
    }
}

/// Metrics of one shard.
pub(crate) struct ShardMetrics {
    requests: RequestMetrics,
    steps: Counter,
    /// Anti-entropy exchanges by outcome: equal, different or abandoned.
    exchanges: [Counter; 3],
    repaired: Counter,
    dropped_messages: Counter,
    dropped_pages: Counter,
    /// Records, cancelled add_ids, clock entries and bytes that reap rounds have freed.
    reaped: [Counter; 4],
}

impl ShardMetrics {
    pub(crate) fn new() -> Self {
        let steps = counter!("cartwheel_steps_total");
        let exchanges = ["equal", "differed", "missed"]
            .map(|outcome| counter!("cartwheel_exchanges_total", "outcome" => outcome));
        let repaired = counter!("cartwheel_repaired_keys_total");
        let requests = RequestMetrics::new();
        let dropped_messages = dropped("messages");
        let dropped_pages = dropped("pages");
        let reaped = ["records", "cancelled", "clock-entries", "bytes"]
            .map(|kind| counter!("cartwheel_reaped_total", "kind" => kind));
        Self { requests, steps, exchanges, repaired, dropped_messages, dropped_pages, reaped }
    }

    /// Adds the data freed by a reap round to the counters.
    pub(crate) fn reaped(&self, freed: &Freed) {
        let kinds = [freed.records, freed.cancelled, freed.clock_entries, freed.bytes];
        self.reaped.iter().zip(kinds).for_each(|(counter, count)| counter.increment(count));
    }

    pub(crate) fn compared(&self, outcome: Compared) {
        let [equal, differed, missed] = &self.exchanges;
        match outcome {
            Compared::Equal => equal.increment(1),
            Compared::Missed => missed.increment(1),
            Compared::Differed(keys) => {
                differed.increment(1);
                self.repaired.increment(keys.into());
            }
        }
    }

    pub(crate) fn record_response(&self, kind: OperationKind, response: &Response, took: Duration) {
        self.requests.record_response(kind, response, took);
    }

    /// Counts a message that was dropped because too many inputs wait for the disk.
    pub(crate) fn dropped_message(&self) {
        self.dropped_messages.increment(1);
    }

    /// Counts a page request that was dropped because the queue was full.
    pub(crate) fn dropped_page(&self) {
        self.dropped_pages.increment(1);
    }

    pub(crate) fn turn(&self, inputs: usize) {
        self.steps.increment(inputs as u64);
    }
}

/// Returns the counter of items dropped because `queue` was full.
pub(crate) fn dropped(queue: &'static str) -> Counter {
    counter!("cartwheel_dropped_total", "queue" => queue)
}

/// Counter of messages dropped because the peer was not connected.
pub(crate) fn unconnected(queue: &'static str) -> Counter {
    counter!("cartwheel_unconnected_total", "queue" => queue)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_and_outcomes_are_in_the_order_of_their_numbers() {
        for (number, (kind, _)) in KINDS.into_iter().enumerate() {
            assert_eq!(kind as usize, number);
        }
        assert_eq!(Outcome::ALL[Outcome::Node as usize], "node");
        assert_eq!(Outcome::ALL[Outcome::DiskFull as usize], "disk-full");
        assert_eq!(Outcome::ALL[Outcome::Unavailable as usize], "unavailable");
    }
}
