//! Reading ahead: while reads wait for the disk, it is asked for many entries at once.
//!
//! A shard reads in its own thread, so alone it would keep one request at the disk. Asking ahead
//! costs a call of the system for each entry, and so it is done only after a read that the system's
//! cache could not serve. Only Linux tells that.

use std::{
    fs::File,
    io,
    os::unix::fs::FileExt,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
};

/// Groups of keys that are read ahead after a read has waited. Those reads mostly do not wait, so
/// they cannot show that it is still needed.
const GROUPS: u32 = 16;

/// The number of groups that are still to be read ahead in one store.
#[derive(Default)]
pub(super) struct ReadAhead(AtomicU32);

impl ReadAhead {
    /// Fills a buffer from an offset of a file, and notes if that waits for the disk.
    pub(super) fn read(&self, file: &File, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        match read_cached(file, buffer, offset) {
            Ok(length) if length == buffer.len() => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                self.0.store(GROUPS, Relaxed)
            }
            // A part was cached, or the file system cannot tell. A real error comes again.
            Ok(_) | Err(_) => {}
        }
        file.read_exact_at(buffer, offset)
    }

    /// Whether the next group is to be read ahead.
    pub(super) fn takes_group(&self) -> bool {
        self.0.fetch_update(Relaxed, Relaxed, |groups| groups.checked_sub(1)).is_ok()
    }
}

#[cfg(target_os = "linux")]
fn read_cached(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    use rustix::io::{ReadWriteFlags, preadv2};
    Ok(preadv2(file, &mut [io::IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT)?)
}

#[cfg(not(target_os = "linux"))]
fn read_cached(_: &File, _: &mut [u8], _: u64) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Has the disk fetch so many bytes of a file, without waiting for them.
#[cfg(target_os = "linux")]
pub(super) fn fetch(file: &File, offset: u64, length: usize) {
    // To the system no length means the rest of the file.
    if let Some(length) = std::num::NonZero::new(length as u64) {
        // The read that follows does without.
        let _ = rustix::fs::fadvise(file, offset, Some(length), rustix::fs::Advice::WillNeed);
    }
}

#[cfg(not(target_os = "linux"))]
pub(super) fn fetch(_: &File, _: u64, _: usize) {}
