//! Durable files: writes and directories that survive a power loss.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

use rustix::{
    fs::{Access, access},
    io::Errno,
};

/// Writes `text` to `path` atomically: a crash leaves either the old file or the new one.
pub(crate) fn write(path: &Path, text: &str) -> io::Result<()> {
    let temporary = temporary(path);
    let mut file = File::create(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    sync_dir(parent(path))
}

/// Removes the file `path`, if it exists.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Ok(()) => sync_dir(parent(path)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Path under which a file is written before it is renamed; a crash may leave it behind.
pub(crate) fn temporary(path: &Path) -> PathBuf {
    path.with_extension("new")
}

/// Creates a directory and its missing parents, accessible only to the owner. Each parent is
/// fsynced, or a power loss could remove the new directory along with the fsynced files in it.
pub(crate) fn create_dir(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let there = path.ancestors().find(|dir| dir.exists()).map(Path::to_owned);
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    for dir in path.ancestors().skip(1) {
        sync_dir(dir)?;
        if Some(dir) == there.as_deref() {
            break;
        }
    }
    Ok(())
}

/// Fsyncs the directories above `path` that an interrupted [`create_dir`] may have changed: those
/// on the same file system that this process may write.
pub(crate) fn sync_ancestors(path: &Path) -> io::Result<()> {
    let path = path.canonicalize()?;
    let device = path.metadata()?.dev();
    for dir in path.ancestors().skip(1) {
        if dir.metadata()?.dev() != device {
            break;
        }
        match access(dir, Access::READ_OK | Access::WRITE_OK) {
            Ok(()) => sync_dir(dir)?,
            Err(Errno::ACCESS | Errno::PERM | Errno::ROFS) => break,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Fsyncs a directory, which makes its entries durable.
pub(crate) fn sync_dir(path: &Path) -> io::Result<()> {
    let here = path.as_os_str().is_empty();
    File::open(if here { Path::new(".") } else { path })?.sync_all()
}

/// Returns the parent directory of `path`, or `.` if it has none.
pub(crate) fn parent(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn creates_parent_directories_and_replaces_files() {
        let dir = tempfile::tempdir().expect("a directory");
        let deep = dir.path().join("a/b/c");
        create_dir(&deep).expect("it is made");
        create_dir(&deep).expect("it is there");
        let file = deep.join("name.toml");
        for text in ["one", "two"] {
            write(&file, text).expect("it is written");
            assert_eq!(fs::read_to_string(&file).expect("it is there"), text);
        }
        assert!(!temporary(&file).exists());
        create_dir(&file).expect_err("a file is in the way");
    }
}
