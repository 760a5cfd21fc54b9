//! Graceful shutdown of the HTTP port: a request that may have taken effect gets its response.
//!
//! An admitted request is in flight until its connection has ended, because only then is its
//! response known to be flushed. A later request is refused. hyper's own graceful shutdown would
//! close an idle connection at once, and a client that is just sending on it could not tell that
//! from a crash, so connections [linger](LINGER) first.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use axum::{
    Router,
    extract::Request,
    http::{
        HeaderValue,
        header::{CONNECTION, RETRY_AFTER},
    },
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use cartwheel_rpc::error_code::ErrorCode;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, sink},
    sync::watch,
    time::{error::Elapsed, sleep, timeout},
};
use tower_service::Service as _;

use super::failure;
use crate::sync::{Drain, InFlight};

/// The time for which an idle connection stays open to refuse its next request.
const LINGER: Duration = Duration::from_millis(200);
/// The time that connections get to end once the port is closed. It exceeds [`LINGER`].
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// The time for which input is discarded after the last response of a connection.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(30);
/// The most input that is discarded then.
const MAX_DISCARDED_BYTES: u64 = 64 << 20;

/// The stages of a shutdown.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Stage {
    Open,
    /// New requests are refused.
    Draining,
    /// Requests whose bodies are incomplete are refused too.
    BodiesOverdue,
    /// The remaining requests end with an unknown outcome.
    Overdue,
    /// No connections are accepted.
    Closed,
}

/// The shutdown of one port.
pub(crate) struct Shutdown {
    /// The listener and every connection hold a receiver.
    stage: watch::Sender<Stage>,
    /// Counts the connections on which a request has been admitted.
    admitted: Drain,
    has_abandoned_requests: AtomicBool,
}

impl Default for Shutdown {
    fn default() -> Self {
        Self {
            stage: watch::Sender::new(Stage::Open),
            admitted: Drain::new(),
            has_abandoned_requests: AtomicBool::new(false),
        }
    }
}

impl Shutdown {
    /// Refuses new requests, and waits up to `limit` for those in flight. Bodies must arrive in the
    /// first three quarters, so that no write starts just before it would be abandoned.
    pub(crate) async fn drain(&self, limit: Duration) {
        let began = Instant::now();
        self.admitted.begin();
        self.stage.send_replace(Stage::Draining);
        for (due, stage) in [(limit * 3 / 4, Stage::BodiesOverdue), (limit, Stage::Overdue)] {
            while self.admitted.in_flight() > 0 && began.elapsed() < due {
                sleep(Drain::CHECK_EVERY).await;
            }
            self.stage.send_replace(stage);
        }
    }

    /// Closes the port after a [drain](Self::drain). Returns whether no request was abandoned, and
    /// the responses to all admitted ones were flushed.
    pub(crate) async fn close(&self) -> bool {
        self.stage.send_replace(Stage::Closed);
        // A connection that outlasts this matters only if it counts as in flight.
        let _: Result<(), Elapsed> = timeout(CLOSE_TIMEOUT, self.stage.closed()).await;
        self.admitted.in_flight() == 0 && !self.has_abandoned_requests.load(Ordering::Relaxed)
    }

    /// Returns a guard for an open connection, for which [`Self::close`] waits.
    pub(super) fn track_connection(&self) -> watch::Receiver<Stage> {
        self.stage.subscribe()
    }

    /// Waits for this stage or a later one.
    pub(super) async fn reached(&self, stage: Stage) {
        let mut stages = self.stage.subscribe();
        stages.wait_for(|current| *current >= stage).await.expect("the sender is borrowed");
    }

    /// Closes the sending half of a connection, and discards what the client still sends (RFC 9112,
    /// section 9.6). Closing a socket with unread input resets the connection, so a client that
    /// reads only after it has sent its body would lose an early response.
    pub(super) async fn close_in_stages(&self, mut stream: impl AsyncRead + AsyncWrite + Unpin) {
        let discarding = async {
            stream.shutdown().await?;
            copy(&mut stream.take(MAX_DISCARDED_BYTES), &mut sink()).await
        };
        tokio::select! {
            // An error also means that the client has gone.
            _ = timeout(DISCARD_TIMEOUT, discarding) => {}
            () = self.linger_after(Stage::Closed) => {}
        }
    }

    async fn linger_after(&self, stage: Stage) {
        self.reached(stage).await;
        sleep(LINGER).await;
    }

    /// Returns the response that replaces that of a request which has taken too long.
    async fn overdue(&self, is_received: &AtomicBool) -> Response {
        self.reached(Stage::BodiesOverdue).await;
        if !is_received.load(Ordering::Relaxed) {
            return refusal();
        }
        self.reached(Stage::Overdue).await;
        self.has_abandoned_requests.store(true, Ordering::Relaxed);
        let why = "the node is shutting down, and the request may have taken effect";
        failure(ErrorCode::UnknownOutcome, why)
    }
}

/// Admits the requests of one connection. Drop it once their responses are flushed.
pub(super) struct Admission<'a> {
    shutdown: &'a Shutdown,
    in_flight: Mutex<Option<InFlight<'a>>>,
}

impl<'a> Admission<'a> {
    pub(super) fn new(shutdown: &'a Shutdown) -> Self {
        Self { shutdown, in_flight: Mutex::new(None) }
    }

