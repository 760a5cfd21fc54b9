//! Batching: the requests that wait for one record are served together (rule G8).
//!
//! A queue exists only while a task serves it. That task, not the HTTP request, makes the requests
//! to the cluster, so a client that disconnects abandons nobody else. It takes the waiting requests
//! *before* it starts a read: a request therefore sees everything that a read of its own would see.

use std::{
    collections::{HashMap, VecDeque, hash_map::Entry},
    hash::Hash,
    mem,
    panic::AssertUnwindSafe,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use futures::FutureExt;

use crate::error::{ApiError, Kind};

/// The most requests that wait in one queue. Further ones are throttled.
pub(super) const MAX_WAITING: usize = 512;

/// A request that waits for its reply.
pub(super) trait Queued: Send + 'static {
    /// Returns whether the client still waits.
    fn is_awaited(&self) -> bool;

    /// Replies with an error.
    fn fail(self, error: ApiError);
}

/// One queue of requests `R` for each key `K` that has any.
pub(super) struct Batches<K, R>(Arc<Mutex<HashMap<K, VecDeque<R>>>>);

impl<K, R> Default for Batches<K, R> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K: Clone + Eq + Hash + Send + Sync + 'static, R: Queued> Batches<K, R> {
    /// Appends requests to their queues at once. For each queue that is new, starts a task that
    /// calls `serve` with one batch after the other.
    pub(super) fn push<F: Future<Output = ()> + Send + 'static>(
        &self,
        requests: impl IntoIterator<Item = (K, R)>,
        serve: impl Fn(K, VecDeque<R>) -> F + Clone + Send + 'static,
    ) {
        let mut new_queues = Vec::new();
        let mut queues = self.lock();
        for (key, request) in requests {
            let queue = match queues.entry(key) {
                Entry::Occupied(queue) => queue.into_mut(),
                Entry::Vacant(queue) => {
                    new_queues.push(queue.key().clone());
                    queue.insert(VecDeque::new())
                }
            };
            // The memory of a request that was dropped no longer counts against any budget.
            queue.retain(R::is_awaited);
            if queue.len() < MAX_WAITING {
                queue.push_back(request);
            } else {
                request.fail(throttled());
            }
        }
        drop(queues);
        for key in new_queues {
            let batches = Self(self.0.clone());
            let serve = serve.clone();
            tokio::spawn(async move {
                while let Some(batch) = batches.take(&key) {
                    // A panic drops the replies of its batch. The queue must keep its task.
                    let served = AssertUnwindSafe(serve(key.clone(), batch)).catch_unwind();
                    if served.await.is_err() {
                        tracing::error!("a batch of requests failed with a panic");
                    }
                }
            });
        }
    }

    /// Takes all requests from a queue, or removes the queue if it has none.
    fn take(&self, key: &K) -> Option<VecDeque<R>> {
        let mut queues = self.lock();
        let batch = mem::take(queues.get_mut(key)?);
        if batch.is_empty() {
            queues.remove(key);
            return None;
        }
        Some(batch)
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<K, VecDeque<R>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether no key has a queue.
    #[cfg(test)]
    pub(super) fn is_idle(&self) -> bool {
        self.lock().is_empty()
    }
}

/// Replies to all requests with the same error.
pub(super) fn fail_all(requests: impl IntoIterator<Item = impl Queued>, error: &ApiError) {
    requests.into_iter().for_each(|request| request.fail(error.clone()));
}

fn throttled() -> ApiError {
    let why = format!(
        "{MAX_WAITING} requests for this partition key are already waiting at this node; nothing \
         was written. Retry with backoff, or spread the requests over more keys"
    );
    ApiError::new(Kind::Throttled, why)
}
