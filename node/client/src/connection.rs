//! A connection to a single node, with one method per RPC.

use std::{
    fmt, io,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use cartwheel_protocol::{
    BarrierStatus, PassScope, format,
    id::{AddId, ClusterId, NodeId},
    limits::{MAX_ADDITIONS, MAX_KEY},
    request::{Operation, Refusal, Request, Response},
    requests::check_addition,
    ring::Staged,
    wire_version::{Formats, UPLOAD_VERSION},
};
pub use cartwheel_rpc::connect::ConnectionError;
use cartwheel_rpc::{
    codec::{Bytes, EncodedResponse, Frames, MAX_FRAME, MAX_RESPONSE, Received},
    connect::timed_dial,
    handshake::{Hello, Kind, Welcome},
    members::Changes,
    names,
    service::ClientApiClient,
    stream::Stream,
    tls::{self, Tls},
};
use futures::future::BoxFuture;
use tarpc::{
    client::{self, RpcError},
    context,
};
use tokio::{sync::Mutex, task::JoinHandle};

use crate::{
    copies::{CopyError, CopyPage, CopyQuery},
    members::{ChangePreview, Command, Members, NewChange, StageError, name_order},
    reaping::{ReapError, ReapSeen},
    service::{Clocks, Directory, RequestError, Status},
};

/// The longest encoded request that fits into a frame, beside the envelope of its call.
const MAX_FRAMED_REQUEST: usize = MAX_FRAME - 64;
/// The size of the parts in which a longer request is uploaded.
const PART_BYTES: usize = 4 << 20;

/// Options for opening connections to nodes.
#[derive(Clone, Debug)]
pub struct ConnectOptions {
    /// The expected cluster id; nodes of any other cluster refuse the connection. `None` accepts
    /// any cluster, and a [`Client`](crate::Client) then stays with the first that it reaches.
    pub cluster: Option<ClusterId>,
    /// The range of wire format versions that the client supports.
    #[doc(hidden)]
    pub formats: Formats,
    /// The timeout for connecting to one IP address. Defaults to one second. The first lookup of a
    /// host name may take 15 s more.
    pub connect: Duration,
    /// The timeout for the handshake, and for the probe after which a [`Client`](crate::Client)
    /// replaces a silent connection. Defaults to one second.
    pub handshake: Duration,
    /// The client certificate and trusted CA, or `None` for plain TCP.
    pub tls: Option<Tls>,
    /// Rewrites every address before it is dialled. With `None`, addresses are used as they are.
    pub address_translator: Option<Arc<dyn AddressTranslator>>,
    /// The address of the node in whose process the client runs; see [`Kind::Client`].
    #[doc(hidden)]
    pub origin: Option<String>,
}

/// Address translation, for a client that reaches the nodes through NAT, a tunnel or a proxy.
pub trait AddressTranslator: fmt::Debug + Send + Sync {
    /// Returns the `host:port` to dial for a seed's or a member's address. It must not block.
    ///
    /// # Errors
    /// An error makes the node unreachable for this attempt.
    fn translate(&self, address: &str) -> io::Result<String>;
}

impl ConnectOptions {
    /// Waits until `enough` of `addresses` are resolved, so that a slow DNS server does not use up
    /// the timeout of the next call. Translated addresses are resolved only when they are dialled.
    pub(crate) async fn await_names(&self, addresses: &[&str], enough: usize) {
        if self.address_translator.is_none() {
            names::await_some(addresses, enough).await;
        }
    }

    /// Begins to look up `addresses` again, unless they are translated.
    pub(crate) fn refresh_names(&self, addresses: &[String]) {
        if self.address_translator.is_none() {
            addresses.iter().for_each(|address| drop(names::resolve(address)));
        }
    }

    /// Returns what `address` last resolved to, or nothing if it is translated.
    pub(crate) fn cached_addresses(&self, address: &str) -> Vec<SocketAddr> {
        if self.address_translator.is_none() { names::cached(address) } else { Vec::new() }
    }

    /// Returns where a dial of `address` goes, or nothing if its name is not resolved yet.
    pub(crate) fn dialled_addresses(&self, address: &str) -> Vec<SocketAddr> {
        let Ok(address) = self.translate(address) else { return Vec::new() };
        address.parse().map_or_else(|_| names::cached(&address), |literal| vec![literal])
    }

    /// Returns the `host:port` to dial for `address`.
    pub(crate) fn translate(&self, address: &str) -> Result<String, ConnectionError> {
        let Some(translator) = &self.address_translator else { return Ok(address.to_owned()) };
        let translated = translator.translate(address);
        translated.map_err(|why| ConnectionError::Unreachable { address: address.into(), why })
    }

    async fn dial(self, address: String) -> Result<(Stream, Welcome, Duration), ConnectionError> {
        let address = self.translate(&address)?;
        let kind = Kind::Client { origin: self.origin.clone() };
        let hello = Hello { kind, cluster: self.cluster, formats: self.formats };
        timed_dial(&address, &hello, self.tls.as_ref(), self.connect, self.handshake).await
    }
}

impl Default for ConnectOptions {
    fn default() -> Self {
        Self {
            cluster: None,
            formats: Formats::SUPPORTED,
            connect: Duration::from_secs(1),
            handshake: Duration::from_secs(1),
            tls: None,
            address_translator: None,
            origin: None,
        }
    }
}

/// A multiplexed connection to a single node.
///
/// It does not route, retry or reconnect; most applications should use [`Client`](crate::Client).
/// Each method's `timeout` is the timeout of the call. Dropping the connection closes it.
#[derive(Debug)]
pub struct Connection {
    api: ClientApiClient,
    welcome: Welcome,
    /// The duration of the handshake.
    pub(crate) round_trip: Duration,
    received: Received,
    /// Held by the request that is being uploaded, because the node keeps only one.
    uploading: Mutex<()>,
    dispatching: JoinHandle<()>,
    /// Ends when the connection is outdated.
    watching: JoinHandle<()>,
}

/// The result of sending one request to one node.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Attempt {
    /// The node responded, possibly with a refusal.
    Answered(Response),
    /// The node rejected the request before processing it, so it had no effect.
    Rejected(RequestError),
    /// The request was not sent, so it had no effect.
    NotSent(String),
    /// The request may have been sent, but no valid response arrived. The outcome of a write is
    /// unknown.
    Silent(String),
}

