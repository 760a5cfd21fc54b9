//! Remote hosts (`--hosts`): machines or containers behind a command prefix, such as `ssh n1`.
//!
//! ssh passes its arguments through a shell and `docker exec` does not. The harness therefore only
//! ever appends the word `sh` to a prefix, and sends the script on stdin. Scripts run in the
//! campaign's directory, which holds the binary, [`STORE`], [`TLS`] and [`TRACE`].

mod file;
mod lease;

use std::{io::Write as _, path::Path, process::Stdio, time::Duration};

use anyhow::{Context as _, bail, ensure};
use futures::future::{join_all, try_join_all};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    process::{Child, Command},
};

pub use file::Hosts;
pub use lease::Leases;

use crate::cluster::process::{ClusterSpec, Host, Prepared, ProcessCluster, detach_from_terminal};

/// The directory of a node's store on its host.
pub(super) const STORE: &str = "store";
/// The directory of a node's certificate on its host.
pub(super) const TLS: &str = "tls";
/// The directory of its token file.
pub(super) const TOKENS: &str = "tokens";
/// The directory of a node's key trace on its host.
pub(super) const TRACE: &str = "trace";

/// The timeout of connecting to a host, and of a command there.
pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout of copying a file or directory.
const COPY_TIMEOUT: Duration = Duration::from_secs(600);
/// The line with which a script reports that it runs. Earlier output, such as a login banner, is
/// skipped. Only after this line may data follow on stdin, because a shell reads ahead.
const READY: &str = "cartwheel-ready";
/// A shell function that lists the processes that run a given binary. Unlike a pid file, it cannot
/// name somebody else's process.
const RUNNING: &str = r#"running() {
    for p in /proc/[0-9]*; do if [ "$p/exe" -ef "$1" ]; then echo "${p#/proc/}"; fi; done
}"#;
/// Enters the campaign's directory, unless the host has begun to clean up.
const ENTER: &str =
    r#"cd "$dir" && [ -e cartwheel ] || { echo "the lease has expired" >&2; exit 1; }"#;

impl Host {
    /// Runs a script in the campaign's directory, and returns its standard output.
    pub(super) async fn run_script(&self, script: &str) -> anyhow::Result<Vec<u8>> {
        let run = async { within(COMMAND_TIMEOUT, self.finish(self.enter(script).await?)).await };
        run.await.with_context(|| format!("a command on {self} failed"))
    }

    /// Returns a command that runs the host's copy of the binary. Its output is the node's, and its
    /// exit code is the node's, or 128 plus the signal that ended the node. The prefix's own
    /// error output is dropped, because it may repeat a password.
    pub(super) fn node_command(&self, arguments: &[String]) -> anyhow::Result<Command> {
        // The shell stays, because `--die-with-parent` needs a parent inside a container.
        let arguments = shell_words(arguments);
        let script = format!("exec 2>&1\n{ENTER}\n./cartwheel {arguments} &\nwait $! 2>/dev/null");
        let (mut command, _stdin) = self.shell(&script)?;
        command.stderr(Stdio::null());
        Ok(command)
    }

    /// Sends the signal with this name to the node. Waits for a node that is just being started.
    pub(super) async fn signal_node(&self, signal: &str) -> anyhow::Result<()> {
        let script = format!(
            r#"for _ in $(seq 200); do
                pids=$(running cartwheel)
                if [ -n "$pids" ]; then kill -{signal} $pids; exit; fi
                sleep 0.1
            done
            echo "no node runs" >&2
            exit 1"#
        );
        self.run_script(&script).await.map(drop)
    }

