//! Keys: as part of a message.

use serde::{Deserialize, Serialize};

use crate::{
    bucket::BucketName,
    format::{DecodeError, mirror::primitive::Bytes},
    key::Key as LiveKey,
};

#[derive(Deserialize, Serialize)]
pub(super) struct Key<'a> {
    bucket: &'a str,
    #[serde(borrow)]
    name: Bytes<'a>,
}

pub(super) fn key(key: &LiveKey) -> Key<'_> {
    Key { bucket: key.bucket.as_str(), name: Bytes::borrowed(&key.name) }
}

pub(super) fn into_key(key: &Key<'_>) -> Result<LiveKey, DecodeError> {
    Ok(LiveKey::new(bucket_name(key.bucket)?, key.name.shared()))
}

pub(super) fn into_maybe_key(key: Option<&Key<'_>>) -> Result<Option<LiveKey>, DecodeError> {
    key.map(into_key).transpose()
}

pub(super) fn bucket_name(name: &str) -> Result<BucketName, DecodeError> {
    BucketName::new(name)
        .ok_or(DecodeError::Invalid("a bucket's name has characters that are not allowed"))
}
