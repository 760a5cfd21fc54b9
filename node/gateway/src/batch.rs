//! `BatchGetItem` and `BatchWriteItem`. Items of one record share a read, and a commit.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures::future::join_all;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::{
    api::parse,
    call::Call,
    error::{ApiError, Kind, Result},
    items::{Returns, Write},
    operations::Reading,
    storage::ItemWrite,
    tables::Place,
    value::{Attributes, check_item},
};

/// The most items of a `BatchGetItem`.
const MAX_GETS: usize = 100;
/// The most items of a `BatchWriteItem`.
const MAX_WRITES: usize = 25;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct BatchGetItem {
    request_items: BTreeMap<String, KeysOfTable>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct KeysOfTable {
    keys: Vec<Attributes>,
    #[serde(flatten)]
    reading: Reading,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct BatchWriteItem {
    request_items: BTreeMap<String, Vec<WriteRequest>>,
}

#[derive(Debug, Deserialize)]
enum WriteRequest {
    #[serde(rename_all = "PascalCase")]
    PutRequest { item: Attributes },
    #[serde(rename_all = "PascalCase")]
    DeleteRequest { key: Attributes },
}

impl Call<'_> {
    pub(crate) async fn batch_get(&self, request: Json) -> Result<Json> {
        let BatchGetItem { request_items } = parse(request)?;
        check_count(request_items.values().map(|of| of.keys.len()).sum(), MAX_GETS)?;
        let mut responses = BTreeMap::new();
        for (name, KeysOfTable { keys, reading }) in request_items {
            let table = self.gateway.table(&name).await?;
            let places = keys.iter().map(|key| table.place(key)).collect::<Result<Vec<_>>>()?;
            check_distinct(places.iter())?;
            responses.insert(name, self.find(&table, &places, &reading).await?);
        }
        Ok(json!({ "Responses": responses, "UnprocessedKeys": {} }))
    }

    /// Validates all writes before it begins one. A batch is not atomic.
    pub(crate) async fn batch_write(&self, request: Json) -> Result<Json> {
        let BatchWriteItem { request_items } = parse(request)?;
        check_count(request_items.values().map(Vec::len).sum(), MAX_WRITES)?;
        let id = self.write_id();
        let mut writes = Vec::new();
        for (name, requests) in request_items {
            let table = self.gateway.table(&name).await?;
            for request in requests {
                let (place, write) = match request {
                    WriteRequest::PutRequest { item } => {
                        check_item(&item)?;
                        (table.place_of_item(&item)?, Write::Put(item))
                    }
                    WriteRequest::DeleteRequest { key } => (table.place(&key)?, Write::Delete),
                };
                let id = id.nth(writes.len());
                let write =
                    self.item_write(table.clone(), place, write, None, Returns::default(), id);
                write.validate()?;
                writes.push(write);
            }
        }
        check_distinct(writes.iter().map(|write| &write.place))?;
        let results = join_all(self.write_all(&writes)).await;
        let errors = results.into_iter().map(Result::err);
        Ok(json!({ "UnprocessedItems": unprocessed(&writes, errors)? }))
    }
}

/// Returns `UnprocessedItems`: the writes that failed transiently, as requests by table name.
///
/// As in DynamoDB, the batch fails as a whole if no write succeeded, or if one failed in a way that
/// a retry cannot fix. It also does if the outcome of a write to an atomic table may be unknown:
/// a client resends unprocessed items under a new id, so they would take effect twice.
pub(crate) fn unprocessed(
    writes: &[Arc<ItemWrite>],
    errors: impl IntoIterator<Item = Option<ApiError>>,
) -> Result<BTreeMap<&str, Vec<Json>>> {
    let mut requests: BTreeMap<&str, Vec<Json>> = BTreeMap::new();
    let mut failed = 0;
    for (write, error) in writes.iter().zip(errors) {
        let Some(error) = error else { continue };
        failed += 1;
        let may_resend = error.kind == Kind::Throttled
            || error.kind == Kind::Internal && !write.table.is_atomic();
        if failed == writes.len() || !may_resend {
            return Err(error);
        }
        let request = if let Write::Put(item) = &write.write {
            json!({ "PutRequest": { "Item": item } })
        } else {
            json!({ "DeleteRequest": { "Key": write.place.key } })
        };
        requests.entry(&write.table.name).or_default().push(request);
    }
    Ok(requests)
}

fn check_distinct<'a>(mut places: impl Iterator<Item = &'a Place>) -> Result<()> {
    let mut seen = BTreeSet::new();
    if places.all(|place| seen.insert((&place.record, &place.sort))) {
        return Ok(());
    }
    Err(ApiError::invalid("Provided list of item keys contains duplicates"))
}

fn check_count(count: usize, most: usize) -> Result<()> {
    if (1..=most).contains(&count) {
        return Ok(());
    }
    Err(ApiError::invalid(format!(
        "Member must have length between 1 and {most}; there are {count}"
    )))
}
