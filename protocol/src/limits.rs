//! Limits on client requests, enforced before a request starts. Merges ignore them, because
//! replicas that diverged within the limits must still converge.

/// The maximum length of a key, in bytes.
pub const MAX_KEY: usize = 1_024;
/// The maximum length of a register's value, in bytes.
pub const MAX_VALUE: usize = 1 << 20;
/// The maximum length of an addition's SKU, in bytes.
pub const MAX_SKU: usize = 8_192;
/// The maximum length of an addition's attributes, in bytes.
pub const MAX_ATTRIBUTES: usize = 1_024;
/// The maximum number of additions in one cart change. At their largest, they fill about half an
/// RPC frame.
pub const MAX_ADDITIONS: usize = 1_000;
/// The largest quantity of one addition.
pub const MAX_QUANTITY: u32 = 1_000_000;
/// The number of siblings at which a register refuses puts that resolve none of them.
pub const MAX_SIBLINGS: usize = 64;
/// The number of unreaped removals at which a cart refuses new additions (C1).
pub const MAX_REMOVALS: usize = 65_536;
/// How far the id of an addition may be ahead of the cluster's time, in milliseconds. Its removal
/// cannot be reaped before that time has come (C1).
pub const MAX_ID_LEAD_MS: u64 = 3_600_000;
/// How far the id of a new addition may be behind the cluster's time, in milliseconds, if its cart
/// is full of cancelled ids from the future (C1). It allows for a slow request and a slow clock.
pub const MAX_ID_LAG_MS: u64 = 10_000;
/// The bandwidth of the slowest supported link, in bytes per second.
pub const MIN_BYTES_PER_S: u32 = 128 << 10;
