//! Format 2: keys are in the order of their hashes. Values are encoded in [format 1](super::v1).

use alloc::vec::Vec;

use crate::{
    format::{
        DecodeError,
        v1::key::{END_OF_BUCKET, split_record_key},
    },
    key::{Key, RecordKey},
};

/// Encodes the key under which a store of bytes keeps a record: the partition (four bytes,
/// big-endian), the bucket, a zero byte, the leaf bits of the hash (two bytes, big-endian), the
/// key's name. No bucket's name holds a zero byte, so these bytes are ordered exactly as
/// [`RecordKey`] is, and [`RecordKey::start_of`] comes before all keys of its partition.
pub fn record_key_bytes(RecordKey { partition, key }: &RecordKey) -> Vec<u8> {
    let partition = partition.0.to_be_bytes();
    let bits = key.leaf_bits().to_be_bytes();
    [&partition[..], key.bucket.as_str().as_bytes(), &[END_OF_BUCKET], &bits, &key.name].concat()
}

/// Reads what [`record_key_bytes`] wrote, if that is a key that can be stored.
pub fn parse_record_key(bytes: &[u8]) -> Result<RecordKey, DecodeError> {
    let (partition, bucket, rest) = split_record_key(bytes)?;
    let cut = DecodeError::Invalid("a record's key is cut short");
    let (bits, name) = rest.split_first_chunk().ok_or(cut)?;
    let key = Key::new(bucket, name);
    // A scan that went on from such a key would skip records, or never end.
    if key.leaf_bits() != u16::from_be_bytes(*bits) {
        return Err(DecodeError::Invalid("a record's key does not fit its hash"));
    }
    Ok(RecordKey { partition, key })
}
