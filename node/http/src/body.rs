//! HTTP bodies: limits and memory accounting (rule O4).
//!
//! A request's body waits for memory twice: to be *received*, and then to be *processed*. Each
//! stage has its own pool, so clients that stall while sending cannot take the memory of those that
//! have finished, and a request never waits for a pool of which it holds a part. A body that waits
//! for the first pool evicts those that have stalled.
//!
//! A response can be far larger than its request, and stays in memory until the client has read it.
//! It counts against the second pool, but cannot wait for it. It displaces the unread responses of
//! a caller that holds more, or else a read is refused. A write has taken effect, so its response
//! is always sent, and then counts against the node's budget alone. Every shortage lets the node
//! disconnect its slow readers.

use std::{net::IpAddr, pin::pin, sync::Arc, time::Duration};

use axum::{
    body::{Body, BodyDataStream, Bytes, HttpBody, to_bytes},
    http::{
        HeaderMap, Method,
        header::{CONTENT_ENCODING, CONTENT_RANGE, TRANSFER_ENCODING},
        request::Parts,
    },
    response::Response,
};
use cartwheel_client::pool::{Caller, CancellationToken, Claim, Evicted, GRACE, Pool, SMALL_BYTES};
use cartwheel_client::{ErrorCode, MAX_VALUE, service::LocalNode};
use futures::StreamExt;
use tokio::{sync::OwnedSemaphorePermit, time::timeout};

use crate::response::{Failure, Refusable, bad_request};

/// The maximum size of a JSON body. It has room for a change that removes 2,048 ids and makes 1,000
/// additions with 800 bytes of SKU and attributes each.
const MAX_JSON_BYTES: usize = 1 << 20;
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
    receiving: Arc<Pool>,
    processing: Arc<Pool>,
    node: Option<Arc<dyn LocalNode>>,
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
    _in_pool: OwnedSemaphorePermit,
    _in_node_budget: Counted,
}

/// Memory that counts against the node's budget until this is dropped.
type Counted = Option<Box<dyn Send + Sync>>;

/// A response that has not been sent completely.
struct Unsent {
    bytes: Bytes,
    _in_pool: Option<Claim>,
    _in_node_budget: Counted,
}

impl Bodies {
    /// Divides a budget among the pools. Reservations also count against the budget of `node`.
    pub(crate) fn new(budget_bytes: usize, node: Option<&Arc<dyn LocalNode>>) -> Self {
        let quarter = budget_bytes / 4;
        Self {
            receiving: Pool::new(quarter, GRACE),
            processing: Pool::new(3 * quarter, GRACE),
            node: node.cloned(),
            receive_timeout: RECEIVE_TIMEOUT,
        }
    }

    /// Reads the body of a request, and reserves the memory to process it. The body of a `POST` is
    /// JSON on every route.
    ///
    /// # Errors
    /// It is encoded, partial or too large, or does not arrive in time.
    pub(crate) async fn receive(
        &self,
        head: &Parts,
        caller: &Caller,
        body: Body,
    ) -> Result<Buffered, Failure> {
        check_whole_and_plain(&head.headers)?;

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
        if self.read_up_to(SMALL_BYTES, &mut chunks, &mut bytes, |_| {}).await? {
            return Ok(Buffered { bytes: bytes.into(), reservation: None });
        }

        let refuse = |why: Evicted| Failure::new(ErrorCode::Overloaded, why.to_string());
        let claiming = self.receiving.clone().claim_upload(caller.source, limit);
        let mut claim = claiming.await.map_err(refuse)?;
        let _receiving = self.count(limit);
        bytes.reserve_exact(limit.saturating_sub(bytes.len()));
        let evicted = claim.evicted();
        let reading = self.read_up_to(limit, &mut chunks, &mut bytes, |sum| claim.received(sum));
        let is_complete = tokio::select! {
            biased;
            read = reading => read?,
            why = evicted => return Err(refuse(why)),
        };
        if !is_complete {
            return Err(too_long());
        }
        claim.complete();
        bytes.shrink_to_fit();

        let needed = COPIES * bytes.len();
        let mut acquiring = pin!(self.processing.acquire(needed));
        let permit = loop {
            match timeout(REPORT_EVERY, &mut acquiring).await {
                Ok(permit) => break permit,
                Err(_) => self.report_shortage(),
            }
        };
        let reservation = Reservation { _in_pool: permit, _in_node_budget: self.count(needed) };
        Ok(Buffered { bytes: bytes.into(), reservation: Some(reservation) })
    }

