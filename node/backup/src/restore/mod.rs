//! Restore of a backup (rules I5 and I6). It never overwrites a value.
//!
//! Records keep their keys, so their bucket must be new or empty. It is closed first: the layout
//! records which restore is filling it, nodes refuse all other requests, and reap rounds skip it.
//! Every record is merged in as a strict write, the restore commits, and the bucket is opened. An
//! interrupted restore can be repeated (it is idempotent), or aborted until it commits.
//!
//! A *merge* ([`Mode::Merge`]) takes the same steps in a bucket that has data. The restored dots
//! are concurrent with all others, so a key ends with the entries of both sides. A merge that has
//! begun to write cannot be aborted, because the backup's cancellations may already have removed
//! additions of the bucket.

mod layout;
mod outcome;
mod writer;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    mem, slice,
    sync::Arc,
    time::Duration,
};

use cartwheel_client::{Client, Connection, Error, SYSTEM_BUCKET, service::Directory};
use cartwheel_protocol::{
    bucket::{Bucket, BucketName, Conflict, RestoreId, Spread},
    id::AddId,
    key::Key,
    object::Object,
};

pub use self::outcome::Outcome;
use self::{
    layout::Step,
    outcome::{decide, decided},
    writer::{Write, Writer, request_bytes},
};
use crate::{
    cluster::scan,
    dir::BackupDir,
    error::BackupError,
    merge::Merged,
    rename::{abort_id, avoiding, incarnation, renamed, restore_id, tombstone},
    walk::Progress,
};

const ANOTHER_NAME: &str = "restore it under another name: --bucket BUCKET --as NAME";

/// A bucket of the cluster, and a key in it.
type TargetKey = (String, Arc<[u8]>);

/// How a restore treats the records that a bucket already has.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Mode {
    /// The bucket must be new or empty.
    Fill,
    /// Carts and sibling registers are merged with the backup's. A last-write-wins or atomic
    /// bucket must still be new or empty.
    Merge,
}

/// A restore whose target was checked. Call [`Self::close`], [`Self::write`] and [`Self::commit`].
pub struct Restore<'a> {
    client: &'a Client,
    dir: &'a BackupDir,
    timeout: Duration,
    /// The buckets to close and fill, by their names in the backup.
    targets: BTreeMap<String, Target>,
    cancelled: Cancelled,
}

/// The cancelled add_ids that the closed buckets had before the restore. They must not hide
/// restored additions, even in a merge: what an aborted restore has left cannot be told from a
/// client's removal.
type Cancelled = BTreeMap<TargetKey, Vec<AddId>>;

/// A restore that can no longer be aborted.
#[must_use = "its buckets are still closed"]
pub struct Committed<'a> {
    client: &'a Client,
    restores: Vec<(BucketName, RestoreId)>,
    timeout: Duration,
}

/// A bucket to close and fill.
struct Target {
    /// Its definition under the new name.
    bucket: Bucket,
    restore: RestoreId,
    mode: Mode,
    /// If an interrupted restore of the same backup has closed the bucket, the number of the layout
    /// in which that began.
    began_in: Option<u64>,
    /// Whether [`Restore::close`] has created the bucket.
    is_created: bool,
}

impl<'a> Restore<'a> {
    /// Checks that `buckets` can be restored from a verified backup, and changes nothing. `buckets`
    /// maps names in the backup to names in the cluster. An interrupted restore resumes in the mode
    /// in which it began. `timeout` is the timeout of each request.
    ///
    /// # Errors
    /// [`BackupError::Refused`] if the backup lacks a bucket, or the cluster cannot take it.
    pub async fn plan(
        client: &'a Client,
        dir: &'a BackupDir,
        buckets: &BTreeMap<String, String>,
        mode: Mode,
        timeout: Duration,
    ) -> Result<Self, BackupError> {
        let longest = longest_requests(dir)?;
        let directory = layout::settled_or_slow(client, timeout).await?;

        let mut targets = BTreeMap::new();
        for (old, new) in buckets {
            let name = BucketName::parse(new).map_err(BackupError::Refused)?;
            let bucket = Bucket {
                name,
                cancelled_bound: Bucket::CANCELLED_BOUND,
                ..saved_bucket(dir, old)?.clone()
            };
            // An open bucket to which nothing would be written stays in use.
            if longest.contains_key(old) || directory.bucket(new).is_none_or(Bucket::is_closed) {
                targets.insert(old.clone(), target(dir, &directory, old, bucket, mode)?);
            }
        }

        // The outcome is decided in the reserved bucket, without which no bucket would open again.
        if let Some(system) = directory.bucket(SYSTEM_BUCKET) {
            check_size(&directory, system)?;
            // A restore needs every node. This finds an absent one even if all targets are new.
            scan(client, slice::from_ref(system), timeout, async |_| Ok(())).await?;
        }

        let longest = targets.keys().filter_map(|old| longest.get(old)).max();
        check_request_size(client, &directory, longest.copied().unwrap_or(0), timeout).await?;

        let mut plan = Self { client, dir, timeout, targets, cancelled: Cancelled::new() };
        plan.resume().await?;
        plan.check_existing().await.map_err(|error| plan.with_way_out(error))?;
        Ok(plan)
    }

