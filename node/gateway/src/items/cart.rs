//! Tables with a sort key: one cart per partition key, whose entries are edit logs.
//!
//! An entry is the item's sort key, a newline and a log. There are two kinds:
//!
//! - A *number entry* holds one numeric addition. It stays until a write that has read it
//!   overwrites the number, so no clock can lose it.
//! - A *state entry* holds all other edits of the item, or a part of them if they exceed the size
//!   of an entry. Each write cancels the state entries that it has read and carries their edits
//!   over into its own. An update that survives a concurrent deletion is thus a whole item.
//!
//! An add_id must start with a time, which differs between the attempts of a write. The rest is the
//! entry's [`Tag`], by which retries are recognized. An attempt is *late* if it arrives after an
//! entry of its write was cancelled, and then its own edits do not count. All ids of a write have
//! the same [`AddId::operation`], so reaping keeps that cancellation while the attempt is live.
//!
//! The exception is an attempt that has dropped edits which it read and overwrote. That cannot be
//! undone, so its overwrites count even if it is late.
//!
//! A deletion adds no entry. So that its retries are recognized, it cancels an id of its own.
//!
//! A sweep rewrites an item that has both expired and later edits. That must not undo a concurrent
//! deletion, so a write to such an item voids the rewrite of the entries that it has read.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use cartwheel_client::{AddId, Addition, MAX_ADDITIONS, MAX_SKU};
use ring::digest::{Context, SHA256};

use super::{
    Commit, Write, WriteError, Written,
    edit::{Action, Edit},
    item::{Item, Plan, Reading},
    log::{Log, encode, not_an_item},
};
use crate::{
    error::{ApiError, Kind, Result},
    mutants::Mutant,
    tables::{ATOMIC_TABLE, Place},
    value::{Attributes, Scalar},
};

/// The maximum number of live entries in a cart, which the cluster enforces too.
const MAX_ENTRIES: usize = 1_000;
/// The maximum number of state entries that a write adds, unless it shrinks the item.
const MAX_STATE_ENTRIES: usize = 16;
/// The number of cancelled ids that a cart remembers, and that one change may name (rule C1).
const MAX_CANCELLED: usize = 2_048;

/// The cart of one partition key.
pub(super) struct Cart {
    /// The items, by the header of their entries.
    slots: BTreeMap<String, Slot>,
    /// The cancelled ids that were read.
    cancelled: Vec<AddId>,
    /// The writes that have a cancelled entry, as [`Tag::write`].
    cancelled_writes: BTreeSet<u64>,
    /// The ids to cancel.
    cancel: BTreeSet<AddId>,
    /// The late attempts of which nothing counts, with the headers of their items.
    void: Vec<(String, AddId)>,
    /// Whether a retry was recognized.
    has_retry: bool,
}

/// The entries of one item.
#[derive(Default)]
struct Slot {
    entries: Vec<Entry>,
    /// Their merge, once a write has needed it.
    item: Option<Item>,
}

struct Entry {
    addition: Addition,
    /// Whether the commit adds it: a write on this read has made it, or a retry sends it again.
    is_sent: bool,
}

/// The last 80 bits of an add_id. Entries with equal tags are interchangeable.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Tag {
    /// 56 bits of the write's id: the [`AddId::operation`].
    write: u64,
    /// 24 bits. For a number entry, its position in the write. For a state entry, [`Tag::STATE`],
    /// possibly [`Tag::OVERWRITES`], and a hash of the entries that it replaces plus its position.
    variant: u32,
}

