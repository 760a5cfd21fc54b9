//! Boundary tests: each limit accepts its last allowed value, and refuses the next one with a typed
//! error and without storing anything. The numbers are literals, so that a changed constant fails.

use std::fmt::Debug;

use cartwheel_protocol::{
    Config, Timer,
    bucket::{Bucket, BucketError, BucketName, Conflict, Kind},
    id::{AddId, NodeId},
    key::Partitions,
    object::{Addition, Object},
    request::{Operation, Refusal, Request, Response},
    ring::{Command, Layout, LayoutError, Member},
    vector_clock::VersionVector,
};
use cartwheel_simulator::scripted::{Replicas, Setup};

use crate::support::{
    layouts::{layout, member},
    requests::{key, put, sloppy},
};

const COORDINATOR: NodeId = NodeId(1);
/// The accounted size of a single-value object, excluding the value, in bytes.
const OBJECT_OVERHEAD: usize = 132;

/// A limit under test, with the values on both sides of its boundary.
struct Limit {
    name: &'static str,
    accepted: usize,
    refused: usize,
    /// The error for `refused`, in its `Debug` form.
    error: String,
    attempt: Box<dyn Fn(usize) -> Result<(), String>>,
}

/// The error of a limit that reports no details.
#[derive(Debug)]
struct Invalid;

/// The coordinator has stopped waiting for the last replica of an acknowledged write.
#[derive(Debug)]
struct Evicted;

fn limit<E: Debug + 'static>(
    name: &'static str,
    [accepted, refused]: [usize; 2],
    error: E,
    attempt: fn(usize) -> Result<(), E>,
) -> Limit {
    let attempt = Box::new(move |value| attempt(value).map_err(|error| format!("{error:?}")));
    Limit { name, accepted, refused, error: format!("{error:?}"), attempt }
}

#[test]
fn limits_are_exact() {
    let limits = [request_limits(), load_limits(), bucket_limits(), layout_limits()];
    for Limit { name, accepted, refused, error, attempt } in limits.into_iter().flatten() {
        assert_eq!(attempt(accepted), Ok(()), "{name}: {accepted} must be accepted");
        assert_eq!(attempt(refused), Err(error), "{name}: {refused} must be refused");
    }
}

#[test]
fn cart_at_its_limit_of_removals_takes_additions_after_a_reap() {
    let mut cluster = with_removals(65_536);
    let addition = change(0, [item(100_000)]);
    let refusal = send_to(&mut cluster, addition.clone()).expect_err("the cart is full");
    assert!(refusal.to_string().contains("cartwheel reap"), "{refusal}");
    cluster.reap(COORDINATOR, Some(AddId(2)));
    assert_eq!(send_to(&mut cluster, addition), Ok(()));
}

fn request_limits() -> Vec<Limit> {
    let key_bytes = |len| send(write(&"k".repeat(len), 1));
    let sku_bytes = |len| send(change(0, [Addition { sku: "s".repeat(len).into(), ..item(1) }]));
    let attribute_bytes =
        |len| send(change(0, [Addition { attributes: Some("1".repeat(len).into()), ..item(1) }]));
    let quantity = |count| send(change(0, [Addition { quantity: count as u32, ..item(1) }]));
    let w = |w| send(Request { quorum: Some(w as u8), ..write("k", 1) });
    let r = |r| send(Request { quorum: Some(r as u8), ..read() });
    let too_weak = Refusal::StrictQuorum { asked: 1, least: 2 };
    vec![
        limit("key bytes", [1, 0], Refusal::KeyEmpty, key_bytes),
        limit("key bytes", [1_024, 1_025], Refusal::KeyTooLong(1_025), key_bytes),
        limit("value bytes", [1_048_576, 1_048_577], Refusal::ValueTooLong(1_048_577), |len| {
            send(write("k", len))
        }),
        limit("sku bytes", [1, 0], Refusal::SkuLength(0), sku_bytes),
        limit("sku bytes", [8_192, 8_193], Refusal::SkuLength(8_193), sku_bytes),
        limit("attribute bytes", [1, 0], Refusal::AttributesLength(0), attribute_bytes),
        limit("attribute bytes", [1_024, 1_025], Refusal::AttributesLength(1_025), attribute_bytes),
        limit("quantity", [1, 0], Refusal::Quantity(0), quantity),
        limit("quantity", [1_000_000, 1_000_001], Refusal::Quantity(1_000_001), quantity),
        limit("additions per change", [1_000, 1_001], Refusal::TooManyAdditions(1_001), |count| {
            send(change(0, (1..=count).map(item)))
        }),
        limit(
            "cancellations per change",
            [2_048, 2_049],
            Refusal::TooManyCancels { named: 2_049, bound: 2_048 },
            |count| send(change(count, [])),
        ),
        limit("additions per cart", [1_000, 1_001], Refusal::CartFull(1_000), |count| {
            let mut cluster = cluster(|_| {});
            send_to(&mut cluster, change(0, (1..count).map(item))).expect("the cart has room");
            send_to(&mut cluster, change(0, [item(count)]))
        }),
        limit(
            "removals before an addition",
            [65_535, 65_536],
            Refusal::CartFull(65_536),
            |count| send_to(&mut with_removals(count), change(0, [item(count + 2)])),
        ),
        limit("removals before another", [131_072, 131_073], Refusal::CartFull(65_536), |count| {
            send_to(&mut with_removals(count), change(1, []))
        }),
        limit("siblings", [64, 65], Refusal::TooManySiblings(64), |count| {
            let mut cluster = cluster(|_| {});
            let sibling = |id| sloppy(key("default", "k"), put(id as u128, *b"v"));
            (1..=count).try_for_each(|id| send_to(&mut cluster, sibling(id)))
        }),
        limit("w", [1, 0], Refusal::Quorum { asked: 0, n: 3 }, w),
        limit("w", [3, 4], Refusal::Quorum { asked: 4, n: 3 }, w),
        limit("r", [1, 0], Refusal::Quorum { asked: 0, n: 3 }, r),
        limit("r", [3, 4], Refusal::Quorum { asked: 4, n: 3 }, r),
        limit("strict w", [2, 1], too_weak, |w| {
            send(Request { quorum: Some(w as u8), strict: true, ..write("k", 1) })
        }),
        limit("strict r", [2, 1], too_weak, |r| {
            send(Request { quorum: Some(r as u8), strict: true, ..read() })
        }),
    ]
}

