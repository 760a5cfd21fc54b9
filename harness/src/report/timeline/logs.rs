//! The log lines of a timeline.

use std::io;

use cartwheel_campaign::fault::NodeNumber;
use serde::Serialize;

use super::{
    excerpt,
    nearest::{Focus, Nearest},
};
use crate::{
    log_times::{EARLIER_NS, LogTimes, log_names},
    report::history::History,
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
}

/// A log with some or all of the lines that were written while the clients ran.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Log {
    name: String,
    /// The node with whose name the file's begins.
    node: Option<String>,
    /// The time and the text of each line.
    pub(super) lines: Vec<(i64, String)>,
    line_count: usize,
}

impl Logs {
    /// Reads the logs that a campaign has kept beside its history.
    pub(super) fn read(history: &History, focus: &Focus) -> io::Result<Self> {
        let Some(origin) = &history.origin else { return Ok(Self::default()) };
        let dir = history.logs_dir();
        let times = LogTimes::read(&dir, origin)?;
        let (timed, untimed): (Vec<_>, Vec<_>) =
            log_names(&dir)?.into_iter().partition(|name| times.has(name));

        let mut files = Vec::new();
        for name in &timed {
            let mut nearest = Nearest::new(MAX_BYTES / timed.len());
            let mut line_count = 0;
            times.scan(name, |time_ns, line| {
                if time_ns != EARLIER_NS && !line.is_empty() {
                    line_count += 1;
                    let text = excerpt(line);
                    let weight = text.len() + LINE_OVERHEAD;
                    nearest.push((time_ns, text), focus.distance(time_ns, time_ns), weight);
                }
            })?;
            let node = name.split(['-', '.']).next().filter(|it| it.parse::<NodeNumber>().is_ok());
            let node = node.map(str::to_owned);
            files.push(Log { name: excerpt(name), node, lines: nearest.into_items(), line_count });
        }
        Ok(Self { files, untimed: untimed.iter().map(|name| excerpt(name)).collect() })
    }

    /// The nodes that have a log.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &String> {
        self.files.iter().filter_map(|log| log.node.as_ref())
    }
}
