//! Tells a thread that has slept, as it does for a disk, from one that computed or was preempted.

use std::time::Duration;

/// A shorter wait is not worth a second syscall.
const MIN_WAIT: Duration = Duration::from_micros(50);

/// A thread's number of voluntary context switches, or `None` if the system does not report it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Sleeps(Option<std::ffi::c_long>);

impl Sleeps {
    /// Returns the count of the calling thread. A sandbox may deny the syscall, or always report 0.
    #[cfg(target_os = "linux")]
    pub(crate) fn of_this_thread() -> Self {
        use nix::sys::resource::{UsageWho, getrusage};

        let usage = getrusage(UsageWho::RUSAGE_THREAD).ok();
        Self(usage.map(|usage| usage.voluntary_context_switches()).filter(|count| *count > 0))
    }

    /// Returns an unknown count.
    #[cfg(not(target_os = "linux"))]
    pub(crate) fn of_this_thread() -> Self {
        Self(None)
    }

    /// Returns `took`, the duration of work since this count, or zero if that is negligible or the
    /// calling thread is known not to have slept.
    pub(crate) fn waited(self, took: Duration) -> Duration {
        if took < MIN_WAIT || self.0.is_some() && self == Self::of_this_thread() {
            return Duration::ZERO;
        }
        took
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOOK: Duration = Duration::from_millis(1);

    #[test]
    #[cfg(target_os = "linux")]
    fn time_counts_only_if_the_thread_has_slept() {
        // Each is retried, because a preemption can outlast a sleep, and a page fault can sleep.
        assert!((0..100).any(|_| {
            let before = Sleeps::of_this_thread();
            std::thread::sleep(TOOK);
            before.0.is_some() && before.waited(TOOK) == TOOK
        }));
        assert!((0..100).any(|_| {
            let before = Sleeps::of_this_thread();
            std::thread::yield_now();
            before.waited(TOOK).is_zero()
        }));
    }

    #[test]
    fn time_counts_if_sleeps_are_unknown() {
        assert_eq!(Sleeps(None).waited(TOOK), TOOK);
    }
}
