//! `cartwheel sweep`: deletes expired items and deleted tables of the DynamoDB API now.

use cartwheel_gateway::{Swept, sweep_cluster};
use serde_json::json;

use crate::{
    connect::{Target, block_on},
    exit::{Exit, Failure},
    output,
    progress::Progress,
};

/// Arguments of `cartwheel sweep`.
#[derive(clap::Args)]
#[command(after_help = "Example:
  cartwheel sweep && cartwheel reap

Each node also sweeps its share of the partitions once a day (see `serve --reap-every`). An item is
deleted no earlier than one hour after it expires, by the time that the clocks of a majority of the
nodes have reached. In available tables that also needs every node, as `cartwheel wait` does; the
sweep waits for them for 12 times its --timeout.")]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,
}

/// Sweeps all partitions.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    let Swept { expired, of_deleted_tables, undecodable } = block_on(async {
        let client = args.target.connect().await?;
        let mut progress = Progress::new("partitions");
        let count = client.partitions();
        let report = |fraction: f64, swept: Swept| {
            let done = (fraction * f64::from(count)) as u64;
            progress.at(done, count.into(), || format!("{} expired", swept.expired));
        };
        let swept = sweep_cluster(&client, args.target.timeout, report).await;
        swept.map_err(|why| Failure::new(Exit::Failed, why))
    })?;
    if args.target.json {
        output::json(&json!({
            "expired": expired,
            "of_deleted_tables": of_deleted_tables,
            "undecodable": undecodable,
        }))?;
    } else {
        output::line(format!(
            "deleted {expired} expired items and {of_deleted_tables} keys of dropped tables"
        ));
        if undecodable > 0 {
            output::line(format!(
                "skipped {undecodable} undecodable records; a Scan logs their keys on its node"
            ));
        }
    }
    Ok(Exit::Done)
}
