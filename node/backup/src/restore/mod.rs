//! Restore of a backup (rules I5 and I6). It never overwrites a value.
//!
//! Records keep their keys, so their bucket must be new or empty. It is closed first: the layout
//! records which restore is filling it, nodes refuse all other requests, and reap rounds skip it.
//! Every record is merged in as a strict write, the restore commits, and the bucket is opened. An
//! interrupted restore can be repeated (it is idempotent), or aborted until it commits.
//!
//! A *merge* ([`Mode::Merge`]) takes the same steps in a bucket that has data. The restored dots
//! are concurrent with all others, so a key ends with the entries of both sides. A merge cannot be
//! aborted, because the backup's cancellations may already have removed additions of the bucket.

mod layout;
mod outcome;
mod writer;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    slice,
    sync::Arc,
    time::Duration,
};

use cartwheel_client::{Client, Error, SYSTEM_BUCKET, service::Directory};
use cartwheel_protocol::{
    bucket::{Bucket, BucketName, Conflict, RestoreId, Spread},
    id::AddId,
    key::Key,
    object::Object,
};

pub use self::outcome::Outcome;
use self::{
    layout::Step,
    outcome::{decide, is_aborted},
    writer::{Write, Writer},
};
use crate::{
    cluster::scan,
    dir::BackupDir,
    error::BackupError,
    merge::Merged,
    rename::{abort_id, avoiding, chunks, incarnation, restore_id, tombstone},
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
    merged: Vec<(BucketName, RestoreId)>,
    filled: Vec<(BucketName, RestoreId)>,
    timeout: Duration,
}

/// A bucket to close and fill.
struct Target {
    /// Its definition under the new name.
    bucket: Bucket,
    restore: RestoreId,
    mode: Mode,
    state: State,
}

/// The state of a target bucket before the restore.
#[derive(Clone, Copy, Eq, PartialEq)]
enum State {
    Missing,
    Open,
    /// An interrupted restore of the same backup has closed it.
    Closed,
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
        let with_records = buckets_with_records(dir)?;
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
            if with_records.contains(old) || directory.bucket(new).is_none_or(Bucket::is_closed) {
                targets.insert(old.clone(), target(dir, &directory, old, bucket, mode)?);
            }
        }

        // The outcome is decided in the reserved bucket, without which no bucket would open again.
        if let Some(system) = directory.bucket(SYSTEM_BUCKET) {
            check_size(&directory, system)?;
            // A restore needs every node. This finds an absent one even if all targets are new.
            scan(client, slice::from_ref(system), timeout, async |_| Ok(())).await?;
        }

        for Target { bucket, restore, state, .. } in targets.values() {
            if *state == State::Closed
                && is_aborted(client, bucket.name.as_str(), *restore, timeout).await?
            {
                return Err(unfinished(bucket.name.as_str()));
            }
        }

        let plan = Self { client, dir, timeout, targets, cancelled: Cancelled::new() };
        let is_resumed = plan.targets.values().any(|target| target.state == State::Closed);
        match plan.check_existing().await {
            Ok(_) => Ok(plan),
            Err(BackupError::Refused(why)) if is_resumed => Err(BackupError::Refused(format!(
                "{why}. If this restore was interrupted while it opened its buckets, run \
                 `cartwheel restore --abort` instead, which opens the rest and keeps their \
                 records. Otherwise, finish each closed bucket with --bucket"
            ))),
            Err(error) => Err(error),
        }
    }

    /// Returns the cluster's buckets into which the backup is merged.
    pub fn merged_buckets(&self) -> Vec<String> {
        self.merges().map(|target| target.bucket.name.to_string()).collect()
    }

    /// Creates and closes the buckets. A new bucket has no period, so that no restored key expires.
    ///
    /// # Errors
    /// [`BackupError::Refused`] if one must be empty, and a client has written to it since the plan
    /// was made. The buckets are then opened again.
    pub async fn close(&mut self) -> Result<(), BackupError> {
        // An abort learns of a restore from the layout, so this decision always precedes it.
        for Target { bucket, restore, .. } in self.merges() {
            let decided =
                decide(self.client, bucket.name.as_str(), *restore, Outcome::Merge, self.timeout);
            if decided.await? != Outcome::Merge {
                return Err(interfered(bucket.name.as_str()));
            }
        }
        let new = self.targets.values().filter(|target| target.state == State::Missing);
        let new: Vec<_> =
            new.map(|target| Bucket { expire_after_s: None, ..target.bucket.clone() }).collect();
        let closing = self.targets.values().filter(|target| target.state != State::Closed);
        // Buckets that must be empty come first. A write to one would keep an interrupted restore
        // from being repeated, and only a repeat opens a merged bucket.
        let mut closing: Vec<_> = closing.collect();
        closing.sort_by_key(|target| target.mode == Mode::Merge);
        let mut restores: Vec<_> = closing
            .into_iter()
            .map(|target| (target.bucket.name.clone(), target.restore))
            .collect();
        layout::change(self.client, &new, Step::Close, &restores, self.timeout).await?;
        match self.check_existing().await {
            Ok(cancelled) => self.cancelled = cancelled,
            Err(error) => {
                restores.reverse();
                layout::change(self.client, &[], Step::Open, &restores, self.timeout).await?;
                return Err(error);
            }
        }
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
                let writes = self.writes(&place.key, &object);
                at.records += u64::from(!writes.is_empty());
                for write in writes {
                    writer.push(write).await?;
                }
            }
            at.bytes += part.bytes;
        }
        writer.finish().await?;
        Ok(at.records)
    }

    /// Commits the restore of each bucket, so that no abort deletes its records.
    ///
    /// # Errors
    /// [`BackupError::Refused`] if the restore was aborted.
    pub async fn commit(self) -> Result<Committed<'a>, BackupError> {
        let Self { client, timeout, .. } = self;
        let directory = client.refresh().await.map_err(unreachable)?;
        let mut merged = Vec::new();
        let mut filled = Vec::new();
        for Target { bucket: Bucket { name, .. }, restore, .. } in self.targets.into_values() {
            let mut states = directory.view.layouts().map(|layout| layout.bucket(&name)?.restore);
            if states.any(|state| state != Some(restore)) {
                return Err(interfered(name.as_str()));
            }
            match decide(client, name.as_str(), restore, Outcome::Committed, timeout).await? {
                Outcome::Merge => merged.push((name, restore)),
                Outcome::Committed => filled.push((name, restore)),
                Outcome::Aborted => return Err(interfered(name.as_str())),
            }
        }
        Ok(Committed { client, merged, filled, timeout })
    }

    /// Returns the writes that restore one record of the backup.
    fn writes(&self, key: &Key, object: &Object) -> Vec<Write> {
        let Some(target) = self.targets.get(key.bucket.as_str()) else { return Vec::new() };
        let cancelled = self.cancelled.get(&target.key(key));
        let object = avoiding(object, cancelled.map_or(&[], Vec::as_slice));
        let write = |object| Write {
            bucket: target.bucket.name.to_string(),
            restore: target.restore,
            key: key.name.clone(),
            object,
        };
        chunks(&object, incarnation(target.restore)).into_iter().map(write).collect()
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
        // Only a repeat opens a merged bucket, and it is refused once a filled one is open.
        for restores in [&self.merged, &self.filled] {
            layout::change(self.client, &[], Step::Open, restores, self.timeout).await?;
        }
        let names = self.merged.iter().chain(&self.filled).map(|(name, _)| name.to_string());
        Ok(Vec::from_iter(names.collect::<BTreeSet<_>>()))
    }
}

