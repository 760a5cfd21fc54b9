//! Items of available tables: how they are stored, updated and merged (rules G1, G2 and G5).
//!
//! An item is stored as a log of *edits*, never as a value computed from a read. Merging two logs
//! takes their union, and the item's value is the replay of the edits in timestamp order. A write
//! therefore removes only what its own expression overwrites, however stale its read was.
//!
//! | Module | Subject |
//! | --- | --- |
//! | `edit` | one edit, and its effect on a value |
//! | `log` | merging, compacting and encoding edits |
//! | `update` | translating update expressions to edits, and when that needs a strict read |
//! | `expiry` | which edits have expired |
//! | `item` | an item's value and its limits |
//! | `register` | tables without a sort key: each sibling is a log |
//! | `cart` | tables with a sort key: each entry of a partition key's cart is a log |
//!
//! Atomic tables store values instead of edits, and use only [`Write::evaluate`] and
//! [`has_expired`].
//!
//! This module has no I/O, clock or randomness. [`Record`] turns one read and any number of writes
//! into one [`Commit`], which `storage` sends to the cluster.

mod cart;
mod edit;
mod expiry;
mod item;
mod log;
mod register;
mod update;

use cartwheel_client::{AddId, Addition};
use serde::Deserialize;

pub(crate) use self::item::SWEEP_GRACE_MICROS;
use self::{
    cart::Cart,
    edit::{Edit, Stamp, replay},
    item::Reading,
    log::Log,
    register::Register,
    update::Update,
};
use crate::{
    call::WriteId,
    clock::Now,
    error::{ApiError, Result},
    expression::Change,
    tables::{Place, Table},
    value::{Attributes, Scalar, bytes_of, check_item, check_size},
};

/// A write of one item.
#[derive(Clone, Debug)]
pub(crate) enum Write {
    /// `PutItem`, with the key among the attributes.
    Put(Attributes),
    /// `UpdateItem`. The paths neither overlap nor name a key attribute.
    Update(Vec<Change>),
    /// `DeleteItem`.
    Delete,
}

/// What the response to a write includes of its item.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
pub(crate) struct Returns {
    /// The attributes of a write that succeeds.
    #[serde(default, rename = "ReturnValues")]
    pub(crate) values: ReturnValues,
    /// Whether a failed condition's error includes the item.
    #[serde(default, rename = "ReturnValuesOnConditionCheckFailure")]
    pub(crate) on_failure: OnFailure,
}

/// DynamoDB's `ReturnValuesOnConditionCheckFailure`.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum OnFailure {
    #[default]
    None,
    AllOld,
}

/// DynamoDB's `ReturnValues`.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum ReturnValues {
    #[default]
    None,
    AllOld,
    UpdatedOld,
    AllNew,
    UpdatedNew,
}

/// An item before and after a write; empty where there is none.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Written {
    pub(crate) old: Attributes,
    pub(crate) new: Attributes,
}

/// The result of reading a record from the cluster.
#[derive(Clone, Debug)]
pub(crate) enum Stored {
    /// The siblings of an item's register.
    Register(Vec<Vec<u8>>),
    /// The live entries and the cancelled ids of a partition key's cart.
    Cart { additions: Vec<Addition>, cancelled: Vec<AddId> },
}

/// The reason why a write was not applied.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum WriteError {
    /// The outcome depends on the old value: repeat the write on a strict read (rule G2).
    NeedsOwners,
    /// The write fails with this error.
    Refused(ApiError),
}

/// The request that makes a record's writes durable.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Commit {
    /// No request is needed.
    Nothing,
    /// A put with the read's context.
    Put(Vec<u8>),
    /// A put without a context, because the siblings that were read do not fit into one value.
    PutSibling(Vec<u8>),
    /// A delete with the read's context.
    Delete,
    /// One atomic change of the cart. If the ids in `cancel` are too many for one change, the last
    /// ones may be cancelled afterwards.
    Change { cancel: Vec<AddId>, add: Vec<Addition> },
}

/// One read of one record, with the writes that have been applied to it.
pub(crate) struct Record<'a> {
    table: &'a Table,
    reading: Reading<'a>,
    contents: Contents,
}

enum Contents {
    Register(Register),
    Cart(Cart),
}

impl Write {
    /// Returns the item that results from `old`, which must be the current one. A missing item is
    /// empty.
    ///
    /// # Errors
    /// The write is invalid for this item, or its result is too large.
    pub(crate) fn evaluate(&self, key: &Attributes, old: &Attributes) -> Result<Attributes> {
        let changes = match self {
            Self::Put(item) => return check_item(item).map(|()| item.clone()),
            Self::Delete => return Ok(Attributes::new()),
            Self::Update(changes) => changes,
        };
        if changes.is_empty() && old.is_empty() {
            return Ok(key.clone());
        }
        let actions = Update::of(key, old, true).actions(changes)?;
        let stamp = Stamp { micros: 0, id: 0 };
        let edits = actions.into_iter().map(|(path, action)| Edit { stamp, path, action });
        let mut edits: Vec<Edit> = edits.collect();
        edits.sort_by(Edit::order);
        let new = replay(old.clone(), key, &edits);
        check_size(bytes_of(&new)).map(|()| new)
    }
}

