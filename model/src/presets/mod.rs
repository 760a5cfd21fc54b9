//! Presets: short text files that each describe a cluster small enough to check exhaustively.
//!
//! ```text
//! why: An owner responds after its fallback: together they count as one copy.
//! owners: 2
//! fallbacks: 1
//! client: put at n1
//! replica-timeout: 1
//! handoff: 1
//! crash: 1
//! shows: w is met by a fallback
//! ```
//!
//! `docs/reference/presets.md` documents the format. The files in `model/presets`, which has a
//! directory for each [`Subject`], must pass, and those in `model/examples` fail on purpose. Both
//! are compiled into the binary, while most of `crossings` and the nightly subject `fault-pairs`
//! are generated. `check` also accepts the path of any other file. [`drawn`] generates random
//! presets, and [`enumerated`] lists all of the smallest ones.

mod crossings;
pub mod drawn;
pub mod enumerated;
mod fault_pairs;
mod files;
mod overrides;
mod read;
mod tasks;
mod validate;
mod write;

use std::{io, sync::LazyLock};

pub use self::files::Subject;
use crate::{
    budget::Budget,
    decrees::DecreePlan,
    observer::{Witness, Witnesses},
    property::Property,
    suggest::suggest,
    text::read_file,
    world::{client::Op, plan::WorldPlan},
};

/// A cluster to explore, with its purpose and its required witnesses.
#[derive(Clone, Debug)]
pub struct Preset {
    /// Its name on the command line, or the path of its file.
    pub name: String,
    /// The purpose of the preset, in one sentence.
    pub why: String,
    /// The cluster.
    pub plan: Plan,
    /// The witnesses that must occur, or the exploration is vacuous.
    pub shows: Vec<Witness>,
    /// The budgets that only a wrong core can spend. All others must be spent on some path.
    idle: Vec<Budget>,
    /// The budgets from the command line, which even a drawn preset must spend.
    requested: Vec<Budget>,
    /// Whether it was drawn or enumerated, so that it may have useless budgets and tasks.
    is_drawn: bool,
    /// The property that it violates on purpose, if it is an example.
    pub expects: Option<Property>,
    /// The approximate number of states, if known. Small presets are explored first.
    pub states: Option<u64>,
    /// The `--set` overrides from the command line.
    pub overrides: Vec<String>,
    text: String,
}

/// A plan for the data model or the membership model.
#[derive(Clone, Debug)]
pub enum Plan {
    /// Replicas serve clients, and the plan prescribes the layout changes.
    World(Box<WorldPlan>),
    /// Members that vote on layouts.
    Decrees(DecreePlan),
}

/// The reason why a preset cannot be read, as a sentence.
pub type ErrorMessage = String;

static ALL: LazyLock<Vec<Preset>> = LazyLock::new(|| {
    let texts = Subject::all().iter().flat_map(Subject::texts);
    texts.map(|(name, text)| read_built_in(name, text)).collect()
});
static NIGHTLY: LazyLock<Vec<Preset>> = LazyLock::new(|| {
    fault_pairs::texts().map(|(name, text)| read_built_in(&name, text.as_bytes())).collect()
});
static ENUMERATED: LazyLock<Vec<Preset>> = LazyLock::new(|| {
    let texts = (1..).zip(enumerated::texts());
    texts
        .map(|(at, text)| read_built_in(&format!("{}{at}", enumerated::PREFIX), text.as_bytes()))
        .collect()
});
static EXAMPLES: LazyLock<Vec<Preset>> =
    LazyLock::new(|| files::examples().map(|(name, text)| read_built_in(name, text)).collect());

/// Returns the `states` line of a generated preset, from a list of `NAME: STATES` lines.
fn declared_states(sizes: &str, name: &str) -> Option<String> {
    let sizes = decode_built_in(sizes.as_bytes());
    let lines = read::lines(&sizes, &[]).unwrap_or_else(|message| panic!("states: {message}"));
    let line = lines.iter().find(|line| line.key == name)?;
    Some(format!("states: {}", line.value))
}

