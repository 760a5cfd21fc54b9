//! The origin of a history's times. Some harnesses record the Unix time, or a monotonic clock whose
//! origin is arbitrary and may lie in the future.

use std::time::Duration;

use crate::history::{Event, Process, cart};

const SECOND_NS: i64 = 1_000_000_000;
/// The latest first time that is taken to count from the start of the run.
const MAX_FIRST_NS: i64 = 60 * SECOND_NS;

/// What is subtracted from every time; `None` before the first.
#[derive(Debug, Default)]
pub(super) struct Origin(Option<i64>);

impl Origin {
    /// Returns the origin of a history, in whole seconds on its own clock.
    pub(super) fn seconds(mut events: impl Iterator<Item = Event>) -> i64 {
        events.find(|event| event.time != -1).map_or(0, |first| Self::of(&first) / SECOND_NS)
    }

    /// Makes the time of the next event count from the start of the run.
    pub(super) fn shift(&mut self, event: &mut Event) {
        if event.time == -1 {
            return;
        }
        let origin = *self.0.get_or_insert_with(|| Self::of(event));
        event.time = event.time.saturating_sub(origin);
        if let Some(since) = event.error.as_ref().and_then(cart::parse_down_since) {
            let since = since.saturating_sub(origin).max(0).unsigned_abs();
            event.error = Some(cart::down_since(Duration::from_nanos(since)));
        }
    }

    /// Returns the origin of a history whose first time is that of `event`.
    fn of(event: &Event) -> i64 {
        // A campaign's values contain times too, so its own must not move.
        if (0..=MAX_FIRST_NS).contains(&event.time) || event.process == Process::harness() {
            return 0;
        }
        // The spare second is for later events whose times are a little earlier.
        (event.time.div_euclid(SECOND_NS) - 1).saturating_mul(SECOND_NS)
    }
}