impl Cart {
    /// Groups the entries by item, and sets the late ones aside to be cancelled.
    pub(super) fn decode(additions: Vec<Addition>, cancelled: Vec<AddId>) -> Result<Self> {
        let cancelled_tags: BTreeSet<Tag> = cancelled.iter().map(|id| Tag::of(*id)).collect();
        let mut cart = Self {
            slots: BTreeMap::new(),
            cancelled,
            cancelled_writes: cancelled_tags.iter().map(|tag| tag.write).collect(),
            cancel: BTreeSet::new(),
            void: Vec::new(),
            has_retry: false,
        };
        for addition in additions {
            let entry = Entry { addition, is_sent: false };
            let is_void = cancelled_tags.contains(&entry.tag())
                || cancelled_tags.contains(&Tag::void(entry.tag().write))
                || cart.is_late(&entry)
                    && (cart.log(&entry)?.edits.is_empty() || Mutant::LateAttemptIsVoid.is_on());
            if is_void {
                // Cancelling the attempt frees its entry, and lets a reap drop the write's ids.
                cart.void.push((entry.split()?.0.to_owned(), entry.addition.add_id));
            } else {
                cart.slots.entry(entry.split()?.0.to_owned()).or_default().entries.push(entry);
            }
        }
        Ok(cart)
    }

    /// Applies a write.
    pub(super) fn write(
        &mut self,
        place: &Place,
        write: &Write,
        id: u64,
        reading: Reading,
    ) -> std::result::Result<Written, WriteError> {
        let header = header(place.sort.as_ref());
        let mut slot = self.slots.remove(&header).unwrap_or_default();
        let mut item = match slot.item.take().map_or_else(|| self.merge(&slot, reading), Ok) {
            Ok(item) => item,
            Err(error) => {
                self.slots.insert(header, slot);
                return Err(error.into());
            }
        };
        let written = if self.is_retry(&slot, &item, id) {
            self.resend(&mut slot, id).map(|()| item.unchanged()).map_err(WriteError::from)
        } else {
            item.plan(&place.key, write, id, reading).and_then(|plan| {
                self.store(&mut slot, &mut item, place, &plan, reading)?;
                Ok(plan.written)
            })
        };
        slot.item = Some(item);
        self.slots.insert(header, slot);
        written
    }

    /// Drops what a sweep may drop, and returns the number of expired items.
    pub(super) fn sweep(&mut self, reading: Reading) -> Result<u64> {
        let mut expired = 0;
        for (header, mut slot) in mem::take(&mut self.slots) {
            let mut item = slot.item.take().map_or_else(|| self.merge(&slot, reading), Ok)?;
            let has_expired = item.sweep(reading);
            if item.edits().next().is_none() {
                self.cancel.extend(slot.entries.iter().map(|entry| entry.addition.add_id));
                expired += u64::from(has_expired);
                continue;
            }
            if has_expired && self.maybe_rewrite(&header, &mut slot, &item, reading)? {
                expired += 1;
            }
            self.slots.insert(header, slot);
        }
        Ok(expired)
    }

    /// Returns the items that have not expired.
    pub(super) fn items(&self, reading: Reading) -> Result<Vec<Attributes>> {
        self.slots.values().filter_map(|slot| self.visible(slot, reading).transpose()).collect()
    }

    /// Returns the item with this sort key, unless it has expired.
    pub(super) fn item(
        &self,
        sort: Option<&Scalar>,
        reading: Reading,
    ) -> Result<Option<Attributes>> {
        self.slots.get(&header(sort)).map_or(Ok(None), |slot| self.visible(slot, reading))
    }

    /// Returns the change that stores the writes and cancels late attempts.
    ///
    /// A cancellation that was read may be on one disk only, and so may the state entry that
    /// replaces what it cancelled. Whatever relies on the first is sent together with the second.
    pub(super) fn into_commit(mut self) -> Commit {
        for (header, add_id) in mem::take(&mut self.void) {
            if self.maybe_resend_states(|of| of == header) {
                self.cancel.insert(add_id);
            }
        }
        // A cancelled id does not tell its item.
        let repeats_cancelled = self.has_retry && self.maybe_resend_states(|_| true);
        let entries = self.slots.into_values().flat_map(|slot| slot.entries);
        let add: Vec<_> =
            entries.filter(|entry| entry.is_sent).map(|entry| entry.addition).collect();
        let mut cancel = Vec::from_iter(self.cancel);
        // Cancelling a number entry late does less harm than leaving a replaced state entry. A
        // deletion's own id comes last, because it tells a retry that the rest is done.
        cancel.sort_by_key(|id| (Tag::of(*id).variant == Tag::VOID, !Tag::of(*id).is_state()));
        if repeats_cancelled {
            // What the earlier attempt cancelled may be on one disk only.
            let room = MAX_CANCELLED.saturating_sub(cancel.len());
            cancel.extend(self.cancelled.iter().rev().take(room));
        }
        if add.is_empty() && cancel.is_empty() {
            return Commit::Nothing;
        }
        Commit::Change { cancel, add }
    }

