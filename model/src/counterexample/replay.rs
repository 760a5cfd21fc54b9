//! Replay files: a header, then one line for each action. A replay fails at a line that names no
//! enabled action. The header contains the preset unless that is built in, and counts the steps, so
//! that a file that has lost its end is not taken for a fix.

use std::{collections::BTreeSet, fmt};

use cartwheel_protocol::mutants::{self, Mutant, NoMutants};

use crate::{
    counterexample::{Counterexample, Describe, Step},
    decrees::Cluster,
    presets::{ErrorMessage, Plan, Preset},
    property::Property,
    world::World,
};

/// A preset and the mutant that replaces a rule: the start of an exploration and of its replay.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// The preset, with the overrides of the command line.
    pub preset: Preset,
    /// The mutant, if there is one.
    pub mutant: Option<Mutant>,
}

/// A replay file.
#[derive(Clone, Debug)]
pub struct Replay {
    /// The preset and mutant to replay.
    pub scenario: Scenario,
    /// The property that is violated at the end; `None` if all properties hold all the way.
    pub expected: Option<Property>,
    /// The commit of the build that wrote the file.
    pub commit: String,
    /// Its actions, with their line numbers in the file.
    pub actions: Vec<(usize, String)>,
    /// Whether the header counts them. Format 2 does not, so such a file may be cut short.
    pub is_counted: bool,
}

/// The result of a replay whose actions all applied.
#[derive(Clone, Debug)]
pub struct Replayed {
    /// The first property that was violated, if any.
    pub violated: Option<Property>,
    /// The last state in the protocol's exact notation.
    pub state: String,
    /// The last state in the readable notation.
    pub overview: String,
}

/// The reason why a replay failed.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ReplayError {
    /// A header line is invalid.
    Header {
        /// The number of the line.
        line: usize,
        /// The reason.
        why: ErrorMessage,
    },
    /// The file has more or fewer steps than its header says.
    Steps {
        /// The number in the header.
        declared: usize,
        /// The number in the file.
        found: usize,
    },
    /// A line names no enabled action.
    NotEnabled {
        /// The number of the line.
        line: usize,
        /// Its text.
        action: String,
        /// The lines of the enabled actions.
        enabled: Vec<String>,
    },
    /// The violated property differs from the one in the header.
    Unexpected {
        /// The property that the header names.
        expected: Option<Property>,
        /// The property that was violated.
        found: Option<Property>,
    },
    /// The replay needs a mutant, and this build has none.
    NoMutants,
}

impl Scenario {
    /// Returns the mutant that replicas run, if any. Fails if this build cannot run it.
    pub fn checked_mutant(&self) -> Result<Option<Mutant>, NoMutants> {
        mutants::require(self.mutant)
    }
}

impl fmt::Display for Scenario {
    /// `owners-crash crash=2 with ack-before-sync`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.preset.name)?;
        self.preset.overrides.iter().try_for_each(|line| write!(f, " {line}"))?;
        self.mutant.map_or(Ok(()), |mutant| write!(f, " with {mutant}"))
    }
}

/// The first line of a file, which the number of its format follows.
const TITLE: &str = "cartwheel model replay";
/// The format that is written.
const FORMAT: u32 = 3;
/// The oldest format that is read. It has no `steps` line.
const UNCOUNTED_FORMAT: u32 = 2;

/// The text of a replay file.
pub fn write(scenario: &Scenario, found: &Counterexample, commit: &str) -> String {
    let mut text = format!("{TITLE} {FORMAT}\npreset: {}\n", scenario.preset.name);
    let mut line = |line: &str| text.extend([line, "\n"]);
    if Preset::named(&scenario.preset.name).is_some() {
        scenario.preset.overrides.iter().for_each(|text| line(&format!("set: {text}")));
    } else {
        scenario.preset.to_string().lines().for_each(|own| line(&format!("line: {own}")));
    }
    if let Some(mutant) = scenario.mutant {
        line(&format!("mutant: {mutant}"));
    }
    line(&format!("commit: {commit}"));
    line(&format!("violates: {}", found.property));
    line(&format!("steps: {}", found.steps.len()));
    line("");
    found.why.lines().for_each(|why| line(&format!("# {why}")));
    found.steps.iter().for_each(|step| line(&step.action));
    text
}

/// The header of a replay file.
#[derive(Default)]
struct Header<'a> {
    /// The keys that it has.
    keys: BTreeSet<&'a str>,
    /// The name of the preset, with its line number.
    preset: Option<(usize, &'a str)>,
    preset_lines: Vec<&'a str>,
    overrides: Vec<String>,
    mutant: Option<Mutant>,
    commit: &'a str,
    expected: Option<Property>,
    steps: Option<usize>,
}

