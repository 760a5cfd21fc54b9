//! Witnesses: events that must occur at least once in a preset, or its check is vacuous.

use std::fmt;

use cartwheel_properties::PropertySet;
use cartwheel_protocol::{Content, Effect, Input, MESSAGE_KINDS, SyncToken, Timer};

use crate::budget::Budgets;

/// A coverage event, which shows that an exploration exercises a particular behaviour.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Witness {
    /// A write was acknowledged.
    Acknowledged,
    /// A write was acknowledged while it was on w disks only if hints are counted.
    FallbackCounted,
    /// A read showed more than one value.
    Siblings,
    /// A strict read began after a strict write was acknowledged, and was answered.
    StrictReadAfterWrite,
    /// A read was answered with the help of fallbacks.
    FallbackRead,
    /// A hint was delivered and dropped.
    HintDelivered,
    /// A node sent an object because the receiver of its digest wanted it.
    ObjectWanted,
    /// A node acknowledged a digest that was offered without its object.
    DigestHeld,
    /// A node offered a digest again after a timeout.
    OfferRepeated,
    /// A new owner listed a digest in its request for a page.
    DigestListed,
    /// A replica told a digest read that its copy is equal.
    DigestEqual,
    /// An owner merged a cart's change, and so needed no whole object.
    ChangeMerged,
    /// An owner asked for the whole object, because it lacked the base of a cart's change.
    BaseLacked,
    /// An owner refused a cart's change from before a reap round.
    ChangeFenced,
    /// A node stored one key as an owner and another as a fallback.
    OwnerAndFallback,
    /// A crash lost an unsynced write.
    CrashLost,
    /// An unsynced write survived a crash.
    CrashKept,
    /// Messages of a dead node were lost with it.
    CrashDroppedSent,
    /// A crashed node started again.
    Restarted,
    /// A non-empty disk was wiped.
    DiskLost,
    /// An acknowledged write was lost, which is excused because W or more disks or records were.
    LostWithDisks,
    /// An acknowledged write was lost, which is excused because the bucket uses last-write-wins.
    LostToLastWrite,
    /// A disk was rolled back to an earlier state.
    RolledBack,
    /// A record was corrupted.
    Corrupt,
    /// A view was bumped.
    ViewBumped,
    /// A corrupt record was repaired.
    CorruptionRepaired,
    /// A corrupt record was repaired without an owner that was declared lost.
    RepairedDespiteLoss,
    /// The loss of a record was accepted.
    LossAccepted,
    /// A message was delivered twice.
    Duplicated,
    /// A message was lost.
    Dropped,
    /// Two attempts of one operation were acknowledged.
    RetriedTwice,
    /// A retry was acknowledged after another attempt had ended with an unknown outcome.
    RetriedAfterUnknown,
    /// One path spent every budget.
    BudgetsSpent,
    /// One entry was coordinated twice.
    TwoDots,
    /// A cancelled addition was missing from a later read.
    Cancelled,
    /// An entry was missing from a read after another write had replaced or removed it.
    Replaced,
    /// A node created a second actor for a key within one incarnation.
    FreshActor,
    /// A read showed two settings of a quantity.
    ConcurrentSettings,
    /// A read showed a setting and a plain addition.
    AdditionBesideSetting,
    /// A client set a quantity after an addition with an unknown outcome.
    SettingAfterUnknown,
    /// A session showed an addition that the store did not return.
    SessionSupplied,
    /// A session supplied an addition to a read that only fallbacks answered.
    SessionWithoutOwners,
    /// A session hid an addition that the store returned.
    SessionHid,
    /// A session read another client's cancellation of its addition.
    SessionFoundCancelled,
    /// A session read after another client's cancellation of its addition was reaped.
    SessionFoundReaped,
    /// A request with a foreign context was refused.
    ForeignRefused,
    /// A request was refused because too many were in progress.
    Overloaded,
    /// A put was refused because the register has too many siblings.
    TooManySiblings,
    /// An addition was refused because the cart is full.
    CartFull,
    /// A write was refused because a disk is full.
    DiskFull,
    /// A client was told that the outcome of its request is unknown.
    Unavailable,
    /// A write was acknowledged when all of its slots were filled.
    AllSlotsFilled,
    /// Every owner responded to a read after the owners may have diverged.
    ReadRepaired,
    /// Owners compared their trees and repaired a difference.
    TreesRepaired,
    /// A new owner caught up.
    CaughtUp,
    /// A change of the layout was finished.
    Changed,
    /// A change of the layout was amended.
    Amended,
    /// A change of the spread to zones became binding for a write that was already acknowledged.
    ZonesPromised,
    /// A strict read was answered in a joint view after a strict write was acknowledged.
    JointRead,
    /// A write was acknowledged in a joint view.
    JointWrite,
    /// A node did not meet the preconditions of a reap round.
    Unfit,
    /// An owner garbage-collected the entries listed by a reap round.
    Reaped,
    /// An addition was refused because its id is too old.
    TooOld,
    /// A slow clock lowered the floor of a reap round.
    FloorLowered,
    /// A former member reported that it is drained.
    Drained,
    /// A node started with its old view after it was removed.
    RemovedReturns,
    /// A barrier completed.
    BarrierCompleted,
    /// A restart, a layout change or a corrupt record made a barrier begin again.
    BarrierRestarted,
    /// The world was quiet after the last task.
    Quiet,
    /// Two competing decrees were put to the vote.
    CompetingDecrees,
    /// A proposer adopted a decree accepted in an earlier ballot.
    AcceptedDecreeAdopted,
    /// A node crashed after its promise and before its vote.
    VoterCrashed,
    /// A node bumped the view between a promise or vote and the decree.
    BumpedDuringVote,
    /// All members met the preconditions of a reap round.
    RoundCompleted,
}

