//! The schedule: which job runs next.
//!
//! Jobs come from several *lanes*, each with a share of the time. The lane that is furthest behind
//! its share goes next, and every lane begins with cheap jobs, so the first seconds sample
//! all explorers. Only the *crossings*, which are tiny presets, come before everything else.
//!
//! A pass needs a *minimum exploration*, which does not depend on the speed of the machine: all
//! crossings, variants, enumerated presets and saved scenarios, a walk with N = 3 through every
//! preset that accepts it, and a fixed number of simulations. A change of the atomic register's
//! proposer also needs the presets of that subject.
//!
//! The [subjects](crate::subjects) of the changed files have two lanes of their own. One exhausts
//! their presets from the smallest up, and the other searches a part of each from the largest down.
//! A change of code that only the simulator runs triples the share of its seeds. A change of the
//! driver alone gets only the simulator's lanes, and only seeds whose store is audited.
//!
//! The comparison with the baseline steers the rest. A preset or seed that behaves differently
//! exercises the change, so it is explored again and more deeply. Where most jobs differ, fresh
//! ones are as good, and the lane stops paying for comparisons.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use cartwheel_args::counted;
use cartwheel_scenarios::{Fork, STORE_EVERY, Scenario};

use crate::{
    job::{Catalogue, Job, PresetText},
    subjects::{DRIVER, SIMULATOR},
};

/// The steps of the first random paths through a preset.
const FIRST_STEPS: u64 = 1_500;
/// The most steps of one job.
const MAX_STEPS: u64 = 48_000;
/// How many times larger a differing preset may be and still be searched before another.
const DIFFERING_BONUS: u64 = 30;
/// The size of the largest search that is repeated in the baseline.
const MAX_COMPARED_STATES: u64 = 50_000;
/// The typical duration of a probe. Every other lane begins with short jobs.
const PROBE_TIME: Duration = Duration::from_secs(60);
/// The factor by which the limit of a search grows each time that its preset has outgrown it.
const REGROWTH: u64 = 4;
/// The number of comparisons after which a lane's rate of differences is trusted.
const MIN_COMPARED: u64 = 12;
/// The number of simulations that is likely to include most kinds of scenario.
const THOROUGH_SEEDS: u64 = 32;
/// Differences are common if one in this many jobs has one.
const COMMON: u64 = 4;
/// The simulator seeds of one run begin at a multiple of this number.
const SEEDS_PER_RUN: u64 = 1_000_000;

/// A source of jobs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Lane {
    /// Exhaustive searches of the presets in which two mechanisms and a fault meet.
    Crossings,
    /// Exhaustive searches of the changed subjects' presets.
    Focus,
    /// Bounded searches of the smallest scenarios of a cart and of a register.
    Enumerated,
    /// Exhaustive searches of the other presets.
    Searches,
    /// Bounded searches of the small presets, each with one more fault or another line.
    Variants,
    /// Random paths through the presets with N = 3 instead of their own.
    ThreeOwners,
    /// Random paths through all built-in presets, longer in each pass.
    Walks,
    /// Random paths through drawn presets.
    Drawn,
    /// Simulated clusters.
    Seeds,
    /// The simulator's saved scenarios, each of which reaches a rule that few seeds do.
    Saved,
    /// Longer random paths through presets that differ.
    DeeperWalks,
    /// Seeds that differ, with other delays and losses from just before the difference.
    Forks,
    /// Partial searches of the changed subjects' large presets.
    Probes,
}

const LANES: [Lane; 13] = [
    Lane::Crossings,
    Lane::Focus,
    Lane::Searches,
    Lane::Variants,
    Lane::ThreeOwners,
    Lane::Walks,
    Lane::Drawn,
    Lane::Seeds,
    Lane::Saved,
    Lane::Enumerated,
    Lane::DeeperWalks,
    Lane::Forks,
    Lane::Probes,
];

/// The next thing to do.
#[derive(Debug)]
pub(crate) enum Task {
    Run(Job),
    /// Draw the preset with this number, and run [`Schedule::first_walk`] on it.
    Draw(u64),
}

