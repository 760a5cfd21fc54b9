//! Limits on what clients may ask (`validate.rs` checks them). A merge checks none of them: two
//! halves of a cluster, each within its limits, must still merge.

/// The longest key, in bytes.
pub const MAX_KEY: usize = 1_024;
/// The longest value of a register, in bytes.
pub const MAX_VALUE: usize = 1 << 20;
/// The longest text of an addition, in bytes: the article's name, and what travels with it.
pub const MAX_SKU: usize = 8_192;
/// The most additions in one change of a cart. With the longest texts they fill half a frame.
pub const MAX_ADDITIONS: usize = 1_000;
/// The largest quantity of one addition.
pub const MAX_QUANTITY: u32 = 1_000_000;
/// Siblings that a register may have and still take a put that resolves none of them.
pub const MAX_SIBLINGS: usize = 64;
