//! The load generator, which records latencies in a histogram.
//!
//! In the *closed* loop every client waits for its answer before its next request: this measures
//! throughput, and latency as such clients see it. In the *open* loop operations are due at a fixed
//! rate whatever the cluster does, and latency counts from the moment at which an operation was
//! due, not from its request: a stall is felt by all operations that were due in it (no coordinated
//! omission). Only the lateness of the generator's own timer is left out, up to 2 ms.
//!
//! No client takes another operation after the time limit. Those in flight end within their
//! timeout, and the backlog of an open loop is counted as *unsent*.

mod hot_carts;
mod http;
mod requests;
mod workload;

use std::{
    cell::{Cell, RefCell},
    future::Future,
    time::{Duration, Instant},
};

use cartwheel_environment::rng::Rng;
use futures::future::{LocalBoxFuture, join_all};
use hdrhistogram::Histogram;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use rand_distr::Zipf;

pub use http::HttpApi;
pub use requests::{Api, Outcome, Requests};
pub use workload::{Operation, Workload};

/// The longest latency that is recorded as it is, in nanoseconds: two minutes.
const MAX_LATENCY_NS: u64 = 120_000_000_000;
/// The longest delay that is blamed on the timer, which rounds up to a millisecond twice.
const MAX_TIMER_LAG: Duration = Duration::from_millis(2);

/// The load on a cluster.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// The number of clients, each with one operation in flight.
    pub clients: usize,
    /// The number of operations due per second (open loop); `None` for the closed loop.
    pub rate: Option<u64>,
    /// The time at the beginning in which nothing is measured.
    pub warm_up: Duration,
    /// The time that is measured.
    pub time: Duration,
}

impl Load {
    /// Returns the number of operations that are due within `time`; 0 for the closed loop.
    pub fn due_within(&self, time: Duration) -> u64 {
        let rate = u128::from(self.rate.unwrap_or(0));
        (time.as_nanos() * rate).div_ceil(Duration::from_secs(1).as_nanos()) as u64
    }
}

/// The measurements of one load.
#[derive(Clone, Debug)]
pub struct Measured {
    /// The time from the first operation that counts to the last answer.
    pub elapsed: Duration,
    /// Latencies of operations that succeeded, in nanoseconds.
    pub latencies: Histogram<u64>,
    /// The number of operations that failed, in the warm-up too.
    pub failed: u64,
    /// The error of one of them.
    pub failure: Option<String>,
    /// How many of the failed operations began in the warm-up.
    failed_in_warm_up: u64,
    /// The number of operations that were due, but found no free client within the time limit.
    pub unsent: u64,
    /// The mean time that a client spent after the warm-up in operations that failed.
    time_in_failures: Duration,
}

impl Measured {
    /// Creates an empty measurement of an interval of this length.
    pub fn new(elapsed: Duration) -> Self {
        let Ok(latencies) = Histogram::new_with_bounds(1, MAX_LATENCY_NS, 3) else {
            unreachable!("the bounds are valid constants")
        };
        Self {
            elapsed,
            latencies,
            failed: 0,
            failure: None,
            failed_in_warm_up: 0,
            unsent: 0,
            time_in_failures: Duration::ZERO,
        }
    }

    /// Records the latency of a successful operation, or counts a failure.
    pub fn record(&mut self, latency: Duration, result: &Outcome) {
        match result {
            Ok(()) => {
                let nanos = u64::try_from(latency.as_nanos()).unwrap_or(MAX_LATENCY_NS);
                self.latencies.saturating_record(nanos.max(1));
            }
            Err(error) => {
                self.failed += 1;
                self.failure = Some(error.clone());
            }
        }
    }

    /// Operations that succeeded per second.
    pub fn per_second(&self) -> f64 {
        self.latencies.len() as f64 / self.elapsed.as_secs_f64().max(f64::MIN_POSITIVE)
    }

    /// A quantile of the latencies, in milliseconds; `None` if no operation succeeded.
    pub fn quantile_ms(&self, part: f64) -> Option<f64> {
        (!self.latencies.is_empty()).then(|| self.latencies.value_at_quantile(part) as f64 / 1e6)
    }

    /// Whether any operation succeeded after the warm-up, and no more failed or stayed unsent.
    /// A closed loop sends few operations to a cluster that hangs, so the failures must also have
    /// taken less than half of the clients' time.
    pub fn is_valid(&self) -> bool {
        let unserved = self.failed - self.failed_in_warm_up + self.unsent;
        self.latencies.len() >= unserved.max(1) && self.time_in_failures < self.elapsed / 2
    }
}

