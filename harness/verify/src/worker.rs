//! The worker: the only part of this crate that runs the core.

use std::{
    collections::BTreeSet,
    fs, io,
    panic::{self, AssertUnwindSafe, catch_unwind},
    path::Path,
    process,
    sync::mpsc,
    thread,
    time::Duration,
};

use anyhow::{Context as _, bail};
use cartwheel_model::{
    atomic,
    cli::{
        IN_CHECKOUT, fast_variants, growth_limit, shrunk, single_faults,
        variants_with_three_owners, write_counterexample,
    },
    counterexample::replay::Scenario,
    explore::{
        Limits, Report, Verdict, exhaust_recorded, random_walks_recorded,
        recorded::{described_step, record_path},
        shortest,
    },
    presets::{Preset, Subject, drawn::draw, enumerated},
    property::{Behaviour, Property, panics},
    reduction::Reductions,
};
use cartwheel_scenarios::{Seed, Shrinking, play, play_recorded};
use parking_lot::Mutex;

use crate::{
    job::{Catalogue, Job, Outcome, PresetText, Record, Reply, Request, VERSION},
    process::MAX_MEMORY_BYTES,
    subjects::ATOMIC,
    verdict::{Failure, Kind},
};

/// The time that shrinking a simulated cluster, or searching for a shorter trace, may take.
const SHRINK_WITHIN: Duration = Duration::from_secs(20);
/// About how many times more states a variant has than its preset.
const VARIANT_GROWTH: u64 = 30;
/// The number of states that the single-fault variants of all added presets share.
const ADDED_VARIANT_STATES: u64 = 1_000_000;
/// The most that one of them gets.
const MAX_SHALLOW_STATES: u64 = 100_000;
/// The number of states after which the partial search of a large preset stops.
const PROBE_STATES: u64 = 400_000;
/// Presets of more states than this are large: a search from the smallest up may not reach them.
const LARGE_STATES: u64 = 250_000;
/// The size of the largest atomic preset that is checked. That search cannot be interrupted.
const MAX_ATOMIC_STATES: u64 = 500_000;

/// The first panic of the current request outside a step of the core, where it would be a
/// violation. The simulator catches such panics and drops their location.
static PANIC: Mutex<Option<String>> = Mutex::new(None);

/// Answers requests until the standard input is closed.
pub(crate) fn serve() -> ! {
    panic::set_hook(Box::new(|info| {
        PANIC.lock().get_or_insert_with(|| format!("panicked at {}", panics::report(info)));
    }));
    say!("{VERSION}");
    // A thread of its own reads the input, so that even a hanging worker ends with its parent.
    let (sender, requests) = mpsc::channel();
    thread::spawn(move || {
        let ended = io::stdin().lines().map_while(Result::ok).try_for_each(|it| sender.send(it));
        process::exit(i32::from(ended.is_err()));
    });
    for line in requests {
        let answered = catch_unwind(AssertUnwindSafe(|| answer(serde_json::from_str(&line)?)));
        let panic = PANIC.lock().take();
        send(&match (answered, panic) {
            // Shrinking also tries scenarios that fail in other ways.
            (Ok(Ok(reply @ Reply::Explained { .. })), _) | (Ok(Ok(reply)), None) => reply,
            (Ok(Err(error)), None) => Reply::Refused(format!("{error:#}")),
            (_, what) => {
                Reply::Panicked(Failure { kind: Kind::Panic, what: what.unwrap_or_default() })
            }
        });
    }
    process::exit(0)
}

fn send(reply: &Reply) {
    say!("{}", serde_json::to_string(reply).expect("the keys of a reply are strings"));
}

fn answer(request: Request) -> anyhow::Result<Reply> {
    Ok(match request {
        Request::List { subjects, added, changed } => {
            let monitors = required_monitors(&changed);
            Reply::Listed(Catalogue { monitors, ..catalogue(&subjects, &added) })
        }
        Request::Draw { seed, number } => Reply::Drawn(text_of(&draw(seed, number))),
        Request::Run { job: Job::Atomic(name), .. } => Reply::Ran(run_atomic(&name)?),
        Request::Run { job, record, within } => Reply::Ran(run(&job, record, within)?),
        Request::Explain { job, directory } => {
            fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
            match job {
                Job::Simulate { .. } | Job::Replay(_) => {
                    explain_simulation(scenario_of(&job), &directory)?
                }
                Job::Exhaust { .. } | Job::Shallow { .. } | Job::Walk { .. } => {
                    explain_preset(&job, &directory)?
                }
                Job::Path { .. } | Job::Atomic(_) => bail!("{job} is shrunk already"),
            }
        }
    })
}

