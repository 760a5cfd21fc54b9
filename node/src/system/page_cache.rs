//! Page cache: asks Linux whether a file has *dirty* pages, which a power loss would discard.

use std::{fs::File, io, path::Path};

/// Returns the number of a file's dirty pages. It needs the system call `cachestat` of Linux 6.5.
#[cfg(target_os = "linux")]
pub(crate) fn dirty_pages(file: &File) -> io::Result<u64> {
    use std::os::fd::AsRawFd as _;

    use nix::libc::{c_long, syscall};

    const SYS_CACHESTAT: c_long = 451;
    const NO_FLAGS: c_long = 0;
    let descriptor = c_long::from(file.as_raw_fd());
    // An offset and a length of zero select the whole file.
    let range = [0_u64; 2];
    let mut pages = [0_u64; 5];
    #[expect(unsafe_code, reason = "neither rustix nor nix wraps this system call")]
    // SAFETY: the kernel reads a `cachestat_range` of two u64 and writes a `cachestat` of five, and
    // both arrays outlive the call.
    let result =
        unsafe { syscall(SYS_CACHESTAT, descriptor, range.as_ptr(), pages.as_mut_ptr(), NO_FLAGS) };
    let [_cached, dirty, ..] = pages;
    if result == 0 { Ok(dirty) } else { Err(io::Error::last_os_error()) }
}

/// Checks that [`dirty_pages`] can be trusted in `dir`: a written page must be dirty, and clean
/// after its fsync. The file has no name, so a crash leaves nothing behind.
#[cfg(target_os = "linux")]
pub(crate) fn probe(dir: &Path) -> io::Result<()> {
    use std::io::Write as _;

    use rustix::fs::{Mode, OFlags, open, statfs};

    const BTRFS_SUPER_MAGIC: u32 = 0x9123_683e;
    if statfs(dir)?.f_type as u32 == BTRFS_SUPER_MAGIC {
        return Err(io::Error::other("btrfs dirties durable pages when it defragments a file"));
    }

    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    let mut file = File::from(open(dir, flags, Mode::RUSR | Mode::WUSR)?);
    file.write_all(&[1; 4_096])?;
    let written = dirty_pages(&file)?;
    file.sync_data()?;
    match (written, dirty_pages(&file)?) {
        (0, _) => Err(io::Error::other("the file system shows no dirty page after a write")),
        (_, 0) => Ok(()),
        _ => Err(io::Error::other("the file system shows a dirty page after an fsync")),
    }
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn dirty_pages(_: &File) -> io::Result<u64> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn probe(_: &Path) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
