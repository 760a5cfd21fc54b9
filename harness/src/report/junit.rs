//! JUnit XML: one test case for each checked property.

use std::time::Duration;

use cartwheel_campaign::driver::Results;
use cartwheel_checker::Verdict;
use quick_junit::{NonSuccessKind, Report, TestCase, TestCaseStatus, TestSuite};

/// Renders the results of one campaign.
pub(super) fn render(results: &Results) -> anyhow::Result<String> {
    let check = &results.check;
    let refused = results.always_writable.as_ref().map_or(0, |found| found.refused_count);
    let counts = [
        ("no acknowledged addition is lost", check.lost_count),
        ("no cancelled addition comes back", check.resurrected_count),
        ("an addition is shown once", check.duplicated_count),
        ("nothing is shown that nobody added", check.phantom_count + check.denied_count),
        ("strict reads see strict writes", check.stale_strict_count),
        ("owners hold the same when quiet", check.diverged_count),
        ("writes are taken whenever their quorum is there", refused),
        ("no step violates a property", u64::from(results.violation.is_some())),
    ];
    let mut suite = TestSuite::new(format!("campaign {}", results.workload));
    suite.set_time(Duration::from_secs(results.time_limit_s));
    suite.add_property(("seed", results.seed.to_string().as_str()));
    for (name, count) in counts {
        let status = if count == 0 {
            TestCaseStatus::success()
        } else {
            let mut status = TestCaseStatus::non_success(NonSuccessKind::Failure);
            status.set_message(format!("{count} times; again: {}", results.command));
            status
        };
        suite.add_test_case(TestCase::new(name, status));
    }
    let mut is_known = TestCaseStatus::success();
    if check.valid == Verdict::Unknown {
        is_known = TestCaseStatus::non_success(NonSuccessKind::Error);
        is_known.set_message(check.error.clone().unwrap_or_default());
    }
    suite.add_test_case(TestCase::new("the history tells whether the promise was kept", is_known));
    let mut report = Report::new("cartwheel");
    report.add_test_suite(suite);
    Ok(report.to_string()?)
}
