//! Values in an engine's tree: small ones whole, large ones in [pieces](super::pieces).

use std::sync::{
    Mutex, PoisonError, RwLock,
    atomic::{AtomicBool, Ordering},
};

use bytes::Bytes;

use super::{
    Batch, EngineError, Entry, Unreadable,
    pieces::{self, BATCH_PIECES, Cut, Head, Tags},
};

/// Writes to a tree: for each entry key new bytes, or `None` to remove the entry.
pub(super) type Writes = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// An ordered map whose entries must stay small.
pub(super) trait Tree {
    /// The tags of its entries.
    const TAGS: Tags;

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError>;

    /// Lists the entries from `from` to before `until`.
    fn range(
        &self,
        from: Vec<u8>,
        until: Vec<u8>,
    ) -> impl Iterator<Item = Result<(Bytes, Bytes), EngineError>>;

    /// Applies all writes or none. They are durable with the next commit at the latest.
    fn apply(&self, writes: Writes) -> Result<(), EngineError>;

    /// Applies all writes or none, and returns when they and all before them are durable.
    fn apply_durably(&self, writes: Writes) -> Result<(), EngineError>;
}

/// Reads and writes the values of one tree.
#[derive(Debug, Default)]
pub(super) struct Values {
    /// Held during a commit.
    committing: Mutex<()>,
    /// Locked for reading while a value in pieces is assembled. Who has had it for writing may
    /// remove the pieces that no head names any more.
    assembling: RwLock<()>,
    /// Whether any value is in pieces. While none is, a commit need not look for old pieces.
    has_pieces: AtomicBool,
}

impl Values {
    /// Removes the stray pieces that a crash has left. It is called before anything else.
    pub(super) fn recover<T: Tree>(&self, tree: &T) -> Result<(), EngineError> {
        let removed = keys_under(tree, pieces::strays_key(&[])).try_for_each(|entry_key| {
            Strays::find(tree, pieces::key_of(&entry_key?))?.remove(tree)
        });
        match removed {
            // They only take room, and the records of a damaged store can still be salvaged.
            Err(error @ (EngineError::Damaged(_) | EngineError::Failed(_))) => {
                tracing::warn!(%error, "stray pieces of values stay until the next start");
            }
            removed => removed?,
        }
        // A piece that cannot be read is one too.
        let has_pieces = keys_under(tree, vec![T::TAGS.pieces]).next().is_some();
        self.has_pieces.store(has_pieces, Ordering::Relaxed);
        Ok(())
    }

    /// See [`Engine::read`](super::Engine::read).
    pub(super) fn read(&self, tree: &impl Tree, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let head = tree.get(&pieces::head_key(key))?;
        head.map_or(Ok(None), |head| self.value_of(tree, key, head))
    }