/// The figures of a lane.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    started: u64,
    spent: Duration,
    longest: Duration,
    pub(crate) finished: u64,
    pub(crate) compared: u64,
    pub(crate) differed: u64,
}

/// The state of all lanes.
pub(crate) struct Schedule {
    seed: u64,
    catalogue: Catalogue,
    saved: Vec<Scenario>,
    favours_seeds: bool,
    /// Whether only the driver has changed, so that the model has nothing to check.
    is_driver_only: bool,
    is_focus_required: bool,
    tallies: [Tally; LANES.len()],
    /// The size of the search that was scheduled last.
    last_search_states: u64,
    /// The finished jobs, each with its lane, and whether it differs if it was compared.
    finished: Vec<(Lane, Job, Option<bool>)>,
    deeper_walks: VecDeque<(PresetText, u64)>,
    forks: VecDeque<(u64, Fork)>,
    /// The names of the built-in presets that differ, themselves or in a variant.
    pub(crate) differing_presets: BTreeSet<String>,
    /// The names of the drawn presets that differ.
    pub(crate) differing_drawn: Vec<String>,
    /// The simulator seeds that differ.
    pub(crate) differing_seeds: Vec<String>,
    /// The presets that have outgrown their declared size, each with whether it was exhausted.
    pub(crate) outgrown: BTreeMap<String, bool>,
    /// The number of enumerated presets that were exhausted within their limit.
    pub(crate) exhausted_enumerated: u64,
}

impl Tally {
    /// Returns the time spent, with an estimate for the running jobs. Without that, every thread
    /// would join a lane while its first long job runs.
    fn committed(self, lane: Lane) -> Duration {
        let expected = if lane == Lane::Probes { PROBE_TIME } else { Duration::from_secs(1) };
        let running = (self.started - self.finished) as u32;
        self.spent + self.longest.max(expected) * running
    }

    fn differs_commonly(self) -> bool {
        self.compared >= MIN_COMPARED && self.differed * COMMON >= self.compared
    }
}

impl Schedule {
    pub(crate) fn new(seed: u32, catalogue: Catalogue, subjects: &[String]) -> Self {
        Self {
            seed: seed.into(),
            catalogue,
            saved: Vec::new(),
            favours_seeds: subjects.iter().any(|subject| subject == SIMULATOR || subject == DRIVER),
            is_driver_only: false,
            is_focus_required: false,
            tallies: Default::default(),
            last_search_states: 0,
            finished: Vec::new(),
            deeper_walks: VecDeque::new(),
            forks: VecDeque::new(),
            differing_presets: BTreeSet::new(),
            differing_drawn: Vec::new(),
            differing_seeds: Vec::new(),
            outgrown: BTreeMap::new(),
            exhausted_enumerated: 0,
        }
    }

    /// Adds saved scenarios, each of which is replayed once.
    pub(crate) fn with_saved(self, saved: Vec<Scenario>) -> Self {
        Self { saved, ..self }
    }

    /// Sets whether the presets of the changed subjects belong to the minimum exploration.
    pub(crate) fn with_required_focus(self, is_focus_required: bool) -> Self {
        Self { is_focus_required, ..self }
    }

    /// Sets whether only the driver has changed, which leaves out all presets.
    pub(crate) fn with_driver_only(self, is_driver_only: bool) -> Self {
        let catalogue = if is_driver_only { Catalogue::default() } else { self.catalogue };
        Self { catalogue, is_driver_only, ..self }
    }

    pub(crate) const fn tally(&self, lane: Lane) -> Tally {
        self.tallies[lane as usize]
    }

