//! Gated stores: those of the nodes of a replay.
//!
//! Such a store has an id from the model, which other stores have too, and writes that no client
//! made. So only a gated node opens it, and a gated node opens no other.

use std::path::Path;

use cartwheel_protocol::id::{ClusterId, NodeId};

use super::{
    DataDir, Store, StoreError, StoreId, check_empty, identity::write_identity,
    quarantine::open_checked, store_id,
};
use crate::engine::{EngineKind, Options};

/// The name of every gated store. It is not valid for any other.
const NAME: &str = "(gated)";

impl StoreId {
    pub(crate) fn is_gated(&self) -> bool {
        self.name == NAME
    }
}

/// Opens a directory, if it is empty or holds a gated store.
pub(crate) fn check_dir(data: &Path) -> Result<DataDir, StoreError> {
    let dir = DataDir::create(data)?;
    if !store_id(data).is_ok_and(|store| store.is_gated()) {
        check_empty(data)?;
    }
    Ok(dir)
}

/// Opens the store in a directory from [`check_dir`], or creates one for this node and cluster.
pub(crate) fn open(
    dir: &DataDir,
    id: NodeId,
    cluster: ClusterId,
    engine: EngineKind,
) -> Result<Store, StoreError> {
    if let Err(StoreError::NotFormatted { .. }) = store_id(dir.path()) {
        dir.change(|data| write_identity(data, &StoreId { id, name: NAME.to_owned() }, None))?;
    }
    let store = open_checked(dir, engine, &Options::default())?;
    store.begin(cluster)?;
    Ok(store)
}
