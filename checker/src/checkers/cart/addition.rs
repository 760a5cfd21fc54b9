//! The state of one cart addition, and the kinds of reads that must return it.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed, xxh3_128};

use super::timeline::Moment;
use crate::history::cart::Item;

/// The state of one add_id in one cart.
#[derive(Debug)]
#[repr(align(64))]
pub(crate) struct Addition {
    pub(crate) hash: NameHash,
    /// The end offset of the add_id in the cart's `names` buffer.
    pub(crate) name_end: usize,
    /// The addition as attempted; the default before any attempt.
    pub(crate) content: Content,
    pub(crate) attempts: u32,
    pub(crate) failed_attempts: u32,
    /// The number of in-flight cancellations of this addition.
    pub(crate) open_cancels: u32,
    /// The numbers of the first and the last read that returned this addition.
    pub(crate) first_returned_in: u32,
    pub(crate) returned_in: u32,
    /// When the first attempt was invoked.
    pub(crate) attempted: Moment,
    /// When the addition was first acknowledged: by any write, and by a strict write.
    pub(crate) acknowledged: Moment,
    pub(crate) acknowledged_strictly: Moment,
    /// When a cancellation was first acknowledged: by any write, and by a strict write.
    pub(crate) cancelled: Moment,
    pub(crate) cancelled_strictly: Moment,
    pub(crate) watches: [Watch; 3],
    /// The longest staleness so far: the acknowledgement and the stale read's invocation.
    pub(crate) stale: Option<(Moment, Moment)>,
    pub(crate) returned: bool,
    pub(crate) in_final_read: bool,
    /// Whether a cancellation of this addition succeeded or has an unknown outcome.
    pub(crate) maybe_cancelled: bool,
    /// Whether an acknowledgement of this addition was withdrawn because of a `wait`.
    pub(crate) excused: bool,
    pub(crate) duplicated: bool,
    pub(crate) phantom: bool,
    pub(crate) resurrected: bool,
    pub(crate) stale_strict: bool,
    pub(crate) unseen: bool,
    pub(crate) misreported: bool,
}

impl Addition {
    /// Returns the moment after which reads of `kind` must return this addition.
    pub(crate) fn promised(&self, kind: ReadKind) -> Moment {
        match kind {
            ReadKind::Any | ReadKind::Final => self.acknowledged,
            ReadKind::Strict => self.acknowledged_strictly,
        }
    }

    pub(crate) fn is_acknowledged(&self) -> bool {
        self.acknowledged != Moment::NEVER
    }

    /// Returns whether no cancellation has succeeded, has an unknown outcome, or is in flight.
    ///
    /// Guarantees: "It disappears only when a client that has read it removes or replaces it."
    ///
    /// Guarantees: "Its outcome is unknown, and it may appear later."
    pub(crate) fn is_required(&self) -> bool {
        !self.maybe_cancelled && self.open_cancels == 0
    }

    /// Like [`Self::is_required`], but assumes that all in-flight cancellations fail.
    pub(crate) fn may_be_required(&self) -> bool {
        !self.maybe_cancelled
    }

    pub(crate) fn new(hash: NameHash, name_end: usize) -> Self {
        Self {
            hash,
            name_end,
            content: Content::default(),
            attempts: 0,
            failed_attempts: 0,
            open_cancels: 0,
            first_returned_in: 0,
            returned_in: 0,
            attempted: Moment::NEVER,
            acknowledged: Moment::NEVER,
            acknowledged_strictly: Moment::NEVER,
            cancelled: Moment::NEVER,
            cancelled_strictly: Moment::NEVER,
            watches: [Watch::Off; 3],
            stale: None,
            returned: false,
            in_final_read: false,
            maybe_cancelled: false,
            excused: false,
            duplicated: false,
            phantom: false,
            resurrected: false,
            stale_strict: false,
            unseen: false,
            misreported: false,
        }
    }
}

/// The 128-bit hash of a cart name or an add_id. Comparing hashes avoids a cache miss per string.
/// Among a billion names, the probability of a collision is below 10⁻²⁰.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct NameHash(u64, u64);

impl NameHash {
    pub(crate) fn of(name: &str) -> Self {
        let hash = xxh3_128(name.as_bytes());
        Self(hash as u64, (hash >> 64) as u64)
    }

    /// Returns the low 64 bits, for use in hash tables.
    pub(crate) fn short(self) -> u64 {
        self.0
    }
}

/// Everything about an addition but its id.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Content {
    /// The [`line_hash`].
    pub(crate) line: u64,
    pub(crate) quantity: u32,
    pub(crate) is_setting: bool,
    /// The length of SKU and attributes.
    pub(crate) bytes: u16,
}

impl Content {
    pub(crate) fn of(item: &Item) -> Self {
        let attributes = item.attributes.as_deref();
        let bytes = item.sku.len() + attributes.map_or(0, str::len);
        Self {
            line: line_hash(&item.sku, attributes),
            quantity: item.quantity,
            is_setting: item.is_setting,
            bytes: bytes.try_into().unwrap_or(u16::MAX),
        }
    }
}

/// Returns the hash that identifies a line of a cart.
pub(crate) fn line_hash(sku: &str, attributes: Option<&str>) -> u64 {
    xxh3_64_with_seed(sku.as_bytes(), attributes.map_or(0, |text| xxh3_64(text.as_bytes())))
}

/// The kinds of read, which differ in the additions that they must return.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum ReadKind {
    /// Any non-local read. If it misses an acknowledged addition, it is merely stale.
    ///
    /// Guarantees: "A default (sloppy) read can be answered by fallbacks, and may miss acknowledged
    /// writes or show a removed item."
    Any,
    /// A strict read, which must return every addition that a strict write acknowledged.
    ///
    /// Guarantees: "A strict read sees every strict write that was acknowledged before the read
    /// began"
    Strict,
    /// A strict final read, which must return every acknowledged addition.
    Final,
}

impl ReadKind {
    pub(crate) const ALL: [Self; 3] = [Self::Any, Self::Strict, Self::Final];
}

/// Whether reads of one kind must return an addition.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Watch {
    /// Reads need not return the addition.
    #[default]
    Off,
    /// Reads must return the addition. Holds its index in the cart's expected list.
    Expected(u32),
    /// The addition is required, but every read since the one with this number has missed it.
    Missing(u32),
}
