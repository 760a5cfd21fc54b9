//! HTTP port: serves `/health`, `/ready`, `/metrics`, and the routes that the caller adds, such as
//! the HTTP API. Connections, header size and request time are bounded.

mod counters;
pub(crate) mod local;
mod shutdown;

use std::{
    future::poll_fn,
    net::SocketAddr,
    path::PathBuf,
    pin::pin,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use axum::{
    BoxError, Extension, Router,
    extract::{Request, State},
    http::{
        Method, StatusCode,
        header::{ALLOW, CONTENT_TYPE, RETRY_AFTER},
    },
    response::{IntoResponse, Response},
    routing::get,
};
use cartwheel_rpc::{
    connect::set_options,
    error_code::ErrorCode,
    pool::{Caller, CancellationToken},
    service::{LocalNode, TokenReport},
    tls::Tls,
};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use metrics::{counter, gauge};
use parking_lot::Mutex;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::watch,
    time::{Instant, sleep_until, timeout},
};

use self::shutdown::{Admission, Shutdown, Stage};
use super::{
    Counter, NodeHandle, NodeService, certificate,
    connections::{Connection, Connections},
    handle::VERSION,
    slow_readers,
};
use crate::{
    load::{
        memory::Part,
        space::{Measured, STALL},
        throttle::Foreground,
    },
    metrics::recorder,
    sync::lend::{lend, poll_as_owner},
    system::{descriptors::Descriptors, log},
};

/// Interval at which buffered samples are drained into histograms, even without a scrape.
const UPKEEP_EVERY: Duration = Duration::from_secs(5);

/// Maximum number of connections above the limit.
const MAX_SPARE: usize = 256;
/// Timeout for reading request headers, and for idle keep-alive connections.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for receiving a request's body and producing its response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Minimum time that a client gets to read a response and start its next request.
const RESPONSE_READ_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum size of a request's headers, in bytes.
const HEADER_BYTES: usize = 32 << 10;

/// Starts the HTTP API of a node, and returns its routes and its report on the token file. A
/// route must have no effect before it has read the whole body, because a shutdown answers 503
/// until then.
pub type Routes = Arc<dyn Fn(Site) -> (Router, watch::Receiver<TokenReport>) + Send + Sync>;

/// The node's settings and handles that are passed to [`Routes`].
#[derive(Debug)]
pub struct Site {
    /// Address at which the node serves clients.
    pub address: SocketAddr,
    /// In-process access to the node.
    pub local: Arc<dyn LocalNode>,
    /// The certificate that the routes use to connect to nodes.
    pub tls: Option<Tls>,
    /// Whether the HTTP port is on loopback.
    pub is_local: bool,
    /// Whether requests must authenticate with an access token.
    pub needs_tokens: bool,
    /// The file of access tokens.
    pub token_file: Option<PathBuf>,
    /// The part of the memory budget that request bodies may use, in bytes.
    pub body_budget_bytes: usize,
    /// The node's protected endpoints (`/metrics`), which the returned routes must include.
    pub pages: Router,
}

/// Shared state of the HTTP endpoints: the running node, or the reason why it is not serving yet.
#[derive(Default)]
pub(crate) struct Pages {
    serving: OnceLock<(Arc<NodeHandle>, Counter)>,
    wait_reason: Mutex<String>,
    /// Additional routes, installed during startup.
    routes: OnceLock<Router>,
    pub(crate) shutdown: Shutdown,
}

impl Pages {
    /// Sets the reason that the endpoints report while the node is not serving yet.
    pub(crate) fn wait_for(&self, why: String) {
        *self.wait_reason.lock() = why;
    }

    /// Installs the routes for all paths other than `/health` and `/ready`.
    pub(crate) fn add(&self, routes: Router) {
        let is_first = self.routes.set(routes).is_ok();
        assert!(is_first, "routes are added once");
    }

