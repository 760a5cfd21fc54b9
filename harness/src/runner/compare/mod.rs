//! `cartwheel compare`: runs the same seeds, clients and faults for several configurations.
//!
//! Each run is a child process of `campaign --measure`, so the command that a row prints is the one
//! that ran. A campaign holds every configuration to the default's guarantees. Here, a violation of
//! one that the configuration does not make becomes a measurement.

mod args;
mod freshness;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    fs,
    num::NonZero,
    ops::Range,
    path::{Path, PathBuf},
    thread::available_parallelism,
};

use anyhow::{Context as _, bail};
use cartwheel_campaign::{
    executor::{CampaignPlan, Stop},
    progress::say,
};
use cartwheel_checker::Verdict;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::Deserialize;

pub use self::args::CompareArgs;
use cartwheel_campaign::words::counted;
use cartwheel_report::{
    Failure, Measurements,
    comparison::{Report, Row, Run},
    run_dir::{self, LATEST, RunDir},
};

use super::{
    args::{BadArguments, CampaignSpec},
    child,
    outcome::{BAD_ARGUMENTS, Outcome},
};
use crate::{pinned::PinnedBinary, runtime};

/// The configurations to compare, whose flags have been checked.
#[derive(Debug)]
pub struct Comparison {
    /// The default configuration comes first.
    configs: Vec<Configuration>,
    seeds: Range<u64>,
    store: PathBuf,
}

/// The campaigns of one configuration.
#[derive(Debug)]
struct Configuration {
    name: String,
    /// The flags of `campaign`, without a seed.
    flags: Vec<String>,
    spec: CampaignSpec,
    /// The binary of `binary=FILE`, if it runs the campaigns in its own simulator.
    simulator: Option<PinnedBinary>,
}

/// The part of a campaign's `results.json` that is needed here.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Results {
    observed_faults: Option<BTreeMap<String, u64>>,
    error: Option<String>,
    undecided: Option<String>,
    measurements: Option<Measurements>,
}

impl Comparison {
    /// Returns the campaign of each configuration.
    pub fn specs(&self) -> impl Iterator<Item = &CampaignSpec> {
        self.configs.iter().map(|config| &config.spec)
    }

    /// Runs all campaigns, and prints and writes the report. It must be called from the main
    /// thread, outside any async runtime.
    pub fn run(&self) -> Outcome {
        self.try_run().unwrap_or_else(|error| Outcome::of_error(&error))
    }

    fn try_run(&self) -> anyhow::Result<Outcome> {
        let binary = PinnedBinary::own().context("cannot open this binary")?;
        let dir = RunDir::create(&self.store, "compare")?;
        dir.make_latest()?;
        let stop = Stop::default();
        let runtime = runtime::interruptible(&stop)?;

        let mut subject = self.subject();
        let configs = counted(self.configs.len() as u64, "configuration");
        say(&format!("comparing {configs}: {subject}"));
        let rows = runtime.block_on(self.run_campaigns(binary.path(), &dir, &stop))?;
        let finished = rows.iter().map(|row| row.runs.len() as u64).sum();
        let is_incomplete = finished < self.run_count();
        if is_incomplete {
            subject += &format!(", interrupted after {}", counted(finished, "run"));
        }
        let freshness_delays = freshness::delays();
        let mut report =
            Report { subject, rows, is_incomplete, freshness_delays, freshness: vec![] };
        let mut simulated = Ok(());
        if !stop.is_requested() {
            say("simulating reads after writes without faults");
            let curves = freshness::curves(&self.configs, self.seeds.start, &stop);
            match curves {
                Ok(curves) => report.freshness = curves,
                Err(_) if stop.is_requested() => say("interrupted, so the report lacks that plot"),
                Err(error) => simulated = Err(error),
            }
        }

        // No later error hides the table or a violation.
        let interrupted = if stop.is_requested() { Verdict::Unknown } else { Verdict::Valid };
        let exit_code = report.verdict().and(interrupted).exit_code();
        match report.publish(&dir).and(simulated) {
            Err(error) if report.verdict() != Verdict::Invalid => Err(error),
            ended => {
                let error = ended.err().map(|error| format!("{error:#}"));
                Ok(Outcome { exit_code, error, totals: None, dir: Some(dir) })
            }
        }
    }

    fn run_count(&self) -> u64 {
        (self.seeds.end - self.seeds.start).saturating_mul(self.configs.len() as u64)
    }

    /// Describes the runs of the default configuration.
    fn subject(&self) -> String {
        let spec = &self.configs[0].spec;
        let kind = if spec.platform.is_simulated() { "simulated node" } else { "real node" };
        let zones =
            if spec.zones > 1 { format!(" in {} zones", spec.zones) } else { String::new() };
        format!(
            "{}{zones}, {} s at {} operations per second, {}",
            counted(spec.nodes.into(), kind),
            spec.time_limit.as_secs(),
            spec.rate(),
            counted(self.seeds.end - self.seeds.start, "seed"),
        )
    }

