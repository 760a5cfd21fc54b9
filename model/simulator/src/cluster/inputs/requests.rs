//! Unusual requests: the adversary sends every kind of operation, with sizes from zero to just over
//! the limits, to a few keys that no workload uses.
//!
//! The workloads' objects are small and their requests valid. These requests are in no history, but
//! the checks of claims, durability and convergence apply to them as to any other. The same holds
//! for late writes, which repeat ids in any order, on both sides of the reap floor.

use cartwheel_environment::rng::Rng;
use cartwheel_protocol::{
    bucket::{Bucket, BucketName, Conflict, Kind, RestoreId},
    id::{AddId, Incarnation, PutId},
    key::Key,
    limits::{
        MAX_ADDITIONS, MAX_ATTRIBUTES, MAX_ID_LEAD_MS, MAX_KEY, MAX_QUANTITY, MAX_SKU, MAX_VALUE,
    },
    object::{Addition, Entry, Object, Value},
    request::{Operation, Request},
    vector_clock::{Actor, Dot, VersionVector},
};

use super::commands::SPARE_BUCKET;
use crate::{cluster::Cluster, settings::EPOCH_US};

/// The probability of each kind of mistake in a request.
const MISTAKE: f64 = 0.06;
/// The timeout of a request, in milliseconds.
pub(crate) const TIMEOUT_MS: u32 = 500;
/// The timestamp of the entries' ids. It is almost as far ahead as nodes allow, so that the ids
/// stay above those of the workloads, and above every reap floor.
pub(crate) const ID_TIME_MS: u64 = EPOCH_US / 1_000 + MAX_ID_LEAD_MS - 60_000;
/// The distance between the timestamps of late additions, in milliseconds.
const LATE_STEP_MS: u64 = 200;
/// The number of recent timestamps among which a late write chooses.
const LATE_STEPS: u64 = 12;

impl Cluster {
    /// Sends a random request to the node on `host`.
    pub(crate) fn send_unusual_request(&mut self, host: usize, rng: &mut Rng) {
        let Some(bucket) = rng.pick(&self.settings.buckets) else { return };
        let name = if rng.chance(0.2) {
            BucketName::new(SPARE_BUCKET).expect("a valid name")
        } else {
            bucket.name.clone()
        };
        let key_bytes = if rng.chance(0.2) { size(MAX_KEY, rng) } else { 1 };
        let strict = rng.chance(0.3);
        // The fault budget assumes the bucket's quorums, so any other write quorum is invalid.
        let invalid = [if strict { bucket.strict_w - 1 } else { 0 }, bucket.n + 1];
        let request = Request {
            key: Key::new(name, vec![b'x'; key_bytes]),
            operation: operation(bucket, self.requests, rng),
            quorum: rng.pick(&invalid).copied().filter(|_| rng.chance(MISTAKE)),
            strict,
            timeout_ms: TIMEOUT_MS,
        };
        self.request(host, request);
    }

    /// Sends the node on `host` a put, or a batch of additions or cancellations. An add id depends
    /// only on its timestamp, so most additions are retries, and some were cancelled and reaped.
    pub(crate) fn send_late_write(&mut self, host: usize, rng: &mut Rng) {
        let Some(bucket) = rng.pick(&self.settings.buckets) else { return };
        let operation = match bucket.kind {
            Kind::Cart => {
                let newest = self.wall_clock_ms() / LATE_STEP_MS;
                let count = rng.between(1, 4);
                let steps = (0..count).map(|_| newest.saturating_sub(rng.below(LATE_STEPS)));
                let ids: Vec<_> = steps.map(|step| AddId::first_at(step * LATE_STEP_MS)).collect();
                let (cancel, add) = if rng.chance(0.4) { (ids, vec![]) } else { (vec![], ids) };
                let add = add.into_iter().map(|id| small_addition(id.0)).collect();
                Operation::Change { cancel: cancel.into(), add, context: None }
            }
            Kind::Register if bucket.conflict == Conflict::LastWriteWins => {
                let put_id = PutId(unique_id(self.requests));
                Operation::Put { context: None, put_id, time_us: 0, value: [].into() }
            }
            Kind::Register => return,
        };
        let key = Key::new(bucket.name.clone(), *b"late");
        let timeout_ms = TIMEOUT_MS;
        self.request(host, Request { key, operation, quorum: None, strict: false, timeout_ms });
    }
}

/// Returns the first of 65,536 ids that belong to a request. Their order is not that of requests.
pub(crate) fn unique_id(number: u64) -> u128 {
    AddId::first_at(ID_TIME_MS).0 + (u128::from(number.reverse_bits()) << 16)
}

/// Generates an operation. `number` makes its ids unique.
fn operation(bucket: &Bucket, number: u64, rng: &mut Rng) -> Operation {
    let id = unique_id(number);
    let is_cart = (bucket.kind == Kind::Cart) != rng.chance(MISTAKE);
    match rng.below(10) {
        0 | 1 => Operation::Get,
        2 => Operation::AcceptLoss,
        3 => {
            let dot = Dot { actor: Actor { incarnation: Incarnation(0), n: number }, counter: 1 };
            let entry = match bucket.kind {
                Kind::Cart => Entry::Addition(small_addition(id)),
                Kind::Register => {
                    Entry::Value(Value { put_id: PutId(id), time_us: 0, bytes: [].into() })
                }
            };
            let seen = VersionVector::from_dots((!rng.chance(MISTAKE)).then_some(dot));
            let object = Object::from_parts(seen, vec![(dot, entry)], Vec::new());
            Operation::Restore { restore: RestoreId::new(rng.chance(MISTAKE).into()), object }
        }
        _ if is_cart => change(bucket, id, rng),
        _ => {
            let value = vec![b'v'; size(MAX_VALUE, rng)].into();
            Operation::Put { context: None, put_id: PutId(id), time_us: 0, value }
        }
    }
}

/// Generates a cart change that is unusual in one respect, with ids from `id` on.
fn change(bucket: &Bucket, id: u128, rng: &mut Rng) -> Operation {
    let mut add = vec![small_addition(id)];
    let mut cancel = Vec::new();
    match rng.below(4) {
        0 if rng.chance(0.5) => {
            add[0].attributes = Some("1".repeat(size(MAX_ATTRIBUTES, rng)).into())
        }
        0 => add[0].sku = "s".repeat(size(MAX_SKU, rng)).into(),
        1 => add[0].quantity = size(MAX_QUANTITY as usize, rng) as u32,
        2 => add = (id..).take(size(MAX_ADDITIONS, rng)).map(small_addition).collect(),
        _ => cancel.extend((id + 1..).take(size(bucket.cancelled_bound as usize, rng)).map(AddId)),
    }
    rng.shuffle(&mut add);
    rng.shuffle(&mut cancel);
    Operation::Change { cancel: cancel.into(), add: add.into(), context: None }
}

pub(crate) fn small_addition(id: u128) -> Addition {
    Addition::new(AddId(id), "s", 1)
}

/// Returns the limit, one more, or a smaller size. All orders of magnitude are equally likely, so
/// the sizes also cross thresholds that the generator does not know of.
fn size(limit: usize, rng: &mut Rng) -> usize {
    match rng.below(12) {
        0 => limit,
        1 | 2 => limit + 1,
        _ => (rng.below(limit as u64) >> rng.below(limit.ilog2().into())) as usize,
    }
}
