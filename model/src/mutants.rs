//! Mutants: the property that catches each of them, and the preset in which it does.

use cartwheel_protocol::mutants::Mutant;

use crate::{presets::Preset, property::Property};

/// A mutant that a property catches in a preset.
#[derive(Clone, Copy, Debug)]
pub struct Caught {
    /// The mutant.
    pub mutant: Mutant,
    /// The preset. Without the mutant all properties hold in it.
    pub preset: &'static str,
    /// The property that is violated at the end of the shortest trace.
    pub property: Property,
}

/// The mutants that the data model catches, in rule order. If several presets catch a mutant, the
/// one with the shortest trace comes first.
pub const CAUGHT: &[Caught] = &[
    caught(Mutant::OwnerListedTwice, "owner-and-fallback", Property::OwnersAreDistinct),
    caught(Mutant::PlacementIgnoresZones, "ring-zones", Property::OwnersSpanZones),
    caught(Mutant::HashDependsOnNode, "owner-and-fallback", Property::PlacementIsAgreed),
    caught(Mutant::CounterPerKey, "forgetful", Property::DotNamesOneValue),
    caught(Mutant::ExtendAfterRestart, "restart", Property::DotNamesOneValue),
    caught(Mutant::ExtendOwnFromMerge, "old-copy", Property::DotNamesOneValue),
    caught(Mutant::AdditionsShareDot, "cart-batch", Property::DotNamesOneValue),
    caught(Mutant::NodeWideCounter, "forgetful", Property::AcknowledgedIsDurable),
    caught(Mutant::ReplicateOnlyNewEntry, "siblings", Property::AcknowledgementsAreTrue),
    caught(Mutant::MergeDeltaAlone, "large-object", Property::OwnersAreEqualWhenQuiet),
    caught(Mutant::ChangeIgnoresGaps, "delta-gap", Property::AcknowledgementsAreTrue),
    caught(Mutant::ChangeOmitsKnownAddition, "delta-batch", Property::AcknowledgementsAreTrue),
    caught(Mutant::ChangeOmitsCancellations, "delta-retry", Property::OwnersAreEqualWhenQuiet),
    caught(Mutant::RemovalTakesNoDot, "delta-early-cancel", Property::AcknowledgementsAreTrue),
    caught(Mutant::PutOverwritesLocal, "siblings", Property::AcknowledgedIsDurable),
    caught(Mutant::CartJoinsContext, "cart-context", Property::AcknowledgedIsDurable),
    caught(Mutant::RepairOverwrites, "repair", Property::AcknowledgementsAreTrue),
    caught(Mutant::LastWriteWins, "siblings", Property::AcknowledgementsAreTrue),
    caught(Mutant::HighestIdWins, "last-write-times", Property::AcknowledgementsAreTrue),
    caught(Mutant::TieKeepsLocal, "last-write-times", Property::AcknowledgementsAreTrue),
    caught(Mutant::PutPredatesReplaced, "last-write-times", Property::AcknowledgementsAreTrue),
    caught(Mutant::TreeMissesAnUpdate, "anti-entropy", Property::EqualTreesMeanEqualCopies),
    caught(Mutant::DigestWithoutValues, "two-deletes", Property::EqualTreesMeanEqualCopies),
    caught(Mutant::ExchangeWaitsForEver, "anti-entropy-lost", Property::OwnersConverge),
    caught(Mutant::TruncateOldest, "replaced", Property::NoResurrectedSibling),
    caught(Mutant::PruneWhenCovered, "reap-clock", Property::VerdictsAreTrue),
    caught(Mutant::AcceptForeignContext, "foreign", Property::ForeignContextsAreRefused),
    caught(Mutant::ForgetCancelled, "cart-retry", Property::AcknowledgedIsDurable),
    caught(Mutant::ForgetCancelled, "reap-behind-ack", Property::AcknowledgementsAreTrue),
    caught(Mutant::ReplicaWithoutCancelled, "cart-replica", Property::AcknowledgementsAreTrue),
    caught(Mutant::HintWithoutCancelled, "cart-hint", Property::AnswersAreTrue),
    caught(Mutant::MergeKeepsOneEntry, "cart-retry", Property::AcknowledgementsAreTrue),
    caught(Mutant::CutBeforeDrop, "cart-bound", Property::AcknowledgementsAreTrue),
    caught(Mutant::KnownIdSkipsOthers, "cart-batch", Property::AcknowledgementsAreTrue),
    caught(Mutant::SettingsAddUp, "settings", Property::QuantitiesAreRight),
    caught(Mutant::SettingHidesAdditions, "settings", Property::QuantitiesAreRight),
    caught(Mutant::SettingSparesUnknown, "setting-after-timeout", Property::SettingsReplace),
    caught(Mutant::SessionDropsSeen, "session-partition", Property::SessionsSeeOwnChanges),
    caught(Mutant::SessionHidesNone, "session-partition", Property::SessionsSeeOwnChanges),
    caught(Mutant::SessionKeepsCancelled, "session-hints", Property::SessionsReviveNothing),
    caught(Mutant::SessionIgnoresFloor, "session-reap", Property::SessionsReviveNothing),
    caught(Mutant::FloorPrecedesRead, "session-reap", Property::SessionsReviveNothing),
    caught(Mutant::SessionIgnoresBound, "session-bound", Property::SessionsReviveNothing),
    caught(Mutant::AckBeforeSync, "owners-crash", Property::AcknowledgementsAreTrue),
    caught(Mutant::AckUnchangedAtOnce, "cart-retry", Property::AcknowledgementsAreTrue),
    caught(Mutant::DigestAckedAtOnce, "hint-digests", Property::AcknowledgementsAreTrue),
    caught(Mutant::AckCountsForCovered, "delete-late-ack", Property::NoResurrectedSibling),
    caught(Mutant::FallbackTwice, "two-silent", Property::AcknowledgementsAreTrue),
    caught(Mutant::CountDuplicateAcks, "duplicates", Property::AcknowledgementsAreTrue),
    caught(Mutant::CountOwnerAndFallback, "late-owner", Property::AcknowledgementsAreTrue),
    caught(Mutant::ReadsShareAnswers, "reads-in-a-row", Property::StrictReadsSeeStrictWrites),
    caught(Mutant::FallbackAskedOnce, "wipe-and-crash", Property::QuorumsAreFound),
    caught(Mutant::ReadAsksFallbackOnce, "read-fallback", Property::QuorumsAreFound),
    caught(Mutant::FallbackStaysBound, "outrun-fallback", Property::QuorumsAreFound),
    caught(Mutant::ReuseRequestIds, "restart", Property::AcknowledgementsAreTrue),
    caught(Mutant::FallbackNotfoundCounts, "strict-read", Property::AnswersAreTrue),
    caught(Mutant::DeleteHintUnconditionally, "hints", Property::AcknowledgedIsDurable),
    caught(Mutant::OwedLeftWhenUnchanged, "suspect-differently", Property::AcknowledgementsAreTrue),
    caught(Mutant::ReceiptOutlivesWrite, "repeat-amid-receipts", Property::AcknowledgedIsDurable),
    caught(Mutant::UnstoredHintAcked, "hint-full-owner", Property::AcknowledgementsAreTrue),
    caught(Mutant::AnyDigestIsHeld, "hint-digests", Property::AcknowledgementsAreTrue),
    caught(Mutant::DeadOwnerBlocksHints, "hint-backlog", Property::HintsCanEnd),
    caught(Mutant::ExpireHints, "hints", Property::AcknowledgedIsDurable),
    caught(Mutant::HandoffSkipsOwned, "hint-beside-records", Property::AnswersAreTrue),
    caught(Mutant::HintSentOnce, "hint-lost", Property::HintsCanEnd),
    caught(Mutant::HintNotIndexed, "hints", Property::AnswersAreTrue),
    caught(Mutant::RecoordinateOnForward, "forward", Property::NoResurrectedSibling),
    caught(Mutant::TakenBackIsAsNew, "taken-back", Property::NothingFromNowhere),
    caught(Mutant::AnySettles, "stale-receipt", Property::AcknowledgedIsDurable),
    caught(Mutant::OwnerAddressOwesNobody, "moved-owner", Property::AcknowledgementsAreTrue),
    caught(Mutant::OwedWithoutView, "hint-across", Property::AnswersAreTrue),
    caught(Mutant::DropAfterFirstOwnerAcks, "owes-all", Property::AcknowledgedIsDurable),
    caught(Mutant::TreesWithFallbacks, "anti-entropy-fallback", Property::HintsCanEnd),
    caught(Mutant::RemovedNodeDiscards, "drain", Property::AcknowledgedIsDurable),
    caught(Mutant::DrainedBeforeCounted, "leave-amid-pass", Property::DrainedIsEmpty),
    caught(Mutant::BarrierSkipsHints, "barrier-hint", Property::BarriersHold),
    caught(Mutant::BarrierIgnoresAcks, "barrier-hint", Property::BarriersHold),
    caught(Mutant::BarrierIgnoresRestarts, "barrier-crash", Property::BarriersHold),
    caught(Mutant::RecoordinateOnForward, "forward-change", Property::NoResurrectedSibling),
    caught(Mutant::ReapWhenAllHoldIt, "reap", Property::ReapedStaysReaped),
    caught(Mutant::ReapFitWhenAsked, "reap-late-verdict", Property::ReapedStaysReaped),
    caught(Mutant::ReapKeepsReadsInMemory, "reap-memory", Property::ReapedStaysReaped),
    caught(Mutant::ReapKeepsWritesInMemory, "reap-memory", Property::ReapedStaysReaped),
    caught(Mutant::ReapSwapsWrite, "reap-after-repair", Property::AcknowledgementsAreTrue),
    caught(Mutant::PurgeBeforeFinish, "bucket-spared", Property::ReapedStaysReaped),
    caught(Mutant::DeletedBucketMerges, "bucket-deleted-trees", Property::ReapedStaysReaped),
    caught(Mutant::DeletedBucketServes, "bucket-deleted-read", Property::AnswersAreTrue),
    caught(Mutant::ReapForgetsDraining, "reap-drain", Property::ReapedStaysReaped),
    caught(Mutant::ReapWithoutFloor, "reap-cart", Property::FloorsBind),
    caught(Mutant::FloorChecksFirstAddition, "reap-batch", Property::ReapedStaysReaped),
    caught(Mutant::ReapIgnoresLoweredFloor, "reap-slow-clock", Property::FloorsBind),
    caught(Mutant::ReapTakesOlderObjects, "reap-memory", Property::ReapedStaysReaped),
    caught(Mutant::ReapTakesOlderObjects, "delta-reap", Property::ReapedStaysReaped),
    caught(Mutant::OfferOutlivesView, "reap-amid-offer", Property::ReapedStaysReaped),
    caught(Mutant::VerdictBeforeSync, "reap-crash", Property::VerdictsAreTrue),
    caught(Mutant::VerdictCountsInEra, "reap-two-pages", Property::ReapedStaysReaped),
    caught(Mutant::RestartJudges, "reap-restart", Property::ReapedStaysReaped),
    caught(Mutant::ReapsWhatChanged, "reap-crash", Property::ReapedStaysReaped),
    caught(Mutant::CountAcksInOneZone, "zones", Property::AcknowledgementsAreTrue),
    caught(Mutant::CrossZoneHintOwesOne, "zone-hint", Property::AcknowledgementsAreTrue),
    caught(Mutant::FilledSlotsStay, "zone-in-vain", Property::QuorumsAreFound),
    caught(Mutant::LateOwnerIgnored, "late-zone", Property::HeldIsAcknowledged),
    caught(Mutant::WriteKeepsOldSpread, "spread-change", Property::AcknowledgementsAreTrue),
    caught(Mutant::FallbacksEndRead, "slow-owners", Property::ReadsAreHonest),
    caught(Mutant::ReadSkipsSuspected, "slow-owners", Property::ReadsAreHonest),
    caught(Mutant::ReadAwaitsDisconnected, "disconnected-owner", Property::ReadsAreHonest),
    caught(Mutant::ReadIgnoresZones, "zone-read", Property::ReadsAreHonest),
    caught(Mutant::WaitingReadTimesOut, "disconnected-owner", Property::ReadsAreHonest),
    caught(Mutant::DegradedUnreported, "slow-owners", Property::ReadsAreHonest),
    caught(Mutant::WipedDiskKeepsIdentity, "dead-owner", Property::StrictReadsSeeStrictWrites),
    caught(Mutant::RolledBackKeepsIdentity, "put-back", Property::OnlyCurrentStoresServe),
    caught(Mutant::RepairFromFallback, "damage-then-write", Property::StrictReadsSeeStrictWrites),
    caught(Mutant::DamagedAnswersNotfound, "damage", Property::StrictReadsSeeStrictWrites),
    caught(Mutant::RecoverWithoutRaise, "damage-and-write", Property::StrictReadsSeeStrictWrites),
    caught(
        Mutant::RecoverCountsOlderView,
        "damage-and-write",
        Property::StrictReadsSeeStrictWrites,
    ),
    caught(Mutant::RecoverFromOne, "damage", Property::StrictReadsSeeStrictWrites),
    caught(Mutant::DamagedSourceCounts, "damage-twice", Property::StrictReadsSeeStrictWrites),
    caught(Mutant::PageSkipsDamaged, "damage-change", Property::AnswersAreTrue),
    caught(Mutant::WriteClearsMark, "damage-then-write", Property::StrictReadsSeeStrictWrites),
    caught(Mutant::MarkAskedOnce, "damage", Property::RepairCanEnd),
    caught(Mutant::RestartForgetsMarks, "damage-crash", Property::RepairCanEnd),
    caught(Mutant::RecoverAwaitsTheLost, "damage-dead-owner", Property::RepairCanEnd),
    caught(
        Mutant::LossIgnoresLaterWrites,
        "accept-loss-after-write",
        Property::StrictReadsSeeStrictWrites,
    ),
    caught(Mutant::LossAcceptedUnread, "accept-loss", Property::StrictReadsSeeStrictWrites),
    caught(Mutant::ViewNotPersisted, "replace", Property::CaughtUpHoldsStrictWrites),
    caught(Mutant::NoViewMatch, "behind", Property::CaughtUpHoldsStrictWrites),
    caught(
        Mutant::StrictWriteCountsOlderView,
        "damage-and-write",
        Property::StrictReadsSeeStrictWrites,
    ),
    caught(Mutant::OwnCopyCountsOn, "damage-crash", Property::StrictReadsSeeStrictWrites),
    caught(Mutant::ReadOneLayout, "replace", Property::CaughtUpHoldsStrictWrites),
    caught(Mutant::ReadOneLayout, "replace-of-three", Property::CaughtUpHoldsStrictWrites),
    caught(Mutant::UnfencedSync, "leave", Property::CaughtUpHoldsStrictWrites),
    caught(Mutant::FinishUnseen, "unseen", Property::StrictReadsSeeStrictWrites),
    caught(Mutant::FinishUnseen, "unseen-of-three", Property::StrictReadsSeeStrictWrites),
    caught(Mutant::PageSkipsTombstones, "tombstone-change", Property::AnswersAreTrue),
    caught(Mutant::PageOutlivesRestart, "catch-up-digests", Property::CaughtUpHoldsStrictWrites),
    caught(Mutant::PageEndsWithDigests, "catch-up-ranges", Property::AnswersAreTrue),
    caught(Mutant::ClaimBeforeDurable, "replace", Property::CaughtUpHoldsStrictWrites),
    caught(Mutant::ClampWithoutShrinkSync, "shrink-and-grow", Property::CaughtUpHoldsStrictWrites),
    caught(Mutant::AmendKeepsProgress, "amend", Property::StrictReadsSeeStrictWrites),
    caught(Mutant::AcceptLossCountsAsEmpty, "dead-owner", Property::StrictReadsSeeStrictWrites),
    caught(Mutant::NewOwnerNotAsked, "read-before-join", Property::QuorumsAreFound),
    caught(Mutant::FormerOwnerAwaited, "large-object-change", Property::QuorumsAreFound),
];

