//! Client connections: serves concurrent data requests and administrative calls.

use std::{
    collections::VecDeque,
    future::poll_fn,
    io::ErrorKind,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
    time::Duration,
};

use cartwheel_protocol::{
    BarrierStatus, PassScope,
    bucket::SYSTEM_BUCKET,
    format::{self, DecodeError},
    id::AddId,
    request::{Operation, Request},
};
use cartwheel_rpc::{
    codec::{Bytes, EncodedResponse, FrameError, Keeper},
    copies::{CopyError, CopyPage, CopyQuery},
    handshake::Welcome,
    members::{ChangePreview, Changes, DiskError, DiskReport, Members, StageError},
    pool::Source,
    reaping::{ReapError, ReapSeen},
    service::{
        ClientApi, ClientApiRequest, ClientApiResponse, Clocks, Directory, RequestError, Status,
    },
    stream::Stream,
    tls::{self, Role},
};
use futures::{
    FutureExt, SinkExt, StreamExt,
    future::{Abortable, BoxFuture},
    stream::FuturesUnordered,
};
use tarpc::{
    ChannelError, Response, ServerError,
    context::Context,
    server::{BaseChannel, Serve, TrackedRequest},
};
use tokio::{
    sync::{Mutex, OwnedSemaphorePermit, watch},
    time::timeout,
};

use super::{
    Common, NodeService, Stage,
    barriers::Pace,
    blame_stalled_disk,
    refusals::Sender,
    responses::{Counted, Responses},
    slow_readers,
    uploads::{LongRequest, MAX_PAUSE, Uploads},
};
use crate::{shard::Reply, sync::lend};

/// Serves a client until its connection ends, which abandons its calls.
pub(super) async fn serve<S: NodeService>(
    stream: Stream,
    caller: Caller,
    welcome: Welcome,
    common: Arc<Common>,
    stages: watch::Receiver<Stage>,
    service: Arc<S>,
) {
    let link = ClientLink {
        caller,
        common,
        stages,
        service,
        barrier_pace: Pace::default(),
        upload: LongRequest::default(),
        is_distrusted: AtomicBool::new(false),
        is_closing: AtomicBool::new(false),
    };
    let memory = link.service.memory();
    let distrusted = tls::distrusted(&stream);
    let (stream, watchdog) = slow_readers::watch(stream);
    let transport = Responses::over(stream, welcome.format, Uploads::new(memory, caller.source));

    let served = async {
        let mut serving = pin!(link.serve_calls(transport));
        tokio::select! {
            biased;
            // It comes first, because a busy connection uses up the task's budget of polls.
            why = distrusted => link.common.refusals.note_distrusted(caller.from, &why),
            served = &mut serving => return served,
        }
        link.drain(serving).await
    };
    tokio::select! {
        biased;
        served = served => match served {
            Ok(()) => {}
            Err(ChannelError::Read(error)) => link.common.note_broken(caller.from, &error),
            Err(error) => tracing::debug!(%error, "a connection broke"),
        },
        () = watchdog.evicted(|| Some(memory)) => {
            tracing::debug!("a client reads its responses too slowly and is disconnected");
        }
        never = link.upload.discard_when_stalled(MAX_PAUSE) => never,
    }
}

/// Maximum calls in flight per connection, including those whose responses the client has not read.
/// At the limit the server stops reading requests.
pub(super) const MAX_IN_FLIGHT: usize = 1_024;

/// The time for which a distrusted connection stays open to refuse the calls that are on their way.
/// Their outcome would otherwise be unknown to the client.
const LINGER: Duration = Duration::from_millis(200);

/// The address and role of a connected client.
#[derive(Clone, Copy)]
pub(super) struct Caller {
    pub(super) from: Sender,
    pub(super) role: Option<Role>,
    /// The source that its uploads count against; `None` for a node.
    pub(super) source: Option<Source>,
}

impl Caller {
    /// Returns whether the caller has admin privileges.
    fn is_operator(self) -> bool {
        self.role >= Some(Role::Admin)
    }

    /// Returns whether the caller may make a request (rule S2).
    fn is_authorized(self, request: &Request) -> bool {
        let is_open = match request.operation {
            Operation::AcceptLoss | Operation::Restore { .. } => false,
            Operation::Get
            | Operation::GetLocal
            | Operation::Put { .. }
            | Operation::Delete { .. }
            | Operation::Change { .. } => request.key.bucket.as_str() != SYSTEM_BUCKET,
        };
        is_open || self.is_operator()
    }
}

