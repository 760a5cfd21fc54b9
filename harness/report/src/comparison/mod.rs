//! The report of `cartwheel compare`: one table for the terminal, `report.html` and `results.json`.

mod page;
mod table;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use cartwheel_campaign::{
    progress::say,
    words::{counted, listed, relative},
};
use cartwheel_checker::Verdict;
use serde::Serialize;

use self::table::Table;
use super::{
    Measurements,
    page::{STYLE, STYLE_FILE},
};
use crate::run_dir::RunDir;

/// The contents of `results.json`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Report {
    /// What was run, in a few words.
    pub subject: String,
    /// The rows of the table, the default first.
    #[serde(rename = "settings")]
    pub rows: Vec<Row>,
    /// Whether an interrupt left runs out.
    pub is_incomplete: bool,
    /// The delays under which freshness was measured, as a sentence.
    pub freshness_delays: String,
    /// The curves of the plot of freshness.
    pub freshness: Vec<Curve>,
}

/// One row of the table.
#[derive(Debug, Serialize)]
pub struct Row {
    /// Its name, such as `(3,1,1)`.
    pub name: String,
    /// One for each seed.
    pub runs: Vec<Run>,
}

/// One campaign.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Run {
    /// Its seed.
    pub seed: u64,
    /// The command that repeats it.
    pub command: String,
    /// Its directory, relative to the comparison's.
    pub dir: Option<PathBuf>,
    /// The properties that it violated although its configuration promises them.
    pub violated: Vec<String>,
    /// The properties that it violated, and that its configuration does not promise.
    pub waived: Vec<String>,
    /// Those of them that its configuration would promise, had it lost fewer disks.
    pub waived_for_disks: Vec<String>,
    /// The number of faults that took effect, by nemesis.
    pub faults: BTreeMap<String, u64>,
    /// The most disks that its schedule may lose at a time.
    pub max_lost_disks: usize,
    /// Why it is inconclusive.
    pub error: Option<String>,
    /// Its figures, if it ran to its end.
    pub measurements: Option<Measurements>,
}

/// The chance that a read returns a write, by the time since its acknowledgement.
#[derive(Debug, Serialize)]
pub struct Curve {
    /// The name of the configuration.
    pub name: String,
    /// The points, in the order of time.
    pub points: Vec<Freshness>,
}

/// One point of a [`Curve`].
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Freshness {
    /// The time since the acknowledgement.
    pub after_ms: f64,
    /// The fraction of reads that return the write.
    pub fresh_fraction: f64,
}

impl Report {
    /// Returns invalid if a configuration broke its own promises, and else unknown if a run was
    /// inconclusive or is missing.
    pub fn verdict(&self) -> Verdict {
        let runs = self.rows.iter().flat_map(|row| &row.runs);
        let best = if self.is_incomplete { Verdict::Unknown } else { Verdict::Valid };
        runs.map(Run::verdict).fold(best, Verdict::and)
    }

    /// Prints the table and the verdict, and writes the files.
    pub fn publish(&self, dir: &RunDir) -> anyhow::Result<()> {
        let table = Table::new(&self.rows);
        say(&format!("\n{}; ranges are over the seeds\n\n{}\n", self.subject, table.text()));
        say(&format!("{}\n", self.faults().join("\n")));
        let trade_offs: Vec<_> = self.trade_offs().collect();
        if !trade_offs.is_empty() {
            say(&format!("Trade-offs:\n  {}\n", trade_offs.join("\n  ")));
        }
        say("Each row's worst run, in order. `campaign` counts any loss or outage as INVALID:");
        for row in &self.rows {
            say(&format!("  {}", row.worst().map_or("(none)", |run| &run.command)));
        }
        say(&format!("\n{}: {}", self.verdict().to_string().to_uppercase(), self.headline()));
        self.problems().for_each(|problem| say(&format!("  {problem}")));

        dir.write_json("results.json", self)?;
        dir.write(STYLE_FILE, STYLE)?;
        dir.write("report.html", &page::render(self, &table))?;
        let page = relative(&dir.join("report.html"));
        say(&format!("{} has plots, and explains the columns", page.display()));
        Ok(())
    }

    fn headline(&self) -> &'static str {
        match self.verdict() {
            Verdict::Valid => "every configuration kept the guarantees that it makes",
            Verdict::Invalid => "a configuration broke a guarantee that it makes",
            Verdict::Unknown => "not every run was conclusive",
        }
    }

    /// Names the faults of the default configuration, and those of each configuration that had
    /// others.
    fn faults(&self) -> Vec<String> {
        let default = self.rows.iter().find_map(Row::faults);
        let mut sentences = Vec::from_iter(default.iter().map(|text| format!("Faults: {text}.")));
        for row in &self.rows {
            if let Some(text) = row.faults()
                && Some(&text) != default.as_ref()
            {
                sentences.push(format!("Faults of {}: {text}.", row.name));
            }
        }
        sentences
    }

    fn problems(&self) -> impl Iterator<Item = String> {
        self.rows.iter().flat_map(Row::problems)
    }

    fn trade_offs(&self) -> impl Iterator<Item = String> {
        self.rows.iter().flat_map(Row::trade_offs)
    }
}

