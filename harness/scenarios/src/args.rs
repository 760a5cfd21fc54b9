//! `cartwheel simulate`: its arguments and output.

use std::{
    fs,
    ops::Range,
    path::{Path, PathBuf},
    str::FromStr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::Context as _;
use cartwheel_campaign::{
    executor::Stop,
    progress::{Progress, say},
};
use cartwheel_monitors::Guarantee;
use cartwheel_protocol::mutants::{self, Mutant};
use cartwheel_simulator::REPLICATION_PATHS;
use uuid::Uuid;

use super::{
    Batch, Failure, Fork, Played, Scenario, Seed, Shrinking, Summary,
    draw::drawn_nemeses,
    explain,
    judge::monitors::{Exercised, parse_monitor},
    kill_all, play, play_batch,
};

/// The time limit for shrinking.
const SHRINK_TIMEOUT: Duration = Duration::from_secs(60);
const MUTANTS_HEADING: &str = "Mutants (require a build with --features mutants)";
/// The arguments that apply only to a batch of seeds.
const BATCH_ONLY: [&str; 4] = ["seeds", "time_limit", "shard", "must_cover"];
/// The header of the mutant table.
const TABLE_HEADER: &str = "\
| rule | mutant                           | seeds | by                            | actions |
| ---  | ---                              |  ---: | ---                           |    ---: |";

/// Arguments of `cartwheel simulate`.
#[derive(Clone, Debug, clap::Args)]
pub struct SimulateArgs {
    /// Run the seeds in this range (TO is excluded) [default: random seeds]
    #[arg(long, value_name = "FROM..TO")]
    pub seeds: Option<SeedRange>,
    /// Start no more seeds after this time; if some of --seeds are left, the exit code is 2
    #[arg(long, default_value = "60s", value_name = "DURATION",
        value_parser = cartwheel_args::parse_duration)]
    pub time_limit: Duration,
    /// Number of threads [default: one per CPU core]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1_024))]
    #[arg(conflicts_with_all = ["seed", "replay"])]
    pub jobs: Option<u16>,
    /// Run only the I-th of every N seeds, to split a range across N machines
    #[arg(long, value_name = "I/N", default_value = "1/1", value_parser = parse_shard)]
    #[arg(requires = "seeds")]
    pub shard: (u64, u64),
    /// Fail unless every kind of fault coincided with every replication path, and enough of each
    /// property was judged (needs thousands of seeds)
    #[arg(long)]
    pub must_cover: bool,
    /// Also check these monitors, such as 'strict reads are monotonic'; if no request exercises
    /// one, the exit code is 2
    #[arg(long, value_name = "MONITOR", value_delimiter = ',', value_parser = parse_monitor)]
    #[arg(conflicts_with = "mutants")]
    pub require: Vec<Guarantee>,
    /// Print all statistics of the seeds
    #[arg(short, long, conflicts_with_all = ["seed", "replay", "mutants"])]
    pub verbose: bool,
    /// Run one seed; if it fails, shrink and explain the failure
    #[arg(long, conflicts_with = "replay", help_heading = "Reproducing failures")]
    #[arg(conflicts_with_all = BATCH_ONLY)]
    pub seed: Option<u64>,
    /// Fork the seed's randomness at a point in time; copy the value from a failure message
    #[arg(long, value_name = "FORK", requires = "seed", help_heading = "Reproducing failures")]
    // clap waives `requires` if the required argument conflicts with one that is present.
    #[arg(conflicts_with_all = BATCH_ONLY, conflicts_with_all = ["jobs", "replay", "mutants"])]
    pub fork: Option<Fork>,
    /// Replay a saved scenario
    #[arg(long, value_name = "FILE", help_heading = "Reproducing failures")]
    #[arg(conflicts_with_all = BATCH_ONLY)]
    pub replay: Option<PathBuf>,
    /// Directory for failing scenarios
    #[arg(
        long,
        default_value = "store/simulated",
        value_name = "DIR",
        help_heading = "Reproducing failures"
    )]
    pub save: PathBuf,
    /// Break this protocol rule on purpose
    #[arg(long, value_name = "NAME", help_heading = MUTANTS_HEADING)]
    pub mutant: Option<String>,
    /// Print how many seeds it takes to catch each mutant (or just --mutant), and save the smallest
    /// scenario for each
    #[arg(long, conflicts_with_all = ["seed", "replay"], help_heading = MUTANTS_HEADING)]
    #[arg(conflicts_with_all = BATCH_ONLY)]
    pub mutants: bool,
    /// Maximum number of seeds to try per mutant
    #[arg(long, default_value_t = 1_000, value_name = "N", requires = "mutants",
        help_heading = MUTANTS_HEADING)]
    #[arg(conflicts_with_all = BATCH_ONLY, conflicts_with_all = ["seed", "fork", "replay"])]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    pub max_seeds: u64,
    /// The signal after which no more seeds are started.
    #[arg(skip)]
    pub stop: Stop,
    /// Is set as soon as the exit code must be 1.
    #[arg(skip)]
    pub is_violated: Arc<AtomicBool>,
    /// Whether this is `cartwheel-simulate`, beside which `cartwheel` may be an older build.
    #[arg(skip)]
    pub is_standalone: bool,
}

