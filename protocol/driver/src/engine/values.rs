//! Value storage: small values are stored inline, large ones in [chunks](super::chunks).

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use super::{
    Batch, Entry, Replaced, StorageError, Unreadable,
    chunks::{self, ChunkIndex, Format, Head},
};

/// After this many changed chunks in a row, the rest of a value is written without a comparison.
/// It has then been replaced, or its bytes have shifted.
const MAX_CHANGED_CHUNKS: usize = 3;

/// Writes to a tree: for each entry key new bytes, or `None` to remove the entry.
pub type Writes = Vec<(Vec<u8>, Option<Bytes>)>;

/// An ordered map on a disk, whose entries must stay small. Each method fails if the disk does.
pub trait Tree {
    /// Returns the format in which this tree stores values.
    fn format(&self) -> Format;

    /// Reads one entry.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError>;

    /// Iterates over the entries in `from..until`.
    fn range(
        &self,
        from: Vec<u8>,
        until: Vec<u8>,
    ) -> impl Iterator<Item = Result<(Bytes, Bytes), StorageError>>;

    /// Applies `writes` atomically, without fsync. The next commit makes them durable. Until then,
    /// a crash may lose them, and with them all later ones.
    fn apply(&self, writes: Writes) -> Result<(), StorageError>;

    /// Applies `writes` atomically, and returns once they and all earlier writes are durable.
    /// `dead_bytes` is [`Batch::dead_bytes`].
    fn apply_durably(&self, writes: Writes, dead_bytes: u64) -> Result<(), StorageError>;

    /// Learns that a commit claims to be durable, before anything else is written.
    fn audit_commit(&self) {}
}

/// Reads and writes the values of one tree. Any number of threads may read while one commits.
#[derive(Debug, Default)]
pub struct Values {
    /// Held during a commit.
    committing: Mutex<()>,
    /// Read-locked while a chunked value is reassembled. A commit acquires the write lock once
    /// before deleting orphaned chunks, to wait for these readers.
    assembling: RwLock<()>,
    skips_bad_chunks: bool,
}

impl Values {
    /// With `skips_bad_chunks`, a scan goes on past a value with a chunk in a bad block, as a
    /// salvage must.
    pub fn new(skips_bad_chunks: bool) -> Self {
        Self { skips_bad_chunks, ..Self::default() }
    }

    /// Removes the chunks that a crash has orphaned. Must be called when the tree is opened.
    ///
    /// # Errors
    /// Fails if the tree does. The remaining orphans only waste space until the next call.
    pub fn recover(tree: &impl Tree) -> Result<(), StorageError> {
        keys_under(tree, chunks::orphan_marker_key(&[])).try_for_each(|entry_key| {
            Orphans::find(tree, chunks::key_of(&entry_key?))?.remove(tree)
        })
    }

    /// See [`Reader::read`](super::Reader::read).
    pub fn read(&self, tree: &impl Tree, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        let head = tree.get(&chunks::head_key(key))?;
        head.map_or(Ok(None), |head| self.value_of(tree, key, head))
    }

