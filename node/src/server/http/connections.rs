//! HTTP connection limit: at the limit, the oldest connection without a successful request is
//! closed.
//!
//! Timeouts are not enough. A client that polls `/health` or never reads its responses could hold a
//! connection forever, and enough such clients would block the port.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use futures::FutureExt;
use metrics::counter;
use tokio::task::JoinHandle;

/// The connections' tasks, oldest first.
pub(super) struct Connections {
    limit: usize,
    open: VecDeque<(Caller, JoinHandle<()>)>,
}

/// The other end of a connection: anonymous until one of its requests succeeds.
#[derive(Clone, Default)]
pub(super) struct Caller(Arc<AtomicBool>);

impl Caller {
    /// Notes that the caller was let in.
    pub(super) fn mark_known(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    /// Returns whether one of its requests has succeeded.
    pub(super) fn is_known(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl Connections {
    pub(super) fn new(limit: usize) -> Self {
        Self { limit, open: VecDeque::new() }
    }

    /// Serves a new connection in a task, or drops it if known callers have all the room.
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
        self.open.push_back((caller.clone(), tokio::spawn(serve(caller).boxed())));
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
            is_known.then(|| caller.mark_known());
            async move { drop(receiver.await) }
        });
        sender
    }

    #[tokio::test]
    async fn oldest_anonymous_connection_is_evicted_and_known_ones_never() {
        let mut connections = Connections::new(3);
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
