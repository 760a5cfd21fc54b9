//! The report of `cartwheel compare`: one table for the terminal, `report.html` and `results.json`.

mod page;
mod table;

use std::path::PathBuf;

use cartwheel_campaign::progress::say;
use cartwheel_checker::Verdict;
use serde::Serialize;

use self::table::Table;
use super::{
    Measurements,
    page::{STYLE, STYLE_FILE},
};
use crate::{run_dir::RunDir, words::relative};

/// The contents of `results.json`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Report {
    /// What was run, in a few words.
    pub(crate) subject: String,
    pub(crate) settings: Vec<Setting>,
    /// The delays under which freshness was measured, as a sentence.
    pub(crate) freshness_delays: String,
    pub(crate) freshness: Vec<Curve>,
}

/// One row of the table.
#[derive(Debug, Serialize)]
pub(crate) struct Setting {
    pub(crate) name: String,
    /// One for each seed.
    pub(crate) runs: Vec<Run>,
}

/// One campaign.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Run {
    pub(crate) seed: u64,
    /// The command that repeats it.
    pub(crate) command: String,
    /// Its directory, relative to the comparison's.
    pub(crate) dir: Option<PathBuf>,
    /// The properties that it violated although its setting promises them.
    pub(crate) violated: Vec<String>,
    /// The properties that it violated, and that its setting does not promise.
    pub(crate) waived: Vec<String>,
    /// Why it is inconclusive.
    pub(crate) error: Option<String>,
    pub(crate) measurements: Option<Measurements>,
}

/// The chance that a read returns a write, by the time since its acknowledgement.
#[derive(Debug, Serialize)]
pub(crate) struct Curve {
    /// The name of the setting.
    pub(crate) name: String,
    pub(crate) points: Vec<Freshness>,
}

/// One point of a [`Curve`].
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Freshness {
    pub(crate) after_ms: f64,
    pub(crate) fresh_fraction: f64,
}

impl Report {
    /// Returns invalid if a setting broke its own promises, and else unknown if a run was.
    pub(crate) fn verdict(&self) -> Verdict {
        let runs = self.settings.iter().flat_map(|setting| &setting.runs);
        runs.map(Run::verdict).fold(Verdict::Valid, Verdict::and)
    }

    /// Prints the table and the verdict, and writes the files.
    pub(crate) fn publish(&self, dir: &RunDir) -> anyhow::Result<()> {
        let table = Table::new(&self.settings);
        say(&format!("\n{}; ranges are over the seeds\n\n{}\n", self.subject, table.text()));
        say("Each row's worst run, in order. `campaign` counts any loss or outage as INVALID:");
        for setting in &self.settings {
            say(&format!("  {}", setting.worst().map_or("", |run| &run.command)));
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
            Verdict::Valid => "every setting kept the guarantees that it makes",
            Verdict::Invalid => "a setting broke a guarantee that it makes",
            Verdict::Unknown => "not every run was conclusive",
        }
    }

    /// Describes the worst run of each setting, unless it would be valid as a campaign too.
    fn problems(&self) -> impl Iterator<Item = String> {
        self.settings.iter().filter_map(|setting| {
            let run = setting.worst()?;
            let what = match run.verdict() {
                Verdict::Valid if run.waived.is_empty() => return None,
                Verdict::Valid => {
                    format!("violated {}, which it does not promise", quoted(&run.waived))
                }
                Verdict::Invalid => format!("violated {}", quoted(&run.violated)),
                Verdict::Unknown => run.error.clone()?,
            };
            Some(format!("{}, seed {}: {what}", setting.name, run.seed))
        })
    }
}

impl Setting {
    /// Returns the first of the worst runs: by verdict, then loss, outage and staleness.
    pub(crate) fn worst(&self) -> Option<&Run> {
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
    pub(crate) fn verdict(&self) -> Verdict {
        if !self.violated.is_empty() {
            Verdict::Invalid
        } else if self.error.is_some() {
            Verdict::Unknown
        } else {
            Verdict::Valid
        }
    }
}

/// Lists properties, each in quotation marks.
fn quoted(claims: &[String]) -> String {
    format!("\"{}\"", claims.join("\" and \""))
}
