//! Bursts: simultaneous additions to one cart, which the node's request queue merges into shared
//! changes (rule O2).
//!
//! Each addition has a fresh id and is recorded like any other, so the checker notices its loss.
//! Occasional bursts go to the workload's carts. During an `overload` fault, frequent ones go to
//! carts of their own.

use std::{cell::Cell, time::Duration};

use cartwheel_environment::rng::Rng;
use futures::{
    channel::{mpsc::UnboundedReceiver, oneshot},
    future::{join, join_all},
    stream::{self, StreamExt as _},
};

use crate::{
    executor::{
        Campaign, Clients,
        worker::{Shared, Worker},
    },
    fault::{NodeNumber, Overload},
    workload::Workload,
};

/// The first process id of bursts. Each addition has its own process.
pub const FIRST_BURST_PROCESS: u64 = 1_000_000_000;
/// The number of additions in a burst. A node starts the first four at once, and queues the rest.
const BURST_SIZE: u32 = 16;
/// The most additions per second that an `overload` fault records, which bounds the history.
const MAX_RECORDED_PER_S: u32 = 500;
/// The number of bursts to one cart of an `overload` fault. It grows large, but never full.
const BURSTS_PER_CART: u64 = 30;
/// The label of the random stream that chooses carts and quorums.
const STREAM: u64 = 0x0b02_5750;
/// A surge has as many additions as the clients make in this time.
const SURGE_WORTH: Duration = Duration::from_millis(100);

/// What the injector asks of the bursts.
pub(super) enum Order {
    /// The `overload` fault with this index in the schedule has begun.
    Overload(usize, Overload),
    /// Send a *surge* of additions to different carts, through this node or else through any.
    /// Signal when some have ended and others are in flight.
    Surge(Option<NodeNumber>, oneshot::Sender<()>),
}

/// Sends the bursts of one campaign.
pub(super) struct Bursts<'a> {
    campaign: &'a Campaign<'a>,
    shared: &'a Shared,
    next_process: Cell<u64>,
}

impl<'a> Bursts<'a> {
    pub(super) fn new(campaign: &'a Campaign<'a>, shared: &'a Shared) -> Self {
        Self { campaign, shared, next_process: Cell::new(FIRST_BURST_PROCESS) }
    }

    /// Sends bursts until the workload ends, and carries out the injector's orders.
    pub(super) async fn run(&self, orders: UnboundedReceiver<Order>) {
        // Only the built-in cart type has shared changes.
        if self.campaign.plan.workload == Workload::Cart {
            let ordered = orders.for_each_concurrent(None, async |order| match order {
                Order::Overload(id, overload) => self.overload(id, overload).await,
                Order::Surge(node, under_way) => self.surge(node, under_way).await,
            });
            join(self.occasional(), ordered).await;
        }
    }

    async fn surge(&self, node: Option<NodeNumber>, under_way: oneshot::Sender<()>) {
        let Campaign { cluster, plan, gate, .. } = *self.campaign;
        let mut rng = Rng::of(plan.seed, STREAM + self.next_process.get());
        let size = (plan.rate * plan.mix.adds * SURGE_WORTH.as_secs_f64()) as usize;
        let size = size.min(2 * BURST_SIZE as usize);
        let members = cluster.members();
        let add = |_| {
            let node = node.or(rng.pick(&members).copied());
            self.add(self.shared.carts.for_additions(1, &mut rng), plan.mix.strict >= 1.0, node)
        };

        // Each of the second half begins when another ends, so they are at different stages.
        gate.enter();
        let mut additions = stream::iter(0..size).map(add).buffer_unordered(size / 2 + 1);
        additions.by_ref().take(size / 2).count().await;
        // The injector may have stopped waiting.
        let _ = under_way.send(());
        additions.count().await;
        gate.leave();
    }

    async fn occasional(&self) {
        let Campaign { cluster, plan, .. } = *self.campaign;
        let Some(every) = plan.burst_every else { return };
        let mut rng = Rng::of(plan.seed, STREAM);
        let goes_on = |at| !self.campaign.is_over(self.shared.began, at);
        let next = |_| {
            let cart = self.shared.carts.for_additions(BURST_SIZE.into(), &mut rng);
            (cart, rng.chance(plan.mix.strict))
        };
        self.repeat(cluster.now() + every / 2, every, goes_on, next).await;
    }

    async fn overload(&self, id: usize, Overload { carts, per_s }: Overload) {
        let Campaign { cluster, recorder, .. } = *self.campaign;
        let every = Duration::from_secs(BURST_SIZE.into()) / per_s.get().min(MAX_RECORDED_PER_S);
        let carts = u64::from(carts.get());
        let next = |burst: u64| {
            let cart = burst % carts + burst / (carts * BURSTS_PER_CART) * carts;
            (format!("burst-{id}-{cart}"), false)
        };
        self.repeat(cluster.now(), every, |_| recorder.is_fault_active(id), next).await;
    }

    /// Sends a burst at `first` and then periodically, in an open loop, while `goes_on` holds for
    /// its time. `next` maps a burst's number to its cart, and to whether it is strict.
    async fn repeat(
        &self,
        first: Duration,
        every: Duration,
        goes_on: impl Fn(Duration) -> bool,
        mut next: impl FnMut(u64) -> (String, bool),
    ) {
        let Campaign { cluster, stop, gate, .. } = *self.campaign;
        let goes_on = &goes_on;
        let numbers = stream::unfold((0, first), |(number, due)| async move {
            if !goes_on(due) {
                return None;
            }
            self.campaign.idle_until(due).await?;
            stop.unless(gate.opened()).await?;
            let now = cluster.now();
            goes_on(now).then(|| {
                gate.enter();
                (number, (number + 1, (due + every).max(now)))
            })
        });
        let send = |number| {
            let (cart, strict) = next(number);
            async move {
                join_all((0..BURST_SIZE).map(|_| self.add(cart.clone(), strict, None))).await;
                gate.leave();
            }
        };
        numbers.for_each_concurrent(None, send).await;
    }

    async fn add(&self, cart: String, strict: bool, node: Option<NodeNumber>) {
        let process = self.next_process.replace(self.next_process.get() + 1);
        Worker::new(self.campaign, process, self.shared, &Clients::Carts)
            .add(cart, strict, node)
            .await;
    }
}