    /// Adds to a refusal how to open the targets that stay closed, if there are any.
    fn with_way_out(&self, error: BackupError) -> BackupError {
        let BackupError::Refused(why) = &error else { return error };
        let closed = || self.targets.values().filter(|target| target.stays_closed());
        let names = Vec::from_iter(closed().map(|target| target.bucket.name.as_str())).join(", ");
        if names.is_empty() {
            return error;
        }
        let can_abort = closed().all(|target| target.mode == Mode::Fill);
        let abort = if can_abort { ", or run `cartwheel restore --abort`" } else { "" };
        BackupError::Refused(format!(
            "{why}. Finish each bucket that is still closed ({names}) with --bucket{abort}"
        ))
    }

    /// Continues the interrupted restore that has closed some of the targets, if there is one. The
    /// buckets that it has completed and opened are left alone, because clients use them again.
    async fn resume(&mut self) -> Result<(), BackupError> {
        let Self { client, dir, timeout, .. } = *self;
        let began_in = self.targets.values().filter_map(|target| target.began_in).min();
        let Some(began_in) = began_in else { return Ok(()) };

        for (old, mut target) in mem::take(&mut self.targets) {
            let name = target.bucket.name.as_str();
            if target.began_in.is_some() {
                if decided(client, name, target.restore, timeout).await? == Some(Outcome::Aborted) {
                    return Err(unfinished(name));
                }
            } else {
                let earlier = id_of(dir, &old, target.mode, began_in);
                match decided(client, name, earlier, timeout).await? {
                    Some(Outcome::Committed) => continue,
                    Some(Outcome::Aborted | Outcome::Merge) => {}
                    // The same id lets a further repeat find this bucket's outcome.
                    None => target.restore = earlier,
                }
            }
            self.targets.insert(old, target);
        }
        Ok(())
    }

    /// Returns the cluster's buckets into which the backup is merged.
    pub fn merged_buckets(&self) -> Vec<String> {
        self.merges().map(|target| target.bucket.name.to_string()).collect()
    }

    /// Closes the buckets. A new one is created closed, and without a period, so that no restored
    /// key expires.
    ///
    /// # Errors
    /// [`BackupError::Refused`] if a client has written to one that must be empty since the plan
    /// was made, or another restore has taken one. Those that this call closed are then open again,
    /// but one that it created stays closed, or clients would take it for an empty one.
    pub async fn close(&mut self) -> Result<(), BackupError> {
        let Self { client, timeout, .. } = *self;
        let directory = client.refresh().await.map_err(unreachable)?;
        for target in self.targets.values_mut() {
            target.is_created = directory.layout().bucket(&target.bucket.name).is_none();
        }

        let closing = || self.targets.values().filter(|target| target.began_in.is_none());
        let new = closing().map(|target| Bucket { expire_after_s: None, ..target.bucket.clone() });
        let new: Vec<_> = new.collect();
        let restores: Vec<_> = closing().map(Target::name_and_id).collect();
        layout::change(client, Step::Close(&new), &restores, timeout).await?;

        match self.check_closed().await {
            Ok(cancelled) => self.cancelled = cancelled,
            Err(error) => {
                let failed = |why| BackupError::Cluster(format!("{error}; {why}"));
                self.reopen().await.map_err(failed)?;
                return Err(self.with_way_out(error));
            }
        }

        for Target { bucket, restore, mode, .. } in self.targets.values() {
            let name = bucket.name.as_str();
            let outcome = match mode {
                Mode::Fill => decided(client, name, *restore, timeout).await?,
                Mode::Merge => {
                    Some(decide(client, name, *restore, None, Outcome::Merge, timeout).await?)
                }
            };
            if outcome == Some(Outcome::Aborted) {
                return Err(BackupError::Cluster(interfered(name).to_string()));
            }
        }
        Ok(())
    }

