//! Runs one guarantee's monitor on every key, and pairs completions with their invocations.

use std::{collections::BTreeMap, sync::Arc};

use crate::{AnyState, Finding, Guarantee, Outcome, Request};

/// The monitors of one guarantee, one for each key.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Watcher {
    guarantee: Guarantee,
    /// The monitor of each key; `None` after its first violation, or if it may have lost a copy.
    keys: BTreeMap<Arc<str>, Option<AnyState>>,
    /// The open request of each client, with its key.
    open: BTreeMap<u64, (Arc<str>, Request)>,
    /// Whether a disk was lost, and the replicas have not converged since.
    is_recovering: bool,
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

    /// Takes a request that a client begins.
    pub fn invoke(&mut self, key: &str, request: Request) {
        let key = Arc::<str>::from(key);
        let new = || if self.is_recovering { None } else { Some(AnyState::new(self.guarantee)) };
        if let Some(state) = self.keys.entry(key.clone()).or_insert_with(new) {
            state.invoke(&request);
            self.open.insert(request.client, (key, request));
        }
    }

    /// Takes the outcome of a client's open request, if it has one.
    pub fn complete(&mut self, client: u64, outcome: &Outcome) -> Finding {
        let Some((key, request)) = self.open.remove(&client) else { return Finding::Nothing };
        let Some(Some(state)) = self.keys.get_mut(&key) else { return Finding::Nothing };
        let finding = state.complete(&request, outcome);
        if matches!(finding, Finding::Violated { .. }) {
            self.keys.insert(key, None);
        }
        finding
    }

    /// Stops judging the keys that a lost disk may have stored: those that have been used so far,
    /// and those that are first used before [`Self::converge`]. No monitor thus has to know how
    /// many copies an item had.
    pub fn lose_disk(&mut self) {
        self.keys.values_mut().for_each(|state| *state = None);
        self.open.clear();
        self.is_recovering = true;
    }

    /// Notes that all lost disks have been replaced, and that the replicas have converged.
    pub fn converge(&mut self) {
        self.is_recovering = false;
    }
}