/// The RPC handler for one client connection.
struct ClientLink<S> {
    caller: Caller,
    common: Arc<Common>,
    stages: watch::Receiver<Stage>,
    service: Arc<S>,
    barrier_pace: Pace,
    upload: LongRequest,
    /// Whether the caller's certificate is refused by now, and with it every new call.
    is_distrusted: AtomicBool,
    /// Whether the connection ends once all responses are written.
    is_closing: AtomicBool,
}

impl<S: NodeService> ClientLink<S> {
    /// Reads calls, runs them concurrently and writes their responses. Responses that are ready
    /// together share one write.
    async fn serve_calls(&self, transport: Responses<'_>) -> Result<(), ChannelError<FrameError>> {
        let mut channel = pin!(BaseChannel::with_defaults(transport));
        let mut running = FuturesUnordered::new();
        let mut unsent = VecDeque::new();
        poll_fn(|cx| {
            loop {
                while let Poll::Ready(Some(response)) = running.poll_next_unpin(cx) {
                    // A call that was cancelled or has missed its deadline has no response.
                    unsent.extend(Result::ok(response));
                }
                while !unsent.is_empty()
                    && channel.poll_ready_unpin(cx)?.is_ready()
                    && let Some(response) = unsent.pop_front()
                {
                    channel.start_send_unpin(response)?;
                }
                if running.len() + unsent.len() >= MAX_IN_FLIGHT {
                    break;
                }
                let Poll::Ready(next) = channel.poll_next_unpin(cx)? else { break };
                let Some(TrackedRequest { request, abort_registration, .. }) = next else {
                    return Poll::Ready(Ok(()));
                };
                running.push(Abortable::new(self.execute(request), abort_registration));
            }
            let is_flushed = channel.poll_flush_unpin(cx)?.is_ready();
            let is_idle = is_flushed && running.is_empty() && unsent.is_empty();
            if is_idle && self.is_closing.load(Ordering::Relaxed) {
                return Poll::Ready(Ok(()));
            }
            Poll::Pending
        })
        .await
    }

    /// Refuses new calls, and lets `serving` finish those in flight.
    async fn drain<E>(
        &self,
        mut serving: impl Future<Output = Result<(), E>> + Unpin,
    ) -> Result<(), E> {
        self.is_distrusted.store(true, Ordering::Relaxed);
        if let Ok(served) = timeout(LINGER, &mut serving).await {
            return served;
        }
        self.is_closing.store(true, Ordering::Relaxed);
        timeout(self.common.limits.request, serving).await.unwrap_or(Ok(()))
    }

    /// Runs a call, and counts its response against the memory budget.
    async fn execute(&self, call: tarpc::Request<ClientApiRequest>) -> Response<Counted> {
        // A shard that writes a response may find the next call buffered, and handlers may block.
        poll_fn(lend::poll_as_owner).await;
        let served = if self.is_distrusted.load(Ordering::Relaxed) {
            refuse_distrusted(&call.message)
        } else {
            ClientApi::serve(self).serve(call.context, call.message).await
        };
        let message = served.map(|response| Counted::new(response, self.service.memory()));
        Response { request_id: call.id, message }
    }

    /// Runs a call that waits in the control thread's bounded queue. Callers without admin
    /// privileges take turns, so that they cannot fill that queue and lock out an operator.
    async fn ask_control_thread<T: Default + Send + 'static>(
        &self,
        call: BoxFuture<'static, T>,
    ) -> T {
        if self.caller.is_operator() {
            return call.await;
        }
        in_turn(&self.common.clients_turn, call).await
    }

    /// Decodes a request, and counts it as in flight until the permit is dropped.
    fn admit(&self, bytes: Bytes) -> Result<(Request, OwnedSemaphorePermit), RequestError> {
        if *self.stages.borrow() != Stage::Open {
            return Err(RequestError::ShuttingDown);
        }
        if let Some(why) = self.service.refusal() {
            return Err(why);
        }
        let permit = self.common.admit_request()?;
        let mut request = format::decode_request(&bytes.0).map_err(|error| {
            if error == DecodeError::CorruptContext {
                return RequestError::CorruptContext;
            }
            self.common.refusals.note_undecodable(self.caller.from, &error);
            RequestError::Undecodable(error.to_string())
        })?;
        if !self.caller.is_authorized(&request) {
            return Err(RequestError::Forbidden);
        }
        let max_ms = u32::try_from(self.common.limits.request.as_millis()).unwrap_or(u32::MAX);
        request.timeout_ms = request.timeout_ms_within(max_ms);
        Ok((request, permit))
    }
}

