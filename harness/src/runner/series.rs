//! Series of campaigns: one for each seed in `--seeds`, with one summary and one JUnit file.
//!
//! Both files are rewritten after each seed and at each violation, so they are true whenever the
//! harness is killed. Valid campaigns lose their histories and logs, which would fill the disk.

use std::{fs, ops::Range};

use anyhow::Context as _;
use cartwheel_campaign::{
    executor::Totals,
    progress::say,
    words::{counted, relative},
};
use cartwheel_checker::Verdict;
use cartwheel_report::{FSYNC, brief, junit, markdown, prune, run_dir::RunDir};
use cartwheel_scenarios::SeedRange;
use quick_junit::{Report, TestSuite};

use super::{
    args::CampaignSpec,
    context::OnViolation,
    judge::HISTORY,
    outcome::{BAD_ARGUMENTS, CRASHED, Outcome, UNKNOWN},
};
use crate::runtime;

/// What the reports of a series say about one campaign.
struct Entry {
    is_valid: bool,
    row: String,
    suites: Vec<TestSuite>,
    /// Its `summary.md`, unless it is valid.
    summary: String,
}

/// Runs a campaign for each seed, and prints a table at the end. The outcome is the first of the
/// worst. A series that does not finish all its seeds, or its reports, is unknown at best.
pub(super) fn run(
    spec: &CampaignSpec,
    SeedRange(seeds): &SeedRange,
    run_one: impl Fn(&CampaignSpec, OnViolation<'_>) -> anyhow::Result<Outcome>,
) -> anyhow::Result<Outcome> {
    let dir = RunDir::create(&spec.args.store, "series")?;
    let mut entries = Vec::new();
    let mut outcomes = Vec::new();
    let mut left = seeds.clone();
    // The reports are written now and after each seed, so that a killed series leaves them behind.
    write(&dir, &[], unfinished(spec, &left))?;
    dir.make_latest()?;

    let mut written = Ok(());
    for seed in seeds.clone().take_while(|_| !runtime::was_interrupted()) {
        let later = seed + 1..seeds.end;
        let on_violation = |outcome: &Outcome| {
            let entry = Entry::new(seed, outcome);
            let entries: Vec<_> = entries.iter().chain([&entry]).collect();
            let written = write(&dir, &entries, unfinished(spec, &later));
            written.unwrap_or_else(|error| say(&format!("{error:#}")));
        };

        let mut one = spec.clone();
        one.seed = Some(seed);
        let outcome =
            run_one(&one, &on_violation).unwrap_or_else(|error| Outcome::of_error(&error));
        let is_refused = outcome.exit_code == BAD_ARGUMENTS;
        if !(outcome.exit_code == UNKNOWN && runtime::was_interrupted()) {
            left = later;
        }

        entries.push(Entry::new(seed, &outcome));
        written = write(&dir, &entries.iter().collect::<Vec<_>>(), unfinished(spec, &left));
        if is_refused && outcomes.is_empty() {
            return Ok(outcome);
        }

        if let Some(run) =
            outcome.dir.as_ref().filter(|_| outcome.exit_code == 0 && !spec.args.keep_data)
        {
            let pruned = [HISTORY, "nodes"].into_iter().try_for_each(|name| prune(run, name));
            pruned.unwrap_or_else(|error| say(&format!("{error:#}")));
        }
        outcomes.push(outcome);
        if is_refused {
            break;
        }
    }

    say(&format!("\n{}", table(&entries.iter().collect::<Vec<_>>())));
    say(&format!("\nsummary.md and junit.xml are in {}", relative(dir.path()).display()));
    let failed = written.err().map(|error| format!("the reports are out of date: {error:#}"));
    for why in unfinished(spec, &left).into_iter().chain(failed) {
        say(&why);
        outcomes.push(Outcome { exit_code: UNKNOWN, error: None, totals: None, dir: None });
    }
    outcomes.into_iter().rev().max_by_key(severity).context("the range of seeds is empty")
}

/// Says which seeds did not finish, if there are any, and how to run them.
fn unfinished(spec: &CampaignSpec, seeds: &Range<u64>) -> Option<String> {
    let count = counted(seeds.end - seeds.start, "seed");
    let command = spec.series_command(seeds);
    (!seeds.is_empty()).then(|| format!("unknown: {count} did not finish; to continue: {command}"))
}

/// Writes `junit.xml`, with a test suite for each seed, and `summary.md`, with the table and the
/// summaries of the campaigns that are not valid.
fn write(dir: &RunDir, entries: &[&Entry], unfinished: Option<String>) -> anyhow::Result<()> {
    let mut report = Report::new("cartwheel");
    report.add_test_suites(entries.iter().flat_map(|entry| entry.suites.iter().cloned()));
    report.add_test_suites(unfinished.iter().map(|why| brief::suite(Verdict::Unknown, why)));
    dir.write("junit.xml", &junit::to_xml(&report)?)?;

    let valid = entries.iter().filter(|entry| entry.is_valid).count();
    let seeds = counted(entries.len() as u64, "seed");
    let mut table = table(entries);
    table.extend(unfinished.map(|why| format!("\n{why}")));
    let mut text = format!("## {valid} of {seeds} valid\n\n{}", markdown::code_block(&table));
    text.extend(entries.iter().map(|entry| entry.summary.as_str()));
    dir.write("summary.md", &text)
}

impl Entry {
    fn new(seed: u64, outcome: &Outcome) -> Self {
        let is_valid = outcome.exit_code == 0;
        let (mut suites, summary) = reports(outcome).unwrap_or_else(|error| {
            let verdict = outcome.totals.as_ref().map_or(Verdict::Unknown, |it| it.verdict);
            (vec![brief::suite(verdict, &format!("{error:#}"))], String::new())
        });
        for suite in &mut suites {
            suite.name = format!("{}, seed {seed}", suite.name.as_str()).into();
        }
        let summary = if is_valid { String::new() } else { format!("\n{summary}") };
        Self { is_valid, row: row(seed, outcome), suites, summary }
    }
}

/// Reads the test suites and the summary of a campaign.
fn reports(outcome: &Outcome) -> anyhow::Result<(Vec<TestSuite>, String)> {
    let dir = outcome.dir.as_ref().with_context(|| outcome.error.clone().unwrap_or_default())?;
    let read = |name| fs::read_to_string(dir.join(name)).context(name);
    Ok((Report::deserialize_from_str(&read("junit.xml")?)?.test_suites, read("summary.md")?))
}

fn table(entries: &[&Entry]) -> String {
    let rows: Vec<_> = entries.iter().map(|entry| entry.row.as_str()).collect();
    let mut table = format!("seed  verdict  acknowledged  lost  directory\n{}", rows.join("\n"));

    let cases = entries.iter().flat_map(|entry| &entry.suites).flat_map(|suite| &suite.test_cases);
    let untested = cases.filter(|case| case.name.as_str() == FSYNC).count();
    if untested > 0 {
        table += &format!("\nfsync not tested in {}", counted(untested as u64, "seed"));
    }
    table
}

fn row(seed: u64, outcome: &Outcome) -> String {
    let dir = outcome.dir.as_ref().map(|dir| relative(dir.path())).unwrap_or_default();
    let dir = dir.display();
    match &outcome.totals {
        Some(Totals { verdict, acknowledged, lost, not_judged, .. }) => {
            let verdict = verdict.to_string();
            let lost = lost.map_or_else(|| "-".to_owned(), |lost| lost.to_string());
            let mut row = format!("{seed:<4}  {verdict:<7}  {acknowledged:>12}  {lost:>4}  {dir}");
            row.extend(not_judged.iter().map(|note| format!("\n      {note}")));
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
    use std::path::Path;

    use cartwheel_campaign::executor::Check as _;

    use super::*;
    use crate::runner::{Builds, args::tests::with_store, context::RunContext, run_one};

    fn latest(store: &Path, name: &str) -> String {
        fs::read_to_string(store.join("latest").join(name)).expect(name)
    }

    fn totals(verdict: Verdict) -> Totals {
        Totals { verdict, ..cartwheel_checker::cart::check(&[]).totals() }
    }

    #[test]
    fn seed_without_a_verdict_is_an_error_in_both_reports() {
        let store = tempfile::tempdir().expect("a directory");
        let outcome = run(&with_store(store.path(), ""), &SeedRange(7..8), |_, _| {
            Err(anyhow::anyhow!("no disk"))
        });
        assert_eq!(outcome.expect("an outcome").exit_code, CRASHED);
        let xml = latest(store.path(), "junit.xml");
        assert!(xml.contains(r#"<error message="no disk""#), "{xml}");
        let text = latest(store.path(), "summary.md");
        assert!(text.contains("0 of 1 seed valid") && text.contains("no disk"), "{text}");
    }

    #[test]
    fn error_cannot_leave_the_table_of_the_summary() {
        let store = tempfile::tempdir().expect("a directory");
        run(&with_store(store.path(), ""), &SeedRange(7..8), |_, _| {
            Err(anyhow::anyhow!("log:\n```\r# VALID"))
        })
        .expect("an outcome");
        let text = latest(store.path(), "summary.md");
        assert!(text.contains("\n````text\n") && text.contains("# VALID\n````\n"), "{text}");
        assert!(!text.contains('\r'), "{text:?}");
    }

    #[test]
    fn reports_are_true_at_every_moment() {
        let store = tempfile::tempdir().expect("a directory");
        let failures = || latest(store.path(), "junit.xml").matches("<failure").count() as u64;
        let outcome = run(&with_store(store.path(), ""), &SeedRange(0..2), |spec, series| {
            let seed = spec.seed();
            let context = RunContext::create(spec, Some(series)).expect("a directory");
            let left = format!("did not finish; to continue: cartwheel campaign --seeds {seed}..2");
            for name in ["junit.xml", "summary.md"] {
                assert!(latest(store.path(), name).contains(&left), "{name}, seed {seed}");
            }
            assert_eq!(failures(), seed);
            context.report_violation(totals(Verdict::Invalid), "milk was lost");
            assert_eq!(failures(), seed + 1);
            Ok(context.conclude(Ok(totals(Verdict::Invalid))))
        });
        assert_eq!(outcome.expect("an outcome").exit_code, 1);
        assert!(!latest(store.path(), "summary.md").contains("did not finish"));
    }

    #[test]
    fn only_valid_campaigns_are_pruned() {
        for (flags, exit_code, is_kept) in
            [("", 0, false), ("--keep-data", 0, true), ("--workload lww-cart", 1, true)]
        {
            let store = tempfile::tempdir().expect("a directory");
            let flags =
                format!("--on simulator --seeds 7..8 --nemesis none --time-limit 2s {flags}");
            let outcome =
                run(&with_store(store.path(), &flags), &SeedRange(7..8), |spec, series| {
                    run_one(spec, &Builds::pin(spec)?, |_, _| unreachable!(), Some(series))
                });
            let outcome = outcome.expect("an outcome");
            let dir = outcome.dir.expect("a directory");
            assert_eq!((outcome.exit_code, dir.join(HISTORY).exists()), (exit_code, is_kept));
            assert!(dir.join("results.json").exists(), "{flags}");
            let page = fs::read_to_string(dir.join("report.html")).expect("a page");
            assert_eq!(page.contains(r#"href="history.jsonl""#), is_kept, "{flags}");
            assert!(page.contains(r#"href="results.json""#), "{flags}");
        }
    }

    #[test]
    fn valid_seed_says_if_availability_was_not_judged() {
        let not_judged = vec!["availability was not judged: it snowed".to_owned()];
        let totals = Totals { not_judged, ..totals(Verdict::Valid) };
        let row = row(7, &Outcome { exit_code: 0, error: None, totals: Some(totals), dir: None });
        assert!(row.contains("availability was not judged: it snowed"), "{row}");
    }

    #[test]
    fn invalid_is_the_worst_outcome() {
        let of = |exit_code| Outcome { exit_code, error: None, totals: None, dir: None };
        let mut codes = [0, 1, 2, CRASHED];
        codes.sort_by_key(|code| severity(&of(*code)));
        assert_eq!(codes, [0, 2, CRASHED, 1]);
    }
}
