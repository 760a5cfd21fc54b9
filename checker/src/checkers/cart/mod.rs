//! The cart checker: acknowledged additions are never lost, and removed additions stay removed.
//!
//! An addition is identified by its cart and its add_id. [`Results`] describes every anomaly class;
//! the main rules are:
//!
//! - An addition is *lost* if it was acknowledged, no cancellation of it succeeded or has an
//!   unknown outcome, and a final read invoked after the acknowledgement does not return it. It is
//!   *unknown* instead if a node whose final read failed might hold it, or if a final read
//!   returned it but no node's last one did.
//! - A strict read must return every addition that a strict write acknowledged before the read was
//!   invoked, unless a cancellation of it was invoked before the read completed.
//! - Any other read that misses an addition, or returns a cancelled one, is *stale*. Eventual
//!   consistency allows this, so it is reported but does not make the history invalid.
//! - A write is [`Excused`] if it overlaps the span from the start of a `wait` to the destruction
//!   of disks that follows. Its outcome then counts as unknown.
//!
//! All of these judge only what the store itself returned, so that a session token cannot mask a
//! loss. If the history also records what clients were [`Shown`], two more rules apply:
//!
//! - A sloppy read must show the acknowledged additions and removals of its own session.
//! - A read must show what the store returned, changed only by its own session, in lines whose
//!   quantity is their largest setting plus their plain additions.
//!
//! Events are ordered by their position in the history, not by their timestamps. A harness marks
//! reads as final (`final?`) only when repair has ended. Without final reads the verdict is
//! unknown.

mod addition;
mod checker;
mod report;
mod results;
mod rules;
mod shown;
mod state;
mod timeline;
mod tracker;
mod wait;

pub use results::{
    Anomaly, Availability, Class, Diverged, Excused, OpCounts, Results, ShownCounts,
};
pub use timeline::WriteGaps;
pub use wait::{DESTROY_DISKS, START_WAIT, STOP_WAIT};

use self::checker::CartChecker;
pub use crate::history::cart::{CartValue, Item, Line, Shown, down_since};
use crate::{
    format::{HistoryFile, ReadError, at_event},
    history::Event,
};

/// Checks the history of a cart workload. Nemesis events other than those of `wait` are ignored.
///
/// If the history is malformed (for example, a completion has no invocation), the verdict is
/// unknown and the result's `error` names the event.
pub fn check<'a>(events: impl IntoIterator<Item = &'a Event>) -> Results {
    check_typed(events.into_iter().map(|event| (event, None)))
}

/// Like [`check`], but each event may come with a typed value, which is used instead of its `value`
/// field. Callers with an in-memory history thus avoid building an untyped map for every item.
pub fn check_typed<'a>(
    events: impl IntoIterator<Item = (&'a Event, Option<&'a CartValue>)>,
) -> Results {
    let mut checker = CartChecker::default();
    for (event, typed) in events {
        if let Err(reason) = checker.observe(event, typed) {
            return Results::unreadable(at_event(event.index, &reason));
        }
    }
    report::report(checker)
}

/// Checks a history file of any format, as a stream.
///
/// If the file is unreadable or malformed, the verdict is unknown and the result's `error` says
/// why. If it is truncated, the verdict is invalid or unknown.
pub fn check_file(file: impl Into<HistoryFile>) -> Results {
    check_stream(&file.into()).unwrap_or_else(|error| Results::unreadable(error.to_string()))
}

fn check_stream(file: &HistoryFile) -> Result<Results, ReadError> {
    let mut checker = CartChecker::default();
    for event in file.events()? {
        let event = match event {
            Ok(event) => event,
            Err(error) => return report::report_until(checker, error),
        };
        if let Err(reason) = checker.observe(&event, None) {
            return Ok(Results::unreadable(at_event(event.index, &reason)));
        }
    }
    Ok(report::report(checker))
}
