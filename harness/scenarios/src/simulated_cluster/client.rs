//! The simulated client. It shares its requests, retry loop ([`Attempts`]), latency estimator
//! ([`Coordinators`]) and [`Session`] with the client library.

use std::{cell::RefMut, ops::DerefMut, sync::Arc, time::Duration};

use cartwheel_campaign::{
    cluster_api::{
        Action, Call, CallError, CallResponse, Cluster as _, LocalCopy,
        cart::{parse_change, to_item, to_line},
    },
    fault::{NodeNumber, ZoneNumber},
    workload::CART_BUCKET,
};
use cartwheel_checker::cart::Shown;
use cartwheel_protocol::{
    client::{
        Coordinators,
        cart::{Session, lines},
        retry::{
            Attempt, AttemptId, Attempts, Candidate, DIRECTORY_MAX_AGE, Expected, FAILURE_PENALTY,
            Failure, GRACE, HEDGE_DELAY, Next, Policy, Reply, RetryBudget, Routing,
        },
    },
    context::{Binding, Context},
    id::{NodeId, PutId},
    key::Key,
    object::Object,
    request::{Access, Operation, Request, Response},
    view::View,
};
use cartwheel_simulator::RequestOutcome;
use futures::{StreamExt, stream::FuturesUnordered};

use super::{SimulatedCluster, key_of};

/// About one in this many register writes is first sent with another key's context.
const FOREIGN_EVERY: u128 = 50;

impl SimulatedCluster {
    /// Executes one operation as the client library does.
    pub(super) async fn execute(&self, call: Call) -> Result<CallResponse, CallError> {
        if let Action::Atomic(action) = call.action {
            return Box::pin(self.execute_atomic(&call, action)).await;
        }

        let key = key_of(&call.bucket, &call.key, self.uses_other);
        let is_cart = call.bucket == CART_BUCKET;
        let operation = self.operation(call.action)?;
        let strict = call.strict;
        let quorum = call.quorum.or_else(|| self.draw_quorum(&key, Access::of(&operation), strict));
        let request = Request::new(key.clone(), operation.clone(), quorum, strict);

        let binding = Binding::new(self.simulation().settings().core.cluster, &key);
        let resumed = call.token.map(|token| Session::resume(&token, binding)).transpose();
        let mut session =
            resumed.map_err(|error| CallError::new(true, error.to_string()))?.unwrap_or_default();

        if self.sends_probes {
            self.try_foreign_context(&request, call.node, call.timeout).await;
        }
        let response = self.attempt(request, call.zone, call.node, call.only, call.timeout).await;

        Ok(match response? {
            Response::Found { object, degraded, forgotten, .. } if is_cart => {
                let read = session.show(&object, forgotten, strict);
                let lines = lines(&read.shown);
                let token = session.token(binding);
                self.simulation_mut().record_result(|behaviour| {
                    behaviour.session_read(&read);
                    behaviour.lines(&lines);
                    behaviour.token(&token);
                });
                let shown = Shown {
                    lines: lines.iter().map(to_line).collect(),
                    is_degraded: degraded,
                    is_truncated: session.is_truncated(),
                };
                let items = object.additions().into_iter().map(to_item).collect();
                CallResponse::Cart { items, shown: Some(shown), token: Some(token), copy: None }
            }
            Response::Found { object, context, .. } => {
                let encoded = context.encode();
                self.state().seen.insert(key, context);
                register(&object, Some(encoded), None)
            }
            Response::Held { object, hint_targets } => {
                let digest = object.digest(&key).to_string();
                let copy = LocalCopy {
                    digest,
                    is_stored: hint_targets > 0 || !object.is_new(),
                    hint_targets,
                };
                if is_cart {
                    let items = object.additions().into_iter().map(to_item).collect();
                    CallResponse::stored_cart(items, Some(copy))
                } else {
                    register(&object, None, Some(copy))
                }
            }
            Response::Written { .. } => {
                let Operation::Change { cancel, add, .. } = operation else {
                    return Ok(CallResponse::Written);
                };
                session.acknowledge(&cancel, &add);
                let token = session.token(binding);
                self.simulation_mut().record_result(|behaviour| behaviour.token(&token));
                CallResponse::Changed { token }
            }
            Response::Refused(refusal) => return Err(Failure::Refused(refusal).into()),
        })
    }

    /// Returns the quorum that an operation asks for; `None` uses the bucket's default.
    pub(super) fn draw_quorum(&self, key: &Key, access: Access, strict: bool) -> Option<u8> {
        let quorums = self.request_quorums?;
        let mut simulation = self.simulation_mut();
        let mut rng = simulation.client_rng();
        let bucket = simulation.settings().buckets.iter().find(|of| of.name == key.bucket)?;
        quorums.draw(bucket, access, strict, &mut rng)
    }

