//! Value checksums, independent of the storage engine.
//!
//! A *sealed* value is the value followed by its 64-bit xxh3, little-endian, seeded with the xxh3
//! of its key. The seed also detects misdirected writes, which put an intact value under the wrong
//! key.

use bytes::Bytes;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Length that sealing adds to a value, in bytes.
pub const SEAL_BYTES: usize = size_of::<u64>();

/// A stored value does not match its checksum.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("the stored value is corrupt: checksum mismatch")]
pub struct Corrupt;

/// Seals `value`, to be stored under `key`: appends its checksum.
#[must_use]
pub fn seal(key: &[u8], value: &[u8]) -> Bytes {
    let mut sealed = Vec::with_capacity(value.len() + SEAL_BYTES);
    sealed.extend_from_slice(value);
    seal_owned(key, sealed)
}

/// Seals a value without copying it.
#[must_use]
pub fn seal_owned(key: &[u8], mut value: Vec<u8>) -> Bytes {
    let sum = checksum(key, &value);
    value.extend_from_slice(&sum.to_le_bytes());
    value.into()
}

/// Verifies a value that was [sealed](seal) under `key` and strips the checksum, without copying.
///
/// # Errors
/// Returns [`Corrupt`] if `sealed` was modified, truncated, or sealed under another key.
pub fn open(key: &[u8], sealed: &Bytes) -> Result<Bytes, Corrupt> {
    verify(key, sealed).map(|value| sealed.slice(..value.len()))
}

/// Like [`open`], for a borrowed slice.
///
/// # Errors
/// As for [`open`].
pub fn verify<'a>(key: &[u8], sealed: &'a [u8]) -> Result<&'a [u8], Corrupt> {
    let at = sealed.len().checked_sub(SEAL_BYTES).ok_or(Corrupt)?;
    let (value, sum) = sealed.split_at(at);
    if checksum(key, value).to_le_bytes() != sum {
        return Err(Corrupt);
    }
    Ok(value)
}

fn checksum(key: &[u8], value: &[u8]) -> u64 {
    xxh3_64_with_seed(value, xxh3_64(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sealed_value_round_trips() {
        for value in [&b""[..], b"milk", &[7; 100_000]] {
            assert_eq!(open(b"k", &seal(b"k", value)).as_deref(), Ok(value));
        }
    }

    #[test]
    fn flipped_bit_is_detected() {
        let sealed = seal(b"k", b"milk");
        for bit in 0..sealed.len() * 8 {
            let mut bytes = sealed.to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(open(b"k", &Bytes::from(bytes)), Err(Corrupt), "bit {bit}");
        }
    }

    #[test]
    fn truncated_value_is_detected() {
        let sealed = seal(b"k", b"milk");
        for len in 0..sealed.len() {
            assert_eq!(open(b"k", &sealed.slice(..len)), Err(Corrupt), "{len} bytes");
        }
    }

    #[test]
    fn value_under_another_key_is_detected() {
        assert_eq!(open(b"l", &seal(b"k", b"milk")), Err(Corrupt));
    }
}
