//! Shopping carts: replicated sets of additions that merge without conflicts.

use std::{collections::BTreeMap, sync::Arc};

use cartwheel_protocol::{
    bucket::Kind,
    id::AddId,
    object::{Addition, Object},
    request::{Operation, Refusal},
};
use cartwheel_rpc::ids::{add_id_text, new_add_id, new_add_id_above};

use crate::{
    add_id::check_add_id,
    client::Client,
    error::Error,
    values::{Context, LocalReplica, Options, Written},
};

/// A handle to one shopping cart, created by [`Client::cart`].
///
/// A cart is an observed-remove set. Each addition has a unique id (its *add_id*) that retries
/// reuse, so it counts once. A removal cancels specific add_ids, so it never affects a concurrent
/// addition. No causal context is needed, and there are no siblings.
#[derive(Clone)]
pub struct Cart {
    client: Client,
    name: Vec<u8>,
    options: Options,
}

/// The contents of a cart, returned by [`Cart::show`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct CartContents {
    /// The items, sorted by SKU.
    pub items: Vec<Item>,
    /// The cancelled add_ids that the cart still remembers, oldest first.
    pub cancelled: Vec<AddId>,
    /// The causal context of the read. Cart operations do not need it.
    pub context: Context,
    /// The number of owners (primary replicas) that responded.
    pub owners: u8,
    /// The number of fallback replicas that responded.
    pub fallbacks: u8,
}

impl CartContents {
    /// Returns the live addition with this id.
    pub fn addition(&self, add_id: AddId) -> Option<&Addition> {
        self.items.iter().flat_map(|item| &item.additions).find(|added| added.add_id == add_id)
    }

    /// Returns whether the id is live, or remembered as cancelled.
    pub fn knows(&self, add_id: AddId) -> bool {
        self.cancelled.contains(&add_id) || self.addition(add_id).is_some()
    }
}

/// All additions of one SKU in a cart.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Item {
    /// The product identifier.
    pub sku: String,
    /// The total quantity over all additions.
    pub quantity: u64,
    /// The individual additions, oldest first.
    pub additions: Vec<Addition>,
}

/// The result of [`Cart::add`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Added {
    /// The id of the addition, which [`Cart::cancel`] takes.
    pub add_id: AddId,
    /// How widely the addition was replicated when it was acknowledged.
    pub written: Written,
}

/// The error of [`Cart::add`], with what a safe retry needs.
///
/// ```no_run
/// # async fn example(cart: cartwheel_client::Cart) -> Result<(), cartwheel_client::Error> {
/// if let Err(error) = cart.add("milk", 2).await {
///     // The milk counts once, whether or not the first call took effect.
///     cart.change(&[], &[error.addition]).await?;
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{cause}")]
#[non_exhaustive]
pub struct AddError {
    /// The addition as it was last sent. Retry it with [`Cart::change`], or withdraw its id with
    /// [`Cart::cancel`].
    pub addition: Addition,
    /// Why it failed. After [`Error::Unknown`], the addition may still take effect.
    pub cause: Error,
}

impl From<AddError> for Error {
    fn from(error: AddError) -> Self {
        error.cause
    }
}

/// The result of [`Cart::remove`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Removed {
    /// The ids of the additions that were cancelled.
    pub cancelled: Vec<AddId>,
    /// How widely the cancellation was replicated, or `None` if there was nothing to cancel.
    pub written: Option<Written>,
}

impl Client {
    /// Returns a handle to the cart `name` in the built-in bucket `carts`. No request is made; a
    /// cart that was never written is empty.
    pub fn cart(&self, name: impl AsRef<[u8]>) -> Cart {
        self.cart_with(name, Options::bucket("carts"))
    }

    /// Returns a handle to the cart `name` that uses `options` for every operation. The bucket must
    /// be a cart bucket.
    pub fn cart_with(&self, name: impl AsRef<[u8]>, options: Options) -> Cart {
        Cart { client: self.clone(), name: name.as_ref().to_vec(), options }
    }
}

impl Cart {
    /// Reads the cart from R replicas and returns the merged contents.
    ///
    /// # Errors
    /// Fails like [`Client::get`]. It is always safe to retry.
    pub async fn show(&self) -> Result<CartContents, Error> {
        let read = self.client.read(&self.name, Operation::Get, &self.options).await?;
        let owners = read.owners;
        let fallbacks = read.fallbacks;
        let items = items(&read.object)?;
        let cancelled = read.object.cancelled().to_vec();
        Ok(CartContents { items, cancelled, context: read.context, owners, fallbacks })
    }

    /// Reads one node's replica of the cart, without a quorum or read repair. Select the node with
    /// [`Target::Only`](crate::Target::Only) in the cart's options.
    ///
    /// # Errors
    /// Fails like [`Client::get_local`]. It is always safe to retry.
    pub async fn show_local(&self) -> Result<LocalReplica<Vec<Item>>, Error> {
        self.client.held(&self.name, Operation::GetLocal, &self.options, items).await
    }

