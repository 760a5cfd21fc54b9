//! Mutants: deliberate bugs that each violate one rule, to show that the checks notice.
//!
//! A mutant is one statement in otherwise correct code, and a reader can skip it:
//!
//! ```text
//! let is_new = self.filled.iter().all(|filled| filled.holder != holder);
//! mutant!(FallbackTwice, let is_new = true);
//! ```
//!
//! In a normal build the statement expands to nothing. With the cargo feature `mutants`, it runs if
//! a driver has [enabled](enable) that mutant, and it counts every visit for [`coverage`].

use core::fmt;

/// Runs a statement if the named mutant is enabled. `let NAME = VALUE` replaces the value of an
/// existing variable for the rest of the block, and `if CONDITION => STATEMENT` adds a condition.
#[cfg(feature = "mutants")]
#[macro_export]
macro_rules! mutant {
    ($mutant:ident, let $name:ident = $value:expr $(,)?) => {
        let $name = if $crate::mutants::Mutant::$mutant.is_enabled() { $value } else { $name };
    };
    ($mutant:ident, if $condition:expr => $action:expr $(,)?) => {
        if $crate::mutants::Mutant::$mutant.is_enabled() && $condition {
            $action;
        }
    };
    ($mutant:ident, $action:expr $(,)?) => {
        if $crate::mutants::Mutant::$mutant.is_enabled() {
            $action;
        }
    };
}

#[cfg(not(feature = "mutants"))]
macro_rules! mutant {
    ($($ignored:tt)*) => {};
}

