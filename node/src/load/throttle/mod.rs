//! Throttle: slows background work down when foreground latency rises (Dynamo paper §6.5).
//!
//! Shards do background work in pages, with a pause after each. Ten times per second a feedback
//! [`controller`] compares foreground latency with its baseline and sets an *allowance* between a
//! floor and 1, by which all pauses are divided. The foreground consists of the requests that this
//! node coordinates and the replica writes that it persists for other coordinators.
//!
//! The throttle applies to hinted handoff, catch-up, corruption scans, anti-entropy, and the pages
//! that peers request. The request path touches only atomics.

mod controller;
mod latencies;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;

use self::{
    controller::{Controller, Limits, Tick},
    latencies::Meter,
};
use crate::config::NodeConfig;

/// Interval at which the allowance is set.
const TICK: Duration = Duration::from_millis(100);
/// Maximum extension of a pause. It is bounded because durability depends on timely repair.
const MAX_EXTRA_PAUSE_MS: u32 = 1_000;
/// Pause after serving a page to a peer, at an allowance of 0.5.
const PAGE_GAP: Duration = Duration::from_millis(2);
/// Foreground latency above which background work is throttled, as a multiple of the baseline.
const MAX_SLOWDOWN: f64 = 1.5;
/// The fixed-point representation of an allowance of 1.
const FULL_SPEED: u32 = 1 << 16;

/// A kind of foreground work. Each kind has its own latency baseline.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Foreground {
    /// A client's read, from its arrival to its reply.
    Read,
    /// A client's write.
    Write,
    /// A replica write for another coordinator, from its arrival until it is durable.
    Copy,
}

impl Foreground {
    /// All kinds, with their names in status counters and metrics.
    pub(crate) const ALL: [(Self, &'static str); 3] =
        [(Self::Read, "read"), (Self::Write, "write"), (Self::Copy, "copy")];
}

/// The node's throttle, shared by its shards, router and controller.
pub(crate) struct Throttle {
    meters: [Meter; 3],
    /// The allowance as a fixed-point fraction of [`FULL_SPEED`].
    allowance: AtomicU32,
    /// Number of pages of background work.
    pages: AtomicU64,
    /// Number of pages whose pause was lengthened.
    held: AtomicU64,
    /// Number of completed foreground operations by kind, as of the last tick.
    done: [AtomicU64; 3],
    /// Locked only for ticks and statistics, never on the request path.
    controller: Mutex<Controller>,
}

/// State of the throttle, for status and metrics.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct ThrottleStats {
    /// The allowance, from just above 0 to 1.
    pub(crate) allowance: f64,
    /// Latencies by kind, in the order of [`Foreground::ALL`].
    pub(crate) latencies: [Latency; 3],
    /// Number of completed foreground operations by kind, in the same order.
    pub(crate) done: [u64; 3],
    /// Number of pages of background work since the start.
    pub(crate) pages: u64,
    /// Number of pages whose pause was lengthened.
    pub(crate) held: u64,
}

/// The recent and the baseline 95th-percentile latency; zero before the first measurement.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Latency {
    pub(crate) recent_us: f64,
    pub(crate) baseline_us: f64,
}

impl Throttle {
    pub(crate) fn from_config(config: &NodeConfig) -> Self {
        let min_allowance = f64::from(config.background_least_percent) / 100.0;
        Self::new(Limits { min_allowance, slowdown: MAX_SLOWDOWN })
    }

    fn new(limits: Limits) -> Self {
        Self {
            meters: Default::default(),
            allowance: AtomicU32::new(FULL_SPEED),
            pages: AtomicU64::new(0),
            held: AtomicU64::new(0),
            done: Default::default(),
            controller: Mutex::new(Controller::new(limits)),
        }
    }

    /// Records the latency of a foreground operation.
    pub(crate) fn observe(&self, kind: Foreground, took: Duration) {
        self.meters[kind as usize].observe(took);
    }

    /// Returns the pause `after_ms` divided by the allowance, up to a limit, and counts one page.
    pub(crate) fn scale_pause_ms(&self, after_ms: u32) -> u32 {
        let allowance = self.allowance.load(Ordering::Relaxed);
        self.count_page(allowance);
        let longer = u64::from(after_ms) * u64::from(FULL_SPEED) / u64::from(allowance);
        let max = after_ms.saturating_add(MAX_EXTRA_PAUSE_MS);
        u32::try_from(longer).unwrap_or(max).min(max)
    }

