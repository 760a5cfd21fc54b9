//! Listing of a bucket's keys, one partition at a time.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use cartwheel_protocol::{
    bucket::BucketName,
    key::{Key, Partition},
    request::Refusal,
    version::{Dot, VersionVector},
};
use cartwheel_rpc::copies::{CopyError, CopyPage, CopyQuery};
use futures::{StreamExt, future::BoxFuture, stream::FuturesUnordered};

use crate::{admin::left, client::Client, error::Error};

/// The versions of one copy, without its values.
struct Versions {
    seen: VersionVector,
    live: Vec<Dot>,
}

impl Client {
    /// Returns the number of partitions in the cluster. Partitions are numbered from 0.
    pub fn partitions(&self) -> u32 {
        self.directory().map_or(0, |directory| directory.partitions)
    }

    /// Returns the partition of `key` in `bucket`, or `None` if the bucket name is invalid. No
    /// request is made.
    pub fn partition_of(&self, bucket: &str, key: &[u8]) -> Option<u32> {
        let key = Key::new(BucketName::new(bucket)?, key);
        self.directory()?.partition(&key).map(|partition| partition.0)
    }

    /// Returns the keys of `bucket` in one partition, excluding deleted registers and empty carts.
    ///
    /// The listing merges N − W + 1 owners, so it overlaps every write that W owners acknowledged.
    /// It can miss a write that is still held as hints, and it is not a snapshot. With TLS this
    /// requires an admin certificate.
    ///
    /// # Errors
    /// Returns [`Error::Unavailable`] if too few owners respond before the timeout `within`,
    /// [`Error::BucketName`] if the bucket does not exist, [`Error::Refused`] while it is being
    /// restored, and [`Error::Forbidden`] without an admin certificate. It is safe to retry.
    pub fn keys_in<'a>(
        &'a self,
        bucket: &'a str,
        partition: u32,
        within: Duration,
    ) -> BoxFuture<'a, Result<BTreeSet<Vec<u8>>, Error>> {
        Box::pin(async move {
            let deadline = Instant::now() + within;
            let directory = match self.directory() {
                Some(directory) => directory,
                None => self.refresh().await?,
            };
            let entry =
                directory.bucket(bucket).ok_or_else(|| Error::BucketName(bucket.to_owned()))?;
            if entry.is_closed() {
                return Err(Error::Refused(Refusal::Closed));
            }
            let owners = directory.owners_in(bucket, Partition(partition));
            let need = (entry.n + 1).saturating_sub(entry.w).max(1);
            let mut have = 0;
            // All are asked, so that one that hangs keeps nobody waiting.
            let mut asked = FuturesUnordered::new();
            for owner in owners {
                asked.push(self.keys_at(&owner.address, bucket, partition, deadline));
            }
            let mut keys: BTreeMap<Vec<u8>, Vec<Versions>> = BTreeMap::new();
            while have < need {
                match asked.next().await.ok_or(Error::Unavailable { have, need })? {
                    Ok(found) => {
                        found
                            .into_iter()
                            .for_each(|(key, copy)| keys.entry(key).or_default().push(copy));
                        have += 1;
                    }
                    Err(Error::Forbidden) => return Err(Error::Forbidden),
                    Err(error) => {
                        tracing::debug!(%error, partition, "a replica returned no listing")
                    }
                }
            }
            Ok(keys.into_iter().filter(|(_, copies)| is_live(copies)).map(|(key, _)| key).collect())
        })
    }

    async fn keys_at(
        &self,
        address: &str,
        bucket: &str,
        partition: u32,
        deadline: Instant,
    ) -> Result<Vec<(Vec<u8>, Versions)>, Error> {
        let mut keys = Vec::new();
        let mut after = None;
        loop {
            let query = CopyQuery { partition, bucket: Some(bucket.to_owned()), after };
            let page = self.copies_at(address, query, left(deadline)).await?;
            if page == Err(CopyError::Forbidden) {
                return Err(Error::Forbidden);
            }
            let page = page.map_err(|error| Error::Unreachable(error.to_string()))?;
            for (key, record) in &page.copies {
                let (key, object) = CopyPage::decode(key, record)
                    .map_err(|error| Error::Unexpected(error.to_string()))?;
                let live = object.entries().iter().map(|(dot, _)| *dot).collect();
                keys.push((key.key.name.to_vec(), Versions { seen: object.seen().clone(), live }));
            }
            after = page.next;
            if after.is_none() {
                return Ok(keys);
            }
        }
    }
}

/// Whether some entry of a key was replaced or removed in none of its copies.
fn is_live(copies: &[Versions]) -> bool {
    let stays = |dot: &Dot| copies.iter().all(|of| !of.seen.covers(*dot) || of.live.contains(dot));
    copies.iter().flat_map(|copy| &copy.live).any(stays)
}
