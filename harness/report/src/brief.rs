//! Brief reports: a `junit.xml` and a `summary.md` of one sentence, until the full ones exist.

use cartwheel_campaign::executor::{Judged, Record, Totals};
use cartwheel_checker::Verdict;
use quick_junit::{NonSuccessKind, Report, TestCaseStatus, TestSuite};

use super::{
    Explained, Summary, audit, history::History, junit, markdown, monitors, property::Status,
    replay, statistics,
};
use crate::run_dir::RunDir;

/// Returns the overall verdict. If it is invalid, lists the violations to `on_violation`.
pub fn judge<C: Explained>(
    check: C,
    record: Record,
    on_violation: impl FnOnce(Totals, &str),
) -> Judged<C> {
    let judged = Judged::new(check, record);
    let totals = judged.totals();
    if totals.verdict == Verdict::Invalid {
        on_violation(totals, &violations(&judged));
    }
    judged
}

/// Lists the violations and any errors that may explain them, without reading the history again.
pub fn violations(judged: &Judged<impl Explained>) -> String {
    let writable = judged.always_writable.clone().unwrap_or_default();
    let mut properties = judged.check.properties(&History::default(), &writable);
    properties.extend(statistics::objectives(judged));
    properties.extend(judged.monitors.iter().map(|found| monitors::property(found, true)));
    properties.extend(judged.ending.audit.iter().flat_map(|found| audit::properties(found, true)));
    properties.extend(judged.ending.replay.iter().map(replay::property));
    properties.retain(|property| property.status == Status::Violated);
    let sentences = properties.into_iter().map(|property| property.sentence);
    let errors = judged.ending.unexpected_errors.iter().cloned();
    judged
        .ending
        .violation
        .iter()
        .cloned()
        .chain(sentences)
        .chain(errors)
        .collect::<Vec<_>>()
        .join("; ")
}

/// Writes the reports of a campaign that has no others.
///
/// # Errors
/// A file cannot be written.
pub fn write(dir: &RunDir, verdict: Verdict, why: &str) -> anyhow::Result<()> {
    let mut report = Report::new("cartwheel");
    report.add_test_suite(suite(verdict, why));
    dir.write("junit.xml", &junit::to_xml(&report)?)?;
    dir.write("summary.md", &markdown::render(&Summary::new(verdict, why.to_owned(), None)))
}

/// Returns a test suite with one case: a failure if the verdict is invalid, an error if unknown.
pub fn suite(verdict: Verdict, why: &str) -> TestSuite {
    let status = match verdict {
        Verdict::Valid => TestCaseStatus::success(),
        Verdict::Invalid => TestCaseStatus::non_success(NonSuccessKind::Failure),
        Verdict::Unknown => TestCaseStatus::non_success(NonSuccessKind::Error),
    };
    let mut suite = TestSuite::new("campaign");
    suite.add_test_case(junit::case("the campaign is valid", status, why, ""));
    suite
}