    /// Attaches the running node to the endpoints.
    pub(crate) fn serve(&self, node: Arc<NodeHandle>, server: Counter) {
        let is_first = self.serving.set((node, server)).is_ok();
        assert!(is_first, "a node begins to serve once");
    }

    /// Returns the node and its server's counters, or `None` during startup.
    pub(crate) fn serving(&self) -> Option<&(Arc<NodeHandle>, Counter)> {
        self.serving.get()
    }

    /// Returns the response of a node that is not serving yet: `status` with the reason for the
    /// wait, or 503 if no reason has been set.
    fn waiting(&self, status: StatusCode) -> (StatusCode, String) {
        let why = self.wait_reason.lock();
        if why.is_empty() {
            return (StatusCode::SERVICE_UNAVAILABLE, "the node is starting\n".to_owned());
        }
        (status, format!("{why}\n"))
    }
}

/// Returns the endpoints that may require authentication. They are installed in `pages`, so a
/// strong reference would leak the node and its store's lock.
pub(crate) fn private(pages: &Arc<Pages>) -> Router {
    Router::new().route("/metrics", get(metrics_page)).with_state(Arc::downgrade(pages))
}

/// Serves HTTP, or HTTPS if `tls` is set, until a shutdown closes the port. Clients can keep
/// `limit` connections open without being evicted.
pub(crate) async fn serve(
    listener: TcpListener,
    tls: Option<Tls>,
    pages: Arc<Pages>,
    limit: usize,
) {
    let spare = Descriptors::of_process().spare_connections().min(MAX_SPARE);
    let max_pause = REQUEST_TIMEOUT + RESPONSE_READ_TIMEOUT;
    let serve = |stream, from: SocketAddr, connection| {
        let tls = tls.clone();
        let pages = pages.clone();
        let open = pages.shutdown.track_connection();
        lend(async move {
            let _open = open;
            if let Err(error) = serve_connection(stream, tls, &pages, &connection, max_pause).await
            {
                tracing::debug!(%from, %error, "an HTTP connection ended");
            }
        })
    };
    let connections = Connections::new("http", limit, spare);
    tokio::select! {
        never = connections.accept(&listener, serve) => match never {},
        () = pages.shutdown.reached(Stage::Closed) => {}
    }
}

/// Serves a connection until it ends, or no request has begun for `max_pause`. That also frees the
/// response of a client that has stopped reading.
async fn serve_connection(
    stream: TcpStream,
    tls: Option<Tls>,
    pages: &Pages,
    connection: &Connection,
    max_pause: Duration,
) -> Result<(), BoxError> {
    set_options(&stream)?;
    let source = stream.peer_addr()?.ip().into();
    let caller = Caller { source, disconnect: CancellationToken::new() };
    let stream = match tls {
        Some(tls) => timeout(HEADER_TIMEOUT, tls.accept_anonymous(stream)).await??,
        None => stream.into(),
    };

    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT).max_buf_size(HEADER_BYTES);

    let request_began = Mutex::new(Instant::now());
    let began = || request_began.lock();
    let admission = Admission::new(&pages.shutdown);
    let service = service_fn(|mut request: Request<Incoming>| {
        *began() = Instant::now();
        request.extensions_mut().insert(caller.clone());
        counters::count(request, |request| route(pages, connection, &admission, request))
    });
    let deadline = || *began() + max_pause;
    let stalled = async {
        while Instant::now() < deadline() {
            sleep_until(deadline()).await;
        }
    };

    let (mut stream, watchdog) = slow_readers::watch(stream);
    let memory = || pages.serving().map(|(node, _)| node.memory());
    let served = async {
        let mut serving = pin!(http.serve_connection(TokioIo::new(&mut stream), service));
        tokio::select! {
            biased;
            served = &mut serving => return served,
            () = admission.keep_alive_ended() => serving.as_mut().graceful_shutdown(),
        }
        serving.await
    };

    let served = tokio::select! {
        biased;
        served = served => served,
        () = watchdog.evicted(memory) => return Err("the client reads too slowly".into()),
        () = caller.disconnect.cancelled() => {
            counter!("cartwheel_slow_readers_closed_total").increment(1);
            return Err("another client needs the memory of an unread response".into());
        }
        () = stalled => return Err("the client has stalled".into()),
    };

    drop(admission);
    // hyper itself responds to a request that it cannot parse.
    if served.as_ref().err().is_none_or(hyper::Error::is_parse) {
        pages.shutdown.close_in_stages(stream).await;
    }
    Ok(served?)
}

