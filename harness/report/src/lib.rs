//! Reports: the verdict for the terminal, a self-contained HTML page, and JUnit XML and Markdown
//! for CI servers.
//!
//! All of them show the same list of properties. The checkers decide the verdict; this crate only
//! explains it, from their results and from the history. It knows nothing of clusters: it reads
//! and writes a campaign's [directory](run_dir).

mod audit;
pub mod brief;
mod cart;
mod cas_register;
pub mod comparison;
mod diagnosis;
mod explained;
mod failure;
mod file;
mod history;
pub mod junit;
pub mod log_times;
pub mod markdown;
mod measurements;
mod monitors;
mod page;
mod pattern;
mod property;
mod replay;
pub mod run_dir;
mod statistics;
mod story;
mod summary;
mod svg;
mod timeline;

use std::{collections::BTreeMap, fs};

use anyhow::Context as _;
use cartwheel_campaign::{
    executor::Results, fault::PlatformKind, history::FaultInterval, progress::say, words::relative,
};
use cartwheel_checker::Verdict;
use serde::Serialize;

use self::{explained::Finished, history::History, statistics::Statistics};
use crate::run_dir::RunDir;
pub use explained::Explained;
pub use failure::Failure;
pub use file::{Checked, Checker, check_file};
pub use measurements::Measurements;
pub use property::Promise;
pub use replay::write_replay;
pub use summary::FSYNC;
pub use summary::Summary;

/// The contents of `results.json`.
#[derive(Serialize)]
struct ResultsFile<'a, C> {
    #[serde(flatten)]
    results: &'a Results<C>,
    statistics: &'a Statistics,
    #[serde(skip_serializing_if = "Option::is_none")]
    measurements: Option<Measurements>,
    /// Why a gate is undecided, even if the verdict is invalid for another reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    undecided: Option<String>,
    /// Why fsync was not tested.
    #[serde(skip_serializing_if = "Option::is_none")]
    fsync: Option<&'a str>,
}

/// Writes `results.json`, `report.html`, `junit.xml` and `summary.md` into a campaign's directory,
/// which contains its history, and `failure.json` if it is invalid. The summary is printed first,
/// and the large files come last. `flags` are those that repeat the campaign with another schedule.
/// `notices` are the remarks on the campaign that have already been printed. The `secrets`
/// are masked in the logs that the page embeds.
///
/// # Errors
/// The history cannot be read, or a file cannot be written.
pub fn write(
    dir: &RunDir,
    results: &Results<impl Explained>,
    (platform, secrets): (PlatformKind, &[String]),
    flags: Vec<String>,
    faults: &[FaultInterval],
    notices: &[String],
    verbose: bool,
) -> anyhow::Result<()> {
    let history = History::read(&dir.join("history.jsonl"), results.judged.check.lost())?;
    let statistics = Statistics::new(&results.judged.check, &history);
    let campaign = Finished { results, platform, faults, history: &history };
    let page = dir.join("report.html");
    let mut summary = Summary::of_campaign(&campaign, &statistics, &relative(&page));
    let measurements = Measurements::new(results, &history);
    summary.is_measured = measurements.is_some();
    summary.facts.extend(measurements.iter().flat_map(Measurements::rows));
    say("");
    summary.print(verbose);
    dir.write("junit.xml", &junit::render(results, &summary)?)?;
    dir.write("summary.md", &markdown::render(&summary))?;
    if summary.verdict == Verdict::Invalid {
        let failure = Failure::new(&campaign, &summary, flags);
        dir.write_json(Failure::FILE, &failure)?;
    }
    let fsync = summary.untested_fsync().map(|(_, text)| text.as_str());
    let undecided = results.judged.undecided();
    let file = ResultsFile { results, statistics: &statistics, measurements, undecided, fsync };
    dir.write_json("results.json", &file)?;
    dir.write(page::STYLE_FILE, page::STYLE)?;
    dir.write("report.html", &page::of_campaign(&campaign, &summary, notices, secrets)?)
}

/// Deletes a file or a directory of a campaign, and the links to it in the page beside it.
///
/// # Errors
/// The page cannot be rewritten, or the file cannot be deleted.
pub fn prune(dir: &RunDir, path: &str) -> anyhow::Result<()> {
    let (parent, name) = path.split_at(path.rfind('/').map_or(0, |slash| slash + 1));
    let file = format!("{parent}report.html");
    let html = fs::read_to_string(dir.join(&file)).context(file.clone())?;
    dir.write(&file, &page::without_links(&html, name))?;
    dir.remove(path)
}

/// Counts faults by the name of their nemesis.
pub fn count_faults(faults: &[FaultInterval]) -> BTreeMap<String, u64> {
    let mut counts = BTreeMap::new();
    for interval in faults {
        *counts.entry(interval.fault.nemesis().name.to_owned()).or_default() += 1;
    }
    counts
}

#[cfg(test)]
mod tests;
