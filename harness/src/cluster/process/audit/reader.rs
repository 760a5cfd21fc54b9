//! The audit's background thread: reads each snapshot, has it judged, and deletes it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::{self, Sender},
    },
    thread::{self, JoinHandle},
};

use cartwheel_campaign::{
    audit::{Audit, Judge, Moment, Store},
    fault::NodeNumber,
    words::relative,
};
use cartwheel_protocol::object::Object;

use crate::{cluster::process::faults::erase, runtime, stall};

/// No snapshot is taken while the unread ones have this many bytes.
const MAX_UNREAD_BYTES: u64 = 256 << 20;
/// Snapshots take at most one part in this many of the free disk space.
const FREE_SPACE_DIVISOR: u64 = 8;
/// A file system in memory, on Linux.
const TMPFS: &str = "/dev/shm";

/// Reads the carts in a copy of a data directory. The second argument is an unused path for
/// temporary files. The caller supplies this, because the harness does not link a storage engine.
pub type ReadStore = fn(&Path, &Path) -> Result<StoreContents, Unreadable>;

/// What could be read of a store.
#[derive(Debug, Default)]
pub struct StoreContents {
    /// Its replicas and hints, by cart.
    pub carts: BTreeMap<String, Object>,
    /// Whether it has a layout, without which a node stores no record.
    pub has_served: bool,
    /// Why it may have lost records.
    pub corruption: Option<String>,
}

/// Why the contents of a store are unknown.
#[derive(Debug)]
pub enum Unreadable {
    /// Its files are missing or corrupt.
    CannotOpen(String),
    /// The operating system failed, which says nothing about the store.
    OsError(String),
}

/// The copies of all stores at one moment.
pub(super) struct Snapshot {
    pub(super) moment: Moment,
    pub(super) stores: Vec<Copied>,
}

/// The copy of one data directory.
pub(super) struct Copied {
    pub(super) node: NodeNumber,
    /// The id of the node in that slot.
    pub(super) id: Option<u64>,
    pub(super) domain: usize,
    pub(super) is_lost: bool,
    pub(super) data: PathBuf,
    pub(super) bytes: u64,
}

/// The handle of the thread.
pub(super) struct Reader {
    dir: PathBuf,
    /// The number of snapshots so far, and the size of the last one.
    pub(super) count: usize,
    last_bytes: u64,
    unread_bytes: Arc<AtomicU64>,
    snapshots: Sender<Snapshot>,
    thread: JoinHandle<Audit>,
}

/// The state of the thread.
struct Worker {
    judge: Judge,
    /// The ids of the nodes whose stores must be readable.
    served: BTreeSet<u64>,
    read: ReadStore,
    /// Where the first unreadable store is kept.
    kept: PathBuf,
}

impl Snapshot {
    fn bytes(&self) -> u64 {
        self.stores.iter().map(|store| store.bytes).sum()
    }
}

impl Reader {
    pub(super) fn spawn(
        dir: PathBuf,
        judge: Judge,
        served: BTreeSet<u64>,
        read: ReadStore,
    ) -> io::Result<Self> {
        fs::create_dir_all(&dir)?;
        let mut worker =
            Worker { judge, served, read, kept: dir.with_file_name("unreadable-store") };
        let (snapshots, received) = mpsc::channel::<Snapshot>();
        let unread_bytes = Arc::new(AtomicU64::new(0));
        let unread = unread_bytes.clone();
        let thread = thread::Builder::new().name("audit".into()).spawn(move || {
            stall::move_to_background();
            for snapshot in received {
                if runtime::was_interrupted() {
                    worker.judge.audit.error.get_or_insert("the audit was interrupted".into());
                    break;
                }
                worker.judge(&snapshot);
                unread.fetch_sub(snapshot.bytes(), Ordering::Relaxed);
            }
            worker.judge.audit
        })?;
        Ok(Self { dir, count: 0, last_bytes: 0, unread_bytes, snapshots, thread })
    }

    /// Returns whether the disk has room for another snapshot, and the thread is keeping up.
    pub(super) fn has_room(&self) -> bool {
        let unread = self.unread_bytes.load(Ordering::Relaxed);
        unread < MAX_UNREAD_BYTES && fits(&self.dir, unread + self.last_bytes)
    }

    /// Returns the directory for a new snapshot.
    pub(super) fn next_dir(&mut self) -> PathBuf {
        self.count += 1;
        self.dir.join(self.count.to_string())
    }

    pub(super) fn send(&mut self, snapshot: Snapshot) {
        self.last_bytes = snapshot.bytes();
        self.unread_bytes.fetch_add(self.last_bytes, Ordering::Relaxed);
        // This fails only after a panic or an interrupt, which `finish` reports.
        let _ = self.snapshots.send(snapshot);
    }

