//! Process groups: signals all processes of a node, and observes the effect.
//!
//! Linux's `/proc` shows every thread of every process. Elsewhere only the leader is observed.

use std::{fs, io, path::Path, time::Duration};

use anyhow::Context as _;
use rustix::{
    io::Errno,
    process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid},
};
use tokio::process::Child;

use crate::stall;

/// How long a signal may take to have its effect, not counting stalls of the machine.
const EFFECT_TIMEOUT: Duration = Duration::from_secs(20);
/// The pause between two checks for the effect.
const POLL_EVERY: Duration = Duration::from_millis(2);

/// The states of a thread that has exited; see proc(5).
const EXITED: &str = "ZX";
/// The states of a thread that has stopped or exited.
const STOPPED: &str = "TtZX";
/// The states of a thread that runs no more code after SIGSTOP. An uninterruptible sleep may
/// outlast a pause: the caller of `vfork` waits for its stopped child.
const PAUSED: &str = "DTtZX";

/// The process group that a child of the harness leads.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProcessGroup(Pid);

/// The processes of the machine at one moment.
pub(super) struct ProcessTable(Vec<Stat>);

/// The first fields of the `stat` file of a process or thread.
struct Stat {
    pid: u32,
    state: char,
    parent: u32,
    group: u32,
}

impl ProcessGroup {
    /// Returns the group of a child, unless its exit status was collected.
    pub(super) fn of(leader: &Child) -> Option<Self> {
        Pid::from_raw(leader.id()?.try_into().ok()?).map(Self)
    }

    /// Kills the group of a child, and waits until all its processes have exited.
    pub(super) async fn kill(leader: &mut Child) -> anyhow::Result<()> {
        let Some(group) = Self::of(leader) else { return Ok(()) };
        // A descendant outside the group can be found only while its parent lives.
        let mut others = group.others(&ProcessTable::read());
        group.signal(Signal::KILL)?;
        leader.kill().await?;
        others.extend(group.others(&ProcessTable::read()));
        group.until(|| Ok(are_in(&others, EXITED))).await.context("a process survived SIGKILL")
    }

