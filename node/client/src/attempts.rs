//! Retries and hedged requests: runs one operation against the candidate nodes in turn.
//!
//! Reads and cart operations are idempotent, so they are hedged: when a node is slow, the request
//! is also sent to the next one, and the first response wins. The remaining attempts are dropped,
//! which cancels them. No hedge is sent while a response is arriving, because two large responses
//! would share the link. A register write is sent to one node at a time, and fails over only if it
//! definitely was not started (rule F1).
//!
//! Hedges and retries draw on the client's [`RetryBudget`] (rule O3). An operation that finds it
//! empty backs off. If it was refused for overload and many such operations wait already, it fails.

use std::{
    future::{Future, poll_fn},
    pin::{Pin, pin},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::Poll,
    time::{Duration, Instant},
};

use cartwheel_protocol::{
    latency::hedge_delay,
    request::{Refusal, Request, Response},
    requests::{
        budget::{AttemptEnd, AttemptLog, RetryBudget},
        retry::{Backoff, Outcome},
    },
};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::sleep,
};

use crate::{
    client::Client,
    connection::Attempt,
    error::Error,
    route::{Expected, Routes},
    service::{LocalNode, RequestError},
    values::{Options, Target},
};

/// The maximum number of operations that back off after a refusal for overload. A few callers thus
/// outlast a shortage, whereas a crowd is refused at once.
const MAX_BACKING_OFF: usize = 64;

/// The limits on retries, which all operations of a client share.
pub(crate) struct RetryLimits {
    budget: Mutex<RetryBudget<String>>,
    /// The origin of the times in `budget`.
    started: Instant,
    backing_off: Semaphore,
}

impl RetryLimits {
    pub(crate) fn new() -> Self {
        Self {
            budget: Mutex::default(),
            started: Instant::now(),
            backing_off: Semaphore::new(MAX_BACKING_OFF),
        }
    }

    fn budget(&self) -> MutexGuard<'_, RetryBudget<String>> {
        self.budget.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The result of an operation.
pub(crate) type OperationResult = Result<Response, Error>;

/// Where an attempt was sent.
#[derive(Clone, Debug, Eq, PartialEq)]
struct Asked {
    address: String,
    /// Which connection to that address; see [`Routes::generation`].
    generation: u64,
}

/// One attempt in progress.
type AttemptFuture<'a> = Pin<Box<dyn Future<Output = (Asked, Attempt)> + Send + 'a>>;

/// The attempts in progress; each ends with its destination.
///
/// `FuturesUnordered` wakes itself after it has polled all its futures. An application's
/// `join_all` takes that as a wish to yield, and then each request leaves in a write of its own.
#[derive(Default)]
struct Running<'a>(Vec<AttemptFuture<'a>>);

impl Running<'_> {
    /// Waits for the next attempt to end; `None` if none is in progress.
    async fn next(&mut self) -> Option<(Asked, Attempt)> {
        poll_fn(|context| {
            for at in 0..self.0.len() {
                if let Poll::Ready(ended) = self.0[at].as_mut().poll(context) {
                    drop(self.0.remove(at));
                    return Poll::Ready(Some(ended));
                }
            }
            if self.0.is_empty() { Poll::Ready(None) } else { Poll::Pending }
        })
        .await
    }
}

/// One operation in progress.
pub(crate) struct Attempts<'a> {
    client: &'a Client,
    request: Request,
    target: Target,
    deadline: Instant,
    timeout: Duration,
    /// How long to wait for the latest attempt before also trying the next node.
    hedge_delay: Duration,
    /// The factor of the hedge delay, which doubles after each round over all nodes.
    hedge_factor: u32,
    backoff: Backoff,
    /// The operation's place among the [`MAX_BACKING_OFF`].
    permit: Option<SemaphorePermit<'a>>,
    log: AttemptLog<String>,
    running: Running<'a>,
    /// The destinations of the running attempts.
    asked: Vec<Asked>,
    outcome: Outcome,
}

