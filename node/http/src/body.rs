//! HTTP bodies: limits and memory accounting (rule O4).
//!
//! A request's body waits for memory twice: to be *received*, and then to be *processed*. Each
//! stage has its own pool, so clients that stall while sending cannot take the memory of those that
//! have finished, and a request never waits for a pool of which it holds a part.
//!
//! A response can be far larger than its request, and stays in memory until the client has read it.
//! It counts against the second pool, but cannot wait for it, so a read is refused instead. A write
//! has taken effect, so its response is always sent, and then counts against the node's budget
//! alone. Every shortage lets the node disconnect its slow readers.

use std::{pin::pin, sync::Arc, time::Duration};

use axum::{
    body::{Body, BodyDataStream, Bytes, HttpBody, to_bytes},
    http::{Method, header::CONTENT_ENCODING, request::Parts},
    response::Response,
};
use cartwheel_client::{ErrorCode, MAX_VALUE, service::LocalNode};
use futures::StreamExt;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use crate::response::{Failure, Refusable, bad_request};

/// The maximum size of a JSON body. It has room for a change that removes 2,048 ids and makes 1,000
/// additions with 800 bytes of SKU and attributes each.
const MAX_JSON_BYTES: usize = 1 << 20;
/// A body of this size is received or sent without a reservation, so that stalled clients cannot
/// block small requests. The connection limit bounds their total.
const SMALL_BYTES: usize = 16 << 10;
/// The time in which a client must deliver a small body, and again the rest of a large one.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(50);
/// The interval at which a request that waits for memory reports the shortage.
const REPORT_EVERY: Duration = Duration::from_millis(500);
/// The copies of a body while it is processed: as received, in the request to the store, and
/// encoded for an attempt and its hedge.
const COPIES: usize = 4;

/// The memory for the bodies of requests and responses.
#[derive(Debug)]
pub(crate) struct Bodies {
    receiving: Pool,
    processing: Pool,
    receive_timeout: Duration,
}

/// The body of a request, in memory.
pub(crate) struct Buffered {
    pub(crate) bytes: Bytes,
    /// Keep it for as long as the bytes, or anything made from them, are in use.
    pub(crate) reservation: Option<Reservation>,
}

/// Memory that is counted until this is dropped.
pub(crate) struct Reservation {
    _in_pool: Option<OwnedSemaphorePermit>,
    _in_node_budget: Option<Box<dyn Send + Sync>>,
}

/// A response that has not been sent completely.
struct Unsent {
    bytes: Bytes,
    _memory: Reservation,
}

#[derive(Debug)]
struct Pool {
    /// One permit per byte.
    free: Arc<Semaphore>,
    /// The most permits that one body takes. On a small node, a response that exceeds the pool must
    /// still be possible.
    max_permits: u32,
    node: Option<Arc<dyn LocalNode>>,
}

impl Bodies {
    /// Divides a budget among the pools. Reservations also count against the budget of `node`.
    pub(crate) fn new(budget_bytes: usize, node: Option<&Arc<dyn LocalNode>>) -> Self {
        let pool = |bytes: usize| Pool {
            free: Arc::new(Semaphore::new(bytes)),
            max_permits: u32::try_from(bytes / 2).unwrap_or(u32::MAX),
            node: node.cloned(),
        };
        let quarter = budget_bytes / 4;
        let receive_timeout = RECEIVE_TIMEOUT;
        Self { receiving: pool(quarter), processing: pool(3 * quarter), receive_timeout }
    }