    /// Returns the lanes in each of which a pass needs a finished job, and a comparison too.
    pub(crate) const fn sampled_lanes(&self) -> &'static [Lane] {
        if self.is_driver_only {
            &[Lane::Seeds]
        } else {
            &[Lane::Searches, Lane::Walks, Lane::Drawn, Lane::Seeds]
        }
    }

    /// Returns the number of finished jobs.
    pub(crate) const fn finished(&self) -> usize {
        self.finished.len()
    }

    /// Returns the number of presets of the changed subjects, exhausted or not.
    pub(crate) const fn focus_presets(&self) -> u64 {
        self.tally(Lane::Focus).started + self.catalogue.focus.len() as u64
    }

    /// Returns the finished jobs, beginning with those that differ from the baseline. The many
    /// enumerated presets come last, because they resemble each other.
    pub(crate) fn into_finished(mut self, only_compared: bool) -> Vec<Job> {
        self.finished.retain(|(.., differs)| differs.is_some() || !only_compared);
        self.finished
            .sort_by_key(|(lane, _, differs)| (*differs != Some(true), *lane == Lane::Enumerated));
        self.finished.into_iter().map(|(_, job, _)| job).collect()
    }

    /// Whether any job has differed from the baseline.
    pub(crate) fn has_difference(&self) -> bool {
        self.tallies.iter().any(|tally| tally.differed > 0)
    }

    /// Whether a walk through every preset, and a fair sample of simulations, have been compared.
    pub(crate) fn is_thorough(&self) -> bool {
        self.tally(Lane::Walks).compared >= self.catalogue.all.len() as u64
            && self.tally(Lane::Seeds).compared >= THOROUGH_SEEDS
    }

    /// Whether comparing the job that a lane has just been given is worth its cost.
    pub(crate) fn should_compare(&self, lane: Lane) -> bool {
        let tally = self.tally(lane);
        match lane {
            Lane::Crossings | Lane::Variants | Lane::ThreeOwners => !self.has_difference(),
            Lane::Focus | Lane::Searches => {
                !self.has_difference() && self.last_search_states <= MAX_COMPARED_STATES
            }
            Lane::Walks => {
                tally.started <= self.catalogue.all.len() as u64 || !self.has_difference()
            }
            Lane::Drawn | Lane::Seeds => !tally.differs_commonly(),
            Lane::Enumerated | Lane::Saved | Lane::DeeperWalks | Lane::Forks | Lane::Probes => {
                false
            }
        }
    }

    /// Returns a lane's share of the time, which is 0 if it has no job or does not take turns.
    fn share(&self, lane: Lane) -> u32 {
        let tally = self.tally(lane);
        let is_unaffected = match lane {
            Lane::Searches => self.differing_presets.is_empty(),
            Lane::Walks | Lane::Drawn | Lane::Seeds => tally.differed == 0,
            Lane::Crossings
            | Lane::Focus
            | Lane::Variants
            | Lane::ThreeOwners
            | Lane::Enumerated
            | Lane::Saved
            | Lane::DeeperWalks
            | Lane::Forks
            | Lane::Probes => false,
        };
        let share = match lane {
            Lane::Crossings => 0,
            Lane::Walks | Lane::Drawn if self.is_driver_only => 0,
            Lane::Focus if self.catalogue.focus.is_empty() => 0,
            Lane::Probes if self.catalogue.probes.is_empty() => 0,
            Lane::Searches if self.catalogue.searches.is_empty() => 0,
            Lane::Variants if self.catalogue.variants.is_empty() => 0,
            Lane::ThreeOwners if self.catalogue.three_owners.is_empty() => 0,
            Lane::Enumerated if self.catalogue.enumerated.is_empty() => 0,
            Lane::Saved if self.saved.is_empty() => 0,
            Lane::DeeperWalks if self.deeper_walks.is_empty() => 0,
            Lane::Forks if self.forks.is_empty() => 0,
            Lane::Walks if tally.started >= self.catalogue.all.len() as u64 => 2,
            Lane::Searches if !self.catalogue.focus.is_empty() => 3,
            Lane::ThreeOwners | Lane::DeeperWalks | Lane::Forks | Lane::Probes => 4,
            Lane::Focus
            | Lane::Searches
            | Lane::Walks
            | Lane::Drawn
            | Lane::Saved
            | Lane::Enumerated => 6,
            Lane::Seeds if self.favours_seeds => 30,
            Lane::Variants | Lane::Seeds => 10,
        };
        if is_unaffected && self.has_difference() { share / 2 } else { share }
    }

    /// Returns the next task.
    pub(crate) fn next(&mut self) -> (Lane, Task) {
        if !self.catalogue.crossings.is_empty() {
            return self.next_of(Lane::Crossings);
        }
        let open = LANES.into_iter().filter(|lane| self.share(*lane) > 0);
        let used = |lane: &Lane| {
            let tally = self.tally(*lane);
            (tally.committed(*lane) / self.share(*lane), tally.started)
        };
        let lane = open.min_by_key(used).expect("there are always more seeds");
        self.next_of(lane)
    }

    /// Returns the next task of the minimum exploration, if one is left.
    pub(crate) fn next_of_minimum(&mut self) -> Option<(Lane, Task)> {
        let mut lanes = self.minimum().into_iter();
        let (lane, ..) = lanes.find(|(lane, needed, _)| self.tally(*lane).started < *needed)?;
        Some(self.next_of(lane))
    }

    /// Describes the unfinished jobs of the minimum exploration, such as "3 simulations".
    pub(crate) fn left_of_minimum(&self) -> Vec<String> {
        let mut left = Vec::new();
        for (lane, needed, noun) in self.minimum() {
            let finished = self.tally(lane).finished;
            if finished < needed {
                left.push(counted(needed - finished, noun));
            }
        }
        left
    }

    /// Returns the lanes of the minimum exploration, each with its number of jobs and their noun.
    fn minimum(&self) -> [(Lane, u64, &'static str); 7] {
        let all =
            |lane, queued: usize, noun| (lane, self.tally(lane).started + queued as u64, noun);
        [
            all(Lane::Crossings, self.catalogue.crossings.len(), "crossing"),
            (Lane::Seeds, THOROUGH_SEEDS, "simulation"),
            all(Lane::Saved, self.saved.len(), "saved scenario"),
            all(Lane::Variants, self.catalogue.variants.len(), "variant"),
            all(Lane::ThreeOwners, self.catalogue.three_owners.len(), "N = 3 walk"),
            all(Lane::Enumerated, self.catalogue.enumerated.len(), "enumerated preset"),
            (
                Lane::Focus,
                if self.is_focus_required { self.focus_presets() } else { 0 },
                "subject preset",
            ),
        ]
    }

    fn next_of(&mut self, lane: Lane) -> (Lane, Task) {
        let number = self.tally(lane).started;
        self.tallies[lane as usize].started += 1;
        let first = self.seed * SEEDS_PER_RUN;
        let job = match lane {
            Lane::Crossings => self.catalogue.crossings.pop().expect("the lane is open"),
            Lane::Focus | Lane::Searches | Lane::Variants => self.next_search(lane),
            Lane::ThreeOwners => {
                let preset = self.catalogue.three_owners.pop().expect("the lane is open");
                Self::first_walk(preset, first + number)
            }
            Lane::Enumerated => self.catalogue.enumerated.pop().expect("the lane is open"),
            Lane::Probes => self.catalogue.probes.pop().expect("the lane is open"),
            Lane::Walks => {
                let count = self.catalogue.all.len() as u64;
                let preset = self.catalogue.all[(number % count) as usize].clone();
                let steps = FIRST_STEPS.saturating_mul(1 + number / count).min(MAX_STEPS);
                Job::Walk { preset, seed: first + number, steps }
            }
            Lane::Drawn => return (lane, Task::Draw(number)),
            Lane::Seeds => {
                let stride = if self.is_driver_only { STORE_EVERY } else { 1 };
                self.simulation((first + number) * stride, None)
            }
            Lane::Saved => Job::Replay(Box::new(self.saved.pop().expect("the lane is open"))),
            Lane::DeeperWalks => {
                let (preset, steps) = self.deeper_walks.pop_front().expect("the lane is open");
                self.deeper_walks.push_back((preset.clone(), MAX_STEPS.min(steps * 2)));
                Job::Walk { preset, seed: first + SEEDS_PER_RUN / 2 + number, steps }
            }
            Lane::Forks => {
                let (seed, fork) = self.forks.pop_front().expect("the lane is open");
                self.forks.push_back((seed, Fork { number: fork.number + 1, ..fork }));
                self.simulation(seed, Some(fork))
            }
        };
        (lane, Task::Run(job))
    }

    fn simulation(&self, seed: u64, fork: Option<Fork>) -> Job {
        Job::Simulate { seed, fork, require: self.catalogue.monitors.clone() }
    }

    fn next_search(&mut self, lane: Lane) -> Job {
        let searches = searches_of(&mut self.catalogue, lane);
        let cost = |index: &usize| {
            let (job, states) = &searches[*index];
            let differs = job.preset().is_some_and(|it| self.differing_presets.contains(&it.name));
            if differs { *states } else { states.saturating_mul(DIFFERING_BONUS) }
        };
        let cheapest = (0..searches.len()).min_by_key(cost);
        let (job, states) = searches.swap_remove(cheapest.expect("the lane is open"));
        self.last_search_states = states;
        job
    }

    /// Returns the first walk through a preset. Many short walks find more than a few long ones.
    pub(crate) const fn first_walk(preset: PresetText, seed: u64) -> Job {
        Job::Walk { preset, seed, steps: FIRST_STEPS }
    }

    /// Accounts for a search whose preset has outgrown its limit, and queues it again with a larger
    /// one. Its state space may have become infinite, so it must not keep a worker to itself.
    pub(crate) fn search_again(&mut self, lane: Lane, job: &Job, took: Duration) {
        let Job::Exhaust { preset, max_states } = job else { return };
        let tally = &mut self.tallies[lane as usize];
        tally.spent += took;
        tally.started -= 1;
        self.outgrown.insert(preset.name.clone(), false);
        let searches = searches_of(&mut self.catalogue, lane);
        let max_states = max_states.saturating_mul(REGROWTH);
        searches.push((Job::Exhaust { preset: preset.clone(), max_states }, max_states));
    }

    /// Accounts for a finished job; `differs` is `None` if it was not compared.
    pub(crate) fn finish(&mut self, lane: Lane, job: &Job, took: Duration, differs: Option<bool>) {
        self.finished.push((lane, job.clone(), differs));
        if let (Job::Exhaust { preset, .. }, Lane::Focus | Lane::Searches) = (job, lane)
            && preset.overrides.is_empty()
            && let Some(is_exhausted) = self.outgrown.get_mut(&preset.name)
        {
            *is_exhausted = true;
        }

        let tally = &mut self.tallies[lane as usize];
        tally.spent += took;
        tally.longest = tally.longest.max(took);
        tally.finished += 1;
        tally.compared += u64::from(differs.is_some());

        if differs != Some(true) {
            return;
        }
        tally.differed += 1;
        if let Job::Simulate { seed, .. } = job {
            self.differing_seeds.push(seed.to_string());
        }

        let Some(preset) = job.preset() else { return };
        if lane == Lane::Drawn {
            self.differing_drawn.push(preset.name.clone());
        } else if !self.differing_presets.insert(preset.name.clone()) {
            return;
        }
        // A preset on which the builds differ is worth a longer walk.
        self.deeper_walks.push_back((preset.clone(), FIRST_STEPS * 4));
    }

    /// Whether differing seeds are rare enough to be worth more forks than fresh seeds.
    pub(crate) fn wants_forks(&self) -> bool {
        let tally = self.tally(Lane::Seeds);
        tally.differed * COMMON < tally.compared
    }

    /// Adds the forks of a seed whose first difference is at this virtual time.
    pub(crate) fn add_forks(&mut self, seed: u64, from_us: u64) {
        self.forks.push_front((seed, Fork { from_us, number: 1 }));
    }
}