impl<'a> Header<'a> {
    /// Adds the line with the number `at`.
    fn add(&mut self, at: usize, key: &'a str, value: &'a str) -> Result<(), ErrorMessage> {
        if !self.keys.insert(key) && !["line", "set"].contains(&key) {
            return Err(format!("`{key}` is given twice"));
        }
        let unknown = |kind| format!("no {kind} `{value}` (letter case matters)");
        match key {
            "preset" => self.preset = Some((at, value)),
            "line" => self.preset_lines.push(value),
            "set" => self.overrides.push(value.to_owned()),
            "mutant" => self.mutant = Some(Mutant::named(value).ok_or_else(|| unknown("mutant"))?),
            "commit" => self.commit = value,
            "violates" if value == "nothing" => {}
            "violates" => {
                self.expected = Some(Property::named(value).ok_or_else(|| unknown("property"))?);
            }
            "steps" => {
                let steps = value.parse().map_err(|_| format!("`{value}` is not a step count"))?;
                self.steps = Some(steps);
            }
            _ => {
                return Err(format!(
                    "unknown name `{key}`; expected preset, line, set, mutant, commit, violates or \
                     steps, in lower case"
                ));
            }
        }
        Ok(())
    }
}

/// Returns the lines that are neither empty nor comments, with their numbers.
fn numbered_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = (1..).zip(text.lines().map(str::trim));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Returns the format that a title line names.
fn format_of(title: &str) -> Result<u32, ErrorMessage> {
    match title.strip_prefix(TITLE).and_then(|number| number.trim().parse().ok()) {
        Some(format @ UNCOUNTED_FORMAT..=FORMAT) => Ok(format),
        Some(format) => Err(format!(
            "the file has format {format}, and this build reads {UNCOUNTED_FORMAT} to {FORMAT}; \
             use the release that wrote it"
        )),
        None => Err(format!("a replay file begins with `{TITLE} {FORMAT}`, in lower case")),
    }
}

/// Splits a header line into its key and value. No action has a colon in its first word.
fn header_line(line: &str) -> Option<(&str, &str)> {
    let (key, value) = line.split_once(':')?;
    (!key.contains(char::is_whitespace)).then_some((key, value.trim()))
}

impl Replay {
    /// Whether a text begins like a replay file.
    pub(crate) fn has_title(text: &str) -> bool {
        numbered_lines(text).next().is_some_and(|(_, line)| line.starts_with(TITLE))
    }

    /// Reads a replay file. Empty lines and those that begin with `#` are ignored.
    pub fn read(text: &str) -> Result<Self, ReplayError> {
        let wrong = |line: usize, why: String| ReplayError::Header { line, why };
        let mut lines = numbered_lines(text).peekable();
        let (mut last, title) = lines.next().unwrap_or((1, ""));
        let format = format_of(title).map_err(|why| wrong(last, why))?;

        let mut header = Header::default();
        while let Some(&(at, line)) = lines.peek()
            && let Some((key, value)) = header_line(line)
        {
            header.add(at, key, value).map_err(|why| wrong(at, why))?;
            last = at;
            lines.next();
        }
        let lacks = |key| wrong(last, format!("the header ends here, without a `{key}` line"));
        let (at, name) = header.preset.ok_or_else(|| lacks("preset"))?;
        if !header.keys.contains("violates") {
            return Err(lacks("violates"));
        }

        let actions: Vec<_> = lines.map(|(at, line)| (at, line.to_owned())).collect();
        match header.steps {
            Some(declared) if declared != actions.len() => {
                return Err(ReplayError::Steps { declared, found: actions.len() });
            }
            None if format > UNCOUNTED_FORMAT => return Err(lacks("steps")),
            Some(_) | None => {}
        }

        let preset_text = if header.preset_lines.is_empty() {
            Preset::text_of(name).map_err(|why| wrong(at, why))?
        } else {
            header.preset_lines.join("\n")
        };
        let preset = Preset::checked(name, &preset_text, &header.overrides);
        let preset = preset.map_err(|why| wrong(at, format!("{name}: {why}")))?;
        Ok(Self {
            scenario: Scenario { preset, mutant: header.mutant },
            expected: header.expected,
            commit: header.commit.to_owned(),
            actions,
            is_counted: header.steps.is_some(),
        })
    }

    /// Returns the URL path of the final state in the Explorer.
    pub fn address(&self) -> Result<String, ReplayError> {
        let mut path = "/#/steps/0".to_owned();
        self.follow(&mut |step| path += &format!("/{}", step.index))?;
        Ok(path)
    }

    /// Applies the actions one by one, and passes the description of each to `on_step`. Fails
    /// unless they violate the expected property.
    pub fn run(&self, on_step: &mut dyn FnMut(Step)) -> Result<Replayed, ReplayError> {
        let replayed = self.follow(on_step)?;
        let found = replayed.violated;
        if found != self.expected {
            return Err(ReplayError::Unexpected { expected: self.expected, found });
        }
        Ok(replayed)
    }

