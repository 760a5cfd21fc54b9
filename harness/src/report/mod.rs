//! Reports: the verdict for the terminal, a self-contained HTML page, and JUnit XML and Markdown
//! for CI servers.
//!
//! All of them show the same list of properties. The checkers decide the verdict; this module only
//! explains it, from their results and from the history.

mod cas_register;
mod chart;
mod diagram;
mod failure;
mod history;
pub(crate) mod junit;
mod lanes;
mod markdown;
mod page;
mod property;
mod statistics;
mod story;
mod summary;
mod words;

use std::fs;

use cartwheel_campaign::{
    driver::{AdditionTraces, Check, Results},
    history::FaultInterval,
};
use cartwheel_checker::{Verdict, cart, writable::Writable};
use serde::Serialize;

pub(crate) use failure::Failure;
pub use summary::Summary;
pub(crate) use words::{counted, relative};

use self::{
    history::History, property::Property, statistics::Statistics, story::Story, summary::Row,
};
use crate::campaign::{Backend, CampaignArgs, RunDir};

/// The results of a workload's checker, as reports explain them. `writable` has the results of the
/// availability checker, which are empty if it did not run.
pub(crate) trait Explained: Check {
    /// The properties that the checker verifies.
    fn properties(&self, history: &History, writable: &Writable) -> Vec<Property>;

    /// The first anomalies of each class, the worst class first.
    fn stories(
        &self,
        history: &History,
        writable: &Writable,
        traces: &AdditionTraces,
    ) -> Vec<Story>;

    /// The places of the anomalies on the time axis.
    fn times_ns(&self, history: &History, writable: &Writable) -> Vec<i64>;

    /// The first two totals of the HTML report.
    fn headline(&self) -> Headline {
        let failures = self.totals().lost.unwrap_or(0);
        Headline { acknowledged: "additions acknowledged", failures, failure: "lost" }
    }

    /// The kinds of requests that never succeeded, if the properties do not show that.
    fn never_succeeded(&self) -> Vec<&'static str> {
        Vec::new()
    }

    /// Whether any stale read makes the verdict invalid.
    fn requires_fresh_reads(&self) -> bool {
        false
    }

    /// The longest time without an acknowledged write, if the checker measures it.
    fn longest_write_gap_ms(&self) -> Option<f64> {
        None
    }

    /// The statistics that `--verbose` prints.
    fn details(&self, history: &History) -> Vec<Row>;
}

/// What a workload achieved, and its worst kind of failure.
pub(crate) struct Headline {
    /// The caption of the number of acknowledged writes.
    acknowledged: &'static str,
    failures: u64,
    /// The caption of `failures`.
    failure: &'static str,
}

impl Explained for cart::Results {
    fn properties(&self, history: &History, writable: &Writable) -> Vec<Property> {
        let Writable { refused_count, judged_count, .. } = *writable;
        let mut properties = property::of_carts(self, history);
        let mut available = property::writable(refused_count, judged_count, self.error.is_none());
        if available.status == property::Status::Holds && writable.sloppy_count > 0 {
            let percent = 100 * writable.sloppy_judged_count / writable.sloppy_count;
            available.sentence += &format!(", including {percent}% of the sloppy writes");
            if let Some(after) = writable.after_overload {
                available.sentence += &format!(" and {} after overload", after.ok_count);
            }
        }
        properties.push(available);
        properties
    }

    fn stories(
        &self,
        history: &History,
        writable: &Writable,
        traces: &AdditionTraces,
    ) -> Vec<Story> {
        story::stories(self, &writable.refused, history, traces)
    }

    fn times_ns(&self, history: &History, writable: &Writable) -> Vec<i64> {
        story::times_ns(self, &writable.refused, history)
    }

    fn longest_write_gap_ms(&self) -> Option<f64> {
        self.availability.longest_gap_ms
    }

    fn requires_fresh_reads(&self) -> bool {
        self.fresh_reads
    }

    fn details(&self, history: &History) -> Vec<Row> {
        summary::cart_details(self, history)
    }
}

/// A finished campaign: everything that its reports are made from.
struct Finished<'a, C> {
    results: &'a Results<C>,
    backend: Backend,
    faults: &'a [FaultInterval],
    history: &'a History,
}

/// The contents of `results.json`.
#[derive(Serialize)]
struct ResultsFile<'a, C> {
    #[serde(flatten)]
    results: &'a Results<C>,
    statistics: &'a Statistics,
}

/// Writes `results.json`, `report.html`, `junit.xml` and `summary.md` into a campaign's directory,
/// which contains its history, and `failure.json` if it is invalid. Returns the summary to print.
///
/// # Errors
/// The history cannot be read, or a file cannot be written.
pub(crate) fn write(
    dir: &RunDir,
    results: &Results<impl Explained>,
    args: &CampaignArgs,
    faults: &[FaultInterval],
) -> anyhow::Result<Summary> {
    let history = History::read(&dir.join("history.jsonl"), |_| true)?;
    let statistics = Statistics::new(&results.check, &history);
    dir.write_json("results.json", &ResultsFile { results, statistics: &statistics })?;
    let campaign = Finished { results, backend: args.on, faults, history: &history };
    let page = dir.join("report.html");
    let mut summary = Summary::of_campaign(&campaign, &relative(&page));
    summary.details.splice(0..0, statistics.details());
    dir.write("report.html", &page::render(&campaign, &summary, &logs(dir)))?;
    dir.write("junit.xml", &junit::render(results, &summary.properties)?)?;
    dir.write("summary.md", &markdown::render(&summary))?;
    if summary.verdict == Verdict::Invalid {
        let failure = Failure::new(&campaign, &summary, args.flags_beside_schedule());
        dir.write_json(Failure::FILE, &failure)?;
    }
    Ok(summary)
}

/// The names of the nodes' log files, in the order of the nodes. Simulated nodes have none.
fn logs(dir: &RunDir) -> Vec<String> {
    let files = fs::read_dir(dir.join("nodes")).into_iter().flatten().flatten();
    let names = files.map(|file| file.file_name().to_string_lossy().into_owned());
    let mut logs: Vec<_> = names.filter(|name| name.ends_with(".log")).collect();
    logs.sort_by_key(|name| (name.len(), name.clone()));
    logs
}

#[cfg(test)]
mod tests;
