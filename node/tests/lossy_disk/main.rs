//! Power-loss tests: every acknowledged write survives, because it was fsynced.
//!
//! The store runs on a [lossy disk](disk), which loses unsynced data. Two shards write through
//! overlays and the committer until the power fails at a random moment. The recovered store must
//! hold a prefix of each shard's steps that includes all acknowledged ones. [`compactor`] cuts the
//! power during compactions, [`os_errors`] fails single file operations, [`failed_fsyncs`] restarts
//! a store after one, and [`journal`] disturbs fjall's recovery. The tests need root and /dev/fuse,
//! so they are ignored by default. `.ci/run host_tests` runs them.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a test stops at the first error")]

mod carts;
mod compactor;
mod disk;
mod failed_fsyncs;
mod image;
mod journal;
mod os_errors;
mod random;
mod shards;

use std::{
    fs::{self, File},
    io::Write,
    path::Path,
    sync::Arc,
};

use bytes::Bytes;
use cartwheel_node::{
    EngineKind,
    engine::{self, Batch, Engine, EngineError, Options},
};

use self::{disk::LossyDisks, shards::Lives};

const POWER_LOSSES: u64 = 50;
/// An upper bound on the file system changes that creating a store makes.
const MAX_CHANGES: u64 = 300;

/// Runs a test for each engine, on disks of its own.
fn on_each_engine(test: impl Fn(&LossyDisks, EngineKind)) {
    for kind in EngineKind::ON_DISK {
        test(&LossyDisks::mount(), kind);
    }
}

fn open(kind: EngineKind, path: &Path) -> Result<Arc<dyn Engine>, EngineError> {
    engine::open(kind, path, &Options::default())
}

#[test]
#[ignore = "needs FUSE"]
fn lossy_disk_keeps_synced_data_and_may_lose_the_rest() {
    let disks = LossyDisks::mount();
    let mut kept_unsynced = 0;
    for seed in 0..40 {
        let dir = disks.format("before");
        fs::create_dir(dir.join("inner")).unwrap();
        fs::write(dir.join("synced"), [1; 10_000]).unwrap();
        let synced = File::options().write(true).open(dir.join("synced")).unwrap();
        synced.sync_data().unwrap();
        File::open(&dir).unwrap().sync_all().unwrap();
        (&synced).write_all(&[2; 5_000]).unwrap();
        fs::write(dir.join("inner/unsynced name"), b"x").unwrap();
        File::open(dir.join("inner/unsynced name")).unwrap().sync_all().unwrap();
        fs::rename(dir.join("synced"), dir.join("renamed")).unwrap();
        assert_eq!(fs::read(dir.join("renamed")).unwrap()[..5_000], [2; 5_000]);

        let after = disks.power_loss("before", "after", seed);
        let synced = ["synced", "renamed"].map(|name| fs::read(after.join(name)).ok());
        let ([Some(bytes), None] | [None, Some(bytes)]) = &synced else { panic!("{synced:?}") };
        assert_eq!(bytes[5_000..], [1; 5_000], "what was synced and not overwritten");
        assert!(bytes[..5_000].chunks(512).all(|sector| sector.iter().all(|b| *b == sector[0])));
        kept_unsynced += usize::from(bytes[..5_000].contains(&2));
        kept_unsynced += usize::from(after.join("inner/unsynced name").exists());
        disks.discard("before");
        disks.discard("after");
    }
    assert!((10..70).contains(&kept_unsynced), "{kept_unsynced} of 80 were kept by chance");
}

#[test]
#[ignore = "needs FUSE; slow: recovers each engine fifty times"]
fn fifty_power_losses_keep_everything_acknowledged() {
    on_each_engine(|disks, kind| {
        let mut lives =
            Lives::begin(disks, kind, Options { cache_bytes: 2 << 20, ..Options::default() });
        for seed in 0..POWER_LOSSES {
            if let Err(loss) = lives.live_until_power_loss(seed) {
                panic!("{kind}, power loss {seed}: {loss}");
            }
        }
    });
}

#[test]
#[ignore = "needs FUSE"]
fn data_is_lost_without_fsync() {
    on_each_engine(|disks, kind| {
        let options = Options { cache_bytes: 2 << 20, fdatasync: false, ..Options::default() };
        let mut lives = Lives::begin(disks, kind, options);
        let lost = (0..POWER_LOSSES).any(|seed| lives.live_until_power_loss(seed).is_err());
        assert!(
            lost,
            "{POWER_LOSSES} power losses without fdatasync lost nothing: the disk is not lossy"
        );
    });
}

