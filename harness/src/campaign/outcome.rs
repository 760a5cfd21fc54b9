//! The outcome of a campaign, and its exit code.

use std::path::PathBuf;

use cartwheel_campaign::driver::Totals;

use super::args::BadArguments;

/// Exit code: the arguments cannot be used.
pub(super) const BAD_ARGUMENTS: u8 = 254;
/// Exit code: the harness failed, and the cluster was not judged.
pub(super) const CRASHED: u8 = 255;

/// How a campaign ended.
#[derive(Debug)]
pub struct Outcome {
    /// 0 valid, 1 invalid, 2 unknown, 254 bad arguments, 255 crashed.
    pub exit_code: u8,
    /// Why there is no result.
    pub error: Option<String>,
    /// What was found.
    pub totals: Option<Totals>,
    /// The directory with everything.
    pub dir: Option<PathBuf>,
}

impl Outcome {
    pub(super) fn without_results(exit_code: u8, error: String) -> Self {
        Self { exit_code, error: Some(error), totals: None, dir: None }
    }

    pub(super) fn of_error(error: &anyhow::Error) -> Self {
        let exit_code = if error.is::<BadArguments>() { BAD_ARGUMENTS } else { CRASHED };
        Self::without_results(exit_code, format!("{error:#}"))
    }
}
