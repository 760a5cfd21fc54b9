//! Loom model of the watermarks between the committer and the shards.
//!
//! A watermark must never be ahead of the disk as the shard sees it, and must only advance. No
//! wakeup may be lost, and an inbox may hold at most one notification. Three variants, each with a
//! one-line bug, must fail.

#![allow(clippy::unwrap_used, reason = "a test stops at the first error")]

use std::sync::Arc;

use bytes::Bytes;
use cartwheel_node::{
    committer::{Commit, ShardId, Wake, Watermarks, Write, commit_round},
    engine::{Batch, DiskSpace, Engine, EngineError, Entry},
};
use loom::{
    sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    thread,
};

/// A disk that stores each shard's last committed step. It uses relaxed atomics, so only the
/// watermark's ordering can make that number visible.
struct Disk(Vec<AtomicU64>);

impl Engine for Disk {
    fn read(&self, _: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(None)
    }

    fn scan(&self, _: &[u8], _: Option<&[u8]>, _: usize) -> Result<Vec<Entry>, EngineError> {
        Ok(Vec::new())
    }

    fn commit(&self, batch: Batch) -> Result<(), EngineError> {
        for (key, value) in batch {
            if let [b'k', shard] = *key {
                let step = value.unwrap()[0];
                self.0[usize::from(shard)].store(u64::from(step), Ordering::Relaxed);
            }
        }
        Ok(())
    }

    fn size_bytes(&self) -> Result<u64, EngineError> {
        Ok(0)
    }

    fn space(&self) -> Result<DiskSpace, EngineError> {
        Ok(DiskSpace::UNLIMITED)
    }
}

fn step(shard: u16, step: u8) -> Commit {
    let key = Bytes::from(vec![b'k', shard as u8]);
    let writes = vec![Write::new(key, Some(Bytes::from(vec![step])))];
    Commit { shard: ShardId(shard), step: u64::from(step), writes, dead_bytes: 0 }
}

/// The interface shared by the real watermarks and the broken single-shard variants.
trait Marks: Send + Sync + 'static {
    fn new(shards: usize, wake: Wake) -> Self;
    fn round(&self, disk: &Disk, commits: Vec<Commit>);
    fn take(&self, shard: ShardId) -> u64;
}

impl Marks for Watermarks {
    fn new(shards: usize, wake: Wake) -> Self {
        Self::new(shards, wake)
    }

    fn round(&self, disk: &Disk, commits: Vec<Commit>) {
        commit_round(disk, self, commits).unwrap();
    }

    fn take(&self, shard: ShardId) -> u64 {
        self.take(shard)
    }
}

/// The number of notifications in each shard's inbox. As with a channel, sending a notification
/// happens before receiving it.
type Inboxes = Arc<Vec<AtomicUsize>>;

fn inboxes(shards: usize) -> (Wake, Inboxes) {
    let inboxes = Arc::new((0..shards).map(|_| AtomicUsize::new(0)).collect::<Vec<_>>());
    let pokes = inboxes.clone();
    let wake = move |shard: ShardId, _| {
        let before = pokes[usize::from(shard.0)].fetch_add(1, Ordering::Release);
        assert_eq!(before, 0, "a second notification in the inbox");
    };
    (Box::new(wake), inboxes)
}