/// Dispatches a request with a timeout, because its body may never arrive.
async fn route(
    pages: &Pages,
    connection: &Connection,
    admission: &Admission<'_>,
    request: Request<Incoming>,
) -> Result<Response, !> {
    connection.begin_request();
    // A shard that writes a response may find a pipelined request buffered, and handlers may block.
    poll_fn(poll_as_owner).await;
    let probe = match request.uri().path() {
        "/health" => Some(health_page(pages)),
        "/ready" => Some(ready_page(pages)),
        _ => None,
    };
    if let Some(page) = probe {
        connection.end_request(false);
        // HAProxy's health checks use OPTIONS.
        if ![Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method()) {
            let refusal = failure(ErrorCode::MethodNotAllowed, "a probe takes GET, HEAD, OPTIONS");
            return Ok(([(ALLOW, "GET,HEAD,OPTIONS")], refusal).into_response());
        }
        return Ok(page.into_response());
    }
    let Some(routes) = pages.routes.get() else {
        let why = "the node does not serve this route yet; /ready says why";
        return Ok(([(RETRY_AFTER, "1")], failure(ErrorCode::Unavailable, why)).into_response());
    };
    let result = timeout(REQUEST_TIMEOUT, admission.call(routes, request)).await;
    let why = "the request took too long, and may have taken effect";
    let response = result.unwrap_or_else(|_| Ok(failure(ErrorCode::UnknownOutcome, why)))?;
    connection.end_request(response.status().is_success() || response.status().is_redirection());
    Ok(response)
}

/// Returns an error in the format of the HTTP API. `message` must need no escaping in JSON.
fn failure(code: ErrorCode, message: &'static str) -> Response {
    let status = StatusCode::from_u16(code.status()).expect("every code has a valid status");
    let body = format!("{{\"code\":\"{}\",\"error\":\"{message}\"}}\n", code.name());
    (status, [(CONTENT_TYPE, "application/json")], Extension(code), body).into_response()
}

/// Periodically drains the metrics recorder's sample buffers.
pub(crate) async fn upkeep() {
    let mut ticks = tokio::time::interval(UPKEEP_EVERY);
    while let Some(recorder) = recorder() {
        ticks.tick().await;
        recorder.run_upkeep();
    }
}

