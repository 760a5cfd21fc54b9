//! Reading and committing one record, and reading its table: all requests of item storage.

use cartwheel_client::{
    AddId, Addition, AtomicError, Cart, Client, Context, Error, Options, Refusal, Update,
};

use crate::{
    catalogue::Registry,
    items::{Commit, Stored},
    tables::Table,
};

/// The store of records. Tests substitute one that counts, delays and fails requests.
pub(crate) trait Cluster: Clone + Send + Sync + 'static {
    /// Reads a record. Returns its content and, for a register, its causal context.
    fn read_record(
        &self,
        table: &Table,
        key: &[u8],
        is_strict: bool,
    ) -> impl Future<Output = Result<(Stored, Option<Context>), Error>> + Send;

    /// Stores `commit` at a sloppy quorum. `context` is that of the read it was computed from.
    fn commit(
        &self,
        table: &Table,
        key: &[u8],
        context: Option<Context>,
        commit: Commit,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Returns a table with its decided settings. If it has been deleted, nothing in it expires.
    fn current_table(&self, table: &Table) -> impl Future<Output = Result<Table, Error>> + Send;

    /// Returns the decided value of an atomic table's record.
    fn get_atomic(
        &self,
        table: &Table,
        key: &[u8],
    ) -> impl Future<Output = Result<Option<Vec<u8>>, AtomicError>> + Send;

    /// Changes an atomic table's record, and returns the new value. `change` may run several times;
    /// at most one of its results takes effect, and not necessarily the last.
    fn update_atomic(
        &self,
        table: &Table,
        key: &[u8],
        change: impl FnMut(Option<&[u8]>) -> Update + Send,
    ) -> impl Future<Output = Result<Option<Vec<u8>>, AtomicError>> + Send;
}

impl Cluster for Client {
    async fn read_record(
        &self,
        table: &Table,
        key: &[u8],
        is_strict: bool,
    ) -> Result<(Stored, Option<Context>), Error> {
        let options = Options { strict: is_strict, ..Options::bucket(table.bucket()) };
        if table.sort.is_none() {
            let found = self.get(key, &options).await?;
            return Ok((Stored::Register(found.values), Some(found.context)));
        }
        let shown = self.cart_with(key, options).show().await?;
        let additions = shown.items.into_iter().flat_map(|item| item.additions).collect();
        Ok((Stored::Cart { additions, cancelled: shown.cancelled }, None))
    }

    async fn commit(
        &self,
        table: &Table,
        key: &[u8],
        context: Option<Context>,
        mut commit: Commit,
    ) -> Result<(), Error> {
        let options = || Options::bucket(table.bucket());
        loop {
            let result = match &commit {
                Commit::Nothing => Ok(()),
                Commit::Put(value) => {
                    self.put(key, context.as_ref(), value, &options()).await.map(drop)
                }
                Commit::PutSibling(value) => self.put(key, None, value, &options()).await.map(drop),
                Commit::Delete => self.delete(key, context.as_ref(), &options()).await.map(drop),
                Commit::Change { cancel, add } => {
                    change(&self.cart_with(key, options()), cancel, add).await
                }
            };
            let is_disk_full = result == Err(Error::Refused(Refusal::DiskFull));
            if is_disk_full && context.is_some() && commit.is_deletion_marker() {
                // A full disk refuses every put (H2), so the item is deleted without a marker.
                commit = Commit::Delete;
                continue;
            }
            // A refusal for age is definite, so the additions can be sent under newer ids (T1).
            let floor = result.as_ref().err().and_then(Error::floor);
            if !floor.is_some_and(|floor| commit.move_above(floor)) {
                return result;
            }
        }
    }

    async fn current_table(&self, table: &Table) -> Result<Table, Error> {
        // Boxed, because this is rare and every batch would carry its future.
        let current = Box::pin(Registry(self).table(&table.name)).await?;
        let current = current.filter(|current| current.id == table.id);
        Ok(current.unwrap_or_else(|| table.without_expiry()))
    }

    async fn get_atomic(&self, table: &Table, key: &[u8]) -> Result<Option<Vec<u8>>, AtomicError> {
        Ok(self.atomic(Options::bucket(table.bucket())).get(key).await?.value)
    }

    async fn update_atomic(
        &self,
        table: &Table,
        key: &[u8],
        change: impl FnMut(Option<&[u8]>) -> Update + Send,
    ) -> Result<Option<Vec<u8>>, AtomicError> {
        Ok(self.atomic(Options::bucket(table.bucket())).update(key, change).await?.value)
    }
}

/// Changes a cart. A merge can leave more entries than one change may cancel. The surplus is
/// cancelled afterwards, so that nothing is removed before its replacement is durable.
async fn change(cart: &Cart, cancel: &[AddId], add: &[Addition]) -> Result<(), Error> {
    let mut chunks = cancel.chunks(Cart::MAX_CANCELS);
    cart.change(chunks.next().unwrap_or_default(), add).await?;
    for chunk in chunks {
        cart.cancel(chunk).await?;
    }
    Ok(())
}