    /// Reads the body of a request, and reserves the memory to process it. The body of a `POST` is
    /// JSON on every route.
    ///
    /// # Errors
    /// It is compressed or too large, or does not arrive in time.
    pub(crate) async fn receive(&self, head: &Parts, body: Body) -> Result<Buffered, Failure> {
        let mut encodings = head.headers.get_all(CONTENT_ENCODING).iter();
        if !encodings.all(|encoding| encoding.as_bytes().eq_ignore_ascii_case(b"identity")) {
            let why = "Content-Encoding is not supported; send the body as it is";
            return Err(Failure::new(ErrorCode::UnsupportedMediaType, why));
        }

        let max_bytes = match head.method {
            Method::PUT => MAX_VALUE,
            Method::POST => MAX_JSON_BYTES,
            _ => SMALL_BYTES,
        };
        let too_long = || {
            let why = format!("the body may have at most {max_bytes} bytes");
            Failure::new(ErrorCode::BodyTooLarge, why)
        };
        let limit = match body.size_hint().exact() {
            Some(announced) if announced > max_bytes as u64 => return Err(too_long()),
            Some(announced) => announced as usize,
            None => max_bytes,
        };

        // A small body needs no reservation, so it never waits behind large ones.
        let mut chunks = body.into_data_stream();
        let mut bytes = Vec::new();
        if self.read_up_to(SMALL_BYTES, &mut chunks, &mut bytes).await? {
            return Ok(Buffered { bytes: bytes.into(), reservation: None });
        }

        let _receiving = self.receiving.reserve(limit).await;
        bytes.reserve_exact(limit.saturating_sub(bytes.len()));
        if !self.read_up_to(limit, &mut chunks, &mut bytes).await? {
            return Err(too_long());
        }
        bytes.shrink_to_fit();

        let mut reserving = pin!(self.processing.reserve(COPIES * bytes.len()));
        loop {
            match timeout(REPORT_EVERY, &mut reserving).await {
                Ok(held) => return Ok(Buffered { bytes: bytes.into(), reservation: Some(held) }),
                Err(_) => self.processing.report_shortage(),
            }
        }
    }

