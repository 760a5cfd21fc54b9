//! Lookup of one key in fjall, past the searches that cannot find it.
//!
//! Every write reads its record first. In a large store that record is in no memtable and in no
//! cache, and fjall's own lookup takes a fifth of a put's time to find that out. This one asks a
//! filter in place of the memtables and a [`Locator`] in place of each table's index. All that it
//! adds is in memory, and wherever a part is missing or a read fails, fjall is asked.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc, PoisonError, RwLock,
        atomic::{AtomicU64, Ordering},
        mpsc::{self, Receiver, SyncSender, TryRecvError},
    },
    thread::{self, JoinHandle},
};

use fjall::{AbstractTree, AnyTree, SeqNo, Slice};
use lsm_tree::{InternalValue, Table, TableId};

use super::{
    locator::{Locator, hash_of},
    unflushed::Unflushed,
};

/// Locators by table; `None` for a table that could not be read.
type Locators = BTreeMap<TableId, Option<Arc<Locator>>>;

/// Finds keys in one tree.
pub(super) struct Lookup {
    tree: AnyTree,
    unflushed: Unflushed,
    locators: Arc<RwLock<Arc<Locators>>>,
    /// Newest version of the tree that the builder was told of.
    announced: AtomicU64,
    builder: Option<(SyncSender<()>, JoinHandle<()>)>,
}

/// State of the thread that builds locators.
struct Builder {
    tree: AnyTree,
    /// Memory for all locators, in bytes.
    bytes: u64,
    locators: Arc<RwLock<Arc<Locators>>>,
}

impl Lookup {
    /// Starts the thread that keeps a tree's locators within so many bytes. Nobody may write yet.
    pub(super) fn spawn(tree: &AnyTree, bytes: u64) -> io::Result<Self> {
        let locators = Arc::<RwLock<_>>::default();
        let builder = Builder { tree: tree.clone(), bytes, locators: locators.clone() };
        let (changed, changes) = mpsc::sync_channel(1);
        let thread = thread::Builder::new().name("locators".into());
        let builder = Some((changed, thread.spawn(move || builder.run(&changes))?));
        let (unflushed, announced) = (Unflushed::of(tree), AtomicU64::new(u64::MAX));
        Ok(Self { tree: tree.clone(), unflushed, locators, announced, builder })
    }

    /// The keys in the memtables. Whoever writes to the tree keeps them up to date.
    pub(super) fn unflushed(&self) -> &Unflushed {
        &self.unflushed
    }

    /// Reads the newest value of a key.
    pub(super) fn get(&self, key: &[u8]) -> lsm_tree::Result<Option<Slice>> {
        let hash = hash_of(key);
        if self.unflushed.may_hold(hash) {
            return self.tree.get(key, SeqNo::MAX);
        }
        // In this order: a key that has left the filter is in the tables of every later version.
        let version = self.tree.current_version();
        self.maybe_announce(version.id());
        let locators = self.locators.read().unwrap_or_else(PoisonError::into_inner).clone();
        let runs = version.iter_levels().flat_map(|level| level.iter());
        let tables = runs.filter_map(|run| run.get_for_key(key));
        let locator_of = |table: &Table| locators.get(&table.id()).and_then(Option::as_deref);
        let tables: Vec<_> = tables.map(|table| (table, locator_of(table))).collect();
        tables
            .iter()
            .filter_map(|(_, locator)| *locator)
            .for_each(|locator| locator.prefetch(hash));
        for (table, locator) in tables {
            if let Some(entry) = self.read(table, locator, key, hash)? {
                return Ok((!entry.is_tombstone()).then_some(entry.value));
            }
        }
        Ok(None)
    }

    /// Reads the newest entry of a key in one table.
    fn read(
        &self,
        table: &Table,
        locator: Option<&Locator>,
        key: &[u8],
        hash: u64,
    ) -> lsm_tree::Result<Option<InternalValue>> {
        if let Some(locator) = locator {
            if !locator.may_hold(hash) {
                return Ok(None);
            }
            // fjall opens the file where it is not open, and keeps the number of open ones bounded.
            if let Some(files) = &self.tree.tree_config().descriptor_table
                && let Some(file) = files.access_for_table(&(self.tree.id(), table.id()).into())
                && let Ok(entry) = locator.read(&file, key, hash)
            {
                return Ok(entry);
            }
        }
        table.get(key, SeqNo::MAX, hash)
    }

    fn maybe_announce(&self, version: u64) {
        if self.announced.load(Ordering::Relaxed) != version
            && let Some((changed, _)) = &self.builder
        {
            self.announced.store(version, Ordering::Relaxed);
            // A full channel has the same news.
            let _ = changed.try_send(());
        }
    }
}

impl Drop for Lookup {
    /// Waits for the thread: its tables must not outlive the store's lock.
    fn drop(&mut self) {
        if let Some((changed, thread)) = self.builder.take() {
            drop(changed);
            // A panic has been logged, and has left the lookups to fjall.
            let _ = thread.join();
        }
    }
}

impl Builder {
    fn run(self, changes: &Receiver<()>) {
        while changes.recv().is_ok() {
            while self.step() {
                if changes.try_recv() == Err(TryRecvError::Disconnected) {
                    return;
                }
            }
        }
    }

    /// Drops the locators that are not wanted any more, and builds one that is missing. Returns
    /// whether there was one.
    fn step(&self) -> bool {
        let (wanted, before) = (self.wanted(), self.current());
        let kept = wanted.iter().filter_map(|table| before.get_key_value(&table.id()));
        let mut locators: Locators = kept.map(|(id, locator)| (*id, locator.clone())).collect();
        let missing = wanted.into_iter().find(|table| !locators.contains_key(&table.id()));
        if let Some(table) = &missing {
            let built = Locator::build(table).inspect_err(|error| {
                tracing::warn!(table = %table.path.display(), %error, "a table cannot be read");
            });
            locators.insert(table.id(), built.ok().map(Arc::new));
        }
        *self.locators.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(locators);
        missing.is_some()
    }

    /// The tables whose locators fit the memory, those that lookups meet first before the others.
    fn wanted(&self) -> Vec<Table> {
        let (version, mut left) = (self.tree.current_version(), self.bytes);
        let fits = |table: &&Table| {
            let rest = Locator::bytes_for(table).and_then(|bytes| left.checked_sub(bytes));
            rest.inspect(|rest| left = *rest).is_some()
        };
        version.iter_tables().filter(fits).cloned().collect()
    }

    fn current(&self) -> Arc<Locators> {
        self.locators.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

#[cfg(test)]
mod tests;
