//! `BatchGetItem` and `BatchWriteItem`. The items of a batch are processed independently.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::{join_all, try_join_all};
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::{
    api::parse,
    call::Call,
    error::{ApiError, Result},
    operations::Reading,
    storage::Write,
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
            let found = places.iter().map(|place| self.find(&table, place, &reading));
            let found: Vec<_> = try_join_all(found).await?.into_iter().flatten().collect();
            responses.insert(name, found);
        }
        Ok(json!({ "Responses": responses, "UnprocessedKeys": {} }))
    }

    /// Validates all writes before it begins one.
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
                writes.push((table.clone(), place, write, id.nth(writes.len())));
            }
        }
        check_distinct(writes.iter().map(|(_, place, ..)| place))?;
        let write = |(table, place, write, id): (std::sync::Arc<_>, _, _, _)| async move {
            self.write(&table, &place, write, id).await
        };
        let writing = writes.into_iter().map(write);
        // Each is over, so that none goes on behind an answer.
        join_all(writing).await.into_iter().collect::<Result<Vec<_>>>()?;
        Ok(json!({ "UnprocessedItems": {} }))
    }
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