/// Measures an operation on random keys. `on_warm` is called when the warm-up ends, and
/// `on_outcome` after every operation, with the time at which it was due.
pub fn measure<'a>(
    load: &'a Load,
    requests: &'a Requests<'a>,
    operation: Operation,
    on_warm: &'a dyn Fn(),
    on_outcome: &'a dyn Fn(Operation, Instant, &Outcome),
) -> LocalBoxFuture<'a, Measured> {
    let Workload { seed, keys, skew, reads_percent, .. } = requests.workload;
    let zipf = Zipf::new(keys as f64, skew).expect("there are keys, and the skew is not negative");
    let rng_of = |client| SmallRng::seed_from_u64(Rng::of(seed, client).bits());
    let rngs: Vec<_> = (0..load.clients as u64).map(rng_of).map(RefCell::new).collect();
    let operate = move |client: usize, due| {
        let mut rng = rngs[client].borrow_mut();
        // Rounding can exceed the range if the skew is close to 1.
        let key = (rng.sample(zipf) as u64).clamp(1, keys) - 1;
        let number = rng.random();
        let is_read = rng.random_ratio(reads_percent.into(), 100);
        let operation = if is_read { Operation::Get } else { operation };
        async move {
            let outcome = requests.operate(operation, key, number).await;
            on_outcome(operation, due, &outcome);
            outcome
        }
    };
    Box::pin(run(load, operate, on_warm))
}

/// Generates the load. `operate` performs one operation of a client, which was due at the given
/// time.
async fn run<F: Future<Output = Outcome>>(
    load: &Load,
    operate: impl Fn(usize, Instant) -> F,
    on_warm: impl FnOnce(),
) -> Measured {
    let began = Instant::now();
    let counted = began + load.warm_up;
    let end = began + load.warm_up + load.time;
    let total = load.due_within(end - began);
    let due = Due { began, end, rate: load.rate, total, next: Cell::new(0) };
    let measured = RefCell::new(Measured::new(Duration::ZERO));

    let operate = &operate;
    let due = &due;
    let all = &measured;
    let clients = (0..load.clients).map(|client| async move {
        let mut timer_lag = Duration::ZERO;
        while let Some(due) = due.next(&mut timer_lag).await {
            let sent = Instant::now();
            let is_warm = sent >= counted;
            let result = operate(client, due).await;
            if result.is_err() {
                let waited = sent.max(counted).elapsed();
                all.borrow_mut().time_in_failures += waited / load.clients as u32;
            }
            if is_warm || result.is_err() {
                let mut all = all.borrow_mut();
                all.failed_in_warm_up += u64::from(!is_warm);
                all.record(due.elapsed(), &result);
            }
        }
    });
    let warming = async {
        tokio::time::sleep_until(counted.into()).await;
        on_warm();
    };
    futures::future::join(join_all(clients), warming).await;
    Measured { elapsed: counted.elapsed(), unsent: total - due.next.get(), ..measured.into_inner() }
}

/// The due times of operations, which all clients share.
struct Due {
    began: Instant,
    end: Instant,
    rate: Option<u64>,
    /// The number of operations that are due before `end`.
    total: u64,
    next: Cell<u64>,
}

impl Due {
    /// Waits until an operation is due, and returns the time from which its latency counts, or
    /// `None` at the time limit. `timer_lag` is how far the timer has put this client behind its
    /// schedule, which also delays its next operations until it has caught up.
    async fn next(&self, timer_lag: &mut Duration) -> Option<Instant> {
        // Answers that come at once must not keep the other clients waiting.
        tokio::task::coop::consume_budget().await;
        let now = Instant::now();
        if now >= self.end {
            return None;
        }
        let Some(rate) = self.rate else { return Some(now) };

        if self.next.get() == self.total {
            tokio::time::sleep_until(self.end.into()).await;
            return None;
        }
        let number = self.next.replace(self.next.get() + 1);
        let due = self.began + Duration::from_secs_f64(number as f64 / rate as f64);
        if now < due {
            tokio::time::sleep_until(due.into()).await;
            *timer_lag = MAX_TIMER_LAG;
        }
        *timer_lag = due.elapsed().min(*timer_lag);
        Some(due + *timer_lag)
    }
}

#[cfg(test)]
mod tests {
    use std::{
        cell::Cell,
        time::{Duration, Instant},
    };

