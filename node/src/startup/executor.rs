//! Executor: runs the [`Startup`] machine against the network, until it decides about the store.

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Instant};

use cartwheel_driver::startup::{
    Caller, Config, Decision, Effect, Input, Reply, Startup, StoreState,
};
use cartwheel_protocol::{
    id::{ClusterId, NodeId},
    membership::Run,
    wire_version::Formats,
};
use cartwheel_rpc::handshake::{Hello, HelloResponse, Kind, Refused, Welcome};
use futures::{FutureExt, future::pending};
use tokio::sync::{mpsc, oneshot};

use super::{
    listeners::{Decide, Listeners, answer_handshakes},
    tasks::Network,
};
use crate::{config::NodeConfig, store::DataDir};

/// Maximum number of handshakes that wait for the machine.
const MAX_QUEUED_CALLS: usize = 64;

/// The startup machine of one store, and the handshakes that it has yet to answer.
pub(super) struct Executor {
    startup: Startup,
    began: Instant,
    /// Passes a handshake to the machine, and returns its response.
    decide: Decide,
    queued: mpsc::Receiver<(Hello, oneshot::Sender<HelloResponse>)>,
    open_calls: BTreeMap<u64, OpenCall>,
    next_call: u64,
}

/// A handshake that waits for its response.
pub(crate) struct OpenCall {
    /// The negotiated wire format version.
    format: u8,
    reply: oneshot::Sender<HelloResponse>,
}

impl Executor {
    pub(super) fn new(config: &NodeConfig, store: StoreState) -> Self {
        let config = Config {
            seeds: config.seed.clone(),
            has_name: config.name.is_some(),
            joins: config.join,
            advertise: config.advertise.clone(),
            accepts_rollback: config.accept_rollback,
        };
        let (queue, queued) = mpsc::channel(MAX_QUEUED_CALLS);
        let decide: Decide = Arc::new(move |hello| {
            let queue = queue.clone();
            let (reply, response) = oneshot::channel();
            async move {
                queue.send((hello, reply)).await.ok()?;
                response.await.ok()
            }
            .boxed()
        });
        let startup = Startup::new(config, store);
        let began = Instant::now();
        Self { startup, began, decide, queued, open_calls: BTreeMap::new(), next_call: 0 }
    }

    /// Passes `input` to the machine, and executes its effects until one is a decision. Meanwhile
    /// answers handshakes, and watches `dir`.
    pub(super) async fn run(
        &mut self,
        mut input: Input,
        listeners: &Listeners,
        dir: &DataDir,
    ) -> Decision {
        let network = Network { tls: listeners.tls.clone(), origin: listeners.address.to_string() };
        let mut answering = pin!(answer_handshakes(listeners, self.decide.clone()));
        let mut displaced = pin!(dir.displaced().fuse());
        let mut task = pending().boxed();
        loop {
            for effect in self.step(input) {
                match effect {
                    Effect::Begin(next) => task = network.perform(next).boxed(),
                    Effect::Reply { call, reply } => self.reply(call, reply),
                    Effect::Info(text) => tracing::info!("{text}"),
                    Effect::Warn(text) => tracing::warn!("{text}"),
                    Effect::Advise { why, advice } => tracing::warn!("{why}. {advice}"),
                    Effect::Status(why) => listeners.pages.wait_for(why),
                    Effect::Decide(decision) => return decision,
                }
            }
            input = tokio::select! {
                result = &mut task => result,
                Some(call) = self.next_call() => call,
                _ = &mut displaced => Input::Displaced,
                never = &mut answering => match never {},
            };
        }
    }

    /// Removes a call that the machine leaves for the serving node to answer.
    pub(super) fn take_call(&mut self, call: u64) -> Option<OpenCall> {
        self.open_calls.remove(&call)
    }

    /// Answers the handshakes that were accepted before the node's server took over the port. A
    /// node that starts at the same time must not miss this one.
    pub(super) async fn answer_remaining(mut self) {
        // The queue closes when the last of those handshakes has dropped its sender.
        self.decide = Arc::new(|_| async { None }.boxed());
        while let Some(call) = self.next_call().await {
            for effect in self.step(call) {
                if let Effect::Reply { call, reply } = effect {
                    self.reply(call, reply);
                }
            }
        }
    }

    fn step(&mut self, input: Input) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.startup.step(self.began.elapsed(), input, &mut effects);
        effects
    }

    /// Waits for a handshake with a common wire format. It is safe to cancel.
    async fn next_call(&mut self) -> Option<Input> {
        loop {
            let (hello, reply) = self.queued.recv().await?;
            match Formats::SUPPORTED.highest_common(hello.formats) {
                Ok(format) => {
                    self.next_call += 1;
                    self.open_calls.insert(self.next_call, OpenCall { format, reply });
                    return Some(Input::Call { call: self.next_call, caller: caller(hello) });
                }
                // The caller may have disconnected.
                Err(disjoint) => {
                    drop(reply.send(HelloResponse::Refused(Refused::Formats(disjoint))))
                }
            }
        }
    }

    fn reply(&mut self, call: u64, reply: Reply) {
        let open = self.take_call(call).expect("the machine answers each call once");
        open.respond(response(reply));
    }
}

impl OpenCall {
    /// Tells the operator who ran `init` that the cluster exists, and that this node serves it.
    pub(crate) fn welcome(self, cluster: ClusterId, node: NodeId, run: Run) {
        let format = self.format;
        self.respond(HelloResponse::Welcome(Welcome { cluster, node, format, run }));
    }

    /// Sends the response, unless the caller has disconnected.
    fn respond(self, response: HelloResponse) {
        let _gone: Result<(), HelloResponse> = self.reply.send(response);
    }
}

fn caller(hello: Hello) -> Caller {
    let asks_identity = matches!(hello.kind, Kind::IdentityQuery { .. });
    match hello.kind {
        Kind::Peer { node, address, .. } | Kind::IdentityQuery { node, address, .. } => {
            let Some(cluster) = hello.cluster else { return Caller::Client };
            Caller::Member { cluster, node, address, asks_identity }
        }
        Kind::Probe { address, wants_contacts } => {
            Caller::Prober { address, is_survey: wants_contacts }
        }
        Kind::Bootstrap { id, cluster, caller_wait } => Caller::Init { id, cluster, caller_wait },
        Kind::Client { .. } => Caller::Client,
    }
}

fn response(reply: Reply) -> HelloResponse {
    HelloResponse::Refused(match reply {
        Reply::NoCluster { node, why } => Refused::NoCluster { node, why },
        Reply::Waiting(node) => Refused::Waiting(node),
        Reply::InvalidLayout(why) => Refused::InvalidLayout(why),
        Reply::HasCluster { cluster, node } => Refused::HasCluster { cluster, node },
        Reply::NotServing(node) => Refused::NotServing(node),
        Reply::Identity(cluster, response) => {
            return HelloResponse::IdentityResponse(cluster, response);
        }
    })
}
