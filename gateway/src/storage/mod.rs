//! Item storage: one register per item or, in tables with a sort key, one cart per partition key.
//!
//! Every write is a read-modify-write. This module makes the requests to the cluster; its
//! submodules do no I/O.

mod collection;
mod item;
mod update;

use cartwheel_client::{Client, Options, Resolved};

pub(crate) use self::item::Moment;
use self::{
    collection::Collection,
    item::{Item, Items, encode},
    update::Edits,
};
use crate::{
    call::WriteId,
    error::Result,
    expression::Change,
    tables::{Place, Table},
    value::{Attributes, Scalar},
};

/// The bucket of tables without a sort key.
pub(crate) const REGISTERS: &str = "default";
/// The bucket of tables with a sort key.
pub(crate) const CARTS: &str = "carts";

/// A write of one item.
#[derive(Clone, Debug)]
pub(crate) enum Write {
    Put(Attributes),
    Update(Vec<Change>),
    Delete,
}

/// An item before and after a write; empty where there is none.
#[derive(Debug, Default)]
pub(crate) struct Written {
    pub(crate) old: Attributes,
    pub(crate) new: Attributes,
}

/// The items of one table.
#[derive(Clone, Copy)]
pub(crate) struct Storage<'a> {
    pub(crate) client: &'a Client,
    pub(crate) table: &'a Table,
}

impl Storage<'_> {
    /// Reads the items of a record that have not expired, in the order of their sort keys.
    pub(crate) async fn items(self, record: &[u8], is_consistent: bool) -> Result<Vec<Attributes>> {
        let options = Options { strict: is_consistent, ..Options::bucket(self.table.bucket()) };
        if self.table.sort.is_none() {
            let found = self.client.resolve(record, &Items, &options).await?;
            let item = found.value.into_iter().map(Item::into_attributes);
            return Ok(item.filter(|item| !self.table.has_expired(item, 0)).collect());
        }
        let cart = self.client.cart_with(record, options);
        let collection = Collection::of(self.table, cart.show().await?)?;
        let late = collection.late();
        if !late.is_empty()
            && let Err(error) = cart.cancel(&late).await
        {
            tracing::debug!(%error, "late attempts are left for the next request or sweep");
        }
        Ok(collection.items().collect())
    }

    /// Writes an item. Attempts with the same id add to a number once.
    pub(crate) async fn write(self, place: &Place, write: Write, id: WriteId) -> Result<Written> {
        match &place.sort {
            Some(sort) => Box::pin(self.write_in_cart(place, sort, &write, id)).await,
            None => self.write_register(place, write, id).await,
        }
    }

    async fn write_register(self, place: &Place, write: Write, id: WriteId) -> Result<Written> {
        let client = self.client;
        let options = Options::bucket(REGISTERS);
        let Resolved { value, context, .. } =
            client.resolve(&place.record, &Items, &options).await?;
        let is_stored = value.is_some();
        let mut item = value.unwrap_or_default();
        let mut old = item.attributes();
        if self.table.has_expired(&old, 0) {
            (item, old) = (item.expired(), Attributes::new());
        }
        match write {
            Write::Delete => {
                if is_stored {
                    client.delete(&place.record, Some(&context), &options).await?;
                }
                return Ok(Written { old, ..Written::default() });
            }
            Write::Put(attributes) => item = item.replaced(attributes),
            Write::Update(changes) => {
                let Edits { set, add } = Edits::of(&old, &place.key, &changes)?;
                let at = item.next_moment();
                set.into_iter().for_each(|(name, value)| item.set(name, value, at));
                add.into_iter().try_for_each(|(name, number)| item.add(&name, id.0, number, at))?;
            }
        }
        client.put(&place.record, Some(&context), &encode(&item)?, &options).await?;
        Ok(Written { old, new: item.into_attributes() })
    }

    async fn write_in_cart(
        self,
        place: &Place,
        sort: &Scalar,
        write: &Write,
        id: WriteId,
    ) -> Result<Written> {
        let cart = self.client.cart_with(&*place.record, Options::bucket(CARTS));
        let collection = Collection::of(self.table, cart.show().await?)?;
        let mut change = collection.change(sort, &place.key, write, id)?;
        while change.add.is_some() || !change.cancel.is_empty() {
            let Err(error) = cart.change(&change.cancel, change.add.as_slice()).await else {
                break;
            };
            if !error.floor().is_some_and(|floor| change.maybe_move_above(floor)) {
                return Err(error.into());
            }
        }
        Ok(change.written)
    }

    /// Deletes the items of a record that expired at least `grace_s` seconds ago, and returns their
    /// number. A write that the read does not show survives.
    pub(crate) async fn delete_expired(self, record: &[u8], grace_s: u64) -> Result<u64> {
        let options = Options::bucket(self.table.bucket()).strict();
        if self.table.sort.is_some() {
            let cart = self.client.cart_with(record, options);
            let collection = Collection::of(self.table, cart.show().await?)?;
            let expired = collection.expired(grace_s);
            let late = collection.late();
            for add_ids in expired.iter().chain([&late]).filter(|add_ids| !add_ids.is_empty()) {
                cart.cancel(add_ids).await?;
            }
            return Ok(expired.len() as u64);
        }
        let Resolved { value, context, .. } = self.client.resolve(record, &Items, &options).await?;
        if !value.is_some_and(|item| self.table.has_expired(&item.attributes(), grace_s)) {
            return Ok(0);
        }
        self.client.delete(record, Some(&context), &options).await?;
        Ok(1)
    }
}
