//! Shopping carts: is every acknowledged addition still there, and does what was removed stay away?
//!
//! The classes are described at [`Results`]. An addition is known by its add_id within its cart:
//! - it is *lost* if it was acknowledged, no cancellation of it happened or may have happened (one
//!   that failed did not, one that was never completed may have), and a final read invoked after
//!   the acknowledgement does not show it;
//! - a strict read must show what a strict write was acknowledged for before the read was invoked,
//!   unless a cancellation naming it was invoked before the read was completed;
//! - everything else that a read misses, or still shows, is *stale*: reported, not condemned;
//! - so is what a process had written or seen itself and then misses (the session guarantees *read
//!   your writes* and *monotonic reads*): where both of its operations were strict, and the
//!   addition was acknowledged strictly, that is a stale strict read. A strict read promises no
//!   more: what it shows may be a write that is not acknowledged yet, and that the next one misses.
//!
//! Order is the history's, not the clock's. Final reads (`final?`) are taken after quiet only: a
//! harness that does not reach quiet must not mark any, and the verdict is unknown.

mod addition;
mod argument;
mod batch;
mod checker;
mod report;
mod results;
mod rules;
mod session;
mod state;
mod stream;
mod timeline;
mod tracker;

use std::path::Path;

pub use results::{Anomaly, Availability, Class, Diverged, OpCounts, Results};

use self::{argument::Argument, batch::Batch, checker::CartChecker};
pub use crate::history::cart::{CartValue, Item};
use crate::{
    format::{self, Format, ReadError, draft::Draft},
    history::Event,
};

/// Checks the history of a cart workload. Events of the nemesis are passed over.
///
/// A history that makes no sense (a completion without invocation, a value of another shape) is
/// unknown, and the result's `error` names the event.
pub fn check<'a>(events: impl IntoIterator<Item = &'a Event>) -> Results {
    check_typed(events.into_iter().map(|event| (event, None)))
}

/// The same as [`check`], where a typed value beside an event stands for the event's own. It saves
/// whoever has the operations in memory from making an untyped map of every item.
pub fn check_typed<'a>(
    events: impl IntoIterator<Item = (&'a Event, Option<&'a CartValue>)>,
) -> Results {
    let mut checker = CartChecker::default();
    let mut batch = Batch::default();
    for (event, typed) in events {
        if let Err(reason) = observe(&mut checker, &mut batch, event, typed) {
            return Results::unreadable(format!("event {}: {reason}", event.index));
        }
    }
    report::report(checker)
}

/// Checks a history file of either format. A history of JSON lines is not kept in memory.
///
/// A file that cannot be read or is malformed is unknown, and the result's `error` names the line.
pub fn check_file(path: impl AsRef<Path>) -> Results {
    let path = path.as_ref();
    let results =
        format::open(path).map_err(ReadError::Io).and_then(|(format, reader)| match format {
            Format::JsonLines => stream::check(reader),
            Format::Edn => Ok(check(&format::read_history(path)?)),
        });
    results.unwrap_or_else(|error| Results::unreadable(error.to_string()))
}

fn observe(
    checker: &mut CartChecker,
    batch: &mut Batch,
    event: &Event,
    typed: Option<&CartValue>,
) -> Result<(), String> {
    let draft = Draft::from(event);
    let argument = match typed {
        Some(value) => Argument::of_typed(draft.subject()?, value)?,
        None => Argument::of(draft.subject()?, &event.value)?,
    };
    batch.clear();
    batch.push(0, &draft, argument)?;
    batch.operations.iter().try_for_each(|operation| checker.observe(batch, operation))
}
