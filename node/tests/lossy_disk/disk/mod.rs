//! Lossy disk: an in-memory FUSE file system that loses unsynced data in a simulated power loss.
//!
//! Each top-level directory is a *disk*. A power loss copies the surviving content of one disk to a
//! new one; the writer of the old disk notices nothing. Durability follows strict POSIX: `fsync` of
//! a file persists its data and length, but only `fsync` of its directory persists its name. Any
//! part of the unsynced changes may survive. After a failed `fsync`, as on Linux, reads still
//! return a file's unsynced pages, but a later `fsync` persists only those written again.
//!
//! Files use direct I/O to bypass the page cache. The kernel does not pass `sync_file_range` to
//! FUSE, so that call gives no durability, just as on a disk with a write cache.

mod faults;
mod requests;

use std::{
    collections::{BTreeMap, HashMap},
    ffi::{OsStr, OsString},
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard,
        mpsc::{self, Receiver, Sender},
    },
    time::{Duration, Instant, SystemTime},
};

use fuser::{BackgroundSession, Config, Errno, FileAttr, FileType, INodeNo};
use rustix::mount::{UnmountFlags, unmount};

use self::requests::Lossy;
pub(crate) use self::{
    faults::{Fault, Filter},
    requests::SpaceQuery,
};
use crate::{image::FileBytes, random::Random};

/// Disables the kernel's caching of attributes and names.
const TTL: Duration = Duration::ZERO;
/// How long an unmount waits for the last files to be closed.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(10);
const ROOT: u64 = INodeNo::ROOT.0;

/// The mounted file system.
pub(crate) struct LossyDisks {
    state: Arc<Mutex<State>>,
    session: Option<BackgroundSession>,
    mountpoint: tempfile::TempDir,
}

impl LossyDisks {
    /// Mounts an empty file system.
    pub(crate) fn mount() -> Self {
        let mountpoint = tempfile::tempdir().unwrap();
        let state = Arc::new(Mutex::new(State::new()));
        let session =
            fuser::spawn_mount(Lossy(state.clone()), mountpoint.path(), &Config::default())
                .expect("mounting needs root and /dev/fuse");
        Self { state, session: Some(session), mountpoint }
    }

    /// Creates an empty disk.
    pub(crate) fn format(&self, name: &str) -> PathBuf {
        let mut state = locked(&self.state);
        let dir = state.insert(Node::Dir(Dir::default()));
        state.put_disk(name, dir);
        self.dir(name)
    }

    /// Directory of a disk.
    pub(crate) fn dir(&self, name: &str) -> PathBuf {
        self.mountpoint.path().join(name)
    }

    /// Simulates a power loss: creates the disk `new` from the surviving content of `old`.
    pub(crate) fn power_loss(&self, old: &str, new: &str, seed: u64) -> PathBuf {
        let mut state = locked(&self.state);
        state.lose_power(Loss { old: old.into(), new: new.into(), random: Random::new(seed) });
        self.dir(new)
    }

    /// Schedules a [`Self::power_loss`] just before the `number`th change from now.
    pub(crate) fn power_loss_before_change(&self, number: u64, old: &str, new: &str, seed: u64) {
        let loss = Loss { old: old.into(), new: new.into(), random: Random::new(seed) };
        locked(&self.state).planned = Some((number, loss));
    }

    /// Cancels the planned power loss. Returns whether it had not happened yet.
    pub(crate) fn cancel_power_loss(&self) -> bool {
        locked(&self.state).planned.take().is_some()
    }

    /// From now on, simulates a [`Self::power_loss`] of `disk` before every change other than a
    /// write. A loss before the next fsync can have every outcome of a loss between writes.
    pub(crate) fn record_power_losses(&self, disk: &str) {
        locked(&self.state).recording = Some(disk.into());
    }

    /// Returns the number of power losses recorded so far.
    pub(crate) fn recorded_power_losses(&self) -> usize {
        locked(&self.state).recorded.len()
    }

    /// Records a last power loss, and returns the names of the resulting disks, oldest first.
    pub(crate) fn finish_recording(&self) -> Vec<String> {
        let mut state = locked(&self.state);
        state.maybe_record_power_loss();
        state.recording.take().expect("power losses are being recorded");
        std::mem::take(&mut state.recorded)
    }

    /// Passes all queries for free space to the caller, until the receiver is dropped.
    pub(crate) fn intercept_space_queries(&self) -> Receiver<SpaceQuery> {
        let (sender, receiver) = mpsc::channel();
        locked(&self.state).space_queries = Some(sender);
        receiver
    }

    /// Plans an OS error.
    pub(crate) fn inject(&self, fault: Fault) {
        locked(&self.state).fault = Some(fault);
    }

