//! Wall clocks and timestamps. No time passes in the model: a preset fixes each timestamp, and may
//! give one node a clock that is behind some of them.

use std::{fmt, time::Duration};

use cartwheel_args::format_duration;

/// The time of every clock but the slow one, in milliseconds: 400 days after the Unix epoch.
pub(crate) const NOW_MS: u64 = 400 * 86_400_000;

/// A node whose wall clock is behind.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct SlowClock {
    pub(crate) node: u8,
    /// Its time, in milliseconds since the Unix epoch.
    pub(crate) time_ms: u64,
}

/// Returns a node's wall clock, in milliseconds since the Unix epoch.
pub(crate) fn clock_ms(slow: Option<SlowClock>, node: usize) -> u64 {
    slow.filter(|slow| usize::from(slow.node) == node).map_or(NOW_MS, |slow| slow.time_ms)
}

/// Milliseconds since the Unix epoch, which are displayed as in a preset: `2h`.
pub(crate) struct Time(pub(crate) u64);

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format_duration(Duration::from_millis(self.0)))
    }
}
