//! Variants of the small presets, each with one more fault, one tighter limit or no reductions.
//! They find bugs that lie just outside what a preset's author had in mind. So do the variants of
//! all presets with N = 3, which are too large for anything but random walks.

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
/// The further events of a corruption with its repair, which no single budget allows.
const REPAIRED_CORRUPTION: [(&str, u32); 3] = [("corrupt", 1), ("recover", 2), ("view-bump", 1)];
/// Switches and limits that few presets have.
const RARE_LINES: [&str; 10] = [
    "no-reduction=all",
    "large-object-bytes=1",
    "digest-read-bytes=1",
    "eager-bytes=1",
    "slow-disks=yes",
    "trees=yes",
    "reap-page=1",
    "first-fallback=1",
    "duplicate=2",
    // The disk fills up in two steps, and is then cleared.
    "fill=3",
];

/// All variants of small presets that can be explored.
fn variants(max_states: u64) -> Vec<Scenario> {
    let small = |preset: &&Preset| preset.states.is_some_and(|states| states <= max_states);
    let mut all = Vec::new();
    // The crossings are variants of each other already.
    for preset in Preset::all().iter().filter(small).filter(|preset| !preset.is_crossing()) {
        let mut changes = Vec::from(INCREMENTED_BUDGETS.map(|name| vec![raised(preset, name, 1)]));
        changes.push(REPAIRED_CORRUPTION.map(|(name, more)| raised(preset, name, more)).into());
        for line in RARE_LINES {
            if line.split_once('=').is_some_and(|(name, _)| preset.line(name).is_none()) {
                changes.push(vec![line.to_owned()]);
            }
        }

        let varied = changes.iter().filter_map(|overrides| vary(preset, overrides));
        all.extend(varied.map(|preset| Scenario { preset, mutant: None }));
    }
    all
}

/// Returns the override that allows `more` events of a budget than the preset does.
fn raised(preset: &Preset, budget: &str, more: u32) -> String {
    let times = preset.line(budget).and_then(|times| times.parse().ok()).unwrap_or(0_u32);
    format!("{budget}={}", times + more)
}

/// Returns a preset with further overrides, unless it has no use or no room for them.
fn vary(preset: &Preset, overrides: &[String]) -> Option<Preset> {
    let mut variant = Preset::find(&preset.name, overrides).ok()?;
    if requires_more_than_is_guaranteed(&variant, preset) {
        return None;
    }
    variant.shows.clear();
    Some(variant)
}

/// Whether a variant may lose so many disks that what it requires need not hold: all W disks of a
/// write that must not be lost, or for any other requirement, more than its preset does.
fn requires_more_than_is_guaranteed(variant: &Preset, preset: &Preset) -> bool {
    let Plan::World(plan) = &variant.plan else { return false };
    let lost_disks = max_lost_disks(variant);
    let no_loss = Property::NoAcknowledgedWriteIsLost.to_string();
    if variant.values("require").any(|required| required != no_loss) {
        return lost_disks > max_lost_disks(preset);
    }
    let tasks = plan.clients.iter().flat_map(|client| &client.tasks);
    let mut writes = tasks.filter(|task| task.kind.is_entry());
    plan.required.contains(&Property::NoAcknowledgedWriteIsLost)
        && writes.any(|write| write.quorum.unwrap_or(plan.quorums.w) <= lost_disks)
}

/// Returns the number of disks that may lose a write in a preset of the data model.
fn max_lost_disks(preset: &Preset) -> u8 {
    let losses = [Budget::Wipe, Budget::Rollback, Budget::Corrupt];
    losses.into_iter().map(|loss| preset.world().budgets.left(loss)).fold(0, u8::saturating_add)
}

/// Returns the variants of a preset that each have one more fault.
pub fn single_faults(preset: &Preset) -> Vec<Preset> {
    let varied = |fault: Budget| vary(preset, &[raised(preset, fault.name(), 1)]);
    Budget::FAULTS.into_iter().filter_map(varied).collect()
}

/// Returns the variants of `--fast`, each with the number of states at which it is given up.
pub fn fast_variants() -> Vec<(Preset, u64)> {
    let all = variants(MAX_VARIED_STATES_FAST).into_iter();
    all.map(|scenario| (scenario.preset, MAX_STATES)).collect()
}

/// Returns the presets with another N that accept N = 3, the default, with that override.
pub fn variants_with_three_owners() -> Vec<Preset> {
    let has_other_n = |preset: &&Preset| match &preset.plan {
        Plan::World(plan) => plan.owners != 3,
        Plan::Decrees(plan) => plan.owners != 3,
    };
    let overrides = ["n=3".to_owned()];
    Preset::all().iter().filter(has_other_n).filter_map(|preset| vary(preset, &overrides)).collect()
}

/// [Explores](bounded::explore) the variants.
pub(super) fn explore(
    check: &Check,
    worst: &mut Outcome,
    out: &mut dyn Write,
) -> io::Result<Option<String>> {
    let scenarios = variants(if check.fast { MAX_VARIED_STATES_FAST } else { MAX_VARIED_STATES });
    writeln!(out, "\nVariants of small presets, each with one change: {}", scenarios.len())?;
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

    #[test]
    fn variants_fill_a_disk_and_repair_a_corruption() {
        let all = variants(MAX_VARIED_STATES_FAST);
        let is_variant = |name: &str| all.iter().any(|variant| variant.to_string() == name);
        assert!(is_variant("reap-only-old fill=3"));
        assert!(is_variant("reap-only-old corrupt=1 recover=2 view-bump=2"));
    }

    #[test]
    fn only_presets_with_another_n_get_three_owners() {
        let all = variants_with_three_owners();
        let named = |name: &str| all.iter().find(|variant| variant.name == name);
        assert_eq!(named("hints").map(|variant| variant.world().owners), Some(3));
        assert!(named("default-cart").is_none());
    }
}
