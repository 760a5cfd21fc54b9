//! Offline backup of the stores of stopped nodes, for disaster recovery (rule I5).
//!
//! No records move between such stores, so they are merged in a single pass in key order.

use std::iter::Peekable;

use cartwheel_protocol::{bucket::Bucket, key::RecordKey, object::Object};

use crate::{
    dir::{BackupDir, NewBackup},
    error::BackupError,
    manifest::{Coverage, Origin},
    merge::{Merged, Merger},
    walk::{Progress, Walk},
};

/// The stores of a stopped cluster.
pub trait Stores {
    /// The readable records of each store, in key order.
    fn records(&self) -> Vec<impl Iterator<Item = (RecordKey, Object)>>;

    /// Closes the stores after their records were read, and returns which were absent or corrupt.
    fn close(self) -> Coverage;
}

/// Backs up `buckets` from stores. `on_progress` is called after each partition.
///
/// # Errors
/// [`BackupError`].
pub fn back_up_stores(
    stores: impl Stores,
    backup: NewBackup,
    origin: Origin,
    buckets: &[Bucket],
    mut on_progress: impl FnMut(Progress),
) -> Result<BackupDir, BackupError> {
    let merger = Merger::new(buckets);
    let mut records: Vec<_> = stores.records().into_iter().map(Iterator::peekable).collect();
    let mut walk = Walk::new(backup, origin);
    for partition in walk.left() {
        let writer = walk.writer()?;
        while let Some((key, object)) = next_below(&mut records, partition + 1, &merger) {
            writer.push(&key, object)?;
        }
        on_progress(walk.end()?);
    }

    // A progress bar must be gone before the stores report on themselves.
    drop((records, on_progress));
    walk.complete(buckets, stores.close())
}

/// The merge of all copies of the least key that is left, if its partition is below `until`.
fn next_below<I: Iterator<Item = (RecordKey, Object)>>(
    records: &mut [Peekable<I>],
    until: u32,
    merger: &Merger,
) -> Option<(RecordKey, Object)> {
    loop {
        let heads = records.iter_mut().filter_map(|records| records.peek());
        let least = heads.map(|(key, _)| key).min()?.clone();
        if least.partition.0 >= until {
            return None;
        }
        let mut merged = Merged::new();
        for records in records.iter_mut() {
            while let Some((key, object)) = records.next_if(|(key, _)| *key == least) {
                merger.add(&mut merged, key, object);
            }
        }
        // There is none if its bucket is not asked for.
        if let Some(record) = merged.pop_first() {
            return Some(record);
        }
    }
}