/// The mutants that the membership model catches.
pub const DECREED: &[Caught] = &[
    caught(Mutant::VoterIsFit, "reap-vote", Property::RoundsAreKept),
    caught(Mutant::DecreeForgetsRound, "reap-vote", Property::RoundsAreKept),
    caught(Mutant::GossipOverwritesNewer, "one-change", Property::KnowledgeGrows),
    caught(Mutant::ViewNotPersisted, "one-change", Property::AcknowledgementsAreTrue),
    caught(Mutant::TwoDecrees, "two-proposers", Property::BallotsGoUp),
    caught(Mutant::RaiseForgetsVotes, "raised-vote", Property::BallotsGoUp),
    caught(Mutant::FloorIgnoresAge, "reap-future", Property::FloorsAreOfThePast),
    caught(Mutant::FloorWithoutClock, "reap-future", Property::FloorsAreOfThePast),
    caught(Mutant::FloorFromMedianClock, "reap-future", Property::FloorsAreOfThePast),
    caught(Mutant::VoteNotDue, "one-change", Property::VotesCanEnd),
    caught(Mutant::VotesWhileSaving, "voter-crash", Property::VotesCanEnd),
    caught(Mutant::FirstShardReports, "two-shards", Property::ChangesWaitForShards),
    caught(Mutant::SettledForgotten, "gossip", Property::SettledStaysSettled),
    caught(Mutant::GossipWithoutProgress, "gossip", Property::GossipIsEnough),
    caught(Mutant::RaiseWaitsForChange, "raise-amid-change", Property::WantedViewsCome),
    caught(Mutant::ForgetDecree, "two-proposers", Property::OneViewANumber),
];

