//! Table metadata. One register, the *catalogue*, lists all tables and their key schemas.
//!
//! The key of an item starts with its table's name and generation (the number of earlier tables of
//! that name). Concurrent `CreateTable` calls therefore create the same table, and a re-created
//! table does not show its predecessor's items. If concurrent creations differ in their key schema,
//! the earlier one wins.

mod description;
mod operations;
mod schema;
mod settings;
mod tags;

use std::{cmp::Reverse, collections::BTreeMap};

use cartwheel_client::{Client, Options, Resolver};
use serde::{Deserialize, Serialize};

use self::schema::{KeyAttribute, table_of};
pub(crate) use self::{description::name_in_arn, schema::Place, settings::Settings};
use crate::{
    Gateway,
    error::{ApiError, Kind, Result},
    storage::{CARTS, Moment, REGISTERS},
    value::{Attributes, Value},
};

/// The key of the catalogue. No table's name begins like this.
const CATALOGUE: &[u8] = b"\0cartwheel/tables";
/// A time of expiry that lies more than five years back means "never", as in DynamoDB.
const OLDEST_EXPIRY_S: u64 = 5 * 365 * 24 * 3_600;

/// All tables that there are or were, by name.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Catalogue(BTreeMap<String, Table>);

/// A table.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Table {
    /// The name under which the catalogue has it.
    #[serde(skip)]
    pub(crate) name: String,
    /// The number of tables of this name before it.
    number: u32,
    changed: Moment,
    /// The time of its creation, in seconds since 1970; `None` once it is deleted.
    created_s: Option<u64>,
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
}

/// The fate of a record in a sweep.
pub(crate) enum SweepAction<'a> {
    /// It is of no table, or of one in which there is nothing to delete.
    Stays,
    /// Its items may have expired, or have late attempts of writes.
    Checked(&'a Table),
    /// Its table was deleted.
    Deleted,
}

struct CatalogueResolver;

impl Resolver for CatalogueResolver {
    type Value = Catalogue;

    fn decode(&self, bytes: &[u8]) -> std::result::Result<Catalogue, String> {
        let mut catalogue: Catalogue = serde_json::from_slice(bytes)
            .map_err(|error| format!("it is no catalogue: {error}"))?;
        catalogue.0.iter_mut().for_each(|(name, table)| table.name.clone_from(name));
        Ok(catalogue)
    }

    fn encode(&self, catalogue: &Catalogue) -> Vec<u8> {
        serde_json::to_vec(catalogue).unwrap_or_default()
    }

    fn merge(&self, mut left: Catalogue, right: Catalogue) -> Catalogue {
        for (name, table) in right.0 {
            if left.0.get(&name).is_none_or(|known| known.rank() < table.rank()) {
                left.0.insert(name, table);
            }
        }
        left
    }
}

impl Catalogue {
    pub(crate) async fn read(client: &Client, options: &Options) -> Result<Self> {
        Ok(client.resolve(CATALOGUE, &CatalogueResolver, options).await?.value.unwrap_or_default())
    }

    /// Whether some table was deleted, or may hold something to delete.
    pub(crate) fn needs_sweeping(&self) -> bool {
        self.0.values().any(|of| of.number > 0 || of.created_s.is_none() || of.is_swept())
    }

    /// The fate of a record. One of a table that is newer than this catalogue stays.
    pub(crate) fn sweep_action(&self, bucket: &str, record: &[u8]) -> SweepAction<'_> {
        let known = table_of(record).and_then(|(name, number)| Some((self.0.get(name)?, number)));
        match known {
            Some((table, number)) if number > table.number => SweepAction::Stays,
            Some((table, number)) if number < table.number || table.created_s.is_none() => {
                SweepAction::Deleted
            }
            Some((table, _)) if table.is_swept() && table.bucket() == bucket => {
                SweepAction::Checked(table)
            }
            Some(_) | None => SweepAction::Stays,
        }
    }
}

impl Table {
    /// The bucket of its records.
    pub(crate) fn bucket(&self) -> &'static str {
        if self.sort.is_some() { CARTS } else { REGISTERS }
    }

    /// The attribute that says when an item expires.
    pub(crate) fn expiry(&self) -> Option<&str> {
        self.expires.as_deref()
    }

    /// Whether an item's time was over `ago_s` seconds ago.
    pub(crate) fn has_expired(&self, item: &Attributes, ago_s: u64) -> bool {
        let then_s = || Moment::after(None).seconds().saturating_sub(ago_s);
        self.expires.is_some() && self.had_expired(item, then_s())
    }

    /// Whether an item's time was over in this second since 1970.
    pub(crate) fn had_expired(&self, item: &Attributes, then_s: u64) -> bool {
        let Some(Value::N(at)) = self.expires.as_ref().and_then(|name| item.get(name)) else {
            return false;
        };
        at.is_at_most(then_s) && !at.is_at_most(then_s.saturating_sub(OLDEST_EXPIRY_S))
    }

    /// The order in which descriptions of a name replace each other: a deletion is for good, and a
    /// creation that missed an earlier one changes nothing.
    fn rank(&self) -> (u32, Reverse<Option<u64>>, Moment) {
        (self.number, Reverse(self.created_s), self.changed)
    }

    fn is_swept(&self) -> bool {
        self.expires.is_some() || self.sort.is_some()
    }
}

impl Gateway {
    /// The catalogue as it is now.
    async fn catalogue(&self, options: &Options) -> Result<Catalogue> {
        let read = Catalogue::read(self.client().await?, options).await?;
        Ok(Catalogue::clone(&*self.catalogue.learn(read, &CatalogueResolver).await))
    }

    /// The table of a name, as it was at most a moment ago. One that is not known is looked for
    /// again: another node may just have made it.
    ///
    /// # Errors
    /// There is none, or the cluster does not answer.
    pub(crate) async fn table(&self, name: &str) -> Result<Table> {
        let find = |of: &Catalogue| of.0.get(name).filter(|of| of.created_s.is_some()).cloned();
        let kept = self.catalogue.get(self.client().await?, CATALOGUE, &CatalogueResolver).await?;
        match find(&kept) {
            Some(table) => Ok(table),
            None => {
                let now = Box::pin(self.catalogue(&Options::default())).await?;
                find(&now).ok_or_else(|| not_found(name))
            }
        }
    }
}

fn not_found(name: &str) -> ApiError {
    ApiError::new(Kind::NotFound, format!("Requested resource not found: Table: {name} not found"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A catalogue with one table, whose key has this name.
    fn catalogue(number: u32, changed: u64, created_s: Option<u64>, key: &str) -> Catalogue {
        let table = json!({ "number": number, "changed": [changed, 0], "created_s": created_s,
            "key": key, "key_type": "S" });
        CatalogueResolver.decode(json!({ "T": table }).to_string().as_bytes()).expect("a catalogue")
    }

    #[test]
    fn a_change_that_missed_a_deletion_or_a_creation_does_not_undo_it() {
        let first = catalogue(0, 1, Some(1), "id");
        let changed = catalogue(0, 5, Some(1), "id");
        let deleted = catalogue(0, 2, None, "id");
        let anew = catalogue(1, 3, Some(3), "id");
        let other = catalogue(0, 9, Some(9), "sku");
        for (loses, wins) in
            [(&first, &changed), (&changed, &deleted), (&deleted, &anew), (&other, &first)]
        {
            assert_eq!(&CatalogueResolver.merge(loses.clone(), wins.clone()), wins);
            assert_eq!(&CatalogueResolver.merge(wins.clone(), loses.clone()), wins);
        }
    }
}
