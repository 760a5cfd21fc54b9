//! Process runs: detects a cloned or rolled-back store by comparing its history with what peers
//! remember (rule I3).
//!
//! A node is its disk, and a disk can be copied, or put back to an earlier state. So a store lists
//! its runs with the number of durable commits at the end of each, and peers remember the last run
//! of every node. A run whose store does not list what a peer remembers has another past: the store
//! is *behind*. While another run of the same node answers, a newcomer waits: one of the two is a
//! copy, or the older process is still ending.

use alloc::{collections::BTreeMap, sync::Arc, vec::Vec};
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    id::{Incarnation, NodeId},
    rules::{Mutant, Rules},
};

/// One run of a node's process. A greater one is newer, or is known further.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Run {
    /// The number of the store's starts up to this one; zero where no run is known.
    pub start: u64,
    /// The incarnation of the run.
    pub incarnation: Incarnation,
    /// The store's durable commits, of all runs, by the end of this one or so far.
    pub commits: u64,
}

/// A run of a node, and where it was reached.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Sighting {
    /// The node.
    pub node: NodeId,
    /// Its run.
    pub run: Run,
    /// The address that it told.
    pub address: Arc<str>,
}

/// The last run that is known of each node.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Sightings(BTreeMap<NodeId, Sighting>);

/// The runs that a store lists, oldest first: the newest [`Past::MAX`].
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Past(Vec<Run>);

/// The answer of whoever was asked about a node that is about to run.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Testimony {
    /// The node that answers, its run, and the address where it was asked.
    pub from: Sighting,
    /// Whether it waits itself, and serves nothing yet.
    pub waits: bool,
    /// The last run that it knows of the node in question.
    pub knows: Option<Sighting>,
}

/// What a node that is about to run may do.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Claim {
    /// Nobody objects: it may serve.
    Free,
    /// Another run of the same node answers: it waits.
    Held(Sighting),
    /// Its store lacks this run, or what this run had committed: it serves nothing.
    Behind(Sighting),
}

impl Run {
    /// The run of a node of which none is known.
    pub const UNKNOWN: Self = Self { start: 0, incarnation: Incarnation(0), commits: 0 };

    /// Whether this run began after the other, or beside it where this one takes precedence.
    pub fn follows(&self, other: &Self) -> bool {
        (self.start, self.incarnation) > (other.start, other.incarnation)
    }
}

impl Past {
    /// The number of runs that a store remembers.
    pub const MAX: usize = 16;

    /// The past with these runs; `None` if their numbers do not ascend, or they are too many.
    pub fn new(runs: Vec<Run>) -> Option<Self> {
        let ascends = runs.is_sorted_by(|a, b| a.start < b.start);
        (ascends && runs.len() <= Self::MAX).then_some(Self(runs))
    }

    /// The runs, oldest first.
    pub fn runs(&self) -> &[Run] {
        &self.0
    }

    /// The newest run.
    pub fn last(&self) -> Run {
        self.0.last().copied().unwrap_or(Run::UNKNOWN)
    }

    /// This past with the newest run as far as `commits`.
    #[must_use]
    pub fn as_far_as(&self, commits: u64) -> Self {
        let mut runs = self.0.clone();
        if let Some(last) = runs.last_mut() {
            last.commits = last.commits.max(commits);
        }
        Self(runs)
    }

    /// This past with one more run, which finds so many `commits` in the store.
    #[must_use]
    pub fn begin(&self, incarnation: Incarnation, commits: u64) -> Self {
        let mut runs = self.0.clone();
        if let Some(last) = runs.last_mut() {
            // What a crash did not leave was never told either.
            last.commits = last.commits.max(commits);
        }
        runs.push(Run { start: self.last().start + 1, incarnation, commits });
        let oldest = runs.len().saturating_sub(Self::MAX);
        Self(runs.split_off(oldest))
    }

    /// Whether a store with this past has all that the run had made durable when it was last heard
    /// of. A run that is older than all that are listed is believed.
    pub fn holds(&self, known: &Run, rules: Rules) -> bool {
        if rules.mutant(Mutant::RolledBackKeepsIdentity) {
            return true;
        }
        match self.0.iter().find(|run| run.start == known.start) {
            Some(run) => run.incarnation == known.incarnation && run.commits >= known.commits,
            None => known.start < self.0.first().map_or(1, |oldest| oldest.start),
        }
    }

    /// The past of a store whose operator accepts that it lacks this run: a new one begins after
    /// it, and nobody can ask for an older one.
    #[must_use]
    pub fn begin_after(lost: &Run, incarnation: Incarnation, commits: u64) -> Self {
        Self(Vec::from([Run { start: lost.start + 1, incarnation, commits }]))
    }
}

impl Sightings {
    /// The last run that is known of a node.
    pub fn last(&self, node: NodeId) -> Option<&Sighting> {
        self.0.get(&node)
    }

    /// All runs, by node.
    pub fn iter(&self) -> impl Iterator<Item = &Sighting> {
        self.0.values()
    }

    /// Takes note of a run that others have taken, or of how far one is.
    pub fn learn(&mut self, sighting: Sighting) {
        match self.0.get_mut(&sighting.node) {
            Some(known) if known.run >= sighting.run => {}
            Some(known) => *known = sighting,
            None => drop(self.0.insert(sighting.node, sighting)),
        }
    }

