//! `--replay`: real nodes follow a path of the model, and are compared with it after every step.
//!
//! The model turns the path into a [`Trace`], a [`GatedCluster`] takes its steps, and [`clients`]
//! records the history. That is judged like any other, so `cartwheel check` repeats the verdict.

mod clients;

use std::{
    collections::BTreeSet, future::ready, ops::Range, path::Path, pin::pin, thread, time::Instant,
};

use anyhow::Context as _;
use cartwheel_campaign::{
    executor::{Check as _, Difference, Ending, Judged, Record, Replayed, Totals},
    history::Recorder,
    progress::say,
    words::{counted, relative},
};
use cartwheel_checker::{Verdict, cart};
use cartwheel_model::trace::{Paths, Trace};
use cartwheel_report::{brief, run_dir::RunDir};
use futures::{StreamExt as _, stream};

use self::clients::Clients;
use super::{
    args::{BadArguments, CampaignSpec},
    context::RunContext,
    judge::HISTORY,
    outcome::Outcome,
};
use crate::{cluster::gated::GatedCluster, runtime};

/// The number of paths between two lines of progress.
const PROGRESS_EVERY: u64 = 100;

/// What all paths of one command share.
struct Replayer<'a> {
    spec: &'a CampaignSpec,
    /// The value of `--replay`.
    name: &'a str,
    paths: &'a Paths,
    binary: &'a Path,
    options: &'a [(String, String)],
    context: &'a RunContext<'a>,
}

/// Replays the paths that `name` stands for, on processes of `binary`.
pub(super) fn run(spec: &CampaignSpec, name: &str, binary: &Path) -> anyhow::Result<Outcome> {
    let paths = &Paths::find(name).map_err(BadArguments)?;
    let options = &node_options(spec, paths)?;
    let seeds = spec.args.seeds.as_ref().map(|seeds| seeds.0.clone());
    if matches!(paths, Paths::Saved(_)) && (seeds.is_some() || spec.seed.is_some()) {
        let why = format!("a seed would have no effect, because {name} is a saved path");
        return Err(BadArguments(why).into());
    }
    let seed = seeds.as_ref().map_or_else(|| spec.seed(), |seeds| seeds.start);
    let trace = paths.trace(seed).map_err(BadArguments)?;

    let context = RunContext::create(spec, None)?;
    let runtime = runtime::interruptible(&context.stop)?;
    let replayer = Replayer { spec, name, paths, binary, options, context: &context };
    let ended = match seeds {
        Some(seeds) => runtime.block_on(replayer.run_series(seeds)),
        None => runtime.block_on(replayer.run_one(&trace, seed)),
    };
    Ok(context.conclude(ended))
}

/// Returns the options of the nodes. The model decides all others.
fn node_options(spec: &CampaignSpec, paths: &Paths) -> Result<Vec<(String, String)>, BadArguments> {
    if let Some((name, value)) = spec.args.node_option.iter().find(|(name, _)| name != "engine") {
        let allowed = "only engine with --replay, because the preset configures the nodes";
        return Err(BadArguments::field("--node-option", format!("{name}={value}"), allowed));
    }
    if let Some(mutant @ "skip-fsync") = spec.args.mutant.as_deref() {
        let allowed = "another one, because a replay cannot detect a missing fsync";
        return Err(BadArguments::field("--mutant", mutant, allowed));
    }
    let mut options = spec.node_options();
    match (paths.mutant(), &spec.args.mutant) {
        (Some(own), Some(other)) => {
            return Err(BadArguments::field(
                "--mutant",
                other,
                format!("none: the path has {own}"),
            ));
        }
        (own, _) => options.extend(own.map(|own| ("mutant".to_owned(), own.to_string()))),
    }
    Ok(options)
}