/// A range of seeds, written as `1..10000`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SeedRange(pub Range<u64>);

impl FromStr for SeedRange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bounds = text.split_once("..").and_then(|(from, to)| {
            Some(Range { start: from.parse().ok()?, end: to.parse().ok()? })
        });
        let range = bounds.filter(|range| !range.is_empty());
        range.map(Self).ok_or_else(|| "expected FROM..TO with FROM below TO".to_owned())
    }
}

/// Parses `3/8` into the zero-based shard index and the shard count, `(2, 8)`.
fn parse_shard(text: &str) -> Result<(u64, u64), String> {
    let parts = text.split_once('/').and_then(|(shard, shards)| {
        Some((shard.parse::<u64>().ok()?.checked_sub(1)?, shards.parse::<u64>().ok()?))
    });
    let shard = parts.filter(|(shard, shards)| shard < shards);
    shard.ok_or_else(|| "expected I/N with I from 1 to N".to_owned())
}

/// Runs the requested simulations and prints the results. Returns Jepsen's exit code: 0 if all
/// passed, 1 if any failed, 2 if none ran, some of `--seeds` were left out, a required monitor was
/// not exercised, or it was stopped.
///
/// # Errors
/// Fails if the mutant is unknown or not compiled in, or a scenario cannot be loaded.
pub fn run(args: &SimulateArgs) -> anyhow::Result<u8> {
    let mutant = args.checked_mutant()?;
    if args.mutants {
        return args.kill(mutant);
    }

    if let Some(path) = &args.replay {
        let scenario = Scenario::read(path)?;
        scenario.check_layout().with_context(|| path.display().to_string())?;
        return Ok(args.play_one(scenario, mutant));
    }
    if let Some(number) = args.seed {
        return Ok(args.play_one(Seed { number, fork: args.fork }.scenario(), mutant));
    }

    let seeds = args.seeds.clone().map_or_else(fresh_seeds, |SeedRange(seeds)| seeds);
    let count = seeds.end - seeds.start;
    anyhow::ensure!(
        args.shard.0 < count,
        "--shard selects no seed, because --seeds has only {count}"
    );
    let jobs = args.jobs.map_or_else(processors, usize::from);
    say(&format!("seeds from {}, {jobs} at a time", seeds.start));
    let shard = args.shard;
    let within = args.time_limit;
    let require = args.require.clone();
    let batch = Batch { seeds, shard, jobs, within, stop: args.stop.clone(), mutant, require };

    let mut progress = Progress::new(args.time_limit);
    let mut reported = 0;
    let summary = play_batch(&batch, |summary| {
        for (seed, failure) in &summary.failures[reported..] {
            say(&format!("{}: {failure}", args.rerun_command(*seed)));
            if !args.is_violated.swap(true, Ordering::SeqCst) {
                args.save_failed(&seed.scenario().requiring(&args.require));
            }
        }
        reported = summary.failures.len();
        progress.at(summary.took, || {
            format!("{} clusters, {} failed", summary.clusters, summary.failures.len())
        });
    });
    progress.finish();

    say(&table(&summary));
    if args.verbose {
        say(&statistics(&summary, jobs));
    }
    let played = batch.seeds.start..summary.left.as_ref().map_or(batch.seeds.end, |it| it.start);
    if !played.is_empty() {
        let must_cover = if args.must_cover { " --must-cover" } else { "" };
        say(&format!("  repeat   {}{must_cover}", args.batch_command(&played)));
    }
    let left = summary.left.as_ref().filter(|_| args.seeds.is_some());
    left.inspect(|left| say(&args.continuation(left)));
    let uncovered = if args.must_cover { summary.uncovered() } else { Vec::new() };
    uncovered.iter().for_each(|gap| say(gap));

    // The first failure is run again to shrink and explain it.
    if let Some((seed, _)) = summary.failures.first() {
        args.play_one(seed.scenario(), mutant);
        return Ok(1);
    }
    let is_exercised = report_monitors(args.require.iter().map(|it| it.name()), &summary.exercised);
    let is_unfinished =
        !is_exercised || left.is_some() || summary.clusters == 0 || args.stop.is_requested();
    Ok(if is_unfinished { 2 } else { u8::from(!uncovered.is_empty()) })
}

