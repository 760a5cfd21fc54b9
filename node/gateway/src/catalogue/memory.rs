//! A gateway's memory of the catalogue: what it may answer and confirm without asking the cluster.
//! This module does no I/O.

use std::{collections::BTreeMap, sync::Arc};

use cartwheel_client::catalogue::Revision;
use serde::{Deserialize, Serialize};

use super::record::{ACCESS_KEYS, Entry, Record};
use crate::{mutants::Mutant, tables::Table};

/// The latest known state of every table and access key.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(super) struct Memory {
    /// Whether the node is a member, and has completed a listing that began after it became one.
    /// Until then it may have missed a deletion that did not wait for it.
    is_complete: bool,
    /// Records by key. Cleared records stay, because a slow read may still return an older version.
    records: BTreeMap<String, Record>,
    /// Whether the last attempt to write the file failed.
    #[serde(skip)]
    is_unsaved: bool,
}

/// What a gateway has read from the cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct News {
    /// Decided states by key, which may be older than those in memory.
    pub(super) records: Vec<(String, Record)>,
    /// `Some(true)` after a member's complete listing, and `Some(false)` if the node is no member.
    pub(super) is_complete: Option<bool>,
}

/// The memory's answer for one key.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Lookup {
    /// Requests may use this entry.
    Found(Entry),
    /// The entry was deleted, and its key is never used again.
    Gone,
    /// Only a strict read can tell.
    Unknown,
}

impl Memory {
    /// Returns whether [`Memory::learn`] has anything to do.
    pub(super) fn needs(&self, news: &News) -> bool {
        self.is_unsaved
            || news.is_complete.is_some_and(|is_complete| is_complete != self.is_complete)
            || news.records.iter().any(|(key, record)| self.is_replaced_by(key, record))
    }

    /// Returns the memory with `news` added. `save` writes it to the file and returns whether that
    /// succeeded. If it fails, the news is still used, but nothing is confirmed.
    pub(super) fn learn(&self, news: News, save: impl FnOnce(&Self) -> bool) -> Self {
        let mut next = self.clone();
        for (key, record) in news.records {
            if next.is_replaced_by(&key, &record) {
                next.records.insert(key, record);
            }
        }
        next.is_complete = news.is_complete.unwrap_or(self.is_complete);
        next.is_unsaved = !save(&next);
        next
    }

    /// Returns what requests may assume about `key`.
    pub(super) fn look_up(&self, key: &str) -> Lookup {
        let is_trusted = self.is_complete || Mutant::ServesBeforeListing.is_on();
        match self.records.get(key).cloned().map(Record::into_live) {
            Some(Some(entry)) if is_trusted => Lookup::Found(entry),
            Some(None) if key.starts_with(ACCESS_KEYS) => Lookup::Gone,
            Some(None) | None if is_trusted && Mutant::NotFoundFromMemory.is_on() => Lookup::Gone,
            Some(_) | None => Lookup::Unknown,
        }
    }

    /// Returns whether the file holds `revision` or a later one.
    pub(super) fn confirms(&self, revision: &Revision) -> bool {
        let is_saved = !self.is_unsaved || Mutant::ConfirmsBeforeSaving.is_on();
        is_saved && self.version(&revision.key) >= revision.version
    }

    /// Returns the latest known version of a record, or 0.
    pub(super) fn version(&self, key: &str) -> u64 {
        self.records.get(key).map_or(0, |record| record.version)
    }

    /// Returns whether requests are served from this memory.
    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Returns all tables by name, including those being deleted.
    pub(super) fn tables(&self) -> impl Iterator<Item = Arc<Table>> {
        self.records.values().filter_map(|record| record.entry.clone()?.into_table())
    }

    /// Returns the records whose deletion is not known to be complete.
    pub(super) fn deletions(&self) -> Vec<(String, Record)> {
        let records = self.records.iter();
        let pending = records.filter(|(_, of)| of.entry.as_ref().is_some_and(Entry::is_deleting));
        pending.map(|(key, record)| (key.clone(), record.clone())).collect()
    }

    fn is_replaced_by(&self, key: &str, record: &Record) -> bool {
        if Mutant::ReturnsToOlderVersion.is_on() {
            return record.version != self.version(key);
        }
        record.version > self.version(key)
    }
}

impl News {
    /// Returns the news of one record.
    pub(super) fn of(key: &str, record: &Record) -> Self {
        Self { records: vec![(key.to_owned(), record.clone())], is_complete: None }
    }
}

impl Lookup {
    /// Returns the entry, if one was found.
    pub(super) fn found(self) -> Option<Entry> {
        match self {
            Self::Found(entry) => Some(entry),
            Self::Gone | Self::Unknown => None,
        }
    }
}
