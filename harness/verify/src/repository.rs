//! The repository: git, and the cached build of the baseline.
//!
//! Everything is written under `target/verify`. The working tree and git's index are only read.

use std::{
    env,
    ffi::OsStr,
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, bail, ensure};

use crate::process::Worker;

/// The name of this crate and of its binary.
const PACKAGE: &str = env!("CARGO_PKG_NAME");
/// The directory whose changes are compared with the baseline.
pub(crate) const CORE: &str = "protocol/src";
/// The directories of the code that drives the core. The baseline runs its own version of them.
const EXPLORERS: [&str; 3] = ["model/src", "model/simulator/src", "harness/campaign/src"];

/// The source tree that is verified.
pub(crate) struct Repository {
    /// The root of the workspace.
    pub(crate) root: PathBuf,
    /// The directory for builds, caches and failures.
    pub(crate) work: PathBuf,
}

/// The cached build of a baseline.
pub(crate) struct Build {
    pub(crate) commit: String,
    pub(crate) binary: PathBuf,
}

/// The reason why nothing is compared.
#[derive(Debug, Eq, PartialEq)]
pub(crate) enum NoBaseline {
    /// There is nothing to compare.
    NotNeeded(String),
    /// A comparison is needed, but impossible.
    Unavailable(String),
}

impl Repository {
    /// Finds the workspace that contains the current directory.
    pub(crate) fn find() -> anyhow::Result<Self> {
        let current = env::current_dir()?;
        let root = current.ancestors().find(|directory| directory.join(CORE).is_dir());
        let root = root.with_context(|| format!("no directory above this one has {CORE}"))?;
        let target = env::var_os("CARGO_TARGET_DIR");
        let target = target.map_or_else(|| root.join("target"), |target| current.join(target));
        Ok(Self { root: root.to_owned(), work: target.join("verify") })
    }

