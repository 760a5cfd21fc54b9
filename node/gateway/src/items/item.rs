//! One item: its value without what has expired, and the edits that a write adds to it.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Write, WriteError, Written,
    cart::Tag,
    edit::{Action, Edit, Stamp, replay},
    expiry::Expiry,
    log::Log,
    update::Update,
};
use crate::{
    clock::Now,
    error::{ApiError, Result},
    expression::{Change, Step},
    mutants::Mutant,
    tables::{ATOMIC_TABLE, Table},
    value::{Attributes, Value, bytes_of, check_item, check_size},
};

/// The maximum number of [cumulative](Edit::is_cumulative) edits of one attribute. Folding them
/// into a value would count those twice that a stale copy still has.
pub(super) const MAX_CUMULATIVE: usize = 1_000;

const HOUR_MICROS: u64 = 3_600 * 1_000_000;
/// How long the sweep leaves an expired item alone: a write that extends its life may be in flight.
pub(crate) const SWEEP_GRACE_MICROS: u64 = HOUR_MICROS;
/// How long the sweep leaves the removal markers of a missing item alone.
const MARKER_LIFETIME_MICROS: u64 = 24 * HOUR_MICROS;
/// An expiry time that is more than five years old means "never", as in DynamoDB.
const OLDEST_EXPIRY_MICROS: u64 = 5 * 365 * 24 * HOUR_MICROS;

/// The circumstances of a read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading<'a> {
    /// The attribute that holds an item's expiry time, if the table has one.
    pub(super) expiry: Option<&'a str>,
    pub(super) is_strict: bool,
    pub(super) now: Now,
    /// The cluster's wire version, which limits what a write may store (rule U1).
    pub(super) wire_version: u8,
}

/// The edits of an item, and their replay.
#[derive(Clone, Debug, Default)]
pub(super) struct Item {
    pub(super) log: Log,
    /// With a sort key: the numeric additions, by the tags of their cart entries. They are not in
    /// the log, because a later timestamp does not suffice to remove them.
    pub(super) additions: BTreeMap<Tag, Edit>,
    /// The stamp up to which the edits have expired, and are hidden.
    cutoff: Option<Stamp>,
    /// The replay of the other edits; empty if there is no item.
    value: Attributes,
    /// The latest timestamp that was read or written, including those of expired edits.
    newest_micros: u64,
}

/// A valid write that has not been applied yet.
pub(super) struct Plan {
    /// Its edits in their order of replay; none if the write has no effect.
    pub(super) edits: Vec<Edit>,
    pub(super) written: Written,
}

impl Item {
    /// Replays a compacted log and the numeric additions beside it.
    pub(super) fn new(log: Log, additions: BTreeMap<Tag, Edit>, reading: Reading) -> Self {
        let mut item = Self { log, additions, ..Self::default() };
        item.newest_micros = item.edits().map(|edit| edit.stamp.micros).max().unwrap_or(0);
        if item.log.edits.iter().any(|edit| edit.presumed_expiry().is_some()) {
            // The writer knew that the cluster's time had passed it, even if this reader does not.
            item.cutoff = item.expiry(reading).and_then(|expiry| expiry.presumed_cutoff(|_| true));
        }
        item.replay();
        item.hide_expired(reading);
        item
    }

    /// Validates a write against this item.
    pub(super) fn plan(
        &mut self,
        key: &Attributes,
        write: &Write,
        id: u64,
        reading: Reading,
    ) -> std::result::Result<Plan, WriteError> {
        let actions = match write {
            Write::Put(attributes) => {
                check_item(attributes)?;
                let mut attributes = attributes.clone();
                attributes.retain(|name, _| !key.contains_key(name));
                vec![(Vec::new(), Action::Set(Value::M(attributes)))]
            }
            Write::Delete if self.value.is_empty() && Mutant::BlindDeleteIsSkipped.is_on() => {
                Vec::new()
            }
            Write::Delete => vec![(Vec::new(), Action::Remove)],
            Write::Update(changes) => self.actions(key, changes, reading.is_strict)?,
        };
        let after_read = self.newest_micros.saturating_add(1);
        let after_read = if Mutant::TimestampIgnoresRead.is_on() { 0 } else { after_read };
        let stamp = Stamp { micros: reading.now.micros.max(after_read), id };
        let edits = actions.into_iter().map(|(path, action)| Edit { stamp, path, action });
        let mut edits: Vec<Edit> = edits.collect();
        edits.sort_by(Edit::order);
        self.keep_hidden(&mut edits, reading);
        self.check_cumulative(&edits)?;

        let old = self.value.clone();
        let start = if matches!(write, Write::Update(_)) { old.clone() } else { Attributes::new() };
        let new = replay(start, key, &edits);
        // A merge can exceed the size limit. Such an item accepts the writes that do not grow it.
        if bytes_of(&new) > bytes_of(&old) {
            check_size(bytes_of(&new))?;
        }
        Ok(Plan { edits, written: Written { old, new } })
    }

