//! The `check` command: runs the selected presets within their limits, and prints the results.

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::Instant,
};

use cartwheel_args::quoted;
use cartwheel_protocol::mutants::{HAS_MUTANTS, Mutant, coverage};

use super::{
    Check, Error, IN_CHECKOUT, Outcome, StatesLine, bounded,
    drawn::{self, Batch},
    pool::{RunEvent, explore_all},
    variants,
};
use crate::{
    counterexample::{
        Counterexample, legend,
        replay::{self, Scenario},
    },
    explore::{Limits, MEMORY_LIMIT, Report, STATE_LIMIT, TIME_LIMIT, Verdict},
    mutants::Caught,
    presets::{Plan, Preset},
    report::{self, Table, ticks::Ticks},
    text::wrap,
    trace::Trace,
};

/// The lowest value of [`growth_limit`].
const MIN_GROWTH_LIMIT: u64 = 200_000;
/// The way out of a search that does not end.
const STEPS_ADVICE: &str = "To sample a search that is too large, add --steps 1000000.";

impl Check {
    /// Returns the number of presets to check in parallel.
    pub(super) fn jobs(&self) -> usize {
        match self.jobs {
            Some(jobs) => jobs.into(),
            None => thread::available_parallelism().map_or(1, usize::from),
        }
    }

    pub(super) fn limits(&self) -> Limits {
        let memory_bytes = self.max_memory.unwrap_or(Limits::default().memory_bytes);
        Limits { states: self.max_states, memory_bytes, time: self.time_limit }
    }
}

/// Returns the number of states at which an unmodified preset has far more than its file declares.
pub fn growth_limit(scenario: &Scenario) -> Option<u64> {
    let as_it_stands = scenario.mutant.is_none() && scenario.preset.overrides.is_empty();
    scenario.preset.states.filter(|_| as_it_stands).map(|states| MIN_GROWTH_LIMIT.max(20 * states))
}

/// Whether `--set` has made a preset larger than its file declares.
fn has_grown_by_overrides(preset: &Preset, states: u64) -> bool {
    !preset.overrides.is_empty() && preset.states.is_some_and(|declared| states > declared)
}

/// Warns if a preset has reached its [`growth_limit`] with `states`, and returns whether it has.
fn write_growth(scenario: &Scenario, states: u64, out: &mut dyn Write) -> io::Result<bool> {
    let has_outgrown = growth_limit(scenario).is_some_and(|limit| states >= limit);
    if let Some(declared) = scenario.preset.states.filter(|_| has_outgrown) {
        writeln!(
            out,
            "  {} has outgrown its {declared} declared states, and may be infinite; if it ends, \
             --states update records its size",
            scenario.preset.name
        )?;
    }
    Ok(has_outgrown)
}

