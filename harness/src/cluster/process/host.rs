//! Hosts: where a node's commands run.

use std::{ffi::OsStr, fmt, process::Stdio, time::Duration};

use anyhow::{Context as _, ensure};
use tokio::{process::Command, time::timeout};

use crate::{
    cluster::process::{is_isolated, remote::shell_words},
    orphans::die_with_harness,
};

/// The timeout of a command that [`output`] runs.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
/// The variables that name a web proxy, which no process in our network namespaces can reach.
const PROXY_VARIABLES: [&str; 4] = ["http_proxy", "https_proxy", "all_proxy", "grpc_proxy"];

/// A place to run commands, given as a command prefix. The default is the harness's own
/// environment.
///
/// A prefix may contain a password, as with `sshpass -p`, so a host is shown only by its name.
#[derive(Clone, Default)]
pub struct Host {
    name: String,
    prefix: Vec<String>,
    /// The campaign's directory on a remote host, which shares no files or pids with the harness.
    directory: Option<String>,
}

impl Host {
    /// The network namespace with this file. `nsenter` does not fork, so signals reach the command.
    pub(super) fn in_namespace(path: &str) -> Self {
        let prefix = vec!["nsenter".to_owned(), format!("--net={path}"), "--".to_owned()];
        Self { name: path.to_owned(), prefix, directory: None }
    }

    /// A machine or container behind a prefix such as `ssh n1`, with the campaign's directory.
    pub(crate) fn remote(name: String, prefix: Vec<String>, directory: String) -> Self {
        Self { name, prefix, directory: Some(directory) }
    }

    /// The same host, with commands running as this user and group. `setpriv` does not fork.
    pub(crate) fn with_user(&self, uid: u32, gid: u32) -> Self {
        let mut host = self.clone();
        let setpriv = format!("setpriv --reuid={uid} --regid={gid} --init-groups --");
        host.prefix.extend(setpriv.split(' ').map(str::to_owned));
        host
    }

    /// The campaign's directory, if the host is remote.
    pub(super) fn directory(&self) -> Option<&str> {
        self.directory.as_deref()
    }

    /// Runs a program with its arguments, and returns its standard output.
    pub(crate) async fn run(&self, words: &[&str]) -> anyhow::Result<Vec<u8>> {
        if self.directory.is_some() {
            return self.run_script(&shell_words(words)).await;
        }
        let (program, arguments) = words.split_first().context("an empty command")?;
        output(self.command(program).args(arguments)).await
    }

    /// Returns a command that runs `program` on this host.
    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut words: Vec<_> = self.prefix.iter().map(OsStr::new).collect();
        words.push(program.as_ref());
        let mut command = Command::new(words[0]);
        command.args(&words[1..]);
        if is_isolated() {
            for name in PROXY_VARIABLES {
                command.env_remove(name).env_remove(name.to_uppercase());
            }
        }
        command
    }

    /// Masks the arguments of the prefix in its own error output, which may repeat them.
    pub(crate) fn mask(&self, output: &str) -> String {
        cartwheel_text::mask_secrets(output, &self.secrets())
    }

    /// Returns the parts of the prefix that may be a password.
    pub(super) fn secrets(&self) -> Vec<String> {
        // A secret may be a part of an argument, as in `PW=secret` and `-psecret`, and a message
        // may escape its quotes and backslashes.
        let is_separator = |it: char| it.is_whitespace() || "'\"=\\".contains(it);
        let parts = self.prefix.iter().skip(1).flat_map(|word| word.split(is_separator));
        let arguments = parts.flat_map(|part| {
            let value = part.strip_prefix('-').and_then(|flag| flag.get(1..));
            [part, value.filter(|_| !part.starts_with("--")).unwrap_or_default()]
        });
        arguments.map(str::to_owned).collect()
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host").field("name", &self.name).finish_non_exhaustive()
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// Starts the command in a session, and thus a process group, of its own. Without a terminal, ssh
/// fails with its reason where it would prompt. In a background group it would stop in silence.
pub(in crate::cluster) fn detach_from_terminal(command: &mut Command) {
    #[expect(unsafe_code, reason = "there is no safe way to run code between fork and exec")]
    // SAFETY: the closure makes one system call, and neither allocates nor takes a lock.
    unsafe {
        command.pre_exec(|| Ok(rustix::process::setsid().map(drop)?));
    }
}

/// Runs a command and returns its standard output. It runs in a process group of its own, so that
/// ctrl-c does not interrupt it halfway.
///
/// # Errors
/// The command does not start, times out, or fails.
pub(super) async fn output(command: &mut Command) -> anyhow::Result<Vec<u8>> {
    let line = format!("{:?}", command.as_std());
    command.stdin(Stdio::null()).process_group(0).kill_on_drop(true);
    die_with_harness(command.as_std_mut());
    let output = timeout(COMMAND_TIMEOUT, command.output())
        .await
        .with_context(|| format!("{line} did not end within {COMMAND_TIMEOUT:?}"))?
        .with_context(|| format!("{line} does not start"))?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{line} failed ({}): {}", output.status, error.trim());
    Ok(output.stdout)
}
