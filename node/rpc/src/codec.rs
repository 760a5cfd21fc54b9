//! Frames after the handshake: a length of four bytes, big-endian, the number of the format,
//! postcard.
//!
//! Both sides check the bound. A frame over it, of another format, or with bytes that decode to no
//! value is an error, after which tarpc closes the connection.

use std::{
    any::Any,
    fmt, io,
    marker::PhantomData,
    panic,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use bytes::{Buf, BufMut, BytesMut};
use cartwheel_protocol::format::DecodeError;
use postcard::ser_flavors::Flavor;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio_util::codec::{Decoder, Encoder, Framed};

use crate::stream::Stream;

/// The maximum frame size that a node accepts. Peers split larger messages into
/// [`crate::service::Chunk`]s, and a restore [uploads](crate::service::ClientApi::upload) a larger
/// request in parts.
pub const MAX_FRAME: usize = 16 << 20;

/// The maximum size of a response, and of an uploaded request. Either can carry the merge of all
/// writes to a key, so only the length prefix limits it.
pub const MAX_RESPONSE: usize = u32::MAX as usize;

/// The size of a frame's length prefix, in bytes.
pub const LENGTH_BYTES: usize = 4;

/// The framed transport over one connection: `In` is read, `Out` is written.
pub type Transport<In, Out> = Framed<Stream, Frames<In, Out>>;

/// Bytes that a frame carries, encoded in one piece.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Bytes(pub Vec<u8>);

/// A value that is dropped when a response is written.
pub type Keeper = Box<dyn Any + Send + Sync>;

/// An encoded response, with the same wire format as [`Bytes`].
#[derive(Default)]
pub struct EncodedResponse {
    /// The encoded response.
    pub bytes: Vec<u8>,
    /// Counts the response's memory on the side that writes it.
    pub keeper: Option<Keeper>,
}

/// The codec of one side of a connection: encodes `Out`, decodes `In`.
pub struct Frames<In, Out> {
    format: u8,
    max_in: usize,
    max_out: usize,
    received: Received,
    types: PhantomData<fn(Out) -> In>,
}

/// The number of bytes that have arrived of a frame that is not complete yet.
#[derive(Clone, Debug, Default)]
pub struct Received(Arc<AtomicUsize>);

impl Received {
    /// The number of bytes; 0 between two frames.
    pub fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

/// An error after which the connection is closed.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The connection broke.
    #[error("the connection broke: {0}")]
    Io(#[from] io::Error),
    /// A frame is longer than allowed.
    #[error("a frame of {len} bytes; at most {max} are allowed")]
    TooLong {
        /// The frame's length.
        len: usize,
        /// The bound.
        max: usize,
    },
    /// A frame has another format than the handshake chose.
    #[error("a frame of format {found} on a connection that speaks {agreed}")]
    Format {
        /// The frame's format.
        found: u8,
        /// The format that the handshake chose.
        agreed: u8,
    },
    /// The bytes decode to no value.
    #[error("a frame that cannot be decoded: {0}")]
    Undecodable(#[from] DecodeError),
    /// A value has no encoding.
    #[error("a value that cannot be encoded: {0}")]
    Unencodable(#[from] postcard::SerializerError<!, !>),
}

impl<In, Out> Frames<In, Out> {
    /// The codec of the side that dialled.
    pub fn of_dialler(format: u8) -> Self {
        let received = Received::default();
        Self { format, max_in: MAX_RESPONSE, max_out: MAX_FRAME, received, types: PhantomData }
    }

    /// The codec of the side that accepted.
    pub fn of_acceptor(format: u8) -> Self {
        let received = Received::default();
        Self { format, max_in: MAX_FRAME, max_out: MAX_RESPONSE, received, types: PhantomData }
    }

    /// Tells `received` how much has arrived of each frame.
    #[must_use]
    pub fn counting(self, received: Received) -> Self {
        Self { received, ..self }
    }

    /// Frames a connection.
    pub fn over(self, stream: impl Into<Stream>) -> Transport<In, Out> {
        Framed::new(stream.into(), self)
    }
}

impl<In: DeserializeOwned, Out> Decoder for Frames<In, Out> {
    type Item = In;
    type Error = FrameError;

    fn decode(&mut self, buffer: &mut BytesMut) -> Result<Option<In>, FrameError> {
        let Some(len) = announced_length(buffer) else { return Ok(None) };
        if len > self.max_in {
            return Err(FrameError::TooLong { len, max: self.max_in });
        }
        let Some(frame) = buffer[LENGTH_BYTES..].get(..len) else {
            // The buffer grows with what arrives, at most twofold: a length alone reserves no
            // memory.
            buffer.reserve((LENGTH_BYTES + len - buffer.len()).min(buffer.len().max(8 << 10)));
            self.received.0.store(buffer.len(), Ordering::Relaxed);
            return Ok(None);
        };
        let value = match frame {
            [format, content @ ..] if *format == self.format => decode_value(content)?,
            [found, ..] => return Err(FrameError::Format { found: *found, agreed: self.format }),
            [] => return Err(DecodeError::Empty.into()),
        };
        buffer.advance(LENGTH_BYTES + len);
        self.received.0.store(0, Ordering::Relaxed);
        Ok(Some(value))
    }
}

impl<In, Out: Serialize> Encoder<Out> for Frames<In, Out> {
    type Error = FrameError;

    fn encode(&mut self, value: Out, buffer: &mut BytesMut) -> Result<(), FrameError> {
        let start = buffer.len();
        buffer.put_u32(0);
        buffer.put_u8(self.format);
        let encoded = postcard::serialize_with_flavor(&value, Tail(&mut *buffer));
        let len = buffer.len() - start - LENGTH_BYTES;
        let max = self.max_out.min(u32::MAX as usize);
        if encoded.is_err() || len > max {
            buffer.truncate(start);
            encoded?;
            return Err(FrameError::TooLong { len, max });
        }
        buffer[start..start + LENGTH_BYTES].copy_from_slice(&(len as u32).to_be_bytes());
        Ok(())
    }
}

/// Returns the length of the frame at the start of `buffer`, once its prefix has arrived.
pub fn announced_length(buffer: &[u8]) -> Option<usize> {
    buffer.first_chunk::<LENGTH_BYTES>().map(|length| u32::from_be_bytes(*length) as usize)
}

/// Decodes untrusted bytes. tarpc's context adds the deadline that they carry to the clock, which
/// panics if the deadline is absurd.
fn decode_value<T: DeserializeOwned>(content: &[u8]) -> Result<T, FrameError> {
    match panic::catch_unwind(|| postcard::from_bytes(content)) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => Err(DecodeError::from_postcard("message", &error).into()),
        Err(_) => Err(DecodeError::Invalid("its deadline is out of range".into()).into()),
    }
}

/// Appends postcard's output to a buffer.
struct Tail<'a>(&'a mut BytesMut);

impl Flavor for Tail<'_> {
    type Output = ();
    type PushError = !;
    type FinalizeError = !;

    #[inline]
    fn try_push(&mut self, byte: u8) -> Result<(), !> {
        self.0.extend_from_slice(&[byte]);
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> Result<(), !> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn finalize(self) -> Result<(), !> {
        Ok(())
    }
}

impl Serialize for Bytes {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&[u8]>::deserialize(deserializer).map(|bytes| Self(bytes.to_vec()))
    }
}

impl From<Vec<u8>> for Bytes {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes)
    }
}

