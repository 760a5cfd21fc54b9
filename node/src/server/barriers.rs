//! Barrier calls: all that arrive while one is being served share the next.
//!
//! A call queues work in every shard and checks the store's files. However many callers there are,
//! each waits for at most two such rounds, so a flood does not hold up the polls of `wait`. The
//! calls of each connection are paced too: one that floods reaches its limit of calls in flight,
//! and is then read no faster than that pace.

use std::{sync::Arc, time::Duration};

use cartwheel_protocol::{BarrierStatus, PassScope};
use futures::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// The minimum time between two calls of one connection. A barrier polls ten times less often.
const MIN_INTERVAL: Duration = Duration::from_millis(10);

/// The pace of one connection's calls: the earliest start of the next one.
#[derive(Default)]
pub(super) struct Pace(tokio::sync::Mutex<Option<Instant>>);

/// The rounds in which a node serves barrier calls.
#[derive(Default)]
pub(super) struct Barriers {
    /// Held during a round.
    turn: tokio::sync::Mutex<()>,
    /// The round that has not begun, and whose result is therefore newer than all of its calls.
    next: Mutex<Option<Round>>,
}

struct Round {
    /// The widest scope among its calls, which includes the others.
    request: Option<PassScope>,
    statuses: Shared<BoxFuture<'static, Vec<BarrierStatus>>>,
}

impl Pace {
    /// Waits until the next call may start. One that is cancelled meanwhile delays no other.
    pub(super) async fn wait(&self) {
        let mut earliest = self.0.lock().await;
        if let Some(earliest) = *earliest {
            sleep_until(earliest).await;
        }
        *earliest = Some(Instant::now() + MIN_INTERVAL);
    }
}

impl Barriers {
    /// Joins the next round, and returns its result. If there is none yet, `serve` will run it.
    pub(super) fn call<F: Future<Output = Vec<BarrierStatus>> + Send>(
        self: &Arc<Self>,
        request: Option<PassScope>,
        serve: impl FnOnce(Option<PassScope>) -> F + Send + 'static,
    ) -> impl Future<Output = Vec<BarrierStatus>> + Send {
        let mut next = self.next.lock();
        let round = next.get_or_insert_with(|| {
            let barriers = self.clone();
            let task = tokio::spawn(async move {
                let _turn = barriers.turn.lock().await;
                let request = barriers.next.lock().take().and_then(|round| round.request);
                serve(request).await
            });
            // The task is cancelled only if the node stops, which is reported as no statuses.
            Round { request, statuses: task.map(Result::unwrap_or_default).boxed().shared() }
        });
        round.request = round.request.max(request);
        round.statuses.clone()
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::sync::{mpsc, oneshot};

    use super::*;

    #[tokio::test]
    async fn calls_of_one_connection_are_paced() {
        let pace = Pace::default();
        let began = Instant::now();
        assert_eq!(pace.wait().now_or_never(), Some(()));
        join_all([pace.wait(), pace.wait()]).await;
        assert!(began.elapsed() >= 2 * MIN_INTERVAL);
    }

    #[tokio::test]
    async fn calls_during_a_round_share_the_next_one_with_their_widest_scope() {
        let barriers = Arc::<Barriers>::default();
        let (begin, mut rounds) = mpsc::unbounded_channel();
        let call = |request| {
            let begin = begin.clone();
            barriers.call(request, move |request| {
                let (end, ended) = oneshot::channel();
                begin.send((request, end)).expect("the test listens");
                ended.map(|statuses| statuses.expect("the test ends each round"))
            })
        };

        let first = call(None);
        let (_, end) = rounds.recv().await.expect("a round");
        let scopes = [None, Some(PassScope::Everything), Some(PassScope::Hints)];
        let mut flood = join_all(scopes.repeat(1_000).into_iter().map(call));
        end.send(Vec::new()).expect("it runs");
        first.await;
        assert!((&mut flood).now_or_never().is_none(), "the first round began before these calls");

        let (request, end) = rounds.recv().await.expect("a round");
        assert_eq!(request, Some(PassScope::Everything));
        end.send(Vec::new()).expect("it runs");
        assert_eq!(flood.await.len(), 3_000);
        assert!(rounds.is_empty());
    }
}