/// Administrative calls are boxed, because the future of every call is as large as the largest.
impl<S: NodeService> ClientApi for &ClientLink<S> {
    async fn request(self, _: Context, request: Bytes) -> Result<EncodedResponse, RequestError> {
        // This future is dropped if the client cancels, for example because another node was
        // faster.
        let result = match self.admit(request) {
            Ok((request, _permit)) => Ok(self.service.handle(request).await),
            Err(rejected) => Err(rejected),
        };
        blame_stalled_disk(result, || self.service.commit_age()).map(encode_reply)
    }

    async fn upload(self, _: Context, offset: u32, part: Bytes) -> Result<(), RequestError> {
        if !self.caller.is_operator() {
            return Err(RequestError::Forbidden);
        }
        self.upload.receive(offset as usize, &part.0, self.service.memory())
    }

    async fn request_uploaded(self, context: Context) -> Result<EncodedResponse, RequestError> {
        let request = self.upload.take();
        self.request(context, request).boxed().await
    }

    async fn directory(self, _: Context) -> Option<Directory> {
        self.service.directory()
    }

    async fn status(self, _: Context) -> Status {
        self.service.status()
    }

    async fn members(self, _: Context) -> Members {
        let service = self.service.clone();
        self.ask_control_thread(async move { service.members().await }.boxed()).await
    }

    async fn stage(
        self,
        _: Context,
        Changes(changes): Changes,
        only_plan: bool,
    ) -> Result<ChangePreview, StageError> {
        // Even a dry run can occupy the control thread for many seconds.
        if !self.caller.is_operator() {
            return Err(StageError::Forbidden);
        }
        self.service.stage(changes, only_plan).boxed().await
    }

    async fn reap(self, _: Context, up_to: Option<u128>) -> Result<(), ReapError> {
        if !self.caller.is_operator() {
            return Err(ReapError::Forbidden);
        }
        self.service.reap(up_to.map(AddId)).boxed().await
    }

    async fn reaping(self, _: Context) -> ReapSeen {
        let service = self.service.clone();
        self.ask_control_thread(async move { service.reaping().await }.boxed()).await
    }

    async fn copies(self, _: Context, query: CopyQuery) -> Result<CopyPage, CopyError> {
        if !self.caller.is_operator() {
            return Err(CopyError::Forbidden);
        }
        self.service.copies(query).boxed().await
    }

    async fn barrier(self, _: Context, request: Option<PassScope>) -> Vec<BarrierStatus> {
        let service = self.service.clone();
        let serve = move |request| async move { service.barrier(request).await };
        self.barrier_pace.wait().boxed().await;
        self.common.barriers.call(request, serve).await
    }

    async fn disk(self, _: Context) -> Result<DiskReport, DiskError> {
        self.service.disk().boxed().await
    }

    async fn clock(self, _: Context) -> Clocks {
        self.service.clock()
    }
}

/// Runs `call` after those that hold or await `turn`. Once it has begun, it keeps its turn even if
/// it is cancelled, because its request stays queued. Returns the default if the node is stopping.
async fn in_turn<T: Default + Send + 'static>(
    turn: &Arc<Mutex<()>>,
    call: BoxFuture<'static, T>,
) -> T {
    let turn = turn.clone().lock_owned().await;
    tokio::spawn(call.inspect(move |_| drop(turn))).await.unwrap_or_default()
}

/// Refuses a call on a distrusted connection. A request gets the refusal after which clients retry.
fn refuse_distrusted(call: &ClientApiRequest) -> Result<ClientApiResponse, ServerError> {
    if matches!(call, ClientApiRequest::Request { .. }) {
        return Ok(ClientApiResponse::Request(Err(RequestError::ShuttingDown)));
    }
    let why = "the certificate of this connection is not trusted any more";
    Err(ServerError::new(ErrorKind::PermissionDenied, why.to_owned()))
}

fn encode_reply(Reply { response, memory }: Reply) -> EncodedResponse {
    let keeper = memory.map(|held| Box::new(held) as Keeper);
    EncodedResponse { bytes: format::encode_response(&response), keeper }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn cancelled_call_keeps_its_turn_until_it_is_answered() {
        let turn = Arc::default();
        let (answer, answered) = oneshot::channel::<()>();
        let cancelled = in_turn(&turn, answered.map(drop).boxed()).now_or_never();
        assert_eq!(cancelled, None);
        assert!(turn.try_lock().is_err(), "the next call must wait");

        answer.send(()).expect("the call still waits");
        assert_eq!(in_turn(&turn, async { 7 }.boxed()).await, 7);
    }
}
