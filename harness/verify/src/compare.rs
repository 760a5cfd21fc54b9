//! Comparison with the baseline: its digests, and the first step that differs.

use std::{
    collections::HashMap,
    fs::{self, File},
    io::Write as _,
    path::PathBuf,
    time::Duration,
};

use anyhow::Context as _;

use crate::{
    job::{Job, Outcome, Record, Reply, Request},
    process::Worker,
    repository::Build,
};

/// The longest line of a step that is shown in full, in characters.
const MAX_LINE: usize = 240;

/// A baseline's binary, and the digests that it has computed in earlier runs.
pub(crate) struct Baseline {
    pub(crate) binary: PathBuf,
    /// Digests by the hash of their job.
    digests: HashMap<u64, u64>,
    /// The file of those pairs, one per line.
    file: File,
}

/// How the baseline behaves in a job that the working tree passes.
#[derive(Default)]
pub(crate) struct Compared {
    /// Whether it behaves differently, if that is known.
    pub(crate) differs: Option<bool>,
    /// What it violates, as in ``violates `dots are unique` ``.
    pub(crate) violation: Option<String>,
}

/// The first step in which a job differs from the baseline.
pub(crate) struct Difference {
    /// The step's position, counted from 1.
    pub(crate) number: usize,
    /// Its virtual time in a simulation, in microseconds.
    pub(crate) at_us: u64,
    before: Vec<String>,
    after: Vec<String>,
}

impl Baseline {
    pub(crate) fn open(build: &Build) -> anyhow::Result<Self> {
        let path = build.binary.with_file_name("digests");
        let file = File::options().create(true).append(true).open(&path);
        let file = file.with_context(|| format!("cannot open {}", path.display()))?;
        // An interrupted run may have left a partial line, whose digest is computed again.
        let pair = |line: &str| {
            let (job, digest) = line.split_once(' ').filter(|_| line.len() == 33)?;
            Some((u64::from_str_radix(job, 16).ok()?, u64::from_str_radix(digest, 16).ok()?))
        };
        let digests = fs::read_to_string(&path)?.lines().filter_map(pair).collect();
        Ok(Self { binary: build.binary.clone(), digests, file })
    }

    /// Runs a job in the baseline, unless its digest is known. Without the working tree's `digest`,
    /// only a violation, a panic or a hang counts as a difference.
    pub(crate) fn compare(
        &self,
        worker: &mut Worker<'_>,
        job: &Job,
        digest: Option<u64>,
        within: Duration,
    ) -> anyhow::Result<Compared> {
        let key = job.key()?;
        let with = |old| Compared { differs: digest.map(|new| new != old), violation: None };
        if let Some(known) = self.digests.get(&key) {
            return Ok(with(*known));
        }
        let record = if digest.is_some() { Record::Digest } else { Record::Nothing };
        Ok(match worker.ask(&Request::Run { job: job.clone(), record, within })? {
            // Its digest is not stored, so that the next run reports the violation too.
            Ok(Reply::Ran(Outcome { failure: Some(failure), .. })) => {
                Compared { differs: Some(true), violation: Some(failure.what) }
            }
            Ok(Reply::Ran(Outcome { digest: Some(known), .. })) => {
                (&self.file).write_all(format!("{key:016x} {known:016x}\n").as_bytes())?;
                with(known)
            }
            Ok(_) => Compared::default(),
            Err(_) => Compared { differs: Some(true), violation: None },
        })
    }

    /// Returns the baseline's outcome of a job. It is an error if it panics, hangs or refuses.
    pub(crate) fn run(&self, job: &Job, within: Duration) -> anyhow::Result<Outcome> {
        run(&mut Worker::new(&self.binary), job, Record::Nothing, within)
    }
}

