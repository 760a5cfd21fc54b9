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

use std::sync::Arc;

pub(crate) use cartwheel_client::catalogue::{CARTS, REGISTERS};
use cartwheel_client::{Client, Context};

pub(crate) use self::queue::{ItemWrite, Queues};
use self::{
    atomic::{Register, Snapshot},
    cluster::Cluster,
};
use crate::{
    clock::Now,
    error::{ApiError, Kind, Result},
    items::{Record, Stored},
    tables::Table,
    value::{Attributes, Scalar},
};

/// The items of one table, as of one clock reading.
#[derive(Clone, Copy)]
pub(crate) struct Storage<'a> {
    pub(crate) client: &'a Client,
    pub(crate) queues: &'a Queues,
    pub(crate) table: &'a Table,
    pub(crate) now: Now,
}

/// A record that has been read. It is still encoded, because decoded items can be a hundred times
/// larger: a request fetches many records at once, and decodes one at a time.
pub(crate) struct Fetched<'a> {
    storage: Storage<'a>,
    key: &'a [u8],
    is_strict: bool,
    encoded: Encoded,
}

enum Encoded {
    Available(Stored, Option<Context>),
    /// The error is [`Kind::Undecodable`], and is reported when the items are decoded.
    Atomic(Result<Arc<Snapshot>>),
}

impl<'a> Storage<'a> {
    /// Reads a record. Reads of an atomic table are linearizable, whatever `is_strict` says.
    pub(crate) async fn fetch(self, key: &'a [u8], is_strict: bool) -> Result<Fetched<'a>> {
        let encoded = if self.table.is_atomic() {
            match self.queues.read_atomic(self.client, self.table, key, self.now).await {
                Err(error) if error.kind != Kind::Undecodable => return Err(error),
                snapshot => Encoded::Atomic(snapshot),
            }
        } else {
            let (stored, context) = self.client.read_record(self.table, key, is_strict).await?;
            Encoded::Available(stored, context)
        };
        Ok(Fetched { storage: self, key, is_strict, encoded })
    }

    /// Reads the unexpired items of a record, in the order of their sort keys.
    pub(crate) async fn items(self, key: &'a [u8], is_strict: bool) -> Result<Vec<Attributes>> {
        self.fetch(key, is_strict).await?.items().await
    }
}

impl Fetched<'_> {
    /// Returns the approximate memory of the record, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        match &self.encoded {
            Encoded::Available(Stored::Register(siblings), _) => {
                siblings.iter().map(Vec::len).sum()
            }
            Encoded::Available(Stored::Cart { additions, cancelled }, _) => {
                let texts: usize = additions.iter().map(|addition| addition.sku.len()).sum();
                texts + size_of_val(additions.as_slice()) + size_of_val(cancelled.as_slice())
            }
            Encoded::Atomic(snapshot) => snapshot.as_deref().map_or(0, Snapshot::bytes),
        }
    }

    /// Returns the unexpired items, in the order of their sort keys.
    pub(crate) async fn items(self) -> Result<Vec<Attributes>> {
        self.decode(|record| record.items(), Snapshot::items).await
    }

    /// Returns the same for a pass over the whole table, in which an undecodable record has none.
    pub(crate) async fn items_or_skip(self) -> Result<Vec<Attributes>> {
        let table = self.storage.table;
        let key = self.key;
        self.items().await.or_else(|error| skip_undecodable(table, key, error).map(|()| Vec::new()))
    }

    /// Returns the unexpired item of each sort key. In a table without a sort key, `None` selects
    /// the record's only item.
    pub(crate) async fn find(self, keys: &[Option<&Scalar>]) -> Result<Vec<Option<Attributes>>> {
        let of_record = |record: &Record<'_>| keys.iter().map(|key| record.item(*key)).collect();
        let of_snapshot =
            |snapshot: &Snapshot| keys.iter().map(|key| snapshot.item(*key)).collect();
        self.decode(of_record, of_snapshot).await
    }

    /// Selects from the record, and repairs it if it contains late retries.
    async fn decode<T>(
        self,
        of_record: impl FnOnce(&Record<'_>) -> Result<T>,
        of_snapshot: impl FnOnce(&Snapshot) -> T,
    ) -> Result<T> {
        let (stored, context) = match self.encoded {
            Encoded::Available(stored, context) => (stored, context),
            Encoded::Atomic(snapshot) => return snapshot.map(|snapshot| of_snapshot(&snapshot)),
        };
        let Storage { client, table, now, .. } = self.storage;
        let record = Record::decode(table, stored, self.is_strict, now)?;
        let selected = of_record(&record)?;
        if let Err(error) = client.commit(table, self.key, context, record.into_commit()).await {
            tracing::debug!(%error, "a record was not repaired; the next request or sweep retries");
        }
        Ok(selected)
    }
}

/// Logs the error of an undecodable record, and returns any other.
pub(crate) fn skip_undecodable(table: &Table, key: &[u8], error: ApiError) -> Result<()> {
    if error.kind != Kind::Undecodable {
        return Err(error);
    }
    let key_hex: Vec<_> = key.iter().map(|byte| format!("{byte:02x}")).collect();
    let key_hex = key_hex.concat();
    tracing::warn!(%error, table = table.name, bucket = table.bucket(), key_hex, "record skipped");
    Ok(())
}

/// Drops the expired items and old markers of a record, and returns the number of expired items. A
/// concurrent write survives. If an available table's items expire, `now` must precede a barrier.
pub(crate) async fn sweep_record(
    cluster: &impl Cluster,
    table: &Table,
    key: &[u8],
    now: Now,
) -> Result<u64> {
    if table.is_atomic() {
        return Register { cluster, table, key }.sweep(now).await;
    }
    let (stored, context) = cluster.read_record(table, key, true).await?;
    let mut record = Record::decode(table, stored, true, now)?;
    let expired = record.sweep()?;
    if expired > 0 && cluster.current_table(table).await?.expiry() != table.expiry() {
        return Ok(0);
    }
    cluster.commit(table, key, context, record.into_commit()).await?;
    Ok(expired)
}
