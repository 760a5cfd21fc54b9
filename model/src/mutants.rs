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
    caught(Mutant::HashDependsOnNode, "owner-and-fallback", Property::NodesAgreeOnPlacement),
    caught(Mutant::CounterRestartsAtOne, "non-owner-coordinator", Property::DotsAreUnique),
    caught(Mutant::ReuseActorAfterRestart, "restart", Property::DotsAreUnique),
    caught(Mutant::LastDotFromMerge, "old-copy", Property::DotsAreUnique),
    caught(Mutant::AdditionsShareDot, "cart-batch", Property::DotsAreUnique),
    caught(Mutant::NodeWideCounter, "non-owner-coordinator", Property::AcknowledgedIsDurable),
    caught(Mutant::ReplicateOnlyNewEntry, "siblings", Property::AcksMatchDisk),
    caught(Mutant::MergeDeltaAlone, "large-object", Property::QuiescentReplicasAgree),
    caught(Mutant::DigestNotCompared, "digest-read", Property::ResponsesMatchStorage),
    caught(Mutant::ChangeIgnoresGaps, "delta-gap", Property::AcksMatchDisk),
    caught(Mutant::ChangeOmitsKnownAddition, "delta-batch", Property::AcksMatchDisk),
    caught(Mutant::ChangeOmitsCancellations, "delta-retry", Property::QuiescentReplicasAgree),
    caught(Mutant::RemovalTakesNoDot, "delta-early-cancel", Property::AcksMatchDisk),
    caught(Mutant::PutOverwritesLocal, "siblings", Property::AcknowledgedIsDurable),
    caught(Mutant::CartJoinsContext, "cart-context", Property::AcknowledgedIsDurable),
    caught(Mutant::ContextCoversUnread, "unread-value", Property::ResponsesMatchStorage),
    caught(Mutant::RepairOverwrites, "repair", Property::RecordsOnlyGrow),
    caught(Mutant::LastWriteWins, "siblings", Property::AcksMatchDisk),
    caught(Mutant::HighestIdWins, "last-write-times", Property::AcksMatchDisk),
    caught(Mutant::TieKeepsLocal, "last-write-times", Property::AcksMatchDisk),
    caught(Mutant::PutPredatesReplaced, "last-write-times", Property::AcksMatchDisk),
    caught(Mutant::TreeMissesAnUpdate, "anti-entropy", Property::EqualTreesMeanEqualCopies),
    caught(Mutant::DigestWithoutValues, "two-deletes", Property::EqualTreesMeanEqualCopies),
    caught(Mutant::ExchangeNeverTimesOut, "anti-entropy-lost", Property::AntiEntropyConverges),
    caught(Mutant::TruncateVectorClock, "replaced", Property::RecordsOnlyGrow),
    caught(Mutant::PruneDespiteDivergence, "reap-clock", Property::ReapVerdictsMatchDisk),
    caught(Mutant::AcceptForeignContext, "foreign-context", Property::ForeignContextsAreRefused),
    caught(Mutant::ForgetCancelled, "cart-retry", Property::AcknowledgedIsDurable),
    caught(Mutant::ForgetCancelled, "reap-behind-ack", Property::AcksMatchDisk),
    caught(Mutant::ReplicaWithoutCancelled, "cart-replica", Property::AcksMatchDisk),
    caught(Mutant::HintWithoutCancelled, "cart-hint", Property::ResponsesMatchStorage),
    caught(Mutant::MergeKeepsOneEntry, "cart-retry", Property::AcksMatchDisk),
    caught(Mutant::DisplacedIdAccepted, "cart-late-retry", Property::ReapFloorsAreEnforced),
    caught(Mutant::FutureFloorApplies, "cart-future-ids", Property::ResponsesMatchStorage),
    caught(Mutant::FutureIdsLiftFloor, "cart-future-retry", Property::ReapFloorsAreEnforced),
    caught(Mutant::TrimCancelledTooEarly, "cart-bound", Property::AcksMatchDisk),
    caught(Mutant::RemovalLimitIgnored, "cart-removal-limit", Property::LimitsHold),
    caught(Mutant::FullCartRefusesRemovals, "cart-removal-limit", Property::LimitsHold),
    caught(Mutant::FutureIdsFillCart, "cart-future-ids", Property::LimitsHold),
    caught(Mutant::FutureIdCancelled, "cart-future-cancel", Property::LimitsHold),
    caught(Mutant::KnownIdSkipsOthers, "cart-batch", Property::AcksMatchDisk),
    caught(Mutant::SettingsAddUp, "settings", Property::QuantitiesAreRight),
    caught(Mutant::SettingHidesAdditions, "settings", Property::QuantitiesAreRight),
    caught(
        Mutant::SettingSkipsTimedOutAdd,
        "setting-after-timeout",
        Property::SettingsReplaceAdditions,
    ),
    caught(Mutant::SessionDropsSeen, "session-partition", Property::SessionsSeeOwnChanges),
    caught(Mutant::SessionShowsRemoved, "session-partition", Property::SessionsSeeOwnChanges),
    caught(Mutant::SessionKeepsCancelled, "session-hints", Property::SessionsReviveNothing),
    caught(Mutant::SessionIgnoresFloor, "session-reap", Property::SessionsReviveNothing),
    caught(Mutant::ReadReportsStaleFloor, "session-reap", Property::SessionsReviveNothing),
    caught(Mutant::AckBeforeSync, "owners-crash", Property::AcksMatchDisk),
    caught(Mutant::AckNoopBeforeSync, "cart-retry", Property::AcksMatchDisk),
    caught(Mutant::AckDigestBeforeSync, "hint-digests", Property::AcksMatchDisk),
    caught(Mutant::AckCountsForOtherWrites, "delete-late-ack", Property::AcksMatchDisk),
    caught(Mutant::FallbackTwice, "two-unresponsive", Property::AcksMatchDisk),
    caught(Mutant::AckOneCopyEarly, "duplicates", Property::LimitsHold),
    caught(Mutant::CountDuplicateAcks, "duplicates", Property::AcksMatchDisk),
    caught(Mutant::CountOwnerAndFallback, "late-owner", Property::AcksMatchDisk),
    caught(Mutant::ReadsShareAnswers, "reads-in-a-row", Property::StrictReadsSeeStrictWrites),
    caught(Mutant::FallbackAskedOnce, "wipe-and-crash", Property::LiveQuorumAnswers),
    caught(Mutant::ReadAsksFallbackOnce, "read-fallback", Property::LiveQuorumAnswers),
    caught(Mutant::FallbackStaysBound, "racing-fallbacks", Property::LiveQuorumAnswers),
    caught(Mutant::ReuseRequestIds, "restart", Property::AcksMatchDisk),
    caught(Mutant::FallbackNotfoundCounts, "strict-read", Property::ResponsesMatchStorage),
    caught(Mutant::DeleteHintUnconditionally, "hints", Property::HintsAwaitReceipts),
    caught(
        Mutant::CurrentReceiptSettlesAll,
        "receipts-of-two-versions",
        Property::HintsAwaitReceipts,
    ),
    caught(Mutant::NoopAddsNoHintTarget, "mutual-suspicion", Property::AcksMatchDisk),
    caught(Mutant::HandoffAckOutlivesWrite, "repeat-during-handoff", Property::HintsAwaitReceipts),
    caught(Mutant::UnstoredHintAcked, "hint-full-owner", Property::AcksMatchDisk),
    caught(Mutant::AckAnyDigest, "hint-digests", Property::AcksMatchDisk),
    caught(Mutant::DeadOwnerBlocksHints, "hint-backlog", Property::HintedHandoffCompletes),
    caught(Mutant::ExpireHints, "hints", Property::HintsAwaitReceipts),
    caught(Mutant::HandoffSkipsOwned, "hint-beside-records", Property::ResponsesMatchStorage),
    caught(Mutant::HintSentOnce, "hint-lost", Property::HintedHandoffCompletes),
    caught(Mutant::HintNotIndexed, "hints", Property::ResponsesMatchStorage),
    caught(Mutant::RecoordinateOnForward, "forward", Property::NoResurrectedSibling),
    caught(Mutant::ForwardedAgain, "forward-to-former-owner", Property::RequestsAreForwardedOnce),
    caught(Mutant::ForwardTimeoutIsDefinite, "forward-then-local", Property::NoPhantomValues),
    caught(Mutant::AnyAckCompletesHandoff, "stale-handoff-ack", Property::HintsAwaitReceipts),
    caught(Mutant::FormerOwnerStoresNoHint, "moved-owner", Property::AcksMatchDisk),
    caught(Mutant::HintTargetsOutliveView, "hint-target-replaced", Property::ResponsesMatchStorage),
    caught(Mutant::DropAfterFirstOwnerAcks, "hint-for-all-owners", Property::HintsAwaitReceipts),
    caught(
        Mutant::ExchangeWithFallbacks,
        "anti-entropy-fallback",
        Property::HintedHandoffCompletes,
    ),
    caught(Mutant::RemovedNodeDiscards, "drain", Property::HintsAwaitReceipts),
    caught(Mutant::CutoverTrustsCatchUp, "ring-join", Property::HintsAwaitReceipts),
    caught(Mutant::DrainedBeforeCounted, "leave-during-handoff", Property::DrainedNodesAreEmpty),
    caught(Mutant::BarrierSkipsHints, "barrier-hint", Property::BarriersCoverEarlierWrites),
    caught(Mutant::BarrierIgnoresAcks, "barrier-hint", Property::BarriersCoverEarlierWrites),
    caught(Mutant::BarrierIgnoresRestarts, "barrier-crash", Property::BarriersCoverEarlierWrites),
    caught(Mutant::RecoordinateOnForward, "forward-change", Property::NoResurrectedSibling),
    caught(Mutant::ReapAsksOnlyOwners, "reap", Property::ReapedStaysReaped),
    caught(Mutant::ReapVerdictOnRequest, "reap-late-verdict", Property::ReapedStaysReaped),
    caught(Mutant::ReapKeepsReadsInMemory, "reap-memory", Property::ReapedStaysReaped),
    caught(Mutant::ReapKeepsWritesInMemory, "reap-memory", Property::ReapedStaysReaped),
    caught(Mutant::ReapDropsPendingWrite, "reap-after-repair", Property::AcksMatchDisk),
    caught(Mutant::PurgeBeforeFinish, "bucket-delete-aborted", Property::RecordsOnlyGrow),
    caught(Mutant::DeletedBucketMerges, "bucket-deleted-trees", Property::ReapedStaysReaped),
    caught(Mutant::DeletedBucketServes, "bucket-deleted-read", Property::ResponsesMatchStorage),
    caught(Mutant::ReapForgetsDraining, "reap-drain", Property::ReapedStaysReaped),
    caught(Mutant::ReapWithoutFloor, "reap-cart", Property::ReapFloorsAreEnforced),
    caught(Mutant::FloorChecksFirstAddition, "reap-batch", Property::ReapedStaysReaped),
    caught(Mutant::ReapIgnoresLoweredFloor, "reap-slow-clock", Property::ReapFloorsAreEnforced),
    caught(Mutant::ReapWithoutFence, "reap-memory", Property::InadmissibleInputIsRefused),
    caught(Mutant::ReapWithoutFence, "delta-reap", Property::InadmissibleInputIsRefused),
    caught(Mutant::OfferOutlivesView, "reap-during-offer", Property::ReapedStaysReaped),
    caught(Mutant::VerdictBeforeSync, "reap-crash", Property::ReapVerdictsMatchDisk),
    caught(Mutant::VerdictCountsInEpoch, "reap-two-pages", Property::ReapedStaysReaped),
    caught(Mutant::NewVerdictAfterRestart, "reap-restart", Property::ReapedStaysReaped),
    caught(Mutant::ReapIgnoresLaterWrites, "reap-crash", Property::RecordsOnlyGrow),
    caught(Mutant::CountAcksInOneZone, "zones", Property::AcksMatchDisk),
    caught(Mutant::CrossZoneHintTargetsOne, "zone-hint", Property::AcksMatchDisk),
    caught(Mutant::SameZoneFallbackKeepsSlot, "zone-down", Property::LiveQuorumAnswers),
    caught(Mutant::LateOwnerIgnored, "late-zone", Property::ReplicatedWritesAreAcked),
    caught(Mutant::WriteKeepsOldSpread, "spread-change", Property::AcksMatchDisk),
    caught(Mutant::ReadNeverAwaitsOwners, "slow-owners", Property::ReadsWaitOrDegrade),
    caught(Mutant::ReadSkipsSuspected, "slow-owners", Property::ReadsWaitOrDegrade),
    caught(Mutant::ReadAwaitsDisconnected, "disconnected-owner", Property::ReadsWaitOrDegrade),
    caught(Mutant::ReadIgnoresZones, "zone-read", Property::ReadsWaitOrDegrade),
    caught(Mutant::WaitingReadTimesOut, "disconnected-owner", Property::ReadsWaitOrDegrade),
    caught(Mutant::DegradedUnreported, "slow-owners", Property::ReadsWaitOrDegrade),
    caught(Mutant::WipedDiskKeepsIdentity, "dead-owner", Property::StrictReadsSeeStrictWrites),
    caught(Mutant::RolledBackKeepsIdentity, "disk-rollback", Property::OnlyCurrentStoresServe),
    caught(Mutant::RepairFromFallback, "corrupt-then-write", Property::StrictReadsSeeStrictWrites),
    caught(Mutant::CorruptReadsAsNotfound, "corrupt-record", Property::StrictReadsSeeStrictWrites),
    caught(Mutant::RecoverWithoutBump, "corrupt-and-write", Property::StrictReadsSeeStrictWrites),
    caught(
        Mutant::RecoverCountsOlderView,
        "corrupt-and-write",
        Property::StrictReadsSeeStrictWrites,
    ),
    caught(Mutant::RecoverFromOneOwner, "corrupt-record", Property::StrictReadsSeeStrictWrites),
    caught(Mutant::CorruptSourceCounts, "corrupt-two-owners", Property::StrictReadsSeeStrictWrites),
    caught(Mutant::PageSkipsCorrupt, "corrupt-and-replace", Property::ResponsesMatchStorage),
    caught(
        Mutant::WriteClearsCorruption,
        "corrupt-then-write",
        Property::StrictReadsSeeStrictWrites,
    ),
    caught(Mutant::RecoverNeverRetried, "corrupt-record", Property::RepairCompletes),
    caught(Mutant::RestartForgetsCorruption, "corrupt-and-crash", Property::RepairCompletes),
    caught(Mutant::RecoverAwaitsLostOwner, "corrupt-dead-owner", Property::RepairCompletes),
    caught(
        Mutant::LossIgnoresLaterWrites,
        "accept-loss-after-write",
        Property::StrictReadsSeeStrictWrites,
    ),
    caught(Mutant::AcceptLossBeforeMerge, "accept-loss", Property::StrictReadsSeeStrictWrites),
    caught(Mutant::ViewNotPersisted, "replace", Property::CatchUpIncludesStrictWrites),
    caught(Mutant::StrictCountsAnyView, "stale-view", Property::QuorumsShareAView),
    caught(Mutant::StrictWriteCountsOlderView, "corrupt-and-write", Property::QuorumsShareAView),
    caught(Mutant::LocalAckOutlivesView, "corrupt-and-crash", Property::StrictReadsSeeStrictWrites),
    caught(Mutant::QuorumInOldLayoutOnly, "replace", Property::CatchUpIncludesStrictWrites),
    caught(
        Mutant::QuorumInOldLayoutOnly,
        "replace-of-three",
        Property::CatchUpIncludesStrictWrites,
    ),
    caught(Mutant::UnfencedCatchUp, "leave", Property::CatchUpIncludesStrictWrites),
    caught(Mutant::FinishBeforeAdoption, "late-adoption", Property::StrictReadsSeeStrictWrites),
    caught(
        Mutant::FinishBeforeAdoption,
        "late-adoption-of-three",
        Property::StrictReadsSeeStrictWrites,
    ),
    caught(Mutant::PageSkipsTombstones, "tombstone-change", Property::ResponsesMatchStorage),
    caught(Mutant::PageOutlivesRestart, "catch-up-digests", Property::CatchUpIncludesStrictWrites),
    caught(Mutant::PageEndsWithDigests, "catch-up-ranges", Property::ResponsesMatchStorage),
    caught(Mutant::CaughtUpBeforeSync, "replace", Property::CatchUpIncludesStrictWrites),
    caught(Mutant::ShrinkSkipsCatchUp, "shrink-and-grow", Property::CatchUpIncludesStrictWrites),
    caught(Mutant::AmendKeepsProgress, "amend", Property::StrictReadsSeeStrictWrites),
    caught(Mutant::LostOwnerCountsAsSource, "dead-owner", Property::StrictReadsSeeStrictWrites),
    caught(
        Mutant::DeletedBucketIsAwaited,
        "replace-after-deletion",
        Property::ResponsesMatchStorage,
    ),
    caught(Mutant::NewOwnerNotAsked, "read-before-join", Property::LiveQuorumAnswers),
    caught(Mutant::FormerOwnerAwaited, "large-object-change", Property::LiveQuorumAnswers),
];

