//! Latency SLAs such as `p99.9<300ms` (the paper's §2.2), and their verdict.
//!
//! Latency is measured from the time at which a request was due. A request that fails or times out
//! misses the SLA, however early it ends.

use std::{collections::BTreeMap, fmt, str::FromStr, time::Duration};

use cartwheel_args::{format_duration, parse_duration};
use cartwheel_checker::{Verdict, writable::Stall};
use serde::{Deserialize, Serialize};

/// 100 %, in parts per million. Integers keep the number of allowed misses exact.
const ALL: u64 = 1_000_000;

/// An upper bound on a percentile of the latency.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Sla {
    /// The percentile in parts per million, above 0 and below [`ALL`].
    percentile_ppm: u64,
    bound: Duration,
}

/// The timing of one request of an open-loop client, on the cluster's clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) due: Duration,
    pub(super) sent: Duration,
    pub(super) ended: Duration,
    pub(super) is_ok: bool,
}

impl Sample {
    /// Returns the latency since the request was due; `None` if it failed or timed out.
    fn latency(&self) -> Option<Duration> {
        self.is_ok.then(|| self.ended.saturating_sub(self.due))
    }

    /// Whether the request overlaps a stall or its recovery period. That never helps to meet the
    /// SLA, and only turns a miss into an unknown verdict.
    ///
    /// Guarantees: "A node or client that its machine keeps from running, for lack of CPU time or
    /// because of a slow disk, counts as unreachable."
    fn overlaps(&self, stall: &Stall) -> bool {
        stall.from <= self.ended.as_nanos() as i64
            && self.due.as_nanos() as i64 <= stall.recovered()
    }
}

/// The requests of a campaign with an SLA.
#[derive(Debug, Default)]
pub struct Samples {
    /// The number of successful requests, by their latency in microseconds.
    latencies_us: BTreeMap<u64, u64>,
    /// The requests that were slow or failed.
    misses: Vec<Sample>,
    /// Whether the clients stopped before the time limit.
    pub(super) is_partial: bool,
    /// The stalls of the machine that the harness measured.
    pub stalls: Vec<Stall>,
}

impl Samples {
    /// Adds a request that is to be judged by `sla`.
    pub(super) fn record(&mut self, sla: Sla, sample: Sample) {
        if let Some(latency) = sample.latency() {
            *self.latencies_us.entry(latency.as_micros() as u64).or_default() += 1;
        }
        if sample.latency().is_none_or(|latency| latency >= sla.bound) {
            self.misses.push(sample);
        }
    }

    /// Returns the latency of the successful request with this rank, from 1 for the fastest.
    fn latency_us(&self, rank: u64) -> Option<u64> {
        let mut ranked = 0;
        self.latencies_us.iter().find_map(|(latency, count)| {
            ranked += count;
            (ranked >= rank).then_some(*latency)
        })
    }
}

/// Whether a campaign met its SLA.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct SlaResults {
    /// Valid if the SLA was met, invalid if it was missed, unknown if there is an `error`.
    #[serde(rename = "valid?")]
    pub valid: Verdict,
    /// The reason why the SLA is undecided.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The SLA, as `--sla` takes it.
    pub objective: String,
    /// The number of requests that were due.
    pub request_count: u64,
    /// The number of requests that succeeded, but not within the bound.
    pub slow_count: u64,
    /// The number of requests that failed or timed out.
    pub failed_count: u64,
    /// The number of slow or failed requests that the percentile allows.
    pub allowed_count: u64,
    /// The latency at the percentile in milliseconds. Failed requests rank last; `None` if the
    /// percentile falls on one of them.
    pub latency_ms: Option<f64>,
}

impl Sla {
    /// The latency that requests must stay below.
    pub fn bound(self) -> Duration {
        self.bound
    }

    /// Decides whether these requests met the SLA.
    ///
    /// The verdict is unknown if the clients were stopped early, if there are too few requests for
    /// the percentile (1,000 for p99.9), or if the SLA was missed only by requests that the
    /// harness sent late or that overlap a stall.
    pub fn judge(self, samples: &Samples) -> SlaResults {
        let misses = &samples.misses;
        let failed_count = misses.iter().filter(|sample| !sample.is_ok).count() as u64;
        let slow_count = misses.len() as u64 - failed_count;
        let request_count = samples.latencies_us.values().sum::<u64>() + failed_count;
        let allowed_count = request_count * (ALL - self.percentile_ppm) / ALL;
        let is_met = slow_count + failed_count <= allowed_count;

        let is_clusters_miss = |sample: &&Sample| {
            let is_miss = !sample.is_ok || sample.ended >= sample.sent + self.bound;
            is_miss && !samples.stalls.iter().any(|stall| sample.overlaps(stall))
        };
        let clusters_misses = misses.iter().filter(is_clusters_miss).count() as u64;
        let min_requests = ALL.div_ceil(ALL - self.percentile_ppm);
        let error = if samples.is_partial {
            Some(format!("the SLA {self} was not measured until the time limit"))
        } else if request_count < min_requests {
            Some(format!(
                "the SLA {self} needs at least {min_requests} requests, and there were \
                 {request_count}: raise --time-limit or --rate"
            ))
        } else if !is_met && clusters_misses <= allowed_count {
            Some(format!(
                "the SLA {self} was missed only while the machine stalled or the harness sent \
                 requests late: use a machine with less load, or lower --rate"
            ))
        } else {
            None
        };
        let valid = match (&error, is_met) {
            (Some(_), _) => Verdict::Unknown,
            (None, true) => Verdict::Valid,
            (None, false) => Verdict::Invalid,
        };
        let at_percentile = samples.latency_us(request_count - allowed_count);
        SlaResults {
            valid,
            error,
            objective: self.to_string(),
            request_count,
            slow_count,
            failed_count,
            allowed_count,
            latency_ms: at_percentile.map(|us| us as f64 / 1e3),
        }
    }
}

