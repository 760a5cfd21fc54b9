//! Client connections: serves concurrent data requests and administrative calls.

use std::{sync::Arc, time::Duration};

use cartwheel_protocol::{
    BarrierStatus, PassScope,
    bucket::SYSTEM_BUCKET,
    format::{self, DecodeError},
    id::AddId,
    request::{Operation, Request},
};
use cartwheel_rpc::{
    codec::{Bytes, EncodedResponse, Keeper},
    copies::{CopyError, CopyPage, CopyQuery},
    handshake::Welcome,
    members::{ChangePreview, DiskError, DiskReport, Members, NewChange, StageError},
    reaping::{ReapError, ReapSeen},
    service::{ClientApi, ClientApiRequest, Clocks, Directory, RequestError, Status},
    stream::Stream,
    tls::Role,
};
use futures::{FutureExt, StreamExt, TryStreamExt};
use tarpc::{
    ServerError,
    context::Context,
    server::{BaseChannel, Channel, Serve},
};
use tokio::sync::{OwnedSemaphorePermit, watch};

use super::{
    Common, NodeService, Stage, blame_stalled_disk, clamped,
    refusals::Sender,
    responses::{Counted, Responses},
    slow_readers,
};
use crate::shard::Reply;

/// Serves a client until its connection ends, which abandons its calls.
pub(super) async fn serve<S: NodeService>(
    stream: Stream,
    caller: Caller,
    welcome: Welcome,
    common: Arc<Common>,
    stages: watch::Receiver<Stage>,
    service: Arc<S>,
) {
    let (stream, watchdog) = slow_readers::watch(stream);
    let transport = Responses::over(stream, welcome.format);
    let channel = BaseChannel::with_defaults(transport.map_ok(clamped(MAX_WAIT)));
    let from = caller.from;
    let link = ClientLink { caller, common, stages, service };
    let memory = link.service.memory();
    let serving = channel
        .requests()
        .map(|next| link.common.valid_request(from, next).ok_or(()))
        .try_for_each_concurrent(MAX_IN_FLIGHT, |request| {
            request.execute(Counting(link.clone())).map(Ok)
        });
    tokio::select! {
        biased;
        // `valid_request` has reported the error.
        _ = serving => {}
        () = watchdog.evicted(|| Some(memory)) => {
            tracing::debug!("a client reads its responses too slowly and is disconnected");
        }
    }
}

/// Maximum calls in flight per connection, including those whose responses the client has not read.
/// At the limit the server stops reading requests.
const MAX_IN_FLIGHT: usize = 1_024;

/// Upper bound on a call's deadline; the client's own is normally earlier. It is generous because
/// large responses may queue for a long time, and dropping one would leave the client waiting.
const MAX_WAIT: Duration = Duration::from_secs(3_600);

/// The address and role of a connected client.
#[derive(Clone, Copy)]
pub(super) struct Caller {
    pub(super) from: Sender,
    pub(super) role: Option<Role>,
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
}

impl<S: NodeService> ClientLink<S> {
    /// Decodes a request, and counts it as in flight until the permit is dropped.
    fn admit(&self, bytes: &[u8]) -> Result<(Request, OwnedSemaphorePermit), RequestError> {
        if *self.stages.borrow() != Stage::Open {
            return Err(RequestError::ShuttingDown);
        }
        if let Some(why) = self.service.refusal() {
            return Err(why);
        }
        let permit = self.common.admit_request()?;
        let mut request = format::decode_request(bytes).map_err(|error| {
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
        request.timeout_ms = request.timeout_ms.min(max_ms);
        Ok((request, permit))
    }
}

impl<S: NodeService> ClientApi for ClientLink<S> {
    async fn request(self, _: Context, request: Bytes) -> Result<EncodedResponse, RequestError> {
        // This future is dropped if the client cancels, for example because another node was
        // faster.
        let result = match self.admit(&request.0) {
            Ok((request, _permit)) => Ok(self.service.handle(request).await),
            Err(rejected) => Err(rejected),
        };
        blame_stalled_disk(result, || self.service.commit_age()).map(encode_reply)
    }

    async fn directory(self, _: Context) -> Option<Directory> {
        self.service.directory()
    }

    async fn status(self, _: Context) -> Status {
        self.service.status()
    }

    async fn members(self, _: Context) -> Members {
        self.service.members().await
    }

    async fn stage(
        self,
        _: Context,
        changes: Vec<NewChange>,
        only_plan: bool,
    ) -> Result<ChangePreview, StageError> {
        // A dry run needs no admin privileges.
        if !only_plan && !self.caller.is_operator() {
            return Err(StageError::Forbidden);
        }
        self.service.stage(changes, only_plan).await
    }

    async fn reap(self, _: Context, up_to: Option<u128>) -> Result<(), ReapError> {
        if !self.caller.is_operator() {
            return Err(ReapError::Forbidden);
        }
        self.service.reap(up_to.map(AddId)).await
    }

    async fn reaping(self, _: Context) -> ReapSeen {
        self.service.reaping().await
    }

    async fn copies(self, _: Context, query: CopyQuery) -> Result<CopyPage, CopyError> {
        if !self.caller.is_operator() {
            return Err(CopyError::Forbidden);
        }
        self.service.copies(query).await
    }

    async fn barrier(self, _: Context, request: Option<PassScope>) -> Vec<BarrierStatus> {
        self.service.barrier(request).await
    }

    async fn disk(self, _: Context) -> Result<DiskReport, DiskError> {
        self.service.disk().await
    }

    async fn clock(self, _: Context) -> Clocks {
        self.service.clock()
    }
}

/// A handler whose responses count against the memory budget.
struct Counting<S>(ClientLink<S>);

impl<S: NodeService> Serve for Counting<S> {
    type Req = ClientApiRequest;
    type Resp = Counted;

    async fn serve(self, context: Context, request: Self::Req) -> Result<Counted, ServerError> {
        let service = self.0.service.clone();
        let response = self.0.serve().serve(context, request).await?;
        Ok(Counted::new(response, service.memory()))
    }
}

fn encode_reply(Reply { response, memory }: Reply) -> EncodedResponse {
    let keeper = memory.map(|held| Box::new(held) as Keeper);
    EncodedResponse { bytes: format::encode_response(&response), keeper }
}

impl<S> Clone for ClientLink<S> {
    fn clone(&self) -> Self {
        Self {
            caller: self.caller,
            common: self.common.clone(),
            stages: self.stages.clone(),
            service: self.service.clone(),
        }
    }
}
