//! Where each property comes from: the rules that it checks, and the files that report its
//! violations. A test keeps the table equal to the pages in `docs/reference/rules/`.

use std::fmt;

use crate::Property::{self, *};

const ADMISSION: &str = "properties/src/claims/admission.rs";
const RECORDS: &str = "properties/src/claims/records.rs";
const RING: &str = "properties/src/claims/ring.rs";
const STEP: &str = "properties/src/claims/step.rs";
const VOTES: &str = "properties/src/claims/votes.rs";
const DECREES: &str = "properties/src/decrees.rs";
const LEDGER: &str = "properties/src/ledger/mod.rs";
const MODEL: &str = "src/checks/mod.rs";
const BACKGROUND: &str = "src/checks/background.rs";
const CARTS: &str = "src/checks/carts.rs";
const CLAIMS: &str = "src/checks/claims.rs";
const MEMBERS: &str = "src/decrees/checks.rs";
const REPLIES: &str = "src/world/requests.rs";
const REST: &str = "src/world/rest.rs";
const CHANGES: &str = "simulator/src/cluster/checks/changes.rs";
const SIMULATED: &str = "simulator/src/cluster/checks/claims.rs";
const DUTIES: &str = "simulator/src/cluster/checks/duties.rs";
const IDENTITY: &str = "simulator/src/cluster/checks/identity.rs";
const VIEWS: &str = "simulator/src/cluster/checks/views.rs";
const EXPIRY: &str = "simulator/src/cluster/inputs/expiry.rs";
const PROGRESS: &str = "simulator/src/cluster/liveness/progress.rs";
const STARTUP: &str = "simulator/src/deployment/checks.rs";

/// Each property with its rules, the main one first, and its files below `model/`. A few state a
/// guarantee that follows from many rules, or from none.
#[rustfmt::skip]
const ORIGINS: &[(Property, &str, &[&str])] = &[
    (AcknowledgedIsDurable, "D1 Q1 Q3 V2 V4", &[MODEL, LEDGER]),
    (NoPhantomValues, "F1", &[MODEL]),
    (DotsAreUnique, "V1", &[MODEL, LEDGER]),
    (NoDuplicateAdditions, "C1", &[RECORDS, MODEL]),
    (CancelledStaysCancelled, "C1", &[MODEL]),
    (QuantitiesAreRight, "C2", &[CARTS]),
    (SettingsReplaceAdditions, "C2", &[CARTS]),
    (SessionsSeeOwnChanges, "C3", &[CARTS]),
    (SessionsReviveNothing, "C3", &[CARTS]),
    (NoResurrectedSibling, "V4 V6 F1", &[MODEL, LEDGER]),
    (ReapedStaysReaped, "T1 H4", &[REST, LEDGER]),
    (StrictReadsSeeStrictWrites, "Q1 Q2 L2 L3 W1", &[MODEL, LEDGER]),
    (QuiescentReplicasAgree, "V5 V3", &[MODEL]),
    (HintedHandoffCompletes, "H2", &[BACKGROUND, PROGRESS]),
    (AntiEntropyConverges, "V5", &[BACKGROUND, PROGRESS]),
    (EqualTreesMeanEqualCopies, "V5", &[
        REST, "properties/src/claims/digest.rs", "simulator/src/cluster/checks/mod.rs",
    ]),
    (RepairCompletes, "W1", &[BACKGROUND]),
    (OwnersAreDistinct, "P1", &[RING]),
    (OwnersSpanZones, "P1", &[RING]),
    (NodesAgreeOnPlacement, "P2", &[RING]),
    (LimitsHold, "C1 H2", &["properties/src/claims/removals.rs", ADMISSION, MODEL, REPLIES]),
    (ForeignContextsAreRefused, "V7", &[ADMISSION, REPLIES, LEDGER]),
    (ReplicatedWritesAreAcked, "Q1", &[MODEL]),
    (LiveQuorumAnswers, "Q1 Q3 L4", &[
        "src/checks/answers.rs", "simulator/src/cluster/checks/quorums.rs",
    ]),
    (ReadsWaitOrDegrade, "Q4 Q1", &["properties/src/claims/reads.rs"]),
    (OneReplyPerRequest, "", &[MODEL, REPLIES]),
    (BarriersCoverEarlierWrites, "B1", &[
        "src/world/barrier.rs", "properties/src/ledger/barrier.rs",
    ]),
    (NoAcknowledgedWriteIsLost, "", &[MODEL]),
    (ReadsSeeAcknowledgedWrites, "", &[MODEL]),
    (MembersAgreeOnViews, "L0", &[DECREES]),
    (OneDecreePerStep, "L3", &[VOTES, DECREES]),
    (ProposersAdoptHighestVote, "L3", &[VOTES]),
    (ViewsAreMonotonic, "L1 U1", &[DECREES]),
    (GossipStateIsMonotonic, "L0", &["src/decrees/cluster.rs", VIEWS]),
    (ViewsKeepReapRounds, "T1", &[DECREES]),
    (ConsensusTerminates, "L3", &[MEMBERS, PROGRESS]),
    (VotesExpireWithEpoch, "L3", &[DECREES, VOTES]),
    (BallotsAreMonotonic, "L3", &[DECREES]),
    (ChangesApplyAtMostOnce, "L0", &[DECREES, MEMBERS]),
    (GossipConverges, "L0", &[MEMBERS, PROGRESS]),
    (ViewBumpsComplete, "W1", &[MEMBERS]),
    (ChangesWaitForShards, "L3", &[DECREES, MEMBERS]),
    (ChangesReachQuorum, "L3", &["src/decrees/cluster.rs", VIEWS]),
    (ReapFloorsRespectMinAge, "T1", &[DECREES]),
    (AcksMatchDisk, "D1 Q1 Q3 H1 V3 V5 L1 L3", &[
        STEP, "properties/src/claims/members.rs", CLAIMS, "properties/src/ledger/holders.rs",
    ]),
    (ResponsesMatchStorage, "Q2 V3 V4 H4 W1 O2 E1", &[
        STEP, "properties/src/claims/mod.rs", CLAIMS, REPLIES, SIMULATED,
        "simulator/src/cluster/checks/replies.rs", EXPIRY,
    ]),
    (HintsAwaitReceipts, "H1 H2 H3", &["properties/src/claims/receipts.rs", RECORDS]),
    (RecordsOnlyGrow, "V5 V6 C1 T1", &[RECORDS]),
    (InadmissibleInputIsRefused, "T1 H3 I5 Q1", &[ADMISSION, CHANGES]),
    (RequestsAreForwardedOnce, "F1", &[ADMISSION]),
    (DrainedNodesAreEmpty, "H3", &[STEP, CLAIMS, MEMBERS, SIMULATED]),
    (BackupsAreComplete, "I5", &["properties/src/claims/backup.rs"]),
    (CatchUpIncludesStrictWrites, "L3 L2 W1 H4", &[CLAIMS, "properties/src/ledger/strict.rs"]),
    (QuorumsShareAView, "L2 W1", &[CLAIMS, SIMULATED]),
    (ReapVerdictsMatchDisk, "T1 V6", &[STEP, "simulator/src/cluster/checks/rounds.rs"]),
    (ReapFloorsAreEnforced, "T1 C1", &[STEP, CLAIMS]),
    (OnlyCurrentStoresServe, "I3 W1", &[CLAIMS, IDENTITY, STARTUP]),
    (AcceptedChangesAreKept, "", &[CHANGES]),
    (NodesStayListed, "H3", &[CHANGES]),
    (SuspicionFollowsEvidence, "", &[CHANGES]),
    (VanishedSuccessorsEvictNobody, "L5", &[CHANGES]),
    (UpgradesWaitForEveryNode, "U1", &["simulator/src/cluster/checks/upgrades.rs", DUTIES]),
    (NoClockDecidesAlone, "K1 E1", &["simulator/src/cluster/checks/time.rs"]),
    (OnlyIdleKeysExpire, "E1", &["simulator/src/cluster/checks/expiry.rs", EXPIRY]),
    (TransfersSendWhatIsNeeded, "H4", &["simulator/src/cluster/checks/transfers.rs"]),
    (WaitingHintsAreNotRead, "H4", &[PROGRESS]),
    (BusyTreesAreRepaired, "V5", &["simulator/src/cluster/liveness/busy_trees.rs"]),
    (StoresReadWhatWasWritten, "R4 R1", &[DUTIES]),
    (InputsComeWhenDue, "R4", &[DUTIES, "simulator/src/cluster/checks/control.rs"]),
    (NewestAddressesAreDialled, "I2", &[IDENTITY]),
    (StoresAreGivenUpByMajority, "I3", &[STARTUP]),
    (NodesJoinTheirOwnCluster, "I4", &[STARTUP]),
    (InitsMakeOneCluster, "I4", &[STARTUP]),
    (NodesServeOrExplain, "I4", &[STARTUP]),
];

