//! Executes the protocol's retry loop ([`Attempts`]): sends its attempts, sleeps, and reports
//! how each attempt ended. Dropping an attempt cancels it.

use std::{
    cell::Cell,
    future::{Future, poll_fn},
    ops::DerefMut,
    pin::{Pin, pin},
    sync::Arc,
    task::Poll,
    time::{Duration, Instant},
};

use cartwheel_protocol::{
    client::retry::{
        self, AttemptId, Attempts, Candidate, Expected, Next, Policy, Reply, RetryBudget, Routing,
    },
    key::Key,
    request::{Operation, Refusal, Request, Response},
};

use crate::{
    connection::{Attempt, Connection},
    error::Error,
    route::{Route, Routes},
    service::{LocalNode, RequestError},
    values::Target,
};

/// The result of an operation.
pub(crate) type OperationResult = Result<Response, Error>;

/// Asks nodes until one answers or the time is over.
pub(crate) async fn execute(
    routes: &Arc<Routes>,
    request: Request,
    target: Target,
    policy: Policy,
) -> OperationResult {
    routes.check_seeds()?;
    let routing = Targeted { routes, target, is_first: Cell::new(true) };
    let mut attempts = Attempts::new(request, policy, routes.now());
    let mut running = Running(Vec::new());
    loop {
        let now = routes.now();
        let ended = match attempts.poll(&routing, now, rand::random) {
            Next::Send(attempt) => {
                running.0.push(Box::pin(send(routes, attempt)));
                continue;
            }
            Next::Wait(Some(until)) => tokio::time::timeout(until - now, running.next()).await.ok(),
            Next::Wait(None) => Some(running.next().await),
            Next::Done(result) => return result.map_err(Error::of_failure),
        };
        match ended {
            Some((id, Ok(reply))) => attempts.record(&routing, id, reply, routes.now()),
            Some((id, Err(error))) => return Err(attempts.abort(id).map_or(error, Error::Unknown)),
            None => {}
        }
    }
}

/// The attempts in progress.
///
/// `FuturesUnordered` wakes itself after it has polled all its futures. An application's
/// `join_all` takes that as a wish to yield, and then each request leaves in a write of its own.
struct Running<'a, T>(Vec<Pin<Box<dyn Future<Output = T> + Send + 'a>>>);

impl<T> Running<'_, T> {
    /// Waits for the next attempt to end; forever if none is in progress.
    async fn next(&mut self) -> T {
        poll_fn(|context| {
            for at in 0..self.0.len() {
                if let Poll::Ready(ended) = self.0[at].as_mut().poll(context) {
                    drop(self.0.remove(at));
                    return Poll::Ready(ended);
                }
            }
            Poll::Pending
        })
        .await
    }
}

/// The client's routes, for an operation with this target.
struct Targeted<'a> {
    routes: &'a Arc<Routes>,
    target: Target,
    /// Whether no attempt has been made. The first needs no budget, so it goes to the best node.
    is_first: Cell<bool>,
}

impl Routing for Targeted<'_> {
    type Node = Route;

    fn candidates(&self, key: &Key) -> Vec<Candidate<Route>> {
        self.routes.candidates(key, self.target, self.is_first.take(), Instant::now())
    }

    fn expected(&self, route: &Route, operation: &Operation) -> Expected {
        self.routes.expected(route, operation)
    }

    fn generation(&self, route: &Route) -> u64 {
        route.generation()
    }

    fn received(&self, route: &Route) -> usize {
        route.received()
    }

    fn mark_failed(&self, route: &Route, why: &str) {
        route.mark_failed(why);
    }

    fn mark_ok(&self, route: &Route) {
        route.mark_ok();
    }

    fn maybe_refresh(&self, max_age: Duration) {
        self.routes.maybe_refresh(max_age);
    }

    fn budget(&self) -> impl DerefMut<Target = RetryBudget<Route>> {
        self.routes.budget()
    }
}

