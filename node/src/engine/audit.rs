//! Commit audit: the node's part in a campaign's disk audit, which the option `commit_audit`
//! enables.
//!
//! The option names a *findings* file outside the data directory, to which the node appends
//! `checked N` for N commits that left no dirty page in the journal, and `unsynced` for the first
//! that did. While a file `slow` exists beside it, each commit waits before it writes, so that an
//! early acknowledgement lasts long enough for a snapshot to meet it.

use std::{
    fs::File,
    io::{self, Write as _},
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    thread,
    time::Duration,
};

use crate::system::page_cache::{dirty_pages, probe};

/// The delay of a slow commit, in milliseconds.
const DELAY_MS: RangeInclusive<u64> = 1..=150;
/// The number of clean commits per line of the findings. The first has a line of its own.
const COMMITS_PER_LINE: u64 = 16;

/// Delays and checks the commits of one store.
#[derive(Debug)]
pub struct CommitAudit {
    findings: File,
    slow_switch: PathBuf,
    /// False if the file system does not show dirty pages, and after the first finding.
    checks_fsync: AtomicBool,
    clean_commits: AtomicU64,
}

impl CommitAudit {
    /// Opens the findings file, and probes the file system of the data directory.
    pub(crate) fn open(findings: &Path, data: &Path) -> io::Result<Self> {
        let probed = probe(data).inspect_err(|why| tracing::info!(%why, "fsync is not tested"));
        Ok(Self {
            findings: File::options().create(true).append(true).open(findings)?,
            slow_switch: findings.with_file_name("slow"),
            checks_fsync: probed.is_ok().into(),
            clean_commits: 0.into(),
        })
    }

    /// Waits for a random time, if the campaign has asked for slow commits.
    pub(super) fn maybe_delay(&self) {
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
    use std::{fs, sync::Arc};

    use bytes::Bytes;

    use super::*;
    use crate::engine::{self, Batch, EngineKind, Options};

    /// Returns the findings of 40 commits, or `None` if the file system does not show dirty pages.
    fn findings(kind: EngineKind, fdatasync: bool, key: fn(u8) -> Bytes) -> Option<String> {
        // The usual temporary directory is often a tmpfs.
        let binary = std::env::current_exe().expect("a path");
        let dir = tempfile::tempdir_in(binary.parent().expect("a parent")).expect("a directory");
        let file = dir.path().join("findings");
        let audit = CommitAudit::open(&file, dir.path()).expect("a file");
        if !audit.checks_fsync.load(Relaxed) {
            let why = "skipped: counting dirty pages needs Linux 6.5 and a disk's file system";
            writeln!(io::stderr(), "{why}").expect("it is printed");
            return None;
        }

        let audit = Some(Arc::new(audit));
        let options = Options { fdatasync, audit, cache_bytes: 1 << 20, ..Options::default() };
        let engine = engine::open(kind, &kind.dir(dir.path()), &options).expect("a store");
        // The old chunks of a large value are removed after its commit, rightly without an fsync.
        for fill in 0..40 {
            let mut batch = Batch::new();
            batch.write(key(fill), Some(vec![fill; 100_000].into()));
            engine.commit(batch).expect("it commits");
        }
        Some(fs::read_to_string(file).expect("the findings"))
    }

    #[test]
    fn only_a_missing_fsync_is_a_finding_and_sled_is_not_checked() {
        let Some(sound) = findings(EngineKind::Fjall, true, |_| "k".into()) else { return };
        assert_eq!(sound, "checked 1\nchecked 16\nchecked 16\n");
        let Some(unsynced) = findings(EngineKind::Fjall, false, |_| "k".into()) else { return };
        assert_eq!(unsynced.matches("unsynced").count(), 1, "{unsynced}");
        assert_eq!(findings(EngineKind::Sled, false, |_| "k".into()).unwrap_or_default(), "");
    }

    /// The first byte of a key tells records from metadata, such as views and votes.
    #[test]
    fn commit_is_fsynced_whatever_its_keys() {
        let Some(found) = findings(EngineKind::Fjall, true, |first| vec![first, b'k'].into())
        else {
            return;
        };
        assert_eq!(found, "checked 1\nchecked 16\nchecked 16\n");
    }
}