    /// Counts the body of a response until it is dropped.
    ///
    /// # Errors
    /// The response is [`Refusable`], and the memory is in use.
    pub(crate) async fn respond(&self, response: Response) -> Result<Response, Failure> {
        if response.body().size_hint().lower() <= SMALL_BYTES as u64 {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        // Every route responds with a single buffer, which this does not copy.
        let bytes = to_bytes(body, usize::MAX).await.expect("a buffer can be read");
        let pool = &self.processing;
        let permit = pool.free.clone().try_acquire_many_owned(pool.permits(bytes.len())).ok();
        if permit.is_none() {
            pool.report_shortage();
            if head.extensions.get::<Refusable>().is_some() {
                let why = "the node has no memory for this response now; retry, or raise its \
                           --memory";
                return Err(Failure::new(ErrorCode::Overloaded, why));
            }
        }
        let unsent = Unsent { _memory: pool.count(permit, bytes.len()), bytes };
        Ok(Response::from_parts(head, Bytes::from_owner(unsent).into()))
    }

    /// Appends chunks to `bytes`. Returns true at the end of the body, and false once it exceeds
    /// `limit`.
    async fn read_up_to(
        &self,
        limit: usize,
        chunks: &mut BodyDataStream,
        bytes: &mut Vec<u8>,
    ) -> Result<bool, Failure> {
        let read = async {
            while bytes.len() <= limit {
                let Some(chunk) = chunks.next().await else { return Ok(true) };
                let unreadable = |error| bad_request(&format!("cannot read the body: {error}"));
                bytes.extend_from_slice(&chunk.map_err(unreadable)?);
            }
            Ok(false)
        };
        timeout(self.receive_timeout, read).await.unwrap_or_else(|_| {
            let why = format!("the body did not arrive within {:?}", self.receive_timeout);
            Err(Failure::new(ErrorCode::RequestTimeout, why))
        })
    }
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Pool {
    /// Waits until `bytes` are free, and reserves them.
    async fn reserve(&self, bytes: usize) -> Reservation {
        let permit = self.free.clone().acquire_many_owned(self.permits(bytes)).await;
        self.count(Some(permit.expect("the semaphore is never closed")), bytes)
    }

    fn permits(&self, bytes: usize) -> u32 {
        u32::try_from(bytes).unwrap_or(u32::MAX).min(self.max_permits)
    }

    fn count(&self, permit: Option<OwnedSemaphorePermit>, bytes: usize) -> Reservation {
        let counted = self.node.as_ref().and_then(|node| node.count_body(bytes));
        Reservation { _in_pool: permit, _in_node_budget: counted }
    }

    fn report_shortage(&self) {
        if let Some(node) = &self.node {
            node.report_memory_shortage();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use axum::{Extension, http::Request, response::IntoResponse};
    use futures::{FutureExt, stream};

    use super::*;

    const MIB: usize = 1 << 20;

    fn head(method: Method, encoding: &str) -> Parts {
        let request = Request::builder().method(method).header(CONTENT_ENCODING, encoding).body(());
        request.expect("a request").into_parts().0
    }

    async fn put(bodies: &Bodies, body: impl Into<Body>) -> Result<Buffered, Failure> {
        bodies.receive(&head(Method::PUT, "identity"), body.into()).await
    }

    /// Returns a body without a length, which sends `bytes` and then stalls.
    fn stalled(bytes: usize) -> Body {
        let first = stream::iter([io::Result::Ok(vec![b' '; bytes])]);
        Body::from_stream(first.chain(stream::pending()))
    }

    fn read(bodies: &Bodies, bytes: usize) -> Result<Response, ErrorCode> {
        let response = (Extension(Refusable), " ".repeat(bytes)).into_response();
        let result = bodies.respond(response).now_or_never().expect("it never waits");
        result.map_err(|failure| failure.code)
    }

    #[tokio::test]
    async fn body_beyond_a_limit_is_refused() {
        let bodies = Bodies::new(16 * MIB, None);
        assert_eq!(put(&bodies, vec![0; MAX_VALUE]).await.expect("a value").bytes.len(), MAX_VALUE);
        for (method, encoding, body, why) in [
            (Method::PUT, "identity", vec![0; MAX_VALUE + 1].into(), "at most 1048576 bytes"),
            (Method::PUT, "identity", stalled(MAX_VALUE + 1), "at most 1048576 bytes"),
            (Method::POST, "identity", stalled(MAX_JSON_BYTES + 1), "at most 1048576 bytes"),
            (Method::GET, "identity", stalled(SMALL_BYTES + 1), "at most 16384 bytes"),
            (Method::PUT, "gzip", Body::empty(), "not supported"),
        ] {
            let failure = bodies.receive(&head(method, encoding), body).await.err().expect(why);
            assert!(failure.message.contains(why), "{failure:?}");
        }
    }

    #[tokio::test]
    async fn body_is_reserved_until_its_request_ends() {
        let bodies = Bodies::new(12 * MIB, None);
        let value = || put(&bodies, vec![0; MIB]);
        let first = [value().await.expect("it fits"), value().await.expect("it fits")];
        let mut third = value().boxed();
        assert!((&mut third).now_or_never().is_none(), "it waits for memory");
        assert!(put(&bodies, "milk").now_or_never().is_some());
        drop(first);
        assert!(third.await.is_ok());
    }

    #[tokio::test]
    async fn unread_responses_refuse_large_reads_but_no_write() {
        let bodies = Bodies::new(8 * MIB, None);
        let unread: Vec<_> = (0..6).map(|_| read(&bodies, MIB).expect("it fits")).collect();
        assert_eq!(read(&bodies, MIB).err(), Some(ErrorCode::Overloaded));
        assert!(read(&bodies, SMALL_BYTES).is_ok());
        assert!(bodies.respond(" ".repeat(MIB).into_response()).await.is_ok());
        drop(unread);
        assert!(read(&bodies, 9 * MIB).is_ok());
    }

    #[tokio::test]
    async fn stalled_senders_delay_no_small_request_and_no_response_and_time_out() {
        let receive_timeout = Duration::from_millis(1);
        let bodies = Bodies { receive_timeout, ..Bodies::new(8 * MIB, None) };
        let mut senders = [(); 2].map(|()| put(&bodies, stalled(2 * SMALL_BYTES)).boxed());
        assert!(senders.iter_mut().all(|sender| sender.now_or_never().is_none()));
        assert_eq!(bodies.receiving.free.available_permits(), 0);
        assert!(put(&bodies, "milk").now_or_never().is_some_and(|body| body.is_ok()));
        assert!(read(&bodies, 3 * MIB).is_ok());
        for sender in senders {
            let code = sender.await.err().map(|failure| failure.code);
            assert_eq!(code, Some(ErrorCode::RequestTimeout));
        }
    }
}
