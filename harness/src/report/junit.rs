//! JUnit XML: one test case for each property. A property that is unknown or was not exercised is
//! skipped.

use std::time::Duration;

use cartwheel_campaign::driver::{Check, Results};
use cartwheel_checker::Verdict;
use quick_junit::{NonSuccessKind, Report, TestCase, TestCaseStatus, TestSuite};

use super::{
    audit,
    property::{Property, Status},
    summary::Summary,
};

/// Renders the results of one campaign.
pub(super) fn render(results: &Results<impl Check>, summary: &Summary) -> anyhow::Result<String> {
    let mut suite = TestSuite::new(format!("campaign {}", results.workload));
    suite.set_time(Duration::from_secs(results.time_limit_s));
    suite.add_property(("seed", results.seed.to_string().as_str()));

    let explanations = summary.explanations().into_iter();
    let explanation: String =
        explanations.map(|(label, text)| format!("{label}: {text}\n")).collect();
    for Property { claim, status, sentence } in &summary.properties {
        let mut status = match status {
            Status::Holds => TestCaseStatus::success(),
            Status::Violated => {
                let mut failure = TestCaseStatus::non_success(NonSuccessKind::Failure);
                let mut stories = summary.diagnosis.stories.iter();
                let own =
                    stories.find(|story| story.class == audit::CLASS && *claim == audit::CLAIM);
                failure.set_description(own.map_or(&explanation, |story| &story.text).as_str());
                failure
            }
            Status::Unknown | Status::NotExercised => TestCaseStatus::skipped(),
        };
        status.set_message(format!("{sentence}; reproduce: {}", results.command));
        suite.add_test_case(TestCase::new(*claim, status));
    }
    if let Some((name, text)) = summary.untested_fsync() {
        let mut status = TestCaseStatus::skipped();
        status.set_message(text.as_str());
        suite.add_test_case(TestCase::new(*name, status));
    }

    let mut conclusive = TestCaseStatus::success();
    let totals = results.judged.check.totals();
    if let Some(error) = totals.error.or_else(|| results.judged.undecided()) {
        conclusive = if totals.verdict == Verdict::Unknown {
            TestCaseStatus::non_success(NonSuccessKind::Error)
        } else {
            TestCaseStatus::skipped()
        };
        conclusive.set_message(error);
    }
    suite.add_test_case(TestCase::new("the history is conclusive", conclusive));

    let mut report = Report::new("cartwheel");
    report.add_test_suite(suite);
    to_xml(&report)
}

/// Serializes a report as well-formed XML, whatever text it quotes from a log.
pub(crate) fn to_xml(report: &Report) -> anyhow::Result<String> {
    // `quick_junit` removes all other characters that XML 1.0 forbids.
    Ok(report.to_string()?.replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}"))
}