    /// Like [`Self::check_existing`], but first checks that this restore has all the buckets.
    async fn check_closed(&self) -> Result<Cancelled, BackupError> {
        let directory = self.client.refresh().await.map_err(unreachable)?;
        self.targets.values().try_for_each(|target| target.check_closed(&directory))?;
        self.check_existing().await
    }

    /// Aborts the restore of the open buckets that [`Self::close`] has closed. They cannot simply
    /// be opened, because an overlapping repeat of this restore may be filling them.
    async fn reopen(&self) -> Result<(), BackupError> {
        let Self { client, timeout, .. } = *self;
        let closed = || self.targets.values().filter(|target| !target.stays_closed());

        // A merge that can be aborted has written nothing, so its bucket opens without every node.
        let mut unwritten = Vec::new();
        for target in closed().filter(|target| target.mode == Mode::Merge) {
            let (name, restore) = target.name_and_id();
            let outcome = decide(client, name.as_str(), restore, None, Outcome::Aborted, timeout);
            if outcome.await? == Outcome::Aborted {
                unwritten.push((name, restore));
            }
        }
        layout::change(client, Step::Open, &unwritten, timeout).await?;

        let directory = client.refresh().await.map_err(unreachable)?;
        let mut restores = directory.restores();
        restores.retain(|restore| closed().any(|target| target.name_and_id() == *restore));
        abort_restores(client, &directory, restores, timeout).await?;
        Ok(())
    }

    /// Writes all records at a strict quorum, and returns their number. `on_progress` is called for
    /// each partition.
    ///
    /// # Errors
    /// [`BackupError`]. The restore can then be repeated or, unless it merges, aborted.
    pub async fn write(&self, mut on_progress: impl FnMut(Progress)) -> Result<u64, BackupError> {
        let manifest = self.dir.manifest();
        let mut at = Progress { of: manifest.origin.partitions, ..Progress::default() };
        let mut writer = Writer::new(self.client);
        for part in &manifest.parts {
            for record in self.dir.read(part)? {
                let (place, object) = record?;
                if place.partition.0 != at.partitions {
                    at.partitions = place.partition.0;
                    on_progress(at);
                }
                if let Some(write) = self.write_of(&place.key, &object) {
                    at.records += 1;
                    writer.push(write).await?;
                }
            }
            at.bytes += part.bytes;
        }
        writer.finish().await?;
        Ok(at.records)
    }

    /// Commits the restore of each bucket, so that an abort opens it with all its records.
    ///
    /// # Errors
    /// [`BackupError::Refused`] if the restore was aborted.
    pub async fn commit(self) -> Result<Committed<'a>, BackupError> {
        let Self { client, timeout, .. } = self;
        let directory = client.refresh().await.map_err(unreachable)?;
        for target @ Target { bucket, restore, mode, .. } in self.targets.values() {
            target.check_closed(&directory)?;
            let name = bucket.name.as_str();
            let expected = (*mode == Mode::Merge).then_some(Outcome::Merge);
            let outcome = decide(client, name, *restore, expected, Outcome::Committed, timeout);
            if outcome.await? != Outcome::Committed {
                return Err(interfered(name));
            }
        }
        let restores = self.targets.values().map(Target::name_and_id).collect();
        Ok(Committed { client, restores, timeout })
    }

    /// Returns the write that restores one record of the backup, unless it has nothing to restore.
    fn write_of(&self, key: &Key, object: &Object) -> Option<Write> {
        let target = self.targets.get(key.bucket.as_str())?;
        if is_tombstone(object) {
            return None;
        }
        let cancelled = self.cancelled.get(&target.key(key));
        let object = avoiding(object, cancelled.map_or(&[], Vec::as_slice));
        Some(Write {
            bucket: target.bucket.name.to_string(),
            restore: target.restore,
            key: key.name.clone(),
            object: renamed(&object, incarnation(target.restore)),
        })
    }

    fn merges(&self) -> impl Iterator<Item = &Target> {
        self.targets.values().filter(|target| target.mode == Mode::Merge)
    }

    /// Returns the target that is the cluster's bucket `name`.
    fn target_named(&self, name: &str) -> Option<&Target> {
        self.targets.values().find(|target| target.bucket.name.as_str() == name)
    }

    /// Reads the records of the target buckets, and refuses those that the mode forbids.
    async fn check_existing(&self) -> Result<Cancelled, BackupError> {
        let cancelled = RefCell::new(Cancelled::new());
        let check = async |records: Merged| {
            for (place, object) in records {
                let Some(target) = self.target_named(place.key.bucket.as_str()) else { continue };
                target.check_record(&place.key, &object)?;
                if !object.cancelled().is_empty() {
                    let ids = object.cancelled().to_vec();
                    cancelled.borrow_mut().insert(target.key(&place.key), ids);
                }
            }
            Ok(())
        };
        let directory = self.client.refresh().await.map_err(unreachable)?;
        let buckets = self.targets.values().map(|target| target.bucket.clone());
        let known: Vec<_> =
            buckets.filter(|of| directory.bucket(of.name.as_str()).is_some()).collect();
        scan(self.client, &known, self.timeout, check).await?;
        Ok(cancelled.into_inner())
    }
}

