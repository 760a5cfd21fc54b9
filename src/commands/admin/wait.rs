//! `cartwheel wait`: waits until all earlier writes are durable on all their owners.

use std::time::{Duration, Instant};

use serde_json::json;
use tokio::time::sleep;

use crate::{
    connect::{Target, block_on},
    exit::{Exit, Failure},
    output,
};

/// The pause between attempts to connect to a cluster that may still be starting.
const RETRY_EVERY: Duration = Duration::from_millis(200);
/// The number of reasons that a line of progress names.
const MAX_SHOWN: usize = 2;

/// Arguments of `cartwheel wait`.
#[derive(clap::Args)]
#[command(mut_arg("timeout", |timeout| timeout.default_value("60s").help("How long to wait")))]
#[command(after_help = "Example:
  cartwheel wait --timeout 5m

Success means that every write that was acknowledged before this command began is durable on all its
owners. Clients may go on writing. A pending layout change, a draining or unreachable node, a
cut link, a corrupt record and an owner without disk space all delay it. It cannot find silent
corruption, so take a backup too before you erase a disk.

Exit codes: 0 converged, 2 timed out, or most addresses are silent and not members.")]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,
}

/// Waits, and prints the reasons for waiting.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    let began = Instant::now();
    let remaining = || args.target.timeout.saturating_sub(began.elapsed());
    let as_json = args.target.json;
    block_on(async {
        let mut connected = args.target.connect_to_vouch().await;
        if connected.as_ref().is_err_and(is_unreachable) && !as_json {
            output::line("waiting: no node answers yet");
        }
        while connected.as_ref().is_err_and(is_unreachable) && remaining() > RETRY_EVERY {
            sleep(RETRY_EVERY).await;
            connected = args.target.connect_to_vouch().await;
        }
        let client = connected?;
        let mut last_shown = String::new();
        let report = |waits_for: &[String]| {
            let summary = summarize(waits_for);
            if !as_json && summary != last_shown {
                output::line(format!("waiting: {summary}"));
                last_shown = summary;
            }
        };
        let ended = client.barrier(remaining(), report).await;
        let waits_for = ended.as_ref().err().map(|not| not.waits_for.clone()).unwrap_or_default();
        if as_json {
            output::json(&json!({ "quiet": ended.is_ok(), "waits_for": waits_for }))?;
        } else if ended.is_ok() {
            output::line("converged");
        }
        ended.map(|()| Exit::Done).map_err(|not| Failure::new(Exit::Unknown, not))
    })
}

/// Names the first few reasons for waiting, and counts the others. A timeout lists them all.
fn summarize(reasons: &[String]) -> String {
    let (shown, others) = reasons.split_at(reasons.len().min(MAX_SHOWN));
    match others.len() {
        0 => shown.join("; "),
        more => format!("{}; and {more} more", shown.join("; ")),
    }
}

/// Whether connecting failed because of the cluster, and not because of the arguments.
fn is_unreachable(failure: &Failure) -> bool {
    matches!(failure.exit, Exit::Crashed)
}
