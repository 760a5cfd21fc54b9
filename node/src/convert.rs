//! Conversion of a stopped store to another engine.
//!
//! The identity file says which engine counts, and is replaced in one step when the copy is
//! durable. So a crash leaves the old store or the new one, and the node keeps its id: it has lost
//! nothing (rule W1).

use std::{fs, io, path::Path};

use crate::{
    config::EngineKind,
    engine::{self, Batch, Engine, EngineError, Options},
    identity::{read_identity, write_identity},
    migrate::read_again,
    store::{Binding, Store, StoreError},
};

/// The number of entries that are read at a time. Each may be large.
const PAGE: usize = 16;
/// The size from which a batch is committed, in bytes.
const BATCH_BYTES: usize = 1 << 20;
/// The cache of the old engine, in MiB.
const CACHE_MIB: u64 = 64;

/// Moves all entries of the store in `data` to another engine, and returns their number; `None` if
/// it has never served, or has that engine. `progress` is told the number so far.
///
/// # Errors
/// The store is in use or cannot be read, or the disk has no room for both. It keeps its engine
/// and its records then.
///
/// # Panics
/// If the engine is not one of [`EngineKind::ON_DISK`].
pub fn convert_store(
    data: &Path,
    to: EngineKind,
    progress: impl FnMut(u64),
) -> Result<Option<u64>, StoreError> {
    assert!(EngineKind::ON_DISK.contains(&to), "{to} would lose all records");
    let Some(bound) = read_identity(data)?.1.filter(|bound| bound.engine != to) else {
        return Ok(None);
    };
    let old = Store::open(data, bound, CACHE_MIB)?;
    let folder = to.folder(data);
    // An earlier attempt may have left records that are gone since.
    remove(&folder)?;
    let copied = engine::open(to, &folder, &Options::default())
        .and_then(|new| copy(old.engine.as_ref(), new.as_ref(), progress));
    if copied.is_err() {
        remove(&folder)?;
    }
    let count = copied?;
    write_identity(data, &old.id, Some(Binding { engine: to, ..bound }))?;
    drop(old.engine);
    remove(&bound.engine.folder(data))?;
    Ok(Some(count))
}

fn copy(
    old: &dyn Engine,
    new: &dyn Engine,
    mut progress: impl FnMut(u64),
) -> Result<u64, EngineError> {
    let mut from = Vec::new();
    let mut batch = Batch::new();
    let mut count = 0;
    loop {
        let page = old.scan(&from, None, PAGE)?;
        let Some((last, _)) = page.last() else { return new.commit(batch).map(|()| count) };
        from = [last, &[0][..]].concat();
        for (key, value) in page {
            let value = value.or_else(|_| read_again(old, &key))?;
            batch.write(key, Some(value));
            count += 1;
        }
        if batch.bytes() >= BATCH_BYTES {
            new.commit(std::mem::take(&mut batch))?;
            progress(count);
        }
    }
}

fn remove(folder: &Path) -> Result<(), StoreError> {
    match fs::remove_dir_all(folder) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(StoreError::Io { path: folder.to_owned(), source })
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::id::ClusterId;

    use super::*;
    use crate::{engine::MemoryEngine, migrate::tests::FailingScans, store::format_store};

    #[test]
    fn a_value_that_one_read_missed_is_copied() {
        let (old, new, mut batch) = (MemoryEngine::new(), MemoryEngine::new(), Batch::new());
        batch.write("k".into(), Some("v".into()));
        old.commit(batch).expect("it commits");
        copy(&FailingScans(std::sync::Arc::new(old)), &new, drop).expect("it is copied");
        assert_eq!(new.read(b"k").expect("it is read"), Some("v".into()));
    }

    #[test]
    fn a_store_keeps_its_id_and_entries_there_and_back_and_nothing_of_an_earlier_attempt() {
        let folder = tempfile::tempdir().expect("a folder");
        let data = folder.path();
        let open =
            |engine| Store::open(data, Binding { cluster: ClusterId(7), layout: None, engine }, 8);
        let write = |engine: &dyn Engine, keys: std::ops::Range<u8>| {
            let mut batch = Batch::new();
            keys.for_each(|key| batch.write(vec![key].into(), Some(vec![key; 40_000].into())));
            engine.commit(batch).expect("it commits");
        };
        let id = format_store(data, "n1").expect("a store");
        let store = open(EngineKind::Sled).expect("it opens");
        store.begin().expect("it is bound");
        write(store.engine.as_ref(), 0..40);
        let entries = store.engine.scan(&[], None, 99).expect("entries");
        let in_use = convert_store(data, EngineKind::Fjall, drop);
        assert!(matches!(in_use, Err(StoreError::InUse { .. })));
        drop(store);
        let earlier = engine::open(EngineKind::Fjall, &data.join("fjall"), &Options::default());
        write(earlier.expect("a store").as_ref(), 50..51);
        for to in [EngineKind::Fjall, EngineKind::Sled] {
            assert_eq!(convert_store(data, to, drop).expect("it is converted"), Some(40));
            let store = open(to).expect("it opens");
            assert!(
                store.id == id && store.engine.scan(&[], None, 99).expect("entries") == entries
            );
        }
        assert!(!data.join("fjall").exists());
    }
}
