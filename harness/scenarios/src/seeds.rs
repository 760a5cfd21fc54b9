//! Batches of seeds, run on several threads.
//!
//! When a run shows a rare combination of a fault and a replication path, it is forked at that
//! point and continued a few more times with different random numbers.

use std::{
    collections::BTreeMap,
    fmt,
    ops::Range,
    sync::{
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

use cartwheel_campaign::executor::Stop;
use cartwheel_monitors::Guarantee;
use cartwheel_protocol::{ReplicationPath, mutants::Mutant};
use cartwheel_simulator::{Counts, REPLICATION_PATHS};
use parking_lot::Mutex;

use super::{Failure, Fork, Kind, Played, Scenario, Shares, draw::drawn_nemeses, play};
use crate::{
    judge::monitors::Exercised,
    simulated_cluster::{Covered, Moments},
};

/// A batch of seeds to run.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The seeds.
    pub seeds: Range<u64>,
    /// This machine's zero-based index, and the number of machines that share the seeds.
    pub shard: (u64, u64),
    /// The number of threads.
    pub jobs: usize,
    /// The time after which no more seeds are started.
    pub within: Duration,
    /// The signal after which no more seeds are started.
    pub stop: Stop,
    /// The mutant that the nodes run, if any.
    pub mutant: Option<Mutant>,
    /// The monitors that judge each history.
    pub require: Vec<Guarantee>,
}

/// The aggregated results of a batch.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// The number of simulated clusters.
    pub clusters: u64,
    /// The total virtual time.
    pub lasted: Duration,
    /// The elapsed wall-clock time.
    pub took: Duration,
    /// The summed event and fault counters.
    pub counts: Counts,
    /// The number of faults that took effect, by nemesis name.
    pub faults: BTreeMap<&'static str, u64>,
    /// The use of each replication path during each nemesis's faults.
    pub covered: Covered,
    /// How much of each property that has excuses was judged.
    pub shares: Shares,
    /// How often each required monitor was exercised.
    pub exercised: Exercised,
    /// The failing seeds, with their failures.
    pub failures: Vec<(Seed, Failure)>,
    /// The range with which the same shard runs the seeds that were left out, if there are any.
    pub left: Option<Range<u64>>,
}

/// Identifies one simulated run: a seed and an optional fork.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Seed {
    /// The seed.
    pub number: u64,
    /// The fork, if any.
    pub fork: Option<Fork>,
}

/// A combination is rare if it occurs in at most one in this many runs.
const RARE_ONE_IN: u64 = 200;
/// The number of forks of a run with a rare combination.
const FORKS: u64 = 4;

