//! `cartwheel restore`: restores the buckets of a backup, or aborts unfinished restores.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use cartwheel_backup::{
    BackupDir, BackupError,
    restore::{self, Mode, Outcome, Restore},
};
use cartwheel_client::Client;
use serde_json::json;

use crate::{
    commands::admin::{
        backup::{failure, open, show, verify},
        member::{Difference, differences},
    },
    connect::{Target, block_on},
    exit::{Exit, Failure},
    output,
    progress::Progress,
};

/// Arguments of `cartwheel restore`.
#[derive(clap::Args)]
#[command(after_long_help = "Examples:
  cartwheel restore /backups/monday --merge
  cartwheel restore /backups/monday --bucket carts --as monday-carts
  cartwheel restore --abort

A restore verifies the backup and the cluster before it changes anything, and never overwrites data.
A bucket must be new or empty, and is closed to clients until it is complete. After an interruption,
repeat the command or abort it.
Counters and fencing tokens return to their saved values; advance them before clients reconnect.

An existing bucket keeps its settings, and must have no --expire-after, which would remove old keys
at once. A new bucket gets the backup's settings, except for --expire-after. Each setting that
differs from the backup's is printed, with the command that sets it.

With --merge, a bucket of carts or sibling registers may have data, and keeps it. What was removed
or overwritten after the backup may come back. A merge can be repeated, but not aborted.

Exit codes: 0 done, 1 refused or corrupt, 2 restored from a backup that may lack writes, 254 bad
arguments, 255 the cluster is unreachable.")]
pub(crate) struct Args {
    /// Backup directory
    #[arg(required_unless_present = "abort")]
    dir: Option<PathBuf>,
    /// Restore only this bucket
    #[arg(long)]
    bucket: Option<String>,
    /// Restore the bucket under this name [default: its name in the backup]
    #[arg(long = "as", value_name = "NAME", requires = "bucket")]
    as_name: Option<String>,
    /// Merge into buckets that already have carts or sibling registers; cannot be aborted
    #[arg(long)]
    merge: bool,
    /// Abort every unfinished restore: discard its records and open its buckets
    #[arg(long, conflicts_with_all = ["dir", "bucket", "as_name", "merge"])]
    abort: bool,
    #[command(flatten)]
    target: Target,
}

/// What a restore has written.
struct Restored {
    records: u64,
    buckets: Vec<String>,
    /// Those of the buckets into which the backup was merged.
    merged: Vec<String>,
}

/// Runs `cartwheel restore`.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    match &args.dir {
        Some(path) => block_on(restore(args, path)),
        None => block_on(abort(&args.target)),
    }
}

async fn restore(args: &Args, path: &Path) -> Result<Exit, Failure> {
    let dir = open(path)?;
    let client = args.target.connect_as_admin().await?;
    verify(&dir)?;

    let mode = if args.merge { Mode::Merge } else { Mode::Fill };
    let names = select(args, &dir);
    let plan = Restore::plan(&client, &dir, &names, mode, args.target.timeout).await;
    let mut plan = plan.map_err(|error| not_started(&failure(error)))?;

    let can_abort = plan.merged_buckets().is_empty();
    plan.close().await.map_err(|error| {
        let is_refused = matches!(error, BackupError::Refused(_));
        if is_refused { failure(error) } else { unfinished(&failure(error), can_abort) }
    })?;
    let restored = fill(plan).await.map_err(|error| unfinished(&failure(error), can_abort))?;

    let differences = compare_settings(&client, &dir, &names).await.map_err(|why| {
        let unknown = "the restore is complete, but settings may differ from the backup's";
        Failure::new(Exit::Unknown, format!("{unknown}: {why}"))
    })?;
    report(args, &restored, &differences)?;

    // A complete restore is still only as good as its backup.
    let mut at_risk = dir.manifest().buckets_at_risk();
    at_risk.retain(|name| args.bucket.as_deref().is_none_or(|only| only == *name));
    if at_risk.is_empty() {
        return Ok(Exit::Done);
    }
    let why = format!(
        "the restore is complete, but the backup may lack acknowledged writes to {}; \
         `cartwheel backup verify` says why",
        at_risk.join(", ")
    );
    Err(Failure::new(Exit::Unknown, why))
}

/// Maps the names of the selected buckets in the backup to their names in the cluster.
fn select(args: &Args, dir: &BackupDir) -> BTreeMap<String, String> {
    match &args.bucket {
        Some(name) => [(name.clone(), args.as_name.as_ref().unwrap_or(name).clone())].into(),
        None => {
            let saved = dir.manifest().buckets.iter();
            saved.map(|bucket| (bucket.name.to_string(), bucket.name.to_string())).collect()
        }
    }
}