impl Row {
    /// Lists the faults that took effect in any run; `None` if no run was measured.
    fn faults(&self) -> Option<String> {
        let measured = self.runs.iter().filter(|run| run.measurements.is_some());
        let disks = measured.map(|run| run.max_lost_disks as u64).max()?;
        let names = self.runs.iter().flat_map(|run| run.faults.keys().map(String::as_str));
        let names = Vec::from_iter(names.collect::<BTreeSet<_>>());
        Some(match (listed(&names, "and"), disks) {
            (names, _) if names.is_empty() => "none".to_owned(),
            (names, 0) => names,
            (names, _) => format!("{names}, with up to {}", counted(disks, "lost disk")),
        })
    }

    /// Describes each promise that any run violated, and the first inconclusive run.
    fn problems(&self) -> Vec<String> {
        let first_error = self.runs.iter().find_map(|run| run.error.as_ref());
        self.tally(|run| {
            let violated = run.violated.iter().map(|claim| format!("violated \"{claim}\""));
            let error = run.error.as_ref().and(first_error);
            violated.chain(error.map(|why| format!("inconclusive; in the first, {why}"))).collect()
        })
    }

    /// Describes each property that any run gave up, and that the configuration does not promise.
    fn trade_offs(&self) -> Vec<String> {
        self.tally(|run| {
            let describe = |claim| {
                let promise = if run.waived_for_disks.contains(claim) {
                    "promises only if fewer than W disks are lost"
                } else {
                    "does not promise"
                };
                format!("gave up \"{claim}\", which it {promise}")
            };
            run.waived.iter().map(describe).collect()
        })
    }

    /// Returns a line for each remark on any run, with the number of such runs.
    fn tally(&self, remarks: impl Fn(&Run) -> Vec<String>) -> Vec<String> {
        let mut seeds: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        for run in &self.runs {
            remarks(run).into_iter().for_each(|what| seeds.entry(what).or_default().push(run.seed));
        }

        let runs = counted(self.runs.len() as u64, "run");
        let line = |(what, seeds): (String, Vec<u64>)| {
            format!("{}, {} of {runs} (first: seed {}): {what}", self.name, seeds.len(), seeds[0])
        };
        seeds.into_iter().map(line).collect()
    }

    /// Returns the first of the worst runs: by verdict, then loss, outage and staleness.
    fn worst(&self) -> Option<&Run> {
        let badness = |run: &&Run| {
            let of = run.measurements.unwrap_or_default();
            let ppm = |fraction: Option<f64>| (fraction.unwrap_or(0.0) * 1e6) as i64;
            let outage = -ppm(of.write_availability) - ppm(of.read_availability);
            let verdict = (!run.violated.is_empty(), run.error.is_some());
            (verdict, of.lost_count, outage, ppm(of.stale_read_fraction))
        };
        self.runs.iter().rev().max_by_key(badness)
    }

    /// Returns the least and the greatest value of a figure; `None` if no run has it.
    fn range(&self, figure: fn(&Measurements) -> Option<f64>) -> Option<[f64; 2]> {
        let values = self.runs.iter().filter_map(|run| figure(run.measurements.as_ref()?));
        Some([values.clone().reduce(f64::min)?, values.reduce(f64::max)?])
    }
}

impl Run {
    /// Returns invalid if it broke a promise, and else unknown if it was inconclusive.
    pub fn verdict(&self) -> Verdict {
        if !self.violated.is_empty() {
            Verdict::Invalid
        } else if self.error.is_some() {
            Verdict::Unknown
        } else {
            Verdict::Valid
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_trade_off_is_listed_with_its_runs() {
        let run = |seed, waived: &[&str]| Run {
            seed,
            waived: waived.iter().map(ToString::to_string).collect(),
            waived_for_disks: vec!["a".to_owned()],
            ..Run::default()
        };
        let runs = vec![run(1, &["a"]), run(2, &["a", "b"]), run(3, &[])];
        let expected = [
            "w, 2 of 3 runs (first: seed 1): gave up \"a\", which it promises only if fewer than \
             W disks are lost",
            "w, 1 of 3 runs (first: seed 2): gave up \"b\", which it does not promise",
        ];
        let row = Row { name: "w".to_owned(), runs };
        assert_eq!(row.trade_offs(), expected);
        assert_eq!(row.problems(), [""; 0]);
    }
}
