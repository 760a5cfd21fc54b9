//! Atomic registers of the client library, on live nodes.

use std::time::Duration;

use cartwheel_client::{Atomic, AtomicError, Client, Error, Options, Update, Versioned};
use futures::future::join_all;

use crate::cluster::TestCluster;

const CLIENTS: u64 = 8;
const DRAWS_PER_CLIENT: u64 = 10;

/// Long enough that no operation gives up on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn atomic_registers_are_linearizable_and_need_a_quorum() {
    let cluster = TestCluster::start(3).await;
    let addresses = cluster.nodes.addresses();
    let client = Client::connect(addresses.iter().map(ToString::to_string)).await;
    let client = client.expect("a client");
    let atomic = client.atomic(Options::bucket("orders").with_timeout(TIMEOUT));

    concurrent_increments_draw_distinct_numbers(&atomic).await;
    swaps_check_their_condition_and_deletions_count(&atomic).await;
    bad_requests_are_rejected_without_effect(&client, &atomic).await;

    cluster.kill(0).await;
    let written = atomic.update(b"counter", increment).await.expect("two owners are a quorum");
    assert_eq!(written.version, CLIENTS * DRAWS_PER_CLIENT + 1);

    cluster.kill(1).await;
    let hasty = client.atomic(Options::bucket("orders").with_timeout(Duration::from_millis(300)));
    let refused = hasty.update(b"counter", increment).await;
    let Err(AtomicError::Unavailable(cause)) = refused else { panic!("{refused:?}") };
    assert_ne!(cause, Error::Contended, "the lost quorum must be named");
    cluster.nodes.stop().await;
}

async fn concurrent_increments_draw_distinct_numbers(atomic: &Atomic) {
    let draw = async |_| {
        let mut numbers = Vec::new();
        for _ in 0..DRAWS_PER_CLIENT {
            let drawn = atomic.update(b"counter", increment).await.expect("an increment");
            assert_eq!(number(drawn.value.as_deref()), drawn.version);
            numbers.push(drawn.version);
        }
        numbers
    };
    let mut numbers = join_all((0..CLIENTS).map(draw)).await.concat();
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(1..=CLIENTS * DRAWS_PER_CLIENT));
}

async fn swaps_check_their_condition_and_deletions_count(atomic: &Atomic) {
    assert_eq!(atomic.get(b"lock").await, Ok(Versioned::default()));
    let held = Versioned { value: Some(b"ann".to_vec()), version: 1 };
    assert_eq!(atomic.compare_and_swap(b"lock", None, Some(b"ann")).await, Ok(held.clone()));
    let refused = atomic.compare_and_swap(b"lock", None, Some(b"bob")).await;
    assert_eq!(refused, Err(AtomicError::ConditionFailed(held)));
    let released = Versioned { value: None, version: 2 };
    assert_eq!(atomic.compare_and_swap(b"lock", Some(b"ann"), None).await, Ok(released.clone()));
    assert_eq!(atomic.get(b"lock").await, Ok(released));
}

async fn bad_requests_are_rejected_without_effect(client: &Client, atomic: &Atomic) {
    let value = vec![0; Atomic::MAX_VALUE + 1];
    let oversized = atomic.compare_and_swap(b"large", None, Some(&value)).await;
    assert_rejected(oversized, "holds at most 1040384");
    let largest = atomic.compare_and_swap(b"large", None, Some(&value[1..])).await;
    assert_eq!(largest.map(|written| written.version), Ok(1));

    let plain = client.atomic(Options::default().with_timeout(TIMEOUT));
    assert_rejected(plain.update(b"counter", increment).await, "bucket default is not atomic");
}

#[track_caller]
fn assert_rejected(result: Result<Versioned, AtomicError>, reason: &str) {
    let error = result.expect_err(reason);
    let is_rejected = matches!(error, AtomicError::Rejected(_));
    assert!(is_rejected && error.to_string().contains(reason), "{error:?}");
}

fn increment(old: Option<&[u8]>) -> Update {
    Update::Set((number(old) + 1).to_be_bytes().to_vec())
}

fn number(value: Option<&[u8]>) -> u64 {
    value.map_or(0, |bytes| u64::from_be_bytes(bytes.try_into().expect("eight bytes")))
}
