//! Mutants: deliberate bugs in the cluster's time, which its model must catch.
//!
//! They can be switched on only in this crate's unit tests. In any other build
//! [`Mutant::is_on`] is the constant `false`.

/// One way of breaking a rule.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Mutant {
    /// The node's own clock passes for the cluster's time.
    OwnClockCounts,
    /// The cluster's time is that of the latest clock.
    LatestClockCounts,
    /// A majority of the members that responded suffices.
    MajorityOfResponses,
    /// A clock is assumed to have been read when the request was sent.
    DelayCountsAsTime,
    /// A time that was learned too high is never corrected.
    TimeNeverStepsBack,
    /// The time is first learned from a bare majority whose clocks disagree.
    LearnsFromVagueBounds,
}

#[cfg(test)]
thread_local! {
    static ACTIVE: std::cell::Cell<Option<Mutant>> = const { std::cell::Cell::new(None) };
}

impl Mutant {
    /// Returns whether this mutant is switched on.
    #[cfg(not(test))]
    pub(crate) fn is_on(self) -> bool {
        false
    }

    /// Returns whether this mutant is switched on in the current thread.
    #[cfg(test)]
    pub(crate) fn is_on(self) -> bool {
        ACTIVE.get() == Some(self)
    }

    /// Runs `check` with this mutant switched on in the current thread.
    #[cfg(test)]
    pub(crate) fn with<T>(self, check: impl FnOnce() -> T) -> T {
        ACTIVE.set(Some(self));
        let result = check();
        ACTIVE.set(None);
        result
    }
}