/// Explores the presets that are asked for, until one violates a property.
pub(super) fn check_presets(check: &Check, out: &mut dyn Write) -> Result<Outcome, Error> {
    let selection = check.selection()?;
    let scenarios = &selection.scenarios[..];
    // All presets get the same seed, so that one number repeats the run.
    let seed = check.seed();
    let check = &Check { seed: Some(seed), ..check.clone() };
    if let Some(steps) = check.steps {
        writeln!(out, "Following random paths (--steps {steps} --seed {seed})")?;
    }
    if HAS_MUTANTS {
        writeln!(out, "MUTANT BUILD")?;
    }

    let begun = Instant::now();
    let mut worst = Outcome::Holds;
    let mut explored = 0;
    let mut has_stale_count = false;
    let mut outgrown = Vec::new();
    let mut may_suggest_steps = check.steps.is_none();
    let mut violations = Vec::new();
    let mut ticks = Ticks::default();

    selection.write_refusals(out)?;
    let table = Table::begin(scenarios, out)?;
    out.flush()?;
    explore_all(check, scenarios, |event| {
        match event {
            RunEvent::Progress { at, states, elapsed } => {
                let name = &scenarios[at].preset.name;
                writeln!(out, "  … {name}: {states} states, {elapsed:.0?}")?;
                if may_suggest_steps && has_grown_by_overrides(&scenarios[at].preset, states) {
                    may_suggest_steps = false;
                    writeln!(out, "  the overrides have made it larger. {STEPS_ADVICE}")?;
                }
                if check.states != Some(StatesLine::Update) && !outgrown.contains(&at) {
                    outgrown.extend(write_growth(&scenarios[at], states, out)?.then_some(at));
                }
            }
            RunEvent::Found { at, found } => {
                let scenario = &scenarios[at];
                writeln!(out, "  … `{}` is violated; looking for a shorter trace", found.property)?;
                if let Some(dir) = &check.save
                    && let Err(error) = save(dir, scenario, &found, &mut io::sink())
                {
                    writeln!(out, "cannot save the counterexample: {error}")?;
                }
            }
            RunEvent::Done { at, report } => {
                let scenario = &scenarios[at];
                explored += 1;
                ticks.add(scenario, &report);
                worst = worst.max(report::outcome(scenario, &report));
                table.row(scenario, &report, out)?;
                write_details(check, scenario, &report, out)?;
                if check.states != Some(StatesLine::Update) && !outgrown.contains(&at) {
                    write_growth(scenario, report.states, out)?;
                }
                if let (Some(mode), Verdict::Complete) = (check.states, &report.verdict) {
                    has_stale_count |= mode.apply(&scenario.preset, report.states, out)?;
                }
                if let Verdict::Violated(found) = report.verdict {
                    violations.push(found.summary(scenario));
                }
            }
        }
        out.flush()
    })?;

    if check.verbose {
        write_rules(out)?;
    }

    if check.is_suite() && explored == scenarios.len() {
        writeln!(out)?;
        let mut found = variants::explore(check, &mut worst, out)?;
        if found.is_none() {
            found = bounded::explore_enumerated(check, None, &mut worst, out)?;
        }
        if found.is_none() {
            found = drawn::explore(check, Batch { seed, count: drawn::SUITE_COUNT }, None, out)?;
        }
        if let Some(violation) = found {
            worst = Outcome::Violated;
            violations.push(violation);
        }
    }

    if worst == Outcome::Incomplete && check.steps.is_none() {
        writeln!(out, "\n{STEPS_ADVICE}")?;
    }
    if worst == Outcome::Holds && check.mutant.is_none() {
        if let [only] = scenarios {
            report::scope(&only.preset, out)?;
        }
        ticks.write_properties(check.verbose, out)?;
    }
    if violations.is_empty() {
        ticks.write_losses(out)?;
    }

    let total = scenarios.len();
    let elapsed = begun.elapsed();
    let verdict = verdict(check, worst, &ticks, !violations.is_empty());
    let skipped = match selection.refusals.len() {
        0 => String::new(),
        count => format!(" ({count} more skipped)"),
    };
    writeln!(out, "\n{explored} of {total} presets{skipped}, {elapsed:.1?}: {verdict}")?;
    violations.iter().try_for_each(|line| writeln!(out, "{line}"))?;
    if has_stale_count {
        writeln!(out, "A `states` line is stale; see above.")?;
        return Ok(Outcome::Violated);
    }
    Ok(worst)
}

/// Returns the verdict on all runs. `is_violated` is set if one of them has a counterexample.
fn verdict(check: &Check, worst: Outcome, ticks: &Ticks, is_violated: bool) -> &'static str {
    match worst {
        Outcome::Holds if check.mutant.is_some() => "the mutant is caught",
        Outcome::Holds if ticks.has_stopped_monitor() => {
            "no violation found, but a monitor stopped judging"
        }
        Outcome::Holds if ticks.has_losses() => "no violation found, but an excused loss occurred",
        Outcome::Holds => "no violation found",
        Outcome::Violated if check.mutant.is_some() => "the mutant is not caught as declared",
        Outcome::Violated if is_violated => "a property is violated",
        Outcome::Violated => "a check is vacuous",
        Outcome::Incomplete => "incomplete",
    }
}

/// Writes the verdict on a batch of generated presets, given the violation that it found.
pub(super) fn conclude_batch(
    violation: Option<String>,
    mutant: Option<Mutant>,
    out: &mut dyn Write,
) -> io::Result<Outcome> {
    let (verdict, outcome) = match (&violation, mutant) {
        (Some(_), Some(_)) => ("the mutant is caught", Outcome::Holds),
        (None, Some(_)) => ("the mutant is not caught", Outcome::Violated),
        (Some(_), None) => ("a property is violated", Outcome::Violated),
        (None, None) => ("no violation found", Outcome::Holds),
    };
    writeln!(out, "{verdict}")?;
    violation.iter().try_for_each(|line| writeln!(out, "{line}"))?;
    Ok(outcome)
}