impl Connection {
    /// Connects to `address` (`host:port`) and performs the handshake.
    ///
    /// # Errors
    /// Returns [`ConnectionError`] if the node is unreachable, or TLS or the handshake fails or
    /// times out.
    pub fn open<'a>(
        address: &'a str,
        how: &'a ConnectOptions,
    ) -> BoxFuture<'a, Result<Self, ConnectionError>> {
        Box::pin(async move {
            let dial = {
                let address = address.to_owned();
                let how = how.clone();
                move || how.clone().dial(address.clone())
            };
            let (stream, welcome, round_trip) = dial().await?;
            // A trial connection shows that this one can be replaced.
            let replaceable = tls::replacement(&stream, dial);
            let distrusted = tls::distrusted(&stream);
            let received = Received::default();
            let frames = Frames::of_dialler(welcome.format).counting(received.clone());
            let transport = frames.over(stream);
            let client::NewClient { client, dispatch } =
                ClientApiClient::new(client::Config::default(), transport);
            let dispatching = tokio::spawn(async move {
                if let Err(error) = dispatch.await {
                    tracing::debug!(%error, "a connection to a node broke");
                }
            });
            let watching = tokio::spawn(async move {
                tokio::select! {
                    _ = replaceable => {}
                    _ = distrusted => {}
                }
            });
            let uploading = Mutex::new(());
            Ok(Self {
                api: client,
                welcome,
                round_trip,
                received,
                uploading,
                dispatching,
                watching,
            })
        })
    }

    /// Returns the id of the connected node.
    pub fn node(&self) -> NodeId {
        self.welcome.node
    }

    /// Returns the id of the connected node's cluster.
    pub fn cluster(&self) -> ClusterId {
        self.welcome.cluster
    }

    /// The number of bytes that have arrived of an answer that is not complete yet.
    pub(crate) fn received(&self) -> usize {
        self.received.bytes()
    }

    /// Returns `false` once the connection has been lost.
    pub fn is_open(&self) -> bool {
        !self.dispatching.is_finished()
    }

    /// Returns whether the connection should be replaced: the node's certificate is distrusted, or
    /// the node accepts reloaded certificate files. Calls in flight may still finish on it.
    pub fn is_outdated(&self) -> bool {
        self.watching.is_finished()
    }

    /// Sends a request and waits up to `timeout` for the response. Dropping the future leaves the
    /// outcome of a write unknown.
    pub async fn request(&self, request: &Request, timeout: Duration) -> Attempt {
        if !self.is_open() {
            return Attempt::NotSent("the connection is closed".into());
        }
        let bytes = format::encode_request(request);
        let is_restore = matches!(request.operation, Operation::Restore { .. });
        let answered = if bytes.len() <= MAX_FRAMED_REQUEST {
            call_within(timeout, |context| self.api.request(context, Bytes(bytes))).await
        } else if is_restore && bytes.len() <= self.max_restore_bytes() {
            call_within(timeout, |context| Box::pin(self.upload(context, bytes))).await
        } else {
            return Attempt::Answered(Response::Refused(too_long(request)));
        };
        match answered {
            Ok(Ok(answer)) => match format::decode_response(&answer.bytes) {
                Ok(response) => Attempt::Answered(response),
                Err(error) => Attempt::Silent(format!("cannot decode the response: {error}")),
            },
            Ok(Err(rejected)) => Attempt::Rejected(rejected),
            Err(RpcError::Send(why)) => Attempt::NotSent(why.to_string()),
            Err(RpcError::DeadlineExceeded) => {
                Attempt::Silent(format!("timed out after {timeout:?}"))
            }
            Err(lost @ (RpcError::Shutdown | RpcError::Channel(_) | RpcError::Server(_))) => {
                Attempt::Silent(lost.to_string())
            }
        }
    }

    /// Returns the size of the longest encoded restore request that the node takes.
    #[doc(hidden)]
    pub fn max_restore_bytes(&self) -> usize {
        if self.welcome.format >= UPLOAD_VERSION { MAX_RESPONSE } else { MAX_FRAMED_REQUEST }
    }

    /// Uploads an encoded request in parts, and executes it.
    async fn upload(
        &self,
        context: context::Context,
        request: Vec<u8>,
    ) -> Result<Result<EncodedResponse, RequestError>, RpcError> {
        let _turn = self.uploading.lock().await;
        for (number, part) in request.chunks(PART_BYTES).enumerate() {
            let offset = (number * PART_BYTES) as u32;
            if let Err(rejected) = self.api.upload(context, offset, Bytes(part.into())).await? {
                return Ok(Err(rejected));
            }
        }
        self.api.request_uploaded(context).await
    }

    /// Returns the node's current layout, or `None` if it does not have one yet.
    ///
    /// # Errors
    /// Returns [`ConnectionError`] if the connection is lost or the call times out.
    pub fn directory(
        &self,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Option<Directory>, ConnectionError>> {
        boxed_call(timeout, |context| self.api.directory(context))
    }

    /// Returns the node's status and counters.
    ///
    /// # Errors
    /// Returns [`ConnectionError`] if the connection is lost or the call times out.
    pub fn status(&self, timeout: Duration) -> BoxFuture<'_, Result<Status, ConnectionError>> {
        boxed_call(timeout, |context| self.api.status(context))
    }

    /// Returns the cluster state as this node sees it.
    ///
    /// # Errors
    /// Returns [`ConnectionError`] if the connection is lost or the call times out.
    pub fn members(&self, timeout: Duration) -> BoxFuture<'_, Result<Members, ConnectionError>> {
        let call = boxed_call(timeout, |context| self.api.members(context));
        Box::pin(async move {
            let mut members = call.await?;
            members.rows.sort_by(|a, b| name_order(&a.name, &b.name));
            Ok(members)
        })
    }

    /// Stages layout changes through this node; see [`Client::stage`](crate::Client::stage).
    ///
    /// # Errors
    /// Returns [`ConnectionError`] if the connection is lost or the call times out. The changes may
    /// have been staged; staging them again is idempotent.
    pub fn stage(
        &self,
        changes: Vec<NewChange>,
        only_plan: bool,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Result<ChangePreview, StageError>, ConnectionError>> {
        Box::pin(async move {
            if changes.len() > Staged::MAX {
                return Ok(Err(StageError::Full(Staged::MAX as u32)));
            }
            let commands = changes.iter().filter_map(|new| new.change.command());
            let needed = commands.map(Command::wire_version).max();
            if let Some(needed) = needed.filter(|needed| *needed > self.welcome.format) {
                let nodes = vec![self.status(timeout).await?.name];
                return Ok(Err(StageError::Unsupported { needed, nodes }));
            }
            let changes = Changes(changes);
            boxed_call(timeout, move |context| self.api.stage(context, changes, only_plan)).await
        })
    }

    /// Starts reaping on this node; see [`Client::reap_at`](crate::Client::reap_at).
    ///
    /// # Errors
    /// Returns [`ConnectionError`] if the connection is lost or the call times out. The run may
    /// have started.
    pub fn reap(
        &self,
        up_to: Option<AddId>,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Result<(), ReapError>, ConnectionError>> {
        let reap = move |context| self.api.reap(context, up_to.map(|up_to| up_to.0));
        boxed_call(timeout, reap)
    }

    /// Returns the progress of reaping on this node.
    ///
    /// # Errors
    /// Returns [`ConnectionError`] if the connection is lost or the call times out.
    pub fn reaping(&self, timeout: Duration) -> BoxFuture<'_, Result<ReapSeen, ConnectionError>> {
        boxed_call(timeout, |context| self.api.reaping(context))
    }

    /// Returns one page of this node's records; see
    /// [`Client::copies_at`](crate::Client::copies_at).
    ///
    /// # Errors
    /// Returns [`ConnectionError`] if the connection is lost or the call times out.
    pub fn copies(
        &self,
        query: CopyQuery,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Result<CopyPage, CopyError>, ConnectionError>> {
        boxed_call(timeout, |context| self.api.copies(context, query))
    }

    /// Polls this node for a barrier.
    pub(crate) fn barrier(
        &self,
        request: Option<PassScope>,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Vec<BarrierStatus>, ConnectionError>> {
        boxed_call(timeout, move |context| self.api.barrier(context, request))
    }

    /// Returns this node's wall clock and the cluster's time.
    ///
    /// # Errors
    /// Returns [`ConnectionError`] if the connection is lost or the call times out.
    pub fn clock(&self, timeout: Duration) -> BoxFuture<'_, Result<Clocks, ConnectionError>> {
        boxed_call(timeout, |context| self.api.clock(context))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.dispatching.abort();
        self.watching.abort();
    }
}

/// Makes a call with a deadline. tarpc begins to watch the deadline when the call is written; a
/// call that waits to be written, because the node reads nothing or many calls are before it, ends
/// here.
async fn call_within<T, F: Future<Output = Result<T, RpcError>>>(
    timeout: Duration,
    call: impl FnOnce(context::Context) -> F,
) -> Result<T, RpcError> {
    const MAX_TIMEOUT: Duration = Duration::from_secs(3_600);
    let timeout = timeout.min(MAX_TIMEOUT);
    let mut context = context::current();
    context.deadline = Instant::now() + timeout;
    tokio::time::timeout(timeout, call(context)).await.unwrap_or(Err(RpcError::DeadlineExceeded))
}

/// Makes an administrative call. An `async fn` is compiled again in every crate that awaits it, so
/// the callers return this boxed future instead, which keeps tarpc's code in this crate.
fn boxed_call<'a, T, F: Future<Output = Result<T, RpcError>> + Send>(
    timeout: Duration,
    call: impl FnOnce(context::Context) -> F + Send + 'a,
) -> BoxFuture<'a, Result<T, ConnectionError>> {
    Box::pin(
        async move { call_within(timeout, call).await.map_err(|error| closed(&error, timeout)) },
    )
}

