//! Selection: the presets that the arguments of `check` ask for, with their overrides.

use std::io::{self, Write};

use super::{Check, mutant_named};
use crate::{
    counterexample::replay::Scenario,
    mutants::Caught,
    presets::{ErrorMessage, Preset, Subject},
    reduction::{Reduction, Reductions},
    text::wrap,
};

/// Unique states that `--fast` explores, all presets together.
const FAST_STATES: u64 = 4_000_000;

/// The presets that a command asks for.
pub(super) struct Selection {
    /// The explorations, the smallest first.
    pub(super) scenarios: Vec<Scenario>,
    /// For each preset that was left out because it refuses the overrides, its name and the reason.
    pub(super) refusals: Vec<ErrorMessage>,
}

impl Selection {
    /// Writes which presets were left out, and why.
    pub(super) fn write_refusals(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.refusals.is_empty() {
            return Ok(());
        }
        writeln!(out, "Skipping the presets that refuse these overrides:")?;
        for refusal in &self.refusals {
            writeln!(out, "  {}", wrap(refusal.split(' '), "    ").trim_start())?;
        }
        writeln!(out)
    }
}

impl Check {
    /// Returns the presets that the arguments ask for. One that refuses the overrides is an error
    /// if it was named, or if all others refuse them too.
    pub(super) fn selection(&self) -> Result<Selection, ErrorMessage> {
        let mutant = self.mutant.as_deref().map(mutant_named).transpose()?;
        let names: Vec<&str> = match mutant.and_then(Caught::of) {
            _ if !self.presets.is_empty() => self.named_presets(),
            Some(caught) => vec![caught.preset],
            None if self.fast => fast_presets().iter().map(|preset| preset.name.as_str()).collect(),
            None => Preset::all().iter().map(|preset| preset.name.as_str()).collect(),
        };

        let overrides = self.all_overrides();
        let mut scenarios = Vec::new();
        let mut refusals = Vec::new();
        for name in names {
            let may_skip = !overrides.is_empty() && !self.presets.iter().any(|it| it == name);
            match Preset::find(name, &overrides) {
                Ok(preset) => scenarios.push(Scenario { preset, mutant }),
                Err(refusal) if may_skip => refusals.push(refusal),
                Err(refusal) => return Err(refusal),
            }
        }
        if self.presets.is_empty() {
            scenarios.sort_by_key(|scenario| scenario.preset.states.unwrap_or(u64::MAX));
        }

        let Some(first) = scenarios.first() else {
            return Err(refusals.into_iter().next().expect("every selection has a preset"));
        };
        first.checked_mutant().map_err(|no_mutants| no_mutants.to_string())?;
        self.refuse_unused_flags(&scenarios)?;
        Ok(Selection { scenarios, refusals })
    }

    /// Refuses the flags that would have no effect on any of these scenarios.
    fn refuse_unused_flags(&self, scenarios: &[Scenario]) -> Result<(), ErrorMessage> {
        if self.seed.is_some() && self.steps.is_none() && !self.is_suite() {
            return Err("--seed needs a random search: add --steps, or use --drawn".into());
        }

        let mut known = Reduction::OF_PRESETS.to_vec();
        known.retain(|it| scenarios.iter().any(|scenario| it.applies_to(&scenario.preset.plan)));
        // All presets have the same overrides.
        for name in scenarios[0].preset.overridden("no-reduction") {
            Reductions::default().switch_off(name, &known)?;
        }
        Ok(())
    }

    /// Returns the lines that the arguments add to each preset.
    fn all_overrides(&self) -> Vec<String> {
        let switches = self.no_reduction.iter().map(|name| format!("no-reduction={name}"));
        let without = self.without.iter().map(|name| format!("without={name}"));
        self.overrides.iter().cloned().chain(without).chain(switches).collect()
    }

    /// The presets that the arguments name. A subject stands for its presets, the smallest first.
    fn named_presets(&self) -> Vec<&str> {
        let mut names = Vec::new();
        for name in &self.presets {
            if let Some(subject) = Subject::named(name) {
                let mut presets: Vec<&Preset> = subject.presets().collect();
                presets.sort_by_key(|preset| preset.states.unwrap_or(u64::MAX));
                names.extend(presets.iter().map(|preset| preset.name.as_str()));
            } else {
                names.push(name);
            }
        }
        names
    }

    /// Whether it explores the presets of this crate as they are, and generated ones as well.
    pub(super) fn is_suite(&self) -> bool {
        let changes =
            self.mutant.is_some() || self.steps.is_some() || !self.all_overrides().is_empty();
        self.presets.is_empty() && !changes
    }
}

/// Returns the presets of `--fast`, the smallest first.
fn fast_presets() -> Vec<&'static Preset> {
    let mut presets: Vec<&Preset> = Preset::all().iter().collect();
    presets.sort_by_key(|preset| preset.states.unwrap_or(u64::MAX));
    let mut total = 0_u64;
    presets.retain(|preset| {
        total = total.saturating_add(preset.states.unwrap_or(u64::MAX));
        total <= FAST_STATES
    });
    presets
}
