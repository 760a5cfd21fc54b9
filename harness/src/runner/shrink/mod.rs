//! `campaign --shrink`: reruns a failed campaign with fewer faults.
//!
//! Each rerun is a child process with the failed campaign's flags and a `--schedule`, so it works
//! on every platform that replays schedules. A rerun counts only if it violates the same property.

mod search;

use std::{
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    process::Output,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail};
use cartwheel_campaign::{
    executor::Stop,
    progress::say,
    schedule::Schedule,
    words::{counted, relative},
};
use cartwheel_checker::Verdict;
use cartwheel_report::Failure;
use tokio::runtime::Runtime;

use super::{
    args::{BadArguments, CampaignSpec},
    child,
    outcome::{BAD_ARGUMENTS, Outcome},
};
use crate::runtime;

/// How often the smallest schedule runs, including the run that found it.
const RUNS_OF_SMALLEST: usize = 3;
/// The fraction of the time limit after which no new candidate starts, to leave time for those.
const SEARCH_FRACTION: f64 = 0.75;

/// The reruns of one failed campaign.
struct Reruns<'a> {
    binary: &'a Path,
    flags: &'a [String],
    /// The property that a rerun must violate.
    property: &'a str,
    store: PathBuf,
    deadline: Instant,
    runtime: Runtime,
    stop: Stop,
    finished: Vec<Rerun>,
}

/// A rerun that ended in time.
struct Rerun {
    schedule: Schedule,
    /// Its directory and its command, if it violated the property.
    failure: Option<(PathBuf, String)>,
}

/// Shrinks the campaign in `dir`, and prints the result. The outcome is invalid if the failure
/// recurred, and otherwise unknown.
pub(super) fn run(spec: &CampaignSpec, dir: &Path, binary: &Path) -> anyhow::Result<Outcome> {
    let bad = |why: anyhow::Error| {
        let allowed = format!("the directory of one invalid campaign ({why:#})");
        BadArguments::field("--shrink", dir.display(), allowed)
    };
    let failure = Failure::read(dir).map_err(bad)?;
    let original =
        Schedule::read(&dir.join("schedule.json")).context("schedule.json").map_err(bad)?;
    let property = failure.violated.first().context("it violated no property").map_err(bad)?;
    if failure.flags.iter().any(|flag| flag == "--against") {
        let why = "--shrink needs a schedule to replay, and a campaign with --against has none";
        bail!(BadArguments(why.to_owned()));
    }
    let mut params = spec.with_cluster_of(&original).map_err(bad)?.schedule_params();
    // A target may allow more lost disks. No candidate may lose more than the original did.
    params.may_lose = params.may_lose.max(original.max_lost_disks());
    original.check(&params).map_err(|why| bad(why.into()))?;
    say(&format!("shrinking {}: {}", size(&original), failure.command));
    say(&format!("a run fails if it violates \"{property}\""));

    let search_until = Instant::now() + spec.args.shrink_for.mul_f64(SEARCH_FRACTION);
    let stop = Stop::default();
    let mut reruns = Reruns {
        binary,
        flags: &failure.flags,
        property,
        store: dir.canonicalize()?.join("shrink"),
        deadline: Instant::now() + spec.args.shrink_for,
        runtime: runtime::interruptible(&stop)?,
        stop,
        finished: Vec::new(),
    };
    let mut last = Ok(false);
    let mut is_complete = true;
    let smallest = search::smallest(&original, &failure.anomalies_by_second, |candidate| {
        is_complete &= last.is_ok() && Instant::now() < search_until;
        // A candidate may name a node whose join it has dropped.
        if !is_complete || candidate.check(&params).is_err() {
            return false;
        }
        last = reruns.fails(candidate);
        matches!(last, Ok(true))
    });
    if !is_complete || reruns.must_end() {
        say("the search was cut short, so fewer faults may fail too; --shrink-for sets its limit");
    }
    while last.is_ok() && reruns.of(&smallest).count() < RUNS_OF_SMALLEST && !reruns.must_end() {
        last = reruns.fails(&smallest);
    }
    let outcome = reruns.conclude(&smallest);
    match last {
        Err(error) if outcome.exit_code != Verdict::Invalid.exit_code() => Err(error),
        Err(error) => Ok(Outcome { error: Some(format!("{error:#}")), ..outcome }),
        Ok(_) => Ok(outcome),
    }
}

