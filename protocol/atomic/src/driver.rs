//! The driver: executes a proposer's steps against a [`Store`], with a timeout and backoff.
//!
//! The client library and the simulated client both use it, so simulated clusters test the
//! decisions that applications rely on.

use core::time::Duration;

use crate::{
    proposer::{Outcome, Proposer, Step, Update},
    record::{Record, Versioned},
};

/// The shortest timeout of a request, and the shortest backoff window.
const MIN_WAIT: Duration = Duration::from_millis(1);

/// The first backoff window, in rounds. With a shorter one, a proposer that was interrupted would
/// nearly always interrupt its rival in turn.
const MIN_WINDOW_ROUNDS: u32 = 4;

/// The longest backoff window, in rounds.
const MAX_WINDOW_ROUNDS: u32 = 16;

/// One key of a store, with the clock and the randomness that an operation on it needs.
pub trait Store {
    /// Why a get or put failed.
    type Error;

    /// Reads the key with a strict quorum, merges its siblings and remembers its causal context.
    ///
    /// # Errors
    /// Fails if the read is refused or times out, or if a sibling is not a [`Record`].
    fn get(&mut self, timeout: Duration) -> impl Future<Output = Result<Record, Self::Error>>;

    /// Writes `record` with a strict quorum and the context of the latest successful get.
    ///
    /// # Errors
    /// Fails if the write is not acknowledged. It may still have been stored.
    fn put(
        &mut self,
        record: Record,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), Self::Error>>;

    /// Returns whether another round may succeed after a request has failed with `error`.
    fn is_transient(error: &Self::Error) -> bool;

    /// Returns the time since an arbitrary origin, on a monotonic clock.
    fn now(&self) -> Duration;

    /// Waits for `pause`.
    fn sleep(&mut self, pause: Duration) -> impl Future<Output = ()>;

    /// Returns a uniformly random number from 0 to 1.
    fn jitter(&mut self) -> f64;
}

/// Why an operation returned no value.
///
/// `E` is the error of the request that ended the last round, or `None` if a rival ended it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Failure<E> {
    /// The update returned [`Update::Abort`] for this value, and has no effect.
    Aborted(Versioned),
    /// No round finished in time. The operation has no effect.
    Unavailable(Option<E>),
    /// The update may have taken effect, or may do so later.
    Unknown(Option<E>),
    /// A request failed in a way that no retry can fix. The operation has no effect.
    Rejected(E),
}

/// Runs `proposer` until it is done or `timeout` expires, and returns the value that it read or
/// wrote. `change` is passed to [`Proposer::on_found`].
///
/// # Errors
/// Fails if the update aborts, no round finishes in time, a request fails permanently or the
/// outcome cannot be determined. The update may have taken effect only after [`Failure::Unknown`].
pub async fn drive<S: Store>(
    mut store: S,
    mut proposer: Proposer,
    mut change: impl FnMut(&Versioned) -> Update,
    timeout: Duration,
) -> Result<Versioned, Failure<S::Error>> {
    let deadline = store.now().saturating_add(timeout);
    let mut backoff = Backoff::new(timeout);
    let mut cause = None;
    let mut step = Step::Get;

    loop {
        let began = store.now();
        let left = deadline.saturating_sub(began);
        let result = match step {
            Step::Get => {
                let found = store.get(left.max(MIN_WAIT)).await;
                found.map(|record| proposer.on_found(record, &mut change))
            }
            Step::Put(record) => {
                // A put does not fail over from a silent node, so leave time for a new round.
                let written = store.put(record, (left / 2).max(MIN_WAIT)).await;
                written.map(|()| proposer.on_acknowledged())
            }
            Step::Retry => {
                let cause = cause.take();
                let pause = backoff.next_window().mul_f64(store.jitter());
                if pause >= left || cause.as_ref().is_some_and(|error| !S::is_transient(error)) {
                    return Err(give_up::<S>(&proposer, cause));
                }
                store.sleep(pause).await;
                step = Step::Get;
                continue;
            }
            Step::Done(Outcome::Ok(current)) => return Ok(current),
            Step::Done(Outcome::Aborted(current)) => return Err(Failure::Aborted(current)),
            Step::Done(Outcome::Unknown) => return Err(Failure::Unknown(None)),
        };

        step = match result {
            Ok(step) => {
                backoff.observe(store.now().saturating_sub(began));
                step
            }
            Err(error) => {
                cause = Some(error);
                proposer.on_failed()
            }
        };
    }
}

fn give_up<S: Store>(proposer: &Proposer, cause: Option<S::Error>) -> Failure<S::Error> {
    match cause {
        _ if proposer.may_have_written() => Failure::Unknown(cause),
        Some(error) if !S::is_transient(&error) => Failure::Rejected(error),
        Some(_) | None => Failure::Unavailable(cause),
    }
}

/// Linear backoff with full jitter. It scales with the latency of requests, because a rival needs a
/// whole round without interruption, whether that takes a millisecond or a second. Exponential
/// growth would let the latest winner, whose window is the shortest, starve the others.
struct Backoff {
    /// The latency of the slowest successful request since the last pause.
    slowest: Duration,
    window_rounds: u32,
    max_window: Duration,
}

impl Backoff {
    fn new(timeout: Duration) -> Self {
        Self { slowest: MIN_WAIT, window_rounds: MIN_WINDOW_ROUNDS, max_window: timeout / 4 }
    }

    fn observe(&mut self, latency: Duration) {
        self.slowest = self.slowest.max(latency);
    }

    fn next_window(&mut self) -> Duration {
        const REQUESTS_PER_ROUND: u32 = 5;
        let window = self.slowest * REQUESTS_PER_ROUND * self.window_rounds;
        self.slowest = MIN_WAIT;
        self.window_rounds = (self.window_rounds + 1).min(MAX_WINDOW_ROUNDS);
        window.min(self.max_window)
    }
}
