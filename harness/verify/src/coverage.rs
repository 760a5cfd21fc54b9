//! Line coverage of the core under the model and the simulator.
//!
//! Counters slow the core down, so the exploration itself has none. A second, instrumented build
//! of both programs samples the presets, drawn presets and simulated clusters.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::Duration,
};

use anyhow::{Context as _, ensure};

use crate::repository::{CORE, Repository, empty_directory};

const MODEL: &str = "cartwheel-model";
const SIMULATOR: &str = "cartwheel-simulate";
/// The number of steps through each preset, for each second of the time budget.
const STEPS_PER_SECOND: u64 = 400;
/// The number of drawn presets for each second of the time budget.
const DRAWS_PER_SECOND: u64 = 25;
/// More seeds than the simulator can run in a second.
const MAX_SEEDS_PER_SECOND: u64 = 100;
/// The exit code of the model after random paths, which leave a preset incomplete.
const INCOMPLETE: i32 = 2;
/// The number of unreached changed lines that are printed.
const MAX_LISTED: usize = 40;

/// The numbers of lines, from 1, by the path of their file below the root of the workspace.
type Lines = BTreeMap<String, BTreeSet<usize>>;

/// The lines whose coverage is reported.
pub(crate) enum Scope<'a> {
    /// All lines of the core.
    All,
    /// Those that were added or changed since this commit.
    ChangedSince(&'a str),
}

/// LLVM's tools, in the major version of rustc's LLVM. Others may misread its profiles.
struct Tools {
    profdata: PathBuf,
    cov: PathBuf,
}

/// Which lines of the core were reached.
#[derive(Debug, Default, Eq, PartialEq)]
struct Coverage {
    /// Whether each executable line was reached, by path and line number.
    files: BTreeMap<String, BTreeMap<usize, bool>>,
}

/// Measures and prints the coverage, and returns a summary for the verdict. The model and the
/// simulator each run for about the time of `budget`. Without LLVM's tools, [`Scope::All`] is an
/// error, and otherwise the summary says that nothing was measured.
pub(crate) fn report(
    repository: &Repository,
    scope: &Scope<'_>,
    seed: u32,
    budget: Duration,
) -> anyhow::Result<String> {
    let tools = Tools::find(repository);
    let Scope::ChangedSince(commit) = scope else {
        return Ok(tools?.measure(repository, seed, budget)?.report_all());
    };
    let changed = changed_lines(repository, commit)?;
    if changed.values().all(BTreeSet::is_empty) {
        return Ok("no line was added or changed".to_owned());
    }
    match tools {
        Ok(tools) => tools.measure(repository, seed, budget)?.report_changes(repository, &changed),
        Err(reason) => {
            say!("coverage  skipped: {reason:#}");
            Ok("coverage skipped".to_owned())
        }
    }
}

