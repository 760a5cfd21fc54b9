//! The list of properties, with their names and one-sentence descriptions.

use std::fmt;

/// A property. The first ones are about worlds, then come decrees and claims.
///
/// Those about replies are checked when a client hears the reply, those about records when they are
/// written, the others in every world.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Property {
    /// Every acknowledged write is durable on at least w distinct disks, less those lost since its
    /// invocation: its entry is live there, or was removed by a client that had read it.
    AcknowledgedIsDurable,
    /// Every entry that is stored or read comes from a write that a client invoked and that was not
    /// refused.
    NothingFromNowhere,
    /// No dot ever names two entries.
    DotNamesOneValue,
    /// A read returns an addition once, as it was made.
    AddShownOnce,
    /// An addition that an acknowledged strict request cancelled is in no later strict read, and
    /// one that any acknowledged request cancelled is at no owner when quiet (within the bound of
    /// `cancelled`).
    CancelledStaysCancelled,
    /// A value that an acknowledged strict put replaced is in no later strict read. An entry that
    /// any acknowledged write removed stays away from w disks, less those lost since its
    /// invocation.
    NoResurrectedSibling,
    /// An entry that a reap round has taken away is live at no member, and in no record that is
    /// written afterwards.
    ReapedStaysReaped,
    /// A strict read returns the effects of every strict write that was acknowledged before it
    /// began.
    StrictReadsSeeStrictWrites,
    /// In a quiet world all owners hold the same objects.
    OwnersAreEqualWhenQuiet,
    /// In a world at rest every hint can be handed off, so that none is left in the end.
    HintsCanEnd,
    /// In a world at rest owners become equal by comparing their trees.
    OwnersConverge,
    /// Two owners whose trees are complete and equal hold the same objects.
    EqualTreesMeanEqualCopies,
    /// In a world at rest every damaged record that was found is repaired in the end, if enough
    /// other owners hold an undamaged copy.
    RepairCanEnd,
    /// No record, reply or table outgrows its limit.
    LimitsHold,
    /// A request with another key's context is refused.
    ForeignContextsAreRefused,
    /// A write that every owner holds is acknowledged once all answers have come.
    HeldIsAcknowledged,
    /// Every request is answered if as many nodes live as it needs, however long the others stay
    /// silent.
    QuorumsAreFound,
    /// Each request gets exactly one reply, at the latest when the world is quiet.
    OneReplyPerRequest,
    /// Some copy of every acknowledged write exists until a client that has read it removes it.
    /// Unlike [`Self::AcknowledgedIsDurable`], this excuses neither lost disks nor last-write-wins.
    NoAcknowledgedWriteIsLost,
    /// Every read, sloppy or strict, returns the effects of every write that was acknowledged
    /// before it began.
    ReadsSeeAcknowledgedWrites,
    /// All views of one number are the same, and all of one era have the same layouts: a decree has
    /// one outcome.
    OneViewANumber,
    /// No node's shards are ever given an older view than before, not even after a restart.
    NobodyGoesBack,
    /// While a node runs, what it knows of another only grows.
    KnowledgeGrows,
    /// Every later view carries what a completed reap round has left behind.
    RoundsAreKept,
    /// At rest a member that has voted, and sees no outcome, plans to propose: no vote stays for
    /// ever.
    VotesCanEnd,
    /// A member that comes to the view of the next decree brings no promise and no vote along.
    VotesAreLeftBehind,
    /// What a member promises, and the ballots that it votes in, only go up.
    BallotsGoUp,
    /// No member stages a change again that was carried out.
    SettledStaysSettled,
    /// Gossip alone is enough for all members to know the same of each other.
    GossipIsEnough,
    /// A view that a shard waits for comes, also while the layout changes.
    WantedViewsCome,
    /// A change finishes when all shards have caught up that must.
    ChangesWaitForShards,
    /// When a change finishes, so many owners have come to it that no strict read can be answered
    /// without it.
    ChangesAreSeen,
    /// No reap round has a floor that lies beyond the least of all clocks by more than the margin.
    FloorsAreOfThePast,
    /// A node that acknowledges a write, a hint or a ballot has it on disk, and a coordinator
    /// counts only such nodes.
    AcknowledgementsAreTrue,
    /// A copy, a page or a report that a node sends agrees with its records and its view.
    AnswersAreTrue,
    /// A shard that reports that it has drained stores nothing, and a node asks to be forgotten
    /// only when all of its shards have drained.
    DrainedIsEmpty,
    /// A node's backup pages hold all of its records, so the merged pages of all nodes hold every
    /// acknowledged write.
    BackupsAreComplete,
    /// An owner that has caught up, or has repaired a record, holds every strict write that was
    /// acknowledged before the change began, or before the damage was found.
    CaughtUpHoldsStrictWrites,
    /// A strict write is acknowledged when a quorum has come to its view, and a record is repaired
    /// when no quorum is left in the view of its damage.
    QuorumsShareAView,
    /// A node that says it is fit was so when it first came to the round's view, and that is on
    /// disk. Nothing is reaped unless all were.
    VerdictsAreTrue,
    /// No coordinator makes an addition at or below the floor of its view.
    FloorsBind,
    /// A store is free to serve if and only if its node does not answer and it lacks nothing that
    /// an answering peer was told.
    OnlyCurrentStoresServe,
    /// A running node keeps a change that it has accepted until a decree settles it, or until every
    /// layout of its view makes it needless.
    AcceptedChangesAreKept,
    /// A node that a view lists stays listed until a change that forgets it has finished.
    NodesStayListed,
    /// A node suspects a peer after a timeout or a closed connection, and not after a response.
    SuspicionFollowsEvidence,
}