impl Witness {
    /// All witnesses, in reporting order.
    pub const ALL: [Self; 74] = [
        Self::Acknowledged,
        Self::FallbackCounted,
        Self::Siblings,
        Self::StrictReadAfterWrite,
        Self::FallbackRead,
        Self::HintDelivered,
        Self::ObjectWanted,
        Self::DigestHeld,
        Self::OfferRepeated,
        Self::DigestListed,
        Self::DigestEqual,
        Self::ChangeMerged,
        Self::BaseLacked,
        Self::ChangeFenced,
        Self::OwnerAndFallback,
        Self::CrashLost,
        Self::CrashKept,
        Self::CrashDroppedSent,
        Self::Restarted,
        Self::DiskLost,
        Self::LostWithDisks,
        Self::LostToLastWrite,
        Self::RolledBack,
        Self::Corrupt,
        Self::ViewBumped,
        Self::CorruptionRepaired,
        Self::RepairedDespiteLoss,
        Self::LossAccepted,
        Self::Duplicated,
        Self::Dropped,
        Self::RetriedTwice,
        Self::RetriedAfterUnknown,
        Self::BudgetsSpent,
        Self::TwoDots,
        Self::Cancelled,
        Self::Replaced,
        Self::FreshActor,
        Self::ConcurrentSettings,
        Self::AdditionBesideSetting,
        Self::SettingAfterUnknown,
        Self::SessionSupplied,
        Self::SessionWithoutOwners,
        Self::SessionHid,
        Self::SessionFoundCancelled,
        Self::SessionFoundReaped,
        Self::ForeignRefused,
        Self::Overloaded,
        Self::TooManySiblings,
        Self::CartFull,
        Self::DiskFull,
        Self::Unavailable,
        Self::AllSlotsFilled,
        Self::ReadRepaired,
        Self::TreesRepaired,
        Self::CaughtUp,
        Self::Changed,
        Self::Amended,
        Self::ZonesPromised,
        Self::JointRead,
        Self::JointWrite,
        Self::Unfit,
        Self::Reaped,
        Self::TooOld,
        Self::FloorLowered,
        Self::Drained,
        Self::RemovedReturns,
        Self::BarrierCompleted,
        Self::BarrierRestarted,
        Self::Quiet,
        Self::CompetingDecrees,
        Self::AcceptedDecreeAdopted,
        Self::VoterCrashed,
        Self::BumpedDuringVote,
        Self::RoundCompleted,
    ];