    fn follow(&self, on_step: &mut dyn FnMut(Step)) -> Result<Replayed, ReplayError> {
        let mutant = self.scenario.checked_mutant().map_err(|NoMutants| ReplayError::NoMutants)?;
        match &self.scenario.preset.plan {
            Plan::World(plan) => self.follow_from(World::new(plan, mutant), on_step),
            Plan::Decrees(plan) => self.follow_from(Cluster::new(plan, mutant), on_step),
        }
    }

    fn follow_from<S: Describe>(
        &self,
        mut state: S,
        on_step: &mut dyn FnMut(Step),
    ) -> Result<Replayed, ReplayError> {
        let mut violated = state.violation();
        for (at, line) in &self.actions {
            let enabled = labelled_actions(&state);
            let Some((_, action)) = enabled.iter().find(|(label, _)| label == line) else {
                let enabled = enabled.into_iter().map(|(label, _)| label).collect();
                return Err(ReplayError::NotEnabled { line: *at, action: line.clone(), enabled });
            };
            on_step(Step::take(&mut state, *action, &[]));
            violated = violated.or_else(|| state.violation());
        }
        Ok(Replayed { violated, state: state.to_string(), overview: state.overview() })
    }
}

/// Returns the enabled actions with their lines in a replay file.
fn labelled_actions<S: Describe>(state: &S) -> Vec<(String, S::Action)> {
    let mut actions = Vec::new();
    state.actions(&mut actions);
    actions.into_iter().map(|action| (state.label(action), action)).collect()
}

impl fmt::Display for ReplayError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |property: &Option<Property>| property.map_or("nothing", Property::name);
        match self {
            Self::Header { line, why } => write!(f, "line {line}: {why}"),
            Self::Steps { declared, found } => write!(
                f,
                "the header says `steps: {declared}`, but the file has {found}; it was cut short \
                 or edited"
            ),
            Self::NotEnabled { line, action, enabled } => {
                let is_alike = enabled.iter().any(|other| other.eq_ignore_ascii_case(action));
                let case = if is_alike { " (letter case matters)" } else { "" };
                write!(f, "line {line}: `{action}` is not enabled{case}; these actions are:")?;
                enabled.iter().try_for_each(|line| write!(f, "\n  {line}"))
            }
            Self::Unexpected { expected, found } => {
                write!(f, "it should violate `{}`, it violates `{}`", name(expected), name(found))
            }
            Self::NoMutants => NoMutants.fmt(f),
        }
    }
}

impl std::error::Error for ReplayError {}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(actions: &str) -> Result<Replay, ReplayError> {
        Replay::read(&format!("{TITLE} 2\npreset: restart\nviolates: nothing\n\n{actions}"))
    }

    #[test]
    fn a_disabled_action_fails_and_lists_the_enabled_ones() {
        let replay = with("# a comment\nc9 asks n1: nonsense\n").expect("a valid file");
        match replay.run(&mut |_| {}).map(drop) {
            Err(ReplayError::NotEnabled { line: 6, action, enabled }) => {
                assert_eq!(action, "c9 asks n1: nonsense");
                assert!(enabled.iter().any(|line| line.starts_with("c1 asks")), "{enabled:?}");
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_replay_that_violates_another_property_fails() {
        let text = format!("{TITLE} 2\npreset: restart\nviolates: limits hold\n\n");
        let replay = Replay::read(&text).expect("a valid file");
        let unexpected =
            ReplayError::Unexpected { expected: Some(Property::LimitsHold), found: None };
        assert_eq!(replay.run(&mut |_| {}).map(drop), Err(unexpected));
    }

    #[test]
    fn headers_are_checked() {
        for header in ["preset: none", "preset: restart\nset: crush=1", "preset: restart\nbad: 1"] {
            let read = Replay::read(&format!("{TITLE} 2\nviolates: nothing\n{header}\n\n"));
            assert!(matches!(read, Err(ReplayError::Header { .. })), "{header}");
        }
    }

    #[test]
    fn every_line_names_one_enabled_action() {
        fn walk(mut state: impl Describe, preset: &str) {
            for step in 0..30_usize {
                let enabled = labelled_actions(&state);
                let lines: BTreeSet<_> = enabled.iter().map(|(line, _)| line).collect();
                assert_eq!(lines.len(), enabled.len(), "{preset}: {enabled:?}");
                let Some((_, action)) = enabled.get(step % enabled.len().max(1)) else { break };
                state.apply(*action, &mut ());
            }
        }

        for preset in Preset::all() {
            match &preset.plan {
                Plan::World(plan) => walk(World::new(plan, None), &preset.name),
                Plan::Decrees(plan) => walk(Cluster::new(plan, None), &preset.name),
            }
        }
    }
}
