//! Commits: how the steps of all shards become durable.
//!
//! A shard keeps its uncommitted writes in an [`Overlay`], and hands the steps of each turn on as
//! one [`Commit`]. A [round](commit_round) merges all queued commits into one batch of the engine.

mod overlay;

use bytes::Bytes;

pub use self::overlay::Overlay;
use crate::engine::{Batch, Replaced, StorageError, checksum};

/// Key of the store's commit count, which sorts before all other keys. Every commit increments it,
/// so that a rollback of the store can be detected (rule I3).
pub const COMMITS: &[u8] = &[0];

/// Number of a shard within its node, from 0.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ShardId(pub u16);

impl std::fmt::Display for ShardId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "shard {}", self.0)
    }
}

/// A write of one key.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Write {
    /// The engine's key.
    pub key: Bytes,
    /// The new value, or `None` to remove the key.
    pub value: Option<Bytes>,
    /// What the writer knows about the old value.
    pub replaced: Replaced,
}

impl Write {
    /// Creates a write that knows nothing about the old value.
    #[must_use]
    pub fn new(key: Bytes, value: Option<Bytes>) -> Self {
        Self { key, value, replaced: Replaced::Unknown }
    }

    /// Size of the key and the value, in bytes.
    pub fn bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// Writes of one or more consecutive steps of a shard, which become durable atomically.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Commit {
    /// The shard that ran the steps.
    pub shard: ShardId,
    /// Number of the last step. A shard numbers its steps from 1 in each incarnation.
    pub step: u64,
    /// The writes, in order. A commit without writes only waits for the fsync of earlier steps.
    pub writes: Vec<Write>,
    /// The [dead bytes](Batch::dead_bytes) of the writes.
    pub dead_bytes: u64,
}

impl Commit {
    /// Size of all keys and values, in bytes.
    pub fn bytes(&self) -> usize {
        self.writes.iter().map(Write::bytes).sum()
    }
}

/// Runs one round on a store that has had `count` commits.
///
/// It passes all writes to `commit`, with the store's new commit count. Once that has made them
/// durable, it passes each shard's last step to `advance`.
///
/// # Errors
/// Passes on the error of `commit`, and does not call `advance` in that case.
pub fn commit_round<E>(
    mut commits: Vec<Commit>,
    count: u64,
    commit: impl FnOnce(Batch, u64) -> Result<(), E>,
    mut advance: impl FnMut(ShardId, u64),
) -> Result<(), E> {
    let mut batch = Batch::new();
    for commit in &mut commits {
        for Write { key, value, replaced } in commit.writes.drain(..) {
            batch.replace(key, value, replaced);
        }
        batch.add_dead_bytes(commit.dead_bytes);
    }

    // An empty batch needs no fsync, because all earlier rounds are already durable.
    if !batch.is_empty() {
        let count = count + 1;
        let sealed = checksum::seal(COMMITS, &count.to_be_bytes());
        let replaced = Replaced::AtMost(sealed.len());
        batch.replace(Bytes::from_static(COMMITS), Some(sealed), replaced);
        commit(batch, count)?;
    }

    // Advance each shard once, to its highest step.
    commits.sort_unstable_by_key(|commit| (commit.shard, commit.step));
    for last in commits.chunk_by(|a, b| a.shard == b.shard).filter_map(<[Commit]>::last) {
        advance(last.shard, last.step);
    }
    Ok(())
}

/// Decodes the value of the key [`COMMITS`]: the store's commit count, which spans all
/// incarnations.
///
/// # Errors
/// Fails if the stored number is corrupt.
pub fn decode_count(value: Option<Bytes>) -> Result<u64, StorageError> {
    let Some(sealed) = value else { return Ok(0) };
    let number = checksum::verify(COMMITS, &sealed).ok().and_then(|bytes| bytes.try_into().ok());
    let corrupt = || StorageError::Corrupt("the number of commits".to_owned());
    number.map(u64::from_be_bytes).ok_or_else(corrupt)
}
