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
        mpsc::{self, Receiver, SyncSender, TryRecvError},
    },
    thread::{self, JoinHandle},
};

use bytes::Bytes;
use fjall::{AbstractTree, AnyTree, SeqNo};
use lsm_tree::{InternalValue, Table, TableId};

use super::{
    locator::{Locator, hash_of},
    read_ahead::ReadAhead,
    unflushed::{Holders, Unflushed},
};

/// The limit of locators. Each keeps a file open.
const MAX_LOCATORS: usize = 768;

/// Finds keys in one tree.
pub(super) struct Lookup {
    tree: AnyTree,
    unflushed: Unflushed,
    read_ahead: ReadAhead,
    tables: Arc<RwLock<Arc<Tables>>>,
    builder: Option<(SyncSender<()>, JoinHandle<()>)>,
}

/// The tables of one version of the tree, with what a lookup needs of them close together.
#[derive(Default)]
struct Tables {
    /// `None` until the builder has seen one.
    version: Option<u64>,
    /// Newest first. The tables of one run do not overlap, and are in the order of their keys.
    runs: Vec<Vec<Located>>,
}

struct Located {
    /// The [start](start_of) of the last key, which spares most comparisons a read of memory.
    last_start: u64,
    last_key: Box<[u8]>,
    locator: Option<Arc<Locator>>,
    table: Table,
}

/// State of the thread that builds locators.
struct Builder {
    tree: AnyTree,
    /// Memory for all locators, in bytes.
    bytes: u64,
    /// `None` for a table that could not be read.
    locators: BTreeMap<TableId, Option<Arc<Locator>>>,
    tables: Arc<RwLock<Arc<Tables>>>,
}

impl Lookup {
    /// Starts the thread that keeps a tree's locators within so many bytes. Nobody may write yet.
    pub(super) fn spawn(tree: &AnyTree, bytes: u64) -> io::Result<Self> {
        let builder = Builder::new(tree, bytes);
        let tables = builder.tables.clone();
        let (changed, changes) = mpsc::sync_channel(1);
        let thread = thread::Builder::new().name("locators".into());
        let builder = Some((changed, thread.spawn(move || builder.run(&changes))?));
        let unflushed = Unflushed::of(tree);
        let read_ahead = ReadAhead::default();
        Ok(Self { tree: tree.clone(), unflushed, read_ahead, tables, builder })
    }

    /// Notes a key that is about to be written or removed.
    pub(super) fn note_write(&self, key: &[u8]) {
        self.unflushed.add(key);
    }

    /// Notes that the present memtable was sealed, and that all before it were flushed by then.
    pub(super) fn note_seal(&self) {
        self.unflushed.seal();
        // Compacted tables stay on the disk while they are held here, and no read may come by.
        self.wake_builder();
    }

    /// Reads the newest value of a key.
    pub(super) fn get(&self, key: &[u8]) -> lsm_tree::Result<Option<Bytes>> {
        let hash = hash_of(key);
        let tables = self.tables.read().unwrap_or_else(PoisonError::into_inner).clone();
        let candidates = tables.candidates(key);
        // The oldest run has most keys.
        for (newer, table) in candidates.iter().rev().enumerate() {
            table.locator.iter().for_each(|locator| locator.prefetch(hash, newer == 0));
        }
        // In the order in which a key moves: present memtable, sealed ones, tables.
        let holders = self.unflushed.holders(hash);
        if holders == Holders::Any
            && let Some(entry) = self.tree.active_memtable().get(key, SeqNo::MAX)
        {
            return Ok(value_of(entry));
        }
        let may_be_sealed = holders != Holders::None && self.tree.sealed_memtable_count() > 0;
        if may_be_sealed || !self.is_current(&tables) {
            return Ok(self.tree.get(key, SeqNo::MAX)?.map(Bytes::from_owner));
        }
        for Located { locator, table, .. } in candidates {
            if let Some(locator) = locator {
                let Some(place) = locator.find(hash) else { continue };
                if let Some(value) = locator.read(place, key, &self.read_ahead) {
                    return Ok(Some(value));
                }
            }
            if let Some(entry) = table.get(key, SeqNo::MAX, hash)? {
                return Ok(value_of(entry));
            }
        }
        Ok(None)
    }

