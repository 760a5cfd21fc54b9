//! Memory budget: one limit, in bytes, for everything that a node buffers.
//!
//! The caches get a fixed share. A quarter of the rest may be queued or in flight, because such
//! data exists up to four times while it is read, merged, encoded and written. Above that limit,
//! client requests are refused as overloaded. Each queue also has its own limit, so that one kind
//! of load cannot starve another. An empty queue always admits one item, because an object can be
//! larger than any limit.
//!
//! The HTTP API accounts for its bodies including all their copies. It limits them to half
//! of the non-cache budget, which leaves memory for the storage requests that they cause.
//!
//! A large frame from a client counts while it arrives. Such frames wait for a pool of their own,
//! from which stalled ones are evicted.
//!
//! A response counts until it is written to its socket. Its size is unknown when its request is
//! admitted, so a large response to a read is refused afterwards if responses have used up their
//! share. Small requests are still served then, and the shortage evicts slow readers.

use std::{sync::Arc, time::Duration};

use cartwheel_rpc::pool::{GRACE, Pool};
use tokio::sync::watch;

use crate::{config::NodeConfig, engine::Engine, sync::Gate};

/// The maximum number of in-memory copies of queued or in-flight data.
const COPIES: usize = 4;
/// The size from which a response counts. A smaller one takes no more than its request's state.
const COUNTED_RESPONSE_BYTES: usize = 1 << 10;
/// The size from which a response can be refused.
const LARGE_RESPONSE_BYTES: usize = 16 << 10;
/// The copies of a response while it is encoded or framed.
const RESPONSE_COPIES: usize = 2;

/// A category of buffered data.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Part {
    /// Clients' requests queued for the shards.
    Requests,
    /// Peers' messages queued for the shards.
    Messages,
    /// Objects held by coordinated requests, including those that have already responded, and
    /// requests that wait for a hot key.
    InFlight,
    /// Steps queued for the disk.
    Commits,
    /// Messages and pages queued for the peers.
    Peers,
    /// Responses that clients have not received yet.
    Responses,
    /// Bodies of HTTP requests and responses, with everything that is parsed or copied from them.
    Bodies,
    /// Clients' frames that have not arrived completely.
    Frames,
}

impl Part {
    /// All parts with their names, in discriminant order.
    pub(crate) const ALL: [(Self, &'static str); 8] = [
        (Self::Requests, "requests"),
        (Self::Messages, "messages"),
        (Self::InFlight, "in-flight"),
        (Self::Commits, "commits"),
        (Self::Peers, "peers"),
        (Self::Responses, "answers"),
        (Self::Bodies, "bodies"),
        (Self::Frames, "frames"),
    ];

    /// Returns the divisor that derives this part's limit from the total limit.
    fn divisor(self) -> usize {
        match self {
            Self::Requests | Self::Commits => 4,
            Self::Messages | Self::Frames => 2,
            Self::InFlight | Self::Peers | Self::Responses | Self::Bodies => 1,
        }
    }
}

/// A node's memory budget and its current usage.
#[derive(Debug)]
pub(crate) struct Memory {
    budget_bytes: usize,
    cache_bytes: usize,
    waiting_limit: usize,
    parts: [Arc<Gate>; Part::ALL.len()],
    frames: Arc<Pool>,
    shortages: watch::Sender<()>,
}

/// A guard that counts bytes against the budget until it is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    part: Arc<Gate>,
    bytes: usize,
}

impl Memory {
    /// Creates a budget of `budget_bytes`, of which the caches get `cache_bytes`.
    pub(crate) fn new(budget_bytes: usize, cache_bytes: usize) -> Self {
        let waiting_limit = budget_bytes.saturating_sub(cache_bytes) / COPIES;
        let gate = |(part, _): (Part, _)| Arc::new(Gate::new(waiting_limit / part.divisor()));
        let shortages = watch::Sender::new(());
        let frames = Pool::new(waiting_limit / Part::Frames.divisor(), GRACE);
        let parts = Part::ALL.map(gate);
        Self { budget_bytes, cache_bytes, waiting_limit, parts, frames, shortages }
    }

    /// Creates the budget that a configuration describes.
    pub(crate) fn from_config(config: &NodeConfig) -> Self {
        let bytes = |mib: u64| usize::try_from(mib << 20).unwrap_or(usize::MAX);
        Self::new(bytes(config.memory_mib), bytes(config.cache_mib()))
    }

    /// Returns the total budget, including the caches.
    pub(crate) fn budget_bytes(&self) -> usize {
        self.budget_bytes
    }

    /// Returns the caches' share of the budget.
    pub(crate) fn cache_bytes(&self) -> usize {
        self.cache_bytes
    }

    /// Returns the number of buffered bytes above which client requests are refused.
    pub(crate) fn waiting_limit(&self) -> usize {
        self.waiting_limit
    }

    /// Returns the number of bytes that [`Part::InFlight`] leaves of the limit.
    pub(crate) fn free_in_flight(&self) -> usize {
        self.waiting_limit.saturating_sub(self.part(Part::InFlight).in_use())
    }

    /// Returns the number of bytes within which the HTTP API must keep [`Part::Bodies`].
    pub(crate) fn body_limit(&self) -> usize {
        self.waiting_limit * COPIES / 2
    }

    /// Returns the pool that keeps [`Part::Frames`] within its limit.
    pub(crate) fn frames(&self) -> &Arc<Pool> {
        &self.frames
    }

