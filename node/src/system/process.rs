//! Process settings: death with the parent process, the umask, and limits of files and memory.

use std::{fs, io, path::Path};

/// Has the system kill this process when the thread that started it ends, so that not even a killed
/// harness leaves nodes behind.
///
/// # Errors
/// When the system refuses, or the parent has ended already.
#[cfg(target_os = "linux")]
pub(crate) fn die_with_parent() -> io::Result<()> {
    use rustix::process::{Signal, getppid, set_parent_process_death_signal};

    let parent = getppid();
    set_parent_process_death_signal(Some(Signal::KILL))?;
    // A parent that ended between the two calls sends no signal any more; then this process has
    // another parent now. One that ended before the first call cannot be told from the process that
    // took over as parent.
    if parent.is_none() || getppid() != parent {
        return Err(io::Error::other("the process that started this one has ended"));
    }
    Ok(())
}

/// Not available on this system; the configuration refuses to ask for it.
#[cfg(not(target_os = "linux"))]
pub(crate) fn die_with_parent() -> io::Result<()> {
    Err(io::Error::other("there is no way to die with the parent on this system"))
}

/// Sets the umask so that only the owner can access the files that this process creates. The
/// storage engines have no option for that, and their files contain access-key secrets.
pub(crate) fn keep_files_private() {
    use rustix::{fs::Mode, process::umask};

    umask(Mode::RWXG | Mode::RWXO);
}

/// File descriptors other than those of clients' connections: peers, the store's files, logs.
const OTHER_FILES: u64 = 2_048;

/// Raises this process's limit of open files as far as allowed, and warns if it is too low for the
/// configured connections. The limit that a login shell passes on is often a fraction of the
/// allowed one.
pub(crate) fn allow_open_files(connections: usize) {
    use rustix::process::{Resource, getrlimit, setrlimit};

    let before = getrlimit(Resource::Nofile);
    let needed = connections as u64 + OTHER_FILES;
    let mut limit = before;
    // Without a configured maximum the kernel refuses what exceeds its own limit.
    limit.current = Some(limit.maximum.unwrap_or(needed));
    let allowed = match setrlimit(Resource::Nofile, limit) {
        Ok(()) => limit.current,
        Err(error) => {
            tracing::warn!(%error, "the limit of open files stays as it is");
            before.current
        }
    };
    if let Some(allowed) = allowed.filter(|allowed| *allowed < needed) {
        tracing::warn!(
            allowed,
            needed,
            connections,
            "this process may open fewer files than its connections need: raise the limit, or \
             allow fewer connections"
        );
    }
}

/// Memory of the machine, or the limit of this process's cgroups where that is less; `None`
/// where the system does not tell.
pub(crate) fn memory_bytes() -> Option<u64> {
    least_memory_bytes(|path| fs::read_to_string(path).ok())
}

fn least_memory_bytes(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let machine = field_bytes(&read("/proc/meminfo".as_ref())?, "MemTotal:");
    let groups = read("/proc/self/cgroup".as_ref()).unwrap_or_default();
    let own = Path::new(groups.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or(""));
    let files = own.ancestors().map(|group| group.join("memory.max"));
    let files = files.chain(["memory/memory.limit_in_bytes".into()]);
    let limit = |file| read(&Path::new("/sys/fs/cgroup").join(file))?.trim().parse().ok();
    files.filter_map(limit).chain(machine).min()
}

/// Resident memory of this process; `None` where the system does not tell.
pub(crate) fn resident_bytes() -> Option<u64> {
    field_bytes(&fs::read_to_string("/proc/self/status").ok()?, "VmRSS:")
}

/// Reads a line such as `MemTotal: 1024 kB`.
fn field_bytes(text: &str, name: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    Some(value.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lower_cgroup_limit_overrides_machine_memory() {
        for (limit, expected) in [("max\n", 8_192), ("9000\n", 8_192), ("4096\n", 4_096)] {
            let files = [
                ("/proc/meminfo", "MemTotal:       8 kB\nMemFree: 1 kB\n"),
                ("/proc/self/cgroup", "0::/pods/one\n"),
                ("/sys/fs/cgroup/pods/one/memory.max", "max\n"),
                ("/sys/fs/cgroup/pods/memory.max", limit),
            ];
            let read = |path: &Path| {
                Some(files.iter().find(|file| path == Path::new(file.0))?.1.to_owned())
            };
            assert_eq!(least_memory_bytes(read), Some(expected), "{limit}");
        }
    }
}
