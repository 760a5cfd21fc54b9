//! Noisy neighbours: clients outside the workload that send bursts of additions to their own carts.
//!
//! Some of their additions are invalid, and some ask for a quorum that a single failed node puts
//! out of reach. They are in no history, so they may fail. The checks of durability and of refusals
//! apply to each of them, and the workload's writes must succeed in spite of them (rule O2).
//! Others write the cold values by which the cost of transfers is checked.

use std::ops::Range;

use cartwheel_environment::rng::Rng;
use cartwheel_protocol::{
    bucket::Kind,
    id::{AddId, PutId},
    key::Key,
    object::Addition,
    request::{Operation, Request},
};

use super::requests::ID_TIME_MS;
use crate::{
    cluster::{Cluster, Purpose},
    settings::Neighbours,
};

/// The ids of the neighbours' additions. None is ever retried.
pub(crate) const IDS: Range<u128> = {
    let first = AddId::first_at(ID_TIME_MS + 1).0;
    first..first + (1 << 64)
};
/// The probability that an addition is invalid.
const INVALID: f64 = 0.1;
/// The probability that a request is strict.
const STRICT: f64 = 0.1;
/// The timeouts to choose from, in milliseconds. The shortest can expire in the queue.
const TIMEOUTS_MS: [u32; 4] = [20, 1_000, 5_000, 5_000];
/// The lowest id of a cold value. The bits below it hold the time of the write and a number.
pub(crate) const FIRST_COLD_ID: u128 = 1 << 126;
/// The size of a cold value, in bytes.
pub(crate) const COLD_VALUE_BYTES: usize = 1 << 10;

impl Cluster {
    /// Sends a node its share of the cold values of one gossip period, unless the cluster is
    /// expected to become quiet.
    pub(crate) fn maybe_write_cold_values(&mut self, host: usize) {
        let per_s = self.settings.cold_values_per_s;
        if per_s == 0 || self.adversary.is_paused {
            return;
        }
        let mut buckets = self.settings.buckets.iter();
        let bucket = buckets.rfind(|bucket| bucket.kind == Kind::Register && !bucket.is_atomic);
        let name = bucket.expect("cold values need a register bucket").name.clone();
        let per_1000_periods =
            per_s * u64::from(self.settings.gossip_every_ms) / self.hosts.len() as u64;
        let rounding = self.random(Purpose::Neighbours, host as u64).below(1_000);
        for _ in 0..(per_1000_periods + rounding) / 1_000 {
            let key = Key::new(name.clone(), format!("cold-{}", self.requests).as_bytes());
            let put_id =
                PutId(FIRST_COLD_ID | u128::from(self.now_us) << 64 | u128::from(self.requests));
            let value = vec![b'c'; COLD_VALUE_BYTES].into();
            let operation = Operation::Put { context: None, put_id, time_us: 0, value };
            let timeout_ms = 2_000;
            self.request(host, Request { key, operation, quorum: None, strict: false, timeout_ms });
        }
    }

    /// Sends a node its share of the bursts of one gossip period, unless the cluster is expected to
    /// become quiet.
    pub(crate) fn maybe_send_bursts(&mut self, host: usize) {
        let Some(neighbours) = self.settings.neighbours.filter(|_| !self.adversary.is_paused)
        else {
            return;
        };
        let mut rng = self.random(Purpose::Neighbours, host as u64);
        let per_1000_periods = neighbours.bursts_per_s * u64::from(self.settings.gossip_every_ms)
            / self.hosts.len() as u64;
        for _ in 0..(per_1000_periods + rng.below(1_000)) / 1_000 {
            self.send_burst(host, neighbours, &mut rng);
        }
    }

    fn send_burst(&mut self, host: usize, neighbours: Neighbours, rng: &mut Rng) {
        let carts = self.settings.buckets.iter().find(|bucket| bucket.kind == Kind::Cart);
        let Some((name, n)) = carts.map(|bucket| (bucket.name.clone(), bucket.n)) else { return };
        let key = Key::new(name, format!("neighbour-{}", rng.below(neighbours.carts)).as_bytes());
        for _ in 0..rng.between(1, neighbours.max_burst) {
            let add_id = AddId(IDS.start + u128::from(self.requests));
            let quantity = u32::from(!rng.chance(INVALID));
            let add = [Addition::new(add_id, "s", quantity)].into();
            let request = Request {
                key: key.clone(),
                operation: Operation::Change { cancel: [].into(), add, context: None },
                quorum: (rng.below(1_000_000) < neighbours.writes_all_ppm).then_some(n),
                strict: rng.chance(STRICT),
                timeout_ms: *rng.pick(&TIMEOUTS_MS).expect("there are timeouts"),
            };
            self.request(host, request);
        }
    }
}
