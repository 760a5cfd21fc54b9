//! HTTP bodies: limits, gzip, and memory accounting (rule G7).
//!
//! A body passes two stages, and waits for memory before each. It is first *received* as it was
//! sent, because a signature covers those bytes. Once its sender is authenticated it is *decoded*:
//! measured without allocating, and then inflated and handed to its route. Parsed JSON can take a
//! hundred times the size of its text, so the second reservation is based on that measurement.
//!
//! Each stage has its own pool, so a request never waits for a pool of which it holds a part.
//! Senders that are not authenticated yet have a separate pool and a short deadline, so they cannot
//! delay the others.
//!
//! A response can be far larger than its request, and stays in memory until the client has read it.
//! It counts against the second pool, but cannot wait for it. A read is refused instead. A write
//! has taken effect, so its response *overdraws* the pool, and further writes that return items are
//! refused before they start. Every shortage lets the node disconnect its slow readers.

use std::{
    io::{self, Read},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use axum::{
    body::{Body, BodyDataStream, Bytes, HttpBody, to_bytes},
    http::{Method, header::CONTENT_ENCODING, request::Parts},
    response::Response,
};
use cartwheel_client::service::LocalNode;
use flate2::bufread::MultiGzDecoder;
use futures::StreamExt;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use crate::error::{ApiError, Kind, Result};

/// The maximum size of a body, before and after inflating it. It is DynamoDB's limit for a batch.
const MAX_BYTES: usize = 16 << 20;
/// The maximum number of values in a JSON body.
const MAX_VALUES: usize = 1_000_000;
/// The maximum nesting of a JSON body. Each of an item's 32 levels takes two.
const MAX_DEPTH: usize = 100;

/// A body of this size is received or sent without a reservation, so that stalled clients cannot
/// block small requests. The connection limit bounds their total.
const SMALL_BYTES: usize = 16 << 10;
/// A body that needs this much memory is decoded without a reservation.
const SMALL_DECODED_BYTES: usize = 32 << 10;

/// The time in which an unauthenticated sender must deliver a small body, and again the rest of a
/// large one.
const UNKNOWN_SENDER_TIMEOUT: Duration = Duration::from_secs(15);
/// The same for an authenticated sender.
const KNOWN_SENDER_TIMEOUT: Duration = Duration::from_secs(50);

/// The interval at which a request that waits for memory reports the shortage.
const REPORT_EVERY: Duration = Duration::from_millis(500);

/// The copies of a body's text: as received, parsed, applied to an item, and encoded for the store.
const TEXT_COPIES: usize = 4;
/// The memory for a parsed JSON object: a B-tree node, which has room for eleven entries.
const OBJECT_BYTES: usize = 800;
/// The memory for any parsed JSON value, including spare capacity in the list that contains it.
const VALUE_BYTES: usize = 128;

/// The memory that a gateway has for the bodies of requests and responses.
#[derive(Debug)]
pub(crate) struct Bodies {
    from_unknown: Pool,
    from_known: Pool,
    decoded: Pool,
    /// The bytes of unsent responses for which `decoded` had no room.
    overdrawn: Arc<AtomicUsize>,
    unknown_sender_timeout: Duration,
}

/// Whether the sender of a body has been authenticated before the body is read.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Sender {
    Known,
    Unknown,
}

/// A body in memory.
pub(crate) struct Buffered {
    pub(crate) bytes: Bytes,
    /// Keep it for as long as the bytes, or anything parsed from them, are in use.
    pub(crate) reservation: Option<Reservation>,
}

/// Memory from a pool, which is returned when this is dropped.
pub(crate) struct Reservation {
    _permit: OwnedSemaphorePermit,
    _in_node_budget: Option<Box<dyn Send + Sync>>,
}

/// An extension of a response: its request has changed nothing, so an error may replace it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Refusable;

/// The memory of a response, which grows while its items are collected.
#[derive(Default)]
pub(crate) struct Collected {
    bytes: usize,
    reserved_bytes: usize,
    reservations: Vec<Reservation>,
}

/// Memory beyond the pool, which is counted until this is dropped.
struct Overdraft {
    bytes: usize,
    total: Arc<AtomicUsize>,
    _in_node_budget: Option<Box<dyn Send + Sync>>,
}

