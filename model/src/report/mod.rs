//! Reports: the outcome of a run, the table of results per preset, and the table of [`rules`].

pub mod rules;
pub(crate) mod ticks;

use std::{
    io::{self, Write},
    time::Duration,
};

use cartwheel_protocol::{Mechanism, bucket::Conflict};

use crate::{
    budget::{Budget, Budgets},
    counterexample::replay::Scenario,
    explore::{Report, Verdict},
    mutants::Caught,
    presets::{Plan, Preset},
    text::wrap,
    world::plan::WorldPlan,
};

/// Time between two lines of progress.
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The outcome of a command, worst last.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Outcome {
    /// All properties hold; with a mutant: it was caught.
    Holds,
    /// An exploration reached a limit before anything was found.
    Incomplete,
    /// A property is violated or an exploration is vacuous; with a mutant: it was not caught.
    Violated,
}

impl Outcome {
    /// The exit code.
    pub const fn code(self) -> u8 {
        match self {
            Self::Holds => 0,
            Self::Violated => 1,
            Self::Incomplete => 2,
        }
    }
}

/// The table of explorations in Markdown, so that it can be copied into the documentation.
pub(crate) struct Table {
    /// The width of the column of names.
    names: usize,
}

impl Table {
    /// Begins the table of these scenarios.
    pub(crate) fn begin(scenarios: &[Scenario], out: &mut dyn Write) -> io::Result<Self> {
        let names = scenarios.iter().map(|scenario| scenario.to_string().len()).max().unwrap_or(0);
        let head = "preset";
        let line = "---";
        writeln!(
            out,
            "| {head:names$} | unique states | generated | depth | seconds | result     |"
        )?;
        writeln!(
            out,
            "| {line:names$} | ------------: | --------: | ----: | ------: | ---        |"
        )?;
        Ok(Self { names })
    }

    /// Writes the row of an exploration.
    pub(crate) fn row(
        &self,
        scenario: &Scenario,
        report: &Report,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let result = match (&report.verdict, outcome(scenario, report)) {
            (Verdict::Violated(_), Outcome::Holds) => "caught",
            (Verdict::Violated(_), _) => "VIOLATED",
            (Verdict::Incomplete(_), _) => "INCOMPLETE",
            (Verdict::Complete, Outcome::Holds) => "holds",
            (Verdict::Complete, _) if scenario.mutant.is_some() => "NOT CAUGHT",
            (Verdict::Complete, _) => "VACUOUS",
        };
        let Report { states, generated, depth, elapsed, .. } = report;
        let names = self.names;
        let name = scenario.to_string();
        let seconds = elapsed.as_secs_f64();
        writeln!(
            out,
            "| {name:names$} | {states:>13} | {generated:>9} | {depth:>5} | {seconds:>7.1} | \
             {result:10} |"
        )
    }
}

/// Writes the cluster and the budgets of a preset, and the requests that have their own quorums.
pub(crate) fn cluster(preset: &Preset, out: &mut dyn Write) -> io::Result<()> {
    let text = match &preset.plan {
        Plan::World(plan) => configuration(plan),
        Plan::Decrees(plan) => {
            format!("N={}; voters: {}; {}", plan.owners, plan.members, budgets(plan.budgets))
        }
    };
    writeln!(out, "Cluster:  {text}")?;
    let own_quorums = preset.own_quorums().join(", ");
    if !own_quorums.is_empty() {
        writeln!(out, "{}", wrap(format!("Quorums:  {own_quorums}").split(' '), ""))?;
    }
    Ok(())
}

/// Writes what a preset that holds has covered, so that its pass is not taken for more.
pub(crate) fn scope(preset: &Preset, out: &mut dyn Write) -> io::Result<()> {
    writeln!(out)?;
    cluster(preset, out)?;
    let Plan::World(plan) = &preset.plan else { return Ok(()) };
    if Budget::FAULTS.iter().all(|fault| plan.budgets.left(*fault) == 0) {
        writeln!(out, "Try it with single faults too, such as --set crash=1 or --set drop=1.")?;
    }
    if plan.budgets.left(Budget::Wipe) == 0 {
        writeln!(out, "No disk is lost in this preset; --set wipe=1 adds that.")?;
    }
    Ok(())
}

/// Describes a cluster in Dynamo's terms: `N=3 R=2 W=2; budget: crash=1`.
pub(crate) fn configuration(plan: &WorldPlan) -> String {
    let quorums = plan.quorums;
    let mut text = format!("N={} R={} W={}", plan.owners, quorums.r, quorums.w);
    if plan.conflict == Conflict::LastWriteWins {
        text += ", last-write-wins";
    }
    if let Some(entries) = plan.clock_entries {
        text += &format!(", vector clocks truncated to {entries}");
    }
    let without = plan.without.iter().filter(|mechanism| **mechanism != Mechanism::VectorClocks);
    text.extend(without.map(|mechanism| format!(", without {mechanism}")));

    let fallbacks = plan.owners..plan.initial_members();
    if !plan.key_owners.is_empty() {
        text += &format!("; {} members, {} partitions", plan.initial_members(), plan.partitions);
    } else if !fallbacks.is_empty() {
        text += "; fallbacks:";
        text.extend(fallbacks.map(|at| format!(" n{}", at + 1)));
    }

    format!("{text}; {}", budgets(plan.budgets))
}

fn budgets(budgets: Budgets) -> String {
    let allowed: Vec<String> = Budget::ALL
        .into_iter()
        .filter(|kind| budgets.left(*kind) > 0)
        .map(|kind| format!("{}={}", kind.name(), budgets.left(kind)))
        .collect();
    if allowed.is_empty() { "no faults".into() } else { format!("budget: {}", allowed.join(" ")) }
}

/// Writes how often each witness was seen.
pub(crate) fn witnesses(report: &Report, out: &mut dyn Write) -> io::Result<()> {
    report.seen().try_for_each(|(witness, count)| writeln!(out, "{count:>14} × {witness}"))
}

/// The outcome that a report stands for. With a mutant its declared property must be violated.
pub(crate) fn outcome(scenario: &Scenario, report: &Report) -> Outcome {
    match (&report.verdict, scenario.mutant) {
        (Verdict::Violated(found), Some(mutant)) => {
            let declared = Caught::within(mutant, &scenario.preset.name);
            let is_as_declared = declared.is_none_or(|caught| caught.property == found.property);
            if is_as_declared { Outcome::Holds } else { Outcome::Violated }
        }
        (Verdict::Violated(_), None) | (Verdict::Complete, Some(_)) => Outcome::Violated,
        (Verdict::Incomplete(_), _) => Outcome::Incomplete,
        (Verdict::Complete, None) if !scenario.preset.missing(&report.witnesses).is_empty() => {
            Outcome::Violated
        }
        (Verdict::Complete, None) => Outcome::Holds,
    }
}