/// Writes all records. The buckets open last, so that the command can be repeated until then.
async fn fill(plan: Restore<'_>) -> Result<Restored, BackupError> {
    let mut shown = Progress::new("partitions");
    let records = plan.write(|at| show(&mut shown, at)).await?;
    let merged = plan.merged_buckets();
    let buckets = plan.commit().await?.open().await?;
    Ok(Restored { records, buckets, merged })
}

/// Returns the settings in which the selected buckets differ from the backup's. That includes
/// buckets for which the backup has no records.
async fn compare_settings(
    client: &Client,
    dir: &BackupDir,
    names: &BTreeMap<String, String>,
) -> Result<Vec<Difference>, String> {
    let directory = client.refresh().await.map_err(|error| error.to_string())?;
    let mut all = Vec::new();
    for saved in &dir.manifest().buckets {
        let Some(name) = names.get(saved.name.as_str()) else { continue };
        let current = directory.bucket(name).ok_or_else(|| format!("bucket {name} is unknown"))?;
        all.extend(differences(current, saved));
    }
    // The commands confirm their own losses, so they must not run against another cluster.
    for command in all.iter_mut().filter_map(|difference| difference.command.as_mut()) {
        *command = format!("{command} --cluster {:016x}", directory.cluster);
    }
    Ok(all)
}

fn report(args: &Args, restored: &Restored, differences: &[Difference]) -> Result<(), Failure> {
    let Restored { records, buckets, merged } = restored;
    if args.target.json {
        return output::json(&json!({
            "records": records,
            "buckets": buckets,
            "merged_buckets": merged,
            "differences": differences,
        }));
    }
    output::line(format_args!(
        "records restored: {records} (a backup's count also includes deleted records)"
    ));
    for name in buckets {
        let outcome = match merged.contains(name) {
            true => "merged; what was removed or overwritten after the backup may be back",
            false => "restored",
        };
        output::line(format_args!("bucket {name}: {outcome}"));
    }
    for Difference { bucket, setting, current, saved, command, loss } in differences {
        let advice = match (command, loss) {
            (Some(command), Some(loss)) => format!("to change it ({loss}):\n  {command}"),
            (Some(command), None) => format!("to change it:\n  {command}"),
            (None, _) => "it cannot be changed".to_owned(),
        };
        output::line(format_args!(
            "bucket {bucket}: {setting} is {current}, but {saved} in the backup; {advice}"
        ));
    }
    Ok(())
}

async fn abort(target: &Target) -> Result<Exit, Failure> {
    let client = target.connect_as_admin().await?;
    let outcomes =
        restore::abort(&client, target.timeout).await.map_err(failure).map_err(|why| {
            Failure::new(why.exit, format!("{why}; the abort is unfinished: repeat the command"))
        })?;
    report_abort(target, &outcomes)?;
    let merging = buckets_with(&outcomes, Outcome::Merge);
    if merging.is_empty() {
        return Ok(Exit::Done);
    }
    let why = format!(
        "a merge cannot be aborted; repeat `cartwheel restore --merge` with the same backup to \
         finish it and open {}",
        merging.join(", ")
    );
    Err(Failure::new(Exit::Failed, why))
}

fn report_abort(target: &Target, outcomes: &BTreeMap<String, Outcome>) -> Result<(), Failure> {
    let buckets = buckets_with(outcomes, Outcome::Aborted);
    let committed = buckets_with(outcomes, Outcome::Committed);
    if target.json {
        return output::json(&json!({
            "buckets": buckets,
            "kept_buckets": committed,
            "merging_buckets": buckets_with(outcomes, Outcome::Merge),
        }));
    }
    for name in &committed {
        output::line(format_args!(
            "bucket {name}: its restore was already complete; it keeps the restored records"
        ));
    }
    for name in &buckets {
        output::line(format_args!(
            "bucket {name}: aborted; the restored records were deleted, and it is open"
        ));
    }
    if outcomes.is_empty() {
        output::line("no restore is unfinished");
    }
    Ok(())
}

fn buckets_with(outcomes: &BTreeMap<String, Outcome>, outcome: Outcome) -> Vec<&str> {
    outcomes.keys().filter(|name| outcomes[*name] == outcome).map(String::as_str).collect()
}

fn not_started(failure: &Failure) -> Failure {
    Failure::new(failure.exit, format!("nothing was changed: {failure}"))
}

fn unfinished(failure: &Failure, can_abort: bool) -> Failure {
    let advice = match can_abort {
        true => "repeat the command, or run `cartwheel restore --abort`",
        false => "repeat the command",
    };
    Failure::new(failure.exit, format!("{failure}; the restore is unfinished: {advice}"))
}
