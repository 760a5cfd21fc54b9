//! The load generator, which records latencies in a histogram.
//!
//! In the *closed* loop every client waits for its answer before its next request: this measures
//! throughput, and latency as such clients see it. In the *open* loop operations are due at a fixed
//! rate whatever the cluster does, and latency counts from the moment at which an operation was
//! due, not from its request: a stall is felt by all operations that were due in it (no coordinated
//! omission).

use std::{
    cell::{Cell, RefCell},
    future::Future,
    time::{Duration, Instant},
};

use futures::future::join_all;
use hdrhistogram::Histogram;

use crate::bench::BenchArgs;

/// The longest latency that is recorded as it is, in nanoseconds: two minutes.
const MAX_LATENCY_NS: u64 = 120_000_000_000;
/// The default warm-up time.
pub(super) const WARM_UP: Duration = Duration::from_secs(2);

/// The load on a cluster.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    /// The number of clients, each with one operation in flight.
    pub(super) clients: usize,
    /// The number of operations due per second (open loop); `None` for the closed loop.
    pub(super) rate: Option<f64>,
    /// The time at the beginning in which nothing is measured.
    pub(super) warm_up: Duration,
    /// The time that is measured.
    pub(super) time: Duration,
}

impl Load {
    /// The load that the arguments ask for.
    pub(super) fn new(args: &BenchArgs, warm_up: Duration, time: Duration) -> Self {
        let rate = args.rate.map(|rate| rate as f64);
        Self { clients: args.clients as usize, rate, warm_up, time }
    }
}

/// The measurements of one load.
#[derive(Clone, Debug)]
pub(super) struct Measured {
    /// The time from the first operation that counts to the last answer.
    pub(super) elapsed: Duration,
    /// Latencies of operations that succeeded, in nanoseconds.
    pub(super) latencies: Histogram<u64>,
    /// The number of operations that failed, in the warm-up too.
    pub(super) failed: u64,
    /// The error of one of them.
    pub(super) failure: Option<String>,
}

impl Measured {
    /// Creates an empty measurement of an interval of this length.
    pub(super) fn new(elapsed: Duration) -> Self {
        let Ok(latencies) = Histogram::new_with_bounds(1, MAX_LATENCY_NS, 3) else {
            unreachable!("the bounds are valid constants")
        };
        Self { elapsed, latencies, failed: 0, failure: None }
    }

    /// Records the latency of a successful operation, or counts a failure.
    pub(super) fn record(&mut self, latency: Duration, result: Result<(), String>) {
        match result {
            Ok(()) => {
                let nanos = u64::try_from(latency.as_nanos()).unwrap_or(MAX_LATENCY_NS);
                self.latencies.saturating_record(nanos.max(1));
            }
            Err(error) => {
                self.failed += 1;
                self.failure = Some(error);
            }
        }
    }

    /// Operations that succeeded per second.
    pub(super) fn per_second(&self) -> f64 {
        self.latencies.len() as f64 / self.elapsed.as_secs_f64().max(f64::MIN_POSITIVE)
    }

    /// A quantile of the latencies, in milliseconds.
    pub(super) fn quantile_ms(&self, part: f64) -> f64 {
        self.latencies.value_at_quantile(part) as f64 / 1e6
    }
}

/// Generates the load. `operate` performs one operation of a client, which was due at the given
/// time. `warm` runs concurrently with the load once the warm-up has ended.
pub(super) async fn run<F: Future<Output = Result<(), String>>>(
    load: &Load,
    operate: impl Fn(usize, Instant) -> F,
    warm: impl AsyncFnOnce(),
) -> Measured {
    let began = Instant::now();
    let counted = began + load.warm_up;
    let end = began + load.warm_up + load.time;
    let due = Due { began, rate: load.rate, next: Cell::new(0) };
    let measured = RefCell::new(Measured::new(Duration::ZERO));
    let operate = &operate;
    let due = &due;
    let all = &measured;
    let clients = (0..load.clients).map(|client| async move {
        loop {
            let due = due.next().await;
            if due >= end {
                return;
            }
            let result = operate(client, due).await;
            if due >= counted || result.is_err() {
                all.borrow_mut().record(due.elapsed(), result);
            }
        }
    });
    let warming = async {
        tokio::time::sleep_until(counted.into()).await;
        warm().await;
    };
    futures::future::join(join_all(clients), warming).await;
    Measured { elapsed: counted.elapsed(), ..measured.into_inner() }
}

/// The due times of operations, which all clients share.
struct Due {
    began: Instant,
    rate: Option<f64>,
    next: Cell<u64>,
}

impl Due {
    async fn next(&self) -> Instant {
        let Some(rate) = self.rate else {
            // Answers that come at once must not keep the other clients waiting.
            tokio::task::coop::consume_budget().await;
            return Instant::now();
        };
        let number = self.next.replace(self.next.get() + 1);
        let due = self.began + Duration::from_secs_f64(number as f64 / rate.max(0.001));
        tokio::time::sleep_until(due.into()).await;
        due
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, time::Duration};

    use super::{Load, run};

    const MS: Duration = Duration::from_millis(1);

    #[tokio::test]
    async fn open_loop_has_no_coordinated_omission() {
        let load = Load { clients: 1, rate: Some(200.0), warm_up: Duration::ZERO, time: 500 * MS };
        let stalled = Cell::new(false);
        let measured = run(
            &load,
            |_, _| async {
                if !stalled.replace(true) {
                    tokio::time::sleep(300 * MS).await;
                }
                Ok(())
            },
            async || {},
        )
        .await;
        // Sixty operations were due in the stall; a loop that only looks at its own calls sees one.
        let slow = measured.latencies.len() - measured.latencies.count_between(0, 20_000_000);
        assert!(slow > 40, "{slow} of {} felt the stall", measured.latencies.len());
    }

    #[tokio::test]
    async fn closed_loop_has_one_request_in_flight_per_client() {
        let load = Load { clients: 3, rate: None, warm_up: 20 * MS, time: 1_000 * MS };
        let in_flight = Cell::new(0);
        let most = Cell::new(0);
        let warm = Cell::new(0);
        let measured = run(
            &load,
            |client, _| {
                let in_flight = &in_flight;
                let most = &most;
                async move {
                    in_flight.set(in_flight.get() + 1);
                    most.set(most.get().max(in_flight.get()));
                    tokio::time::sleep(MS).await;
                    in_flight.set(in_flight.get() - 1);
                    if client == 0 { Err("refused".to_owned()) } else { Ok(()) }
                }
            },
            async || warm.set(warm.get() + 1),
        )
        .await;
        assert_eq!((most.get(), warm.get()), (3, 1));
        assert!(measured.latencies.len() > 4 && measured.failed > 2);
        assert_eq!(measured.failure.as_deref(), Some("refused"));
        assert!(measured.quantile_ms(0.5) >= 1.0);
    }
}
