//! Execution of user-defined faults, one at a time.
//!
//! If the cluster outlives the campaign, a fault's heal command is written to a script before the
//! fault begins, and removed once it is healed. If the harness is killed or healing fails, the
//! script remains for the operator.

use std::{
    ffi::OsString,
    fs,
    io::Write as _,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use cartwheel_args::format_duration;
use cartwheel_client::members::Member;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::{process::Command, sync::Mutex};

use super::fault_file::{Definition, FaultFile};
use crate::cluster::{
    log::open_log,
    process::{Host, detach_from_terminal},
};

/// The number of final output lines that an error quotes.
const QUOTED_LINES: usize = 10;

/// Runs the commands of a [`FaultFile`].
#[derive(Debug)]
pub struct Commands {
    file: FaultFile,
    log: PathBuf,
    heal_script: Option<PathBuf>,
    active: Mutex<Option<Active>>,
}

/// Where the commands for one node run.
#[derive(Clone, Debug)]
pub(in crate::cluster) struct Place {
    pub(in crate::cluster) host: Host,
    /// The working directory.
    pub(in crate::cluster) dir: PathBuf,
    /// The environment variables.
    pub(in crate::cluster) variables: Vec<(&'static str, OsString)>,
}

/// A fault whose `begin` has started and whose `heal` has not succeeded.
#[derive(Debug)]
struct Active {
    definition: Definition,
    place: Place,
}

impl Commands {
    /// Commands and their output are appended to `log`. `heal_script` exists while a fault is
    /// active.
    pub fn new(file: FaultFile, log: PathBuf, heal_script: Option<PathBuf>) -> Self {
        Self { file, log, heal_script, active: Mutex::default() }
    }

    /// Begins the fault `name`. It is active even if this fails.
    pub(in crate::cluster) async fn begin(&self, name: &str, place: Place) -> anyhow::Result<()> {
        let definition = self.file.definition(name)?.clone();
        let mut active = self.active.lock().await;
        ensure!(active.is_none(), "the previous fault is not healed");
        let fault = Active { definition, place };
        if let Some(path) = &self.heal_script {
            Self::write_heal_script(path, &fault).with_context(|| path.display().to_string())?;
        }
        let fault = active.insert(fault);
        self.run(&fault.definition.begin, fault).await
    }

    /// Heals the active fault, if there is one. It stays active if this fails.
    pub(in crate::cluster) async fn heal(&self) -> anyhow::Result<()> {
        let mut active = self.active.lock().await;
        let Some(fault) = &*active else { return Ok(()) };
        self.run(&fault.definition.heal, fault).await?;
        *active = None;
        let Some(path) = &self.heal_script else { return Ok(()) };
        fs::remove_file(path).with_context(|| path.display().to_string())
    }

    fn write_heal_script(path: &Path, fault: &Active) -> std::io::Result<()> {
        let quoted = |text: &str| format!("'{}'", text.replace('\'', r"'\''"));
        let mut lines = vec![
            format!("# Heals the fault '{}', then removes this script.", fault.definition.name),
            "set -e".to_owned(),
            format!("cd {}", quoted(&std::env::current_dir()?.to_string_lossy())),
        ];
        for (name, value) in &fault.place.variables {
            lines.push(format!("export {name}={}", quoted(&value.to_string_lossy())));
        }
        lines.push(format!("sh -euc {}", quoted(&fault.definition.heal)));
        lines.push(format!("rm {}", quoted(&path.to_string_lossy())));
        // An existing script belongs to another campaign.
        writeln!(fs::File::create_new(path)?, "{}", lines.join("\n"))
    }

    /// Runs a command. It has its own process group, so that Ctrl-C does not interrupt it halfway.
    async fn run(&self, command: &str, fault: &Active) -> anyhow::Result<()> {
        let mut log = open_log(&self.log)?;
        let variables = &fault.place.variables;
        let shown = variables.iter().map(|(name, value)| format!("{name}={} ", value.display()));
        writeln!(log, "$ {}{command}", shown.collect::<String>())?;
        let start = log.metadata()?.len() as usize;
        let mut shell = fault.place.shell("-euc", command, &self.log)?;
        detach_from_terminal(&mut shell);
        let mut child = shell.spawn().context("cannot start sh")?;
        let failure = match wait(&mut child, fault.definition.timeout).await? {
            Some(status) if status.success() => return Ok(()),
            Some(status) => format!("failed ({status})"),
            None => format!("timed out after {}", format_duration(fault.definition.timeout)),
        };
        let log = fs::read(&self.log)?;
        let output = String::from_utf8_lossy(log.get(start..).unwrap_or_default());
        let lines: Vec<_> = output.lines().collect();
        let last_lines = lines[lines.len().saturating_sub(QUOTED_LINES)..].join("\n");
        bail!("`{}` {failure} with the output {last_lines:?}", command.trim())
    }
}

/// Waits for a process to exit. After `timeout`, kills its process group and returns `None`.
async fn wait(
    child: &mut tokio::process::Child,
    timeout: Duration,
) -> std::io::Result<Option<std::process::ExitStatus>> {
    if let Ok(status) = tokio::time::timeout(timeout, child.wait()).await {
        return status.map(Some);
    }
    if let Some(group) = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
        kill_process_group(group, Signal::KILL)?;
    }
    child.wait().await.map(|_| None)
}

impl Place {
    /// Returns the command that runs a script here, with these options of `sh`. Its output goes to
    /// a file, because a daemon that it starts would keep a pipe open.
    pub(in crate::cluster) fn shell(
        &self,
        options: &str,
        script: &str,
        log: &Path,
    ) -> anyhow::Result<Command> {
        let log = open_log(log)?;
        let mut command = self.host.command("sh");
        command.args([options, script]).current_dir(&self.dir).envs(self.variables.clone());
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        Ok(command)
    }
}

impl From<&Member> for Place {
    /// The commands for a member of a running cluster run beside the harness.
    fn from(node: &Member) -> Self {
        let (host, port) = node.address.rsplit_once(':').unwrap_or((&node.address, ""));
        let variables = vec![
            ("NODE_NAME", node.name.to_string().into()),
            ("NODE_HOST", host.trim_matches(['[', ']']).into()),
            ("NODE_PORT", port.into()),
            ("NODE_ZONE", node.zone.to_string().into()),
        ];
        Self { host: Host::default(), dir: ".".into(), variables }
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_client::{NodeId, Zone};

    use super::*;

    fn commands(dir: &Path, fields: &str) -> Commands {
        let fields = fields.replace("DIR", &dir.to_string_lossy());
        let file = FaultFile::parse(&format!("[[fault]]\nname = 'f'\n{fields}")).expect("valid");
        Commands::new(file, dir.join("log"), Some(dir.join("heal.sh")))
    }

    fn node() -> Place {
        let address = "[::1]:7400".into();
        let zone = Zone("z1".into());
        Place::from(&Member { id: NodeId(1), name: "it's".into(), address, zone, weight: 1 })
    }

    #[tokio::test]
    async fn failed_begin_quotes_its_output_and_is_healed() {
        let dir = tempfile::tempdir().expect("a directory");
        let fields = "begin = 'echo $NODE_HOST $NODE_PORT >&2; exit 3'\nheal = 'touch DIR/healed'";
        let commands = commands(dir.path(), fields);
        let error = commands.begin("f", node()).await.expect_err("it fails").to_string();
        assert!(error.contains("exit status: 3") && error.contains("\"::1 7400\""), "{error}");
        commands.heal().await.expect("it heals");
        assert!(dir.path().join("healed").exists());
        assert!(!dir.path().join("heal.sh").exists());
    }

    #[tokio::test]
    async fn failed_heal_leaves_a_script_that_heals() {
        let dir = tempfile::tempdir().expect("a directory");
        let commands = commands(dir.path(), "begin = 'true'\nheal = 'echo $NODE_NAME >DIR/sub/x'");
        commands.begin("f", node()).await.expect("it begins");
        commands.heal().await.expect_err("the directory is missing");
        fs::create_dir(dir.path().join("sub")).expect("a directory");
        let script = dir.path().join("heal.sh");
        assert!(Command::new("sh").arg(&script).status().await.expect("it runs").success());
        assert_eq!(fs::read_to_string(dir.path().join("sub/x")).expect("healed"), "it's\n");
        assert!(!script.exists());
    }

    #[tokio::test]
    async fn cluster_scope_has_the_variables_and_an_unset_one_is_an_error() {
        let dir = tempfile::tempdir().expect("a directory");
        let fields = "scope = 'cluster'\nbegin = 'test $NODE_PORT = 7400'\nheal = ': $NODE_TYPO'";
        let commands = commands(dir.path(), fields);
        commands.begin("f", node()).await.expect("it begins");
        commands.heal().await.expect_err("the variable is unset");
    }

    #[tokio::test]
    async fn heal_of_a_file_from_windows_has_its_effect() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("faults.toml");
        let heal = format!("heal = '''\r\nrm -f {}\r\n'''", path.display());
        fs::write(&path, format!("\u{feff}[[fault]]\r\nname = 'f'\r\nbegin = ':'\r\n{heal}"))
            .expect("a file");
        let file = FaultFile::read(&path).expect("a valid file");
        let commands = Commands::new(file, dir.path().join("log"), None);
        commands.begin("f", node()).await.expect("it begins");
        commands.heal().await.expect("it heals");
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn hanging_command_times_out() {
        let dir = tempfile::tempdir().expect("a directory");
        let commands = commands(dir.path(), "begin = 'sleep 600'\nheal = ':'\ntimeout = '100ms'");
        let error = commands.begin("f", node()).await.expect_err("it hangs").to_string();
        assert!(error.contains("timed out after 100ms"), "{error}");
    }
}
