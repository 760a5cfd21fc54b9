//! Quarantine: moves an unusable store aside and formats a new one in its place (rule W1).
//!
//! A node whose records are missing or unreadable must not return under its old id, because it
//! would deny writes that it acknowledged. Once the cluster agrees (`startup/replacement.rs`), a
//! new node with an empty store takes over its name and address. Nothing is deleted: the old
//! directory stays next to the new one.

use std::{
    ffi::OsString,
    fmt,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use cartwheel_protocol::id::NodeId;
use cartwheel_rpc::ids::parse_node_id;

use super::{
    Binding, Store, StoreError, StoreId, format_store_of, identity::read_identity, lock,
    metadata::read_saved,
};
use crate::{
    committer::check_steps,
    engine::{Engine, EngineError, Options},
    system::durable,
};

/// File in the directory of a store: the id of the node that is to replace its own.
const SUCCESSOR: &str = "successor";

/// Opens a store as [`Store::open`] does, and refuses one whose records are gone or unreadable as
/// [`StoreError::Unusable`]: another node can take its place (rule W1).
///
/// A store that never served has nothing to deny, and a new one would fare no better.
pub(crate) fn open_checked(
    data: &Path,
    asked: Binding,
    options: &Options,
) -> Result<Store, StoreError> {
    let opened = Store::open(data, asked, options).and_then(|store| {
        check_metadata(store.engine.as_ref())?;
        Ok(store)
    });
    match opened {
        Err(why) if is_unusable(&why) && read_identity(data)?.1.is_some() => {
            Err(StoreError::Unusable { path: data.to_owned(), why: Box::new(why) })
        }
        opened => opened,
    }
}

/// Id of the node that is to replace that of a store. It is chosen once: the others may decree it
/// while no process waits for that.
pub(crate) fn successor_of(data: &Path) -> Result<NodeId, StoreError> {
    let path = data.join(SUCCESSOR);
    let failed = |source| StoreError::Io { path: path.clone(), source };
    let chosen = match fs::read_to_string(&path) {
        Ok(text) => parse_node_id(text.trim()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(failed(error)),
    };
    if let Some(chosen) = chosen {
        return Ok(chosen);
    }
    let new = NodeId(rand::random());
    durable::write(&path, &new.to_string()).map_err(failed)?;
    Ok(new)
}

/// Notes that a store serves after all, so that nothing replaces its node.
pub(crate) fn forget_successor(data: &Path) -> Result<(), StoreError> {
    let path = data.join(SUCCESSOR);
    match fs::remove_file(&path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(StoreError::Io { path, source })
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Moves a store aside, and formats one for its [successor](successor_of) in its place and under
/// its name.
pub(crate) fn set_aside(data: &Path, why: &dyn fmt::Display) -> Result<(), StoreError> {
    let (old, _) = read_identity(data)?;
    let new = successor_of(data)?;
    let aside = move_aside(data)?;
    let new = format_store_of(data, StoreId { id: new, name: old.name })?;
    tracing::warn!(
        %why, old = %old.id, new = %new.id, name = new.name, aside = %aside.display(),
        "the store is unusable and was quarantined; starting as a new node with the same name"
    );
    Ok(())
}

/// Checks that the node's own notes beside the records can be read. Without its view, or its
/// shards' step numbers, it cannot go on even if all records are there.
fn check_metadata(engine: &dyn Engine) -> Result<(), EngineError> {
    check_steps(engine)?;
    read_saved(engine).map(drop)
}

/// Whether the records of a store are gone or unreadable, so that it can never serve again.
fn is_unusable(error: &StoreError) -> bool {
    match error {
        StoreError::Lost { .. } => true,
        StoreError::Engine(error) => match error {
            EngineError::CannotOpen { .. } | EngineError::Damaged(_) | EngineError::Failed(_) => {
                true
            }
            // A store that a later build wrote is sound.
            EngineError::InUse { .. } | EngineError::Newer(_) | EngineError::Io(_) => false,
        },
        StoreError::NotFormatted { .. }
        | StoreError::NotEmpty { .. }
        | StoreError::Name(_)
        | StoreError::OtherCluster { .. }
        | StoreError::OtherLayout { .. }
        | StoreError::OtherEngine { .. }
        | StoreError::OtherFormat { .. }
        | StoreError::Unusable { .. }
        | StoreError::Forgotten { .. }
        | StoreError::Identity { .. }
        | StoreError::InUse { .. }
        | StoreError::Io { .. } => false,
    }
}

/// Moves a store's directory aside: to the first free name beside it.
fn move_aside(data: &Path) -> Result<PathBuf, StoreError> {
    let failed = |source| StoreError::Io { path: data.to_owned(), source };
    // Nobody serves the store, and nobody else is about to move it.
    let _lock = lock(data)?;
    // If the directory is a link, its target is moved, and the new directory is created there.
    let dir = data.canonicalize().map_err(failed)?;
    for number in 1_u32.. {
        let mut aside = OsString::from(&dir);
        aside.push(format!(".set-aside-{number}"));
        let aside = PathBuf::from(aside);
        if aside.exists() {
            continue;
        }
        fs::rename(&dir, &aside).map_err(failed)?;
        fs::create_dir(&dir).map_err(failed)?;
        // A power loss must not bring the old directory back once the new node has acknowledged
        // writes.
        if let Some(parent) = dir.parent() {
            File::open(parent).and_then(|parent| parent.sync_all()).map_err(failed)?;
        }
        return Ok(aside);
    }
    unreachable!("some name is free")
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use cartwheel_protocol::id::ClusterId;

    use super::*;
    use crate::{
        committer::STEP_PREFIX,
        engine::EngineKind,
        store::{format_store, store_id},
    };

    const HOME: Binding = Binding { cluster: ClusterId(7), layout: None, engine: EngineKind::Sled };

    /// Opens a store. One that cannot serve again is set aside for a new node.
    fn reopen(data: &Path, asked: Binding) -> Result<Store, StoreError> {
        match open_checked(data, asked, &Options::default()) {
            Err(StoreError::Unusable { why, .. }) => {
                set_aside(data, &why)?;
                open_checked(data, asked, &Options::default())
            }
            opened => opened,
        }
    }

    #[test]
    fn a_store_that_cannot_serve_again_is_set_aside_whole_and_a_new_one_has_its_name() {
        let dir = tempfile::tempdir().expect("a directory");
        let data = dir.path().join("data");
        let damage = || fs::remove_file(data.join("sled").join("db")).expect("its log");
        let open = |may_replace| {
            let store = if may_replace {
                reopen(&data, HOME)
            } else {
                open_checked(&data, HOME, &Options::default())
            }?;
            store.begin()?;
            Ok::<_, StoreError>(store.id.clone())
        };
        let mut ids = vec![format_store(&data, "n1").expect("a store").id];
        for number in 1..=2 {
            assert_eq!(open(true).expect("a sound store").id, ids[number - 1]);
            damage();
            let message = open(false).expect_err("it may not be quarantined").to_string();
            for part in ["--name, --seed and --join", "rule W1", "data"] {
                assert!(message.contains(part), "{part} is missing in: {message}");
            }
            let new = open(true).expect("a new store");
            assert!(new.name == "n1" && !ids.contains(&new.id), "{new:?}");
            let aside = dir.path().join(format!("data.set-aside-{number}"));
            assert_eq!(store_id(&aside).expect("the old store").id, ids[number - 1]);
            assert!(aside.join("sled").join("conf").exists(), "nothing was deleted");
            ids.push(new.id);
        }
    }

    #[test]
    fn successor_id_is_stable_until_the_store_serves_again() {
        let dir = tempfile::tempdir().expect("a directory");
        let data = dir.path().join("data");
        let first = format_store(&data, "n1").expect("a store").id;
        forget_successor(&data).expect("there is none");
        let chosen = successor_of(&data).expect("an id");
        assert_ne!(chosen, first);
        assert_eq!(successor_of(&data).expect("the same id"), chosen);
        forget_successor(&data).expect("it is forgotten");
        let chosen_anew = successor_of(&data).expect("an id");
        assert_ne!(chosen_anew, chosen);
        set_aside(&data, &"a test").expect("it is moved");
        assert_eq!(store_id(&data).expect("a new store").id, chosen_anew);
    }

    #[test]
    fn store_with_corrupt_metadata_is_set_aside() {
        use crate::engine::Batch;

        let dir = tempfile::tempdir().expect("a directory");
        let data = dir.path().join("data");
        let mut last = format_store(&data, "n1").expect("a store").id;
        for note in [vec![STEP_PREFIX, 0, 0], vec![STEP_PREFIX + 1]] {
            let store = Store::open(&data, HOME, &Options::default()).expect("it opens");
            store.begin().expect("it serves");
            let mut batch = Batch::new();
            batch.write(note.into(), Some(vec![1, 2, 3].into()));
            store.engine.commit(batch).expect("it is written");
            drop(store);
            let message =
                open_checked(&data, HOME, &Options::default()).err().expect("it is refused");
            assert!(message.to_string().contains("data"), "{message}");
            let new = reopen(&data, HOME).expect("a new store");
            assert_ne!(new.id.id, last);
            last = new.id.id;
        }
    }

    #[test]
    fn store_marked_corrupt_is_set_aside_but_a_newer_format_is_not() {
        use crate::engine::{Batch, checksum};

        let dir = tempfile::tempdir().expect("a directory");
        let data = dir.path().join("data");
        let begun = || {
            let id = format_store(&data, "n1").expect("a store").id;
            let store = Store::open(&data, HOME, &Options::default()).expect("it opens");
            store.begin().expect("it serves");
            (id, store)
        };
        let (first, store) = begun();
        drop(store);
        fs::write(data.join("sled").join("damaged"), "page 7\n").expect("a note");
        let message = open_checked(&data, HOME, &Options::default())
            .err()
            .expect("it is refused")
            .to_string();
        assert!(message.contains("page 7") && message.contains("rule W1"), "{message}");
        assert_ne!(reopen(&data, HOME).expect("a new store").id.id, first);

        fs::remove_dir_all(&data).expect("the new store");
        let (_, store) = begun();
        let key = &[STEP_PREFIX + 1][..];
        let format = [u8::MAX];
        let mut batch = Batch::new();
        batch.write(Bytes::copy_from_slice(key), Some(checksum::seal(key, &format)));
        store.engine.commit(batch).expect("it is written");
        drop(store);
        let message = reopen(&data, HOME).err().expect("it is refused").to_string();
        assert!(message.contains("format 255; it was written by a newer"), "{message}");
        assert!(data.join("sled").join("db").exists(), "it is left where it was");
    }

    #[test]
    fn a_store_that_never_served_or_is_asked_for_something_else_is_not_set_aside() {
        let dir = tempfile::tempdir().expect("a directory");
        let data = dir.path().join("data");
        let refused = |asked| {
            let error = reopen(&data, asked).err();
            error.expect("it is refused")
        };
        format_store(&data, "n1").expect("a store");
        drop(Store::open(&data, HOME, &Options::default()).expect("a start that fails later"));
        fs::remove_file(data.join("sled").join("db")).expect("its log");
        let error = refused(HOME);
        assert!(matches!(error, StoreError::Engine(EngineError::CannotOpen { .. })), "{error}");
        fs::remove_dir_all(data.join("sled")).expect("it was never served");
        let serves = Store::open(&data, HOME, &Options::default()).expect("its first run");
        serves.begin().expect("it is noted");
        assert!(matches!(refused(HOME), StoreError::InUse { .. }));
        drop(serves);
        let elsewhere = Binding { cluster: ClusterId(8), ..HOME };
        assert!(matches!(refused(elsewhere), StoreError::OtherCluster { .. }));
        let beside = fs::read_dir(dir.path()).expect("a directory").count();
        assert_eq!(beside, 1, "nothing was set aside");
    }
}
