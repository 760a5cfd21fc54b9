//! Delayed acknowledgements on a peer connection.
//!
//! An acknowledgement only confirms that a batch was queued, and no request waits for it. Sent one
//! by one, acknowledgements made up half of all socket reads and writes between peers.

use std::{pin::Pin, time::Duration};

use cartwheel_rpc::{
    codec::{FrameError, Frames, Transport},
    service::{Chunk, PeerRequest, PeerResponse},
    stream::Stream,
};
use futures::{SinkExt, TryStreamExt};
use tarpc::{ClientMessage, Request, Response};
use tokio::time::{Instant, Sleep, sleep};

/// Number of buffered acknowledgements that triggers a flush; well below a peer's send window.
const MAX_BUFFERED: usize = 16;
/// Number of unacknowledged bytes that triggers a flush; well below a peer's send window.
const MAX_BYTES: usize = 64 << 10;
/// Maximum delay of an acknowledgement.
const MAX_DELAY: Duration = Duration::from_millis(20);

/// The transport of a peer connection, which coalesces acknowledgements.
pub(super) struct Acks {
    frames: Transport<ClientMessage<PeerRequest>, Response<PeerResponse>>,
    /// Number of acknowledgements in the write buffer.
    buffered: usize,
    /// Bytes received in batches since the last flush.
    bytes: usize,
    due: Pin<Box<Sleep>>,
}

impl Acks {
    pub(super) fn over(stream: Stream, format: u8) -> Self {
        let frames = Frames::of_acceptor(format).over(stream);
        Self { frames, buffered: 0, bytes: 0, due: Box::pin(sleep(MAX_DELAY)) }
    }

    /// Waits for the next call, and sends the acknowledgements that become due meanwhile. Returns
    /// `None` at the end of the connection.
    pub(super) async fn next_call(&mut self) -> Result<Option<Request<PeerRequest>>, FrameError> {
        loop {
            tokio::select! {
                biased;
                next = self.frames.try_next() => match next? {
                    Some(ClientMessage::Request(call)) => {
                        if let PeerRequest::Deliver { batch } = &call.message {
                            self.bytes += batch.iter().map(Chunk::bytes).sum::<usize>();
                        }
                        return Ok(Some(call));
                    }
                    // A cancellation comes too late: every earlier call has been handled.
                    Some(_) => {}
                    None => return Ok(None),
                },
                () = &mut self.due, if self.buffered > 0 => self.flush().await?,
            }
        }
    }

    /// Buffers an acknowledgement. An error or a response to gossip is sent at once.
    pub(super) async fn respond(
        &mut self,
        response: Response<PeerResponse>,
    ) -> Result<(), FrameError> {
        let is_urgent = !matches!(response.message, Ok(PeerResponse::Deliver(Ok(()))));
        self.frames.feed(response).await?;
        self.buffered += 1;
        if is_urgent || self.buffered >= MAX_BUFFERED || self.bytes >= MAX_BYTES {
            return self.flush().await;
        }
        if self.buffered == 1 {
            self.due.as_mut().reset(Instant::now() + MAX_DELAY);
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), FrameError> {
        self.buffered = 0;
        self.bytes = 0;
        self.frames.flush().await
    }
}