    /// See [`Reader::scan`](super::Reader::scan).
    pub fn scan(
        &self,
        tree: &impl Tree,
        from: &[u8],
        until: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Entry>, StorageError> {
        if until.is_some_and(|until| until <= from) {
            return Ok(Vec::new());
        }
        let until = until.map_or_else(chunks::end_of_heads, chunks::head_key);
        let mut heads = tree.range(chunks::head_key(from), until);
        let mut page = Vec::new();
        while page.len() < limit
            && let Some((head_key, head)) = heads.next().transpose()?
        {
            let key = head_key.slice_ref(chunks::key_of(&head_key));
            match self.value_of(tree, &key, head) {
                Ok(Some(value)) => page.push((key, Ok(value))),
                // A concurrent commit removed the key.
                Ok(None) => {}
                Err(StorageError::Corrupt(reason)) => page.push((key, Err(Unreadable(reason)))),
                Err(StorageError::BadBlock(reason)) if self.skips_bad_chunks => {
                    page.push((key, Err(Unreadable(reason))));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(page)
    }

    /// Applies `batch` atomically, and returns once it and all earlier batches are durable.
    ///
    /// # Errors
    /// Fails if the tree does. The state of the batch is then unknown.
    pub fn commit(&self, tree: &impl Tree, batch: &Batch) -> Result<(), StorageError> {
        let _guard = self.committing.lock();
        let mut writes = Writes::with_capacity(batch.writes.len());
        let mut orphans = Vec::new();
        for (key, (value, replaced)) in &batch.writes {
            orphans.extend(add(tree, &mut writes, key, value.as_ref(), *replaced)?);
        }
        mutant!(MetadataSkipsFsync, if mutants::is_metadata(batch) => return tree.apply(writes));
        tree.apply_durably(writes, batch.dead_bytes())?;
        tree.audit_commit();

        if !orphans.is_empty() {
            // Wait for readers that are still reassembling a replaced value.
            drop(self.assembling.write());
        }
        orphans.into_iter().try_for_each(|orphans| orphans.remove(tree))
    }

    /// Resolves `head` to its value. A chunked head is read again under the lock, because a
    /// concurrent commit may have replaced it and removed its chunks.
    fn value_of(
        &self,
        tree: &impl Tree,
        key: &[u8],
        head: Bytes,
    ) -> Result<Option<Bytes>, StorageError> {
        if let Head::Inline(value) = Head::parse(tree.format(), head)? {
            return Ok(Some(value));
        }
        let _guard = self.assembling.read();
        let Some(head) = tree.get(&chunks::head_key(key))? else { return Ok(None) };
        match Head::parse(tree.format(), head)? {
            Head::Inline(value) => Ok(Some(value)),
            Head::Chunked(index) => index.assemble(key, |chunk| tree.get(chunk)).map(Some),
        }
    }
}

/// Appends the new head of `key` to `writes`, and writes any chunks immediately. Returns the
/// chunks that applying `writes` will orphan.
fn add(
    tree: &impl Tree,
    writes: &mut Writes,
    key: &[u8],
    value: Option<&Bytes>,
    replaced: Replaced,
) -> Result<Option<Orphans>, StorageError> {
    if key.len() > chunks::MAX_KEY_BYTES {
        let why = format!("a key of {} bytes is too long", key.len());
        return Err(StorageError::Other(why.into()));
    }
    let format = tree.format();
    let to_chunk = value.filter(|value| format.must_chunk(value));
    // Writing chunks never relies on the claim: without the old index it would overwrite live
    // chunks before the commit.
    let skips_lookup = to_chunk.is_none() && replaced < Replaced::AtMost(format.threshold_bytes);
    let before = if skips_lookup { None } else { stored_index(tree, key)? };
    let (head, after) = match to_chunk {
        Some(value) => {
            let index = write_chunks(tree, key, value, before.as_ref())?;
            (Some(index.head().into()), Some(index))
        }
        None => (value.map(|value| format.inline_head(value)), None),
    };
    writes.push((chunks::head_key(key), head));
    if before.is_none() && after.is_none() {
        return Ok(None);
    }
    writes.push((chunks::orphan_marker_key(key), Some(Bytes::new())));
    let old = before.iter().flat_map(|index| (0..index.count()).map(|n| index.chunk_key(key, n)));
    let is_orphan =
        |chunk: &Vec<u8>| !after.as_ref().is_some_and(|index| index.references(key, chunk));
    Ok(Some(Orphans { key: key.to_vec(), chunks: old.filter(is_orphan).collect() }))
}

/// Reads the chunk index of `key`; `None` if its head is absent, inline or malformed.
fn stored_index(tree: &impl Tree, key: &[u8]) -> Result<Option<ChunkIndex>, StorageError> {
    match tree.get(&chunks::head_key(key))?.map(|head| Head::parse(tree.format(), head)) {
        Some(Ok(Head::Chunked(index))) => Ok(Some(index)),
        Some(Ok(Head::Inline(_)) | Err(_)) | None => Ok(None),
    }
}

/// Writes the new and changed chunks of `value` without overwriting those of `before`. Returns the
/// new chunk index.
fn write_chunks(
    tree: &impl Tree,
    key: &[u8],
    value: &Bytes,
    before: Option<&ChunkIndex>,
) -> Result<ChunkIndex, StorageError> {
    let mut index = ChunkIndex::new(tree.format(), value.len(), before);
    let mut writes = vec![(chunks::orphan_marker_key(key), Some(Bytes::new()))];
    let mut changed_in_a_row = 0;
    for (number, chunk) in (0..).zip(value.chunks(tree.format().chunk_bytes)) {
        if before.is_some_and(|before| number < before.count()) {
            if changed_in_a_row < MAX_CHANGED_CHUNKS
                && has_chunk(tree, &index.chunk_key(key, number), chunk)?
            {
                changed_in_a_row = 0;
                continue;
            }
            changed_in_a_row += 1;
            index.flip_side(number);
            mutant!(ChunksOverwritten, index.flip_side(number));
        }
        writes.push((index.chunk_key(key, number), Some(value.slice_ref(chunk))));
        if writes.len() == tree.format().batch_chunks {
            tree.apply(std::mem::take(&mut writes))?;
        }
    }
    tree.apply(writes)?;
    Ok(index)
}

/// Returns whether `chunk` is known to be stored. That only saves a write, so a read may fail.
fn has_chunk(tree: &impl Tree, chunk_key: &[u8], chunk: &[u8]) -> Result<bool, StorageError> {
    match tree.get(chunk_key) {
        Ok(stored) => Ok(stored.is_some_and(|stored| stored == chunk)),
        Err(StorageError::Io(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Lists the entry keys that begin with a prefix, whose first byte is a tag.
fn keys_under(
    tree: &impl Tree,
    prefix: Vec<u8>,
) -> impl Iterator<Item = Result<Bytes, StorageError>> {
    let keys = tree.range(prefix.clone(), vec![prefix[0] + 1]).map(|entry| Ok(entry?.0));
    keys.take_while(move |key| !key.as_ref().is_ok_and(|key| !key.starts_with(&prefix)))
}

/// The entry keys of one key's chunks that its head no longer references.
struct Orphans {
    key: Vec<u8>,
    chunks: Vec<Vec<u8>>,
}

impl Orphans {
    /// Finds the chunks of `key` that a crash has orphaned.
    fn find(tree: &impl Tree, key: &[u8]) -> Result<Self, StorageError> {
        let index = stored_index(tree, key)?;
        let mut found = Vec::new();
        for chunk in keys_under(tree, tree.format().chunks_of(key)) {
            let chunk = chunk?.to_vec();
            if !index.as_ref().is_some_and(|index| index.references(key, &chunk)) {
                found.push(chunk);
            }
        }
        Ok(Self { key: key.to_vec(), chunks: found })
    }

    /// Removes the chunks, then the orphan marker. Reverse order makes sled copy less.
    fn remove(self, tree: &impl Tree) -> Result<(), StorageError> {
        for batch in self.chunks.rchunks(tree.format().batch_chunks) {
            tree.apply(batch.iter().rev().map(|chunk| (chunk.clone(), None)).collect())?;
        }
        tree.apply(vec![(chunks::orphan_marker_key(&self.key), None)])
    }
}

#[cfg(feature = "mutants")]
mod mutants {
    use super::Batch;

    /// Returns whether a batch has only keys of the node's metadata.
    pub(super) fn is_metadata(batch: &Batch) -> bool {
        batch.iter().all(|(key, _)| matches!(key.first(), Some(0..=3)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::testing::Flaky;

    const LARGE: usize = Format::SLED.threshold_bytes;
    const SMALL: usize = LARGE - 1;

    /// Returns a batch that writes values of these sizes to `key`, with these claims.
    fn batch_of(key: &'static str, fill: u8, writes: &[(usize, Replaced)]) -> Batch {
        let mut batch = Batch::new();
        for (bytes, replaced) in writes {
            batch.replace(key.into(), Some(vec![fill; *bytes].into()), *replaced);
        }
        batch
    }

    /// Returns a tree in which the key `k` has a value of ones.
    fn tree_with(bytes: usize) -> (Flaky, Values) {
        let tree = Flaky::default();
        let values = Values::default();
        values.commit(&tree, &batch_of("k", 1, &[(bytes, Replaced::Unknown)])).expect("it commits");
        (tree, values)
    }

    #[test]
    fn only_small_writes_over_values_known_to_be_small_skip_the_lookup() {
        use Replaced::{AtMost, Unknown};
        for (writes, lookups) in [
            (&[(SMALL, AtMost(0))][..], 0),
            (&[(1, AtMost(SMALL)), (2, AtMost(1))], 0),
            (&[(1, AtMost(LARGE))], 1),
            (&[(1, Unknown)], 1),
            (&[(LARGE, AtMost(0))], 1),
            (&[(1, AtMost(LARGE)), (2, AtMost(1))], 1),
            (&[(1, Unknown), (2, AtMost(1))], 1),
            (&[(1, AtMost(0)), (2, Unknown)], 1),
        ] {
            let (tree, values) = tree_with(LARGE);
            tree.reads.set(0);
            values.commit(&tree, &batch_of("other", 2, writes)).expect("it commits");
            assert_eq!(tree.reads.get(), lookups, "{writes:?}");
        }
    }

    #[test]
    fn chunks_are_compared_until_several_in_a_row_have_changed() {
        const CHUNKS: usize = 16;
        let chunk_bytes = Format::SLED.chunk_bytes;
        for (changed, compared) in [(&[0, 1, 3, 4, 15][..], CHUNKS), (&[0, 2, 3, 4], 5)] {
            let mut value = vec![1; CHUNKS * chunk_bytes];
            let (tree, values) = tree_with(value.len());
            changed.iter().for_each(|number| value[number * chunk_bytes] = 2);
            let mut batch = Batch::new();
            batch.write("k".into(), Some(value.clone().into()));

            tree.reads.set(0);
            values.commit(&tree, &batch).expect("it commits");
            assert_eq!(tree.reads.get(), 1 + compared, "the head, and chunks: {changed:?}");
            assert!(values.read(&tree, b"k").expect("it is intact") == Some(value.into()));
        }
    }

    #[test]
    fn crash_in_a_coalesced_batch_leaves_the_old_or_the_new_value_and_no_orphans() {
        use Replaced::AtMost;
        // Its chunks take several batches.
        const HUGE: usize = 10 * LARGE;
        for writes in [
            &[(HUGE, AtMost(HUGE)), (1, AtMost(HUGE)), (HUGE, AtMost(1))][..],
            &[(1, AtMost(HUGE)), (HUGE, AtMost(1))],
            &[(1, AtMost(HUGE)), (2, AtMost(1))],
            // A false claim.
            &[(HUGE, AtMost(0))],
        ] {
            let new_bytes = writes[writes.len() - 1].0;
            let mut outcomes = Vec::new();
            for applied in 0.. {
                let (tree, values) = tree_with(HUGE);
                tree.crashes_after.set(Some(applied));
                let committed = values.commit(&tree, &batch_of("k", 2, writes));
                tree.crashes_after.set(None);
                Values::recover(&tree).expect("the store opens");
                let read = values.read(&tree, b"k").expect("it is intact").expect("a value");
                let is_new = read == vec![2; new_bytes];
                assert!(is_new || read == vec![1; HUGE], "{writes:?}: torn after {applied}");
                let needed = tree_with(read.len()).0.entries.into_inner().len();
                assert_eq!(tree.entries.borrow().len(), needed, "{writes:?} after {applied}");
                outcomes.push(is_new);
                if committed.is_ok() {
                    break;
                }
            }
            assert!(outcomes.is_sorted() && outcomes.ends_with(&[true]), "{outcomes:?}");
        }
    }

    #[test]
    fn transient_read_error_neither_removes_live_chunks_nor_leaks_orphans() {
        let tree = Flaky::default();
        let values = Values::default();
        let mut batch = Batch::new();
        let value = Some(Bytes::from(vec![7; 100_000]));
        batch.write("k".into(), value.clone());
        values.commit(&tree, &batch).expect("it commits");
        tree.entries.borrow_mut().insert(chunks::orphan_marker_key(b"k"), Bytes::new());
        tree.fails.set(true);
        Values::recover(&tree).expect_err("the head cannot be read");
        assert_eq!(values.read(&tree, b"k").expect("the value is intact"), value);
        batch.write("k".into(), None);
        tree.fails.set(true);
        values.commit(&tree, &batch).expect_err("an unread head is not overwritten");
        assert_eq!(values.read(&tree, b"k").expect("the value is intact"), value);
        values.commit(&tree, &batch).expect("it commits");
        assert!(tree.entries.borrow().is_empty());
    }
}