    /// Its name in reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Acknowledged => "a write is acknowledged",
            Self::FallbackCounted => "w is met by a fallback",
            Self::Siblings => "siblings are shown",
            Self::StrictReadAfterWrite => "a strict read follows a strict write",
            Self::FallbackRead => "a fallback answers a read",
            Self::HintDelivered => "a hint is delivered",
            Self::ObjectWanted => "an object follows its digest",
            Self::DigestHeld => "a digest alone is acknowledged",
            Self::OfferRepeated => "an offer is retransmitted",
            Self::DigestListed => "a new owner lists a digest",
            Self::DigestEqual => "a read finds an equal digest",
            Self::ChangeMerged => "an owner merges a cart's change",
            Self::BaseLacked => "an owner lacks the base of a cart's change",
            Self::ChangeFenced => "a reap round fences a cart's change",
            Self::OwnerAndFallback => "a node is both owner and fallback",
            Self::CrashLost => "a crash loses an unsynced write",
            Self::CrashKept => "a crash keeps an unsynced write",
            Self::CrashDroppedSent => "a crash loses messages in flight",
            Self::Restarted => "a node restarts",
            Self::DiskLost => "a disk is lost",
            Self::LostWithDisks => "an acknowledged write is lost with W or more disks",
            Self::LostToLastWrite => "last-write-wins discards an acknowledged write",
            Self::RolledBack => "a disk is rolled back",
            Self::Corrupt => "a record is corrupted",
            Self::ViewBumped => "a view is bumped",
            Self::CorruptionRepaired => "a corrupt record is repaired",
            Self::RepairedDespiteLoss => {
                "a corrupt record is repaired without an owner that is declared lost"
            }
            Self::LossAccepted => "the loss of a record is accepted",
            Self::Duplicated => "a message arrives twice",
            Self::Dropped => "a message is lost",
            Self::RetriedTwice => "both attempts are acknowledged",
            Self::RetriedAfterUnknown => "a retry succeeds after an unknown outcome",
            Self::BudgetsSpent => "one path spends every budget",
            Self::TwoDots => "an entry is coordinated twice",
            Self::Cancelled => "a cancelled addition is gone",
            Self::Replaced => "a replaced value is gone",
            Self::FreshActor => "a node opens a second actor",
            Self::ConcurrentSettings => "concurrent settings are shown",
            Self::AdditionBesideSetting => "an addition counts beside a setting",
            Self::SettingAfterUnknown => "a setting follows an unknown outcome",
            Self::SessionSupplied => "a session supplies an addition",
            Self::SessionWithoutOwners => "a session completes a read of fallbacks alone",
            Self::SessionHid => "a session hides an addition",
            Self::SessionFoundCancelled => "a session finds its addition cancelled",
            Self::SessionFoundReaped => "a session finds its addition reaped",
            Self::ForeignRefused => "a foreign context is refused",
            Self::Overloaded => "a node is overloaded",
            Self::TooManySiblings => "too many siblings refuse a put",
            Self::CartFull => "a full cart refuses an addition",
            Self::DiskFull => "a full disk refuses a write",
            Self::Unavailable => "an outcome is unknown",
            Self::AllSlotsFilled => "all slots are filled at the reply",
            Self::ReadRepaired => "a read of every owner follows a loss",
            Self::TreesRepaired => "owners compare trees and repair a difference",
            Self::CaughtUp => "a new owner has caught up",
            Self::Changed => "a change is finished",
            Self::Amended => "a change is amended",
            Self::ZonesPromised => "an earlier write must span zones",
            Self::JointRead => "a joint view serves a strict read",
            Self::JointWrite => "a joint view serves a write",
            Self::Unfit => "a node is not fit for a reap round",
            Self::Reaped => "an owner reaps",
            Self::TooOld => "an addition is too old",
            Self::FloorLowered => "a slow clock lowers a floor",
            Self::Drained => "a former member is drained",
            Self::RemovedReturns => "a removed node comes back",
            Self::BarrierCompleted => "a barrier completes",
            Self::BarrierRestarted => "a barrier begins again",
            Self::Quiet => "all is quiet at the end",
            Self::CompetingDecrees => "two decrees compete",
            Self::AcceptedDecreeAdopted => "a proposer adopts an accepted decree",
            Self::VoterCrashed => "a node crashes between promise and vote",
            Self::BumpedDuringVote => "a node that has promised bumps the view",
            Self::RoundCompleted => "all are fit for a reap round",
        }
    }
}

