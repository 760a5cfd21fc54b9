//! Rewrites: make a file durable although an earlier fsync of it may have failed (rule R3).
//!
//! Linux reports a failed fsync once, and keeps the pages in its cache, marked clean. Reads return
//! them, and later fsyncs succeed without writing them. Only another write makes them dirty again.

use std::{fs::File, io, ops::Range, os::unix::fs::FileExt as _, path::Path};

use rustix::{
    fs::{SeekFrom, seek},
    io::Errno,
};

/// The unit in which holes are kept, in bytes.
const PAGE_BYTES: usize = 4_096;
/// The size of a read, in bytes.
const BLOCK_BYTES: usize = 1 << 20;

/// Writes a file's own bytes over it, and fsyncs it. Nobody else may write to it meanwhile.
pub(crate) fn whole(path: &Path) -> io::Result<()> {
    part(path, 0..u64::MAX)
}

/// Like [`whole`], but writes only the bytes in `range`.
///
/// Every byte keeps its value, so a power loss meanwhile does no harm. Holes stay holes, so a file
/// system that overwrites in place needs no free space.
pub(crate) fn part(path: &Path, range: Range<u64>) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let end = range.end.min(file.metadata()?.len());
    for offset in (range.start..end).step_by(BLOCK_BYTES) {
        let mut block = vec![0; (end - offset).min(BLOCK_BYTES as u64) as usize];
        file.read_exact_at(&mut block, offset)?;
        write_except_holes(&file, &block, offset)?;
    }
    file.sync_all()
}

fn write_except_holes(file: &File, block: &[u8], offset: u64) -> io::Result<()> {
    let mut start = 0;
    for (at, page) in (0..).step_by(PAGE_BYTES).zip(block.chunks(PAGE_BYTES)) {
        // A page that never reached the disk may be reported as a hole, so its bytes count too.
        if is_zero(page) && is_hole(file, offset + at as u64)? {
            file.write_all_at(&block[start..at], offset + start as u64)?;
            start = at + page.len();
        }
    }
    file.write_all_at(&block[start..], offset + start as u64)
}

/// Returns whether all bytes are zero.
pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    bytes.chunks(PAGE_BYTES).all(|page| *page == [0; PAGE_BYTES][..page.len()])
}

fn is_hole(file: &File, offset: u64) -> io::Result<bool> {
    match seek(file, SeekFrom::Data(offset)) {
        Ok(start) => Ok(start > offset),
        Err(Errno::NXIO) => Ok(true),
        // The file system does not report holes, as HFS+ on macOS.
        Err(Errno::NOTTY | Errno::NOTSUP | Errno::INVAL) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::MetadataExt as _};

    use super::*;

    #[test]
    fn rewrite_keeps_bytes_and_holes() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("sparse");
        let file = File::create(&path).expect("a file");
        file.set_len(4 * BLOCK_BYTES as u64 + 7).expect("a hole");
        for offset in [5, 100_000, 2 * BLOCK_BYTES as u64 - 9] {
            file.write_all_at(&[7; 5_000], offset).expect("it is written");
        }
        file.sync_all().expect("it is synced");
        let blocks = || file.metadata().expect("a file").blocks();
        let blocks_before = blocks();
        let bytes_before = fs::read(&path).expect("it is read");

        whole(&path).expect("it is rewritten");
        assert_eq!(blocks(), blocks_before);
        assert!(fs::read(&path).expect("it is read") == bytes_before);
    }
}