impl Target {
    fn name_and_id(&self) -> (BucketName, RestoreId) {
        (self.bucket.name.clone(), self.restore)
    }

    /// Returns whether a refusal leaves the bucket closed, because it was not open before.
    fn stays_closed(&self) -> bool {
        self.began_in.is_some() || self.is_created
    }

    /// Checks that the bucket is closed for this restore, also after a change in progress.
    fn check_closed(&self, directory: &Directory) -> Result<(), BackupError> {
        let name = &self.bucket.name;
        let mut states = directory.view.layouts().map(|layout| layout.bucket(name)?.restore);
        if states.any(|state| state != Some(self.restore)) {
            return Err(interfered(name.as_str()));
        }
        Ok(())
    }

    /// Refuses a record with an entry that the restore did not write itself, unless it merges.
    fn check_record(&self, key: &Key, object: &Object) -> Result<(), BackupError> {
        let own = incarnation(self.restore);
        let has_foreign = object.entries().iter().any(|(dot, _)| dot.actor.incarnation != own);
        if self.mode == Mode::Fill && has_foreign {
            return Err(not_empty(&self.bucket, key));
        }
        Ok(())
    }

    /// Returns the key of the same name in this bucket.
    fn key(&self, key: &Key) -> TargetKey {
        (self.bucket.name.to_string(), key.name.clone())
    }
}

impl Committed<'_> {
    /// Opens the buckets, and returns their names.
    ///
    /// # Errors
    /// [`BackupError`] if the layout cannot be changed. A repeat or an abort then finishes the
    /// restore.
    pub async fn open(self) -> Result<Vec<String>, BackupError> {
        layout::change(self.client, Step::Open, &self.restores, self.timeout).await?;
        let names = self.restores.iter().map(|(name, _)| name.to_string());
        Ok(Vec::from_iter(names.collect::<BTreeSet<_>>()))
    }
}

/// Aborts every unfinished restore of a bucket: deletes the records that it wrote, unless it has
/// committed, and opens the bucket. The bucket of a merge that is being written stays as it is, and
/// closed. Returns the outcomes by bucket. `timeout` is the timeout of each request.
///
/// # Errors
/// [`BackupError::Refused`] if a node does not answer. The call can be repeated after any error.
pub async fn abort(
    client: &Client,
    timeout: Duration,
) -> Result<BTreeMap<String, Outcome>, BackupError> {
    let directory = layout::settled(client, timeout).await?;
    abort_restores(client, &directory, directory.restores(), timeout).await
}