/// Says how often each of these monitors held. Returns whether all were exercised.
fn report_monitors<'a>(names: impl Iterator<Item = &'a str>, exercised: &Exercised) -> bool {
    let mut are_exercised = true;
    for name in names {
        match exercised.describe(name) {
            Ok(held) => say(&format!("  monitor  {held}")),
            Err(doubt) => {
                say(&format!("unknown: {doubt}"));
                are_exercised = false;
            }
        }
    }
    are_exercised
}

/// Returns a seed range with a random start that is short enough to type.
fn fresh_seeds() -> Range<u64> {
    let start = Uuid::new_v4().as_u64_pair().0 >> 32;
    start..u64::MAX
}

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

impl SimulateArgs {
    fn checked_mutant(&self) -> anyhow::Result<Option<Mutant>> {
        let mutant = match &self.mutant {
            None => None,
            Some(name) => Some(Mutant::named(name).with_context(|| {
                let names: Vec<&str> = Mutant::ALL.iter().map(|mutant| mutant.name()).collect();
                cartwheel_args::unknown_name("mutant", name, &names)
            })?),
        };
        Ok(mutants::require(mutant)?)
    }

    /// Runs the mutants and prints the table of results.
    fn kill(&self, mutant: Option<Mutant>) -> anyhow::Result<u8> {
        mutants::require(Mutant::ALL.first().copied())?;
        let mutants = mutant.map_or_else(|| Mutant::ALL.to_vec(), |one| vec![one]);
        let jobs = self.jobs.map_or_else(processors, usize::from);
        say(TABLE_HEADER);
        let is_unsaved = AtomicBool::new(false);
        let kills = kill_all(&mutants, self.max_seeds, jobs, |kill| {
            say(&kill.row());
            self.is_violated.fetch_or(kill.seeds.is_none(), Ordering::SeqCst);
            if let Err(error) = kill.save(&self.save) {
                is_unsaved.store(true, Ordering::SeqCst);
                say(&format!("cannot save the scenario: {error:#}"));
            }
        });
        let detected = kills.iter().filter(|kill| kill.seeds.is_some()).count();
        say(&format!("{detected} of {} mutants noticed", kills.len()));
        Ok(if detected < kills.len() { 1 } else { 2 * u8::from(is_unsaved.into_inner()) })
    }

    /// Returns the command that reruns a seed.
    fn rerun_command(&self, seed: Seed) -> String {
        format!("{} --seed {seed}{}", self.command(), self.with_checks())
    }

