//! `cartwheel backup`: backs up a live cluster or stopped stores, and verifies a backup.

mod stores;

use std::path::{Path, PathBuf};

use cartwheel_backup::{BackupDir, BackupError, Progress as Done, cluster::back_up};
use serde_json::json;

use crate::{
    connect::{Target, block_on},
    exit::{Exit, Failure},
    output,
    progress::Progress,
};

/// Arguments of `cartwheel backup`.
#[derive(clap::Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    after_help = "Examples:
  cartwheel backup --to /backups/monday
  cartwheel backup --to /backups/orders --bucket orders
  cartwheel backup verify /backups/monday
  cartwheel backup --to /backups/rescue --from-stores /disks/n1 /disks/n2 /disks/n3

A backup reads all reachable nodes, including their hints, while the cluster keeps serving. It
contains every write that was acknowledged before it started and not removed since, provided that
fewer than W nodes were unavailable or corrupt. After an interruption, the same command starts over.

If the cluster cannot start, --from-stores reads its data directories, even corrupt ones. It works
on temporary copies inside the backup directory and never modifies the originals. A directory that
it cannot open counts as unavailable, and a bucket that it has to omit is named.

Exit codes: 0 done, 1 refused or corrupt, 2 it may lack acknowledged writes, or was not begun."
)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    /// Backup directory: new, empty, or that of an interrupted backup, which is replaced
    #[arg(long, value_name = "DIR", required = true)]
    to: Option<PathBuf>,
    /// Back up only this bucket
    #[arg(long)]
    bucket: Option<String>,
    /// Read these data directories of stopped nodes instead of a live cluster
    #[arg(long, value_name = "DIR", num_args = 1..)]
    from_stores: Vec<PathBuf>,
    #[command(flatten)]
    target: Target,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Verify every checksum of a backup
    Verify {
        /// Backup directory
        dir: PathBuf,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
}

/// Runs `cartwheel backup`.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    match (&args.command, &args.to) {
        (Some(Command::Verify { dir, json }), _) => verify_and_report(dir, *json),
        (None, Some(to)) if !args.from_stores.is_empty() => stores::run(args, to),
        (None, Some(to)) => back_up_cluster(args, to),
        (None, None) => Err(Failure::arguments("--to DIR is required")),
    }
}

fn back_up_cluster(args: &Args, to: &Path) -> Result<Exit, Failure> {
    block_on(async {
        let client = args.target.connect_as_admin().await?;
        let mut shown = Progress::new("partitions");
        let only = args.bucket.as_deref();
        let within = args.target.timeout;
        let dir = back_up(&client, to, only, within, |at| show(&mut shown, at)).await;
        let dir = dir.map_err(failure)?;
        drop(shown);
        report(&dir, args.target.json)
    })
}

/// Shows how far a backup or a restore is.
pub(crate) fn show(shown: &mut Progress, at: Done) {
    let message = || format!("{} records, {}", at.records, output::size(at.bytes));
    shown.at(at.partitions.into(), at.of.into(), message);
}

fn verify_and_report(path: &Path, as_json: bool) -> Result<Exit, Failure> {
    let dir = open(path)?;
    verify(&dir)?;
    if !as_json {
        output::line("all checksums match");
    }
    report(&dir, as_json)
}

/// Verifies every file of a backup.
pub(crate) fn verify(dir: &BackupDir) -> Result<(), Failure> {
    let mut shown = Progress::new("files verified");
    let mut done = 0;
    let verified = dir.verify(|_| {
        done += 1;
        shown.at(done, dir.manifest().parts.len() as u64, String::new);
    });
    verified.map_err(failure)
}

/// Prints what a backup holds and which copies it lacks, and returns its verdict (rule I6).
fn report(dir: &BackupDir, as_json: bool) -> Result<Exit, Failure> {
    let manifest = dir.manifest();
    let coverage = &manifest.coverage;
    let buckets: Vec<&str> = manifest.buckets.iter().map(|bucket| bucket.name.as_str()).collect();
    let at_risk = manifest.buckets_at_risk();
    // A write with a larger quorum than this has a copy on a node that was read in full.
    let incomplete = coverage.max_incomplete;

    if as_json {
        output::json(&json!({
            "directory": dir.path(), "id": manifest.id, "cluster": manifest.origin.cluster,
            "began_unix_s": manifest.began_unix_s, "ended_unix_s": manifest.ended_unix_s,
            "buckets": buckets, "records": manifest.records(), "bytes": manifest.bytes(),
            "unavailable": coverage.unavailable, "corrupt": coverage.corrupt_nodes(),
            "omitted": coverage.omitted(), "closed": coverage.closed,
            "unsettled": coverage.is_unsettled, "min_covered_w": incomplete + 1,
            "buckets_at_risk": at_risk, "may_miss_writes": !at_risk.is_empty(),
        }))?;
        return Ok(if at_risk.is_empty() { Exit::Done } else { Exit::Unknown });
    }

    output::line(format!(
        "{}: {} records, {}; buckets: {}",
        dir.path().display(),
        manifest.records(),
        output::size(manifest.bytes()),
        buckets.join(", ")
    ));
    for node in &coverage.unavailable {
        output::line(format!("unavailable: {node}"));
    }
    for (node, reason) in coverage.corrupt_nodes() {
        output::line(format!("corrupt: {node}: {reason}"));
    }
    for (bucket, reason) in coverage.omitted() {
        output::line(format!("omitted: bucket {bucket}: {reason}"));
    }
    for bucket in &coverage.closed {
        output::line(format!("closed for a restore: {bucket}"));
    }

    if !at_risk.is_empty() {
        let cause = if !coverage.omitted().is_empty() {
            "the stores disagree on the buckets; keep them, and see docs/how-to/old-copies.md"
                .to_owned()
        } else if coverage.is_unsettled {
            "the nodes did not agree on the layout in time; take another backup".to_owned()
        } else if at_risk.iter().all(|name| coverage.closed.contains(*name)) {
            "a restore was unfinished; finish or abort it, and take another backup".to_owned()
        } else {
            format!("the number of unavailable or corrupt nodes ({incomplete}) is at least W")
        };
        let why = format!(
            "the backup can be restored, but acknowledged writes may be missing from {}: {cause}",
            at_risk.join(", ")
        );
        return Err(Failure::new(Exit::Unknown, why));
    }
    if incomplete > 0 {
        output::line(format!(
            "complete for writes made with at least their bucket's present W; writes made with W \
             of {incomplete} or less may be missing"
        ));
    }
    Ok(Exit::Done)
}

/// Opens an existing backup.
pub(crate) fn open(path: &Path) -> Result<BackupDir, Failure> {
    path.read_dir().map_err(|error| Failure::unreadable(path, &error))?;
    BackupDir::open(path).map_err(failure)
}

/// The failure for an error of a backup.
pub(crate) fn failure(error: BackupError) -> Failure {
    let exit = match &error {
        BackupError::Directory { .. } | BackupError::Bad { .. } | BackupError::Refused(_) => {
            Exit::Failed
        }
        BackupError::Io { .. } | BackupError::Cluster(_) => Exit::Crashed,
    };
    Failure::new(exit, error)
}
