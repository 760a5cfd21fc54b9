//! Feed: sends a link's queued messages over one connection, within its send window.

use std::{
    collections::VecDeque,
    future::poll_fn,
    pin::pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use cartwheel_rpc::{
    codec::Frames,
    connect::ConnectionError,
    service::{Chunk, DeliverError, PeerClient},
    stream::Stream,
};
use futures::{FutureExt, future::BoxFuture};
use tarpc::{
    client::{self, RpcError},
    context,
};
use tokio::{
    task::coop::unconstrained,
    time::{Instant, sleep_until},
};

use super::{
    Dialer,
    window::{MAX_BATCHES, SendWindow},
};
use crate::sync::lend;

/// The timeout of a tarpc call. It is distant, because the send window enforces the real one.
const CALL_TIMEOUT: Duration = Duration::from_secs(3_600);

type Acknowledgement = Result<Result<(), DeliverError>, RpcError>;

/// The calls in flight on a connection.
struct Calls<'a> {
    dialer: &'a Dialer,
    client: &'a PeerClient,
    context: context::Context,
    window: SendWindow<'a>,
    /// In the order of sending, which is that of their acknowledgements.
    in_flight: VecDeque<BoxFuture<'a, Acknowledgement>>,
}

/// Sends queued messages until the link is paused and all of them are acknowledged, or the
/// connection fails. `format` is the connection's wire version.
pub(super) async fn feed(
    dialer: Dialer,
    stream: Stream,
    format: u8,
    round_trip: Duration,
) -> Result<(), ConnectionError> {
    let mut config = client::Config::default();
    // Calls that had to wait for this buffer could overtake each other.
    config.pending_request_buffer = MAX_BATCHES;
    let client::NewClient { client, dispatch } =
        PeerClient::new(config, Frames::of_dialler(format).over(stream));
    let mut dispatch = pin!(dispatch);

    let mut calls = Calls {
        dialer: &dialer,
        client: &client,
        context: context::current(),
        window: SendWindow::new(&dialer.limits, round_trip, Instant::now()),
        in_flight: VecDeque::new(),
    };
    let mut timer = pin!(sleep_until(calls.window.deadline()));

    poll_fn(|cx| {
        dialer.link.register_sender(cx.waker());
        // The queue is shared, so it may hold much more than a borrower's own messages.
        if dialer.link.queued_bytes() > lend::MAX_BYTES {
            ready!(lend::poll_as_owner(cx));
        }
        loop {
            if dialer.identity.is_too_old(format) {
                return Poll::Ready(Err(ConnectionError::Ended));
            }
            calls.send_queued(cx)?;
            if let Poll::Ready(ended) = dispatch.poll_unpin(cx) {
                if let Err(error) = ended {
                    tracing::debug!(peer = %dialer.node, %error, "the connection broke");
                }
                return Poll::Ready(Err(ConnectionError::Ended));
            }
            if calls.receive_acknowledgements(cx)? {
                continue;
            }
            if !calls.window.has_unacknowledged() && dialer.link.is_paused() {
                return Poll::Ready(Ok(()));
            }
            // The deadline changes with every batch, so the timer is set anew only if it is late.
            let deadline = calls.window.deadline();
            if deadline < timer.deadline() {
                timer.as_mut().reset(deadline);
            }
            ready!(timer.poll_unpin(cx));
            if timer.deadline() == deadline {
                calls.expire(cx)?;
            }
            timer.as_mut().reset(calls.window.deadline());
        }
    })
    .await
}

impl<'a> Calls<'a> {
    /// Sends gossip and then batches, as far as the window allows.
    fn send_queued(&mut self, cx: &mut Context<'_>) -> Result<(), ConnectionError> {
        let Dialer { link, limits, .. } = self.dialer;
        let client = self.client;
        while self.window.may_send() && !link.is_paused() {
            if let Some(chunk) = link.take_gossip() {
                self.start(cx, chunk.bytes(), |context| client.gossip(context, chunk))?;
                continue;
            }
            let batch = link.take_batch(limits);
            if batch.is_empty() {
                break;
            }
            let bytes = batch.iter().map(Chunk::bytes).sum();
            self.start(cx, bytes, |context| client.deliver(context, batch))?;
        }
        Ok(())
    }

    /// Handles the window's deadline: fails if a batch is overdue, and otherwise sends a probe.
    fn expire(&mut self, cx: &mut Context<'_>) -> Result<(), ConnectionError> {
        if self.window.has_unacknowledged() {
            return Err(ConnectionError::Silent(self.window.timeout()));
        }
        let client = self.client;
        self.start(cx, 0, |context| client.deliver(context, Vec::new()))
    }

    fn start<F: Future<Output = Acknowledgement> + Send + 'a>(
        &mut self,
        cx: &mut Context<'_>,
        bytes: usize,
        call: impl FnOnce(context::Context) -> F,
    ) -> Result<(), ConnectionError> {
        let now = Instant::now();
        self.context.deadline = (now + CALL_TIMEOUT).into_std();
        // The first poll queues the call for tarpc. If it yielded, a later call could overtake it.
        let mut call = unconstrained(call(self.context)).boxed();
        if call.poll_unpin(cx).is_ready() {
            return Err(ConnectionError::Ended);
        }
        self.window.sent(bytes, now);
        self.in_flight.push_back(call);
        Ok(())
    }

    /// Processes the acknowledgements that have arrived, and returns whether there were any.
    fn receive_acknowledgements(&mut self, cx: &mut Context<'_>) -> Result<bool, ConnectionError> {
        let link = &self.dialer.link;
        let before = self.in_flight.len();
        while let Some(oldest) = self.in_flight.front_mut()
            && let Poll::Ready(acknowledgement) = oldest.poll_unpin(cx)
        {
            self.in_flight.pop_front();
            match acknowledgement.map_err(|_| ConnectionError::Ended)? {
                Ok(()) => {}
                Err(DeliverError::Overloaded) => link.note_overloaded(),
                Err(DeliverError::Undecodable(why)) => {
                    return Err(ConnectionError::Undecodable(why));
                }
            }
            let now = Instant::now();
            self.window.acknowledged(now);
            link.outage.lock().acknowledged(now.into_std());
        }
        Ok(self.in_flight.len() < before)
    }
}
