//! The moment that decided: from when on a failing cluster fails whatever happens next.
//!
//! The same past is played with other futures: from a moment on, delays, losses and crashes follow
//! from another number. Before the decisive moment few of them fail, and after it most.

use std::time::Duration;

use cartwheel_simulator::protocol::rules::Rules;

use super::{Failure, Scenario, play::play_in_future};

/// The number of futures that are played from each moment.
const FUTURES: u64 = 10;
/// The number of moments that are tried: each halves the time in question.
const HALVINGS: u32 = 7;

/// The first moment after which most futures fail.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Decided {
    /// The moment.
    pub at: Duration,
    /// How many of ten futures fail from the very beginning.
    pub from_start: u64,
}

/// Finds the moment that decided. `None` if nothing that is random has a part in the failure: then
/// all futures fail from the beginning.
pub(super) fn find(
    scenario: &Scenario,
    failure: &Failure,
    lasted: Duration,
    rules: Rules,
) -> Option<Decided> {
    let fails = |at_us: u64| {
        let futures = (1..=FUTURES).filter(|future| {
            let played = play_in_future(scenario, rules, (at_us, scenario.seed ^ (future << 40)));
            played.failure.is_some_and(|other| other.is_like(failure))
        });
        futures.count() as u64
    };
    let from_start = fails(0);
    if from_start == FUTURES {
        return None;
    }
    let mut open = 0;
    let mut decided = lasted.as_micros() as u64;
    for _ in 0..HALVINGS {
        let middle = open + (decided - open) / 2;
        if fails(middle) * 2 > FUTURES {
            decided = middle;
        } else {
            open = middle;
        }
    }
    Some(Decided { at: Duration::from_micros(decided), from_start })
}
