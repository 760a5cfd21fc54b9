//! Brief reports: a `junit.xml` and a `summary.md` of one sentence, until the full ones exist.

use cartwheel_campaign::executor::{Judged, Record, Totals};
use cartwheel_checker::Verdict;
use quick_junit::{NonSuccessKind, Report, TestCaseStatus, TestSuite};

use super::{
    Explained, Summary, audit, history::History, junit, markdown, monitors, property::Status,
    statistics,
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
fn violations(judged: &Judged<impl Explained>) -> String {
    let writable = judged.always_writable.clone().unwrap_or_default();
    let mut properties = judged.check.properties(&History::default(), &writable);
    properties.extend(statistics::objectives(judged));
    properties.extend(judged.monitors.iter().map(|found| monitors::property(found, true)));
    properties.extend(judged.ending.audit.iter().flat_map(|found| audit::properties(found, true)));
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

/// Writes the reports of a campaign that is invalid or unknown.
///
/// # Errors
/// A file cannot be written.
pub fn write(dir: &RunDir, verdict: Verdict, why: &str) -> anyhow::Result<()> {
    let mut report = Report::new("cartwheel");
    report.add_test_suite(suite(verdict, why));
    dir.write("junit.xml", &junit::to_xml(&report)?)?;
    dir.write("summary.md", &markdown::render(&Summary::new(verdict, why.to_owned(), None)))
}

/// Returns a test suite with one failure if the verdict is invalid, and otherwise with one error.
pub fn suite(verdict: Verdict, why: &str) -> TestSuite {
    let is_invalid = verdict == Verdict::Invalid;
    let kind = if is_invalid { NonSuccessKind::Failure } else { NonSuccessKind::Error };
    let status = TestCaseStatus::non_success(kind);
    let mut suite = TestSuite::new("campaign");
    suite.add_test_case(junit::case("the campaign is valid", status, why, ""));
    suite
}