    use super::{Due, Load, MAX_TIMER_LAG, Measured, run};

    const MS: Duration = Duration::from_millis(1);

    #[tokio::test]
    async fn open_loop_has_no_coordinated_omission() {
        let load = Load { clients: 1, rate: Some(200), warm_up: Duration::ZERO, time: 500 * MS };
        let stalled = Cell::new(false);
        let measured = run(
            &load,
            |_, _| async {
                if !stalled.replace(true) {
                    tokio::time::sleep(300 * MS).await;
                }
                Ok(())
            },
            || {},
        )
        .await;
        // Sixty operations were due in the stall; a loop that only looks at its own calls sees one.
        let slow = measured.latencies.len() - measured.latencies.count_between(0, 20_000_000);
        let unsent = measured.unsent;
        assert!(slow + unsent > 40, "{slow} of 100 felt the stall, and {unsent} were not sent");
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
            || warm.set(warm.get() + 1),
        )
        .await;
        assert_eq!((most.get(), warm.get()), (3, 1));
        assert!(measured.latencies.len() > 4 && measured.failed > 2);
        assert_eq!(measured.failure.as_deref(), Some("refused"));
        assert!(measured.quantile_ms(0.5) >= Some(1.0));
    }

    #[tokio::test]
    async fn backlog_is_counted_instead_of_sent_after_the_time_limit() {
        let load = Load { clients: 2, rate: Some(1_000), warm_up: Duration::ZERO, time: 50 * MS };
        let outlast_the_limit = |_, _| async {
            tokio::time::sleep(load.time).await;
            Ok(())
        };
        let measured = run(&load, outlast_the_limit, || {}).await;
        let sent = measured.latencies.len();
        assert!(sent <= 2, "two clients sent {sent} operations");
        assert_eq!(sent + measured.unsent, 50);
        assert!(!measured.is_valid());
    }

    #[tokio::test]
    async fn idle_clients_do_not_wait_for_turns_after_the_time_limit() {
        // The last client's turn would come after more than a quarter of an hour.
        let load = Load { clients: 1_000, rate: Some(1), warm_up: Duration::ZERO, time: 50 * MS };
        let running = run(&load, |_, _| async { Ok(()) }, || {});
        let measured = tokio::time::timeout(120_000 * MS, running).await.expect("the load ends");
        assert_eq!(measured.latencies.len() + measured.unsent, 1);
    }

    #[test]
    fn measurement_is_valid_if_at_least_half_succeeded_after_the_warm_up() {
        let mut measured = Measured::new(MS);
        assert!(!measured.is_valid());
        assert_eq!(measured.quantile_ms(0.99), None);

        measured.record(MS, &Ok(()));
        measured.record(MS, &Err("refused".to_owned()));
        assert!(measured.is_valid());
        measured.unsent = 1;
        assert!(!measured.is_valid());
        measured.failed_in_warm_up = 1;
        assert!(measured.is_valid());
    }

    #[tokio::test]
    async fn closed_loop_is_invalid_if_the_cluster_hangs_after_many_successes() {
        let load = Load { clients: 2, rate: None, warm_up: Duration::ZERO, time: 1_000 * MS };
        let began = Instant::now();
        let sent = Cell::new(0);
        let hang_after_twenty = |_, _| async {
            if sent.replace(sent.get() + 1) < 20 {
                return Ok(());
            }
            tokio::time::sleep(load.time + 10 * began.elapsed()).await;
            Err("timed out".to_owned())
        };
        let measured = run(&load, hang_after_twenty, || {}).await;
        assert!(!measured.is_valid(), "{} of {} failed", measured.failed, sent.get());
    }

    #[tokio::test]
    async fn only_the_lag_of_the_timer_is_left_out_of_a_latency() {
        let began = Instant::now();
        let end = began + 600_000 * MS;
        let due = Due { began, end, rate: Some(20), total: 2, next: Cell::new(0) };
        let mut lag = Duration::ZERO;
        assert_eq!(due.next(&mut lag).await, Some(began), "an overdue operation needs no timer");

        // On a stalled machine, the second operation may be overdue as well.
        let mut second = std::pin::pin!(due.next(&mut lag));
        if futures::FutureExt::now_or_never(&mut second).is_none() {
            let left_out = second.await.expect("an operation") - (began + 50 * MS);
            assert!(!left_out.is_zero() && left_out <= MAX_TIMER_LAG, "{left_out:?}");
        }
    }
}
