//! Zero fill: allocates the journal's blocks ahead of fjall's writes, as PostgreSQL does.
//!
//! fjall creates a journal as one hole. Each commit would then allocate a block, and its fdatasync
//! would have to write the file's metadata too, which takes about as long as the data. Blocks that
//! `fallocate` reserves have the same cost, so zeros are written instead.
//!
//! fjall appends to a journal that it has reopened, which has no hole. After any start, also that
//! of a new store, filling therefore begins only when that journal has been replaced.
//!
//! **Invariant:** the journal's bytes and length never change. Zeros are written only where zeros
//! have just been read, and no commit runs in between. What the file system reports as a hole
//! therefore decides only the speed.

use std::{fs::File, io, os::unix::fs::FileExt, path::Path};

use rustix::fs::{SeekFrom, seek, statfs};

use super::journal::journals;
use crate::system::rewrite::is_zero;

/// The size of one fill, in bytes. The next commit's fsync has to write it.
const FILL_BYTES: usize = 256 << 10;
/// The size from which a commit earns no fill, because its metadata costs less than its zeros.
const LARGE_BYTES: usize = 64 << 10;

/// Returns whether the store's file system is known to overwrite in place. One that copies on write
/// allocates for every commit anyway, and ZFS may sync its whole pool to find a hole.
pub(super) fn is_useful(store: &Path) -> io::Result<bool> {
    const EXT4_SUPER_MAGIC: u32 = 0xef53;
    const XFS_SUPER_MAGIC: u32 = 0x5846_5342;
    let kind = statfs(store)?.f_type as u32;
    Ok(cfg!(target_os = "linux") && [EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC].contains(&kind))
}

/// Keeps the filled part of the journal ahead of the commits.
#[derive(Debug, Default)]
pub(super) struct ZeroFill {
    /// How much of the last fill is left, by an estimate that must err on the low side.
    left_bytes: usize,
}

impl ZeroFill {
    /// Makes room for a commit of at most `bytes`. The caller must keep other commits out, and
    /// fjall must have written all earlier ones to the file.
    pub(super) fn prepare(&mut self, store: &Path, bytes: usize) {
        if bytes < LARGE_BYTES && bytes > self.left_bytes {
            self.left_bytes += FILL_BYTES;
            // Any error that concerns the journal's data also fails fjall's own write or fsync.
            if let Err(error) = fill_newest(store) {
                tracing::debug!(%error, "the journal cannot be filled with zeros");
            }
        }
        self.left_bytes = self.left_bytes.saturating_sub(bytes);
    }
}

fn fill_newest(store: &Path) -> io::Result<()> {
    let Some(journal) = journals(store)?.pop() else { return Ok(()) };
    let file = File::options().read(true).write(true).open(journal)?;
    fill(&file, seek(&file, SeekFrom::Hole(0))?)
}

/// Writes the bytes from `at` on again, if they exist and are zeros.
fn fill(file: &File, at: u64) -> io::Result<()> {
    let mut bytes = vec![0; FILL_BYTES];
    let len = file.read_at(&mut bytes, at)?;
    if !is_zero(&bytes[..len]) {
        return Ok(());
    }
    file.write_all_at(&bytes[..len], at)
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::MetadataExt};

    use super::*;

    #[test]
    fn filling_allocates_blocks_but_changes_no_byte() {
        let store = tempfile::tempdir().expect("a directory");
        let path = store.path().join("0.jnl");
        fs::write(&path, b"batch").expect("a journal");
        let file = File::options().read(true).write(true).open(&path).expect("a journal");
        let len = 2 * FILL_BYTES + 100;
        file.set_len(len as u64).expect("a hole");
        let content = fs::read(&path).expect("its content");

        let mut zero_fill = ZeroFill::default();
        for _ in 0..100 {
            zero_fill.prepare(store.path(), 10_000);
        }
        // A file system may report data as a hole.
        fill(&file, 0).expect("a fill");

        assert!(fs::read(&path).expect("its content") == content);
        let allocated = file.metadata().expect("its size").blocks() * 512;
        let keeps_zeros = allocated > FILL_BYTES as u64;
        assert!(!keeps_zeros || allocated >= len as u64, "{allocated} bytes are allocated");
    }
}
