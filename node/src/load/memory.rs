//! Memory budget: one limit, in bytes, for everything that a node buffers.
//!
//! The caches get a fixed share. A quarter of the rest may be queued or in flight, because such
//! data exists up to four times while it is read, merged, encoded and written. Above that limit,
//! client requests are refused as overloaded. Each queue also has its own limit, so that one kind
//! of load cannot starve another. An empty queue always admits one item, because an object can be
//! larger than any limit.
//!
//! The gateway counts HTTP request bodies with all their copies. It keeps them within half of what
//! the caches leave, so the requests that it makes for those bodies still find room.

use std::{sync::Arc, time::Duration};

use crate::{config::NodeConfig, engine::Engine, sync::Gate};

/// It stands here because the command's own crate is not optimized, and every allocation would pass
/// through that.
#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The number of copies in which waiting data exists at most.
const COPIES: usize = 4;

/// What waits in memory.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Part {
    /// Clients' requests queued for the shards.
    Requests,
    /// Peers' messages queued for the shards.
    Messages,
    /// Objects of the requests that the shards coordinate, replied ones included.
    InFlight,
    /// Steps queued for the disk.
    Commits,
    /// Messages and pages queued for the peers.
    Peers,
    /// Answers that clients have not received yet.
    Answers,
    /// Bodies of HTTP requests, with everything that is parsed or copied from them.
    Bodies,
}

impl Part {
    /// All parts with their names, in the order of their numbers.
    pub(crate) const ALL: [(Self, &'static str); 7] = [
        (Self::Requests, "requests"),
        (Self::Messages, "messages"),
        (Self::InFlight, "in-flight"),
        (Self::Commits, "commits"),
        (Self::Peers, "peers"),
        (Self::Answers, "answers"),
        (Self::Bodies, "bodies"),
    ];

    /// Share of the waiting bytes that this part may take, as a divisor.
    fn divisor(self) -> usize {
        match self {
            Self::Requests | Self::Commits => 4,
            Self::Messages => 2,
            Self::InFlight | Self::Peers | Self::Answers | Self::Bodies => 1,
        }
    }
}

/// The budget of a node, and the bytes that wait now.
#[derive(Debug)]
pub(crate) struct Memory {
    budget_bytes: usize,
    cache_bytes: usize,
    waiting_limit: usize,
    parts: [Arc<Gate>; Part::ALL.len()],
}

/// Bytes that are counted until this is dropped.
#[derive(Debug)]
pub(crate) struct Held {
    part: Arc<Gate>,
    bytes: usize,
}

impl Memory {
    /// A budget of so many bytes, the caches included.
    pub(crate) fn new(budget_bytes: usize, cache_bytes: usize) -> Self {
        let waiting_limit = budget_bytes.saturating_sub(cache_bytes) / COPIES;
        let gate = |(part, _): (Part, _)| Arc::new(Gate::new(waiting_limit / part.divisor()));
        Self { budget_bytes, cache_bytes, waiting_limit, parts: Part::ALL.map(gate) }
    }

    /// Creates the budget that a configuration describes.
    pub(crate) fn from_config(config: &NodeConfig) -> Self {
        let bytes = |mib: u64| usize::try_from(mib << 20).unwrap_or(usize::MAX);
        Self::new(bytes(config.memory_mib), bytes(config.cache_mib()))
    }

    /// The whole budget.
    pub(crate) fn budget_bytes(&self) -> usize {
        self.budget_bytes
    }

    /// The share of the caches.
    pub(crate) fn cache_bytes(&self) -> usize {
        self.cache_bytes
    }

    /// Number of waiting bytes above which clients' requests are refused.
    pub(crate) fn waiting_limit(&self) -> usize {
        self.waiting_limit
    }

    /// Returns the number of bytes within which the gateway must keep [`Part::Bodies`].
    pub(crate) fn body_limit(&self) -> usize {
        self.waiting_limit * COPIES / 2
    }

    /// Counter and limit of one part.
    pub(crate) fn part(&self, part: Part) -> &Arc<Gate> {
        &self.parts[part as usize]
    }

    /// Counts bytes that are there in any case, until the guard is dropped.
    pub(crate) fn hold(&self, part: Part, bytes: usize) -> Held {
        let part = self.part(part).clone();
        part.add(bytes);
        Held { part, bytes }
    }

    /// Whether one more request of a client may be admitted.
    pub(crate) fn has_room(&self) -> bool {
        let waiting = Part::ALL.iter().map(|&(part, _)| {
            let bytes = self.part(part).within();
            if part == Part::Bodies { bytes / COPIES } else { bytes }
        });
        waiting.sum::<usize>() <= self.waiting_limit
    }
}

/// Warns once when the store has outgrown its cache.
pub(crate) async fn watch_cache(engine: Arc<dyn Engine>, cache_mib: u64) {
    /// Engines keep journals and old versions, which no read needs.
    const ON_DISK_PER_CACHED: u64 = 3;
    loop {
        tokio::time::sleep(Duration::from_secs(60)).await;
        let engine = engine.clone();
        // A disk that does not answer is reported by whoever watches its space.
        if let Ok(Ok(bytes)) = tokio::task::spawn_blocking(move || engine.size_bytes()).await
            && bytes >> 20 > ON_DISK_PER_CACHED * cache_mib
        {
            let why = "the store has outgrown its cache; a larger --memory makes reads faster";
            return tracing::warn!(store_mib = bytes >> 20, cache_mib, "{why}");
        }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.part.leave(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn parts_are_in_the_order_of_their_numbers() {
        for (number, (part, _)) in Part::ALL.into_iter().enumerate() {
            assert_eq!(part as usize, number);
        }
    }

    #[test]
    fn http_bodies_take_at_most_half_of_the_room() {
        let memory = Memory::new(500 * MIB, 100 * MIB);
        let _bodies = memory.hold(Part::Bodies, memory.body_limit());
        let _answers = memory.hold(Part::Answers, 50 * MIB);
        assert!(memory.has_room());
        let _object = memory.hold(Part::InFlight, MIB);
        assert!(!memory.has_room());
    }

    #[test]
    fn all_parts_count_against_one_limit_until_released() {
        let memory = Memory::new(500 * MIB, 100 * MIB);
        let answer = memory.hold(Part::Answers, 60 * MIB);
        assert!(memory.part(Part::Messages).enter(40 * MIB));
        assert!(memory.has_room());
        let object = memory.hold(Part::InFlight, MIB);
        assert!(!memory.has_room(), "a quarter of what the cache leaves");
        drop((answer, object));
        assert!(memory.has_room());
        assert!(!memory.part(Part::Messages).enter(20 * MIB), "it has a limit of its own");
    }
}