/// Returns the text of a file that is compiled in, which may have a byte-order mark.
fn decode_built_in(file: &[u8]) -> String {
    cartwheel_text::decode(file).expect("a built-in file is text")
}

fn read_built_in(name: &str, text: &[u8]) -> Preset {
    Preset::read(name, &decode_built_in(text), &[])
        .unwrap_or_else(|message| panic!("{name}: {message}"))
}

/// The largest number of states of presets that every test run explores.
const MAX_QUICK_STATES: u64 = 20_000;

impl Preset {
    /// The presets of all subjects but the nightly one. All properties must hold in them.
    pub fn all() -> &'static [Self] {
        &ALL
    }

    /// The presets of [`Subject::NIGHTLY`], which are large and are checked only by name.
    pub fn nightly() -> &'static [Self] {
        &NIGHTLY
    }

    /// The built-in presets that violate a property on purpose, because of their configuration.
    pub fn examples() -> &'static [Self] {
        &EXAMPLES
    }

    /// The [`enumerated`] presets. All properties must hold in them.
    pub fn enumerated() -> &'static [Self] {
        &ENUMERATED
    }

    fn built_in() -> impl Iterator<Item = &'static Self> {
        Self::all().iter().chain(Self::nightly()).chain(Self::examples())
    }

    /// The built-in preset or example of that name.
    pub fn named(name: &str) -> Option<&'static Self> {
        if name.starts_with(enumerated::PREFIX) {
            return Self::enumerated().iter().find(|preset| preset.name == name);
        }
        Self::built_in().find(|preset| preset.name == name)
    }

    /// The preset of that name, or in the file at that path, with further lines such as `crash=2`.
    pub fn find(name: &str, overrides: &[String]) -> Result<Self, ErrorMessage> {
        Self::from_text(name, &Self::text_of(name)?, overrides)
    }

    /// Returns the text of the built-in preset of that name, or else of the file at that path.
    pub(crate) fn text_of(name: &str) -> Result<String, ErrorMessage> {
        match Self::named(name) {
            Some(known) => Ok(known.text.clone()),
            None => read_file(name).map_err(|error| unreadable(name, &error)),
        }
    }

    /// Parses and validates what a person wrote. Only generated text may override its own lines.
    pub(crate) fn from_text(
        name: &str,
        text: &str,
        overrides: &[String],
    ) -> Result<Self, ErrorMessage> {
        read::lines(text, overrides)
            .and_then(|lines| read::refuse_repeated(&lines))
            .and_then(|()| Self::checked(name, text, overrides))
            .map_err(|message| format!("{name}: {message}"))
    }

    /// Parses and validates a preset.
    pub(crate) fn checked(
        name: &str,
        text: &str,
        overrides: &[String],
    ) -> Result<Self, ErrorMessage> {
        let preset = Self::read(name, text, overrides)?;
        // If the warm-up of a built-in preset no longer finishes, the search must show the core's
        // bug.
        let was_explored = overrides.is_empty()
            && Self::named(name).is_some_and(|it| it.states.is_some() || it.is_enumerated());
        validate::validate(&preset.plan, &read::lines(text, overrides)?, was_explored)?;
        Ok(preset)
    }

    /// Returns the path of the file that declares its number of states, and the key of that line.
    /// The path of a built-in preset is relative to the repository.
    pub(crate) fn states_line(&self) -> (String, &str) {
        let name = &self.name;
        if crossings::TEXTS.iter().any(|(generated, _)| generated == name) {
            return (crossings::STATES_PATH.into(), name);
        }
        let is_among = |presets: &[Self]| presets.iter().any(|preset| preset.name == *name);
        let path = match Subject::of(name) {
            Some(subject) => format!("model/presets/{}/{name}.preset", subject.name),
            None if is_among(Self::nightly()) => return (fault_pairs::STATES_PATH.into(), name),
            None if is_among(Self::examples()) => format!("model/examples/{name}.preset"),
            None => name.clone(),
        };
        (path, "states")
    }

    /// The text of its file.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// The lines of its file, followed by those of the command line.
    fn lines(&self) -> Vec<read::Line<'_>> {
        read::lines(&self.text, &self.overrides).expect("the preset was read from these lines")
    }

    /// Returns the value of the last line with this key.
    pub(crate) fn line(&self, key: &str) -> Option<&str> {
        self.lines().iter().rfind(|line| line.key == key).map(|line| line.value)
    }

    /// Returns the values of all lines with this key.
    pub(crate) fn values(&self, key: &str) -> impl Iterator<Item = &str> {
        self.lines().into_iter().filter(move |line| line.key == key).map(|line| line.value)
    }

    /// The comment lines at the top of its file.
    pub(crate) fn introduction(&self) -> impl Iterator<Item = &str> {
        let lines = self.text.trim_start().lines();
        lines.map_while(|line| line.trim_start().strip_prefix('#')).map(str::trim)
    }

    /// Returns the properties that the preset checks.
    pub fn properties(&self) -> Vec<Property> {
        match &self.plan {
            Plan::World(plan) => {
                let mut checked = Property::WITH_MONITORS.to_vec();
                checked.retain(|property| plan.checks(*property));
                checked
            }
            Plan::Decrees(_) => Property::OF_DECREES.to_vec(),
        }
    }

    /// Returns what makes a complete search vacuous: each `shows` event that did not occur, each
    /// `require` property that was not exercised, each budget or task that no path used, and the
    /// lack of any exercised property. It leaves out what the user's overrides have switched off.
    pub fn missing(&self, seen: &Witnesses) -> Vec<String> {
        let is_waived = self.has_switched_off();
        let mut missing = self.unseen(seen, |is_requested| is_requested || !is_waived);

        let mut required = self.properties();
        required.retain(|it| it.is_opt_in() && !seen.exercised().contains(*it));
        missing.extend(required.iter().map(|property| format!("the premise of `{property}`")));
        if self.exercises_nothing(seen) {
            missing.push("a step that exercises a property".into());
        }
        missing
    }

    /// Returns what the file expects and did not happen, if the command line has switched something
    /// off. The file's author did not plan for that, so it is only a note.
    pub(crate) fn waived(&self, seen: &Witnesses) -> Vec<String> {
        let is_waived = self.has_switched_off();
        self.unseen(seen, |is_requested| is_waived && !is_requested)
    }

    /// Whether no property was exercised, apart from those that a layout meets by merely existing.
    fn exercises_nothing(&self, seen: &Witnesses) -> bool {
        let mut properties = self.properties();
        if matches!(&self.plan, Plan::World(plan) if plan.decrees.is_empty()) {
            let of_layouts = [Property::OwnersAreDistinct, Property::OwnersSpanZones];
            properties.retain(|property| !of_layouts.contains(property));
        }
        properties.iter().all(|property| !seen.exercised().contains(*property))
    }

    /// Says what to do if something is [missing](Self::missing).
    pub fn advice_if_vacuous(&self, seen: &Witnesses) -> String {
        if self.exercises_nothing(seen) {
            let example = match self.plan {
                Plan::World(_) => "`client: put at n1`",
                Plan::Decrees(_) => "`change: n1` and `propose: 1`",
            };
            return format!("give the cluster something to do, such as {example}");
        }
        let file = match self.states_line() {
            (path, "states") => path,
            _ => "its generator in model/src/presets/".to_owned(),
        };
        format!(
            "if that is intended, edit {file}: add the line `idle: BUDGET` for an unspent budget, \
             and remove a `shows`, a `require` or a task that no longer occurs"
        )
    }

    /// Describes the `shows` events that did not occur, the budgets of which no path spent any, and
    /// the tasks that no path began. `keep` is told whether the command line asked for each.
    fn unseen(&self, seen: &Witnesses, keep: impl Fn(bool) -> bool) -> Vec<String> {
        let (budgets, clients) = match &self.plan {
            Plan::World(plan) => (plan.budgets, &plan.clients[..]),
            Plan::Decrees(plan) => (plan.budgets, &[][..]),
        };
        let lines = self.lines();

        let mut unseen = Vec::new();
        for (event, line) in self.shows.iter().zip(lines.iter().filter(|line| line.key == "shows"))
        {
            if seen.count(*event) == 0 && keep(line.number.is_none()) {
                unseen.push(event.to_string());
            }
        }
        for budget in Budget::ALL {
            let allowed = budgets.left(budget);
            let is_requested = self.requested.contains(&budget);
            let is_exempt = self.idle.contains(&budget) || (self.is_drawn && !is_requested);
            let is_unspent = allowed > 0 && seen.min_left.left(budget) >= allowed;
            if is_unspent && !is_exempt && keep(is_requested) {
                unseen.push(format!("an event of the budget `{}`", budget.name()));
            }
        }
        let client_lines = lines.iter().filter(|line| read::CLIENT_KEYS.contains(&line.key));
        for ((script, line), client) in clients.iter().zip(client_lines).zip(0..) {
            for (task, step) in script.tasks.iter().zip(0..) {
                let op = Op { client, step };
                if seen.begun & op.bit() == 0 && !self.is_drawn && keep(line.number.is_none()) {
                    unseen.push(format!("the task {op}, `{task}`"));
                }
            }
        }
        unseen
    }

    /// Whether it belongs to [`Subject::CROSSINGS`].
    pub fn is_crossing(&self) -> bool {
        Subject::of(&self.name).is_some_and(|subject| subject.name == Subject::CROSSINGS)
    }

    /// Whether it is one of the [`enumerated`] presets.
    pub fn is_enumerated(&self) -> bool {
        self.name.starts_with(enumerated::PREFIX)
    }

    /// Whether it is small enough for every test run.
    pub fn is_quick(&self) -> bool {
        self.states.is_some_and(|states| states <= MAX_QUICK_STATES)
    }

    /// Returns the plan of a data-model preset.
    ///
    /// # Panics
    ///
    /// If it is a membership-model preset.
    pub fn world(&self) -> &WorldPlan {
        match &self.plan {
            Plan::World(plan) => plan,
            Plan::Decrees(_) => panic!("{} is a preset of decrees", self.name),
        }
    }
}

