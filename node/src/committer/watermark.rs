//! Watermarks: the newest durable step of each shard, published by the committer to the shards.
//!
//! Each shard has a mark, a *notified* flag and at most one notification in its inbox. The
//! committer advances the mark and notifies the shard, unless a notification is in the inbox
//! already. The shard, when it receives the notification, clears the flag **and then** reads the
//! mark. In this order a mark that advances meanwhile is either read or followed by another
//! notification. So a notification needs one place in the inbox, and sending it never blocks.
//!
//! Both sides change the flag by a read-modify-write with acquire and release: whoever finds it set
//! knows that the other side's next read of the mark sees what was stored before.

use super::ShardId;
use crate::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Wakes a shard whose mark has advanced, here to the given step. The committer's thread calls it,
/// so it must not block. It is called again only after the shard has [taken](Watermarks::take) its
/// mark.
pub type Wake = Box<dyn Fn(ShardId, u64) + Send + Sync>;

/// Watermarks of all shards of a node.
pub struct Watermarks {
    marks: Box<[Mark]>,
    /// Durable commits of the store, of all its runs.
    commits: AtomicU64,
    wake: Wake,
}

struct Mark {
    durable: AtomicU64,
    notified: AtomicBool,
}

impl Watermarks {
    /// Marks of as many shards as `durable` has elements: the newest durable step of each.
    #[must_use]
    pub fn new(durable: &[u64], wake: Wake) -> Self {
        let mark =
            |step: &u64| Mark { durable: AtomicU64::new(*step), notified: AtomicBool::new(false) };
        let marks = durable.iter().map(mark).collect();
        Self { marks, commits: AtomicU64::new(0), wake }
    }

    /// Goes on counting from the durable commits of earlier runs.
    #[must_use]
    pub fn counting_from(self, commits: u64) -> Self {
        Self { commits: AtomicU64::new(commits), ..self }
    }

    /// Durable commits of the store, of all its runs.
    #[must_use]
    pub fn commits(&self) -> u64 {
        self.commits.load(Ordering::Acquire)
    }

    /// For the committer: notes the number of durable commits.
    pub(super) fn set_commits(&self, commits: u64) {
        self.commits.store(commits, Ordering::Release);
    }

    /// For the committer: notes that the steps of `shard` up to `step` are durable.
    ///
    /// # Panics
    /// When there is no such shard, or its mark would not advance: a bug of the shard.
    pub fn advance(&self, shard: ShardId, step: u64) {
        let mark = self.mark(shard);
        // Only the committer stores, so this is the value that it stored last.
        let before = mark.durable.load(Ordering::Relaxed);
        assert!(before < step, "{shard} sent step {step} after step {before}");
        mark.durable.store(step, Ordering::Release);
        if !mark.notified.swap(true, Ordering::AcqRel) {
            (self.wake)(shard, step);
        }
    }

    /// For a shard that was woken: its newest durable step. Further steps wake it again.
    ///
    /// # Panics
    /// When there is no such shard.
    #[must_use]
    pub fn take(&self, shard: ShardId) -> u64 {
        let mark = self.mark(shard);
        mark.notified.swap(false, Ordering::AcqRel);
        mark.durable.load(Ordering::Acquire)
    }

    /// Newest durable step of `shard`. Reading it does not change whether the shard is woken.
    ///
    /// # Panics
    /// When there is no such shard.
    #[must_use]
    pub fn durable(&self, shard: ShardId) -> u64 {
        self.mark(shard).durable.load(Ordering::Acquire)
    }

    fn mark(&self, shard: ShardId) -> &Mark {
        &self.marks[usize::from(shard.0)]
    }
}
