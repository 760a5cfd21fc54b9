//! The version of the history format. It is a field of the first event and not a header, so that
//! every line stays an event for Jepsen's tools.

use crate::history::{Event, Value};

/// The field that has the version.
pub(super) const FIELD: &str = "history-version";
/// The version that this release writes, and the newest that it reads. A history without the field
/// has version 1. Raise it whenever an older reader would misjudge or reject a new history.
const CURRENT: i64 = 1;

impl Event {
    /// Adds the version of the format. This is for the first event of a history.
    #[must_use]
    pub fn with_version(mut self) -> Self {
        self.extras.push((FIELD.to_owned(), CURRENT.into()));
        self
    }
}

/// Fails unless this release reads histories of this version.
pub(super) fn require_known(version: &Value) -> Result<(), String> {
    if let Value::Int(newer) = *version
        && newer > CURRENT
    {
        return Err(format!(
            "the history has format version {newer}, but this release reads only up to version \
             {CURRENT}; check it with a newer release of Cartwheel"
        ));
    }
    if !matches!(version, Value::Int(1..)) {
        return Err(format!("{FIELD} is {version:#}, not a whole number from 1"));
    }
    Ok(())
}
