//! The cluster's time: one wrong clock does not decide it (rule K1).

use cartwheel_properties::{Property, Violation};
use cartwheel_protocol::membership::{ClusterClock, LocalTime};

use super::Checks;

/// The largest error of an agreed time: a wrong clock within the tolerance, read after a delay.
pub(crate) const MAX_ERROR_MS: u64 = ClusterClock::TOLERANCE_MS + ClusterClock::MAX_ROUND_TRIP_MS;

impl Checks<'_> {
    /// Checks a node's time, and returns whether it had to be right. Without agreement and with
    /// a wrong clock, only its upper bound is judged, by which it refuses old additions (rule E1).
    pub(crate) fn check_cluster_time(
        &self,
        host: usize,
        now: LocalTime,
    ) -> Result<bool, Violation> {
        let at = &self.hosts[host];
        let Some(process) = &at.process else { return Ok(false) };
        if !self.must_know_time(host) {
            return Ok(false);
        }

        let name = &at.member.name;
        let time = process.clock.time(now);
        let error_ms = time.unix_ms.abs_diff(self.wall_clock_ms());
        let latest_ms = process.clock.latest_ms(now);
        let lag_ms = latest_ms.map_or(0, |ms| self.wall_clock_ms().saturating_sub(ms));
        let are_all_right = self.ghost.wrong_clocks.is_empty();
        let why = if time.is_agreed && error_ms > MAX_ERROR_MS {
            format!("{name} has agreed on a time that is {error_ms} ms off")
        } else if lag_ms > MAX_ERROR_MS {
            format!("the latest time that {name} considers possible is {lag_ms} ms in the past")
        } else if are_all_right && error_ms > MAX_ERROR_MS {
            format!("the time of {name} is {error_ms} ms off, although all clocks are right")
        } else if are_all_right && latest_ms.is_none() && time.unix_ms != now.wall_ms {
            format!("{name} has the time of another clock, but no upper bound")
        } else {
            return Ok(time.is_agreed);
        };
        Err(Violation { property: Property::NoClockDecidesAlone, about: None, why })
    }

    /// Whether a node's cluster has two members or more, and at most one clock has been wrong.
    pub(super) fn must_know_time(&self, host: usize) -> bool {
        let view = self.hosts[host].process.as_ref().and_then(|process| process.membership.view());
        view.is_some_and(|view| view.layout().members().len() >= 2)
            && self.ghost.wrong_clocks.len() <= 1
    }
}
