//! Shopping carts: additions that are never lost, and removals of what was shown.

use std::{collections::BTreeMap, sync::Arc};

use cartwheel_protocol::{
    bucket::Kind,
    id::AddId,
    object::{Addition, Object},
    request::{Operation, Refusal},
};
use cartwheel_rpc::ids::{new_add_id, new_add_id_above};

use crate::{
    client::Client,
    error::Error,
    values::{Context, Held, Options, Written},
};

/// One cart. An addition carries an id that is the same in every retry, so it counts once however
/// often it is sent. A removal names the additions that were shown, so it never touches one that
/// the caller has not seen.
#[derive(Clone)]
pub struct Cart {
    client: Client,
    name: Vec<u8>,
    options: Options,
}

/// The content of a cart.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Shown {
    /// The items, sorted by article.
    pub items: Vec<Item>,
    /// The cancelled add_ids that the cart remembers, oldest first (rule C1).
    pub cancelled: Vec<AddId>,
    /// The read's context. Cart operations need none.
    pub context: Context,
    /// The number of owners that answered.
    pub owners: u8,
    /// The number of fallbacks that answered.
    pub fallbacks: u8,
}

/// An article in a cart.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Item {
    /// The article's name.
    pub sku: String,
    /// The quantity: the sum of its additions.
    pub quantity: u64,
    /// Its additions, oldest first.
    pub additions: Vec<Addition>,
}

/// An acknowledged addition.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Added {
    /// The addition's id, for [`Cart::cancel`].
    pub add_id: AddId,
    /// The nodes and slots that hold it.
    pub written: Written,
}

/// An acknowledged removal.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Removed {
    /// The additions that were shown, and are cancelled now.
    pub cancelled: Vec<AddId>,
    /// The nodes and slots that hold the cancellation; `None` if nothing was shown.
    pub written: Option<Written>,
}

impl Client {
    /// The cart with this name in the bucket `carts`.
    pub fn cart(&self, name: impl Into<Vec<u8>>) -> Cart {
        self.cart_with(name, Options::bucket("carts"))
    }

    /// The cart with this name, and options for all its operations.
    pub fn cart_with(&self, name: impl Into<Vec<u8>>, options: Options) -> Cart {
        Cart { client: self.clone(), name: name.into(), options }
    }
}

impl Cart {
    /// Reads the cart.
    ///
    /// # Errors
    /// See [`Error`]; the outcome of a read is never unknown.
    pub async fn show(&self) -> Result<Shown, Error> {
        let read = self.client.read(&self.name, Operation::Get, &self.options).await?;
        let owners = read.owners;
        let fallbacks = read.fallbacks;
        let items = items(&read.object)?;
        let cancelled = read.object.cancelled().to_vec();
        Ok(Shown { items, cancelled, context: read.context, owners, fallbacks })
    }

    /// Reads the own copy of the node that the options name, merged with no other.
    ///
    /// # Errors
    /// See [`Error`]; the outcome of a read is never unknown.
    pub async fn show_local(&self) -> Result<Held<Vec<Item>>, Error> {
        self.client.held(&self.name, Operation::GetLocal, &self.options, items).await
    }

    /// Adds an article. A caller that wants to repeat an addition of unknown outcome uses
    /// [`Cart::change`] with an id of its own.
    ///
    /// If the id is refused as too old, because this machine's clock is behind and additions of
    /// that time were reaped (T1), the addition is made under a newer one. That refusal is only
    /// given where no earlier attempt may have taken effect.
    ///
    /// # Errors
    /// [`Error::Unknown`] if no node acknowledged it in time.
    pub async fn add(&self, sku: &str, quantity: u32) -> Result<Added, Error> {
        let mut add_id = new_add_id();
        loop {
            let added = Addition { add_id, sku: Arc::from(sku), quantity };
            match self.change(&[], Some(added)).await {
                Ok(written) => return Ok(Added { add_id, written }),
                Err(error) => match error.floor().filter(|floor| add_id <= *floor) {
                    Some(floor) => add_id = new_add_id_above(floor),
                    None => return Err(error),
                },
            }
        }
    }

    /// Cancels these additions, for good, on all copies.
    ///
    /// # Errors
    /// [`Error::Unknown`] if no node acknowledged it in time.
    pub async fn cancel(&self, add_ids: &[AddId]) -> Result<Written, Error> {
        self.change(add_ids, None).await
    }

    /// Cancels additions and makes one, both or neither. It may be repeated.
    ///
    /// # Errors
    /// [`Error::Unknown`] if no node acknowledged it in time.
    pub async fn change(&self, cancel: &[AddId], add: Option<Addition>) -> Result<Written, Error> {
        let operation = Operation::Change { cancel: Arc::from(cancel), add, context: None };
        self.client.write(&self.name, operation, &self.options).await
    }

    /// Removes an article: reads the cart and cancels the additions of the article that it shows.
    ///
    /// # Errors
    /// [`Error::Unknown`] if no node acknowledged the cancellation in time.
    pub async fn remove(&self, sku: &str) -> Result<Removed, Error> {
        let shown = self.show().await?;
        let items = shown.items.iter().filter(|item| item.sku == sku);
        let cancelled: Vec<AddId> =
            items.flat_map(|item| &item.additions).map(|addition| addition.add_id).collect();
        let written = match &cancelled[..] {
            [] => None,
            shown => Some(self.cancel(shown).await?),
        };
        Ok(Removed { cancelled, written })
    }
}

fn items(object: &Object) -> Result<Vec<Item>, Error> {
    if !object.values().is_empty() {
        return Err(Error::Refused(Refusal::WrongKind(Kind::Register)));
    }
    let mut by_sku: BTreeMap<&str, Vec<Addition>> = BTreeMap::new();
    for addition in object.additions() {
        by_sku.entry(&addition.sku).or_default().push(addition.clone());
    }
    let item = |(sku, additions): (&str, Vec<Addition>)| Item {
        sku: sku.to_owned(),
        quantity: additions.iter().map(|addition| u64::from(addition.quantity)).sum(),
        additions,
    };
    Ok(by_sku.into_iter().map(item).collect())
}
