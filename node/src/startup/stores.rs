//! The store during startup: opens it, describes it to the machine, and replaces it.

use std::sync::Arc;

use cartwheel_driver::startup::{BoundStore, Predecessor, Successor, has_left};
use cartwheel_protocol::{
    id::{ClusterId, Incarnation},
    membership::PersistentState,
    ring::Layout,
    view::View,
};
use cartwheel_rpc::ids::new_change_id;

use super::incarnations::StoredIncarnations;
use crate::{
    config::{NodeConfig, SKIP_FSYNC},
    engine::{CommitAudit, EngineKind, disk_space},
    error::NodeError,
    store::{
        Binding, DataDir, Store, StoreError, StoreId, engine_on_disk, format_in, has_records,
        identity::{IDENTITY, read_identity},
        lock,
        metadata::{read_membership, write_membership},
        quarantine::{
            Disposal, allocated_bytes, confirm_unusable, finish_move, open_checked, pin_successor,
            pinned_cluster, replace_store, successor_of,
        },
    },
};

/// What a data directory holds.
pub(super) enum Found {
    Usable(Store),
    Unusable {
        /// The directory, which must keep holding this store.
        dir: DataDir,
        old: Predecessor,
        why: Box<StoreError>,
    },
}

/// Opens the store in `dir`, which is formatted if there is none. Records its engine in `config`,
/// so that a successor gets the same one.
pub(super) fn open(config: &mut NodeConfig, dir: &DataDir) -> Result<Found, NodeError> {
    let found = confirm_unusable(|| find_store(dir, config.name.as_deref()));
    dir.checked()?;
    let (id, served) = match (found, config.name.clone()) {
        (Err(StoreError::Unusable { why, .. }), Some(name)) => {
            config.engine = config.engine.or_else(|| engine_on_disk(&config.data));
            return Ok(Found::Unusable {
                dir: dir.clone(),
                old: Predecessor { name, known: None },
                why,
            });
        }
        (found, _) => found?,
    };

    if id.is_gated() {
        return Err(StoreError::Gated { path: config.data.clone() }.into());
    }
    if let Some(name) = config.name.as_ref().filter(|name| **name != id.name) {
        tracing::warn!("--name {name} is ignored, because this store belongs to {}", id.name);
    }
    let stored_engine = served.map(|served| served.engine).or_else(|| engine_on_disk(&config.data));
    let engine = *config.engine.get_or_insert(stored_engine.unwrap_or(EngineKind::Fjall));
    let dir = dir.with_store_of(Some(id.id));
    match open_checked(&dir, engine, &engine_options(config, &dir)?) {
        Err(StoreError::Unusable { why, .. }) => {
            let known = served.map(|served| (served.cluster, id.id));
            Ok(Found::Unusable { dir, old: Predecessor { name: id.name, known }, why })
        }
        opened => Ok(Found::Usable(opened?)),
    }
}

fn engine_options(
    config: &NodeConfig,
    dir: &DataDir,
) -> Result<crate::engine::Options, StoreError> {
    let mut audit = None;
    if let Some(findings) = &config.commit_audit {
        let opened = CommitAudit::open(findings, dir.checked()?);
        audit = Some(Arc::new(opened.map_err(StoreError::io(findings))?));
    }
    Ok(crate::engine::Options {
        cache_bytes: (config.cache_mib() - config.record_cache_mib()) << 20,
        fdatasync: !config.has_mutant(SKIP_FSYNC),
        audit,
        ..Default::default()
    })
}

/// Reads the store's identity and cluster binding. Formats a new store if there is none and a node
/// name is configured, so a node that lost its disk returns with a new id. A store with data but no
/// readable identity is [`StoreError::Unusable`].
fn find_store(dir: &DataDir, name: Option<&str>) -> Result<(StoreId, Option<Binding>), StoreError> {
    let data = dir.path();
    finish_move(dir)?;
    let has_engine = engine_on_disk(data).is_some();
    let why = match read_identity(data) {
        Err(StoreError::NotFormatted { .. }) if has_engine => {
            let reason = "the file is missing".to_owned();
            StoreError::Identity { path: data.join(IDENTITY), reason }
        }
        Err(why @ (StoreError::NotFormatted { .. } | StoreError::Identity { .. })) => why,
        found => return found,
    };
    if has_engine {
        // A process that still serves the store must not be replaced.
        drop(lock(dir)?);
        return Err(StoreError::Unusable { path: data.to_owned(), why: Box::new(why) });
    }
    let Some(name) = name else { return Err(why) };
    let store = format_in(dir, name)?;
    tracing::info!(node = %store.id, name, "created a new store");
    Ok((store, None))
}

