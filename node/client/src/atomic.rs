//! Atomic registers: drives the proposer of `cartwheel-atomic` with strict gets and puts.

use std::{
    fmt::Display,
    time::{Duration, Instant},
};

use cartwheel_atomic::{
    Config, Failure, MAX_OVERHEAD, Proposer, ProposerId, Record, Store, Update, Versioned, drive,
};
use cartwheel_protocol::{limits::MAX_VALUE, request::Refusal};
use tokio::time::sleep;

use crate::{
    client::Client,
    error::Error,
    values::{Context, Options},
};

/// Linearizable reads and updates of the keys in one bucket; see [`Client::atomic`].
///
/// An update is a round of CASPaxos: three strict gets and two strict puts. It waits for a round
/// that is under way on its key, and retries with randomized backoff if another interrupts it.
/// Unlike the rest of the store, an atomic register is unavailable without a quorum of its owners.
///
/// The bucket must be atomic (`cartwheel bucket create --atomic`), which refuses plain writes. A
/// deleted key keeps a small record forever. Dropping the future of an update leaves its outcome
/// unknown.
///
/// # Example
///
/// ```no_run
/// use cartwheel_client::{AtomicError, Client, Options, Update};
///
/// # async fn example(client: Client) -> Result<(), AtomicError> {
/// let atomic = client.atomic(Options::bucket("orders"));
///
/// // Take a lock, unless somebody holds it.
/// match atomic.compare_and_swap(b"lock", None, Some(b"ann")).await {
///     Ok(_) => println!("locked"),
///     Err(AtomicError::ConditionFailed(holder)) => println!("held by {holder}"),
///     Err(error) => return Err(error),
/// }
///
/// // Draw a number that no other client gets.
/// let increment = |old: Option<&[u8]>| match old.map_or(Ok([0; 8]), <[u8; 8]>::try_from) {
///     Ok(bytes) => Update::Set((u64::from_be_bytes(bytes) + 1).to_be_bytes().to_vec()),
///     Err(_) => Update::Abort,
/// };
/// let drawn = atomic.update(b"invoice-number", increment).await?;
/// println!("{:?}", drawn.value);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Atomic {
    client: Client,
    options: Options,
}

/// The error of an operation on an atomic register.
///
/// The variant says whether the register may have changed. The [`Error`] inside only describes why
/// no round finished.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum AtomicError {
    /// The condition did not hold for this value, which was current. Nothing has changed.
    #[error("condition failed at version {}", .0.version)]
    ConditionFailed(Versioned),
    /// No round finished in time, for lack of a strict quorum or because of contention or overload.
    /// Nothing has changed, and it is safe to retry.
    #[error("the atomic register is unavailable and was not changed ({})", cause(.0))]
    Unavailable(Error),
    /// The update may have taken effect, or may do so later. Repeating it may apply it twice.
    #[error("the atomic register may or may not have changed ({})", cause(.0))]
    Unknown(Error),
    /// The request is invalid or forbidden, so a retry cannot succeed. Nothing has changed.
    #[error(transparent)]
    Rejected(Error),
}

impl AtomicError {
    fn of_failure(failure: Failure<Error>) -> Self {
        match failure {
            Failure::Aborted(current) => Self::ConditionFailed(current),
            Failure::Unavailable(cause) => Self::Unavailable(cause.unwrap_or(Error::Contended)),
            Failure::Unknown(cause) => Self::Unknown(cause.unwrap_or(Error::Contended)),
            Failure::Rejected(cause @ Error::Refused(refusal)) if refusal.is_overload() => {
                Self::Unavailable(cause)
            }
            Failure::Rejected(cause) => Self::Rejected(cause),
        }
    }
}

/// Describes a failed request without its own outcome, which is not that of the operation.
fn cause(error: &Error) -> &dyn Display {
    if let Error::Unknown(ambiguity) = error { ambiguity } else { error }
}

