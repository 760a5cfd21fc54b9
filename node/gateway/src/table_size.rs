//! Approximate table sizes, for `ItemCount` and `TableSizeBytes`.
//!
//! A description shows the last estimate, and starts a new one in the background if that is old. An
//! estimate lists the beginning of the table, reads a sample of its records, and extrapolates. Keys
//! are listed in hash order, so the beginning is representative.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use cartwheel_client::Options;
use tokio::sync::Mutex as AsyncMutex;

use crate::{Gateway, error::Result, storage::Storage, tables::Table, value::bytes_of};

/// The age at which an estimate is renewed.
const MAX_AGE: Duration = Duration::from_secs(5);
/// The age at which an estimate is forgotten, because its table may have been deleted.
const RETENTION: Duration = Duration::from_secs(24 * 3_600);
/// The maximum number of pages that an estimate lists.
const MAX_PAGES: usize = 16;
/// The number of keys after which an estimate stops listing.
const ENOUGH_KEYS: usize = 2_000;
/// The maximum number of records that an estimate reads.
const SAMPLE_RECORDS: usize = 64;

/// The estimates of one gateway.
#[derive(Debug, Default)]
pub(crate) struct TableSizes {
    /// The estimates by the prefix of the table's keys.
    estimates: Mutex<BTreeMap<Vec<u8>, Estimate>>,
    /// Held while a table is measured, so that only one is at a time.
    turn: AsyncMutex<()>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Estimate {
    /// The number of items and their size in bytes.
    size: (u64, u64),
    /// The end of the last measurement, or `None` while one is waiting or running.
    measured: Option<Instant>,
}

impl Gateway {
    /// Returns the last estimate of a table's number of items and their size in bytes, or zeros if
    /// there is none yet. It never waits.
    pub(crate) fn table_size(&self, table: &Table) -> (u64, u64) {
        let Some(client) = self.client.get() else { return (0, 0) };
        let (size, must_measure) = self.table_sizes.look_up(table.prefix());
        if must_measure {
            let sizes = Arc::clone(&self.table_sizes);
            let client = client.clone();
            let queues = Arc::clone(&self.queues);
            let table = table.clone();
            let now = self.now();
            tokio::spawn(async move {
                let _turn = sizes.turn.lock().await;
                let storage = Storage { client: &client, queues: &queues, table: &table, now };
                let measured = measure(storage).await;
                let size = measured.unwrap_or_else(|error| {
                    tracing::debug!(%error, table = table.name, "the last size estimate is kept");
                    size
                });
                sizes.store(table.prefix(), size);
            });
        }
        size
    }
}

impl TableSizes {
    /// Returns a table's last estimate, and whether the caller must measure the table again.
    fn look_up(&self, prefix: Vec<u8>) -> ((u64, u64), bool) {
        let mut estimates = self.lock();
        let known = estimates.get(&prefix).copied();
        let must_measure = known.is_none_or(|known| known.is_older_than(MAX_AGE));
        let size = known.unwrap_or_default().size;
        if must_measure {
            estimates.insert(prefix, Estimate { size, measured: None });
        }
        (size, must_measure)
    }

    fn store(&self, prefix: Vec<u8>, size: (u64, u64)) {
        let mut estimates = self.lock();
        estimates.retain(|_, estimate| !estimate.is_older_than(RETENTION));
        estimates.insert(prefix, Estimate { size, measured: Some(Instant::now()) });
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Vec<u8>, Estimate>> {
        self.estimates.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Estimate {
    fn is_older_than(&self, age: Duration) -> bool {
        self.measured.is_some_and(|measured| measured.elapsed() >= age)
    }
}

/// Estimates the number of a table's items and their size in bytes.
async fn measure(storage: Storage<'_>) -> Result<(u64, u64)> {
    let table = storage.table;
    let mut listing = storage.client.list(table.prefix(), &Options::bucket(table.bucket()));
    let mut records = Vec::new();
    for _ in 0..MAX_PAGES {
        let Some(page) = listing.next_page().await? else { break };
        records.extend(page);
        if records.len() >= ENOUGH_KEYS {
            break;
        }
    }
    let sample = &records[..records.len().min(SAMPLE_RECORDS)];
    if sample.is_empty() {
        return Ok((0, 0));
    }
    let mut items = 0;
    let mut bytes = 0;
    for record in sample {
        let found = storage.fetch(&record.key, false).await?.items_or_skip().await?;
        items += found.len();
        bytes += found.iter().map(bytes_of).sum::<usize>();
    }
    let scale = records.len() as f64 / sample.len() as f64 / listing.progress().max(f64::EPSILON);
    let extrapolate = |sampled: usize| (sampled as f64 * scale).round() as u64;
    Ok((extrapolate(items), extrapolate(bytes)))
}