fn text_of(preset: &Preset) -> PresetText {
    let name = preset.name.clone();
    PresetText { name, overrides: preset.overrides.clone(), text: preset.to_string() }
}

fn read(preset: &PresetText) -> anyhow::Result<Preset> {
    Preset::read(&preset.name, &preset.text, &[]).map_err(anyhow::Error::msg)
}

fn catalogue(subjects: &[String], added: &[String]) -> Catalogue {
    let is_changed = |subject: &str| subjects.iter().any(|name| name == subject);
    let is_focus =
        |preset: &Preset| Subject::of(&preset.name).is_some_and(|it| is_changed(it.name));

    let mut catalogue = Catalogue::default();
    let mut presets: Vec<&Preset> = Preset::all().iter().collect();
    presets.sort_by_key(|preset| (!is_focus(preset), preset.states));
    for preset in presets {
        catalogue.all.push(text_of(preset));
        let search = |max_states| Job::Exhaust { preset: text_of(preset), max_states };
        let max_states = growth_limit(&Scenario { preset: preset.clone(), mutant: None });
        // A preset that declares no size is new, so it comes first, with a limit that can grow.
        let exhaustive = search(max_states.unwrap_or(PROBE_STATES));
        if preset.is_crossing() {
            catalogue.crossings.push(exhaustive);
            continue;
        }
        let is_first = added.contains(&preset.name) && preset.states <= Some(LARGE_STATES);
        let states = if is_first { 0 } else { preset.states.unwrap_or(0) };
        let list = if is_focus(preset) { &mut catalogue.focus } else { &mut catalogue.searches };
        list.push((exhaustive, states));
        if is_focus(preset) && preset.states.is_some_and(|states| states > LARGE_STATES) {
            catalogue.probes.push(search(PROBE_STATES));
        }
    }

    for preset in Preset::enumerated().iter().rev() {
        let max_states = enumerated::MAX_STATES;
        catalogue.enumerated.push(Job::Exhaust { preset: text_of(preset), max_states });
    }

    // These are too large to exhaust here.
    catalogue.all.extend(Preset::nightly().iter().map(text_of));

    for preset in atomic::PRESETS.iter().filter(|preset| preset.states <= MAX_ATOMIC_STATES) {
        let list = if is_changed(ATOMIC) { &mut catalogue.focus } else { &mut catalogue.searches };
        list.push((Job::Atomic(preset.name.to_owned()), preset.states));
    }

    // A depth-first search that is cut short would leave the first steps unvaried. Their position
    // serves as their cost, so that they run first and in this order.
    let added = Preset::all().iter().filter(|preset| added.contains(&preset.name));
    let varied: Vec<Preset> = added.flat_map(single_faults).collect();
    for (variant, position) in varied.iter().zip(0..) {
        let max_states = MAX_SHALLOW_STATES.min(ADDED_VARIANT_STATES / varied.len() as u64);
        catalogue.variants.push((Job::Shallow { preset: text_of(variant), max_states }, position));
    }

    for (variant, max_states) in fast_variants() {
        let states = Preset::named(&variant.name).and_then(|preset| preset.states);
        let cost = states.map_or(max_states, |states| states * VARIANT_GROWTH);
        catalogue.variants.push((Job::Exhaust { preset: text_of(&variant), max_states }, cost));
    }

    let mut three_owners = variants_with_three_owners();
    three_owners.sort_by_key(is_focus);
    catalogue.three_owners = three_owners.iter().map(text_of).collect();
    catalogue
}

/// Returns the names of the monitors that these built-in presets require.
fn required_monitors(presets: &[String]) -> Vec<String> {
    let presets = presets.iter().filter_map(|name| Preset::named(name));
    let mut properties: BTreeSet<Property> = presets.flat_map(|it| it.properties()).collect();
    properties.retain(|property| matches!(property, Property::Monitored(_)));
    properties.iter().map(Property::to_string).collect()
}

/// Returns limits that stop a growing search before the worker counts as out of memory.
fn limits(states: u64, time: Duration) -> Limits {
    Limits { states, memory_bytes: MAX_MEMORY_BYTES / 2, time }
}

