//! `cartwheel sweep`: expired items and deleted tables of DynamoDB's API are deleted now.

use cartwheel_gateway::{Swept, sweep_partition};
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

Nodes with an HTTP port also sweep in the background once a day. An item is deleted no earlier than
one hour after it expires, according to the clock of the machine that sweeps.")]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,
}

/// Sweeps all partitions.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    let Swept { expired, of_deleted_tables } = block_on(async {
        let client = args.target.connect().await?;
        let mut swept = Swept::default();
        let mut progress = Progress::new("partitions");
        let count = client.partitions();
        for partition in 0..count {
            let failed = |why| Failure::new(Exit::Failed, format!("partition {partition}: {why}"));
            sweep_partition(&client, partition, &mut swept).await.map_err(failed)?;
            progress.at(partition.into(), count.into(), || format!("{} expired", swept.expired));
        }
        Ok(swept)
    })?;
    if args.target.json {
        output::json(&json!({ "expired": expired, "of_deleted_tables": of_deleted_tables }))?;
    } else {
        output::line(format!(
            "deleted {expired} expired items and {of_deleted_tables} keys of dropped tables"
        ));
    }
    Ok(Exit::Done)
}