/// Aborts every unfinished restore of a bucket: deletes the records that it wrote, unless it
/// has committed, and opens the bucket. The bucket of a merge stays as it is, and closed. Returns
/// the outcomes by bucket. `timeout` is the timeout of each request.
///
/// # Errors
/// [`BackupError::Refused`] if a node does not answer. The call can be repeated after any error.
pub async fn abort(
    client: &Client,
    timeout: Duration,
) -> Result<BTreeMap<String, Outcome>, BackupError> {
    let directory = layout::settled(client, timeout).await?;
    let mut outcomes = BTreeMap::new();
    for (name, restore) in directory.restores() {
        let outcome = decide(client, name.as_str(), restore, Outcome::Aborted, timeout).await?;
        outcomes.insert(name.to_string(), outcome);
    }

    // The fence comes before the deletion, so that a restore that still runs cannot write behind
    // it.
    let mut aborted = directory.restores();
    aborted.retain(|(name, _)| outcomes[name.as_str()] == Outcome::Aborted);
    layout::change(client, &[], Step::Fence, &aborted, timeout).await?;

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

    let mut ended = directory.restores();
    ended.retain(|(name, _)| outcomes[name.as_str()] != Outcome::Merge);
    layout::change(client, &[], Step::Open, &ended, timeout).await?;
    Ok(outcomes)
}

/// Returns the buckets of which the backup has a record to restore.
fn buckets_with_records(dir: &BackupDir) -> Result<BTreeSet<String>, BackupError> {
    let mut found = BTreeSet::new();
    for part in &dir.manifest().parts {
        for record in dir.read(part)? {
            let (place, object) = record?;
            let is_tombstone = object.entries().is_empty() && object.cancelled().is_empty();
            if !is_tombstone {
                found.insert(place.key.bucket.to_string());
            }
        }
    }
    Ok(found)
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

    let id_of = |mode, layout| {
        let suffix = if mode == Mode::Merge { " merge" } else { "" };
        restore_id(&format!("{} {old}{suffix}", dir.manifest().id), layout)
    };

    // An interrupted restore resumes in its original mode, which only its id records.
    if let Some(restore) = directory.restore_of(name) {
        let began_in =
            |mode: &Mode| (0..directory.layout().number()).any(|at| id_of(*mode, at) == restore);
        let mode = [Mode::Fill, Mode::Merge].into_iter().find(began_in);
        let mode = mode.ok_or_else(|| unfinished(name))?;
        return Ok(Target { bucket, restore, mode, state: State::Closed });
    }

    let state = match directory.bucket(name) {
        None => State::Missing,
        Some(known) if is_compatible(known, &bucket) => State::Open,
        Some(_) => {
            let why = format!(
                "bucket {name} already exists with another kind, conflict rule, N or strict quorum"
            );
            return Err(BackupError::Refused(format!("{why}; {ANOTHER_NAME}")));
        }
    };
    let mode = if is_mergeable(&bucket) { mode } else { Mode::Fill };
    Ok(Target { bucket, restore: id_of(mode, directory.layout().number()), mode, state })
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