    /// Takes the newest run of a node with this past.
    ///
    /// # Errors
    /// The last known run, which that past lacks: its store is behind (rule I3).
    pub fn take(
        &mut self,
        node: NodeId,
        address: &str,
        past: &Past,
        rules: Rules,
    ) -> Result<(), Sighting> {
        if let Some(known) = self.0.get(&node).filter(|known| !past.holds(&known.run, rules)) {
            return Err(known.clone());
        }
        self.learn(Sighting { node, run: past.last(), address: address.into() });
        Ok(())
    }

    /// Whether a newer run of the node is known than this one.
    pub fn is_outdated(&self, node: NodeId, run: &Run) -> bool {
        self.0.get(&node).is_some_and(|known| known.run.follows(run))
    }
}

impl FromIterator<Sighting> for Sightings {
    fn from_iter<I: IntoIterator<Item = Sighting>>(sightings: I) -> Self {
        let mut all = Self::default();
        sightings.into_iter().for_each(|sighting| all.learn(sighting));
        all
    }
}

/// Decides whether a node may serve in the newest run of its `past`, by what those say who
/// answered.
///
/// Whoever serves goes first. Of two that wait for each other the one whose store has been further
/// does.
pub fn judge(node: NodeId, past: &Past, heard: &[Testimony], rules: Rules) -> Claim {
    let mine = past.last();
    let rank = |run: &Run| (run.start, run.commits, run.incarnation);
    let holds = |other: &&Testimony| {
        let Sighting { node: who, run, .. } = &other.from;
        *who == node
            && run.incarnation != mine.incarnation
            && (!other.waits || rank(run) > rank(&mine))
    };
    if let Some(other) = heard.iter().find(holds) {
        return Claim::Held(other.from.clone());
    }
    let known = heard.iter().filter_map(|other| other.knows.as_ref());
    let lacking =
        known.filter(|known| !past.holds(&known.run, rules)).max_by_key(|known| known.run);
    lacking.map_or(Claim::Free, |known| Claim::Behind(known.clone()))
}

impl fmt::Display for Run {
    /// `start 7 (i1f) with 300 commits`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "start {} ({}) with {} commits", self.start, self.incarnation, self.commits)
    }
}

impl fmt::Display for Sighting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}, {}", self.node, self.address, self.run)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: NodeId = NodeId(1);
    const SOUND: Rules = Rules::sound();

    fn run(start: u64, incarnation: u64, commits: u64) -> Run {
        Run { start, incarnation: Incarnation(incarnation), commits }
    }

    /// A store that was started twice, with 10 and 20 commits by the end.
    fn twice() -> Past {
        Past::default().begin(Incarnation(1), 0).begin(Incarnation(2), 10).as_far_as(20)
    }

    fn sighting(node: u64, run: Run) -> Sighting {
        Sighting { node: NodeId(node), run, address: "host:1".into() }
    }

    fn peer(knows: Run) -> Testimony {
        Testimony {
            from: sighting(2, run(1, 99, 0)),
            waits: false,
            knows: Some(sighting(1, knows)),
        }
    }

    #[test]
    fn a_restart_holds_all_that_was_told_before_and_an_earlier_state_does_not() {
        let next = twice().begin(Incarnation(3), 25);
        for known in [run(1, 1, 10), run(2, 2, 20), run(2, 2, 25), Run::UNKNOWN] {
            assert!(next.holds(&known, SOUND), "{known}");
        }
        for known in [run(2, 2, 26), run(2, 7, 1), run(3, 9, 0), run(4, 4, 0)] {
            assert!(!next.holds(&known, SOUND), "{known}");
        }
    }

    #[test]
    fn who_is_behind_stays_so_however_often_it_starts() {
        let mut old = twice();
        let known = run(9, 9, 500);
        for start in 3..9 + Past::MAX as u64 {
            old = old.begin(Incarnation(100 + start), 20);
            assert_eq!(judge(ME, &old, &[peer(known)], SOUND), Claim::Behind(sighting(1, known)));
        }
        let accepted = Past::begin_after(&known, Incarnation(7), 20);
        assert_eq!(judge(ME, &accepted, &[peer(known)], SOUND), Claim::Free);
    }

    #[test]
    fn a_run_older_than_all_that_are_listed_is_believed() {
        let many = (0..40).fold(Past::default(), |past, at| past.begin(Incarnation(at), at));
        assert_eq!(many.runs().len(), Past::MAX);
        assert!(many.holds(&run(3, 77, 1_000), SOUND));
        assert!(!many.holds(&run(40, 77, 0), SOUND));
    }

    #[test]
    fn a_copy_waits_for_the_run_that_answers_and_a_node_does_not_wait_for_itself() {
        let copy = twice().begin(Incarnation(5), 20);
        let other = |waits, run| Testimony { from: sighting(1, run), waits, knows: None };
        let serving = other(false, run(3, 4, 90));
        let held = judge(ME, &copy, &[peer(run(3, 4, 90)), serving], SOUND);
        assert_eq!(held, Claim::Held(sighting(1, run(3, 4, 90))));
        let itself = other(true, copy.last());
        assert_eq!(judge(ME, &copy, &[itself], SOUND), Claim::Free);
    }

    #[test]
    fn of_two_that_wait_for_each_other_one_goes_first() {
        let one = twice().begin(Incarnation(5), 20);
        let two = twice().begin(Incarnation(6), 20);
        let waits =
            |past: &Past| Testimony { from: sighting(1, past.last()), waits: true, knows: None };
        let free = |me, other| judge(ME, me, &[waits(other)], SOUND) == Claim::Free;
        assert_eq!([free(&one, &two), free(&two, &one)], [false, true]);
    }
}
