//! Backups: a node's pages hold all of its records (rule I5). Since acknowledged writes are
//! durable, the merged pages of all nodes then hold every acknowledged write.

use cartwheel_protocol::{
    CopyPage, CopyQuery,
    id::NodeId,
    key::{Partition, RecordKey},
    record::{Storage, Stored},
    view::View,
};

use super::{records_after, require};
use crate::{Property::BackupsAreComplete, Violation};

/// Reads all backup pages of a partition with `read`, for all buckets together and for each bucket
/// alone, and compares them with `storage`. `view` is that of the partition's shard at `node`.
///
/// # Errors
/// Fails if the pages differ from the records, miscount the corrupt ones, misreport the view or do
/// not advance.
pub fn check_backup(
    node: NodeId,
    view: &View,
    storage: &impl Storage,
    partition: Partition,
    read: impl Fn(&CopyQuery) -> CopyPage,
) -> Result<(), Violation> {
    let records: Vec<_> = records_after(storage, partition, None).collect();
    let buckets = view.layout().buckets().iter().map(|bucket| Some(bucket.name.clone()));
    for bucket in [None].into_iter().chain(buckets) {
        let mut query = CopyQuery { partition, bucket, after: None, with_values: true };
        let mut copies = Vec::new();
        let mut reported = 0;
        loop {
            let page = read(&query);
            check_header(node, view, partition, &page)?;
            copies.extend(page.copies);
            reported += page.corrupt.len();
            if page.next.is_none() {
                break;
            }
            require(page.next > query.after, BackupsAreComplete, || {
                format!("the backup pages of {node} do not advance")
            })?;
            query.after = page.next;
        }
        let mut copies = copies.into_iter();
        let mut corrupt = 0;
        let is_asked = |key: &RecordKey| query.bucket.iter().all(|name| *name == key.key.bucket);
        for (key, stored) in records.iter().filter(|(key, _)| is_asked(key)) {
            let Stored::Found(record) = stored else {
                corrupt += 1;
                continue;
            };
            corrupt += usize::from(record.corrupt.is_some());
            let copy = copies.next();
            let is_copied = copy.is_some_and(|copy| copy.0 == key.key && copy.1 == record.object);
            require(is_copied, BackupsAreComplete, || {
                format!("{node} stores {} {record}, and its backup pages do not", key.key)
            })?;
        }
        require(copies.next().is_none(), BackupsAreComplete, || {
            format!("the backup pages of {node} have more copies than it has records")
        })?;
        require(reported == corrupt, BackupsAreComplete, || {
            format!("{node} has {corrupt} corrupt records, and its backup pages count {reported}")
        })?;
    }
    Ok(())
}

/// Checks the fields from which a backup decides which nodes to read, and in which order.
fn check_header(
    node: NodeId,
    view: &View,
    partition: Partition,
    page: &CopyPage,
) -> Result<(), Violation> {
    let owned = view.layout().sizes().into_iter().filter(|n| view.owns(node, partition, *n));
    let is_true = page.node == node
        && page.view == view.id()
        && page.listed == view.listed()
        && usize::from(page.owned_sizes) == owned.count();
    require(is_true, BackupsAreComplete, || {
        format!("a backup page of {node} misreports its view {}", view.id())
    })
}
