//! Process settings: death with the parent process, the umask, and the memory limit.

use std::{fs, io, path::Path, sync::LazyLock, thread, time::Duration};

use parking_lot::Mutex;
use rustix::process::{Signal, getpid, getppid, kill_process};
use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System};

/// Interval at which [`die_with_parent`] checks the parent process.
const PARENT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Starts a thread that kills this process when its parent has exited, so that not even a killed
/// harness leaves nodes behind. An orphan's parent process id changes on every Unix.
///
/// # Errors
/// When there is no parent to watch, or the thread cannot start.
pub(crate) fn die_with_parent() -> io::Result<()> {
    // Process 1 adopts orphans. Only in a Linux container can it be the original parent.
    let parent = getppid().filter(|parent| cfg!(target_os = "linux") || !parent.is_init());
    if parent.is_none() {
        return Err(io::Error::other("the process that started this one has ended"));
    }
    let watch = move || {
        while getppid() == parent {
            thread::sleep(PARENT_POLL_INTERVAL);
        }
        kill_process(getpid(), Signal::KILL).expect("a process may signal itself");
    };
    thread::Builder::new().name("parent-watch".to_owned()).spawn(watch).map(drop)
}

/// Sets the umask so that only the owner can access the files that this process creates. The
/// storage engines have no option for that, and their files contain the applications' data.
pub(crate) fn keep_files_private() {
    use rustix::{fs::Mode, process::umask};

    umask(Mode::RWXG | Mode::RWXO);
}

/// Memory of the machine, or the limit of this process's cgroups where that is less.
pub fn memory_bytes() -> u64 {
    let mut system = System::new();
    system.refresh_memory();
    within_cgroups(system.total_memory(), |path| fs::read_to_string(path).ok())
}

/// Caps `bytes` at the limits of this process's cgroup and its ancestors, if there are any.
fn within_cgroups(bytes: u64, read: impl Fn(&Path) -> Option<String>) -> u64 {
    let groups = read("/proc/self/cgroup".as_ref()).unwrap_or_default();
    let own = Path::new(groups.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or(""));
    let files = own.ancestors().map(|group| group.join("memory.max"));
    let files = files.chain(["memory/memory.limit_in_bytes".into()]);
    let limit = |file| read(&Path::new("/sys/fs/cgroup").join(file))?.trim().parse().ok();
    files.filter_map(limit).fold(bytes, u64::min)
}

/// Resident memory of this process, if the system reports it.
pub(crate) fn resident_bytes() -> Option<u64> {
    static SYSTEM: LazyLock<Mutex<System>> = LazyLock::new(|| Mutex::new(System::new()));
    let mut system = SYSTEM.lock();
    let pid = Pid::from_u32(std::process::id());
    let memory = ProcessRefreshKind::nothing().without_tasks().with_memory();
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), false, memory);
    Some(system.process(pid)?.memory())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_reported_in_bytes() {
        let resident = resident_bytes().expect("this process runs");
        assert!((1 << 20..memory_bytes()).contains(&resident), "{resident}");
    }

    #[test]
    fn lower_cgroup_limit_overrides_machine_memory() {
        for (limit, expected) in [("max\n", 8_192), ("9000\n", 8_192), ("4096\n", 4_096)] {
            let files = [
                ("/proc/self/cgroup", "0::/pods/one\n"),
                ("/sys/fs/cgroup/pods/one/memory.max", "max\n"),
                ("/sys/fs/cgroup/pods/memory.max", limit),
            ];
            let read = |path: &Path| {
                Some(files.iter().find(|file| path == Path::new(file.0))?.1.to_owned())
            };
            assert_eq!(within_cgroups(8_192, read), expected, "{limit}");
        }
    }
}
