//! Throttle controller: derives the allowance (the relative speed) of background work from
//! foreground latency.
//!
//! The controller has no clock. It is called once per tick with the samples since the last tick.
//! * The latencies of each kind are collected in a window, which closes when it is full or after
//!   one second. If their 95th percentile exceeds `slowdown` times the baseline, the allowance is
//!   halved; otherwise it grows by a small step (AIMD, as in TCP congestion control).
//! * The *baseline* is a slow moving average of that percentile. It must not absorb a slowdown that
//!   background work causes, so it rises at its normal rate only while that work is idle or near
//!   its floor.
//! * On an idle node, background work runs at full speed. If requests are in flight and none
//!   completes, the allowance is halved on every tick.

use super::{Foreground, Latency, latencies::Counts};

/// The latency quantile that is compared with the baseline.
const QUANTILE: f64 = 0.95;
/// Number of samples that fill a window.
const FULL_WINDOW: u64 = 64;
/// Number of ticks after which a window closes even if it is not full.
const WINDOW_TICKS: u32 = 10;
/// Number of ticks without a response that count as a stall while requests are in flight. Without
/// requests, background work returns to full speed after [`WINDOW_TICKS`].
const STALL_TICKS: u32 = 3;
/// Absolute tolerance that is added to the latency threshold, in microseconds.
const SLACK_US: f64 = 500.0;
/// Additive increase of the allowance after a window within the latency threshold.
const INCREASE: f64 = 0.02;
/// Multiplicative decrease of the allowance after a window above the latency threshold.
const DECREASE: f64 = 0.5;
/// Weight of one window in the baseline's moving average.
const WEIGHT: f64 = 1.0 / 32.0;
/// The weight for an increase that background work may have caused. Adapting then takes minutes.
const SLOW_WEIGHT: f64 = 1.0 / 2_048.0;

/// Limits of the controller.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Limits {
    /// Floor of the allowance: above 0, at most 1.
    pub(crate) min_allowance: f64,
    /// Latency above which background work is throttled, as a multiple of the baseline.
    pub(crate) slowdown: f64,
}

/// Events since the last tick.
pub(super) struct Tick {
    /// Latencies by kind, in the order of [`Foreground::ALL`].
    pub(super) latencies: [Counts; 3],
    /// Number of clients' requests in flight now.
    pub(super) open: usize,
    /// Number of pages of background work since the start.
    pub(super) pages: u64,
}

#[derive(Debug)]
pub(super) struct Controller {
    limits: Limits,
    allowance: f64,
    kinds: [KindLatency; 3],
    /// Number of consecutive ticks without a response.
    quiet_ticks: u32,
}

/// Latency of one kind of foreground work.
#[derive(Debug, Default)]
struct KindLatency {
    window: Counts,
    ticks: u32,
    /// Number of pages of background work when the last window closed.
    pages: u64,
    recent_us: f64,
    baseline_us: Option<f64>,
}

impl Controller {
    pub(super) fn new(limits: Limits) -> Self {
        Self { limits, allowance: 1.0, kinds: Default::default(), quiet_ticks: 0 }
    }

    pub(super) fn allowance(&self) -> f64 {
        self.allowance
    }

    pub(super) fn latencies(&self) -> [Latency; Foreground::ALL.len()] {
        self.kinds.each_ref().map(|kind| Latency {
            recent_us: kind.recent_us,
            baseline_us: kind.baseline_us.unwrap_or(0.0),
        })
    }

    /// Processes one tick and returns the new allowance.
    pub(super) fn tick(&mut self, tick: &Tick) -> f64 {
        let limits = self.limits;
        let allowance = self.allowance;
        let kinds = self.kinds.iter_mut().zip(&tick.latencies);
        let verdicts = kinds.filter_map(|(kind, counts)| {
            kind.gather(counts).then(|| kind.close_window(limits, allowance, tick.pages))
        });
        // Close every full window, without short-circuiting. One slow kind is enough to throttle.
        let is_good = verdicts.fold(None, |all, one| Some(all.unwrap_or(true) & one));
        let has_responses = tick.latencies.iter().any(|counts| counts.total() > 0);
        self.quiet_ticks = if has_responses { 0 } else { self.quiet_ticks.saturating_add(1) };
        let is_stalled = tick.open > 0 && self.quiet_ticks >= STALL_TICKS;
        if tick.open == 0 && self.quiet_ticks >= WINDOW_TICKS {
            self.allowance = 1.0;
        } else if is_stalled || is_good == Some(false) {
            self.allowance = (allowance * DECREASE).max(limits.min_allowance);
        } else if is_good == Some(true) {
            self.allowance = (allowance + INCREASE).min(1.0);
        }
        self.allowance
    }
}

