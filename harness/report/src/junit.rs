//! JUnit XML: one test case for each property. A property that is unknown or was not exercised is
//! skipped.

use std::time::Duration;

use cartwheel_campaign::executor::{Check, Judged, Results};
use cartwheel_checker::Verdict;
use cartwheel_text::{mask_credentials, printable};
use quick_junit::{NonSuccessKind, Report, TestCase, TestCaseStatus, TestSuite};

use super::{
    audit,
    property::{Property, Status},
    summary::Summary,
};

/// Renders the results of one campaign.
pub(crate) fn render(results: &Results<impl Check>, summary: &Summary) -> anyhow::Result<String> {
    let mut suite = TestSuite::new(format!("campaign {}", results.workload));
    suite.set_time(Duration::from_secs(results.time_limit_s));
    suite.add_property(("seed", results.seed.to_string().as_str()));
    render_into(suite, &results.judged, summary, &results.command)
}

/// Adds the cases of a verdict to an empty suite, and renders it.
pub(crate) fn render_into(
    mut suite: TestSuite,
    judged: &Judged<impl Check>,
    summary: &Summary,
    command: &str,
) -> anyhow::Result<String> {
    let reproduce = format!("reproduce: {command}");
    let explanations = summary.explanations().into_iter();
    let explanation: String =
        explanations.map(|(label, text)| format!("{label}: {text}\n")).collect();
    for Property { claim, status, sentence } in &summary.properties {
        let status = match status {
            Status::Holds => TestCaseStatus::success(),
            Status::Violated => TestCaseStatus::non_success(NonSuccessKind::Failure),
            Status::Unknown | Status::NotExercised => TestCaseStatus::skipped(),
        };
        let mut stories = summary.diagnosis.stories.iter();
        let own = stories.find(|story| story.class == audit::CLASS && *claim == audit::CLAIM);
        let details = own.map_or(&explanation, |story| &story.text);
        let message = format!("{sentence}; {reproduce}");
        suite.add_test_case(case(claim, status, &message, details));
    }
    if let Some((name, text)) = summary.untested_fsync() {
        suite.add_test_case(case(name, TestCaseStatus::skipped(), text, ""));
    }

    let totals = judged.check.totals();
    let error = totals.error.or_else(|| judged.undecided());
    let status = match error {
        None => TestCaseStatus::success(),
        Some(_) if totals.verdict == Verdict::Unknown => {
            TestCaseStatus::non_success(NonSuccessKind::Error)
        }
        Some(_) => TestCaseStatus::skipped(),
    };
    let message = error.unwrap_or_default();
    suite.add_test_case(case("the history is conclusive", status, &message, &reproduce));

    let mut report = Report::new("cartwheel");
    report.add_test_suite(suite);
    to_xml(&report)
}

/// Returns a test case. The text of a failure repeats its message, because GitLab shows only that.
pub(crate) fn case(
    name: &str,
    mut status: TestCaseStatus,
    message: &str,
    details: &str,
) -> TestCase {
    status.set_message(printable(&mask_credentials(message)));
    if let TestCaseStatus::NonSuccess { .. } = status {
        status.set_description(printable(&mask_credentials(&format!("{message}\n{details}"))));
    }
    TestCase::new(name, status)
}

/// Serializes a report as well-formed XML, whatever text it quotes from a log.
pub fn to_xml(report: &Report) -> anyhow::Result<String> {
    // CI servers tell cases apart by their class, so each seed of a series needs its own.
    let mut report = report.clone();
    for suite in &mut report.test_suites {
        for case in &mut suite.test_cases {
            case.set_classname(suite.name.clone());
        }
    }

    // The schema of Jenkins's xUnit plugin forbids this attribute on the root element.
    let xml = report.to_string()?.replacen(&format!(r#" skipped="{}""#, report.skipped), "", 1);
    // `quick_junit` removes all other characters that XML 1.0 forbids.
    Ok(xml.replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}"))
}
