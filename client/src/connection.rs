//! One client's connection to one node, with a method for each call.

use std::time::{Duration, Instant};

use cartwheel_protocol::{
    format::{self, Formats},
    id::{AddId, ClusterId, NodeId},
    limits::{MAX_KEY, MAX_SKU},
    request::{Operation, Refusal, Request, Response},
};
pub use cartwheel_rpc::connect::Closed;
use cartwheel_rpc::{
    codec::{Bytes, Frames, MAX_FRAME, Received},
    connect::dial,
    handshake::{Hello, Kind, Welcome},
    service::ClientApiClient,
    tls::Tls,
};
use tarpc::{
    client::{self, RpcError},
    context,
};
use tokio::{task::JoinHandle, time::timeout};

use crate::{
    copies::{CopyError, CopyPage, CopyQuery},
    members::{ChangePreview, Members, NewChange, StageError},
    reaping::{ReapError, ReapSeen},
    service::{Directory, RequestError, Status},
};

/// How a client connects to nodes.
#[derive(Clone, Debug)]
pub struct Connecting {
    /// The cluster; nodes of another refuse. `None` takes any.
    pub cluster: Option<ClusterId>,
    /// The formats that the client speaks.
    pub formats: Formats,
    /// The time limit of connecting.
    pub connect: Duration,
    /// The time limit of the handshake.
    pub handshake: Duration,
    /// The client's certificate, and the authority that it believes; `None` without TLS.
    pub tls: Option<Tls>,
}

impl Default for Connecting {
    fn default() -> Self {
        Self {
            cluster: None,
            formats: Formats::SPOKEN,
            connect: Duration::from_secs(1),
            handshake: Duration::from_secs(1),
            tls: None,
        }
    }
}

/// A connection to one node, which concurrent requests share. It is not reopened when it is lost.
#[derive(Debug)]
pub struct Connection {
    api: ClientApiClient,
    welcome: Welcome,
    received: Received,
    dispatching: JoinHandle<()>,
}

/// The result of sending one request to one node.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Attempt {
    /// The node answered.
    Answered(Response),
    /// The node did not admit the request: nothing was started.
    Rejected(RequestError),
    /// The request never left this process: nothing was started.
    NotSent(String),
    /// The request may have left, and no answer came: a write's outcome is not known.
    Silent(String),
}

impl Connection {
    /// Connects to `address` (`host:port`).
    ///
    /// # Errors
    /// Nobody listens, no handshake in time, a refusal.
    pub async fn open(address: &str, how: &Connecting) -> Result<Self, Closed> {
        let hello =
            Hello { kind: Kind::Client, cluster: how.cluster, formats: how.formats, layout: None };
        let (stream, welcome) =
            dial(address, &hello, how.tls.as_ref(), how.connect, how.handshake).await?;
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
        Ok(Self { api: client, welcome, received, dispatching })
    }

    /// The node at the other end.
    pub fn node(&self) -> NodeId {
        self.welcome.node
    }

    /// The cluster at the other end.
    pub fn cluster(&self) -> ClusterId {
        self.welcome.cluster
    }

    /// The number of bytes that have arrived of an answer that is not complete yet.
    pub(crate) fn received(&self) -> usize {
        self.received.bytes()
    }

    /// Whether requests can still be made.
    pub fn is_open(&self) -> bool {
        !self.dispatching.is_finished()
    }

    /// Sends a request and waits for the answer, at most `within`. A caller that gives up sooner
    /// leaves a write's outcome unknown.
    pub async fn request(&self, request: &Request, within: Duration) -> Attempt {
        if !self.is_open() {
            return Attempt::NotSent("the connection is closed".into());
        }
        let bytes = format::encode_request(request);
        if bytes.len() + 64 > MAX_FRAME {
            return Attempt::Answered(Response::Refused(too_long(request)));
        }
        match call_within(within, |context| self.api.request(context, Bytes(bytes))).await {
            Ok(Ok(answer)) => match format::decode_response(&answer.bytes) {
                Ok(response) => Attempt::Answered(response),
                Err(error) => Attempt::Silent(format!("the answer cannot be decoded: {error}")),
            },
            Ok(Err(rejected)) => Attempt::Rejected(rejected),
            Err(RpcError::Send(why)) => Attempt::NotSent(why.to_string()),
            Err(RpcError::DeadlineExceeded) => Attempt::Silent(format!("not within {within:?}")),
            Err(lost @ (RpcError::Shutdown | RpcError::Channel(_) | RpcError::Server(_))) => {
                Attempt::Silent(lost.to_string())
            }
        }
    }

    /// Returns the layout as this node knows it; `None` before it has a view.
    ///
    /// # Errors
    /// The connection is lost, or no answer came in time.
    pub async fn directory(&self, within: Duration) -> Result<Option<Directory>, Closed> {
        let answered = call_within(within, |context| self.api.directory(context)).await;
        answered.map_err(|error| closed(&error, within))
    }

