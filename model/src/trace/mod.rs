//! Traces: a path of the data model in the form in which real nodes follow it.
//!
//! Each [`Step`] has the inputs that the model gave its replicas, and the [`Fact`]s that followed.
//! Reductions, duplicates and lost messages have been resolved by then. A trace begins with the
//! start of the nodes and the warm-up, and ends at rest, with a read of what has survived.

mod record;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use cartwheel_monitors::Guarantee;
use cartwheel_properties::id_of;
use cartwheel_protocol::{
    Config, Input,
    id::{Incarnation, NodeId},
    key::RecordKey,
    membership::ClusterTime,
    mutants::Mutant,
    object::{MergePolicy, Object},
    record::Stored,
    request::Response,
};
use rand::{SeedableRng as _, rngs::Xoshiro256PlusPlus, seq::IndexedRandom as _};

use crate::{
    counterexample::replay::{Replay, Scenario},
    explore::{Limits, Scheduler, Verdict, shortest},
    hashed::Hashed,
    presets::{ErrorMessage, Preset, Subject},
    property::Property,
    world::{
        client::{Op, write_name},
        host::Host,
        network::Packet,
        plan::setup::Setup,
    },
};

/// The most states in which the model looks for a violation that a saved path no longer shows.
const SEARCH_STATES: u64 = 100_000;

/// What a name on the command line stands for.
#[derive(Clone, Debug)]
pub enum Paths {
    /// The path of a replay file.
    Saved(Box<Replay>),
    /// The random paths through a preset, or through those of a subject.
    Random {
        /// The presets of which real nodes can follow every path.
        presets: Vec<Preset>,
        /// The names of the subject's other presets.
        skipped: Vec<String>,
    },
}

/// A path, from the start of the nodes to the final reads.
#[derive(Clone, Debug)]
pub struct Trace {
    /// The name of the preset.
    pub preset: String,
    /// The steps.
    pub steps: Vec<Step>,
    /// The clients' tasks that have begun.
    pub tasks: BTreeMap<Op, Task>,
    /// The name of the property that the path violates, a colon, and how it does.
    pub violation: Option<String>,
    /// Where a saved path ended early, because its next step no longer exists.
    pub ended_early: Option<String>,
    /// Why a saved path that no longer shows its violation is no evidence of a fix.
    pub doubt: Option<String>,
    /// Whether the owners must have converged by the final reads.
    pub has_converged: bool,
    /// Whether the network duplicates a message, so that a refused request may take effect.
    pub has_duplicates: bool,
    setup: Hashed<Setup>,
}

/// One action of the model, as it concerns the nodes.
#[derive(Clone, Debug, Default)]
pub struct Step {
    /// The step's number in its path, or its phase, and then the action in plain words.
    pub label: String,
    /// Whether it belongs to the path itself, and not to what precedes or follows it.
    pub is_on_path: bool,
    /// The task to which the step's request belongs. A request without one is a final read.
    pub task: Option<Op>,
    /// What the nodes do, in order.
    pub orders: Vec<(NodeId, Order)>,
    /// What must follow.
    pub facts: Vec<Fact>,
}

/// What a node does.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "most orders are inputs")]
pub enum Order {
    /// Its process starts.
    Start(Incarnation, Arc<Config>),
    /// Its replica takes an input other than [`Input::Synced`].
    Input(Input),
    /// Its oldest unsynced batch becomes durable.
    Sync,
    /// Its process crashes, and this many unsynced batches survive.
    Crash(u8),
    /// It loses its disk.
    Wipe,
}

/// Something that has happened in a step, or is true of a running node after it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Fact {
    /// A message was sent.
    Sent(Packet),
    /// A node replied to its request with this number.
    Replied(NodeId, u64, Response),
    /// A record or a hint is durable.
    Durable(NodeId, RecordKey, Stored),
    /// A node has this many unsynced batches.
    Unsynced(NodeId, usize),
}

/// A client's task as an operation on a cart, whose items are named as by [`items`]. A put adds
/// its value, and removes those that its context covers.
#[derive(Clone, Debug)]
pub struct Task {
    /// The items that it adds.
    pub adds: Vec<String>,
    /// The items that it removes.
    pub removes: Vec<String>,
    /// The items that it removes or not, whatever its client is told.
    pub may_remove: Vec<String>,
}

impl Paths {
    /// Finds a subject or a preset by its name, or reads a preset or a replay file.
    pub fn find(name: &str) -> Result<Self, ErrorMessage> {
        if let Some(subject) = Subject::named(name) {
            return Self::random(subject.presets().cloned());
        }
        let text = Preset::text_of(name)?;
        if !Replay::has_title(&text) {
            return Self::random([Preset::from_text(name, &text, &[])?]);
        }
        Ok(Self::Saved(Replay::read(&text).map_err(|error| format!("{name}: {error}"))?.into()))
    }

    /// Returns the random paths of those presets that real nodes can follow, if there is any.
    pub fn random(candidates: impl IntoIterator<Item = Preset>) -> Result<Self, ErrorMessage> {
        let mut presets = Vec::new();
        let mut skipped = Vec::new();
        let mut refusal = None;
        for preset in candidates {
            match record::check_all_paths(&preset) {
                Ok(()) => presets.push(preset),
                Err(why) => {
                    refusal.get_or_insert(why);
                    skipped.push(preset.name);
                }
            }
        }
        if presets.is_empty() {
            return Err(refusal.unwrap_or_else(|| "there is no preset".to_owned()));
        }
        Ok(Self::Random { presets, skipped })
    }

