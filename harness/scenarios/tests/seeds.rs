//! Replays the scenarios in `model/simulator/seeds`. Each is either a minimal scenario that detects
//! the mutant it is named after, or a regression test for a past failure. Mutants of the proposer
//! are tested with generated scenarios.

use std::{fs, path::Path};

use cartwheel_campaign::workload::Workload;
use cartwheel_protocol::{
    Config,
    id::ClusterId,
    mutants::{HAS_MUTANTS, Mutant},
};
use cartwheel_scenarios::{Kind, Scenario, play, play_with_proposers};
use cartwheel_simulator::Property;

/// The saved scenarios that take as long as all others together.
const LONG: [&str; 2] = ["removal-reaped-in-flight", "two-dead-joiners"];

#[test]
fn saved_scenarios_pass_and_catch_their_mutants() {
    play_saved(|name| !LONG.contains(&name));
}

#[test]
#[cfg_attr(not(feature = "mutants"), ignore = "slow: plays the longest saved scenarios")]
fn long_saved_scenarios_pass_and_catch_their_mutants() {
    play_saved(|name| LONG.contains(&name));
}

fn play_saved(is_selected: impl Fn(&str) -> bool) {
    assert_eq!(HAS_MUTANTS, cfg!(feature = "mutants"), "enable cartwheel-scenarios/mutants too");
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../model/simulator/seeds");
    let mut count = 0;
    let mut undetected = Vec::new();
    for file in fs::read_dir(dir).expect("the directory exists") {
        let path = file.expect("it can be listed").path();
        let name = path.file_stem().map(|name| name.to_string_lossy()).unwrap_or_default();
        if !is_selected(&name) {
            continue;
        }
        let scenario = Scenario::read(&path).expect("a scenario");
        let sound = play(&scenario, None).failure;
        assert_eq!(sound, None, "{}", path.display());
        if let Some(mutant) = Mutant::named(&name).filter(|_| HAS_MUTANTS)
            && play(&scenario, Some(mutant)).failure.is_none()
        {
            undetected.push(name.into_owned());
        }
        count += 1;
    }
    assert!(count > 0, "there are no scenarios");
    assert_eq!(undetected, [""; 0], "these scenarios no longer detect their mutants");
}

/// The check of a removal would pass in a run that removes nothing.
#[test]
fn seeds_with_expiry_remove_keys_concurrently() {
    let expires = |of: &Scenario| of.cluster.adversary.is_some_and(|of| of.expires);
    let scenario = (0..200).map(Scenario::draw).find(expires).expect("a seed has expiry");
    let played = play(&scenario, None);
    assert_eq!(played.failure, None, "seed {}", scenario.seed);
    assert!(played.counts.expired_concurrently > 0, "seed {}", scenario.seed);
}

/// Durations are drawn from ranges, so for them it only matters whether they switch something off.
#[test]
fn some_seed_has_each_setting_of_a_default_node() {
    let settings = |config: &Config| -> Vec<String> {
        let setting = |field: &str| match field.split_once("_ms: ") {
            Some((name, ms)) => format!("{name}: {}", ms != "0"),
            None => field.to_owned(),
        };
        format!("{config:?}").split(", ").map(setting).collect()
    };
    let read_all_one_in = Config::NODE_READ_ALL_ONE_IN;
    let mut missing = settings(&Config { read_all_one_in, ..Config::new(ClusterId(1)) });
    for scenario in (0..100).map(Scenario::draw) {
        let drawn = settings(&scenario.settings(None).core);
        missing.retain(|setting| !drawn.contains(setting));
    }
    assert_eq!(missing, ["backup_page: 256"], "see docs/reference/model-limits.md");
}

/// `.ci/run` skips this module by name when it runs the ignored tests of a build without mutants.
mod with_mutants {
    use super::*;

    /// Returns the kind of a mutant's first failure in the chosen scenarios of the first seeds.
    fn first_failure(mutant: Mutant, seeds: u64, is_chosen: fn(&Scenario) -> bool) -> Option<Kind> {
        let mut scenarios = (0..seeds).map(Scenario::draw).filter(is_chosen);
        scenarios.find_map(|of| play(&of, Some(mutant)).failure).map(|failure| failure.kind)
    }

    /// Each of these mutants needs a shared change, a split or a full window, so this also shows
    /// that generated scenarios have them.
    #[test]
    #[cfg_attr(not(feature = "mutants"), ignore = "needs the feature `mutants`")]
    fn seeds_with_noisy_neighbours_catch_mutants_of_the_request_queue() {
        for mutant in Mutant::ALL.iter().filter(|mutant| mutant.rule() == "O2") {
            let writes_all =
                |of: &Scenario| of.cluster.neighbours.is_some_and(|of| of.writes_all_ppm > 0);
            let mut scenarios = (0..200).map(Scenario::draw).filter(writes_all);
            let caught = scenarios.find(|scenario| play(scenario, Some(*mutant)).failure.is_some());
            let caught = caught.unwrap_or_else(|| panic!("no seed catches {mutant}"));
            assert_eq!(play(&caught, None).failure, None, "seed {}", caught.seed);
        }
    }

