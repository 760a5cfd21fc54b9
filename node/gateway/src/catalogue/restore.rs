//! Restore of tables and access keys from the catalogue in a backup (rules G4 and I6).
//!
//! A restore first reserves each table's name with [`Entry::Restoring`], which holds a new table id
//! and which requests do not find. The caller then writes the items under that id, and publishes
//! the table. Publishing and aborting change the same atomic register, so only one of them
//! succeeds, and a sweep never deletes items of a table that becomes visible.
//!
//! An aborted table is deleted like any other. A sweep aborts a restore that has not renewed its
//! reservation for a day.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use cartwheel_client::{AtomicRecord, Client, Error, Options};
use tokio::time::sleep;
use uuid::Uuid;

use super::{
    record::{ACCESS_KEYS, Entry, Record, TABLES, is_catalogue_key},
    registry::{Registry, decode_entry},
    sweep::Catalogue,
};
use crate::{
    access::AccessKey,
    clock::{Now, cluster_time},
    tables::{Table, check_name, table_id_of},
};

/// How often a running restore renews its reservations.
const RENEW_EVERY: Duration = Duration::from_secs(600);
/// The age of a reservation at which its restore counts as abandoned.
const MAX_RESERVATION_AGE: Duration = Duration::from_secs(24 * 3_600);

/// The reason why tables or access keys were not restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The restore is impossible as requested. The text says why, and what to do instead.
    #[error("{0}")]
    Refused(String),
    /// A request to the cluster failed.
    #[error(transparent)]
    Cluster(#[from] Error),
}

/// The tables and access keys in a backup.
#[derive(Debug)]
pub struct SavedCatalogue {
    backup: String,
    catalogue: Catalogue,
    access_keys: BTreeMap<String, Arc<AccessKey>>,
}

/// What became of an access key in a backup.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum KeyOutcome {
    /// The cluster now has the key.
    Restored,
    /// The cluster has revoked the key, which therefore stays revoked.
    Revoked,
}

/// A restore of tables. Call [`Self::reserve`], write the items, and call [`Self::publish`].
pub struct TableRestore<'a> {
    client: &'a Client,
    saved: &'a SavedCatalogue,
    /// The cluster's tables when the restore was planned.
    existing: Catalogue,
    /// The new tables, by their ids in the backup.
    tables: BTreeMap<Uuid, Arc<Table>>,
    kept: Vec<String>,
}

impl SavedCatalogue {
    /// Decodes the reserved bucket of the backup with the id `backup`. `records` are its keys, each
    /// with the values of its siblings.
    ///
    /// # Errors
    /// [`RestoreError::Refused`] names a record that cannot be decoded.
    pub fn decode(backup: &str, records: &[(Vec<u8>, Vec<Vec<u8>>)]) -> Result<Self, RestoreError> {
        let mut entries = Vec::new();
        let mut access_keys = BTreeMap::new();
        for (key, siblings) in records {
            let key = String::from_utf8_lossy(key).into_owned();
            if !is_catalogue_key(&key) {
                continue;
            }
            let undecodable =
                |why: String| RestoreError::Refused(format!("cannot decode the backup: {why}"));
            let record = AtomicRecord::decode(siblings);
            let value = record.map_err(|why| undecodable(format!("{key}: {why}")))?.into_value();
            let entry = decode_entry(&key, value.as_deref());
            match (
                entry.map_err(|why| undecodable(why.to_string()))?,
                key.strip_prefix(ACCESS_KEYS),
            ) {
                (Some(Entry::AccessKey(access_key)), Some(id)) if !access_key.is_revoked() => {
                    access_keys.insert(id.to_owned(), access_key);
                }
                (Some(entry), _) => entries.push((key, entry)),
                (None, _) => {}
            }
        }
        Ok(Self { backup: backup.to_owned(), catalogue: Catalogue::new(entries), access_keys })
    }

    /// Returns the access keys by id, without the revoked ones.
    pub fn access_keys(&self) -> &BTreeMap<String, Arc<AccessKey>> {
        &self.access_keys
    }

    /// Adds the access keys to a cluster, and returns each one's outcome by id. This is idempotent.
    ///
    /// # Errors
    /// Fails without a strict quorum, or without an admin certificate.
    pub async fn restore_access_keys(
        &self,
        client: &Client,
    ) -> Result<BTreeMap<String, KeyOutcome>, Error> {
        let registry = Registry(client);
        let mut outcomes = BTreeMap::new();
        for (id, access_key) in &self.access_keys {
            let key = format!("{ACCESS_KEYS}{id}");
            let mut record = registry.read(&key).await?;
            // A record that was written and has no entry is that of a revoked key.
            if record.version == 0 {
                let create = |current: Option<Entry>| {
                    Ok::<_, Error>(current.or_else(|| Some(Entry::AccessKey(access_key.clone()))))
                };
                record = registry.change(&key, create).await??;
                registry.announce(record.revision(&key)).await;
            }
            let outcome = record.into_live().map_or(KeyOutcome::Revoked, |_| KeyOutcome::Restored);
            outcomes.insert(id.clone(), outcome);
        }
        Ok(outcomes)
    }

