//! Campaign reports: a self-contained HTML page, and JUnit XML for CI servers.
//!
//! The page shows the verdict, throughput and latency with the faults overlaid, and the client
//! operations around each anomaly.

mod chart;
mod junit;
mod page;

use std::fs;

use anyhow::Context as _;
use cartwheel_campaign::driver::{FaultInterval, Results};
use cartwheel_checker::read_history;

use crate::campaign::RunDir;

/// Writes `report.html` and `junit.xml` into the directory of a campaign, whose history is there.
///
/// # Errors
/// The history cannot be read, or a file not be written.
pub(crate) fn write(
    dir: &RunDir,
    results: &Results,
    intervals: &[FaultInterval],
) -> anyhow::Result<()> {
    let events = read_history(dir.join("history.jsonl"))?;
    let page = dir.join("report.html");
    fs::write(&page, page::render(results, &events, intervals))
        .with_context(|| page.display().to_string())?;
    let xml = dir.join("junit.xml");
    fs::write(&xml, junit::render(results)?).with_context(|| xml.display().to_string())
}

#[cfg(test)]
mod tests;
