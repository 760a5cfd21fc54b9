//! Scans: the requests and pages with which backups, listings and expiry runs read a partition.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::{
    bucket::BucketName,
    id::NodeId,
    key::{Key, Partition},
    ring::view::ViewId,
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
