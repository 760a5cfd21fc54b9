//! Response buffering on a client connection. A response counts against the memory budget until it
//! is written to the socket.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use bytes::BytesMut;
use cartwheel_rpc::{
    codec::{FrameError, Keeper},
    copies::CopyError,
    service::{ClientApiRequest, ClientApiResponse},
    stream::Stream as Socket,
};
use futures::{Sink, Stream};
use serde::Serialize;
use tarpc::{ClientMessage, Response};
use tokio_util::codec::Framed;

use super::{
    slow_readers::Watched,
    uploads::{Codec, Frames, Uploads},
};
use crate::load::memory::Memory;

/// A write buffer that has held more than this is freed once it is empty.
const MAX_KEPT_BYTES: usize = 32 << 10;
/// Upper bound on a call's deadline, because tarpc's timers have a limited range. It is generous:
/// large responses may queue for a long time, and dropping one would leave the client waiting.
const MAX_WAIT: Duration = Duration::from_secs(3_600);

/// The response to any call, with its memory reservation.
#[derive(Serialize)]
#[serde(transparent)]
pub(super) struct Counted {
    response: ClientApiResponse,
    #[serde(skip)]
    keeper: Option<Keeper>,
}

impl Counted {
    /// Reserves the memory of a response. A large page that does not fit is refused as busy.
    pub(super) fn new(mut response: ClientApiResponse, memory: &Memory) -> Self {
        if let ClientApiResponse::Request(Ok(reply))
        | ClientApiResponse::RequestUploaded(Ok(reply)) = &mut response
        {
            // Its shard has reserved the memory.
            let keeper = reply.keeper.take();
            return Self { response, keeper };
        }
        let bytes = postcard::serialized_size(&response)
            .expect("counting the bytes of a response cannot fail");
        if matches!(response, ClientApiResponse::Copies(_)) && !memory.admit_response(bytes) {
            return Self::new(ClientApiResponse::Copies(Err(CopyError::Busy)), memory);
        }
        Self { response, keeper: memory.hold_response(bytes).map(|held| Box::new(held) as Keeper) }
    }
}

/// The transport of one client's connection.
pub(super) struct Responses<'a> {
    frames: Frames,
    uploads: Uploads<'a>,
    /// Memory reservations of the responses in the write buffer.
    unwritten: Vec<Keeper>,
    /// Whether the write buffer has exceeded [`MAX_KEPT_BYTES`].
    is_enlarged: bool,
}

impl<'a> Responses<'a> {
    pub(super) fn over(stream: Watched<Socket>, format: u8, uploads: Uploads<'a>) -> Self {
        let frames = Framed::new(stream, Codec::new(format));
        Self { frames, uploads, unwritten: Vec::new(), is_enlarged: false }
    }

    /// Frees the memory reservations and the enlarged write buffer once the buffer is flushed.
    fn release(&mut self) {
        let buffer = self.frames.write_buffer_mut();
        if buffer.is_empty() {
            if std::mem::take(&mut self.is_enlarged) {
                *buffer = BytesMut::new();
            }
            self.unwritten.clear();
        }
    }
}

impl Stream for Responses<'_> {
    type Item = Result<ClientMessage<ClientApiRequest>, FrameError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self { frames, uploads, .. } = &mut *self;
        let mut next = ready!(uploads.poll_message(frames, cx));
        if let Ok(ClientMessage::Request(call)) = &mut next {
            call.context.deadline = call.context.deadline.min(Instant::now() + MAX_WAIT);
        }
        Poll::Ready(Some(next))
    }
}

impl Sink<Response<Counted>> for Responses<'_> {
    type Error = FrameError;

    fn poll_ready(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), FrameError>> {
        ready!(Pin::new(&mut self.frames).poll_ready(cx))?;
        self.release();
        Poll::Ready(Ok(()))
    }

    fn start_send(
        mut self: Pin<&mut Self>,
        mut response: Response<Counted>,
    ) -> Result<(), FrameError> {
        if let Ok(counted) = &mut response.message {
            self.unwritten.extend(counted.keeper.take());
        }
        Pin::new(&mut self.frames).start_send(response)?;
        self.is_enlarged |= self.frames.write_buffer().len() > MAX_KEPT_BYTES;
        Ok(())
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), FrameError>> {
        ready!(Pin::new(&mut self.frames).poll_flush(cx))?;
        self.release();
        Poll::Ready(Ok(()))
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), FrameError>> {
        Pin::new(&mut self.frames).poll_close(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::{assert_matches, sync::Arc};

    use cartwheel_rpc::codec::EncodedResponse;
    use futures::SinkExt;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::{load::memory::Part, server::slow_readers};

    /// Opens a connection that accepts small writes while the returned listener is alive.
    async fn connect(memory: &Memory) -> (Responses<'_>, TcpListener) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let stream = TcpStream::connect(listener.local_addr().expect("its address")).await;
        let (stream, _) = slow_readers::watch(stream.expect("a connection").into());
        (Responses::over(stream, 1, Uploads::new(memory, None)), listener)
    }

    #[tokio::test]
    async fn response_counts_against_memory_until_written() {
        let memory = Memory::new(1 << 20, 0);
        let (mut responses, _listener) = connect(&memory).await;
        let counted = Arc::new(());
        let response =
            || Ok(EncodedResponse { bytes: vec![7], keeper: Some(Box::new(counted.clone())) });
        for request_id in 0..3 {
            let message = Counted::new(ClientApiResponse::Request(response()), &memory);
            responses.feed(Response { request_id, message: Ok(message) }).await.expect("buffered");
        }
        assert_eq!(Arc::strong_count(&counted) - 1, 3);
        responses.flush().await.expect("they are written");
        assert_eq!(Arc::strong_count(&counted) - 1, 0);
    }

    #[test]
    fn responses_to_other_calls_count_too() {
        let memory = Memory::new(1 << 20, 0);
        let large = || ClientApiResponse::Copies(Err(CopyError::Invalid(" ".repeat(100_000))));
        let _unread = Counted::new(large(), &memory);
        assert!(memory.part(Part::Responses).in_use() > 100_000);
        let refused = Counted::new(large(), &memory).response;
        assert_matches!(refused, ClientApiResponse::Copies(Err(CopyError::Busy)));
    }
}