async fn metrics_page(State(pages): State<Weak<Pages>>) -> (StatusCode, String) {
    let Some(pages) = pages.upgrade() else {
        return (StatusCode::SERVICE_UNAVAILABLE, "the node has stopped\n".to_owned());
    };
    let Some((node, server)) = pages.serving.get() else {
        return pages.waiting(StatusCode::SERVICE_UNAVAILABLE);
    };
    let Some(recorder) = recorder() else {
        let why = "this process records its metrics elsewhere\n".to_owned();
        return (StatusCode::NOT_FOUND, why);
    };

    // These values are sampled at each scrape instead of being recorded when they change.
    gauge!("cartwheel_build_info", "version" => VERSION).set(1.0);
    gauge!("cartwheel_hints").set(node.hints() as f64);
    if let Some(view) = node.snapshot().view.as_deref() {
        let newest = view.next().unwrap_or(view.layout());
        gauge!("cartwheel_members").set(newest.members().len() as f64);
        gauge!("cartwheel_layout").set(newest.number() as f64);
    }
    if let Some(tls) = &node.tls {
        certificate::export(tls);
    }
    if let Some(tokens) = &node.tokens {
        let expiry_s = tokens.borrow().next_expiry_s.unwrap_or(0);
        gauge!("cartwheel_token_expiry_timestamp_seconds").set(expiry_s as f64);
    }
    gauge!("cartwheel_problems").set(node.problems().len() as f64);
    gauge!("cartwheel_unreachable_members").set(node.unreachable_members() as f64);
    gauge!("cartwheel_pending").set(node.pending() as f64);
    gauge!("cartwheel_tree_partitions_left").set(node.trees_left() as f64);
    gauge!("cartwheel_most_clock_entries").set(node.clock_entries() as f64);

    let seen = server.counts();
    gauge!("cartwheel_connections").set(seen.connections as f64);
    counter!("cartwheel_connections_refused_total").absolute(seen.refused_connections);
    counter!("cartwheel_log_lines_dropped_total").absolute(log::dropped_lines());
    counter!("cartwheel_undecodable_total").absolute(seen.undecodable);
    let overloaded = seen.overloaded_requests + node.router.overloaded();
    counter!("cartwheel_overloaded_requests_total").absolute(overloaded);
    counter!("cartwheel_shared_additions_total").absolute(node.shared_additions());
    counter!("cartwheel_overloaded_batches_total").absolute(seen.overloaded_batches);

    if let Ok(bytes) = node.engine().size_bytes() {
        gauge!("cartwheel_store_bytes").set(bytes as f64);
    }
    gauge!("cartwheel_store_reclaimable_bytes").set(node.engine().reclaimable_bytes() as f64);
    let space @ Measured { free_bytes, reserve_bytes, .. } = node.space.measured();
    gauge!("cartwheel_free_bytes").set(free_bytes as f64);
    gauge!("cartwheel_free_space_reserve_bytes").set(reserve_bytes as f64);
    gauge!("cartwheel_commit_running_seconds").set(node.space.commit_age().as_secs_f64());
    gauge!("cartwheel_short_of_space").set(f64::from(u8::from(space.is_short())));

    let memory = node.router.memory();
    gauge!("cartwheel_memory_budget_bytes").set(memory.budget_bytes() as f64);
    gauge!("cartwheel_memory_waiting_limit_bytes").set(memory.waiting_limit() as f64);
    gauge!("cartwheel_memory_bytes", "part" => "cache").set(memory.cache_bytes() as f64);
    for (part, name) in Part::ALL {
        let waiting = memory.part(part).in_use();
        gauge!("cartwheel_memory_bytes", "part" => name).set(waiting as f64);
    }

    let stats = node.throttle.stats();
    gauge!("cartwheel_background_allowance").set(stats.allowance);
    counter!("cartwheel_background_pages_total").absolute(stats.pages);
    counter!("cartwheel_background_pages_held_total").absolute(stats.held);
    for ((_, kind), latency) in Foreground::ALL.iter().zip(stats.latencies) {
        gauge!("cartwheel_foreground_seconds", "kind" => *kind).set(latency.recent_us / 1e6);
        gauge!("cartwheel_foreground_usual_seconds", "kind" => *kind)
            .set(latency.baseline_us / 1e6);
    }

    (StatusCode::OK, recorder.render())
}

/// Liveness: 200 while the process and its disk work. A node that waits, joins or drains is alive,
/// because a restart would only delay it.
fn health_page(pages: &Pages) -> (StatusCode, String) {
    let Some((node, _)) = pages.serving.get() else { return pages.waiting(StatusCode::OK) };
    match (unhealthy_reason(node.is_draining(), node.space.commit_age()), node.readiness()) {
        (Some(why), _) => probe_page(node, StatusCode::SERVICE_UNAVAILABLE, why),
        (None, Err(why)) => probe_page(node, StatusCode::OK, &why),
        (None, Ok(())) => probe_page(node, StatusCode::OK, "serves"),
    }
}

