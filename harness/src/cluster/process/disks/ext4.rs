//! ext4 on a loop device: a disk that can lose power.
//!
//! `EXT4_IOC_SHUTDOWN` stops whichever file system it is called on, including the machine's own.
//! Only [`Ext4::shut_down`] calls it, and that function takes no path. It uses a descriptor that
//! [`Ext4::create`] opened on an image that it had just made, and compares device numbers first.
//!
//! Nothing outlives the harness, even after SIGKILL: the mount is in a private namespace, the loop
//! device detaches itself when its last user is gone, and the image file is unlinked.

use std::{
    fs::{self, File},
    io,
    os::unix::{fs::MetadataExt as _, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use rustix::{
    fs::{FallocateFlags, Mode, OFlags, fallocate, fstatvfs, major, minor, openat, syncfs},
    io::Errno,
    ioctl::{Opcode, Setter, ioctl, opcode},
    mount::{MountFlags, UnmountFlags, mount, unmount},
};

const EXT4_IOC_SHUTDOWN: Opcode = opcode::read::<u32>(b'X', 125);
/// The argument of the shutdown that flushes neither the journal nor data.
const EXT4_GOING_FLAGS_NOLOGFLUSH: u32 = 2;
/// The file that takes up the free space of a full disk.
const BALLAST: &str = "ballast";
/// How long an unmount is retried while a process that is exiting or forking has files open.
const UNMOUNT_WITHIN: Duration = Duration::from_secs(5);

/// An ext4 file system that this process created and mounted. Dropping it unmounts it.
#[derive(Debug)]
pub(crate) struct Ext4 {
    mounted_at: PathBuf,
    device_path: PathBuf,
    /// The loop device. While it is open, its number cannot pass to another file system.
    device: File,
    /// The root directory; `None` while the file system is not mounted.
    root: Option<File>,
}

impl Ext4 {
    /// Formats a sparse image of this size and mounts it on an empty directory.
    pub(super) fn create(dir: &Path, bytes: u64) -> anyhow::Result<Self> {
        let dir = dir.canonicalize()?;
        let image = dir.with_extension("img");
        let file = File::create_new(&image).with_context(|| image.display().to_string())?;
        let sized = file.set_len(bytes).map_err(anyhow::Error::from);
        let created = sized.and_then(|()| Self::format_and_mount(&image, dir));
        fs::remove_file(&image).with_context(|| image.display().to_string())?;
        created
    }

    fn format_and_mount(image: &Path, dir: PathBuf) -> anyhow::Result<Self> {
        let mut mkfs = Command::new("mkfs.ext4");
        mkfs.args(["-q", "-b", "4096", "-m", "0", "-J", "size=32"]);
        mkfs.args(["-E", "lazy_itable_init=1,lazy_journal_init=1,nodiscard"]);
        run(mkfs.arg(image)).context("mkfs.ext4 (package e2fsprogs) failed")?;
        let mut mount = Command::new("mount");
        mount.args(["-n", "-t", "ext4", "-o", "loop,noinit_itable"]);
        run(mount.arg(image).arg(&dir))
            .context("mount (package util-linux) failed; a container needs --privileged")?;

        let root = File::open(&dir)?;
        let device_path = loop_device(&root, image)?;
        let device = File::open(&device_path).with_context(|| device_path.display().to_string())?;
        let disk = Self { mounted_at: dir, device_path, device, root: Some(root) };
        disk.verified_root()?;
        Ok(disk)
    }

    /// Returns the root directory, after checking that it is on this disk's loop device.
    fn verified_root(&self) -> anyhow::Result<&File> {
        let at = self.mounted_at.display();
        let root = self.root.as_ref().with_context(|| format!("{at} is not mounted"))?;
        let is_ours = root.metadata()?.dev() == self.device.metadata()?.rdev();
        ensure!(is_ours, "{at} is not on {}", self.device_path.display());
        Ok(root)
    }

    /// Stops the file system without flushing anything, and checks that writes now fail.
    ///
    /// # Errors
    /// The disk is not mounted, the kernel refuses, or the disk still accepts writes.
    pub(crate) fn shut_down(&self) -> anyhow::Result<()> {
        let at = self.mounted_at.display();
        let root = self.verified_root()?;
        #[expect(unsafe_code, reason = "rustix has no safe wrapper for this ioctl")]
        // SAFETY: the opcode is EXT4_IOC_SHUTDOWN, for which the kernel reads one `u32` through
        // the pointer and writes nothing.
        let result = unsafe {
            ioctl(root, Setter::<EXT4_IOC_SHUTDOWN, u32>::new(EXT4_GOING_FLAGS_NOLOGFLUSH))
        };
        result.with_context(|| format!("cannot shut down the file system at {at}"))?;
        let flags = OFlags::CREATE | OFlags::WRONLY | OFlags::CLOEXEC;
        match openat(root, "probe", flags, Mode::RUSR) {
            Err(Errno::IO | Errno::ROFS) => Ok(()),
            Err(error) => Err(error).with_context(|| format!("cannot probe {at}")),
            Ok(_) => bail!("{at} still accepts writes after its shutdown"),
        }
    }

    /// Unmounts the file system and mounts it again, which replays its journal.
    ///
    /// # Errors
    /// A process has files open on it, or the kernel refuses.
    pub(crate) fn remount(&mut self) -> anyhow::Result<()> {
        self.root = None;
        let at = &self.mounted_at;
        let deadline = Instant::now() + UNMOUNT_WITHIN;
        // A lazy unmount would let the page cache, with the unsynced writes, survive.
        while let Err(error) = unmount(at, UnmountFlags::empty()) {
            if error != Errno::BUSY || Instant::now() > deadline {
                return Err(error).with_context(|| format!("cannot unmount {}", at.display()));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        mount(&self.device_path, at, "ext4", MountFlags::empty(), Some(c"noinit_itable"))
            .with_context(|| format!("cannot mount {} again", at.display()))?;
        self.root = Some(File::open(at)?);
        self.verified_root().map(drop)
    }

    /// Makes everything on the disk durable.
    pub(super) fn sync(&self) -> anyhow::Result<()> {
        Ok(syncfs(self.verified_root()?)?)
    }

    /// Takes up all free space but this many bytes, or with `None` gives it back. The change
    /// survives a power loss.
    pub(super) fn limit_free_space(&self, bytes: Option<u64>) -> anyhow::Result<()> {
        let root = self.verified_root()?;
        let ballast = File::create(self.mounted_at.join(BALLAST))?;
        if let Some(bytes) = bytes {
            let space = fstatvfs(root)?;
            let excess = (space.f_bavail * space.f_frsize).saturating_sub(bytes);
            if excess > 0 {
                fallocate(&ballast, FallocateFlags::empty(), 0, excess)?;
            }
        }
        ballast.sync_all()?;
        Ok(root.sync_all()?)
    }

    /// Unmounts the file system, if it is mounted. Its last user's exit frees the loop device.
    pub(super) fn detach(&mut self) -> io::Result<()> {
        if self.root.take().is_some() {
            unmount(&self.mounted_at, UnmountFlags::DETACH)?;
        }
        Ok(())
    }
}

impl Drop for Ext4 {
    fn drop(&mut self) {
        if let Err(error) = self.detach() {
            tracing::warn!("cannot unmount {}: {error}", self.mounted_at.display());
        }
    }
}

/// Returns the device of a directory, which must be an auto-clearing loop device on `image`.
fn loop_device(dir: &File, image: &Path) -> anyhow::Result<PathBuf> {
    let number = dir.metadata()?.dev();
    let sysfs = PathBuf::from(format!("/sys/dev/block/{}:{}", major(number), minor(number)));
    let read = |name| {
        fs::read_to_string(sysfs.join("loop").join(name))
            .with_context(|| format!("{} is not a loop device", sysfs.display()))
    };
    let backing_file = read("backing_file")?;
    let backing_file = Path::new(backing_file.trim_end());
    ensure!(backing_file == image, "the loop device belongs to {}", backing_file.display());
    ensure!(read("autoclear")?.trim_end() == "1", "the loop device would outlive the campaign");
    let target = fs::read_link(&sysfs)?;
    Ok(Path::new("/dev").join(target.file_name().context("the loop device has no name")?))
}

/// Runs a command in its own process group, which ctrl-c does not reach. The error holds what it
/// printed.
fn run(command: &mut Command) -> anyhow::Result<()> {
    let output = command.stdin(Stdio::null()).process_group(0).output()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}: {}", output.status, stderr.trim());
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;
    use crate::cluster::process::DiskKind;

    #[test]
    fn a_directory_that_is_not_on_the_image_is_refused() {
        let dir = tempfile::tempdir().expect("a directory");
        let root = File::open(dir.path()).expect("it opens");
        assert!(loop_device(&root, &dir.path().join("n1.img")).is_err());
        // Only the check is called: a bug here must not stop the machine's file system.
        let mut disk = Ext4 {
            mounted_at: dir.path().to_owned(),
            device_path: "/dev/null".into(),
            device: File::open("/dev/null").expect("it opens"),
            root: Some(root),
        };
        let refused = disk.verified_root().map(drop);
        disk.root = None;
        assert!(refused.expect_err("another device").to_string().contains("is not on /dev/null"));
    }

    #[test]
    #[ignore = "needs loop devices"]
    fn power_loss_keeps_synced_writes_and_a_full_disk_and_drops_the_rest() {
        DiskKind::Ext4.prepare().expect("this machine has loop devices");
        let dir = tempfile::tempdir().expect("a directory");
        let at = dir.path().join("n1");
        fs::create_dir(&at).expect("a mount point");
        let mut disk = Ext4::create(&at, 256 << 20).expect("a disk");
        let free_mib = || {
            let space = rustix::fs::statvfs(&at).expect("it is mounted");
            (space.f_bavail * space.f_frsize) >> 20
        };
        let mut file = File::create(at.join("log")).expect("a file");
        file.write_all(b"synced").expect("a write");
        file.sync_all().expect("a sync");
        disk.limit_free_space(Some(16 << 20)).expect("it fills up");
        file.write_all(b", unsynced").expect("a write");
        drop(file);

        disk.shut_down().expect("a shutdown");
        disk.remount().expect("a remount");
        assert_eq!(fs::read_to_string(at.join("log")).expect("the file"), "synced");
        assert!(free_mib() <= 16);
        disk.limit_free_space(None).expect("it is freed");
        assert!(free_mib() > 100);
    }
}
