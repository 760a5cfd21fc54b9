//! `cartwheel restore`: restores the buckets, tables and access keys of a backup.
//!
//! The backup crate moves records and the gateway crate knows tables; this command joins them.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use cartwheel_backup::{
    BackupDir, BackupError,
    restore::{self, Mode, Outcome, Restore, Tables, Written, system_records},
};
use cartwheel_client::{Client, catalogue::SYSTEM_BUCKET};
use cartwheel_gateway::{
    KeyOutcome, RestoreError, SavedCatalogue, TableRestore, abort_table_restores,
};
use serde_json::json;

use crate::{
    connect::{self, Target, block_on},
    exit::{Exit, Failure},
    operating::backup::{failure, open, show},
    output,
    progress::Progress,
};

/// Arguments of `cartwheel restore`.
#[derive(clap::Args)]
#[command(after_long_help = "Examples:
  cartwheel restore /backups/monday --merge --with-access-keys
  cartwheel restore /backups/monday --table Orders --as Orders-monday
  cartwheel restore /backups/monday --bucket carts --as carts-monday
  cartwheel restore --abort

A restore verifies the backup and the cluster before it changes anything, and never overwrites data.
A table needs a free name, and is invisible until it is complete. A bucket must be new or empty, and
is closed to clients until it is complete. After an interruption, repeat the command or abort it.
Counters and fencing tokens return to their saved values; advance them before clients reconnect.

With --merge, a bucket of carts or sibling registers may have data, and keeps it. What was removed
or overwritten after the backup may come back. A merge can be repeated, but not aborted.

Exit codes: 0 done, 1 refused, corrupt or keys left out, 2 restored from a backup that may lack
writes, 254 bad arguments, 255 the cluster is unreachable.")]
pub(crate) struct Args {
    /// Backup directory
    #[arg(required_unless_present = "abort")]
    dir: Option<PathBuf>,
    /// Restore only this bucket, without the tables in it
    #[arg(long, group = "only")]
    bucket: Option<String>,
    /// Restore only this table
    #[arg(long, group = "only")]
    table: Option<String>,
    /// Restore the bucket or table under this name [default: its name in the backup]
    #[arg(long = "as", value_name = "NAME", requires = "only")]
    as_name: Option<String>,
    /// Merge into buckets that already have carts or sibling registers; cannot be aborted
    #[arg(long, conflicts_with_all = ["table", "abort"])]
    merge: bool,
    /// Also restore the access keys, and list them; with `--bucket system`, restore nothing else
    #[arg(long)]
    with_access_keys: bool,
    /// Abort every unfinished restore: discard its records, open its buckets, free its table names
    #[arg(long, conflicts_with_all = ["dir", "only", "as_name", "with_access_keys"])]
    abort: bool,
    #[command(flatten)]
    target: Target,
}

/// Names in the backup, each with its name in the cluster.
type Names = BTreeMap<String, String>;

/// What a restore has written.
struct Restored {
    written: Written,
    buckets: Vec<String>,
    /// Those of the buckets into which the backup was merged.
    merged: Vec<String>,
    access_keys: BTreeMap<String, KeyOutcome>,
}

/// The gateway's tables, as the backup crate needs them.
struct TableKeys<'a>(&'a TableRestore<'a>);

/// Runs `cartwheel restore`.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    match &args.dir {
        Some(path) => block_on(restore(args, path)),
        None => block_on(abort(&args.target)),
    }
}

