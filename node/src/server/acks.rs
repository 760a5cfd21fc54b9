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
    service::{PeerRequest, PeerResponse, Piece},
};
use futures::{Sink, Stream};
use tarpc::{ClientMessage, Response};
use tokio::time::{Instant, Sleep, sleep};

/// Number of answers that leave at once: well below the batches that a peer may have in flight.
const MAX_HELD: usize = 8;
/// Bytes of batches whose answers leave at once: far below those that a peer may have in flight.
const MAX_BYTES: usize = 64 << 10;
/// Longest that an answer is held.
const HELD_FOR: Duration = Duration::from_millis(20);

type Frames = Transport<ClientMessage<PeerRequest>, Response<PeerResponse>>;

/// The transport of one peer's connection.
pub(super) struct Acks {
    frames: Frames,
    /// Number of answers in the write buffer.
    held: usize,
    /// Bytes of the batches that came since the last write.
    bytes: usize,
    /// Whether an answer is a refusal, or to gossip.
    is_urgent: bool,
    due: Pin<Box<Sleep>>,
}

impl Acks {
    pub(super) fn over(frames: Frames) -> Self {
        Self { frames, held: 0, bytes: 0, is_urgent: false, due: Box::pin(sleep(HELD_FOR)) }
    }
}

impl Stream for Acks {
    type Item = Result<ClientMessage<PeerRequest>, FrameError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = ready!(Pin::new(&mut self.frames).poll_next(cx));
        if let Some(Ok(ClientMessage::Request(request))) = &next
            && let PeerRequest::Deliver { batch } = &request.message
        {
            self.bytes += batch.iter().map(Piece::bytes).sum::<usize>();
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
        if self.held == 0 {
            self.due.as_mut().reset(Instant::now() + HELD_FOR);
        }
        self.held += 1;
        self.is_urgent |= !matches!(response.message, Ok(PeerResponse::Deliver(Ok(()))));
        Pin::new(&mut self.frames).start_send(response)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), FrameError>> {
        if self.held == 0 {
            return Poll::Ready(Ok(()));
        }
        if !self.is_urgent && self.held < MAX_HELD && self.bytes < MAX_BYTES {
            ready!(self.due.as_mut().poll(cx));
        }
        ready!(Pin::new(&mut self.frames).poll_flush(cx))?;
        (self.held, self.bytes, self.is_urgent) = (0, 0, false);
        Poll::Ready(Ok(()))
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), FrameError>> {
        Pin::new(&mut self.frames).poll_close(cx)
    }
}
