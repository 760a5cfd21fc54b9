//! Scans: pages of all records that a node stores for a partition, hints included. Backups (rule
//! I5) read them from all nodes, and listings (rule S1) from a quorum of owners, without values.
//!
//! Merging the pages of all nodes yields every acknowledged write, provided that owners are read
//! last. Handoff moves records from non-owners to owners, and a non-owner drops its copy only after
//! the owners have stored it. So a record that was dropped before the scan reached the non-owner is
//! found at the owners. This holds only if all pages come from the same view, so each page carries
//! its view's id and nodes.

use alloc::vec::Vec;

use crate::{
    id::NodeId,
    record::{Record, Storage, Stored},
    replica::repair::pages::{self, PageLimit, PartitionPage},
    requests::scan::{CopyPage, CopyQuery},
    ring::view::View,
};

/// Reads the page of copies that `query` asks for.
pub(crate) fn read(
    me: NodeId,
    view: &View,
    storage: &dyn Storage,
    query: &CopyQuery,
    limit: PageLimit,
) -> CopyPage {
    let CopyQuery { partition, bucket, after, with_values } = query;
    let page = pages::read_buckets(storage, *partition, bucket.as_ref(), after.as_ref(), limit);
    let PartitionPage { records, last: next } = page;
    let mut copies = Vec::new();
    let mut corrupt = Vec::new();
    for (key, stored) in records {
        match stored {
            Stored::Absent => {}
            Stored::Corrupt => corrupt.push(key),
            Stored::Found(Record { object, corrupt: mark, .. }) => {
                if mark.is_some() {
                    corrupt.push(key.clone());
                }
                copies.push((key, if *with_values { object } else { object.without_values() }));
            }
        }
    }
    let owns = |n: &u8| view.owns(me, *partition, *n);
    let owned_sizes = view.layout().sizes().into_iter().filter(owns).count() as u8;
    let listed = view.listed();
    CopyPage { node: me, view: view.id(), listed, owned_sizes, copies, corrupt, next }
}
