//! Keeps child processes from outliving the harness, even if it ends by SIGKILL.
//!
//! On every system, a node watches its parent (`--die-with-parent`). A paused node cannot, but it
//! leads a process group, and a stopped group gets SIGHUP and SIGCONT when it is orphaned.

use std::process::Command;

/// Makes the system kill the command's process when the *thread* that starts it ends.
///
/// This also covers other programs, such as ssh, and a node that has not begun to watch yet.
#[cfg(target_os = "linux")]
pub(crate) fn die_with_harness(command: &mut Command) {
    use std::os::unix::process::CommandExt as _;

    use rustix::{
        io::Errno,
        process::{Signal, getpid, getppid, set_parent_process_death_signal},
    };

    let harness = getpid();
    let in_child = move || {
        set_parent_process_death_signal(Some(Signal::KILL))?;
        if getppid() == Some(harness) { Ok(()) } else { Err(Errno::SRCH.into()) }
    };
    #[expect(unsafe_code, reason = "there is no safe way to run code between fork and exec")]
    // SAFETY: the closure makes two system calls, and neither allocates nor takes a lock.
    unsafe {
        command.pre_exec(in_child);
    }
}

/// Does nothing: only Linux has a parent death signal.
#[cfg(not(target_os = "linux"))]
pub(crate) fn die_with_harness(_: &mut Command) {}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    #[test]
    fn process_is_killed_when_its_parent_thread_ends() {
        let mut command = Command::new("sleep");
        die_with_harness(command.arg("30"));
        let parent = std::thread::spawn(move || command.spawn());
        let mut child = parent.join().expect("no panic").expect("it starts");
        assert_eq!(child.wait().expect("it ends").signal(), Some(9));
    }
}
