//! Workloads on the fake cluster.

use std::time::Duration;

use cartwheel_checker::cart::{CartValue, Item};

use crate::{
    cluster_api::{
        Action, CallError,
        fake::{FakeCluster, Flaws},
    },
    fault::NodeNumber,
    workload::{CallOptions, VersionCounts, Workload},
};

const OPTIONS: CallOptions =
    CallOptions { r: Some(1), w: Some(2), ..CallOptions::new(Duration::from_secs(1)) };

fn item(add_id: &str) -> Item {
    Item::new(add_id, "milk", 2)
}

fn add(add_id: &str) -> CartValue {
    CartValue::Add { cart: "c".to_owned(), item: item(add_id) }
}

async fn execute(
    workload: Workload,
    cluster: &FakeCluster,
    operation: &CartValue,
) -> Result<CartValue, CallError> {
    let versions = VersionCounts::default();
    Ok(workload.execute(cluster, operation, OPTIONS, None, &versions).await?.value)
}

async fn shown(workload: Workload, cluster: &FakeCluster) -> Vec<Item> {
    let read = CartValue::Read { cart: "c".to_owned(), items: None };
    let response = execute(workload, cluster, &read).await.expect("a read");
    let CartValue::Read { items: Some(items), .. } = response else { panic!("{response:?}") };
    items
}

#[tokio::test]
async fn every_cart_workload_adds_cancels_changes_and_shows() {
    for workload in Workload::ALL.into_iter().filter(|workload| workload.has_carts()) {
        let cluster = FakeCluster::new(3, Flaws::default());
        for add_id in ["a", "b", "c"] {
            execute(workload, &cluster, &add(add_id)).await.expect("added");
        }
        let cancel = CartValue::Cancel { cart: "c".to_owned(), add_ids: vec!["a".to_owned()] };
        execute(workload, &cluster, &cancel).await.expect("cancelled");
        let cancel = vec!["b".to_owned()];
        let change = CartValue::Change { cart: "c".to_owned(), cancel, add: Some(item("d")) };
        let response = execute(workload, &cluster, &change).await.expect("changed");
        assert_eq!(response, change);
        assert_eq!(shown(workload, &cluster).await, [item("c"), item("d")], "{workload}");
    }
}

#[tokio::test]
async fn concurrent_puts_of_a_cart_in_a_register_become_siblings_that_merge() {
    let cluster = FakeCluster::new(3, Flaws::default());
    let one = add("a");
    let other = add("b");
    let (one, other) = tokio::join!(
        execute(Workload::PaperCart, &cluster, &one),
        execute(Workload::PaperCart, &cluster, &other),
    );
    one.and(other).expect("both added");
    assert_eq!(shown(Workload::PaperCart, &cluster).await, [item("a"), item("b")]);
}

#[tokio::test]
async fn only_a_write_can_leave_an_unknown_outcome() {
    let flaws = Flaws { silent_every: Some(1), ..Flaws::default() };
    for workload in Workload::ALL.into_iter().filter(|workload| workload.has_carts()) {
        let cluster = FakeCluster::new(3, flaws);
        let error = execute(workload, &cluster, &add("a")).await.expect_err("silence");
        assert_eq!(error, CallError::new(false, "silence"));
        assert_eq!(shown(workload, &cluster).await, [item("a")]);
    }
}

#[test]
fn strict_calls_leave_the_quorum_to_the_bucket() {
    let add = Action::Change { cancel: Vec::new(), add: None };
    assert_eq!(OPTIONS.call("carts", "c", Action::Read).quorum, Some(1));
    assert_eq!(OPTIONS.call("carts", "c", add).quorum, Some(2));
    assert_eq!(OPTIONS.call("carts", "c", Action::ReadLocal).quorum, None);
    let strict = CallOptions { strict: true, node: Some(NodeNumber(1)), ..OPTIONS };
    let call = strict.call("carts", "c", Action::Read);
    assert_eq!((call.quorum, call.strict, call.node), (None, true, Some(NodeNumber(1))));
}

#[tokio::test]
async fn versions_are_counted_for_reads_and_for_the_read_before_a_write() {
    let cluster = FakeCluster::new(3, Flaws::default());
    let versions = VersionCounts::default();
    let [a, b, c] = &["a", "b", "c"].map(add);
    let read = &CartValue::Read { cart: "c".to_owned(), items: None };
    let run =
        |operation| Workload::PaperCart.execute(&cluster, operation, OPTIONS, None, &versions);
    // Both writers read an empty cart, and create siblings that the third one merges.
    futures::future::try_join(run(a), run(b)).await.expect("added");
    for operation in [read, c, read] {
        run(operation).await.expect("it succeeds");
    }
    assert_eq!(versions.reads(), [1, 2, 0, 0]);
}