    /// Replaces the entries of an item, which is not in `self.slots`, by those after a write.
    fn store(
        &mut self,
        slot: &mut Slot,
        item: &mut Item,
        place: &Place,
        plan: &Plan,
        reading: Reading,
    ) -> Result<()> {
        let Some(first) = plan.edits.first() else { return Ok(()) };
        let id = first.stamp.id;
        let time_ms = reading.now.micros / 1_000;
        let is_deletion = first.path.is_empty() && first.is_removal();
        let header = header(place.sort.as_ref());
        let stays = |earlier: &Edit| !plan.edits.iter().any(|edit| edit.overwrites(earlier));
        let is_kept = |entry: &Entry| item.additions.get(&entry.tag()).is_some_and(stays);

        let mut log = Log { key: place.key.clone(), edits: Vec::new() };
        let mut new = Vec::new();
        let numbers: Vec<&Edit> =
            plan.edits.iter().filter(|edit| edit.is_numeric_addition()).collect();
        let create = plan.edits.iter().find(|edit| edit.action == Action::Create);
        for (position, number) in (0..).zip(&numbers) {
            let edits: Vec<Edit> = create.into_iter().chain([*number]).cloned().collect();
            new.push((Tag::number(id, position), encode(&log.key, &edits)));
        }
        if !is_deletion {
            // The write's own edits do not count if it is late. They therefore take no members out
            // of earlier values here; readers compact the rest.
            log.edits.clone_from(&item.log.edits);
            log.compact();
            log.edits.retain(stays);
            log.edits.extend(plan.edits.iter().filter(|edit| !edit.is_numeric_addition()).cloned());
        }
        // A number entry suffices to make the item exist.
        let is_implied = |edit: &Edit| edit.action == Action::Create && !numbers.is_empty();
        if !log.edits.iter().all(is_implied) {
            let replaced = slot.entries.iter().filter(|entry| !is_kept(entry)).map(Entry::tag);
            let overwrites = !item.edits().all(stays) && !Mutant::LateOverwriteIsDropped.is_on();
            let parts = encode_state(&mut log, MAX_SKU.saturating_sub(header.len() + 1), plan)?;
            new.extend(Tag::states(id, &replaced.collect(), overwrites).zip(parts));
        }
        let new = new.into_iter().map(|(tag, log)| Entry::new(tag.at(time_ms), &header, &log));
        let new = new.collect::<Result<Vec<_>>>()?;

        let kept = slot.entries.iter().filter(|entry| is_kept(entry));
        if new.len() + kept.clone().count() > slot.entries.len() {
            self.check_entries(new.len() + kept.clone().count())?;
        }
        self.check_sent(new.len() + kept.filter(|entry| entry.is_sent).count())?;

        if item.has_expired_edits() && !slot.entries.iter().any(|entry| entry.is_sent) {
            self.cancel.insert(Tag::void(slot.rewrite_id()).at(time_ms));
        }
        let (kept, replaced): (Vec<_>, Vec<_>) = slot.entries.drain(..).partition(is_kept);
        self.cancel_entries(&replaced);
        if is_deletion && !Mutant::ForgetsDeletion.is_on() {
            let tag = Tag::void(id);
            self.cancel.insert(tag.at(time_ms));
            self.cancelled_writes.insert(tag.write);
        }
        slot.entries = kept;
        slot.entries.extend(new);
        item.log = log;
        item.additions.retain(|_, addition| stays(addition));
        let tags = (0..).map(|position| Tag::number(id, position));
        item.additions.extend(tags.zip(numbers.into_iter().cloned()));
        item.advance(&plan.written, reading);
        Ok(())
    }