/// Sends a request to one node, and returns its reply or an error that every node would give. Until
/// there is a connection nothing is sent, so giving up on that is definite, whatever the operation.
async fn send(
    routes: &Arc<Routes>,
    attempt: retry::Attempt<Route>,
) -> (AttemptId, Result<Reply, Error>) {
    let retry::Attempt { id, node: route, request, expected, connect_timeout, timeout } = attempt;
    let attempt = match routes.local_at(&route) {
        Some(local) => {
            let response = pin!(request_local(local, request, timeout));
            tracked(routes, route, expected, response).await
        }
        None => match connect(routes, &route, connect_timeout).await {
            Ok(connection) => {
                let response = pin!(connection.request(&request, timeout));
                tracked(routes, route, expected, response).await
            }
            Err(why) => Attempt::NotSent(why),
        },
    };
    let reply = match attempt {
        Attempt::Answered(response) => Ok(Reply::Answered(response)),
        Attempt::Rejected(rejected) => refusal(rejected).map(Reply::Rejected),
        Attempt::NotSent(why) => Ok(Reply::NotSent(why)),
        Attempt::Silent(why) => Ok(Reply::Silent(why)),
    };
    (id, reply)
}

/// Returns the connection to a route's member, and dials it if necessary.
async fn connect(
    routes: &Routes,
    route: &Route,
    timeout: Duration,
) -> Result<Arc<Connection>, String> {
    if let Some(connection) = routes.open_connection(route) {
        return Ok(connection);
    }
    let node = if route.is_pinned { route.member } else { None };
    // Boxed, so that it does not enlarge the future of every attempt.
    let dial =
        Box::pin(tokio::time::timeout(timeout, routes.member_connection(route.address(), node)));
    dial.await.unwrap_or_else(|_| Err(format!("no connection within {timeout:?}")))
}

/// Converts a rejection into a refusal after which another node may be tried, or into the error
/// that ends the operation.
fn refusal(rejected: RequestError) -> Result<Refusal, Error> {
    match rejected {
        RequestError::Overloaded => Ok(Refusal::Overloaded),
        RequestError::ShuttingDown | RequestError::Removed => Ok(Refusal::NotReady),
        RequestError::CorruptContext => Err(Error::CorruptContext),
        RequestError::Undecodable(why) => Err(Error::Unexpected(why)),
        RequestError::Forbidden => Err(Error::Forbidden),
    }
}

/// Counts an attempt as in flight. Without an answer it counts as given up.
async fn tracked(
    routes: &Arc<Routes>,
    route: Route,
    expected: Duration,
    attempt: impl Future<Output = Attempt>,
) -> Attempt {
    let in_flight = routes.track(route, expected);
    let attempt = attempt.await;
    if let Attempt::Answered(response) = &attempt {
        routes.record_response(response, &in_flight);
    }
    if !matches!(attempt, Attempt::Silent(_)) {
        in_flight.end();
    }
    attempt
}

async fn request_local(local: &dyn LocalNode, request: Request, timeout: Duration) -> Attempt {
    match tokio::time::timeout(timeout, local.request(request)).await {
        Ok(Ok(response)) => Attempt::Answered(response),
        Ok(Err(rejected)) => Attempt::Rejected(rejected),
        Err(_) => Attempt::Silent(format!("timed out after {timeout:?}")),
    }
}

#[cfg(test)]
mod tests {
    use std::{
        future::{pending, ready},
        task::{Context, Wake, Waker},
    };

    use super::*;

    struct PanickingWaker;

    impl Wake for PanickingWaker {
        fn wake(self: Arc<Self>) {
            panic!("nothing has happened");
        }
    }

    #[test]
    fn pending_attempts_do_not_wake_and_a_finished_one_is_returned_once() {
        let waker = Waker::from(Arc::new(PanickingWaker));
        let mut running = Running(vec![Box::pin(pending()), Box::pin(ready("second"))]);
        let mut poll = || pin!(running.next()).poll(&mut Context::from_waker(&waker));
        assert_eq!(poll(), Poll::Ready("second"));
        assert_eq!(poll(), Poll::Pending);
    }
}
