//! Response buffering on a client connection. A response counts against the memory budget until it
//! is written to the socket, and responses that are ready together share one write.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::BytesMut;
use cartwheel_rpc::{
    codec::{FrameError, Keeper, Transport},
    service::{ClientApiRequest, ClientApiResponse},
};
use futures::{Sink, Stream};
use tarpc::{ClientMessage, Response};

type Frames = Transport<ClientMessage<ClientApiRequest>, Response<ClientApiResponse>>;

/// The transport of one client's connection.
pub(super) struct Responses {
    frames: Frames,
    /// Memory reservations of the responses in the write buffer.
    unwritten: Vec<Keeper>,
    /// Whether a response was added since the last `poll_flush`. tarpc flushes after every
    /// response.
    has_grown: bool,
}

impl Responses {
    pub(super) fn over(frames: Frames) -> Self {
        Self { frames, unwritten: Vec::new(), has_grown: false }
    }

    /// Frees the memory reservations and the enlarged write buffer once the buffer is flushed.
    fn release(&mut self) {
        let buffer = self.frames.write_buffer_mut();
        if !self.unwritten.is_empty() && buffer.is_empty() {
            *buffer = BytesMut::new();
            self.unwritten.clear();
        }
    }
}

impl Stream for Responses {
    type Item = Result<ClientMessage<ClientApiRequest>, FrameError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Pin::new(&mut self.frames).poll_next(cx)
    }
}

impl Sink<Response<ClientApiResponse>> for Responses {
    type Error = FrameError;

    fn poll_ready(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), FrameError>> {
        ready!(Pin::new(&mut self.frames).poll_ready(cx))?;
        self.release();
        Poll::Ready(Ok(()))
    }

    fn start_send(
        mut self: Pin<&mut Self>,
        mut response: Response<ClientApiResponse>,
    ) -> Result<(), FrameError> {
        if let Ok(ClientApiResponse::Request(Ok(reply))) = &mut response.message {
            self.unwritten.extend(reply.keeper.take());
        }
        self.has_grown = true;
        Pin::new(&mut self.frames).start_send(response)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), FrameError>> {
        // Yield once to coalesce responses. `poll_ready` flushes a full buffer, which bounds the
        // delay.
        if std::mem::take(&mut self.has_grown) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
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
    use std::sync::Arc;

    use cartwheel_rpc::codec::EncodedResponse;
    use futures::{SinkExt, poll};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// Opens a connection that accepts small writes while the returned listener is alive.
    async fn connect() -> (Responses, TcpListener) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let stream = TcpStream::connect(listener.local_addr().expect("its address")).await;
        let frames = cartwheel_rpc::codec::Frames::of_acceptor(1);
        (Responses::over(frames.over(stream.expect("a connection"))), listener)
    }

    #[tokio::test]
    async fn response_counts_against_memory_until_written() {
        let (mut responses, _listener) = connect().await;
        let counted = Arc::new(());
        let response =
            || Ok(EncodedResponse { bytes: vec![7], keeper: Some(Box::new(counted.clone())) });
        for request_id in 0..3 {
            let message = ClientApiResponse::Request(response());
            responses.feed(Response { request_id, message: Ok(message) }).await.expect("buffered");
        }
        assert_eq!(Arc::strong_count(&counted) - 1, 3);
        responses.flush().await.expect("they are written");
        assert_eq!(Arc::strong_count(&counted) - 1, 0);
    }

    #[tokio::test]
    async fn responses_are_flushed_when_no_more_arrive() {
        let (mut responses, _listener) = connect().await;
        for request_id in 0..3 {
            let message = Ok(ClientApiResponse::Directory(None));
            responses.feed(Response { request_id, message }).await.expect("buffered");
            assert!(poll!(responses.flush()).is_pending());
        }
        responses.flush().await.expect("they are written");
        assert!(responses.frames.write_buffer().is_empty());
    }
}
