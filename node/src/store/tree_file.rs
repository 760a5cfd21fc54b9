//! Tree file: saves the Merkle trees at a clean shutdown, so that the next start need not rebuild
//! them.
//!
//! The checksum covers the node id, the store's commit count and the tree depth. A file that is
//! corrupt, stale or from another store is therefore ignored, and the trees are rebuilt.

use std::{error::Error, fs, io, path::PathBuf};

use cartwheel_protocol::{KeptTrees, format};

use super::{Store, TREES};
use crate::{
    committer::durable_commits,
    config::NodeConfig,
    engine::{EngineError, checksum},
};

/// The file in a node's directory.
pub(crate) struct TreeFile {
    path: PathBuf,
    depth: u8,
}

impl TreeFile {
    pub(crate) fn of(config: &NodeConfig) -> Self {
        Self { path: config.data.join(TREES), depth: config.tree_depth }
    }

    /// Writes the trees of shards that have ended, and whose steps are all durable.
    pub(crate) fn write(&self, store: &Store, trees: &KeptTrees) {
        let write = || -> Result<(), Box<dyn Error>> {
            let sealed = checksum::seal_owned(&self.seal(store)?, format::encode_trees(trees));
            Ok(fs::write(&self.path, sealed)?)
        };
        if let Err(error) = write() {
            tracing::warn!(%error, "the trees are not kept; the next start builds them");
        }
    }

    /// Removes the file, and returns its trees if they are those of the store as it is.
    pub(crate) fn take(&self, store: &Store) -> KeptTrees {
        let take = || -> Result<KeptTrees, Box<dyn Error>> {
            let sealed = match fs::read(&self.path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    return Ok(KeptTrees::default());
                }
                read => read?.into(),
            };
            fs::remove_file(&self.path)?;
            let opened = checksum::open(&self.seal(store)?, &sealed);
            Ok(format::decode_trees(&opened.map_err(|_| "they do not fit the store")?)?)
        };
        take().unwrap_or_else(|why| {
            tracing::info!(%why, "the trees of the last run are not used");
            KeptTrees::default()
        })
    }

    fn seal(&self, store: &Store) -> Result<Vec<u8>, EngineError> {
        let commits = durable_commits(store.engine.as_ref())?;
        Ok(format!("{} {commits} {}", store.id.id, self.depth).into_bytes())
    }
}
