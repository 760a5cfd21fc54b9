//! Keys: as part of a message, and as the key of a record in a store of bytes.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::{
    bucket::BucketName,
    format::{DecodeError, v1::primitive::Bytes},
    key::{Key as LiveKey, Partition, RecordKey},
};

#[derive(Deserialize, Serialize)]
pub(super) struct Key<'a> {
    bucket: &'a str,
    #[serde(borrow)]
    name: Bytes<'a>,
}

/// The byte after the bucket's name in the key of a record. It sorts below every byte of a name.
pub(crate) const END_OF_BUCKET: u8 = 0;

pub(super) fn key(key: &LiveKey) -> Key<'_> {
    Key { bucket: key.bucket.as_str(), name: Bytes::borrowed(&key.name) }
}

pub(super) fn into_key(key: &Key<'_>) -> Result<LiveKey, DecodeError> {
    Ok(LiveKey::new(bucket_name(key.bucket)?, key.name.shared()))
}

pub(super) fn into_maybe_key(key: Option<&Key<'_>>) -> Result<Option<LiveKey>, DecodeError> {
    key.map(into_key).transpose()
}

pub(super) fn record_key_bytes(key: &RecordKey) -> Vec<u8> {
    let bucket = key.key.bucket.as_str().as_bytes();
    let mut bytes = Vec::with_capacity(4 + bucket.len() + 1 + key.key.name.len());
    bytes.extend_from_slice(&key.partition.0.to_be_bytes());
    bytes.extend_from_slice(bucket);
    bytes.push(END_OF_BUCKET);
    bytes.extend_from_slice(&key.key.name);
    bytes
}

pub(super) fn parse_record_key(bytes: &[u8]) -> Result<RecordKey, DecodeError> {
    let (partition, bucket, name) = split_record_key(bytes)?;
    Ok(RecordKey { partition, key: LiveKey::new(bucket, name) })
}

/// The partition and the bucket in the key of a record, and the bytes after them.
pub(crate) fn split_record_key(
    bytes: &[u8],
) -> Result<(Partition, BucketName, &[u8]), DecodeError> {
    let cut = DecodeError::Invalid("a record's key is cut short");
    let (partition, rest) = bytes.split_first_chunk::<4>().ok_or(cut.clone())?;
    let end = rest.iter().position(|byte| *byte == END_OF_BUCKET).ok_or(cut)?;
    let bucket = core::str::from_utf8(&rest[..end])
        .map_err(|_| DecodeError::Invalid("a bucket's name is not UTF-8"))?;
    let partition = Partition(u32::from_be_bytes(*partition));
    Ok((partition, bucket_name(bucket)?, &rest[end + 1..]))
}

pub(super) fn bucket_name(name: &str) -> Result<BucketName, DecodeError> {
    BucketName::new(name)
        .ok_or(DecodeError::Invalid("a bucket's name has characters that are not allowed"))
}