    /// Signals all its processes. It is no error if they have exited.
    pub(super) fn signal(self, signal: Signal) -> io::Result<()> {
        match kill_process_group(self.0, signal) {
            Ok(()) | Err(Errno::SRCH) => Ok(()),
            // macOS refuses to signal a group of zombies.
            Err(Errno::PERM) if self.leader_has(WaitIdOptions::EXITED)? => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Waits until SIGSTOP has paused the group, its descendants and the processes in `more`.
    pub(super) async fn await_paused(self, more: &[u32]) -> anyhow::Result<()> {
        let mut others = self.others(&ProcessTable::read());
        others.extend(more);
        let paused = self.until(|| self.is_paused(&others));
        paused.await.context("a process still runs after SIGSTOP")
    }

    /// Whether the group and its descendants have stopped, with no system call in progress.
    pub(super) fn is_stopped(self, table: &ProcessTable) -> io::Result<bool> {
        Ok(self.has_leader_stopped()? && are_in(&self.others(table), STOPPED))
    }

    fn is_paused(self, others: &[u32]) -> io::Result<bool> {
        let is_visible = !threads(self.id()).is_empty();
        let is_leader_paused =
            self.has_leader_stopped()? || (is_visible && are_in(&[self.id()], PAUSED));
        Ok(is_leader_paused && are_in(others, PAUSED))
    }

    /// The kernel reports a stop only when it has reached every thread.
    fn has_leader_stopped(self) -> io::Result<bool> {
        self.leader_has(WaitIdOptions::STOPPED | WaitIdOptions::EXITED)
    }

    fn leader_has(self, states: WaitIdOptions) -> io::Result<bool> {
        let peek = WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        Ok(waitid(WaitId::Pid(self.0), states | peek)?.is_some())
    }

    /// Returns the members beside the leader, and the descendants that have left the group.
    fn others(self, ProcessTable(all): &ProcessTable) -> Vec<u32> {
        let mut found = vec![self.id()];
        while let Some(next) = all.iter().find(|it| {
            !found.contains(&it.pid) && (it.group == self.id() || found.contains(&it.parent))
        }) {
            found.push(next.pid);
        }
        found.split_off(1)
    }

    fn id(self) -> u32 {
        self.0.as_raw_nonzero().get().unsigned_abs()
    }

    async fn until(self, holds: impl Fn() -> io::Result<bool>) -> anyhow::Result<()> {
        let poll = async {
            while !holds()? {
                tokio::time::sleep(POLL_EVERY).await;
            }
            anyhow::Ok(())
        };
        let polled = stall::timeout(EFFECT_TIMEOUT, Some(self.id()), poll).await;
        polled.with_context(|| format!("timed out after {EFFECT_TIMEOUT:?}"))?
    }
}

impl ProcessTable {
    pub(super) fn read() -> Self {
        Self(Stat::read_all(Path::new("/proc")))
    }
}

impl Stat {
    /// Reads the processes or threads in a directory, except those that end meanwhile.
    fn read_all(dir: &Path) -> Vec<Self> {
        let entries = fs::read_dir(dir).into_iter().flatten().flatten();
        entries.filter_map(|entry| Self::read(&entry.path())).collect()
    }

    fn read(dir: &Path) -> Option<Self> {
        let pid = dir.file_name()?.to_str()?.parse().ok()?;
        let bytes = fs::read(dir.join("stat")).ok()?;
        let text = String::from_utf8_lossy(&bytes);
        let mut fields = text.rsplit_once(") ")?.1.split(' ');
        let state = fields.next()?.parse().ok()?;
        let parent = fields.next()?.parse().ok()?;
        let group = fields.next()?.parse().ok()?;
        Some(Self { pid, state, parent, group })
    }
}

fn threads(pid: u32) -> Vec<Stat> {
    Stat::read_all(Path::new(&format!("/proc/{pid}/task")))
}

/// Whether every thread that is left of these processes is in one of these states.
fn are_in(pids: &[u32], states: &str) -> bool {
    pids.iter().flat_map(|pid| threads(*pid)).all(|thread| states.contains(thread.state))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::process::Stdio;

    use tokio::{io::AsyncReadExt as _, process::Command};

    use super::*;

    /// Starts a shell with a child, which runs behind `prefix` until its input is closed.
    async fn wrapper(prefix: &str) -> (Child, ProcessGroup, Vec<u32>) {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("{prefix} sh -c 'echo; read line'; exit")]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0).kill_on_drop(true);
        let mut leader = command.spawn().expect("a shell");
        leader.stdout.as_mut().expect("a pipe").read_u8().await.expect("the child runs");
        let group = ProcessGroup::of(&leader).expect("it runs");
        let others = group.others(&ProcessTable::read());
        assert_eq!(others.len(), 1);
        (leader, group, others)
    }

    #[tokio::test]
    async fn signals_reach_the_child_of_a_wrapper() {
        let (mut leader, group, others) = wrapper("").await;
        group.signal(Signal::STOP).expect("it runs");
        group.await_paused(&[]).await.expect("it pauses");
        assert!(are_in(&others, PAUSED) && !are_in(&others, EXITED));
        ProcessGroup::kill(&mut leader).await.expect("it exits");
        assert!(are_in(&others, EXITED));
    }

    #[tokio::test]
    async fn child_that_escapes_a_pause_is_seen() {
        let (_leader, group, others) = wrapper("setsid").await;
        group.signal(Signal::STOP).expect("it runs");
        let is_settled = || Ok(group.has_leader_stopped()? && are_in(&others, "S"));
        group.until(is_settled).await.expect("the leader stops");
        assert!(!group.is_paused(&others).expect("a child"));
        assert!(!group.is_stopped(&ProcessTable::read()).expect("a child"));
    }

    #[tokio::test]
    async fn kill_waits_for_a_child_that_escapes_it() {
        let (mut leader, ..) = wrapper("setsid").await;
        let _input = leader.stdin.take();
        let killed = tokio::time::timeout(POLL_EVERY * 50, ProcessGroup::kill(&mut leader)).await;
        killed.expect_err("the child still runs");
    }

    #[tokio::test]
    async fn node_that_has_exited_is_no_miss() {
        let (mut leader, group, _) = wrapper("").await;
        leader.stdin = None;
        group.until(|| group.leader_has(WaitIdOptions::EXITED)).await.expect("it exits");
        group.signal(Signal::STOP).expect("no miss");
        group.await_paused(&[]).await.expect("no miss");
        ProcessGroup::kill(&mut leader).await.expect("no miss");
    }
}
