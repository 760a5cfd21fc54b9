//! Atomic tables: one atomic register per record, which only rounds change (rules A1 to A6).
//!
//! The reads and writes that wait for a record at one gateway share a round, so that only gateways
//! compete with each other. A batch is complete before its round begins (rule A2). Its writes are
//! applied in order, each with its own result, and its reads see the record after the last of them.
//!
//! [`Contents`] is the register's value, and does no I/O.

mod contents;

use std::{borrow::Cow, cell::LazyCell, collections::VecDeque, sync::Arc};

use cartwheel_client::{AtomicError, Error as ClientError, Update};
use tokio::sync::oneshot;

use self::contents::Items;
pub(super) use self::contents::{Contents, Snapshot};
#[cfg(test)]
pub(super) use self::contents::{MAX_RECEIPTS, MAX_RESPONSE_BYTES};
use super::{
    batches::{Queued, fail_all},
    cluster::Cluster,
    queue::{ItemWrite, MAX_RESULT_BYTES, Waiting},
};
use crate::{
    clock::Now,
    error::{ApiError, Kind, Result},
    items::{SWEEP_GRACE_MICROS, WriteError, Written},
    tables::Table,
    value::bytes_of,
};

/// The most writes of one round. A record keeps the ids of several times as many (rule A4).
pub(super) const MAX_ROUND_WRITES: usize = 128;
/// How often a batch drops expired items before it gives up, because others keep writing new ones.
const MAX_EXPIRY_ROUNDS: usize = 8;

/// A request that waits for a round.
pub(super) enum Request {
    Read(Read),
    Write(Waiting),
}

/// A read of a whole record.
pub(super) struct Read {
    pub(super) table: Arc<Table>,
    /// The time of its arrival.
    pub(super) now: Now,
    pub(super) reply: oneshot::Sender<Result<Arc<Snapshot>>>,
}

impl Request {
    /// Returns the table's settings and the time at the request's arrival.
    fn arrival(&self) -> (Arc<Table>, Now) {
        match self {
            Self::Read(read) => (read.table.clone(), read.now),
            Self::Write(waiting) => (waiting.write.table.clone(), waiting.write.now),
        }
    }
}

impl Queued for Request {
    fn is_awaited(&self) -> bool {
        match self {
            Self::Read(read) => !read.reply.is_closed(),
            Self::Write(waiting) => waiting.is_awaited(),
        }
    }

    fn fail(self, error: ApiError) {
        match self {
            Self::Read(read) => drop(read.reply.send(Err(error))),
            Self::Write(waiting) => waiting.fail(error),
        }
    }
}

/// Answers all requests of a batch. That takes one round, unless the writes are too many for one.
pub(super) async fn serve(cluster: impl Cluster, key: Vec<u8>, mut batch: VecDeque<Request>) {
    loop {
        batch.retain(Request::is_awaited);
        // The last arrival has the newest table settings, and a time at which all were in progress.
        let Some((table, now)) = batch.back().map(Request::arrival) else { return };
        let writes = batch.iter().filter_map(|request| match request {
            Request::Read(_) => None,
            Request::Write(waiting) => Some(waiting.write.clone()),
        });
        let writes: Vec<_> = writes.take(MAX_ROUND_WRITES).collect();
        let register = Register { cluster: &cluster, table: &table, key: &key };
        let (contents, results) = match register.run(&writes, now).await {
            Ok(decided) => decided,
            Err(error) => return fail_all(batch, &error),
        };
        // A write may have set an expiry time in the past. The reads then need another round.
        let is_readable = writes.is_empty() || contents.expired(&table, now).is_empty();
        let snapshot = LazyCell::new(|| Arc::new(contents.into_snapshot()));
        let mut results = results.into_iter();
        for request in std::mem::take(&mut batch) {
            match request {
                Request::Read(_) if !is_readable => batch.push_back(request),
                // Sending fails if the client has disconnected, which leaves nobody to inform.
                Request::Read(read) => drop(read.reply.send(Ok(Arc::clone(&snapshot)))),
                Request::Write(waiting) => match results.next() {
                    Some(result) => waiting.answer(result.map_err(WriteError::Refused)),
                    None => batch.push_back(Request::Write(waiting)),
                },
            }
        }
    }
}

/// The atomic register of one record.
pub(super) struct Register<'a, C> {
    pub(super) cluster: &'a C,
    pub(super) table: &'a Table,
    pub(super) key: &'a [u8],
}

