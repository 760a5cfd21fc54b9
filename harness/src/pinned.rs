//! Pinned binaries: a test runs one build, even if cargo replaces or removes its file meanwhile.
//!
//! On Linux, the harness keeps the file open and runs it through `/proc`, which leaves nothing
//! behind. Elsewhere it runs a temporary copy.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    os::fd::AsRawFd as _,
    path::{Path, PathBuf},
};

use tempfile::TempDir;

/// A binary as it was when it was opened.
#[derive(Debug)]
pub struct PinnedBinary {
    source: PathBuf,
    path: PathBuf,
    _file: File,
    _copy: Option<TempDir>,
}

impl PinnedBinary {
    /// Pins the running binary.
    ///
    /// # Errors
    /// It cannot be read or copied.
    pub fn own() -> io::Result<Self> {
        let source = std::env::current_exe()?;
        let path = if cfg!(target_os = "linux") { Path::new("/proc/self/exe") } else { &source };
        Self::new(File::open(path)?, source)
    }

    /// Pins the binary at `path`.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Self::new(File::open(path)?, path.canonicalize()?)
    }

    fn new(mut file: File, source: PathBuf) -> io::Result<Self> {
        let mut magic = [0; 2];
        file.read_exact(&mut magic)?;
        let mut copy = None;
        let path = if &magic == b"#!" {
            // A script contains no build, and may locate one by its own path.
            source.clone()
        } else if cfg!(target_os = "linux") {
            fs::canonicalize("/proc/self/fd")?.join(file.as_raw_fd().to_string())
        } else {
            let path = copy.insert(TempDir::new()?).path().join("cartwheel");
            fs::copy(&source, &path)?;
            path
        };
        Ok(Self { source, path, _file: file, _copy: copy })
    }

    /// Returns the path to execute, which is valid until this value is dropped.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the original path, for reports.
    pub(crate) fn source(&self) -> &Path {
        &self.source
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pinned_binary_survives_a_rebuild() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("cartwheel");
        fs::write(&path, "first").expect("a file");
        let pinned = PinnedBinary::open(&path).expect("it exists");
        fs::remove_file(&path).expect("it exists");
        fs::write(&path, "second").expect("a file");
        assert_eq!(fs::read_to_string(pinned.path()).expect("it is pinned"), "first");
    }
}