impl fmt::Debug for EncodedResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an answer of {} bytes", self.bytes.len())
    }
}

impl PartialEq for EncodedResponse {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl Serialize for EncodedResponse {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.bytes)
    }
}

impl<'de> Deserialize<'de> for EncodedResponse {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Bytes::deserialize(deserializer).map(|Bytes(bytes)| bytes.into())
    }
}

impl From<Vec<u8>> for EncodedResponse {
    fn from(bytes: Vec<u8>) -> Self {
        Self { bytes, keeper: None }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use proptest::{collection::vec, prelude::*, test_runner::RngSeed};
    use tarpc::{ClientMessage, Response};

    use super::*;
    use crate::service::{ClientApiRequest, ClientApiResponse, PeerRequest, PeerResponse};

    fn frame(value: &(u32, Bytes)) -> BytesMut {
        let mut buffer = BytesMut::new();
        let mut frames = Frames::<(), (u32, Bytes)>::of_dialler(1);
        frames.encode(value.clone(), &mut buffer).expect("it is short");
        buffer
    }

    fn decode(buffer: &mut BytesMut) -> Result<Option<(u32, Bytes)>, FrameError> {
        Frames::<(u32, Bytes), ()>::of_acceptor(1).decode(buffer)
    }

    /// Decodes frames until the bytes are used up or refused, and checks that each consumes some.
    fn decode_all<T: DeserializeOwned>(bytes: &[u8]) {
        let mut buffer = BytesMut::from(bytes);
        let mut left = buffer.len();
        while let Ok(Some(_)) = Frames::<T, ()>::of_acceptor(1).decode(&mut buffer) {
            assert!(buffer.len() < left);
            left = buffer.len();
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn arbitrary_bytes_never_panic(
            // Small numbers are valid variants and lengths, so decoding gets further with them.
            content in vec(prop_oneof![8 => 0..2_u8, 2 => 0..12_u8, 1 => any::<u8>()], 0..200),
        ) {
            let length = (content.len() as u32 + 1).to_be_bytes();
            for bytes in [[&length[..], &[1], &content].concat(), content] {
                decode_all::<ClientMessage<ClientApiRequest>>(&bytes);
                decode_all::<ClientMessage<PeerRequest>>(&bytes);
                decode_all::<Response<ClientApiResponse>>(&bytes);
                decode_all::<Response<PeerResponse>>(&bytes);
            }
        }

        #[test]
        fn frames_come_out_as_they_went_in_however_they_are_cut(
            values in vec((any::<u32>(), vec(any::<u8>(), 0..300).prop_map(Bytes)), 0..5),
            piece_bytes in 1..400_usize,
        ) {
            let wire: Vec<u8> = values.iter().flat_map(frame).collect();
            let mut buffer = BytesMut::new();
            let mut decoded = Vec::new();
            for piece in wire.chunks(piece_bytes) {
                buffer.extend_from_slice(piece);
                while let Some(value) = decode(&mut buffer)? {
                    decoded.push(value);
                }
            }
            prop_assert_eq!(decoded, values);
            prop_assert!(buffer.is_empty());
        }
    }

    #[test]
    fn a_frame_over_the_bound_is_refused_before_it_is_read_or_written() {
        let mut length = BytesMut::from(&(MAX_FRAME as u32 + 1).to_be_bytes()[..]);
        let refused = decode(&mut length);
        assert_matches!(refused, Err(FrameError::TooLong { max: MAX_FRAME, .. }));
        let mut buffer = BytesMut::from(&b"before"[..]);
        let long = Bytes(vec![0; MAX_FRAME]);
        let refused = Frames::<(), Bytes>::of_dialler(1).encode(long, &mut buffer);
        assert_matches!(refused, Err(FrameError::TooLong { max: MAX_FRAME, .. }));
        assert_eq!(&buffer[..], b"before");
    }

    #[test]
    fn other_formats_and_other_bytes_are_refused() {
        let sound = frame(&(7, Bytes(vec![1, 2, 3])));
        let mut other_format = sound.clone();
        other_format[4] = 2;
        let refused = decode(&mut other_format);
        assert_matches!(refused, Err(FrameError::Format { found: 2, agreed: 1 }));
        let mut longer_bytes = sound;
        longer_bytes[6] = 200;
        let refused = decode(&mut longer_bytes);
        assert_matches!(refused, Err(FrameError::Undecodable(_)));
    }
}