    /// Replaces the entries of an item that was written after its expiry by what a sweep has left
    /// of it. Returns `false`, and changes nothing, if the change has no room for that.
    fn maybe_rewrite(
        &mut self,
        header: &str,
        slot: &mut Slot,
        item: &Item,
        reading: Reading,
    ) -> Result<bool> {
        let is_kept = |entry: &Entry| item.additions.contains_key(&entry.tag());
        let replaced: BTreeSet<Tag> =
            slot.entries.iter().filter(|entry| !is_kept(entry)).map(Entry::tag).collect();
        let parts = item.log.encode_in_parts(MAX_SKU.saturating_sub(header.len() + 1));
        let Some(parts) = parts.filter(|parts| self.check_sent(parts.len()).is_ok()) else {
            return Ok(false);
        };
        let new = Tag::states(slot.rewrite_id(), &replaced, false)
            .zip(parts)
            .map(|(tag, log)| Entry::new(tag.at(reading.now.micros / 1_000), header, &log))
            .collect::<Result<Vec<_>>>()?;
        let (kept, replaced): (Vec<_>, Vec<_>) = slot.entries.drain(..).partition(is_kept);
        self.cancel_entries(&replaced);
        slot.entries = kept;
        slot.entries.extend(new);
        Ok(true)
    }

    /// Cancels entries. One that was never sent is cancelled too, so that a retry of its write is
    /// recognized.
    fn cancel_entries(&mut self, entries: &[Entry]) {
        self.cancel.extend(entries.iter().map(|entry| entry.addition.add_id));
        self.cancelled_writes.extend(entries.iter().map(|entry| entry.tag().write));
    }

    /// Sends the entries again that hold the edits of the write `id`: they may be on one disk only.
    fn resend(&mut self, slot: &mut Slot, id: u64) -> Result<()> {
        // If the write is known by a cancellation, the commit must have room to repeat that.
        if self.cancelled_writes.contains(&Tag::write_of(id)) && !self.maybe_resend_states(|_| true)
        {
            return Err(too_many_changes());
        }
        let is_needed =
            |entry: &Entry| entry.tag().is_state() || entry.tag().write == Tag::write_of(id);
        let sent = slot.entries.iter().filter(|entry| entry.is_sent || is_needed(entry));
        self.check_sent(sent.count())?;
        for entry in &mut slot.entries {
            entry.is_sent |= is_needed(entry);
        }
        self.has_retry = true;
        Ok(())
    }

    /// Sends the state entries of the items with these headers again. Returns `false`, and changes
    /// nothing, if one change has no room for them.
    fn maybe_resend_states(&mut self, is_wanted: impl Fn(&str) -> bool) -> bool {
        let is_unsent = |entry: &Entry| entry.tag().is_state() && !entry.is_sent;
        let slots = self.slots.iter().filter(|(header, _)| is_wanted(header));
        let unsent = slots.flat_map(|(_, slot)| &slot.entries).filter(|entry| is_unsent(entry));
        if self.check_sent(unsent.count()).is_err() {
            return false;
        }
        let slots = self.slots.iter_mut().filter(|(header, _)| is_wanted(header));
        for entry in slots.flat_map(|(_, slot)| &mut slot.entries).filter(|entry| is_unsent(entry))
        {
            entry.is_sent = true;
        }
        true
    }

    /// Checks that the cart has room for one more item with `count` entries.
    fn check_entries(&self, count: usize) -> Result<()> {
        let others: usize = self.slots.values().map(|slot| slot.entries.len()).sum();
        if others + count <= MAX_ENTRIES {
            return Ok(());
        }
        let why = format!(
            "A partition key holds at most {MAX_ENTRIES} items and numeric additions, including \
             expired ones until they are deleted or swept; use {ATOMIC_TABLE}, which limits only \
             their total size"
        );
        Err(ApiError::new(Kind::CollectionFull, why))
    }