impl Tools {
    /// Finds the tools. The error says why there are none, and how to install them.
    fn find(repository: &Repository) -> anyhow::Result<Self> {
        let rustc = |argument: &str| {
            let mut rustc = Command::new(env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
            output(rustc.arg(argument).current_dir(&repository.root))
        };
        let major = llvm_major(&rustc("-vV")?).context("rustc does not name its LLVM version")?;
        let sysroot = Path::new(rustc("--print=target-libdir")?.trim()).with_file_name("bin");
        let find = |name: &str, variable: &str| {
            let candidates = match env::var_os(variable) {
                Some(path) => vec![path.into()],
                None => vec![sysroot.join(name), format!("{name}-{major}").into(), name.into()],
            };
            let fits = |tool: &PathBuf| {
                let version = output(Command::new(tool).arg("--version"));
                version.is_ok_and(|version| llvm_major(&version) == Some(major))
            };
            candidates.into_iter().find(fits).with_context(|| {
                format!(
                    "found no {name} of LLVM {major}; run `rustup component add llvm-tools`, or \
                     set {variable}"
                )
            })
        };
        let profdata = find("llvm-profdata", "LLVM_PROFDATA")?;
        Ok(Self { profdata, cov: find("llvm-cov", "LLVM_COV")? })
    }

    /// Builds the instrumented programs, and runs each for about the time of `budget`.
    fn measure(
        &self,
        repository: &Repository,
        seed: u32,
        budget: Duration,
    ) -> anyhow::Result<Coverage> {
        say!("coverage  building and running the model and the simulator with counters");
        let target = repository.work.join("coverage");
        build(repository, &target)?;
        let seconds = budget.as_secs().max(1);
        let steps = seconds * STEPS_PER_SECOND;
        let draws = seconds * DRAWS_PER_SECOND;
        let model = [
            format!("check --seed {seed} --steps {steps}"),
            format!("check --seed {seed} --drawn {draws}"),
        ];
        let end = u64::from(seed) + seconds * MAX_SEEDS_PER_SECOND;
        let simulator = [format!("--seeds {seed}..{end} --time-limit {seconds}s")];
        let run = |program, runs: &[String]| self.profile(&target, program, runs);
        let (model, simulator) = thread::scope(|scope| {
            let model = scope.spawn(|| run(MODEL, &model));
            let simulator = run(SIMULATOR, &simulator);
            (model.join().expect("profiling does not panic"), simulator)
        });
        let mut coverage = Coverage::default();
        coverage.add(&model?)?;
        coverage.add(&simulator?)?;
        coverage.files.retain(|path, _| !path.ends_with("/mutants.rs"));
        ensure!(!coverage.files.is_empty(), "the profiles have no counters of {CORE}");
        for (path, lines) in &mut coverage.files {
            let exempt = exempt_lines(&read(repository, path)?);
            lines.retain(|line, _| !exempt.contains(line));
        }
        Ok(coverage)
    }

    /// Runs a program once for each command line, and returns its line counts in lcov's format.
    fn profile(&self, target: &Path, program: &str, runs: &[String]) -> anyhow::Result<String> {
        let binary = target.join("debug").join(program);
        let directory = target.join("profiles").join(program);
        empty_directory(&directory)?;
        let merged = directory.join("merged.profdata");
        let mut merge = Command::new(&self.profdata);
        merge.args(["merge", "--sparse", "--output"]).arg(&merged);
        for (number, arguments) in runs.iter().enumerate() {
            let profile = directory.join(format!("{number}.profraw"));
            let mut command = Command::new(&binary);
            // Counters are not atomic, so each process explores on one thread.
            command.args(arguments.split(' ')).args(["--jobs", "1"]).current_dir(&directory);
            output_of(command.env("LLVM_PROFILE_FILE", &profile), &[0, INCOMPLETE])?;
            merge.arg(profile);
        }
        output(&mut merge)?;
        let mut export = Command::new(&self.cov);
        export.args(["export", "--format=lcov", "--skip-functions", "--instr-profile"]);
        output(export.arg(merged).arg(binary))
    }
}

impl Coverage {
    /// Adds the core's lines from a report in lcov's format.
    fn add(&mut self, lcov: &str) -> anyhow::Result<()> {
        let mut file = None;
        for record in lcov.lines() {
            if let Some(path) = record.strip_prefix("SF:") {
                let path = path.rfind(CORE).map(|at| path[at..].to_owned());
                file = path.map(|path| self.files.entry(path).or_default());
            } else if let Some(counted) = record.strip_prefix("DA:")
                && let Some(lines) = &mut file
            {
                let (line, count) = counted.split_once(',').context("a line has no count")?;
                *lines.entry(line.parse()?).or_default() |= count != "0";
            }
        }
        Ok(())
    }

    /// Prints the changed lines that were not reached, and returns a summary.
    fn report_changes(&self, repository: &Repository, changed: &Lines) -> anyhow::Result<String> {
        let mut executable = 0;
        let mut unreached = Vec::new();
        for (path, lines) in &self.files {
            let Some(changed) = changed.get(path) else { continue };
            let source = read(repository, path)?;
            for (text, number) in source.lines().zip(1..).filter(|(_, at)| changed.contains(at)) {
                let Some(is_reached) = lines.get(&number) else { continue };
                executable += 1;
                if !is_reached {
                    unreached.push(format!("{path}:{number}: {}", text.trim()));
                }
            }
        }
        let summary = match unreached.len() {
            0 if executable == 0 => "no changed line is executable".to_owned(),
            0 => format!("{executable} of {executable} changed lines reached"),
            count => format!("{count} of {executable} changed lines NOT reached"),
        };
        say!("coverage  {summary}");
        unreached.iter().take(MAX_LISTED).for_each(|line| say!("            {line}"));
        if unreached.len() > MAX_LISTED {
            say!("            and {} more; --coverage lists all", unreached.len() - MAX_LISTED);
        }
        Ok(summary)
    }

