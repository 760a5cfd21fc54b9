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
//! A history with keys is streamed twice. The first pass counts the operations on each key, so that
//! the second can check a key as soon as its last operation completes, and then forget it.

mod operations;
mod pass;
mod results;
mod search;

pub use operations::{Moment, Operation, Outcome};
pub use results::{Results, Violation};

use self::{operations::Counts, pass::Pass};
pub use crate::history::cas_register::{CONDITION_FAILED, Request};
use crate::{
    format::HistoryFile,
    history::{Event, Value},
};

/// Checks the history of a `cas-register` workload whose keys are missing at first.
///
/// If the history is malformed, the verdict is unknown and the result's `error` names the event.
pub fn check(events: &[Event]) -> Results {
    let counts = Counts::of(events.iter().map(Ok));
    let results = Pass::new(counts, &Value::Nil, |_| true).and_then(|mut pass| {
        events.iter().try_for_each(|event| pass.observe(Ok(event)))?;
        pass.finish()
    });
    results.unwrap_or_else(Results::unreadable)
}

/// Checks a history file of any format, in which every register starts with the value `initial`.
/// If the file cannot be read, the verdict is unknown. If it is truncated, the operations that
/// are open at its end have an unknown outcome, and the verdict is invalid or unknown.
pub fn check_file(file: impl Into<HistoryFile>, initial: &Value) -> Results {
    pass::check_file(&file.into(), initial, |_| true).unwrap_or_else(Results::unreadable)
}

/// A convention of other checkers, under which an invalid history would be linearizable.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Convention {
    /// Every register starts with this value.
    Initial(Value),
    /// A read of nil matches any value, as in Knossos.
    NilMatchesAnything,
}

/// Returns the convention that would remove every violation of a history file, if there is one.
/// `results` are those of [`check_file`] with the same arguments. This checks the file again if
/// its first violation suggests a convention.
pub fn excusing_convention(
    file: &HistoryFile,
    initial: &Value,
    results: &Results,
) -> Option<Convention> {
    let Violation { operation, context, .. } = results.violations.first()?;
    let is_linearizable = |initial: &Value, is_checked: fn(&Operation) -> bool| {
        pass::check_file(file, initial, is_checked)
            .is_ok_and(|results| results.violations.is_empty() && results.undecided_keys.is_empty())
    };
    if is_nil_read(operation) {
        return is_linearizable(initial, |operation| !is_nil_read(operation))
            .then_some(Convention::NilMatchesAnything);
    }

    // An operation that follows a write of another value cannot have seen the initial one.
    let expected = operation.request.expected()?;
    let is_overwritten = context.iter().any(|other| {
        other.precedes(operation) && other.written().is_some_and(|value| value != expected)
    });
    if is_overwritten || !is_linearizable(expected, |_| true) {
        return None;
    }
    Some(Convention::Initial(expected.clone()))
}

fn is_nil_read(operation: &Operation) -> bool {
    operation.request == Request::Read(Value::Nil)
}
