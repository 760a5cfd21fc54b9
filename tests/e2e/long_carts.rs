//! A cart that is longer than an RPC frame takes every path on which a record can travel.

use std::{
    path::Path,
    time::{Duration, UNIX_EPOCH},
};

use cartwheel_backup::{
    BackupDir, BackupError,
    restore::{Mode, Restore},
};
use cartwheel_client::{Addition, Client, ClientConfig, Options, Target, new_add_id_at};
use cartwheel_harness::cluster::wait_until_quiet;
use cartwheel_protocol::{
    bucket::BucketName,
    id::{AddId, Incarnation},
    key::Key,
    object::Object,
    ring::Member,
    vector_clock::{Actor, Dot},
    wire_version::UPLOAD_VERSION,
};

use crate::{cluster::TestCluster, command::cartwheel, running::eventually};

/// The ids of this many removals take more than the 16 MiB of a frame.
const REMOVALS: u128 = 1_100_000;
const MAX_WAIT: Duration = Duration::from_secs(120);
const DAY_MS: u64 = 86_400_000;

/// The cart `ann`, which has a few items and very many removals, all of them ten days old.
struct LongCart {
    items: Vec<Addition>,
    removals: Vec<AddId>,
}

impl LongCart {
    /// Stores the cart as a merge of two halves, each of which fits into a frame.
    async fn store(client: &Client) -> Self {
        let now_ms = UNIX_EPOCH.elapsed().expect("it is after 1970").as_millis() as u64;
        let then_ms = now_ms - 10 * DAY_MS;
        let items =
            ["milk", "tea", "rice"].map(|sku| Addition::new(new_add_id_at(then_ms), sku, 1));
        let first = AddId::first_at(then_ms - 1).0;
        let removals: Vec<_> = (first..first + REMOVALS).map(AddId).collect();

        let actor = Actor { incarnation: Incarnation(1), n: 1 };
        let dots = (1..).map(|counter| Dot { actor, counter });
        let live = Object::new().change(&[], dots.zip(items.clone()));
        for half in removals.chunks(removals.len() / 2) {
            let stored = client.restore(b"ann", None, live.change(half, None), &options()).await;
            stored.expect("half of the cart is stored");
        }
        Self { items: items.into(), removals }
    }

    async fn remove_one(&mut self, client: &Client, options: Options) {
        let add_id = self.items.pop().expect("an item is left").add_id;
        client.cart_with("ann", options).cancel(&[add_id]).await.expect("it is removed");
        self.removals.push(add_id);
    }

    /// Checks that a strict read of the bucket returns the whole cart.
    async fn check(&self, client: &Client, bucket: &str) {
        let options = Options::bucket(bucket).strict().with_timeout(MAX_WAIT);
        let cart = client.cart_with("ann", options).show().await.expect("the cart is read");
        assert_eq!(cart.items.len(), self.items.len(), "{bucket}");
        assert!(self.items.iter().all(|item| cart.addition(item.add_id) == Some(item)), "{bucket}");
        assert!(self.removals.iter().all(|add_id| cart.knows(*add_id)), "{bucket}");
    }

    /// Waits for the transfers in the background, and checks that every owner has the cart.
    async fn check_owners(&self, client: &Client, after: &str) {
        wait_until_quiet(client, MAX_WAIT, |_| {}).await.expect("the copies become equal");
        for owner in owners(client).await {
            let cart = client.cart_with("ann", options().at(Target::Only(owner.id)));
            let copy = cart.show_local().await.expect("the owner responds");
            assert_eq!(copy.content.len(), self.items.len(), "{} after {after}", owner.name);
        }
    }
}

fn options() -> Options {
    Options::bucket("carts").with_timeout(MAX_WAIT)
}

async fn owners(client: &Client) -> Vec<Member> {
    let view = client.refresh().await.expect("a layout").view.clone();
    let key = view.place(Key::new(BucketName::new("carts").expect("a name"), *b"ann"));
    let owners = view.owners(key.partition, 3).iter();
    owners.map(|owner| view.member(*owner).expect("it is a member").clone()).collect()
}

/// Plans a merge of `carts` over connections whose wire version has no uploads.
async fn plan_without_uploads(cluster: &TestCluster, backup: &str) -> Result<(), BackupError> {
    let mut config = ClientConfig::default();
    config.connecting.formats.newest = UPLOAD_VERSION - 1;
    let client = Client::connect_with([cluster.nodes.addresses()[0].to_string()], config).await;
    let client = client.expect("the node responds");
    let dir = BackupDir::open(Path::new(backup))?;
    let buckets = [("carts".to_owned(), "carts".to_owned())].into();
    Restore::plan(&client, &dir, &buckets, Mode::Merge, MAX_WAIT).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: copies a cart of 18 MB many times"]
async fn long_cart_is_backed_up_salvaged_restored_and_merged() {
    let old = TestCluster::start(3).await;
    let cart = LongCart::store(&old.client().await).await;
    let [backup, salvage] = ["backup", "salvage"].map(|name| old.path(name));
    old.run(&format!("backup --to {backup}"));
    old.nodes.stop().await;
    let [n1, n2, n3] = [0, 1, 2].map(|node| old.store(node).display().to_string());
    let (code, said) = cartwheel(&["backup", "--to", &salvage, "--from-stores", &n1, &n2, &n3]);
    assert_eq!(code, 0, "{said}");

    let new = TestCluster::start(3).await;
    let client = new.client().await;
    new.run("cart add bo tea");
    let refusal = plan_without_uploads(&new, &backup).await.expect_err("it could not finish");
    assert!(refusal.to_string().contains("upgrade the nodes first"), "{refusal}");
    new.run(&format!("restore {backup} --bucket carts --merge"));
    cart.check(&client, "carts").await;
    assert!(new.run("cart show bo --strict").contains("tea"));
    new.run(&format!("restore {salvage} --bucket carts --as salvaged"));
    cart.check(&client, "salvaged").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: copies a cart of 18 MB many times"]
async fn long_cart_is_handed_off_repaired_moved_expired_and_reaped() {
    let cluster = TestCluster::start(4).await;
    let client = cluster.client().await;
    let mut cart = LongCart::store(&client).await;
    // Commands go to n1, so it stays up.
    let owner = owners(&client).await.into_iter().find(|owner| &*owner.name != "n1");
    let owner = owner.expect("the cart has three owners").name;
    let number = owner[1..].parse::<usize>().expect("a node's name has its number") - 1;

    // With W = 3 the fallback stores a hint. A strict write leaves the owner to anti-entropy.
    let hinted = options().with_quorums(None, Some(3));
    for (after, options) in [("handoff", hinted), ("anti-entropy", options().strict())] {
        cluster.kill(number).await;
        cart.remove_one(&client, options).await;
        cluster.restart(number).await;
        cart.check_owners(&client, after).await;
    }
    cluster.run(&format!("member leave {owner}"));
    cart.check_owners(&client, "catch-up").await;
    cart.check(&client, "carts").await;

    cluster.run("bucket set carts --expire-after 5d --remove-idle-keys");
    eventually("the cart expires", || cluster.run("list --bucket carts").trim().is_empty());
    eventually("the cart is reaped, and takes additions again", || {
        cluster.run("reap");
        let node = cluster.nodes.addresses()[0].to_string();
        cartwheel(&["cart", "add", "ann", "milk", "--node", &node]).0 == 0
    });
}
