//! Workers: each is one client of a campaign and issues one operation at a time.
//!
//! By default a client runs closed loop: it waits for each response before its next request. With
//! an SLA it runs open loop, and forks another worker whenever a request is due and all are busy.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    sync::Arc,
    time::Duration,
};

use cartwheel_checker::{EventType, cart::CartValue};
use cartwheel_environment::rng::Rng;
use futures::stream::{self, StreamExt as _};

use crate::{
    cluster_api::cart::add_id_text,
    executor::{Campaign, Clients, PlannedOperation, Samples, Sla, sla::Sample},
    fault::NodeNumber,
    history::Invocation,
    workload::{CART_BUCKET, CallOptions, Carts, Completed, Generator, VersionCounts, Workload},
};

/// The base label of the workers' random streams. Each worker adds its process id.
const WORKERS: u64 = 0x0c11_e275;

/// The state that all workers of a campaign share.
pub(super) struct Shared {
    /// The cluster's time at which the clients began.
    pub(super) began: Duration,
    pub(super) carts: Arc<Carts>,
    pub(super) samples: RefCell<Samples>,
    pub(super) versions: VersionCounts,
}

/// An operation that failed or whose outcome is unknown.
struct Failure {
    /// The operation to try instead, if its add_id was refused as too old.
    retry: Option<Box<CartValue>>,
}

/// A client thread. As in Jepsen, it continues under a new process id after an operation with an
/// unknown outcome. Its session goes on.
pub(super) struct Worker<'a> {
    campaign: &'a Campaign<'a>,
    thread: u64,
    process: u64,
    /// The number of operations that the worker has routed.
    issued: u64,
    /// The number of the session, which is the first process id; `None` if the store has none.
    session: Option<u64>,
    /// The session's latest token for each cart that it may use again.
    tokens: BTreeMap<String, Vec<u8>>,
    shared: &'a Shared,
    generator: Generator,
    clients: &'a Clients<'a>,
}

impl<'a> Worker<'a> {
    /// Creates a worker that starts as `process`. Process `p` belongs to thread `p` modulo the
    /// number of clients.
    pub(super) fn new(
        campaign: &'a Campaign<'a>,
        process: u64,
        shared: &'a Shared,
        clients: &'a Clients<'a>,
    ) -> Self {
        let rng = Rng::of(campaign.plan.seed, WORKERS + process);
        let carts = Arc::clone(&shared.carts);
        let thread = process % campaign.plan.concurrency;
        let generator = Generator::new(rng, campaign.plan.mix_of(thread), carts, campaign.epoch);
        let has_sessions =
            campaign.plan.workload == Workload::Cart && !campaign.cluster.is_black_box();
        let session = has_sessions.then_some(process);
        Self {
            campaign,
            thread,
            process,
            issued: 0,
            session,
            tokens: BTreeMap::new(),
            shared,
            generator,
            clients,
        }
    }

    /// Issues operations until the workload ends, and returns the thread's final process id.
    pub(super) async fn run(mut self) -> u64 {
        let Campaign { cluster, plan, stop, gate, .. } = *self.campaign;
        if let Some(operations) = &plan.operations {
            return self.replay(operations).await;
        }

        let interval = plan.concurrency as f64 / plan.rate.max(0.001);
        let mut jitter = Rng::of(plan.seed, !(WORKERS + self.thread));
        let mut at = self.shared.began + Duration::from_secs_f64(interval * jitter.unit());
        let mut pause = || Duration::from_secs_f64(interval * (0.5 + jitter.unit()));
        if let Some(sla) = plan.sla {
            return self.run_open_loop(sla, at, pause).await;
        }

        while !self.campaign.is_over(self.shared.began, at)
            && self.campaign.idle_until(at).await.is_some()
            && stop.unless(gate.opened()).await.is_some()
        {
            // A quiet point also postpones the end, so check it again.
            at = at.max(cluster.now());
            if self.campaign.is_over(self.shared.began, at) {
                break;
            }

            gate.enter();
            self.operate().await;
            gate.leave();
            // Closed loop: a delayed worker does not make up for missed requests.
            at = (at + pause()).max(cluster.now());
        }
        self.process
    }

