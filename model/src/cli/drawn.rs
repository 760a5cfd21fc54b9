//! `check --drawn`: walks through a batch of drawn presets, and shrinks the first that fails.

use std::{
    env, fs,
    io::{self, Write},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::{Instant, SystemTime, UNIX_EPOCH},
};

use cartwheel_protocol::mutants::{self, Mutant};

use super::{
    Check, Error, Outcome,
    check::{conclude_batch, write_details},
    mutant_named,
    pool::in_parallel,
};
use crate::{
    counterexample::replay::Scenario,
    explore::{Limits, Report, Verdict, random_walks, shortest},
    presets::{
        Preset,
        drawn::{draw, shrink},
    },
};

/// Steps that are taken in each drawn preset. More presets find more than longer explorations.
const STEPS: u64 = 800;
/// Steps that are taken in each attempt to shrink one.
const SHRINKING_STEPS: u64 = 15_000;
/// States among which the shortest trace of a shrunk preset is searched.
const SEARCHED_STATES: u64 = 200_000;

/// The number of drawn presets in a plain `check`.
pub(super) const SUITE_COUNT: u64 = 1_000;

/// The drawn presets with these numbers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Batch {
    pub(super) seed: u64,
    pub(super) count: u64,
}

impl Batch {
    /// The batch that the arguments ask for.
    pub(super) fn of(check: &Check) -> Option<Self> {
        check.drawn.map(|count| Self { seed: check.seed(), count })
    }
}

impl Check {
    /// The seed of the arguments, or the time in seconds.
    pub(super) fn seed(&self) -> u64 {
        let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.seed.unwrap_or_else(|| now().as_secs())
    }
}

/// Explores the batch that the arguments ask for.
pub(super) fn check_drawn(
    check: &Check,
    batch: Batch,
    out: &mut dyn Write,
) -> Result<Outcome, Error> {
    let mutant = check.mutant.as_deref().map(mutant_named).transpose()?;
    mutants::require(mutant)?;
    let violation = explore(check, batch, mutant, out)?;
    Ok(conclude_batch(violation, mutant, out)?)
}

/// Explores a batch until a preset violates a property. That one is shrunk, saved and told, and a
/// sentence says what it violates.
pub(super) fn explore(
    check: &Check,
    Batch { seed, count }: Batch,
    mutant: Option<Mutant>,
    out: &mut dyn Write,
) -> io::Result<Option<String>> {
    writeln!(out, "\nRandom paths through {count} random presets (--drawn {count} --seed {seed})")?;
    out.flush()?;
    let begun = Instant::now();
    let found = first_violation(check.jobs(), Batch { seed, count }, mutant, out)?;
    let elapsed = begun.elapsed();
    let Some(found) = found else {
        writeln!(out, "{elapsed:.1?}, no violation on the sampled paths")?;
        return Ok(None);
    };
    check.is_violated.fetch_or(mutant.is_none(), Ordering::SeqCst);
    writeln!(out, "{elapsed:.1?}, {} fails", found.name)?;
    let file = save(check, &found)?.name;
    writeln!(out, "saved {file}; shrinking it to the lines that matter:\n")?;
    out.flush()?;
    let (preset, report) = shrunk(found, mutant, 0, STEPS, check.limits());
    write!(out, "{preset}")?;
    let scenario = Scenario { preset: save(check, &preset)?, mutant };
    write_details(check, &scenario, &report, out)?;
    Ok(match &report.verdict {
        Verdict::Violated(found) => Some(found.summary(&scenario)),
        Verdict::Complete | Verdict::Incomplete(_) => None,
    })
}

/// Returns the first preset of a batch that violates a property, and writes the progress to `out`.
fn first_violation(
    jobs: usize,
    batch: Batch,
    mutant: Option<Mutant>,
    out: &mut dyn Write,
) -> io::Result<Option<Preset>> {
    let next = AtomicU64::new(0);
    let found = Mutex::new(None::<(u64, Preset)>);
    let explore = || {
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= batch.count {
                return;
            }
            let preset = draw(batch.seed, number);
            let Verdict::Violated(_) = walk(&preset, mutant, 0, STEPS).verdict else { continue };
            // Those before it are explored already, or being explored.
            next.store(batch.count, Ordering::Relaxed);
            let mut first = found.lock().expect("nobody panics while holding it");
            if first.as_ref().is_none_or(|(known, _)| number < *known) {
                *first = Some((number, preset));
            }
            return;
        }
    };

    in_parallel(jobs, explore, |elapsed| {
        let begun = next.load(Ordering::Relaxed).min(batch.count);
        writeln!(out, "  … {begun} of {} presets, {elapsed:.0?}", batch.count)?;
        out.flush()
    })?;
    Ok(found.into_inner().expect("all threads have ended").map(|(_, preset)| preset))
}

/// Random paths through a preset. If the model itself panics, the message has the preset.
fn walk(preset: &Preset, mutant: Option<Mutant>, seed: u64, steps: u64) -> Report {
    let explore = || random_walks(&preset.plan, mutant, seed, steps);
    let report = catch_unwind(AssertUnwindSafe(explore));
    report.unwrap_or_else(|_| panic!("the model panicked in this preset:\n{preset}"))
}

/// Shrinks a preset in which the random paths of `seed` violate a property within `steps` steps.
/// The report has the shortest trace if that is found within `limits`, and otherwise a random one.
pub fn shrunk(
    preset: Preset,
    mutant: Option<Mutant>,
    seed: u64,
    steps: u64,
    limits: Limits,
) -> (Preset, Report) {
    let steps = steps.max(SHRINKING_STEPS);
    let violated = |report: &Report| match &report.verdict {
        Verdict::Violated(found) => Some(found.property),
        Verdict::Complete | Verdict::Incomplete(_) => None,
    };
    let property = violated(&walk(&preset, mutant, seed, steps));
    let mut fails = |preset: &Preset| violated(&walk(preset, mutant, seed, steps)) == property;
    let preset = shrink(preset, &mut fails);
    let limits = Limits { states: SEARCHED_STATES, ..limits };
    let nearest = shortest(&preset.plan, mutant, limits);
    let report = match nearest.verdict {
        Verdict::Violated(_) => nearest,
        Verdict::Complete | Verdict::Incomplete(_) => walk(&preset, mutant, seed, steps),
    };
    (preset, report)
}

/// Saves a preset where the arguments say, or else in the directory of temporary files, and reads
/// it from there, so that all that is said of it names the file.
fn save(check: &Check, preset: &Preset) -> io::Result<Preset> {
    let dir = check.save.clone().unwrap_or_else(env::temp_dir);
    fs::create_dir_all(&dir)?;
    let file = dir.join(format!("{}.preset", preset.name));
    fs::write(&file, preset.to_string())?;
    Preset::find(&file.to_string_lossy(), &[]).map_err(io::Error::other)
}
