//! Record keys: the bytes under which a storage engine or a backup stores a record.

use alloc::vec::Vec;

use crate::{
    bucket::BucketName,
    format::DecodeError,
    key::{Key, Partition, RecordKey},
};

/// The terminator of the bucket name. It sorts below every byte that a bucket name may contain.
const END_OF_BUCKET: u8 = 0;

/// Encodes a record key: the partition (four bytes, big-endian), the bucket, a zero byte, the leaf
/// bits of the hash (two bytes, big-endian) and the key name. These bytes sort exactly as
/// [`RecordKey`] does, and [`RecordKey::start_of`] sorts before all keys of its partition.
pub fn record_key_bytes(RecordKey { partition, key }: &RecordKey) -> Vec<u8> {
    let partition = partition.0.to_be_bytes();
    let bits = key.leaf_bits().to_be_bytes();
    [&partition[..], key.bucket.as_str().as_bytes(), &[END_OF_BUCKET], &bits, &key.name].concat()
}

/// Decodes the output of [`record_key_bytes`].
///
/// # Errors
/// Returns [`DecodeError::Invalid`] if the bytes are truncated, the bucket name is invalid, or the
/// leaf bits do not match the key's hash. This rejects scan bounds, which are never stored.
pub fn parse_record_key(bytes: &[u8]) -> Result<RecordKey, DecodeError> {
    let invalid = |why: &str| DecodeError::Invalid(why.into());
    let truncated = || invalid("record key is truncated");
    let (partition, rest) = bytes.split_first_chunk().ok_or_else(truncated)?;
    let end = rest.iter().position(|byte| *byte == END_OF_BUCKET).ok_or_else(truncated)?;
    let bucket = core::str::from_utf8(&rest[..end]).ok().and_then(BucketName::new);
    let bucket =
        bucket.ok_or_else(|| invalid("a bucket's name has characters that are not allowed"))?;
    let (bits, name) = rest[end + 1..].split_first_chunk().ok_or_else(truncated)?;
    let key = Key::new(bucket, name);
    // A scan that resumed from such a key would skip records, or never end.
    if key.leaf_bits() != u16::from_be_bytes(*bits) {
        return Err(invalid("record key does not match its hash"));
    }
    Ok(RecordKey { partition: Partition(u32::from_be_bytes(*partition)), key })
}
