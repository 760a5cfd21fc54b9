//! The unrecorded part of an `overload` burst: open-loop additions to large carts.
//!
//! A write to a large cart costs the nodes far more than its sender, so a generator on the nodes'
//! machine can exceed their capacity. The additions repeat one id, which keeps the carts at one
//! size and out of the nodes' count of additions in shared changes. A repeated addition is synced
//! and replicated (rule C1), but stores nothing, so some of them also cancel an unused id.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use cartwheel_campaign::fault::Overload;
use cartwheel_client::{Addition, Cart, Client, Error, new_add_id};
use futures::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    future::{RemoteHandle, join},
    stream,
};
use tokio::{task::JoinSet, time::sleep_until};

/// The number of items in each cart.
const ITEMS: usize = 200;
/// The number of removals that each cart remembers.
const REMOVALS: usize = 2_000;
/// The number of ids that one change may cancel.
const MAX_CANCELS: usize = 2_048;
/// One in this many additions to a cart also makes a removal. It cannot share a change, and every
/// replica stores the whole cart again.
const REMOVES_ONE_IN: usize = 8;
/// The maximum number of additions in flight, which bounds the generator's memory.
const MAX_IN_FLIGHT: usize = 50_000;
/// The number of carts that are filled at a time.
const FILL_CONCURRENCY: usize = 8;
/// How late the generator may send an addition. Catching up further would prolong a burst.
const MAX_LAG: Duration = Duration::from_millis(250);
/// The time after which a burst moves to new carts, before a reap can make its ids too old.
const RENEW_EVERY: Duration = Duration::from_secs(5);

/// Starts a burst on the current tokio runtime. It lasts until its handle is dropped.
pub fn start(client: Client, overload: Overload) -> RemoteHandle<()> {
    let (task, handle) = burst(client, overload).remote_handle();
    tokio::spawn(task);
    handle
}

async fn burst(client: Client, Overload { carts, per_s }: Overload) {
    let periods = stream::unfold(Instant::now(), |start| async move {
        sleep_until(start.into()).await;
        Some((start, start + RENEW_EVERY))
    });
    let send = |start| {
        let writers = BurstWriters::new(&client, carts.get().into());
        async move {
            let offered = writers.clone().offer(per_s.get().into(), start, RENEW_EVERY);
            if let (Err(error), ()) = join(writers.fill(), offered).await {
                tracing::info!(%error, "some carts of a burst have stayed small");
            }
        }
    };
    periods.for_each_concurrent(None, send).await;
}

/// Returns new additions of `count` different items.
pub(crate) fn items(count: usize) -> Vec<Addition> {
    (0..count)
        .map(|number| Addition::new(new_add_id(), format!("article-{number:06}"), 1))
        .collect()
}

/// Adds the items to each cart, and makes it remember `removals` removals.
pub(crate) async fn fill(
    carts: impl Iterator<Item = Cart>,
    items: &[Addition],
    removals: usize,
) -> Result<(), Error> {
    let removed = &(0..removals).map(|_| new_add_id()).collect::<Vec<_>>();
    let change = |cart: Cart| async move {
        let mut batches = removed.chunks(MAX_CANCELS);
        cart.change(batches.next().unwrap_or_default(), items).await?;
        for batch in batches {
            cart.cancel(batch).await?;
        }
        Ok(())
    };
    stream::iter(carts).map(Ok).try_for_each_concurrent(FILL_CONCURRENCY, change).await
}

/// The writers of some large carts. Clones share the carts.
#[derive(Clone)]
struct BurstWriters {
    carts: Arc<[Cart]>,
    items: Arc<[Addition]>,
}

impl BurstWriters {
    /// Chooses `carts` unused carts. No request is made.
    fn new(client: &Client, carts: usize) -> Self {
        let cart = |_| client.cart(format!("burst-{:x}", new_add_id().0));
        Self { carts: (0..carts).map(cart).collect(), items: items(ITEMS).into() }
    }

    /// Brings the carts to their full size.
    async fn fill(&self) -> Result<(), Error> {
        fill(self.carts.iter().cloned(), &self.items, REMOVALS).await
    }

    /// Makes the addition with this number. Consecutive ones go to different carts.
    async fn add(&self, number: usize) -> Result<(), Error> {
        let cart = &self.carts[number % self.carts.len()];
        let turn = number / self.carts.len() + number % self.carts.len();
        let removed = turn.is_multiple_of(REMOVES_ONE_IN).then(new_add_id);
        cart.change(removed.as_slice(), &self.items[..1]).await.map(drop)
    }

    /// Sends `per_s` additions per second from `start` on, and returns when all have ended. Those
    /// that the generator cannot send in time are left out. Dropping the future abandons them all.
    async fn offer(self, per_s: f64, start: Instant, time: Duration) {
        let mut in_flight = JoinSet::new();
        for number in 0..(per_s * time.as_secs_f64()) as usize {
            let due = start + Duration::from_secs_f64(number as f64 / per_s);
            if due.elapsed() > MAX_LAG {
                continue;
            }
            sleep_until(due.into()).await;
            while let Some(ended) = in_flight.try_join_next() {
                ended.expect("an addition does not panic");
            }
            if in_flight.len() < MAX_IN_FLIGHT {
                let writers = self.clone();
                // The additions are only load, and an overloaded cluster refuses many of them.
                in_flight.spawn(async move { drop(writers.add(number).await) });
            }
        }
        in_flight.join_all().await;
    }
}
