//! Uploads on a client connection: a large frame is read only once it has its memory (rule O4), and
//! a request that is longer than a frame is put together from its parts.

use std::{
    io,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::BytesMut;
use cartwheel_rpc::{
    codec::{self, Bytes, FrameError, LENGTH_BYTES, MAX_RESPONSE, announced_length},
    pool::{Claim, Evicted, SMALL_BYTES, Source},
    service::{ClientApiRequest, RequestError},
    stream::Stream as Socket,
};
use futures::{FutureExt, StreamExt, future::BoxFuture};
use metrics::counter;
use parking_lot::Mutex;
use tarpc::{ClientMessage, Response};
use tokio::{sync::Notify, time::timeout};
use tokio_util::codec::{Decoder, Encoder, Framed};

use super::{responses::Counted, slow_readers::Watched};
use crate::load::memory::{Memory, Part, Reservation};

/// The capacity of a new read buffer.
const BUFFER_BYTES: usize = 8 << 10;
/// The longest wait for the next part of a long request, which suffices on the slowest link.
pub(super) const MAX_PAUSE: Duration = Duration::from_secs(60);

type Message = ClientMessage<ClientApiRequest>;

/// The framed stream of a client.
pub(super) type Frames = Framed<Watched<Socket>, Codec>;

/// A codec that announces a large frame before it buffers it.
pub(super) struct Codec {
    frames: codec::Frames<Message, Response<Counted>>,
    is_announced: bool,
}

/// What [`Codec`] has found in the stream.
pub(super) enum Decoded {
    Message(Message),
    /// The start of a frame of this length.
    Large(usize),
}

/// The reading side of a client's connection.
pub(super) struct Uploads<'a> {
    memory: &'a Memory,
    /// `None` for a node, which is never held up.
    source: Option<Source>,
    state: State,
}

enum State {
    /// No large frame is arriving.
    Small,
    Waiting {
        claiming: BoxFuture<'static, Result<Claim, Evicted>>,
        bytes: usize,
    },
    Receiving {
        claim: Claim,
        evicted: BoxFuture<'static, Evicted>,
        _counted: Reservation,
    },
}

/// A request that is longer than a frame, while its parts arrive.
#[derive(Default)]
pub(super) struct LongRequest {
    /// What has arrived, with its memory.
    arrived: Mutex<Option<(Vec<u8>, Reservation)>>,
    progress: Notify,
}

impl LongRequest {
    /// Stores a part, in place of everything from `offset` on.
    pub(super) fn receive(
        &self,
        offset: usize,
        part: &[u8],
        memory: &Memory,
    ) -> Result<(), RequestError> {
        let Bytes(mut bytes) = self.take();
        if offset > bytes.len() || part.len() > MAX_RESPONSE - offset {
            let why = format!("a part of {} bytes at offset {offset} does not fit", part.len());
            return Err(RequestError::Undecodable(why));
        }
        bytes.truncate(offset);
        bytes.extend_from_slice(part);
        let counted = memory.hold(Part::Frames, bytes.len());
        *self.arrived.lock() = Some((bytes, counted));
        self.progress.notify_one();
        Ok(())
    }

    /// Returns the request, and leaves nothing.
    pub(super) fn take(&self) -> Bytes {
        Bytes(self.arrived.lock().take().map(|(bytes, _)| bytes).unwrap_or_default())
    }

    /// Discards the request whenever no part has arrived for `max_pause`.
    pub(super) async fn discard_when_stalled(&self, max_pause: Duration) -> ! {
        loop {
            self.progress.notified().await;
            while timeout(max_pause, self.progress.notified()).await.is_ok() {}
            self.take();
        }
    }
}

impl Codec {
    pub(super) fn new(format: u8) -> Self {
        Self { frames: codec::Frames::of_acceptor(format), is_announced: false }
    }
}

impl Decoder for Codec {
    type Item = Decoded;
    type Error = FrameError;