/// The mutants of code that the model does not run. The simulator catches each in the scenario of
/// the same name in `model/simulator/seeds`.
pub const SIMULATED: &[Mutant] = &[
    Mutant::ClientRepeatsPut,
    Mutant::SilenceIsDefinite,
    Mutant::SharedChangeDropsAddition,
    Mutant::QuorumsShareChange,
    Mutant::RefusalAnswersAll,
    Mutant::UnknownOutcomeIsSplit,
    Mutant::QuorumsShareWindow,
    Mutant::StalledOwnerBlocksFallbacks,
    Mutant::ClientNeverHedges,
    Mutant::TimeoutResendsObjects,
    Mutant::CatchUpOmitsDigests,
    Mutant::HintsRescanned,
    Mutant::BusyTreesWaitForEver,
    Mutant::ExpirySkipsBarrier,
    Mutant::CutoffAfterBarrier,
    Mutant::CutoffFromOneClock,
    Mutant::ExpiryReadsSloppily,
    Mutant::ExpiryTrustsScan,
    Mutant::ExpiryJudgesOldest,
    Mutant::ExpiryRemovesUnread,
    Mutant::ExpiryIgnoresLayout,
    Mutant::OldIdsAccepted,
    Mutant::OwnClockStamps,
    Mutant::UpgradeSkipsCheck,
    Mutant::UpgradeTrustsClosed,
    Mutant::GossipIgnoresVersion,
];

