//! The items checker: the guarantees of the DynamoDB API for items, tables and access keys.
//!
//! Writes through that API are sloppy, so a read has to return an acknowledged element only once it
//! is *settled*: the cluster has been quiet since. Every strict read (`ConsistentRead`) is checked
//! against the settled elements, and the final reads against all. An element may be absent if
//!
//! - an overwrite of its path may have taken effect, unless the element is known to be later;
//! - its item may have expired, unless it was renewed in time or the element is known to be later
//!   than the expiry; or
//! - its table may have been deleted.
//!
//! One write is *known to be later* than another if it began after the other was acknowledged and
//! either read the other's element, or began more than [`CLOCK_ERROR_MS`] later while no clock had
//! been skewed. A further attempt of a write may take effect again only if its read may have missed
//! the write's id. Nothing is known about an unanswered attempt, so it may do that at any time.
//!
//! [`Class`] lists the anomalies. The checker keeps the whole history in memory.

mod attempts;
mod catalogue;
mod elements;
mod results;
mod timeline;

use std::path::Path;

pub use results::{Anomaly, Class, Results, Step, Tally};

use self::{catalogue::Catalogue, timeline::Timeline};
pub use crate::history::items::{Form, INVALID, NO_KEY, NO_TABLE, Read, Request, Write};
use crate::{format::read_history, history::Event};

/// The tolerated error of the cluster time while no clock is skewed. Nodes estimate that time over
/// the network, so slow links and paused nodes increase the error.
pub const CLOCK_ERROR_MS: i64 = 10_000;

/// Checks the history of the `items` workload.
///
/// If the history is malformed, the verdict is unknown and the result's `error` names the event.
pub fn check(events: &[Event]) -> Results {
    let timeline = match Timeline::new(events).and_then(attempts::link) {
        Ok(timeline) => timeline,
        Err(error) => return Results::unreadable(error),
    };
    let mut results = Results::new(&timeline);
    let catalogue = Catalogue::new(&timeline);
    catalogue.check(&mut results);
    elements::check(&timeline, &catalogue, &mut results);
    results.conclude()
}

/// Checks a history file of either format. If the file cannot be read, the verdict is unknown.
pub fn check_file(path: impl AsRef<Path>) -> Results {
    match read_history(path) {
        Ok(events) => check(&events),
        Err(error) => Results::unreadable(error.to_string()),
    }
}
