//! Mutants: deliberate bugs in the gateway's rules, which its models must catch.
//!
//! They can be switched on only in this crate's unit tests. In any other build
//! [`Mutant::is_on`] is the constant `false`.

/// One way of breaking a rule.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Mutant {
    // Items (rules G1 and G2).
    /// Every `SET` stores the value that it computed from its read.
    StoresComputedValue,
    /// `if_not_exists` replaces a value that its read did not show.
    DefaultOverwrites,
    /// `DeleteItem` stores no marker if its read showed no item.
    BlindDeleteIsSkipped,
    /// A write is stamped with its clock even if it has read a later edit.
    TimestampIgnoresRead,
    /// Removal markers are dropped although a kept edit contains what they remove.
    DropsNeededMarker,
    /// A retry does not recognize its earlier attempt.
    RetryCountsTwice,
    /// Without a sort key, a write's id is dropped together with its edits.
    ForgetsOverwrittenWrite,
    /// With a sort key, `DeleteItem` leaves no id.
    ForgetsDeletion,
    /// With a sort key, an overwrite removes an earlier numeric addition that it has not read.
    OverwriteRemovesUnread,
    /// With a sort key, a late attempt is discarded together with the edits that it carries over.
    LateAttemptIsVoid,
    /// With a sort key, a late attempt's overwrites do not count, although they dropped edits.
    LateOverwriteIsDropped,
    /// A sloppy read answers "no such attribute".
    SloppyReadRefuses,
    /// `SET a = b` copies the value of a sloppy read.
    SloppyReadCopies,
    /// Expiry also hides the edits that were made after it (rule G5).
    ExpiryHidesLaterEdits,
    /// Items expire by a clock that is not the cluster's (rule G5).
    ExpiresByOwnClock,
    /// A write of the expiry attribute drops the edits that it read as expired (rule G5).
    WriteDropsExpired,
    /// What one write read as expired stays hidden, although another had renewed it (rule G5).
    ExpiryIgnoresRenewal,

    // Tables and access keys (rule G4).
    /// A slow read replaces a newer version in the gateway's memory.
    ReturnsToOlderVersion,
    /// A deletion is done although one node has not confirmed it.
    DoneWithoutAllConfirmations,
    /// A deletion waits only for the members of a layout that was read before it.
    ConfirmsInCachedView,
    /// A node confirms a deletion that is not in its file.
    ConfirmsBeforeSaving,
    /// A node serves from memory before it has listed the catalogue as a member.
    ServesBeforeListing,
    /// A table gets the id of its predecessor.
    ReusesTableId,
    /// "No such table" is answered from memory.
    NotFoundFromMemory,

    // Time (rule G5).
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
    /// The mutants that the model of items must catch.
    #[cfg(test)]
    pub(crate) const ITEMS: [Self; 17] = [
        Self::StoresComputedValue,
        Self::DefaultOverwrites,
        Self::BlindDeleteIsSkipped,
        Self::TimestampIgnoresRead,
        Self::DropsNeededMarker,
        Self::RetryCountsTwice,
        Self::ForgetsOverwrittenWrite,
        Self::ForgetsDeletion,
        Self::OverwriteRemovesUnread,
        Self::LateAttemptIsVoid,
        Self::LateOverwriteIsDropped,
        Self::SloppyReadRefuses,
        Self::SloppyReadCopies,
        Self::ExpiryHidesLaterEdits,
        Self::ExpiresByOwnClock,
        Self::WriteDropsExpired,
        Self::ExpiryIgnoresRenewal,
    ];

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