    /// Checks that the change has room for `count` additions of one more item.
    fn check_sent(&self, count: usize) -> Result<()> {
        let others = self.slots.values().flat_map(|slot| &slot.entries);
        if others.filter(|entry| entry.is_sent).count() + count <= MAX_ADDITIONS {
            return Ok(());
        }
        Err(too_many_changes())
    }

    fn is_retry(&self, slot: &Slot, item: &Item, id: u64) -> bool {
        let write = Tag::write_of(id);
        let has_entry = self.cancelled_writes.contains(&write)
            || slot.entries.iter().any(|entry| entry.tag().write == write);
        has_entry && !Mutant::RetryCountsTwice.is_on() || item.contains(id)
    }

    /// Returns whether an entry is the state entry of a late attempt.
    fn is_late(&self, entry: &Entry) -> bool {
        entry.tag().is_state() && self.cancelled_writes.contains(&entry.tag().write)
    }

    /// Decodes an entry. A late attempt may have read other entries than the attempt that was
    /// cancelled, and has cancelled them in turn, so the edits that it carries over still count.
    fn log(&self, entry: &Entry) -> Result<Log> {
        let mut log = Log::decode(entry.split()?.1.as_bytes())?;
        if self.is_late(entry) {
            let tag = entry.tag();
            log.edits.retain(|edit| {
                Tag::write_of(edit.stamp.id) != tag.write
                    || tag.overwrites() && (edit.is_overwrite() || edit.action == Action::Create)
            });
        }
        Ok(log)
    }

    /// Decodes and merges the entries of an item.
    fn merge(&self, slot: &Slot, reading: Reading) -> Result<Item> {
        let mut logs = Vec::new();
        let mut additions: BTreeMap<Tag, Edit> = BTreeMap::new();
        for entry in &slot.entries {
            let mut log = self.log(entry)?;
            if !entry.tag().is_state() {
                let addition = log.edits.pop().ok_or_else(|| not_an_item("an entry is empty"))?;
                if additions.get(&entry.tag()).is_none_or(|other| other.stamp < addition.stamp) {
                    additions.insert(entry.tag(), addition);
                }
            }
            logs.push(log);
        }
        Ok(Item::new(Log::merge(logs), additions, reading))
    }

    fn visible(&self, slot: &Slot, reading: Reading) -> Result<Option<Attributes>> {
        Ok(match &slot.item {
            Some(item) => item.visible(),
            None => self.merge(slot, reading)?.visible(),
        })
    }
}

impl Slot {
    /// Returns the write id under which a sweep rewrites these entries.
    fn rewrite_id(&self) -> u64 {
        Tag::hash(&self.entries.iter().map(Entry::tag).collect())
    }
}

impl Entry {
    fn new(add_id: AddId, header: &str, log: &str) -> Result<Self> {
        let sku = format!("{header}\n{log}");
        if sku.len() > MAX_SKU {
            return Err(too_large());
        }
        let addition = Addition { add_id, sku: sku.into(), quantity: 1 };
        Ok(Self { addition, is_sent: true })
    }

    fn tag(&self) -> Tag {
        Tag::of(self.addition.add_id)
    }

    /// Returns the header and the encoded log.
    fn split(&self) -> Result<(&str, &str)> {
        let Addition { add_id, sku, .. } = &self.addition;
        sku.split_once('\n').ok_or_else(|| not_an_item(&format!("{add_id} has no sort key")))
    }
}

impl Tag {
    const BITS: u32 = 80;
    const VARIANT_BITS: u32 = 24;
    /// The bit of [`Self::variant`] that marks a state entry.
    const STATE: u32 = 1 << (Self::VARIANT_BITS - 1);
    /// The bit that marks the state entries of an attempt that overwrote edits which it had read.
    const OVERWRITES: u32 = Self::STATE >> 1;
    /// The variant of [`Tag::void`]. No entry has it.
    const VOID: u32 = Self::STATE - 1;

