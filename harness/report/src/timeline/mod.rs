//! The timeline of the HTML report: operations, faults and log lines on one time axis.
//!
//! This module selects the data, in two more passes over the history, and `page/timeline.js` draws
//! it. Each kind of data has a limit, beyond which what is nearest to an anomaly is kept. If the
//! history has no times, the positions of its events stand in for them.

mod anomalies;
mod entries;
mod faults;
mod keys;
mod logs;
mod nearest;

use std::{
    collections::BTreeSet,
    hash::{DefaultHasher, Hasher as _},
};

use cartwheel_campaign::history::FaultInterval;
use cartwheel_text::printable;
use serde::Serialize;

use self::{
    anomalies::Locator,
    keys::{Census, Key},
    logs::Logs,
    nearest::Focus,
};
pub(crate) use self::{
    anomalies::{Anchor, Anomaly, Finding},
    entries::{Model, element_name},
    faults::Fault,
};
use cartwheel_campaign::words::seconds;
use cartwheel_text::mask_credentials;

use super::history::History;

/// The maximum number of anomalies that a page lists.
const MAX_ANOMALIES: usize = 10_000;
/// The maximum number of characters of a name, a label or a log line.
const MAX_TEXT: usize = 400;

/// What a page embeds. `page/timeline.js` has the same types.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Timeline {
    /// Whether times are nanoseconds. Otherwise they are the positions of events.
    has_times: bool,
    /// The times of the first and the last operation.
    span: [i64; 2],
    /// The nodes that the operations, faults and logs name.
    nodes: BTreeSet<String>,
    pub(super) anomalies: Vec<Anomaly>,
    /// The embedded keys, those with anomalies first, and the number of all keys.
    keys: Vec<Key>,
    key_count: usize,
    /// The embedded faults in the order of time, and the number of all faults.
    pub(super) faults: Vec<Fault>,
    pub(super) fault_count: usize,
    logs: Logs,
}

impl Timeline {
    /// Selects the data of a history and of the logs beside it. A campaign knows which `intervals`
    /// of faults took effect; without them, the faults are those of the nemesis's events. The
    /// `secrets` are masked in the logs.
    pub(super) fn new(
        history: &History,
        model: Model,
        findings: &[Finding],
        intervals: Option<&[FaultInterval]>,
        secrets: &[String],
    ) -> Self {
        let has_times = history.has_times();
        let mut locator = Locator::new(&findings[..findings.len().min(MAX_ANOMALIES)]);
        let mut census = Census::default();
        let recorded = entries::scan(history, model, |entry| {
            locator.observe(&entry);
            census.observe(&entry);
        });
        let anomalies = locator.into_anomalies(has_times);
        let focus = Focus::new(anomalies.iter());

        let faults = match intervals {
            Some(intervals) => intervals.iter().map(Fault::of_interval).collect(),
            None => Fault::of_history(&recorded, &census.nodes),
        };
        let fault_count = faults.len();
        let faults = faults::select(faults, &focus);
        let logs = Logs::read(history, &focus, secrets);

        let mut nodes = census.nodes.clone();
        nodes.extend(faults.iter().flat_map(Fault::all_nodes).cloned());
        nodes.extend(logs.nodes().cloned());
        Self {
            has_times,
            span: census.span.unwrap_or_default(),
            nodes,
            keys: keys::select(history, model, &census, &anomalies),
            key_count: census.key_count(),
            anomalies,
            faults,
            fault_count,
            logs,
        }
    }

    /// Whether there is nothing to draw, as for a history that cannot be read.
    pub(super) fn is_empty(&self) -> bool {
        self.key_count == 0 && self.fault_count == 0 && self.logs.files.is_empty()
    }

    /// Formats a time of this timeline.
    pub(super) fn time(&self, time: i64) -> String {
        format_time(time, self.has_times)
    }
}

fn format_time(time: i64, has_times: bool) -> String {
    if has_times { seconds(time) } else { format!("event {time}") }
}

/// Returns the name of a key on the page. If that is not the key itself, a hash keeps it distinct.
fn key_name(key: &str) -> String {
    let name = excerpt(key);
    if name == key {
        return name;
    }
    let mut hasher = DefaultHasher::new();
    hasher.write(key.as_bytes());
    format!("{name} #{:016x}", hasher.finish())
}

/// Cuts foreign text to [`MAX_TEXT`] characters, masks the credentials in its URLs, and makes its
/// control characters visible.
fn excerpt(text: &str) -> String {
    let text = mask_credentials(text);
    match text.char_indices().nth(MAX_TEXT) {
        Some((end, _)) => printable(&text[..end]) + "…",
        None => printable(&text),
    }
}

#[cfg(test)]
mod tests;
