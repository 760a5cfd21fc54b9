//! Timestamps, quantities, batches and slow clocks, which both generators draw alike.

use rand::{RngExt, seq::SliceRandom};

use super::{Choose, Generator};

/// The latest timestamp, in hours. There are so few that they often tie.
const MAX_HOURS: u32 = 3;

/// Returns a time since the Unix epoch. It is independent of the order of tasks.
pub(super) fn time(rng: &mut Generator) -> String {
    format!("{}h", rng.random_range(0..=MAX_HOURS))
}

/// Returns the words for a task's timestamp and quantity, if its kind has them. With a probability
/// of `batch_percent`, an addition also repeats some `earlier` ones to its key, in any order.
pub(super) fn contents(
    rng: &mut Generator,
    kind: &str,
    earlier: &[&str],
    batch_percent: u32,
) -> String {
    if kind != "put" && kind != "set" && !adds(kind) {
        return String::new();
    }
    let mut words = format!(" time {}", time(rng));
    if kind == "set" {
        words += &format!(" quantity {}", rng.random_range(1..=3));
    }
    if adds(kind) && !earlier.is_empty() && rng.random_ratio(batch_percent, 100) {
        let mut batch = vec!["own"];
        for _ in 0..=rng.weighted(&[70, 30]) {
            batch.push(*rng.pick(earlier));
        }
        batch.shuffle(rng);
        words += &format!(" batch {}", batch.join(" "));
    }
    words
}

/// Whether a task of this kind makes an addition that a batch may repeat.
pub(super) fn adds(kind: &str) -> bool {
    ["add", "change"].contains(&kind)
}