    /// Returns the counter and limit of one part.
    pub(crate) fn part(&self, part: Part) -> &Arc<Gate> {
        &self.parts[part as usize]
    }

    /// Counts `bytes` against the budget, even above the limit, until the guard is dropped.
    pub(crate) fn hold(&self, part: Part, bytes: usize) -> Reservation {
        let part = self.part(part).clone();
        part.add(bytes);
        Reservation { part, bytes }
    }

    /// Counts a response of `bytes`, unless it is tiny, until the guard is dropped.
    pub(crate) fn hold_response(&self, bytes: usize) -> Option<Reservation> {
        let is_counted = bytes >= COUNTED_RESPONSE_BYTES;
        is_counted.then(|| self.hold(Part::Responses, RESPONSE_COPIES * bytes))
    }

    /// Returns whether a response of `bytes` may be sent, and reports a shortage otherwise.
    pub(crate) fn admit_response(&self, bytes: usize) -> bool {
        // An object can be larger than any limit, and a busy node always has some responses.
        let needed = (RESPONSE_COPIES * bytes).min(self.waiting_limit / 4 * 3);
        let fits = bytes < LARGE_RESPONSE_BYTES
            || self.part(Part::Responses).in_use() + needed <= self.waiting_limit;
        if !fits {
            self.report_shortage();
        }
        fits
    }

    /// Returns whether another client request may be admitted, and reports a shortage otherwise.
    pub(crate) fn has_room(&self) -> bool {
        let waiting = Part::ALL.iter().map(|&(part, _)| {
            let bytes = self.part(part).in_use();
            match part {
                Part::Bodies => bytes / COPIES,
                // Stalled frames must never use up the room, however large they are.
                Part::Frames => bytes.min(self.waiting_limit / 2) / COPIES,
                // Within their limit, responses leave half of the room to other requests.
                Part::Responses => bytes - bytes.min(self.waiting_limit) / RESPONSE_COPIES,
                Part::Requests | Part::Messages | Part::InFlight | Part::Commits | Part::Peers => {
                    bytes
                }
            }
        });
        let has_room = waiting.sum::<usize>() <= self.waiting_limit;
        if !has_room {
            self.report_shortage();
        }
        has_room
    }

    /// Reports that a request was refused or delayed for lack of memory.
    pub(crate) fn report_shortage(&self) {
        if !self.shortages.is_closed() {
            self.shortages.send_replace(());
        }
    }

    /// Returns a future that is ready once a shortage has been reported after this call.
    pub(crate) fn next_shortage(&self) -> impl Future<Output = ()> {
        let mut shortages = self.shortages.subscribe();
        async move { shortages.changed().await.expect("the future borrows the sender") }
    }
}

/// Warns once when the store has outgrown its cache.
pub(crate) async fn watch_cache(engine: Arc<dyn Engine>, cache_mib: u64) {
    /// Tolerated ratio of store size to cache size. Journals and old versions need no caching.
    const ON_DISK_PER_CACHED: u64 = 3;
    loop {
        tokio::time::sleep(Duration::from_secs(60)).await;
        let engine = engine.clone();
        // Errors are ignored here, because the disk space monitor reports a failing disk.
        if let Ok(Ok(bytes)) = tokio::task::spawn_blocking(move || engine.size_bytes()).await
            && bytes >> 20 > ON_DISK_PER_CACHED * cache_mib
        {
            let why = "the store has outgrown its cache; a larger --memory makes reads faster";
            return tracing::warn!(store_mib = bytes >> 20, cache_mib, "{why}");
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.part.leave(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn parts_are_in_discriminant_order() {
        for (number, (part, _)) in Part::ALL.into_iter().enumerate() {
            assert_eq!(part as usize, number);
        }
    }

    #[test]
    fn http_bodies_use_at_most_half_of_the_limit() {
        let memory = Memory::new(500 * MIB, 100 * MIB);
        let _bodies = memory.hold(Part::Bodies, memory.body_limit());
        let _messages = memory.hold(Part::Peers, 50 * MIB);
        assert!(memory.has_room());
        let _object = memory.hold(Part::InFlight, MIB);
        assert!(!memory.has_room());
    }

    #[test]
    fn unread_responses_block_only_large_responses() {
        let memory = Memory::new(500 * MIB, 100 * MIB);
        let mut unread = Vec::new();
        while unread.len() < 100 && memory.admit_response(MIB) {
            unread.push(memory.hold_response(MIB));
        }
        assert_eq!(unread.len(), 50);
        let _objects = memory.hold(Part::InFlight, 50 * MIB);
        assert!(memory.has_room());
        assert!(memory.admit_response(LARGE_RESPONSE_BYTES - 1));
        unread.truncate(1);
        assert!(memory.admit_response(500 * MIB), "no object is too large to be read");
    }

    #[test]
    fn all_parts_count_against_one_limit_until_released() {
        let memory = Memory::new(500 * MIB, 100 * MIB);
        let pages = memory.hold(Part::Peers, 60 * MIB);
        assert!(memory.part(Part::Messages).enter(40 * MIB));
        assert!(memory.has_room());
        let object = memory.hold(Part::InFlight, MIB);
        assert!(!memory.has_room(), "a quarter of what the cache leaves");
        drop((pages, object));
        assert!(memory.has_room());
        assert!(!memory.part(Part::Messages).enter(20 * MIB), "it has a limit of its own");
    }
}
