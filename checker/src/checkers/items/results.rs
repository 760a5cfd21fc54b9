//! Results of the items checker.

use std::{collections::BTreeMap, fmt};

use serde::Serialize;

use super::{
    Form, Request,
    timeline::{Operation, Timeline},
};
use crate::{checkers::cart::OpCounts, history::EventType, verdict::Verdict};

/// The maximum number of anomalies of one class that are listed.
const MAX_LISTED: u64 = 100;
/// The workload's kinds of request other than item writes.
const OTHER_KINDS: [&str; 9] = [
    "get-item",
    "scan",
    "create-table",
    "enable-ttl",
    "delete-table",
    "describe-table",
    "create-key",
    "revoke-key",
    "use-key",
];

/// The result of checking an items history.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Results {
    /// Invalid if there is an anomaly; otherwise unknown if there is an `error`.
    #[serde(rename = "valid?")]
    pub valid: Verdict,
    /// Why the history is inconclusive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The number of acknowledged writes that store an element.
    pub acknowledged_count: u64,
    /// All writes of items, by outcome.
    pub writes: OpCounts,
    /// For each class of anomalies, how many cases were checked and found.
    pub classes: BTreeMap<Class, Tally>,
    /// The anomalies, ordered by class: at most 100 of each.
    pub anomalies: Vec<Anomaly>,
    /// Requests by [kind](Request::kind) and outcome. Kinds that never occurred are listed too.
    pub ops: BTreeMap<&'static str, OpCounts>,
}

/// Classes of anomalies. Each makes a history invalid.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Class {
    /// A final read misses an acknowledged element that nothing can have removed.
    Lost,
    /// An element was applied twice, or a scan returns an item twice.
    Duplicated,
    /// A read returns an element whose write failed or had not begun.
    Phantom,
    /// A final read returns an element that an overwrite or the deletion of its table removed.
    Resurrected,
    /// A strict read misses a settled element.
    StaleStrict,
    /// A strict read misses an item whose expiry is in the future.
    ExpiredEarly,
    /// A write was acknowledged while its table was deleted, or is missing from a re-created one.
    DeletedTable,
    /// An access key was accepted after its revocation was confirmed.
    RevokedKey,
    /// A table or access key was reported missing while it existed, or an expression that is always
    /// writable was rejected as invalid.
    Refused,
}

/// The counts of one class.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize)]
pub struct Tally {
    /// The number of elements or requests that were checked for this anomaly.
    pub checked: u64,
    /// The number of anomalies found.
    pub found: u64,
}

/// One anomaly, with its explanation.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct Anomaly {
    /// The kind of anomaly.
    pub class: Class,
    /// A one-sentence description.
    pub text: String,
    /// The earlier operations that determine the expected result.
    pub causes: Vec<Step>,
    /// The operation whose result reveals the anomaly.
    pub proof: Step,
}

/// An operation that is part of an anomaly.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Step {
    /// The position of its invocation in the history.
    pub index: usize,
    /// The client's process.
    pub process: u64,
    /// The time of its invocation; negative if the history has no times.
    pub invoked_ns: i64,
    /// The time of its completion.
    pub completed_ns: i64,
    /// A description of the request and the node that served it.
    pub what: String,
}

impl Results {
    /// Counts the operations. Nothing is checked yet.
    pub(super) fn new(timeline: &Timeline) -> Self {
        let forms = Form::ADDITIONS.into_iter().chain(Form::OVERWRITES).chain([Form::Expire]);
        let kinds = forms.map(Form::name).chain(OTHER_KINDS);
        let mut results = Self {
            valid: Verdict::Unknown,
            error: None,
            acknowledged_count: 0,
            writes: OpCounts::default(),
            classes: Class::ALL.map(|class| (class, Tally::default())).into(),
            anomalies: Vec::new(),
            ops: kinds.map(|kind| (kind, OpCounts::default())).collect(),
        };
        for operation @ Operation { request, outcome, .. } in &timeline.operations {
            count(results.ops.entry(request.kind()).or_default(), *outcome);
            if matches!(request, Request::Write(_)) {
                count(&mut results.writes, *outcome);
            }
            results.acknowledged_count += u64::from(operation.is_ok() && request.added().is_some());
        }
        results
    }

    /// Returns the results for an unreadable or malformed history.
    pub(super) fn unreadable(error: String) -> Self {
        Self { error: Some(error), ..Self::new(&Timeline::default()) }
    }

    /// Counts one case that was checked for `class`.
    pub(super) fn checked(&mut self, class: Class) {
        self.classes.entry(class).or_default().checked += 1;
    }

    /// Records an anomaly.
    pub(super) fn found(
        &mut self,
        class: Class,
        text: String,
        causes: &[&Operation],
        proof: &Operation,
    ) {
        let tally = self.classes.entry(class).or_default();
        tally.found += 1;
        if tally.found <= MAX_LISTED {
            let causes = causes.iter().map(|cause| Step::of(cause)).collect();
            self.anomalies.push(Anomaly { class, text, causes, proof: Step::of(proof) });
        }
    }

    /// Sorts the anomalies and computes the verdict.
    pub(super) fn conclude(mut self) -> Self {
        if self.tally(Class::Lost).checked == 0 {
            self.error.get_or_insert_with(|| "no final read had to return an addition".to_owned());
        }
        self.anomalies.sort_by_key(|anomaly| anomaly.class);
        let doubt = if self.error.is_some() { Verdict::Unknown } else { Verdict::Valid };
        self.valid = Verdict::from_bool(self.anomalies.is_empty()).and(doubt);
        self
    }

    /// Returns the counts of one class.
    pub fn tally(&self, class: Class) -> Tally {
        self.classes.get(&class).copied().unwrap_or_default()
    }
}

fn count(counts: &mut OpCounts, outcome: EventType) {
    counts.count += 1;
    match outcome {
        EventType::Ok => counts.ok_count += 1,
        EventType::Fail => counts.fail_count += 1,
        EventType::Invoke | EventType::Info => counts.info_count += 1,
    }
}

impl Class {
    /// All classes, in the order of reports.
    pub const ALL: [Self; 9] = [
        Self::Lost,
        Self::Duplicated,
        Self::Phantom,
        Self::Resurrected,
        Self::StaleStrict,
        Self::ExpiredEarly,
        Self::DeletedTable,
        Self::RevokedKey,
        Self::Refused,
    ];
}

impl Step {
    fn of(operation: &Operation) -> Self {
        Self {
            index: operation.invoked.position,
            process: operation.process,
            invoked_ns: operation.invoked.time_ns,
            completed_ns: operation.completed.time_ns,
            what: operation.to_string(),
        }
    }
}

/// Describes the operation: `a final scan of Items at n2`.
impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let article = match (&self.request, self.is_final, self.is_strict) {
            (Request::Read(_), true, _) => "a final ",
            (Request::Read(_), false, true) => "a strict ",
            (Request::Read(_), false, false) => "a ",
            _ => "",
        };
        write!(f, "{article}{}", self.request)?;
        self.node.iter().try_for_each(|node| write!(f, " at {node}"))
    }
}
