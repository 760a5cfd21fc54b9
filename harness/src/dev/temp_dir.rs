//! The temporary directory of a development cluster. It is removed on exit or, after a kill, by the
//! next run.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use rustix::{
    io::Errno,
    process::{Pid, test_kill_process},
};

/// The beginning of the directories' names; the id of the process follows.
const PREFIX: &str = "cartwheel-dev-";
/// The file that a run holds locked in its directory.
const LOCK: &str = "lock";

/// A directory of this process, removed when it is dropped.
#[derive(Debug)]
pub(crate) struct TempDir {
    path: PathBuf,
    _lock: File,
}

impl TempDir {
    /// Makes the directory in `parent`, and removes those that killed runs have left there. Calls
    /// `report` with a sentence for each of them.
    ///
    /// # Errors
    /// The directory cannot be made, or a leftover of its name cannot be removed.
    pub(crate) fn new(parent: &Path, report: impl Fn(&str)) -> io::Result<Self> {
        for left in leftovers(parent)? {
            match fs::remove_dir_all(&left) {
                Ok(()) => report(&format!("{} was left by a killed run: removed", left.display())),
                // It is another user's, or another run is removing it.
                Err(error) => report(&format!("{} stays behind: {error}", left.display())),
            }
        }
        let path = parent.join(format!("{PREFIX}{}", std::process::id()));
        fs::create_dir(&path)?;
        // Nobody sees the file under its name before it is locked.
        let unnamed = path.join("new-lock");
        let lock = File::create(&unnamed)?;
        lock.try_lock()?;
        fs::rename(&unnamed, path.join(LOCK))?;
        Ok(Self { path, _lock: lock })
    }

    /// The directory.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        // What cannot be removed now is removed by the next run.
        let _: io::Result<()> = fs::remove_dir_all(&self.path);
    }
}

/// The directories of runs that have ended without removing them.
fn leftovers(parent: &Path) -> io::Result<Vec<PathBuf>> {
    let mut left = Vec::new();
    for entry in fs::read_dir(parent)? {
        let entry = entry?;
        let name = entry.file_name();
        let process = name.to_str().and_then(|name| name.strip_prefix(PREFIX));
        let Some(process) = process.and_then(|process| process.parse::<i32>().ok()) else {
            continue;
        };
        // A link leads to what is somebody else's.
        if entry.file_type()?.is_dir() && is_over(&entry.path(), process) {
            left.push(entry.path());
        }
    }
    Ok(left)
}

/// Whether the run with this directory has ended. Its lock tells; where there is none, as in the
/// first moment of a run, the process does.
fn is_over(dir: &Path, process: i32) -> bool {
    match File::open(dir.join(LOCK)) {
        Ok(lock) => lock.try_lock().is_ok(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let is_own = u32::try_from(process) == Ok(std::process::id());
            let is_gone = |pid| test_kill_process(pid) == Err(Errno::SRCH);
            is_own || Pid::from_raw(process).is_some_and(is_gone)
        }
        Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn only_directories_of_killed_runs_are_removed() {
        let parent = tempfile::tempdir().expect("a folder");
        let make = |name: &str| {
            let dir = parent.path().join(name);
            fs::create_dir_all(dir.join("data")).expect("a folder");
            dir
        };
        let mut ended = Command::new("true").spawn().expect("it starts");
        ended.wait().expect("it ends");
        let killed = make(&format!("{PREFIX}{}", ended.id()));
        // A process of another run has the number of a killed one now.
        let parent_id = std::os::unix::process::parent_id();
        let reused = make(&format!("{PREFIX}{parent_id}"));
        File::create(reused.join(LOCK)).expect("a file that nobody has locked");
        let running = make(&format!("{PREFIX}{}", ended.id() + 1));
        let lock = File::create(running.join(LOCK)).expect("a file");
        lock.try_lock().expect("nobody has locked it");
        let others = [make("cartwheel-dev-mine"), make("cartwheel-development-7"), make("x")];
        let file = parent.path().join(format!("{PREFIX}1"));
        File::create(file.clone()).expect("a file");

        let temp_dir = TempDir::new(parent.path(), |_| {}).expect("a folder");
        assert!(!killed.exists() && !reused.exists());
        assert!(running.exists() && file.exists() && others.iter().all(|other| other.exists()));
        let path = temp_dir.path().to_owned();
        assert!(!is_over(&path, std::process::id() as i32), "this run goes on");
        drop(temp_dir);
        assert!(!path.exists());
    }
}