impl<'a> Attempts<'a> {
    pub(crate) fn new(client: &'a Client, request: Request, options: &Options) -> Self {
        Self {
            client,
            target: options.target,
            deadline: Instant::now() + options.timeout,
            timeout: options.timeout,
            hedge_delay: client.config.hedge_delay,
            hedge_factor: 1,
            backoff: Backoff::default(),
            permit: None,
            log: AttemptLog::new(&request),
            running: Running::default(),
            asked: Vec::new(),
            outcome: Outcome::new(&request, matches!(options.target, Target::Only(_))),
            request,
        }
    }

    /// Asks nodes until one answers or the time is over.
    pub(crate) async fn execute(mut self) -> OperationResult {
        loop {
            if let Some(end) = self.try_candidates().await {
                return end;
            }
            if !self.can_fail_over() || self.left().is_zero() {
                return self.give_up().await;
            }
            if let Some(end) = self.back_off().await {
                return end;
            }
            self.hedge_factor = self.hedge_factor.saturating_mul(2);
            if self.routes().may_refresh()
                && let Some(end) = self.refresh().await
            {
                return end;
            }
        }
    }

    /// Fetches the directory again while the attempts go on. If that fails the known one stays.
    async fn refresh(&mut self) -> Option<OperationResult> {
        let mut fetching =
            pin!(tokio::time::timeout(self.left(), self.routes().refresh(self.left())));
        loop {
            tokio::select! {
                _ = &mut fetching => return None,
                Some(ended) = self.running.next() => {
                    if let Some(end) = self.record(Some(ended)) {
                        return Some(end);
                    }
                }
            }
        }
    }

    /// Asks one node after the other, as the budget allows.
    ///
    /// The operation ends if every node is short of disk space, which a pause would not change.
    async fn try_candidates(&mut self) -> Option<OperationResult> {
        let refused_before = self.outcome.disk_full_refusals();
        let mut untried = self.routes().candidates(&self.request.key, self.target);
        let candidates = untried.len();
        loop {
            untried.retain(|address| self.is_worth_asking(address));
            if untried.is_empty() {
                break;
            }
            if self.left().is_zero() {
                return None;
            }
            let end = match untried.iter().position(|address| self.admit(address)) {
                Some(at) => {
                    let address = untried.remove(at);
                    self.start(Asked { generation: self.routes().generation(&address), address });
                    self.wait().await
                }
                None => self.back_off().await,
            };
            if end.is_some() {
                return end;
            }
        }
        let refused = self.outcome.disk_full_refusals() - refused_before;
        let are_all_full = refused > 0 && refused == candidates && self.running.0.is_empty();
        are_all_full.then(|| Err(Error::of_failure(self.outcome.give_up())))
    }

    /// A read that a node has not answered goes on there, unless its connection was discarded; a
    /// cart operation is sent again, for its copies may have been lost on the way. An overload is
    /// not passed to non-owners, which would forward it past the owners' queues.
    fn is_worth_asking(&self, address: &str) -> bool {
        let routes = self.routes();
        let is_there =
            |at: &Asked| at.address == address && at.generation == routes.generation(address);
        if self.outcome.is_read() && self.asked.iter().any(is_there) {
            return false;
        }
        !self.log.has_met_overload()
            || routes.directory().is_none_or(|directory| {
                directory.owners(&self.request.key).iter().any(|owner| *owner.address == *address)
            })
    }

    fn admit(&mut self, address: &String) -> bool {
        let limits = &self.client.retry_limits;
        limits.budget().admit(&mut self.log, address, self.hedge_delay, limits.started.elapsed())
    }