fn run(job: &Job, record: Record, within: Duration) -> anyhow::Result<Outcome> {
    let mut behaviour = match record {
        Record::Nothing => None,
        Record::Digest | Record::Steps => Some(Behaviour::new(None)),
        Record::Step(index) => Some(Behaviour::new(Some(index))),
    };
    let mut outcome = Outcome::default();
    let mut is_whole = !matches!(job, Job::Shallow { .. });
    let violation = if let Some(text) = job.preset() {
        let preset = read(text)?;
        let report = explore(job, &preset, behaviour.as_mut(), within);
        if let Some(behaviour) = &behaviour {
            outcome.description = described_step(&preset.plan, None, behaviour);
        }
        if let (Job::Exhaust { max_states, .. }, Some(report)) = (job, &report) {
            is_whole = !matches!(report.verdict, Verdict::Incomplete(_));
            outcome.is_late = !is_whole && report.elapsed >= within;
            // Probes are expected to reach their limit, and variants do at times.
            let limit = growth_limit(&Scenario { preset: preset.clone(), mutant: None });
            let is_probe = limit.is_some_and(|limit| limit > *max_states);
            if text.overrides.is_empty() && !is_probe && !outcome.is_late {
                outcome.has_outgrown = !is_whole && report.states >= *max_states;
                outcome.doubt = doubt(&preset, report);
            }
        }
        report.and_then(|report| match report.verdict {
            Verdict::Violated(found) => Some(format!("violates `{}`", found.property)),
            Verdict::Complete | Verdict::Incomplete(_) => None,
        })
    } else {
        let played = play_recorded(&scenario_of(job), None, behaviour);
        behaviour = played.behaviour;
        outcome.exercised = played.exercised;
        if let Some(behaviour) = &behaviour {
            outcome.description.clone_from(&behaviour.description);
            outcome.described_at_us = behaviour.described_at_us;
        }
        played.failure.map(|failure| format!("violates `{}`", failure.kind.name()))
    };
    outcome.failure = violation.map(|what| Failure { kind: Kind::Violation, what });
    match behaviour {
        Some(behaviour) if record == Record::Steps => outcome.steps = behaviour.steps,
        Some(behaviour) if is_whole => {
            let is_search = matches!(job, Job::Exhaust { .. });
            outcome.digest =
                Some(if is_search { behaviour.digest_of_set() } else { behaviour.digest() });
        }
        Some(_) | None => {}
    }
    Ok(outcome)
}

/// Checks a preset of the atomic register. A violation includes its trace, which is a shortest one.
fn run_atomic(name: &str) -> anyhow::Result<Outcome> {
    let preset = atomic::Preset::named(name).with_context(|| format!("no atomic preset {name}"))?;
    let mut outcome = Outcome::default();
    match atomic::check(preset, preset.config(), Reductions::default()).verdict {
        atomic::Verdict::Holds => {}
        atomic::Verdict::Violated { property, trace } => {
            let what = format!("violates `{property}`\n\n{trace}\n");
            outcome.failure = Some(Failure { kind: Kind::Violation, what });
        }
        atomic::Verdict::Vacuous(missing) => {
            let advice = "if that is intended, adapt it in model/src/atomic/";
            outcome.doubt = Some(vacuous(&missing.join("; "), advice));
        }
    }
    Ok(outcome)
}

fn vacuous(missing: &str, advice: &str) -> String {
    format!("is vacuous, because this never happened: {missing} ({advice})")
}

/// Runs a job of the model. Following a given path checks nothing, and so has no report.
fn explore(
    job: &Job,
    preset: &Preset,
    behaviour: Option<&mut Behaviour>,
    within: Duration,
) -> Option<Report> {
    let plan = &preset.plan;
    match job {
        Job::Exhaust { max_states, .. } => {
            let mut reported = 0;
            let mut on_progress = |states, _| {
                if states > reported {
                    reported = states;
                    send(&Reply::Progress);
                }
                true
            };
            let limits = limits(*max_states, within);
            Some(exhaust_recorded(plan, None, limits, behaviour, &mut on_progress))
        }
        Job::Shallow { max_states, .. } => Some(shortest(plan, None, limits(*max_states, within))),
        Job::Walk { seed, steps, .. } => {
            Some(random_walks_recorded(plan, None, *seed, *steps, behaviour))
        }
        Job::Path { indices, .. } => {
            record_path(plan, None, indices, behaviour?);
            None
        }
        Job::Simulate { .. } | Job::Replay(_) | Job::Atomic(_) => {
            unreachable!("{job} has no preset")
        }
    }
}

fn scenario_of(job: &Job) -> cartwheel_scenarios::Scenario {
    match job {
        Job::Simulate { seed, fork, require } => {
            let scenario = Seed { number: *seed, fork: *fork }.scenario();
            cartwheel_scenarios::Scenario { require: require.iter().cloned().collect(), ..scenario }
        }
        Job::Replay(scenario) => (**scenario).clone(),
        Job::Exhaust { .. }
        | Job::Shallow { .. }
        | Job::Walk { .. }
        | Job::Path { .. }
        | Job::Atomic(_) => {
            unreachable!("{job} is no simulation")
        }
    }
}

