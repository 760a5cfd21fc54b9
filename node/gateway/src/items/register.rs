//! Tables without a sort key: one register per item, whose siblings are edit logs.

use std::collections::BTreeSet;

use super::{
    Commit, Write, WriteError, Written,
    item::{Item, Plan, Reading},
    log::{Log, encode},
};
use crate::{
    error::{ApiError, Result},
    tables::ATOMIC_TABLE,
    value::Attributes,
};

/// The maximum size of an encoded log, in bytes: the limit of a register's value.
const MAX_BYTES: usize = 1 << 20;

/// The register of one item.
pub(super) struct Register {
    /// The item. Writes append to its log, which is compacted only when its size matters.
    item: Item,
    /// An upper bound for the size of the encoded log, in bytes.
    max_bytes: usize,
    /// The ids of the writes to commit.
    writes: BTreeSet<u64>,
    /// Whether a sweep has dropped edits.
    is_swept: bool,
}

impl Register {
    /// Decodes and merges siblings.
    pub(super) fn decode(siblings: &[Vec<u8>]) -> Result<Self> {
        let logs = siblings.iter().map(|sibling| Log::decode(sibling)).collect::<Result<_>>()?;
        Ok(Self {
            item: Item::new(Log::merge(logs), [].into()),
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
        self.item.expire(reading);
        if self.item.contains(id) {
            // The earlier attempt may be on one disk only, so the log is stored again.
            self.writes.insert(id);
            return Ok(self.item.unchanged());
        }
        let plan = self.item.plan(key, write, id, reading)?;
        if plan.edits.is_empty() {
            return Ok(plan.written);
        }
        self.item.log.key.clone_from(key);
        let max_bytes = self.max_bytes + encode(key, &plan.edits).len();
        if max_bytes <= MAX_BYTES {
            self.max_bytes = max_bytes;
            self.item.log.edits.extend(plan.edits);
        } else {
            self.append_if_it_fits(&plan)?;
        }
        self.writes.insert(id);
        self.item.advance(&plan.written);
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
    pub(super) fn item(&self, reading: Reading) -> Option<Attributes> {
        self.item.visible(reading)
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
        let whole = log.encode();
        if whole.len() <= MAX_BYTES {
            return Commit::Put(whole.into_bytes());
        }
        log.edits.retain(|edit| self.writes.contains(&edit.stamp.id));
        if log.edits.is_empty() { Commit::Nothing } else { Commit::PutSibling(log.encode().into()) }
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
