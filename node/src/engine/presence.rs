//! Presence of an open store's files.
//!
//! Writes and fsyncs of a deleted file succeed, so an engine does not notice that its files were
//! deleted, moved or hidden by a mount. Only their paths show it.

use std::{
    fs,
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use super::EngineError;

/// A path, with the device and inode that it had when the engine opened it.
#[derive(Debug)]
pub(super) struct Pinned {
    pub(super) path: PathBuf,
    id: (u64, u64),
}

impl Pinned {
    pub(super) fn new(path: PathBuf) -> io::Result<Self> {
        Ok(Self { id: id_of(&path)?, path })
    }

    /// Checks that the path still leads to the same file or directory.
    pub(super) fn check(&self) -> Result<(), EngineError> {
        if id_of(&self.path).map_err(vanished_if_absent(&self.path))? != self.id {
            return Err(EngineError::Vanished(self.path.clone()));
        }
        Ok(())
    }
}

/// Returns a function that converts an error in accessing `path`. Only absence proves a loss.
pub(super) fn vanished_if_absent(path: &Path) -> impl Fn(io::Error) -> EngineError {
    |error| match [ErrorKind::NotFound, ErrorKind::NotADirectory].contains(&error.kind()) {
        true => EngineError::Vanished(path.to_owned()),
        false => EngineError::Io(error),
    }
}

fn id_of(path: &Path) -> io::Result<(u64, u64)> {
    fs::metadata(path).map(|metadata| (metadata.dev(), metadata.ino()))
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn errors_other_than_absence_are_no_loss() {
        let convert = vanished_if_absent(Path::new("store"));
        assert!(matches!(convert(Errno::NOENT.into()), EngineError::Vanished(_)));
        for errno in [Errno::MFILE, Errno::ACCESS, Errno::IO, Errno::NOMEM] {
            assert!(matches!(convert(errno.into()), EngineError::Io(_)), "{errno}");
        }
    }
}
