//! Budgets: how often each kind of fault or background task may occur on one path. They keep the
//! state space finite.

cartwheel_args::named_enum! {
    /// A kind of event that happens a limited number of times.
    #[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
    pub enum Budget {
        /// A process dies and loses what was not synced.
        Crash = "crash",
        /// A disk is lost for good.
        Wipe = "wipe",
        /// A disk is copied, and may be rolled back to that copy once.
        Rollback = "rollback",
        /// A record's checksum fails.
        Corrupt = "corrupt",
        /// A disk becomes too full for clients' writes, then for merges too, and is then cleared.
        Fill = "fill",
        /// A message is delivered and stays in flight.
        Duplicate = "duplicate",
        /// A message is lost. One that merely stays in flight keeps the world from coming to rest,
        /// where some properties are checked.
        Drop = "drop",
        /// A node begins to suspect another.
        Suspect = "suspect",
        /// A client retries at another node while its first attempt is in flight.
        Retry = "retry",
        /// A client's deadline passes.
        Deadline = "deadline",
        /// A client stops waiting for a read, which its node then cancels.
        Abandon = "abandon",
        /// An owner stays silent until a fallback is asked, a forwarded request is given up, or a
        /// barrier's pass asks again.
        ReplicaTimeout = "replica-timeout",
        /// A node looks for hints to hand off, or its offers to a peer time out.
        Handoff = "handoff",
        /// A node that catches up asks again for missing pages.
        CatchUp = "catch-up",
        /// An owner begins to compare its tree with another's, or continues.
        AntiEntropy = "anti-entropy",
        /// A node looks for corrupt records, and asks other owners for the objects of those it
        /// knows.
        Recover = "recover",
        /// A node bumps the view.
        ViewBump = "view-bump",
        /// An operator starts reaping at a node, or the node continues.
        Reap = "reap",
        /// An operator begins a barrier. Several may run at once.
        Barrier = "barrier",
        /// A barrier polls again after a round that failed or made it begin again.
        Repoll = "repoll",
        /// A node proposes a decree.
        Propose = "propose",
    }
}

/// How often each kind of event may still happen.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct Budgets([u8; Budget::ALL.len()]);

impl Budget {
    /// Those that are faults and not background work, the most common first.
    pub(crate) const FAULTS: [Self; 12] = [
        Self::Crash,
        Self::Drop,
        Self::Duplicate,
        Self::ReplicaTimeout,
        Self::Deadline,
        Self::Retry,
        Self::Abandon,
        Self::Suspect,
        Self::Fill,
        Self::Wipe,
        Self::Rollback,
        Self::Corrupt,
    ];

    /// Those that the membership model implements.
    pub const OF_DECREES: [Self; 4] = [Self::Crash, Self::ViewBump, Self::Reap, Self::Propose];

    /// Returns those that the data model implements. Its decrees are prescribed, not proposed.
    pub fn of_worlds() -> Vec<Self> {
        Self::ALL.into_iter().filter(|budget| *budget != Self::Propose).collect()
    }
}

impl Budgets {
    /// The largest budgets.
    pub(crate) const MAX: Self = Self([u8::MAX; Budget::ALL.len()]);

    /// Lowers each budget to that of `other`, where that is smaller.
    pub(crate) fn lower_to(&mut self, other: Self) {
        for (mine, other) in self.0.iter_mut().zip(other.0) {
            *mine = other.min(*mine);
        }
    }

    /// How often an event of this kind may still happen.
    pub fn left(self, kind: Budget) -> u8 {
        self.0[kind as usize]
    }

    /// Sets how often an event of this kind may happen.
    #[must_use]
    pub fn with(mut self, kind: Budget, count: u8) -> Self {
        self.0[kind as usize] = count;
        self
    }

    /// Counts one event of this kind; `false` if none was left.
    pub(crate) fn spend(&mut self, kind: Budget) -> bool {
        let left = &mut self.0[kind as usize];
        let enough = *left > 0;
        *left = left.saturating_sub(1);
        enough
    }
}
