//! The driver of the `items` workload: setup, client requests and final reads.

use std::cell::RefCell;

use cartwheel_checker::{
    EventType,
    items::{Form, Read, Request, Write},
};

use crate::{
    cluster::CallError,
    driver::{
        Campaign,
        final_phase::{MAX_NAMED, PROBE_KEY},
    },
    fault::NodeNumber,
    history::Invocation,
    rng::Rng,
    workload::items::{Delivery, ItemApi, ItemGenerator, Routing, SHARED_TABLES},
};

/// The label of the generator's random stream.
const GENERATOR: u64 = 0x17e5;

/// The state that the clients of the `items` workload share.
pub(super) struct Items<'a> {
    campaign: &'a Campaign<'a>,
    api: &'a dyn ItemApi,
    generator: RefCell<ItemGenerator>,
}

impl<'a> Items<'a> {
    pub(super) fn new(campaign: &'a Campaign<'a>, api: &'a dyn ItemApi) -> Self {
        let plan = campaign.plan;
        let rng = Rng::of(plan.seed, GENERATOR);
        let generator = ItemGenerator::new(rng, plan.mix, plan.carts, plan.cart_size);
        Self { campaign, api, generator: RefCell::new(generator) }
    }

    /// Creates the shared tables and their initial items, and waits for convergence so that strict
    /// reads must return them.
    pub(super) async fn set_up(&self) -> Result<(), Vec<String>> {
        let Campaign { cluster, plan, recorder, .. } = *self.campaign;
        let routing = Routing { timeout: plan.quiet_within, ..self.only_at(NodeNumber(0)) };
        for request in ItemGenerator::setup(cluster.now()) {
            let executed = self.execute(Invocation::by(0), &request, routing).await;
            executed.map_err(|error| vec![format!("setup failed at {request}: {error}")])?;
        }
        recorder.nemesis(cluster.now(), "quiet", "begins");
        let unsettled = self.campaign.quiet_point().await;
        if !unsettled.is_empty() {
            return Err(unsettled);
        }
        recorder.nemesis(cluster.now(), "quiet", "reached");
        Ok(())
    }

    /// Executes the next request as `process`, using `route`. Returns whether the outcome is known.
    pub(super) async fn operate(&self, process: u64, route: (Option<NodeNumber>, bool)) -> bool {
        let Campaign { cluster, plan, .. } = *self.campaign;
        let (request, script) = self.generator.borrow_mut().next(cluster.now());
        // A scripted step is sent to a random node, without failover.
        let route = if script.is_some() { (None, true) } else { route };
        let members = cluster.members();
        let routing = self.generator.borrow_mut().route(&request, &members, route, plan.timeout);
        let error = match routing {
            Some(routing) => self.execute(Invocation::by(process), &request, routing).await.err(),
            None => Some(CallError::new(true, "there is no member")),
        };
        if let Some(script) = script {
            self.generator.borrow_mut().advance(script, request, error.as_ref(), cluster.now());
        }
        error.is_none_or(|error| error.definite)
    }

    /// Scans the shared tables through every node, and each other table through one. Returns
    /// messages for the scans that failed. The scans are final only if the cluster is settled:
    /// until then, a write may be in hints that no scan sees.
    pub(super) async fn read_everything(&self, process: u64, is_settled: bool) -> Vec<String> {
        let members = self.campaign.cluster.members();
        let shared = members.iter().flat_map(|node| SHARED_TABLES.map(|it| (it.to_owned(), node)));
        let others = self.generator.borrow().script_tables();
        let mut missing = Vec::new();
        for (table, node) in shared.chain(others.into_iter().zip(members.iter().cycle())) {
            let scan = Request::Read(Read { table, item: None, found: Vec::new() });
            let routing = Routing { strict: true, ..self.only_at(*node) };
            let read = async || {
                let invocation = Invocation { final_read: is_settled, ..Invocation::by(process) };
                self.execute(invocation, &scan, routing).await
            };
            if let Err(error) = self.campaign.retry_final_read(read).await {
                missing.push(format!("no final {scan} at {node}: {error}"));
            }
            if missing.len() == MAX_NAMED {
                break;
            }
        }
        missing
    }

    /// Writes through `node` to an item that is not in the history.
    pub(super) async fn probe(&self, node: NodeNumber) -> Result<(), CallError> {
        let write = Write::new(SHARED_TABLES[0], PROBE_KEY.into(), Form::AddToSet, Some(0));
        self.api.execute(&Request::Write(write), self.only_at(node)).await.result.map(drop)
    }

    /// Executes a request and records its invocation and completion.
    async fn execute(
        &self,
        mut invocation: Invocation,
        request: &Request,
        routing: Routing,
    ) -> Result<(), CallError> {
        let Campaign { cluster, recorder, .. } = *self.campaign;
        invocation.strict = routing.strict;
        invocation.node = Some(routing.node.to_string());
        recorder.request(cluster.now(), &invocation, EventType::Invoke, request, None);
        let reply = self.api.execute(request, routing).await;
        invocation.node = Some(reply.node.to_string());
        let (outcome, request, error) = match &reply.result {
            Ok(completed) => (EventType::Ok, completed, None),
            Err(error) if error.definite => (EventType::Fail, request, Some(&*error.message)),
            Err(error) => (EventType::Info, request, Some(&*error.message)),
        };
        recorder.request(cluster.now(), &invocation, outcome, request, error);
        reply.result.map(drop)
    }

    fn only_at(&self, node: NodeNumber) -> Routing {
        let timeout = self.campaign.plan.timeout;
        Routing { node, only: true, strict: false, delivery: Delivery::Received, timeout }
    }
}
