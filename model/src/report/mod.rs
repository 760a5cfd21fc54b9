//! Reports: the outcome of a run, the table of results per preset, and the table of [`rules`].

pub mod rules;

use std::{
    io::{self, Write},
    time::Duration,
};

use crate::{
    counterexample::replay::Scenario,
    explore::{Report, Verdict},
    mutants::Caught,
    observer::Witness,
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
    /// A property is violated, or an exploration shows nothing; with a mutant: it was not caught.
    Violated,
    /// The arguments make no sense, and nothing was done.
    BadArguments,
}

impl Outcome {
    /// The exit code.
    pub const fn code(self) -> u8 {
        match self {
            Self::Holds => 0,
            Self::Violated => 1,
            Self::Incomplete => 2,
            Self::BadArguments => 254,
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
            (Verdict::Complete, Outcome::Holds) => "to the end",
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

/// Writes how often each witness was seen.
pub(crate) fn witnesses(report: &Report, out: &mut dyn Write) -> io::Result<()> {
    report.seen().try_for_each(|(witness, count)| writeln!(out, "{count:>14} × {witness}"))
}

/// The witnesses that a preset needs and that were not seen.
pub(crate) fn missing(scenario: &Scenario, report: &Report) -> Vec<Witness> {
    let needs = scenario.preset.shows.iter().copied();
    needs.filter(|witness| report.witnesses.count(*witness) == 0).collect()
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
        (Verdict::Complete, None) if !missing(scenario, report).is_empty() => Outcome::Violated,
        (Verdict::Complete, None) => Outcome::Holds,
    }
}
