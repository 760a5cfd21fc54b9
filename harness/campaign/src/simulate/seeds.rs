//! Batches of seeds, run on several threads.
//!
//! When a run shows a rare combination of a fault and a replication path, it is forked at that
//! point and continued a few more times with different random numbers.

use std::{
    collections::BTreeMap,
    fmt,
    ops::Range,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

use cartwheel_simulator::{
    Counts, WAYS,
    protocol::{Way, rules::Rules},
};

use super::{Failure, Fork, Kind, Played, Scenario, play};
use crate::{
    fault::{NEMESES, Need},
    simulate::cluster::{Covered, Moments},
};

/// Seeds to play.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The seeds.
    pub seeds: Range<u64>,
    /// Of so many machines that share the seeds, which one this is, from zero.
    pub shard: (u64, u64),
    /// The number of threads.
    pub jobs: usize,
    /// The time after which no further seed begins.
    pub within: Duration,
    /// The rules that nodes keep.
    pub rules: Rules,
}

/// What became of a batch.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// The number of clusters that were played.
    pub clusters: u64,
    /// The virtual time that has passed in all of them.
    pub lasted: Duration,
    /// The time that it took.
    pub took: Duration,
    /// What has happened in all of them.
    pub counts: Counts,
    /// How many faults of each nemesis changed something, by its name.
    pub faults: BTreeMap<&'static str, u64>,
    /// How many copies took each way while a nemesis was at work.
    pub covered: Covered,
    /// The seeds that failed, and how.
    pub failures: Vec<(Seed, Failure)>,
}

/// What stands for a cluster: a seed, and another future if it has one.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Seed {
    /// The seed.
    pub number: u64,
    /// The future.
    pub future: Option<Fork>,
}

/// One in so many clusters is rare.
const RARE: u64 = 200;
/// The number of other futures in which a rare cluster goes on.
const FUTURES: u64 = 4;

/// How many clusters have shown each meeting of a nemesis and a way of copies.
#[derive(Default)]
struct Seen {
    clusters: u64,
    meetings: BTreeMap<(&'static str, usize), u64>,
}

impl Seen {
    /// Takes note of a cluster. Returns the moment at which something rare began in it.
    fn rare(&mut self, moments: &Moments) -> Option<u64> {
        self.clusters += 1;
        let mut rare = None;
        for (meeting, at_us) in moments {
            let count = self.meetings.entry(*meeting).or_default();
            *count += 1;
            if *count * RARE <= self.clusters {
                rare.get_or_insert(*at_us);
            }
        }
        rare
    }
}

/// One cluster that was played.
struct Result {
    seed: Seed,
    lasted: Duration,
    counts: Counts,
    faults: Vec<(&'static str, u64)>,
    covered: Covered,
    moments: Moments,
    failure: Option<Failure>,
}

/// Plays a batch. `on_progress` is given the summary so far after each cluster.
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
                while began.elapsed() < batch.within {
                    let seed = next.fetch_add(shards, Ordering::Relaxed);
                    if seed >= batch.seeds.end {
                        return;
                    }
                    let seed = Seed { number: seed, future: None };
                    let result = play_seed(seed, batch.rules);
                    let mut seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
                    let rare = seen.rare(&result.moments);
                    drop(seen);
                    // Who gives results out lives as long as this does.
                    let _ = sender.send(result);
                    for number in 1..=FUTURES {
                        let Some(from_us) = rare else { break };
                        let future = Some(Fork { from_us, number });
                        let _ = sender.send(play_seed(Seed { future, ..seed }, batch.rules));
                    }
                }
            });
        }
        drop(sender);
        for result in results {
            summary.add(result);
            summary.took = began.elapsed();
            on_progress(&summary);
        }
    });
    summary.failures.sort_by_key(|(seed, _)| *seed);
    summary
}

fn play_seed(seed: Seed, rules: Rules) -> Result {
    let Played { lasted, counts, faults, covered, moments, failure, .. } =
        play(&seed.scenario(), rules);
    Result { seed, lasted, counts, faults, covered, moments, failure }
}

impl Seed {
    /// The scenario that it stands for.
    pub fn scenario(self) -> Scenario {
        Scenario { future: self.future, ..Scenario::draw(self.number) }
    }
}

impl fmt::Display for Seed {
    /// As `cartwheel simulate --seed` takes it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.number)?;
        self.future.iter().try_for_each(|future| write!(f, " --future {future}"))
    }
}

impl Summary {
    fn add(&mut self, result: Result) {
        self.clusters += 1;
        self.lasted += result.lasted;
        self.counts = self.counts.and(result.counts);
        for (name, count) in result.faults {
            *self.faults.entry(name).or_default() += count;
        }
        for (name, ways) in result.covered {
            let covered = self.covered.entry(name).or_default();
            covered.iter_mut().zip(ways).for_each(|(sum, new)| *sum += new);
        }
        self.failures.extend(result.failure.map(|failure| (result.seed, failure)));
    }

    /// The combinations of a nemesis and a way of copies that were never seen. With few clusters
    /// there are always some.
    pub fn uncovered(&self) -> Vec<String> {
        let nemeses = NEMESES.iter().filter(|nemesis| !nemesis.needs(Need::Processes));
        let nemeses = nemeses.filter(|nemesis| !nemesis.needs(Need::LoopDevices));
        let cells = nemeses.flat_map(|nemesis| {
            let covered = self.covered.get(nemesis.name).copied().unwrap_or_default();
            let empty = WAYS.iter().zip(covered).filter(|(_, count)| *count == 0);
            // A zone is destroyed only once everything that was damaged is repaired.
            let empty = empty
                .filter(|((way, _), _)| nemesis.name != "zone-destroy" || *way != Way::Recovered);
            empty.map(|((_, way), _)| format!("{way} during {}", nemesis.name))
        });
        cells.collect()
    }

    /// The kinds of failures, each with the number of seeds and the first of them.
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