#[test]
#[ignore = "needs FUSE"]
fn unsynced_data_of_a_killed_process_is_durable_once_read() {
    on_each_engine(|disks, kind| {
        for seed in 0..5 {
            let dir = disks.format("before");
            let mut batch = Batch::new();
            batch.write(Bytes::from("k"), Some(Bytes::from("v")));
            let killed = Options { fdatasync: false, ..Options::default() };
            engine::open(kind, &dir.join("store"), &killed).unwrap().commit(batch).unwrap();

            let next = open(kind, &dir.join("store")).unwrap();
            assert_eq!(next.read(b"k").unwrap().as_deref(), Some(b"v".as_ref()));
            let after = disks.power_loss("before", "after", seed);
            let engine = open(kind, &after.join("store")).unwrap();
            assert_eq!(engine.read(b"k").unwrap().as_deref(), Some(b"v".as_ref()));
            drop((next, engine));
            disks.discard("before");
            disks.discard("after");
        }
    });
}

/// Regression test: fjall rejects a journal whose last commit is torn in the middle.
#[test]
#[ignore = "needs FUSE"]
fn torn_commit_is_discarded_and_the_store_opens() {
    /// A commit's first change is the journal write, and its second is the fsync.
    const BEFORE_THE_SYNC: u64 = 2;
    let disks = LossyDisks::mount();
    let engine = open(EngineKind::Fjall, &disks.format("before").join("store")).unwrap();
    let value = |seed: u8| (seed > 0).then(|| Bytes::from(vec![seed; 1_200]));
    for seed in 1..100 {
        let mut batch = Batch::new();
        batch.write(Bytes::from("k"), value(seed));
        disks.power_loss_before_change(BEFORE_THE_SYNC, "before", "after", seed.into());
        engine.commit(batch).unwrap();
        let after = open(EngineKind::Fjall, &disks.dir("after").join("store"));
        let read = after.unwrap_or_else(|error| panic!("seed {seed}: {error}")).read(b"k").unwrap();
        assert!([value(seed - 1), value(seed)].contains(&read), "seed {seed}");
        disks.discard("after");
    }
}

#[test]
#[ignore = "needs FUSE"]
fn large_commit_is_atomic_under_power_loss() {
    on_each_engine(|disks, kind| {
        let engine = open(kind, &disks.format("before").join("store")).unwrap();
        for number in 1..=u8::MAX {
            // The last two values are chunked.
            let mut batch = Batch::new();
            for key in 1..=8 {
                let value = vec![number; usize::from(key) * 10_000];
                batch.write(vec![key].into(), Some(value.into()));
            }
            disks.power_loss_before_change(number.into(), "before", "after", number.into());
            engine.commit(batch).unwrap();
            if disks.cancel_power_loss() {
                return assert!(number > 2, "a commit writes and fsyncs");
            }

            let after = open(kind, &disks.dir("after").join("store")).unwrap();
            let fills: Vec<_> =
                (1..=8).map(|key| after.read(&[key]).unwrap().map(|value| value[0])).collect();
            assert_eq!(fills, [fills[0]; 8], "{kind}, power loss before change {number}");
            drop(after);
            disks.discard("after");
        }
        panic!("a commit makes more than {} changes", u8::MAX);
    });
}

#[test]
#[ignore = "needs FUSE; slow: loses power before every write"]
fn store_creation_is_atomic_under_power_loss() {
    on_each_engine(|disks, kind| {
        for number in 1..MAX_CHANGES {
            let dir = disks.format("before");
            disks.power_loss_before_change(number, "before", "after", number);
            let engine = open(kind, &dir.join("store")).unwrap();
            if disks.cancel_power_loss() {
                assert!(number > 10, "a creation makes more than {number} changes");
                return;
            }
            let after = open(kind, &disks.dir("after").join("store")).unwrap_or_else(|error| {
                panic!("{kind}, power loss before change {number}: {error}")
            });
            assert_eq!(after.scan(b"", None, 1).unwrap(), []);
            let mut batch = Batch::new();
            batch.write(Bytes::from("k"), Some(Bytes::from("v")));
            after.commit(batch).unwrap();
            drop((engine, after));
            disks.discard("before");
            disks.discard("after");
        }
        panic!("a creation makes more than {MAX_CHANGES} changes");
    });
}
