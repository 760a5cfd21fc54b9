//! The property that a failed condition settles earlier attempts (rule A2).
//!
//! A client whose update had an unknown outcome repeats it until it succeeds or its condition
//! fails, and then relies on the first attempt being over. Linearizability does not imply that,
//! because it lets an operation without a response take effect at any later time.

use std::collections::{BTreeMap, BTreeSet};

use cartwheel_atomic::Versioned;

use super::spec::Answer;

/// The values that may still take effect, and those that a failed condition has ruled out.
#[derive(Clone, Debug, Default, Hash, PartialEq)]
pub(super) struct Settlement {
    /// The values that were sent, and are newer than every answer so far.
    pending: BTreeSet<Versioned>,
    /// For each running operation with a condition, the values that were pending when it began.
    earlier: BTreeMap<usize, BTreeSet<Versioned>>,
    ruled_out: BTreeSet<Versioned>,
    /// Whether an answer has shown a value that was ruled out.
    pub(super) is_violated: bool,
}

impl Settlement {
    /// Records that the operation with the index `at`, which has a condition, begins.
    pub(super) fn on_begin(&mut self, at: usize) {
        self.earlier.insert(at, self.pending.clone());
    }

    /// Records that a new value is sent. A retry that sends it again makes a new attempt.
    pub(super) fn on_sent(&mut self, value: Versioned) {
        self.ruled_out.remove(&value);
        for earlier in self.earlier.values_mut() {
            earlier.remove(&value);
        }
        self.pending.insert(value);
    }

    /// Records the end of an operation, and returns whether it has ruled out a value.
    pub(super) fn on_end(&mut self, at: usize, answer: Option<&Answer>) -> bool {
        let mut earlier = self.earlier.remove(&at).unwrap_or_default();
        let Some(Answer::Ok(shown) | Answer::ConditionFailed(shown)) = answer else { return false };
        self.is_violated |= self.ruled_out.contains(shown);

        // Linearizability covers the values up to this version.
        self.pending.retain(|value| value.version > shown.version);
        earlier.retain(|value| value.version > shown.version);
        if !matches!(answer, Some(Answer::ConditionFailed(_))) || earlier.is_empty() {
            return false;
        }
        self.ruled_out.append(&mut earlier);
        true
    }
}