impl FromStr for Sla {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.strip_prefix('p').and_then(|rest| rest.split_once('<'));
        let (percentile, bound) =
            parts.ok_or("expected a percentile and a latency in quotes, such as 'p99.9<300ms'")?;
        let percentile = percentile.trim().parse::<f64>().ok();
        let percentile = percentile
            .filter(|percentile| (0.0001..=99.9999).contains(percentile))
            .ok_or("expected a percentile above 0 and below 100, such as p99.9")?;
        let bound = parse_duration(bound.trim())?;
        if bound.is_zero() {
            return Err("expected a latency above 0, such as 300ms".to_owned());
        }
        Ok(Self { percentile_ppm: (percentile * 1e4).round() as u64, bound })
    }
}

impl fmt::Display for Sla {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "p{}<{}", self.percentile_ppm as f64 / 1e4, format_duration(self.bound))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ok(send_delay_ms: u64, latency_ms: u64) -> Sample {
        let [due, sent, ended] = [0, send_delay_ms, latency_ms].map(Duration::from_millis);
        Sample { due, sent, ended, is_ok: true }
    }

    /// Judges `fast` requests of 5 ms and the `others` by the paper's SLA.
    fn judge(fast: usize, others: &[Sample], is_partial: bool) -> SlaResults {
        let requests = [&vec![ok(0, 5); fast], others].concat();
        let sla: Sla = "p99.9<300ms".parse().expect("an SLA");
        let mut samples = Samples { is_partial, ..Samples::default() };
        requests.into_iter().for_each(|request| samples.record(sla, request));
        sla.judge(&samples)
    }

    #[test]
    fn one_slow_or_failed_request_in_a_thousand_is_allowed_and_two_are_not() {
        let failed = Sample { is_ok: false, ..ok(0, 1) };
        for (others, valid, latency_ms) in [
            ([ok(0, 299), failed], Verdict::Valid, Some(299.0)),
            ([ok(0, 300), failed], Verdict::Invalid, Some(300.0)),
            ([ok(0, 900), ok(0, 400)], Verdict::Invalid, Some(400.0)),
            ([failed, failed], Verdict::Invalid, None),
        ] {
            let results = judge(998, &others, false);
            assert_eq!((results.valid, results.latency_ms), (valid, latency_ms), "{others:?}");
        }
    }

    #[test]
    fn too_few_requests_an_interruption_or_a_late_harness_give_unknown() {
        for (results, reason) in [
            (judge(0, &[], false), "needs at least 1000 requests"),
            (judge(999, &[], false), "needs at least 1000 requests"),
            (judge(1_000, &[], true), "until the time limit"),
            (judge(998, &[ok(500, 505); 2], false), "sent requests late"),
        ] {
            assert_eq!(results.valid, Verdict::Unknown);
            assert!(results.error.is_some_and(|error| error.contains(reason)), "{reason}");
        }
    }

    #[test]
    fn misses_during_a_stall_give_unknown_and_other_stalls_excuse_nothing() {
        let sla: Sla = "p50<300ms".parse().expect("an SLA");
        for (from_ms, valid) in [(100, Verdict::Unknown), (500, Verdict::Invalid)] {
            let from = from_ms * 1_000_000;
            let stalls = vec![Stall { from, to: 2 * from, cause: "cpu-wait".to_owned() }];
            let mut samples = Samples { stalls, ..Samples::default() };
            samples.record(sla, ok(0, 400));
            samples.record(sla, ok(0, 400));
            assert_eq!(sla.judge(&samples).valid, valid);
        }
    }

    #[test]
    fn slas_are_printed_as_typed_and_malformed_ones_are_refused() {
        for text in ["p99.9<300ms", "p50<2s", "p99.99<5ms"] {
            assert_eq!(text.parse::<Sla>().expect("an SLA").to_string(), text);
        }
        for text in ["p99.9", "99<1s", "p100<1s", "p0<1s", "pNaN<1s", "p99<300", "p99<0ms"] {
            assert!(text.parse::<Sla>().is_err(), "{text}");
        }
    }
}
