//! The log lines of a timeline. It has only the nodes' own output, because the logs of adapters,
//! commands and faults may repeat credentials, and people pass the page around.

use std::collections::BTreeSet;

use cartwheel_campaign::fault::NodeNumber;
use serde::Serialize;

use super::{
    excerpt,
    nearest::{Focus, Nearest},
};
use crate::{
    history::History,
    log_times::{self, EARLIER_NS, LogTimes, log_names},
};

/// The number of bytes that all logs share equally, so that a verbose one displaces no other.
pub(super) const MAX_BYTES: usize = 3 << 20;
/// The bytes that a line takes besides its text.
const LINE_OVERHEAD: usize = 40;

/// The logs beside a history.
#[derive(Debug, Default, Serialize)]
pub(super) struct Logs {
    pub(super) files: Vec<Log>,
    /// The names of the logs whose lines have no times.
    untimed: Vec<String>,
    /// The names of the files that cannot be read or have vanished.
    pub(super) unreadable: Vec<String>,
}

/// A log with some or all of the lines that were written while the clients ran.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Log {
    name: String,
    /// The node whose output it is.
    node: String,
    /// The time and the text of each line.
    pub(super) lines: Vec<(i64, String)>,
    line_count: usize,
}

impl Logs {
    /// Reads the logs that a campaign keeps beside its history, and masks the `secrets`.
    pub(super) fn read(history: &History, focus: &Focus, secrets: &[String]) -> Self {
        let mut logs = Self::default();
        let Some(origin) = &history.origin else { return logs };
        let dir = history.logs_dir();
        let Ok(times) = LogTimes::read(&dir, origin) else {
            logs.unreadable.push(log_times::FILE.to_owned());
            return logs;
        };
        let timed: BTreeSet<_> =
            times.names().filter_map(|name| Some((node_of(name)?, name))).collect();
        let untimed = log_names(&dir).into_iter().flatten().filter(|name| !times.has(name));
        logs.untimed = untimed.map(|name| excerpt(&name)).collect();

        for (node, name) in &timed {
            let mut nearest = Nearest::new(MAX_BYTES / timed.len());
            let mut line_count = 0;
            let scanned = times.scan(name, |time_ns, line| {
                if time_ns != EARLIER_NS && !line.is_empty() {
                    line_count += 1;
                    let text = excerpt(&cartwheel_text::mask_secrets(line, secrets));
                    let weight = text.len() + LINE_OVERHEAD;
                    nearest.push((time_ns, text), focus.distance(time_ns, time_ns), weight);
                }
            });
            let name = excerpt(name);
            if scanned.is_ok() {
                let lines = nearest.into_items();
                logs.files.push(Log { name, node: node.to_string(), lines, line_count });
            } else {
                logs.unreadable.push(name);
            }
        }
        logs
    }

    /// The nodes that have a log.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &String> {
        self.files.iter().map(|log| &log.node)
    }
}

/// Returns the node whose own output the log with this name is.
fn node_of(name: &str) -> Option<NodeNumber> {
    name.strip_suffix(".log")?.parse().ok()
}