    fn start(&mut self, asked: Asked) {
        let left = self.left();
        let timeout_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX).max(1);
        let request = Request { timeout_ms, ..self.request.clone() };
        let client = self.client;
        let expected = self.routes().expected(&asked.address, &request.operation);
        let delay = hedge_delay(expected.response, client.config.hedge_delay, self.timeout);
        self.hedge_delay = delay.saturating_mul(self.hedge_factor).min(self.timeout.max(delay));
        let connect_timeout = if self.can_fail_over() { self.hedge_delay.min(left) } else { left };
        let timeout = left + client.config.grace + expected.round_trip;
        self.asked.push(asked.clone());
        self.running.0.push(Box::pin(async move {
            let address = &asked.address;
            let attempt =
                attempt(client.routes(), address, &request, expected, connect_timeout, timeout);
            let attempt = attempt.await;
            (asked, attempt)
        }));
    }

    /// Waits for an attempt to finish. An idempotent operation waits at most the hedge delay,
    /// unless a response is arriving.
    async fn wait(&mut self) -> Option<OperationResult> {
        let mut received: usize = 0;
        while self.outcome.may_repeat() && self.can_fail_over() {
            match tokio::time::timeout(self.hedge_delay, self.running.next()).await {
                Ok(ended) => return self.record(ended),
                Err(_) => {
                    let sums = self.asked.iter().map(|at| self.routes().received(&at.address));
                    let before = std::mem::replace(&mut received, sums.sum());
                    if received == 0 || received == before {
                        self.note_silence();
                        return None;
                    }
                }
            }
        }
        let ended = self.running.next().await;
        self.record(ended)
    }

    /// Waits a while, or until an attempt in progress ends.
    async fn back_off(&mut self) -> Option<OperationResult> {
        let pause = self.backoff.next_pause(rand::random()).min(self.left());
        if self.running.0.is_empty() {
            if self.log.has_met_overload() && self.permit.is_none() {
                let Ok(permit) = self.client.retry_limits.backing_off.try_acquire() else {
                    return Some(Err(self.fail(Error::Refused(Refusal::Overloaded))));
                };
                self.permit = Some(permit);
            }
            sleep(pause).await;
            return None;
        }
        let ended = tokio::time::timeout(pause, self.running.next()).await.ok()?;
        self.record(ended)
    }

    /// Waits for the attempts in progress: nodes answer *unavailable* just when the time is
    /// over.
    async fn give_up(mut self) -> OperationResult {
        while let Some(ended) = self.running.next().await {
            if let Some(end) = self.record(Some(ended)) {
                return end;
            }
        }
        Err(Error::of_failure(self.outcome.give_up()))
    }

    fn record(&mut self, ended: Option<(Asked, Attempt)>) -> Option<OperationResult> {
        let (asked, attempt) = ended?;
        if let Some(at) = self.asked.iter().position(|running| *running == asked) {
            self.asked.swap_remove(at);
        }
        let limits = &self.client.retry_limits;
        let now = limits.started.elapsed();
        limits.budget().record(&mut self.log, asked.address, end_of(&attempt), now);
        let end = match attempt {
            Attempt::Answered(response) => self.outcome.record_response(response),
            Attempt::Rejected(rejected) => match refusal(rejected) {
                Ok(refusal) => self.outcome.record_response(Response::Refused(refusal)),
                Err(error) => return Some(Err(self.fail(error))),
            },
            Attempt::NotSent(why) => self.outcome.record_not_sent(why),
            Attempt::Silent(why) => self.outcome.record_silence(why),
        };
        end.map(|end| end.map_err(|failure| self.fail(Error::of_failure(failure))))
    }

    /// Returns the error that ends the operation. The outcome of a write is unknown if any attempt
    /// may take effect, including those that are now abandoned.
    fn fail(&mut self, error: Error) -> Error {
        if !self.running.0.is_empty() {
            self.outcome.record_silence(format!("timed out after {:?}", self.hedge_delay));
        }
        self.outcome.ambiguity().map_or(error, Error::Unknown)
    }

    /// Notes for routing that no node has answered in time.
    fn note_silence(&self) {
        let why = format!("timed out after {:?}", self.hedge_delay);
        for Asked { address, .. } in &self.asked {
            self.routes().mark_failed(address, &why);
        }
    }

    /// Whether other nodes may be tried. If not, nothing is gained by giving up on a slow one.
    fn can_fail_over(&self) -> bool {
        !matches!(self.target, Target::Only(_))
    }

    fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    fn routes(&self) -> &'a Arc<Routes> {
        self.client.routes()
    }
}

