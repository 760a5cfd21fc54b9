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
    membership::conditional_id,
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

/// The number of buckets that are changed at a time. A node limits its staged changes, and drops
/// those that have waited for `Staged::TOO_OLD` layouts.
const BATCH_BUCKETS: usize = 32;

/// A change of a bucket's state, on behalf of one restore.
#[derive(Clone, Copy)]
pub(super) enum Step<'a> {
    /// Closes an open bucket. One of these buckets that does not exist is created closed.
    Close(&'a [Bucket]),
    /// Closes it for the restore's abort, which fences off the restore and its delayed writes.
    Fence,
    /// Opens it after the restore or its abort.
    Open,
}

impl Step<'_> {
    /// Returns the change that takes this step of `restore`, or `None` if the step is done or
    /// another restore has the bucket. The cluster discards the change if the bucket's state is no
    /// longer the one in `directory`.
    fn change(
        self,
        directory: &Directory,
        name: &BucketName,
        restore: RestoreId,
    ) -> Option<NewChange> {
        let Some(known) = directory.layout().bucket(name) else {
            let Self::Close(new) = self else { return None };
            let bucket = new.iter().find(|bucket| bucket.name == *name)?;
            let closed = Bucket { restore: Some(restore), ..bucket.clone() };
            return Some(NewChange::of(Command::BucketCreate(closed)));
        };

        let current = known.restore;
        let abort = abort_id(restore);
        let (applies, next) = match self {
            Self::Close(_) => (current.is_none(), Some(restore)),
            Self::Fence => (current == Some(restore) && restore != abort, Some(abort)),
            Self::Open => (current.map(abort_id) == Some(abort), None),
        };
        if !applies {
            return None;
        }
        let change = NewChange::of(Command::BucketRestore { name: name.clone(), restore: next });
        Some(NewChange { id: conditional_id(change.id, current), ..change })
    }
}

/// Takes `step` for each bucket in `restores` to which it applies, and returns when it applies to
/// none.
pub(super) async fn change(
    client: &Client,
    step: Step<'_>,
    restores: &[(BucketName, RestoreId)],
    timeout: Duration,
) -> Result<(), BackupError> {
    for batch in restores.chunks(BATCH_BUCKETS) {
        change_batch(client, step, batch, timeout).await?;
    }
    Ok(())
}

async fn change_batch(
    client: &Client,
    step: Step<'_>,
    restores: &[(BucketName, RestoreId)],
    timeout: Duration,
) -> Result<(), BackupError> {
    let pending = |directory: &Directory| -> Vec<NewChange> {
        restores.iter().filter_map(|(name, id)| step.change(directory, name, *id)).collect()
    };

    let directory = client.refresh().await.map_err(unreachable)?;
    let changes = pending(&directory);
    if changes.is_empty() {
        return wait_for_all(client, directory.layout().number(), timeout).await;
    }

    let staged = client.stage(changes.clone(), false, timeout).await.map_err(unreachable)?;
    staged.map_err(|why| BackupError::Refused(why.to_string()))?;

    let ended = poll(async || {
        let settled_in = settled_in(client, &changes, timeout).await;
        let now = client.refresh().await.ok()?;
        let is_settled = settled_in.is_some_and(|layout| now.layout().number() >= layout);
        (is_settled || pending(&now).is_empty()).then_some(now)
    });
    let directory = ended.await?;
    if !pending(&directory).is_empty() {
        let why = "the layout change was withdrawn, or undone by another restore or an abort";
        return Err(BackupError::Cluster(why.to_owned()));
    }

    wait_for_all(client, directory.layout().number(), timeout).await
}

/// Returns the number of a layout by which all `changes` were applied, withdrawn or discarded. A
/// node does not keep a change that was redundant, so it may know only some of them.
async fn settled_in(client: &Client, changes: &[NewChange], timeout: Duration) -> Option<u64> {
    let members = client.members(timeout).await.ok()?;
    let mut settled_in = None;
    for change in changes {
        match members.progress(change) {
            Progress::Done { layout } | Progress::GivenUp { layout } => settled_in = Some(layout),
            Progress::Unknown if members.fulfils(change) => {}
            Progress::Unknown
            | Progress::Staged(_)
            | Progress::UnderWay { .. }
            | Progress::Settled { .. }
            | Progress::Draining => return None,
        }
    }
    settled_in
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use cartwheel_protocol::{
        id::{ClusterId, NodeId, Zone},
        key::Partitions,
        ring::{Layout, Member},
        view::View,
    };

    use super::*;
    use crate::{rename::restore_id, samples::buckets};

    fn directory(bucket: Bucket) -> Directory {
        let zone = Zone("z1".into());
        let member =
            Member { id: NodeId(1), name: "n1".into(), address: "n1:1".into(), zone, weight: 1 };
        let layout = Layout::form([member], Partitions::DEFAULT, [bucket]).expect("a layout");
        Directory::new(ClusterId(1), &View::new(Arc::new(layout)), &BTreeMap::new())
    }

    #[test]
    fn one_command_creates_and_closes_a_new_bucket() {
        let new = buckets()[0].clone();
        let restore = restore_id("monday", 1);
        let without = directory(buckets()[1].clone());
        let change = Step::Close(&buckets()).change(&without, &new.name, restore);
        let closed = Command::BucketCreate(Bucket { restore: Some(restore), ..new });
        assert_eq!(change.expect("it is missing").change.command(), Some(&closed));
    }

    #[test]
    fn each_step_expects_the_state_that_it_has_seen() {
        let bucket = buckets()[0].clone();
        let restore = restore_id("monday", 1);
        for (step, state) in [
            (Step::Close(&[]), None),
            (Step::Fence, Some(restore)),
            (Step::Open, Some(restore)),
            (Step::Open, Some(abort_id(restore))),
        ] {
            let seen = directory(Bucket { restore: state, ..bucket.clone() });
            let change = step.change(&seen, &bucket.name, restore).expect("it applies");
            assert_eq!(change.id, conditional_id(change.id, state));
        }
    }
}