    /// Waits until no thread of the node is running or in an interruptible sleep.
    pub(super) async fn await_node_paused(&self) -> anyhow::Result<()> {
        let script = r#"for _ in $(seq 200); do
                stats=$(for pid in $(running cartwheel); do cat /proc/$pid/task/*/stat || :; done)
                case $stats in *") "[RS]" "*) sleep 0.1;; *) exit 0;; esac
            done
            echo "the node still runs after SIGSTOP" >&2
            exit 1"#;
        self.run_script(script).await.map(drop)
    }

    /// Copies the binary to the host, and checks that it runs there.
    async fn upload_binary(&self, binary: &Path) -> anyhow::Result<()> {
        let file = tokio::fs::File::open(binary).await?;
        let script = r#"cd "$dir"; echo "$ready"; cat >cartwheel; chmod 700 cartwheel
            ./cartwheel --version"#;
        within(COPY_TIMEOUT, self.feed(self.open(script).await?, file)).await
    }

    /// Copies a local directory to a new directory on the host.
    async fn upload(&self, local: &Path, remote: &str) -> anyhow::Result<()> {
        let unpack = self.enter(&format!("mkdir {remote}; tar -xof - -C {remote}")).await?;
        self.pipe(local_tar(local, &["-cf", "-", "."])?, unpack).await
    }

    /// Replaces a local directory by a directory of the host, if that exists.
    async fn download(&self, remote: &str, local: &Path) -> anyhow::Result<()> {
        let pack = self.enter(&format!("mkdir -p {remote}; tar -cf - -C {remote} .")).await?;
        if local.exists() {
            std::fs::remove_dir_all(local)?;
        }
        std::fs::create_dir_all(local)?;
        self.pipe(pack, local_tar(local, &["-xof", "-"])?).await
    }

    /// Starts a script in the campaign's directory.
    async fn enter(&self, script: &str) -> anyhow::Result<Child> {
        self.open(&format!("{ENTER}\necho \"$ready\"\n{script}")).await
    }

    /// Starts a script, and waits until it prints `$ready`. All three streams are pipes.
    async fn open(&self, script: &str) -> anyhow::Result<Child> {
        let (mut command, stdin) = self.shell(script)?;
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut shell = command.spawn().context("the program of its `command` does not start")?;
        drop(command);
        let stdin = std::process::ChildStdin::from(std::os::fd::OwnedFd::from(stdin));
        shell.stdin = Some(tokio::process::ChildStdin::from_std(stdin)?);
        let ready = async {
            let stdout = shell.stdout.as_mut().context("the shell has no stdout")?;
            let last_line = format!("{READY}\n");
            let mut printed = Vec::new();
            let mut byte = [0];
            while !printed.ends_with(last_line.as_bytes()) {
                if stdout.read(&mut byte).await? == 0 {
                    self.finish(shell).await?;
                    bail!("the command must pass stdin on to `sh`, as `docker exec -i` does");
                }
                printed.extend(byte);
            }
            Ok(shell)
        };
        within(COMMAND_TIMEOUT, ready).await
    }

    /// Returns a command that runs a script with `sh -e`, and the rest of the script's stdin.
    fn shell(&self, script: &str) -> anyhow::Result<(Command, std::io::PipeWriter)> {
        let dir = shell_words(&[self.directory().context("the host is not remote")?]);
        let (reader, mut writer) = std::io::pipe()?;
        // The braces make the shell parse all of it first. It fits into the pipe's buffer.
        let script =
            format!("{{\nset -e\ndir={dir} ready={READY}\n{RUNNING}\n{script}\nexit\n}}\n");
        writer.write_all(script.as_bytes())?;
        let mut command = self.command("sh");
        command.stdin(reader).kill_on_drop(true);
        detach_from_terminal(&mut command);
        Ok((command, writer))
    }

    /// Copies the output of one process to the input of another. Both must succeed.
    async fn pipe(&self, mut from: Child, to: Child) -> anyhow::Result<()> {
        let output = from.stdout.take().context("the process has no stdout")?;
        let both = async { tokio::try_join!(self.finish(from), self.feed(to, output)).map(drop) };
        within(COPY_TIMEOUT, both).await
    }

    /// Copies `input` to a process, which must succeed.
    async fn feed(
        &self,
        mut process: Child,
        mut input: impl AsyncRead + Unpin,
    ) -> anyhow::Result<()> {
        let mut stdin = process.stdin.take().context("the process has no stdin")?;
        let copy = async move { tokio::io::copy(&mut input, &mut stdin).await };
        let (copied, finished) = tokio::join!(copy, self.finish(process));
        // The process's own error explains a broken pipe.
        finished?;
        Ok(copied.map(drop)?)
    }

    /// Waits until a process has succeeded, and returns the rest of its standard output.
    async fn finish(&self, process: Child) -> anyhow::Result<Vec<u8>> {
        let output = process.wait_with_output().await?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{} ({})", self.mask(error.trim()), output.status);
        Ok(output.stdout)
    }
}

impl ClusterSpec {
    /// Copies a node's formatted store, certificate and token file to its host, if that is remote.
    pub(super) async fn upload(&self, node: &Prepared) -> anyhow::Result<()> {
        let certificate = self.certificate(&node.number.to_string());
        let Some(certificate) = certificate.filter(|_| self.hosts.is_some()) else { return Ok(()) };
        let host = &node.host;
        let mut dirs = vec![(node.data.clone(), STORE), (certificate, TLS)];
        dirs.extend(self.tokens().map(|dir| (dir, TOKENS)));
        try_join_all(dirs.iter().map(|(dir, name)| host.upload(dir, name)))
            .await
            .map(drop)
            .with_context(|| format!("cannot copy the files of {} to {host}", node.number))
    }
}

impl Hosts {
    /// Returns why a host is lost, if one does not answer or its lease has expired.
    pub(crate) async fn lost(&self) -> Option<String> {
        let probes = self.iter().map(async |(node, host)| {
            let error = host.run_script("true").await.err()?;
            Some(format!("the harness lost the host of {node}: {error:#}"))
        });
        join_all(probes).await.into_iter().flatten().next()
    }
}

impl ProcessCluster {
    /// Fetches the stores and key traces from remote hosts, after the nodes have stopped. A failure
    /// is an unexpected error.
    pub(super) async fn download(&self) {
        let slots = self.slots.lock().await;
        let remote = slots.values().filter(|slot| slot.host.directory().is_some());
        let downloads = remote.map(async |slot| {
            let trace = self.spec.key_trace(slot.number);
            let host = &slot.host;
            let fetched =
                tokio::try_join!(host.download(STORE, &slot.data), host.download(TRACE, &trace));
            if let Err(error) = fetched {
                self.record_unexpected_error(format!(
                    "cannot fetch the files of {}: {error:#}",
                    slot.number
                ));
            }
        });
        join_all(downloads).await;
    }
}

/// Quotes words for a POSIX shell.
pub(super) fn shell_words(words: &[impl AsRef<str>]) -> String {
    let quoted = words.iter().map(|word| format!("'{}'", word.as_ref().replace('\'', r"'\''")));
    quoted.collect::<Vec<_>>().join(" ")
}

/// Starts `tar` in a local directory.
fn local_tar(dir: &Path, arguments: &[&str]) -> anyhow::Result<Child> {
    let mut tar = Command::new("tar");
    tar.args(arguments).current_dir(dir).process_group(0).kill_on_drop(true);
    tar.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    tar.spawn().context("cannot run `tar`; install the package tar")
}

async fn within<T>(
    limit: Duration,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let result = tokio::time::timeout(limit, work).await;
    result.ok().with_context(|| format!("no response within {limit:?}"))?
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(prefix: &[&str], dir: &Path) -> Host {
        let prefix = prefix.iter().map(ToString::to_string).collect();
        Host::remote("n1".to_owned(), prefix, dir.display().to_string())
    }

    #[tokio::test]
    async fn arguments_and_files_arrive_unchanged_through_any_prefix() {
        let like_ssh = ["sh", "-c", r#"echo banner; exec sh -c "$*""#, "ssh"];
        for prefix in [&like_ssh[..], &["env"]] {
            let dir = tempfile::Builder::new().prefix("it's ").tempdir().expect("a directory");
            let host = host(prefix, dir.path());
            let expired = host.run(&["true"]).await.expect_err("there is no binary");
            assert!(format!("{expired:#}").contains("the lease has expired"), "{expired:#}");
            std::fs::write(dir.path().join("cartwheel"), "").expect("a file");
            let word = "a 'b'; $c {\n";
            assert_eq!(host.run(&["printf", "%s", word]).await.expect("printed"), word.as_bytes());

            let local = tempfile::tempdir().expect("a directory");
            let file = local.path().join("file");
            let bytes: Vec<u8> = (0..=255).cycle().take(200_000).collect();
            std::fs::write(&file, &bytes).expect("a file");
            host.upload(local.path(), STORE).await.expect("uploaded");
            std::fs::remove_file(&file).expect("removed");
            host.download(STORE, local.path()).await.expect("downloaded");
            assert!(std::fs::read(&file).expect("the file") == bytes);
        }
    }

    #[tokio::test]
    async fn prefix_leads_a_session_and_so_has_no_terminal_to_prompt_on() {
        let shell = host(&["env"], Path::new("/")).open("echo $ready; read line").await;
        let shell = shell.expect("it starts");
        let pid = shell.id().and_then(|id| rustix::process::Pid::from_raw(id.cast_signed()));
        assert_eq!(rustix::process::getsid(pid).ok(), pid);
    }

    #[tokio::test]
    async fn password_is_in_no_error_even_if_the_prefix_prints_it() {
        let script = r#"echo "refused: $0" >&2; exit 5"#;
        let host = host(&["sh", "-c", script, "hunter2"], Path::new("/"));
        let error = host.run(&["true"]).await.expect_err("the prefix fails");
        assert_eq!(format!("{error:#}"), "a command on n1 failed: *** *** (exit status: 5)");
        assert!(!format!("{host:?}").contains("hunter2"));
    }

    #[test]
    fn mask_keeps_the_reason_of_a_failure() {
        let host = host(&["sshpass", "-p", "t", "sh", "-c", "ssh 'n1'"], Path::new("/"));
        assert_eq!(host.mask("sshpass -p 't': n1: timeout"), "sshpass *** '***': ***: timeout");
    }

    #[test]
    fn mask_covers_a_password_inside_an_argument() {
        for argument in ["-phunter2", "--password=hunter2", "PW=hunter2", r"hunter2\x"] {
            let masked = host(&["prefix", argument], Path::new("/")).mask(r"bad: hunter2\\x");
            assert!(masked.starts_with("bad: ***"), "{argument}: {masked}");
        }
    }

    #[tokio::test]
    async fn a_prefix_that_drops_stdin_is_an_error() {
        let host = host(&["sh", "-c", "exec $0 </dev/null"], Path::new("/"));
        let error = host.run(&["true"]).await.expect_err("the script never ran");
        assert!(format!("{error:#}").contains("must pass stdin on"), "{error:#}");
    }
}
