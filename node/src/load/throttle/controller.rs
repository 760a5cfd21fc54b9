//! Controller of the throttle: sets the allowance of background work from the foreground's
//! latencies.
//!
//! The controller has no clock; it is called once a tick with what happened since the last one.
//! * The latencies of each kind are gathered in a window, which closes when it has enough of them
//!   or a second has passed. If their 95th percentile is above `slowdown` times the usual one the
//!   allowance is halved at once, else it grows by a small step (additive increase, multiplicative
//!   decrease, as TCP shares a link).
//! * The *usual* latency slowly follows the recent one. A slowdown that background work causes must
//!   not become usual, so the usual latency rises only while that work is at its floor or there is
//!   none: requests are slow by themselves then.
//! * With no requests at all, background work has full speed. Requests in flight of which none is
//!   answered are the worst case.

use super::{Foreground, Latency, latencies::Counts};

/// Quantile of the latencies that is compared.
const QUANTILE: f64 = 0.95;
/// Number of latencies that close a window.
const FULL_WINDOW: u64 = 64;
/// Number of ticks after which a window closes with fewer latencies.
const WINDOW_TICKS: u32 = 10;
/// Number of ticks without an answer that count as a stall while requests are in flight. Without
/// requests, background work has full speed after [`WINDOW_TICKS`].
const STALL_TICKS: u32 = 3;
/// Difference from the usual latency that is ignored, in microseconds.
const SLACK_US: f64 = 500.0;
/// Increase of the allowance after a good window.
const INCREASE: f64 = 0.02;
/// Factor of the allowance after a bad window.
const DECREASE: f64 = 0.5;
/// Part of the difference to the recent latency by which a window moves the usual one.
const FOLLOW: f64 = 1.0 / 32.0;
/// The same for a rise that background work may have caused: so small that it takes minutes.
const CREEP: f64 = 1.0 / 2_048.0;

/// Limits of the controller.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Limits {
    /// Floor of the allowance: above 0, at most 1.
    pub(crate) min_allowance: f64,
    /// Latency from which background work yields, as a multiple of the usual one.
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
    /// Number of ticks in a row without an answer.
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
    usual_us: Option<f64>,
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
            usual_us: kind.usual_us.unwrap_or(0.0),
        })
    }

    /// Takes the events of a tick and returns the new allowance.
    pub(super) fn tick(&mut self, tick: &Tick) -> f64 {
        let limits = self.limits;
        let allowance = self.allowance;
        let kinds = self.kinds.iter_mut().zip(&tick.latencies);
        let verdicts = kinds.filter_map(|(kind, counts)| {
            kind.gather(counts).then(|| kind.close_window(limits, allowance, tick.pages))
        });
        // Every kind whose window is full is compared, and the worst one counts.
        let is_good = verdicts.fold(None, |all, one| Some(all.unwrap_or(true) & one));
        let answered = tick.latencies.iter().any(|counts| counts.total() > 0);
        self.quiet_ticks = if answered { 0 } else { self.quiet_ticks.saturating_add(1) };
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
        let usual = *self.usual_us.get_or_insert(recent);
        let is_good = recent <= usual * limits.slowdown + SLACK_US;
        let is_held_back = !had_pages || allowance <= 2.0 * limits.min_allowance;
        let follow = if recent <= usual || is_held_back { FOLLOW } else { CREEP };
        // A window far off the usual latency moves it no further than one at twice the usual.
        self.usual_us = Some(usual + (recent.min(2.0 * usual) - usual) * follow);
        is_good
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::{super::latencies::Meter, *};

    const LIMITS: Limits = Limits { min_allowance: 0.02, slowdown: 1.5 };

    /// A controller with background work of a given number of pages a tick at full speed.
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

        /// A tick with `count` writes of about this latency, a few of them three times that.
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

        /// Mean allowance over some ticks.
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
    fn requests_that_are_not_answered_are_the_worst_case() {
        let mut node = Node::new(LIMITS, 20.0);
        node.mean(100, 100, 4.0);
        for _ in 0..10 {
            node.tick_with(Default::default(), 64);
        }
        assert!(node.controller.allowance() < 0.05, "{}", node.controller.allowance());
    }

    #[test]
    fn the_worst_kind_counts() {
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
        let [_, Latency { usual_us, .. }, _] = node.controller.latencies();
        assert!((3_000.0..9_000.0).contains(&usual_us), "{usual_us}");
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
    fn with_a_floor_of_one_it_never_yields() {
        let mut node = Node::new(Limits { min_allowance: 1.0, ..LIMITS }, 20.0);
        node.mean(100, 100, 4.0);
        assert_eq!(node.mean(100, 100, 400.0), 1.0);
    }
}
