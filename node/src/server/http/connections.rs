//! HTTP connection limit: a new connection is always accepted, because it may be a probe, and
//! evicts another one if necessary.
//!
//! Known callers keep up to `limit` connections, and anonymous ones, which include all new ones,
//! keep `spare` more. Only the kind that exceeds its share is evicted. Connection pools therefore
//! cannot lock out probes, and unauthenticated clients cannot displace the pools.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use futures::{FutureExt, future::select};
use metrics::counter;
use tokio::{sync::Notify, task::JoinHandle, time::timeout};

/// Maximum number of connections above the limit.
const MAX_SPARE: usize = 256;
/// Number of anonymous connections from which they are evicted even below the limit. This bounds
/// the buffers that unauthenticated clients can fill.
const MAX_ANONYMOUS: usize = 1_024;

/// The connections' tasks, oldest first.
pub(super) struct Connections {
    limit: usize,
    spare: usize,
    /// A connection is closed after this long without a new request. This also frees the responses
    /// of clients that have stopped reading.
    max_pause: Duration,
    open: VecDeque<(Caller, JoinHandle<()>)>,
}

/// An HTTP client. It is *known* if its last request succeeded, and otherwise anonymous.
#[derive(Clone, Default)]
pub(super) struct Caller {
    activity: Arc<Mutex<Activity>>,
    request_began: Arc<Notify>,
}

#[derive(Default)]
struct Activity {
    /// Whether a request is being processed.
    is_busy: bool,
    /// When the last request ended, if it succeeded.
    succeeded_at: Option<Instant>,
}

impl Caller {
    /// Records that a request has arrived.
    pub(super) fn begin_request(&self) {
        self.activity().is_busy = true;
        self.request_began.notify_one();
    }

    /// Records the end of a request, and whether it was authenticated and succeeded.
    pub(super) fn end_request(&self, succeeded: bool) {
        *self.activity() = Activity { is_busy: false, succeeded_at: succeeded.then(Instant::now) };
    }

    /// Returns whether the caller's last request succeeded.
    fn is_known(&self) -> bool {
        self.activity().succeeded_at.is_some()
    }

    fn activity(&self) -> MutexGuard<'_, Activity> {
        self.activity.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Connections {
    pub(super) fn new(limit: usize, spare: usize, max_pause: Duration) -> Self {
        Self { limit, spare: spare.min(MAX_SPARE), max_pause, open: VecDeque::new() }
    }

    /// Evicts a connection if a new one would not fit, and waits until its socket is closed.
    pub(super) async fn make_room(&mut self) {
        self.open.retain(|(_, task)| !task.is_finished());
        let Some((_, task)) = self.victim().and_then(|at| self.open.remove(at)) else { return };
        counter!("cartwheel_http_connections_refused_total").increment(1);
        task.abort();
        // The task was cancelled, has ended by itself, or has already reported its panic.
        let _ = task.await;
    }

    /// Returns the index of the connection to evict: the oldest anonymous one, or the least
    /// recently used known one. Of the known ones, the idle go first.
    fn victim(&self) -> Option<usize> {
        let callers = || self.open.iter().map(|(caller, _)| caller);
        let anonymous = callers().filter(|caller| !caller.is_known()).count();
        if self.open.len() < self.limit + self.spare && anonymous < MAX_ANONYMOUS {
            return None;
        }
        if anonymous >= self.spare {
            return callers().position(|caller| !caller.is_known());
        }
        let known = callers().enumerate().filter_map(|(at, caller)| {
            let activity = caller.activity();
            Some((activity.is_busy, activity.succeeded_at?, at))
        });
        known.min().map(|(_, _, at)| at)
    }

    /// Spawns a task for a new connection. Call [`Connections::make_room`] first.
    pub(super) fn spawn<F>(&mut self, serve: impl FnOnce(Caller) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let caller = Caller::default();
        let serving = serve(caller.clone()).boxed();
        let request_began = caller.request_began.clone();
        let max_pause = self.max_pause;
        let stalled = async move {
            while timeout(max_pause, request_began.notified()).await.is_ok() {}
            tracing::debug!("an HTTP connection has stalled and is closed");
        };
        self.open.push_back((caller, tokio::spawn(select(serving, stalled.boxed()).map(drop))));
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    /// Opens a connection that lasts until the sender is dropped.
    async fn open(connections: &mut Connections, is_known: bool) -> oneshot::Sender<()> {
        let (sender, receiver) = oneshot::channel();
        connections.make_room().await;
        connections.spawn(|caller| {
            caller.end_request(is_known);
            async move { drop(receiver.await) }
        });
        sender
    }

    fn closed(all: &[oneshot::Sender<()>]) -> Vec<usize> {
        (0..all.len()).filter(|at| all[*at].is_closed()).collect()
    }

    #[tokio::test]
    async fn known_connection_that_makes_no_progress_is_closed() {
        let mut connections = Connections::new(3, 1, Duration::ZERO);
        let mut stalled = open(&mut connections, true).await;
        assert!(timeout(Duration::from_secs(60), stalled.closed()).await.is_ok());
    }

    #[tokio::test]
    async fn anonymous_callers_never_evict_known_ones_within_the_limit() {
        let mut connections = Connections::new(2, 2, Duration::MAX);
        let mut all = Vec::new();
        for is_known in [true, true, false, false, false, false] {
            all.push(open(&mut connections, is_known).await);
        }
        assert_eq!(closed(&all), [2, 3]);
    }

    #[tokio::test]
    async fn idle_connections_above_the_limit_make_room_for_a_probe() {
        let mut connections = Connections::new(2, 2, Duration::MAX);
        let mut all = Vec::new();
        for _ in 0..4 {
            all.push(open(&mut connections, true).await);
        }
        connections.open[0].0.begin_request();
        let probe = open(&mut connections, false).await;
        all.push(open(&mut connections, true).await);
        assert_eq!(closed(&all), [1, 2]);
        assert!(!probe.is_closed());
    }
}