    /// Occasionally sends a register write with another key's context, which must be refused (V7).
    async fn try_foreign_context(
        &self,
        request: &Request,
        node: Option<NodeNumber>,
        timeout: Duration,
    ) {
        let foreign = {
            let mut state = self.state();
            state.ids += 1;
            if !state.ids.is_multiple_of(FOREIGN_EVERY) {
                return;
            }
            let others = state.seen.iter().filter(|(key, _)| **key != request.key);
            others.map(|(_, context)| context.clone()).next()
        };
        let mut request = request.clone();
        let context = match &mut request.operation {
            Operation::Put { context, .. } | Operation::Delete { context } => context,
            Operation::Change { .. }
            | Operation::Get
            | Operation::GetLocal
            | Operation::AcceptLoss
            | Operation::Restore { .. } => return,
        };
        if foreign.is_some() {
            *context = foreign;
            // The simulator's ledger checks the response.
            let _: Result<Response, Failure> =
                self.attempt(request, None, node, true, timeout).await;
        }
    }

    /// Converts an action, with the constructors that the client library uses.
    fn operation(&self, action: Action) -> Result<Operation, CallError> {
        Ok(match action {
            Action::Read => Operation::Get,
            Action::ReadLocal => Operation::GetLocal,
            Action::Atomic(_) => unreachable!("an atomic action takes several requests"),
            Action::Change { cancel, add } => {
                let (cancel, add) = parse_change(&cancel, add)?;
                Operation::change(&cancel, add.as_slice())
            }
            Action::Put { context, value } => {
                let context = context.as_deref().map(Context::decode).transpose();
                match context.map_err(|error| CallError::new(true, error.to_string()))? {
                    // Delete an empty cart, to exercise tombstones.
                    Some(context) if value.is_empty() => Operation::delete(context),
                    context => Operation::put(context, PutId(self.new_id()), &value),
                }
            }
        })
    }

    /// Sends a request with failover and backoff, and hedges it if the operation is safe to repeat.
    pub(super) async fn attempt(
        &self,
        request: Request,
        zone: Option<ZoneNumber>,
        node: Option<NodeNumber>,
        only: bool,
        timeout: Duration,
    ) -> Result<Response, Failure> {
        let only = only && node.is_some();
        let routes = Routes { cluster: self, zone, preferred: node, only };
        let policy = Policy { timeout, hedge_delay: HEDGE_DELAY, grace: GRACE, is_single: only };
        let key = request.key.clone();
        let mut attempts = Attempts::new(request, policy, self.now());
        let mut running = FuturesUnordered::new();
        loop {
            let jitter = || self.simulation_mut().client_rng().unit();
            let ended = match attempts.poll(&routes, self.now(), jitter) {
                Next::Send(attempt) => {
                    running.push(self.send(zone, attempt));
                    continue;
                }
                Next::Wait(Some(until)) => {
                    // The clock counts microseconds, so it would never reach a time between two.
                    let until = Duration::from_micros(until.as_nanos().div_ceil(1_000) as u64);
                    if running.is_empty() {
                        self.sleep(until).await;
                        continue;
                    }
                    self.by(until, running.next()).await.flatten()
                }
                Next::Wait(None) => running.next().await,
                Next::Done(result) => {
                    let mut simulation = self.simulation_mut();
                    simulation.record_result(|behaviour| behaviour.outcome(&key, &result));
                    return result;
                }
            };
            if let Some((id, reply)) = ended {
                attempts.record(&routes, id, reply, self.now());
            }
        }
    }

    /// Sends a request to one node, and measures its response time.
    async fn send(
        &self,
        zone: Option<ZoneNumber>,
        Attempt { id, node: host, request, timeout, .. }: Attempt<NodeNumber>,
    ) -> (AttemptId, Reply) {
        let sent = self.now();
        let node = self.node_on(host);
        let reply = match self.by(sent + timeout, self.ask(zone, host.0, request)).await {
            Some(RequestOutcome::Response(response)) => {
                if let Some(node) = node {
                    self.latencies(zone).responded(node, &response, sent, self.now());
                }
                Reply::Answered(response)
            }
            Some(RequestOutcome::Refused) => Reply::NotSent(format!("{host} is not running")),
            Some(RequestOutcome::Closed) => Reply::Silent(format!("{host} closed the connection")),
            None => Reply::Silent(format!("timed out after {timeout:?}")),
        };
        (id, reply)
    }

    /// Returns the id of a host's node. A client may be pinned to a host that never joined.
    fn node_on(&self, host: NodeNumber) -> Option<NodeId> {
        let simulation = self.simulation();
        (host.0 < simulation.hosts()).then(|| simulation.member(host.0).id)
    }