    /// Counts the body of a response until it is dropped.
    ///
    /// # Errors
    /// The response is [`Refusable`], and the memory is in use.
    pub(crate) async fn respond(
        &self,
        caller: &Caller,
        response: Response,
    ) -> Result<Response, Failure> {
        if response.body().size_hint().lower() <= SMALL_BYTES as u64 {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        // Every route responds with a single buffer, which this does not copy.
        let bytes = to_bytes(body, usize::MAX).await.expect("a buffer can be read");
        let claim = self.processing.claim_response(caller, bytes.len());
        if claim.is_none() {
            self.report_shortage();
            if head.extensions.get::<Refusable>().is_some() {
                let why = "the node has no memory for this response now; retry, or raise its \
                           --memory";
                return Err(Failure::new(ErrorCode::Overloaded, why));
            }
        }
        let unsent = Unsent { _in_pool: claim, _in_node_budget: self.count(bytes.len()), bytes };
        Ok(Response::from_parts(head, Bytes::from_owner(unsent).into()))
    }

    /// Appends chunks to `bytes`, and passes their length to `on_progress`. Returns true at the end
    /// of the body, and false once it exceeds `limit`.
    async fn read_up_to(
        &self,
        limit: usize,
        chunks: &mut BodyDataStream,
        bytes: &mut Vec<u8>,
        mut on_progress: impl FnMut(usize),
    ) -> Result<bool, Failure> {
        let read = async {
            while bytes.len() <= limit {
                let Some(chunk) = chunks.next().await else { return Ok(true) };
                let unreadable = |error| bad_request(&format!("cannot read the body: {error}"));
                bytes.extend_from_slice(&chunk.map_err(unreadable)?);
                on_progress(bytes.len());
            }
            Ok(false)
        };
        timeout(self.receive_timeout, read).await.unwrap_or_else(|_| {
            let why = format!("the body did not arrive within {:?}", self.receive_timeout);
            Err(Failure::new(ErrorCode::RequestTimeout, why))
        })
    }

    fn count(&self, bytes: usize) -> Counted {
        self.node.as_ref()?.count_body(bytes)
    }

    fn report_shortage(&self) {
        if let Some(node) = &self.node {
            node.report_memory_shortage();
        }
    }
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Removes the caller from a request. All requests that came over no connection count as one.
pub(crate) fn take_caller(head: &mut Parts) -> Caller {
    head.extensions.remove().unwrap_or_else(|| Caller {
        source: IpAddr::from([0; 4]).into(),
        disconnect: CancellationToken::new(),
    })
}

/// Refuses a body that is only a part of the content, or still has a coding once its chunks are
/// joined. It would be taken for the content itself.
fn check_whole_and_plain(headers: &HeaderMap) -> Result<(), Failure> {
    if headers.contains_key(CONTENT_RANGE) {
        return Err(bad_request("Content-Range is not supported; send the whole body"));
    }
    let mut content = headers.get_all(CONTENT_ENCODING).iter();
    let mut transfer = headers.get_all(TRANSFER_ENCODING).iter();
    let why = if !content.all(|coding| coding.as_bytes().eq_ignore_ascii_case(b"identity")) {
        "Content-Encoding is not supported; send the body as it is"
    } else if transfer
        .next()
        .is_some_and(|first| !first.as_bytes().eq_ignore_ascii_case(b"chunked"))
        || transfer.next().is_some()
    {
        "a Transfer-Encoding other than one `chunked` is not supported; send the body as it is"
    } else {
        return Ok(());
    };
    Err(Failure::new(ErrorCode::UnsupportedMediaType, why))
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

    fn caller() -> Caller {
        take_caller(&mut head(Method::GET, "identity"))
    }

    async fn put(bodies: &Bodies, body: impl Into<Body>) -> Result<Buffered, Failure> {
        bodies.receive(&head(Method::PUT, "identity"), &caller(), body.into()).await
    }

    /// Returns a body without a length, which sends `bytes` and then stalls.
    fn stalled(bytes: usize) -> Body {
        let first = stream::iter([io::Result::Ok(vec![b' '; bytes])]);
        Body::from_stream(first.chain(stream::pending()))
    }

    fn read(bodies: &Bodies, bytes: usize) -> Result<Response, ErrorCode> {
        let response = (Extension(Refusable), " ".repeat(bytes)).into_response();
        let result = bodies.respond(&caller(), response).now_or_never().expect("it never waits");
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
            let received = bodies.receive(&head(method, encoding), &caller(), body).await;
            let failure = received.err().expect(why);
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
        assert!(bodies.respond(&caller(), " ".repeat(MIB).into_response()).await.is_ok());
        drop(unread);
        assert!(read(&bodies, 9 * MIB).is_ok());
    }

    #[tokio::test]
    async fn large_body_evicts_a_stalled_one() {
        let receiving = Pool::new(2 * MIB, Duration::from_millis(1));
        let bodies = Bodies { receiving, ..Bodies::new(8 * MIB, None) };
        let mut senders = [(); 2].map(|()| put(&bodies, stalled(2 * SMALL_BYTES)).boxed());
        assert!(senders.iter_mut().all(|sender| sender.now_or_never().is_none()));

        let [oldest, _stalled] = senders;
        let (evicted, served) = tokio::join!(oldest, put(&bodies, vec![0; MIB]));
        assert_eq!(evicted.err().map(|failure| failure.code), Some(ErrorCode::Overloaded));
        assert_eq!(served.expect("it has the memory").bytes.len(), MIB);
    }

    #[test]
    fn body_must_be_whole_and_have_no_coding_but_chunked() {
        let check = |headers: &[(&'static str, &str)]| {
            let request = headers
                .iter()
                .fold(Request::builder(), |request, (name, value)| request.header(*name, *value));
            let checked = check_whole_and_plain(request.headers_ref().expect("valid headers"));
            checked.err().map(|failure| failure.code.status())
        };
        let chunked = ("transfer-encoding", "Chunked");
        assert_eq!(check(&[chunked, ("content-encoding", "identity")]), None);
        assert_eq!(check(&[("content-range", "bytes 5-9/10")]), Some(400));
        for headers in [
            &[("transfer-encoding", "gzip, chunked")][..],
            &[("transfer-encoding", "gzip"), chunked],
            &[("transfer-encoding", "chunked, chunked")],
            &[chunked, chunked],
            &[("content-encoding", "identity"), ("content-encoding", "br")],
        ] {
            assert_eq!(check(headers), Some(415), "{headers:?}");
        }
    }

    #[tokio::test]
    async fn stalled_senders_delay_no_small_request_and_no_response_and_time_out() {
        let receive_timeout = Duration::from_millis(1);
        let bodies = Bodies { receive_timeout, ..Bodies::new(8 * MIB, None) };
        let mut senders = [(); 2].map(|()| put(&bodies, stalled(2 * SMALL_BYTES)).boxed());
        assert!(senders.iter_mut().all(|sender| sender.now_or_never().is_none()));
        assert!(bodies.receiving.acquire(1).now_or_never().is_none());
        assert!(put(&bodies, "milk").now_or_never().is_some_and(|body| body.is_ok()));
        assert!(read(&bodies, 3 * MIB).is_ok());
        for sender in senders {
            let code = sender.await.err().map(|failure| failure.code);
            assert_eq!(code, Some(ErrorCode::RequestTimeout));
        }
    }
}