/// Returns the error for a name that is neither a built-in preset nor a readable file.
fn unreadable(name: &str, error: &io::Error) -> ErrorMessage {
    if error.kind() != io::ErrorKind::NotFound || name.contains(['/', '.']) {
        return format!("cannot read {name}: {error}");
    }
    if Subject::named(name).is_some() {
        return format!("`{name}` is a subject; `cartwheel model list {name}` shows its presets");
    }
    if name.starts_with(enumerated::PREFIX) {
        let count = Preset::enumerated().len();
        return format!("no preset is named `{name}`; their numbers are 1 to {count}");
    }
    let presets = Preset::built_in().map(|preset| preset.name.as_str());
    let names = Subject::with_nightly().map(|subject| subject.name).chain(presets);
    let hint = suggest(name, names, "`cartwheel model list` shows what can be checked");
    format!("no preset or file is named `{name}`; {hint}")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_of_subjects_and_presets_are_distinct() {
        let mut names: BTreeSet<&str> =
            Subject::with_nightly().map(|subject| subject.name).collect();
        for preset in Preset::built_in() {
            assert!(names.insert(&preset.name), "{} is used twice", preset.name);
        }
    }

    #[test]
    fn every_built_in_preset_is_consistent() {
        for preset in Preset::built_in().chain(Preset::enumerated()) {
            let copy = Preset::from_text("copy", preset.text(), &[]);
            assert_eq!(copy.err(), None, "{}", preset.name);
        }
    }

    #[test]
    fn presets_round_trip_through_text() {
        for preset in Preset::built_in() {
            let text = preset.to_string();
            let again = Preset::read(&preset.name, &text, &[]).expect("it was written so");
            assert_eq!(format!("{:?}", again.plan), format!("{:?}", preset.plan), "{text}");
            assert_eq!(again.to_string(), text);
        }
    }
}
