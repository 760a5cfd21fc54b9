//! Restore of a backup into new or empty buckets (rule I5).
//!
//! Each bucket is first closed: the layout records which restore is filling it, and nodes refuse
//! all other requests. Every record is then merged in as a strict write, and finally the bucket is
//! opened. Restoring is idempotent, so an interrupted restore simply starts over.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use cartwheel_client::{
    Client, Error, Options,
    catalogue::SYSTEM_BUCKET,
    members::{NewChange, StagedChange},
    service::{BucketEntry, Directory},
};
use cartwheel_protocol::{object::Object, request::Refusal};
use futures::{StreamExt, stream::FuturesUnordered};

use crate::{
    cluster::first_key,
    dir::BackupDir,
    error::BackupError,
    rename::{Name, size},
    walk::Progress,
};

/// Records that are written at the same time.
const IN_FLIGHT: usize = 64;
/// The bytes of records that are written at the same time, about; one is always taken.
const IN_FLIGHT_BYTES: usize = 16 << 20;
/// One record is tried for this long, at one node after the other.
const WRITE_TIMEOUT: Duration = Duration::from_secs(300);
/// A change of the layout is waited for this long.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(600);
/// Nodes adopt a new layout within this time.
const MAX_LAYOUT_LAG: Duration = Duration::from_secs(5);
/// The pause between two looks at the layout.
const POLL_EVERY: Duration = Duration::from_millis(50);

/// A finished restore.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Restored {
    /// The buckets, by their new names.
    pub buckets: Vec<String>,
    /// The number of records that were written.
    pub records: u64,
}

/// One bucket of the backup, and where it goes.
struct Target {
    /// Its definition under the new name.
    bucket: BucketEntry,
    name: Name,
}

/// Restores a backup, or its bucket `only`, optionally under the name `as_name`. `within` is the
/// timeout of each request. `on_progress` is called for each partition.
///
/// # Errors
/// [`BackupError::Refused`] if a target bucket is not empty or another restore is filling it;
/// nothing was restored. After any other error the call can be repeated.
pub async fn restore(
    client: &Client,
    dir: &BackupDir,
    only: Option<&str>,
    as_name: Option<&str>,
    within: Duration,
    mut on_progress: impl FnMut(Progress),
) -> Result<Restored, BackupError> {
    dir.check_complete()?;
    let manifest = dir.manifest();
    let directory = client.refresh().await.map_err(unreachable)?;
    let targets = targets(dir, &directory, only, as_name)?;
    for target in targets.values() {
        check_size(&directory, &target.bucket)?;
    }
    close(client, &directory, &targets, within).await?;

    let mut at = Progress { of: manifest.origin.partitions, ..Progress::default() };
    let mut writing = FuturesUnordered::new();
    let mut bytes_in_flight = 0;
    for part in &manifest.parts {
        for record in dir.read(part)? {
            let (place, object) = record?;
            if place.partition.0 != at.partitions {
                at.partitions = place.partition.0;
                on_progress(at);
            }
            let Some(target) = targets.get(place.key.bucket.as_str()) else { continue };
            let pieces = target.name.pieces(&object);
            at.records += u64::from(!pieces.is_empty());
            for piece in pieces {
                let bytes = 1_024 + size(&piece);
                while writing.len() >= IN_FLIGHT
                    || (bytes_in_flight > 0 && bytes_in_flight + bytes > IN_FLIGHT_BYTES)
                {
                    let Some(done) = writing.next().await else { break };
                    bytes_in_flight -= done?;
                }
                bytes_in_flight += bytes;
                let key = place.key.name.clone();
                writing.push(async move {
                    write(client, target, key, piece, WRITE_TIMEOUT).await.map(|()| bytes)
                });
            }
        }
        at.bytes += part.bytes;
    }
    while let Some(done) = writing.next().await {
        done?;
    }
    let buckets: Vec<_> = targets.values().map(|target| target.bucket.name.clone()).collect();
    open(client, &buckets, within).await?;
    Ok(Restored { buckets, records: at.records })
}

/// The buckets to restore, by their names in the backup.
fn targets(
    dir: &BackupDir,
    directory: &Directory,
    only: Option<&str>,
    as_name: Option<&str>,
) -> Result<BTreeMap<String, Target>, BackupError> {
    // Under another name, clients could read the secrets of access keys.
    if as_name.is_some() && (as_name == Some(SYSTEM_BUCKET)) != (only == Some(SYSTEM_BUCKET)) {
        let why = format!(
            "bucket {SYSTEM_BUCKET} holds tables and access keys; it cannot be restored from or \
             under another name"
        );
        return Err(BackupError::Refused(why));
    }
    let manifest = dir.manifest();
    let asked =
        manifest.buckets.iter().filter(|bucket| only.is_none_or(|only| only == bucket.name));
    let target = |bucket: &BucketEntry| {
        let old = bucket.name.clone();
        let new = as_name.unwrap_or(&old).to_owned();
        let name = Name::new(&manifest.id, directory.cluster, &new);
        (old, Target { bucket: BucketEntry { name: new, ..bucket.clone() }, name })
    };
    let targets: BTreeMap<String, Target> = asked.map(target).collect();
    if targets.is_empty() {
        let names: Vec<&str> = manifest.buckets.iter().map(|bucket| &*bucket.name).collect();
        let only = only.unwrap_or_default();
        let names = names.join(", ");
        let why = format!("the backup has no bucket {only}; it has {names}");
        return Err(BackupError::Refused(why));
    }
    Ok(targets)
}

