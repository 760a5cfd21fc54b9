//! Paged access to the records that one node stores, for backups.
//!
//! The types are encoded by position, like those in [`crate::service`].

use cartwheel_protocol::{
    CopyPage as CorePage, CopyQuery as CoreQuery,
    bucket::BucketName,
    format::{self, DecodeError},
    id::NodeId,
    key::{Key, Partition, RecordKey},
    object::Object,
    record::Record,
    view::ViewId,
};
use serde::{Deserialize, Serialize};

use crate::codec::Bytes;

/// A request for one page of a node's records.
#[derive(Clone, Debug, Eq, PartialEq, Deserialize, Serialize)]
pub struct CopyQuery {
    /// The partition to read.
    pub partition: u32,
    /// The bucket to read, or `None` for all buckets.
    pub bucket: Option<String>,
    /// The cursor from the previous page's [`CopyPage::next`], or `None` for the first page.
    pub after: Option<Bytes>,
}

/// One page of a node's records, in key order.
#[derive(Clone, Debug, Eq, PartialEq, Deserialize, Serialize)]
pub struct CopyPage {
    /// The node's id.
    pub node: u64,
    /// The view in which the page was read.
    pub view: ViewId,
    /// The ids of the nodes in that view, sorted.
    pub listed: Vec<u64>,
    /// The number of distinct replication factors for which the node owns the partition. A backup
    /// reads nodes in ascending order of this, so that it cannot miss a hint in transit.
    pub owned_sizes: u8,
    /// The encoded keys and records, without node-local metadata; see [`CopyPage::decode`].
    pub copies: Vec<(Bytes, Bytes)>,
    /// The number of corrupt records in the range of this page.
    pub damaged: u32,
    /// The cursor for the next page, or `None` if this is the last.
    pub next: Option<Bytes>,
}

/// The reason why a node rejected a [`CopyQuery`] or a [`ListQuery`](crate::listing::ListQuery).
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum CopyError {
    /// The node has not received a layout yet.
    #[error("the node has no layout yet; it is waiting for its seeds")]
    NoView,
    /// The partition, bucket name or cursor is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The node is shutting down, or is adopting a new view.
    #[error("the node is busy; retry later")]
    Busy,
    /// The call requires an admin certificate.
    #[error("this requires a certificate for admin.cartwheel.internal")]
    Forbidden,
}

impl CopyQuery {
    /// Converts the query to the protocol's type.
    ///
    /// # Errors
    /// Returns [`CopyError::Invalid`] if the bucket name or the cursor is malformed.
    pub fn to_core(&self) -> Result<CoreQuery, CopyError> {
        let bucket = match &self.bucket {
            None => None,
            Some(name) => Some(
                BucketName::new(name)
                    .ok_or_else(|| CopyError::Invalid(format!("invalid bucket name {name:?}")))?,
            ),
        };
        let after = match &self.after {
            None => None,
            Some(place) => {
                let place = format::parse_record_key(&place.0);
                Some(place.map_err(|error| CopyError::Invalid(error.to_string()))?.key)
            }
        };
        Ok(CoreQuery { partition: Partition(self.partition), bucket, after })
    }
}

impl CopyPage {
    /// Encodes a page that `node` has read.
    pub fn new(node: NodeId, partition: Partition, page: CorePage) -> Self {
        let place = |key: Key| format::record_key_bytes(&RecordKey { partition, key }).into();
        let record =
            |object: Object| format::encode_record(&Record { object, ..Record::default() });
        let copies = page.copies.into_iter();
        Self {
            node: node.0,
            view: page.view,
            listed: page.listed.iter().map(|node| node.0).collect(),
            owned_sizes: page.owned_sizes,
            copies: copies.map(|(key, object)| (place(key), record(object).into())).collect(),
            damaged: page.corrupt,
            next: page.next.map(place),
        }
    }

    /// Returns the total size of the keys and records, in bytes.
    pub fn bytes(&self) -> usize {
        self.copies.iter().map(|(key, record)| key.0.len() + record.0.len()).sum()
    }

    /// Decodes one entry of [`CopyPage::copies`].
    ///
    /// # Errors
    /// Returns an error if the key or the record is malformed.
    pub fn decode(key: &Bytes, record: &Bytes) -> Result<(RecordKey, Object), DecodeError> {
        Ok((format::parse_record_key(&key.0)?, format::decode_record(&record.0)?.object))
    }
}
