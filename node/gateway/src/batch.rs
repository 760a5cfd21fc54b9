//! `BatchGetItem` and `BatchWriteItem`. Items of one record share a read, and a commit.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use crate::{
    api::parse,
    call::{Call, MAX_CONCURRENCY},
    error::{ApiError, Kind, Result},
    items::{Returns, Write},
    operations::{Reading, projected},
    output::{Output, Text, to_text},
    storage::ItemWrite,
    tables::{Place, Table},
    value::{Attributes, bytes_of, check_item},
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

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct KeysOfTable {
    keys: Vec<Attributes>,
    #[serde(flatten)]
    reading: Reading,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct BatchWriteItem {
    request_items: BTreeMap<String, Vec<WriteRequest<Attributes>>>,
}

/// A write of a batch, which owns or borrows its attributes.
#[derive(Debug, Deserialize, PartialEq, Serialize)]
pub(crate) enum WriteRequest<A> {
    #[serde(rename_all = "PascalCase")]
    PutRequest { item: A },
    #[serde(rename_all = "PascalCase")]
    DeleteRequest { key: A },
}

impl Call<'_> {
    /// Reads items until the response is full, and lists the other keys as unprocessed.
    pub(crate) async fn batch_get(&self, request: Json) -> Result<Output> {
        let BatchGetItem { request_items } = parse(request)?;
        check_count(request_items.values().map(|of| of.keys.len()).sum(), MAX_GETS)?;
        let mut responses = BTreeMap::new();
        let mut unprocessed = BTreeMap::new();
        let mut room_bytes = self.gateway.bodies.max_batch_bytes();
        for (name, KeysOfTable { keys, reading }) in request_items {
            let table = self.gateway.table(&name).await?;
            let places = keys.iter().map(|key| table.place(key)).collect::<Result<Vec<_>>>()?;
            check_distinct(places.iter())?;
            let (items, keys) = self.find(&table, &places, &reading, &mut room_bytes).await?;
            if !keys.is_empty() {
                unprocessed.insert(name.clone(), KeysOfTable { keys, reading });
            }
            responses.insert(name, items);
        }
        let metadata = json!({ "UnprocessedKeys": unprocessed });
        Ok(Output { metadata, responses: Some(responses), ..Output::default() })
    }

    /// Reads the records of `places`, each once, until their items have used up `room_bytes`.
    /// Returns the projections of those items, and the keys in the remaining records.
    async fn find(
        &self,
        table: &Table,
        places: &[Place],
        reading: &Reading,
        room_bytes: &mut usize,
    ) -> Result<(Vec<Text>, Vec<Attributes>)> {
        let paths = reading.paths()?;
        let is_strict = reading.consistent_read;
        let mut unread: BTreeMap<&[u8], Vec<&Place>> = BTreeMap::new();
        for place in places {
            unread.entry(&place.record).or_default().push(place);
        }
        let mut items = Vec::new();
        while *room_bytes > 0 && !unread.is_empty() {
            let keys: Vec<_> = unread.keys().take(MAX_CONCURRENCY).copied().collect();
            for record in self.fetch_all(table, &keys, is_strict).await? {
                let (_, places) = unread.pop_first().expect("the first records were fetched");
                let sort_keys: Vec<_> = places.iter().map(|place| place.sort.as_ref()).collect();
                for item in record.find(&sort_keys).await? {
                    self.count_read(table, item.as_ref().map_or(0, bytes_of), is_strict);
                    let Some(item) = item else { continue };
                    let text = to_text(&projected(item, paths.as_deref()));
                    self.hold(text.get().len())?;
                    *room_bytes = room_bytes.saturating_sub(text.get().len());
                    items.push(text);
                }
                if *room_bytes == 0 {
                    break;
                }
            }
        }
        Ok((items, unread.into_values().flatten().map(|place| place.key.clone()).collect()))
    }

    /// Validates all writes before it begins one. A batch is not atomic.
    pub(crate) async fn batch_write(&self, request: Json) -> Result<Output> {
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
        let unprocessed_items = Some(to_text(&unprocessed(&writes, errors)?));
        Ok(Output { unprocessed_items, ..Output::default() })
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
) -> Result<BTreeMap<&str, Vec<WriteRequest<&Attributes>>>> {
    let mut requests: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    let mut failed = 0;
    for (write, error) in writes.iter().zip(errors) {
        let Some(error) = error else { continue };
        failed += 1;
        let may_resend = error.kind == Kind::Throttled
            || matches!(error.kind, Kind::Internal | Kind::Overloaded) && !write.table.is_atomic();
        if failed == writes.len() || !may_resend {
            return Err(error);
        }
        let request = if let Write::Put(item) = &write.write {
            WriteRequest::PutRequest { item }
        } else {
            WriteRequest::DeleteRequest { key: &write.place.key }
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
