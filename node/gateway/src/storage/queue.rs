//! The queues of a gateway, and the writes of available tables: all that wait for one record share
//! one read and one commit (rule G8).
//!
//! A write whose answer depends on the old value moves to a second queue of the same record, which
//! reads strictly (rule G2). The two queues race like two gateways do, which rule G1 makes safe,
//! and the always-writable writes never wait for the owners.

use std::{collections::VecDeque, sync::Arc};

use cartwheel_client::{Error as ClientError, Refusal};
use tokio::sync::oneshot;

use super::{
    atomic::{self, Contents, Read, Request, Snapshot},
    batches::{Batches, Queued, fail_all},
    cluster::Cluster,
};
use crate::{
    call::WriteId,
    clock::Now,
    error::{ApiError, Kind, Result},
    expression::Condition,
    items::{Commit, Record, Returns, Stored, Write, WriteError, Written},
    tables::{Place, Table},
    value::bytes_of,
};

/// The bytes of old and new items after which a commit takes no further write. Each write's result
/// stays in memory until the commit is acknowledged.
pub(super) const MAX_RESULT_BYTES: usize = 8 << 20;
/// How often writes are applied to a new read after the cart turned out fuller than it was read.
const MAX_REREADS: usize = 2;

/// The queues of one gateway.
#[derive(Default)]
pub(crate) struct Queues {
    /// The writes of available tables.
    available: Batches<QueueKey, Waiting>,
    /// The reads and writes of atomic tables, by the record's key.
    atomic: Batches<Vec<u8>, Request>,
}

/// One write of one item.
pub(crate) struct ItemWrite {
    pub(crate) table: Arc<Table>,
    pub(crate) place: Place,
    pub(crate) write: Write,
    /// What must hold for the current item. Only the writes of atomic tables may have a condition.
    pub(crate) condition: Option<Condition>,
    pub(crate) returns: Returns,
    pub(crate) id: WriteId,
    /// The time of its arrival.
    pub(crate) now: Now,
    /// The cluster's wire version at that time.
    pub(crate) wire_version: u8,
}

#[derive(Clone, Eq, Hash, PartialEq)]
struct QueueKey {
    /// The record's key, which begins with its table's id.
    record: Vec<u8>,
    is_strict: bool,
}

/// A write in a queue.
pub(super) struct Waiting {
    pub(super) write: Arc<ItemWrite>,
    reply: oneshot::Sender<Outcome>,
}

pub(super) type Outcome = std::result::Result<Written, WriteError>;

/// The writes of one commit, with the outcomes that hold if the commit succeeds.
type Applied = Vec<(Waiting, Outcome)>;

impl Queues {
    /// Queues `writes` at once, so that those of one record share a read. Returns a future for the
    /// result of each. A write whose future is dropped may or may not take effect.
    ///
    /// A result is [`Kind::Throttled`] if the queue was full and nothing was written, and
    /// [`Kind::Internal`] if the cluster did not answer; the outcome is then unknown.
    pub(crate) fn submit<'a, C: Cluster>(
        &'a self,
        cluster: &'a C,
        writes: &'a [Arc<ItemWrite>],
    ) -> Vec<impl Future<Output = Result<Written>> + use<'a, C>> {
        let replies = self.enqueue(cluster, writes, false);
        let result = |(write, reply)| self.result(cluster, write, reply);
        writes.iter().zip(replies).map(result).collect()
    }

    /// Waits for the outcome of a write, and repeats it on a strict read if it needs the owners.
    async fn result(
        &self,
        cluster: &impl Cluster,
        write: &Arc<ItemWrite>,
        reply: oneshot::Receiver<Outcome>,
    ) -> Result<Written> {
        let mut outcome = reply.await;
        if matches!(outcome, Ok(Err(WriteError::NeedsOwners))) {
            outcome = self.enqueue(cluster, std::slice::from_ref(write), true).remove(0).await;
        }
        Ok(outcome.map_err(|_| ApiError::bug())??)
    }

    /// Queues a read of an atomic table's record at once, and returns a future for its decided
    /// contents, without the items that have expired at `now`.
    pub(super) fn read_atomic<C: Cluster>(
        &self,
        cluster: &C,
        table: &Table,
        key: &[u8],
        now: Now,
    ) -> impl Future<Output = Result<Arc<Snapshot>>> + use<C> {
        let (reply, receiver) = oneshot::channel();
        let read = Read { table: Arc::new(table.clone()), now, reply };
        self.enqueue_atomic(cluster, vec![(key.to_vec(), Request::Read(read))]);
        async { receiver.await.map_err(|_| ApiError::bug())? }
    }

    /// Appends writes to their queues, and returns the receivers of their outcomes.
    fn enqueue(
        &self,
        cluster: &impl Cluster,
        writes: &[Arc<ItemWrite>],
        is_strict: bool,
    ) -> Vec<oneshot::Receiver<Outcome>> {
        let mut replies = Vec::with_capacity(writes.len());
        let mut atomic = Vec::new();
        let mut available = Vec::new();
        for write in writes {
            let (reply, receiver) = oneshot::channel();
            replies.push(receiver);
            let waiting = Waiting { write: write.clone(), reply };
            let record = write.place.record.clone();
            if write.table.is_atomic() {
                atomic.push((record, Request::Write(waiting)));
            } else {
                available.push((QueueKey { record, is_strict }, waiting));
            }
        }
        self.enqueue_atomic(cluster, atomic);
        let cluster = cluster.clone();
        self.available.push(available, move |key, batch| write_batch(cluster.clone(), key, batch));
        replies
    }

    fn enqueue_atomic(&self, cluster: &impl Cluster, requests: Vec<(Vec<u8>, Request)>) {
        let cluster = cluster.clone();
        self.atomic.push(requests, move |key, batch| atomic::serve(cluster.clone(), key, batch));
    }

    /// Whether no record has a queue.
    #[cfg(test)]
    pub(super) fn is_idle(&self) -> bool {
        self.available.is_idle() && self.atomic.is_idle()
    }
}

