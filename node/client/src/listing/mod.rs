//! Key listing that is complete or fails (rule G6).
//!
//! Each page is a quorum read of a range of partitions. This module makes the requests, one to
//! each node that owns a part of the range; [`tally`] decides which responses count.

#[cfg(test)]
mod model;
mod tally;

use std::{
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use cartwheel_protocol::{
    bucket::BucketName,
    key::{Key, RecordKey},
    request::Refusal,
    version::Dot,
};
use cartwheel_rpc::{
    copies::CopyError,
    listing::{ListPage, ListQuery, Position},
    members::Member,
    service::Directory,
};
use futures::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::time::sleep;

use self::tally::Tally;
pub use self::tally::{PageMismatch, check_page};
use crate::{admin::left, client::Client, connection::Connection, error::Error, values::Options};

/// The pause before a node that is busy, or in another view, is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// The limit up to which that pause doubles. A new view takes a while to reach a large cluster.
const MAX_RETRY_PAUSE: Duration = Duration::from_millis(250);

/// A listing of keys in progress; see [`Client::list`].
pub struct Listing<'a> {
    client: &'a Client,
    options: Options,
    prefix: Vec<u8>,
    /// The position at which the next page begins.
    from: Position,
    /// The partition at which the listing ends, exclusive.
    end: u32,
    /// The number of partitions that the next page asks for. It is twice what the last page
    /// covered, so that nodes do not read far ahead in a large bucket.
    window: u32,
}

/// A key in a listing.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Listed {
    /// The key.
    pub key: Vec<u8>,
    /// The record's version, or `None` if a replica is corrupt. Only a read can then tell whether
    /// the key exists.
    pub version: Option<RecordVersion>,
}

/// The version of a record. Two listings that show equal versions of a key saw the same contents.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct RecordVersion(Vec<Dot>);

/// The reason why one round of requests gave no page.
enum Incomplete {
    /// The node at this address is in a newer view than the client.
    NewerView(String),
    Failed(Error),
}

impl Client {
    /// Returns the number of partitions in the cluster. Partitions are numbered from 0.
    pub fn partitions(&self) -> u32 {
        self.directory().map_or(0, |directory| directory.partitions())
    }

    /// Returns the partition of `key` in `bucket`, or `None` if the bucket name is invalid. No
    /// request is made.
    pub fn partition_of(&self, bucket: &str, key: impl AsRef<[u8]>) -> Option<u32> {
        self.position_of(bucket, key.as_ref()).map(|position| position.partition)
    }

    /// Begins a listing of the keys with `prefix` in [`Options::bucket`], in the order of their
    /// hashes. Deleted registers and empty carts are left out. With TLS this requires an admin
    /// certificate.
    ///
    /// The listing shows every key that a strict read would find, also while the layout changes.
    /// Without [`Options::strict`] it also reads at least N − W + 1 owners, for the bucket's
    /// default W. It can miss a write that is still held as hints, and it is not a snapshot.
    /// [`Options::timeout`] applies to each page.
    pub fn list(&self, prefix: impl AsRef<[u8]>, options: &Options) -> Listing<'_> {
        let prefix = prefix.as_ref();
        Listing {
            client: self,
            options: options.clone(),
            prefix: prefix.to_vec(),
            from: Position::default(),
            end: self.partitions(),
            window: self.partitions(),
        }
    }

    fn position_of(&self, bucket: &str, key: &[u8]) -> Option<Position> {
        let key = Key::new(BucketName::new(bucket)?, key);
        let partition = self.directory()?.view.partitions().of(&key);
        Some(Position::of(&RecordKey { partition, key }))
    }
}

