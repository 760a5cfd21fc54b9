//! Counterexamples: the steps that lead to a violation, as text, JSON, a sequence diagram or a
//! [`replay`] file.

mod chart;
mod explain;
mod narrate;
mod notation;
pub mod replay;

use std::{fmt, iter};

use serde_json::json;

use self::explain::Explanation;
pub(crate) use self::notation::legend;
use crate::{
    decrees::{Cluster, Event},
    model::State,
    observer::Lines,
    presets::Preset,
    property::Property,
    text::wrap,
    world::{World, action::Action, client::Op},
};

/// A path through a model that ends in a violation.
#[derive(Clone, Debug)]
pub struct Counterexample {
    /// The property that is violated at the end.
    pub property: Property,
    /// The facts that violate the property, then a line on each write involved.
    pub why: String,
    /// The last state in plain words, one line for each node, message and pending request.
    pub state: Vec<String>,
    /// The steps of the warm-up, if that violates a property or cannot finish.
    pub warm_up: Vec<Step>,
    /// The steps, from the initial state.
    pub steps: Vec<Step>,
    /// The last state.
    pub end: String,
    /// A sequence diagram in SVG; data model only.
    pub diagram: Option<String>,
    /// Whether the core panics in a liveness check of the last state, and not in a step.
    pub(crate) panics_in_lookahead: bool,
}

/// One step of a counterexample.
#[derive(Clone, Debug)]
pub struct Step {
    /// The line that names the action, as in replay files.
    pub action: String,
    /// The position of the action among those that were enabled.
    pub index: usize,
    /// The inputs that nodes handled and the effects that they emitted.
    pub effects: Vec<String>,
    /// The action and its main consequences in plain words, if the model can narrate them.
    pub narration: Option<Vec<String>>,
    /// The action is a timer or a sync. It is not printed unless its narration has a consequence.
    pub is_routine: bool,
}

impl Step {
    /// Applies an enabled action and describes it. `subjects` is as in [`Describe::narrate`].
    pub(crate) fn take<S: Describe>(state: &mut S, action: S::Action, subjects: &[Op]) -> Self {
        let mut enabled = Vec::new();
        state.actions(&mut enabled);
        let index = enabled.iter().position(|other| *other == action);
        Self {
            action: state.label(action),
            index: index.expect("the action was enabled"),
            narration: state.narrate(action, subjects),
            is_routine: S::is_routine(action),
            effects: state.apply_traced(action),
        }
    }

    /// Returns a line for the action, then its consequences. With `verbose`, these are all inputs
    /// and effects in the protocol's exact notation.
    pub(crate) fn lines(&self, verbose: bool) -> Vec<&str> {
        match self.narration.as_ref().filter(|_| !verbose) {
            Some(lines) => lines.iter().map(String::as_str).collect(),
            None => iter::once(&self.action).chain(&self.effects).map(String::as_str).collect(),
        }
    }

    /// Returns [`Self::lines`] as an item of a numbered list.
    pub(crate) fn numbered(&self, number: usize, verbose: bool) -> String {
        format!("{number:>3}. {}", self.lines(verbose).join("\n       "))
    }
}

impl Counterexample {
    /// Replays `actions` from the initial state and describes each step.
    pub(crate) fn new<S: Describe>(start: &S, actions: &[S::Action], property: Property) -> Self {
        let Explanation { why, state: summary, subjects } = start.explain(actions, property);
        let mut state = start.clone();
        let steps =
            actions.iter().map(|action| Step::take(&mut state, *action, &subjects)).collect();
        let why = why.unwrap_or_else(|| format!("Expected: {}", property.meaning()));
        let diagram = start.diagram(actions);
        let warm_up = start.failed_warm_up(&subjects);
        let end = state.to_string();
        let panics_in_lookahead = property == Property::NoStepPanics && !state.breaks(property);
        Self { property, why, state: summary, warm_up, steps, end, diagram, panics_in_lookahead }
    }

    /// Returns a report's last line: the scenario, the violated property and the step count.
    pub fn summary(&self, scenario: impl fmt::Display) -> String {
        match self.steps.len() {
            0 => format!("{scenario} violates `{}` in its warm-up", self.property),
            last => format!("{scenario} violates `{}` at step {last}", self.property),
        }
    }

    /// Returns the URL path of the final state in the Explorer.
    pub fn address(&self) -> String {
        self.steps
            .iter()
            .fold("/#/steps/0".to_owned(), |path, step| format!("{path}/{}", step.index))
    }

    /// The counterexample as JSON: `preset`, its `lines`, `property`, `why`, `warm_up` and `steps`
    /// with `action` and `effects`, `end`.
    pub fn json(&self, preset: &Preset) -> String {
        let step = |step: &Step| {
            let lines = step.lines(false);
            json!({"action": lines[0], "effects": lines[1..]})
        };
        let steps: Vec<_> = self.steps.iter().map(step).collect();
        let value = json!({
            "preset": preset.name,
            "lines": preset.to_string().lines().collect::<Vec<_>>(),
            "property": self.property.name(),
            "why": self.why,
            "warm_up": self.warm_up.iter().map(step).collect::<Vec<_>>(),
            "steps": steps,
            "end": self.state,
        });
        format!("{value:#}\n")
    }
}