/// Writes what the table row leaves out: witnesses, the limit reached, or the counterexample.
pub(super) fn write_details(
    check: &Check,
    scenario: &Scenario,
    report: &Report,
    out: &mut dyn Write,
) -> io::Result<()> {
    write_unchanged(&scenario.preset, out)?;
    if check.verbose {
        report::witnesses(report, out)?;
    }
    let missing = scenario.preset.missing(&report.witnesses);
    let is_vacuous = !missing.is_empty()
        && matches!(report.verdict, Verdict::Complete)
        && scenario.mutant.is_none();
    for event in missing {
        if is_vacuous {
            writeln!(out, "  the check is vacuous; this never happened: {event}")?;
        } else if matches!(report.verdict, Verdict::Incomplete(_)) && check.verbose {
            writeln!(out, "  this has not happened so far: {event}")?;
        }
    }
    if matches!(report.verdict, Verdict::Complete) {
        let waived = scenario.preset.waived(&report.witnesses);
        for event in &waived {
            writeln!(out, "  note: with these overrides, this never happened: {event}")?;
        }
        if !waived.is_empty() {
            writeln!(out, "  the properties that depend on it were not checked")?;
        }
    }
    match &report.verdict {
        Verdict::Complete if is_vacuous => {
            writeln!(out, "  {}", scenario.preset.advice_if_vacuous(&report.witnesses))
        }
        Verdict::Complete => Ok(()),
        Verdict::Incomplete(limit) => {
            let advice = match *limit {
                MEMORY_LIMIT => "; to finish, raise --max-memory",
                TIME_LIMIT => "; to finish, raise --time-limit",
                STATE_LIMIT => "; to finish, raise --max-states",
                _ => "",
            };
            writeln!(out, "  stopped by {limit}; no violation was found until then{advice}")
        }
        Verdict::Violated(found) => {
            write_counterexample(scenario, found, check.program, check.verbose, out)?;
            check.save.as_deref().map_or(Ok(()), |dir| save(dir, scenario, found, out))?;
            write_live_command(check, scenario, found, out)
        }
    }
}

/// Writes the command with which real nodes follow a counterexample, if they can.
fn write_live_command(
    check: &Check,
    scenario: &Scenario,
    found: &Counterexample,
    out: &mut dyn Write,
) -> io::Result<()> {
    if Trace::of_lines(scenario, found.steps.iter().map(|step| step.action.as_str())).is_err() {
        return Ok(());
    }
    let program = match check.program {
        IN_CHECKOUT if HAS_MUTANTS => "cargo run --features mutants --",
        IN_CHECKOUT => "cargo run --",
        _ => "cartwheel",
    };
    let (first, dir) = match &check.save {
        Some(dir) => ("", dir.as_path()),
        None => ("add --save out, then run ", Path::new("out")),
    };
    let file = quoted(&saved_file(dir, scenario, "replay").to_string_lossy());
    writeln!(out, "On real nodes:  {first}{program} campaign --replay {file}")
}

/// Writes what `--set` has left unchanged.
pub(super) fn write_unchanged(preset: &Preset, out: &mut dyn Write) -> io::Result<()> {
    let notes = preset.unchanged_by_overrides();
    notes.iter().try_for_each(|note| writeln!(out, "{}", wrap(note.split(' '), "  ")))
}

/// Writes a counterexample with its scenario. `program` is the command that runs this build of
/// the model, and `verbose` adds every input and effect.
pub fn write_counterexample(
    scenario: &Scenario,
    found: &Counterexample,
    program: &str,
    verbose: bool,
    out: &mut dyn Write,
) -> io::Result<()> {
    let preset = &scenario.preset;
    writeln!(out, "\n{}", wrap(format!("Scenario: {}", preset.why).split(' '), ""))?;
    report::cluster(preset, out)?;
    writeln!(out, "Violated: {}\n", found.property)?;
    if verbose {
        writeln!(out, "{found:#}\n")?;
    } else {
        if let Plan::World(_) = preset.plan {
            writeln!(out, "{}\n", legend(&found.to_string()))?;
        }
        writeln!(out, "{found}\n")?;
    }
    // An example's paragraph describes the configuration in its file, and no other.
    let is_unchanged = preset.overrides.is_empty() && scenario.mutant.is_none();
    if is_unchanged && preset.expects == Some(found.property) {
        let words = preset.introduction().flat_map(str::split_whitespace);
        let paragraph = "This preset fails on purpose.".split(' ').chain(words);
        writeln!(out, "{}\n", wrap(paragraph, ""))?;
    }
    write!(out, "{}", found.property.origin().in_model())?;
    writeln!(out, "In the browser: {program} explore {}", scenario_arguments(scenario))?;
    writeln!(out, "                http://127.0.0.1:3000{}", found.address())
}

