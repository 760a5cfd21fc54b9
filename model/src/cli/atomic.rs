//! `model atomic`: checks the presets of the atomic register.

use std::{
    collections::BTreeSet,
    io::{self, Write},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use cartwheel_atomic::Mutant;
use cartwheel_protocol::mutants::NoMutants;
use clap::Args;

use super::{Error, Outcome};
use crate::{
    atomic::{PRESETS, Preset, Verdict, check, preset_catching},
    reduction::{Reduction, Reductions},
    suggest::suggest,
};

/// The arguments of `atomic`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  cartwheel model atomic                          check all presets of the atomic register
  cartwheel model atomic --mutant no-final-get    see what a broken rule leads to

Exit codes: 0 every property holds (with --mutant: the mutant is caught), 1 otherwise,
2 interrupted, 254 bad arguments.")]
pub struct AtomicArgs {
    /// Preset names, from `model list atomic` [default: all, or the one that catches --mutant]
    pub presets: Vec<String>,
    /// Break one rule and expect a violation (needs a build with `--features mutants`)
    #[arg(long, value_name = "NAME")]
    pub mutant: Option<String>,
    /// Switch off a state-space reduction: `replaced-puts` is the only one of this model
    #[arg(long, value_name = "NAME")]
    pub no_reduction: Option<String>,
    /// Is set as soon as the outcome is a violation.
    #[arg(skip)]
    pub is_violated: Arc<AtomicBool>,
}

pub(super) fn run(args: &AtomicArgs, out: &mut dyn Write) -> Result<Outcome, Error> {
    let mutant = args.mutant.as_deref().map(mutant_named).transpose()?;
    let presets: Vec<&Preset> = match (args.presets.as_slice(), mutant) {
        ([], None) => PRESETS.iter().collect(),
        ([], Some(mutant)) => vec![preset_catching(mutant)],
        (names, _) => names.iter().map(|name| preset_named(name)).collect::<Result<_, _>>()?,
    };
    let mut reductions = Reductions::default();
    if let Some(name) = &args.no_reduction {
        reductions.switch_off(name, &Reduction::OF_ATOMIC)?;
    }

    let mut outcome = Outcome::Holds;
    for &preset in &presets {
        let config = match mutant {
            Some(mutant) => preset.config().with_mutant(mutant).ok_or(NoMutants)?,
            None => preset.config(),
        };
        let report = check(preset, config, reductions);
        let (result, is_expected) = match (&report.verdict, mutant) {
            (Verdict::Holds, None) => ("holds", true),
            (Verdict::Vacuous(_), None) => ("VACUOUS", false),
            (Verdict::Violated { .. }, None) => ("VIOLATED", false),
            (Verdict::Violated { .. }, Some(_)) => ("caught", true),
            (Verdict::Holds | Verdict::Vacuous(_), Some(_)) => ("NOT CAUGHT", false),
        };

        args.is_violated.fetch_or(!is_expected, Ordering::SeqCst);
        let seconds = report.elapsed.as_secs_f64();
        writeln!(out, "{:24} {:>9} states {seconds:>6.1} s  {result}", preset.name, report.states)?;
        match &report.verdict {
            Verdict::Holds => {}
            Verdict::Violated { trace, .. } => writeln!(out, "\n{trace}\n")?,
            Verdict::Vacuous(missing) => writeln!(out, "  never reached: {}", missing.join("; "))?,
        }
        if !is_expected {
            outcome = Outcome::Violated;
        }
    }

    // The premise is a preset's witnesses, without which it is vacuous.
    if outcome == Outcome::Holds && mutant.is_none() {
        writeln!(out, "\nProperties exercised:")?;
        let properties = presets.iter().flat_map(|preset| preset.properties());
        for property in properties.collect::<BTreeSet<_>>() {
            writeln!(out, "  ✓ {property}")?;
        }
    }
    Ok(outcome)
}

/// Writes the output of `model list atomic`.
pub(super) fn list(out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "Presets of `model atomic`:\n  {:24} purpose", "name")?;
    for preset in PRESETS {
        writeln!(out, "  {:24} {}", preset.name, preset.summary)?;
    }
    writeln!(out, "\nMutants of `model atomic`:\n  {:32} rule caught in", "name")?;
    for &mutant in Mutant::ALL {
        let preset = preset_catching(mutant).name;
        writeln!(out, "  {:32} {:4} {preset}", mutant.name(), mutant.rule())?;
    }
    Ok(())
}

fn preset_named(name: &str) -> Result<&'static Preset, String> {
    let names = PRESETS.iter().map(|preset| preset.name);
    Preset::named(name).ok_or_else(|| unknown("preset", name, names))
}

fn mutant_named(name: &str) -> Result<Mutant, String> {
    let mutant = Mutant::ALL.iter().copied().find(|mutant| mutant.name() == name);
    mutant.ok_or_else(|| unknown("mutant", name, Mutant::ALL.iter().map(|mutant| mutant.name())))
}

fn unknown(kind: &str, name: &str, names: impl Iterator<Item = &'static str>) -> String {
    let hint = suggest(name, names, "`cartwheel model list atomic` shows them all");
    format!("unknown {kind} `{name}` of the atomic register; {hint}")
}
