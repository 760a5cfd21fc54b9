//! Catalogue records: their keys, their contents, and the changes that a table's record allows.
//!
//! | Key | Entry |
//! | --- | --- |
//! | `table/NAME` | the table that has this name now, or is being restored under it |
//! | `access-key/ID` | an access key |
//! | `deleted-table/ID` | a mark that the items under this table id may be swept |

use std::sync::Arc;

use cartwheel_client::catalogue::Revision;
use serde::{Deserialize, Serialize};

use crate::{
    access::AccessKey,
    error::{ApiError, Kind, Result},
    tables::{Table, not_found},
};

/// The key prefix of tables.
pub(super) const TABLES: &str = "table/";
/// The key prefix of access keys.
pub(super) const ACCESS_KEYS: &str = "access-key/";
/// The key prefix of the ids of deleted tables.
pub(super) const DELETED_TABLES: &str = "deleted-table/";

/// The maximum size of a table's encoded entry, in bytes. Every gateway holds all of them in
/// memory.
const MAX_TABLE_BYTES: usize = 128 << 10;

/// The content of a record.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Entry {
    /// A table, which may be marked as being deleted.
    Table(Arc<Table>),
    /// A table whose items are being restored. Its name is taken, but requests do not find it.
    Restoring {
        /// The table that it will become.
        table: Arc<Table>,
        /// The cluster's time at which the restore last renewed it, in seconds since 1970.
        renewed_s: u64,
    },
    /// An access key. It has no secret while it is being revoked.
    AccessKey(Arc<AccessKey>),
    /// The mark of a deleted table's id.
    DeletedTable,
}

/// A decided state of a record.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(crate) struct Record {
    /// The number of writes so far; 0 if the record was never written.
    pub(crate) version: u64,
    /// The content, or `None` if there is none or its deletion is complete.
    pub(crate) entry: Option<Entry>,
}

impl Entry {
    /// Returns whether this is a table or access key whose deletion awaits confirmations.
    pub(super) fn is_deleting(&self) -> bool {
        match self {
            Self::Table(table) => table.is_deleting,
            Self::AccessKey(key) => key.is_revoked(),
            Self::Restoring { .. } | Self::DeletedTable => false,
        }
    }

    /// Returns the table, if this is one.
    pub(super) fn into_table(self) -> Option<Arc<Table>> {
        match self {
            Self::Table(table) => Some(table),
            Self::Restoring { .. } | Self::AccessKey(_) | Self::DeletedTable => None,
        }
    }

    /// Returns the access key, if this is one.
    pub(crate) fn into_access_key(self) -> Option<Arc<AccessKey>> {
        match self {
            Self::AccessKey(key) => Some(key),
            Self::Table(_) | Self::Restoring { .. } | Self::DeletedTable => None,
        }
    }

    /// Returns the bytes that the register stores.
    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("an entry has only maps with string keys")
    }
}

impl Record {
    /// Returns the entry, unless it is being deleted or restored.
    pub(super) fn into_live(self) -> Option<Entry> {
        self.entry.filter(|entry| !entry.is_deleting() && !matches!(entry, Entry::Restoring { .. }))
    }

    /// Returns the name of this state, for a record stored under `key`.
    pub(crate) fn revision(&self, key: &str) -> Revision {
        Revision { key: key.to_owned(), version: self.version }
    }
}

/// Returns whether a key of the reserved bucket belongs to the catalogue. Restores also keep
/// records in that bucket.
pub(super) fn is_catalogue_key(key: &str) -> bool {
    [TABLES, ACCESS_KEYS, DELETED_TABLES].iter().any(|prefix| key.starts_with(prefix))
}

/// Returns the key of an access key's record, or `None` if no access key can have this id.
pub(crate) fn access_key_record(id: &str) -> Option<String> {
    AccessKey::is_id(id).then(|| format!("{ACCESS_KEYS}{id}"))
}

/// Returns the entry of a new table, if the record's `current` entry leaves the name free.
pub(super) fn create(current: Option<Entry>, table: &Arc<Table>) -> Result<Entry> {
    match current {
        None => within_limit(table.clone()),
        Some(entry) if entry.is_deleting() => Err(being_deleted(&table.name)),
        Some(Entry::Restoring { .. }) => {
            let why = format!("Table is being restored: {}; see `cartwheel restore`", table.name);
            Err(ApiError::new(Kind::InUse, why))
        }
        Some(_) => Err(ApiError::new(Kind::InUse, format!("Table already exists: {}", table.name))),
    }
}

/// Returns the entry of the table `name` after `change`.
pub(super) fn update(
    current: Option<Entry>,
    name: &str,
    change: impl Fn(&mut Table) -> Result<()>,
) -> Result<Entry> {
    let mut table = current.and_then(Entry::into_table).ok_or_else(|| not_found(name))?;
    if table.is_deleting {
        return Err(being_deleted(name));
    }
    change(Arc::make_mut(&mut table))?;
    within_limit(table)
}

/// Returns the entry of the table `name` marked as being deleted, if `check` allows that. Marking
/// it again changes nothing.
pub(super) fn mark_deleted(
    current: Option<Entry>,
    name: &str,
    check: impl Fn(&Table) -> Result<()>,
) -> Result<Entry> {
    let mut table = current.and_then(Entry::into_table).ok_or_else(|| not_found(name))?;
    check(&table)?;
    Arc::make_mut(&mut table).is_deleting = true;
    Ok(Entry::Table(table))
}

fn within_limit(table: Arc<Table>) -> Result<Entry> {
    let entry = Entry::Table(table);
    let bytes = entry.encode().len();
    if bytes <= MAX_TABLE_BYTES {
        return Ok(entry);
    }
    Err(ApiError::invalid(format!(
        "The table's definition would have {bytes} bytes; at most {MAX_TABLE_BYTES} are allowed"
    )))
}

fn being_deleted(name: &str) -> ApiError {
    let why = format!(
        "Table is being deleted: {name}; `cartwheel status` names any node that has not confirmed"
    );
    ApiError::new(Kind::InUse, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_oversized_definition_is_refused_and_the_table_can_still_be_deleted() {
        let current = || Some(Entry::Table(Arc::new(Table::example("Orders"))));
        let grow = |table: &mut Table| {
            table.partition.name = "x".repeat(MAX_TABLE_BYTES);
            Ok(())
        };
        let refused = update(current(), "Orders", grow).expect_err("it is too large");
        assert!(refused.message.contains("at most 131072"), "{refused}");
        let deleting = mark_deleted(current(), "Orders", |_| Ok(())).expect("it exists");
        let refused = update(Some(deleting), "Orders", |_| Ok(())).expect_err("it is deleted");
        assert_eq!(refused.kind, Kind::InUse);
    }
}