/// Returns whether the cluster's time has passed the expiry time of an item.
pub(crate) fn has_expired(table: &Table, item: &Attributes, now: Now) -> bool {
    Reading::new(table, true, now).has_expired(item)
}

impl<'a> Record<'a> {
    /// Wraps the result of a read, which was strict or sloppy.
    ///
    /// # Errors
    /// The record was not written by a gateway. A cart's items are decoded on first use, so the
    /// other methods can report this too.
    pub(crate) fn decode(
        table: &'a Table,
        stored: Stored,
        is_strict: bool,
        now: Now,
    ) -> Result<Self> {
        let reading = Reading::new(table, is_strict, now);
        let contents = match stored {
            Stored::Register(siblings) => Contents::Register(Register::decode(&siblings, reading)?),
            Stored::Cart { additions, cancelled } => {
                Contents::Cart(Cart::decode(additions, cancelled)?)
            }
        };
        Ok(Self { table, reading, contents })
    }

    /// Lets writes use the encodings of this wire version, instead of version 1 (rule U1).
    pub(crate) fn with_wire_version(mut self, version: u8) -> Self {
        self.reading.wire_version = version;
        self
    }

    /// Applies a write on top of the earlier ones. Every attempt of a write has the same `id`. One
    /// that reads its id changes nothing, but commits again what the earlier attempt has left.
    ///
    /// # Errors
    /// The write is invalid for this item, exceeds a limit or needs a strict read. The record is
    /// unchanged, and accepts further writes.
    pub(crate) fn write(
        &mut self,
        place: &Place,
        write: &Write,
        id: WriteId,
    ) -> std::result::Result<Written, WriteError> {
        let id = id.0.as_u64_pair().1;
        match &mut self.contents {
            Contents::Register(register) => register.write(&place.key, write, id, self.reading),
            Contents::Cart(cart) => cart.write(place, write, id, self.reading),
        }
    }

    /// Drops items that expired more than an hour ago, and removal markers of missing items that
    /// are more than a day old. Returns the number of expired items.
    pub(crate) fn sweep(&mut self) -> Result<u64> {
        match &mut self.contents {
            Contents::Register(register) => Ok(register.sweep(self.reading)),
            Contents::Cart(cart) => cart.sweep(self.reading),
        }
    }

    /// Returns the items that have not expired, in the order of their sort keys.
    pub(crate) fn items(&self) -> Result<Vec<Attributes>> {
        let mut items = match &self.contents {
            Contents::Register(register) => Vec::from_iter(register.item()),
            Contents::Cart(cart) => cart.items(self.reading)?,
        };
        items.sort_by_cached_key(|item| self.table.sort_key(item));
        Ok(items)
    }

    /// Returns the item with this sort key, unless it has expired.
    pub(crate) fn item(&self, sort: Option<&Scalar>) -> Result<Option<Attributes>> {
        match &self.contents {
            Contents::Register(register) => Ok(register.item()),
            Contents::Cart(cart) => cart.item(sort, self.reading),
        }
    }

    /// Returns the request that stores the writes. Without writes, it only cancels late attempts.
    pub(crate) fn into_commit(self) -> Commit {
        match self.contents {
            Contents::Register(register) => register.into_commit(),
            Contents::Cart(cart) => cart.into_commit(),
        }
    }
}

impl Commit {
    /// Returns whether this is a put of nothing but the marker that `DeleteItem` leaves. The marker
    /// hides older edits that the read has missed, which a [`Commit::Delete`] does not.
    pub(crate) fn is_deletion_marker(&self) -> bool {
        let Self::Put(value) = self else { return false };
        let deletes_item = |edit: &Edit| edit.path.is_empty() && edit.is_removal();
        Log::decode(value).is_ok_and(|log| log.edits.iter().all(deletes_item))
    }

    /// Moves the additions that were refused as too old above `floor` (rule T1). They keep their
    /// tags, so they still count once. Returns whether any was moved.
    pub(crate) fn move_above(&mut self, floor: AddId) -> bool {
        let Self::Change { add, .. } = self else { return false };
        let mut is_moved = false;
        for addition in add.iter_mut().filter(|addition| addition.add_id <= floor) {
            addition.add_id = cart::Tag::of(addition.add_id).at(floor.time_ms() + 1);
            is_moved = true;
        }
        is_moved
    }
}

impl From<ApiError> for WriteError {
    fn from(error: ApiError) -> Self {
        Self::Refused(error)
    }
}

/// The error of a write on a strict read, which never needs the owners.
impl From<WriteError> for ApiError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Refused(error) => error,
            WriteError::NeedsOwners => Self::bug(),
        }
    }
}

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
