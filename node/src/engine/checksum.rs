//! Checksum of every stored value, whatever the engine.
//!
//! A sealed value is the value followed by eight bytes: the 64-bit xxh3 of the value,
//! little-endian, seeded with the xxh3 of its key. With the key in it, a value that turns up under
//! another key (a page written to the wrong place) counts as damaged too.

use bytes::Bytes;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Length that sealing adds to a value, in bytes.
pub const SEAL_BYTES: usize = size_of::<u64>();

/// Error of a value that was not sealed like this under this key.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("the stored value is damaged: checksum mismatch")]
pub struct Damaged;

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

/// Opens a value that was [sealed](seal) under `key`, without copying it.
///
/// # Errors
/// [`Damaged`] when `sealed` was changed, cut, or sealed under another key.
pub fn open(key: &[u8], sealed: &Bytes) -> Result<Bytes, Damaged> {
    verify(key, sealed).map(|value| sealed.slice(..value.len()))
}

/// The same for bytes that are borrowed.
pub(crate) fn verify<'a>(key: &[u8], sealed: &'a [u8]) -> Result<&'a [u8], Damaged> {
    let at = sealed.len().checked_sub(SEAL_BYTES).ok_or(Damaged)?;
    let (value, sum) = sealed.split_at(at);
    if checksum(key, value).to_le_bytes() != sum {
        return Err(Damaged);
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
            assert_eq!(open(b"k", &Bytes::from(bytes)), Err(Damaged), "bit {bit}");
        }
    }

    #[test]
    fn truncated_value_is_detected() {
        let sealed = seal(b"k", b"milk");
        for len in 0..sealed.len() {
            assert_eq!(open(b"k", &sealed.slice(..len)), Err(Damaged), "{len} bytes");
        }
    }

    #[test]
    fn value_under_another_key_is_detected() {
        assert_eq!(open(b"l", &seal(b"k", b"milk")), Err(Damaged));
    }
}
