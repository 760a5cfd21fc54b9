//! Series of campaigns: one for each seed in `--seeds`, with one summary and one JUnit file.

use std::fs;

use anyhow::Context as _;
use cartwheel_campaign::{driver::Totals, simulate::SeedRange};
use quick_junit::{NonSuccessKind, Report, TestCase, TestCaseStatus, TestSuite};

use super::{
    args::CampaignArgs,
    outcome::{BAD_ARGUMENTS, CRASHED, Outcome},
};
use crate::{
    progress::say,
    run_dir::RunDir,
    runtime,
    words::{counted, relative},
};

/// Exit code: the verdict is unknown.
const UNKNOWN: u8 = 2;

/// Runs a campaign for each seed, and prints a table at the end. The outcome is the first of the
/// worst. A series that is interrupted before its last seed is unknown at best.
pub(super) fn run(
    args: &CampaignArgs,
    seeds: &SeedRange,
    run_one: impl Fn(&CampaignArgs) -> Outcome,
) -> anyhow::Result<Outcome> {
    let mut outcomes = Vec::new();
    for seed in seeds.0.clone() {
        if runtime::was_interrupted() {
            let why = format!("interrupted before seed {seed}");
            outcomes.push((seed, Outcome::without_results(UNKNOWN, why)));
            break;
        }
        let args = CampaignArgs { seed: Some(seed), seeds: None, ..args.clone() };
        let outcome = run_one(&args);
        let is_refused = outcome.exit_code == BAD_ARGUMENTS;
        if is_refused && outcomes.is_empty() {
            return Ok(outcome);
        }
        outcomes.push((seed, outcome));
        if is_refused {
            break;
        }
    }
    say(&format!("\n{}", table(&outcomes)));
    let dir = RunDir::create(&args.store, "series")?;
    dir.write("junit.xml", &junit(&outcomes)?)?;
    dir.write("summary.md", &summary(&outcomes)?)?;
    say(&format!("\nsummary.md and junit.xml are in {}", relative(dir.path()).display()));
    let latest_first = outcomes.into_iter().rev().map(|(_, outcome)| outcome);
    latest_first.max_by_key(severity).context("the range of seeds is empty")
}

/// Joins the JUnit files of the campaigns into one, with a test suite for each seed.
fn junit(outcomes: &[(u64, Outcome)]) -> anyhow::Result<String> {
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

/// Returns the table in Markdown, followed by the summaries of the campaigns that are not valid.
fn summary(outcomes: &[(u64, Outcome)]) -> anyhow::Result<String> {
    let (valid, others): (Vec<_>, Vec<_>) =
        outcomes.iter().map(|(_, outcome)| outcome).partition(|outcome| outcome.exit_code == 0);
    let seeds = counted(outcomes.len() as u64, "seed");
    let table = table(outcomes);
    let mut text = format!("## {} of {seeds} valid\n\n```text\n{table}\n```\n", valid.len());
    for dir in others.iter().filter_map(|outcome| outcome.dir.as_ref()) {
        let path = dir.join("summary.md");
        text.push('\n');
        text += &fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    }
    Ok(text)
}

fn table(outcomes: &[(u64, Outcome)]) -> String {
    let rows: Vec<_> = outcomes.iter().map(|(seed, outcome)| row(*seed, outcome)).collect();
    format!("seed  verdict  acknowledged  lost  directory\n{}", rows.join("\n"))
}

fn row(seed: u64, outcome: &Outcome) -> String {
    let dir = outcome.dir.as_deref().map(relative).unwrap_or_default();
    let dir = dir.display();
    match &outcome.totals {
        Some(Totals { verdict, acknowledged, lost, not_judged, .. }) => {
            let verdict = verdict.to_string();
            let lost = lost.map_or_else(|| "-".to_owned(), |lost| lost.to_string());
            let mut row = format!("{seed:<4}  {verdict:<7}  {acknowledged:>12}  {lost:>4}  {dir}");
            let note = |why| format!("\n      availability was not judged: {why}");
            row.extend(not_judged.as_ref().map(note));
            row
        }
        None => format!("{seed:<4}  no verdict: {}", outcome.error.as_deref().unwrap_or_default()),
    }
}

/// How bad an outcome is: a broken promise is worse than a campaign that says nothing.
fn severity(outcome: &Outcome) -> u8 {
    match outcome.exit_code {
        0 => 0,
        1 => 3,
        BAD_ARGUMENTS | CRASHED => 2,
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_campaign::driver::Check as _;

    use super::*;

    #[test]
    fn seed_without_a_verdict_is_an_error_in_both_reports() {
        let outcomes = [(7, Outcome::without_results(CRASHED, "no disk".to_owned()))];
        let xml = junit(&outcomes).expect("XML");
        assert!(xml.contains(r#"<error message="no disk""#), "{xml}");
        let text = summary(&outcomes).expect("Markdown");
        assert!(text.contains("0 of 1 seed valid") && text.contains("no disk"), "{text}");
    }

    #[test]
    fn valid_seed_says_if_availability_was_not_judged() {
        let totals = Totals {
            not_judged: Some("it snowed".to_owned()),
            ..cartwheel_checker::cart::check(&[]).totals()
        };
        let outcome = Outcome { exit_code: 0, error: None, totals: Some(totals), dir: None };
        let text = summary(&[(7, outcome)]).expect("Markdown");
        assert!(text.contains("availability was not judged: it snowed"), "{text}");
    }

    #[test]
    fn invalid_is_the_worst_outcome() {
        let of = |exit_code| Outcome { exit_code, error: None, totals: None, dir: None };
        let mut codes = [0, 1, 2, CRASHED];
        codes.sort_by_key(|code| severity(&of(*code)));
        assert_eq!(codes, [0, 2, CRASHED, 1]);
    }
}
