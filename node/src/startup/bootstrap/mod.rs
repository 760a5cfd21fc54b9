//! Bootstrap: a node with a new store joins the cluster that it discovers, and creates a cluster
//! only when an operator runs `cartwheel init` (rule I4).
//!
//! The node discovers clusters through its seeds and through members that connect to it, because
//! the node that lost its disk may be the cluster's only seed. If it bootstrapped on its own after
//! such a loss, it would acknowledge writes into a cluster that no other node knows.

mod acceptor;
mod probes;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use cartwheel_protocol::id::ClusterId;
use cartwheel_rpc::{
    connect::ConnectionError,
    handshake::{HandshakeError, HelloResponse, Refused},
    tls::Tls,
};
use futures::{FutureExt, future::join_all};
use tokio::{
    sync::{mpsc, watch},
    time::timeout,
};

pub(crate) use self::acceptor::BootstrapRequest;
use self::{
    acceptor::{Acceptor, Event, WaitStatus},
    probes::{ProbeResult, Probes, Target},
};
use super::listeners::{Listeners, answer_handshakes};
use crate::{control::identify, server::http::Pages, store::StoreId};

/// Delay between rounds of probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// How long a member's address is probed after that member last connected.
const CALLER_TTL: Duration = Duration::from_secs(30);
/// Maximum number of remembered addresses of members that have connected.
const MAX_CALLERS: usize = 16;
/// Maximum number of queued handshake events.
const MAX_QUEUED_EVENTS: usize = 64;
/// Interval at which an unchanged reason for waiting is logged again.
const LOG_AGAIN: Duration = Duration::from_secs(30);

/// Cluster discovery for a node with an empty store.
pub(crate) struct ClusterWait<'a> {
    pub(crate) store: &'a StoreId,
    /// The node's advertised address.
    pub(crate) address: Arc<str>,
    pub(crate) seeds: &'a [String],
    pub(crate) tls: Option<&'a Tls>,
}

/// The result of discovery: a cluster to join or to bootstrap.
pub(crate) struct Discovery {
    pub(crate) cluster: ClusterId,
    /// Addresses of discovered members that are not seeds.
    pub(crate) nodes: Vec<String>,
    /// The operator's request, if this node bootstraps the cluster.
    pub(crate) bootstrap: Option<BootstrapRequest>,
}

