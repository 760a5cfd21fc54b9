//! Network namespaces. All are anonymous: the kernel removes them, with their interfaces and rules,
//! when the harness and its nodes have ended, even by SIGKILL.

use std::{
    cell::Cell,
    fs::{self, File},
    io,
    os::fd::AsRawFd as _,
    process::{Command, Stdio},
};

use anyhow::{Context as _, anyhow, ensure};
use rustix::process::{getegid, geteuid};

/// The programs that a kernel network runs: name, version flag and Debian package.
const PROGRAMS: [(&str, &str, &str); 3] =
    [("ip", "-V", "iproute2"), ("nft", "--version", "nftables"), ("nsenter", "-V", "util-linux")];
/// How to get the privileges for namespaces. Ubuntu creates a restricted user namespace, and
/// refuses only what is done in it.
const WITHOUT_ROOT: &str = "cannot use a user namespace; run as root, or allow unprivileged user \
    namespaces until `unshare -Urn true` succeeds (on Ubuntu, including GitHub's runners: \
    `sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0`)";

thread_local! {
    /// Whether [`isolate`] has moved this thread out of the machine's network.
    static IS_ISOLATED: Cell<bool> = const { Cell::new(false) };
}

/// Moves the calling thread, and the threads and processes that it starts later, into an empty
/// network namespace. Without root it first enters a user namespace, which requires that the
/// process has only one thread.
///
/// # Errors
/// A program is missing, or the system does not allow namespaces or nftables.
pub fn isolate() -> anyhow::Result<()> {
    ensure!(cfg!(target_os = "linux"), "network namespaces need Linux");
    for (program, flag, package) in PROGRAMS {
        Command::new(program).arg(flag).output().with_context(|| {
            format!(
                "cannot run `{program}`; install the package {package}, or add /usr/sbin to PATH"
            )
        })?;
    }
    if geteuid().is_root() {
        sys::unshare_network()
            .context("cannot create a network namespace; a container needs CAP_SYS_ADMIN")?;
    } else {
        enter_user_namespace().and_then(|()| sys::unshare_network()).context(WITHOUT_ROOT)?;
    }
    let probe = Command::new("nft").args(["list", "tables"]).stdin(Stdio::null()).output()?;
    let error = String::from_utf8_lossy(&probe.stderr);
    ensure!(
        probe.status.success(),
        "nftables needs the kernel module nf_tables and CAP_NET_ADMIN: {}",
        error.trim()
    );
    IS_ISOLATED.set(true);
    Ok(())
}

/// Whether the calling thread has called [`isolate`], so that it cannot touch the machine's
/// network.
pub(crate) fn is_isolated() -> bool {
    IS_ISOLATED.get()
}

/// Enters a user namespace in which the present user is root.
fn enter_user_namespace() -> io::Result<()> {
    let user = geteuid().as_raw();
    let group = getegid().as_raw();
    sys::unshare_user()?;
    fs::write("/proc/self/setgroups", "deny")?;
    fs::write("/proc/self/uid_map", format!("0 {user} 1"))?;
    fs::write("/proc/self/gid_map", format!("0 {group} 1"))
}

/// A network namespace, kept alive by an open file.
#[derive(Debug)]
pub(super) struct Namespace(File);

impl Namespace {
    /// Creates an empty namespace.
    pub(super) fn new() -> anyhow::Result<Self> {
        let thread = std::thread::spawn(|| {
            sys::unshare_network()?;
            File::open("/proc/thread-self/ns/net")
        });
        let file = thread.join().map_err(|_| anyhow!("creating a network namespace panicked"))?;
        Ok(Self(file.context("cannot create a network namespace")?))
    }

    /// The path under which other processes open it.
    pub(super) fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd())
    }
}

#[cfg(target_os = "linux")]
#[expect(deprecated, reason = "`unshare` is unsafe only with flags that split file tables")]
mod sys {
    use std::io;

    use rustix::thread::UnshareFlags;

    pub(super) fn unshare_user() -> io::Result<()> {
        Ok(rustix::thread::unshare(UnshareFlags::NEWUSER)?)
    }

    pub(super) fn unshare_network() -> io::Result<()> {
        Ok(rustix::thread::unshare(UnshareFlags::NEWNET)?)
    }
}

/// Only Linux has namespaces.
#[cfg(not(target_os = "linux"))]
mod sys {
    use std::io;

    pub(super) fn unshare_user() -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) fn unshare_network() -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