/// Refuses a bucket whose writes need more nodes or zones than the cluster has: each write would
/// wait for them.
fn check_size(directory: &Directory, bucket: &BucketEntry) -> Result<(), BackupError> {
    let known = directory.bucket(&bucket.name);
    // A closed bucket tells no `w`, and is checked for the least that a strict write needs.
    let needed = known.map_or(bucket.w, |known| known.w).max(bucket.strict_w);
    let zones: BTreeSet<&str> = directory.members.iter().map(|seat| &*seat.zone).collect();
    let (count, what) = match bucket.is_spread_over_zones {
        true => (zones.len(), "zones"),
        false => (directory.members.len(), "nodes"),
    };
    if count >= usize::from(needed) {
        return Ok(());
    }
    let why = format!("bucket {} needs {needed} {what} for a write", bucket.name);
    let hint = "nothing was restored; let more nodes join first";
    Err(BackupError::Refused(format!("{why}, and the cluster has {count}; {hint}")))
}

/// Makes sure that each bucket is closed for this restore. One that exists must be empty, or be
/// closed for it already.
async fn close(
    client: &Client,
    directory: &Arc<Directory>,
    targets: &BTreeMap<String, Target>,
    within: Duration,
) -> Result<(), BackupError> {
    let mut changes = Vec::new();
    let mut closing = Vec::new();
    let mut must_be_empty = Vec::new();
    for (old, Target { bucket, name }) in targets {
        let restore = name.restore.0.get();
        let closes = StagedChange::BucketRestore { name: bucket.name.clone(), restore };
        match directory.bucket(&bucket.name) {
            None => changes.extend([StagedChange::BucketCreate(bucket.clone()), closes]),
            Some(known) if known.is_closed() => {
                check_own(client, &targets[old]).await?;
                continue;
            }
            Some(known) => {
                check_definition(known, bucket)?;
                must_be_empty.push(known.clone());
                changes.push(closes);
            }
        }
        closing.push(bucket.name.clone());
    }
    check_empty(client, directory, &must_be_empty, within).await?;
    change(client, &closing, changes, within, BucketEntry::is_closed).await?;
    // Clients could write until now. A table that they created would be merged with the backup's
    // table of that name, and the items of one of the two would be lost.
    let still_empty = check_empty(client, directory, &must_be_empty, within).await;
    if still_empty.is_err() {
        open(client, &closing, within).await?;
    }
    still_empty
}

/// Refuses buckets in which any node holds a key.
async fn check_empty(
    client: &Client,
    directory: &Arc<Directory>,
    buckets: &[BucketEntry],
    within: Duration,
) -> Result<(), BackupError> {
    if !buckets.is_empty()
        && let Some(key) = first_key(client, directory, buckets, within).await?
    {
        let why = format!("bucket {} is not empty: it contains {key}", key.bucket);
        let advice = if key.bucket.as_str() == SYSTEM_BUCKET { NEW_CLUSTER } else { ANOTHER_NAME };
        return Err(BackupError::Refused(format!("{why}; {advice}")));
    }
    Ok(())
}

/// Refuses a bucket that another restore fills: it refuses a write that changes nothing.
async fn check_own(client: &Client, target: &Target) -> Result<(), BackupError> {
    write(client, target, (*b"-").into(), Object::new(), MAX_LAYOUT_LAG).await
}

const ANOTHER_NAME: &str = "restore it under another name: --bucket BUCKET --as NAME";
const NEW_CLUSTER: &str =
    "tables and access keys can be restored only into a cluster that has never had any";

/// Refuses a bucket that is defined otherwise than in the backup.
fn check_definition(known: &BucketEntry, wanted: &BucketEntry) -> Result<(), BackupError> {
    if *known == (BucketEntry { r: known.r, w: known.w, ..wanted.clone() }) {
        return Ok(());
    }
    let why = format!("bucket {} already exists with a different definition", known.name);
    Err(BackupError::Refused(format!("{why}; {ANOTHER_NAME}")))
}

async fn open(client: &Client, buckets: &[String], within: Duration) -> Result<(), BackupError> {
    let opens = |name: &String| StagedChange::BucketRestore { name: name.clone(), restore: 0 };
    let changes = buckets.iter().map(opens).collect();
    change(client, buckets, changes, within, |bucket| !bucket.is_closed()).await
}