    /// Passes a request to `routes`, unless a shutdown refuses it or cuts it short.
    pub(super) async fn call(
        &self,
        routes: &Router,
        request: Request<Incoming>,
    ) -> Result<Response, !> {
        let is_received = Arc::new(AtomicBool::new(request.body().is_end_stream()));
        let mut response = match self.shutdown.admitted.enter() {
            None => refusal(),
            Some(in_flight) => {
                *self.in_flight.lock() = Some(in_flight);
                let request = request.map(|body| Upload { body, is_received: is_received.clone() });
                let handler = routes.clone().call(request);
                tokio::select! {
                    biased;
                    response = handler => response?,
                    response = self.shutdown.overdue(&is_received) => response,
                }
            }
        };
        // hyper closes a connection with an unread body, but would not tell the client.
        if self.shutdown.admitted.has_begun() || !is_received.load(Ordering::Relaxed) {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(response)
    }

    /// Waits until the connection must stop waiting for another request. One that does not hold up
    /// the drain may stay for as long as the port is open.
    pub(super) async fn keep_alive_ended(&self) {
        self.shutdown.reached(Stage::Draining).await;
        let stage = if self.in_flight.lock().is_some() { Stage::Draining } else { Stage::Closed };
        self.shutdown.linger_after(stage).await;
    }
}

fn refusal() -> Response {
    let why = "the node is shutting down; retry at another node";
    ([(RETRY_AFTER, "1")], failure(ErrorCode::Unavailable, why)).into_response()
}

/// A request's body, which records when the route has read all of it. Until then the request has
/// had no effect: see [`Routes`](super::Routes).
struct Upload {
    body: Incoming,
    is_received: Arc<AtomicBool>,
}

impl Body for Upload {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if frame.is_none() || self.body.is_end_stream() {
            self.is_received.store(true, Ordering::Relaxed);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, io};

    use axum::routing::{get, put};
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::{TcpListener, TcpStream},
    };

    use super::*;
    use crate::server::http::{Pages, serve};

    /// More than the buffers of two sockets hold.
    const LARGE_BYTES: usize = 64 << 20;
    const CONTINUE: &str = "HTTP/1.1 100 Continue\r\n\r\n";

    /// Serves a port, sends it a request, and waits for the start of the response.
    async fn begin(request: &str, start: &str) -> io::Result<(Arc<Pages>, TcpStream)> {
        let routes = Router::new()
            .route("/stuck", put(|_: Bytes| pending::<()>()))
            .route("/large", get(|| async { vec![0_u8; LARGE_BYTES] }));
        let pages = Arc::new(Pages::default());
        pages.add(routes);
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let mut client = TcpStream::connect(listener.local_addr()?).await?;
        tokio::spawn(serve(listener, None, pages.clone(), 1));
        client.write_all(request.as_bytes()).await?;
        let mut received = vec![0; start.len()];
        client.read_exact(&mut received).await?;
        assert_eq!(received, start.as_bytes());
        Ok((pages, client))
    }

    /// Sends the first of `length` bytes to a route that never responds, and lets a drain expire.
    /// Returns the response, and whether the port has drained.
    async fn expire_upload(length: usize) -> io::Result<(String, bool)> {
        let request = format!(
            "PUT /stuck HTTP/1.1\r\nexpect: 100-continue\r\ncontent-length: {length}\r\n\r\nx"
        );
        let (pages, mut client) = begin(&request, CONTINUE).await?;
        pages.shutdown.drain(Duration::ZERO).await;
        let mut response = String::new();
        client.read_to_string(&mut response).await?;
        assert!(response.contains("connection: close"), "{response}");
        drop(client);
        Ok((response, pages.shutdown.close().await))
    }

    #[tokio::test]
    async fn early_refusal_reaches_a_client_that_goes_on_sending_up_to_a_limit() -> io::Result<()> {
        let half = vec![0; MAX_DISCARDED_BYTES as usize / 2];
        for (length, start) in [("999999999", "HTTP/1.1 404"), ("many", "HTTP/1.1 400")] {
            let request = format!("PUT /missing HTTP/1.1\r\ncontent-length: {length}\r\n\r\n");
            let (_pages, mut client) = begin(&request, start).await?;
            client.write_all(&half).await?;
            let mut response = String::new();
            client.read_to_string(&mut response).await?;
            assert!(response.contains("connection: close"), "{response}");
            assert!(client.write_all(&half.repeat(4)).await.is_err());
        }
        Ok(())
    }

    #[tokio::test]
    async fn overdue_body_is_refused() -> io::Result<()> {
        let (response, drained) = expire_upload(2).await?;
        assert!(response.starts_with("HTTP/1.1 503") && drained, "{response}");
        Ok(())
    }

    #[tokio::test]
    async fn overdue_request_has_an_unknown_outcome_and_is_not_drained() -> io::Result<()> {
        let (response, drained) = expire_upload(1).await?;
        assert!(response.starts_with("HTTP/1.1 504") && !drained, "{response}");
        Ok(())
    }

    #[tokio::test]
    async fn port_is_drained_only_when_its_responses_are_flushed() -> io::Result<()> {
        let (pages, mut client) = begin("GET /large HTTP/1.1\r\n\r\n", "HTTP/1.1 200").await?;
        pages.shutdown.drain(Duration::ZERO).await;
        assert!(!pages.shutdown.close().await);
        assert!(copy(&mut client, &mut sink()).await? > LARGE_BYTES as u64);
        assert!(pages.shutdown.close().await);
        Ok(())
    }
}
