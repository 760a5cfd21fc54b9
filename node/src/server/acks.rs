//! Delayed acknowledgements on a peer connection.
//!
//! An acknowledgement only confirms that a batch was queued, and no request waits for it. Sent one
//! by one, acknowledgements made up half of all socket reads and writes between peers.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use cartwheel_rpc::{
    codec::{FrameError, Transport},
    service::{Chunk, PeerRequest, PeerResponse},
};
use futures::{Sink, Stream};
use tarpc::{ClientMessage, Response};
use tokio::time::{Instant, Sleep, sleep};

/// Number of buffered acknowledgements that triggers a flush; well below a peer's send window.
const MAX_BUFFERED: usize = 8;
/// Number of unacknowledged bytes that triggers a flush; well below a peer's send window.
const MAX_BYTES: usize = 64 << 10;
/// Maximum delay of an acknowledgement.
const MAX_DELAY: Duration = Duration::from_millis(20);

type Frames = Transport<ClientMessage<PeerRequest>, Response<PeerResponse>>;

/// The transport of a peer connection, which coalesces acknowledgements.
pub(super) struct Acks {
    frames: Frames,
    /// Number of acknowledgements in the write buffer.
    buffered: usize,
    /// Bytes received in batches since the last flush.
    bytes: usize,
    /// Whether the buffer contains an error or a gossip response, which must not be delayed.
    is_urgent: bool,
    due: Pin<Box<Sleep>>,
}

impl Acks {
    pub(super) fn over(frames: Frames) -> Self {
        Self { frames, buffered: 0, bytes: 0, is_urgent: false, due: Box::pin(sleep(MAX_DELAY)) }
    }
}

impl Stream for Acks {
    type Item = Result<ClientMessage<PeerRequest>, FrameError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = ready!(Pin::new(&mut self.frames).poll_next(cx));
        if let Some(Ok(ClientMessage::Request(request))) = &next
            && let PeerRequest::Deliver { batch } = &request.message
        {
            self.bytes += batch.iter().map(Chunk::bytes).sum::<usize>();
        }
        Poll::Ready(next)
    }
}

impl Sink<Response<PeerResponse>> for Acks {
    type Error = FrameError;

    fn poll_ready(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), FrameError>> {
        Pin::new(&mut self.frames).poll_ready(cx)
    }

    fn start_send(
        mut self: Pin<&mut Self>,
        response: Response<PeerResponse>,
    ) -> Result<(), FrameError> {
        if self.buffered == 0 {
            self.due.as_mut().reset(Instant::now() + MAX_DELAY);
        }
        self.buffered += 1;
        self.is_urgent |= !matches!(response.message, Ok(PeerResponse::Deliver(Ok(()))));
        Pin::new(&mut self.frames).start_send(response)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), FrameError>> {
        if self.buffered == 0 {
            return Poll::Ready(Ok(()));
        }
        if !self.is_urgent && self.buffered < MAX_BUFFERED && self.bytes < MAX_BYTES {
            ready!(self.due.as_mut().poll(cx));
        }
        ready!(Pin::new(&mut self.frames).poll_flush(cx))?;
        (self.buffered, self.bytes, self.is_urgent) = (0, 0, false);
        Poll::Ready(Ok(()))
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), FrameError>> {
        Pin::new(&mut self.frames).poll_close(cx)
    }
}