impl Replayer<'_> {
    async fn run_one(&self, trace: &Trace, seed: u64) -> anyhow::Result<Totals> {
        let dir = &self.context.dir;
        say(&format!("{}, in {}", self.subject(trace, seed), relative(dir.path()).display()));
        let judged = self.follow(trace, dir, say).await?;
        if judged.check.valid == Verdict::Valid && !self.spec.args.keep_data {
            dir.remove("data")?;
        }
        self.report(trace, seed, dir, &judged)
    }

    /// Follows the path of each seed, several at once, up to the first that fails. Only that one
    /// gets a report. A path does not fail merely because it gives the checker nothing to judge.
    async fn run_series(&self, seeds: Range<u64>) -> anyhow::Result<Totals> {
        let RunContext { dir: own_dir, stop, .. } = self.context;
        let follow = async |seed| {
            let trace = self.paths.trace(seed).map_err(BadArguments)?;
            let dir = RunDir::create(&self.spec.args.store, "replay")?;
            let judged = self.follow(&trace, &dir, |_| {}).await?;
            anyhow::Ok((seed, trace, dir, judged))
        };
        // A cluster takes one step at a time, and often waits for its disk.
        let clusters = 2 * thread::available_parallelism().map_or(1, usize::from);
        say(&format!("random paths of {}, seeds {seeds:?}, on {clusters} clusters", self.name));
        if let Paths::Random { skipped, .. } = self.paths
            && !skipped.is_empty()
        {
            say(&format!("skipped, as real nodes cannot follow them: {}", skipped.join(", ")));
        }
        let unstopped = stream::iter(seeds.clone()).take_while(|_| ready(!stop.is_requested()));
        let mut followed = pin!(unstopped.map(follow).buffered(clusters));

        let began = Instant::now();
        let (mut paths, mut steps, mut conclusive) = (0, 0, 0);
        let mut presets = BTreeSet::new();
        let mut failed = None;
        while let Some((seed, trace, dir, judged)) = followed.next().await.transpose()? {
            if stop.is_requested() {
                // The path may have been cut short, and counts for nothing.
            } else if judged.check.valid == Verdict::Invalid
                || !judged.ending.unexpected_errors.is_empty()
            {
                stop.request();
                failed = Some((seed, trace, dir, judged));
                continue;
            } else {
                paths += 1;
                steps += trace.steps.len() as u64;
                conclusive += u64::from(judged.check.valid == Verdict::Valid);
                presets.insert(trace.preset);
                if paths % PROGRESS_EVERY == 0 {
                    say(&format!("{:>4} s  {paths} paths", began.elapsed().as_secs()));
                }
            }
            if !self.spec.args.keep_data {
                dir.remove("")?;
            }
        }

        let mut text = format!(
            "the nodes matched the model on {} through {}, in {}; the checker judged {conclusive}",
            counted(paths, "random path"),
            counted(presets.len() as u64, "preset"),
            counted(steps, "step"),
        );
        let left = seeds.start + paths..seeds.end;
        if let Some((seed, trace, dir, judged)) = failed {
            dir.make_latest()?;
            let totals = self.report(&trace, seed, &dir, &judged)?;
            text += &format!("; seed {seed} failed: see {}", relative(dir.path()).display());
            brief::write(own_dir, totals.verdict, &text)?;
            return Ok(totals);
        } else if !left.is_empty() {
            let command = self.spec.replay_command(self.name, &format!(" --seeds {left:?}"));
            text += &format!("; interrupted, to continue: {command}");
        }
        let is_valid = left.is_empty() && conclusive > 0;
        let verdict = if is_valid { Verdict::Valid } else { Verdict::Unknown };
        say(&format!("\n{}: {text}", verdict.to_string().to_uppercase()));
        brief::write(own_dir, verdict, &text)?;
        Ok(Totals { verdict, ..cart::check(&[]).totals() })
    }

    /// Follows a trace on fresh nodes up to the first difference, and judges the history in `dir`.
    async fn follow(
        &self,
        trace: &Trace,
        dir: &RunDir,
        announce: fn(&str),
    ) -> anyhow::Result<Judged> {
        let history = dir.join(HISTORY);
        let recorder = Recorder::create(&history).with_context(|| history.display().to_string())?;
        let mut clients = Clients::new(trace, &recorder);
        let mut cluster = GatedCluster::new(self.binary, self.options, dir.path(), trace);
        let missing_evidence = Vec::from_iter(trace.doubt.clone());
        let mut ending = Ending { is_live: true, missing_evidence, ..Ending::default() };
        let mut replay = Replayed { ended_early: trace.ended_early.clone(), ..Replayed::default() };

        for step in &trace.steps {
            if step.is_on_path || self.spec.args.verbose {
                announce(&format!("  {}", step.label));
            }
            clients.before(step);
            let facts = match self.context.stop.unless(cluster.take(step)).await {
                Some(Ok(facts)) => facts,
                Some(Err(error)) => {
                    ending.unexpected_errors.push(format!("at {}: {error:#}", step.label));
                    break;
                }
                None => {
                    ending.missing_evidence.push(format!("interrupted at {}", step.label));
                    break;
                }
            };
            clients.after(&facts);
            if let Some([model, nodes]) = trace.difference(&step.facts, facts) {
                replay.difference = Some(Difference { step: step.label.clone(), model, nodes });
                break;
            }
            replay.step_count += 1;
        }
        cluster.stop().await.context("the nodes cannot be killed")?;

        let judge = || Judged::new(cart::check_file(&history), Record::read(&history, &[]));
        replay.is_complete = replay.step_count == trace.steps.len() as u64;
        if replay.is_complete {
            clients.finish();
            // The nodes have been in every state of the path, even if no client could tell.
            let is_hidden = |_: &String| judge().check.valid != Verdict::Invalid;
            ending.violation = trace.violation.clone().filter(is_hidden);
        }
        Ending { replay: Some(replay), ..ending }.record(&recorder);
        recorder.finish().with_context(|| history.display().to_string())?;
        Ok(judge())
    }

    /// Prints the verdict on a path, and writes its reports.
    fn report(
        &self,
        trace: &Trace,
        seed: u64,
        dir: &RunDir,
        judged: &Judged,
    ) -> anyhow::Result<Totals> {
        let totals = judged.totals();
        if totals.verdict == Verdict::Invalid {
            self.context.report_violation(totals.clone(), &brief::violations(judged));
        }
        let command = match self.paths {
            Paths::Saved(_) => self.spec.replay_command(self.name, ""),
            Paths::Random { .. } => {
                self.spec.replay_command(&trace.preset, &format!(" --seed {seed}"))
            }
        };
        let subject = self.subject(trace, seed);
        cartwheel_report::write_replay(dir, judged, subject, &command, self.spec.args.verbose)?;
        Ok(totals)
    }

    fn subject(&self, trace: &Trace, seed: u64) -> String {
        let mut text = match self.paths {
            Paths::Saved(_) => format!("a saved path of {}", trace.preset),
            Paths::Random { .. } => format!("a random path of {}, seed {seed},", trace.preset),
        };
        text += &format!(" on {}", counted(trace.node_count() as u64, "real node"));
        text.extend(self.options.iter().map(|(name, value)| format!(", {name} {value}")));
        text
    }
}