impl<C: Cluster> Register<'_, C> {
    /// Drops the items that expired, and the responses that were stored, more than an hour ago.
    /// Returns the number of those items. The record itself stays (rule A5).
    pub(super) async fn sweep(&self, now: Now) -> Result<u64> {
        let cutoff = Now { micros: now.micros.saturating_sub(SWEEP_GRACE_MICROS), ..now };
        let mut contents = self.get().await?;
        let has_old_responses = contents.drop_responses_before(cutoff);
        let mut expired = contents.expired(self.table, cutoff);
        if !expired.is_empty() {
            expired = contents.expired(&self.cluster.current_table(self.table).await?, cutoff);
        }
        if expired.is_empty() && !has_old_responses {
            return Ok(0);
        }
        let sweep = |contents: &mut Contents| {
            contents.drop_responses_before(cutoff);
            contents.remove(&expired)
        };
        Ok(self.update(sweep).await?.1)
    }

    /// Drops the expired items, and applies as many of the first `writes` as one round can hold, at
    /// least one. Returns the decided contents and the results of those writes.
    ///
    /// Merely hiding an item would let a gateway with an earlier time show it again. It is dropped
    /// only by table settings that were read after the item itself (rule G5).
    async fn run(
        &self,
        writes: &[Arc<ItemWrite>],
        now: Now,
    ) -> Result<(Contents, Vec<Result<Written>>)> {
        let mut table = Cow::Borrowed(self.table);
        let mut expired = Items::new();
        for _ in 0..=MAX_EXPIRY_ROUNDS {
            let change = |contents: &mut Contents| {
                contents.remove(&expired);
                contents.expired(&table, now).is_empty().then(|| write_some(contents, writes))
            };
            let (contents, results) = if writes.is_empty() && expired.is_empty() {
                let mut contents = self.get().await?;
                let results = change(&mut contents);
                (contents, results)
            } else {
                self.update(change).await?
            };
            if let Some(results) = results {
                return Ok((contents, results));
            }
            table = Cow::Owned(self.cluster.current_table(self.table).await?);
            expired = contents.expired(&table, now);
        }
        Err(AtomicError::Unavailable(ClientError::Contended).into())
    }

    async fn get(&self) -> Result<Contents> {
        let value = self.cluster.get_atomic(self.table, self.key).await?;
        Contents::decode(self.table, value.as_deref())
    }

    /// Changes the contents in a round, and returns them with the result of `change`, which must be
    /// deterministic.
    ///
    /// A proposer may make several proposals, and any one of them can be the one that is decided.
    /// Each therefore carries its number, from which its input is found again.
    async fn update<T: Send>(
        &self,
        change: impl Fn(&mut Contents) -> T + Sync,
    ) -> Result<(Contents, T)> {
        let propose = |input: Option<&[u8]>| -> Result<(Contents, T)> {
            let mut contents = Contents::decode(self.table, input)?;
            let result = change(&mut contents);
            Ok((contents, result))
        };
        let mut inputs = Vec::new();
        let mut latest = None;
        let decided = self.cluster.update_atomic(self.table, self.key, |input| {
            let number = inputs.len();
            inputs.push(input.map(<[u8]>::to_vec));
            match latest.insert(propose(input)) {
                Ok((contents, _)) => Update::Set(contents.encode(number)),
                Err(_) => Update::Abort,
            }
        });
        let number = match decided.await {
            Ok(value) => value.as_deref().and_then(Contents::proposal_number),
            Err(AtomicError::ConditionFailed(_)) => inputs.len().checked_sub(1),
            Err(error) => return Err(error.into()),
        };
        match (number, latest) {
            (Some(number), Some(latest)) if number + 1 == inputs.len() => latest,
            (Some(number), _) if number < inputs.len() => propose(inputs[number].as_deref()),
            _ => Err(ApiError::bug()),
        }
    }
}

/// Applies the first `writes` until their results fill a round, and returns those.
fn write_some(contents: &mut Contents, writes: &[Arc<ItemWrite>]) -> Vec<Result<Written>> {
    let mut results = Vec::new();
    let mut bytes = 0;
    for write in writes {
        let result = contents.write(write);
        bytes += match &result {
            Ok(written) => bytes_of(&written.old) + bytes_of(&written.new),
            Err(error) => bytes_of(&error.item),
        };
        results.push(result);
        if bytes >= MAX_RESULT_BYTES {
            break;
        }
    }
    results
}

/// Every failure of a register is a retryable server error, which no client takes for a definite
/// failure. The message says whether the write may have taken effect.
impl From<AtomicError> for ApiError {
    fn from(error: AtomicError) -> Self {
        let kind = if let AtomicError::Unavailable(cause) = &error {
            Kind::of_cause(cause)
        } else if matches!(error, AtomicError::Rejected(ClientError::BadValue(_))) {
            Kind::Undecodable
        } else {
            Kind::Internal
        };
        let message = match error {
            AtomicError::Unavailable(cause) => format!(
                "An atomic table needs a quorum of the key's owners, and no round finished in \
                 time; this attempt changed nothing ({cause})"
            ),
            AtomicError::Unknown(cause) => {
                format!("The outcome is unknown: a write may or may not take effect ({cause})")
            }
            AtomicError::Rejected(_) | AtomicError::ConditionFailed(_) | _ => error.to_string(),
        };
        Self::new(kind, message)
    }
}