/// A response that has not been sent completely.
struct Unsent<M> {
    bytes: Bytes,
    _memory: M,
}

#[derive(Debug)]
struct Pool {
    /// One permit per byte.
    free: Arc<Semaphore>,
    bytes: usize,
    node: Option<Arc<dyn LocalNode>>,
}

/// The size and structure of a body, measured by writing the body to it. The counts are upper
/// bounds for what a parser builds, even from invalid JSON.
#[derive(Debug, Default)]
struct Shape {
    is_json: bool,
    bytes: usize,
    values: usize,
    objects: usize,
    depth: usize,
    max_depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl Bodies {
    /// Divides a budget among the pools. Reservations also count against the budget of `node`.
    pub(crate) fn new(budget_bytes: usize, node: Option<&Arc<dyn LocalNode>>) -> Self {
        let pool = |eighths: usize| {
            // A semaphore hands out at most u32::MAX permits at once.
            let bytes = (budget_bytes / 8 * eighths).min(u32::MAX as usize);
            Pool { free: Arc::new(Semaphore::new(bytes)), bytes, node: node.cloned() }
        };
        Self {
            from_unknown: pool(1),
            from_known: pool(1),
            decoded: pool(6),
            overdrawn: Arc::default(),
            unknown_sender_timeout: UNKNOWN_SENDER_TIMEOUT,
        }
    }

    /// Reads a body as it was sent.
    ///
    /// # Errors
    /// It is too large, or does not arrive in time.
    pub(crate) async fn receive(&self, body: Body, sender: Sender) -> Result<Buffered> {
        let (pool, time) = match sender {
            Sender::Known => (&self.from_known, KNOWN_SENDER_TIMEOUT),
            Sender::Unknown => (&self.from_unknown, self.unknown_sender_timeout),
        };
        let announced =
            body.size_hint().exact().map(|bytes| bytes.try_into().unwrap_or(usize::MAX));
        check_length(announced.unwrap_or(0))?;
        let mut chunks = body.into_data_stream();
        let mut bytes = Vec::new();
        let mut reservation = None;
        if !read_up_to(SMALL_BYTES, &mut chunks, &mut bytes, time).await? {
            let limit = announced.unwrap_or(MAX_BYTES.min(pool.bytes));
            reservation = Some(pool.reserve(limit).await?);
            bytes.reserve_exact(limit.saturating_sub(bytes.len()));
            if !read_up_to(limit, &mut chunks, &mut bytes, time).await? {
                return Err(too_long(limit));
            }
            bytes.shrink_to_fit();
        }
        Ok(Buffered { bytes: bytes.into(), reservation })
    }

    /// Inflates the body of an authenticated request, and reserves the memory to process it. The
    /// body of a `POST` is JSON on every route.
    ///
    /// # Errors
    /// Its encoding is invalid, or it exceeds a limit.
    pub(crate) async fn decode(&self, request: &Parts, body: Buffered) -> Result<Buffered> {
        let is_gzip = is_gzip(request)?;
        let mut shape = Shape { is_json: request.method == Method::POST, ..Shape::default() };
        if is_gzip {
            inflate(&body.bytes, &mut shape)?;
        } else {
            shape.measure(&body.bytes);
        }
        shape.check()?;
        let mut reservation = None;
        if shape.memory_bytes() > SMALL_DECODED_BYTES {
            let mut reserving = pin!(self.decoded.reserve(shape.memory_bytes()));
            while reservation.is_none() {
                match timeout(REPORT_EVERY, &mut reserving).await {
                    Ok(reserved) => reservation = Some(reserved?),
                    Err(_) => self.decoded.report_shortage(),
                }
            }
        }
        if !is_gzip {
            return Ok(Buffered { bytes: body.bytes, reservation });
        }
        let mut inflated = Vec::with_capacity(shape.bytes);
        inflate(&body.bytes, &mut inflated)?;
        Ok(Buffered { bytes: inflated.into(), reservation })
    }

    /// Returns the size at which a batch read leaves its remaining keys unprocessed.
    pub(crate) fn max_batch_bytes(&self) -> usize {
        MAX_BYTES.min(self.decoded.bytes / 4)
    }

    /// Adds `bytes` to the memory of a response.
    ///
    /// # Errors
    /// [`Kind::Overloaded`] if that memory is in use.
    pub(crate) fn collect(&self, collected: &mut Collected, bytes: usize) -> Result<()> {
        // On a small node, a response that exceeds the pool must still be possible.
        let total = (collected.bytes + bytes).min(self.decoded.bytes / 2);
        let missing = total - collected.reserved_bytes;
        if missing > SMALL_BYTES {
            let reservation = self.decoded.try_reserve(missing).ok_or_else(|| self.refuse())?;
            collected.reservations.push(reservation);
            collected.reserved_bytes = total;
        }
        collected.bytes = total;
        Ok(())
    }

    /// Admits a write whose response may contain an item.
    ///
    /// # Errors
    /// [`Kind::Overloaded`] while responses overdraw the pool by more than an eighth.
    pub(crate) fn admit_returning_write(&self) -> Result<()> {
        if self.overdrawn.load(Ordering::Relaxed) > self.decoded.bytes / 8 {
            return Err(self.refuse());
        }
        Ok(())
    }

    /// Counts the body of a response until it is dropped.
    ///
    /// # Errors
    /// [`Kind::Overloaded`] if the response is [`Refusable`] and the memory is in use.
    pub(crate) async fn respond(&self, response: Response) -> Result<Response> {
        if response.body().size_hint().lower() <= SMALL_BYTES as u64 {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        // Every route responds with a single buffer, which this does not copy.
        let bytes = to_bytes(body, usize::MAX).await.map_err(|_| ApiError::bug())?;
        let mut collected = Collected::default();
        let counted = match self.collect(&mut collected, bytes.len()) {
            Ok(()) => Bytes::from_owner(Unsent { bytes, _memory: collected }),
            Err(error) if head.extensions.get::<Refusable>().is_some() => return Err(error),
            Err(_) => Bytes::from_owner(Unsent { _memory: self.overdraw(bytes.len()), bytes }),
        };
        Ok(Response::from_parts(head, counted.into()))
    }

    fn overdraw(&self, bytes: usize) -> Overdraft {
        self.overdrawn.fetch_add(bytes, Ordering::Relaxed);
        let counted = self.decoded.node.as_ref().and_then(|node| node.count_body(bytes));
        Overdraft { bytes, total: self.overdrawn.clone(), _in_node_budget: counted }
    }

    /// Reports a shortage, and returns the error for the client.
    fn refuse(&self) -> ApiError {
        self.decoded.report_shortage();
        let why = "the node has no memory for this response now; retry, or raise its --memory";
        ApiError::new(Kind::Overloaded, why)
    }
}

impl Drop for Overdraft {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl<M> AsRef<[u8]> for Unsent<M> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Pool {
    /// Waits until `bytes` are free, and reserves them.
    async fn reserve(&self, bytes: usize) -> Result<Reservation> {
        let permits =
            u32::try_from(bytes).ok().filter(|_| bytes <= self.bytes).ok_or_else(|| {
                ApiError::invalid(format!(
                    "the request needs {bytes} bytes of memory, and this node allows {}; send a \
                 smaller request, or raise the node's --memory",
                    self.bytes
                ))
            })?;
        let permit = self.free.clone().acquire_many_owned(permits).await;
        Ok(self.count(permit.expect("the semaphore is never closed")))
    }

    /// Reserves `bytes` if they are free now.
    fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        let permit = self.free.clone().try_acquire_many_owned(bytes.try_into().ok()?);
        permit.ok().map(|permit| self.count(permit))
    }

    fn report_shortage(&self) {
        if let Some(node) = &self.node {
            node.report_memory_shortage();
        }
    }

    fn count(&self, permit: OwnedSemaphorePermit) -> Reservation {
        let counted = self.node.as_ref().and_then(|node| node.count_body(permit.num_permits()));
        Reservation { _permit: permit, _in_node_budget: counted }
    }
}

impl Shape {
    fn measure(&mut self, text: &[u8]) {
        self.bytes += text.len();
        if !self.is_json {
            return;
        }
        for byte in text {
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'"' => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string => self.is_escaped = *byte == b'\\',
                b',' => self.values += 1,
                b'{' | b'[' => {
                    self.values += 1;
                    self.objects += usize::from(*byte == b'{');
                    self.depth += 1;
                    self.max_depth = self.max_depth.max(self.depth);
                }
                b'}' | b']' => self.depth = self.depth.saturating_sub(1),
                _ => {}
            }
        }
    }

    fn check(&self) -> Result<()> {
        check_length(self.bytes)?;
        if self.values > MAX_VALUES {
            let why = format!("a request has at most {MAX_VALUES} JSON values");
            return Err(ApiError::invalid(why));
        }
        if self.max_depth > MAX_DEPTH {
            let why = format!("a request has at most {MAX_DEPTH} levels of JSON nesting");
            return Err(ApiError::invalid(why));
        }
        Ok(())
    }

    /// Estimates the memory that processing the body takes.
    fn memory_bytes(&self) -> usize {
        self.bytes * TEXT_COPIES + self.objects * OBJECT_BYTES + self.values * VALUE_BYTES
    }
}

impl io::Write for Shape {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        self.measure(text);
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Appends chunks to `bytes`. Returns true at the end of the body, and false once it exceeds
/// `limit`.
async fn read_up_to(
    limit: usize,
    chunks: &mut BodyDataStream,
    bytes: &mut Vec<u8>,
    time: Duration,
) -> Result<bool> {
    let read = async {
        while bytes.len() <= limit {
            let Some(chunk) = chunks.next().await else { return Ok(true) };
            let unreadable = |error| ApiError::invalid(format!("cannot read the body: {error}"));
            bytes.extend_from_slice(&chunk.map_err(unreadable)?);
        }
        Ok(false)
    };
    timeout(time, read).await.unwrap_or_else(|_| {
        Err(ApiError::new(Kind::Timeout, format!("the body did not arrive within {time:?}")))
    })
}

fn is_gzip(request: &Parts) -> Result<bool> {
    let mut encodings = request.headers.get_all(CONTENT_ENCODING).iter();
    let encoding = encodings.next().map_or(&b"identity"[..], |encoding| encoding.as_bytes());
    let is_gzip = encoding.eq_ignore_ascii_case(b"gzip");
    if encodings.next().is_none() && (is_gzip || encoding.eq_ignore_ascii_case(b"identity")) {
        return Ok(is_gzip);
    }
    Err(ApiError::invalid("Content-Encoding: expected gzip or identity"))
}

/// Inflates a body into `output`, but stops one byte after [`MAX_BYTES`].
fn inflate(body: &[u8], output: &mut impl io::Write) -> Result<()> {
    let mut inflated = MultiGzDecoder::new(body).take(MAX_BYTES as u64 + 1);
    match io::copy(&mut inflated, output) {
        Ok(_) => Ok(()),
        Err(error) => Err(ApiError::invalid(format!("the body is not valid gzip: {error}"))),
    }
}

fn check_length(bytes: usize) -> Result<()> {
    if bytes > MAX_BYTES { Err(too_long(MAX_BYTES)) } else { Ok(()) }
}

fn too_long(limit: usize) -> ApiError {
    ApiError::invalid(format!("a request has at most {limit} bytes"))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use axum::{Extension, http::Request, response::IntoResponse};
    use flate2::{Compression, write::GzEncoder};
    use futures::{FutureExt, stream};

    use super::*;

    const MIB: usize = 1 << 20;

    fn gzip(text: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(text).expect("writes to memory");
        encoder.finish().expect("writes to memory")
    }

    /// Returns a list of small objects, the JSON that grows most when it is parsed.
    fn swelling(objects: usize) -> Vec<u8> {
        format!("[{}0]", r#"{"":0},"#.repeat(objects)).into_bytes()
    }

    async fn post(bodies: &Bodies, encoding: &str, body: Vec<u8>) -> Result<Buffered> {
        let request = Request::post("/").header(CONTENT_ENCODING, encoding).body(());
        let (request, ()) = request.expect("a request").into_parts();
        let received = bodies.receive(body.into(), Sender::Known).await?;
        bodies.decode(&request, received).await
    }

    /// Returns a body without a length, which sends `bytes` and then stalls.
    fn stalled(bytes: usize) -> Body {
        let first = stream::iter([io::Result::Ok(vec![b' '; bytes])]);
        Body::from_stream(first.chain(stream::pending()))
    }

    #[tokio::test]
    async fn body_beyond_a_limit_is_refused_before_it_is_parsed() {
        let bodies = Bodies::new(64 * MIB, None);
        let bomb = gzip(&vec![b' '; MIB]).repeat(1_000);
        for (encoding, body, why) in [
            ("identity", swelling(500_001), "at most 1000000 JSON values"),
            ("identity", swelling(50_000), "--memory"),
            ("gzip", gzip(&swelling(50_000)), "--memory"),
            ("identity", b"[".repeat(101), "at most 100 levels"),
            ("gzip", bomb, "at most 16777216 bytes"),
            ("gzip", b"{}".to_vec(), "not valid gzip"),
            ("br", b"{}".to_vec(), "expected gzip"),
        ] {
            let error = post(&bodies, encoding, body).await.err().expect(why);
            assert!(error.message.contains(why), "{error}");
        }
    }

    #[tokio::test]
    async fn punctuation_in_strings_is_not_structure() {
        let text = format!(r#"["\\", "\"{}"]"#, "[{,".repeat(1_000)).into_bytes();
        let body = post(&Bodies::new(MIB, None), "gzip", gzip(&text)).await.expect("a flat list");
        assert_eq!(body.bytes, text);
        assert!(body.reservation.is_none());
    }

    #[tokio::test]
    async fn parsed_size_is_reserved_until_the_request_ends() {
        let bodies = Bodies::new(16 * MIB, None);
        // This is 70 KB of text, and more than half of the pool once parsed.
        let first = post(&bodies, "identity", swelling(10_000)).await.expect("it fits");
        let mut second = post(&bodies, "identity", swelling(10_000)).boxed();
        assert!((&mut second).now_or_never().is_none(), "it waits for memory");
        assert!(post(&bodies, "identity", b"{}".to_vec()).now_or_never().is_some());
        drop(first);
        assert!(second.await.is_ok());
    }

    #[test]
    fn unread_responses_are_limited_by_the_budget() {
        let bodies = Bodies::new(8 * MIB, None);
        let respond = |bytes| {
            let response = (Extension(Refusable), " ".repeat(bytes)).into_response();
            let result = bodies.respond(response).now_or_never().expect("it never waits");
            result.map_err(|error| error.kind)
        };
        let unread: Vec<_> = (0..6).map(|_| respond(MIB).expect("it fits")).collect();
        assert_eq!(respond(MIB).err(), Some(Kind::Overloaded));
        assert!(respond(SMALL_BYTES).is_ok());
        drop(unread);
        assert!(respond(9 * MIB).is_ok());
    }

    #[tokio::test]
    async fn write_is_refused_before_it_starts_and_never_afterwards() {
        let bodies = Bodies::new(8 * MIB, None);
        let mut unread = Vec::new();
        for _ in 0..7 {
            assert!(bodies.admit_returning_write().is_ok());
            unread.push(bodies.respond(" ".repeat(MIB).into_response()).await.expect("a write"));
        }
        assert!(bodies.admit_returning_write().is_err());
        drop(unread);
        assert!(bodies.admit_returning_write().is_ok());
    }

    #[test]
    fn small_items_count_while_they_are_collected() {
        let bodies = Bodies::new(8 * MIB, None);
        let collect = || {
            let mut collected = Collected::default();
            (0..2_500).try_for_each(|_| bodies.collect(&mut collected, 1_000)).map(|()| collected)
        };
        let results = [collect(), collect(), collect()];
        assert_eq!(results.map(|result| result.is_ok()), [true, true, false]);
        assert!(collect().is_ok());
    }

    #[tokio::test]
    async fn stalled_unknown_sender_delays_no_known_one_and_times_out() {
        let unknown_sender_timeout = Duration::from_millis(1);
        let bodies = Bodies { unknown_sender_timeout, ..Bodies::new(8 * MIB, None) };
        let mut unknown = bodies.receive(stalled(2 * SMALL_BYTES), Sender::Unknown).boxed();
        assert!((&mut unknown).now_or_never().is_none());
        assert_eq!(bodies.from_unknown.free.available_permits(), 0);
        let known = bodies.receive(vec![0; MIB].into(), Sender::Known).now_or_never();
        assert!(known.is_some_and(|body| body.is_ok()));
        assert_eq!(unknown.await.err().map(|error| error.kind), Some(Kind::Timeout));

        let endless = bodies.receive(stalled(MIB + 1), Sender::Unknown).await;
        assert_eq!(endless.err(), Some(too_long(MIB)));
    }
}