    #[test]
    #[cfg_attr(not(feature = "mutants"), ignore = "needs the feature `mutants`")]
    fn seeds_catch_a_hint_that_is_settled_without_a_receipt() {
        let kind = first_failure(Mutant::DeleteHintUnconditionally, 100, |_| true);
        assert_eq!(kind, Some(Kind::Violation(Property::HintsAwaitReceipts)));
    }

    /// The mutant delays repair only under continuous writes, so this shows that seeds check that.
    #[test]
    #[cfg_attr(not(feature = "mutants"), ignore = "needs the feature `mutants`")]
    fn seeds_catch_anti_entropy_that_never_compares_busy_trees() {
        let defers = |of: &Scenario| of.cluster.anti_entropy_busy_ms.is_some();
        let kind = first_failure(Mutant::BusyTreesNeverCompared, 20, defers);
        assert_eq!(kind, Some(Kind::Violation(Property::BusyTreesAreRepaired)));
    }

    #[test]
    #[cfg_attr(not(feature = "mutants"), ignore = "needs the feature `mutants`")]
    fn seeds_catch_a_vanished_successor_that_evicts_a_member() {
        let is_targeted = |of: &Scenario| of.schedule.faults.len() == 3 && of.schedule.nodes == 4;
        let kind = first_failure(Mutant::VanishedSuccessorEvicts, 1_000, is_targeted);
        assert_eq!(kind, Some(Kind::Violation(Property::VanishedSuccessorsEvictNobody)));
    }

    /// Both mutants only refuse writes, so this also shows that such scenarios are judged.
    #[test]
    #[cfg_attr(not(feature = "mutants"), ignore = "needs the feature `mutants`")]
    fn seeds_with_three_nodes_out_of_service_catch_clients_that_do_not_fail_over() {
        for mutant in Mutant::ALL.iter().filter(|mutant| mutant.rule() == "O3") {
            let has_three_out =
                |of: &Scenario| of.schedule.faults.len() == 3 && of.clients.carts == 8;
            let kind = first_failure(*mutant, 1_000, has_three_out);
            assert_eq!(kind, Some(Kind::Refused), "{mutant}");
        }
    }

    /// These mutants change only the quantities that clients are shown, so this also shows that
    /// generated scenarios have concurrent settings. The mutants of sessions need rarer sequences
    /// of reads: one has a saved scenario, and the model catches them all.
    #[test]
    #[cfg_attr(not(feature = "mutants"), ignore = "needs the feature `mutants`")]
    fn seeds_with_settings_catch_mutants_of_lines() {
        for mutant in [Mutant::SettingsAddUp, Mutant::SettingHidesAdditions] {
            let kind = first_failure(mutant, 100, |of| of.clients.workload == Workload::Cart);
            assert_eq!(kind, Some(Kind::Misreported), "{mutant}");
        }
    }

    /// Each of these mutants needs a degraded read, so this also shows that generated scenarios
    /// have such reads, with slow owners, dead owners and zones. The exception needs a deadline
    /// before the end of the wait, which only the model's timers allow.
    #[test]
    #[cfg_attr(not(feature = "mutants"), ignore = "needs the feature `mutants`")]
    fn seeds_with_degraded_reads_catch_dishonest_ones() {
        let is_reachable =
            |mutant: &&Mutant| mutant.rule() == "Q4" && **mutant != Mutant::WaitingReadTimesOut;
        for mutant in Mutant::ALL.iter().filter(is_reachable) {
            let kind = first_failure(*mutant, 100, |_| true);
            assert_eq!(kind, Some(Kind::Violation(Property::ReadsWaitOrDegrade)), "{mutant}");
        }
    }

    /// The nodes are correct, so only the linearizability checker can detect these mutants. The
    /// others need rarer interleavings, deletions or longer-lived keys, and are left to the model.
    #[test]
    #[cfg_attr(not(feature = "mutants"), ignore = "needs the feature `mutants`")]
    fn seeds_with_atomic_registers_catch_mutants_of_the_proposer() {
        use cartwheel_atomic::{Config, Mutant};

        for mutant in [
            Mutant::NoFinalGet,
            Mutant::SloppyRead,
            Mutant::HigherPromiseIgnored,
            Mutant::PromiseDropsValue,
            Mutant::ValueFromFirstGet,
            Mutant::SharedBallots,
            Mutant::LostRoundIsDefinite,
            Mutant::RetryAppliedTwice,
        ] {
            let config = Config::default().with_mutant(mutant).expect("the build has mutants");
            let scenarios =
                (0..2_000).map(Scenario::draw).filter(|of| of.clients.workload.is_cas());
            let mut failures = scenarios.filter_map(|of| play_with_proposers(&of, config).failure);
            let kind = failures.next().map(|failure| failure.kind);
            assert_eq!(kind, Some(Kind::Nonlinearizable), "{}", mutant.name());
        }
    }
}
