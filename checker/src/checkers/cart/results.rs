//! Results of the cart checker, with Jepsen-style keys.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::verdict::Verdict;

/// The result of checking a cart history. Serialises to one JSON object with the keys `valid?`,
/// `attempt-count`, `lost-count`, `lost` and so on. Lists name add_ids, sorted.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Results {
    /// Invalid if anything is lost, resurrected, duplicated, phantom, denied, diverged, unseen or
    /// misreported, or if a strict read was stale. Otherwise unknown if there is an `error`.
    #[serde(rename = "valid?")]
    pub valid: Verdict,
    /// Why the history is inconclusive. An invalid history can have an error too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Additions that clients attempted, each counted once.
    pub attempt_count: u64,
    /// Additions that were acknowledged.
    pub acknowledged_count: u64,
    /// Acknowledged additions that cannot have been cancelled and are not excused. Only these can
    /// be lost.
    pub required_count: u64,
    /// The writes that were allowed to be lost; `None` unless disks were destroyed after a `wait`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub excused: Option<Excused>,
    /// Required additions that no final read returned, but that an unread node might hold, and
    /// those that vanished between final reads.
    pub unknown_count: u64,
    /// The length of `lost`; `None` instead of 0 if any addition is unknown.
    pub lost_count: Option<u64>,
    /// Acknowledged additions that no final read returned and that cannot have been cancelled.
    pub lost: Vec<String>,
    /// The length of `resurrected`.
    pub resurrected_count: u64,
    /// Additions that a final read returned after an acknowledged cancellation, or that a strict
    /// read returned after a strict one.
    pub resurrected: Vec<String>,
    /// The length of `phantom`.
    pub phantom_count: u64,
    /// Additions that a read returned but no client attempted with that cart and contents.
    pub phantom: Vec<String>,
    /// The length of `duplicated`.
    pub duplicated_count: u64,
    /// Additions that one read returned more than once.
    pub duplicated: Vec<String>,
    /// The length of `denied`.
    pub denied_count: u64,
    /// Additions that a read returned although every attempt to add them definitely failed.
    pub denied: Vec<String>,
    /// The length of `recovered`.
    pub recovered_count: u64,
    /// Additions with an unknown outcome that a read returned. This is not a violation.
    pub recovered: Vec<String>,
    /// Carts that have final reads from several nodes.
    pub compared_count: u64,
    /// The length of `diverged`; `None` instead of 0 unless all carts were compared.
    pub diverged_count: Option<u64>,
    /// Carts whose replicas still differed after repair had ended.
    pub diverged: Vec<Diverged>,
    /// The length of `stale-strict`.
    pub stale_strict_count: u64,
    /// Additions that a strict read missed after a strict write had acknowledged them, or that a
    /// strict final read missed after any acknowledgement.
    pub stale_strict: Vec<String>,
    /// The length of `unseen`.
    pub unseen_count: u64,
    /// Additions that a sloppy read did not show although its own session had made them, or showed
    /// although it had removed them.
    pub unseen: Vec<String>,
    /// The length of `misreported`.
    pub misreported_count: u64,
    /// Additions that a read showed twice, in the wrong line, or as the first of a line with the
    /// wrong quantity; and those that it supplied or hid although its session gave no reason to.
    pub misreported: Vec<String>,
    /// How much `unseen` and `misreported` were exercised.
    pub shown: ShownCounts,
    /// Whether the store promises that no read is stale.
    pub fresh_reads: bool,
    /// The length of `stale`.
    pub stale_count: u64,
    /// Additions that are not lost, but that a read missed after their acknowledgement or returned
    /// after an acknowledged cancellation. They affect the verdict only with `fresh_reads`.
    pub stale: Vec<String>,
    /// The longest time in milliseconds from an acknowledgement to the start of a read that did
    /// not show its effect; 0 if nothing was stale.
    pub worst_stale_latency_ms: u64,
    /// The eight stale additions with the longest staleness.
    pub worst_stale: Vec<Anomaly>,
    /// Details of the anomalies that make the history invalid: at most 100 per class.
    pub anomalies: Vec<Anomaly>,
    /// Details of every anomaly, including the stale additions.
    #[serde(skip)]
    pub described: Vec<Anomaly>,
    /// The fraction of acknowledged writes, and the longest write gap.
    pub availability: Availability,
    /// Operations by name and outcome.
    pub ops: BTreeMap<&'static str, OpCounts>,
    /// The number of carts in the history.
    pub cart_count: u64,
    /// The number of carts with no final read after an acknowledged addition. Any such cart makes
    /// the history inconclusive.
    pub unread_count: u64,
}