impl ItemWrite {
    /// Checks that the write would be accepted by an empty record. Stores nothing.
    pub(crate) fn validate(&self) -> Result<()> {
        if self.table.is_atomic() {
            return Contents::default().write(self).map(drop);
        }
        let mut record = Record::decode(&self.table, empty(&self.table), true, self.now)?;
        match record.write(&self.place, &self.write, self.id) {
            Ok(_) | Err(WriteError::NeedsOwners) => Ok(()),
            Err(WriteError::Refused(error)) => Err(error),
        }
    }

    /// Whether the write has its effect without a read. With a sort key, a deletion cancels only
    /// what it has read.
    fn may_skip_read(&self) -> bool {
        self.table.sort.is_none() || !matches!(self.write, Write::Delete)
    }
}

impl Waiting {
    pub(super) fn answer(self, outcome: Outcome) {
        // Sending fails if the client has disconnected, which leaves nobody to inform.
        drop(self.reply.send(outcome));
    }
}

impl Queued for Waiting {
    fn is_awaited(&self) -> bool {
        !self.reply.is_closed()
    }

    fn fail(self, error: ApiError) {
        self.answer(Err(WriteError::Refused(error)));
    }
}

/// Answers all writes of a batch. That takes one read and one commit, unless the batch is too
/// large for one commit or a cart was filled concurrently.
async fn write_batch(cluster: impl Cluster, key: QueueKey, mut batch: VecDeque<Waiting>) {
    let mut rereads = 0;
    loop {
        batch.retain(Waiting::is_awaited);
        // The last arrival has the newest table settings, and a time at which all were in progress.
        let Some(last) = batch.back().map(|waiting| waiting.write.clone()) else { return };
        let table = &*last.table;
        let read = cluster.read_record(table, &key.record, key.is_strict).await;
        let (stored, context, read_error) = match read {
            Ok((stored, context)) => (stored, context, None),
            // An update removes only what it overwrites, even if it has read nothing (rule G1).
            Err(error) if !key.is_strict && is_unreadable(&error) => {
                (empty(table), None, Some(ApiError::from(error)))
            }
            Err(error) => return fail_all(batch, &error.into()),
        };
        let (applied, commit) = match Record::decode(table, stored, key.is_strict, last.now) {
            Ok(record) => {
                apply(record.with_wire_version(last.wire_version), &mut batch, read_error.as_ref())
            }
            Err(error) => return fail_all(batch, &error),
        };
        let Err(error) = cluster.commit(table, &key.record, context, commit).await else {
            applied.into_iter().for_each(|(waiting, outcome)| waiting.answer(outcome));
            continue;
        };
        applied.into_iter().rev().for_each(|(waiting, _)| batch.push_front(waiting));
        // In a full cart the coordinator held other entries than the read showed, and has stored
        // nothing. A new read tells which of the writes still fit.
        if !matches!(error, ClientError::Refused(Refusal::CartFull(_))) || rereads == MAX_REREADS {
            return fail_all(batch, &error.into());
        }
        rereads += 1;
    }
}

/// Applies as many writes from the front of `batch` as one commit can hold, and answers those that
/// need not wait for it. `read_error` is set if the record is empty because its read failed.
fn apply(
    mut record: Record<'_>,
    batch: &mut VecDeque<Waiting>,
    read_error: Option<&ApiError>,
) -> (Applied, Commit) {
    let mut applied = Applied::new();
    let mut bytes = 0;
    while bytes < MAX_RESULT_BYTES
        && let Some(waiting) = batch.pop_front()
    {
        if let Some(error) = read_error.filter(|_| !waiting.write.may_skip_read()) {
            waiting.fail(error.clone());
            continue;
        }
        let ItemWrite { place, write, id, .. } = &*waiting.write;
        match (record.write(place, write, *id), read_error) {
            (Ok(written), _) => {
                bytes += bytes_of(&written.old) + bytes_of(&written.new);
                applied.push((waiting, Ok(written)));
            }
            // A strict read would fail like the sloppy one.
            (Err(WriteError::NeedsOwners), Some(error)) => waiting.fail(error.clone()),
            // The commit is full. On a fresh record, the write fits or gets its own error.
            (Err(WriteError::Refused(error)), _)
                if error.kind == Kind::Internal && !applied.is_empty() =>
            {
                batch.push_front(waiting);
                break;
            }
            // The refusal may be due to an earlier write, and holds only if that is committed.
            (Err(error @ WriteError::Refused(_)), _) if !applied.is_empty() => {
                applied.push((waiting, Err(error)));
            }
            (Err(error), _) => waiting.answer(Err(error)),
        }
    }
    (applied, record.into_commit())
}

/// Whether a read failed for lack of readable replicas. A write may still find its quorum: W may
/// be smaller than R, and a corrupt replica accepts writes but answers no read.
fn is_unreadable(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Unavailable { .. }
            | ClientError::Unreachable(_)
            | ClientError::Refused(Refusal::Corrupt)
    )
}

/// The content of a record that was never written.
pub(super) fn empty(table: &Table) -> Stored {
    match table.sort {
        Some(_) => Stored::Cart { additions: Vec::new(), cancelled: Vec::new() },
        None => Stored::Register(Vec::new()),
    }
}