/// Aborts some of the restores that `directory` lists.
async fn abort_restores(
    client: &Client,
    directory: &Directory,
    mut restores: Vec<(BucketName, RestoreId)>,
    timeout: Duration,
) -> Result<BTreeMap<String, Outcome>, BackupError> {
    let mut outcomes = BTreeMap::new();
    for (name, restore) in &restores {
        let outcome = decide(client, name.as_str(), *restore, None, Outcome::Aborted, timeout);
        outcomes.insert(name.to_string(), outcome.await?);
    }

    // The fence comes before the deletion, so that a restore that still runs cannot write behind
    // it.
    let mut aborted = restores.clone();
    aborted.retain(|(name, _)| outcomes[name.as_str()] == Outcome::Aborted);
    layout::change(client, Step::Fence, &aborted, timeout).await?;

    let buckets: Vec<_> =
        aborted.iter().filter_map(|(name, _)| directory.bucket(name.as_str())).cloned().collect();
    let delete = async |records: Merged| {
        let mut writer = Writer::new(client);
        for (place, stored) in records {
            let bucket = place.key.bucket.to_string();
            if let Some(restore) = directory.restore_of(&bucket).map(abort_id)
                && let Some(object) = tombstone(&stored, incarnation(restore))
            {
                writer.push(Write { bucket, restore, key: place.key.name, object }).await?;
            }
        }
        writer.finish().await
    };
    scan(client, &buckets, timeout, delete).await?;

    restores.retain(|(name, _)| outcomes[name.as_str()] != Outcome::Merge);
    layout::change(client, Step::Open, &restores, timeout).await?;
    Ok(outcomes)
}

/// Returns the buckets of which the backup has a record to restore, each with the size of its
/// longest request.
fn longest_requests(dir: &BackupDir) -> Result<BTreeMap<String, usize>, BackupError> {
    let mut longest = BTreeMap::new();
    for part in &dir.manifest().parts {
        for record in dir.read(part)? {
            let (place, object) = record?;
            if !is_tombstone(&object) {
                let bytes = longest.entry(place.key.bucket.to_string()).or_insert(0);
                *bytes = request_bytes(&object).max(*bytes);
            }
        }
    }
    Ok(longest)
}

fn is_tombstone(object: &Object) -> bool {
    object.entries().is_empty() && object.cancelled().is_empty()
}

/// Refuses a cluster in which a member cannot take a request of `bytes` (rule U1). That record
/// would otherwise keep its bucket closed.
async fn check_request_size(
    client: &Client,
    directory: &Directory,
    bytes: usize,
    timeout: Duration,
) -> Result<(), BackupError> {
    for member in &directory.members {
        let limit = async |connection: &Connection| Ok(connection.max_restore_bytes());
        let limit = client.call_at(&member.address, Some(member.id), timeout, limit).await;
        let limit = limit.map_err(unreachable)?;
        if bytes > limit {
            return Err(BackupError::Refused(format!(
                "the backup has a record of about {bytes} bytes, and the release that {} runs \
                 takes at most {limit}; upgrade the nodes first",
                member.name
            )));
        }
    }
    Ok(())
}

fn saved_bucket<'a>(dir: &'a BackupDir, name: &str) -> Result<&'a Bucket, BackupError> {
    let buckets = &dir.manifest().buckets;
    buckets.iter().find(|bucket| bucket.name.as_str() == name).ok_or_else(|| {
        let names: Vec<&str> = buckets.iter().map(|bucket| bucket.name.as_str()).collect();
        let names = names.join(", ");
        BackupError::Refused(format!("the backup has no bucket {name}; it has {names}"))
    })
}

/// Refuses carts with last-write-wins, whether the cluster or the backup has them.
fn check_conflict(known: Option<&Bucket>, saved: &Bucket) -> Result<(), BackupError> {
    let why = if saved.loses_additions() {
        let remedy = "only its other buckets can be restored, each with --bucket";
        format!("the backup has carts with last-write-wins, which loses additions; {remedy}")
    } else if let Some(Bucket { name, .. }) = known.filter(|known| known.loses_additions()) {
        format!("bucket {name} loses additions, because it has last-write-wins; {ANOTHER_NAME}")
    } else {
        return Ok(());
    };
    Err(BackupError::Refused(why))
}