async fn restore(args: &Args, path: &Path) -> Result<Exit, Failure> {
    let dir = open(path)?;
    let client = args.target.connect().await?;
    let saved = verify(&dir)?;
    let (buckets, tables) = select(args, &dir, &saved)?;
    let tables = TableRestore::plan(&client, &saved, &tables, args.table.is_none()).await;
    let tables = tables.map_err(|error| not_started(&table_failure(error)))?;
    let keys = TableKeys(&tables);
    let mode = if args.merge { Mode::Merge } else { Mode::Fill };
    let plan = Restore::plan(&client, &dir, &buckets, &keys, mode, args.target.timeout).await;
    let access_keys = args.with_access_keys.then_some(&saved);
    let mut plan = plan.map_err(|error| not_started(&failure(error)))?;
    let can_abort = plan.merged_buckets().is_empty();
    plan.close().await.map_err(|error| {
        let is_refused = matches!(error, BackupError::Refused(_));
        if is_refused { failure(error) } else { unfinished(&failure(error), can_abort) }
    })?;
    let restored = fill(&client, plan, &tables, access_keys).await;
    let restored = restored.map_err(|why| unfinished(&why, can_abort))?;
    report(args, &saved, &tables, &restored)?;
    let mut at_risk = dir.manifest().buckets_at_risk();
    at_risk.retain(|name| args.bucket.as_deref().is_none_or(|only| only == *name));
    let risk = (!at_risk.is_empty()).then(|| {
        format!(
            "the backup may lack acknowledged writes to {}; `cartwheel backup verify` says why",
            at_risk.join(", ")
        )
    });
    match (restored.written.skipped.len(), risk) {
        (0, None) => Ok(Exit::Done),
        (0, Some(risk)) => {
            Err(Failure::new(Exit::Unknown, format!("the restore is complete, but {risk}")))
        }
        (skipped, risk) => {
            let also = risk.map_or_else(String::new, |risk| format!(". Also, {risk}"));
            let why = format!(
                "keys not restored: {skipped}; the rest is merged and the buckets are open. To \
                 read the saved values, restore with --bucket BUCKET --as NAME{also}"
            );
            Err(Failure::new(Exit::Failed, why))
        }
    }
}

/// Verifies every file of the backup, and returns its tables and access keys.
pub(crate) fn verify(dir: &BackupDir) -> Result<SavedCatalogue, Failure> {
    let mut shown = Progress::new("files verified");
    let mut done = 0;
    let verified = dir.verify(|_| {
        done += 1;
        shown.at(done, dir.manifest().parts.len() as u64, String::new);
    });
    let records = verified.and_then(|()| system_records(dir)).map_err(failure)?;
    SavedCatalogue::decode(&dir.manifest().id, &records).map_err(table_failure)
}

/// Returns the buckets and the tables that the arguments select.
fn select(args: &Args, dir: &BackupDir, saved: &SavedCatalogue) -> Result<(Names, Names), Failure> {
    let saved_buckets = || dir.manifest().buckets.iter().map(|bucket| bucket.name.as_str());
    if args.with_access_keys && !saved_buckets().any(|name| name == SYSTEM_BUCKET) {
        let why = format!("the backup has no access keys: it lacks the bucket {SYSTEM_BUCKET}");
        return Err(Failure::new(Exit::Failed, why));
    }
    let pair = |name: &str| (name.to_owned(), args.as_name.as_deref().unwrap_or(name).to_owned());
    match (args.bucket.as_deref(), args.table.as_deref()) {
        (Some(SYSTEM_BUCKET), _) if args.with_access_keys && args.as_name.is_none() => {
            Ok((Names::new(), Names::new()))
        }
        (Some(bucket), _) => Ok(([pair(bucket)].into(), Names::new())),
        (None, Some(table)) => Ok((Names::new(), [pair(table)].into())),
        (None, None) => {
            let buckets = saved_buckets().filter(|name| *name != SYSTEM_BUCKET).map(pair);
            Ok((buckets.collect(), saved.table_names().into_iter().map(pair).collect()))
        }
    }
}

/// Writes everything. The buckets open last, so that the command can be repeated until then.
async fn fill(
    client: &Client,
    plan: Restore<'_>,
    tables: &TableRestore<'_>,
    access_keys: Option<&SavedCatalogue>,
) -> Result<Restored, Failure> {
    tables.reserve().await.map_err(table_failure)?;
    let mut shown = Progress::new("partitions");
    let written = tokio::select! {
        written = plan.write(|at| show(&mut shown, at)) => written.map_err(failure)?,
        aborted = tables.keep_reserved() => return Err(table_failure(aborted)),
    };
    let access_keys = match access_keys {
        Some(saved) => saved.restore_access_keys(client).await.map_err(connect::failure)?,
        None => BTreeMap::new(),
    };
    tables.publish().await.map_err(table_failure)?;
    let merged = plan.merged_buckets();
    let committed = plan.commit().await.map_err(failure)?;
    let buckets = committed.open().await.map_err(failure)?;
    Ok(Restored { written, buckets, merged, access_keys })
}