impl fmt::Display for Counterexample {
    /// The numbered steps, the last state and the facts that violate the property. The alternate
    /// form, `{:#}`, hides no step and has the protocol's own notation with every input and effect.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&warm_up_text(&self.warm_up, f.alternate()))?;
        let last = self.steps.len();
        if last > 0 && !self.warm_up.is_empty() {
            writeln!(f, "\nAfter the warm-up, which could not finish:")?;
        }

        let mut hidden = Vec::new();
        for (step, number) in self.steps.iter().zip(1..) {
            if !f.alternate() && step.is_routine && step.lines(false).len() == 1 && number < last {
                hidden.push(number.to_string());
            } else {
                writeln!(f, "{}", step.numbered(number, f.alternate()))?;
            }
        }
        if !hidden.is_empty() {
            let note = "Hidden steps (timers and syncs that store and send nothing):";
            let note = format!("{note} {}", hidden.join(", "));
            writeln!(f, "\n{}", wrap(note.split(' '), ""))?;
        }

        if f.alternate() {
            writeln!(f, "\n{}", self.end.trim_end())?;
        } else {
            match last {
                0 => writeln!(f, "\nState after the warm-up:")?,
                _ => writeln!(f, "\nState after step {last}:")?,
            }
            self.state.iter().try_for_each(|line| writeln!(f, "  {line}"))?;
        }
        self.why.lines().try_for_each(|line| write!(f, "\n{}", wrap(line.split(' '), "")))
    }
}

/// Returns the numbered steps of a warm-up under a heading, or nothing if there are none.
pub(crate) fn warm_up_text(steps: &[Step], verbose: bool) -> String {
    if steps.is_empty() {
        return String::new();
    }
    let heading = "In the warm-up (`begins-after`), which loses messages to `unreachable` nodes:\n";
    let steps = steps.iter().zip(1..).map(|(step, number)| step.numbered(number, verbose) + "\n");
    iter::once(heading.to_owned()).chain(steps).collect()
}

/// A state that can describe its actions for a reader.
pub(crate) trait Describe: State {
    /// Returns the text of an action, which is unique among those enabled in this state.
    fn label(&self, action: Self::Action) -> String;

    /// Returns the text of an action in the readable notation.
    fn headline(&self, action: Self::Action) -> String {
        self.label(action)
    }

    /// Describes the state in the readable notation.
    fn overview(&self) -> String {
        self.to_string()
    }

    /// Applies an action and returns its inputs and effects, one line each.
    fn apply_traced(&mut self, action: Self::Action) -> Vec<String>;

    /// Returns an action and its main consequences in plain words, if the model narrates them. A
    /// node that loses one of the writes in `subjects` is marked.
    fn narrate(&self, _action: Self::Action, _subjects: &[Op]) -> Option<Vec<String>> {
        None
    }

    /// Whether an action is of interest only if it has consequences.
    fn is_routine(_action: Self::Action) -> bool {
        false
    }

    /// Returns the steps that led to this initial state, if they violate a property or cannot
    /// finish.
    fn failed_warm_up(&self, _subjects: &[Op]) -> Vec<Step> {
        Vec::new()
    }

    /// Explains the violation of a property after these actions.
    fn explain(&self, actions: &[Self::Action], property: Property) -> Explanation;

    /// Returns a sequence diagram of these actions in SVG, if the model supports diagrams.
    fn diagram(&self, _actions: &[Self::Action]) -> Option<String> {
        None
    }
}

impl Describe for World {
    fn label(&self, action: Action) -> String {
        self.line(action)
    }

    fn headline(&self, action: Action) -> String {
        narrate::headline(self, action)
    }

    fn overview(&self) -> String {
        explain::overview(self)
    }

    fn apply_traced(&mut self, action: Action) -> Vec<String> {
        let mut lines = Lines::default();
        self.apply(action, &mut lines);
        lines.into_vec().iter().map(|line| self.setup().renamed(line)).collect()
    }

    fn narrate(&self, action: Action, subjects: &[Op]) -> Option<Vec<String>> {
        Some(narrate::narrate(self, action, subjects))
    }

    fn is_routine(action: Action) -> bool {
        matches!(action, Action::Fire(..) | Action::Sync(_))
    }

    fn failed_warm_up(&self, subjects: &[Op]) -> Vec<Step> {
        let plan = &self.setup.plan;
        let mut steps = Vec::new();
        if plan.begins_after.is_some_and(|op| !self.is_over(op) || self.violation().is_some()) {
            Self::warmed_up(plan, self.setup.mutant, &mut |world, action| {
                steps.push(Step::take(world, action, subjects));
            });
        }
        steps
    }

    fn explain(&self, actions: &[Action], property: Property) -> Explanation {
        explain::explain(self, actions, property)
    }

    fn diagram(&self, actions: &[Action]) -> Option<String> {
        Some(chart::draw(self, actions))
    }
}

impl Describe for Cluster {
    fn label(&self, event: Event) -> String {
        self.line(event)
    }

    fn apply_traced(&mut self, event: Event) -> Vec<String> {
        let mut lines = Lines::default();
        self.apply(event, &mut lines);
        lines.into_vec()
    }

    fn explain(&self, events: &[Event], property: Property) -> Explanation {
        let mut end = self.clone();
        events.iter().for_each(|event| end.apply(*event, &mut ()));
        let text = end.to_string();
        let state = text.lines().filter(|line| !line.starts_with("violated: ")).map(str::to_owned);
        Explanation { why: end.why(property), state: state.collect(), subjects: Vec::new() }
    }
}