    /// Sends a request at `first` and after every `pause`, whether or not earlier ones have been
    /// answered, and records their timing. Returns an unused process of this thread.
    async fn run_open_loop(
        self,
        sla: Sla,
        first: Duration,
        mut pause: impl FnMut() -> Duration,
    ) -> u64 {
        let Self { campaign, thread, shared, clients, .. } = self;
        let Campaign { cluster, plan, stop, gate, .. } = *campaign;

        let arrivals = stream::unfold(first, |mut due| {
            let pause = pause();
            async move {
                campaign.idle_until(due).await?;
                if gate.is_shut() {
                    // No request is due during a quiet point.
                    stop.unless(gate.opened()).await?;
                    due = cluster.now();
                }
                if campaign.is_over(shared.began, due) {
                    return None;
                }
                gate.enter();
                Some((due, due + pause))
            }
        });

        let last_process = Cell::new(thread);
        let new_process = || {
            last_process.set(last_process.get() + plan.concurrency);
            last_process.get()
        };

        // A process has one open operation at most, so overlapping requests need more workers.
        let idle = &RefCell::new(vec![self]);
        let send = |due: Duration| async move {
            let worker = idle.borrow_mut().pop();
            let mut worker =
                worker.unwrap_or_else(|| Self::new(campaign, new_process(), shared, clients));
            let process = worker.process;
            let sent = cluster.now();
            let is_ok = worker.operate().await;
            shared
                .samples
                .borrow_mut()
                .record(sla, Sample { due, sent, ended: cluster.now(), is_ok });
            gate.leave();
            if worker.process != process {
                // Another worker of this thread may already use the next process id.
                worker.process = new_process();
            }
            idle.borrow_mut().push(worker);
        };

        arrivals.for_each_concurrent(None, send).await;
        new_process()
    }

    /// Executes the planned operations of this thread, each at its time.
    async fn replay(mut self, operations: &[PlannedOperation]) -> u64 {
        let Campaign { cluster, plan, stop, gate, .. } = *self.campaign;
        let thread = self.thread;
        for operation in operations.iter().filter(|operation| operation.thread == thread) {
            let at = self.shared.began + Duration::from_micros(operation.at_us) + gate.paused_for();
            let ready = async {
                cluster.sleep_until(at).await;
                gate.opened().await;
            };
            if stop.unless(ready).await.is_none() {
                break;
            }
            let node = operation.node;
            let only = operation.only;
            let strict = operation.strict;
            let options = CallOptions { node, only, strict, ..plan.options_of(self.process) };
            gate.enter();
            if let (Clients::Registers(registers), Some((key, action))) =
                (self.clients, operation.register)
            {
                let outcome =
                    registers.operate_as_planned(self.process, key, action, options).await;
                if outcome == EventType::Info {
                    self.process += plan.concurrency;
                }
            } else {
                // Do not retry: the plan already contains the retry of a refused addition.
                let _: Result<(), Failure> = self.execute(operation.value(), options).await;
            }
            gate.leave();
        }
        self.process
    }

    /// Executes the next operation. Returns whether it succeeded.
    async fn operate(&mut self) -> bool {
        let Clients::Registers(registers) = self.clients else {
            return self.operate_on_cart().await;
        };
        let outcome = registers.operate(self.process, self.route()).await;
        if outcome == EventType::Info {
            self.process += self.campaign.plan.concurrency;
        }
        outcome == EventType::Ok
    }

    /// Executes the next operation on a cart. Returns whether it succeeded.
    async fn operate_on_cart(&mut self) -> bool {
        let cluster = self.campaign.cluster;
        let is_skewed = self.campaign.plan.is_skewed(self.thread);
        self.generator.set_clock(if is_skewed { cluster.clients_clock_ms() } else { 0 });
        let operation = self.generator.next(cluster.now());
        let options = CallOptions { strict: operation.strict, ..self.route() };
        self.execute_and_renew(operation.value, options).await
    }

    /// Adds a new item to `cart`, through the node that the client library chooses.
    pub(super) async fn add(mut self, cart: String, strict: bool, node: Option<NodeNumber>) {
        let Campaign { cluster, plan, .. } = *self.campaign;
        let value = CartValue::Add { cart, item: self.generator.item(cluster.now()) };
        let options = CallOptions { strict, node, ..plan.options_of(self.process) };
        self.execute_and_renew(value, options).await;
    }

