//! HTTP connection limit: at the limit, the oldest connection whose last request did not succeed
//! is closed.
//!
//! Timeouts are not enough. A client that polls `/health`, or whose access key was revoked, could
//! hold a connection forever, and enough such clients would block the port.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::{FutureExt, future::select};
use metrics::counter;
use tokio::{sync::Notify, task::JoinHandle, time::timeout};

/// The connections' tasks, oldest first.
pub(super) struct Connections {
    limit: usize,
    /// A connection is closed after this long without a new request. This also frees the responses
    /// of clients that have stopped reading.
    max_pause: Duration,
    open: VecDeque<(Caller, JoinHandle<()>)>,
}

/// An HTTP client. It is *known* if its last request succeeded, and otherwise anonymous.
#[derive(Clone, Default)]
pub(super) struct Caller {
    is_known: Arc<AtomicBool>,
    request_began: Arc<Notify>,
}

impl Caller {
    /// Records that a request has arrived.
    pub(super) fn begin_request(&self) {
        self.request_began.notify_one();
    }

    /// Records whether the caller's last request was authenticated and succeeded.
    pub(super) fn set_known(&self, is_known: bool) {
        self.is_known.store(is_known, Ordering::Relaxed);
    }

    /// Returns whether the caller's last request succeeded.
    pub(super) fn is_known(&self) -> bool {
        self.is_known.load(Ordering::Relaxed)
    }
}

impl Connections {
    pub(super) fn new(limit: usize, max_pause: Duration) -> Self {
        Self { limit, max_pause, open: VecDeque::new() }
    }

    /// Spawns a task for a new connection. At the limit, evicts the oldest anonymous connection, or
    /// drops the new one if there is none.
    pub(super) fn spawn<F>(&mut self, serve: impl FnOnce(Caller) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.open.retain(|(_, task)| !task.is_finished());
        if self.open.len() >= self.limit {
            counter!("cartwheel_http_connections_refused_total").increment(1);
            let anonymous = self.open.iter().position(|(caller, _)| !caller.is_known());
            let Some((_, task)) = anonymous.and_then(|at| self.open.remove(at)) else { return };
            task.abort();
        }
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
    use tokio::{sync::oneshot, task::yield_now};

    use super::*;

    /// Opens a connection that lasts until the sender is dropped.
    fn open(connections: &mut Connections, is_known: bool) -> oneshot::Sender<()> {
        let (sender, receiver) = oneshot::channel();
        connections.spawn(|caller| {
            caller.set_known(is_known);
            async move { drop(receiver.await) }
        });
        sender
    }

    #[tokio::test]
    async fn known_connection_that_makes_no_progress_is_closed() {
        let mut connections = Connections::new(3, Duration::ZERO);
        let mut stalled = open(&mut connections, true);
        assert!(timeout(Duration::from_secs(60), stalled.closed()).await.is_ok());
    }

    #[tokio::test]
    async fn oldest_anonymous_connection_is_evicted_and_known_ones_never() {
        let mut connections = Connections::new(3, Duration::MAX);
        let mut all: Vec<_> =
            [true, false, false].map(|known| open(&mut connections, known)).into();
        for (closed, next) in [(vec![1], 3), (vec![1, 2], 4), (vec![1, 2, 5], 5)] {
            all.push(open(&mut connections, true));
            yield_now().await;
            assert_eq!((0..=next).filter(|at| all[*at].is_closed()).collect::<Vec<_>>(), closed);
        }
        drop(all.remove(0));
        yield_now().await;
        assert!(!open(&mut connections, false).is_closed(), "one has ended by itself");
    }
}
