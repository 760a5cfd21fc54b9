//! Traces of lost or otherwise anomalous additions, built from the key traces that nodes write
//! (`serve --key-trace`): which node stored or dropped the addition, and why.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    time::Duration,
};

use cartwheel_campaign::executor::{AdditionTraces, TraceStep};
use cartwheel_checker::cart;

/// The number of additions that are followed.
const MAX_ADDITIONS: usize = 5;
/// The number of lines of a trace: the last ones tell what became of it.
const MAX_LINES: usize = 30;

/// An entry that came into a record, or went, as a line of a key trace has it.
struct Line {
    node: String,
    time_us: u64,
    came: bool,
    entry: String,
    cause: String,
}

/// The key traces of a cluster.
#[derive(Debug)]
pub(super) struct KeyTraces<'a> {
    pub(super) dir: &'a Path,
    /// The Unix time at which the history began.
    pub(super) epoch: Duration,
    /// The ids of the nodes, which the traces use, with their names.
    pub(super) names: Vec<(String, String)>,
}

/// Follows the first anomalous additions through the key traces, in the history's time.
pub(super) fn of_anomalies(check: &cart::Results, traces: &KeyTraces<'_>) -> AdditionTraces {
    let KeyTraces { dir, epoch, names } = traces;
    let anomalies = check.anomalies.iter().take(MAX_ADDITIONS);
    let trace = |anomaly: &cart::Anomaly| {
        let mut lines = lines(dir, &anomaly.add_id);
        for line in &mut lines {
            names.iter().for_each(|(id, name)| line.cause = line.cause.replace(id, name));
        }
        let trace = trace(lines, *epoch);
        (!trace.is_empty()).then(|| (anomaly.add_id.clone(), trace))
    };
    anomalies.filter_map(trace).collect()
}

/// The lines of all key traces that are about an addition, in the order of time. What cannot be
/// read tells nothing.
fn lines(nodes: &Path, add_id: &str) -> Vec<Line> {
    let id = add_id.replace('-', "");
    let mut lines = Vec::new();
    let dirs = fs::read_dir(nodes).into_iter().flatten().flatten();
    for dir in dirs.filter(|file| file.path().extension().is_some_and(|of| of == "trace")) {
        let node = dir.path().file_stem().map(|name| name.to_string_lossy().into_owned());
        let files = fs::read_dir(dir.path()).into_iter().flatten().flatten();
        for file in files {
            let text = fs::read(file.path()).unwrap_or_default();
            let text = String::from_utf8_lossy(&text);
            let about = text.lines().filter(|line| line.contains(&id) || line.contains(add_id));
            lines.extend(
                about.filter_map(|line| parse(line, &id, add_id, node.clone().unwrap_or_default())),
            );
        }
    }
    lines.sort_by_key(|line| line.time_us);
    lines
}

/// Parses a line whose entry is the addition, or a value that names it.
fn parse(line: &str, id: &str, add_id: &str, node: String) -> Option<Line> {
    let mut fields = line.splitn(6, '\t');
    let time_us = fields.next()?.parse().ok()?;
    let _key = fields.next()?;
    let sign = fields.next()?;
    let entry = fields.next()?;
    let value = fields.next()?;
    let cause = fields.next()?.to_owned();
    let is_it = entry == id || value.contains(add_id);
    is_it.then(|| Line { node, time_us, came: sign == "+", entry: entry.to_owned(), cause })
}

/// Returns when each node stored and dropped the addition.
fn trace(lines: Vec<Line>, epoch: Duration) -> Vec<TraceStep> {
    let mut holds: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let mut trace = Vec::new();
    let mut lines = lines.into_iter().peekable();
    while let Some(Line { node, time_us, came, entry, cause }) = lines.next() {
        let held = holds.entry(node.clone()).or_default();
        let before = !held.is_empty();
        // An entry comes again after a retry, or after the node has lost it with its disk.
        let is_repeated = came && held.contains(&entry);
        if came {
            held.insert(entry)
        } else {
            held.remove(&entry)
        };
        let now = !held.is_empty();
        // A value may take the place of another one that names the addition too: one step.
        let is_amid_step =
            lines.peek().is_some_and(|next| (next.time_us, &next.node) == (time_us, &node));
        // What had come before the key trace began can only be seen to go.
        if is_amid_step || (before == now && (now || came) && !is_repeated) {
            continue;
        }
        trace.push(TraceStep {
            time_ns: Duration::from_micros(time_us).saturating_sub(epoch).as_nanos() as i64,
            node,
            stored: now,
            copies: holds.values().filter(|held| !held.is_empty()).count(),
            cause: abbreviate(&cause),
            input: cause,
        });
    }
    trace.split_off(trace.len().saturating_sub(MAX_LINES))
}

/// Shortens a node's input to its kind and its sender, without keys, ids and vector clocks.
fn abbreviate(input: &str) -> String {
    match input.split_whitespace().collect::<Vec<_>>()[..] {
        ["request", _, operation, ..] => format!("a client's {operation}"),
        [sender, message, ..] if sender.ends_with(':') => {
            format!("{message} from {}", sender.trim_end_matches(':'))
        }
        [first, ..] => first.to_owned(),
        [] => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADD_ID: &str = "019b76da-ab93-7ea2-85e8-1eef41b81485";

    fn write(nodes: &Path, node: &str, lines: &[&str]) {
        let dir = nodes.join(format!("{node}.trace"));
        fs::create_dir_all(&dir).expect("a folder");
        let lines = lines.iter().map(|line| line.replace(' ', "\t") + "\tn1: Put\n");
        fs::write(dir.join("shard-0"), lines.collect::<String>()).expect("it can be written");
    }

    #[test]
    fn a_trace_shows_which_nodes_stored_and_dropped_an_addition() {
        let nodes = tempfile::tempdir().expect("a folder");
        let id = ADD_ID.replace('-', "");
        let held = format!("5000000 carts/c + {id} ");
        let dropped = format!("9000000 carts/c - {id} ");
        write(nodes.path(), "n1", &[&held, &dropped, "9500000 carts/c + 05 "]);
        // A cart that is a plain value: another value that names the addition takes its place.
        let first = format!("6000000 b/c + 01 {ADD_ID}");
        let second = format!("7000000 b/c + 02 {ADD_ID}");
        let replaced = format!("7000000 b/c - 01 {ADD_ID}");
        write(nodes.path(), "n2", &[&first, &second, &replaced]);
        let trace = trace(lines(nodes.path(), ADD_ID), Duration::from_secs(4));
        let steps: Vec<_> =
            trace.iter().map(|s| (s.time_ns / 1_000_000, &*s.node, s.stored, s.copies)).collect();
        assert_eq!(
            steps,
            [(1_000, "n1", true, 1), (2_000, "n2", true, 2), (5_000, "n1", false, 1)]
        );
    }

    #[test]
    fn copy_that_is_restored_after_a_wipe_is_a_step() {
        let nodes = tempfile::tempdir().expect("a directory");
        let stored = |us| format!("{us} carts/c + {} ", ADD_ID.replace('-', ""));
        write(nodes.path(), "n1", &[&stored(1), &stored(2)]);
        assert_eq!(trace(lines(nodes.path(), ADD_ID), Duration::ZERO).len(), 2);
    }

    #[test]
    fn causes_have_no_ids() {
        assert_eq!(abbreviate("request r2 put lww/c p1a2b2007c4f=x context []"), "a client's put");
        assert_eq!(abbreviate("n3: Put lww/c r2@iea1d2853cfd401dd for n1"), "Put from n3");
    }
}
