//! The `cas-register` checker: linearizability of reads, writes and compare-and-set operations.
//!
//! Each key is an independent register of scalars, and a history without keys has one register. A
//! register's history is *linearizable* if every operation can be given one instant between its
//! invocation and its completion, such that the results are those of executing the operations in
//! the order of these instants.
//!
//! - A write or `cas` with an unknown outcome may take effect at any time after its invocation, or
//!   never. Guarantees: "Its outcome is unknown, and it may appear later."
//! - A `cas` that failed with [`CONDITION_FAILED`] observed a value other than `old`.
//! - Any other failed operation had no effect and observed nothing. Guarantees: "they refuse
//!   requests without a quorum of owners"
//!
//! JSON lines are streamed, and the checker keeps a small record of each operation.

mod operations;
mod results;
mod search;

use std::{borrow::Borrow, path::Path};

pub use operations::{Moment, Operation, Outcome};
pub use results::{Results, Violation};

pub use crate::history::cas_register::{CONDITION_FAILED, Request};
use crate::{
    format::{ReadError, read_events},
    history::{Event, Value},
    verdict::Verdict,
};

/// Checks the history of a `cas-register` workload whose keys are missing at first.
///
/// If the history is malformed, the verdict is unknown and the result's `error` names the event.
pub fn check(events: &[Event]) -> Results {
    check_stream(events.iter().map(Ok), &Value::Nil)
}

/// Checks a history file of any format, in which every register starts with the value `initial`.
/// If the file cannot be read, the verdict is unknown. If it is truncated, the operations that
/// are open at its end have an unknown outcome, and the verdict is invalid or unknown.
pub fn check_file(path: impl AsRef<Path>, initial: &Value) -> Results {
    let results = read_events(path.as_ref()).map(|events| check_stream(events, initial));
    results.unwrap_or_else(|error| Results::unreadable(error.to_string()))
}

fn check_stream(
    events: impl Iterator<Item = Result<impl Borrow<Event>, ReadError>>,
    initial: &Value,
) -> Results {
    let mut truncated = None;
    let events = events.take_while(|event| {
        if let Err(error @ ReadError::Truncated { .. }) = event {
            truncated = Some(error.to_string());
        }
        truncated.is_none()
    });
    let keys = operations::by_key(events);
    let results = keys.map_or_else(Results::unreadable, |keys| Results::new(&keys, initial));
    match truncated {
        None => results,
        error => Results { valid: results.valid.and(Verdict::Unknown), error, ..results },
    }
}
