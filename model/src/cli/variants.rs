//! Variants of the small presets, each with one more fault, one tighter limit or no reductions.
//! They find bugs that lie just outside what a preset's author had in mind.

use std::io::{self, Write};

use super::{Check, Outcome, bounded};
use crate::{
    budget::Budget,
    counterexample::replay::Scenario,
    presets::{Plan, Preset},
    property::Property,
};

/// The largest number of states of presets that are varied.
const MAX_VARIED_STATES: u64 = 5_000;
/// The same for `--fast`.
const MAX_VARIED_STATES_FAST: u64 = 1_000;
/// The number of states after which a variant is given up: it has grown too much.
const MAX_STATES: u64 = 60_000;

/// What may happen once more than the preset says.
const INCREMENTED_BUDGETS: [&str; 14] = [
    "crash",
    "wipe",
    "drop",
    "duplicate",
    "retry",
    "deadline",
    "replica-timeout",
    "suspect",
    "handoff",
    "catch-up",
    "anti-entropy",
    "corrupt",
    "recover",
    "view-bump",
];
/// Settings and limits that few presets have.
const SETTINGS: [&str; 8] = [
    "no-reduction=all",
    "large-object-bytes=1",
    "eager-bytes=1",
    "slow-disks=yes",
    "trees=yes",
    "reap-page=1",
    "first-fallback=1",
    "duplicate=2",
];

/// All variants of small presets that can be explored.
fn variants(max_states: u64) -> Vec<Scenario> {
    let small = |preset: &&Preset| preset.states.is_some_and(|states| states <= max_states);
    let mut all = Vec::new();
    // The crossings are variants of each other already.
    for preset in Preset::all().iter().filter(small).filter(|preset| !preset.is_crossing()) {
        let more = INCREMENTED_BUDGETS.iter().map(|name| {
            let times = preset.line(name).and_then(|times| times.parse().ok()).unwrap_or(0_u32);
            format!("{name}={}", times + 1)
        });
        let is_new = |setting: &&&str| {
            let name = setting.split_once('=').map(|(name, _)| name);
            name.is_some_and(|name| preset.line(name).is_none())
        };
        let settings = SETTINGS.iter().filter(is_new).map(|setting| (*setting).to_owned());
        // Some do not fit the preset: it has no use for them, or no room.
        let vary = |setting| {
            let mut variant = Preset::find(&preset.name, &[setting]).ok()?;
            if requires_more_than_is_guaranteed(&variant) {
                return None;
            }
            variant.shows.clear();
            Some(Scenario { preset: variant, mutant: None })
        };
        all.extend(more.chain(settings).filter_map(vary));
    }
    all
}

/// Whether a preset requires that no write is lost, although a write may lose all of its W disks.
fn requires_more_than_is_guaranteed(preset: &Preset) -> bool {
    let Plan::World(plan) = &preset.plan else { return false };
    let lost_disks = plan.budgets.left(Budget::Wipe) + plan.budgets.left(Budget::Corrupt);
    let tasks = plan.clients.iter().flat_map(|client| &client.tasks);
    let mut writes = tasks.filter(|task| task.kind.is_entry());
    plan.required.contains(&Property::NoAcknowledgedWriteIsLost)
        && writes.any(|write| write.quorum.unwrap_or(plan.quorums.w) <= lost_disks)
}

/// Returns the variants of `--fast`, each with the number of states at which it is given up.
pub fn fast_variants() -> Vec<(Preset, u64)> {
    let all = variants(MAX_VARIED_STATES_FAST).into_iter();
    all.map(|scenario| (scenario.preset, MAX_STATES)).collect()
}

/// [Explores](bounded::explore) the variants.
pub(super) fn explore(
    check: &Check,
    worst: &mut Outcome,
    out: &mut dyn Write,
) -> io::Result<Option<String>> {
    let scenarios = variants(if check.fast { MAX_VARIED_STATES_FAST } else { MAX_VARIED_STATES });
    writeln!(out, "\nVariants of small presets, each with one line changed: {}", scenarios.len())?;
    bounded::explore(check, &scenarios, MAX_STATES, worst, out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_variant_requires_a_write_to_survive_the_loss_of_all_its_disks() {
        let all = variants(MAX_VARIED_STATES);
        let is_variant = |name: &str| all.iter().any(|variant| variant.to_string() == name);

        // Both presets require that no write is lost, and only the first has writes with W = 1.
        assert!(!is_variant("delta-gap wipe=1") && !is_variant("delta-gap corrupt=1"));
        assert!(is_variant("delta-gap crash=1") && is_variant("unread-value wipe=1"));
    }
}