/// Checks that the cluster can take the backup's bucket `old` with the definition `bucket`.
fn target(
    dir: &BackupDir,
    directory: &Directory,
    old: &str,
    bucket: Bucket,
    mode: Mode,
) -> Result<Target, BackupError> {
    let name = bucket.name.as_str();
    if name == SYSTEM_BUCKET {
        let why = format!("bucket {SYSTEM_BUCKET} is reserved");
        return Err(BackupError::Refused(format!("{why}; {ANOTHER_NAME}")));
    }
    if directory.layout().bucket(&bucket.name).is_some_and(Bucket::is_deleted) {
        let why = format!("bucket {name} was deleted, and its name cannot be reused");
        return Err(BackupError::Refused(format!("{why}; {ANOTHER_NAME}")));
    }
    check_conflict(directory.bucket(name), &bucket)?;
    bucket.check().map_err(|why| BackupError::Refused(format!("bucket {name}: {why}")))?;
    check_size(directory, &bucket)?;
    check_no_period(directory, &bucket.name)?;

    // An interrupted restore resumes in its original mode, which only its id records.
    if let Some(restore) = directory.restore_of(name) {
        let starts = (0..directory.layout().number()).rev();
        let mut starts = starts.flat_map(|layout| [(Mode::Fill, layout), (Mode::Merge, layout)]);
        let start = starts.find(|&(mode, layout)| id_of(dir, old, mode, layout) == restore);
        let (mode, layout) = start.ok_or_else(|| unfinished(name))?;
        return Ok(Target { bucket, restore, mode, began_in: Some(layout), is_created: false });
    }

    if directory.bucket(name).is_some_and(|known| !is_compatible(known, &bucket)) {
        let why = format!(
            "bucket {name} already exists with another kind, conflict rule, N or strict quorum"
        );
        return Err(BackupError::Refused(format!("{why}; {ANOTHER_NAME}")));
    }
    let mode = if is_mergeable(&bucket) { mode } else { Mode::Fill };
    let restore = id_of(dir, old, mode, directory.layout().number());
    Ok(Target { bucket, restore, mode, began_in: None, is_created: false })
}

/// Returns the id of a restore of the backup's bucket `old` that begins in this layout.
fn id_of(dir: &BackupDir, old: &str, mode: Mode, layout: u64) -> RestoreId {
    let suffix = if mode == Mode::Merge { " merge" } else { "" };
    restore_id(&format!("{} {old}{suffix}", dir.manifest().id), layout)
}

/// Returns whether the definitions differ only in what `bucket set` can change. An existing bucket
/// keeps its own values of those.
fn is_compatible(known: &Bucket, saved: &Bucket) -> bool {
    let Bucket { r, w, spread, expire_after_s, .. } = *known;
    *known == Bucket { r, w, spread, expire_after_s, ..saved.clone() }
}

/// Refuses an existing bucket that has a period, or is about to get one. Restored keys keep their
/// timestamps, so the old ones would expire as soon as it opens.
fn check_no_period(directory: &Directory, name: &BucketName) -> Result<(), BackupError> {
    let mut definitions = directory.view.layouts().filter_map(|layout| layout.bucket(name));
    if !definitions.any(|known| known.expire_after_s.is_some() && !known.is_deleted()) {
        return Ok(());
    }
    Err(BackupError::Refused(format!(
        "bucket {name} has a period, so restored keys that are older would be removed at once; \
         first run `cartwheel bucket set {name} --expire-after never`, or {ANOTHER_NAME}"
    )))
}

/// Refuses a bucket whose writes need more nodes or zones than the cluster has: each write would
/// wait for them.
fn check_size(directory: &Directory, bucket: &Bucket) -> Result<(), BackupError> {
    let known = directory.bucket(bucket.name.as_str());
    let needed = known.map_or(bucket.w, |known| known.w).max(bucket.strict_w);
    let zones = directory.layout().zones();
    let (count, what, hint) = match known.unwrap_or(bucket).spread {
        Spread::Zone => {
            (zones.len(), "zones", "add zones, or create or set the bucket with --spread node")
        }
        Spread::Node => (directory.members.len(), "nodes", "let more nodes join first"),
    };
    if count >= usize::from(needed) {
        return Ok(());
    }
    let why = format!("bucket {} needs {needed} {what} for a write", bucket.name);
    Err(BackupError::Refused(format!("{why}, and the cluster has {count}; {hint}")))
}

/// Returns whether a merge keeps both sides' writes. Otherwise the later timestamp or the higher
/// ballot wins, which may be the backup's.
fn is_mergeable(bucket: &Bucket) -> bool {
    bucket.conflict == Conflict::Siblings && !bucket.is_atomic
}