/// Stages changes, and waits until the layout shows them in all buckets.
async fn change(
    client: &Client,
    buckets: &[String],
    changes: Vec<StagedChange>,
    within: Duration,
    is_done: impl Fn(&BucketEntry) -> bool,
) -> Result<(), BackupError> {
    if !changes.is_empty() {
        let changes = changes.into_iter().map(|change| NewChange::new(change, false)).collect();
        let staged = client.stage(changes, false, within).await.map_err(unreachable)?;
        staged.map_err(|why| BackupError::Refused(why.to_string()))?;
    }
    let began = Instant::now();
    loop {
        // A node that is away for a moment is asked again.
        if let Ok(directory) = client.refresh().await {
            let mut entries = buckets.iter().map(|name| directory.bucket(name));
            if entries.all(|bucket| bucket.is_some_and(&is_done)) {
                return wait_for_all(client, directory.layout, within).await;
            }
        }
        if began.elapsed() >= CHANGE_TIMEOUT {
            let why = "the layout change is not progressing; see `cartwheel member list`";
            return Err(BackupError::Cluster(why.to_owned()));
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}

/// Waits until every node that answers goes by this layout, or a later one.
async fn wait_for_all(client: &Client, layout: u64, within: Duration) -> Result<(), BackupError> {
    let began = Instant::now();
    while began.elapsed() < MAX_LAYOUT_LAG {
        let reports = client.survey(within).await.map_err(unreachable)?;
        let mut views =
            reports.iter().filter_map(|report| report.members.as_ref().ok()?.view.as_ref());
        if views.all(|view| view.layout >= layout) {
            break;
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
    Ok(())
}

/// Writes a piece of a record, at one node after the other.
async fn write(
    client: &Client,
    Target { bucket, name }: &Target,
    key: Arc<[u8]>,
    piece: Object,
    within: Duration,
) -> Result<(), BackupError> {
    let options = Options::bucket(&bucket.name).within(within);
    let began = Instant::now();
    loop {
        match client.restore(&key, name.restore, piece.clone(), &options).await {
            Ok(_) => return Ok(()),
            // A node that has not heard of the bucket yet.
            Err(Error::Refused(Refusal::UnknownBucket)) if began.elapsed() < MAX_LAYOUT_LAG => {
                tokio::time::sleep(POLL_EVERY).await;
            }
            Err(Error::Refused(why @ Refusal::OtherRestore)) => {
                return Err(BackupError::Refused(format!("bucket {}: {why}", bucket.name)));
            }
            Err(error) => {
                let name = &bucket.name;
                let key = key.escape_ascii();
                let hint = "repeat the command to resume";
                let why = format!("{name}/{key} was not written: {error}; {hint}");
                return Err(BackupError::Cluster(why));
            }
        }
    }
}

fn unreachable(error: Error) -> BackupError {
    BackupError::Cluster(error.to_string())
}

#[cfg(test)]
mod tests {
    use cartwheel_client::service::{BucketEntry, Directory, Seat};

    use super::check_size;
    use crate::samples::buckets;

    /// Checks a cluster with a node in each of these zones. Returns why it is too small.
    fn refusal(zones: &[&str], known: Option<&BucketEntry>, bucket: &BucketEntry) -> String {
        let seat = |(node, zone): (usize, &&str)| Seat {
            node: node as u64,
            name: format!("n{node}"),
            address: String::new(),
            zone: (*zone).to_owned(),
            weight: 1,
        };
        let directory = Directory {
            decree: 0,
            next: None,
            cluster: 1,
            layout: 1,
            hash: 0,
            partitions: 0,
            members: zones.iter().enumerate().map(seat).collect(),
            buckets: known.into_iter().cloned().collect(),
            width: 0,
            owners: Vec::new(),
        };
        check_size(&directory, bucket).err().map_or_else(String::new, |why| why.to_string())
    }

    #[test]
    fn a_cluster_that_is_too_small_for_a_write_is_refused_at_once() {
        let bucket = BucketEntry { w: 3, strict_w: 2, ..buckets()[0].clone() };
        let said = refusal(&["z1", "z1"], None, &bucket);
        assert!(said.contains("needs 3 nodes") && said.contains("has 2"), "{said}");
        assert_eq!(refusal(&["z1", "z1", "z1"], None, &bucket), "");
        let known = BucketEntry { w: 1, ..bucket.clone() };
        assert_eq!(refusal(&["z1", "z1"], Some(&known), &bucket), "", "its own w counts");
        assert!(refusal(&["z1"], Some(&known), &bucket).contains("needs 2 nodes"));
        let zoned = BucketEntry { is_spread_over_zones: true, ..bucket };
        assert!(refusal(&["z1", "z2", "z1"], None, &zoned).contains("needs 3 zones"));
    }
}