    /// Returns the names of the tables in ascending order, without those that were being deleted.
    pub fn table_names(&self) -> Vec<&str> {
        let mut names: Vec<&str> = self.catalogue.tables().map(|table| &*table.name).collect();
        names.sort_unstable();
        names
    }

    fn table(&self, name: &str) -> Result<&Table, RestoreError> {
        let table = self.catalogue.tables().find(|table| table.name == name);
        table.map(Arc::as_ref).ok_or_else(|| {
            let names = self.table_names();
            let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            RestoreError::Refused(format!("the backup has no table {name}; it has {names}"))
        })
    }
}

impl<'a> TableRestore<'a> {
    /// Checks that the tables in `names` can be restored, and changes nothing. `names` maps names
    /// in the backup to names in the cluster. With `keep_restored`, a table that was already
    /// restored from this backup is left as it is, so that a restore of several can be repeated.
    ///
    /// # Errors
    /// [`RestoreError::Refused`] if the backup lacks a table, or a new name is invalid or taken.
    pub async fn plan(
        client: &'a Client,
        saved: &'a SavedCatalogue,
        names: &BTreeMap<String, String>,
        keep_restored: bool,
    ) -> Result<Self, RestoreError> {
        let existing = Catalogue::new(Registry(client).entries("").await?);
        let mut plan = Self { client, saved, existing, tables: BTreeMap::new(), kept: Vec::new() };
        if names.is_empty() {
            return Ok(plan);
        }
        let now_s = now_s(client).await?;
        for (old_name, name) in names {
            let old = saved.table(old_name)?;
            check_name(name).map_err(|why| RestoreError::Refused(why.message.into_owned()))?;
            let table = old.restored_as(name, &saved.backup, now_s);
            match Registry(client).read(&record_key(&table)).await?.entry {
                Some(Entry::Table(found))
                    if keep_restored
                        && !found.is_deleting
                        && found.restored_from == table.restored_from =>
                {
                    plan.kept.push(name.clone());
                }
                Some(entry) if earlier_attempt(&entry, &table).is_none() => {
                    return Err(name_taken(&entry, name));
                }
                Some(_) | None => drop(plan.tables.insert(old.id, Arc::new(table))),
            }
        }
        Ok(plan)
    }

    /// Returns the new names of the tables to restore, in ascending order.
    pub fn names(&self) -> Vec<&str> {
        let mut names: Vec<&str> = self.tables.values().map(|table| &*table.name).collect();
        names.sort_unstable();
        names
    }

    /// Returns the names of the tables that were already restored from this backup.
    pub fn kept(&self) -> &[String] {
        &self.kept
    }

    /// Returns the bucket of each table to restore.
    pub fn buckets(&self) -> Vec<&'static str> {
        self.tables.values().map(|table| table.bucket()).collect()
    }

    /// Returns whether a record of the backup belongs to one of the backup's tables.
    pub fn is_saved_item(&self, bucket: &str, key: &[u8]) -> bool {
        self.saved.catalogue.is_item(bucket, key)
    }

    /// Returns whether a key belongs to one of the cluster's tables.
    pub fn is_existing_item(&self, bucket: &str, key: &[u8]) -> bool {
        self.existing.is_item(bucket, key)
    }

    /// Returns the new key of a record of the backup, if it belongs to a table to restore.
    pub fn new_key(&self, bucket: &str, key: &[u8]) -> Option<Vec<u8>> {
        let table = self.tables.get(&table_id_of(key)?).filter(|table| table.bucket() == bucket)?;
        let mut new_key = table.prefix();
        new_key.extend(&key[new_key.len()..]);
        Some(new_key)
    }

    /// Reserves the names. An earlier attempt to restore the same table is aborted.
    ///
    /// # Errors
    /// [`RestoreError::Refused`] if a name has been taken since the plan was made.
    pub async fn reserve(&self) -> Result<(), RestoreError> {
        let registry = Registry(self.client);
        for table in self.tables.values() {
            let key = record_key(table);
            if let Some(entry) = registry.read(&key).await?.entry
                && let Some(earlier) = earlier_attempt(&entry, table)
            {
                abort(registry, earlier).await?;
            }
            let renewed_s = now_s(self.client).await?;
            let reserve = |current| match current {
                None => Ok(Some(Entry::Restoring { table: table.clone(), renewed_s })),
                Some(entry) => Err(name_taken(&entry, &table.name)),
            };
            registry.change(&key, reserve).await??;
        }
        Ok(())
    }

    /// Renews the reservations for as long as it is polled. It returns only if one was aborted.
    pub async fn keep_reserved(&self) -> RestoreError {
        loop {
            sleep(RENEW_EVERY).await;
            match self.renew().await {
                Ok(()) => {}
                Err(RestoreError::Cluster(error)) => {
                    tracing::warn!(%error, "cannot renew the reservations of the table names");
                }
                Err(aborted) => return aborted,
            }
        }
    }

    /// Makes the tables visible. All their items must have been written at a strict quorum.
    ///
    /// # Errors
    /// [`RestoreError::Refused`] if the restore was aborted.
    pub async fn publish(&self) -> Result<(), RestoreError> {
        let registry = Registry(self.client);
        for table in self.tables.values() {
            let record = replace(registry, table, Entry::Table(table.clone())).await?;
            let record = record.ok_or_else(|| was_aborted(table))?;
            registry.announce(record.revision(&record_key(table))).await;
        }
        Ok(())
    }

    async fn renew(&self) -> Result<(), RestoreError> {
        for table in self.tables.values() {
            let renewed_s = now_s(self.client).await?;
            let renewed = Entry::Restoring { table: table.clone(), renewed_s };
            replace(Registry(self.client), table, renewed)
                .await?
                .ok_or_else(|| was_aborted(table))?;
        }
        Ok(())
    }
}