fn load_limits() -> Vec<Limit> {
    fn thousand_bytes(config: &mut Config) {
        config.max_object_bytes = 1_000;
        // Objects far below this size are not accounted for.
        config.large_object_bytes = 16;
    }
    vec![
        limit("pending requests", [3, 4], Refusal::Overloaded, |count| {
            let mut cluster = cluster(|config| config.max_pending = 3);
            for _ in 1..count {
                cluster.request(COORDINATOR, read());
            }
            send_to(&mut cluster, write("last", 1))
        }),
        limit("bytes of pending requests", [999, 1_000], Refusal::Overloaded, |bytes| {
            let mut cluster = cluster(thousand_bytes);
            cluster.request(COORDINATOR, write("first", bytes - OBJECT_OVERHEAD));
            send_to(&mut cluster, write("last", 1))
        }),
        limit("acknowledged writes in flight", [3, 4], Evicted, |count| {
            write_with_silent_owner(cluster(|config| config.max_replied = 3), count, 1)
        }),
        limit("bytes of acknowledged writes in flight", [500, 501], Evicted, |bytes| {
            write_with_silent_owner(cluster(thousand_bytes), 1, bytes - OBJECT_OVERHEAD)
        }),
    ]
}

fn bucket_limits() -> Vec<Limit> {
    let name_bytes = |len| BucketName::new(&"b".repeat(len)).map(drop).ok_or(Invalid);
    let n = |n| create(bucket(n as u8));
    let r = |r| create(Bucket { r: r as u8, ..bucket(3) });
    let w = |w| create(Bucket { w: w as u8, ..bucket(3) });
    let strict_r = |r| create(Bucket { strict_r: r as u8, strict_w: 3, ..bucket(3) });
    let strict_w = |w| create(Bucket { strict_r: 3, strict_w: w as u8, ..bucket(3) });
    vec![
        limit("bucket name bytes", [1, 0], Invalid, name_bytes),
        limit("bucket name bytes", [64, 65], Invalid, name_bytes),
        limit("bucket n", [1, 0], BucketError::N(0), n),
        limit("bucket n", [16, 17], BucketError::N(17), n),
        limit("bucket r", [1, 0], BucketError::Quorum("r", 0), r),
        limit("bucket r", [3, 4], BucketError::Quorum("r", 4), r),
        limit("bucket w", [1, 0], BucketError::Quorum("w", 0), w),
        limit("bucket w", [3, 4], BucketError::Quorum("w", 4), w),
        limit("bucket strict_r", [1, 0], BucketError::Quorum("strict_r", 0), strict_r),
        limit("bucket strict_r", [3, 4], BucketError::Quorum("strict_r", 4), strict_r),
        limit("bucket strict_w", [1, 0], BucketError::Quorum("strict_w", 0), strict_w),
        limit("bucket strict_w", [3, 4], BucketError::Quorum("strict_w", 4), strict_w),
        limit("strict_r + strict_w", [4, 3], BucketError::StrictOverlap, |sum| {
            create(Bucket { strict_r: 2, strict_w: sum as u8 - 2, ..bucket(3) })
        }),
        limit("cancelled_bound", [2_000, 1_999], BucketError::CancelledBound(1_999), |bound| {
            create(Bucket { cancelled_bound: bound as u32, ..bucket(3) })
        }),
    ]
}

