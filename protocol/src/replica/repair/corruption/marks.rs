//! The table of corrupt records that a shard knows of, and the order in which it repairs them.
//!
//! The table is bounded; corruption marks that do not fit remain on disk. A *search* scans all
//! records, adds the marked ones to the table, and starts their repair page by page. When the
//! search ends or the table is full, repairs are retried round-robin. A search that a full table
//! has suspended resumes after every entry has had one attempt. If the table is still full, it is
//! cleared, because its entries may be unrepairable. A later search finds them again.

use alloc::{collections::BTreeMap, vec::Vec};
use core::ops::Bound;

use crate::{
    id::NodeId,
    invariants::debug_invariant,
    key::{Partition, RecordKey},
    ring::view::Epoch,
};

/// A bounded table of the records that are marked as corrupt.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct Marks {
    /// For each marked record, the owners whose copies were merged in this epoch, in response
    /// order.
    known: BTreeMap<RecordKey, Vec<NodeId>>,
    epoch: Option<Epoch>,
    phase: Phase,
    /// The round-robin cursor: the record whose repair was attempted last.
    cursor: Option<RecordKey>,
    /// Whether marked records were left out of the table, so that another search is needed.
    overflowed: bool,
    /// Whether a repair is waiting for a view bump.
    wants_view: bool,
    /// Whether the repair timer is set.
    timer_is_set: bool,
}

#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
enum Phase {
    /// A search is in progress, and its next page starts at this key.
    Searching(RecordKey),
    /// Repairs are retried round-robin. A suspended search, if any, resumes at this key.
    Repairing(Option<RecordKey>),
}

impl Default for Phase {
    fn default() -> Self {
        Self::Repairing(None)
    }
}

impl Marks {
    /// Asserts the invariants that hold between steps.
    pub(crate) fn assert_invariants(&self) {
        debug_invariant!(
            self.timer_is_set || (self.known.is_empty() && !self.has_more()),
            "a timer is set while a corrupt record may need repair (W1)"
        );
    }

    pub(crate) fn len(&self) -> usize {
        self.known.len()
    }

    pub(crate) fn contains(&self, key: &RecordKey) -> bool {
        self.known.contains_key(key)
    }

    /// Returns whether there may be marked records on disk that are not in the table.
    pub(crate) fn has_more(&self) -> bool {
        self.overflowed || self.phase != Phase::Repairing(None)
    }

    /// Returns whether a search is in progress and not suspended.
    pub(crate) fn is_searching(&self) -> bool {
        matches!(self.phase, Phase::Searching(_))
    }

    /// Records that the timer is set. Returns `false` if it already was.
    pub(crate) fn arm_timer(&mut self) -> bool {
        !core::mem::replace(&mut self.timer_is_set, true)
    }

    /// Records that the timer has fired or is about to be reset.
    pub(crate) fn disarm_timer(&mut self) {
        self.timer_is_set = false;
    }

    pub(crate) fn is_full(&self, max: usize) -> bool {
        self.known.len() >= max
    }

    /// Adds a marked record if the table has fewer than `max` entries, or if a client is waiting
    /// for the record.
    pub(crate) fn remember(&mut self, key: &RecordKey, is_awaited: bool, max: usize) {
        if !self.is_full(max) || is_awaited || self.contains(key) {
            self.known.entry(key.clone()).or_default();
        } else {
            self.overflowed = true;
        }
    }

    /// Forgets a record that is not marked any more.
    pub(crate) fn forget(&mut self, key: &RecordKey) {
        self.known.remove(key);
    }

    /// Returns the owners whose copies were merged into a marked record in this epoch.
    pub(crate) fn merged(&self, key: &RecordKey) -> &[NodeId] {
        self.known.get(key).map_or(&[], |merged| merged)
    }

    /// Records that `owner`'s copy was merged into a marked record. Returns the number of merged
    /// copies, or `None` if the record is not in the table.
    pub(crate) fn add_merged(&mut self, key: &RecordKey, owner: NodeId) -> Option<usize> {
        let merged = self.known.get_mut(key)?;
        if !merged.contains(&owner) {
            merged.push(owner);
        }
        Some(merged.len())
    }

    /// Records that a repair is waiting for a view bump.
    pub(crate) fn want_view(&mut self) {
        self.wants_view = true;
    }

    /// Handles a new view. The round-robin cursor is reset only if the epoch has changed or a
    /// repair was waiting for the view, so that frequent view bumps starve no record.
    pub(crate) fn adopt(&mut self, epoch: Epoch) {
        if self.epoch != Some(epoch) {
            self.known.values_mut().for_each(Vec::clear);
        } else if !self.wants_view {
            return;
        }
        (self.epoch, self.wants_view, self.cursor) = (Some(epoch), false, None);
    }

    /// Begins a search through all records.
    pub(crate) fn search(&mut self) {
        self.search_from(RecordKey::start_of(Partition(0)));
        self.overflowed = false;
    }

    fn search_from(&mut self, key: RecordKey) {
        (self.phase, self.cursor) = (Phase::Searching(key), None);
    }

    /// The start of the search's next page.
    pub(crate) fn next_page(&self) -> Option<RecordKey> {
        match &self.phase {
            Phase::Searching(from) => Some(from.clone()),
            Phase::Repairing(_) => None,
        }
    }

    /// Advances the search to `next`, or ends it if that is `None`. A full table suspends it.
    pub(crate) fn end_page(&mut self, next: Option<RecordKey>, max: usize) {
        match next {
            Some(next) if !self.is_full(max) => self.phase = Phase::Searching(next),
            suspended => (self.phase, self.cursor) = (Phase::Repairing(suspended), None),
        }
    }

    /// Returns the next records to repair, at most `count`. At the end of the table, a pending
    /// search starts or resumes; without one, the cursor wraps around.
    pub(crate) fn next_batch(&mut self, count: usize, max: usize) -> Vec<RecordKey> {
        let mut next = self.after_cursor(count);
        if next.is_empty() && self.begin_round(max) {
            next = self.after_cursor(count);
        }
        if let Some(last) = next.last() {
            self.cursor = Some(last.clone());
        }
        next
    }

    fn after_cursor(&self, count: usize) -> Vec<RecordKey> {
        let start = self.cursor.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let marks = self.known.range((start, Bound::Unbounded)).map(|(key, _)| key);
        // During a search, repair only the records that it has already passed.
        let is_passed = |key: &&RecordKey| match &self.phase {
            Phase::Searching(at) => *key < at,
            Phase::Repairing(_) => true,
        };
        marks.take_while(is_passed).take(count).cloned().collect()
    }

    /// Resets the cursor after every record has had an attempt. Returns `false` if a search comes
    /// before the next round of repairs.
    fn begin_round(&mut self, max: usize) -> bool {
        let Phase::Repairing(suspended) = &mut self.phase else { return false };
        let suspended = suspended.take();
        self.cursor = None;
        if suspended.is_none() && !self.overflowed {
            return true;
        }
        if self.is_full(max) {
            self.known.clear();
            self.overflowed = true;
        }
        match suspended {
            Some(key) => self.search_from(key),
            None => self.search(),
        }
        false
    }
}