impl Client {
    /// Returns a handle to the atomic registers in the bucket of `options`, which must be
    /// atomic.
    ///
    /// Requests always use strict quorums. The timeout covers a whole operation with its retries.
    pub fn atomic(&self, options: Options) -> Atomic {
        Atomic { client: self.clone(), options: options.strict() }
    }
}

impl Atomic {
    /// The longest value of an atomic register, in bytes: 1 MiB less 8 KiB for its metadata.
    pub const MAX_VALUE: usize = MAX_VALUE - MAX_OVERHEAD;

    /// Returns the register's current value.
    ///
    /// The first read after an update runs a round, to make sure that the value is decided. Later
    /// reads take one strict get.
    ///
    /// # Errors
    /// Returns [`AtomicError::Unavailable`] or [`AtomicError::Rejected`].
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Versioned, AtomicError> {
        let proposer = Proposer::read(ProposerId(rand::random()), Config::default());
        self.run(key.as_ref(), proposer, &mut |_| Update::Abort).await
    }

    /// Replaces the value with `new` if it equals `expected`, and returns the new value and
    /// version. `None` stands for a missing or deleted key.
    ///
    /// # Errors
    /// Returns [`AtomicError::ConditionFailed`] with the current value if that is not `expected`.
    /// Other errors are as for [`Atomic::update`].
    pub async fn compare_and_swap(
        &self,
        key: impl AsRef<[u8]>,
        expected: Option<&[u8]>,
        new: Option<&[u8]>,
    ) -> Result<Versioned, AtomicError> {
        self.swap_if(key, |current| current.value.as_deref() == expected, new).await
    }

    /// Like [`Atomic::compare_and_swap`], for any condition on the current value and version. A
    /// condition on the version also notices a value that was changed and changed back.
    /// `condition` may run several times.
    ///
    /// # Errors
    /// See [`Atomic::compare_and_swap`].
    pub async fn swap_if(
        &self,
        key: impl AsRef<[u8]>,
        condition: impl Fn(&Versioned) -> bool + Send,
        new: Option<&[u8]>,
    ) -> Result<Versioned, AtomicError> {
        let mut swap = move |current: &Versioned| match new {
            _ if !condition(current) => Update::Abort,
            Some(new) => Update::Set(new.to_vec()),
            None => Update::Delete,
        };
        self.run_update(key.as_ref(), &mut swap).await
    }

    /// Atomically applies `change` to the current value, and returns the new value and version.
    ///
    /// `change` may run twice without contention, and more often with it, also on values that never
    /// take effect. At most one of its results is applied, and not necessarily the last, so rely
    /// only on the returned value.
    ///
    /// # Errors
    /// Returns [`AtomicError::ConditionFailed`] if `change` returns [`Update::Abort`], and
    /// [`AtomicError::Rejected`] for a value longer than [`Atomic::MAX_VALUE`]. Only after
    /// [`AtomicError::Unknown`] may the register have changed.
    pub async fn update(
        &self,
        key: impl AsRef<[u8]>,
        mut change: impl FnMut(Option<&[u8]>) -> Update + Send,
    ) -> Result<Versioned, AtomicError> {
        self.run_update(key.as_ref(), &mut |current| change(current.value.as_deref())).await
    }

    async fn run_update(
        &self,
        key: &[u8],
        change: &mut (dyn FnMut(&Versioned) -> Update + Send),
    ) -> Result<Versioned, AtomicError> {
        // An oversized value aborts the update, which rules out the proposals of earlier rounds.
        let mut oversized = None;
        let mut limited = |old: &Versioned| {
            let update = change(old);
            oversized = match &update {
                Update::Set(value) if value.len() > Self::MAX_VALUE => Some(value.len()),
                Update::Set(_) | Update::Delete | Update::Abort => None,
            };
            if oversized.is_some() { Update::Abort } else { update }
        };
        let proposer = Proposer::update(ProposerId(rand::random()), Config::default());
        let result = self.run(key, proposer, &mut limited).await;
        if let (Err(AtomicError::ConditionFailed(_)), Some(length)) = (&result, oversized) {
            return Err(AtomicError::Rejected(Error::Invalid(format!(
                "the value has {length} bytes; an atomic register holds at most {}",
                Self::MAX_VALUE
            ))));
        }
        result
    }

