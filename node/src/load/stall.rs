//! Stalled disks: a node whose commit neither completes nor fails reports that, and stops after a
//! limit (rule I7).
//!
//! Such a node acknowledges nothing, but it keeps gossiping, so its peers do not suspect it for
//! long. Once it has stopped, they treat it like any failed node.

use std::{io, sync::Weak, thread, time::Duration};

use cartwheel_args::format_duration;

use super::space::{STALL, Space};

/// Interval at which the watchdog checks the age of the running commit.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// Returns the problem to report if a commit of this age counts as stalled.
pub(crate) fn problem(commit_age: Duration) -> Option<String> {
    (commit_age >= STALL).then(|| {
        format!(
            "the disk has not completed a commit for over {}, so the node acknowledges no writes; \
             repair the disk, or take the node out with `cartwheel member remove`",
            format_duration(STALL)
        )
    })
}

/// Starts a watchdog that calls `fail_stop` when a commit has stalled for `limit`. It ends when
/// `space` is dropped.
///
/// The watchdog has its own thread, because every other thread may be blocked on the disk, even
/// during shutdown.
pub(crate) fn watch(
    space: Weak<Space>,
    limit: Duration,
    fail_stop: impl FnOnce(&str) + Send + 'static,
) -> io::Result<()> {
    let ages = std::iter::from_fn(move || {
        thread::sleep(CHECK_EVERY);
        Some(space.upgrade()?.commit_age())
    });
    let watch = move || {
        if reaches(limit, ages) {
            let limit = format_duration(limit);
            fail_stop(&format!("the disk has not completed a commit for {limit} (stall_limit)"));
        }
    };
    thread::Builder::new().name("watchdog".into()).spawn(watch).map(drop)
}

/// Whether a commit stalls for `limit`, given the age of the running commit at each check.
///
/// Each check adds at most [`CHECK_EVERY`] to the stall time, so a pause of the process or CPU
/// starvation is not blamed on the disk.
fn reaches(limit: Duration, mut ages: impl Iterator<Item = Duration>) -> bool {
    let mut stalled = Duration::ZERO;
    ages.any(|age| {
        stalled = age.min(stalled + CHECK_EVERY);
        stalled >= limit
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether commits of these ages, in checks, reach a limit of four checks.
    fn stops(ages: &[u32]) -> bool {
        reaches(4 * CHECK_EVERY, ages.iter().map(|age| *age * CHECK_EVERY))
    }

    #[test]
    fn only_one_commit_that_outlasts_the_limit_stops_the_node() {
        assert!(stops(&[0, 1, 2, 3, 4]));
        assert!(!stops(&[1, 2, 3, 1, 2, 3, 0, 1, 2, 3]), "slow commits that complete");
        assert!(!stops(&[1, 1_000, 0]), "a paused process");
        assert!(stops(&[1, 1_000, 1_001, 1_002]), "a stall that outlasts the pause");
    }

    #[test]
    fn stalled_commit_is_a_problem() {
        assert_eq!(problem(STALL - Duration::from_nanos(1)), None);
        assert!(problem(STALL).is_some_and(|problem| problem.contains("for over 10s")));
    }
}
