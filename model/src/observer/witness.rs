//! Witnesses: events that must occur at least once in a preset, or its check is vacuous.

use cartwheel_properties::PropertySet;
use cartwheel_protocol::{Content, Effect, Input, MESSAGE_KINDS, SyncToken, Timer};

use crate::budget::Budgets;

cartwheel_args::named_enum! {
    /// A coverage event, which shows that an exploration exercises a particular behaviour.
    #[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
    pub enum Witness {
        /// A write was acknowledged.
        Acknowledged = "a write is acknowledged",
        /// A write was acknowledged while it was on w disks only if hints are counted.
        FallbackCounted = "w is met by a fallback",
        /// A read showed more than one value.
        Siblings = "siblings are shown",
        /// A strict read began after a strict write was acknowledged, and was answered.
        StrictReadAfterWrite = "a strict read follows a strict write",
        /// A read was answered with the help of fallbacks.
        FallbackRead = "a fallback answers a read",
        /// A hint was delivered and dropped.
        HintDelivered = "a hint is delivered",
        /// A node sent an object because the receiver of its digest wanted it.
        ObjectWanted = "an object follows its digest",
        /// A node acknowledged a digest that was offered without its object.
        DigestHeld = "a digest alone is acknowledged",
        /// A node offered a digest again after a timeout.
        OfferRepeated = "an offer is retransmitted",
        /// A new owner listed a digest in its request for a page.
        DigestListed = "a new owner lists a digest",
        /// A replica told a digest read that its copy is equal.
        DigestEqual = "a read finds an equal digest",
        /// An owner merged a cart's change, and so needed no whole object.
        ChangeMerged = "an owner merges a cart's change",
        /// An owner asked for the whole object, because it lacked the base of a cart's change.
        BaseLacked = "an owner lacks the base of a cart's change",
        /// An owner asked for a whole register, because it lacked the entries that a delta omits.
        DeltaLacked = "an owner lacks the base of a register's delta",
        /// An owner refused a cart's change from before a reap round.
        ChangeFenced = "a reap round fences a cart's change",
        /// A node stored one key as an owner and another as a fallback.
        OwnerAndFallback = "a node is both owner and fallback",
        /// A crash lost an unsynced write.
        CrashLost = "a crash loses an unsynced write",
        /// An unsynced write survived a crash.
        CrashKept = "a crash keeps an unsynced write",
        /// Messages of a dead node were lost with it.
        CrashDroppedSent = "a crash loses messages in flight",
        /// A crashed node started again.
        Restarted = "a node restarts",
        /// A non-empty disk was wiped.
        DiskLost = "a disk is lost",
        /// An acknowledged write was lost, which is excused because W or more disks or records
        /// were.
        LostWithDisks = "an acknowledged write is lost with W or more disks",
        /// An acknowledged write was lost, which is excused because the bucket uses
        /// last-write-wins.
        LostToLastWrite = "last-write-wins discards an acknowledged write",
        /// A disk was rolled back to an earlier state.
        RolledBack = "a disk is rolled back",
        /// A record was corrupted.
        Corrupt = "a record is corrupted",
        /// A view was bumped.
        ViewBumped = "a view is bumped",
        /// A corrupt record was repaired.
        CorruptionRepaired = "a corrupt record is repaired",
        /// A corrupt record was repaired without an owner that was declared lost.
        RepairedDespiteLoss = "a corrupt record is repaired without an owner that is declared lost",
        /// The loss of a record was accepted.
        LossAccepted = "the loss of a record is accepted",
        /// A message was delivered twice.
        Duplicated = "a message arrives twice",
        /// A message was lost.
        Dropped = "a message is lost",
        /// Two attempts of one operation were acknowledged.
        RetriedTwice = "both attempts are acknowledged",
        /// A retry was acknowledged after another attempt had ended with an unknown outcome.
        RetriedAfterUnknown = "a retry succeeds after an unknown outcome",
        /// One path spent every budget.
        BudgetsSpent = "one path spends every budget",
        /// One entry was coordinated twice.
        TwoDots = "an entry is coordinated twice",
        /// A cancelled addition was missing from a later read.
        Cancelled = "a cancelled addition is gone",
        /// An entry was missing from a read after another write had replaced or removed it.
        Replaced = "a replaced value is gone",
        /// A node created a second actor for a key within one incarnation.
        FreshActor = "a node opens a second actor",
        /// A read showed two settings of a quantity.
        ConcurrentSettings = "concurrent settings are shown",
        /// A read showed a setting and a plain addition.
        AdditionBesideSetting = "an addition counts beside a setting",
        /// A client set a quantity after an addition with an unknown outcome.
        SettingAfterUnknown = "a setting follows an unknown outcome",
        /// A session showed an addition that the store did not return.
        SessionSupplied = "a session supplies an addition",
        /// A session supplied an addition to a read that only fallbacks answered.
        SessionWithoutOwners = "a session completes a read of fallbacks alone",
        /// A session hid an addition that the store returned.
        SessionHid = "a session hides an addition",
        /// A session read another client's cancellation of its addition.
        SessionFoundCancelled = "a session finds its addition cancelled",
        /// A session read after another client's cancellation of its addition was reaped.
        SessionFoundReaped = "a session finds its addition reaped",
        /// A request with a foreign context was refused.
        ForeignRefused = "a foreign context is refused",
        /// A request was refused because too many were in progress.
        Overloaded = "a node is overloaded",
        /// A put was refused because the register has too many siblings.
        TooManySiblings = "too many siblings refuse a put",
        /// An addition was refused because the cart is full.
        CartFull = "a full cart refuses an addition",
        /// A write was refused because a disk is full.
        DiskFull = "a full disk refuses a write",
        /// A client was told that the outcome of its request is unknown.
        Unavailable = "an outcome is unknown",
        /// A write was acknowledged when all of its slots were filled.
        AllSlotsFilled = "all slots are filled at the reply",
        /// Every owner responded to a read after the owners may have diverged.
        ReadRepaired = "a read of every owner follows a loss",
        /// Owners compared their trees and repaired a difference.
        TreesRepaired = "owners compare trees and repair a difference",
        /// A new owner caught up.
        CaughtUp = "a new owner has caught up",
        /// A change of the layout was finished.
        Changed = "a change is finished",
        /// A change of the layout was amended.
        Amended = "a change is amended",
        /// A change of the spread to zones became binding for a write that was already
        /// acknowledged.
        ZonesPromised = "an earlier write must span zones",
        /// A strict read was answered in a joint view after a strict write was acknowledged.
        JointRead = "a joint view serves a strict read",
        /// A write was acknowledged in a joint view.
        JointWrite = "a joint view serves a write",
        /// A node did not meet the preconditions of a reap round.
        Unfit = "a node is not fit for a reap round",
        /// An owner garbage-collected the entries listed by a reap round.
        Reaped = "an owner reaps",
        /// An addition was refused because its id is too old.
        TooOld = "an addition is too old",
        /// A slow clock lowered the floor of a reap round.
        FloorLowered = "a slow clock lowers a floor",
        /// A former member reported that it is drained.
        Drained = "a former member is drained",
        /// A node started with its old view after it was removed.
        RemovedReturns = "a removed node comes back",
        /// A barrier completed.
        BarrierCompleted = "a barrier completes",
        /// A restart, a layout change or a corrupt record made a barrier begin again.
        BarrierRestarted = "a barrier begins again",
        /// The world was quiet after the last task.
        Quiet = "all is quiet at the end",
        /// Two competing decrees were put to the vote.
        CompetingDecrees = "two decrees compete",
        /// A proposer adopted a decree accepted in an earlier ballot.
        AcceptedDecreeAdopted = "a proposer adopts an accepted decree",
        /// A node crashed after its promise and before its vote.
        VoterCrashed = "a node crashes between promise and vote",
        /// A node bumped the view between a promise or vote and the decree.
        BumpedDuringVote = "a node that has promised bumps the view",
        /// All members met the preconditions of a reap round.
        RoundCompleted = "all are fit for a reap round",
    }
}

impl Witness {
    /// Returns the witness that a preset calls so.
    pub(crate) fn of_preset(name: &str) -> Option<Self> {
        match name {
            // Released presets have these names. Only a reap makes a cart forget an id.
            "a cart forgets a cancelled id" => Some(Self::Reaped),
            "a session finds a cancellation evicted" => Some(Self::SessionFoundReaped),
            _ => Self::named(name),
        }
    }

    /// Returns the step of a transfer (rule H4) or the response to a delta (rule V3) that an
    /// effect of an input is, if any.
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
            "PutLacks" if is_change() => return Some(Self::BaseLacked),
            "PutLacks" => return Some(Self::DeltaLacked),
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

/// What a search has seen: witnesses, premises of properties, spent budgets and begun tasks.
#[derive(Clone, Debug)]
pub struct Witnesses {
    counts: [u64; Witness::ALL.len()],
    pub(super) exercised: PropertySet,
    /// The monitors that stopped judging on some path.
    pub(crate) stopped: PropertySet,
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
            stopped: PropertySet::default(),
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
        self.stopped |= other.stopped;
        self.min_left.lower_to(other.min_left);
        self.begun |= other.begun;
    }
}
