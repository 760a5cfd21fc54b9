//! The input of all reports: a finished campaign, and the interface of its checker's results.

use cartwheel_campaign::{
    executor::{AdditionTraces, Check, Results},
    fault::PlatformKind,
    history::FaultInterval,
};
use cartwheel_checker::writable::Writable;

use super::{
    history::History,
    property::Property,
    story::Story,
    timeline::{Finding, Model},
};

/// A label and its text.
pub(crate) type Row = (&'static str, String);

/// A finished campaign: everything that its reports are made from.
pub(crate) struct Finished<'a, C> {
    pub(crate) results: &'a Results<C>,
    pub(crate) platform: PlatformKind,
    pub(crate) faults: &'a [FaultInterval],
    pub(crate) history: &'a History,
}

/// The results of a workload's checker, as reports explain them. `writable` has the results of the
/// availability checker, which are empty if it did not run.
pub trait Explained: Check {
    /// What the operations of the history are.
    const MODEL: Model;

    /// The properties that the checker verifies.
    fn properties(&self, history: &History, writable: &Writable) -> Vec<Property>;

    /// Explains the anomalies. If there are any, it may scan the history again.
    fn diagnose(
        &self,
        history: &History,
        writable: &Writable,
        traces: &AdditionTraces,
    ) -> Diagnosis;

    /// The add_ids of the lost additions.
    fn lost(&self) -> &[String] {
        &[]
    }

    /// The first two totals of the HTML report.
    fn headline(&self) -> Headline {
        let failures = self.totals().lost.unwrap_or(0);
        Headline { acknowledged: "additions acknowledged", failures, failure: "lost" }
    }

    /// The kinds of requests that never succeeded, if the properties do not show that.
    fn never_succeeded(&self) -> Vec<&'static str> {
        Vec::new()
    }

    /// Whether stale reads are only counted.
    fn allows_stale_reads(&self) -> bool {
        false
    }

    /// The statistics that `--verbose` prints.
    fn details(&self) -> Vec<Row>;
}

/// The explanation of a history's anomalies.
#[derive(Debug, Default)]
pub struct Diagnosis {
    /// What the anomalies of the worst class have in common, if that is evidence.
    pub(crate) pattern: Option<String>,
    /// Examples of each class, the worst class first.
    pub(crate) stories: Vec<Story>,
    /// The places of the anomalies on the time axis.
    pub(crate) times_ns: Vec<i64>,
    /// Every anomaly that the checkers list, the worst class first.
    pub(crate) findings: Vec<Finding>,
}

/// What a workload achieved, and its worst kind of failure.
pub struct Headline {
    /// The caption of the number of acknowledged writes.
    pub(crate) acknowledged: &'static str,
    pub(crate) failures: u64,
    /// The caption of `failures`.
    pub(crate) failure: &'static str,
}