impl Difference {
    /// Runs a job in both builds and returns the first step that differs, if any. It is an
    /// error if either build panics, hangs or refuses the job.
    pub(crate) fn find(
        job: &Job,
        baseline: &mut Worker<'_>,
        current: &mut Worker<'_>,
    ) -> anyhow::Result<Option<Self>> {
        let old = recorded(baseline, job, Record::Steps).context("in the baseline")?.steps;
        let new = recorded(current, job, Record::Steps)?.steps;
        let mut removed = job.first_new_step(&old, &new);
        let mut added = job.first_new_step(&new, &old);
        let Some(index) = added.or(removed) else { return Ok(None) };
        // Two searches agree up to the first difference unless the core's internal state differs.
        if old.get(..index) == new.get(..index) {
            added = Some(index);
            removed = Some(index);
        }
        let describe = |index| recorded(baseline, job, Record::Step(index));
        let before = removed.map(describe).transpose()?.unwrap_or_default();
        let describe = |index| recorded(current, job, Record::Step(index));
        let after = added.map(describe).transpose()?.unwrap_or_default();
        Ok(Some(Self {
            number: index + 1,
            at_us: after.described_at_us.max(before.described_at_us),
            before: before.description,
            after: after.description,
        }))
    }

    /// Returns the step in the style of a diff: `-` marks the baseline's lines, `+` the new ones.
    pub(crate) fn lines(&self) -> Vec<String> {
        let line = |mark, text: &String| {
            let shown: String = text.chars().take(MAX_LINE).collect();
            format!("  {mark} {shown}{}", if shown.len() < text.len() { "…" } else { "" })
        };
        let same = |(old, new): &(&String, &String)| old == new;
        let head = self.before.iter().zip(&self.after).take_while(same).count();
        let before = &self.before[head..];
        let after = &self.after[head..];
        let tail = before.iter().rev().zip(after.iter().rev()).take_while(same).count();
        let mut lines: Vec<String> = self.before[..head].iter().map(|it| line(' ', it)).collect();
        lines.extend(before[..before.len() - tail].iter().map(|it| line('-', it)));
        lines.extend(after[..after.len() - tail].iter().map(|it| line('+', it)));
        lines.extend(after[after.len() - tail..].iter().map(|it| line(' ', it)));
        if self.before.is_empty() && self.after.is_empty() {
            lines.push("  The run ends here in only one of the builds.".to_owned());
        } else if self.before == self.after {
            lines.push("  An encoding differs in a field that this text does not show.".to_owned());
        }
        lines
    }
}

fn recorded(worker: &mut Worker<'_>, job: &Job, record: Record) -> anyhow::Result<Outcome> {
    run(worker, job, record, Duration::MAX)
}

fn run(
    worker: &mut Worker<'_>,
    job: &Job,
    record: Record,
    within: Duration,
) -> anyhow::Result<Outcome> {
    match worker.ask(&Request::Run { job: job.clone(), record, within })? {
        Ok(Reply::Ran(outcome)) => Ok(outcome),
        Ok(reply) => Err(reply.unexpected()),
        Err(failure) => anyhow::bail!("{job} {}", failure.what),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::PresetText;

    #[test]
    fn only_a_search_ignores_order_and_repetition() {
        let preset = PresetText { name: "a".into(), overrides: Vec::new(), text: String::new() };
        let search = Job::Exhaust { preset, max_states: 1 };
        assert_eq!(search.first_new_step(&[2, 1, 1], &[1, 2]), None);
        assert_eq!(search.first_new_step(&[2, 3], &[1, 2]), Some(1));
        let simulation = Job::Simulate { seed: 1, fork: None, require: Vec::new() };
        assert_eq!(simulation.first_new_step(&[2, 1], &[1, 2]), Some(0));
        assert_eq!(simulation.first_new_step(&[1, 2, 2], &[1, 2]), Some(2));
    }

    #[test]
    fn a_step_is_shown_as_a_diff() {
        let lines = |text: &str| text.split(' ').map(str::to_owned).collect();
        let step =
            Difference { number: 1, at_us: 0, before: lines("a b d"), after: lines("a c d") };
        assert_eq!(step.lines(), ["    a", "  - b", "  + c", "    d"]);
    }
}
