//! The background shopper: fills carts, and reads them back to check that no acknowledged addition
//! is lost.
//!
//! A cart is read back as soon as it is filled, and again in rotation, so that a later loss is
//! noticed too. A sloppy quorum read may be stale, so an addition that it misses is only
//! *unverified*. It is *lost* if all nodes answer and none of them stores it, not even as a hint.
//!
//! Each of the shopper's three loops waits for its request, so a slow cluster gets less load.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use cartwheel_campaign::workload::CART_BUCKET;
use cartwheel_client::{AddId, Client, Line, NodeReport, Options, Target};
use parking_lot::Mutex;
use tokio::time::sleep;
use uuid::Uuid;

use super::ledger::{Ledger, Reading, Tally};

/// The items that go into each cart, one addition each.
const ITEMS: [&str; 4] = ["milk", "bread", "tea", "batteries"];
/// The pause before the next cart is filled.
const FILL_EVERY: Duration = Duration::from_millis(150);
/// The pause before the next cart is checked again.
const RECHECK_EVERY: Duration = Duration::from_millis(100);
/// The timeout of one request.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A handle to the shopper, which is switched off at first. Clones share the switch and the totals.
#[derive(Clone, Debug)]
pub struct Shopper {
    /// The random start of the carts' names, so that a restarted cluster gets new carts.
    prefix: String,
    is_on: Arc<AtomicBool>,
    /// The number of carts that were begun.
    carts: Arc<AtomicU64>,
    ledger: Arc<Mutex<Ledger>>,
}

impl Default for Shopper {
    fn default() -> Self {
        let prefix = format!("shopper-{:08x}", Uuid::new_v4().as_fields().0);
        Self { prefix, is_on: Arc::default(), carts: Arc::default(), ledger: Arc::default() }
    }
}

impl Shopper {
    /// Fills carts while the shopper is switched on, and checks them whether it is or not. The
    /// future never completes.
    pub async fn run(&self, client: &Client) {
        let filling = async {
            loop {
                if self.is_on() {
                    self.fill_next_cart(client).await;
                }
                sleep(FILL_EVERY).await;
            }
        };
        // Unverified carts have their own rotation, so that they recover soon after an outage.
        tokio::join!(filling, self.recheck(client, false), self.recheck(client, true));
    }

    /// Switches the filling of carts on or off.
    pub fn switch(&self, is_on: bool) {
        self.is_on.store(is_on, Ordering::Relaxed);
    }

    /// Returns whether the shopper is filling carts.
    pub fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Returns the totals so far.
    pub fn tally(&self) -> Tally {
        self.ledger.lock().tally()
    }

    /// Returns the key of the cart with this number. Carts are numbered from 1.
    pub fn cart_name(&self, cart: u64) -> String {
        format!("{}-{cart}", self.prefix)
    }

    async fn fill_next_cart(&self, client: &Client) {
        let cart = self.carts.fetch_add(1, Ordering::Relaxed) + 1;
        let handle = client.cart_with(self.cart_name(cart), options());
        for sku in ITEMS {
            match handle.add(sku, 1).await {
                Ok(added) => self.ledger.lock().acknowledge(cart, added.add_id),
                Err(_) => self.ledger.lock().fail(),
            }
        }
        self.check(client, cart).await;
    }

    /// Checks the carts in rotation, forever.
    async fn recheck(&self, client: &Client, only_unverified: bool) {
        let mut last = 0;
        loop {
            sleep(RECHECK_EVERY).await;
            let next = self.ledger.lock().next_cart(last, only_unverified);
            if let Some(cart) = next {
                self.check(client, cart).await;
                last = cart;
            }
        }
    }

    /// Reads a cart from a quorum, and from every node if that read misses an addition.
    async fn check(&self, client: &Client, cart: u64) {
        let expected = self.ledger.lock().additions(cart);
        let name = self.cart_name(cart);
        let mut reading = Reading::default();
        if let Ok(shown) = client.cart_with(name.as_str(), options()).show().await {
            // An addition that a user has removed is not lost.
            reading.found.extend(add_ids(&shown.items).chain(shown.cancelled.iter().copied()));
        }
        if !expected.is_subset(&reading.found)
            && let Some(stored) = read_every_node(client, &name).await
        {
            reading.found.extend(stored);
            reading.is_complete = true;
        }
        self.ledger.lock().record(cart, &expected, &reading);
    }
}

/// Returns the additions to a cart that any node stores, or `None` if a node does not answer or a
/// membership change may be moving the cart.
async fn read_every_node(client: &Client, cart: &str) -> Option<BTreeSet<AddId>> {
    let ring = client.directory()?;
    if !is_stable(client, ring.layout().number()).await {
        return None;
    }
    let owners = ring.owners_of(CART_BUCKET, cart.as_bytes())?;
    let fallbacks = ring.members.iter().filter(|member| !owners.contains(member));
    let mut stored = BTreeSet::new();
    // A fallback drops a hint only after an owner has stored it. Reading the owners last therefore
    // cannot miss a hint that is handed off in between.
    for node in fallbacks.chain(owners.iter().copied()) {
        let options = options().at(Target::Only(node.id));
        let replica = client.cart_with(cart, options).show_local().await.ok()?;
        stored.extend(add_ids(&replica.content));
    }
    is_stable(client, ring.layout().number()).await.then_some(stored)
}

/// Returns whether all nodes answer and use this layout, with no membership change in progress.
async fn is_stable(client: &Client, layout: u64) -> bool {
    let uses_layout = |report: &NodeReport| {
        let view = report.members.as_ref().ok().and_then(|members| members.view.as_ref());
        view.is_some_and(|view| {
            view.layout == layout && view.next.is_none() && view.draining.is_empty()
        })
    };
    client.survey(TIMEOUT).await.is_ok_and(|reports| reports.iter().all(uses_layout))
}

fn options() -> Options {
    Options::bucket(CART_BUCKET).with_timeout(TIMEOUT)
}

fn add_ids(items: &[Line]) -> impl Iterator<Item = AddId> {
    items.iter().flat_map(|item| &item.additions).map(|addition| addition.add_id)
}
