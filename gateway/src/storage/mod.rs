//! Item storage: the requests to the cluster around [`Record`], which does no I/O itself.
//!
//! A *record* is one register per item or, in a table with a sort key, one cart per partition key.
//! Reads and sweeps go straight to the cluster. Writes go through a [queue](queue) per record.

mod cluster;
mod queue;
#[cfg(test)]
mod tests;

use cartwheel_client::Client;

use self::cluster::Cluster;
pub(crate) use self::queue::{ItemWrite, WriteQueues};
use crate::{
    clock::Now,
    error::Result,
    items::Record,
    tables::Table,
    value::{Attributes, Scalar},
};

/// The bucket of tables without a sort key.
pub(crate) const REGISTERS: &str = "default";
/// The bucket of tables with a sort key.
pub(crate) const CARTS: &str = "carts";

/// The items of one table, as of one clock reading.
#[derive(Clone, Copy)]
pub(crate) struct Storage<'a> {
    pub(crate) client: &'a Client,
    pub(crate) table: &'a Table,
    pub(crate) now: Now,
}

impl Storage<'_> {
    /// Reads the unexpired items of a record, in the order of their sort keys.
    pub(crate) async fn items(self, record: &[u8], is_strict: bool) -> Result<Vec<Attributes>> {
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
        let select = |record: &Record<'_>| sort_keys.iter().map(|key| record.item(*key)).collect();
        self.read(record, is_strict, select).await
    }

    /// Drops the expired items and old markers of a record, and returns the number of expired
    /// items. A write that the strict read does not show survives.
    pub(crate) async fn sweep(self, key: &[u8]) -> Result<u64> {
        let (stored, context) = self.client.read_record(self.table, key, true).await?;
        let mut record = Record::decode(self.table, stored, true, self.now)?;
        let expired = record.sweep()?;
        self.client.commit(self.table, key, context, record.into_commit()).await?;
        Ok(expired)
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
