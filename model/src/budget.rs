//! Budgets: how often each kind of fault or background task may occur on one path. They keep the
//! state space finite.

/// A kind of event that happens a limited number of times.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Budget {
    /// A process dies and loses what was not synced.
    Crash,
    /// A disk is lost for good.
    Wipe,
    /// A disk is copied, and may be rolled back to that copy once.
    Rollback,
    /// A record's checksum fails.
    Corrupt,
    /// A disk becomes too full for clients' writes, then for merges too, and is then cleared.
    Fill,
    /// A message is delivered and stays in flight.
    Duplicate,
    /// A message is lost. One that merely stays in flight keeps the world from coming to rest,
    /// where some properties are checked.
    Drop,
    /// A node begins to suspect another.
    Suspect,
    /// A client retries at another node while its first attempt is in flight.
    Retry,
    /// A client's deadline passes.
    Deadline,
    /// A client stops waiting for a read, which its node then cancels.
    Abandon,
    /// An owner stays silent until a fallback is asked, a forwarded request is given up, or a
    /// barrier's pass asks again.
    ReplicaTimeout,
    /// A node looks for hints to hand off, or its offers to a peer time out.
    Handoff,
    /// A node that catches up asks again for missing pages.
    CatchUp,
    /// An owner begins to compare its tree with another's, or continues.
    AntiEntropy,
    /// A node looks for corrupt records, and asks other owners for the objects of those it knows.
    Recover,
    /// A node bumps the view.
    ViewBump,
    /// An operator starts reaping at a node, or the node continues.
    Reap,
    /// An operator begins a barrier. Several may run at once.
    Barrier,
    /// A barrier polls again after a round that failed or made it begin again.
    Repoll,
    /// A node proposes a decree.
    Propose,
}

/// How often each kind of event may still happen.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct Budgets([u8; Budget::ALL.len()]);

impl Budget {
    /// All of them.
    pub const ALL: [Self; 21] = [
        Self::Crash,
        Self::Wipe,
        Self::Rollback,
        Self::Corrupt,
        Self::Fill,
        Self::Duplicate,
        Self::Drop,
        Self::Suspect,
        Self::Retry,
        Self::Deadline,
        Self::Abandon,
        Self::ReplicaTimeout,
        Self::Handoff,
        Self::CatchUp,
        Self::AntiEntropy,
        Self::Recover,
        Self::ViewBump,
        Self::Reap,
        Self::Barrier,
        Self::Repoll,
        Self::Propose,
    ];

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

    /// Its name in `--set` and in replay files.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Crash => "crash",
            Self::Wipe => "wipe",
            Self::Rollback => "rollback",
            Self::Corrupt => "corrupt",
            Self::Fill => "fill",
            Self::Duplicate => "duplicate",
            Self::Drop => "drop",
            Self::Suspect => "suspect",
            Self::Retry => "retry",
            Self::Deadline => "deadline",
            Self::Abandon => "abandon",
            Self::ReplicaTimeout => "replica-timeout",
            Self::Handoff => "handoff",
            Self::CatchUp => "catch-up",
            Self::AntiEntropy => "anti-entropy",
            Self::Recover => "recover",
            Self::ViewBump => "view-bump",
            Self::Reap => "reap",
            Self::Barrier => "barrier",
            Self::Repoll => "repoll",
            Self::Propose => "propose",
        }
    }
}

impl Budget {
    /// The kind of event with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|budget| budget.name() == name)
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
