//! The catalogue: tables and access keys, agreed by the cluster and remembered by every gateway
//! (rule G4).
//!
//! Each table and each access key is an atomic register of its own in the reserved bucket. A
//! gateway serves requests from its [`memory`] of them, which is also kept in a [`file`], so that
//! it stays available when it is cut off or restarted. The memory is updated in three ways:
//!
//! * Whoever changes a record asks every node to read and store the change ([`registry`]).
//! * A periodic listing of the bucket finds what a node has missed ([`refresh`]).
//! * A name that the memory does not show is read from the cluster, so "no such table" and "no such
//!   key" are never guesses (rule G2).
//!
//! Because a gateway that is cut off goes on with what it knows, a deletion has two steps. The
//! record is first marked as being deleted. Once every node has confirmed that its file has the
//! mark ([`confirmations`]), the record is cleared, and a table's name is free again. Any gateway
//! completes a deletion that its initiator left unfinished.

mod confirmations;
mod file;
mod memory;
#[cfg(test)]
mod model;
mod record;
mod refresh;
mod registry;
mod restore;
mod sweep;

use std::{sync::Arc, time::Duration};

use tokio::time::timeout;

pub use self::restore::{
    KeyOutcome, RestoreError, SavedCatalogue, TableRestore, abort_table_restores,
};
use self::{
    memory::{Lookup, News},
    record::{ACCESS_KEYS, Record, TABLES},
};
pub(crate) use self::{
    record::{Entry, access_key_record},
    refresh::{LocalCatalogue, maintain},
    registry::Registry,
    restore::abort_abandoned_restores,
    sweep::{Catalogue, SweepAction},
};
use crate::{
    Gateway,
    access::AccessKey,
    error::{ApiError, Kind, Result},
    tables::{Table, check_name, not_found},
};

/// How long `DeleteTable` waits for confirmations before it leaves the table `DELETING`.
const DELETION_WAIT: Duration = Duration::from_secs(5);
/// How long `ListTables` waits for a listing before it answers from memory.
const LISTING_WAIT: Duration = Duration::from_secs(5);

impl Gateway {
    /// Returns the table for an item request, from memory if it is known there.
    ///
    /// # Errors
    /// [`Kind::NotFound`] if a strict read shows that the table does not exist or is being deleted,
    /// and [`Kind::Internal`] if that read fails.
    pub(crate) async fn table(&self, name: &str) -> Result<Arc<Table>> {
        let entry = self.look_up(&table_record(name)?).await?;
        entry.and_then(Entry::into_table).ok_or_else(|| not_found(name))
    }

    /// Returns the latest description of a table, including one that is being deleted. Without a
    /// strict quorum it returns the table that item requests use, if there is one.
    ///
    /// # Errors
    /// As for [`Gateway::table`].
    pub(crate) async fn current_table(&self, name: &str) -> Result<Arc<Table>> {
        let key = table_record(name)?;
        let entry = match self.read_record(&key).await {
            Ok(record) => record.entry,
            Err(error) => Some(self.recall(&key).found().ok_or(error)?),
        };
        entry.and_then(Entry::into_table).ok_or_else(|| not_found(name))
    }

    /// Returns the access key `id`, or `None` if it does not exist or was revoked.
    ///
    /// # Errors
    /// [`Kind::Internal`] if the key is not in memory and the cluster does not answer.
    pub(crate) async fn access_key(&self, id: &str) -> Result<Option<Arc<AccessKey>>> {
        let Some(key) = access_key_record(id) else { return Ok(None) };
        Ok(self.look_up(&key).await?.and_then(Entry::into_access_key))
    }

    /// Returns the names of all tables in ascending order, including those being deleted. If the
    /// catalogue cannot be listed, they come from memory.
    ///
    /// # Errors
    /// [`Kind::Internal`] if the listing fails and the gateway has never completed one.
    pub(crate) async fn table_names(&self) -> Result<Vec<String>> {
        let timed_out = |_| Err(ApiError::new(Kind::Internal, "listing the tables timed out"));
        let refreshed = timeout(LISTING_WAIT, self.refresh()).await.unwrap_or_else(timed_out);
        let memory = self.catalogue.memory();
        if !memory.is_complete() {
            refreshed?;
        }
        Ok(memory.tables().map(|table| table.name.clone()).collect())
    }