    /// Returns the tag of an add_id.
    pub(super) fn of(add_id: AddId) -> Self {
        let write = add_id.operation();
        Self { write, variant: add_id.0 as u32 & ((1 << Self::VARIANT_BITS) - 1) }
    }

    /// Returns the tag of a write's number entry.
    fn number(id: u64, position: u32) -> Self {
        Self { write: Self::write_of(id), variant: position }
    }

    /// Returns the tag whose cancellation says that a write has no entry that counts.
    fn void(id: u64) -> Self {
        Self { write: Self::write_of(id), variant: Self::VOID }
    }

    /// Returns the tags for the state entries of a write that cancels the entries `replaced`.
    fn states(
        id: u64,
        replaced: &BTreeSet<Self>,
        overwrites: bool,
    ) -> impl Iterator<Item = Self> + use<> {
        let flags = if overwrites { Self::STATE | Self::OVERWRITES } else { Self::STATE };
        let hash = (Self::hash(replaced) >> u32::BITS) as u32;
        (0..).map(move |position| Self {
            write: Self::write_of(id),
            variant: flags | hash.wrapping_add(position) & (Self::OVERWRITES - 1),
        })
    }

    fn hash(tags: &BTreeSet<Self>) -> u64 {
        let mut hash = Context::new(&SHA256);
        tags.iter().for_each(|tag| hash.update(&tag.at(0).0.to_be_bytes()));
        let hash = hash.finish();
        u64::from_be_bytes(std::array::from_fn(|at| hash.as_ref()[at]))
    }

    /// Returns the bits of a write's id that its tags contain.
    fn write_of(id: u64) -> u64 {
        id & ((1 << (Self::BITS - Self::VARIANT_BITS)) - 1)
    }

    /// Returns the add_id with this tag and a time in milliseconds since the Unix epoch.
    pub(super) fn at(self, time_ms: u64) -> AddId {
        let tag = u128::from(self.write) << Self::VARIANT_BITS | u128::from(self.variant);
        AddId(u128::from(time_ms) << Self::BITS | tag)
    }

    fn is_state(self) -> bool {
        self.variant & Self::STATE != 0
    }

    fn overwrites(self) -> bool {
        self.variant & Self::OVERWRITES != 0
    }
}

/// Encodes the log of a write's state entries in parts of at most `max_bytes`.
fn encode_state(log: &mut Log, max_bytes: usize, plan: &Plan) -> Result<Vec<String>> {
    let max_parts = if plan.shrinks() { usize::MAX } else { MAX_STATE_ENTRIES };
    let encode = |log: &Log| {
        // The write's own markers must stay, because the log still contains what they remove.
        let mut removals = plan.edits.iter().filter(|edit| edit.is_removal());
        let is_complete = removals.all(|removal| log.edits.contains(removal));
        log.encode_in_parts(max_bytes).filter(|parts| is_complete && parts.len() <= max_parts)
    };
    log.shrink_to_fit(encode).ok_or_else(too_large)
}

/// Returns the text before the newline in an item's entries: its sort key as a JSON string.
fn header(sort: Option<&Scalar>) -> String {
    let text = match sort {
        None => String::new(),
        Some(Scalar::S(text)) => text.clone(),
        Some(Scalar::N(number)) => number.to_string(),
        Some(Scalar::B(bytes)) => bytes.clone().into(),
    };
    serde_json::Value::String(text).to_string()
}

fn too_many_changes() -> ApiError {
    let why = format!("More than {MAX_ADDITIONS} entries of one partition key change at once");
    ApiError::new(Kind::Internal, why)
}

fn too_large() -> ApiError {
    ApiError::invalid(format!(
        "Item size has exceeded the maximum allowed size: in a table with a sort key, a PutItem or \
         one value of an update may take {MAX_SKU} bytes as JSON with its key, and an item with \
         the history of its updates {} bytes; {ATOMIC_TABLE} takes items of 400 KiB",
        MAX_SKU * MAX_STATE_ENTRIES
    ))
}
