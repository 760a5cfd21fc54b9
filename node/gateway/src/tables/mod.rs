//! Tables: their definitions, and the operations on them. The [`catalogue`](crate::catalogue)
//! stores the definitions.
//!
//! The key of an item's record starts with its table's id, which is random. A re-created table
//! therefore never shows its predecessor's items.

mod description;
mod mode;
mod operations;
mod schema;
mod settings;
mod tags;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub(crate) use self::{
    description::name_in_arn,
    mode::ATOMIC_TABLE,
    operations::check_name,
    schema::{Place, table_id_of},
    settings::Settings,
};
use self::{mode::Mode, schema::KeyAttribute};
use crate::{
    error::{ApiError, Kind},
    mutants::Mutant,
    storage::{CARTS, REGISTERS},
};

/// A table.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Table {
    /// The table's name.
    pub(crate) name: String,
    /// The random id under which its items are stored.
    pub(crate) id: Uuid,
    /// The time of its creation, in seconds since 1970.
    created_s: u64,
    /// Whether it was deleted, and its name stays taken until every node has confirmed that.
    #[serde(default)]
    pub(crate) is_deleting: bool,
    /// The partition key.
    #[serde(flatten)]
    pub(crate) partition: KeyAttribute,
    /// The sort key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sort: Option<KeyAttribute>,
    /// The attribute with the second, since 1970, in which an item expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    expires: Option<String>,
    #[serde(default)]
    settings: Settings,
    /// The backup and the id of the table in it from which this table was restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) restored_from: Option<(String, Uuid)>,
}

impl Table {
    /// Returns a new table with a new id and default settings.
    fn new(
        name: String,
        partition: KeyAttribute,
        sort: Option<KeyAttribute>,
        created_s: u64,
    ) -> Self {
        Self {
            name,
            id: if Mutant::ReusesTableId.is_on() { Uuid::nil() } else { Uuid::new_v4() },
            created_s,
            is_deleting: false,
            partition,
            sort,
            expires: None,
            settings: Settings::default(),
            restored_from: None,
        }
    }

    /// Returns the table that restores this one from the backup `backup`: it has the same schema
    /// and settings, and a new id.
    pub(crate) fn restored_as(&self, name: &str, backup: &str, created_s: u64) -> Self {
        Self {
            name: name.to_owned(),
            id: Uuid::new_v4(),
            created_s,
            restored_from: Some((backup.to_owned(), self.id)),
            ..self.clone()
        }
    }

    /// Returns this table with its time to live disabled.
    pub(crate) fn without_expiry(&self) -> Self {
        Self { expires: None, ..self.clone() }
    }

    /// Returns a new table whose key is the string `id`.
    #[cfg(test)]
    pub(crate) fn example(name: &str) -> Self {
        let partition = KeyAttribute { name: "id".to_owned(), key_type: "S".to_owned() };
        Self::new(name.to_owned(), partition, None, 0)
    }

    /// Returns this table as an atomic one.
    #[cfg(test)]
    pub(crate) fn into_atomic(mut self) -> Self {
        self.settings.tags.set_default_mode(Mode::Atomic);
        self
    }

    /// Returns whether the table is atomic, as opposed to available. This never changes.
    pub(crate) fn is_atomic(&self) -> bool {
        self.settings.tags.mode() == Mode::Atomic
    }

    /// The bucket of its records.
    pub(crate) fn bucket(&self) -> &'static str {
        if self.sort.is_some() && !self.is_atomic() { CARTS } else { REGISTERS }
    }

    /// The attribute that says when an item expires.
    pub(crate) fn expiry(&self) -> Option<&str> {
        self.expires.as_deref()
    }
}

/// Returns the error for a table that does not exist.
pub(crate) fn not_found(name: &str) -> ApiError {
    ApiError::new(Kind::NotFound, format!("Requested resource not found: Table: {name} not found"))
}