/// Returns the queue of a lane whose searches are ordered by cost.
fn searches_of(catalogue: &mut Catalogue, lane: Lane) -> &mut Vec<(Job, u64)> {
    if lane == Lane::Focus {
        &mut catalogue.focus
    } else if lane == Lane::Variants {
        &mut catalogue.variants
    } else {
        &mut catalogue.searches
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn preset(name: &str) -> PresetText {
        PresetText { name: name.into(), overrides: Vec::new(), text: String::new() }
    }

    /// Runs a schedule in which every job takes equally long, and returns the jobs of one lane.
    fn jobs_of(wanted: Lane, differs: impl Fn(&str) -> bool) -> (Schedule, Vec<String>) {
        let search = |name, states| (Job::Exhaust { preset: preset(name), max_states: 1 }, states);
        let searches = vec![search("large", 30), search("small", 10), search("medium", 20)];
        let focus = vec![search("huge", u64::MAX), search("tiny", 1)];
        let probes = vec![focus[0].0.clone()];
        let all = vec![preset("large")];
        let catalogue = Catalogue { all, focus, probes, searches, ..Catalogue::default() };
        let mut schedule = Schedule::new(1, catalogue, &[]);
        let mut jobs = Vec::new();
        for _ in 0..200 {
            let (lane, task) = schedule.next();
            let job = match task {
                Task::Run(job) => job,
                Task::Draw(number) => Schedule::first_walk(preset(&format!("drawn-{number}")), 0),
            };
            let name = job.to_string();
            let differs = schedule.should_compare(lane).then(|| differs(&name));
            schedule.finish(lane, &job, Duration::from_secs(1), differs);
            jobs.extend((lane == wanted).then_some(name));
        }
        (schedule, jobs)
    }

    #[test]
    fn small_and_differing_presets_are_searched_first() {
        let (_, jobs) = jobs_of(Lane::Searches, |_| false);
        assert_eq!(jobs, ["preset small", "preset medium", "preset large"]);
        let (_, jobs) = jobs_of(Lane::Searches, |name| name == "preset large");
        assert_eq!(jobs, ["preset small", "preset large", "preset medium"]);
    }

    #[test]
    fn large_presets_of_a_changed_subject_are_probed_and_exhausted_but_not_compared() {
        let (schedule, jobs) = jobs_of(Lane::Focus, |_| false);
        assert_eq!(jobs, ["preset tiny", "preset huge"]);
        assert_eq!(schedule.tally(Lane::Focus).compared, 1);
        assert_eq!(schedule.tally(Lane::Probes).finished, 1);
    }

    #[test]
    fn probes_do_not_occupy_both_of_two_workers() {
        let probes = vec![Job::Exhaust { preset: preset("huge"), max_states: 1 }; 2];
        let job = probes[0].clone();
        let all = vec![preset("huge")];
        let mut schedule = Schedule::new(1, Catalogue { all, probes, ..Catalogue::default() }, &[]);
        for _ in 0..120 {
            let (lane, _) = schedule.next();
            if lane != Lane::Probes {
                schedule.finish(lane, &job, Duration::from_secs(1), None);
            }
        }
        assert_eq!(schedule.tally(Lane::Probes).started, 1);
    }

    #[test]
    fn outgrown_preset_is_searched_again_with_a_larger_limit() {
        let focus = vec![(Job::Exhaust { preset: preset("grown"), max_states: 100 }, 5)];
        let all = vec![preset("grown")];
        let mut schedule = Schedule::new(1, Catalogue { all, focus, ..Catalogue::default() }, &[]);
        let next_search = |schedule: &mut Schedule| match schedule.next() {
            (Lane::Focus, Task::Run(job)) => job,
            other => panic!("{other:?}"),
        };
        let first = next_search(&mut schedule);
        schedule.search_again(Lane::Focus, &first, Duration::ZERO);
        assert_eq!((schedule.outgrown["grown"], schedule.focus_presets()), (false, 1));
        let second = next_search(&mut schedule);
        assert_matches!(second, Job::Exhaust { max_states: 400, .. });
        schedule.finish(Lane::Focus, &second, Duration::ZERO, None);
        assert_eq!((schedule.outgrown["grown"], schedule.tally(Lane::Focus).finished), (true, 1));
    }

    #[test]
    fn crossings_come_before_everything_else() {
        let search = Job::Exhaust { preset: preset("tiny"), max_states: 1 };
        let crossings = vec![search.clone(); 2];
        let catalogue = Catalogue { crossings, focus: vec![(search, 1)], ..Catalogue::default() };
        let mut schedule = Schedule::new(1, catalogue, &[]);
        let lanes: Vec<Lane> = (0..3).map(|_| schedule.next().0).collect();
        assert_eq!(lanes, [Lane::Crossings, Lane::Crossings, Lane::Focus]);
    }

    #[test]
    fn each_variant_and_each_walk_with_three_owners_runs_once() {
        let variant = |name, cost| (Job::Exhaust { preset: preset(name), max_states: 1 }, cost);
        let catalogue = Catalogue {
            all: vec![preset("only")],
            variants: vec![variant("large", 2), variant("small", 1)],
            three_owners: vec![preset("three")],
            ..Catalogue::default()
        };
        let mut schedule = Schedule::new(1, catalogue, &[]);
        assert_eq!(schedule.left_of_minimum(), ["32 simulations", "2 variants", "1 N = 3 walk"]);
        let jobs = (0..100).filter_map(|_| match schedule.next() {
            (Lane::Variants | Lane::ThreeOwners, Task::Run(job)) => Some(job.to_string()),
            _ => None,
        });
        assert_eq!(jobs.collect::<Vec<_>>(), ["preset small", "preset three", "preset large"]);
    }

    #[test]
    fn each_saved_scenario_is_replayed_once() {
        let saved =
            [1, 2].map(|number| cartwheel_scenarios::Seed { number, fork: None }.scenario());
        let catalogue = Catalogue { all: vec![preset("only")], ..Catalogue::default() };
        let mut schedule = Schedule::new(1, catalogue, &[]).with_saved(saved.into());
        let replayed = (0..100).filter_map(|_| match schedule.next() {
            (_, Task::Run(Job::Replay(scenario))) => Some(scenario.seed),
            _ => None,
        });
        assert_eq!(replayed.collect::<Vec<_>>(), [2, 1]);
    }

    #[test]
    fn code_that_only_the_simulator_runs_gets_more_seeds() {
        let share = |subjects| Schedule::new(1, Catalogue::default(), subjects).share(Lane::Seeds);
        let subjects = [SIMULATOR.to_owned()];
        assert_eq!(share(&subjects), 3 * share(&[]));
    }

    #[test]
    fn change_of_the_driver_alone_gets_only_seeds_with_an_audited_store() {
        let crossings = vec![Job::Exhaust { preset: preset("tiny"), max_states: 1 }];
        let catalogue = Catalogue { all: vec![preset("only")], crossings, ..Catalogue::default() };
        let mut schedule = Schedule::new(1, catalogue, &[]).with_driver_only(true);
        assert_eq!(schedule.left_of_minimum(), ["32 simulations"]);
        for _ in 0..10 {
            let (_, task) = schedule.next();
            let Task::Run(Job::Simulate { seed, .. }) = task else { panic!("{task:?}") };
            assert!(Scenario::draw(seed).cluster.driver.is_some_and(|it| it.store.is_some()));
        }
    }

    #[test]
    fn a_rare_difference_is_explored_again() {
        let (schedule, jobs) = jobs_of(Lane::DeeperWalks, |name| name == "preset drawn-5");
        assert!(jobs.len() > 35 && jobs.iter().all(|name| name == "preset drawn-5"), "{jobs:?}");
        assert_eq!(schedule.into_finished(true)[0].to_string(), "preset drawn-5");
    }

    #[test]
    fn comparisons_stop_only_where_differences_are_common() {
        let (schedule, _) = jobs_of(Lane::Seeds, |name| name.starts_with("simulator"));
        assert_eq!(schedule.tally(Lane::Seeds).compared, MIN_COMPARED);
        assert_eq!(schedule.tally(Lane::Drawn).compared, schedule.tally(Lane::Drawn).finished);
    }
}
