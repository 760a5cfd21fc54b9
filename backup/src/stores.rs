//! Offline backup of the stores of stopped nodes, for disaster recovery (rule I5).
//!
//! No records move between such stores, so they are merged in a single pass in key order.

use std::{iter::Peekable, path::Path};

use cartwheel_client::service::BucketEntry;
use cartwheel_protocol::{
    key::{Partition, RecordKey},
    object::Object,
};

use crate::{
    dir::BackupDir,
    error::BackupError,
    manifest::{Away, Origin},
    merge::{Merged, Merger},
    walk::{Progress, Walk},
};

/// A store that can be read.
pub trait Store {
    /// Its records from this partition on, in the order of their keys. Damaged ones are left out.
    fn records(&self, from: Partition) -> impl Iterator<Item = (RecordKey, Object)>;

    /// The number of damaged records that were met so far.
    fn damaged(&self) -> u64;
}

/// Backs up stores into a directory; resumes an interrupted backup. `missing` names
/// the nodes whose stores are not among them. `on_progress` is called with each partition.
///
/// # Errors
/// [`BackupError`]. What was finished before stays, and the next call goes on from there.
pub fn back_up_stores<S: Store>(
    stores: &[S],
    missing: &[String],
    path: &Path,
    origin: Origin,
    buckets: Vec<BucketEntry>,
    mut on_progress: impl FnMut(Progress),
) -> Result<BackupDir, BackupError> {
    let dir = BackupDir::begin(path, origin, buckets)?;
    let merger = Merger::new(&dir.manifest().buckets)?;
    let from = Partition(dir.manifest().next_partition());
    let mut records: Vec<_> = stores.iter().map(|store| store.records(from).peekable()).collect();
    let damaged = || stores.iter().map(Store::damaged).sum::<u64>();
    let mut walk = Walk::new(dir);
    for partition in walk.left() {
        let writer = walk.writer()?;
        let before = damaged();
        while let Some((key, object)) = next_below(&mut records, partition + 1, &merger) {
            writer.push(&key, object)?;
        }
        let part = writer.part_mut();
        part.damaged += damaged() - before;
        part.most_away = missing.len() as u32;
        let partitions = partition + 1 - part.first;
        part.away = missing.iter().map(|node| Away { node: node.clone(), partitions }).collect();
        on_progress(walk.end()?);
    }
    walk.complete()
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