impl Property {
    /// The properties of worlds, in the order in which they are reported.
    pub const OF_WORLDS: [Self; 28] = [
        Self::AcknowledgedIsDurable,
        Self::NothingFromNowhere,
        Self::DotNamesOneValue,
        Self::AddShownOnce,
        Self::CancelledStaysCancelled,
        Self::NoResurrectedSibling,
        Self::ReapedStaysReaped,
        Self::StrictReadsSeeStrictWrites,
        Self::OwnersAreEqualWhenQuiet,
        Self::HintsCanEnd,
        Self::OwnersConverge,
        Self::EqualTreesMeanEqualCopies,
        Self::RepairCanEnd,
        Self::LimitsHold,
        Self::ForeignContextsAreRefused,
        Self::AcknowledgementsAreTrue,
        Self::AnswersAreTrue,
        Self::DrainedIsEmpty,
        Self::BackupsAreComplete,
        Self::CaughtUpHoldsStrictWrites,
        Self::VerdictsAreTrue,
        Self::FloorsBind,
        Self::OnlyCurrentStoresServe,
        Self::HeldIsAcknowledged,
        Self::QuorumsAreFound,
        Self::OneReplyPerRequest,
        Self::NoAcknowledgedWriteIsLost,
        Self::ReadsSeeAcknowledgedWrites,
    ];

    /// The properties of worlds that only some configurations provide. The model checks them in
    /// presets that name them in a `require` line.
    pub const OPT_IN: &[Self] =
        &[Self::NoAcknowledgedWriteIsLost, Self::ReadsSeeAcknowledgedWrites];

    /// The properties of decrees, in the order in which they are reported.
    pub const OF_DECREES: [Self; 15] = [
        Self::OneViewANumber,
        Self::NobodyGoesBack,
        Self::KnowledgeGrows,
        Self::RoundsAreKept,
        Self::VotesCanEnd,
        Self::VotesAreLeftBehind,
        Self::BallotsGoUp,
        Self::SettledStaysSettled,
        Self::GossipIsEnough,
        Self::ChangesWaitForShards,
        Self::ChangesAreSeen,
        Self::WantedViewsCome,
        Self::FloorsAreOfThePast,
        Self::AcknowledgementsAreTrue,
        Self::DrainedIsEmpty,
    ];

