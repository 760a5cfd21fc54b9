//! Concurrent writes of restored objects, bounded in number and bytes.
//!
//! An object is always written whole. Replicas store and send whole records, so a restore in pieces
//! would take time and bytes that grow with the square of the object's size.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use cartwheel_client::{Client, Error, Options};
use cartwheel_protocol::{bucket::RestoreId, limits::MAX_KEY, object::Object, request::Refusal};
use futures::{FutureExt, StreamExt, future::LocalBoxFuture, stream::FuturesUnordered};

use super::layout::{MAX_LAYOUT_LAG, POLL_EVERY};
use crate::error::BackupError;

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
    /// The restore for which the bucket is closed.
    pub(super) restore: RestoreId,
    pub(super) key: Arc<[u8]>,
    pub(super) object: Object,
}

/// The writes in flight.
pub(super) struct Writer<'a> {
    client: &'a Client,
    /// Each write returns its size.
    in_flight: FuturesUnordered<LocalBoxFuture<'a, Result<usize, BackupError>>>,
    bytes: usize,
}

impl<'a> Writer<'a> {
    pub(super) fn new(client: &'a Client) -> Self {
        Self { client, in_flight: FuturesUnordered::new(), bytes: 0 }
    }

    /// Starts a write as soon as there is room. An error is that of an earlier write.
    pub(super) async fn push(&mut self, write: Write) -> Result<(), BackupError> {
        let bytes = request_bytes(&write.object);
        while self.in_flight.len() >= MAX_IN_FLIGHT || self.bytes + bytes > MAX_IN_FLIGHT_BYTES {
            let Some(done) = self.in_flight.next().await.transpose()? else { break };
            self.bytes -= done;
        }
        self.bytes += bytes;
        let sent = send(self.client, write);
        self.in_flight.push(async move { sent.await.map(|()| bytes) }.boxed_local());
        Ok(())
    }

    /// Waits until every write is acknowledged.
    pub(super) async fn finish(mut self) -> Result<(), BackupError> {
        while self.in_flight.next().await.transpose()?.is_some() {}
        Ok(())
    }
}

/// Returns an upper bound on the size of the request that writes `object`.
pub(super) fn request_bytes(object: &Object) -> usize {
    2 * MAX_KEY + object.size_hint()
}

/// Sends a write until it is acknowledged.
async fn send(client: &Client, write: Write) -> Result<(), BackupError> {
    let Write { bucket, restore, key, object } = write;
    let options = Options::bucket(&bucket).with_timeout(WRITE_TIMEOUT);
    let began = Instant::now();
    loop {
        let written = tokio::select! {
            biased;
            written = client.restore(&key, Some(restore), object.clone(), &options) => written,
            () = taken_over(client, &bucket, restore) => {
                return Err(super::interfered(&bucket));
            }
        };
        match written {
            Ok(_) => return Ok(()),
            // The node has not heard of the bucket yet.
            Err(Error::Refused(Refusal::UnknownBucket)) if began.elapsed() < MAX_LAYOUT_LAG => {
                tokio::time::sleep(POLL_EVERY).await;
            }
            Err(Error::Refused(why)) if why.is_overload() && began.elapsed() < WRITE_TIMEOUT => {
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
async fn taken_over(client: &Client, bucket: &str, restore: RestoreId) {
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        if client
            .refresh()
            .await
            .is_ok_and(|directory| directory.restore_of(bucket) != Some(restore))
        {
            return;
        }
    }
}
