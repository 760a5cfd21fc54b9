//! Seed watch: decides when a serving node probes which of its seeds (rule I2).
//!
//! In each *round*, the caller looks up the [due](SeedWatch::due) seeds, and asks which node of its
//! cluster listens at each of their addresses. It announces its own address to a node that has no
//! cluster yet.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use cartwheel_protocol::id::NodeId;

use super::Lookup;

/// Initial backoff for unresponsive seeds.
const MIN_BACKOFF: Duration = Duration::from_millis(250);
/// Maximum backoff. The delay doubles after each failed round, and resets every [`RETRY_ALL`].
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Interval at which all seeds are probed again, since an address may move to a different node.
const RETRY_ALL: Duration = Duration::from_secs(30);

/// The schedule on which a node probes its seeds.
#[derive(Clone, Debug)]
pub struct SeedWatch {
    me: NodeId,
    own_address: Arc<str>,
    seeds: Vec<String>,
    /// The seeds that are probed in the next round.
    due: Vec<String>,
    /// The addresses at which each seed was last probed.
    addresses: BTreeMap<String, Vec<String>>,
    /// The seeds that have led to no node in their last probe.
    silent: BTreeSet<String>,
    backoff: Duration,
    retry_all_at: Duration,
}

impl SeedWatch {
    /// Creates the schedule of the node `me`, whose first round is due `now`.
    pub fn new(me: NodeId, own_address: Arc<str>, seeds: Vec<String>, now: Duration) -> Self {
        Self {
            me,
            own_address,
            due: seeds.clone(),
            seeds,
            addresses: BTreeMap::new(),
            silent: BTreeSet::new(),
            backoff: MIN_BACKOFF,
            retry_all_at: now + RETRY_ALL,
        }
    }

    /// Returns the seeds of the next round.
    pub fn due(&self) -> Vec<String> {
        self.due.clone()
    }

    /// Records the lookup of a seed. Returns the addresses to probe, and those that no seed has any
    /// longer.
    pub fn resolved(&mut self, seed: Lookup) -> (Vec<String>, Vec<String>) {
        let name = seed.name.clone();
        let addresses = seed.into_addresses();
        let mut gone = self.addresses.insert(name, addresses.clone()).unwrap_or_default();
        gone.retain(|address| self.addresses.values().all(|current| !current.contains(address)));
        (addresses, gone)
    }

    /// Records the nodes of this cluster that were `found` at the addresses of `seed`. Returns
    /// whether the seed has thereby fallen silent, or ceased to be.
    pub fn probed(&mut self, seed: &str, found: &[NodeId]) -> bool {
        // A name that all nodes share may lead only to this one, while DNS lacks the others.
        let is_only_mine = seed == &*self.own_address || seed.parse::<SocketAddr>().is_ok();
        if found.iter().any(|node| *node != self.me || is_only_mine) {
            self.due.retain(|due| due != seed);
        }
        if found.is_empty() {
            self.silent.insert(seed.to_owned())
        } else {
            self.silent.remove(seed)
        }
    }

    /// Ends a round, and returns the time until the next one.
    pub fn end_round(&mut self, now: Duration) -> Duration {
        let backoff = self.backoff;
        if !self.due.is_empty() && now + backoff < self.retry_all_at {
            self.backoff = MAX_BACKOFF.min(2 * backoff);
            return backoff;
        }
        let next = self.retry_all_at.max(now);
        self.due.clone_from(&self.seeds);
        self.backoff = MIN_BACKOFF;
        self.retry_all_at = next + RETRY_ALL;
        next - now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: NodeId = NodeId(1);

    fn watch(seeds: &[&str]) -> SeedWatch {
        let seeds = seeds.iter().map(ToString::to_string).collect();
        SeedWatch::new(ME, "n1:7400".into(), seeds, Duration::ZERO)
    }

    #[test]
    fn shared_name_is_retried_until_it_leads_to_another_node() {
        let is_retried = |seed, found: &[NodeId]| {
            let mut watch = watch(&[seed]);
            watch.probed(seed, found);
            watch.end_round(Duration::ZERO) < RETRY_ALL
        };
        assert!(is_retried("all:7400", &[ME]));
        assert!(!is_retried("all:7400", &[ME, NodeId(2)]));
        for own in ["n1:7400", "127.0.0.1:7400"] {
            assert!(is_retried(own, &[]));
            assert!(!is_retried(own, &[ME]));
        }
    }

    #[test]
    fn silent_seed_is_retried_with_backoff_until_all_seeds_are_due() {
        let mut watch = watch(&["up:1", "down:1"]);
        watch.probed("up:1", &[NodeId(2)]);
        let mut now = Duration::ZERO;
        let mut pauses_ms = Vec::new();
        while watch.due() == ["down:1"] {
            assert_eq!(watch.probed("down:1", &[]), now.is_zero(), "it is logged once");
            let pause = watch.end_round(now);
            pauses_ms.push(pause.as_millis());
            now += pause;
        }
        assert_eq!(pauses_ms, [250, 500, 1_000, 2_000, 4_000, 5_000, 5_000, 5_000, 5_000, 2_250]);
        assert_eq!(watch.due(), ["up:1", "down:1"]);
    }

    #[test]
    fn address_is_gone_once_no_seed_has_it() {
        let mut watch = watch(&["a:1", "b:1"]);
        let mut resolve = |name: &str, address: &str| {
            watch.resolved(Lookup { name: name.into(), found: Ok(vec![address.into()]) }).1
        };
        assert_eq!(resolve("a:1", "old:1"), [""; 0]);
        assert_eq!(resolve("b:1", "old:1"), [""; 0]);
        assert_eq!(resolve("a:1", "new:1"), [""; 0]);
        assert_eq!(resolve("b:1", "new:1"), ["old:1"]);
    }
}