    /// Returns the measurements that the clients of a zone share.
    fn latencies(&self, zone: Option<ZoneNumber>) -> RefMut<'_, Coordinators> {
        RefMut::map(self.state(), |state| state.latencies.entry(zone).or_default())
    }

    /// Gives a zone's clients the round trips to the members of a new view. The library measures
    /// them with handshakes and pings, which are not simulated.
    fn measure_members(&self, zone: Option<ZoneNumber>, view: &View) {
        if self.state().measured_views.insert(zone, view.id()) == Some(view.id()) {
            return;
        }
        let simulation = self.simulation();
        let measured = view.layout().members().iter().filter_map(|member| {
            let host = simulation.host_of(member.id)?;
            Some((member, simulation.measured_round_trip(zone.map(|zone| zone.0), host)?))
        });
        let mut latencies = self.latencies(zone);
        latencies.set_members(measured.clone().map(|(member, _)| (member.id, &*member.zone.0)));
        for (member, round_trip) in measured {
            latencies.connected(member.id, round_trip);
        }
    }

    /// Returns the clients' cached view, which is fetched again if it is older than `max_age`.
    fn directory(&self, max_age: Duration) -> Option<Arc<View>> {
        let newest = self.simulation().newest_view().cloned();
        let now = self.now();
        let mut state = self.state();
        let is_old = |(since, _): &(Duration, _)| now >= *since + max_age;
        if state.directory.as_ref().is_none_or(is_old) {
            state.directory = newest.map(|view| (now, view)).or(state.directory.take());
        }
        state.directory.as_ref().map(|(_, view)| view.clone())
    }
}

/// What the clients of a zone know of the cluster, for an operation that may prefer a node.
struct Routes<'a> {
    cluster: &'a SimulatedCluster,
    zone: Option<ZoneNumber>,
    preferred: Option<NodeNumber>,
    /// Whether no other node may be asked.
    only: bool,
}

/// The connections of clients are not simulated: none is discarded, and a response arrives whole.
impl Routing for Routes<'_> {
    type Node = NodeNumber;

    fn candidates(&self, key: &Key) -> Vec<Candidate<NodeNumber>> {
        let Self { cluster, zone, preferred, only } = *self;
        let mut owners = Vec::new();
        let mut members = Vec::new();
        if !only && let Some(view) = cluster.directory(DIRECTORY_MAX_AGE) {
            let n = view.bucket(&key.bucket).map_or(0, |bucket| bucket.n);
            owners.extend(view.owners(view.place(key.clone()).partition, n));
            members.extend(view.layout().members().iter().map(|member| member.id));
            cluster.measure_members(zone, &view);
            cluster.latencies(zone).sort(&mut owners, |node| *node);
            cluster.latencies(zone).sort(&mut members, |node| *node);
        }

        let simulation = cluster.simulation();
        let hosts = owners.iter().chain(&members).filter_map(|node| {
            Some((NodeNumber(simulation.host_of(*node)?), owners.contains(node)))
        });

        let mut candidates: Vec<Candidate<NodeNumber>> = Vec::new();
        for (node, is_owner) in hosts.chain(preferred.map(|node| (node, members.is_empty()))) {
            if candidates.iter().all(|listed| listed.node != node) {
                let failed = cluster.state().failed.get(&node).copied();
                candidates.push(Candidate {
                    node,
                    is_preferred: Some(node) == preferred,
                    is_avoided: failed.is_some_and(|at| cluster.now() < at + FAILURE_PENALTY),
                    is_owner,
                    is_overdue: false,
                    is_local: false,
                });
            }
        }
        candidates
    }

    fn expected(&self, host: &NodeNumber, operation: &Operation) -> Expected {
        let Some(node) = self.cluster.node_on(*host) else { return Expected::default() };
        let latencies = self.cluster.latencies(self.zone);
        Expected {
            round_trip: latencies.round_trip(node),
            response: latencies.expected(node, Access::of(operation)),
        }
    }

    fn generation(&self, _: &NodeNumber) -> u64 {
        0
    }

    fn received(&self, _: &NodeNumber) -> usize {
        0
    }

    fn mark_failed(&self, host: &NodeNumber, _: &str) {
        self.cluster.state().failed.insert(*host, self.cluster.now());
    }

    fn mark_ok(&self, host: &NodeNumber) {
        self.cluster.state().failed.remove(host);
    }

    fn maybe_refresh(&self, max_age: Duration) {
        self.cluster.directory(max_age);
    }

    fn budget(&self) -> impl DerefMut<Target = RetryBudget<NodeNumber>> {
        RefMut::map(self.cluster.state(), |state| state.budgets.entry(self.zone).or_default())
    }
}

fn register(object: &Object, context: Option<Vec<u8>>, copy: Option<LocalCopy>) -> CallResponse {
    let values = object.values().iter().map(|value| value.bytes.to_vec()).collect();
    CallResponse::Register { values, context, copy }
}