    /// Returns the mutant with which the model takes these paths.
    pub fn mutant(&self) -> Option<Mutant> {
        match self {
            Self::Saved(replay) => replay.scenario.mutant,
            Self::Random { .. } => None,
        }
    }

    /// Returns the saved path, or the random path of a seed. That depends only on its preset, which
    /// the seed also chooses.
    pub fn trace(&self, seed: u64) -> Result<Trace, ErrorMessage> {
        match self {
            Self::Saved(replay) => {
                let lines = replay.actions.iter().map(|(_, line)| line.as_str());
                let mut trace = Trace::of_lines(&replay.scenario, lines)?;
                if replay.expected.is_some() && trace.violation.is_none() {
                    trace.doubt = remaining_violation(&replay.scenario);
                }
                Ok(trace)
            }
            Self::Random { presets, .. } => {
                let preset = presets.choose(&mut Xoshiro256PlusPlus::seed_from_u64(seed));
                let preset = preset.ok_or("there is no preset")?;
                let mut scheduler = Scheduler::new(seed);
                record::trace(preset, None, &mut |world| scheduler.choose(world))
                    .map_err(|why| format!("seed {seed}: {why}"))
            }
        }
    }
}

/// Describes a violation that the model still finds in a scenario. A path also loses its violation
/// if its file is damaged, or if a change has only moved the bug.
fn remaining_violation(scenario: &Scenario) -> Option<String> {
    let limits = Limits { states: SEARCH_STATES, ..Limits::default() };
    let Verdict::Violated(found) = shortest(&scenario.preset.plan, scenario.mutant, limits).verdict
    else {
        return None;
    };
    let summary = found.summary(scenario);
    Some(format!("{summary} of another path, so save that with `cartwheel model check --save`"))
}

impl Trace {
    /// The cluster's time on every node.
    pub const TIME: ClusterTime = Host::TIME;

    /// Follows the lines of a replay file for as long as they name enabled actions.
    pub(crate) fn of_lines<'a>(
        scenario: &Scenario,
        lines: impl Iterator<Item = &'a str>,
    ) -> Result<Self, ErrorMessage> {
        let mutant = scenario.checked_mutant().map_err(|error| error.to_string())?;
        let mut lines = (1..).zip(lines);
        let mut ended_early = None;
        let trace = record::trace(&scenario.preset, mutant, &mut |world| {
            let (number, line) = lines.next()?;
            let action = world.enabled().into_iter().find(|action| world.line(*action) == line);
            if action.is_none() {
                ended_early = Some(format!("step {number} no longer exists: {line}"));
            }
            action
        })?;
        Ok(Self { ended_early, ..trace })
    }

    /// Returns the number of nodes.
    pub fn node_count(&self) -> usize {
        self.setup.nodes.len()
    }

    /// Returns the name by which counterexamples know a node.
    pub fn name(&self, node: NodeId) -> String {
        format!("n{}", self.setup.index(node) + 1)
    }

    /// Returns the guarantees whose monitors the preset requires.
    pub fn monitors(&self) -> impl Iterator<Item = Guarantee> {
        Guarantee::ALL.iter().copied().filter(|it| self.setup.plan.checks(Property::Monitored(*it)))
    }

    /// Whether the preset requires every read to see the acknowledged writes.
    pub fn needs_fresh_reads(&self) -> bool {
        self.setup.plan.checks(Property::ReadsSeeAcknowledgedWrites)
    }

    /// Returns how the copies of a key are merged.
    pub fn merge_policy(&self) -> MergePolicy {
        MergePolicy::of(&self.setup.bucket)
    }

    /// Describes the facts that only the model has, and those that only the nodes have.
    pub fn difference(&self, model: &[Fact], mut nodes: Vec<Fact>) -> Option<[Vec<String>; 2]> {
        let mut model = model.to_vec();
        model.retain(|fact| {
            let shared = nodes.iter().position(|other| other == fact);
            shared.map(|at| nodes.remove(at)).is_none()
        });
        // The notation of traces leaves some fields out.
        let looks_alike =
            model.iter().any(|fact| nodes.iter().any(|it| it.to_string() == fact.to_string()));
        let describe = |fact: &Fact| {
            if looks_alike { format!("{fact:?}") } else { self.setup.renamed(&fact.to_string()) }
        };
        let sides = [model, nodes].map(|facts| Vec::from_iter(facts.iter().map(describe)));
        sides.iter().any(|side| !side.is_empty()).then_some(sides)
    }
}

/// Returns the values or additions of an object, each by the name of the task that wrote it.
pub fn items(object: &Object) -> BTreeSet<String> {
    object.entries().iter().map(|(_, entry)| write_name(id_of(entry))).collect()
}

impl fmt::Display for Fact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sent(Packet { from, to, message }) => write!(f, "{from} sends {to} {message}"),
            Self::Replied(node, number, response) => {
                write!(f, "{node} replies to r{number}: {response}")
            }
            Self::Durable(node, key, record) => write!(f, "{node} stores {key} {record}"),
            Self::Unsynced(node, count) => write!(f, "unsynced commits of {node}: {count}"),
        }
    }
}
