//! The encoding of contexts: the opaque bytes that a client keeps between a read and a write. It
//! has its own version byte and a checksum.

use alloc::vec::Vec;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    format::postcard_io,
    versions::context::{Binding, Context, CorruptContext},
    wire_version::BASE_VERSION,
};

const CHECKSUM_BYTES: usize = 8;

impl Context {
    /// Encodes the context: format, binding, version vector, timestamp, checksum. The bytes are
    /// opaque to clients.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes =
            Vec::with_capacity(1 + 8 + 1 + 10 + 20 * self.seen().len() + CHECKSUM_BYTES);
        bytes.push(BASE_VERSION);
        bytes.extend_from_slice(&self.binding().0.to_le_bytes());
        let mut bytes = postcard_io::append(bytes, &(self.seen(), self.time_us()));
        let checksum = xxh3_64(&bytes);
        bytes.extend_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Decodes the output of [`Context::encode`].
    ///
    /// # Errors
    /// Fails on a checksum mismatch, an unknown format, or truncated or malformed bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, CorruptContext> {
        let (body, checksum) = bytes.split_last_chunk().ok_or(CorruptContext)?;
        if xxh3_64(body) != u64::from_le_bytes(*checksum) {
            return Err(CorruptContext);
        }
        let ([format], rest) = body.split_first_chunk().ok_or(CorruptContext)?;
        let (binding, clock) = rest.split_first_chunk().ok_or(CorruptContext)?;
        if *format != BASE_VERSION {
            return Err(CorruptContext);
        }
        let (seen, time_us) =
            postcard_io::parse("version vector", clock).map_err(|_| CorruptContext)?;
        Ok(Self::new(Binding(u64::from_le_bytes(*binding)), seen).with_time(time_us))
    }
}

/// Requests and responses carry the same bytes that the client keeps, checksum included.
impl Serialize for Context {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.encode())
    }
}

impl<'de> Deserialize<'de> for Context {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::decode(Deserialize::deserialize(from)?).map_err(Error::custom)
    }
}
