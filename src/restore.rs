//! `cartwheel restore`: writes a backup into new buckets.

use std::path::PathBuf;

use cartwheel_backup::{BackupDir, restore};
use serde_json::json;

use crate::{
    backup::{failure, show},
    connect::{Target, block_on},
    exit::{Exit, Failure},
    output,
    progress::Progress,
};

/// Arguments of `cartwheel restore`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel restore /backups/monday                                (into an empty cluster)
  cartwheel restore /backups/monday --bucket carts --as carts-monday

It writes only into buckets that hold nothing: new ones, and empty ones with the same definition.
They are closed to clients until all is written. If it is interrupted, the same command goes on.
Nothing of what is there changes: where a bucket was emptied by mistake, restore it under another
name beside it, and take from there what is missing.

Exit codes: 0 done, 1 refused or damaged, 255 the cluster did not answer.")]
pub(crate) struct Args {
    /// The backup's folder
    dir: PathBuf,
    /// Only this bucket
    #[arg(long)]
    bucket: Option<String>,
    /// The bucket's name in the cluster [default: as in the backup]
    #[arg(long = "as", value_name = "NAME", requires = "bucket")]
    as_name: Option<String>,
    #[command(flatten)]
    target: Target,
}

/// Runs `cartwheel restore`.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    block_on(async {
        let dir = BackupDir::open(&args.dir).map_err(failure)?;
        let client = args.target.connect().await?;
        let mut shown = Progress::new("partitions");
        let only = args.bucket.as_deref();
        let as_name = args.as_name.as_deref();
        let within = args.target.within();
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
