//! The context of one DynamoDB request: its idempotency id, consumed capacity and memory.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use cartwheel_client::Client;
use futures::{TryFutureExt, future::join_all};
use ring::digest::{Context, SHA256};
use serde_json::{Value as Json, json};
use uuid::Uuid;

use crate::{
    Gateway,
    body::Collected,
    error::{Kind, Result},
    expression::Condition,
    items::{Returns, Write, Written},
    storage::{Fetched, ItemWrite, Storage},
    tables::{Place, Table},
    value::bytes_of,
};

/// The maximum number of records that a request reads at once.
pub(crate) const MAX_CONCURRENCY: usize = 32;
/// The bytes of one read capacity unit.
const READ_UNIT: usize = 4_096;
/// The bytes of one write capacity unit.
const WRITE_UNIT: usize = 1_024;

/// A request in progress.
pub(crate) struct Call<'a> {
    pub(crate) gateway: &'a Gateway,
    pub(crate) client: &'a Client,
    /// The header `amz-sdk-invocation-id`.
    invocation: Option<&'a str>,
    body: &'a [u8],
    /// Capacity units by table.
    consumed: Mutex<BTreeMap<String, f64>>,
    /// The memory of the records and items that a batch or a scan has read.
    collected: Mutex<Collected>,
}

/// The id of one write of an item: the same in every retry. All its bits are random.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteId(pub(crate) Uuid);

impl WriteId {
    /// The id of the write at this place in a batch.
    pub(crate) fn nth(self, place: usize) -> Self {
        Self(Uuid::from_u128(self.0.as_u128() ^ place as u128))
    }
}

impl<'a> Call<'a> {
    pub(crate) fn new(
        gateway: &'a Gateway,
        client: &'a Client,
        invocation: Option<&'a str>,
        body: &'a [u8],
    ) -> Self {
        Self {
            gateway,
            client,
            invocation,
            body,
            consumed: Mutex::default(),
            collected: Mutex::default(),
        }
    }

    /// Returns a reader of the table's items at the current time.
    pub(crate) fn storage(&self, table: &'a Table) -> Storage<'a> {
        Storage {
            client: self.client,
            queues: &self.gateway.queues,
            table,
            now: self.gateway.now(),
        }
    }

    /// Counts `bytes` against the memory budget until the request ends.
    pub(crate) fn hold(&self, bytes: usize) -> Result<()> {
        let mut collected = self.collected.lock().unwrap_or_else(PoisonError::into_inner);
        self.gateway.bodies.collect(&mut collected, bytes)
    }

    /// Reads records concurrently, and counts their memory.
    pub(crate) async fn fetch_all(
        &self,
        table: &'a Table,
        keys: &[&'a [u8]],
        is_strict: bool,
    ) -> Result<Vec<Fetched<'a>>> {
        let storage = self.storage(table);
        let fetch = |at: usize| async move {
            let record = storage.fetch(keys[at], is_strict).await?;
            self.hold(record.bytes()).map(|()| record)
        };
        let results = join_all((0..keys.len()).map(fetch)).await;
        let is_any_served = results.iter().any(Result::is_ok);
        let mut records = Vec::new();
        for (at, result) in results.into_iter().enumerate() {
            records.push(match result {
                // These reads alone can overload a small node, and would do so at every retry.
                Err(error) if error.kind == Kind::Overloaded && is_any_served => fetch(at).await?,
                result => result?,
            });
        }
        Ok(records)
    }

    /// Prepares a write at the current time.
    pub(crate) fn item_write(
        &self,
        table: Arc<Table>,
        place: Place,
        write: Write,
        condition: Option<Condition>,
        returns: Returns,
        id: WriteId,
    ) -> Arc<ItemWrite> {
        let now = self.gateway.now();
        let wire_version = self.gateway.wire_version();
        Arc::new(ItemWrite { table, place, write, condition, returns, id, now, wire_version })
    }

    /// Queues `writes`. Returns a future for the result of each, which counts its capacity units.
    pub(crate) fn write_all<'w>(
        &'w self,
        writes: &'w [Arc<ItemWrite>],
    ) -> Vec<impl Future<Output = Result<Written>> + 'w> {
        let results = self.gateway.queues.submit(self.client, writes).into_iter().zip(writes);
        let counted = results.map(|(result, write)| {
            result.inspect_ok(move |Written { old, new }| {
                self.count_write(&write.table, bytes_of(old).max(bytes_of(new)));
            })
        });
        counted.collect()
    }

    /// The id of the request's write. The body is part of it: a client that uses one invocation id
    /// for two different writes loses neither.
    pub(crate) fn write_id(&self) -> WriteId {
        let Some(invocation) = self.invocation.filter(|id| !id.is_empty()) else {
            return WriteId(Uuid::new_v4());
        };
        let mut hash = Context::new(&SHA256);
        [invocation.as_bytes(), b"\n", self.body].into_iter().for_each(|part| hash.update(part));
        let hash = hash.finish();
        WriteId(Uuid::from_bytes(std::array::from_fn(|at| hash.as_ref()[at])))
    }

    /// Counts a read of so many bytes, as DynamoDB would bill it.
    pub(crate) fn count_read(&self, table: &Table, bytes: usize, is_consistent: bool) {
        let units = bytes.div_ceil(READ_UNIT).max(1) as f64;
        self.count(table, if is_consistent { units } else { units / 2.0 });
    }

    /// Counts a write of so many bytes, as DynamoDB would bill it.
    fn count_write(&self, table: &Table, bytes: usize) {
        self.count(table, bytes.div_ceil(WRITE_UNIT).max(1) as f64);
    }

    fn count(&self, table: &Table, units: f64) {
        let mut consumed = self.consumed.lock().unwrap_or_else(PoisonError::into_inner);
        *consumed.entry(table.name.clone()).or_default() += units;
    }

    /// `ConsumedCapacity` of each table; `in_detail` is for `INDEXES`.
    pub(crate) fn into_consumed(self, in_detail: bool) -> Vec<Json> {
        let of_table = |(name, units)| {
            let mut consumed = json!({ "TableName": name, "CapacityUnits": units });
            if in_detail {
                consumed["Table"] = json!({ "CapacityUnits": units });
            }
            consumed
        };
        let consumed = self.consumed.into_inner().unwrap_or_else(PoisonError::into_inner);
        consumed.into_iter().map(of_table).collect()
    }
}