    /// Adds `quantity` (1 to 1,000,000) of `sku` under a new add_id, and returns once W replicas
    /// have made the addition durable.
    ///
    /// If this machine's clock is so far behind that the id is refused as too old (see
    /// [`Error::floor`]), the addition is retried under a newer id.
    ///
    /// # Errors
    /// The cause is [`Error::Unknown`] if the addition was sent but not acknowledged in time.
    /// Calling `add` again may then add the item twice, so retry as [`AddError`] shows. It is
    /// [`Error::Refused`] if the cart is full or an argument is out of range.
    pub async fn add(&self, sku: &str, quantity: u32) -> Result<Added, AddError> {
        self.add_with_fresh_id(new_add_id(), sku, quantity).await
    }

    /// Like [`Cart::add`], for a caller that generates ids from a clock of its own. `add_id` must
    /// never have been sent before, because it is replaced if it is refused as too old.
    ///
    /// # Errors
    /// See [`Cart::add`].
    #[doc(hidden)]
    pub async fn add_with_fresh_id(
        &self,
        mut add_id: AddId,
        sku: &str,
        quantity: u32,
    ) -> Result<Added, AddError> {
        loop {
            let addition = Addition { add_id, sku: Arc::from(sku), quantity };
            match self.change(&[], std::slice::from_ref(&addition)).await {
                Ok(written) => return Ok(Added { add_id, written }),
                Err(error) => match error.floor().filter(|floor| add_id <= *floor) {
                    Some(floor) => add_id = new_add_id_above(floor),
                    None => return Err(AddError { addition, cause: error }),
                },
            }
        }
    }

    /// Makes or retries an addition under an id that the caller has chosen.
    ///
    /// # Errors
    /// Fails like [`Cart::change`]. Returns [`Error::Invalid`] if the id is not a UUIDv7, or if the
    /// coordinator is seen to store another SKU or quantity under it. That check runs concurrently
    /// with the write, which never waits for it.
    pub async fn add_with_id(&self, addition: &Addition) -> Result<Written, Error> {
        check_add_id(addition.add_id, None)?;
        // Both go to the same node, the check first. If it knows the id, the write changes nothing.
        tokio::select! {
            biased;
            Err(error) = self.check_reuse(addition) => Err(error),
            result = self.change(&[], std::slice::from_ref(addition)) => result,
        }
    }

    /// Checks the id of `addition` against the coordinator's replica, if that can be read.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if the replica has a different addition under the id.
    #[doc(hidden)]
    pub async fn check_reuse(&self, addition: &Addition) -> Result<(), Error> {
        let Some(object) = self.client.peek(&self.name, &self.options).await else { return Ok(()) };
        let conflicts = |stored: &Addition| stored.add_id == addition.add_id && stored != addition;
        if object.additions().into_iter().any(conflicts) {
            return Err(Error::Invalid(format!(
                "add_id {} belongs to another item or quantity; give each addition a new id",
                add_id_text(addition.add_id)
            )));
        }
        Ok(())
    }

    /// Cancels the additions with the given ids, including any that have not reached the
    /// coordinator yet.
    ///
    /// # Errors
    /// Returns [`Error::Unknown`] if the cancellation was sent but not acknowledged in time. It is
    /// idempotent, so it is safe to retry.
    pub async fn cancel(&self, add_ids: &[AddId]) -> Result<Written, Error> {
        self.change(add_ids, &[]).await
    }

    /// Atomically cancels the additions `cancel` and makes the additions `add` (at most 1,000).
    ///
    /// A full cart accepts the change if it cancels at least as many live additions as it makes.
    ///
    /// The ids are not validated, and an addition whose id the cart knows is skipped as a retry.
    /// Generate ids with [`new_add_id`], or see [`check_add_id`] and [`Cart::add_with_id`].
    ///
    /// # Errors
    /// Returns [`Error::Unknown`] if the change was sent but not acknowledged in time. It is
    /// idempotent, so it is safe to retry with the same ids. Returns [`Error::Refused`], and
    /// changes nothing, if any addition is out of range or too old, or the cart would be too full.
    pub async fn change(&self, cancel: &[AddId], add: &[Addition]) -> Result<Written, Error> {
        let operation = Operation::Change { cancel: cancel.into(), add: add.into(), context: None };
        self.client.write(&self.name, operation, &self.options).await
    }

    /// Removes `sku` by reading the cart and cancelling the additions of it that the read returned.
    /// Concurrent additions survive.
    ///
    /// # Errors
    /// Returns the errors of [`Cart::show`] and [`Cart::cancel`]. A retry reads the cart again, so
    /// it also cancels additions made in the meantime; [`Cart::cancel`] is safe to retry.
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
