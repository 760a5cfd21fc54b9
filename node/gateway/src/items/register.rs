//! Tables without a sort key: one register per item, whose siblings are edit logs.
//!
//! A log also lists the item's latest writes, so that a retry is recognized after its edits have
//! been overwritten.

use std::{cmp::Reverse, collections::BTreeSet};

use super::{
    Commit, Write, WriteError, Written,
    edit::Stamp,
    item::{Item, Plan, Reading},
    log::{Log, encode, encode_with_stamps},
};
use crate::{
    error::{ApiError, Kind, Result},
    mutants::Mutant,
    tables::ATOMIC_TABLE,
    value::Attributes,
};

/// The number of latest writes whose ids a log keeps, even without their edits.
pub(super) const MAX_RECENT: usize = 64;
/// The limit of a register's value, in bytes.
const MAX_VALUE_BYTES: usize = 1 << 20;
/// The maximum size of the encoded edits, which leaves 48 bytes for each recent write.
const MAX_BYTES: usize = MAX_VALUE_BYTES - 48 * MAX_RECENT;

/// The register of one item.
pub(super) struct Register {
    /// The item. Writes append to its log, which is compacted only when its size matters.
    item: Item,
    /// An upper bound for the size of the encoded log, in bytes.
    max_bytes: usize,
    /// The stamps of the writes that were read or applied.
    stamps: Vec<Stamp>,
    /// The ids of the writes to commit.
    writes: BTreeSet<u64>,
    /// Whether a sweep has dropped edits.
    is_swept: bool,
}

impl Register {
    /// Decodes and merges siblings.
    pub(super) fn decode(siblings: &[Vec<u8>], reading: Reading) -> Result<Self> {
        let mut stamps = Vec::new();
        let logs = siblings
            .iter()
            .map(|sibling| Log::decode_with_stamps(sibling, |stamp| stamps.push(stamp)))
            .collect::<Result<_>>()?;
        Ok(Self {
            item: Item::new(Log::merge(logs), [].into(), reading),
            stamps,
            max_bytes: siblings.iter().map(Vec::len).sum(),
            writes: BTreeSet::new(),
            is_swept: false,
        })
    }

    /// Applies a write.
    pub(super) fn write(
        &mut self,
        key: &Attributes,
        write: &Write,
        id: u64,
        reading: Reading,
    ) -> std::result::Result<Written, WriteError> {
        if self.stamps.iter().any(|stamp| stamp.id == id) && !Mutant::RetryCountsTwice.is_on() {
            // The earlier attempt may be on one disk only, so the log is stored again.
            self.check_repeatable(id)?;
            self.writes.insert(id);
            return Ok(self.item.unchanged());
        }
        let plan = self.item.plan(key, write, id, reading)?;
        let Some(stamp) = plan.edits.first().map(|edit| edit.stamp) else {
            return Ok(plan.written);
        };
        self.item.log.key.clone_from(key);
        let max_bytes = self.max_bytes + encode(key, &plan.edits).len();
        if max_bytes <= MAX_BYTES {
            self.max_bytes = max_bytes;
            self.item.log.edits.extend(plan.edits);
        } else {
            self.append_if_it_fits(&plan)?;
        }
        self.writes.insert(id);
        self.stamps.push(stamp);
        self.item.advance(&plan.written, reading);
        Ok(plan.written)
    }

    /// Drops what a sweep may drop, and returns the number of expired items.
    pub(super) fn sweep(&mut self, reading: Reading) -> u64 {
        let count = self.item.log.edits.len();
        let has_expired = self.item.sweep(reading);
        self.is_swept |= self.item.log.edits.len() < count;
        u64::from(has_expired)
    }

    /// Returns the item, unless it is missing or has expired.
    pub(super) fn item(&self) -> Option<Attributes> {
        self.item.visible()
    }

    /// Returns the request that stores the writes, or the result of the sweep.
    pub(super) fn into_commit(self) -> Commit {
        let mut log = self.item.log;
        if self.writes.is_empty() && !self.is_swept {
            return Commit::Nothing;
        }
        if log.edits.is_empty() {
            return Commit::Delete;
        }
        log.compact();
        let mut recent = latest_writes(self.stamps);
        let whole = encode_with_stamps(&log.key, &log.edits, &recent);
        if whole.len() <= MAX_VALUE_BYTES {
            return Commit::Put(whole.into_bytes());
        }
        log.edits.retain(|edit| self.writes.contains(&edit.stamp.id));
        if log.edits.is_empty() {
            return Commit::Nothing;
        }
        recent.retain(|stamp| self.writes.contains(&stamp.id));
        Commit::PutSibling(encode_with_stamps(&log.key, &log.edits, &recent).into())
    }

    /// Checks that the commit can hold the edits of a retried write, or else the whole log with
    /// what has overwritten them.
    fn check_repeatable(&self, id: u64) -> Result<()> {
        let fits = || self.max_bytes < MAX_BYTES || self.item.log.encode().len() <= MAX_BYTES;
        if self.item.contains(id) || fits() {
            return Ok(());
        }
        let why = "An earlier attempt of this request was processed, but the item is now too large \
                   to confirm that; read the item to learn the outcome";
        Err(ApiError::new(Kind::Internal, why))
    }

    /// Appends the edits of a write that may take the log beyond [`MAX_BYTES`].
    fn append_if_it_fits(&mut self, plan: &Plan) -> Result<()> {
        let mut log = self.item.log.clone();
        log.edits.extend_from_slice(&plan.edits);
        log.compact();
        let mut shrunk = log.clone();
        let fits = |log: &Log| Some(log.encode().len()).filter(|bytes| *bytes <= MAX_BYTES);
        if let Some(bytes) = shrunk.shrink_to_fit(fits) {
            self.item.log = shrunk;
            self.max_bytes = bytes;
            return Ok(());
        }
        // A write that shrinks the item is stored as one more sibling.
        let earlier = log.edits.iter().filter(|edit| self.writes.contains(&edit.stamp.id));
        let sibling: Vec<_> = earlier.chain(&plan.edits).cloned().collect();
        if plan.shrinks() && encode(&log.key, &sibling).len() <= MAX_BYTES {
            self.item.log = log;
            self.max_bytes = MAX_BYTES;
            return Ok(());
        }
        Err(ApiError::invalid(format!(
            "Item size has exceeded the maximum allowed size: as JSON, with the history of its \
             updates, an item may take {MAX_BYTES} bytes; overwriting an attribute or the item \
             clears its history, and {ATOMIC_TABLE} keeps none"
        )))
    }
}

/// Returns the newest stamp of each of the [`MAX_RECENT`] latest writes.
fn latest_writes(mut stamps: Vec<Stamp>) -> Vec<Stamp> {
    stamps.sort_unstable_by_key(|stamp| Reverse(*stamp));
    let mut ids = BTreeSet::new();
    let count = if Mutant::ForgetsOverwrittenWrite.is_on() { 0 } else { MAX_RECENT };
    stamps.into_iter().filter(|stamp| ids.insert(stamp.id)).take(count).collect()
}