    /// Runs simulated campaigns on all cores. Real ones would slow each other down, so they take
    /// turns, seed by seed: a busy spell of the machine then widens the ranges of several
    /// configurations.
    async fn run_campaigns(
        &self,
        binary: &Path,
        dir: &RunDir,
        stop: &Stop,
    ) -> anyhow::Result<Vec<Row>> {
        let is_simulated = self.configs[0].spec.platform.is_simulated();
        let jobs = if is_simulated { available_parallelism().map_or(1, NonZero::get) } else { 1 };
        let numbers = 0..self.configs.len();
        let all = self.seeds.clone().flat_map(|seed| numbers.clone().map(move |at| (at, seed)));
        let total = self.run_count();
        let runs = all.take_while(|_| !stop.is_requested()).map(|(at, seed)| async move {
            let store = format!("runs/{}-{seed}", at + 1);
            let run = self.configs[at].run(seed, binary, dir, &store, stop).await?;
            anyhow::Ok((at, run))
        });

        let row = |config: &Configuration| Row { name: config.name.clone(), runs: Vec::new() };
        let mut rows: Vec<_> = self.configs.iter().map(row).collect();
        let mut runs = stream::iter(runs).buffer_unordered(jobs);
        let mut finished = 0;
        while let Some((at, run)) = runs.try_next().await? {
            let Some(run) = run else { continue };
            finished += 1;
            say(&format!("run {finished} of {total}: {}, seed {}", rows[at].name, run.seed));
            rows[at].runs.push(run);
        }
        rows.iter_mut().for_each(|row| row.runs.sort_by_key(|run| run.seed));
        Ok(rows)
    }
}

impl Configuration {
    /// Runs one campaign in `store`, which is relative to `dir`; `None` if it is interrupted.
    async fn run(
        &self,
        seed: u64,
        binary: &Path,
        dir: &RunDir,
        store: &str,
        stop: &Stop,
    ) -> anyhow::Result<Option<Run>> {
        let (binary, command) = match &self.simulator {
            Some(other) => (other.path(), self.spec.command_of(other.source(), seed)),
            None => (binary, self.spec.command(seed)),
        };
        let run = Run { seed, command, ..Run::default() };
        let flags = [self.flags.clone(), vec![format!("--seed={seed}")]].concat();
        let Some(output) =
            child::run_campaign(binary, &flags, &dir.join(store), stop, None).await?
        else {
            return Ok(None);
        };

        let message = child::error_of(&output);
        if output.status.code() == Some(BAD_ARGUMENTS.into()) {
            bail!(BadArguments(format!("{}: {message}", self.name)));
        }
        // The report links to the directory itself, because a copy may lack symbolic links.
        let target = fs::read_link(dir.join(store).join(LATEST)).unwrap_or_else(|_| LATEST.into());
        let own_dir = format!("{store}/{}", target.display());
        let verdict = child::verdict_of(&output);
        let run = match self.read(seed, verdict, &dir.join(&own_dir)) {
            Ok(read) => {
                Run { seed, command: run.command, dir: Some(own_dir.clone().into()), ..read }
            }
            Err(error) => {
                let why = if message.is_empty() { format!("{error:#}") } else { message };
                Run { error: Some(format!("no results ({}): {why}", output.status)), ..run }
            }
        };

        // The large files of all runs would fill the disk.
        if run.verdict() == Verdict::Valid && !self.spec.args.keep_data {
            dir.remove(&format!("{own_dir}/data"))?;
            cartwheel_report::prune(dir, &format!("{own_dir}/nodes"))?;
        }
        Ok(Some(run))
    }

    /// Reads the findings of a campaign that has ended with this verdict.
    fn read(&self, seed: u64, verdict: Option<Verdict>, dir: &Path) -> anyhow::Result<Run> {
        let verdict = verdict.context("the campaign crashed")?;
        let Results { observed_faults, error, undecided, measurements } =
            run_dir::read_json(&dir.join("results.json"))?;
        let mut error = error.or(undecided);
        let mut plan = self.spec.plan(seed)?;
        let faults = observed_faults.unwrap_or_default();
        let max_lost_disks = plan.schedule.max_lost_disks();
        let mut run = Run { faults, max_lost_disks, measurements, ..Run::default() };
        if verdict == Verdict::Invalid {
            let claims = Failure::read(dir)?.violated;
            anyhow::ensure!(!claims.is_empty(), "the campaign is invalid, but names no property");
            let is_waived = |claim: &str, plan: &CampaignPlan| {
                self.spec.waived_promises(plan).iter().any(|promise| promise.claim() == claim)
            };
            (run.waived, run.violated) =
                claims.into_iter().partition(|claim| is_waived(claim, &plan));

            // What is promised without faults was waived for the disks that they lost.
            plan.schedule.faults.clear();
            plan.nemeses.clear();
            run.waived_for_disks = run.waived.clone();
            run.waived_for_disks.retain(|claim| !is_waived(claim, &plan));
        }
        if verdict == Verdict::Unknown || measurements.is_none() {
            error.get_or_insert_with(|| "the campaign was inconclusive".to_owned());
        }
        Ok(Run { error, ..run })
    }
}
