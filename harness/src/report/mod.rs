//! Reports: the verdict for the terminal, a self-contained HTML page, and JUnit XML for CI servers.
//!
//! All three show the same list of properties. The checkers decide the verdict; this module only
//! explains it, from their results and from the history.

mod chart;
mod diagram;
mod history;
mod junit;
mod page;
mod property;
mod story;
mod summary;
mod words;

use std::fs;

use anyhow::Context as _;
use cartwheel_campaign::{driver::Results, history::FaultInterval};

pub use summary::Summary;
pub(crate) use words::{counted, relative};

use self::history::History;
use crate::campaign::{Backend, RunDir};

/// A finished campaign: everything that its reports are made from.
struct Finished<'a> {
    results: &'a Results,
    backend: Backend,
    faults: &'a [FaultInterval],
    history: &'a History,
}

/// Writes `report.html` and `junit.xml` into a campaign's directory, which contains its history.
/// Returns the summary to print.
///
/// # Errors
/// The history cannot be read, or a file cannot be written.
pub(crate) fn write(
    dir: &RunDir,
    results: &Results,
    backend: Backend,
    faults: &[FaultInterval],
) -> anyhow::Result<Summary> {
    let history = History::read(&dir.join("history.jsonl"), |_| true)?;
    let campaign = Finished { results, backend, faults, history: &history };
    let page = dir.join("report.html");
    let summary = Summary::of_campaign(&campaign, &relative(&page));
    fs::write(&page, page::render(&campaign, &summary, &logs(dir)))
        .with_context(|| page.display().to_string())?;
    let xml = dir.join("junit.xml");
    fs::write(&xml, junit::render(results, &summary.properties)?)
        .with_context(|| xml.display().to_string())?;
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