impl ClusterWait<'_> {
    /// Waits until a cluster is discovered or bootstrapped. Meanwhile reports the node's status in
    /// handshakes and in the log.
    pub(crate) async fn wait(self, listeners: &Listeners) -> Discovery {
        let (calls, called) = mpsc::channel(MAX_QUEUED_EVENTS);
        let (publish, status) = watch::channel(WaitStatus::default());
        let acceptor = Acceptor { node: self.store.id, status, calls };
        let reporter = StatusReporter { publish, pages: &listeners.pages, logged: None };
        let decide = Arc::new(move |hello| acceptor.clone().decide(hello).boxed());
        tokio::select! {
            never = answer_handshakes(listeners, decide) => match never {},
            discovery = self.listen(called, reporter) => discovery,
        }
    }

    async fn listen(
        &self,
        mut calls: mpsc::Receiver<Event>,
        mut reporter: StatusReporter<'_>,
    ) -> Discovery {
        let mut callers = BTreeMap::new();
        let mut bootstrap: Option<BootstrapRequest> = None;
        loop {
            reporter.publish.send_modify(|status| status.is_bootstrapping = bootstrap.is_some());
            callers.retain(|_, called: &mut Instant| called.elapsed() < CALLER_TTL);
            let probes = self.probe_all(&callers).await;
            if let Some((cluster, mut nodes)) = probes.cluster() {
                tracing::info!(%cluster, nodes = nodes.join(" "), "discovered a cluster");
                nodes.retain(|node| !self.seeds.contains(node));
                if let Some(bootstrap) = bootstrap {
                    self.refuse(bootstrap, &probes.to_string());
                }
                return Discovery { cluster, nodes, bootstrap: None };
            }
            if let Some(bootstrap) = bootstrap.take() {
                let Some(why) = probes.bootstrap_objection(bootstrap.despite_silence) else {
                    let cluster = ClusterId(rand::random_range(1..=u64::MAX));
                    tracing::info!(%cluster, "bootstrapping a new cluster");
                    return Discovery { cluster, nodes: Vec::new(), bootstrap: Some(bootstrap) };
                };
                self.refuse(bootstrap, &why);
            }
            reporter.publish(self.reason(&probes));
            bootstrap = next_bootstrap_request(&mut calls, &mut callers).await;
        }
    }

    /// Concurrently probes the seeds and recently connected members for their cluster ids.
    async fn probe_all(&self, callers: &BTreeMap<String, Instant>) -> Probes {
        let target = |address: &String, is_seed| Target { address: address.clone(), is_seed };
        let seeds = self.seeds.iter().map(|seed| target(seed, true));
        let callers = callers.keys().filter(|caller| !self.seeds.contains(caller));
        let targets = seeds.chain(callers.map(|caller| target(caller, false)));
        let asked: Vec<_> = targets.map(|target| self.probe(target)).collect();
        Probes(join_all(asked).await)
    }

    async fn probe(&self, target: Target) -> (Target, ProbeResult) {
        let result = match identify(&target.address, None, self.tls).await {
            Ok(welcome) if welcome.node == self.store.id => ProbeResult::Itself,
            Ok(welcome) => ProbeResult::Cluster(welcome.cluster),
            Err(closed) => self.result(closed),
        };
        (target, result)
    }

    fn result(&self, closed: ConnectionError) -> ProbeResult {
        match closed {
            ConnectionError::Handshake(HandshakeError::Refused(Refused::NoCluster {
                node,
                is_bootstrapping,
                ..
            })) => {
                if node == self.store.id {
                    ProbeResult::Itself
                } else if is_bootstrapping {
                    ProbeResult::Bootstrapping
                } else {
                    ProbeResult::Waiting
                }
            }
            ConnectionError::Unreachable { why, .. } => ProbeResult::Silent(why.to_string()),
            other @ (ConnectionError::Handshake(_)
            | ConnectionError::Insecure { .. }
            | ConnectionError::Ended
            | ConnectionError::Silent(_)
            | ConnectionError::Undecodable(_)
            | _) => ProbeResult::Silent(other.to_string()),
        }
    }

    /// Describes why the node is waiting and what an operator can do about it.
    fn reason(&self, probes: &Probes) -> String {
        let name = &self.store.name;
        let address = &self.address;
        let reason = format!("{name} has an empty store and is waiting for a cluster: {probes}");
        if probes.bootstrap_objection(true).is_some() {
            return reason;
        }
        format!("{reason}. To bootstrap a new cluster, run once: cartwheel init {address}")
    }

    fn refuse(&self, bootstrap: BootstrapRequest, why: &str) {
        let why = format!("cannot bootstrap: {why}");
        tracing::warn!(why, "refused a bootstrap request");
        let node = self.store.id;
        let refused = Refused::NoCluster { node, is_bootstrapping: false, why };
        bootstrap.respond(HelloResponse::Refused(refused));
    }
}

/// Handles handshake events until the next round of probes is due. Returns early with a bootstrap
/// request if one arrives.
async fn next_bootstrap_request(
    calls: &mut mpsc::Receiver<Event>,
    callers: &mut BTreeMap<String, Instant>,
) -> Option<BootstrapRequest> {
    let taking = async {
        while let Some(call) = calls.recv().await {
            match call {
                Event::BootstrapRequest(bootstrap) => return Some(bootstrap),
                Event::Member { address } => {
                    if callers.len() < MAX_CALLERS || callers.contains_key(&address) {
                        callers.insert(address, Instant::now());
                    }
                }
            }
        }
        None
    };
    timeout(PROBE_INTERVAL, taking).await.unwrap_or(None)
}

/// Reports why the node waits: to callers, on the HTTP port, and in the log when it changes.
struct StatusReporter<'a> {
    publish: watch::Sender<WaitStatus>,
    pages: &'a Pages,
    logged: Option<(String, Instant)>,
}

impl StatusReporter<'_> {
    fn publish(&mut self, why: String) {
        self.publish.send_replace(WaitStatus { why: why.clone(), is_bootstrapping: false });
        self.pages.wait_for(why.clone());
        let is_known = self
            .logged
            .as_ref()
            .is_some_and(|(logged, at)| *logged == why && at.elapsed() < LOG_AGAIN);
        if !is_known {
            tracing::warn!("{why}");
            self.logged = Some((why, Instant::now()));
        }
    }
}
