//! The latency between zones.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The standing round-trip times between zones, in milliseconds; none by default.
///
/// The pairs are in the order z1–z2, z1–z3, z2–z3, z1–z4 and so on. A shorter list repeats, so a
/// single value applies to all pairs.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct ZoneLatency(pub Vec<u32>);

impl ZoneLatency {
    /// Returns the number of pairs among this many zones.
    pub fn pairs(zones: usize) -> usize {
        zones * zones.saturating_sub(1) / 2
    }

    /// Returns whether no link is delayed.
    pub fn is_zero(&self) -> bool {
        self.max_round_trip().is_zero()
    }

    /// Returns the round-trip time between the two most distant zones.
    pub fn max_round_trip(&self) -> Duration {
        Duration::from_millis(self.0.iter().copied().max().unwrap_or(0).into())
    }

    /// Returns the one-way delay between the zones with these indices.
    pub fn one_way(&self, from: usize, to: usize) -> Duration {
        if from == to || self.0.is_empty() {
            return Duration::ZERO;
        }
        let pair = Self::pairs(from.max(to)) + from.min(to);
        Duration::from_millis(self.0[pair % self.0.len()].into()) / 2
    }
}
