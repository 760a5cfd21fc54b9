//! Scans: pages of all records that a node stores for a partition, hints included. Backups (rule
//! I5) read them from all nodes, and listings (rule S1) from a quorum of owners, without values.
//!
//! Merging the pages of all nodes yields every acknowledged write, provided that owners are read
//! last. Handoff moves records from non-owners to owners, and a non-owner drops its copy only after
//! the owners have stored it. So a record that was dropped before the scan reached the non-owner is
//! found at the owners. This holds only if all pages come from the same view, so each page carries
//! its view's id and nodes.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::{
    bucket::BucketName,
    id::NodeId,
    key::{Key, Partition},
    record::{Record, Storage, Stored},
    replica::repair::pages::{self, PageLimit, PartitionPage},
    ring::view::{View, ViewId},
    versions::object::Object,
};

/// A request for one page of a scan.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct CopyQuery {
    /// The partition to scan.
    pub partition: Partition,
    /// The bucket to scan, or `None` for all buckets.
    pub bucket: Option<BucketName>,
    /// The key after which the page begins; `None` for the first page.
    pub after: Option<Key>,
    /// Whether to return the values of registers and the SKUs of additions. Otherwise they are
    /// empty, and the objects show only which writes are live.
    pub with_values: bool,
}

/// A page of a node's local records, in key order.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct CopyPage {
    /// The node that read the page.
    pub node: NodeId,
    /// The view in which the page was read.
    pub view: ViewId,
    /// The nodes that the view lists, sorted. Any of them may store writes that the others lack.
    pub listed: Vec<NodeId>,
    /// The number of replication factors in use for which the node owns the partition. A backup
    /// reads nodes in ascending order of this number.
    pub owned_sizes: u8,
    /// The stored objects. That of a corrupt record has only the writes merged since the
    /// corruption.
    pub copies: Vec<(Key, Object)>,
    /// The keys of the corrupt records in the page.
    pub corrupt: Vec<Key>,
    /// The key after which the next page begins; `None` if this was the last.
    pub next: Option<Key>,
}

impl CopyPage {
    /// Returns the key with which the shortest of the nodes' pages for one query ends, or `None`
    /// if all reach the end of the partition. Only up to there can they be merged, and the next
    /// query begins after it.
    pub fn common_end(pages: &[Self]) -> Option<&Key> {
        pages.iter().filter_map(|page| page.next.as_ref()).min()
    }

    /// Returns the approximate size of the keys and objects, in bytes.
    pub fn size_hint(&self) -> usize {
        self.copies.iter().map(|(key, object)| key.name.len() + object.size_hint()).sum()
    }
}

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
