//! Bounded searches of many generated presets, for which reaching the state limit is no failure.

use std::{
    io::{self, Write},
    time::Instant,
};

use cartwheel_protocol::mutants::{self, Mutant};

use super::{
    Check, Error, Outcome,
    check::{conclude_batch, scenario_arguments, write_details},
    mutant_named,
    pool::{RunEvent, explore_all},
};
use crate::{
    counterexample::replay::Scenario,
    explore::{MEMORY_LIMIT, TIME_LIMIT, Verdict},
    presets::{Preset, enumerated::MAX_STATES},
    report::PROGRESS_INTERVAL,
};

/// Runs `check --enumerated`.
pub(super) fn check_enumerated(check: &Check, out: &mut dyn Write) -> Result<Outcome, Error> {
    let mutant = check.mutant.as_deref().map(mutant_named).transpose()?;
    mutants::require(mutant)?;
    let mut worst = Outcome::Holds;
    let violation = explore_enumerated(check, mutant, &mut worst, out)?;
    if violation.is_none() && worst == Outcome::Incomplete {
        writeln!(out, "incomplete")?;
        return Ok(worst);
    }
    Ok(conclude_batch(violation, mutant, out)?)
}

/// [Explores](explore) the enumerated presets.
pub(super) fn explore_enumerated(
    check: &Check,
    mutant: Option<Mutant>,
    worst: &mut Outcome,
    out: &mut dyn Write,
) -> io::Result<Option<String>> {
    let max_states = check.enumerated.unwrap_or(MAX_STATES).min(check.max_states);
    let presets = Preset::enumerated().iter().cloned();
    let scenarios: Vec<_> = presets.map(|preset| Scenario { preset, mutant }).collect();
    let count = scenarios.len();
    writeln!(out, "\nUp to {max_states} states each of enumerated-1 to enumerated-{count}")?;
    explore(check, &scenarios, max_states, worst, out)
}

/// Searches up to `max_states` of each scenario until one violates a property, and returns a
/// sentence that says which. `worst` becomes incomplete at a limit of memory or time.
pub(super) fn explore(
    check: &Check,
    scenarios: &[Scenario],
    max_states: u64,
    worst: &mut Outcome,
    out: &mut dyn Write,
) -> io::Result<Option<String>> {
    out.flush()?;
    let begun = Instant::now();
    let mut reported = begun;
    let mut states = 0;
    let mut exhausted = 0;
    let mut cut = 0;
    let mut violation = None;

    let limited = Check { max_states: check.max_states.min(max_states), ..check.clone() };
    explore_all(&limited, scenarios, |event| {
        let RunEvent::Done { at, report } = event else { return Ok(()) };
        let scenario = &scenarios[at];
        states += report.states;
        match &report.verdict {
            Verdict::Complete => exhausted += 1,
            Verdict::Incomplete(limit) => {
                cut += 1;
                if [MEMORY_LIMIT, TIME_LIMIT].contains(limit) && *worst == Outcome::Holds {
                    *worst = Outcome::Incomplete;
                    write_details(check, scenario, &report, out)?;
                }
            }
            Verdict::Violated(_) if violation.is_some() => {}
            Verdict::Violated(found) => {
                write!(out, "\n{}", scenario.preset)?;
                write_details(check, scenario, &report, out)?;
                writeln!(out, "Repeat: {} check {}", check.program, scenario_arguments(scenario))?;
                violation = Some(found.summary(scenario));
            }
        }
        if reported.elapsed() >= PROGRESS_INTERVAL && violation.is_none() {
            reported = Instant::now();
            let done = exhausted + cut;
            writeln!(out, "  … {done} of {} presets, {:.0?}", scenarios.len(), begun.elapsed())?;
        }
        out.flush()
    })?;

    let ended = if violation.is_some() { "one fails" } else { "no violation" };
    let elapsed = begun.elapsed();
    writeln!(
        out,
        "{elapsed:.1?}, {states} states, {ended}; {exhausted} exhausted, {cut} cut short"
    )?;
    Ok(violation)
}
