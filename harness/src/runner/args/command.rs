//! The shortest command that reproduces a campaign: the seed, the flags that differ from their
//! defaults, and the rate, whose default depends on the build. The flags come from the parsed
//! command line, so a new flag needs no code here.

use std::{ffi::OsString, ops::Range, path::Path};

use cartwheel_args::quoted;
use clap::{Arg, ArgMatches, Args as _, Command, FromArgMatches as _, parser::ValueSource};

use super::{CampaignArgs, CampaignSpec, flags::GENERATOR_FLAGS};

/// Flags that only affect the output.
const OUTPUT_FLAGS: [&str; 4] = ["store", "keep_data", "verbose", "skip_simulator"];
/// Flags whose values the harness replaces for each run.
const REPLACED_FLAGS: [&str; 6] = ["seed", "seeds", "on", "schedule", "rate", "replay"];
/// Flags whose defaults come from the file of `--schedule`.
const ADOPTED_FLAGS: [&str; 3] = ["nodes", "zones", "time_limit"];
/// Flags whose defaults come from the file of `--target`.
const TARGET_FLAGS: [&str; 3] = ["nodes", "workload", "nemesis"];
/// Flags whose defaults change with `--measure`, or that replace its faults.
const MEASURE_FLAGS: [&str; 4] = ["nodes", "strict_fraction", "nemesis", "fault_every"];

/// The part of the command line that is repeated as it was typed.
#[derive(Clone, Debug, Default)]
pub(super) struct Typed {
    /// The binary's name or relative path. An absolute path would not work on another machine.
    binary: Option<String>,
    /// All flags on the command line, whatever their values.
    pub(super) given: Vec<String>,
    words: Vec<String>,
    /// The words of those flags that a schedule file does not replace.
    beside_schedule: Vec<String>,
}

impl Typed {
    /// Reads the command line of a campaign, whose first word is the binary.
    pub(super) fn new(line: impl IntoIterator<Item = OsString>) -> Result<Self, clap::Error> {
        let mut line = line.into_iter();
        let binary = line.next().filter(|binary| Path::new(binary).is_relative());
        let binary = binary.map(|binary| binary.to_string_lossy().into_owned());

        let mut definition = definition();
        let matches = definition.try_get_matches_from_mut(line.skip_while(|w| w != "campaign"))?;
        let mut typed = Self { binary, ..Self::default() };
        for flag in definition.get_arguments() {
            let id = flag.get_id().as_str();
            let words = words_of(flag, &matches);
            typed.given.extend(words.first().cloned());
            if OUTPUT_FLAGS.contains(&id) || REPLACED_FLAGS.contains(&id) {
                continue;
            }
            // Schedule and target files and measurements have their own defaults.
            let is_always_needed = (matches.contains_id("schedule") && ADOPTED_FLAGS.contains(&id))
                || (matches.contains_id("target") && TARGET_FLAGS.contains(&id))
                || (matches.get_flag("measure") && MEASURE_FLAGS.contains(&id));
            if words.is_empty() || (!is_always_needed && is_default(&words)) {
                continue;
            }
            if !ADOPTED_FLAGS.contains(&id) && !GENERATOR_FLAGS.contains(&id) {
                typed.beside_schedule.extend(words.clone());
            }
            typed.words.extend(words);
        }
        Ok(typed)
    }

    /// Whether this flag was given, even with its default value.
    pub(super) fn is_given(&self, flag: &str) -> bool {
        self.given.iter().any(|given| given == flag)
    }

    /// Adds a flag to every command that repeats the campaign.
    pub(super) fn push(&mut self, flag: &str, value: String) {
        let words = [flag.to_owned(), value];
        self.beside_schedule.extend(words.clone());
        self.words.extend(words);
    }

    /// Returns a copy whose command lacks these flags, each of which takes one value.
    pub(super) fn without(&self, flags: &[&str]) -> Self {
        let mut typed = self.clone();
        while let Some(at) = typed.words.iter().position(|word| flags.contains(&word.as_str())) {
            typed.words.drain(at..at + 2);
        }
        typed
    }
}

impl CampaignSpec {
    /// Returns the flags that repeat the campaign with the faults of any `--schedule`.
    pub(crate) fn flags_beside_schedule(&self) -> Vec<String> {
        let mut flags = self.typed.beside_schedule.clone();
        if self.platform.is_simulated() {
            flags.extend(["--on", "simulator"].map(str::to_owned));
        }
        flags.extend(["--rate".to_owned(), self.rate().to_string()]);
        flags
    }

    /// Returns the command that reproduces the campaign with this seed.
    pub fn command(&self, seed: u64) -> String {
        self.command_with(&format!("--seed {seed}"))
    }

    /// Returns the command that runs the campaign with each of these seeds.
    pub(crate) fn series_command(&self, seeds: &Range<u64>) -> String {
        self.command_with(&format!("--seeds {seeds:?}"))
    }

    /// Returns the command with which another binary runs the campaign with this seed.
    pub(in crate::runner) fn command_of(&self, binary: &Path, seed: u64) -> String {
        self.with_arguments(quoted(&binary.to_string_lossy()), &format!("--seed {seed}"))
    }

    /// Returns the command that replays the paths of `name`, with `seeds` after that name.
    pub(in crate::runner) fn replay_command(&self, name: &str, seeds: &str) -> String {
        format!(
            "{} campaign --replay {}{seeds}{}",
            self.program(),
            quoted(name),
            self.typed_flags()
        )
    }

    fn command_with(&self, seeds: &str) -> String {
        self.with_arguments(self.program(), seeds)
    }

    fn program(&self) -> String {
        match self.mutant() {
            Some(_) if self.is_unoptimized => "cargo run --features mutants --".to_owned(),
            Some(_) => "cargo run --release --features mutants --".to_owned(),
            None => quoted(self.typed.binary.as_deref().unwrap_or("cartwheel")),
        }
    }

    fn typed_flags(&self) -> String {
        self.typed.words.iter().map(|word| format!(" {}", quoted(word))).collect()
    }

    fn with_arguments(&self, mut command: String, seeds: &str) -> String {
        command += &format!(" campaign {seeds}");
        if self.platform.is_simulated() {
            command += " --on simulator";
        }
        if let Some(path) = &self.args.schedule {
            command += &format!(" --schedule {}", quoted(&path.display().to_string()));
        }
        format!("{command}{} --rate {}", self.typed_flags(), self.rate())
    }
}

fn definition() -> Command {
    CampaignArgs::augment_args(Command::new("campaign"))
}

/// Returns the words that set a flag, or none if it was not given.
fn words_of(flag: &Arg, matches: &ArgMatches) -> Vec<String> {
    let id = flag.get_id().as_str();
    let is_given = matches.ids().any(|given| given == id)
        && matches.value_source(id) != Some(ValueSource::DefaultValue);
    let Some(long) = flag.get_long().filter(|_| is_given) else { return Vec::new() };
    let mut words = Vec::new();
    for value in matches.get_raw(id).into_iter().flatten() {
        words.push(format!("--{long}"));
        if flag.get_action().takes_values() {
            words.push(value.to_string_lossy().into_owned());
        }
    }
    words
}

/// Whether these words parse to the default arguments, however the value is spelled.
fn is_default(words: &[String]) -> bool {
    let parse = |words: &[String]| {
        let matches = definition().no_binary_name(true).try_get_matches_from(words).ok()?;
        CampaignArgs::from_arg_matches(&matches).ok()
    };
    parse(words) == parse(&[])
}
