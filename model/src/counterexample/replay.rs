//! Replay files: a header, then one line for each action. A replay fails at a line that names no
//! enabled action. The header contains the preset unless that is built in.

use std::fmt;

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
    /// The preset, with the settings of the command line.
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
        self.preset.settings.iter().try_for_each(|setting| write!(f, " {setting}"))?;
        self.mutant.map_or(Ok(()), |mutant| write!(f, " with {mutant}"))
    }
}

const TITLE: &str = "cartwheel model replay 2";

/// The text of a replay file.
pub fn write(scenario: &Scenario, found: &Counterexample, commit: &str) -> String {
    let mut text = format!("{TITLE}\npreset: {}\n", scenario.preset.name);
    let mut line = |line: &str| text.extend([line, "\n"]);
    if Preset::named(&scenario.preset.name).is_some() {
        scenario.preset.settings.iter().for_each(|setting| line(&format!("set: {setting}")));
    } else {
        scenario.preset.to_string().lines().for_each(|own| line(&format!("line: {own}")));
    }
    if let Some(mutant) = scenario.mutant {
        line(&format!("mutant: {mutant}"));
    }
    line(&format!("commit: {commit}"));
    line(&format!("violates: {}", found.property));
    line("");
    found.why.lines().for_each(|why| line(&format!("# {why}")));
    found.steps.iter().for_each(|step| line(&step.action));
    text
}

impl Replay {
    /// Reads a replay file. Empty lines and those that begin with `#` are ignored.
    pub fn read(text: &str) -> Result<Self, ReplayError> {
        let mut lines = text.lines().enumerate().map(|(at, line)| (at + 1, line.trim_end()));
        let wrong = |line: usize, why: String| ReplayError::Header { line, why };
        if lines.next().map(|(_, line)| line) != Some(TITLE) {
            return Err(wrong(1, format!("a replay file begins with `{TITLE}`")));
        }

        let mut preset = None;
        let mut preset_lines = Vec::new();
        let mut settings = Vec::new();
        let mut mutant = None;
        let mut expected = None;
        let mut commit = String::new();
        // The header ends at the first empty line.
        for (at, line) in lines.by_ref().take_while(|(_, line)| !line.is_empty()) {
            match line.split_once(": ") {
                _ if line.starts_with('#') => {}
                Some(("preset", name)) => preset = Some((at, name)),
                Some(("line", text)) => preset_lines.push(text),
                Some(("set", text)) => settings.push(text.to_owned()),
                Some(("mutant", name)) => {
                    let named = Mutant::named(name);
                    mutant = Some(named.ok_or_else(|| wrong(at, format!("no mutant `{name}`")))?);
                }
                Some(("commit", id)) => id.clone_into(&mut commit),
                Some(("violates", "nothing")) => expected = None,
                Some(("violates", name)) => {
                    let named = Property::named(name);
                    expected =
                        Some(named.ok_or_else(|| wrong(at, format!("no property `{name}`")))?);
                }
                Some(_) | None => return Err(wrong(at, format!("`{line}` is not understood"))),
            }
        }

        let (at, name) = preset.ok_or_else(|| wrong(2, "it names no preset".into()))?;
        let preset = if preset_lines.is_empty() {
            Preset::find(name, &settings)
        } else {
            Preset::checked(name, &preset_lines.join("\n"), &settings)
        };
        let preset = preset.map_err(|why| wrong(at, why))?;

        let is_action = |(_, line): &(usize, &str)| !line.is_empty() && !line.starts_with('#');
        let actions = lines.filter(is_action).map(|(at, line)| (at, line.to_owned())).collect();
        let scenario = Scenario { preset, mutant };
        Ok(Self { scenario, expected, commit, actions })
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
            Self::NotEnabled { line, action, enabled } => {
                write!(f, "line {line}: `{action}` is not enabled; these actions are:")?;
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
    use std::collections::BTreeSet;

    use super::*;

    fn with(actions: &str) -> Result<Replay, ReplayError> {
        Replay::read(&format!("{TITLE}\npreset: restart\ncommit: x\n\n{actions}"))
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
        let text = format!("{TITLE}\npreset: restart\nviolates: limits hold\n\n");
        let replay = Replay::read(&text).expect("a valid file");
        let unexpected =
            ReplayError::Unexpected { expected: Some(Property::LimitsHold), found: None };
        assert_eq!(replay.run(&mut |_| {}).map(drop), Err(unexpected));
    }

    #[test]
    fn headers_are_checked() {
        for header in ["preset: none", "preset: restart\nset: crush=1", "preset: restart\nbroken"] {
            let read = Replay::read(&format!("{TITLE}\n{header}\n\n"));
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