    /// Prints a table of all files with their unreached lines, and returns a summary.
    fn report_all(&self) -> String {
        say!("\n| file | lines | reached | not reached |\n| --- | ---: | ---: | --- |");
        for (path, lines) in self.files.iter().filter(|(_, lines)| !lines.is_empty()) {
            let text = |range: RangeInclusive<usize>| match range.into_inner() {
                (first, last) if first == last => first.to_string(),
                (first, last) => format!("{first}-{last}"),
            };
            let ranges: Vec<String> = unreached_ranges(lines).into_iter().map(text).collect();
            let share = percent_reached(lines.values());
            say!("| {path} | {} | {share:.0} % | {} |", lines.len(), ranges.join(" "));
        }
        let all = self.files.values().flat_map(BTreeMap::values);
        format!("{:.1} % of {} lines of {CORE} reached", percent_reached(all.clone()), all.count())
    }
}

/// Returns the lines of the core that were added or changed since a commit.
fn changed_lines(repository: &Repository, commit: &str) -> anyhow::Result<Lines> {
    let format = ["--unified=0", "--no-prefix", "--relative", "--no-color", "--no-ext-diff"];
    let diff = repository.git(&[&["diff"], &format[..], &[commit, "--", CORE]].concat())?;
    let mut changed = added_lines(&diff).context("git printed a malformed diff")?;
    let untracked = repository.git(&["ls-files", "--others", "--exclude-standard", "--", CORE])?;
    for path in untracked.lines().filter(|path| path.ends_with(".rs")) {
        changed.insert(path.to_owned(), (1..=read(repository, path)?.lines().count()).collect());
    }
    Ok(changed)
}

/// Returns the lines that a diff without context adds, or `None` if it is malformed.
fn added_lines(diff: &str) -> Option<Lines> {
    let mut added = Lines::new();
    let mut path = "";
    for line in diff.lines() {
        if let Some(name) = line.strip_prefix("+++ ") {
            path = name;
        } else if line.starts_with("@@ ") {
            let range = line.split(' ').nth(2)?.strip_prefix('+')?;
            let (first, count) = range.split_once(',').unwrap_or((range, "1"));
            let lines = (first.parse::<usize>().ok()?..).take(count.parse().ok()?);
            added.entry(path.to_owned()).or_default().extend(lines);
        }
    }
    Some(added)
}

/// Returns the lines that do not count: those with only punctuation, implementations of `Display`
/// and `Debug`, and the branches of named mutants. The source must be formatted by rustfmt.
fn exempt_lines(source: &str) -> BTreeSet<usize> {
    let mut exempt = BTreeSet::new();
    // The indentation of the line that opens the current exempt block.
    let mut block = None;
    for (line, number) in source.lines().zip(1..).filter(|(line, _)| !line.is_empty()) {
        let text = line.trim_start();
        let indentation = line.len() - text.len();
        block = block.filter(|opening| indentation > *opening);
        let is_formatting = text.contains("Display for ") || text.contains("Debug for ");
        let is_mutant = is_mutant_branch(text);
        if block.is_some() || !text.contains(char::is_alphanumeric) {
            exempt.insert(number);
        } else if is_mutant || (is_formatting && text.starts_with("impl")) {
            block = Some(indentation);
        }
    }
    exempt
}

/// Whether a line opens a block that runs only under a named mutant.
fn is_mutant_branch(text: &str) -> bool {
    let Some((before, _)) = text.split_once(".mutant(") else { return false };
    let is_negated = before.contains("!(") || before.rsplit(' ').take(1).any(|w| w.contains('!'));
    !is_negated && !text.contains("||") && text.ends_with('{')
}

/// Returns the maximal ranges of lines that contain no reached line.
fn unreached_ranges(lines: &BTreeMap<usize, bool>) -> Vec<RangeInclusive<usize>> {
    let lines: Vec<(&usize, &bool)> = lines.iter().collect();
    let runs = lines.chunk_by(|a, b| a.1 == b.1).filter(|run| !run[0].1);
    runs.map(|run| *run[0].0..=*run[run.len() - 1].0).collect()
}

fn percent_reached<'a>(lines: impl Iterator<Item = &'a bool> + Clone) -> f64 {
    100.0 * lines.clone().filter(|is_reached| **is_reached).count() as f64 / lines.count() as f64
}