    /// Removes the planned error, and returns the operation that it has failed, if any.
    pub(crate) fn remove_fault(&self) -> Option<String> {
        locked(&self.state).fault.take()?.hit
    }

    /// Returns the total size of all files that were ever unlinked, in bytes.
    pub(crate) fn unlinked_bytes(&self) -> u64 {
        locked(&self.state).unlinked.values().sum()
    }

    /// Removes a disk. A process that has its files open gets errors.
    pub(crate) fn discard(&self, name: &str) {
        let mut state = locked(&self.state);
        if let Some(dir) = state.disk(name) {
            state.remove_all(dir);
            state.root().now.remove(OsStr::new(name));
        }
    }
}

impl Drop for LossyDisks {
    fn drop(&mut self) {
        let began = Instant::now();
        // A store's background threads close its files a moment after the store was closed.
        while let Err(error) = unmount(self.mountpoint.path(), UnmountFlags::empty()) {
            if error != rustix::io::Errno::BUSY || began.elapsed() > UNMOUNT_TIMEOUT {
                // Once detached, it is unmounted with the last open file.
                let detached = unmount(self.mountpoint.path(), UnmountFlags::DETACH);
                if !std::thread::panicking() {
                    panic!("unmount: {error}; detach: {detached:?}");
                }
                return;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        let joined = self.session.take().map_or(Ok(()), BackgroundSession::join);
        if !std::thread::panicking() {
            joined.expect("the file system's thread exits cleanly");
        }
    }
}

enum Node {
    File(FileBytes),
    Dir(Dir),
}

#[derive(Default)]
struct Dir {
    now: BTreeMap<OsString, u64>,
    durable: BTreeMap<OsString, u64>,
    pending: Vec<NameChange>,
}

#[derive(Clone)]
enum NameChange {
    Add(OsString, u64),
    Remove(OsString),
    Rename(OsString, OsString),
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<OsString, u64>) {
        match self {
            Self::Add(name, node) => {
                names.insert(name.clone(), *node);
            }
            Self::Remove(name) => {
                names.remove(name);
            }
            Self::Rename(from, to) => {
                if let Some(node) = names.remove(from) {
                    names.insert(to.clone(), node);
                }
            }
        }
    }
}

impl Dir {
    fn change(&mut self, change: NameChange) {
        change.apply(&mut self.now);
        self.pending.push(change);
    }

    fn sync(&mut self) {
        for change in self.pending.drain(..) {
            change.apply(&mut self.durable);
        }
    }

    /// Returns the entries after a power loss. A random prefix of the unsynced changes survives.
    fn after_power_loss(&self, random: &mut Random) -> BTreeMap<OsString, u64> {
        let mut names = self.durable.clone();
        let kept = match random.below(2) {
            0 => 0,
            _ => random.below(self.pending.len() as u64 + 1) as usize,
        };
        self.pending[..kept].iter().for_each(|change| change.apply(&mut names));
        names
    }
}

#[derive(Default)]
struct State {
    nodes: HashMap<u64, Node>,
    next: u64,
    /// A planned power loss, and the number of changes before it.
    planned: Option<(u64, Loss)>,
    /// The disk whose power losses are being recorded.
    recording: Option<String>,
    /// The disks that the recorded power losses have created.
    recorded: Vec<String>,
    space_queries: Option<Sender<SpaceQuery>>,
    /// The unlinked inodes, with their sizes at the time.
    unlinked: HashMap<u64, u64>,
    fault: Option<Fault>,
    /// The path within its disk under which each inode was last seen.
    paths: HashMap<u64, PathBuf>,
}

struct Loss {
    old: String,
    new: String,
    random: Random,
}

impl State {
    fn new() -> Self {
        let nodes = HashMap::from([(ROOT, Node::Dir(Dir::default()))]);
        Self { nodes, next: ROOT + 1, ..Self::default() }
    }

    /// Counts an upcoming change, and triggers the scheduled power loss if it is due.
    fn count_change(&mut self) {
        match self.planned.take() {
            Some((0 | 1, loss)) => self.lose_power(loss),
            Some((number, loss)) => self.planned = Some((number - 1, loss)),
            None => {}
        }
    }

    fn maybe_record_power_loss(&mut self) {
        let Some(old) = self.recording.clone() else { return };
        let seed = self.recorded.len() as u64;
        let new = format!("power loss {seed}");
        self.recorded.push(new.clone());
        self.lose_power(Loss { old, new, random: Random::new(seed) });
    }

    fn lose_power(&mut self, mut loss: Loss) {
        let old = self.disk(&loss.old).expect("the disk was formatted");
        let dir = self.copy_of_durable(old, &mut loss.random);
        self.put_disk(&loss.new, dir);
    }