    /// See [`Engine::scan`](super::Engine::scan).
    pub(super) fn scan(
        &self,
        tree: &impl Tree,
        from: &[u8],
        until: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Entry>, EngineError> {
        if until.is_some_and(|until| until <= from) {
            return Ok(Vec::new());
        }
        let until = until.map_or_else(pieces::end_of_heads, pieces::head_key);
        let mut heads = tree.range(pieces::head_key(from), until);
        let mut page = Vec::new();
        while page.len() < limit
            && let Some((head_key, head)) = heads.next().transpose()?
        {
            let key = head_key.slice_ref(pieces::key_of(&head_key));
            match self.value_of(tree, &key, head) {
                Ok(Some(value)) => page.push((key, Ok(value))),
                // The key was removed meanwhile.
                Ok(None) => {}
                Err(EngineError::Damaged(reason)) => page.push((key, Err(Unreadable(reason)))),
                Err(error) => return Err(error),
            }
        }
        Ok(page)
    }

    /// See [`Engine::commit`](super::Engine::commit).
    pub(super) fn commit(&self, tree: &impl Tree, batch: &Batch) -> Result<(), EngineError> {
        let _alone = self.committing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut writes = Writes::new();
        let mut strays = Vec::new();
        for (key, value) in batch.iter() {
            strays.extend(self.add(tree, &mut writes, key, value.map(AsRef::as_ref))?);
        }
        tree.apply_durably(writes)?;
        if !strays.is_empty() {
            // Whoever has read a head that is replaced now has its pieces by then.
            drop(self.assembling.write().unwrap_or_else(PoisonError::into_inner));
        }
        strays.into_iter().try_for_each(|strays| strays.remove(tree))
    }

    /// Reads the value of a head. One that names pieces is read again: a commit may have replaced
    /// it, and removed the pieces.
    fn value_of<T: Tree>(
        &self,
        tree: &T,
        key: &[u8],
        head: Bytes,
    ) -> Result<Option<Bytes>, EngineError> {
        if let Head::Whole(value) = Head::parse(T::TAGS, head)? {
            return Ok(Some(value));
        }
        let _stay = self.assembling.read().unwrap_or_else(PoisonError::into_inner);
        let Some(head) = tree.get(&pieces::head_key(key))? else { return Ok(None) };
        match Head::parse(T::TAGS, head)? {
            Head::Whole(value) => Ok(Some(value)),
            Head::Cut(cut) => cut.assemble(key, |piece| tree.get(piece)).map(Some),
        }
    }

    /// Adds the write of `key` to `writes`; pieces are written at once. Returns the pieces that are
    /// stray after `writes`.
    fn add<T: Tree>(
        &self,
        tree: &T,
        writes: &mut Writes,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<Strays>, EngineError> {
        if key.len() > pieces::MAX_KEY_BYTES {
            return Err(EngineError::Failed(format!("a key of {} bytes", key.len())));
        }
        let has_pieces = self.has_pieces.load(Ordering::Relaxed);
        let before = if has_pieces { replaced_cut(tree, key)? } else { None };
        let (head, after) = match value {
            Some(value) if T::TAGS.must_cut(value) => {
                self.has_pieces.store(true, Ordering::Relaxed);
                let cut = write_pieces(tree, key, value, before.as_ref())?;
                (Some(cut.head()), Some(cut))
            }
            value => (value.map(|value| [T::TAGS.whole, value].concat()), None),
        };
        writes.push((pieces::head_key(key), head));
        if before.is_none() && after.is_none() {
            return Ok(None);
        }
        writes.push((pieces::strays_key(key), Some(Vec::new())));
        let old = before.iter().flat_map(|cut| (0..cut.count()).map(|n| cut.piece_key(key, n)));
        let is_stray = |piece: &Vec<u8>| !after.as_ref().is_some_and(|cut| cut.names(key, piece));
        Ok(Some(Strays { key: key.to_vec(), pieces: old.filter(is_stray).collect() }))
    }
}

/// Reads which pieces the head of a key names. One of no known kind names none.
fn stored_cut<T: Tree>(tree: &T, key: &[u8]) -> Result<Option<Cut>, EngineError> {
    match tree.get(&pieces::head_key(key))?.map(|head| Head::parse(T::TAGS, head)) {
        Some(Ok(Head::Cut(cut))) => Ok(Some(cut)),
        Some(Ok(Head::Whole(_)) | Err(_)) | None => Ok(None),
    }
}

/// Reads which pieces a write of a key replaces. A head that two reads find damaged names none, so
/// that its record can be repaired.
fn replaced_cut(tree: &impl Tree, key: &[u8]) -> Result<Option<Cut>, EngineError> {
    match stored_cut(tree, key).or_else(|_| stored_cut(tree, key)) {
        Err(EngineError::Damaged(_)) => Ok(None),
        cut => cut,
    }
}

/// Writes the pieces of a value that differ from those before, beside them.
fn write_pieces<T: Tree>(
    tree: &T,
    key: &[u8],
    value: &[u8],
    before: Option<&Cut>,
) -> Result<Cut, EngineError> {
    let mut cut = Cut::new(T::TAGS, value.len(), before);
    let mut writes = vec![(pieces::strays_key(key), Some(Vec::new()))];
    for (number, piece) in (0..).zip(pieces::cut(value)) {
        if before.is_some_and(|before| number < before.count()) {
            // A piece that cannot be read is written anew.
            let old = tree.get(&cut.piece_key(key, number));
            if old.is_ok_and(|old| old.is_some_and(|old| old == piece)) {
                continue;
            }
            cut.turn(number);
        }
        writes.push((cut.piece_key(key, number), Some(piece.to_vec())));
        if writes.len() == BATCH_PIECES {
            tree.apply(std::mem::take(&mut writes))?;
        }
    }
    tree.apply(writes)?;
    Ok(cut)
}

/// Lists the entry keys that begin with a prefix, whose first byte is a tag.
fn keys_under(
    tree: &impl Tree,
    prefix: Vec<u8>,
) -> impl Iterator<Item = Result<Bytes, EngineError>> {
    let keys = tree.range(prefix.clone(), vec![prefix[0] + 1]).map(|entry| Ok(entry?.0));
    keys.take_while(move |key| !key.as_ref().is_ok_and(|key| !key.starts_with(&prefix)))
}

/// Pieces of a key that no head names any more, by their entry keys.
struct Strays {
    key: Vec<u8>,
    pieces: Vec<Vec<u8>>,
}

impl Strays {
    /// Finds the stray pieces that a crash has left of a key.
    fn find<T: Tree>(tree: &T, key: &[u8]) -> Result<Self, EngineError> {
        let cut = stored_cut(tree, key)?;
        let mut found = Vec::new();
        for piece in keys_under(tree, T::TAGS.pieces_of(key)) {
            let piece = piece?.to_vec();
            if !cut.as_ref().is_some_and(|cut| cut.names(key, &piece)) {
                found.push(piece);
            }
        }
        Ok(Self { key: key.to_vec(), pieces: found })
    }

    /// Removes them, from the last one on: so sled copies less.
    fn remove(self, tree: &impl Tree) -> Result<(), EngineError> {
        for some in self.pieces.rchunks(BATCH_PIECES) {
            tree.apply(some.iter().rev().map(|piece| (piece.clone(), None)).collect())?;
        }
        tree.apply(vec![(pieces::strays_key(&self.key), None)])
    }
}

#[cfg(test)]
mod tests {
    use std::{
        cell::{Cell, RefCell},
        collections::BTreeMap,
    };

    use super::*;

    /// A tree whose next read can be made to fail.
    #[derive(Default)]
    struct Flaky {
        entries: RefCell<BTreeMap<Vec<u8>, Vec<u8>>>,
        fails: Cell<bool>,
    }

    impl Tree for Flaky {
        const TAGS: Tags = Tags { pieces: 1, whole: &[0], cut: &[1] };

        fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
            if self.fails.take() {
                return Err(EngineError::Damaged("a block".into()));
            }
            Ok(self.entries.borrow().get(key).cloned().map(Bytes::from))
        }

        fn range(
            &self,
            from: Vec<u8>,
            until: Vec<u8>,
        ) -> impl Iterator<Item = Result<(Bytes, Bytes), EngineError>> {
            let all = self.entries.borrow().clone().into_iter();
            let within = all.filter(move |(key, _)| from <= *key && *key < until);
            within.map(|(key, value)| Ok((key.into(), value.into())))
        }

        fn apply(&self, writes: Writes) -> Result<(), EngineError> {
            for (key, value) in writes {
                match value {
                    Some(value) => self.entries.borrow_mut().insert(key, value),
                    None => self.entries.borrow_mut().remove(&key),
                };
            }
            Ok(())
        }

        fn apply_durably(&self, writes: Writes) -> Result<(), EngineError> {
            self.apply(writes)
        }
    }

    #[test]
    fn one_failed_read_of_a_head_neither_removes_live_pieces_nor_leaves_stray_ones() {
        let tree = Flaky::default();
        let values = Values::default();
        let mut batch = Batch::new();
        let value = Some(Bytes::from(vec![7; 100_000]));
        batch.write("k".into(), value.clone());
        values.commit(&tree, &batch).expect("it commits");
        tree.entries.borrow_mut().insert(pieces::strays_key(b"k"), Vec::new());
        tree.fails.set(true);
        values.recover(&tree).expect("the store opens");
        assert_eq!(values.read(&tree, b"k").expect("it is whole"), value);
        batch.write("k".into(), None);
        tree.fails.set(true);
        values.commit(&tree, &batch).expect("it commits");
        assert!(tree.entries.borrow().is_empty());
    }
}