/// Describes a store that has served `cluster`, for a new incarnation at `address`.
pub(super) fn describe(
    store: &Store,
    cluster: ClusterId,
    stored: &StoredIncarnations,
    saved: Option<Arc<PersistentState>>,
    address: Arc<str>,
) -> Result<BoundStore, NodeError> {
    let StoreId { id: node, name } = store.id.clone();
    let has_left = saved.as_ref().is_some_and(|saved| has_left(node, saved));
    let is_drained = has_left && !has_records(store.engine.as_ref())?;
    let past = stored.begin(Incarnation(rand::random()));
    Ok(BoundStore { cluster, node, name, address, past, known: stored.known(), saved, is_drained })
}

/// Durably stores the state with which a new store starts: the `layout` that its node bootstraps,
/// if any. Call it before the store is bound.
pub(super) fn write_first_state(
    store: &Store,
    layout: Option<Layout>,
) -> Result<Option<Arc<PersistentState>>, NodeError> {
    store.dir.checked()?;
    let state = layout.map(|layout| PersistentState::new(Arc::new(View::new(Arc::new(layout)))));
    // Without a layout this removes that of an interrupted bootstrap, which belongs to no cluster.
    write_membership(store.engine.as_ref(), state.as_ref())?;
    Ok(state.map(Arc::new))
}

/// Reads the membership state of a store that has served.
pub(super) fn read_state(store: &Store) -> Result<Option<Arc<PersistentState>>, NodeError> {
    Ok(read_membership(store.engine.as_ref())?.map(Arc::new))
}

/// Returns the successor of the store in `dir`, and chooses its id if it has none yet.
pub(super) fn choose_successor(dir: &DataDir) -> Result<Successor, StoreError> {
    let node = successor_of(dir)?;
    Ok(Successor { node, pinned: pinned_cluster(dir, node)?, first_change: new_change_id() })
}

/// Replaces the store in `dir` by the empty one of its successor, which can join only `cluster`.
pub(super) fn replace(
    dir: &DataDir,
    successor: &StoreId,
    cluster: ClusterId,
    disposal: Disposal,
) -> Result<(), StoreError> {
    pin_successor(dir, successor.id, cluster)?;
    replace_store(dir, successor, disposal)
}

/// Decides what happens to the old store. The new one is expected to grow as large, and needs room
/// for compactions and for the free-space reserve as well.
pub(super) fn disposal(config: &NodeConfig) -> Result<Disposal, NodeError> {
    let path = config.data.clone();
    let size = allocated_bytes(&path).map_err(StoreError::io(&path))?;
    let needed = size.saturating_add(config.reserve_bytes().unwrap_or(0).max(size / 2));
    let free = disk_space(&path).map_err(StoreError::io(&path))?.free_bytes;
    if free >= needed {
        Ok(Disposal::SetAside)
    } else if config.discard_unusable_store {
        Ok(Disposal::Delete)
    } else {
        Err(NodeError::NoRoom { path, needed_mib: needed.div_ceil(1 << 20), free_mib: free >> 20 })
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::{bucket::Bucket, key::Partitions};

    use super::*;
    use crate::{engine::Options, startup::own_member, store::format_store};

    /// A node that crashed before it bound its store may then join another cluster. If it restarted
    /// before it had that cluster's view, it would serve by a layout that nobody else has.
    #[test]
    fn layout_of_an_interrupted_bootstrap_is_not_carried_into_another_cluster() {
        let dir = tempfile::tempdir().expect("a directory");
        let id = format_store(dir.path(), "n1").expect("a store");
        let me = own_member(&NodeConfig::default(), &id, "host:1".into());
        let partitions = Partitions::new(1).expect("a power of two");
        let layout = Layout::form([me], partitions, Bucket::built_in()).expect("a layout");
        let data = DataDir::open(dir.path()).expect("a directory");
        let open = || Store::open(&data, EngineKind::Sled, &Options::default());

        let interrupted = open().expect("the first start");
        assert!(write_first_state(&interrupted, Some(layout)).expect("a commit").is_some());
        drop(interrupted);
        let joining = open().expect("the second start");
        assert_eq!(write_first_state(&joining, None).expect("a commit"), None);
        joining.begin(ClusterId(7)).expect("it is bound");
        drop(joining);
        assert_eq!(read_state(&open().expect("the third start")).expect("a read"), None);
    }
}