    fn insert(&mut self, node: Node) -> u64 {
        let number = self.next;
        self.next += 1;
        self.nodes.insert(number, node);
        number
    }

    fn root(&mut self) -> &mut Dir {
        self.dir(ROOT).expect("the root is a directory")
    }

    fn disk(&mut self, name: &str) -> Option<u64> {
        self.root().now.get(OsStr::new(name)).copied()
    }

    fn put_disk(&mut self, name: &str, dir: u64) {
        self.root().now.insert(name.into(), dir);
    }

    fn dir(&mut self, number: u64) -> Result<&mut Dir, Errno> {
        match self.nodes.get_mut(&number) {
            Some(Node::Dir(dir)) => Ok(dir),
            Some(Node::File(_)) => Err(Errno::ENOTDIR),
            None => Err(Errno::ENOENT),
        }
    }

    fn file(&mut self, number: u64) -> Result<&mut FileBytes, Errno> {
        match self.nodes.get_mut(&number) {
            Some(Node::File(file)) => Ok(file),
            Some(Node::Dir(_)) => Err(Errno::EISDIR),
            None => Err(Errno::ENOENT),
        }
    }

    fn look_up(&mut self, parent: u64, name: &OsStr) -> Result<FileAttr, Errno> {
        let number = *self.dir(parent)?.now.get(name).ok_or(Errno::ENOENT)?;
        let path = self.paths.get(&parent).map(|parent| parent.join(name));
        self.paths.insert(number, path.unwrap_or_default());
        self.attributes(number)
    }

    fn attributes(&self, number: u64) -> Result<FileAttr, Errno> {
        let (kind, size) = match self.nodes.get(&number).ok_or(Errno::ENOENT)? {
            Node::File(file) => (FileType::RegularFile, file.len()),
            Node::Dir(_) => (FileType::Directory, 0),
        };
        let time = SystemTime::UNIX_EPOCH;
        Ok(FileAttr {
            ino: INodeNo(number),
            size,
            blocks: size.div_ceil(512),
            atime: time,
            mtime: time,
            ctime: time,
            crtime: time,
            kind,
            perm: 0o755,
            nlink: u32::from(!self.unlinked.contains_key(&number)),
            uid: 0,
            gid: 0,
            rdev: 0,
            blksize: 4096,
            flags: 0,
        })
    }

    fn add(&mut self, parent: u64, name: &OsStr, node: Node) -> Result<FileAttr, Errno> {
        if self.dir(parent)?.now.contains_key(name) {
            return Err(Errno::EEXIST);
        }
        let number = self.insert(node);
        self.dir(parent)?.change(NameChange::Add(name.to_owned(), number));
        self.look_up(parent, name)
    }

    fn remove(&mut self, parent: u64, name: &OsStr, must_be_empty: bool) -> Result<(), Errno> {
        let number = *self.dir(parent)?.now.get(name).ok_or(Errno::ENOENT)?;
        if must_be_empty && !self.dir(number)?.now.is_empty() {
            return Err(Errno::ENOTEMPTY);
        }
        self.unlinked.insert(number, self.attributes(number)?.size);
        // Keep the inode, because a power loss may undo the unlink.
        self.dir(parent)?.change(NameChange::Remove(name.to_owned()));
        Ok(())
    }

    fn rename(&mut self, from: (u64, &OsStr), to: (u64, &OsStr)) -> Result<(), Errno> {
        if from.0 != to.0 {
            return Err(Errno::EXDEV);
        }
        let dir = self.dir(from.0)?;
        if !dir.now.contains_key(from.1) {
            return Err(Errno::ENOENT);
        }
        dir.change(NameChange::Rename(from.1.to_owned(), to.1.to_owned()));
        Ok(())
    }

    fn copy_of_durable(&mut self, number: u64, random: &mut Random) -> u64 {
        let node = match self.nodes.get(&number).expect("names lead to nodes") {
            Node::File(file) => Node::File(file.after_power_loss(random)),
            Node::Dir(dir) => {
                let mut names = dir.after_power_loss(random);
                for number in names.values_mut() {
                    *number = self.copy_of_durable(*number, random);
                }
                Node::Dir(Dir { now: names.clone(), durable: names, pending: Vec::new() })
            }
        };
        self.insert(node)
    }

    fn remove_all(&mut self, number: u64) {
        if let Some(Node::Dir(dir)) = self.nodes.remove(&number) {
            let added = dir.pending.into_iter().filter_map(|change| match change {
                NameChange::Add(_, node) => Some(node),
                NameChange::Remove(_) | NameChange::Rename(..) => None,
            });
            for node in dir.durable.into_values().chain(dir.now.into_values()).chain(added) {
                self.remove_all(node);
            }
        }
    }
}

fn locked(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().expect("the file system does not panic")
}
