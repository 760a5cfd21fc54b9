//! The protocol between `cargo verify` and its workers: one JSON value per line.
//!
//! A baseline's worker speaks the protocol of its own commit. Raise [`VERSION`] whenever these
//! types or the meaning of a digest change. The [`Catalogue`] and its request are exempt, because
//! no baseline is asked for it. So is a new kind of [`Job`], which an older baseline refuses.

use std::{
    collections::HashSet,
    fmt,
    hash::{DefaultHasher, Hasher},
    path::PathBuf,
    time::Duration,
};

use cartwheel_scenarios::{Exercised, Fork, Scenario, Seed};
use serde::{Deserialize, Serialize};

use crate::verdict::Failure;

/// The version of the protocol, which a worker prints as its first line.
pub(crate) const VERSION: &str = "cartwheel-verify worker 6";

/// A preset with its text, so that a baseline explores the same one whatever its own files say.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct PresetText {
    pub(crate) name: String,
    /// The lines by which a variant differs from the preset of that name; `text` includes them.
    #[serde(rename = "settings")]
    pub(crate) overrides: Vec<String>,
    pub(crate) text: String,
}

/// One deterministic exploration.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) enum Job {
    /// Every state of a preset, up to a limit.
    Exhaust { preset: PresetText, max_states: u64 },
    /// The states nearest to the start of a preset, breadth-first. Its steps are not recorded.
    Shallow { preset: PresetText, max_states: u64 },
    /// Random paths through a preset.
    Walk { preset: PresetText, seed: u64, steps: u64 },
    /// The path of a counterexample, as the index of each action among the enabled ones.
    Path { preset: PresetText, indices: Vec<usize> },
    /// The simulated cluster of a seed, judged also by the monitors with these names.
    Simulate { seed: u64, fork: Option<Fork>, require: Vec<String> },
    /// A saved or shrunk simulated cluster.
    Replay(Box<Scenario>),
    /// Every state of the atomic register's preset of this name. Its steps are not recorded.
    Atomic(String),
}

/// What a worker records about a job.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) enum Record {
    Nothing,
    /// One digest of all steps.
    Digest,
    /// The digest of each step.
    Steps,
    /// The text of the step with this index.
    Step(usize),
}

/// A request to a worker.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum Request {
    /// List the built-in presets for a change that concerns these subjects and these presets.
    List { subjects: Vec<String>, added: Vec<String>, changed: Vec<String> },
    /// Draw a preset.
    Draw { seed: u64, number: u64 },
    /// Run a job. An exhaustive search is cut short after `within`.
    Run { job: Job, record: Record, within: Duration },
    /// Shrink and explain a job that violates a property, and save its files in `directory`.
    Explain { job: Job, directory: PathBuf },
}

/// A line from a worker.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum Reply {
    /// The request is making progress, and another line follows.
    Progress,
    Listed(Catalogue),
    Drawn(PresetText),
    Ran(Outcome),
    /// The counterexample as text and as a job.
    Explained {
        text: String,
        job: Job,
    },
    /// The worker panicked.
    Panicked(Failure),
    /// The request could not be carried out, for example because a baseline cannot read a preset.
    Refused(String),
}

/// The built-in presets.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct Catalogue {
    /// All presets, for random paths. Those of the changed subjects come first.
    pub(crate) all: Vec<PresetText>,
    /// The exhaustive searches of the tiny presets in which two mechanisms and a fault meet.
    pub(crate) crossings: Vec<Job>,
    /// The bounded searches of the enumerated presets, the smallest cluster last.
    pub(crate) enumerated: Vec<Job>,
    /// The exhaustive searches of the changed subjects, each with its approximate number of states.
    pub(crate) focus: Vec<(Job, u64)>,
    /// Partial searches of those subjects' large presets, the largest last.
    pub(crate) probes: Vec<Job>,
    /// The searches of the other subjects, each with its approximate number of states.
    pub(crate) searches: Vec<(Job, u64)>,
    /// The bounded searches of the added and the small presets' variants, each with its cost.
    pub(crate) variants: Vec<(Job, u64)>,
    /// The presets that accept N = 3, with that override. Those of the changed subjects come last.
    pub(crate) three_owners: Vec<PresetText>,
    /// The names of the monitors that the changed presets require.
    pub(crate) monitors: Vec<String>,
}

/// The result of a job.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct Outcome {
    pub(crate) failure: Option<Failure>,
    /// The reason why the search of a preset shows less than it should.
    pub(crate) doubt: Option<String>,
    /// Whether a built-in preset has far more states than it declares, and so reached its limit.
    pub(crate) has_outgrown: bool,
    /// Whether the time ran out first.
    pub(crate) is_late: bool,
    /// The digest of all steps. A search that was cut short has none, because the point at which
    /// it stops depends on the core's internal state.
    pub(crate) digest: Option<u64>,
    /// The answer to [`Record::Steps`].
    pub(crate) steps: Vec<u64>,
    /// The answer to [`Record::Step`].
    pub(crate) description: Vec<String>,
    /// The virtual time of that step, in microseconds.
    pub(crate) described_at_us: u64,
    /// How much the monitors of a simulation have judged.
    pub(crate) exercised: Exercised,
}

impl Reply {
    /// Returns the error for a reply that does not answer its request.
    pub(crate) fn unexpected(self) -> anyhow::Error {
        if let Self::Refused(reason) = self {
            return anyhow::Error::msg(reason);
        }
        anyhow::anyhow!("unexpected reply from a worker: {self:?}")
    }
}

impl Job {
    /// Returns a hash that identifies the job.
    pub(crate) fn key(&self) -> anyhow::Result<u64> {
        let mut hasher = DefaultHasher::new();
        hasher.write(&serde_json::to_vec(self)?);
        Ok(hasher.finish())
    }

    /// Returns the preset, if the job explores the data model or the membership model.
    pub(crate) fn preset(&self) -> Option<&PresetText> {
        match self {
            Self::Exhaust { preset, .. }
            | Self::Shallow { preset, .. }
            | Self::Walk { preset, .. }
            | Self::Path { preset, .. } => Some(preset),
            Self::Simulate { .. } | Self::Replay(_) | Self::Atomic(_) => None,
        }
    }

    /// Returns the index of the first of `steps` that `others` lack. An exhaustive search counts
    /// as a set of steps: their order and number depend on the core's internal state.
    pub(crate) fn first_new_step(&self, steps: &[u64], others: &[u64]) -> Option<usize> {
        if let Self::Exhaust { .. } = self {
            let others: HashSet<&u64> = others.iter().collect();
            return steps.iter().position(|step| !others.contains(step));
        }
        (0..steps.len()).find(|index| others.get(*index) != Some(&steps[*index]))
    }
}

impl fmt::Display for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exhaust { preset, .. }
            | Self::Shallow { preset, .. }
            | Self::Walk { preset, .. }
            | Self::Path { preset, .. } => {
                write!(f, "preset {}", preset.name)?;
                preset.overrides.iter().try_for_each(|line| write!(f, " {line}"))
            }
            Self::Simulate { seed, fork, .. } => {
                write!(f, "simulator seed {}", Seed { number: *seed, fork: *fork })
            }
            Self::Replay(scenario) => write!(f, "simulator scenario {}", scenario.seed),
            Self::Atomic(name) => write!(f, "atomic preset {name}"),
        }
    }
}
