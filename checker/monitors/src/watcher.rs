//! Runs one guarantee's monitor on every key, and pairs completions with their invocations.

use std::{collections::BTreeMap, sync::Arc};

use crate::{AnyState, Finding, Guarantee, Judging, Outcome, Request};

/// The monitors of one guarantee, one for each key.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Watcher {
    guarantee: Guarantee,
    keys: BTreeMap<Arc<str>, Key>,
    /// The open request of each client, with its key.
    open: BTreeMap<u64, (Arc<str>, Request)>,
    /// Whether a disk was lost, and the replicas have not converged since.
    is_recovering: bool,
}

/// The monitor of one key, or the reason why it has none.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
enum Key {
    Judged(AnyState),
    Violated,
    Stopped,
}

impl Watcher {
    /// Creates a watcher that has seen no request.
    pub fn new(guarantee: Guarantee) -> Self {
        Self { guarantee, keys: BTreeMap::new(), open: BTreeMap::new(), is_recovering: false }
    }

    /// The guarantee that it checks.
    pub fn guarantee(&self) -> Guarantee {
        self.guarantee
    }

    /// Returns the number of keys whose monitors have stopped judging after a lost disk.
    pub fn stopped_count(&self) -> u64 {
        self.keys.values().filter(|key| **key == Key::Stopped).count() as u64
    }

    /// Takes a request that a client begins.
    pub fn invoke(&mut self, key: &str, request: Request) {
        let key = Arc::<str>::from(key);
        let entry = self.keys.entry(key.clone()).or_insert_with(|| {
            let mut new = Key::Judged(AnyState::new(self.guarantee));
            if self.is_recovering {
                new.lose_disk();
            }
            new
        });
        if let Key::Judged(state) = entry {
            state.invoke(&request);
            self.open.insert(request.client, (key, request));
        }
    }

    /// Takes the outcome of a client's open request, if it has one. Only a read can be degraded.
    pub fn complete(&mut self, client: u64, outcome: &Outcome, is_degraded: bool) -> Finding {
        let Some((key, request)) = self.open.remove(&client) else { return Finding::Nothing };
        let Some(Key::Judged(state)) = self.keys.get_mut(&key) else { return Finding::Nothing };
        let finding = if is_degraded {
            state.complete_degraded(&request, outcome)
        } else {
            state.complete(&request, outcome)
        };
        if matches!(finding, Finding::Violated { .. }) {
            self.keys.insert(key, Key::Violated);
        }
        finding
    }

    /// Reports a lost disk to the monitors of the keys that it may have stored: those that have
    /// been used so far, and those that are first used before [`Self::converge`].
    pub fn lose_disk(&mut self) {
        self.keys.values_mut().for_each(Key::lose_disk);
        // Requests that no monitor awaits would only multiply the model's states.
        self.open.retain(|_, (key, _)| self.keys[&*key] != Key::Stopped);
        self.is_recovering = true;
    }

    /// Notes that all lost disks have been replaced, and that the replicas have converged.
    pub fn converge(&mut self) {
        self.is_recovering = false;
    }
}

impl Key {
    fn lose_disk(&mut self) {
        if let Self::Judged(state) = self
            && state.lose_disk() == Judging::Stops
        {
            *self = Self::Stopped;
        }
    }
}
