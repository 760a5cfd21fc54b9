//! The driver in generated scenarios: its turns, and a store whose sizes small carts exceed.

use cartwheel_environment::rng::Rng;
use cartwheel_simulator::{DriverSettings, StoreSettings};

use crate::Scenario;

/// Only the seeds that are multiples of this number have a store with small sizes and audits, which
/// take time. The others have a node's sizes.
pub const STORE_EVERY: u64 = 3;

impl Scenario {
    /// Draws the limits of the shards' turns, and gives some scenarios a small store.
    pub(crate) fn draw_driver(&mut self, rng: &mut Rng) {
        let adversary = self.cluster.adversary.unwrap_or_default();
        let has_cold_values = self.cluster.cold_values_per_s.is_some();
        // A slow shard rightly refuses writes, repeats transfers and delays expiry.
        let may_delay = !self.must_be_writable() && !has_cold_values && !adversary.expires;
        let mut driver = DriverSettings {
            turn_inputs: pick(&[1, 3, 128], rng),
            turn_bytes: pick(&[0, 500, 1 << 20], rng),
            ..DriverSettings::default()
        };
        if may_delay {
            driver.turn_delay_us = pick(&[0, 100, 2_000], rng);
            driver.page_pause_us = pick(&[0, 0, 1_000], rng);
        }

        if self.seed.is_multiple_of(STORE_EVERY) {
            // Tiny chunks would make the largest values take seconds.
            let has_large_values = has_cold_values || adversary.request_ppm > 0;
            let prefetch_us = if may_delay { pick(&[0, 3_000, 30_000, 30_000], rng) } else { 0 };
            // Nothing is prefetched while all records are cached.
            let max_cache_bytes = if prefetch_us > 0 { 2 << 10 } else { 1 << 20 };
            driver.store = Some(StoreSettings {
                cache_bytes: pick(&[0, 1 << 10, 4 << 10, 16 << 10, 1 << 20], rng)
                    .min(max_cache_bytes),
                min_cached_records: pick(&[1, 1, 4], rng),
                min_split_bytes: pick(&[1, 1, 200, 1 << 10], rng),
                heads_from_us: if rng.chance(0.2) { rng.below(3_000_000) } else { 0 },
                is_sled: rng.chance(0.5),
                chunk_bytes: if has_large_values { 4 << 10 } else { pick(&[48, 128, 512], rng) },
                batch_chunks: pick(&[2, 3, 32], rng),
                prefetch_us,
                max_reads: pick(&[1, 2, 32], rng),
                max_waiting_inputs: pick(&[8, 1_000, 1_000], rng),
            });
        }
        if may_delay && rng.chance(0.1) {
            driver.waiting_bytes = Some(pick(&[4 << 10, 32 << 10], rng));
        }
        self.cluster.driver = Some(driver);
    }
}

fn pick<T: Copy>(values: &[T], rng: &mut Rng) -> T {
    *rng.pick(values).expect("there are values")
}
