//! `cartwheel wait`: waits until the cluster has converged.

use serde_json::json;

use crate::{
    connect::{Target, block_on},
    exit::{Exit, Failure},
    output,
};

/// Arguments of `cartwheel wait`.
#[derive(clap::Args)]
#[command(mut_arg("timeout", |timeout| timeout.default_value("60s").help("How long to wait")))]
#[command(after_help = "Example:
  cartwheel wait --timeout 5m

The cluster has converged when all nodes agree on the layout, no request or membership change is in
progress, all hints have been delivered, and anti-entropy finds the replicas identical.

Exit codes: 0 converged, 2 timed out.")]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,
}

/// Waits, and prints the reasons for waiting.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    let within = args.target.timeout;
    let as_json = args.target.json;
    block_on(async {
        let client = args.target.connect().await?;
        let report = |waits_for: &[String]| {
            if !as_json {
                output::line(format!("waiting: {}", waits_for.join("; ")));
            }
        };
        let ended = client.quiet(within, report).await;
        let waits_for = ended.as_ref().err().map(|not| not.waits_for.clone()).unwrap_or_default();
        if as_json {
            output::json(&json!({ "quiet": ended.is_ok(), "waits_for": waits_for }))?;
        } else if ended.is_ok() {
            output::line("converged");
        }
        ended.map(|()| Exit::Done).map_err(|not| Failure::new(Exit::Unknown, not))
    })
}