impl Witness {
    /// The witness with this name.
    pub fn named(name: &str) -> Option<Self> {
        match name {
            // Released presets have these names. Only a reap makes a cart forget an id.
            "a cart forgets a cancelled id" => Some(Self::Reaped),
            "a session finds a cancellation evicted" => Some(Self::SessionFoundReaped),
            _ => Self::ALL.into_iter().find(|witness| witness.name() == name),
        }
    }

    /// Returns the step of a transfer (rule H4) or the response to a cart's change (rule V3) that
    /// an effect of an input is, if any.
    pub(crate) fn of_effect(input: Option<&Input>, effect: &Effect) -> Option<Self> {
        let input = input?;
        let received =
            || if let Input::Message { message, .. } = input { message.content() } else { None };
        let is_change =
            || matches!(received(), Some(Content::Write { carried, .. }) if carried.base.is_some());
        if let Effect::Sync(SyncToken::Acknowledge { .. }) = effect {
            let Some(Content::Offers(offers)) = received() else {
                return is_change().then_some(Self::ChangeMerged);
            };
            return offers.iter().all(|offer| offer.object.is_none()).then_some(Self::DigestHeld);
        }
        let Effect::Send { message, .. } = effect else { return None };
        match MESSAGE_KINDS[message.kind()] {
            "PutLacks" => return is_change().then_some(Self::BaseLacked),
            "Outdated" => return is_change().then_some(Self::ChangeFenced),
            _ => {}
        }
        match (message.content()?, input) {
            (Content::Offers(_), Input::Message { .. }) => Some(Self::ObjectWanted),
            (Content::Offers(_), Input::Timeout(Timer::Transfer(_))) => Some(Self::OfferRepeated),
            (Content::Known([_, ..]), _) => Some(Self::DigestListed),
            (Content::CopyDigest(_), _) => Some(Self::DigestEqual),
            (_, _) => None,
        }
    }
}

impl fmt::Display for Witness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// What a search has seen: witnesses, premises of properties, spent budgets and begun tasks.
#[derive(Clone, Debug)]
pub struct Witnesses {
    counts: [u64; Witness::ALL.len()],
    pub(super) exercised: PropertySet,
    /// The minimum of each remaining budget over all states.
    pub(crate) min_left: Budgets,
    /// The tasks that began on some path, as a set of `Op::bit`s.
    pub(crate) begun: u64,
}

impl Default for Witnesses {
    fn default() -> Self {
        Self {
            counts: [0; Witness::ALL.len()],
            exercised: PropertySet::default(),
            min_left: Budgets::MAX,
            begun: 0,
        }
    }
}

impl Witnesses {
    /// Number of times that a witness was seen.
    pub fn count(&self, witness: Witness) -> u64 {
        self.counts[witness as usize]
    }

    /// The properties whose premises occurred.
    pub fn exercised(&self) -> PropertySet {
        self.exercised
    }

    /// Counts one occurrence of a witness.
    pub(super) fn count_one(&mut self, witness: Witness) {
        self.counts[witness as usize] += 1;
    }

    /// Adds the counts of another thread.
    pub(crate) fn add(&mut self, other: &Self) {
        self.counts.iter_mut().zip(&other.counts).for_each(|(mine, other)| *mine += other);
        self.exercised |= other.exercised;
        self.min_left.lower_to(other.min_left);
        self.begun |= other.begun;
    }
}
