//! Workloads: each function fills a new cluster, and returns the part to be measured.

use std::ops::Range;

use cartwheel_protocol::{
    bucket::BucketName,
    context::Context,
    format,
    id::{AddId, PutId},
    key::Key,
    object::Addition,
    request::{Operation, Request, Response},
};
use xxhash_rust::xxh3::xxh3_128;

use crate::cluster::{Cluster, NODES};

/// The measured part of a workload, to be called once. It is not consumed, because dropping the
/// cluster must not be measured.
pub(crate) type Run = Box<dyn FnMut()>;

/// A workload's name and its setup.
pub(crate) type Workload = (&'static str, fn() -> Run);

/// Encodes a request, and so chooses between a sloppy and a strict quorum.
type Encode = fn(Key, Operation) -> Vec<u8>;

pub(crate) const WORKLOADS: [Workload; 9] = [
    ("put", || puts(encode, |_| {})),
    ("strict-put", || puts(encode_strict, |_| {})),
    ("get", || gets(encode, 0)),
    ("strict-get", || gets(encode_strict, 0)),
    ("get-absent", || gets(encode, REQUESTS)),
    ("add-to-new-cart", || additions(0, 0, 1)),
    ("add-to-typical-cart", || additions(50, 50, 13)),
    ("add-to-old-cart", || additions(0, 2_048, 40)),
    ("move-record", moves),
];

/// The number of keys that get measured requests. Every node coordinates 16, of which
/// one read in 16 queries all owners.
const REQUESTS: usize = 16 * NODES;
/// The number of records in a cluster that a node joins.
const RECORDS: usize = 1_024;
const VALUE: [u8; 100] = [0x5a; 100];
const TIME_MS: u64 = 1_800_000_000_000;

/// Replaces the values of registers, and calls `before_each` ahead of every put.
pub(crate) fn puts(encode: Encode, before_each: fn(&mut Cluster)) -> Run {
    let mut cluster = with_registers(REQUESTS);
    let replace = |number| {
        let get = encode(register(number), Operation::Get);
        let response = format::decode_response(&cluster.call(number % NODES, &get));
        let Ok(Response::Found { context, .. }) = response else { panic!("{response:?}") };
        encode(register(number), put(REQUESTS + number, Some(context)))
    };
    let requests = (0..REQUESTS).map(replace).collect();
    one_by_one(cluster, requests, before_each)
}

/// Reads registers from number `first` on; those below [`REQUESTS`] exist. That includes the
/// responses that reach the coordinator after its reply.
fn gets(encode: Encode, first: usize) -> Run {
    let get = |number| encode(register(first + number), Operation::Get);
    let requests = (0..REQUESTS).map(get).collect();
    one_by_one(with_registers(REQUESTS), requests, |_| {})
}

/// Adds `count` items, one by one, to carts of which every node has written a share. For a large
/// cart, the count spans one rewrite of its base.
fn additions(items: usize, removals: usize, count: usize) -> Run {
    let mut cluster = Cluster::new();
    let cart = |number| key("carts", number);
    let all = removals + items;
    for node in (0..NODES).filter(|_| all > 0) {
        let share = |of: Range<usize>| of.skip(node).step_by(NODES);
        let operation = change(share(0..removals), share(removals..all));
        for number in 0..REQUESTS {
            cluster.call(node, &encode(cart(number), operation.clone()));
        }
    }
    let add = |number| {
        let item = all + number / REQUESTS;
        encode(cart(number % REQUESTS), change(0..0, item..item + 1))
    };
    one_by_one(cluster, (0..count * REQUESTS).map(add).collect(), |_| {})
}

/// Moves registers to a fourth node. The counts include the anti-entropy that runs meanwhile.
fn moves() -> Run {
    let mut cluster = with_registers(RECORDS);
    let (joint, moving) = cluster.plan_join((0..RECORDS).map(register));
    Box::new(move || cluster.join(&joint, moving))
}

fn one_by_one(mut cluster: Cluster, requests: Vec<Vec<u8>>, before_each: fn(&mut Cluster)) -> Run {
    Box::new(move || {
        for (number, request) in requests.iter().enumerate() {
            before_each(&mut cluster);
            cluster.call(number % NODES, request);
        }
    })
}

fn with_registers(count: usize) -> Cluster {
    let mut cluster = Cluster::new();
    for number in 0..count {
        cluster.call(number % NODES, &encode(register(number), put(number, None)));
    }
    cluster
}

pub(crate) fn encode(key: Key, operation: Operation) -> Vec<u8> {
    let request = Request { key, operation, quorum: None, strict: false, timeout_ms: 1_000 };
    format::encode_request(&request)
}

fn encode_strict(key: Key, operation: Operation) -> Vec<u8> {
    let request = Request { key, operation, quorum: None, strict: true, timeout_ms: 1_000 };
    format::encode_request(&request)
}

fn put(number: usize, context: Option<Context>) -> Operation {
    let put_id = PutId(uuid(number));
    Operation::Put { context, put_id, time_us: TIME_MS * 1_000, value: VALUE.into() }
}

fn change(cancel: impl Iterator<Item = usize>, add: impl Iterator<Item = usize>) -> Operation {
    let addition = |number| Addition::new(AddId(uuid(number)), format!("sku-{number:06}"), 1);
    let cancel = cancel.map(|number| AddId(uuid(number))).collect();
    Operation::Change { cancel, add: add.map(addition).collect(), context: None }
}

fn register(number: usize) -> Key {
    key("default", number)
}

fn key(bucket: &str, number: usize) -> Key {
    let bucket = BucketName::new(bucket).expect("a valid name");
    Key::new(bucket, format!("key-{number:06}").as_bytes())
}

/// Returns an id like a UUIDv7: a timestamp that grows with `number`, and 80 pseudorandom bits.
fn uuid(number: usize) -> u128 {
    let number = number as u64;
    AddId::first_at(TIME_MS + 60_000 * number).0 | xxh3_128(&number.to_be_bytes()) >> 48
}
