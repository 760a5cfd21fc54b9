//! User-defined faults: the `[[fault]]` tables of `--faults` or of a target file, and the seeded
//! schedule that is drawn from them.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, ensure};
use cartwheel_args::{duration_in, format_duration};
use cartwheel_campaign::{
    fault::{CommandFault, Fault, NodeNumber},
    schedule::{Act, Planned, Schedule},
};
use cartwheel_environment::rng::Rng;
use serde::{Deserialize, Deserializer, de::Error as _};

/// The stream of the seed that the schedule is drawn from.
const STREAM: u64 = 0xc0aa_a2d5;

/// The user's faults. The default has none.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(try_from = "Vec<Definition>")]
pub struct FaultFile {
    faults: Vec<Definition>,
}

/// The file of `--faults`, which has nothing but the tables.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    fault: FaultFile,
}

/// One `[[fault]]` of the file.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Definition {
    pub(super) name: String,
    /// The shell command that injects the fault.
    pub(super) begin: String,
    /// The shell command that heals it. It also runs after `begin` has failed.
    pub(super) heal: String,
    #[serde(default)]
    scope: Scope,
    /// The time from the start of `begin` to the start of `heal`.
    #[serde(default = "seconds::<5>", deserialize_with = "duration")]
    duration: Duration,
    /// The time limit of each command.
    #[serde(default = "seconds::<60>", deserialize_with = "duration")]
    pub(super) timeout: Duration,
}

/// What a fault disturbs.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(rename_all = "lowercase")]
enum Scope {
    /// One node, which the schedule chooses.
    #[default]
    Node,
    /// Any number of nodes.
    Cluster,
}

fn seconds<const N: u64>() -> Duration {
    Duration::from_secs(N)
}

fn duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    duration_in("100ms", "1h")(&String::deserialize(deserializer)?).map_err(D::Error::custom)
}

impl TryFrom<Vec<Definition>> for FaultFile {
    type Error = anyhow::Error;

    fn try_from(faults: Vec<Definition>) -> anyhow::Result<Self> {
        ensure!(!faults.is_empty(), "it has no [[fault]]");
        for (at, Definition { name, begin, heal, .. }) in faults.iter().enumerate() {
            let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '-';
            ensure!(
                !name.is_empty() && name.chars().all(is_plain),
                "the name '{name}' must consist of letters, digits and -"
            );
            let is_unique = faults[..at].iter().all(|other| other.name != *name);
            ensure!(is_unique, "two faults have the name '{name}'");
            ensure!(
                !begin.trim().is_empty() && !heal.trim().is_empty(),
                "'{name}' needs a command for both begin and heal"
            );
        }
        Ok(Self { faults })
    }
}