/// Readiness: 200 while the node is alive and passes [`NodeHandle::readiness`].
fn ready_page(pages: &Pages) -> (StatusCode, String) {
    let unready = StatusCode::SERVICE_UNAVAILABLE;
    let Some((node, _)) = pages.serving.get() else { return pages.waiting(unready) };
    match (unhealthy_reason(node.is_draining(), node.space.commit_age()), node.readiness()) {
        (Some(why), _) => probe_page(node, unready, why),
        (None, Err(why)) => probe_page(node, unready, &why),
        (None, Ok(())) => probe_page(node, StatusCode::OK, "is ready"),
    }
}

fn probe_page(node: &NodeHandle, status: StatusCode, text: &str) -> (StatusCode, String) {
    (status, format!("{} {} {text}\n", node.name(), node.id()))
}

/// Reason why the node is unhealthy, if it is.
fn unhealthy_reason(is_shutting_down: bool, commit_age: Duration) -> Option<&'static str> {
    if is_shutting_down {
        return Some("is shutting down");
    }
    (commit_age >= STALL).then_some("has a stalled disk: a commit hangs")
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::AsyncWriteExt,
        runtime::Handle,
        sync::{mpsc, oneshot},
    };

    use super::*;
    use crate::sync::lend::{borrow, is_borrower};

    #[tokio::test]
    async fn borrower_leaves_a_pipelined_request_to_the_owner() -> Result<(), BoxError> {
        let (sender, mut started) = mpsc::unbounded_channel();
        let handler = move || {
            let (reply, replied) = oneshot::channel::<()>();
            sender.send((is_borrower(), reply)).expect("the test listens");
            async { replied.await.expect("it is sent") }
        };
        let pages = Arc::new(Pages::default());
        pages.add(Router::new().route("/", get(handler)));
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let mut client = TcpStream::connect(listener.local_addr()?).await?;
        tokio::spawn(serve(listener, None, pages, 1));
        client.write_all(&b"GET / HTTP/1.1\r\n\r\n".repeat(2)).await?;
        for _ in 0..2 {
            let (is_borrowed, reply) =
                timeout(HEADER_TIMEOUT, started.recv()).await?.ok_or("closed")?;
            assert!(!is_borrowed, "a handler starts on a shard's thread");
            borrow(&Handle::current(), || reply.send(()).expect("it is awaited"));
        }
        Ok(())
    }

    #[tokio::test]
    async fn established_connection_that_makes_no_progress_is_closed() -> Result<(), BoxError> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let _client = TcpStream::connect(listener.local_addr()?).await?;
        let (sender, mut accepted) = mpsc::unbounded_channel();
        let pass_on = |stream, _, connection| {
            assert!(sender.send((stream, connection)).is_ok());
            async {}
        };
        let connections = Connections::new("http", 1, 1);
        let (stream, connection) = tokio::select! {
            never = connections.accept(&listener, pass_on) => match never {},
            accepted = accepted.recv() => accepted.expect("a connection"),
        };
        connection.end_request(true);
        let pages = Pages::default();
        let served = serve_connection(stream, None, &pages, &connection, Duration::ZERO).await;
        assert_eq!(served.expect_err("it is closed").to_string(), "the client has stalled");
        Ok(())
    }

    #[test]
    fn node_with_stalled_disk_is_unhealthy() {
        assert_eq!(unhealthy_reason(false, Duration::ZERO), None);
        assert_eq!(unhealthy_reason(false, STALL - Duration::from_nanos(1)), None);
        assert!(unhealthy_reason(false, STALL).is_some_and(|why| why.contains("a commit hangs")));
        assert!(unhealthy_reason(true, STALL).is_some_and(|why| why.contains("down")));
    }
}