impl Reruns<'_> {
    /// Runs a schedule unless time is up, and returns whether it violated the property.
    fn fails(&mut self, schedule: &Schedule) -> anyhow::Result<bool> {
        if self.must_end() {
            return Ok(false);
        }
        let Some(output) = self.runtime.block_on(self.execute(schedule))? else { return Ok(false) };

        let error = child::error_of(&output);
        let is_refused = output.status.code() == Some(BAD_ARGUMENTS.into());
        let mut failure = None;
        let result = match child::verdict_of(&output) {
            Some(Verdict::Invalid) => {
                let dir = self.store.join("latest").canonicalize()?;
                let Failure { violated, command, .. } = Failure::read(&dir)?;
                if violated.iter().any(|property| property == self.property) {
                    failure = Some((dir, command));
                    "failed".to_owned()
                } else {
                    format!("violated only \"{}\"", violated.join("\" and \""))
                }
            }
            Some(verdict) => verdict.to_string(),
            None if self.finished.is_empty() && is_refused => {
                bail!(BadArguments(format!(
                    "--shrink needs the campaign's working directory, build and privileges: {error}"
                )))
            }
            None => format!("no verdict ({}): {error}", output.status),
        };

        let has_failed = failure.is_some();
        self.finished.push(Rerun { schedule: schedule.clone(), failure });
        say(&format!("run {}: {}: {result}", self.finished.len(), size(schedule)));
        Ok(has_failed)
    }

    /// Runs one campaign. At the deadline or an interrupt, stops it gracefully and returns `None`.
    async fn execute(&self, schedule: &Schedule) -> anyhow::Result<Option<Output>> {
        let file = self.store.join("candidate.json");
        let json = serde_json::to_vec(schedule)?;
        fs::create_dir_all(&self.store)
            .and_then(|()| fs::write(&file, json))
            .with_context(|| file.display().to_string())?;

        let mut flags: Vec<&OsStr> = self.flags.iter().map(OsStr::new).collect();
        flags.extend([OsStr::new("--schedule"), file.as_os_str()]);
        let output =
            child::run_campaign(self.binary, &flags, &self.store, &self.stop, Some(self.deadline))
                .await?;
        fs::remove_file(&file).with_context(|| file.display().to_string())?;
        Ok(output)
    }

    fn must_end(&self) -> bool {
        self.stop.is_requested() || Instant::now() >= self.deadline
    }

    /// Returns the reruns of one schedule.
    fn of(&self, schedule: &Schedule) -> impl Iterator<Item = &Rerun> {
        self.finished.iter().filter(move |rerun| rerun.schedule == *schedule)
    }

    /// Prints the smallest schedule, and how often it failed.
    fn conclude(&self, smallest: &Schedule) -> Outcome {
        let failures: Vec<_> = self.of(smallest).filter_map(|run| run.failure.as_ref()).collect();
        let Some((dir, command)) = failures.first() else {
            let why = match self.finished.len() as u64 {
                0 => "shrinking ended before any run had finished".to_owned(),
                runs => format!("the failure did not recur in {}", counted(runs, "run")),
            };
            return Outcome::without_results(Verdict::Unknown.exit_code(), why);
        };
        let runs = counted(self.of(smallest).count() as u64, "run");
        say(&format!("\nSMALLEST: {}, failed in {} of {runs}", size(smallest), failures.len()));
        let seconds = |ms| format!("{:.1} s", Duration::from_millis(ms).as_secs_f64());
        for planned in &smallest.faults {
            let label = planned.fault.label();
            let aim = if planned.at_leader { " (aimed at the leader, if any)" } else { "" };
            let length = seconds(planned.for_ms);
            say(&format!("  at {:<10} {label}{aim}, for {length}", seconds(planned.at_ms)));
        }
        say(&format!("  report        {}", relative(&dir.join("report.html")).display()));
        say(&format!("  reproduce     {command}"));
        let exit_code = Verdict::Invalid.exit_code();
        Outcome { exit_code, error: None, totals: None, dir: None }
    }
}

/// Describes the size of a schedule: `2 faults in 25 s`.
fn size(schedule: &Schedule) -> String {
    let faults = counted(schedule.faults.len() as u64, "fault");
    format!("{faults} in {} s", schedule.time_limit_ms / 1_000)
}
