//! Item collections: all items of one partition key, stored in one cart.
//!
//! Each write is one cart addition, called a *line*. It carries the item's attributes after the
//! write and the numbers that the write adds. An item is the merge of its lines, and a write
//! cancels the lines that it replaces. A write therefore replaces only what it has read, regardless
//! of wall clocks, and a line that survives a deletion is a complete item.
//!
//! An add_id must start with a timestamp, which an SDK's invocation id lacks. The add_id is
//! therefore the gateway's time followed by 80 bits of the write's id, the *tag*. Lines with the
//! same tag are retries of one write: they count once, and not at all if any of them is cancelled.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use cartwheel_client::{AddId, Addition, MAX_SKU, Resolver, Shown, new_add_id};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    Write, Written,
    item::{Item, Items, Moment},
    update::Edits,
};
use crate::{
    call::WriteId,
    error::{ApiError, Kind, Result},
    tables::Table,
    value::{Attributes, Number, Scalar, Value},
};

/// The number of bits of an add_id that follow its time.
const TAG_BITS: u32 = 80;
/// The most replaced lines that a line names: they count to its size.
const MAX_NAMED: usize = 32;

/// A cart, read as items.
pub(super) struct Collection<'a> {
    table: &'a Table,
    /// The lines that count, by sort key.
    lines: BTreeMap<Scalar, Vec<(AddId, Line)>>,
    /// All live additions by tag: several where attempts of a write did not see each other.
    live: BTreeMap<u128, Vec<Addition>>,
    /// Cancelled add_ids by tag.
    cancelled: BTreeMap<u128, AddId>,
}

/// One write of an item, as its addition carries it.
#[derive(Clone, Debug, Deserialize, Serialize)]
struct Line {
    at: Moment,
    item: Item,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    add: BTreeMap<String, Number>,
    /// Lines that its write cancelled, so that a retry can cancel them again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    replaces: Vec<Uuid>,
}

/// The change of a cart that carries out a write.
#[derive(Debug)]
pub(super) struct CartChange {
    pub(super) cancel: Vec<AddId>,
    pub(super) add: Option<Addition>,
    pub(super) written: Written,
}

impl<'a> Collection<'a> {
    /// Decodes a cart.
    pub(super) fn of(table: &'a Table, shown: Shown) -> Result<Self> {
        Self::new(table, shown.items.into_iter().flat_map(|item| item.additions), &shown.cancelled)
    }

    fn new(
        table: &'a Table,
        additions: impl Iterator<Item = Addition>,
        cancelled: &[AddId],
    ) -> Result<Self> {
        let cancelled: BTreeMap<_, _> = cancelled.iter().map(|id| (tag(id.0), *id)).collect();
        let mut live: BTreeMap<u128, Vec<Addition>> = BTreeMap::new();
        additions.for_each(|one| live.entry(tag(one.add_id.0)).or_default().push(one));
        let mut lines: BTreeMap<Scalar, Vec<_>> = BTreeMap::new();
        for (_, attempts) in live.iter().filter(|(tag, _)| !cancelled.contains_key(tag)) {
            for Addition { add_id, sku, .. } in attempts {
                let foreign = || ApiError::new(Kind::Internal, format!("{add_id} is no item"));
                let line: Line = serde_json::from_str(sku).map_err(|_| foreign())?;
                let sort = table.sort_key(&line.item.attributes()).ok_or_else(foreign)?;
                lines.entry(sort).or_default().push((*add_id, line));
            }
        }
        Ok(Self { table, lines, live, cancelled })
    }

    /// All items that have not expired, in the order of their sort keys.
    pub(super) fn items(&self) -> impl Iterator<Item = Attributes> {
        let items = self.lines.values().map(|lines| self.unexpired(lines, 0).0);
        items.filter(|lines| !lines.is_empty()).map(|lines| attributes(&lines))
    }

