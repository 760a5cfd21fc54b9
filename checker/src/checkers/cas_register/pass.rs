//! The pass over a history that checks its keys, one event at a time.

use super::{
    Operation, Results,
    operations::{Counts, Pairing, Types},
    results::Findings,
};
use crate::{
    format::{Events, HistoryFile, ReadError},
    history::{Event, Value},
    verdict::Verdict,
};

/// The state of the pass.
#[derive(Debug)]
pub(super) struct Pass {
    pairing: Pairing,
    findings: Findings,
    types: Types,
    /// Selects the operations to check.
    is_checked: fn(&Operation) -> bool,
    /// The position of the next event.
    position: usize,
    /// The number of events that were counted. The file of a running campaign grows after that.
    event_count: Option<usize>,
    unreadable: Option<Unreadable>,
}

/// Why the events end before the file does.
#[derive(Debug)]
struct Unreadable {
    message: String,
    is_truncated: bool,
}

/// Checks the operations of a file that `is_checked` selects. Fails with the reason why the history
/// cannot be judged.
pub(super) fn check_file(
    file: &HistoryFile,
    initial: &Value,
    is_checked: fn(&Operation) -> bool,
) -> Result<Results, String> {
    let events = || file.events().map_err(|error| error.to_string());
    Pass::new(Counts::of(events()?), initial, is_checked)?.run(events()?)
}

impl Pass {
    /// Starts a pass. `counts` is `None` for a history without keys. Fails if they are ambiguous.
    pub(super) fn new(
        counts: Option<Counts>,
        initial: &Value,
        is_checked: fn(&Operation) -> bool,
    ) -> Result<Self, String> {
        if let Some(counts) = &counts {
            counts.check_keys()?;
        }
        Ok(Self {
            event_count: counts.as_ref().map(|counts| counts.events),
            unreadable: counts.as_ref().and_then(|it| it.error.as_ref()).map(Unreadable::new),
            pairing: Pairing::new(counts.map(|counts| counts.by_key)),
            findings: Findings::new(initial.clone()),
            types: Types::default(),
            is_checked,
            position: 0,
        })
    }

    /// Checks the events of a file, and returns the results.
    fn run(mut self, mut events: Events) -> Result<Results, String> {
        events.try_for_each(|event| self.observe(event.as_ref()))?;
        self.finish()
    }

    /// Takes the next event, or the error that ends the events. Fails if the event is malformed.
    pub(super) fn observe(&mut self, event: Result<&Event, &ReadError>) -> Result<(), String> {
        if self.event_count == Some(self.position) {
            return Ok(());
        }
        match event {
            Ok(event) => {
                if let Some((key, operations)) = self.pairing.observe(self.position, event)? {
                    self.check(&key, operations);
                }
                self.position += 1;
            }
            Err(error) => self.unreadable = Some(Unreadable::new(error)),
        }
        Ok(())
    }

    /// Checks the remaining keys. Fails if the history cannot be judged.
    pub(super) fn finish(mut self) -> Result<Results, String> {
        for (key, operations) in self.pairing.take_rest()? {
            self.check(&key, operations);
        }
        self.types.check(self.findings.initial())?;
        let results = self.findings.into_results();
        match self.unreadable {
            None => Ok(results),
            Some(Unreadable { message, is_truncated: true }) => {
                let valid = results.valid.and(Verdict::Unknown);
                Ok(Results { valid, error: Some(message), ..results })
            }
            Some(Unreadable { message, is_truncated: false }) => Err(message),
        }
    }

    fn check(&mut self, key: &Value, mut operations: Vec<Operation>) {
        operations.retain(self.is_checked);
        operations.iter().for_each(|operation| self.types.observe(operation));
        self.findings.check(key, &operations);
    }
}

impl Unreadable {
    fn new(error: &ReadError) -> Self {
        let is_truncated = matches!(error, ReadError::Truncated { .. });
        Self { message: error.to_string(), is_truncated }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn events_that_are_appended_after_the_count_are_ignored() {
        let operation = |f: &str, value: u8| {
            let fields = format!(r#""process":0,"f":"{f}","value":["k",{value}]"#);
            let event = |kind| format!(r#"{{"type":"{kind}",{fields}}}"#);
            format!("{}\n{}\n", event("invoke"), event("ok"))
        };
        let path = tempfile::NamedTempFile::new().expect("a file");
        let file = HistoryFile::from(path.path());
        let events = || file.events().expect("a history");
        let valid = operation("write", 1) + &operation("read", 1);
        fs::write(&path, &valid).expect("a history");
        let pass = Pass::new(Counts::of(events()), &Value::Nil, |_| true).expect("a pass");
        fs::write(&path, valid + &operation("read", 2)).expect("a history");

        assert_eq!(pass.run(events()).expect("results").valid, Verdict::Valid);
        let whole = check_file(&file, &Value::Nil, |_| true).expect("results");
        assert_eq!(whole.valid, Verdict::Invalid);
    }
}
