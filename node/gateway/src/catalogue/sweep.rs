//! The catalogue as a sweep sees it: which table a stored record belongs to, and whether that table
//! was deleted.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use cartwheel_client::Client;
use uuid::Uuid;

use super::{
    record::{DELETED_TABLES, Entry},
    registry::Registry,
};
use crate::{
    error::Result,
    storage::{CARTS, REGISTERS},
    tables::{Table, table_id_of},
};

/// The decided state of all tables, from one complete strict listing.
#[derive(Debug, Default)]
pub(crate) struct Catalogue {
    live: BTreeMap<Uuid, Arc<Table>>,
    /// The tables whose records a sweep must not touch yet.
    pending: BTreeSet<Uuid>,
    deleted: BTreeSet<Uuid>,
}

/// What a sweep does with a stored record.
#[derive(Debug, PartialEq)]
pub(crate) enum SweepAction<'a> {
    /// Nothing: the record belongs to no known table.
    Stays,
    /// Drops what has expired or is obsolete in this table's record.
    Checked(&'a Table),
    /// Deletes the record, because its table was deleted.
    Deleted,
}

impl Catalogue {
    /// Reads all tables and the ids of all deleted ones.
    ///
    /// # Errors
    /// Fails if some partition has no strict quorum, or the client lacks an admin certificate.
    pub(crate) async fn read(client: &Client) -> Result<Self> {
        Ok(Self::new(Registry(client).entries("").await?))
    }

    /// Builds the catalogue from entries with their whole keys.
    pub(super) fn new(entries: Vec<(String, Entry)>) -> Self {
        let mut catalogue = Self::default();
        for (key, entry) in entries {
            match entry {
                // A node that has not confirmed the deletion still serves the table, and would take
                // a deleted record for a new register (rule A5).
                Entry::Table(table) if table.is_deleting && table.is_atomic() => {
                    catalogue.pending.insert(table.id);
                }
                Entry::Table(table) if table.is_deleting => catalogue.deleted.extend([table.id]),
                Entry::Table(table) => catalogue.live.extend([(table.id, table)]),
                Entry::Restoring { table, .. } => catalogue.pending.extend([table.id]),
                Entry::DeletedTable => {
                    let id =
                        key.strip_prefix(DELETED_TABLES).and_then(|id| Uuid::try_parse(id).ok());
                    catalogue.deleted.extend(id);
                }
                Entry::AccessKey(_) => {}
            }
        }
        catalogue
    }

    /// Returns whether the cluster has ever had a table.
    pub(crate) fn needs_sweeping(&self) -> bool {
        !self.live.is_empty() || !self.deleted.is_empty()
    }

    /// Returns whether some available table has a time to live.
    pub(crate) fn needs_barrier(&self) -> bool {
        self.live.values().any(|table| !table.is_atomic() && table.expiry().is_some())
    }

    /// Treats the available tables as if they had no time to live.
    pub(crate) fn suspend_expiry(&mut self) {
        for table in self.live.values_mut().filter(|table| !table.is_atomic()) {
            *table = Arc::new(table.without_expiry());
        }
    }

    /// Returns the tables of which no deletion is recorded.
    pub(super) fn tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.live.values().filter(|table| !self.deleted.contains(&table.id))
    }

    /// Returns whether a record belongs to a table, including a deleted or incomplete one.
    pub(super) fn is_item(&self, bucket: &str, record: &[u8]) -> bool {
        let is_known = |id| {
            self.live.contains_key(&id) || self.pending.contains(&id) || self.deleted.contains(&id)
        };
        [REGISTERS, CARTS].contains(&bucket) && table_id_of(record).is_some_and(is_known)
    }

    /// Returns what to do with the record `record` of `bucket`. An unknown table id may be newer
    /// than this listing, so its records stay, as do those of a pending table.
    pub(crate) fn sweep_action(&self, bucket: &str, record: &[u8]) -> SweepAction<'_> {
        let Some(id) = table_id_of(record) else { return SweepAction::Stays };
        match self.live.get(&id) {
            Some(table) if table.bucket() == bucket => SweepAction::Checked(table),
            None if self.deleted.contains(&id) => SweepAction::Deleted,
            Some(_) | None => SweepAction::Stays,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_records_under_an_id_that_is_shown_as_deleted_are_deleted() {
        let [live, restoring, mut deleting, deleted, newer] = ["Orders"; 5].map(Table::example);
        deleting.is_deleting = true;
        let entry = |table: &Table| (String::new(), Entry::Table(Arc::new(table.clone())));
        let mark = |table: &Table| (format!("{DELETED_TABLES}{}", table.id), Entry::DeletedTable);
        let catalogue = Catalogue::new(vec![
            entry(&live),
            (String::new(), Entry::Restoring { table: Arc::new(restoring.clone()), renewed_s: 0 }),
            entry(&deleting),
            mark(&deleted),
        ]);
        let action = |table: &Table| catalogue.sweep_action(table.bucket(), &table.prefix());
        assert_eq!(action(&live), SweepAction::Checked(&live));
        assert_eq!(action(&restoring), SweepAction::Stays);
        assert_eq!(action(&deleting), SweepAction::Deleted);
        assert_eq!(action(&deleted), SweepAction::Deleted);
        assert_eq!(action(&newer), SweepAction::Stays);
        assert_eq!(catalogue.sweep_action(live.bucket(), b"Orders"), SweepAction::Stays);
    }

    #[test]
    fn atomic_records_stay_until_every_node_has_confirmed_the_deletion() {
        let mut table = Table::example("Locks").into_atomic();
        table.is_deleting = true;
        let deleting = || (String::new(), Entry::Table(Arc::new(table.clone())));
        let mark = (format!("{DELETED_TABLES}{}", table.id), Entry::DeletedTable);
        let record = table.prefix();
        let unconfirmed = Catalogue::new(vec![deleting()]);
        assert_eq!(unconfirmed.sweep_action(table.bucket(), &record), SweepAction::Stays);
        assert!(unconfirmed.is_item(table.bucket(), &record));
        let confirmed = Catalogue::new(vec![deleting(), mark]);
        assert_eq!(confirmed.sweep_action(table.bucket(), &record), SweepAction::Deleted);
    }
}