/// The mutants that the membership model catches.
pub const DECREED: &[Caught] = &[
    caught(Mutant::ReapIgnoresPendingVote, "reap-vote", Property::ViewsKeepReapRounds),
    caught(Mutant::DecreeIgnoresReapRound, "reap-vote", Property::ViewsKeepReapRounds),
    caught(Mutant::GossipOverwritesNewer, "one-change", Property::GossipStateIsMonotonic),
    caught(Mutant::ViewNotPersisted, "one-change", Property::AcksMatchDisk),
    caught(Mutant::AcceptorForgetsVotes, "two-proposers", Property::BallotsAreMonotonic),
    caught(Mutant::ProposerIgnoresVotes, "join-or-abort", Property::ProposersAdoptHighestVote),
    caught(Mutant::BumpForgetsVotes, "bump-during-vote", Property::BallotsAreMonotonic),
    caught(Mutant::FloorIgnoresAge, "reap-floor-slow-clock", Property::ReapFloorsRespectMinAge),
    caught(Mutant::FloorWithoutClock, "reap-floor-slow-clock", Property::ReapFloorsRespectMinAge),
    caught(
        Mutant::FloorFromMedianClock,
        "reap-floor-slow-clock",
        Property::ReapFloorsRespectMinAge,
    ),
    caught(Mutant::PendingVoteNotProposed, "one-change", Property::ConsensusTerminates),
    caught(Mutant::VotesWhileSaving, "voter-crash", Property::VotesExpireWithEpoch),
    caught(Mutant::FinishAfterFirstShard, "two-shards", Property::ChangesWaitForShards),
    caught(Mutant::RestageAppliedChange, "gossip", Property::ChangesApplyAtMostOnce),
    caught(Mutant::GossipWithoutProgress, "gossip", Property::GossipConverges),
    caught(Mutant::BumpWaitsForChange, "bump-during-change", Property::ViewBumpsComplete),
    caught(Mutant::VoteOnEarlierDecree, "two-proposers", Property::MembersAgreeOnViews),
];