/// Counts the runs in which each combination of nemesis and replication path occurred.
#[derive(Default)]
struct Seen {
    clusters: u64,
    combinations: BTreeMap<(&'static str, usize), u64>,
}

impl Seen {
    /// Records a run, and returns the start time of a rare combination in it, if any.
    fn rare(&mut self, moments: &Moments) -> Option<u64> {
        self.clusters += 1;
        let mut rare = None;
        for (combination, at_us) in moments {
            let count = self.combinations.entry(*combination).or_default();
            *count += 1;
            if *count * RARE_ONE_IN <= self.clusters {
                rare.get_or_insert(*at_us);
            }
        }
        rare
    }
}

/// The result of one run.
struct Result {
    seed: Seed,
    lasted: Duration,
    counts: Counts,
    faults: Vec<(&'static str, u64)>,
    covered: Covered,
    moments: Moments,
    shares: Shares,
    exercised: Exercised,
    failure: Option<Failure>,
}

/// Runs a batch, calling `on_progress` with the running summary after each cluster.
pub fn play_batch(batch: &Batch, mut on_progress: impl FnMut(&Summary)) -> Summary {
    let began = Instant::now();
    let mut summary = Summary::default();
    let (shard, shards) = batch.shard;
    let next = AtomicU64::new(batch.seeds.start + shard);
    let (sender, results) = mpsc::channel();
    let seen = Mutex::new(Seen::default());

    thread::scope(|scope| {
        for _ in 0..batch.jobs.max(1) {
            let sender = sender.clone();
            let next = &next;
            let seen = &seen;
            scope.spawn(move || {
                while began.elapsed() < batch.within && !batch.stop.is_requested() {
                    let seed = next.fetch_add(shards, Ordering::Relaxed);
                    if seed >= batch.seeds.end {
                        return;
                    }
                    let seed = Seed { number: seed, fork: None };
                    let result = play_seed(seed, batch);
                    let mut seen = seen.lock();
                    let rare = seen.rare(&result.moments);
                    drop(seen);
                    // The receiver outlives the workers, so sending cannot fail.
                    let _ = sender.send(result);
                    for number in 1..=FORKS {
                        let Some(from_us) = rare else { break };
                        let fork = Some(Fork { from_us, number });
                        let _ = sender.send(play_seed(Seed { fork, ..seed }, batch));
                    }
                }
            });
        }

        // The loop below ends only when every sender is gone.
        drop(sender);
        for result in results {
            summary.add(result);
            summary.took = began.elapsed();
            on_progress(&summary);
        }
    });

    summary.failures.sort_by_key(|(seed, _)| *seed);
    let next = next.into_inner();
    summary.left = (next < batch.seeds.end).then(|| next - shard..batch.seeds.end);
    summary
}

fn play_seed(seed: Seed, batch: &Batch) -> Result {
    let Played { lasted, counts, faults, covered, moments, shares, exercised, failure, .. } =
        play(&seed.scenario().requiring(&batch.require), batch.mutant);
    Result { seed, lasted, counts, faults, covered, moments, shares, exercised, failure }
}

impl Seed {
    /// Generates the scenario for this seed.
    pub fn scenario(self) -> Scenario {
        Scenario { fork: self.fork, ..Scenario::draw(self.number) }
    }
}

impl fmt::Display for Seed {
    /// Formats the arguments of `cartwheel simulate --seed`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.number)?;
        self.fork.iter().try_for_each(|fork| write!(f, " --fork {fork}"))
    }
}

impl Summary {
    fn add(&mut self, result: Result) {
        self.clusters += 1;
        self.lasted += result.lasted;
        self.counts = self.counts.and(result.counts);
        self.shares += result.shares;
        self.exercised.merge(result.exercised);
        for (name, count) in result.faults {
            *self.faults.entry(name).or_default() += count;
        }
        for (name, ways) in result.covered {
            let covered = self.covered.entry(name).or_default();
            covered.iter_mut().zip(ways).for_each(|(sum, new)| *sum += new);
        }
        self.failures.extend(result.failure.map(|failure| (result.seed, failure)));
    }

    /// Describes the combinations of nemesis and replication path that never occurred, and the
    /// judged shares that are too low. Small batches always have some.
    pub fn uncovered(&self) -> Vec<String> {
        let cells = drawn_nemeses().flat_map(|nemesis| {
            let covered = self.covered.get(nemesis.name).copied().unwrap_or_default();
            let empty = REPLICATION_PATHS.iter().zip(covered).filter(|(_, count)| *count == 0);
            // With the usual W = 2, a destroyed zone leaves no fault budget for corruption.
            let empty = empty.filter(|((way, _), _)| {
                nemesis.name != "zone-destroy" || *way != ReplicationPath::Recovered
            });
            empty.map(|((_, way), _)| format!("never seen: {way} during {}", nemesis.name))
        });
        cells.chain(self.shares.too_low()).collect()
    }

    /// Returns, for each kind of failure, the number of failing seeds and the lowest one.
    pub fn kinds(&self) -> BTreeMap<Kind, (u64, Seed)> {
        let mut kinds = BTreeMap::new();
        for (seed, failure) in &self.failures {
            let (count, first) = kinds.entry(failure.kind).or_insert((0, *seed));
            (*count, *first) = (*count + 1, (*first).min(*seed));
        }
        kinds
    }

    /// How many times faster than real time one thread was.
    pub fn speed(&self, jobs: usize) -> f64 {
        self.lasted.as_secs_f64() / self.took.as_secs_f64().max(0.001) / jobs.max(1) as f64
    }
}