/// Commits `rounds` while each shard polls its inbox twice. At the end, each shard must either have
/// seen its last step as durable or have a pending notification.
fn explore<M: Marks>(shards: usize, rounds: fn() -> Vec<Vec<Commit>>) {
    loom::model(move || {
        let (wake, inboxes) = inboxes(shards);
        let marks = Arc::new(M::new(shards, wake));
        let disk = Arc::new(Disk((0..shards).map(|_| AtomicU64::new(0)).collect()));
        let threads: Vec<_> = (0..shards)
            .map(|shard| {
                let marks = marks.clone();
                let disk = disk.clone();
                let inboxes = inboxes.clone();
                thread::spawn(move || {
                    let mut durable = 0;
                    for _ in 0..2 {
                        if inboxes[shard].load(Ordering::Acquire) == 0 {
                            continue;
                        }
                        inboxes[shard].fetch_sub(1, Ordering::Relaxed);
                        let mark = marks.take(ShardId(shard as u16));
                        assert!(mark >= durable, "the mark went back");
                        let on_disk = disk.0[shard].load(Ordering::Relaxed);
                        assert!(
                            mark <= on_disk,
                            "step {mark} was acknowledged, {on_disk} is there"
                        );
                        durable = mark;
                    }
                    durable
                })
            })
            .collect();
        for round in rounds() {
            marks.round(&disk, round);
        }
        for (shard, thread) in threads.into_iter().enumerate() {
            let seen = thread.join().unwrap();
            let steps = rounds().into_iter().flatten().filter(|c| usize::from(c.shard.0) == shard);
            let is_done = seen == steps.map(|commit| commit.step).max().unwrap();
            let will_look = inboxes[shard].load(Ordering::Relaxed) == 1;
            assert!(
                is_done || will_look,
                "a wake-up was lost: shard {shard} sleeps at step {seen}"
            );
        }
    });
}

fn three_rounds() -> Vec<Vec<Commit>> {
    vec![vec![step(0, 1)], vec![step(0, 2), step(0, 5)], vec![step(0, 7)]]
}

#[test]
fn no_acknowledgement_before_its_commit_and_none_is_lost() {
    explore::<Watermarks>(1, three_rounds);
}

#[test]
fn shards_have_independent_watermarks() {
    explore::<Watermarks>(2, || vec![vec![step(0, 1), step(1, 1)], vec![step(1, 2)]]);
}

/// A watermark with one of the mistakes that the exploration must find.
struct Broken<const MISTAKE: u8> {
    durable: AtomicU64,
    notified: AtomicBool,
    wake: Wake,
}

/// The mark advances before the commit.
const MARK_FIRST: u8 = 0;
/// The shard reads the mark and then clears the flag: an advance in between is lost.
const READ_FIRST: u8 = 1;
/// Mark and flag are changed without acquire and release.
const UNORDERED: u8 = 2;

impl<const MISTAKE: u8> Marks for Broken<MISTAKE> {
    fn new(_: usize, wake: Wake) -> Self {
        Self { durable: AtomicU64::new(0), notified: AtomicBool::new(false), wake }
    }

    fn round(&self, disk: &Disk, commits: Vec<Commit>) {
        let step = commits.last().unwrap().step;
        let mut batch = Batch::new();
        for Write { key, value, .. } in commits.into_iter().flat_map(|commit| commit.writes) {
            batch.write(key, value);
        }
        if MISTAKE != MARK_FIRST {
            disk.commit(batch.clone()).unwrap();
        }
        let (store, swap) = match MISTAKE {
            UNORDERED => (Ordering::Relaxed, Ordering::Relaxed),
            _ => (Ordering::Release, Ordering::AcqRel),
        };
        self.durable.store(step, store);
        if MISTAKE == MARK_FIRST {
            disk.commit(batch).unwrap();
        }
        if !self.notified.swap(true, swap) {
            (self.wake)(ShardId(0), step);
        }
    }

    fn take(&self, _: ShardId) -> u64 {
        match MISTAKE {
            READ_FIRST => {
                let durable = self.durable.load(Ordering::Acquire);
                self.notified.swap(false, Ordering::AcqRel);
                durable
            }
            UNORDERED => {
                self.notified.swap(false, Ordering::Relaxed);
                self.durable.load(Ordering::Relaxed)
            }
            _ => {
                self.notified.swap(false, Ordering::AcqRel);
                self.durable.load(Ordering::Acquire)
            }
        }
    }
}

#[test]
#[should_panic(expected = "was acknowledged")]
fn advancing_before_the_commit_is_detected() {
    explore::<Broken<MARK_FIRST>>(1, three_rounds);
}

#[test]
#[should_panic(expected = "a wake-up was lost")]
fn a_lost_wake_up_is_found() {
    explore::<Broken<READ_FIRST>>(1, three_rounds);
}

#[test]
#[should_panic(expected = "a wake-up was lost")]
fn relaxed_ordering_is_detected() {
    explore::<Broken<UNORDERED>>(1, three_rounds);
}
