//! Backups taken under load, restored into another cluster and under another bucket name.

use std::{collections::BTreeMap, time::Instant};

use cartwheel_client::{AddId, Client, Options};
use futures::{StreamExt, stream};

use crate::{
    cluster::TestCluster,
    command::cartwheel,
    running::{MAX_WAIT, Running},
};

const CARTS: usize = 60;
const ADDITIONS: usize = 4;
const CONCURRENCY: usize = 8;

/// The additions that were acknowledged, by cart.
type Additions = BTreeMap<String, Vec<AddId>>;

/// Adds to every cart of a bucket, several at a time.
async fn add_to_all(client: &Client, bucket: &str, sku: &str) -> Additions {
    let adding = (0..CARTS).map(|number| async move {
        let name = format!("cart-{number}");
        let options = Options::bucket(bucket).with_timeout(MAX_WAIT);
        let added = client.cart_with(name.as_str(), options).add(sku, 1).await;
        (name, vec![added.expect("it is acknowledged").add_id])
    });
    stream::iter(adding).buffer_unordered(CONCURRENCY).collect().await
}

/// Checks that each cart shows these additions to a strict read.
async fn check_all(client: &Client, bucket: &str, expected: &Additions, when: &str) {
    let reading = expected.iter().map(|(name, add_ids)| async move {
        let options = Options::bucket(bucket).strict().with_timeout(MAX_WAIT);
        let shown = client.cart_with(name.as_str(), options).show().await.expect("it is shown");
        let additions = shown.items.iter().flat_map(|item| &item.additions);
        let shown: Vec<AddId> = additions.map(|addition| addition.add_id).collect();
        let lost: Vec<_> = add_ids.iter().filter(|add_id| !shown.contains(add_id)).collect();
        assert!(lost.is_empty(), "{when}: {bucket}/{name} has lost {lost:?}");
    });
    stream::iter(reading).buffer_unordered(CONCURRENCY).collect::<()>().await;
}

fn merge(all: &mut Additions, more: Additions) {
    for (name, add_ids) in more {
        all.entry(name).or_default().extend(add_ids);
    }
}

/// Backs up a cluster while clients go on adding, and returns what was acknowledged before.
async fn back_up_under_load(client: &Client, node: &str, to: &str) -> Additions {
    let mut before = Additions::new();
    for _ in 0..ADDITIONS {
        merge(&mut before, add_to_all(client, "carts", "milk").await);
    }
    for value in ["red", "blue"] {
        let options = Options::default().with_timeout(MAX_WAIT);
        client.put(b"colour", None, value.as_bytes(), &options).await.expect("a put");
    }
    let arguments = [to, node].map(str::to_owned);
    let backup = tokio::task::spawn_blocking(move || {
        let [to, node] = &arguments;
        cartwheel(&["backup", "--to", to, "--node", node, "--timeout", "30s"])
    });
    let load = async {
        loop {
            add_to_all(client, "carts", "tea").await;
        }
    };
    let (code, said) = tokio::select! {
        ended = backup => ended.expect("it runs"),
        () = load => unreachable!("it adds for ever"),
    };
    assert_eq!(code, 0, "{said}");
    assert!(said.contains("records") && !said.contains("unavailable"), "{said}");
    before
}

/// Begins a restore, and kills it as soon as a bucket is closed.
async fn begin_to_restore(client: &Client, from: &str, node: &str, dir: &std::path::Path) {
    let restoring = Running::start(&["restore", from, "--node", node], dir);
    let began = Instant::now();
    loop {
        let directory = client.refresh().await.expect("a node answers");
        if directory.bucket("carts").expect("every cluster has it").is_closed() {
            break;
        }
        assert!(began.elapsed() < MAX_WAIT, "the restore does not close the bucket");
    }
    drop(restoring);
}

#[tokio::test]
async fn backup_under_load_restores_into_another_cluster_and_under_a_new_name() {
    let dir = tempfile::tempdir().expect("a directory");
    let monday = dir.path().join("monday");
    let monday = monday.to_str().expect("UTF-8");
    let old = TestCluster::start(3).await;
    let new = TestCluster::start(3).await;
    let from = old.nodes.addresses()[0].to_string();
    let into = new.nodes.addresses()[0].to_string();
    let old_client = Client::connect([from.as_str()]).await.expect("it answers");
    let new_client = Client::connect([into.as_str()]).await.expect("it answers");

    let before = back_up_under_load(&old_client, &from, monday).await;
    assert_eq!(before.values().map(Vec::len).sum::<usize>(), CARTS * ADDITIONS);
    let (code, said) = cartwheel(&["backup", "verify", monday]);
    assert_eq!(code, 0, "{said}");

    begin_to_restore(&new_client, monday, &into, dir.path()).await;
    let began = Instant::now();
    // A node that lacks the new layout still accepts writes.
    let add = ["cart", "add", "ann", "milk", "--node", &into, "--timeout", "1s"];
    loop {
        let (code, said) = cartwheel(&add);
        if code == 1 && said.contains("closed until a restore") {
            break;
        }
        assert!(began.elapsed() < MAX_WAIT, "clients are not refused: {code}: {said}");
    }
    let (code, said) = cartwheel(&["restore", monday, "--node", &into]);
    assert_eq!(code, 0, "{said}");
    let mut expected = before.clone();
    check_all(&new_client, "carts", &expected, "restored").await;
    let colours = new_client.get(b"colour", &Options::default()).await.expect("it is read");
    let mut values = colours.values.clone();
    values.sort_unstable();
    assert_eq!(values, [&b"blue"[..], b"red"], "siblings stay siblings");
    merge(&mut expected, add_to_all(&new_client, "carts", "bread").await);
    check_all(&new_client, "carts", &expected, "after more additions").await;
    let (code, said) = cartwheel(&["restore", monday, "--node", &into]);
    assert!(code == 1 && said.contains("is not empty"), "{code}: {said}");

    // Beside the original: its nodes still run, and count the writes that come next.
    let beside = ["--bucket", "carts", "--as", "monday", "--node", &from];
    let (code, said) = cartwheel(&[&["restore", monday][..], &beside].concat());
    assert_eq!(code, 0, "{said}");
    let mut expected = before.clone();
    merge(&mut expected, add_to_all(&old_client, "monday", "bread").await);
    check_all(&old_client, "monday", &expected, "beside the original").await;
    old.nodes.stop().await;

    // From what the stopped nodes left, one of them missing.
    let rest = dir.path().join("rest");
    let rest = rest.to_str().expect("UTF-8");
    let stores = [old.store(0), old.store(2)].map(|store| store.display().to_string());
    let [first, third] = &stores;
    let (code, said) = cartwheel(&["backup", "--to", rest, "--from-stores", first, third]);
    assert!(code == 0 && said.contains("unavailable: n2 "), "{code}: {said}");
    let arguments = ["restore", rest, "--bucket", "carts", "--as", "rest", "--node", &into];
    let (code, said) = cartwheel(&arguments);
    assert_eq!(code, 0, "{said}");
    check_all(&new_client, "rest", &before, "from stores").await;

    // With W stores missing, the restore finishes but does not report success.
    let one = dir.path().join("one").display().to_string();
    assert_eq!(cartwheel(&["backup", "--to", &one, "--from-stores", first]).0, 2);
    let arguments = ["restore", &one, "--bucket", "carts", "--as", "one", "--node", &into];
    let (code, said) = cartwheel(&arguments);
    assert!(code == 2 && said.contains("bucket one: restored"), "{code}: {said}");
    new.nodes.stop().await;
}
