//! The layout changes that close and open buckets.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use cartwheel_client::{
    Client,
    members::{Disposition, NewChange, Progress},
    service::Directory,
};
use cartwheel_protocol::{
    bucket::{Bucket, BucketName, RestoreId},
    ring::Command,
};

use super::unreachable;
use crate::{error::BackupError, rename::abort_id};

/// How long a layout change may take.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(600);
/// Nodes adopt a new layout within this time.
pub(super) const MAX_LAYOUT_LAG: Duration = Duration::from_secs(5);
/// The pause between two reads of the layout.
pub(super) const POLL_EVERY: Duration = Duration::from_millis(50);

/// The number of buckets that are changed at a time, with up to two commands each. A node limits
/// its staged changes, and drops those that have waited for `Staged::TOO_OLD` layouts.
const BATCH_BUCKETS: usize = 32;

/// A change of a bucket's state, on behalf of one restore.
#[derive(Clone, Copy)]
pub(super) enum Step {
    /// Closes an open bucket.
    Close,
    /// Closes it for the restore's abort, which fences off the restore and its delayed writes.
    Fence,
    /// Opens it after the restore or its abort.
    Open,
}

impl Step {
    /// Returns whether this step of `restore` applies to a bucket that is closed for `current`. It
    /// does not if it is done, or if another restore has the bucket.
    fn applies(self, restore: RestoreId, current: Option<RestoreId>) -> bool {
        match self {
            Self::Close => current.is_none(),
            Self::Fence => current == Some(restore) && restore != abort_id(restore),
            Self::Open => current.map(abort_id) == Some(abort_id(restore)),
        }
    }

    fn command(self, name: BucketName, restore: RestoreId) -> Command {
        let restore = match self {
            Self::Close => Some(restore),
            Self::Fence => Some(abort_id(restore)),
            Self::Open => None,
        };
        Command::BucketRestore { name, restore }
    }
}

/// Creates the buckets `new`, and takes `step` for each bucket in `restores` to which it applies.
/// Returns when it applies to none. The buckets are changed in batches, in the order of `restores`.
pub(super) async fn change(
    client: &Client,
    new: &[Bucket],
    step: Step,
    restores: &[(BucketName, RestoreId)],
    timeout: Duration,
) -> Result<(), BackupError> {
    for batch in restores.chunks(BATCH_BUCKETS) {
        let is_in_batch = |bucket: &&Bucket| batch.iter().any(|(name, _)| *name == bucket.name);
        let new = new.iter().filter(is_in_batch).cloned().collect();
        change_batch(client, new, step, batch, timeout).await?;
    }
    Ok(())
}

async fn change_batch(
    client: &Client,
    new: Vec<Bucket>,
    step: Step,
    restores: &[(BucketName, RestoreId)],
    timeout: Duration,
) -> Result<(), BackupError> {
    let pending = |directory: &Directory| -> Vec<Command> {
        let due = restores
            .iter()
            .filter(|(name, id)| step.applies(*id, directory.restore_of(name.as_str())));
        due.map(|(name, id)| step.command(name.clone(), *id)).collect()
    };

    let directory = client.refresh().await.map_err(unreachable)?;
    let sets = pending(&directory);
    if sets.is_empty() {
        return wait_for_all(client, directory.layout().number(), timeout).await;
    }

    let changes = new.into_iter().map(Command::BucketCreate).chain(sets);
    let changes: Vec<_> = changes.map(NewChange::of).collect();
    let staged = client.stage(changes.clone(), false, timeout).await.map_err(unreachable)?;
    staged.map_err(|why| BackupError::Refused(why.to_string()))?;

    let ended = poll(async || {
        let is_undone = is_any_undone(client, &changes, timeout).await;
        client.refresh().await.ok().filter(|now| is_undone || pending(now).is_empty())
    });
    let directory = ended.await?;
    if !pending(&directory).is_empty() {
        let why = "the layout change was withdrawn, or undone by another restore or an abort";
        return Err(BackupError::Cluster(why.to_owned()));
    }

    wait_for_all(client, directory.layout().number(), timeout).await
}

/// Returns whether one of `changes` is known to have been withdrawn, or reverted by a later one.
async fn is_any_undone(client: &Client, changes: &[NewChange], timeout: Duration) -> bool {
    let Ok(members) = client.members(timeout).await else { return false };
    changes.iter().any(|change| matches!(members.progress(change), Progress::GivenUp { .. }))
}

/// Like [`settled`], but returns the current layout if none has finished for `timeout`. The changes
/// of an interrupted restore follow each other quickly, whereas a join may take hours.
pub(super) async fn settled_or_slow(
    client: &Client,
    timeout: Duration,
) -> Result<Arc<Directory>, BackupError> {
    let mut before = client.refresh().await.map_err(unreachable)?;
    loop {
        if let Ok(settled) = tokio::time::timeout(timeout, settled(client, timeout)).await {
            return settled;
        }
        let now = client.refresh().await.map_err(unreachable)?;
        if now.layout().number() <= before.layout().number() {
            return Ok(now);
        }
        before = now;
    }
}

/// Returns the layout once no change is due or in progress: an interrupted restore may have staged
/// one that has yet to close its buckets.
pub(super) async fn settled(
    client: &Client,
    timeout: Duration,
) -> Result<Arc<Directory>, BackupError> {
    poll(async || {
        let staged = client.members(timeout).await.ok()?.staged;
        let is_due = staged.iter().any(|change| change.disposition == Disposition::Next);
        client.refresh().await.ok().filter(|directory| !is_due && directory.view.next().is_none())
    })
    .await
}

/// Repeats `check` until it returns a value. It may also return `None` because a node is briefly
/// unreachable.
async fn poll<T>(check: impl AsyncFn() -> Option<T>) -> Result<T, BackupError> {
    let began = Instant::now();
    while began.elapsed() < CHANGE_TIMEOUT {
        if let Some(value) = check().await {
            return Ok(value);
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
    let why = "the layout change is not progressing; see `cartwheel member list`";
    Err(BackupError::Cluster(why.to_owned()))
}

/// Waits until every node that answers goes by this layout, or a later one.
async fn wait_for_all(client: &Client, layout: u64, timeout: Duration) -> Result<(), BackupError> {
    let began = Instant::now();
    while began.elapsed() < MAX_LAYOUT_LAG {
        let reports = client.survey(timeout).await.map_err(unreachable)?;
        let mut views =
            reports.iter().filter_map(|report| report.members.as_ref().ok()?.view.as_ref());
        if views.all(|view| view.layout >= layout) {
            break;
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
    Ok(())
}