    /// The properties of claims, which the simulator checks. Some are in [`Self::OF_WORLDS`] too.
    pub const OF_CLAIMS: [Self; 8] = [
        Self::CaughtUpHoldsStrictWrites,
        Self::QuorumsShareAView,
        Self::VerdictsAreTrue,
        Self::FloorsBind,
        Self::OnlyCurrentStoresServe,
        Self::AcceptedChangesAreKept,
        Self::NodesStayListed,
        Self::SuspicionFollowsEvidence,
    ];

    /// Its name in reports and replay files.
    pub const fn name(self) -> &'static str {
        match self {
            Self::AcknowledgedIsDurable => "acknowledged is durable",
            Self::NothingFromNowhere => "no phantom values",
            Self::DotNamesOneValue => "dots are unique",
            Self::AddShownOnce => "no duplicate additions",
            Self::CancelledStaysCancelled => "cancelled stays cancelled",
            Self::NoResurrectedSibling => "no resurrected sibling",
            Self::ReapedStaysReaped => "reaped stays reaped",
            Self::StrictReadsSeeStrictWrites => "strict reads see strict writes",
            Self::OwnersAreEqualWhenQuiet => "quiescent replicas agree",
            Self::HintsCanEnd => "hinted handoff completes",
            Self::OwnersConverge => "anti-entropy converges",
            Self::EqualTreesMeanEqualCopies => "equal trees mean equal copies",
            Self::RepairCanEnd => "repair completes",
            Self::LimitsHold => "limits hold",
            Self::ForeignContextsAreRefused => "foreign contexts are refused",
            Self::HeldIsAcknowledged => "replicated writes are acknowledged",
            Self::QuorumsAreFound => "a live quorum answers",
            Self::OneReplyPerRequest => "one reply per request",
            Self::NoAcknowledgedWriteIsLost => "no acknowledged write is lost",
            Self::ReadsSeeAcknowledgedWrites => "every read sees acknowledged writes",
            Self::OneViewANumber => "members agree on views",
            Self::NobodyGoesBack => "views are monotonic",
            Self::KnowledgeGrows => "gossip state is monotonic",
            Self::RoundsAreKept => "no view forgets a reap round",
            Self::VotesCanEnd => "consensus terminates",
            Self::VotesAreLeftBehind => "votes expire with their view",
            Self::BallotsGoUp => "ballots are monotonic",
            Self::SettledStaysSettled => "changes apply at most once",
            Self::GossipIsEnough => "gossip converges",
            Self::WantedViewsCome => "requested views are decided",
            Self::ChangesWaitForShards => "changes wait for shards",
            Self::ChangesAreSeen => "changes reach a quorum",
            Self::FloorsAreOfThePast => "reap floors are in the past",
            Self::AcknowledgementsAreTrue => "acknowledgements are true",
            Self::AnswersAreTrue => "answers are true",
            Self::DrainedIsEmpty => "drained nodes are empty",
            Self::BackupsAreComplete => "backups are complete",
            Self::CaughtUpHoldsStrictWrites => "catch-up includes strict writes",
            Self::QuorumsShareAView => "quorums share a view",
            Self::VerdictsAreTrue => "reap verdicts are true",
            Self::FloorsBind => "reap floors are enforced",
            Self::OnlyCurrentStoresServe => "only current stores serve",
            Self::AcceptedChangesAreKept => "accepted changes are kept",
            Self::NodesStayListed => "nodes stay listed until forgotten",
            Self::SuspicionFollowsEvidence => "suspicion follows evidence",
        }
    }

    /// The promise in a sentence.
    pub const fn meaning(self) -> &'static str {
        match self {
            Self::AcknowledgedIsDurable => {
                "Every acknowledged write stays on as many disks as it was promised on."
            }
            Self::NothingFromNowhere => "Only what a client wrote is ever stored or read.",
            Self::DotNamesOneValue => "No dot ever names two entries (rules V1, V2).",
            Self::AddShownOnce => "A read returns an addition once, as it was made (rule C1).",
            Self::CancelledStaysCancelled => "A cancelled addition does not come back (rule C1).",
            Self::NoResurrectedSibling => "A replaced or deleted value does not come back.",
            Self::ReapedStaysReaped => "Data that was reaped does not come back (rule T1).",
            Self::StrictReadsSeeStrictWrites => {
                "A strict read returns every strict write that was acknowledged before it began."
            }
            Self::OwnersAreEqualWhenQuiet => "In an idle cluster, all owners have equal copies.",
            Self::HintsCanEnd => "Every hint can eventually be handed off (rules H1 to H3).",
            Self::OwnersConverge => "Owners become equal by comparing their trees.",
            Self::EqualTreesMeanEqualCopies => {
                "Owners whose Merkle trees are equal have equal copies (rule V5)."
            }
            Self::RepairCanEnd => "Every corrupt record can be repaired (rule W1).",
            Self::LimitsHold => "No record, reply or table outgrows its limit.",
            Self::ForeignContextsAreRefused => "Another key's context is refused (rule V7).",
            Self::HeldIsAcknowledged => "A write that every owner holds is acknowledged.",
            Self::QuorumsAreFound => "While enough nodes live, every request is answered.",
            Self::OneReplyPerRequest => "Every request gets one reply.",
            Self::NoAcknowledgedWriteIsLost => {
                "An acknowledged write exists until a client that has read it removes it."
            }
            Self::ReadsSeeAcknowledgedWrites => {
                "A read returns every write that was acknowledged before it began."
            }
            Self::OneViewANumber => "A decree has one outcome: one number means one view.",
            Self::NobodyGoesBack => "No shard is ever given an older view than before.",
            Self::KnowledgeGrows => "While a node runs, what it knows of another only grows.",
            Self::RoundsAreKept => "Later views carry what a finished reap round left behind.",
            Self::VotesCanEnd => "A member that has voted proposes until it sees an outcome.",
            Self::VotesAreLeftBehind => {
                "A vote applies to one decree, and is not saved with a newer view (rule L3)."
            }
            Self::BallotsGoUp => "A member breaks no promise that it made to a proposer.",
            Self::SettledStaysSettled => "A change that was carried out is not staged again.",
            Self::GossipIsEnough => {
                "Gossip makes up for any other membership message that is lost."
            }
            Self::WantedViewsCome => "A shard that waits for a newer view gets it (rule W1).",
            Self::ChangesWaitForShards => {
                "A change finishes only after all affected shards have caught up (rule L3)."
            }
            Self::ChangesAreSeen => {
                "A change finishes only when every strict read must observe it (rule L3)."
            }
            Self::FloorsAreOfThePast => "No reap floor is later than every clock (rule T1).",
            Self::AcknowledgementsAreTrue => {
                "A node has on disk what it acknowledges or is counted for (rules D1, H1, Q1)."
            }
            Self::AnswersAreTrue => "A node's answers and reports agree with what it stores.",
            Self::DrainedIsEmpty => "A node that claims to have drained stores nothing (rule H3).",
            Self::BackupsAreComplete => "Backup pages hold every record of their node (rule I5).",
            Self::CaughtUpHoldsStrictWrites => {
                "After catch-up or repair, a node has all earlier strict writes (L3, W1)."
            }
            Self::QuorumsShareAView => {
                "Strict writes and repairs count only owners that reached their view (L2, W1)."
            }
            Self::VerdictsAreTrue => {
                "A node counts as fit to reap only if it durably was on joining (rule T1)."
            }
            Self::FloorsBind => "No addition at or below the reap floor is accepted (rule T1).",
            Self::AcceptedChangesAreKept => {
                "A node keeps an accepted change until it is carried out, withdrawn or needless."
            }
            Self::NodesStayListed => "A node that may hold data is listed until it is forgotten.",
            Self::SuspicionFollowsEvidence => {
                "A node suspects a peer that failed to respond, until the peer responds."
            }
            Self::OnlyCurrentStoresServe => {
                "A store serves unless it is in use or older than its peers know it (rule I3)."
            }
        }
    }

    /// The property of that name.
    pub fn named(name: &str) -> Option<Self> {
        let mut all = Self::OF_WORLDS.into_iter().chain(Self::OF_DECREES).chain(Self::OF_CLAIMS);
        all.find(|property| property.name() == name)
    }
}

impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