fn closed(error: &RpcError, timeout: Duration) -> ConnectionError {
    match error {
        RpcError::DeadlineExceeded => ConnectionError::Silent(timeout),
        RpcError::Shutdown | RpcError::Send(_) | RpcError::Channel(_) | RpcError::Server(_) => {
            ConnectionError::Ended
        }
    }
}

/// The refusal that a node would give a request too long for a frame.
fn too_long(request: &Request) -> Refusal {
    match &request.operation {
        _ if request.key.name.len() > MAX_KEY => Refusal::KeyTooLong(request.key.name.len()),
        Operation::Put { value, .. } => Refusal::ValueTooLong(value.len()),
        Operation::Change { add, .. } if add.len() > MAX_ADDITIONS => {
            Refusal::TooManyAdditions(add.len())
        }
        Operation::Change { cancel, add, .. } => add
            .iter()
            .find_map(|added| check_addition(added).err())
            .unwrap_or(Refusal::TooManyCancels {
                named: cancel.len(),
                bound: cartwheel_protocol::bucket::Bucket::CANCELLED_BOUND as usize,
            }),
        Operation::Restore { .. } => Refusal::ValueTooLong(format::request_size_hint(request)),
        // Only a context can be that long: it names more writes than any key has seen.
        Operation::Get | Operation::GetLocal | Operation::AcceptLoss | Operation::Delete { .. } => {
            Refusal::ForeignContext
        }
    }
}
