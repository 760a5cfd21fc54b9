//! Streaming check of a JSON-lines file. Parsing costs more than checking, so two threads parse
//! batches of lines while the calling thread checks them. Bounded queues limit memory use.

use std::{
    io::BufRead,
    sync::mpsc::{self, Receiver, Sender, SyncSender},
    thread,
};

use super::{batch::Batch, checker::CartChecker, report, results::Results};
use crate::format::{
    ReadError, json,
    key_field::KeyField,
    lines::{Line, Lines},
};

/// The target size of a batch, in bytes. A batch always ends with a complete event.
const BATCH_BYTES: usize = 1 << 16;
/// The maximum number of batches that each parser may queue for the checker.
const BATCHES_AHEAD: usize = 4;

/// A parsed batch, and the error that cut it short, if any. The operations before the error are
/// checked first, because they may contain an earlier error.
type Parsed = (Batch, Result<(), ReadError>);

/// Checks a history of JSON lines.
///
/// # Errors
/// Fails on an I/O error or at the first malformed line.
pub(super) fn check(reader: impl BufRead + Send) -> Result<Results, ReadError> {
    thread::scope(|scope| {
        // The parsers pass the reader back and forth, so their batches alternate in file order.
        let (to_first, first) = mpsc::channel();
        let (to_second, second) = mpsc::channel();
        // The send cannot fail, because the receiver is still in scope.
        let _ = to_first.send(Lines::new(reader));
        let parsers = [(first, to_second), (second, to_first)].map(|(file, next)| {
            let (parsed, batches) = mpsc::sync_channel(BATCHES_AHEAD);
            scope.spawn(move || parse_all(&file, &next, &parsed));
            batches
        });
        let mut checker = CartChecker::default();
        let mut key_field = KeyField::default();
        // A closed channel marks the end of the file.
        for (batch, end) in parsers.iter().cycle().map_while(|batches| batches.recv().ok()) {
            for &(line, ref key) in &batch.keys {
                key_field.observe(key).map_err(|reason| ReadError::Malformed { line, reason })?;
            }
            checker
                .observe(&batch)
                .map_err(|(line, reason)| ReadError::Malformed { line, reason })?;
            if let Err(error) = end {
                return report::report_until(checker, error);
            }
        }
        Ok(report::report(checker))
    })
}

/// Parses a batch whenever this thread gets the reader, until the file ends or the checker stops.
fn parse_all<R: BufRead>(
    file: &Receiver<Lines<R>>,
    next: &Sender<Lines<R>>,
    parsed: &SyncSender<Parsed>,
) {
    let mut text = Vec::new();
    let mut lines = Vec::new();
    while let Ok(mut file) = file.recv() {
        text.clear();
        lines.clear();
        let read = read_batch(&mut file, &mut text, &mut lines);
        // The other parser may have ended already.
        let _ = next.send(file);
        if lines.is_empty() && read.is_ok() {
            break;
        }
        let mut batch = Batch::with_capacity(lines.len(), text.len());
        let end = parse_batch(&text, &lines, &mut batch).and(read);
        if parsed.send((batch, end)).is_err() {
            break;
        }
    }
}

fn read_batch(
    file: &mut Lines<impl BufRead>,
    text: &mut Vec<u8>,
    lines: &mut Vec<Line>,
) -> Result<(), ReadError> {
    while text.len() < BATCH_BYTES {
        let Some(line) = file.read_event(text)? else { break };
        lines.push(line);
    }
    Ok(())
}

fn parse_batch(text: &[u8], lines: &[Line], batch: &mut Batch) -> Result<(), ReadError> {
    let mut start = 0;
    for line in lines {
        json::parse(&text[start..line.end], line.position)
            .and_then(|(event, argument)| batch.push(line.number, &event, argument))
            .map_err(|reason| ReadError::Malformed { line: line.number, reason })?;
        start = line.end;
    }
    Ok(())
}