    /// Records the result of a write whose edits the caller has added.
    pub(super) fn advance(&mut self, written: &Written, reading: Reading) {
        let newest = self.log.edits.last().into_iter().chain(self.additions.values());
        let newest = newest.map(|edit| edit.stamp.micros).max().unwrap_or(0);
        self.newest_micros = self.newest_micros.max(newest);
        self.value.clone_from(&written.new);
        self.hide_expired(reading);
    }

    /// Drops what a sweep may drop, and returns whether any of that had expired.
    pub(super) fn sweep(&mut self, reading: Reading) -> bool {
        let is_due = |micros| reading.is_due(micros, SWEEP_GRACE_MICROS);
        let expiry = self.cutoff.and_then(|_| self.expiry(reading));
        let cutoff = expiry.and_then(|of| of.advance(of.presumed_cutoff(is_due), is_due));
        let cutoff = cutoff.min(self.cutoff);
        self.drop_up_to(cutoff);
        let is_old = |edit: &Edit| {
            reading.has_passed(edit.stamp.micros.saturating_add(MARKER_LIFETIME_MICROS))
        };
        // An addition whose parent is missing stays: a merge can still bring the parent back.
        if self.edits().all(|edit| edit.is_removal() && is_old(edit)) {
            self.log.edits.clear();
            self.additions.clear();
        }
        cutoff.is_some()
    }

    /// Returns the attributes that have not expired, or `None` if there is no item.
    pub(super) fn visible(&self) -> Option<Attributes> {
        (!self.value.is_empty()).then(|| self.value.clone())
    }

    /// Returns whether some edits are hidden because they have expired.
    pub(super) fn has_expired_edits(&self) -> bool {
        self.edits().any(|edit| Some(edit.stamp) <= self.cutoff)
    }

    /// Returns whether the item has an edit of the write `id`.
    pub(super) fn contains(&self, id: u64) -> bool {
        self.edits().any(|edit| edit.stamp.id == id) && !Mutant::RetryCountsTwice.is_on()
    }

    /// Returns the answer to a retry of a write that has already taken effect.
    pub(super) fn unchanged(&self) -> Written {
        Written { old: self.value.clone(), new: self.value.clone() }
    }

    /// Returns all edits, in no particular order.
    pub(super) fn edits(&self) -> impl Iterator<Item = &Edit> {
        self.log.edits.iter().chain(self.additions.values())
    }

    fn actions(
        &mut self,
        key: &Attributes,
        changes: &[Change],
        is_strict: bool,
    ) -> std::result::Result<Vec<(Vec<Step>, Action)>, WriteError> {
        let mut actions = Update::of(key, &self.value, is_strict).actions(changes)?;
        // A set in the log may be missing only because its elements were deleted. Compaction can
        // move such a deletion after the default, which would then find the set and be skipped.
        for (path, action) in &mut actions {
            if let Action::Default(set) = action
                && set.set_len() > 0
                && path.iter().all(|step| matches!(step, Step::Key(_)))
            {
                self.log.compact();
                let mut visible = self.log.edits.iter().filter(|of| Some(of.stamp) > self.cutoff);
                if visible.any(|edit| edit.provides(path, |_| true)) {
                    *action = Action::Insert(set.clone());
                }
            }
        }
        // A nested edit needs an existing attribute, and a removal creates no item.
        let creates = actions.iter().any(|(path, action)| {
            path.len() == 1 && !matches!(action, Action::Remove | Action::Delete(_))
        });
        if creates || changes.is_empty() {
            actions.push((Vec::new(), Action::Create));
        }
        Ok(actions)
    }

    /// Refuses edits that would take an attribute beyond [`MAX_CUMULATIVE`].
    fn check_cumulative(&mut self, edits: &[Edit]) -> Result<()> {
        let cutoff = self.cutoff;
        let cumulative = edits.iter().filter(|edit| edit.is_cumulative());
        for attribute in cumulative.filter_map(|edit| edit.path.first()).collect::<BTreeSet<_>>() {
            let counts = |edit: &&Edit| {
                edit.path.first() == Some(attribute)
                    && edit.is_cumulative()
                    && Some(edit.stamp) > cutoff
                    && !edits.iter().any(|new| new.overwrites(edit))
            };
            let count = |item: &Self| item.edits().chain(edits).filter(counts).count();
            if count(self) > MAX_CUMULATIVE {
                // Earlier writes on this read may have overwritten some.
                self.log.compact();
            }
            if let Step::Key(name) = attribute
                && count(self) > MAX_CUMULATIVE
            {
                return Err(ApiError::invalid(format!(
                    "The attribute {name} has reached the limit of {MAX_CUMULATIVE} numeric \
                     additions, list appends and edits by list index since it was last \
                     overwritten; use {ATOMIC_TABLE}, which has no such limit"
                )));
            }
        }
        Ok(())
    }