    /// Waits for the remaining snapshots, and returns the findings.
    pub(super) fn finish(self) -> Audit {
        drop(self.snapshots);
        let audit = self.thread.join();
        remove(&self.dir);
        audit.unwrap_or_else(|_| Audit {
            error: Some("the audit panicked".into()),
            ..Audit::default()
        })
    }
}

impl Worker {
    /// Judges a snapshot, unless a store that may have the missing copies is unreadable.
    fn judge(&mut self, snapshot: &Snapshot) {
        let stores: Vec<_> = snapshot.stores.iter().filter_map(|copy| self.read(copy)).collect();
        if stores.len() == snapshot.stores.len() {
            self.judge.check(&snapshot.moment, &stores);
        }
    }

    /// Reads a copy and deletes it. Returns `None` if it is [`Unreadable`] without an excuse.
    fn read(&mut self, copy: &Copied) -> Option<Store> {
        let Copied { node, id, domain, is_lost, ref data, bytes } = *copy;

        // Opening a store fsyncs it, which would delay the nodes' commits on the same disk.
        let tmpfs = Some(Path::new(TMPFS)).filter(|dir| fits(dir, bytes + MAX_UNREAD_BYTES));
        let tmpfs = tmpfs.and_then(|dir| tempfile::tempdir_in(dir).ok());
        let scratch =
            tmpfs.as_ref().map_or(data.with_extension("open"), |dir| dir.path().join("open"));
        let contents = (self.read)(data, &scratch);
        if contents.as_ref().is_ok_and(|contents| contents.has_served) {
            self.served.extend(id);
        }

        let is_excused = is_lost || id.is_none_or(|id| !self.served.contains(&id));
        let (carts, error) = match contents {
            Ok(contents) if is_excused => (Some(contents.carts), None),
            Ok(contents) => (Some(contents.carts), contents.corruption),
            Err(Unreadable::CannotOpen(_)) if is_excused => (Some(BTreeMap::new()), None),
            Err(Unreadable::CannotOpen(why) | Unreadable::OsError(why)) => (None, Some(why)),
        };
        if let Some(why) = error {
            self.judge.audit.error.get_or_insert_with(|| {
                let kept = match fs::rename(data, &self.kept) {
                    Ok(()) => format!("its copy is in {}", relative(&self.kept).display()),
                    Err(error) => format!("its copy cannot be kept: {error}"),
                };
                format!("the audit cannot read the store of {node}: {why}; {kept}")
            });
        }
        remove(data);
        remove(&scratch);
        Some(Store { node, domain, carts: carts? })
    }
}

/// Returns whether `bytes` are a small part of the free space in `dir`.
fn fits(dir: &Path, bytes: u64) -> bool {
    let disk = rustix::fs::statvfs(dir);
    disk.is_ok_and(|disk| bytes < disk.f_bavail * disk.f_frsize / FREE_SPACE_DIVISOR)
}

fn remove(dir: &Path) {
    if let Err(error) = erase(dir) {
        tracing::warn!("{error:#}");
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::bucket::Spread;

    use super::*;

    /// Audits the store of node `id`, where only node 1 has served. Returns whether the snapshot
    /// was judged, and whether the audit is conclusive.
    fn audit(read: ReadStore, id: u64, is_lost: bool) -> (bool, bool) {
        let dir = tempfile::tempdir().expect("a directory");
        let judge = Judge::new(3, None, Spread::Node);
        let reader = Reader::spawn(dir.path().join("snapshots"), judge, [1].into(), read);
        let mut reader = reader.expect("a thread");
        let data = reader.next_dir();
        fs::create_dir(&data).expect("a directory");
        let node = NodeNumber(0);
        let stores = vec![Copied { node, id: Some(id), domain: 0, is_lost, data, bytes: 0 }];
        reader.send(Snapshot { moment: Moment::default(), stores });

        let audit = reader.finish();
        assert_eq!(dir.path().join("unreadable-store").exists(), audit.error.is_some());
        (audit.snapshot_count == 1, audit.error.is_none())
    }

    #[test]
    fn store_must_open_unless_it_is_lost_or_never_served() {
        let read: ReadStore = |_, _| Err(Unreadable::CannotOpen("a file is missing".into()));
        assert_eq!(audit(read, 1, false), (false, false));
        assert_eq!(audit(read, 1, true), (true, true));
        assert_eq!(audit(read, 2, false), (true, true));
    }

    #[test]
    fn corrupt_store_is_judged_but_inconclusive_unless_it_is_lost() {
        let read: ReadStore =
            |_, _| Ok(StoreContents { corruption: Some("a record".into()), ..Default::default() });
        assert_eq!(audit(read, 1, false), (true, false));
        assert_eq!(audit(read, 1, true), (true, true));
    }

    #[test]
    fn os_error_is_neither_judged_nor_excused() {
        let read: ReadStore = |_, _| Err(Unreadable::OsError("too many open files".into()));
        for (id, is_lost) in [(1, false), (1, true), (2, false)] {
            assert_eq!(audit(read, id, is_lost), (false, false));
        }
    }
}
