//! Concurrent writes of restored objects, bounded in number and bytes.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use cartwheel_client::{Client, Error, Options};
use cartwheel_protocol::{bucket::RestoreId, id::AddId, object::Object, request::Refusal};
use futures::{FutureExt, StreamExt, future::LocalBoxFuture, stream::FuturesUnordered};

use super::layout::{MAX_LAYOUT_LAG, POLL_EVERY};
use crate::{
    error::BackupError,
    rename::{above, size},
};

/// The maximum number of writes in flight.
const MAX_IN_FLIGHT: usize = 64;
/// The approximate maximum of bytes in flight; one write is always allowed.
const MAX_IN_FLIGHT_BYTES: usize = 16 << 20;
/// How long one write is retried, at one node after the other.
const WRITE_TIMEOUT: Duration = Duration::from_secs(300);
/// How often a write that is being retried checks that its restore still has the bucket.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// An object, and where it goes.
pub(super) struct Write {
    pub(super) bucket: String,
    /// The restore for which the bucket is closed, or `None` if it is open.
    pub(super) restore: Option<RestoreId>,
    pub(super) key: Arc<[u8]>,
    pub(super) object: Object,
}

/// The writes in flight.
pub(super) struct Writer<'a> {
    client: &'a Client,
    in_flight: FuturesUnordered<LocalBoxFuture<'a, Result<Done, BackupError>>>,
    bytes: usize,
    /// The highest reap floor that a node has reported.
    floor: Option<AddId>,
}

/// The size of a finished write, and the reap floor that it had to exceed.
struct Done {
    bytes: usize,
    floor: Option<AddId>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(client: &'a Client) -> Self {
        Self { client, in_flight: FuturesUnordered::new(), bytes: 0, floor: None }
    }

    /// Starts a write as soon as there is room. An error is that of an earlier write.
    pub(super) async fn push(&mut self, write: Write) -> Result<(), BackupError> {
        let bytes = 1_024 + size(&write.object);
        while self.in_flight.len() >= MAX_IN_FLIGHT || self.bytes + bytes > MAX_IN_FLIGHT_BYTES {
            let Some(done) = self.in_flight.next().await.transpose()? else { break };
            self.bytes -= done.bytes;
            self.floor = self.floor.max(done.floor);
        }
        self.bytes += bytes;
        let floor = self.floor.filter(|_| write.restore.is_none());
        let sent = send(self.client, write, floor);
        self.in_flight.push(async move { Ok(Done { bytes, floor: sent.await? }) }.boxed_local());
        Ok(())
    }

    /// Waits until every write is acknowledged.
    pub(super) async fn finish(mut self) -> Result<(), BackupError> {
        while self.in_flight.next().await.transpose()?.is_some() {}
        Ok(())
    }
}

/// Sends a write with its additions above `floor`. Returns the highest floor that it knows of.
async fn send(
    client: &Client,
    Write { bucket, restore, key, object }: Write,
    mut floor: Option<AddId>,
) -> Result<Option<AddId>, BackupError> {
    let options = Options::bucket(&bucket).with_timeout(WRITE_TIMEOUT);
    let began = Instant::now();
    loop {
        let object = floor.map_or_else(|| object.clone(), |floor| above(&object, floor));
        let written = tokio::select! {
            biased;
            written = client.restore(&key, restore, object, &options) => written,
            () = taken_over(client, &bucket, restore), if restore.is_some() => {
                return Err(super::interfered(&bucket));
            }
        };
        match written {
            Ok(_) => return Ok(floor),
            // This refusal is definite, so the dots are still unused.
            Err(error) if error.floor() > floor => floor = error.floor(),
            // The node has not heard of the bucket yet.
            Err(Error::Refused(Refusal::UnknownBucket)) if began.elapsed() < MAX_LAYOUT_LAG => {
                tokio::time::sleep(POLL_EVERY).await;
            }
            Err(Error::Refused(Refusal::Overloaded)) if began.elapsed() < WRITE_TIMEOUT => {
                tokio::time::sleep(POLL_EVERY).await;
            }
            Err(Error::Refused(Refusal::OtherRestore)) => return Err(super::interfered(&bucket)),
            Err(error) => {
                let why = format!("{bucket}/{} was not written: {error}", key.escape_ascii());
                return Err(BackupError::Cluster(why));
            }
        }
    }
}

/// Returns once `bucket` is no longer closed for `restore`. The client would go on retrying the
/// refused write, because a node whose layout lags refuses it in the same way.
async fn taken_over(client: &Client, bucket: &str, restore: Option<RestoreId>) {
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        if client.refresh().await.is_ok_and(|directory| directory.restore_of(bucket) != restore) {
            return;
        }
    }
}
