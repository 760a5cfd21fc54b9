//! Campaigns as child processes, for the commands that run many of them.

use std::{
    ffi::OsStr,
    path::Path,
    process::{Output, Stdio},
    time::Instant,
};

use anyhow::Context as _;
use cartwheel_campaign::executor::Stop;
use cartwheel_checker::Verdict;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Command;

use crate::orphans::die_with_harness;

/// Runs a campaign with its files in `store`, and keeps only its standard error. At the deadline or
/// an interrupt, stops it gracefully and returns `None`.
pub(super) async fn run_campaign(
    binary: &Path,
    flags: &[impl AsRef<OsStr>],
    store: &Path,
    stop: &Stop,
    deadline: Option<Instant>,
) -> anyhow::Result<Option<Output>> {
    let mut command = Command::new(binary);
    command.args(["campaign", "--skip-simulator"]).args(flags).arg("--store").arg(store);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).process_group(0);
    die_with_harness(command.as_std_mut());
    let mut child = command.spawn().with_context(|| binary.display().to_string())?;

    let mut pipe = child.stderr.take().context("the campaign has no stderr")?;
    let mut stderr = Vec::new();
    let wait = async {
        let in_time = async {
            match deadline {
                Some(deadline) => tokio::time::timeout_at(deadline.into(), child.wait()).await.ok(),
                None => Some(child.wait().await),
            }
        };
        if let Some(Some(status)) = stop.unless(in_time).await {
            return status.map(Some);
        }
        if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id as i32)) {
            kill_process(pid, Signal::TERM)?;
        }
        child.wait().await.map(|_| None)
    };
    // The pipe is drained meanwhile, because a full one would block the campaign.
    let (status, _) = tokio::try_join!(wait, tokio::io::copy(&mut pipe, &mut stderr))?;
    Ok(status.map(|status| Output { status, stdout: Vec::new(), stderr }))
}

/// Returns the error message of a campaign.
pub(super) fn error_of(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).trim().trim_start_matches("error: ").to_owned()
}

/// Returns the verdict of a campaign, if its exit code is one.
pub(super) fn verdict_of(output: &Output) -> Option<Verdict> {
    let verdicts = [Verdict::Valid, Verdict::Invalid, Verdict::Unknown];
    verdicts.into_iter().find(|verdict| output.status.code() == Some(verdict.exit_code().into()))
}
