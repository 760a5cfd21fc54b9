//! Tree file: saves the Merkle trees at a clean shutdown, so that the next start need not rebuild
//! them.
//!
//! The checksum covers the node id, the store's commit count and the tree depth. A file that is
//! corrupt, stale or from another store is therefore ignored, and the trees are rebuilt.
//!
//! Only fjall's trees are saved. sled may skip a corrupt segment of its log and keep its commit
//! count, and saved trees would then hide the missing writes from anti-entropy and barriers.

use std::{error::Error, fs, io};

use cartwheel_protocol::{KeptTrees, format};

use super::{Store, TREES};
use crate::{
    committer::durable_commits,
    config::NodeConfig,
    engine::{EngineError, EngineKind, checksum},
};

/// The Merkle tree file in a node's data directory.
pub(crate) struct TreeFile {
    depth: u8,
}

impl TreeFile {
    pub(crate) fn of(config: &NodeConfig) -> Self {
        Self { depth: config.tree_depth }
    }

    /// Saves the Merkle trees. The shards must have stopped, and all their steps must be durable.
    pub(crate) fn write(&self, store: &Store, trees: &KeptTrees) {
        if store.engine_kind != EngineKind::Fjall {
            return;
        }
        let write = || -> Result<(), Box<dyn Error>> {
            let sealed = checksum::seal_owned(&self.seal(store)?, format::encode_trees(trees));
            Ok(store.dir.change(|data| Ok(fs::write(data.join(TREES), sealed)))??)
        };
        if let Err(error) = write() {
            tracing::warn!(%error, "cannot save the Merkle trees; the next start rebuilds them");
        }
    }

    /// Removes the file, and returns its trees if they match the store's current state.
    pub(crate) fn take(&self, store: &Store) -> KeptTrees {
        let take = || -> Result<KeptTrees, Box<dyn Error>> {
            let sealed = match fs::read(store.dir.path().join(TREES)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    return Ok(KeptTrees::default());
                }
                read => read?.into(),
            };
            store.dir.change(|data| Ok(fs::remove_file(data.join(TREES))))??;
            let opened = checksum::open(&self.seal(store)?, &sealed);
            Ok(format::decode_trees(&opened.map_err(|_| "stale or corrupt file")?)?)
        };
        take().unwrap_or_else(|why| {
            tracing::info!(%why, "ignoring the saved Merkle trees");
            KeptTrees::default()
        })
    }

    fn seal(&self, store: &Store) -> Result<Vec<u8>, EngineError> {
        let commits = durable_commits(store.engine.as_ref())?;
        Ok(format!("{} {commits} {}", store.id.id, self.depth).into_bytes())
    }
}
