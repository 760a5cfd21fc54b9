//! Commit audit: the node's part in a campaign's disk audit, which the option `commit_audit`
//! enables.
//!
//! The option names a *findings* file outside the data directory, to which the node appends
//! `checked N` for N commits that left no dirty page in the journal, and `unsynced` for the first
//! that did. It appends `split` for a commit that was not one atomic batch of the engine.
//!
//! While a file `slow` exists beside the findings, each commit waits before it writes, so that an
//! early acknowledgement lasts long enough for a snapshot to meet it. If a file `stress` exists
//! when the store opens, the engine gets into states that a short campaign would not reach:
//! * fjall's memtables are small while the store is, so commits overlap flushes and compactions.
//! * The first commit is large. The node then appends `padded`.
//! * In half of the runs the [ledger](super::ledger) is not written, so a kill leaves it as old as
//!   a power loss may.

use std::{
    fs::File,
    io::{self, Write as _},
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use cartwheel_driver::engine::Writes;
use parking_lot::Mutex;

use super::{Batch, Engine, EngineError, Layer};
use crate::system::page_cache::{dirty_pages, probe};

/// The delay of a slow commit, in milliseconds.
const DELAY_MS: RangeInclusive<u64> = 1..=150;
/// The number of clean commits per line of the findings. The first has a line of its own.
const COMMITS_PER_LINE: u64 = 16;
/// The smallest size of a memtable under stress, in bytes.
const MIN_MEMTABLE_BYTES: u64 = 128 << 10;
/// It grows with the tables, to one part in this many. Otherwise each compaction of a long campaign
/// would rewrite the whole store for a few memtables, and fjall would block commits meanwhile.
const MEMTABLE_DIVISOR: u64 = 8;
/// A padded commit removes 256 absent keys of this many bytes. No real key begins with 0xff.
const PADDING_KEY_BYTES: usize = 1 << 10;

/// Delays and checks the commits of one store.
#[derive(Debug)]
pub struct CommitAudit {
    findings: File,
    slow_switch: PathBuf,
    /// False if the file system does not show dirty pages, and after the first finding.
    checks_fsync: AtomicBool,
    clean_commits: AtomicU64,
    is_stressed: bool,
    /// Whether this run leaves the ledger as it found it.
    pub(super) withholds_ledger: bool,
    /// The number of the engine's batches that have changed a value since the commit began.
    visible_batches: AtomicU64,
}

/// An engine whose commits are delayed, padded, and checked for atomicity.
pub(super) struct Audited {
    engine: Arc<dyn Engine>,
    audit: Arc<CommitAudit>,
    /// Whether the next commit is padded. The lock is held during a commit.
    pads: Mutex<bool>,
}

impl Audited {
    pub(super) fn new(engine: Arc<dyn Engine>, audit: Arc<CommitAudit>) -> Self {
        Self { engine, pads: audit.is_stressed.into(), audit }
    }
}

impl Layer for Audited {
    fn below(&self) -> &dyn Engine {
        &*self.engine
    }

    fn commit(&self, mut batch: Batch) -> Result<(), EngineError> {
        self.audit.maybe_delay();
        let mut pads = self.pads.lock();
        if *pads {
            for fill in 0..=u8::MAX {
                let mut key = vec![fill; PADDING_KEY_BYTES];
                key[0] = 0xff;
                batch.write(key.into(), None);
            }
        }
        self.engine.commit(batch)?;

        let mut findings = &self.audit.findings;
        if self.audit.visible_batches.swap(0, Relaxed) > 1 {
            findings.write_all(b"split\n")?;
        }
        if std::mem::take(&mut *pads) {
            findings.write_all(b"padded\n")?;
        }
        Ok(())
    }
}

impl CommitAudit {
    /// Opens the findings file, and probes the file system of the data directory.
    pub(crate) fn open(findings: &Path, data: &Path) -> io::Result<Self> {
        let probed = probe(data).inspect_err(|why| tracing::info!(%why, "fsync is not tested"));
        let is_stressed = findings.with_file_name("stress").exists();
        Ok(Self {
            findings: File::options().create(true).append(true).open(findings)?,
            slow_switch: findings.with_file_name("slow"),
            checks_fsync: probed.is_ok().into(),
            clean_commits: 0.into(),
            is_stressed,
            withholds_ledger: is_stressed && rand::random(),
            visible_batches: 0.into(),
        })
    }

    /// Returns the limit on the size of a memtable beside tables of `stored_bytes`, if any.
    pub(super) fn memtable_bytes(&self, stored_bytes: u64) -> Option<u64> {
        self.is_stressed.then_some(MIN_MEMTABLE_BYTES.max(stored_bytes / MEMTABLE_DIVISOR))
    }

    /// Notes one atomic batch of the engine. Only the heads of values, whose keys begin with 0,
    /// change what a reader sees; chunks have batches of their own.
    pub(super) fn note_batch(&self, writes: &Writes) {
        if writes.iter().any(|(key, _)| key.starts_with(&[0])) {
            self.visible_batches.fetch_add(1, Relaxed);
        }
    }

    /// Waits for a random time, if the campaign has asked for slow commits.
    fn maybe_delay(&self) {
        if self.slow_switch.exists() {
            thread::sleep(Duration::from_millis(rand::random_range(DELAY_MS)));
        }
    }

    /// Checks that `journal` has no dirty page. Nothing may have been written since the commit.
    pub(super) fn check_synced(&self, journal: &Path) {
        if self.checks_fsync.load(Relaxed)
            && let Err(error) = self.try_check(journal)
        {
            tracing::debug!(%error, "a commit was not checked");
        }
    }

    fn try_check(&self, journal: &Path) -> io::Result<()> {
        let mut findings = &self.findings;
        let pages = dirty_pages(&File::open(journal)?)?;
        if pages > 0 {
            findings.write_all(b"unsynced\n")?;
            self.checks_fsync.store(false, Relaxed);
            tracing::warn!(pages, "a commit has left dirty pages in {}", journal.display());
            return Ok(());
        }

        let earlier = self.clean_commits.fetch_add(1, Relaxed);
        if earlier.is_multiple_of(COMMITS_PER_LINE) {
            let count = if earlier == 0 { 1 } else { COMMITS_PER_LINE };
            findings.write_all(format!("checked {count}\n").as_bytes())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use bytes::Bytes;

    use super::*;
    use crate::engine::{self, EngineKind, Options};

    /// Returns the findings of 40 commits.
    fn findings(kind: EngineKind, fdatasync: bool, key: fn(u8) -> Bytes) -> String {
        // The usual temporary directory is often a tmpfs.
        let binary = std::env::current_exe().expect("a path");
        let dir = tempfile::tempdir_in(binary.parent().expect("a parent")).expect("a directory");
        let file = dir.path().join("findings");
        let audit = CommitAudit::open(&file, dir.path()).expect("a file");
        let needs = "counting dirty pages needs Linux 6.5 and a disk's file system";
        assert!(audit.checks_fsync.load(Relaxed), "{needs}");

        let audit = Some(Arc::new(audit));
        let options = Options { fdatasync, audit, cache_bytes: 1 << 20, ..Options::default() };
        let engine = engine::open(kind, &kind.dir(dir.path()), &options).expect("a store");
        // The old chunks of a large value are removed after its commit, rightly without an fsync.
        for fill in 0..40 {
            let mut batch = Batch::new();
            batch.write(key(fill), Some(vec![fill; 100_000].into()));
            engine.commit(batch).expect("it commits");
        }
        fs::read_to_string(file).expect("the findings")
    }

    #[test]
    #[ignore = "needs cachestat"]
    fn only_a_missing_fsync_is_a_finding_and_sled_is_not_checked() {
        let sound = findings(EngineKind::Fjall, true, |_| "k".into());
        assert_eq!(sound, "checked 1\nchecked 16\nchecked 16\n");
        let unsynced = findings(EngineKind::Fjall, false, |_| "k".into());
        assert_eq!(unsynced.matches("unsynced").count(), 1, "{unsynced}");
        assert_eq!(findings(EngineKind::Sled, false, |_| "k".into()), "");
    }

    /// An engine that commits each write by itself.
    struct Splitting(Arc<dyn Engine>);

    impl Layer for Splitting {
        fn below(&self) -> &dyn Engine {
            &*self.0
        }

        fn commit(&self, batch: Batch) -> Result<(), EngineError> {
            batch.into_iter().try_for_each(|(key, value)| {
                let mut part = Batch::new();
                part.write(key, value);
                self.0.commit(part)
            })
        }
    }

    #[test]
    fn padding_is_invisible_and_only_a_split_commit_is_a_finding() {
        for kind in EngineKind::ON_DISK {
            for splits in [false, true] {
                let dir = tempfile::tempdir().expect("a directory");
                fs::write(dir.path().join("stress"), "").expect("a switch");
                let file = dir.path().join("findings");
                let audit = Arc::new(CommitAudit::open(&file, dir.path()).expect("a file"));
                let audit_option = Some(audit.clone());
                let options =
                    Options { fdatasync: false, audit: audit_option, ..Options::default() };
                let store = kind.dir(dir.path());
                let mut engine = engine::open_unaudited(kind, &store, &options).expect("a store");
                if splits {
                    engine = Arc::new(Splitting(engine));
                }

                let engine: &dyn Engine = &Audited::new(engine, audit);
                let mut batch = Batch::new();
                batch.write("chunked".into(), Some(vec![1; 100_000].into()));
                engine.commit(batch).expect("it commits");
                assert_eq!(engine.scan(b"", None, 9).expect("a page").len(), 1);
                let found = fs::read_to_string(file).expect("the findings");
                assert!(found.ends_with("padded\n"), "{kind}: {found}");
                assert_eq!(found.contains("split"), splits, "{kind}: {found}");
            }
        }
    }

    #[test]
    fn stressed_memtables_grow_with_the_store() {
        let dir = tempfile::tempdir().expect("a directory");
        fs::write(dir.path().join("stress"), "").expect("a switch");
        let audit = CommitAudit::open(&dir.path().join("findings"), dir.path()).expect("a file");
        let options = Options { fdatasync: false, audit: Some(audit.into()), ..Options::default() };
        let store = dir.path().join("store");
        let engine = engine::open(EngineKind::Fjall, &store, &options).expect("a store");
        // Each value fills a block, which thus cannot be compressed.
        let value: Bytes = rand::random_iter::<u8>().take(5_000).collect();
        for number in 0..300 {
            let mut batch = Batch::new();
            (0..10)
                .for_each(|at| batch.write(format!("{number}-{at}").into(), Some(value.clone())));
            engine.commit(batch).expect("it commits");
        }
        // Tables are numbered from 0. Memtables of the smallest size would have made over 100.
        let newest = engine.scrub_table(u64::MAX).expect("it is intact").expect("a table");
        assert!((8..100).contains(&newest), "{newest}");
    }

    /// The first byte of a key tells records from metadata, such as views and votes.
    #[test]
    #[ignore = "needs cachestat"]
    fn commit_is_fsynced_whatever_its_keys() {
        let found = findings(EngineKind::Fjall, true, |first| vec![first, b'k'].into());
        assert_eq!(found, "checked 1\nchecked 16\nchecked 16\n");
    }
}
