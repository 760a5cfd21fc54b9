//! The limits of a shard. They affect only its speed and memory, so the simulator draws them.

/// The limits of one shard.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Limits {
    /// Maximum inputs per turn, which bounds how long messages and writes stay buffered.
    pub turn_inputs: usize,
    /// Buffered write bytes that trigger a flush before the end of the turn. The input limit alone
    /// is not enough, because each input may write a whole object.
    pub turn_bytes: usize,
    /// Memory of the record cache, in bytes.
    pub cache_bytes: u64,
    /// A record is cached only if this many of its size fit, so that it cannot displace all others.
    pub min_cached_records: u64,
    /// The size of the entries and cancellations from which a cart has two rows, in bytes.
    pub min_split_bytes: usize,
    /// Maximum number of concurrent prefetches.
    pub max_reads: usize,
    /// The memory that the values of concurrent prefetches should stay within, in bytes.
    pub max_read_bytes: usize,
    /// Maximum number of inputs that wait for a prefetch.
    pub max_waiting_inputs: usize,
}

impl Default for Limits {
    /// Returns a node's limits. It derives those of memory from its configuration instead.
    fn default() -> Self {
        Self {
            turn_inputs: 128,
            turn_bytes: 1 << 20,
            cache_bytes: 64 << 20,
            min_cached_records: 64,
            min_split_bytes: 1 << 10,
            max_reads: 32,
            max_read_bytes: 16 << 20,
            max_waiting_inputs: 8_192,
        }
    }
}