/// Counts of the reads whose history records what their client was shown.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct ShownCounts {
    /// The lines whose quantity was checked.
    pub line_count: u64,
    /// The sloppy reads in sessions.
    pub session_read_count: u64,
    /// Those that had to show at least one change of their session.
    pub judged_count: u64,
    /// Those in which the session supplied or hid an addition.
    pub corrected_count: u64,
    /// Those that missed a change which is beyond the limits of a token.
    pub excused_count: u64,
}

/// The acknowledged writes that overlap the span from a [`START_WAIT`](super::START_WAIT) event to
/// its last [`DESTROY_DISKS`](super::DESTROY_DISKS).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Excused {
    /// The number of writes.
    pub write_count: u64,
    /// The number of those that removed something.
    pub removal_count: u64,
}

/// A cart whose replicas differ.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Diverged {
    /// The cart's key.
    pub cart: String,
    /// The owners that were read.
    pub nodes: Vec<String>,
    /// The add_ids that only some owners returned, each mapped to those owners.
    pub differing: BTreeMap<String, Vec<String>>,
    /// Each owner's digest, if the digests differ. This also reveals divergence in hidden state.
    pub digests: BTreeMap<String, String>,
    /// The indexes of the invocations of the owners' reads.
    #[serde(skip)]
    pub witnesses: Vec<u64>,
}

/// Classes of anomalies of an addition.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Class {
    /// See [`Results::lost`].
    Lost,
    /// See [`Results::resurrected`].
    Resurrected,
    /// See [`Results::phantom`].
    Phantom,
    /// See [`Results::duplicated`].
    Duplicated,
    /// See [`Results::denied`].
    Denied,
    /// See [`Results::stale_strict`].
    StaleStrict,
    /// See [`Results::unseen`].
    Unseen,
    /// See [`Results::misreported`].
    Misreported,
    /// See [`Results::stale`].
    Stale,
}

impl Class {
    /// Returns whether an anomaly of this class makes a history invalid.
    pub(crate) fn is_violation(self) -> bool {
        match self {
            Self::Lost
            | Self::Resurrected
            | Self::Phantom
            | Self::Duplicated
            | Self::Denied
            | Self::StaleStrict
            | Self::Unseen
            | Self::Misreported => true,
            // Guarantees: "may miss acknowledged writes or show a removed item"
            Self::Stale => false,
        }
    }
}

/// One anomaly of an addition, with the events that prove it.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Anomaly {
    /// The kind of anomaly.
    pub class: Class,
    /// The cart's key.
    pub cart: String,
    /// The id of the affected addition.
    pub add_id: String,
    /// The index of the event that acknowledged the addition or its cancellation, if the anomaly
    /// involves one.
    pub promised_index: Option<u64>,
    /// The index of the invocation of the read that reveals the anomaly. Denied additions have
    /// none.
    pub read_index: Option<u64>,
    /// Milliseconds from the acknowledgement to the read, if both have timestamps.
    pub latency_ms: Option<u64>,
    /// The operations that prove the anomaly together with the writes that name the addition, each
    /// by the index of one of its events.
    #[serde(skip)]
    pub witnesses: Vec<u64>,
}

/// The availability of writes (`add`, `cancel` and `change`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Availability {
    /// Writes that clients attempted.
    pub attempt_count: u64,
    /// Writes that were acknowledged.
    pub ok_count: u64,
    /// `ok_count` divided by `attempt_count`; `None` without attempts.
    pub ok_fraction: Option<f64>,
    /// The longest time in milliseconds without an acknowledgement while writes were attempted;
    /// `None` if the history has no times.
    pub longest_gap_ms: Option<f64>,
}

/// Operation counts by outcome.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct OpCounts {
    /// Operations that were invoked.
    pub count: u64,
    /// Operations that succeeded.
    pub ok_count: u64,
    /// Operations that definitely failed.
    pub fail_count: u64,
    /// Operations with an unknown outcome, including those that never completed.
    pub info_count: u64,
}

impl Results {
    /// Makes stale reads violations, for a store which promises that every read reflects all writes
    /// acknowledged before it began.
    pub fn require_fresh_reads(&mut self) {
        self.fresh_reads = true;
        self.valid = self.valid.and(Verdict::from_bool(self.stale.is_empty()));
        self.anomalies.extend(self.worst_stale.iter().cloned());
    }

    /// Returns the results for an unreadable or malformed history.
    pub(crate) fn unreadable(error: String) -> Self {
        Self { valid: Verdict::Unknown, error: Some(error), ..Self::default() }
    }
}
