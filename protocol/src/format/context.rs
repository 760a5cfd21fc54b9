//! The encoding of contexts: the bytes that a client keeps between a read and a write, the same in
//! every format.

use alloc::vec::Vec;

use xxhash_rust::xxh3::xxh3_64;

use crate::{
    format::mirror::{decode_version_vector, encode_version_vector},
    versions::context::{Binding, Context, DamagedContext},
};

/// The first byte of an encoded context.
const FORMAT: u8 = 1;
const CHECKSUM_BYTES: usize = 8;

impl Context {
    /// Encodes the context: format, binding, clock, checksum. The bytes are opaque to clients.
    pub fn encode(&self) -> Vec<u8> {
        let clock = encode_version_vector(self.seen());
        let mut bytes = Vec::with_capacity(1 + 8 + clock.len() + CHECKSUM_BYTES);
        bytes.push(FORMAT);
        bytes.extend_from_slice(&self.binding().0.to_le_bytes());
        bytes.extend_from_slice(&clock);
        let checksum = xxh3_64(&bytes);
        bytes.extend_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Reads what [`Context::encode`] wrote.
    pub fn decode(bytes: &[u8]) -> Result<Self, DamagedContext> {
        let (body, checksum) = bytes.split_last_chunk().ok_or(DamagedContext)?;
        if xxh3_64(body) != u64::from_le_bytes(*checksum) {
            return Err(DamagedContext);
        }
        let ([format], rest) = body.split_first_chunk().ok_or(DamagedContext)?;
        let (binding, clock) = rest.split_first_chunk().ok_or(DamagedContext)?;
        if *format != FORMAT {
            return Err(DamagedContext);
        }
        let seen = decode_version_vector(clock).map_err(|_| DamagedContext)?;
        Ok(Self::new(Binding(u64::from_le_bytes(*binding)), seen))
    }
}
