//! JUnit XML: one test case for each property. A property that is unknown or was not exercised is
//! skipped.

use std::{fs, time::Duration};

use anyhow::Context as _;
use cartwheel_campaign::driver::{Check, Results};
use cartwheel_checker::Verdict;
use quick_junit::{NonSuccessKind, Report, TestCase, TestCaseStatus, TestSuite};

use super::property::{Property, Status};
use crate::campaign::Outcome;

/// Renders the results of one campaign.
pub(super) fn render(
    results: &Results<impl Check>,
    properties: &[Property],
) -> anyhow::Result<String> {
    let mut suite = TestSuite::new(format!("campaign {}", results.workload));
    suite.set_time(Duration::from_secs(results.time_limit_s));
    suite.add_property(("seed", results.seed.to_string().as_str()));
    for Property { claim, status, sentence } in properties {
        let mut status = match status {
            Status::Holds => TestCaseStatus::success(),
            Status::Violated => TestCaseStatus::non_success(NonSuccessKind::Failure),
            Status::Unknown | Status::NotExercised => TestCaseStatus::skipped(),
        };
        status.set_message(format!("{sentence}; reproduce: {}", results.command));
        suite.add_test_case(TestCase::new(*claim, status));
    }
    let mut conclusive = TestCaseStatus::success();
    let totals = results.check.totals();
    if let Some(error) = totals.error.or_else(|| results.sla_error()) {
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
    Ok(report.to_string()?)
}

/// Joins the files of a series into one, with a test suite for each seed.
pub(crate) fn render_series(outcomes: &[(u64, Outcome)]) -> anyhow::Result<String> {
    let mut report = Report::new("cartwheel");
    for (seed, outcome) in outcomes {
        let mut suites = Vec::new();
        if let Some(dir) = &outcome.dir {
            let path = dir.join("junit.xml");
            let xml = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
            suites = Report::deserialize_from_str(&xml)?.test_suites;
        }
        if let Some(error) = &outcome.error {
            let mut status = TestCaseStatus::non_success(NonSuccessKind::Error);
            status.set_message(error.as_str());
            let mut suite = TestSuite::new("campaign");
            suite.add_test_case(TestCase::new("the campaign reached a verdict", status));
            suites.push(suite);
        }
        for mut suite in suites {
            suite.name = format!("{}, seed {seed}", suite.name.as_str()).into();
            // CI servers merge test cases that have the same class and name.
            for case in &mut suite.test_cases {
                case.set_classname(suite.name.clone());
            }
            report.add_test_suite(suite);
        }
    }
    Ok(report.to_string()?)
}