    /// Returns a `cargo` command that runs in the root.
    pub(crate) fn cargo(&self) -> Command {
        let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        command.current_dir(&self.root);
        // Build scripts watch the variables that `cargo run` has set, and would run again.
        for (name, _) in env::vars_os() {
            let text = name.to_string_lossy();
            if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
                command.env_remove(&name);
            }
        }
        command
    }

    /// Runs git in the root, and returns its trimmed output.
    pub(crate) fn git(&self, args: &[&str]) -> anyhow::Result<String> {
        let mut git = Command::new("git");
        let output = git.arg("--no-optional-locks").args(args).current_dir(&self.root).output();
        let output = output.context("git cannot be started")?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "git says: {}", error.lines().next().unwrap_or_default());
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    /// Whether anything under `path` differs from a commit.
    fn has_changed(&self, commit: &str, path: &str) -> anyhow::Result<bool> {
        let changed = self.git(&["diff", "--name-only", commit, "--", path])?;
        let new = self.git(&["ls-files", "--others", "--exclude-standard", "--", path])?;
        Ok(!changed.is_empty() || !new.is_empty())
    }

    /// Whether the model or the simulator differs from a commit's, so that a difference in
    /// behaviour does not show that a change of the core was exercised.
    pub(crate) fn have_explorers_changed(&self, commit: &str) -> anyhow::Result<bool> {
        for directory in EXPLORERS {
            if self.has_changed(commit, directory)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the build of a revision, and builds it if it is not cached. Unless `is_required`,
    /// an unchanged core needs none. It is an error if the revision does not exist.
    pub(crate) fn baseline(
        &self,
        revision: &str,
        is_required: bool,
    ) -> anyhow::Result<Result<Build, NoBaseline>> {
        if let Err(error) = self.git(&["rev-parse", "--verify", "HEAD"]) {
            return Ok(Err(NoBaseline::Unavailable(format!("{error:#}"))));
        }
        let commit = format!("{revision}^{{commit}}");
        let Ok(commit) = self.git(&["rev-parse", "--verify", "--end-of-options", &commit]) else {
            bail!("--baseline {revision} is not a commit; give a branch, a tag or a commit id");
        };
        let binary = self.work.join("baselines").join(&commit).join(PACKAGE);
        // Cargo has just built this binary, so on a clean tree it is the baseline's.
        let own = env::current_exe()?;
        let is_fresh = env::var_os("CARGO_PKG_NAME").is_some_and(|name| name == PACKAGE)
            && own.parent().and_then(Path::file_name) == Some(OsStr::new("quick"));
        if is_fresh && !binary.exists() && !self.has_changed(&commit, ".")? {
            install(&own, &binary)?;
        }
        if !is_required && !self.has_changed(&commit, CORE)? {
            let reason = format!("{CORE} is the same as in {revision}; see --baseline");
            return Ok(Err(NoBaseline::NotNeeded(reason)));
        }
        let unavailable = |reason| Ok(Err(NoBaseline::Unavailable(format!("{revision} {reason}"))));
        // The lock file names the package wherever that commit keeps it.
        let lock_file = self.git(&["show", &format!("{commit}:./Cargo.lock")]);
        if !lock_file.is_ok_and(|text| text.contains(&format!("name = \"{PACKAGE}\""))) {
            return unavailable("predates cargo verify".to_owned());
        }
        if !binary.exists()
            && let Err(error) = self.build(&commit, &binary)
        {
            return unavailable(format!("cannot be built: {error:#}"));
        }
        if Worker::start(&binary).is_err() {
            return unavailable("has an incompatible version of cargo verify".to_owned());
        }
        Ok(Ok(Build { commit, binary }))
    }

    /// Builds a commit. All baselines share a target directory, but not with the working tree:
    /// Cargo could mistake one tree's artifacts for the other's.
    fn build(&self, commit: &str, binary: &Path) -> anyhow::Result<()> {
        say!("baseline  building {commit:.12}; this takes a few minutes, once for each commit");
        fs::create_dir_all(&self.work)?;
        let lock = File::create(self.work.join("build.lock"))?;
        lock.lock()?;
        let source = self.work.join("source");
        empty_directory(&source)?;
        let archive = source.join("source.tar");
        self.git(&["archive", "--output", &archive.to_string_lossy(), commit])?;
        // With -m the files are newer than every earlier build.
        let status = Command::new("tar").arg("-xmf").arg(&archive).current_dir(&source).status();
        ensure!(status.context("tar cannot be started")?.success(), "tar failed");
        let target = self.work.join("build");
        let mut cargo = self.cargo();
        cargo.args(["build", "--quiet", "--profile", "quick", "--package", PACKAGE]);
        cargo.arg("--target-dir").arg(&target).current_dir(&source).stdin(Stdio::null());
        ensure!(cargo.status()?.success(), "cargo failed");
        fs::remove_dir_all(&source)?;
        install(&target.join("quick").join(PACKAGE), binary)
    }
}

/// Copies a binary so that it appears whole or not at all.
fn install(from: &Path, to: &Path) -> anyhow::Result<()> {
    let partial = to.with_extension(std::process::id().to_string());
    fs::create_dir_all(to.parent().expect("the binary is in a directory"))?;
    fs::copy(from, &partial).with_context(|| format!("cannot copy {}", from.display()))?;
    Ok(fs::rename(partial, to)?)
}

/// Creates a directory, or empties it if it exists.
pub(crate) fn empty_directory(path: &Path) -> anyhow::Result<()> {
    if path.exists() {
        fs::remove_dir_all(path).with_context(|| format!("cannot remove {}", path.display()))?;
    }
    fs::create_dir_all(path).with_context(|| format!("cannot create {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// git reports no change under a path that does not exist.
    #[test]
    fn watched_directories_exist() -> anyhow::Result<()> {
        let root = Repository::find()?.root;
        for directory in EXPLORERS {
            assert!(root.join(directory).is_dir(), "{directory} has moved");
        }
        Ok(())
    }

    #[test]
    fn a_missing_baseline_has_a_reason() -> anyhow::Result<()> {
        let directory = tempfile::tempdir()?;
        let root = directory.path().to_owned();
        let repository = Repository { work: root.join("target"), root };
        if repository.git(&["init"]).is_err() {
            say!("skipped: git is not installed");
            return Ok(());
        }
        let reason = || repository.baseline("HEAD", false).map(Result::err);
        assert!(matches!(reason()?, Some(NoBaseline::Unavailable(_))));
        let author = ["-c", "user.name=a", "-c", "user.email=a@example.com"];
        let commit = ["commit", "--allow-empty", "--no-gpg-sign", "--message", "first"];
        repository.git(&[&author[..], &commit].concat())?;
        assert!(matches!(reason()?, Some(NoBaseline::NotNeeded(_))));
        empty_directory(&repository.root.join(CORE))?;
        fs::write(repository.root.join(CORE).join("new.rs"), "")?;
        assert_eq!(reason()?, Some(NoBaseline::Unavailable("HEAD predates cargo verify".into())));
        assert!(repository.baseline("no-such-branch", false).is_err());
        Ok(())
    }
}
