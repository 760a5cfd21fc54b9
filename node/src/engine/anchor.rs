//! Anchors: keep an engine in the directory that it opened, whatever happens to its path (rule R2).
//!
//! The engines reach their files by path. If a directory above them is renamed for a moment, fjall
//! finds a file absent, and its recovery deletes the tables. If a volume is mounted there, an
//! engine overwrites the files of the store on that volume. On Linux the engines therefore get a
//! path through an open descriptor of their directory.
//!
//! **Internals:** that path is below `/proc/self/fd`, and neither engine may resolve it.

use std::{
    fs::File,
    io::{self, ErrorKind},
    os::{fd::AsRawFd as _, unix::fs::MetadataExt as _},
    path::{Path, PathBuf},
    sync::Arc,
};

/// The errors of a system that has no `/proc`, or of a sandbox that hides it.
const NO_PROC: [ErrorKind; 2] = [ErrorKind::NotFound, ErrorKind::PermissionDenied];

/// An open directory. It must outlive every user of [`Self::path`], because the number of a closed
/// descriptor is reused.
#[derive(Clone, Debug)]
pub(crate) struct Anchor {
    /// The path under which the directory was opened, for messages and for checks of that path.
    pub(crate) name: PathBuf,
    /// A path that always leads to this directory. Without Linux's `/proc`, it is [`Self::name`].
    pub(crate) path: PathBuf,
    /// Stays open, so that its inode number is not reused either.
    pub(crate) opened: Arc<File>,
}

impl Anchor {
    pub(crate) fn open(name: &Path) -> io::Result<Self> {
        let opened = File::open(name)?;
        let metadata = opened.metadata()?;
        let link = PathBuf::from(format!("/proc/self/fd/{}", opened.as_raw_fd()));
        let is_linked = match link.metadata() {
            Ok(found) => (found.dev(), found.ino()) == (metadata.dev(), metadata.ino()),
            Err(error) if NO_PROC.contains(&error.kind()) => false,
            Err(error) => return Err(error),
        };
        let path = if is_linked { link } else { name.to_owned() };
        Ok(Self { name: name.to_owned(), path, opened: opened.into() })
    }
}
