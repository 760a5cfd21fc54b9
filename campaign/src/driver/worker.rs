//! Workers: each is one client of a campaign and issues one operation at a time.

use std::{sync::Arc, time::Duration};

use cartwheel_checker::cart::CartValue;

use crate::{
    driver::{Campaign, PlannedOperation, items::Items},
    fault::NodeNumber,
    history::Invocation,
    rng::Rng,
    workload::{CallOptions, Carts, Generator},
};

/// The streams of the seed that workers draw from: one each, from here on.
const WORKERS: u64 = 0x0c11_e275;
/// One of this many clients has a wrong clock while clients' clocks are wrong.
const WRONG_CLOCKS: u64 = 3;

/// A thread of clients, as Jepsen has them: after an operation of unknown outcome it goes on as
/// another process.
pub(super) struct Worker<'a> {
    campaign: &'a Campaign<'a>,
    thread: u64,
    process: u64,
    began: Duration,
    generator: Generator,
    /// The source of the requests in the `items` workload, which replaces `generator`.
    items: Option<&'a Items<'a>>,
}

impl<'a> Worker<'a> {
    pub(super) fn new(
        campaign: &'a Campaign<'a>,
        thread: u64,
        began: Duration,
        carts: Arc<Carts>,
        items: Option<&'a Items<'a>>,
    ) -> Self {
        let rng = Rng::of(campaign.plan.seed, WORKERS + thread);
        let generator = Generator::new(rng, campaign.plan.mix, carts, campaign.epoch);
        Self { campaign, thread, process: thread, began, generator, items }
    }

    /// Works until the time limit. Returns the process that the thread has become.
    pub(super) async fn run(mut self) -> u64 {
        let Campaign { cluster, plan, stop, gate, .. } = *self.campaign;
        if let Some(operations) = &plan.operations {
            return self.follow(operations).await;
        }
        let interval = plan.concurrency as f64 / plan.rate.max(0.001);
        let mut jitter = Rng::of(plan.seed, !(WORKERS + self.thread));
        let mut at = self.began + Duration::from_secs_f64(interval * jitter.unit());
        loop {
            let due = at;
            let ready = async {
                cluster.sleep_until(due).await;
                gate.opened().await;
            };
            let end = |at| self.campaign.due(self.began, plan.time_limit, at);
            let is_over = at >= end(at) || stop.unless(ready).await.is_none();
            // While the gate was shut the end moved as well.
            at = at.max(cluster.now());
            if is_over || at >= end(at) {
                return self.process;
            }
            gate.enter();
            self.operate().await;
            gate.leave();
            // A worker that was held up does not catch up: clients wait for their answers.
            at =
                (at + Duration::from_secs_f64(interval * (0.5 + jitter.unit()))).max(cluster.now());
        }
    }

    /// Executes the planned operations of this thread, each at its time.
    async fn follow(mut self, operations: &[PlannedOperation]) -> u64 {
        let Campaign { cluster, plan, stop, gate, .. } = *self.campaign;
        let thread = self.thread;
        for operation in operations.iter().filter(|operation| operation.thread == thread) {
            let at = self.began + Duration::from_micros(operation.at_us) + gate.paused_for();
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
            let invocation = Invocation {
                node: node.map(|node| node.to_string()),
                strict,
                ..Invocation::by(self.process)
            };
            let options =
                CallOptions { node, only, strict, r: plan.r, w: plan.w, timeout: plan.timeout };
            gate.enter();
            // What is to be tried instead of a refused addition is planned too.
            let _: Option<CartValue> = self.execute(&invocation, operation.value(), options).await;
            gate.leave();
        }
        self.process
    }

    async fn operate(&mut self) {
        let Campaign { cluster, plan, .. } = *self.campaign;
        if let Some(items) = self.items {
            if !items.operate(self.process, self.route()).await {
                self.process += plan.concurrency;
            }
            return;
        }
        let is_wrong = self.thread.is_multiple_of(WRONG_CLOCKS);
        self.generator.set_clock(if is_wrong { cluster.clients_clock_ms() } else { 0 });
        let operation = self.generator.next(cluster.now());
        let (node, only) = self.route();
        let invocation = Invocation {
            node: node.map(|node| node.to_string()),
            strict: operation.strict,
            ..Invocation::by(self.process)
        };
        let r = plan.r;
        let w = plan.w;
        let timeout = plan.timeout;
        let options = CallOptions { node, only, strict: operation.strict, r, w, timeout };
        let mut value = operation.value;
        // As the client library does, an addition that is too old is made anew with a newer id.
        while let Some(newer) = self.execute(&invocation, value, options).await {
            value = newer;
        }
    }

    /// Executes one operation. Returns what is to be tried instead.
    async fn execute(
        &mut self,
        invocation: &Invocation,
        value: CartValue,
        options: CallOptions,
    ) -> Option<CartValue> {
        let Campaign { cluster, plan, recorder, .. } = *self.campaign;
        recorder.invoke(cluster.now(), invocation, value.clone());
        let done = plan.workload.execute(cluster, &value, options).await;
        let now = cluster.now();
        let error = match done {
            Ok(answer) => {
                recorder.ok(now, invocation, answer.clone());
                self.generator.answered(now, Some(&answer));
                return None;
            }
            Err(error) => error,
        };
        let newer = error.floor_ms.and_then(|floor_ms| self.generator.renew(&value, floor_ms));
        recorder.failed(now, invocation, value, &error.message, error.definite);
        if !error.definite {
            self.process += plan.concurrency;
            self.generator.forget();
        } else if newer.is_none() {
            self.generator.answered(now, None);
        }
        newer
    }

    /// The node that is asked first, and whether no other is asked after it.
    ///
    /// Half of the workers go where the client library leads them, to an owner. The others each ask
    /// a node of their own first, which for most keys is no owner. The last ones are pinned: they
    /// ask that node and no other, so that they see failures and unknown outcomes.
    fn route(&self) -> (Option<NodeNumber>, bool) {
        let members = self.campaign.cluster.members();
        let own = members.get((self.thread / 2) as usize % members.len().max(1)).copied();
        let is_pinned =
            self.thread + self.campaign.plan.pinned_clients >= self.campaign.plan.concurrency;
        (own.filter(|_| is_pinned || self.thread % 2 == 1), is_pinned)
    }
}