/// What must change together with a behaviour that a property forbids.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Origin {
    /// The ids of the rules that the property checks.
    pub rules: Vec<&'static str>,
    /// The files of its checks, relative to `model/`.
    pub files: Vec<&'static str>,
}

impl Property {
    /// Returns the property's rules and checks. Monitors have no row, and neither has
    /// [`Self::NoStepPanics`], whose report gives the place of the panic.
    pub fn origin(self) -> Origin {
        match ORIGINS.iter().find(|(property, ..)| *property == self) {
            Some((_, rules, files)) => {
                Origin { rules: rules.split_whitespace().collect(), files: files.to_vec() }
            }
            None => Origin::default(),
        }
    }
}

impl Origin {
    /// Leaves out the checks that only the simulator runs.
    #[must_use]
    pub fn in_model(mut self) -> Self {
        self.files.retain(|file| !file.starts_with("simulator/") && !file.contains("/ledger/"));
        self
    }

    /// Leaves out the checks that only the model runs.
    #[must_use]
    pub fn in_simulator(mut self) -> Self {
        self.files.retain(|file| !file.starts_with("src/"));
        self
    }

    /// Returns the lines of a report, each with its label.
    pub fn lines(&self) -> Vec<(&'static str, String)> {
        let mut lines = Vec::new();
        if !self.rules.is_empty() {
            lines.push(("Rule", format!("{} in docs/reference/rules/", self.rules.join(", "))));
        }
        lines.extend(self.files.iter().map(|file| ("Check", format!("model/{file}"))));
        if !self.rules.is_empty() {
            let page = "docs/tutorials/change-a-rule.md";
            lines.push(("See also", format!("{page}, if you mean to change the rule")));
        }
        lines
    }
}

impl fmt::Display for Origin {
    /// One line for the rules, one for each file, and one on changing a rule.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lines = self.lines().into_iter();
        lines.try_for_each(|(label, text)| writeln!(f, "{:9} {text}", format!("{label}:")))
    }
}