fn not_empty(bucket: &Bucket, key: &Key) -> BackupError {
    let advice = if is_mergeable(bucket) {
        "add the backup to its contents with --merge, or"
    } else {
        "a merge would lose writes in an atomic or last-write-wins bucket, so"
    };
    let why = format!("bucket {} is not empty: it contains {key}", bucket.name);
    BackupError::Refused(format!("{why}; {advice} {ANOTHER_NAME}"))
}

fn unfinished(bucket: &str) -> BackupError {
    BackupError::Refused(format!(
        "bucket {bucket} is closed by another restore or abort that has not finished; repeat that \
         command, or run `cartwheel restore --abort` unless it was a merge"
    ))
}

fn interfered(bucket: &str) -> BackupError {
    BackupError::Refused(format!("another restore or an abort has taken over bucket {bucket}"))
}

fn unreachable(error: Error) -> BackupError {
    BackupError::Cluster(error.to_string())
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, sync::Arc};

    use cartwheel_client::service::Directory;
    use cartwheel_protocol::{
        bucket::{Bucket, Conflict, Spread},
        id::{ClusterId, NodeId, Zone},
        key::Partitions,
        ring::{Command, Layout, Member},
        view::View,
    };

    use super::{check_conflict, check_size, is_compatible};
    use crate::samples::buckets;

    /// Checks a cluster with a node in each of these zones. Returns why it is too small.
    fn refusal(zones: &[&str], known: Option<&Bucket>, bucket: &Bucket) -> String {
        let member = |(node, zone): (u64, &&str)| Member {
            id: NodeId(node),
            name: format!("n{node}").into(),
            address: format!("n{node}:1").into(),
            zone: Zone((*zone).into()),
            weight: 1,
        };
        let members = (1..).zip(zones).map(member);
        let layout = Layout::form(members, Partitions::DEFAULT, [buckets()[1].clone()]);
        let creates = Vec::from_iter(known.cloned().map(Command::BucketCreate));
        let layout = layout.and_then(|layout| layout.step(&creates, true)).expect("a layout");
        let view = View::new(Arc::new(layout));
        let directory = Directory::new(ClusterId(1), &view, &BTreeMap::new());
        check_size(&directory, bucket).err().map_or_else(String::new, |why| why.to_string())
    }

    #[test]
    fn a_cluster_that_is_too_small_for_a_write_is_refused_at_once() {
        let bucket = Bucket { w: 3, strict_w: 2, ..buckets()[0].clone() };
        let said = refusal(&["z1", "z1"], None, &bucket);
        assert!(said.contains("needs 3 nodes") && said.contains("has 2"), "{said}");
        assert_eq!(refusal(&["z1", "z1", "z1"], None, &bucket), "");
        let known = Bucket { w: 1, ..bucket.clone() };
        assert_eq!(refusal(&["z1", "z1"], Some(&known), &bucket), "", "its own w counts");
        assert!(refusal(&["z1"], Some(&known), &bucket).contains("needs 2 nodes"));
        let zoned = Bucket { spread: Spread::Zone, ..bucket };
        assert!(refusal(&["z1", "z2", "z1"], None, &zoned).contains("needs 3 zones"));
    }

    #[test]
    fn only_carts_with_last_write_wins_are_refused() {
        let [carts, registers] =
            [0, 1].map(|at| Bucket { conflict: Conflict::LastWriteWins, ..buckets()[at].clone() });
        assert!(check_conflict(None, &carts).is_err());
        assert!(check_conflict(Some(&carts), &buckets()[0]).is_err());
        assert!(check_conflict(Some(&registers), &registers).is_ok());
    }

    #[test]
    fn existing_bucket_keeps_its_own_spread() {
        let plain = buckets()[0].clone();
        let zoned = Bucket { spread: Spread::Zone, ..plain.clone() };
        assert!(is_compatible(&plain, &zoned) && is_compatible(&zoned, &plain));
        let expire_after_s = std::num::NonZeroU32::new(60);
        assert!(is_compatible(&plain, &Bucket { expire_after_s, ..plain.clone() }));
        assert!(!is_compatible(&plain, &Bucket { n: 5, ..plain.clone() }));
        assert_eq!(refusal(&["z1"; 3], Some(&plain), &zoned), "");
        assert!(refusal(&["z1"; 3], Some(&zoned), &plain).contains("needs 2 zones"));
    }
}