const fn caught(mutant: Mutant, preset: &'static str, property: Property) -> Caught {
    Caught { mutant, preset, property }
}

impl Caught {
    /// Returns the entries of [`CAUGHT`], then those of [`DECREED`].
    pub fn all() -> impl Iterator<Item = &'static Self> {
        CAUGHT.iter().chain(DECREED)
    }

    /// The entry with the shortest trace for this mutant.
    pub fn of(mutant: Mutant) -> Option<&'static Self> {
        Self::all().find(|caught| caught.mutant == mutant)
    }

    /// The entry of this mutant in that preset.
    pub fn within(mutant: Mutant, preset: &str) -> Option<&'static Self> {
        Self::all().find(|caught| caught.mutant == mutant && caught.preset == preset)
    }

    /// The preset that catches it.
    ///
    /// # Panics
    ///
    /// If the table names a preset that does not exist.
    pub fn preset(&self) -> &'static Preset {
        Preset::named(self.preset).expect("the table names presets that exist")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mutant_is_in_one_of_the_tables_and_every_preset_exists() {
        let mut named: Vec<Mutant> = Caught::all().map(|caught| caught.mutant).collect();
        named.extend(SIMULATED);
        named.sort_unstable();
        named.dedup();
        assert_eq!(named, Mutant::ALL);
        for caught in Caught::all() {
            assert_eq!(caught.preset().name, caught.preset);
        }
    }

    #[test]
    fn every_simulated_mutant_has_a_saved_scenario() {
        for mutant in SIMULATED {
            let path = format!("{}/simulator/seeds/{mutant}.json", env!("CARGO_MANIFEST_DIR"));
            assert!(std::fs::exists(&path).is_ok_and(|exists| exists), "{path} is missing");
        }
    }
}
