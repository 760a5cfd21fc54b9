//! `cartwheel restore`: writes a backup into new buckets.

use std::path::PathBuf;

use cartwheel_backup::restore;
use serde_json::json;

use crate::{
    backup::{failure, open, show},
    connect::{Target, block_on},
    exit::{Exit, Failure},
    output,
    progress::Progress,
};

/// Arguments of `cartwheel restore`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel restore /backups/monday
  cartwheel restore /backups/monday --bucket carts --as carts-monday

A restore never overwrites data. It writes only to new buckets, or to empty ones with the same
definition, and closes them to clients until it completes. Repeat the command to resume after an
interruption. To recover deleted keys, restore the bucket under another name and copy them from it.

Exit codes: 0 done, 1 refused or corrupt, 254 bad arguments, 255 the cluster is unreachable.")]
pub(crate) struct Args {
    /// Backup directory
    dir: PathBuf,
    /// Restore only this bucket
    #[arg(long)]
    bucket: Option<String>,
    /// Restore the bucket under this name [default: its name in the backup]
    #[arg(long = "as", value_name = "NAME", requires = "bucket")]
    as_name: Option<String>,
    #[command(flatten)]
    target: Target,
}

/// Runs `cartwheel restore`.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    block_on(async {
        let dir = open(&args.dir)?;
        let client = args.target.connect().await?;
        let mut shown = Progress::new("partitions");
        let only = args.bucket.as_deref();
        let as_name = args.as_name.as_deref();
        let within = args.target.timeout;
        let on_progress = |at| show(&mut shown, at);
        let restored = restore(&client, &dir, only, as_name, within, on_progress).await;
        drop(shown);
        let restored = restored.map_err(failure)?;
        if args.target.json {
            output::json(&json!({ "buckets": restored.buckets, "records": restored.records }))?;
        } else {
            let buckets = restored.buckets.join(", ");
            output::line(format!("restored {} records into {buckets}", restored.records));
        }
        Ok(Exit::Done)
    })
}
