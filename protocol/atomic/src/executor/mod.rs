//! Executes a proposer's steps against a [`Store`], with a timeout and backoff.
//!
//! The client library and the simulated client both use it, so simulated clusters test the
//! decisions that applications rely on.

use core::time::Duration;

use crate::{
    pacing::{MIN_WAIT, Pacing},
    proposer::{Outcome, Proposer, Step, Update},
    record::{Record, Versioned},
};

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

    /// Returns whether too short a timeout can cause `error` in a healthy store.
    fn may_be_timeout(error: &Self::Error) -> bool;

    /// Returns the time since an arbitrary origin, on a monotonic clock.
    fn now(&self) -> Duration;

    /// Waits for `pause`.
    fn sleep(&mut self, pause: Duration) -> impl Future<Output = ()>;

    /// Returns a uniformly random number from 0 to 1.
    fn jitter(&mut self) -> f64;
}

/// Why an operation returned no value.
///
/// `E` is the error of the latest failed request that had enough time. It is `None` if rivals used
/// up the time, even if the deadline then cut a request short.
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
/// wrote. `change` is passed to [`Proposer::on_found`], and also called before a wait for a rival.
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
    let mut pacing = Pacing::new(timeout);
    let mut cause = None;
    let mut may_retry = true;
    let mut step = Step::Get;

    loop {
        let began = store.now();
        let left = deadline.saturating_sub(began);
        // A put does not fail over from a silent node, so it leaves time for a new round.
        let allowed = if matches!(step, Step::Put(_)) { left / 2 } else { left }.max(MIN_WAIT);
        let response = match step {
            Step::Get => store.get(allowed).await.map(Response::Found),
            Step::Put(record) => store.put(record, allowed).await.map(|()| Response::Acknowledged),
            Step::Retry => {
                let pause = pacing.backoff(store.jitter());
                if pause >= left || !may_retry {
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

        let latency = store.now().saturating_sub(began);
        let left = left.saturating_sub(latency);
        pacing.observe(latency, response.is_ok());
        // Without a write quorum, the failed promises of other clients look like rivals.
        let has_lasting_cause = pacing.has_wasted_time();

        // Discarding a first get only delays the operation, so waiting cannot affect safety.
        if let Ok(Response::Found(found)) = &response
            && proposer.would_interrupt(found)
            && let would_abort = proposer.would_abort(found, &mut change)
            && let Some(pause) = pacing.wait_for(found, would_abort, left, store.jitter())
        {
            cause.take_if(|_| !has_lasting_cause);
            if pause >= left {
                return Err(give_up::<S>(&proposer, cause));
            }
            store.sleep(pause).await;
            step = Step::Get;
            continue;
        }

        step = match response {
            Ok(Response::Found(found)) => {
                let step = proposer.on_found(found, &mut change);
                if step == Step::Retry {
                    pacing.on_interrupted();
                    cause.take_if(|_| !has_lasting_cause);
                }
                step
            }
            Ok(Response::Acknowledged) => proposer.on_acknowledged(),
            Err(error) => {
                may_retry = S::is_transient(&error);
                // A request that the deadline cut short must not hide what used up the time.
                let is_cut_short = S::may_be_timeout(&error) && pacing.is_short(allowed);
                let is_explained = cause.is_some() || pacing.has_met_rival();
                if !(is_cut_short && is_explained) {
                    cause = Some(error);
                }
                proposer.on_failed()
            }
        };
    }
}

/// The response to a successful request.
enum Response {
    Found(Record),
    Acknowledged,
}

fn give_up<S: Store>(proposer: &Proposer, cause: Option<S::Error>) -> Failure<S::Error> {
    match cause {
        _ if proposer.may_have_written() => Failure::Unknown(cause),
        Some(error) if !S::is_transient(&error) => Failure::Rejected(error),
        Some(_) | None => Failure::Unavailable(cause),
    }
}

#[cfg(test)]
mod tests;