    /// The add_ids of each item that expired at least `grace_s` seconds ago.
    pub(super) fn expired(&self, grace_s: u64) -> Vec<Vec<AddId>> {
        let expired = self.lines.values().map(|lines| self.unexpired(lines, grace_s).1);
        expired.filter(|add_ids| !add_ids.is_empty()).collect()
    }

    /// The attempts that came after another one of their write was cancelled. They must be
    /// cancelled too, before a reap round forgets that one.
    pub(super) fn late(&self) -> Vec<AddId> {
        let late = self.live.iter().filter(|(tag, _)| self.cancelled.contains_key(tag));
        late.flat_map(|(_, attempts)| attempts).map(|attempt| attempt.add_id).collect()
    }

    /// Splits an item's lines into those that count and those that expired `grace_s` seconds ago. A
    /// write that began the item anew after its time does not expire with older lines that it has
    /// not seen.
    fn unexpired<'l>(
        &self,
        lines: &'l [(AddId, Line)],
        grace_s: u64,
    ) -> (Cow<'l, [(AddId, Line)]>, Vec<AddId>) {
        let item = self.table.expiry().map(|_| attributes(lines));
        let Some(item) = item.filter(|item| self.table.has_expired(item, grace_s)) else {
            return (lines.into(), Vec::new());
        };
        let is_old = |line: &Line| self.table.has_expired(&line.item.attributes(), grace_s);
        // A time of expiry may have been in the past when it was set.
        let set_at = self.table.expiry().map(|name| merged(lines).set_at(name));
        let is_anew = |(_, line): &(AddId, Line)| {
            self.table.had_expired(&item, line.at.seconds())
                && Some(line.at) > set_at
                && !is_old(line)
        };
        let anew: Lines = lines.iter().filter(|line| is_anew(line)).cloned().collect();
        let expired = others(lines, &anew);
        (anew.into(), expired)
    }

    /// Returns the change that writes the item with this key.
    pub(super) fn change(
        &self,
        sort: &Scalar,
        key: &Attributes,
        write: &Write,
        id: WriteId,
    ) -> Result<CartChange> {
        let stored = self.lines.get(sort).map_or(&[][..], Vec::as_slice);
        let lines = &*self.unexpired(stored, 0).0;
        let old = attributes(lines);
        let own = tag(id.0.as_u128());
        let unchanged = |cancel, add| {
            let written = Written { old: old.clone(), new: old.clone() };
            Ok(CartChange { cancel, add: Some(add), written })
        };
        // The earlier attempt may be on one disk only, so it is sent again (rule C1).
        if let Some(earlier) = self.live.get(&own).and_then(|attempts| attempts.first()) {
            let line = stored.iter().filter(|(add_id, _)| *add_id == earlier.add_id);
            let replaced = line.flat_map(|(_, line)| &line.replaces).map(|id| AddId(id.as_u128()));
            return unchanged(replaced.collect(), earlier.clone());
        }
        let (mut line, mut kept) = next_line(lines, &old, key, write)?;
        let mut cancel = others(stored, &kept);
        if let Some(line) = &mut line {
            line.replaces = cancel.iter().take(MAX_NAMED).map(|id| Uuid::from_u128(id.0)).collect();
        }
        let add_id = self.cancelled.get(&own).copied();
        let add_id = add_id.unwrap_or_else(|| with_time(new_add_id().time_ms(), own));
        let add = line.as_ref().map(|line| line.addition(add_id)).transpose()?;
        if let Some(add) = add.clone().filter(|_| self.cancelled.contains_key(&own)) {
            return unchanged(Vec::new(), add);
        }
        cancel.extend(self.late());
        kept.extend(line.map(|line| (add_id, line)));
        Ok(CartChange { cancel, add, written: Written { old, new: attributes(&kept) } })
    }
}

impl CartChange {
    /// Gives the addition a time after `floor`, below which it was refused (rule T1). It keeps its
    /// tag. Returns whether that changed it.
    pub(super) fn maybe_move_above(&mut self, floor: AddId) -> bool {
        let Some(add) = self.add.as_mut().filter(|add| add.add_id <= floor) else { return false };
        add.add_id = with_time(floor.time_ms() + 1, tag(add.add_id.0));
        true
    }
}

