//! A short-lived cache for the registers that every request needs: the table catalogue and the
//! access keys.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use cartwheel_client::{Client, Error, Options, Resolver};
use tokio::sync::Mutex;

/// The time for which a value is used after it was read.
pub(crate) const CACHE_TTL: Duration = Duration::from_secs(1);

/// The time for which callers wait for a newer value, if there is an old one.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(250);

/// A register whose merge only grows, as it was at most [`CACHE_TTL`] ago.
#[derive(Debug, Default)]
pub(crate) struct Cached<T>(Mutex<CacheEntry<T>>);

#[derive(Debug, Default)]
struct CacheEntry<T> {
    value: Arc<T>,
    /// The time of the last read.
    read: Option<Instant>,
}

impl<T: Clone> Cached<T> {
    /// Returns the value of the register `key`, read now if the one that is kept is too old.
    /// Callers wait for one read. If it fails the old value is used on: so a node that is cut off
    /// still knows its callers. What is read is merged in, since fallbacks may answer with nothing.
    pub(crate) async fn get(
        &self,
        client: &Client,
        key: &[u8],
        resolver: &impl Resolver<Value = T>,
    ) -> Result<Arc<T>, Error> {
        let mut kept = self.0.lock().await;
        let options = match kept.read {
            Some(read) if read.elapsed() < CACHE_TTL => return Ok(kept.value.clone()),
            Some(_) => Options::default().within(REFRESH_TIMEOUT),
            None => Options::default(),
        };
        match Box::pin(client.resolve(key, resolver, &options)).await {
            Ok(found) => kept.merge(found.value, resolver),
            Err(error) if kept.read.is_none() => return Err(error),
            Err(error) => tracing::debug!(%error, "the value that was read before is used on"),
        }
        kept.read = Some(Instant::now());
        Ok(kept.value.clone())
    }

    /// Takes in a value that was read or written just now, and returns all that is known.
    pub(crate) async fn learn(&self, value: T, resolver: &impl Resolver<Value = T>) -> Arc<T> {
        let mut kept = self.0.lock().await;
        kept.merge(Some(value), resolver);
        kept.value.clone()
    }
}

impl<T: Clone> CacheEntry<T> {
    fn merge(&mut self, newer: Option<T>, resolver: &impl Resolver<Value = T>) {
        if let Some(newer) = newer {
            self.value = Arc::new(resolver.merge(T::clone(&self.value), newer));
        }
    }
}