/// The arguments that select a scenario in `check` or `explore`.
pub(super) fn scenario_arguments(scenario: &Scenario) -> String {
    let overrides = scenario.preset.overrides.iter().map(|line| {
        let quote = if line.contains(' ') { "'" } else { "" };
        format!(" --set {quote}{line}{quote}")
    });
    let mutant = scenario.mutant.map(|mutant| format!(" --mutant {mutant}"));
    overrides.chain(mutant).fold(scenario.preset.name.clone(), |command, part| command + &part)
}

/// Returns the path of one of a counterexample's files.
fn saved_file(dir: &Path, scenario: &Scenario, ending: &str) -> PathBuf {
    let stem = Path::new(&scenario.preset.name).file_stem().unwrap_or_default().to_string_lossy();
    let mutant = scenario.mutant.map(|mutant| format!("-{mutant}")).unwrap_or_default();
    dir.join(format!("{stem}{mutant}.{ending}"))
}

/// Saves a counterexample as replay, JSON and diagram.
fn save(
    dir: &Path,
    scenario: &Scenario,
    found: &Counterexample,
    out: &mut dyn Write,
) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    let mut write = |ending: &str, text: &str| {
        let file = saved_file(dir, scenario, ending);
        fs::write(&file, text)?;
        writeln!(out, "saved {}", file.display())
    };
    write("json", &found.json(&scenario.preset))?;
    if let Some(diagram) = &found.diagram {
        write("svg", diagram)?;
    }
    write("replay", &replay::write(scenario, found, &commit()))
}

/// Writes how often the core asked for each rule, which only builds with mutants count.
fn write_rules(out: &mut dyn Write) -> io::Result<()> {
    if !HAS_MUTANTS {
        return writeln!(out, "Only builds with mutants count which rules were asked for.");
    }
    let counts = Mutant::ALL.iter().filter_map(|mutant| Some((mutant, coverage(*mutant)?)));
    counts.into_iter().try_for_each(|(mutant, count)| {
        writeln!(out, "{count:>14} × {} is asked for (against {mutant})", mutant.rule())
    })
}

/// Runs every mutant of the table, and prints a row for each.
pub(super) fn check_mutants(check: &Check, out: &mut dyn Write) -> Result<Outcome, Error> {
    let begun = Instant::now();
    let scenario =
        |caught: &Caught| Scenario { preset: caught.preset().clone(), mutant: Some(caught.mutant) };
    let scenarios: Vec<Scenario> = Caught::all().map(scenario).collect();
    scenarios.first().map(Scenario::checked_mutant).transpose()?;
    let mut worst = Outcome::Holds;
    let mut missed = scenarios.len();
    let rows = Table::begin(&scenarios, out)?;
    explore_all(check, &scenarios, |event| {
        let RunEvent::Done { at, report } = event else { return Ok(()) };
        let outcome = report::outcome(&scenarios[at], &report);
        missed -= usize::from(outcome == Outcome::Holds);
        worst = worst.max(outcome);
        rows.row(&scenarios[at], &report, out)?;
        out.flush()
    })?;
    let count = scenarios.len();
    let elapsed = begun.elapsed();
    writeln!(out, "\n{count} rows at {}, {elapsed:.1?}: {missed} not caught", commit())?;
    Ok(worst)
}

/// The commit of the working directory, or the version of this build where git does not tell.
fn commit() -> String {
    let output = Command::new("git").args(["rev-parse", "--short", "HEAD"]).output();
    let output = output.ok().filter(|output| output.status.success());
    let id = output.and_then(|output| String::from_utf8(output.stdout).ok());
    id.map_or_else(|| env!("CARGO_PKG_VERSION").into(), |id| id.trim().into())
}
