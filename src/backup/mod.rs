//! `cartwheel backup`: backs up a live cluster or stopped stores, and verifies a backup.

mod stores;

use std::path::{Path, PathBuf};

use cartwheel_backup::{BackupDir, BackupError, Manifest, Progress as Done, cluster::back_up};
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
fewer than W nodes were unreachable. Repeat the command to resume after an interruption.

If the cluster cannot start, --from-stores reads its data directories, even corrupt ones. It works
on temporary copies next to the backup and never modifies the originals.

Exit codes: 0 done, 1 refused or corrupt, 2 done but acknowledged writes may be missing."
)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    /// Backup directory: new, empty, or that of an interrupted backup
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
        (Some(Command::Verify { dir, json }), _) => verify(dir.clone(), *json),
        (None, Some(to)) if !args.from_stores.is_empty() => stores::run(args, to),
        (None, Some(to)) => back_up_cluster(args, to),
        (None, None) => Err(Failure::arguments("--to DIR is required")),
    }
}

fn back_up_cluster(args: &Args, to: &Path) -> Result<Exit, Failure> {
    block_on(async {
        let client = args.target.connect().await?;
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

fn verify(path: PathBuf, as_json: bool) -> Result<Exit, Failure> {
    let dir = open(&path)?;
    let mut shown = Progress::new("files");
    let mut done = 0;
    let of = dir.manifest().parts.len() as u64;
    let on_progress = |part: &cartwheel_backup::part::Part| {
        done += 1;
        shown.at(done, of, || part.file.clone());
    };
    dir.verify(on_progress).map_err(failure)?;
    drop(shown);
    report(&dir, as_json)
}

/// Prints what a backup holds, and who was away.
fn report(dir: &BackupDir, as_json: bool) -> Result<Exit, Failure> {
    let manifest = dir.manifest();
    let away = manifest.away();
    let may_miss = may_miss_writes(manifest);
    if as_json {
        output::json(&json!({
            "folder": dir.path(), "id": manifest.id, "cluster": manifest.origin.cluster,
            "began_unix_s": manifest.began_unix_s, "ended_unix_s": manifest.ended_unix_s,
            "buckets": manifest.buckets.iter().map(|bucket| &bucket.name).collect::<Vec<_>>(),
            "records": manifest.records(), "bytes": manifest.bytes(), "away": away,
            "damaged": manifest.damaged(), "unsettled": manifest.unsettled(),
            "may_miss_writes": may_miss,
        }))?;
        return Ok(if may_miss { Exit::Unknown } else { Exit::Done });
    }
    let buckets: Vec<&str> = manifest.buckets.iter().map(|bucket| bucket.name.as_str()).collect();
    output::line(format!(
        "{}: {} records, {}, of {}",
        dir.path().display(),
        manifest.records(),
        output::size(manifest.bytes()),
        buckets.join(", ")
    ));
    let of = manifest.origin.partitions;
    for node in &away {
        output::line(format!(
            "unavailable: {}, for {} of {of} partitions",
            node.node, node.partitions
        ));
    }
    if manifest.damaged() > 0 {
        output::line(format!("corrupt copies found on nodes: {}", manifest.damaged()));
    }
    if manifest.unsettled() > 0 {
        output::line("the nodes did not agree on the layout in time; take another backup");
    }
    if may_miss {
        let why = "too many nodes were unavailable; acknowledged writes may be missing";
        return Err(Failure::new(Exit::Unknown, why));
    }
    Ok(Exit::Done)
}

/// Whether as many nodes were away at once as hold a write that names no quorum.
fn may_miss_writes(manifest: &Manifest) -> bool {
    let least_w = manifest.buckets.iter().map(|bucket| u32::from(bucket.w)).min().unwrap_or(1);
    manifest.unsettled() > 0 || manifest.parts.iter().any(|part| part.most_away >= least_w)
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