macro_rules! mutants {
    ($($(#[doc = $doc:literal])+ $variant:ident = $name:literal of $rule:literal,)+) => {
        /// A deliberate violation of one rule. If no model catches a mutant, the models are too
        /// weak.
        #[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
        pub enum Mutant { $($(#[doc = $doc])+ $variant,)+ }

        impl Mutant {
            /// Every mutant, in the order of the rules.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)+];

            /// The name on the command line.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)+ }
            }

            /// Returns the id of the violated rule in `docs/reference/rules/`.
            pub const fn rule(self) -> &'static str {
                match self { $(Self::$variant => $rule,)+ }
            }
        }
    };
}

mutants! {
    /// At bootstrap, the last partition's owner list wraps around to its first owner.
    OwnerListedTwice = "owner-listed-twice" of "P1",
    /// At bootstrap, replicas are placed as if all nodes were in one zone.
    PlacementIgnoresZones = "placement-ignores-zones" of "P1",
    /// A key's partition depends on the node that computes it, as with a per-process hash seed.
    HashDependsOnNode = "hash-depends-on-node" of "P2",
    /// A coordinator without a local record restarts its actor's counter at one (Riak's kv679).
    CounterRestartsAtOne = "counter-restarts-at-one" of "V1",
    /// A coordinator reuses an actor of its previous incarnation.
    ReuseActorAfterRestart = "reuse-actor-after-restart" of "V1",
    /// A node recovers its last dot (`own`) from a merged object.
    LastDotFromMerge = "last-dot-from-merge" of "V1",
    /// The additions of one change share a dot.
    AdditionsShareDot = "additions-share-dot" of "V1",
    /// A node uses one counter for all keys, which leaves gaps in version vectors.
    NodeWideCounter = "node-wide-counter" of "V2",
    /// A coordinator replicates only the new entry instead of the whole object.
    ReplicateOnlyNewEntry = "replicate-only-new-entry" of "V3",
    /// A replica merges a delta as if it were the whole object.
    MergeDeltaAlone = "merge-delta-alone" of "V3",
    /// A replica tells a digest read that its copy is equal, without comparing it.
    DigestNotCompared = "digest-not-compared" of "V3",
    /// A put drops every local entry, regardless of its context.
    PutOverwritesLocal = "put-overwrites-local" of "V4",
    /// A cart operation joins the client's context into `seen`.
    CartJoinsContext = "cart-joins-context" of "V4",
    /// A read's context also covers the writes that its coordinator stored during the read.
    ContextCoversUnread = "context-covers-unread" of "V4",
    /// Read repair overwrites the local object instead of merging.
    RepairOverwrites = "repair-overwrites" of "V5",
    /// A merge picks one of the two objects and discards the other.
    LastWriteWins = "last-write-wins" of "V5",
    /// Last-write-wins keeps the value with the highest put id, whatever its timestamp.
    HighestIdWins = "highest-id-wins" of "V5",
    /// If timestamps tie under last-write-wins, each replica keeps the value that it had.
    TieKeepsLocal = "tie-keeps-local" of "V5",
    /// Under last-write-wins, a put may have an earlier timestamp than the value that it replaces.
    PutPredatesReplaced = "put-predates-replaced" of "V5",
    /// A coordinator's local write does not update the Merkle tree.
    TreeMissesAnUpdate = "tree-misses-an-update" of "V5",
    /// A Merkle leaf hashes an object's version vector but not its live entries.
    DigestWithoutValues = "digest-without-values" of "V5",
    /// An anti-entropy exchange never times out.
    ExchangeNeverTimesOut = "exchange-never-times-out" of "V5",
    /// A Merkle tree is not compared again for as long as it is being written.
    BusyTreesNeverCompared = "busy-trees-never-compared" of "V5",
    /// Version vectors are truncated, lowest actors first, much as the paper drops the oldest
    /// entries.
    TruncateVectorClock = "truncate-vector-clock" of "V6",
    /// An owner agrees to prune version-vector entries if it has them too, even if its object
    /// differs.
    PruneDespiteDivergence = "prune-despite-divergence" of "V6",
    /// A context from another cluster, bucket or key is accepted.
    AcceptForeignContext = "accept-foreign-context" of "V7",
    /// A cancellation removes the local entry but does not record the cancelled add_id.
    ForgetCancelled = "forget-cancelled" of "C1",
    /// A replicated write omits the cancelled add_ids.
    ReplicaWithoutCancelled = "replica-without-cancelled" of "C1",
    /// Hinted handoff omits the cancelled add_ids.
    HintWithoutCancelled = "hint-without-cancelled" of "C1",
    /// A merge skips an addition that is already live under another dot.
    MergeKeepsOneEntry = "merge-keeps-one-entry" of "C1",
    /// A merge keeps only the newest cancelled add_ids, although the others were not reaped.
    TrimCancelledTooEarly = "trim-cancelled-too-early" of "C1",
    /// A change with one known add_id is treated as a retry, and its other additions are skipped.
    KnownIdSkipsOthers = "known-id-skips-others" of "C1",
    /// An unknown add_id is accepted although a full list may have displaced its cancellation.
    DisplacedIdAccepted = "displaced-id-accepted" of "C1",
    /// A cart whose list is full of cancelled ids from the future refuses all older ids.
    FutureFloorApplies = "future-floor-applies" of "C1",
    /// A cart whose list is full of cancelled ids from the future accepts ids of any age.
    FutureIdsLiftFloor = "future-ids-lift-floor" of "C1",
    /// A cart accepts additions however many removals it has.
    RemovalLimitIgnored = "removal-limit-ignored" of "C1",
    /// Cancelled ids from the future count towards a cart's limit of removals.
    FutureIdsFillCart = "future-ids-fill-cart" of "C1",
    /// A cart with twice its limit of removals refuses to cancel even its live additions.
    FullCartRefusesRemovals = "full-cart-refuses-removals" of "C1",
    /// A cart cancels an unknown id from the far future, which it could never reap.
    FutureIdCancelled = "future-id-cancelled" of "C1",
    /// Concurrent settings of a line's quantity are added up.
    SettingsAddUp = "settings-add-up" of "C2",
    /// A line with a setting does not count its plain additions.
    SettingHidesAdditions = "setting-hides-additions" of "C2",
    /// A setting does not cancel its client's earlier additions whose outcome is unknown.
    SettingSkipsTimedOutAdd = "setting-skips-timed-out-add" of "C2",
    /// A session drops an addition as soon as one read has returned it.
    SessionDropsSeen = "session-drops-seen" of "C3",
    /// A session does not hide the additions that it has removed.
    SessionShowsRemoved = "session-shows-removed" of "C3",
    /// A session keeps an addition that a read has found cancelled.
    SessionKeepsCancelled = "session-keeps-cancelled" of "C3",
    /// A session keeps additions at or below the reap floor.
    SessionIgnoresFloor = "session-ignores-floor" of "C3",
    /// A read reports the reap floor from when it began, and misses a round that ran meanwhile.
    ReadReportsStaleFloor = "read-reports-stale-floor" of "C3",
    /// Acknowledgements are sent before the fsync.
    AckBeforeSync = "ack-before-sync" of "D1",
    /// A write that changes nothing is acknowledged without an fsync.
    AckNoopBeforeSync = "ack-noop-before-sync" of "D1",
    /// An offered digest that equals the record's is acknowledged without an fsync.
    AckDigestBeforeSync = "ack-digest-before-sync" of "D1",
    /// An acknowledgement also counts for the key's other writes whose version vectors it covers.
    AckCountsForOtherWrites = "ack-counts-for-other-writes" of "D1",
    /// One fallback stands in for two unresponsive owners, and fills two slots with one copy.
    FallbackTwice = "fallback-twice" of "Q1",
    /// A sloppy write is acknowledged with one copy fewer than its quorum.
    AckOneCopyEarly = "ack-one-copy-early" of "Q1",
    /// A duplicate acknowledgement counts twice.
    CountDuplicateAcks = "count-duplicate-acks" of "Q1",
    /// An owner and the fallback that stands in for it both count.
    CountOwnerAndFallback = "count-owner-and-fallback" of "Q1",
    /// A read reuses the responses to another in-flight read of the same key.
    ReadsShareAnswers = "reads-share-answers" of "Q1",
    /// A write does not retry an unresponsive fallback, even if no other is left.
    FallbackAskedOnce = "fallback-asked-once" of "Q1",
    /// A read does not retry an unresponsive fallback, even if no other is left.
    ReadAsksFallbackOnce = "read-asks-fallback-once" of "Q1",
    /// A fallback stays bound to a slot that another fallback has filled.
    FallbackStaysBound = "fallback-stays-bound" of "Q1",
    /// Request ids are reused after a restart.
    ReuseRequestIds = "reuse-request-ids" of "Q1",
    /// A fallback's "not found" counts in a strict read.
    FallbackNotfoundCounts = "fallback-notfound-counts" of "Q2",
    /// Any handoff acknowledgement deletes the hint, regardless of its digest.
    DeleteHintUnconditionally = "delete-hint-unconditionally" of "H1",
    /// One receipt for a hint's current version makes those for older versions count too.
    CurrentReceiptSettlesAll = "current-receipt-settles-all" of "H1",
    /// A write that leaves a hint's object unchanged adds no hint target.
    NoopAddsNoHintTarget = "noop-adds-no-hint-target" of "H1",
    /// A receipt that awaits those of a hint's other targets still counts after a later write.
    HandoffAckOutlivesWrite = "handoff-ack-outlives-write" of "H1",
    /// An acknowledgement from a non-owner, or from another view, completes a handoff.
    AnyAckCompletesHandoff = "any-ack-completes-handoff" of "H1",
    /// A former owner that is addressed as an owner stores no hint for the write.
    FormerOwnerStoresNoHint = "former-owner-stores-no-hint" of "H1",
    /// Hint targets are not reset after a view change.
    HintTargetsOutliveView = "hint-targets-outlive-view" of "H1",
    /// An owner acknowledges a hint that it had no space to store.
    UnstoredHintAcked = "unstored-hint-acked" of "H1",
    /// An owner acknowledges an offered digest if it has any version of the key.
    AckAnyDigest = "ack-any-digest" of "H1",
    /// Hinted handoff stops for all owners while one of them does not respond.
    DeadOwnerBlocksHints = "dead-owner-blocks-hints" of "H2",
    /// A hint is dropped when it could not be delivered for a while.
    ExpireHints = "expire-hints" of "H2",
    /// Hinted handoff skips the partitions that the node owns for any bucket.
    HandoffSkipsOwned = "handoff-skips-owned" of "H2",
    /// An unacknowledged hint is never retransmitted.
    HintSentOnce = "hint-sent-once" of "H2",
    /// A new hint is not entered in the hint index.
    HintNotIndexed = "hint-not-indexed" of "H2",
    /// A hint is dropped as soon as one of its targets acknowledges it.
    DropAfterFirstOwnerAcks = "drop-after-first-owner-acks" of "H3",
    /// Anti-entropy includes fallbacks, which then receive records that they do not own.
    ExchangeWithFallbacks = "exchange-with-fallbacks" of "H3",
    /// A removed node discards its records instead of handing them off.
    RemovedNodeDiscards = "removed-node-discards" of "H3",
    /// A layout change relies on catch-up alone: writes skip the new owners, and a former owner
    /// discards its records instead of handing them off.
    CutoverTrustsCatchUp = "cutover-trusts-catch-up" of "H3",
    /// A removed node reports that it has drained before it has counted all its partitions.
    DrainedBeforeCounted = "drained-before-counted" of "H3",
    /// A retransmitted offer carries its objects.
    TimeoutResendsObjects = "timeout-resends-objects" of "H4",
    /// A catch-up request lists no digests, so every source sends all its objects.
    CatchUpOmitsDigests = "catch-up-omits-digests" of "H4",
    /// Hinted handoff reads all partitions that may hold hints at every interval.
    HintsRescanned = "hints-rescanned" of "H4",
    /// A barrier compares the owners without handing off hints first.
    BarrierSkipsHints = "barrier-skips-hints" of "B1",
    /// A barrier sends records to their owners, but does not wait for the acknowledgements.
    BarrierIgnoresAcks = "barrier-ignores-acks" of "B1",
    /// A barrier compares sessions but not incarnations, and so misses a restart between two polls.
    BarrierIgnoresRestarts = "barrier-ignores-restarts" of "B1",
    /// A non-owner forwards a request that it has received by forwarding.
    ForwardedAgain = "forwarded-again" of "F1",
    /// After a timeout, the forwarder of a register put coordinates it again.
    RecoordinateOnForward = "recoordinate-on-forward" of "F1",
    /// A request that is retried locally after a forwarding timeout may be reported as a definite
    /// failure.
    ForwardTimeoutIsDefinite = "forward-timeout-is-definite" of "F1",
    /// A client sends a register put to another node while an attempt's outcome is unknown.
    ClientRepeatsPut = "client-repeats-put" of "F1",
    /// A client reports a definite failure although an attempt got no response.
    ClientTimeoutIsDefinite = "client-timeout-is-definite" of "F1",
    /// A reap round collects verdicts only from owners.
    ReapAsksOnlyOwners = "reap-asks-only-owners" of "T1",
    /// A node computes its reap verdict on request, instead of when it adopts the round's view.
    ReapVerdictOnRequest = "reap-verdict-on-request" of "T1",
    /// In-flight reads keep the responses that they received before a reap round.
    ReapKeepsReadsInMemory = "reap-keeps-reads-in-memory" of "T1",
    /// In-flight writes keep sending their objects from before a reap round.
    ReapKeepsWritesInMemory = "reap-keeps-writes-in-memory" of "T1",
    /// After a reap round begins, a write continues with a stored copy that does not include it.
    ReapDropsPendingWrite = "reap-drops-pending-write" of "T1",
    /// A bucket is purged while its deletion can still be aborted.
    PurgeBeforeFinish = "purge-before-finish" of "T1",
    /// Anti-entropy and catch-up merge objects of a deleted bucket.
    DeletedBucketMerges = "deleted-bucket-merges" of "T1",
    /// Requests to a deleted bucket continue while it is purged.
    DeletedBucketServes = "deleted-bucket-serves" of "T1",
    /// A reap round ignores draining nodes.
    ReapForgetsDraining = "reap-forgets-draining" of "T1",
    /// Additions at or below the reap floor are accepted.
    ReapWithoutFloor = "reap-without-floor" of "T1",
    /// Only the first addition of a change is compared with the reap floor.
    FloorChecksFirstAddition = "floor-checks-first-addition" of "T1",
    /// A reap round continues although a slow clock has lowered its floor.
    ReapIgnoresLoweredFloor = "reap-ignores-lowered-floor" of "T1",
    /// A reap floor is limited by the median clock instead of the slowest.
    FloorFromMedianClock = "floor-from-median-clock" of "T1",
    /// A reap round begins without checking its floor against the other nodes' clocks.
    FloorWithoutClock = "floor-without-clock" of "T1",
    /// A reap floor may be as late as the slowest clock, whatever the minimum age.
    FloorIgnoresAge = "floor-ignores-age" of "T1",
    /// Objects that were sent before a reap round are accepted.
    ReapWithoutFence = "reap-without-fence" of "T1",
    /// Pending offers are kept in a new view, so an object from before a reap round may be sent.
    OfferOutlivesView = "offer-outlives-view" of "T1",
    /// A reap verdict counts for any round in the same epoch.
    VerdictCountsInEpoch = "verdict-counts-in-epoch" of "T1",
    /// A reap verdict is sent before the records that it refers to are fsynced.
    VerdictBeforeSync = "verdict-before-sync" of "T1",
    /// A node that restarts during a reap round computes a new verdict.
    NewVerdictAfterRestart = "new-verdict-after-restart" of "T1",
    /// A node that has voted on the next decree takes part in a reap round.
    ReapIgnoresPendingVote = "reap-ignores-pending-vote" of "T1",
    /// An acceptor votes for a decree that does not account for a reap round.
    DecreeIgnoresReapRound = "decree-ignores-reap-round" of "T1",
    /// An owner reaps a record even if it has changed since the round began.
    ReapIgnoresLaterWrites = "reap-ignores-later-writes" of "T1",
    /// Two acknowledgements from the same zone both count in a bucket that is spread over zones.
    CountAcksInOneZone = "count-acks-in-one-zone" of "Q3",
    /// A cross-zone hint targets only one owner, so handoff can leave both copies in one zone.
    CrossZoneHintTargetsOne = "cross-zone-hint-targets-one" of "Q3",
    /// An owner's acknowledgement is ignored once a fallback has filled its slot, even if it would
    /// add a zone.
    LateOwnerIgnored = "late-owner-ignored" of "Q3",
    /// A fallback that adds no new zone keeps its slot, and no other fallback is tried.
    SameZoneFallbackKeepsSlot = "same-zone-fallback-keeps-slot" of "Q3",
    /// A write in flight goes on counting nodes after its bucket has changed to counting zones.
    WriteKeepsOldSpread = "write-keeps-old-spread" of "Q3",
    /// A sloppy read replies as soon as any R nodes have responded.
    ReadNeverAwaitsOwners = "read-never-awaits-owners" of "Q4",
    /// A sloppy read does not wait for a suspected owner, although that owner is connected.
    ReadSkipsSuspected = "read-skips-suspected" of "Q4",
    /// A sloppy read waits for an owner to which there is no connection.
    ReadAwaitsDisconnected = "read-awaits-disconnected" of "Q4",
    /// Two owners of one zone complete a sloppy read in a bucket that is spread over zones.
    ReadIgnoresZones = "read-ignores-zones" of "Q4",
    /// A read that has R responses fails if its deadline passes while it waits for an owner.
    WaitingReadTimesOut = "waiting-read-times-out" of "Q4",
    /// A response does not say that the read is degraded.
    DegradedUnreported = "degraded-unreported" of "Q4",
    /// A wiped disk serves under its old id.
    WipedDiskKeepsIdentity = "wiped-disk-keeps-identity" of "W1",
    /// A rolled-back disk serves under its old id.
    RolledBackKeepsIdentity = "rolled-back-keeps-identity" of "W1",
    /// The repair of a corrupt record counts fallbacks as if they were owners.
    RepairFromFallback = "repair-from-fallback" of "W1",
    /// A corrupt record reads as "not found".
    CorruptReadsAsNotfound = "corrupt-reads-as-notfound" of "W1",
    /// A corrupt record is repaired without a view bump.
    RecoverWithoutBump = "recover-without-bump" of "W1",
    /// The repair of a corrupt record counts owners that have not adopted the bumped view.
    RecoverCountsOlderView = "recover-counts-older-view" of "W1",
    /// A corrupt record is repaired from a single owner, regardless of the write quorum.
    RecoverFromOneOwner = "recover-from-one-owner" of "W1",
    /// The repair of a corrupt record counts an owner whose replica is also corrupt.
    CorruptSourceCounts = "corrupt-source-counts" of "W1",
    /// Catch-up pages omit corrupt records.
    PageSkipsCorrupt = "page-skips-corrupt" of "W1",
    /// A write to a corrupt record clears its corruption mark.
    WriteClearsCorruption = "write-clears-corruption" of "W1",
    /// Repair requests for a corrupt record are never retried.
    RecoverNeverRetried = "recover-never-retried" of "W1",
    /// Corruption marks on disk are not scheduled for repair after a restart.
    RestartForgetsCorruption = "restart-forgets-corruption" of "W1",
    /// The repair of a corrupt record waits for an owner that the operator has declared lost.
    RecoverAwaitsLostOwner = "recover-awaits-lost-owner" of "W1",
    /// The loss of a record is accepted before the other owners' replicas have been merged.
    AcceptLossBeforeMerge = "accept-loss-before-merge" of "W1",
    /// Accepting a loss ignores the writes that another corrupt replica has stored since.
    LossIgnoresLaterWrites = "loss-ignores-later-writes" of "W1",
    /// Gossip overwrites newer state with older state.
    GossipOverwritesNewer = "gossip-overwrites-newer" of "L0",
    /// A node uses a view before persisting it.
    ViewNotPersisted = "view-not-persisted" of "L1",
    /// Strict requests count responses from any view.
    StrictCountsAnyView = "strict-counts-any-view" of "L2",
    /// A strict write counts acknowledgements from an older view.
    StrictWriteCountsOlderView = "strict-write-counts-older-view" of "L2",
    /// A strict write still counts the coordinator's earlier local write after a view change.
    LocalAckOutlivesView = "local-ack-outlives-view" of "L2",
    /// A strict request in a joint view needs a quorum only in the old layout.
    QuorumInOldLayoutOnly = "quorum-in-old-layout-only" of "L2",
    /// Catch-up counts pages from owners that have not adopted the joint view.
    UnfencedCatchUp = "unfenced-catch-up" of "L3",
    /// Catch-up pages omit tombstones.
    PageSkipsTombstones = "page-skips-tombstones" of "L3",
    /// A catch-up page counts although it omits objects that a crash lost after its request.
    PageOutlivesRestart = "page-outlives-restart" of "L3",
    /// A source treats the end of the requester's digests as the end of the partition.
    PageEndsWithDigests = "page-ends-with-digests" of "L3",
    /// A membership change finishes before enough old owners know of it.
    FinishBeforeAdoption = "finish-before-adoption" of "L3",
    /// A shard reports that it has caught up before the merged pages are durable.
    CaughtUpBeforeSync = "caught-up-before-sync" of "L3",
    /// When a partition's number of owners shrinks, the remaining owners skip catch-up.
    ShrinkSkipsCatchUp = "shrink-skips-catch-up" of "L3",
    /// Catch-up progress is not reset when a membership change is amended.
    AmendKeepsProgress = "amend-keeps-progress" of "L3",
    /// An owner that is declared lost counts as a completed catch-up source.
    LostOwnerCountsAsSource = "lost-owner-counts-as-source" of "L3",
    /// A layout change waits for the data of a deleted bucket.
    DeletedBucketIsAwaited = "deleted-bucket-is-awaited" of "L3",
    /// An acceptor forgets its promise and its vote.
    AcceptorForgetsVotes = "acceptor-forgets-votes" of "L3",
    /// A proposer proposes its own decree, whatever votes the promises report.
    ProposerIgnoresVotes = "proposer-ignores-votes" of "L3",
    /// A view bump discards the Paxos promises and votes for the next decree.
    BumpForgetsVotes = "bump-forgets-votes" of "L3",
    /// A node with a persisted vote for an undecided decree does not propose it.
    PendingVoteNotProposed = "pending-vote-not-proposed" of "L3",
    /// A change finishes when one shard of each node has caught up.
    FinishAfterFirstShard = "finish-after-first-shard" of "L3",
    /// Gossip can re-stage a change that has already been applied.
    RestageAppliedChange = "restage-applied-change" of "L3",
    /// Gossip carries a node's liveness but not its progress in a membership change.
    GossipWithoutProgress = "gossip-without-progress" of "L3",
    /// The view is never bumped during a membership change.
    BumpWaitsForChange = "bump-waits-for-change" of "W1",
    /// A sloppy request keeps waiting for a node that is no longer an owner.
    FormerOwnerAwaited = "former-owner-awaited" of "L4",
    /// A sloppy request never contacts an owner that was added after it began.
    NewOwnerNotAsked = "new-owner-not-asked" of "L4",
    /// An automatic replacement begins or amends a change although its successor is suspected.
    VanishedSuccessorEvicts = "vanished-successor-evicts" of "L5",
    /// A node votes on a decided decree while it is persisting the resulting view.
    VotesWhileSaving = "votes-while-saving" of "L3",
    /// A node that has adopted a later view votes again on an earlier decree.
    VoteOnEarlierDecree = "vote-on-earlier-decree" of "L3",
    /// A shared change leaves out its last addition, whose client is acknowledged all the same.
    SharedChangeDropsAddition = "shared-change-drops-addition" of "O2",
    /// Additions with different quorums share a change, which has the quorum of the first.
    QuorumsShareChange = "quorums-share-change" of "O2",
    /// A refused shared change is not split, so all its clients get the refusal of one.
    RefusedChangeNotSplit = "refused-change-not-split" of "O2",
    /// A shared change whose outcome is unknown is split, and its additions may then be shed as if
    /// they had had no effect.
    UnknownOutcomeIsSplit = "unknown-outcome-is-split" of "O2",
    /// Changes that cannot reach their quorum keep their turns in the window of all large carts.
    QuorumsShareWindow = "quorums-share-window" of "O2",
    /// A client takes a stalled disk for a hot key, and so asks only owners.
    StalledOwnerBlocksFallbacks = "stalled-owner-blocks-fallbacks" of "O3",
    /// A client waits for a silent node until the timeout.
    ClientNeverHedges = "client-never-hedges" of "O3",
    /// An expiry run passes no barrier.
    ExpirySkipsBarrier = "expiry-skips-barrier" of "E1",
    /// An expiry run reads the clocks after its barrier.
    CutoffAfterBarrier = "cutoff-after-barrier" of "E1",
    /// An expiry run judges age by the first member's clock instead of the slowest.
    CutoffFromOneClock = "cutoff-from-one-clock" of "E1",
    /// An expiry run reads a candidate with a sloppy quorum.
    ExpiryReadsSloppily = "expiry-reads-sloppily" of "E1",
    /// An expiry run removes whatever a candidate's read returns, without judging it again.
    ExpiryTrustsScan = "expiry-trusts-scan" of "E1",
    /// A key expires when its oldest entry has reached the period.
    ExpiryUsesOldestEntry = "expiry-uses-oldest-entry" of "E1",
    /// The context of an expiry's delete also covers each actor's next write.
    ExpiryRemovesUnread = "expiry-removes-unread" of "E1",
    /// An expiry run keeps the period with which it began, although the layout has changed.
    ExpiryIgnoresLayout = "expiry-ignores-layout" of "E1",
    /// An expiring bucket accepts an add_id of any age.
    OldIdsAccepted = "old-ids-accepted" of "E1",
    /// A put keeps the receiving node's wall clock as its timestamp, however wrong it is.
    TimestampFromLocalClock = "timestamp-from-local-clock" of "E1",
    /// A replica merges a cart's change although its vector clock does not include the base.
    ChangeIgnoresGaps = "change-ignores-gaps" of "V3",
    /// The base of a change with several additions omits other actors, and so an addition that the
    /// coordinator already had.
    ChangeOmitsKnownAddition = "change-omits-known-addition" of "V3",
    /// A cart's change omits the add_ids that its request cancels.
    ChangeOmitsCancellations = "change-omits-cancellations" of "V3",
    /// A removal takes no dot, so later changes are merged by a replica that has missed it.
    RemovalTakesNoDot = "removal-takes-no-dot" of "V3",
    /// A command of a newer wire version is proposed although a node is not known to support it.
    UpgradeSkipsCheck = "upgrade-skips-check" of "U1",
    /// A peer's wire version outlives its connection, although the peer may have been rolled back.
    UpgradeTrustsStaleVersion = "upgrade-trusts-stale-version" of "U1",
    /// Gossip carries a command of a newer wire version to a peer that may not support it.
    GossipIgnoresVersion = "gossip-ignores-version" of "U1",
    /// A shard without buffered writes reports an fsync at once, although a commit is under way.
    EmptySyncEndsEarly = "empty-sync-ends-early" of "R4",
    /// A commit that has only metadata, such as a vote, is not fsynced.
    MetadataSkipsFsync = "metadata-skips-fsync" of "R4",
    /// A cart's head omits a change that keeps the number of entries and the last one.
    HeadSkipsEntries = "head-skips-entries" of "R4",
    /// A changed chunk of a large value is overwritten before the value's commit.
    ChunksOverwritten = "chunks-overwritten" of "R4",
    /// A write that changes only a hint's targets reaches the cache, but not the disk.
    TargetsOnlyCached = "targets-only-cached" of "R4",
    /// A prefetch is cached although its key was written meanwhile.
    StalePrefetchCached = "stale-prefetch-cached" of "R4",
    /// A write leaves the key's old digest in the digest table.
    StaleDigestKept = "stale-digest-kept" of "R4",
    /// Background writes leave the cache as it is.
    BackgroundSkipsCache = "background-skips-cache" of "R4",
    /// A shard handles only the first message of a batch.
    BatchEndsEarly = "batch-ends-early" of "R4",
    /// A shard forgets a request that it sheds instead of prefetching its record.
    ShedWithoutReply = "shed-without-reply" of "R4",
    /// A node ignores the handshakes that precede its first view.
    HandshakeNeedsRow = "handshake-needs-row" of "I2",
    /// A node tries only the first address of a seed's name.
    SeedHasOneAddress = "seed-has-one-address" of "I2",
    /// A node with an unusable store takes one seed's view without it for proof of its removal.
    StaleSeedConfirms = "stale-seed-confirms" of "I3",
    /// A store without a readable identity keeps the first id that any seed has for its name.
    NamesakeIdKept = "namesake-id-kept" of "I3",
    /// A waiting node whose seeds have no cluster joins that of any caller.
    FollowsAnyCaller = "follows-any-caller" of "I4",
    /// A node that bootstraps does not probe the other nodes that have contacted its seeds.
    SurveySkipsContacts = "survey-skips-contacts" of "I4",
    /// A waiting node does not report the members that dial it to the nodes that probe it.
    CallersUnreported = "callers-unreported" of "I4",
}

impl Mutant {
    /// Looks up a mutant by its command-line name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|mutant| mutant.name() == name)
    }

    /// Returns whether this mutant is enabled, and counts the call for [`coverage`]. Always `false`
    /// in a normal build. The core uses `mutant!`; this is for the rules that drivers emulate.
    #[inline(always)]
    pub fn is_enabled(self) -> bool {
        state::count_visit(self);
        enabled() == Some(self)
    }
}

impl fmt::Display for Mutant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Whether this build includes mutants. If so, its version string and status report it.
pub const HAS_MUTANTS: bool = cfg!(feature = "mutants");

/// Checks that this build can run `mutant`, and returns it. `None` is the correct protocol.
///
/// # Errors
///
/// Fails if a mutant is requested in a build without the `mutants` feature.
pub const fn require(mutant: Option<Mutant>) -> Result<Option<Mutant>, NoMutants> {
    if mutant.is_some() && !HAS_MUTANTS { Err(NoMutants) } else { Ok(mutant) }
}

/// Enables `mutant` on this thread, or the correct protocol for `None`, until the guard is dropped.
/// Models and simulations call this on each entry into the core.
///
/// # Panics
///
/// Panics if [`require`] would fail, so that a check cannot pass without its mutant.
#[inline]
pub fn enable(mutant: Option<Mutant>) -> Guard {
    assert!(require(mutant).is_ok(), "{NoMutants}");
    Guard { _previous: state::replace_on_thread(mutant) }
}

/// Enables `mutant` on all threads, for the rest of the process. A node calls this when it starts.
///
/// # Errors
///
/// Fails in a build without the `mutants` feature.
pub fn enable_for_process(mutant: Mutant) -> Result<(), NoMutants> {
    require(Some(mutant))?;
    state::set_for_process(mutant);
    Ok(())
}

/// Returns the mutant that is enabled on this thread, or else for the process.
#[inline(always)]
pub fn enabled() -> Option<Mutant> {
    state::enabled()
}

/// Returns how often this process has reached the mutant's statement, or `None` in a build without
/// mutants.
pub fn coverage(mutant: Mutant) -> Option<u64> {
    state::visits(mutant)
}

/// Restores the thread's previous mutant when dropped.
#[derive(Debug)]
#[must_use = "the mutant is enabled only until the guard is dropped"]
pub struct Guard {
    _previous: state::Previous,
}

/// A mutant was requested in a build without the `mutants` feature.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct NoMutants;

impl fmt::Display for NoMutants {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("this build has no mutants; run cargo run --features mutants -- …")
    }
}

impl core::error::Error for NoMutants {}

/// The selection and the coverage counters. This is the only code of the core that links `std`.
#[cfg(feature = "mutants")]
mod state {
    extern crate std;

    use core::{
        cell::Cell,
        sync::atomic::{AtomicU64, Ordering},
    };
    use std::sync::OnceLock;

    use super::Mutant;

    std::thread_local! {
        static ON_THREAD: Cell<Option<Mutant>> = const { Cell::new(None) };
    }
    static FOR_PROCESS: OnceLock<Mutant> = OnceLock::new();
    static VISITS: [AtomicU64; Mutant::ALL.len()] =
        [const { AtomicU64::new(0) }; Mutant::ALL.len()];

    #[derive(Debug)]
    pub(super) struct Previous(Option<Mutant>);

    impl Drop for Previous {
        fn drop(&mut self) {
            ON_THREAD.set(self.0);
        }
    }

    pub(super) fn replace_on_thread(mutant: Option<Mutant>) -> Previous {
        Previous(ON_THREAD.replace(mutant))
    }

    pub(super) fn set_for_process(mutant: Mutant) {
        let first = *FOR_PROCESS.get_or_init(|| mutant);
        assert_eq!(first, mutant, "a process runs one mutant");
    }

    #[inline]
    pub(super) fn enabled() -> Option<Mutant> {
        ON_THREAD.get().or_else(|| FOR_PROCESS.get().copied())
    }

    #[inline]
    pub(super) fn count_visit(mutant: Mutant) {
        VISITS[mutant as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn visits(mutant: Mutant) -> Option<u64> {
        Some(VISITS[mutant as usize].load(Ordering::Relaxed))
    }
}

/// A normal build has no such state.
#[cfg(not(feature = "mutants"))]
mod state {
    use super::Mutant;

    #[derive(Debug)]
    pub(super) struct Previous;

    #[inline(always)]
    pub(super) fn replace_on_thread(_: Option<Mutant>) -> Previous {
        Previous
    }

    pub(super) fn set_for_process(_: Mutant) {}

    #[inline(always)]
    pub(super) fn enabled() -> Option<Mutant> {
        None
    }

    #[inline(always)]
    pub(super) fn count_visit(_: Mutant) {}

    pub(super) fn visits(_: Mutant) -> Option<u64> {
        None
    }
}