impl FaultFile {
    /// Reads and validates a file.
    ///
    /// # Errors
    /// The file is unreadable, is not of the expected form, or defines no fault.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        Self::parse(&cartwheel_text::read_toml(path)?)
    }

    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        Ok(toml::from_str::<Document>(text)?.fault)
    }

    /// Whether there are no faults.
    pub fn is_empty(&self) -> bool {
        self.faults.is_empty()
    }

    /// Returns the fault with this name.
    ///
    /// # Errors
    /// There is none.
    pub(super) fn definition(&self, name: &str) -> anyhow::Result<&Definition> {
        let found = self.faults.iter().find(|definition| definition.name == name);
        found.with_context(|| format!("the fault '{name}' is not defined"))
    }

    /// Checks the user-defined faults of a schedule.
    ///
    /// # Errors
    /// One is not defined, names no node or too many for its scope, or overlaps another.
    pub fn check(&self, schedule: &Schedule) -> anyhow::Result<()> {
        let mut active = None;
        for timed in schedule.acts() {
            if let Act::End(id) = timed.act {
                active.take_if(|active| *active == id);
            } else if let Act::Begin(id) = timed.act
                && let Fault::Command(CommandFault { name, nodes }) = &schedule.faults[id].fault
            {
                let number = id + 1;
                let may_name_several = self.definition(name)?.scope == Scope::Cluster;
                ensure!(
                    nodes.len() == 1 || (may_name_several && !nodes.is_empty()),
                    "fault {number} must name one node, or several if '{name}' has scope `cluster`"
                );
                let is_alone = active.replace(id).is_none();
                ensure!(
                    is_alone,
                    "fault {number} overlaps another command; they run one at a time"
                );
            }
        }
        Ok(())
    }

    /// Returns the longest time that running each fault once may take, with a mean `pause` before
    /// each.
    pub fn longest_round(&self, pause: Duration) -> Duration {
        self.faults.iter().map(|definition| pause * 3 / 2 + definition.duration).sum()
    }

    /// Draws the faults of a seed. They never overlap, and the mean pause before each is `pause`.
    /// Every fault has its turn before any is repeated.
    ///
    /// # Errors
    /// `time_limit` is too short for each fault to run once.
    pub fn schedule(
        &self,
        seed: u64,
        nodes: &[NodeNumber],
        pause: Duration,
        time_limit: Duration,
    ) -> anyhow::Result<Vec<Planned>> {
        let longest_round = self.longest_round(pause);
        ensure!(
            longest_round <= time_limit,
            "running each fault once may take {}; raise --time-limit or lower --fault-every",
            format_duration(longest_round)
        );

        let pause_ms = pause.as_millis() as u64;
        let mut rng = Rng::of(seed, STREAM);
        let mut planned = Vec::new();
        let mut round: Vec<&Definition> = Vec::new();
        let mut at_ms = 0;

        loop {
            if round.is_empty() {
                round.extend(&self.faults);
                rng.shuffle(&mut round);
            }
            let Some(definition) = round.pop() else { return Ok(planned) };
            at_ms += rng.between(pause_ms / 2, pause_ms * 3 / 2);
            let for_ms = definition.duration.as_millis() as u64;
            if Duration::from_millis(at_ms + for_ms) > time_limit {
                return Ok(planned);
            }

            let nodes = match definition.scope {
                Scope::Node => rng.pick(nodes).copied().into_iter().collect(),
                Scope::Cluster => nodes.to_vec(),
            };
            let fault = Fault::Command(CommandFault { name: definition.name.clone(), nodes });
            planned.push(Planned::new(at_ms, for_ms, fault));
            at_ms += for_ms;
        }
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_checker::writable::is_known_fault;

    use super::*;

    const STOP: &str = "[[fault]]\nname = 'stop'\nbegin = 'a'\nheal = 'b'\n";
    const NODES: [NodeNumber; 3] = [NodeNumber(0), NodeNumber(1), NodeNumber(2)];

    #[test]
    fn invalid_files_are_rejected_with_the_reason() {
        let cases = [
            (String::new(), "missing field `fault`"),
            ("fault = []".to_owned(), "no [[fault]]"),
            (STOP.replace("heal = 'b'", ""), "missing field `heal`"),
            (STOP.replace("'b'", "' '"), "both begin and heal"),
            (STOP.replace("stop", "a b"), "letters, digits"),
            (STOP.repeat(2), "two faults have the name 'stop'"),
            (format!("{STOP}lasts = '1s'"), "unknown field `lasts`"),
            (format!("{STOP}duration = '5'"), "duration"),
            (format!("{STOP}scope = 'zone'"), "`node` or `cluster`"),
        ];
        for (text, reason) in cases {
            let error = FaultFile::parse(&text).expect_err(&text).to_string();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }

    #[test]
    fn schedules_that_cannot_run_are_rejected_with_the_reason() {
        let both = format!("{STOP}{}scope = 'cluster'", STOP.replace("stop", "cut"));
        let file = FaultFile::parse(&both).expect("a valid file");
        let planned = |at_ms, name: &str, count: usize| {
            let fault = CommandFault { name: name.to_owned(), nodes: NODES[..count].to_vec() };
            Planned::new(at_ms, 100, Fault::Command(fault))
        };
        let check = |second| {
            let faults = vec![planned(0, "stop", 1), second];
            let quiet_at_ms = Vec::new();
            file.check(&Schedule {
                version: cartwheel_campaign::schedule::Version,
                seed: 1,
                nodes: 3,
                zones: 1,
                time_limit_ms: 200,
                faults,
                quiet_at_ms,
            })
        };
        check(planned(100, "cut", 3)).expect("it follows the first");
        for (second, reason) in [
            (planned(99, "cut", 3), "fault 2 overlaps"),
            (planned(100, "cut", 0), "must name one node"),
            (planned(100, "stop", 2), "must name one node"),
            (planned(100, "other", 1), "not defined"),
        ] {
            let error = check(second).expect_err(reason).to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn schedules_are_seeded_complete_and_without_overlaps() {
        let both = format!("{STOP}{}scope = 'cluster'", STOP.replace("stop", "cut"));
        let file = FaultFile::parse(&both).expect("a valid file");
        let draw = |seed, limit| file.schedule(seed, &NODES, seconds::<2>(), limit);
        for seed in 0..50 {
            let planned = draw(seed, seconds::<16>()).expect("both fit");
            assert_eq!(planned, draw(seed, seconds::<16>()).expect("both fit"));
            let mut sizes: Vec<_> = planned.iter().map(|one| one.fault.nodes().len()).collect();
            sizes.sort_unstable();
            assert_eq!(sizes, [1, 3], "seed {seed}");
            assert!(planned[0].at_ms + planned[0].for_ms < planned[1].at_ms, "seed {seed}");
            let events = planned[0].fault.events();
            assert!(is_known_fault(events.begin, events.end));
        }
        assert_ne!(draw(1, seconds::<60>()).ok(), draw(2, seconds::<60>()).ok());
        let error = draw(1, seconds::<15>()).expect_err("too short").to_string();
        assert!(error.contains("16s"), "{error}");
    }
}