    /// Executes an operation, and returns whether it succeeded. Like the client library, retries
    /// with a newer `add_id` if the id is refused as too old.
    async fn execute_and_renew(&mut self, mut value: CartValue, options: CallOptions) -> bool {
        loop {
            match self.execute(value, options).await {
                Ok(()) => return true,
                Err(Failure { retry: None }) => return false,
                Err(Failure { retry: Some(newer) }) => value = *newer,
            }
        }
    }

    /// Executes one operation and records it in the history.
    async fn execute(&mut self, value: CartValue, options: CallOptions) -> Result<(), Failure> {
        let Campaign { cluster, plan, recorder, .. } = *self.campaign;
        let mut invocation = Invocation {
            node: options.node.map(|node| node.to_string()),
            pinned: options.only,
            is_http: options.is_http,
            via: self.via(&value, options.node).await,
            strict: options.strict,
            session: self.session,
            ..Invocation::by(self.process)
        };
        recorder.invoke(cluster.now(), &invocation, value.clone());

        let token = self.tokens.get(value.cart()).filter(|_| !plan.drops_tokens).cloned();
        let done =
            plan.workload.execute(cluster, &value, options, token, &self.shared.versions).await;
        invocation.note_routing(cluster.last_routing());
        let now = cluster.now();
        let error = match done {
            Ok(Completed { value, shown, token }) => {
                if !self.tokens.contains_key(value.cart()) {
                    self.tokens.retain(|cart, _| !self.shared.carts.is_forgotten(cart));
                }
                self.tokens.extend(token.map(|token| (value.cart().to_owned(), token)));
                self.generator.completed(&value, shown.as_ref());
                invocation.reap_floor = shown.as_ref().and(cluster.reap_floor()).map(add_id_text);
                invocation.shown = shown;
                recorder.ok(now, &invocation, value);
                return Ok(());
            }
            Err(error) => error,
        };

        let newer = error.floor_ms.and_then(|floor_ms| self.generator.renew(&value, floor_ms));
        invocation.error_kind = error.kind;
        self.generator.failed(&value, error.definite);
        recorder.failed(now, &invocation, value, &error.message, error.definite);
        // An operation with an unknown outcome stays open, so its process cannot be used again.
        if !error.definite {
            self.process += plan.concurrency;
        }
        Err(Failure { retry: newer.map(Box::new) })
    }

    /// Returns the nodes that a register put can go through if it is sent to `node`. Returns `None`
    /// for other operations, if the client library chooses the node, or if the owners are unknown.
    async fn via(&self, value: &CartValue, node: Option<NodeNumber>) -> Option<Vec<NodeNumber>> {
        let Campaign { cluster, plan, .. } = *self.campaign;
        let is_put =
            plan.workload.bucket() != CART_BUCKET && !matches!(value, CartValue::Read { .. });
        let node = node.filter(|_| is_put)?;
        let owners = cluster.owners(plan.workload.bucket(), value.cart()).await.ok()?;
        Some(if owners.contains(&node) { vec![node] } else { [vec![node], owners].concat() })
    }

    /// Returns the options of the next operation, with its API and the node to try first.
    ///
    /// Half of the workers let the client library pick an owner. The others first try a fixed node,
    /// which often has to forward the request. The last workers are pinned to their node, so that
    /// the history includes failures and unknown outcomes. Strict clients and HTTP clients are few,
    /// so they try every node in turn, to read and write on all sides of a partition.
    fn route(&mut self) -> CallOptions {
        let Campaign { cluster, plan, .. } = *self.campaign;
        let members = cluster.members();
        let member = |index: u64| members.get(index as usize % members.len().max(1)).copied();
        let is_pinned = self.thread + plan.pinned_clients >= plan.concurrency;
        let is_strict = plan.strict_clients().is_some_and(|count| self.thread < count);
        let is_http = plan.uses_http(self.thread);
        let node = if !is_pinned && (is_strict || is_http || plan.roams) {
            member(self.thread + self.issued)
        } else {
            plan.fixed_node(self.thread).and_then(member)
        };
        self.issued += 1;
        CallOptions { node, only: is_pinned, is_http, ..plan.options_of(self.process) }
    }
}
