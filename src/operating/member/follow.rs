//! Polls a layout change and prints its progress until the outcome is known.

use std::time::{Duration, Instant};

use cartwheel_client::{Client, Progress, members::NewChange};
use serde_json::json;

use super::{ChangeFlags, no_majority};
use crate::{
    connect::failure,
    exit::{Exit, Failure},
    output,
};

/// The pause between two polls of a change.
const POLL_EVERY: Duration = Duration::from_millis(100);
/// How long a change that the node does not know is waited for. After that the layout shows whether
/// it was carried out.
const UNKNOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Prints the progress of a change until it is done.
pub(super) async fn follow(
    client: &Client,
    change: &NewChange,
    flags: &ChangeFlags,
) -> Result<(), Failure> {
    let began = Instant::now();
    let mut unknown_since = None;
    let mut shown = String::new();
    loop {
        let progress = match client.progress(change, flags.target.timeout).await {
            Ok(progress) => progress,
            Err(error) => Progress::Staged(error.to_string()),
        };
        if progress == Progress::Unknown {
            let since = *unknown_since.get_or_insert_with(Instant::now);
            if since.elapsed() >= UNKNOWN_TIMEOUT {
                return unknown(client, change, flags).await;
            }
        } else {
            unknown_since = None;
            let line = progress.to_string();
            if line != shown {
                if flags.target.json {
                    output::line(json!({ "progress": line }));
                } else {
                    output::line(&line);
                }
                shown = line;
            }
        }
        match progress {
            Progress::Done { .. } => return Ok(()),
            Progress::GivenUp { .. } => return Err(Failure::new(Exit::Failed, shown)),
            Progress::Unknown
            | Progress::Staged(_)
            | Progress::UnderWay { .. }
            | Progress::Settled { .. }
            | Progress::Draining => {}
        }
        // The failure detector may notice only now that members are down. If no node responds,
        // the progress above has said so.
        if let Ok(members) = client.members(flags.target.timeout).await
            && let Some(why) = no_majority(&members, &flags.target).await?
        {
            let pending = "the change stays pending, and continues if a majority returns";
            return Err(Failure::new(Exit::Unknown, format!("{why}; {pending}")));
        }
        if began.elapsed() >= flags.wait {
            let why = "the change continues in the background; see `cartwheel member list`";
            return Err(Failure::new(Exit::Unknown, format!("timed out: {shown}; {why}")));
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}

/// The outcome of a change that the asked node does not know any more: as the layout shows it, or
/// unknown.
async fn unknown(client: &Client, change: &NewChange, flags: &ChangeFlags) -> Result<(), Failure> {
    if client.fulfils(change, flags.target.timeout).await.map_err(failure)? {
        output::line("nothing is left to do");
        return Ok(());
    }
    let why = "the change is neither staged nor part of the layout; the node that staged it may \
         have stopped before gossiping it; see `cartwheel member list`";
    Err(Failure::new(Exit::Unknown, why))
}