/// Returns the reason why the search of a built-in preset shows less than it should, and the cure.
fn doubt(preset: &Preset, report: &Report) -> Option<String> {
    match report.verdict {
        Verdict::Complete => {
            let missing = preset.missing(&report.witnesses).join("; ");
            let advice = preset.advice_if_vacuous(&report.witnesses);
            (!missing.is_empty()).then(|| vacuous(&missing, &advice))
        }
        Verdict::Incomplete(limit) => {
            let declared = preset.states.unwrap_or_default();
            Some(format!(
                "declares {declared} states, but reached {limit} at {} (if that is intended, \
                 repeat it with --states update)",
                report.states
            ))
        }
        Verdict::Violated(_) => None,
    }
}

fn explain_preset(job: &Job, directory: &Path) -> anyhow::Result<Reply> {
    let text = job.preset().context("the job has no preset")?;
    let limits = limits(u64::MAX, SHRINK_WITHIN);
    let mut out = String::new();
    let (preset, report) = if let Job::Walk { seed, steps, .. } = job
        && Preset::named(&text.name).is_none()
    {
        let (preset, report) = shrunk(read(text)?, None, *seed, *steps, limits);
        let file = directory.join(format!("{}-shrunk.preset", preset.name));
        fs::write(&file, preset.to_string()).with_context(|| file.display().to_string())?;
        out = format!("Shrunk to {}:\n\n{preset}", file.display());
        let saved = Preset::read(&file.to_string_lossy(), &preset.to_string(), &[]);
        (saved.map_err(anyhow::Error::msg)?, report)
    } else {
        // A broken core can stall the warm-up, for which `find` would refuse the preset.
        let preset = Preset::find(&text.name, &text.overrides).or_else(|_| read(text))?;
        if preset.is_enumerated() {
            out = preset.to_string();
        }
        let mut report = shortest(&preset.plan, None, limits);
        if !matches!(report.verdict, Verdict::Violated(_)) {
            report = explore(job, &preset, None, Duration::MAX).context("no search")?;
        }
        (preset, report)
    };
    let Verdict::Violated(found) = report.verdict else { bail!("the violation did not recur") };
    let indices = found.steps.iter().map(|step| step.index).collect();
    let job = Job::Path { preset: text_of(&preset), indices };
    let mut out = out.into_bytes();
    write_counterexample(&Scenario { preset, mutant: None }, &found, IN_CHECKOUT, false, &mut out)?;
    Ok(Reply::Explained { text: String::from_utf8(out)?, job })
}

fn explain_simulation(
    mut scenario: cartwheel_scenarios::Scenario,
    directory: &Path,
) -> anyhow::Result<Reply> {
    let played = play(&scenario, None);
    let mut failure = played.failure.clone().context("the violation did not recur")?;
    if let Some(mut shrinking) = Shrinking::begin(&scenario, &played, None, SHRINK_WITHIN) {
        shrinking.run();
        scenario = shrinking.scenario;
        failure = shrinking.failure;
    }
    let file = directory.join(format!("seed-{}.json", scenario.seed));
    let json = serde_json::to_string_pretty(&scenario)? + "\n";
    fs::write(&file, json).with_context(|| file.display().to_string())?;
    let story = cartwheel_scenarios::explain(&scenario, &failure, None);
    let file = file.display();
    let replay = format!("cargo run --bin cartwheel-simulate -- --replay {file}");
    let text = format!("Shrunk to {file}:\n\n{story}  replay   {replay}");
    Ok(Reply::Explained { text, job: Job::Replay(Box::new(scenario)) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simulation_runs_the_monitors_of_changed_presets() {
        let require = required_monitors(&["monotonic-reads", "hints", "deleted"].map(String::from));
        let scenario = scenario_of(&Job::Simulate { seed: 1, fork: None, require });
        assert_eq!(Vec::from_iter(scenario.require), ["strict reads are monotonic"]);
    }

    #[test]
    fn added_presets_get_each_single_fault_within_one_budget() {
        let added = ["default-cart", "hints"].map(String::from);
        let usual = catalogue(&[], &[]).variants.len();
        let mut variants = catalogue(&[], &added).variants;
        variants.truncate(variants.len() - usual);

        let mut states = 0;
        for (job, _) in &variants {
            let Job::Shallow { max_states, .. } = job else { panic!("{job:?}") };
            states += max_states;
        }
        assert!((ADDED_VARIANT_STATES / 2..=ADDED_VARIANT_STATES).contains(&states));
        for name in ["preset default-cart crash=2", "preset hints drop=1"] {
            assert!(variants.iter().any(|(job, _)| job.to_string() == name), "{name}");
        }
    }
}