/// The mutants of code that the model does not run. The simulator catches each in the scenario of
/// the same name in `model/simulator/seeds`.
pub const SIMULATED: &[Mutant] = &[
    Mutant::ClientRepeatsPut,
    Mutant::ClientTimeoutIsDefinite,
    Mutant::SharedChangeDropsAddition,
    Mutant::QuorumsShareChange,
    Mutant::RefusedChangeNotSplit,
    Mutant::UnknownOutcomeIsSplit,
    Mutant::QuorumsShareWindow,
    Mutant::StalledOwnerBlocksFallbacks,
    Mutant::ClientNeverHedges,
    Mutant::TimeoutResendsObjects,
    Mutant::CatchUpOmitsDigests,
    Mutant::HintsRescanned,
    Mutant::BusyTreesNeverCompared,
    Mutant::ExpirySkipsBarrier,
    Mutant::CutoffAfterBarrier,
    Mutant::CutoffFromOneClock,
    Mutant::ExpiryReadsSloppily,
    Mutant::ExpiryTrustsScan,
    Mutant::ExpiryUsesOldestEntry,
    Mutant::ExpiryRemovesUnread,
    Mutant::ExpiryIgnoresLayout,
    Mutant::OldIdsAccepted,
    Mutant::TimestampFromLocalClock,
    Mutant::VanishedSuccessorEvicts,
    Mutant::UpgradeSkipsCheck,
    Mutant::UpgradeTrustsStaleVersion,
    Mutant::GossipIgnoresVersion,
    Mutant::EmptySyncEndsEarly,
    Mutant::MetadataSkipsFsync,
    Mutant::HeadSkipsEntries,
    Mutant::ChunksOverwritten,
    Mutant::TargetsOnlyCached,
    Mutant::StalePrefetchCached,
    Mutant::StaleDigestKept,
    Mutant::BackgroundSkipsCache,
    Mutant::BatchEndsEarly,
    Mutant::ShedWithoutReply,
    Mutant::HandshakeNeedsRow,
    Mutant::SeedHasOneAddress,
    Mutant::StaleSeedConfirms,
    Mutant::NamesakeIdKept,
    Mutant::FollowsAnyCaller,
    Mutant::SurveySkipsContacts,
    Mutant::CallersUnreported,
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