impl KindLatency {
    /// Adds the latencies of a tick. Returns whether the window is full.
    fn gather(&mut self, counts: &Counts) -> bool {
        if self.window.total() == 0 {
            self.ticks = 0;
        }
        self.window.add(counts);
        self.ticks += 1;
        let total = self.window.total();
        total >= FULL_WINDOW || (total > 0 && self.ticks >= WINDOW_TICKS)
    }

    /// Closes the window. Returns whether its latencies are within the limits.
    fn close_window(&mut self, limits: Limits, allowance: f64, pages: u64) -> bool {
        let recent = std::mem::take(&mut self.window).quantile_us(QUANTILE);
        let had_pages = std::mem::replace(&mut self.pages, pages) != pages;
        self.recent_us = recent;
        let baseline = *self.baseline_us.get_or_insert(recent);
        let is_good = recent <= baseline * limits.slowdown + SLACK_US;
        let is_held_back = !had_pages || allowance <= 2.0 * limits.min_allowance;
        let weight = if recent <= baseline || is_held_back { WEIGHT } else { SLOW_WEIGHT };
        // Cap the sample at twice the baseline, to limit the effect of outliers.
        self.baseline_us = Some(baseline + (recent.min(2.0 * baseline) - baseline) * weight);
        is_good
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::{super::latencies::Meter, *};

    const LIMITS: Limits = Limits { min_allowance: 0.02, slowdown: 1.5 };

    /// A simulated node whose background work runs `pages_per_tick` pages at full speed.
    struct Node {
        controller: Controller,
        rng: StdRng,
        pages_per_tick: f64,
        pages: f64,
    }

    impl Node {
        fn new(limits: Limits, pages_per_tick: f64) -> Self {
            let controller = Controller::new(limits);
            Self { controller, rng: StdRng::seed_from_u64(7), pages_per_tick, pages: 0.0 }
        }

        /// Runs a tick with `count` writes of about `ms` each. A few take three times as long.
        fn tick(&mut self, count: u32, ms: f64) -> f64 {
            let meter = Meter::default();
            for _ in 0..count {
                let noise = self.rng.random_range(0.7..1.3);
                let long = if self.rng.random_ratio(1, 50) { 3.0 } else { 1.0 };
                meter.observe(Duration::from_secs_f64(ms * noise * long / 1_000.0));
            }
            let open = usize::from(count > 0);
            self.tick_with([Counts::default(), meter.take(), Counts::default()], open)
        }

        fn tick_with(&mut self, latencies: [Counts; 3], open: usize) -> f64 {
            self.pages += self.pages_per_tick * self.controller.allowance();
            self.controller.tick(&Tick { latencies, open, pages: self.pages as u64 })
        }

        /// Runs `ticks` ticks and returns the mean allowance.
        fn mean(&mut self, ticks: u32, count: u32, ms: f64) -> f64 {
            (0..ticks).map(|_| self.tick(count, ms)).sum::<f64>() / f64::from(ticks)
        }
    }

    #[test]
    fn steady_latency_keeps_full_speed() {
        for count in [1, 10, 100, 1_000] {
            let mut node = Node::new(LIMITS, 20.0);
            let mean = node.mean(2_000, count, 4.0);
            assert!(mean > 0.8, "{mean} with {count} a tick");
        }
    }

    #[test]
    fn allowance_falls_when_latency_rises_and_recovers() {
        let mut node = Node::new(LIMITS, 20.0);
        node.mean(100, 100, 4.0);
        let mut before = node.controller.allowance();
        for _ in 0..4 {
            let now = node.tick(100, 40.0);
            assert!(now <= before * DECREASE + 1e-9, "{now} after {before}");
            before = now;
        }
        node.mean(80, 100, 4.0);
        assert_eq!(node.controller.allowance(), 1.0);
    }

    #[test]
    fn a_few_slow_requests_do_not_throttle() {
        let mut node = Node::new(LIMITS, 20.0);
        node.mean(100, 100, 4.0);
        let meter = Meter::default();
        (0..97).for_each(|_| meter.observe(Duration::from_millis(4)));
        (0..3).for_each(|_| meter.observe(Duration::from_secs(1)));
        assert_eq!(node.tick_with([Counts::default(), meter.take(), Counts::default()], 1), 1.0);
    }

    #[test]
    #[ignore = "slow: simulates 100,000 ticks"]
    fn allowance_stays_within_bounds() {
        for seed in 0..20 {
            let mut node = Node::new(LIMITS, 20.0);
            let mut rng = StdRng::seed_from_u64(seed);
            for _ in 0..5_000 {
                let count = if rng.random_ratio(1, 3) { 0 } else { rng.random_range(0..200) };
                let allowance = match rng.random_range(0..10) {
                    0 => node.tick_with(Default::default(), 5),
                    _ => node.tick(count, rng.random_range(0.0_f64..12.0).exp2()),
                };
                assert!(
                    (LIMITS.min_allowance..=1.0).contains(&allowance),
                    "{allowance}, seed {seed}"
                );
            }
        }
    }

    #[test]
    fn idle_node_gets_full_speed() {
        let mut node = Node::new(LIMITS, 20.0);
        node.mean(100, 100, 4.0);
        node.mean(10, 100, 100.0);
        assert!(node.controller.allowance() < 0.1);
        for _ in 0..WINDOW_TICKS {
            node.tick(0, 0.0);
        }
        assert_eq!(node.controller.allowance(), 1.0);
    }

    #[test]
    fn stalled_requests_throttle_background_work() {
        let mut node = Node::new(LIMITS, 20.0);
        node.mean(100, 100, 4.0);
        for _ in 0..10 {
            node.tick_with(Default::default(), 64);
        }
        assert!(node.controller.allowance() < 0.05, "{}", node.controller.allowance());
    }

    #[test]
    fn one_slow_kind_is_enough_to_throttle() {
        let mut node = Node::new(LIMITS, 20.0);
        let both = |read_ms, copy_ms| {
            [read_ms, 0, copy_ms].map(|ms| {
                let meter = Meter::default();
                (0..100).for_each(|_| meter.observe(Duration::from_millis(ms)));
                meter.take()
            })
        };
        for _ in 0..100 {
            node.tick_with(both(1, 5), 1);
        }
        assert_eq!(node.controller.allowance(), 1.0);
        assert!(node.tick_with(both(1, 50), 1) < 1.0);
    }

    #[test]
    fn latency_caused_by_background_work_does_not_raise_the_baseline() {
        let mut node = Node::new(LIMITS, 20.0);
        node.mean(100, 100, 4.0);
        let mut sum = 0.0;
        for _ in 0..600 {
            // At full speed background work makes requests ten times as slow.
            let allowance = node.controller.allowance();
            sum += allowance;
            node.tick(100, 4.0 * (1.0 + 9.0 * allowance));
        }
        let [_, Latency { baseline_us, .. }, _] = node.controller.latencies();
        assert!((3_000.0..9_000.0).contains(&baseline_us), "{baseline_us}");
        let mean = sum / 600.0;
        assert!((0.02..0.2).contains(&mean), "{mean}");
    }

    #[test]
    fn latency_of_the_foreground_alone_raises_the_baseline() {
        let mut node = Node::new(LIMITS, 20.0);
        node.mean(100, 100, 4.0);
        assert!(node.mean(50, 100, 20.0) < 0.15);
        node.mean(300, 100, 20.0);
        let mean = node.mean(2_000, 100, 20.0);
        assert!(mean > 0.8, "{mean}");
    }

    #[test]
    fn floor_of_one_disables_throttling() {
        let mut node = Node::new(Limits { min_allowance: 1.0, ..LIMITS }, 20.0);
        node.mean(100, 100, 4.0);
        assert_eq!(node.mean(100, 100, 400.0), 1.0);
    }
}