    /// Returns the node's state and counters.
    ///
    /// # Errors
    /// The connection is lost, or no answer came in time.
    pub async fn status(&self, within: Duration) -> Result<Status, Closed> {
        let answered = call_within(within, |context| self.api.status(context)).await;
        answered.map_err(|error| closed(&error, within))
    }

    /// Returns the cluster's state as this node knows it.
    ///
    /// # Errors
    /// The connection is lost, or no answer came in time.
    pub async fn members(&self, within: Duration) -> Result<Members, Closed> {
        let answered = call_within(within, |context| self.api.members(context)).await;
        answered.map_err(|error| closed(&error, within))
    }

    /// Stages changes, all or none of them, and returns a preview of what they do. With `only_plan`
    /// nothing is staged. The inner error says why the node refused them.
    ///
    /// # Errors
    /// The connection is lost, or no answer came in time: then the changes may be staged, and
    /// staging them again, with the same ids, does no harm.
    pub async fn stage(
        &self,
        changes: Vec<NewChange>,
        only_plan: bool,
        within: Duration,
    ) -> Result<Result<ChangePreview, StageError>, Closed> {
        let stage = |context| self.api.stage(context, changes, only_plan);
        let answered = call_within(within, stage).await;
        answered.map_err(|error| closed(&error, within))
    }

    /// Begins a run of reap rounds. The inner error says why the node began none.
    ///
    /// # Errors
    /// The connection is lost, or no answer came in time: then the run may have begun.
    pub async fn reap(
        &self,
        up_to: Option<AddId>,
        within: Duration,
    ) -> Result<Result<(), ReapError>, Closed> {
        let reap = |context| self.api.reap(context, up_to.map(|up_to| up_to.0));
        let answered = call_within(within, reap).await;
        answered.map_err(|error| closed(&error, within))
    }

    /// Returns how far the node's runs of reap rounds are.
    ///
    /// # Errors
    /// The connection is lost, or no answer came in time.
    pub async fn reaping(&self, within: Duration) -> Result<ReapSeen, Closed> {
        let answered = call_within(within, |context| self.api.reaping(context)).await;
        answered.map_err(|error| closed(&error, within))
    }

    /// Returns a page of what the node itself holds. The inner error says why it sent none.
    ///
    /// # Errors
    /// The connection is lost, or no answer came in time.
    pub async fn copies(
        &self,
        query: CopyQuery,
        within: Duration,
    ) -> Result<Result<CopyPage, CopyError>, Closed> {
        let answered = call_within(within, |context| self.api.copies(context, query)).await;
        answered.map_err(|error| closed(&error, within))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.dispatching.abort();
    }
}

/// Makes a call with a deadline. tarpc begins to watch the deadline when the call is written; a
/// call that waits to be written, because the node reads nothing or many calls are before it, ends
/// here.
async fn call_within<T, F: Future<Output = Result<T, RpcError>>>(
    within: Duration,
    call: impl FnOnce(context::Context) -> F,
) -> Result<T, RpcError> {
    const MAX_TIMEOUT: Duration = Duration::from_secs(3_600);
    let within = within.min(MAX_TIMEOUT);
    let mut context = context::current();
    context.deadline = Instant::now() + within;
    timeout(within, call(context)).await.unwrap_or(Err(RpcError::DeadlineExceeded))
}

fn closed(error: &RpcError, within: Duration) -> Closed {
    match error {
        RpcError::DeadlineExceeded => Closed::Silent(within),
        RpcError::Shutdown | RpcError::Send(_) | RpcError::Channel(_) | RpcError::Server(_) => {
            Closed::Ended
        }
    }
}

/// The refusal that a node would give a request too long for a frame.
fn too_long(request: &Request) -> Refusal {
    match &request.operation {
        _ if request.key.name.len() > MAX_KEY => Refusal::KeyTooLong(request.key.name.len()),
        Operation::Put { value, .. } => Refusal::ValueTooLong(value.len()),
        Operation::Change { add: Some(add), .. } if add.sku.len() > MAX_SKU => {
            Refusal::SkuLength(add.sku.len())
        }
        Operation::Change { cancel, .. } => Refusal::TooManyCancels {
            named: cancel.len(),
            bound: cartwheel_protocol::bucket::Bucket::CANCELLED_BOUND as usize,
        },
        // Only a context can be that long: it names more writes than any key has seen.
        Operation::Restore { .. } => Refusal::ValueTooLong(format::request_size_hint(request)),
        Operation::Get | Operation::GetLocal | Operation::AcceptLoss | Operation::Delete { .. } => {
            Refusal::ForeignContext
        }
    }
}