    /// Returns the pause after serving a page to a peer, which is zero at full speed.
    pub(crate) fn page_pause(&self) -> Duration {
        let allowance = self.allowance.load(Ordering::Relaxed);
        self.count_page(allowance);
        PAGE_GAP * (FULL_SPEED - allowance) / allowance
    }

    fn count_page(&self, allowance: u32) {
        self.pages.fetch_add(1, Ordering::Relaxed);
        if allowance < FULL_SPEED {
            self.held.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Recomputes the allowance. `open` is the number of client requests in flight.
    fn tick(&self, open: usize) {
        let mut controller = self.controller.lock();
        let pages = self.pages.load(Ordering::Relaxed);
        let latencies = self.meters.each_ref().map(Meter::take);
        for (done, counts) in self.done.iter().zip(&latencies) {
            done.fetch_add(counts.total(), Ordering::Relaxed);
        }
        let tick = Tick { latencies, open, pages };
        let allowance = controller.tick(&tick);
        // Never 0, since pauses are divided by it.
        let parts = (allowance * f64::from(FULL_SPEED)).clamp(1.0, f64::from(FULL_SPEED)) as u32;
        self.allowance.store(parts, Ordering::Relaxed);
    }

    /// Updates the allowance every tick, until the task is aborted. `in_flight` returns the number
    /// of client requests in flight.
    pub(crate) async fn watch(self: Arc<Self>, in_flight: impl Fn() -> usize) {
        let mut ticks = tokio::time::interval(TICK);
        loop {
            ticks.tick().await;
            self.tick(in_flight());
        }
    }

    pub(crate) fn stats(&self) -> ThrottleStats {
        let controller = self.controller.lock();
        ThrottleStats {
            allowance: controller.allowance(),
            latencies: controller.latencies(),
            done: self.done.each_ref().map(|done| done.load(Ordering::Relaxed)),
            pages: self.pages.load(Ordering::Relaxed),
            held: self.held.load(Ordering::Relaxed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits { min_allowance: 0.02, slowdown: 1.5 };

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Runs `ticks` ticks, each with 100 writes of latency `took`.
    fn load(throttle: &Throttle, took: Duration, ticks: usize) {
        for _ in 0..ticks {
            (0..100).for_each(|_| throttle.observe(Foreground::Write, took));
            throttle.tick(1);
        }
    }

    #[test]
    fn pauses_get_longer_under_pressure_up_to_a_bound_and_shorter_again() {
        let throttle = Throttle::new(LIMITS);
        load(&throttle, ms(4), 50);
        assert_eq!((throttle.scale_pause_ms(5), throttle.page_pause()), (5, Duration::ZERO));
        assert_eq!(throttle.stats().held, 0);
        load(&throttle, ms(40), 4);
        let longer = throttle.scale_pause_ms(5);
        let rest = throttle.page_pause();
        assert!((40..=5 * 50).contains(&longer), "{longer} ms");
        assert!((ms(10)..=ms(100)).contains(&rest), "{rest:?}");
        assert_eq!(throttle.scale_pause_ms(500), 500 + MAX_EXTRA_PAUSE_MS);
        assert_eq!((throttle.stats().held, throttle.stats().pages), (3, 5));
        load(&throttle, ms(4), 100);
        assert_eq!((throttle.scale_pause_ms(5), throttle.page_pause()), (5, Duration::ZERO));
    }

    #[test]
    fn kinds_are_in_discriminant_order() {
        for (number, (kind, _)) in Foreground::ALL.into_iter().enumerate() {
            assert_eq!(kind as usize, number);
        }
    }

    #[test]
    fn stats_show_recent_and_baseline_latency() {
        let throttle = Throttle::new(LIMITS);
        assert_eq!(throttle.stats().latencies, [Latency::default(); 3]);
        load(&throttle, ms(4), 50);
        load(&throttle, ms(40), 2);
        let [read, write, _] = throttle.stats().latencies;
        assert_eq!(read, Latency::default());
        assert!((36_000.0..46_000.0).contains(&write.recent_us), "{write:?}");
        assert!((3_600.0..8_000.0).contains(&write.baseline_us), "{write:?}");
    }
}