fn report(
    args: &Args,
    saved: &SavedCatalogue,
    tables: &TableRestore<'_>,
    Restored { written, buckets, merged, access_keys }: &Restored,
) -> Result<(), Failure> {
    let Written { records, skipped } = written;
    let omitted_keys = saved.access_keys().len() - access_keys.len();
    let access_keys =
        access_keys.iter().map(|(id, outcome)| (id, &saved.access_keys()[id], outcome));
    if args.target.json {
        let access_keys = access_keys.map(|(id, key, outcome)| {
            json!({ "id": id, "right": key.right, "prefix": key.prefix,
                "expires_s": key.expires_s, "is_restored": *outcome == KeyOutcome::Restored })
        });
        return output::json(&json!({
            "records": records,
            "buckets": buckets,
            "merged_buckets": merged,
            "skipped_keys": skipped.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "tables": tables.names(),
            "kept_tables": tables.kept(),
            "access_keys": access_keys.collect::<Vec<_>>(),
            "omitted_access_keys": omitted_keys,
        }));
    }
    output::line(format_args!(
        "records restored: {records} (a backup's count also includes deleted and internal records)"
    ));
    for name in buckets {
        let outcome = match merged.contains(name) {
            true => "merged; what was removed or overwritten after the backup may be back",
            false => "restored",
        };
        output::line(format_args!("bucket {name}: {outcome}"));
    }
    for key in skipped {
        output::line(format_args!(
            "key {key}: not restored; the cluster already uses it as an atomic register"
        ));
    }
    for name in tables.names() {
        output::line(format_args!("table {name}: restored"));
    }
    for name in tables.kept() {
        output::line(format_args!(
            "table {name}: unchanged; it was restored from this backup before"
        ));
    }
    for (id, key, outcome) in access_keys {
        let outcome = match outcome {
            KeyOutcome::Restored => "restored",
            KeyOutcome::Revoked => "not restored; this cluster has revoked it",
        };
        let names = if key.prefix.is_empty() { "all names" } else { &key.prefix };
        output::line(format_args!("access key {id} ({}, {names}): {outcome}", key.right));
    }
    if omitted_keys > 0 && args.bucket.is_none() && args.table.is_none() {
        output::line(format_args!(
            "access keys not restored: {omitted_keys}; to add them, repeat with --bucket \
             {SYSTEM_BUCKET} --with-access-keys"
        ));
    }
    Ok(())
}

async fn abort(target: &Target) -> Result<Exit, Failure> {
    let client = target.connect().await?;
    let tables = abort_table_restores(&client).await.map_err(connect::failure)?;
    let outcomes =
        restore::abort(&client, target.timeout).await.map_err(failure).map_err(|why| {
            Failure::new(why.exit, format!("{why}; the abort is unfinished: repeat the command"))
        })?;
    report_abort(target, &outcomes, &tables)?;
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

fn report_abort(
    target: &Target,
    outcomes: &BTreeMap<String, Outcome>,
    tables: &[String],
) -> Result<(), Failure> {
    let buckets = buckets_with(outcomes, Outcome::Aborted);
    let committed = buckets_with(outcomes, Outcome::Committed);
    if target.json {
        return output::json(&json!({
            "buckets": buckets,
            "kept_buckets": committed,
            "merging_buckets": buckets_with(outcomes, Outcome::Merge),
            "tables": tables,
        }));
    }
    for name in &committed {
        output::line(format_args!(
            "bucket {name}: its restore was already complete; it keeps the restored records"
        ));
    }
    for name in &buckets {
        output::line(format_args!("bucket {name}: aborted; the restored records were deleted"));
    }
    for name in tables {
        output::line(format_args!("table {name}: aborted; the next sweep deletes its items"));
    }
    if outcomes.is_empty() && tables.is_empty() {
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

fn table_failure(error: RestoreError) -> Failure {
    match error {
        RestoreError::Refused(why) => Failure::new(Exit::Failed, why),
        RestoreError::Cluster(error) => connect::failure(error),
    }
}

impl Tables for TableKeys<'_> {
    fn buckets(&self) -> Vec<&str> {
        self.0.buckets()
    }

    fn is_saved_item(&self, bucket: &str, key: &[u8]) -> bool {
        self.0.is_saved_item(bucket, key)
    }

    fn is_existing_item(&self, bucket: &str, key: &[u8]) -> bool {
        self.0.is_existing_item(bucket, key)
    }

    fn new_key(&self, bucket: &str, key: &[u8]) -> Option<Vec<u8>> {
        self.0.new_key(bucket, key)
    }
}