    /// Keeps a write that changes the expiry attribute from renewing the hidden edits.
    fn keep_hidden(&mut self, edits: &mut [Edit], reading: Reading) {
        let (Some(cutoff), Some(name)) = (self.cutoff, reading.expiry) else { return };
        let renews = |edit: &&mut Edit| {
            matches!(edit.path.as_slice(), [Step::Key(attribute)] if attribute == name)
                && (edit.is_overwrite() || edit.is_numeric_addition())
        };
        let Some(edit) = edits.iter_mut().find(renews) else { return };
        if reading.wire_version < 2 || Mutant::WriteDropsExpired.is_on() {
            // Nothing else hides them from a node of version 0.1.0.
            self.drop_up_to(self.cutoff);
        } else {
            edit.action = Action::AfterExpiry(cutoff.micros, Box::new(edit.action.clone()));
        }
    }

    fn hide_expired(&mut self, reading: Reading) {
        if reading.has_expired(&self.value)
            && let Some(expiry) = self.expiry(reading)
        {
            self.cutoff = expiry.advance(self.cutoff, |micros| reading.is_due(micros, 0));
            self.replay();
        }
    }

    fn drop_up_to(&mut self, cutoff: Option<Stamp>) {
        self.log.edits.retain(|edit| Some(edit.stamp) > cutoff);
        self.additions.retain(|_, edit| Some(edit.stamp) > cutoff);
    }

    fn replay(&mut self) {
        let visible = self.in_order().into_iter().filter(|edit| Some(edit.stamp) > self.cutoff);
        self.value = replay(Attributes::new(), &self.log.key, visible);
    }

    fn expiry(&self, reading: Reading) -> Option<Expiry<'_>> {
        Some(Expiry::new(reading.expiry?, &self.log.key, self.in_order()))
    }

    /// Returns all edits in their order of replay.
    ///
    /// An overwrite cancels the numeric additions that it has read. It has not read those that
    /// remain, so they are replayed after it, whatever their timestamps.
    fn in_order(&self) -> Vec<&Edit> {
        if self.additions.is_empty() {
            return self.log.edits.iter().collect();
        }
        let overwrites = self.log.edits.iter().filter(|edit| edit.is_overwrite());
        let overwrites: BTreeMap<&[Step], Stamp> =
            overwrites.map(|edit| (edit.path.as_slice(), edit.stamp)).collect();
        let additions = self.additions.values().map(|edit| {
            let prefixes = (0..=edit.path.len()).map(|length| &edit.path[..length]);
            let overwritten = prefixes.filter_map(|prefix| overwrites.get(prefix)).max();
            let overwritten = overwritten.filter(|_| !Mutant::OverwriteRemovesUnread.is_on());
            (overwritten.map_or(edit.stamp, |stamp| edit.stamp.max(*stamp)), edit)
        });
        let mut edits: Vec<_> =
            self.log.edits.iter().map(|edit| (edit.stamp, edit)).chain(additions).collect();
        // Additions behind the same overwrite keep their order: the first one's default counts.
        edits.sort_by_key(|(position, edit)| (*position, edit.is_numeric_addition(), edit.stamp));
        edits.into_iter().map(|(_, edit)| edit).collect()
    }
}

impl Plan {
    /// Returns whether the write makes the item smaller.
    pub(super) fn shrinks(&self) -> bool {
        bytes_of(&self.written.new) < bytes_of(&self.written.old)
    }
}

impl<'a> Reading<'a> {
    /// Returns the circumstances of a read of this table, at wire version 1.
    pub(super) fn new(table: &'a Table, is_strict: bool, now: Now) -> Self {
        Self { expiry: table.expiry(), is_strict, now, wire_version: 1 }
    }

    /// Returns whether an item has an expiry time that has passed.
    pub(super) fn has_expired(self, item: &Attributes) -> bool {
        let micros = self.expiry.and_then(|name| item.get(name)?.number()?.seconds_as_micros());
        micros.is_some_and(|micros| self.is_due(micros, 0))
    }

    /// Returns whether an expiry time passed more than `grace_micros` ago.
    fn is_due(self, micros: u64, grace_micros: u64) -> bool {
        self.has_passed(micros.saturating_add(grace_micros))
            && !self.has_passed(micros.saturating_add(OLDEST_EXPIRY_MICROS))
    }

    /// Returns whether the cluster's time is known to have passed a timestamp.
    fn has_passed(self, micros: u64) -> bool {
        (self.now.is_cluster_time || Mutant::ExpiresByOwnClock.is_on()) && self.now.micros > micros
    }
}