    /// Returns the start of a command that runs the same code again.
    fn command(&self) -> &'static str {
        match (self.is_standalone, &self.mutant) {
            (false, _) => "cartwheel simulate",
            (true, None) => "cargo run --bin cartwheel-simulate --",
            (true, Some(_)) => "cargo run --features mutants --bin cartwheel-simulate --",
        }
    }

    fn with_mutant(&self) -> String {
        self.mutant.as_ref().map(|name| format!(" --mutant {name}")).unwrap_or_default()
    }

    /// Returns the flags that a seed needs to give the same result. A file has its own monitors.
    fn with_checks(&self) -> String {
        let mut flags = self.with_mutant();
        flags.extend(self.require.iter().map(|it| format!(" --require '{}'", it.name())));
        flags
    }

    /// Runs one scenario. If it fails, saves, shrinks and explains it. Returns the exit code.
    fn play_one(&self, scenario: Scenario, mutant: Option<Mutant>) -> u8 {
        let scenario = &scenario.requiring(&self.require);
        let played = play(scenario, mutant);
        let number = scenario.seed;
        let fork = scenario.fork;
        let seed = Seed { number, fork };
        let lasted = played.lasted.as_secs_f64();

        let Some(failure) = &played.failure else {
            let events = played.counts.events;
            let trace = played.trace;
            let trace = format!("{events} events, trace {trace:016x}");
            say(&format!(
                "seed {seed}: nothing failed in {lasted:.1} simulated seconds and {trace}"
            ));
            if scenario.operations.as_ref().is_some_and(Vec::is_empty) {
                say("the scenario has no client operations, so no request was checked");
            }
            let names = scenario.require.iter().map(String::as_str);
            return if report_monitors(names, &played.exercised) { 0 } else { 2 };
        };

        self.is_violated.store(true, Ordering::SeqCst);
        let command = self.rerun_command(seed);
        say(&format!("{command} fails after {lasted:.1} s ({})", failure.kind.name()));
        // Shrinking can take long, so the original scenario is saved first.
        self.save_failed(scenario);

        let (smallest, failure) = shrink(scenario, &played, failure, mutant);
        let saved = self.save_failed(&smallest);
        say(explain(&smallest, &failure, mutant).trim_end());
        if let Some(path) = saved {
            let mutant = self.with_mutant();
            say(&format!("  replay   {} --replay {}{mutant}", self.command(), path.display()));
        }
        1
    }

    /// Saves a failing scenario under its seed and returns the path, or prints why it cannot.
    fn save_failed(&self, scenario: &Scenario) -> Option<PathBuf> {
        let saved = save_as(&self.save, &format!("seed-{}", scenario.seed), scenario);
        saved.inspect_err(|error| say(&format!("cannot save the scenario: {error:#}"))).ok()
    }

    /// Says how many seeds were left out and why, and how to run them.
    fn continuation(&self, left: &Range<u64>) -> String {
        let (shard, shards) = self.shard;
        let count = (left.end - left.start - shard).div_ceil(shards);
        let why = if self.stop.is_requested() { "an interrupt" } else { "--time-limit" };
        let command = self.batch_command(left);
        format!("unknown: {why} left out {count} of the seeds; to continue: {command}")
    }

    /// Returns the command that runs this shard of `seeds`.
    fn batch_command(&self, seeds: &Range<u64>) -> String {
        let (shard, shards) = self.shard;
        let time_limit = cartwheel_args::format_duration(self.time_limit);
        let mut flags =
            format!("--seeds {seeds:?} --time-limit {time_limit}{}", self.with_checks());
        if shards > 1 {
            flags += &format!(" --shard {}/{shards}", shard + 1);
        }
        format!("{} {flags}", self.command())
    }
}

fn shrink(
    scenario: &Scenario,
    played: &Played,
    failure: &Failure,
    mutant: Option<Mutant>,
) -> (Scenario, Failure) {
    let Some(mut shrinking) = Shrinking::begin(scenario, played, mutant, SHRINK_TIMEOUT) else {
        return (scenario.clone(), failure.clone());
    };
    let before = shrinking.actions();
    shrinking.run();
    let after = shrinking.actions();
    let tries = shrinking.played;
    say(&format!("  shrunk   from {before} to {after} operations and faults in {tries} tries"));
    (shrinking.scenario, shrinking.failure)
}

/// Saves a scenario as `<dir>/<name>.json`, and returns that path.
pub(super) fn save_as(dir: &Path, name: &str, scenario: &Scenario) -> anyhow::Result<PathBuf> {
    fs::create_dir_all(dir).with_context(|| dir.display().to_string())?;
    let path = dir.join(format!("{name}.json"));
    let text = serde_json::to_string_pretty(scenario)? + "\n";
    // The shrunk scenario replaces the original one, which must survive a failure.
    let temp = path.with_extension("partial");
    let written = fs::write(&temp, text).and_then(|()| fs::rename(&temp, &path));
    written.with_context(|| path.display().to_string())?;
    Ok(path)
}