impl Line {
    /// The numbers that count in an item. A write that sets a number cancels the lines that added
    /// to it, but cannot cancel one that also added to another number: there the moments decide.
    fn counted<'a>(&'a self, item: &'a Item) -> impl Iterator<Item = (&'a String, &'a Number)> {
        self.add.iter().filter(|(name, _)| self.add.len() == 1 || self.at > item.set_at(name))
    }

    fn addition(&self, add_id: AddId) -> Result<Addition> {
        let text = serde_json::to_string(self);
        let text = text.map_err(|error| ApiError::new(Kind::Internal, error.to_string()))?;
        if text.len() > MAX_SKU {
            return Err(ApiError::invalid(format!(
                "Item size has exceeded the maximum allowed size: it takes {} bytes as it is \
                 stored, with the names of attributes that were removed since the last PutItem; \
                 in a table with a sort key {MAX_SKU} are allowed",
                text.len()
            )));
        }
        Ok(Addition { add_id, sku: text.into(), quantity: 1 })
    }
}

/// The lines of one item.
type Lines = Vec<(AddId, Line)>;

/// Returns the line that a write adds to an item's lines, and those of them that stay.
fn next_line(
    lines: &[(AddId, Line)],
    old: &Attributes,
    key: &Attributes,
    write: &Write,
) -> Result<(Option<Line>, Lines)> {
    let mut item = merged(lines);
    let at = Moment::after(lines.iter().map(|(_, line)| line.at).max());
    match write {
        Write::Delete => Ok((None, Vec::new())),
        Write::Put(attributes) => {
            let item = Item::new(attributes.clone(), at);
            Ok((Some(Line { at, item, add: BTreeMap::new(), replaces: Vec::new() }), Vec::new()))
        }
        Write::Update(changes) => {
            let Edits { set, add } = Edits::of(old, key, changes)?;
            let stays = |line: &Line| line.counted(&item).any(|(name, _)| !set.contains_key(name));
            let kept = lines.iter().filter(|(_, line)| stays(line)).cloned().collect();
            set.into_iter().for_each(|(name, value)| item.set(name, value, at));
            Ok((Some(Line { at, item, add, replaces: Vec::new() }), kept))
        }
    }
}

/// The add_ids of the lines that do not stay. A cancelled attempt takes the others of its write
/// with it, so all stay where one does.
fn others(lines: &[(AddId, Line)], staying: &[(AddId, Line)]) -> Vec<AddId> {
    let tags: BTreeSet<u128> = staying.iter().map(|(add_id, _)| tag(add_id.0)).collect();
    lines
        .iter()
        .map(|(add_id, _)| *add_id)
        .filter(|add_id| !tags.contains(&tag(add_id.0)))
        .collect()
}

fn merged(lines: &[(AddId, Line)]) -> Item {
    let items = lines.iter().map(|(_, line)| line.item.clone());
    items.reduce(|left, right| Items.merge(left, right)).unwrap_or_default()
}

/// The item that these lines make.
fn attributes(lines: &[(AddId, Line)]) -> Attributes {
    let item = merged(lines);
    let mut counted = BTreeSet::new();
    let mut attributes = item.attributes();
    for (add_id, line) in lines {
        let numbers =
            line.counted(&item).filter(|(name, _)| counted.insert((tag(add_id.0), *name)));
        for (name, number) in numbers {
            let before = attributes.get(name).and_then(Value::number).cloned();
            attributes.insert(name.clone(), Value::N(before.unwrap_or_else(Number::zero) + number));
        }
    }
    attributes
}

fn tag(id: u128) -> u128 {
    id & ((1 << TAG_BITS) - 1)
}

fn with_time(time_ms: u64, tag: u128) -> AddId {
    AddId(u128::from(time_ms) << TAG_BITS | tag)
}

#[cfg(test)]
mod tests;