    /// Has the disk fetch the entries of these keys, if reads have waited for it of late. It is a
    /// guess: memtables, and tables without a locator, are not asked.
    pub(super) fn read_ahead(&self, keys: impl Iterator<Item = Vec<u8>>) {
        if !self.read_ahead.takes_group() {
            return;
        }
        let tables = self.tables.read().unwrap_or_else(PoisonError::into_inner).clone();
        for key in keys {
            let hash = hash_of(&key);
            let candidates = tables.candidates(&key);
            let mut locators = candidates.iter().filter_map(|table| table.locator.as_ref());
            if let Some((locator, place)) = locators.find_map(|it| Some((it, it.find(hash)?))) {
                locator.fetch(place);
            }
        }
    }

    /// Whether these are the tables of the present version. If not, the builder is told.
    fn is_current(&self, tables: &Tables) -> bool {
        let is_current = tables.version == Some(self.tree.current_version().id());
        if !is_current {
            self.wake_builder();
        }
        is_current
    }

    fn wake_builder(&self) {
        if let Some((changed, _)) = &self.builder {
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

impl Tables {
    /// The one table of each run that may hold a key, newest first.
    fn candidates(&self, key: &[u8]) -> Vec<&Located> {
        let sought = (start_of(key), key);
        let is_before = |table: &Located| (table.last_start, &*table.last_key) < sought;
        let mut candidates = Vec::with_capacity(self.runs.len());
        for run in &self.runs {
            candidates.extend(run.get(run.partition_point(is_before)));
        }
        candidates
    }
}

/// The first bytes of a key, as a number in the order of the keys.
fn start_of(key: &[u8]) -> u64 {
    u64::from_be_bytes(std::array::from_fn(|at| key.get(at).copied().unwrap_or(0)))
}

fn value_of(entry: InternalValue) -> Option<Bytes> {
    (!entry.is_tombstone()).then(|| Bytes::from_owner(entry.value))
}

impl Builder {
    fn new(tree: &AnyTree, bytes: u64) -> Self {
        Self { tree: tree.clone(), bytes, locators: BTreeMap::new(), tables: Arc::default() }
    }

    fn run(mut self, changes: &Receiver<()>) {
        while changes.recv().is_ok() {
            while self.step() {
                if changes.try_recv() == Err(TryRecvError::Disconnected) {
                    return;
                }
            }
        }
    }

    /// Publishes the present tables with the locators that are still wanted, and builds one that is
    /// missing. Returns whether there was one.
    fn step(&mut self) -> bool {
        let version = self.tree.current_version();
        let wanted = self.wanted(version.iter_tables());
        let kept = wanted.iter().filter_map(|table| self.locators.remove_entry(&table.id()));
        self.locators = kept.collect();
        let runs = version.iter_levels().flat_map(|level| level.iter());
        let runs = runs.map(|run| run.iter().map(|table| self.locate(table)).collect()).collect();
        self.publish(Tables { version: Some(version.id()), runs });
        let missing = wanted.into_iter().find(|table| !self.locators.contains_key(&table.id()));
        let Some(table) = missing else { return false };
        let built = Locator::build(table).inspect_err(|error| {
            tracing::warn!(table = %table.path.display(), %error, "a table cannot be read");
        });
        self.locators.insert(table.id(), built.ok().map(Arc::new));
        true
    }

    /// The tables whose locators fit the memory, those that lookups meet first before the others.
    fn wanted<'a>(&self, tables: impl Iterator<Item = &'a Table>) -> Vec<&'a Table> {
        let mut left = self.bytes;
        let fits = |table: &&Table| {
            let rest = Locator::bytes_for(table).and_then(|bytes| left.checked_sub(bytes));
            rest.inspect(|rest| left = *rest).is_some()
        };
        tables.filter(fits).take(MAX_LOCATORS).collect()
    }

    fn locate(&self, table: &Table) -> Located {
        let last_key: Box<[u8]> = table.metadata.key_range.max().to_vec().into();
        let locator = self.locators.get(&table.id()).cloned().flatten();
        Located { last_start: start_of(&last_key), last_key, locator, table: table.clone() }
    }

    fn publish(&self, tables: Tables) {
        let mut published = self.tables.write().unwrap_or_else(PoisonError::into_inner);
        let before = std::mem::replace(&mut *published, Arc::new(tables));
        // This may remove files, for which no read should wait.
        drop(published);
        drop(before);
    }
}

#[cfg(test)]
mod tests;
