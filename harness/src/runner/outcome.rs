//! The outcome of a campaign, and its exit code.

use std::io;

use cartwheel_campaign::executor::Totals;
use cartwheel_report::run_dir::RunDir;

use super::args::BadArguments;
use crate::runtime;

/// Exit code: the verdict is unknown.
pub(super) const UNKNOWN: u8 = 2;
/// Exit code: the arguments cannot be used.
pub(super) const BAD_ARGUMENTS: u8 = 254;
/// Exit code: the harness failed, and the cluster was not judged.
pub(super) const CRASHED: u8 = 255;

/// How a campaign ended.
#[derive(Debug)]
pub struct Outcome {
    /// 0 valid, 1 invalid, 2 unknown, 254 bad arguments, 255 crashed.
    pub exit_code: u8,
    /// Why there is no result, or what failed after it.
    pub error: Option<String>,
    /// What was found.
    pub totals: Option<Totals>,
    /// The directory with everything.
    pub(super) dir: Option<RunDir>,
}

impl Outcome {
    pub(super) fn without_results(exit_code: u8, error: String) -> Self {
        Self { exit_code, error: Some(error), totals: None, dir: None }
    }

    pub(super) fn of_verdict(totals: Totals, dir: &RunDir) -> Self {
        let exit_code = totals.verdict.exit_code();
        Self { exit_code, error: None, totals: Some(totals), dir: Some(dir.clone()) }
    }

    /// Returns the outcome of an error. A full disk or an interrupt is no crash of the harness.
    pub(super) fn of_error(error: &anyhow::Error) -> Self {
        let mut causes = error.chain().filter_map(|cause| cause.downcast_ref::<io::Error>());
        let is_disk_full = causes.any(|cause| {
            matches!(cause.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
        });
        if is_disk_full || runtime::was_interrupted() {
            return Self::without_results(UNKNOWN, format!("the verdict is UNKNOWN: {error:#}"));
        }
        let exit_code = if error.is::<BadArguments>() { BAD_ARGUMENTS } else { CRASHED };
        Self::without_results(exit_code, format!("{error:#}"))
    }
}