/// Formats the verdict on a batch, and its faults.
fn table(summary: &Summary) -> String {
    let Summary { clusters, took, counts, faults, failures, .. } = summary;
    let took = took.as_secs_f64();
    let rate = *clusters as f64 / took;
    let mut lines = vec![format!("  clusters {clusters} in {took:.0} s, {rate:.1} per second")];

    let kinds = summary.kinds().into_iter().map(|(kind, (count, first))| {
        format!(", {count} × {} (the first at seed {first})", kind.name())
    });
    lines.push(format!("  failures {}{}", failures.len(), kinds.collect::<String>()));
    if failures.is_empty() {
        lines.push(match counts.promises.judged {
            0 => "  promise  no acknowledged write was lost: not exercised".to_owned(),
            count => format!("  promise  no acknowledged write was lost: {count} checked"),
        });
    }

    lines.extend(summary.shares.unjudged().map(|share| format!("  unjudged {share}")));

    let injected: Vec<_> = faults.iter().map(|(name, count)| format!("{count} {name}")).collect();
    let injected = if injected.is_empty() { "none".to_owned() } else { injected.join(", ") };
    lines.push(format!("  faults   {injected}"));
    let absent = drawn_nemeses().map(|nemesis| nemesis.name);
    let absent: Vec<_> = absent.filter(|name| faults.get(name).is_none_or(|it| *it == 0)).collect();
    if !absent.is_empty() {
        lines.push(format!("           no {}", cartwheel_args::listed(&absent, "or")));
    }
    lines.join("\n")
}

/// Formats what `--verbose` adds.
fn statistics(summary: &Summary, jobs: usize) -> String {
    let Summary { lasted, counts, shares, .. } = summary;
    let hours = lasted.as_secs_f64() / 3_600.0;
    let speed = summary.speed(jobs);
    let ways = REPLICATION_PATHS
        .iter()
        .zip(counts.by_path)
        .map(|((_, way), count)| format!("{count} {way}"));
    let ways = ways.collect::<Vec<_>>().join(", ");

    [
        format!("  time     {hours:.2} h simulated, {speed:.1} × real time per thread"),
        format!(
            "  messages {} sent, {} lost, {} duplicated, {} delayed, {} buffered in partitions",
            counts.sent, counts.lost, counts.duplicated, counts.late, counts.held
        ),
        format!("  crashes  lost {} unsynced steps", counts.steps_lost),
        format!(
            "  targeted {} faults, {} messages dropped or delayed",
            counts.targeted_faults, counts.blocked
        ),
        format!("  copies   {ways}"),
        format!("  judged   {}", shares.lines().collect::<Vec<_>>().join("\n           ")),
    ]
    .join("\n")
}

#[cfg(test)]
mod tests {
    use clap::Args as _;

    use super::*;

    #[test]
    fn two_flags_are_accepted_only_if_one_mode_uses_both() {
        let fork = format!("--fork={}", Fork { from_us: 1, number: 1 });
        // The first flag of each list selects the mode.
        let modes: [&[&str]; 5] = [
            &["--seeds=1..9", "--shard=1/2", "--time-limit=1s", "--jobs=1", "--must-cover"],
            &["--seed=1", &fork],
            &["--replay=file"],
            &["--mutants", "--max-seeds=1", "--jobs=1"],
            &["--time-limit=1s", "--jobs=1", "--must-cover"],
        ];
        for mode in modes {
            for flag in modes.concat().into_iter().filter(|flag| *flag != mode[0]) {
                let line = ["simulate", mode[0], flag];
                let command = SimulateArgs::augment_args(clap::Command::new("simulate"));
                let is_used = mode.contains(&flag)
                    || modes.iter().any(|other| other[0] == flag && other.contains(&mode[0]));
                assert_eq!(command.try_get_matches_from(line).is_ok(), is_used, "{line:?}");
            }
        }
    }

    #[test]
    fn shards_and_seed_ranges_are_parsed() {
        assert_eq!(parse_shard("3/8"), Ok((2, 8)));
        assert!(["0/2", "3/2", "1", "a/b"].iter().all(|text| parse_shard(text).is_err()));
        assert_eq!("1..5".parse(), Ok(SeedRange(1..5)));
        assert!(
            ["5..1", "7", "a..b", "3..3"].iter().all(|text| text.parse::<SeedRange>().is_err())
        );
    }
}
