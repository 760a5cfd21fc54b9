//! Jepsen's cas-register workload: reads, writes and compare-and-set on independent keys.
//!
//! A few clients contend for each active key. Checking linearizability is exponential in the number
//! of concurrent operations, and one with an unknown outcome never ends, so a key is retired after
//! a bounded number of operations or unknown outcomes. Retired keys are still read now and then,
//! which exposes a value that a later fault has lost.
//!
//! No value is written twice to a key, so a stale read cannot match by chance.

use cartwheel_environment::rng::Rng;

use crate::{
    cluster_api::{Action, AtomicAction, CallError, CallResponse, Cluster},
    workload::{CallOptions, unexpected},
};

/// The number of unknown outcomes after which a key is retired.
const MAX_UNKNOWN: u64 = 4;
/// The probability that an operation reads a retired key.
const RETIRED_READ: f64 = 0.05;
/// The probability that a compare-and-set expects the value that was proposed last, whose write may
/// be in flight or of unknown outcome. The others expect the value that was observed last.
const EXPECTS_PROPOSED: f64 = 0.25;

/// Generates the operations of all clients. Keys are numbered from 0.
#[derive(Debug)]
pub(crate) struct CasGenerator {
    rng: Rng,
    active: Vec<ActiveKey>,
    retired: Vec<i64>,
    max_operations: u64,
    has_cas: bool,
}

#[derive(Debug, Default)]
struct ActiveKey {
    key: i64,
    operations: u64,
    unknown: u64,
    /// The value of the latest write or compare-and-set that was invoked. Values count from 1.
    proposed: i64,
    /// The value that the latest successful operation read or wrote.
    observed: Option<i64>,
}

impl CasGenerator {
    /// Keeps `keys` keys active, each for at most `max_operations` operations. Without
    /// `has_cas`, it generates only reads and writes.
    pub(crate) fn new(rng: Rng, keys: usize, max_operations: u64, has_cas: bool) -> Self {
        let active = (0..keys.max(1) as i64).map(|key| ActiveKey { key, ..ActiveKey::default() });
        Self { rng, active: active.collect(), retired: Vec::new(), max_operations, has_cas }
    }

    /// The number of keys so far, active and retired.
    fn key_count(&self) -> i64 {
        (self.active.len() + self.retired.len()) as i64
    }

    /// Returns the next key and operation of a client thread.
    pub(crate) fn next(&mut self, thread: u64) -> (i64, AtomicAction) {
        if self.rng.chance(RETIRED_READ)
            && let Some(key) = self.rng.pick(&self.retired)
        {
            return (*key, AtomicAction::Read);
        }

        let unused = self.key_count();
        let index = thread as usize % self.active.len();
        let active = &mut self.active[index];
        if active.operations >= self.max_operations || active.unknown >= MAX_UNKNOWN {
            self.retired.push(active.key);
            *active = ActiveKey { key: unused, ..ActiveKey::default() };
        }
        active.operations += 1;

        let proposed = active.proposed;
        let new = proposed + 1;
        let action = match self.rng.below(5) {
            0 | 1 => return (active.key, AtomicAction::Read),
            2 => AtomicAction::Write(new),
            3 if !self.has_cas => AtomicAction::Write(new),
            _ if !self.has_cas => return (active.key, AtomicAction::Read),
            _ => {
                let observed = active.observed.filter(|_| !self.rng.chance(EXPECTS_PROPOSED));
                AtomicAction::Cas { old: observed.unwrap_or(proposed), new }
            }
        };
        active.proposed = new;
        (active.key, action)
    }

    /// Records the value that a successful operation read or wrote.
    pub(crate) fn observed(&mut self, key: i64, value: Option<i64>) {
        if let Some(active) = self.find(key) {
            active.observed = value;
        }
    }

    /// Records an operation whose outcome is unknown.
    pub(crate) fn unknown(&mut self, key: i64) {
        if let Some(active) = self.find(key) {
            active.unknown += 1;
        }
    }

    fn find(&mut self, key: i64) -> Option<&mut ActiveKey> {
        self.active.iter_mut().find(|active| active.key == key)
    }
}

/// Emulates an atomic operation with a plain get and put, which is not linearizable. The highest
/// sibling wins, because written values increase.
pub(crate) async fn execute_sloppily(
    cluster: &dyn Cluster,
    bucket: &str,
    key: &str,
    action: AtomicAction,
    options: CallOptions,
) -> Result<CallResponse, CallError> {
    let definite = |error: CallError| CallError { definite: true, ..error };
    let found = cluster.call(options.call(bucket, key, Action::Read)).await.map_err(definite)?;
    let CallResponse::Register { values, context, .. } = found else {
        return Err(definite(unexpected("the key is not a register")));
    };
    // Decimal numbers are ordered by their length first.
    let current = values.iter().map(Vec::as_slice).max_by_key(|value| (value.len(), *value));
    match action.new_value(current) {
        Some(value) => {
            cluster.call(options.call(bucket, key, Action::Put { context, value })).await
        }
        None if action == AtomicAction::Read => {
            AtomicAction::decode(current).map(CallResponse::Value)
        }
        None => Ok(CallResponse::ConditionFailed),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    #[test]
    fn keys_take_a_bounded_number_of_distinct_writes() {
        let mut generator = CasGenerator::new(Rng::new(1), 2, 10, true);
        let mut written = BTreeMap::<i64, BTreeSet<i64>>::new();
        for thread in 0..1_000 {
            let (key, action) = generator.next(thread);
            assert!(key < generator.key_count());
            if let AtomicAction::Write(new) | AtomicAction::Cas { new, .. } = action {
                assert!(written.entry(key).or_default().insert(new), "{new} twice in {key}");
            }
        }
        assert!(written.values().all(|values| values.len() <= 10), "{written:?}");
    }

    #[test]
    fn read_write_register_gets_no_compare_and_set() {
        let mut generator = CasGenerator::new(Rng::new(1), 2, 10, false);
        let actions: Vec<_> = (0..200).map(|thread| generator.next(thread).1).collect();
        assert!(actions.contains(&AtomicAction::Read) && actions.contains(&AtomicAction::Write(2)));
        assert!(!actions.iter().any(|action| matches!(action, AtomicAction::Cas { .. })));
    }

    #[test]
    fn unknown_outcomes_retire_a_key_which_is_then_only_read() {
        let mut generator = CasGenerator::new(Rng::new(1), 1, u64::MAX, true);
        for _ in 0..MAX_UNKNOWN {
            assert_eq!(generator.next(0).0, 0);
            generator.unknown(0);
        }
        let later = (0..200).map(|_| generator.next(0));
        let retired: Vec<_> = later.filter(|(key, _)| *key == 0).collect();
        assert!(!retired.is_empty());
        assert!(retired.iter().all(|(_, action)| *action == AtomicAction::Read), "{retired:?}");
    }
}
