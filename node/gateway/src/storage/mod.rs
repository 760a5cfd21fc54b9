//! Item storage: the requests to the cluster around the items, which do no I/O themselves.
//!
//! A *record* holds the items of one partition key. In an available table it is a [`Record`] in a
//! register or, with a sort key, in a cart; its writes go through a [queue](queue), and its reads
//! straight to the cluster. In an atomic table it is an [atomic register](atomic), and its reads
//! are queued too.

mod atomic;
mod batches;
mod cluster;
mod queue;
#[cfg(test)]
mod tests;

use cartwheel_client::Client;

pub(crate) use self::queue::{ItemWrite, Queues};
use self::{atomic::Register, cluster::Cluster};
use crate::{
    clock::Now,
    error::Result,
    items::Record,
    tables::Table,
    value::{Attributes, Scalar},
};

/// The bucket of atomic tables, and of available tables without a sort key.
pub(crate) const REGISTERS: &str = "default";
/// The bucket of available tables with a sort key.
pub(crate) const CARTS: &str = "carts";

/// The items of one table, as of one clock reading.
#[derive(Clone, Copy)]
pub(crate) struct Storage<'a> {
    pub(crate) client: &'a Client,
    pub(crate) queues: &'a Queues,
    pub(crate) table: &'a Table,
    pub(crate) now: Now,
}

impl Storage<'_> {
    /// Reads the unexpired items of a record, in the order of their sort keys. Reads of an
    /// atomic table are linearizable, whatever `is_strict` says.
    pub(crate) async fn items(self, record: &[u8], is_strict: bool) -> Result<Vec<Attributes>> {
        if self.table.is_atomic() {
            let contents =
                self.queues.read_atomic(self.client, self.table, record, self.now).await?;
            return Ok(contents.items());
        }
        self.read(record, is_strict, |record| record.items()).await
    }

    /// Reads a record once, and returns the unexpired items that have one of these sort keys. In a
    /// table without a sort key, `None` selects the record's only item.
    pub(crate) async fn find(
        self,
        record: &[u8],
        sort_keys: &[Option<&Scalar>],
        is_strict: bool,
    ) -> Result<Vec<Option<Attributes>>> {
        if self.table.is_atomic() {
            let contents =
                self.queues.read_atomic(self.client, self.table, record, self.now).await?;
            return Ok(sort_keys.iter().map(|key| contents.item(*key)).collect());
        }
        let select = |record: &Record<'_>| sort_keys.iter().map(|key| record.item(*key)).collect();
        self.read(record, is_strict, select).await
    }

    /// Reads a record, applies `select` to it, and repairs it if it contains late retries.
    async fn read<T>(
        self,
        key: &[u8],
        is_strict: bool,
        select: impl FnOnce(&Record<'_>) -> Result<T>,
    ) -> Result<T> {
        let (stored, context) = self.client.read_record(self.table, key, is_strict).await?;
        let record = Record::decode(self.table, stored, is_strict, self.now)?;
        let selected = select(&record)?;
        let repair = record.into_commit();
        if let Err(error) = self.client.commit(self.table, key, context, repair).await {
            tracing::debug!(%error, "a record was not repaired; the next request or sweep retries");
        }
        Ok(selected)
    }
}

/// Drops the expired items and old markers of a record, and returns the number of expired items. A
/// concurrent write survives.
pub(crate) async fn sweep_record(
    client: &Client,
    table: &Table,
    key: &[u8],
    now: Now,
) -> Result<u64> {
    if table.is_atomic() {
        return Register { cluster: client, table, key }.sweep(now).await;
    }
    let (stored, context) = client.read_record(table, key, true).await?;
    let mut record = Record::decode(table, stored, true, now)?;
    let expired = record.sweep()?;
    client.commit(table, key, context, record.into_commit()).await?;
    Ok(expired)
}