    /// Creates a table.
    ///
    /// # Errors
    /// [`Kind::InUse`] if its name is taken, and [`Kind::Internal`] without a strict quorum.
    pub(crate) async fn add_table(&self, table: Table) -> Result<Arc<Table>> {
        let table = Arc::new(table);
        let key = table_record(&table.name)?;
        // Applications create their tables at every start, also next to a node that is cut off.
        if let Some(existing) = self.recall(&key).found() {
            record::create(Some(existing), &table)?;
        }
        let record = self.change_record(&key, |current| record::create(current, &table)).await?;
        Registry(self.client().await?).announce(record.revision(&key)).await;
        Ok(table)
    }

    /// Changes a table's settings atomically. `change` may be called more than once.
    ///
    /// # Errors
    /// The error of `change`, [`Kind::NotFound`], [`Kind::InUse`] if the table is being deleted,
    /// and [`Kind::Internal`] without a strict quorum.
    pub(crate) async fn change_table(
        &self,
        name: &str,
        change: impl Fn(&mut Table) -> Result<()> + Send + Sync,
    ) -> Result<Arc<Table>> {
        let key = table_record(name)?;
        let record =
            self.change_record(&key, |current| record::update(current, name, &change)).await?;
        Registry(self.client().await?).announce(record.revision(&key)).await;
        record.entry.and_then(Entry::into_table).ok_or_else(|| not_found(name))
    }

    /// Deletes a table if `check` allows it, and returns it marked as being deleted. The name is
    /// free on return unless a node fails to confirm within [`DELETION_WAIT`].
    ///
    /// # Errors
    /// The error of `check`, [`Kind::NotFound`], and [`Kind::Internal`] without a strict quorum.
    pub(crate) async fn remove_table(
        &self,
        name: &str,
        check: impl Fn(&Table) -> Result<()> + Send + Sync,
    ) -> Result<Arc<Table>> {
        let key = table_record(name)?;
        let record =
            self.change_record(&key, |current| record::mark_deleted(current, name, &check)).await?;
        if let Err(error) = self.complete_deletions(&[(key, record.clone())], DELETION_WAIT).await {
            tracing::warn!(%error, table = name, "the deletion will be completed later");
        }
        record.entry.and_then(Entry::into_table).ok_or_else(|| not_found(name))
    }

    /// Returns the entry under `key`, unless there is none or it is being deleted or restored.
    async fn look_up(&self, key: &str) -> Result<Option<Entry>> {
        Ok(match self.recall(key) {
            Lookup::Found(entry) => Some(entry),
            Lookup::Gone => None,
            // Boxed, because this is rare and every request would carry its future.
            Lookup::Unknown => {
                let record = Box::pin(self.read_record(key)).await.map_err(|error| {
                    ApiError::new(error.kind, format!("Cannot look up {key}: {}", error.message))
                });
                record?.into_live()
            }
        })
    }

    /// Returns what requests may assume about `key` without asking the cluster.
    ///
    /// A node that has left the layout can be forgotten at any moment, and deletions then no longer
    /// wait for it. It must distrust its memory at once, not only after its next refresh.
    fn recall(&self, key: &str) -> Lookup {
        if self.local.as_ref().is_some_and(|node| node.is_member()) {
            self.catalogue.memory().look_up(key)
        } else {
            Lookup::Unknown
        }
    }

    /// Reads the decided value of a record, and remembers it.
    async fn read_record(&self, key: &str) -> Result<Record> {
        let record = Registry(self.client().await?).read(key).await?;
        self.catalogue.learn(News::of(key, &record)).await;
        Ok(record)
    }

    /// Replaces a record's entry with the result of `change`, and remembers it.
    async fn change_record(
        &self,
        key: &str,
        change: impl Fn(Option<Entry>) -> Result<Entry> + Send + Sync,
    ) -> Result<Record> {
        // A refused change would still write to the register (rule A2), and so create one for every
        // name that was ever misspelled.
        change(self.read_record(key).await?.entry)?;
        let registry = Registry(self.client().await?);
        let record = registry.change(key, |current| change(current).map(Some)).await??;
        self.catalogue.learn(News::of(key, &record)).await;
        Ok(record)
    }
}

/// Returns the key of a table's record, or "not found" for a name that no table can have.
fn table_record(name: &str) -> Result<String> {
    check_name(name).map_err(|_| not_found(name))?;
    Ok(format!("{TABLES}{name}"))
}

/// Returns whether gateways remember the record under `key`.
fn is_remembered(key: &str) -> bool {
    key.starts_with(TABLES) || key.starts_with(ACCESS_KEYS)
}