/// Builds the model and the simulator with counters, and with little optimization to save time.
fn build(repository: &Repository, target: &Path) -> anyhow::Result<()> {
    let mut cargo = repository.cargo();
    cargo.env("RUSTC_WORKSPACE_WRAPPER", repository.root.join("harness/verify/instrument"));
    cargo.args(["build", "--quiet", "--bins", "-p", "cartwheel-model", "-p", "cartwheel-campaign"]);
    cargo.args(["--config", "profile.dev.debug=false"]);
    cargo.args(["--config", "profile.dev.package.cartwheel-model.opt-level=1"]);
    output(cargo.arg("--target-dir").arg(target)).map(drop)
}

/// Returns the major version in the output of `rustc -vV` or of an LLVM tool's `--version`.
fn llvm_major(text: &str) -> Option<u32> {
    let (_, version) = text.split_once("LLVM version")?;
    version.trim_start_matches([':', ' ']).split('.').next()?.parse().ok()
}

fn read(repository: &Repository, path: &str) -> anyhow::Result<String> {
    fs::read_to_string(repository.root.join(path)).with_context(|| format!("cannot read {path}"))
}

/// Returns the standard output of a command. If it fails, the error has all of its output.
fn output(command: &mut Command) -> anyhow::Result<String> {
    output_of(command, &[0])
}

/// Like [`output`], for a command that succeeds with any of these exit codes.
fn output_of(command: &mut Command, successes: &[i32]) -> anyhow::Result<String> {
    let done = command.stdin(Stdio::null()).output();
    let done = done.with_context(|| format!("cannot start {}", command.get_program().display()))?;
    let text = String::from_utf8_lossy(&done.stdout).into_owned();
    let errors = String::from_utf8_lossy(&done.stderr);
    let is_success = done.status.code().is_some_and(|code| successes.contains(&code));
    ensure!(is_success, "{command:?} failed:\n{text}{errors}");
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_reached_if_either_program_reaches_it() -> anyhow::Result<()> {
        let mut coverage = Coverage::default();
        coverage.add("SF:/r/protocol/src/a.rs\nDA:1,0\nDA:2,7\nDA:3,0\nDA:5,0\nDA:6,1\nDA:7,0")?;
        coverage.add("SF:/r/protocol/src/a.rs\nDA:1,1\nDA:2,0\nSF:/r/model/src/a.rs\nDA:3,1")?;
        assert_eq!(coverage.files.len(), 1);
        assert_eq!(unreached_ranges(&coverage.files["protocol/src/a.rs"]), [3..=5, 7..=7]);
        Ok(())
    }

    #[test]
    fn hunks_give_the_added_lines() {
        let diff = "+++ a.rs\n@@ -1 +1 @@\n@@ -4,2 +3,0 @@\n+++ b.rs\n@@ -7,0 +8,2 @@ fn f() {";
        let expected = [("a.rs".to_owned(), [1].into()), ("b.rs".to_owned(), [8, 9].into())];
        assert_eq!(added_lines(diff), Some(expected.into()));
        assert_eq!(added_lines("@@ -1 +x @@"), None);
    }

    #[test]
    fn mutant_branches_and_formatting_are_exempt() {
        let source = "\
if env.mutant(Mutant::A) {
    exempt();
} else if is_late && !env.mutant(Mutant::B) {
    counted();
} else if is_late || env.mutant(Mutant::C) {
    counted();
}
impl fmt::Display for A {
    exempt();
}
counted();";
        assert_eq!(exempt_lines(source), [2, 7, 9, 10].into());
    }

    #[test]
    fn versions_of_rustc_and_llvm_tools_are_parsed() {
        assert_eq!(llvm_major("release: 1.90.0\nLLVM version: 20.1.8\n"), Some(20));
        assert_eq!(llvm_major("Debian LLVM version 19.1.7\n  Optimized build."), Some(19));
        assert_eq!(llvm_major("gcov 14.2"), None);
    }
}