fn layout_limits() -> Vec<Limit> {
    let partitions = |count| Partitions::new(count as u32).map(drop).ok_or(Invalid);
    let members = |count| form((1..=count as u64).map(member));
    let weight = |weight| form([Member { weight: weight as u32, ..member(1) }]);
    vec![
        limit("partitions", [1, 0], Invalid, partitions),
        limit("partitions", [65_536, 131_072], Invalid, partitions),
        limit("members", [1, 0], LayoutError::NoMembers, members),
        limit("members", [1_024, 1_025], LayoutError::TooManyMembers(1_025), members),
        limit("weight", [1, 0], LayoutError::Weight(NodeId(1), 0), weight),
        limit("weight", [1_000_000, 1_000_001], LayoutError::Weight(NodeId(1), 1_000_001), weight),
    ]
}

fn cluster(configure: fn(&mut Config)) -> Replicas {
    let mut setup = Setup::default();
    configure(&mut setup.config);
    Replicas::new(&setup)
}

/// Returns a cluster whose cart has cancelled `count` ids from 2 on. A restore is never refused.
fn with_removals(count: usize) -> Replicas {
    let cancelled = (2..).take(count).map(AddId).collect();
    let object = Object::from_parts(VersionVector::default(), Vec::new(), cancelled);
    let restore = sloppy(key("carts", "c"), Operation::Restore { restore: None, object });
    let mut cluster = cluster(|_| {});
    send_to(&mut cluster, restore).expect("it is restored");
    cluster
}

fn read() -> Request {
    sloppy(key("default", "k"), Operation::Get)
}

fn write(name: &str, value_len: usize) -> Request {
    sloppy(key("default", name), put(1, vec![b'v'; value_len]))
}

fn item(id: usize) -> Addition {
    Addition::new(AddId(id as u128), "milk", 1)
}

fn change(cancellations: usize, add: impl IntoIterator<Item = Addition>) -> Request {
    let cancel = (1..=cancellations as u128).map(AddId).collect();
    let add = add.into_iter().collect();
    sloppy(key("carts", "c"), Operation::Change { cancel, add, context: None })
}

/// Sends a request to a new cluster.
fn send(request: Request) -> Result<(), Refusal> {
    send_to(&mut cluster(|_| {}), request)
}

/// Sends a request, and asserts that it changes its key on some node if and only if it is an
/// accepted write.
fn send_to(cluster: &mut Replicas, request: Request) -> Result<(), Refusal> {
    let key = cluster.view.place(request.key.clone());
    let copies = |cluster: &Replicas| -> Vec<_> {
        cluster.ids().into_iter().map(|node| cluster.stored(node, &key)).collect()
    };
    let before = copies(cluster);
    let number = cluster.request(COORDINATOR, request);
    cluster.run_until_idle();
    let response = &cluster.replies[&number];
    let is_written = matches!(response, Response::Written { .. });
    assert_eq!(copies(cluster) != before, is_written, "whether {response} changes a copy");
    if let Response::Refused(refusal) = response { Err(*refusal) } else { Ok(()) }
}

/// Writes `count` keys while one owner is unresponsive. Fails unless the coordinator still tracks
/// all of these writes.
fn write_with_silent_owner(
    mut cluster: Replicas,
    count: usize,
    value_len: usize,
) -> Result<(), Evicted> {
    cluster.set_silent(NodeId(3), true);
    for name in 0..count {
        send_to(&mut cluster, write(&name.to_string(), value_len)).expect("two owners answer");
    }
    let deadlines = cluster.timers(COORDINATOR).filter(|timer| matches!(timer, Timer::Deadline(_)));
    if deadlines.count() == count { Ok(()) } else { Err(Evicted) }
}

fn bucket(n: u8) -> Bucket {
    Bucket::new(BucketName::new("new").expect("a valid name"), Kind::Cart, n)
}

/// Creates a bucket as an operator does.
fn create(bucket: Bucket) -> Result<(), BucketError> {
    match layout(1..=3, 1).step(&[Command::BucketCreate(bucket)], false) {
        Ok(_) => Ok(()),
        Err(LayoutError::Bucket(_, error)) => Err(error),
        Err(other) => panic!("refused for another reason: {other}"),
    }
}

fn form(members: impl IntoIterator<Item = Member>) -> Result<(), LayoutError> {
    Layout::form(members, Partitions::new(1).expect("a power of two"), Bucket::built_in()).map(drop)
}

/// Older nodes accept such buckets, and all nodes must derive the same layouts.
#[test]
fn a_layout_step_accepts_buckets_that_clients_may_not_create() {
    assert_eq!(bucket(3).check_new(), Ok(()));
    for (bucket, error) in [
        (Bucket { conflict: Conflict::LastWriteWins, ..bucket(3) }, BucketError::CartConflict),
        (Bucket { cancelled_bound: 2_000, ..bucket(3) }, BucketError::OtherCancelledBound(2_000)),
    ] {
        assert_eq!(bucket.check_new(), Err(error));
        assert_eq!(create(bucket), Ok(()));
    }
}