    fn decode(&mut self, buffer: &mut BytesMut) -> Result<Option<Decoded>, FrameError> {
        if let Some(message) = self.frames.decode(buffer)? {
            // An idle connection would otherwise keep the memory of its largest frame.
            if std::mem::take(&mut self.is_announced) {
                let rest = std::mem::replace(buffer, BytesMut::with_capacity(BUFFER_BYTES));
                buffer.extend_from_slice(&rest);
            }
            return Ok(Some(Decoded::Message(message)));
        }
        match announced_length(buffer) {
            Some(bytes) if bytes > SMALL_BYTES && !self.is_announced => {
                self.is_announced = true;
                Ok(Some(Decoded::Large(bytes)))
            }
            Some(_) | None => Ok(None),
        }
    }
}

impl Encoder<Response<Counted>> for Codec {
    type Error = FrameError;

    fn encode(
        &mut self,
        value: Response<Counted>,
        buffer: &mut BytesMut,
    ) -> Result<(), FrameError> {
        self.frames.encode(value, buffer)
    }
}

impl<'a> Uploads<'a> {
    pub(super) fn new(memory: &'a Memory, source: Option<Source>) -> Self {
        Self { memory, source, state: State::Small }
    }

    /// Reads the next message. The end of the stream is an error, because tarpc would otherwise
    /// finish calls for which nobody waits.
    pub(super) fn poll_message(
        &mut self,
        frames: &mut Frames,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Message, FrameError>> {
        loop {
            if let State::Waiting { claiming, bytes } = &mut self.state {
                let claim = ready!(claiming.poll_unpin(cx)).map_err(evict)?;
                let _counted = self.memory.hold(Part::Frames, *bytes);
                reserve_frame(frames.read_buffer_mut(), *bytes);
                self.state = State::Receiving { evicted: claim.evicted().boxed(), claim, _counted };
            }

            let Poll::Ready(decoded) = frames.poll_next_unpin(cx) else {
                let State::Receiving { claim, evicted, .. } = &mut self.state else {
                    return Poll::Pending;
                };
                claim.received(frames.read_buffer().len());
                return evicted.poll_unpin(cx).map(|why| Err(evict(why)));
            };

            match (decoded.ok_or(io::Error::from(io::ErrorKind::ConnectionAborted))??, self.source)
            {
                (Decoded::Message(message), _) => {
                    self.state = State::Small;
                    return Poll::Ready(Ok(message));
                }
                (Decoded::Large(bytes), Some(source)) => {
                    let claiming = self.memory.frames().clone().claim_upload(source, bytes).boxed();
                    self.state = State::Waiting { claiming, bytes };
                }
                (Decoded::Large(bytes), None) => reserve_frame(frames.read_buffer_mut(), bytes),
            }
        }
    }
}

/// Makes room for the whole frame at the start of `buffer`, so that it is not copied as it grows.
fn reserve_frame(buffer: &mut BytesMut, bytes: usize) {
    buffer.reserve(LENGTH_BYTES + bytes - buffer.len());
}

/// Counts an eviction, and returns the error that closes its connection.
fn evict(why: Evicted) -> FrameError {
    counter!("cartwheel_connections_evicted_total", "port" => "rpc").increment(1);
    io::Error::other(why).into()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::server::scripted::until;

    #[test]
    fn long_request_replaces_an_abandoned_one_and_has_no_gaps() {
        let memory = Memory::new(1 << 20, 0);
        let counted = || memory.part(Part::Frames).in_use();
        let request = LongRequest::default();
        for (offset, part) in [(0, "abandoned"), (0, "two "), (4, "parts")] {
            request.receive(offset, part.as_bytes(), &memory).expect("it leaves no gap");
        }
        assert_eq!(counted(), 9);
        assert_eq!(request.take().0, b"two parts");
        assert_eq!(counted(), 0);

        assert_matches!(request.receive(1, b"gap", &memory), Err(RequestError::Undecodable(_)));
    }

    #[tokio::test]
    async fn stalled_long_request_is_discarded() {
        let memory = Memory::new(1 << 20, 0);
        let counted = || memory.part(Part::Frames).in_use();
        let request = LongRequest::default();
        request.receive(0, b"two ", &memory).expect("it leaves no gap");
        assert!(request.discard_when_stalled(MAX_PAUSE).now_or_never().is_none());
        request.receive(4, b"parts", &memory).expect("the first part is kept");

        tokio::select! {
            never = request.discard_when_stalled(Duration::ZERO) => never,
            () = until("the request is discarded", || counted() == 0) => {}
        }
    }
}
