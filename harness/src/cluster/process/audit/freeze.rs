//! Freezes: stops all nodes, and copies their files as quickly as possible.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    path::Path,
    thread,
    time::{Duration, Instant},
};

use rustix::{
    fs::{SeekFrom, seek},
    io::Errno,
    process::Signal,
};

use crate::cluster::{
    group::{ProcessGroup, ProcessTable},
    process::NodeProcess,
};

/// How long a node may take to stop. A thread first finishes its fsync.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two checks of a node that has not stopped yet.
const POLL_EVERY: Duration = Duration::from_micros(200);

/// Processes that were sent SIGSTOP. Dropping this resumes those that no fault has paused. If the
/// harness is killed instead, its nodes are killed with it.
pub(super) struct Frozen {
    /// The process group of each node, and whether it was paused already.
    groups: Vec<(ProcessGroup, bool)>,
}

impl Frozen {
    pub(super) fn signal<'a>(nodes: impl Iterator<Item = &'a NodeProcess>) -> io::Result<Self> {
        let groups = nodes.filter_map(|node| Some((node.group()?, node.is_paused()))).collect();
        let frozen = Self { groups };
        frozen.groups.iter().try_for_each(|(group, _)| group.signal(Signal::STOP))?;
        Ok(frozen)
    }

    /// Returns whether all threads of all processes have stopped or exited in time.
    pub(super) fn await_stopped(&self) -> io::Result<bool> {
        let deadline = Instant::now() + STOP_TIMEOUT;
        let table = ProcessTable::read();
        for (group, _) in &self.groups {
            while !group.is_stopped(&table)? {
                if Instant::now() >= deadline {
                    return Ok(false);
                }
                thread::sleep(POLL_EVERY);
            }
        }
        Ok(true)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        for (group, _) in self.groups.iter().filter(|(_, was_paused)| !was_paused) {
            if let Err(error) = group.signal(Signal::CONT) {
                tracing::warn!("cannot resume {group:?}: {error}");
            }
        }
    }
}

/// Copies a data directory, and returns the number of bytes.
pub(super) fn copy_store(from: &Path, to: &Path) -> io::Result<u64> {
    fs::create_dir_all(to)?;
    let mut bytes = 0;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let copy = if entry.file_type()?.is_dir() { copy_store } else { copy_written };
        bytes += copy(&entry.path(), &to.join(entry.file_name()))?;
    }
    Ok(bytes)
}

/// Copies the parts of a file that were written. A new journal ends in a hole of 64 MB, which the
/// copy lacks.
fn copy_written(from: &Path, to: &Path) -> io::Result<u64> {
    let source = File::open(from)?;
    let mut target = File::create(to)?;
    let mut end = 0;
    loop {
        let start = match seek(&source, SeekFrom::Data(end)) {
            Ok(start) => start,
            Err(Errno::NXIO) => return Ok(end),
            // The file system does not report holes.
            Err(_) => return fs::copy(from, to),
        };
        end = seek(&source, SeekFrom::Hole(start))?;
        seek(&source, SeekFrom::Start(start))?;
        seek(&target, SeekFrom::Start(start))?;
        io::copy(&mut (&source).take(end - start), &mut target)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_nodes_that_were_running_are_resumed() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut nodes = ["n1", "n2"].map(|name| {
            let arguments = vec!["-c".to_owned(), "exec sleep 600".to_owned()];
            NodeProcess::new(name.into(), Path::new("/bin/sh"), arguments, dir.path().join(name))
        });
        nodes.iter_mut().for_each(|node| node.start().expect("a shell"));
        nodes[1].pause(true).await.expect("it runs");

        let frozen = Frozen::signal(nodes.iter()).expect("they run");
        assert!((0..30).any(|_| frozen.await_stopped().expect("they are children")));
        drop(frozen);
        let table = ProcessTable::read();
        let groups = nodes.iter().filter_map(NodeProcess::group);
        assert!(groups.map(|group| group.is_stopped(&table).expect("a child")).eq([false, true]));
    }
}
