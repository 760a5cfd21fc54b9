//! Watermarks: the newest durable step of each shard, published by the committer to the shards.
//!
//! Each shard has a mark, a *notified* flag and at most one notification in its inbox. The
//! committer advances the mark and notifies the shard, unless a notification is in the inbox
//! already. The shard, when it receives the notification, clears the flag **and then** reads the
//! mark. In this order a mark that advances meanwhile is either read or followed by another
//! notification. So a notification needs one place in the inbox, and sending it never blocks.
//!
//! Both sides swap the flag with acquire-release ordering. If the committer finds the flag set, the
//! shard's next read of the mark is therefore guaranteed to see the new value.

use super::ShardId;
use crate::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Callback that wakes a shard whose watermark has advanced to the given step. It runs on the
/// committer's thread, so it must not block. It is not called again for that shard until the shard
/// has called [`Watermarks::take`].
pub type Wake = Box<dyn Fn(ShardId, u64) + Send + Sync>;

/// Watermarks of all shards of a node.
pub struct Watermarks {
    marks: Box<[Mark]>,
    /// The store's durable commit count, across all incarnations.
    commits: AtomicU64,
    wake: Wake,
    /// The mutant `ack-before-commit`.
    pub(super) advances_early: bool,
}

struct Mark {
    durable: AtomicU64,
    notified: AtomicBool,
}

impl Watermarks {
    /// Creates the watermarks of `shards` shards, none of which has run a step.
    #[must_use]
    pub fn new(shards: usize, wake: Wake) -> Self {
        let mark = |_| Mark { durable: AtomicU64::new(0), notified: AtomicBool::new(false) };
        let marks = (0..shards).map(mark).collect();
        Self { marks, commits: AtomicU64::new(0), wake, advances_early: false }
    }

    /// Sets the initial commit count to the number of commits of earlier incarnations.
    #[must_use]
    pub fn counting_from(self, commits: u64) -> Self {
        Self { commits: AtomicU64::new(commits), ..self }
    }

    /// Makes the marks advance before the commit, as a control for the disk audit.
    pub(crate) fn advancing_early(self, advances_early: bool) -> Self {
        Self { advances_early, ..self }
    }

    /// Returns the store's durable commit count, across all incarnations.
    #[must_use]
    pub fn commits(&self) -> u64 {
        self.commits.load(Ordering::Acquire)
    }

    /// Publishes the durable commit count. Only the committer calls this.
    pub(super) fn set_commits(&self, commits: u64) {
        self.commits.store(commits, Ordering::Release);
    }

    /// Marks the steps of `shard` up to `step` as durable, and returns how many were not. Only the
    /// committer calls this.
    ///
    /// # Panics
    /// Panics if the shard does not exist, or if it sent its steps out of order.
    pub(super) fn advance(&self, shard: ShardId, step: u64) -> u64 {
        let mark = self.mark(shard);
        // A relaxed load suffices, because the committer is the only writer.
        let before = mark.durable.load(Ordering::Relaxed);
        assert!(before < step, "{shard} sent step {step} after step {before}");
        mark.durable.store(step, Ordering::Release);
        if !mark.notified.swap(true, Ordering::AcqRel) {
            (self.wake)(shard, step);
        }
        step - before
    }

    /// Returns the newest durable step of `shard` and re-arms its wakeup. A woken shard calls this.
    ///
    /// # Panics
    /// Panics if the shard does not exist.
    #[must_use]
    pub fn take(&self, shard: ShardId) -> u64 {
        let mark = self.mark(shard);
        mark.notified.swap(false, Ordering::AcqRel);
        mark.durable.load(Ordering::Acquire)
    }

    /// Returns the newest durable step of `shard` without re-arming its wakeup.
    ///
    /// # Panics
    /// Panics if the shard does not exist.
    #[must_use]
    pub fn durable(&self, shard: ShardId) -> u64 {
        self.mark(shard).durable.load(Ordering::Acquire)
    }

    fn mark(&self, shard: ShardId) -> &Mark {
        &self.marks[usize::from(shard.0)]
    }
}
