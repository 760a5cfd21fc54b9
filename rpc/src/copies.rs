//! Copies on the wire: the pages of a node's own records that a backup reads (rule I5).
//!
//! The values are encoded by position, like those in [`crate::service`].

use cartwheel_protocol::{
    CopyPage as CorePage, CopyQuery as CoreQuery,
    bucket::BucketName,
    format::{self, DecodeError},
    id::NodeId,
    key::{Key, Partition, RecordKey},
    object::Object,
    record::Record,
};
use serde::{Deserialize, Serialize};

use crate::codec::Bytes;

/// The records that a page asks for.
#[derive(Clone, Debug, Eq, PartialEq, Deserialize, Serialize)]
pub struct CopyQuery {
    /// The partition.
    pub partition: u32,
    /// The only bucket, or all of them.
    pub bucket: Option<String>,
    /// The place after which the page begins, as a store's key; `None` for the first page.
    pub after: Option<Bytes>,
}

/// A page of a node's own copies, in the order of their keys.
#[derive(Clone, Debug, Default, Eq, PartialEq, Deserialize, Serialize)]
pub struct CopyPage {
    /// The node's id.
    pub node: u64,
    /// The view in which they were read, as text.
    pub view: String,
    /// The ids of the nodes that this view lists, ascending.
    pub listed: Vec<u64>,
    /// For how many sizes of bucket the node owns the partition. Of two nodes the one with fewer
    /// is asked first.
    pub owned_sizes: u8,
    /// For each copy the key and the record as a store keeps them, without what is the node's own.
    pub copies: Vec<(Bytes, Bytes)>,
    /// The number of damaged records among them.
    pub damaged: u32,
    /// The place after which the next page begins; `None` if this was the last.
    pub next: Option<Bytes>,
}

/// Why a node sent no page.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum CopyError {
    /// The node has no view yet.
    #[error("the node has no view yet: it waits for its seeds")]
    NoView,
    /// The query names no partition, bucket or place that can exist.
    #[error("{0}")]
    Invalid(String),
    /// The node is shutting down.
    #[error("the node does not answer now; ask again")]
    Busy,
    /// The client's certificate is not an operator's.
    #[error("that needs a certificate for admin.cartwheel.internal")]
    Forbidden,
}

impl CopyQuery {
    /// Converts the query to the core's type.
    ///
    /// # Errors
    /// [`CopyError::Invalid`] names the field.
    pub fn to_core(&self) -> Result<CoreQuery, CopyError> {
        let bucket = match &self.bucket {
            None => None,
            Some(name) => Some(
                BucketName::new(name)
                    .ok_or_else(|| CopyError::Invalid(format!("{name:?} is no bucket's name")))?,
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
            view: page.view.to_string(),
            listed: page.listed.iter().map(|node| node.0).collect(),
            owned_sizes: page.owned_sizes,
            copies: copies.map(|(key, object)| (place(key), record(object).into())).collect(),
            damaged: page.damaged,
            next: page.next.map(place),
        }
    }

    /// The number of bytes of all copies.
    pub fn bytes(&self) -> usize {
        self.copies.iter().map(|(key, record)| key.0.len() + record.0.len()).sum()
    }

    /// Decodes one of the copies.
    ///
    /// # Errors
    /// The key or the record cannot be decoded.
    pub fn decode(key: &Bytes, record: &Bytes) -> Result<(RecordKey, Object), DecodeError> {
        Ok((format::parse_record_key(&key.0)?, format::decode_record(&record.0)?.object))
    }
}