fn end_of(attempt: &Attempt) -> AttemptEnd {
    match attempt {
        Attempt::Answered(response) => AttemptEnd::of(response),
        Attempt::Rejected(RequestError::Overloaded) => AttemptEnd::Overloaded,
        Attempt::NotSent(_) => AttemptEnd::NotSent,
        Attempt::Rejected(_) | Attempt::Silent(_) => AttemptEnd::Other,
    }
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

/// Sends a request to one node, and records for routing how it went. Until there is a
/// connection nothing is sent, so giving up on that is definite, whatever the operation.
async fn attempt(
    routes: &Arc<Routes>,
    address: &str,
    request: &Request,
    expected: Expected,
    connect_timeout: Duration,
    timeout: Duration,
) -> Attempt {
    let attempt = match routes.local_at(address) {
        Some(local) => {
            let response = pin!(request_local(local, request, timeout));
            tracked(routes, address, expected, response).await
        }
        None => {
            match tokio::time::timeout(connect_timeout, routes.member_connection(address)).await {
                Ok(Ok(connection)) => {
                    let response = pin!(connection.request(request, timeout));
                    tracked(routes, address, expected, response).await
                }
                Ok(Err(why)) => Attempt::NotSent(why),
                Err(_) => Attempt::NotSent(format!("no connection within {connect_timeout:?}")),
            }
        }
    };
    let refuses_all = matches!(
        &attempt,
        Attempt::Rejected(RequestError::Removed)
            | Attempt::Answered(Response::Refused(Refusal::NotReady))
    );
    if refuses_all {
        routes.maybe_refresh(true);
    }
    match &attempt {
        Attempt::Answered(Response::Refused(why @ Refusal::NotReady)) => {
            routes.mark_failed(address, &why.to_string());
        }
        Attempt::Answered(_) => routes.mark_ok(address),
        Attempt::NotSent(why) | Attempt::Silent(why) => routes.mark_failed(address, why),
        Attempt::Rejected(
            why @ (RequestError::Overloaded | RequestError::ShuttingDown | RequestError::Removed),
        ) => {
            routes.mark_failed(address, &why.to_string());
        }
        Attempt::Rejected(
            RequestError::CorruptContext | RequestError::Undecodable(_) | RequestError::Forbidden,
        ) => {}
    }
    attempt
}

/// Counts an attempt as in flight. Without an answer it counts as given up.
async fn tracked(
    routes: &Arc<Routes>,
    address: &str,
    expected: Expected,
    attempt: impl Future<Output = Attempt>,
) -> Attempt {
    let in_flight = routes.track(address, expected.response);
    let attempt = attempt.await;
    if let (Some(node), Attempt::Answered(response)) = (expected.node, &attempt) {
        routes.record_response(node, response, &in_flight);
    }
    if !matches!(attempt, Attempt::Silent(_)) {
        in_flight.end();
    }
    attempt
}

async fn request_local(local: &dyn LocalNode, request: &Request, timeout: Duration) -> Attempt {
    match tokio::time::timeout(timeout, local.request(request.clone())).await {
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
        let mut running = Running::default();
        let poll =
            |running: &mut Running| pin!(running.next()).poll(&mut Context::from_waker(&waker));
        assert_eq!(poll(&mut running), Poll::Ready(None));
        let asked = Asked { address: "second".to_owned(), generation: 0 };
        let ended = (asked, Attempt::NotSent("closed".into()));
        running.0 = vec![Box::pin(pending()), Box::pin(ready(ended.clone()))];
        assert_eq!(poll(&mut running), Poll::Ready(Some(ended)));
        assert_eq!(poll(&mut running), Poll::Pending);
    }
}