impl Listing<'_> {
    /// Restricts the listing to a range of partitions.
    #[must_use]
    pub fn partitions(mut self, partitions: Range<u32>) -> Self {
        self.from = self.from.max(Position::start_of(partitions.start));
        self.end = self.end.min(partitions.end);
        self
    }

    /// Skips the keys that are listed before `key`, which need not exist.
    #[must_use]
    pub fn starting_at(mut self, key: impl AsRef<[u8]>) -> Self {
        // An invalid bucket name is reported with the first page.
        let position =
            self.client.position_of(&self.options.bucket, key.as_ref()).unwrap_or_default();
        self.from = self.from.max(position);
        self
    }

    /// Returns all remaining keys.
    ///
    /// # Errors
    /// See [`Listing::next_page`].
    pub async fn all(mut self) -> Result<Vec<Listed>, Error> {
        let mut all = Vec::new();
        while let Some(page) = self.next_page().await? {
            all.extend(page);
        }
        Ok(all)
    }

    /// Returns the next keys, or `None` at the end. The work for a page is bounded, so a page can
    /// be empty although more keys follow.
    ///
    /// # Errors
    /// Returns [`Error::Unavailable`] if too few owners of some partition respond in time,
    /// [`Error::BucketName`] if the bucket does not exist, [`Error::Refused`] while it is being
    /// restored, and [`Error::Forbidden`] without an admin certificate. The listing has not
    /// advanced then, and it is safe to retry.
    pub fn next_page(&mut self) -> BoxFuture<'_, Result<Option<Vec<Listed>>, Error>> {
        Box::pin(async move {
            if self.from.partition >= self.end {
                return Ok(None);
            }
            let (keys, next) = self.read_page().await?;
            self.window = (2 * (next.partition - self.from.partition)).max(1);
            self.from = next;
            Ok(Some(keys))
        })
    }

    /// Returns the fraction of the bucket's hash space that lies before the next page, from 0 to 1.
    pub fn progress(&self) -> f64 {
        let within_partition = f64::from(self.from.leaf) / f64::from(1u32 << u16::BITS);
        (f64::from(self.from.partition) + within_partition) / f64::from(self.client.partitions())
    }

    /// Reads a page, and starts over whenever the cached layout turns out to be stale.
    async fn read_page(&self) -> Result<(Vec<Listed>, Position), Error> {
        let deadline = Instant::now() + self.options.timeout;
        let routes = self.client.routes();
        routes.maybe_refresh(false);
        let query = ListQuery {
            bucket: self.options.bucket.clone(),
            prefix: self.prefix.clone(),
            from: self.from.clone(),
            end: self.end.min(self.from.partition + self.window),
        };
        let mut view = match self.client.directory() {
            Some(view) => view,
            None => self.client.refresh().await?,
        };
        loop {
            view = match self.read_in(&view, &query, deadline).await {
                Ok(page) => return Ok(page),
                Err(Incomplete::NewerView(address)) => {
                    match routes.refresh_from(&address, left(deadline)).await {
                        Ok(renewed) if renewed.epoch() > view.epoch() => renewed,
                        // The next round asks the node again, or fails at the deadline.
                        Ok(_) | Err(_) => {
                            sleep(RETRY_PAUSE).await;
                            view
                        }
                    }
                }
                Err(Incomplete::Failed(error)) => self.renew(&view, deadline).await.ok_or(error)?,
            };
        }
    }

    /// Fetches the layout, and returns it if its epoch or addresses differ from those of `view`.
    async fn renew(&self, view: &Directory, deadline: Instant) -> Option<Arc<Directory>> {
        let renewed = self.client.routes().refresh(left(deadline)).await;
        renewed
            .ok()
            .filter(|renewed| (renewed.epoch(), &renewed.members) != (view.epoch(), &view.members))
    }

    /// Asks all owners at once, so that a slow one delays nothing, until their pages are a quorum.
    async fn read_in(
        &self,
        view: &Directory,
        query: &ListQuery,
        deadline: Instant,
    ) -> Result<(Vec<Listed>, Position), Incomplete> {
        match view.bucket(&query.bucket) {
            None => return Err(Incomplete::Failed(Error::BucketName(query.bucket.clone()))),
            Some(bucket) if bucket.is_closed() => {
                return Err(Incomplete::Failed(Error::Refused(Refusal::Closed)));
            }
            Some(_) => {}
        }
        let began = Instant::now();
        let mut tally = Tally::new(view, query, self.options.strict);
        let ask = |seat, pause| self.ask(seat, query, pause, deadline);
        let mut asked: FuturesUnordered<_> =
            tally.owners().into_iter().map(|seat| ask(seat, Duration::ZERO)).collect();
        while let Err(shortfall) = tally.check_quorum() {
            let response = if left(deadline).is_zero() { None } else { asked.next().await };
            let Some((seat, response)) = response else {
                return Err(Incomplete::Failed(shortfall));
            };
            match response.map(|page| page.map(|page| tally.add(seat.id.0, page))) {
                Ok(Ok(Ok(()))) => {}
                Ok(Ok(Err(PageMismatch::NewerView))) => {
                    return Err(Incomplete::NewerView(seat.address.to_string()));
                }
                Ok(Ok(Err(PageMismatch::OlderView)) | Err(CopyError::Busy | CopyError::NoView)) => {
                    let pause = began.elapsed().min(left(deadline) / 2);
                    asked.push(ask(seat, pause.clamp(RETRY_PAUSE, MAX_RETRY_PAUSE)));
                }
                Ok(Ok(Err(PageMismatch::WrongNode))) => {
                    tracing::debug!(%seat, "another node answers at this member's address");
                }
                Ok(Err(CopyError::Forbidden)) => return Err(Incomplete::Failed(Error::Forbidden)),
                Ok(Err(CopyError::Invalid(why))) => {
                    return Err(Incomplete::Failed(Error::Unexpected(why)));
                }
                Err(error) => tracing::debug!(%error, "an owner returned no listing"),
            }
        }
        Ok(tally.into_page())
    }

    async fn ask<'s>(
        &self,
        seat: &'s Member,
        query: &ListQuery,
        pause: Duration,
        deadline: Instant,
    ) -> (&'s Member, Result<Result<ListPage, CopyError>, Error>) {
        if !pause.is_zero() {
            sleep(pause.mul_f64(rand::random_range(0.5..1.0))).await;
        }
        // A call without time would mark a healthy node as failed.
        let timeout = left(deadline).max(RETRY_PAUSE);
        let list = async |connection: &Connection| connection.list(query.clone(), timeout).await;
        (seat, self.client.call_at(&seat.address, timeout, list).await)
    }
}
