//! The registry: requests to the catalogue's registers, and to the nodes that remember them. Both
//! gateways and the command line use it.

use std::time::Duration;

use cartwheel_client::{
    Ambiguity, Atomic, AtomicError, Client, Error, Options, RecordVersion, Update, Versioned,
    catalogue::{ConfirmError, Revision, SYSTEM_BUCKET},
};
use futures::{Stream, StreamExt, TryStreamExt, stream, stream::FuturesUnordered};
use tokio::time::timeout;

use super::{
    confirmations::{Confirmations, Peer},
    record::{ACCESS_KEYS, DELETED_TABLES, Entry, Record, TABLES, is_catalogue_key},
};
use crate::{access::AccessKey, tables::Table};

/// The number of records that are read concurrently.
const CONCURRENT_READS: usize = 16;
/// How long a creation or update waits for the other nodes to store it.
const ANNOUNCEMENT_WAIT: Duration = Duration::from_secs(1);

/// The catalogue of the cluster that a client is connected to.
#[derive(Clone, Copy)]
pub(crate) struct Registry<'a>(pub(crate) &'a Client);

impl Registry<'_> {
    /// Returns the decided state of a record.
    pub(crate) async fn read(self, key: &str) -> Result<Record, Error> {
        match self.atomic().get(key.as_bytes()).await {
            Ok(found) => decode(key, &found),
            Err(error) => Err(client_error(error)),
        }
    }

    /// Returns the decided state of the table with this name.
    pub(crate) async fn table(self, name: &str) -> Result<Option<Table>, Error> {
        let record = self.read(&format!("{TABLES}{name}")).await?;
        Ok(record.entry.and_then(Entry::into_table).as_deref().cloned())
    }

    /// Reads several records concurrently, and yields them in any order.
    pub(super) fn read_each(
        self,
        keys: Vec<String>,
    ) -> impl Stream<Item = Result<(String, Record), Error>> + Send {
        let reads = stream::iter(keys)
            .map(move |key| async move { self.read(&key).await.map(|record| (key, record)) });
        reads.buffer_unordered(CONCURRENT_READS)
    }

    /// Returns every catalogue key that starts with `prefix`, with a token that changes whenever
    /// the record does. The listing is strict, and complete or an error (rule G6).
    pub(super) async fn list(
        self,
        prefix: &str,
    ) -> Result<Vec<(String, Option<RecordVersion>)>, Error> {
        let listed = self.0.list(prefix.as_bytes(), &options()).all().await?;
        // The catalogue's own keys are UTF-8.
        let named =
            listed.into_iter().map(|of| Some((String::from_utf8(of.key).ok()?, of.version)));
        Ok(named.flatten().filter(|(key, _)| is_catalogue_key(key)).collect())
    }

    /// Returns the entries under all keys that start with `prefix`, with the rest of their keys.
    pub(super) async fn entries(self, prefix: &str) -> Result<Vec<(String, Entry)>, Error> {
        let keys = self.list(prefix).await?.into_iter().map(|(key, _)| key).collect();
        let records: Vec<(String, Record)> = self.read_each(keys).try_collect().await?;
        let entries = records.into_iter().filter_map(|(key, record)| {
            Some((key.strip_prefix(prefix)?.to_owned(), record.entry?))
        });
        Ok(entries.collect())
    }

    /// Returns all access keys with their ids, including those that are being revoked.
    pub(crate) async fn access_keys(self) -> Result<Vec<(String, AccessKey)>, Error> {
        let entries = self.entries(ACCESS_KEYS).await?.into_iter();
        let keys = entries.filter_map(|(id, entry)| Some((id, entry.into_access_key()?)));
        Ok(keys.map(|(id, key)| (id, AccessKey::clone(&key))).collect())
    }

    /// Replaces a record's entry with the result of `change`, atomically, and returns the new
    /// state. The inner error is that of `change`, and means that the entry is unchanged.
    pub(crate) async fn change<E: Send>(
        self,
        key: &str,
        change: impl Fn(Option<Entry>) -> Result<Option<Entry>, E> + Send + Sync,
    ) -> Result<Result<Record, E>, Error> {
        let mut aborted = None;
        let update = |current: Option<&[u8]>| match decode_entry(key, current).map(&change) {
            Ok(Ok(Some(entry))) => Update::Set(entry.encode()),
            Ok(Ok(None)) => Update::Delete,
            Ok(Err(refusal)) => {
                aborted = Some(Ok(Err(refusal)));
                Update::Abort
            }
            Err(undecodable) => {
                aborted = Some(Err(undecodable));
                Update::Abort
            }
        };
        let outcome = self.atomic().update(key.as_bytes(), update).await;
        match (outcome, aborted) {
            (Ok(written), _) => {
                // The first read of a value takes a round (rule A2). Left to the nodes that are
                // told next, their rounds would preempt each other.
                if let Err(error) = self.read(key).await {
                    tracing::debug!(%error, key, "a change was not marked as decided");
                }
                decode(key, &written).map(Ok)
            }
            (Err(AtomicError::ConditionFailed(_)), Some(aborted)) => aborted,
            (Err(error), _) => Err(client_error(error)),
        }
    }

    /// Asks every node to store a creation or update, and waits briefly. A node that misses it
    /// finds it at its next refresh.
    pub(crate) async fn announce(self, revision: Revision) {
        let client = self.0.clone();
        let within = options().timeout;
        let asking =
            tokio::spawn(async move { Registry(&client).confirm(&[revision], within).await });
        if !matches!(timeout(ANNOUNCEMENT_WAIT, asking).await, Ok(Ok(Ok(())))) {
            tracing::debug!("not every node has stored a change of the catalogue yet");
        }
    }

    /// Asks every node to store `revisions`. Each call to a node may take `within`.
    ///
    /// # Errors
    /// Returns the nodes that did not confirm.
    pub(crate) async fn confirm(
        self,
        revisions: &[Revision],
        within: Duration,
    ) -> Result<(), Vec<Peer>> {
        let directory = self.0.directory();
        let members = directory.iter().flat_map(|directory| directory.members.clone());
        let peers = members.map(|member| Peer {
            node: member.node,
            name: member.name,
            address: member.address,
        });
        let mut round = Confirmations::new(peers.collect());
        let mut calls = FuturesUnordered::new();
        while !round.is_done() {
            for peer in round.take_unasked() {
                calls.push(async move {
                    let answer = self.0.confirm_at(&peer.address, revisions.to_vec(), within).await;
                    (peer, answer.unwrap_or_else(|why| Err(ConfirmError::Failed(why.to_string()))))
                });
            }
            match calls.next().await {
                Some((_, Ok(seen))) => round.add(&seen),
                Some((peer, Err(error))) => tracing::debug!(%error, peer.name, "no confirmation"),
                None => return Err(round.missing()),
            }
        }
        Ok(())
    }

    /// Clears the record of a deletion that every node has confirmed, and returns the record's
    /// state afterwards. This is idempotent, and never clears a later table of the same name.
    pub(crate) async fn clear(self, key: &str, confirmed: &Record) -> Result<Record, Error> {
        let current = self.read(key).await?;
        if current.entry != confirmed.entry {
            return Ok(current);
        }
        // The id is recorded first, because the sweep would not find it once the record is cleared.
        if let Some(Entry::Table(table)) = &confirmed.entry {
            let mark = |_| Ok::<_, Error>(Some(Entry::DeletedTable));
            self.change(&format!("{DELETED_TABLES}{}", table.id), mark).await??;
        }
        let clear = |entry| if entry == confirmed.entry { Ok(None) } else { Err(()) };
        match self.change(key, clear).await? {
            Ok(cleared) => Ok(cleared),
            Err(()) => self.read(key).await,
        }
    }

    fn atomic(self) -> Atomic {
        self.0.atomic(options())
    }
}

fn options() -> Options {
    Options::bucket(SYSTEM_BUCKET).strict()
}

fn decode(key: &str, found: &Versioned) -> Result<Record, Error> {
    Ok(Record { version: found.version, entry: decode_entry(key, found.value.as_deref())? })
}

/// Decodes the value of the register `key`.
pub(super) fn decode_entry(key: &str, value: Option<&[u8]>) -> Result<Option<Entry>, Error> {
    let entry = value.map(serde_json::from_slice).transpose();
    entry.map_err(|error| Error::BadValue(format!("{SYSTEM_BUCKET}/{key}: {error}")))
}

fn client_error(error: AtomicError) -> Error {
    match error {
        AtomicError::Unavailable(error)
        | AtomicError::Rejected(error)
        | AtomicError::Unknown(error @ Error::Unknown(_)) => error,
        AtomicError::Unknown(error) => Error::Unknown(Ambiguity::Silence(error.to_string())),
        AtomicError::ConditionFailed(_) | _ => Error::Unexpected(error.to_string()),
    }
}
