//! The context of one campaign: its directory, its stop signal, and the violation found so far.
//!
//! The directory has a `junit.xml` and a `summary.md` from the start, so a harness that is killed
//! leaves reports behind. They say that it did not finish, until there is more to say.

use std::{cell::RefCell, path::Path};

use cartwheel_campaign::{
    executor::{CampaignPlan, Stop, Totals},
    progress::say,
    words::{counted, relative},
};
use cartwheel_checker::Verdict;
use cartwheel_report::{
    brief,
    run_dir::{self, LATEST, RunDir},
};

use super::{
    args::{CampaignArgs, CampaignSpec},
    outcome::Outcome,
};

/// A file that takes up disk space until the reports need it.
const RESERVE: &str = ".reserve";
const RESERVE_BYTES: usize = 256 << 10;

/// The callback by which a series learns of a violation before its campaign ends.
pub(super) type OnViolation<'a> = &'a dyn Fn(&Outcome);

/// What all kinds of campaign share.
pub(super) struct RunContext<'a> {
    pub(super) dir: RunDir,
    pub(super) stop: Stop,
    has_local_nodes: bool,
    series: Option<OnViolation<'a>>,
    violation: RefCell<Option<Totals>>,
}

impl<'a> RunContext<'a> {
    /// Creates the directory of a campaign. In a series, `store/latest` remains that of the series.
    pub(super) fn create(
        spec: &CampaignSpec,
        series: Option<OnViolation<'a>>,
    ) -> anyhow::Result<Self> {
        let name = if spec.args.replay.is_some() { "replay" } else { spec.workload.name() };
        let dir = RunDir::create(&spec.args.store, name)?;
        brief::write(&dir, Verdict::Unknown, "the campaign did not finish")?;
        if series.is_none() {
            dir.make_latest()?;
        }
        dir.write(RESERVE, &"\0".repeat(RESERVE_BYTES))?;
        let has_local_nodes = spec.platform.has_local_nodes();
        Ok(Self {
            dir,
            stop: Stop::default(),
            has_local_nodes,
            series,
            violation: RefCell::default(),
        })
    }

    /// Prints what is about to run, after `prefix`, and where its files are.
    pub(super) fn announce(&self, prefix: &str, plan: &CampaignPlan) {
        let faults = counted(plan.schedule.faults.len() as u64, "fault");
        let seconds = plan.time_limit.as_secs();
        let dir = relative(self.dir.path());
        say(&format!("{prefix}{faults}, {} for {seconds} s, in {}", plan.workload, dir.display()));
    }

    /// Returns a path on the disk that has the nodes' data, if they run on this machine.
    pub(super) fn nodes_disk(&self) -> Option<&Path> {
        self.has_local_nodes.then(|| self.dir.path())
    }

    /// Frees the disk space that was set aside for the reports.
    pub(super) fn release_reserve(&self) {
        self.dir.remove(RESERVE).unwrap_or_else(|error| say(&format!("{error:#}")));
    }

    /// Prints and writes a violation. From now on the campaign is invalid, whatever happens.
    pub(super) fn report_violation(&self, totals: Totals, what: &str) {
        self.violation.replace(Some(totals.clone()));
        say(&format!("violation found: {}", cartwheel_text::one_line(what)));
        self.write_brief(Verdict::Invalid, what);
        if let Some(series) = self.series {
            series(&Outcome::of_verdict(totals, &self.dir));
        }
    }

    /// Returns the outcome of a campaign that has ended with a verdict or an error.
    pub(super) fn conclude(self, ended: anyhow::Result<Totals>) -> Outcome {
        self.release_reserve();
        match (ended, self.violation.take()) {
            (Ok(totals), _) => Outcome::of_verdict(totals, &self.dir),
            (Err(error), Some(totals)) => Outcome {
                error: Some(format!("the verdict is INVALID, but a later step failed: {error:#}")),
                ..Outcome::of_verdict(totals, &self.dir)
            },
            (Err(error), None) => {
                self.write_brief(Verdict::Unknown, &format!("{error:#}"));
                Outcome::of_error(&error)
            }
        }
    }

    fn write_brief(&self, verdict: Verdict, why: &str) {
        brief::write(&self.dir, verdict, why).unwrap_or_else(|error| say(&format!("{error:#}")));
    }
}

impl CampaignArgs {
    /// Removes `store/latest`, so that a campaign that fails to start leaves no earlier verdict
    /// there. It stays for `--shrink`, and if `--schedule` may be read through it.
    ///
    /// # Errors
    /// It cannot be removed.
    pub fn maybe_unlink_latest(&self) -> anyhow::Result<()> {
        let is_input = self.schedule.iter().flatten().any(|component| component == LATEST);
        if is_input || self.shrink.is_some() {
            return Ok(());
        }
        run_dir::unlink_latest(&self.store)
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, fs, io};

    use cartwheel_campaign::executor::Check as _;

    use super::*;
    use crate::runner::args::tests::with_store;

    fn invalid() -> Totals {
        Totals { verdict: Verdict::Invalid, ..cartwheel_checker::cart::check(&[]).totals() }
    }

    fn full_disk() -> anyhow::Error {
        anyhow::Error::from(io::Error::from(io::ErrorKind::StorageFull)).context("report.html")
    }

    #[track_caller]
    fn assert_reports(store: &Path, element: &str, summary: &str) {
        let read = |name| fs::read_to_string(store.join("latest").join(name)).expect(name);
        assert!(read("junit.xml").contains(element), "{}", read("junit.xml"));
        assert!(read("summary.md").contains(summary), "{}", read("summary.md"));
    }

    #[test]
    fn violation_is_written_at_once_and_survives_an_error() {
        let store = tempfile::tempdir().expect("a directory");
        let context = RunContext::create(&with_store(store.path(), ""), None).expect("a directory");
        assert_reports(store.path(), "<error", "UNKNOWN: the campaign did not finish");
        context.report_violation(invalid(), "milk was lost");
        assert_reports(store.path(), "<failure", "INVALID: milk was lost");
        assert_eq!(context.conclude(Err(full_disk())).exit_code, 1);
        assert_reports(store.path(), "<failure", "INVALID: milk was lost");
    }

    #[test]
    fn full_disk_without_a_violation_is_unknown() {
        let store = tempfile::tempdir().expect("a directory");
        let context = RunContext::create(&with_store(store.path(), ""), None).expect("a directory");
        assert_eq!(context.conclude(Err(full_disk())).exit_code, 2);
        assert_reports(store.path(), "<error", "UNKNOWN: report.html");
        assert!(!store.path().join("latest").join(RESERVE).exists());
    }

    #[test]
    fn series_hears_of_a_violation_before_the_campaign_ends() {
        let store = tempfile::tempdir().expect("a directory");
        let heard = Cell::new(None);
        let series = |outcome: &Outcome| heard.set(Some(outcome.exit_code));
        let context =
            RunContext::create(&with_store(store.path(), ""), Some(&series)).expect("a directory");
        context.report_violation(invalid(), "milk was lost");
        assert_eq!(heard.get(), Some(1));
        assert!(!store.path().join("latest").exists());
    }
}