    /// Runs the proposer until it is done or the timeout expires.
    async fn run(
        &self,
        key: &[u8],
        proposer: Proposer,
        change: &mut (dyn FnMut(&Versioned) -> Update + Send),
    ) -> Result<Versioned, AtomicError> {
        let register = Register {
            atomic: self.clone(),
            key: key.to_vec(),
            context: None,
            began: Instant::now(),
        };
        let result = drive(register, proposer, change, self.options.timeout).await;
        result.map_err(AtomicError::of_failure)
    }

    /// Refuses a bucket in which a plain write could erase a promise (rule A3).
    async fn check_bucket(&self, options: &Options) -> Result<(), Error> {
        if self.client.bucket(options).await?.is_atomic {
            return Ok(());
        }
        Err(Error::Invalid(format!(
            "the bucket {} is not atomic; create one with `cartwheel bucket create NAME --atomic`",
            options.bucket
        )))
    }
}

/// One key of the cluster, for the duration of one operation.
struct Register {
    atomic: Atomic,
    key: Vec<u8>,
    /// The context of the latest successful get.
    context: Option<Context>,
    began: Instant,
}

impl Store for Register {
    type Error = Error;

    async fn get(&mut self, timeout: Duration) -> Result<Record, Error> {
        let options = self.atomic.options.clone().with_timeout(timeout);
        self.atomic.check_bucket(&options).await?;
        let found = self.atomic.client.get(&self.key, &options).await?;
        let record =
            Record::decode(&found.values).map_err(|why| Error::BadValue(why.to_string()))?;
        self.context = Some(found.context);
        Ok(record)
    }

    async fn put(&mut self, record: Record, timeout: Duration) -> Result<(), Error> {
        let options = self.atomic.options.clone().with_timeout(timeout);
        let value = record.encode();
        let client = &self.atomic.client;
        client.put_unchecked(&self.key, self.context.as_ref(), &value, &options).await.map(drop)
    }

    fn is_transient(error: &Error) -> bool {
        match error {
            // Rival promises have filled the key. The next round reads them, and so replaces them.
            Error::Refused(Refusal::TooManySiblings(_)) => true,
            // A new round would bypass the retry budget.
            Error::Refused(refusal) if refusal.is_overload() => false,
            Error::Refused(refusal) => refusal.is_node_specific(),
            Error::Unavailable { .. }
            | Error::Unknown(_)
            | Error::Unreachable(_)
            | Error::Contended => true,
            Error::CorruptContext
            | Error::Forbidden
            | Error::BucketName(_)
            | Error::Unexpected(_)
            | Error::BadValue(_)
            | Error::Invalid(_) => false,
        }
    }

    fn may_be_timeout(error: &Error) -> bool {
        // A node sheds a request that it cannot serve before its deadline.
        matches!(
            error,
            Error::Unavailable { .. }
                | Error::Unknown(_)
                | Error::Unreachable(_)
                | Error::Refused(Refusal::Overloaded)
        )
    }

    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    async fn sleep(&mut self, pause: Duration) {
        sleep(pause).await;
    }

    fn jitter(&mut self) -> f64 {
        rand::random()
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::client::retry::Ambiguity;

    use super::*;

    #[test]
    fn an_error_names_one_outcome_and_its_cause() {
        let text = |failure| AtomicError::of_failure(failure).to_string();
        assert_eq!(
            text(Failure::Unknown(None)),
            "the atomic register may or may not have changed (too many concurrent operations on \
             the key; try a longer timeout)"
        );
        let lost_promise = Error::Unknown(Ambiguity::Unavailable { have: 1, need: 2 });
        assert_eq!(
            text(Failure::Unavailable(Some(lost_promise))),
            "the atomic register is unavailable and was not changed (1 of 2 acknowledged in time)"
        );
    }
}