/// Aborts every unfinished restore of a table, and returns the names that are free again. Sweeps
/// delete the items.
///
/// # Errors
/// Fails without a strict quorum, or without an admin certificate. It is safe to retry.
pub async fn abort_table_restores(client: &Client) -> Result<Vec<String>, Error> {
    abort_if(Registry(client), |_| true).await
}

/// Aborts the restores that have stopped renewing their reservations.
pub(crate) async fn abort_abandoned_restores(client: &Client, now: Now) -> Result<(), Error> {
    for table in abort_if(Registry(client), |renewed_s| is_abandoned(renewed_s, now)).await? {
        tracing::warn!(table, "aborted an abandoned restore of the table");
    }
    Ok(())
}

/// Only the cluster's time can end a reservation (rule G5).
fn is_abandoned(renewed_s: u64, now: Now) -> bool {
    now.is_cluster_time && now.seconds().saturating_sub(renewed_s) >= MAX_RESERVATION_AGE.as_secs()
}

async fn abort_if(
    registry: Registry<'_>,
    is_due: impl Fn(u64) -> bool,
) -> Result<Vec<String>, Error> {
    let mut names = Vec::new();
    for (name, entry) in registry.entries(TABLES).await? {
        if let Entry::Restoring { table, renewed_s } = entry
            && is_due(renewed_s)
            && abort(registry, &table).await?
        {
            names.push(name);
        }
    }
    names.sort_unstable();
    Ok(names)
}

/// Deletes a table that is being restored. Returns `false` if its restore has already ended.
async fn abort(registry: Registry<'_>, table: &Table) -> Result<bool, Error> {
    let mut deleted = table.clone();
    deleted.is_deleting = true;
    let Some(record) = replace(registry, table, Entry::Table(Arc::new(deleted))).await? else {
        return Ok(false);
    };
    // No gateway has served this table, so none has to confirm its deletion.
    registry.clear(&record_key(table), &record).await?;
    Ok(true)
}

/// Replaces the reservation of `table` with `entry`. Returns `None` if the reservation has ended.
async fn replace(
    registry: Registry<'_>,
    table: &Table,
    entry: Entry,
) -> Result<Option<Record>, Error> {
    let replace = |current| match current {
        Some(Entry::Restoring { table: reserved, .. }) if reserved.id == table.id => {
            Ok(Some(entry.clone()))
        }
        Some(_) | None => Err(()),
    };
    Ok(registry.change(&record_key(table), replace).await?.ok())
}

/// Returns the table that `entry` reserves, if it has the same source as `table`.
fn earlier_attempt<'a>(entry: &'a Entry, table: &Table) -> Option<&'a Table> {
    let Entry::Restoring { table: earlier, .. } = entry else { return None };
    (earlier.restored_from == table.restored_from).then_some(earlier)
}

fn record_key(table: &Table) -> String {
    format!("{TABLES}{}", table.name)
}

async fn now_s(client: &Client) -> Result<u64, Error> {
    let now = cluster_time(client, Options::default().timeout).await;
    Ok(now.map_err(Error::Unreachable)?.as_secs())
}

fn name_taken(entry: &Entry, name: &str) -> RestoreError {
    let state = match entry {
        Entry::Restoring { .. } => "has an unfinished restore; run `cartwheel restore --abort`",
        _ if entry.is_deleting() => "is being deleted; wait until that is complete",
        Entry::Table(_) | Entry::AccessKey(_) | Entry::DeletedTable => "already exists; delete it",
    };
    RestoreError::Refused(format!("table {name} {state}, or use --table TABLE --as NAME"))
}

fn was_aborted(table: &Table) -> RestoreError {
    RestoreError::Refused(format!("the restore of table {} was aborted", table.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reservation_is_abandoned_after_a_day_of_the_clusters_time() {
        let at = |seconds, is_cluster_time| Now::new(Duration::from_secs(seconds), is_cluster_time);
        assert!(is_abandoned(100, at(86_500, true)));
        assert!(!is_abandoned(100, at(86_499, true)));
        assert!(!is_abandoned(100, at(86_500, false)));
        assert!(!is_abandoned(100, at(0, true)));
    }
}
