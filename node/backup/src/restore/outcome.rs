//! The outcome of a bucket's restore: committed or aborted, whichever is proposed first.
//!
//! A restore and its abort agree on the outcome in an atomic register of the reserved bucket,
//! before one opens the bucket or the other deletes its records. A merge sets that register before
//! its first write, which rules out an abort, and commits after its last.

use std::{fmt::Display, time::Duration};

use cartwheel_client::{Atomic, AtomicError, Client, Options, SYSTEM_BUCKET};
use cartwheel_protocol::bucket::RestoreId;

use crate::{error::BackupError, rename::abort_id};

/// How the restore of a bucket ends.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Outcome {
    /// Every record was written, and the bucket keeps them.
    Committed,
    /// The restored records are deleted.
    Aborted,
    /// The restore is a merge, so the bucket stays closed until every record is written.
    Merge,
}

impl Outcome {
    const ALL: [Self; 3] = [Self::Committed, Self::Aborted, Self::Merge];

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|outcome| outcome.as_bytes() == bytes)
    }

    fn as_bytes(self) -> &'static [u8] {
        match self {
            Self::Committed => b"committed",
            Self::Aborted => b"aborted",
            Self::Merge => b"merge",
        }
    }
}

/// Returns the outcome of a restore, if one was decided.
pub(super) async fn decided(
    client: &Client,
    bucket: &str,
    restore: RestoreId,
    timeout: Duration,
) -> Result<Option<Outcome>, BackupError> {
    let key = key(bucket, restore);
    let found = registers(client, timeout).get(key.as_bytes()).await;
    let found = found.map_err(|error| failed(bucket, error))?;
    found.value.map(|value| parse(bucket, &key, Some(&value))).transpose()
}

/// Proposes an outcome in place of the `expected` one, and returns the one that was decided.
/// `restore` is the id of the restore or of its abort. This is idempotent.
pub(super) async fn decide(
    client: &Client,
    bucket: &str,
    restore: RestoreId,
    expected: Option<Outcome>,
    proposed: Outcome,
    timeout: Duration,
) -> Result<Outcome, BackupError> {
    let key = key(bucket, restore);
    let registers = registers(client, timeout);
    let expected = expected.map(Outcome::as_bytes);
    match registers.compare_and_swap(key.as_bytes(), expected, Some(proposed.as_bytes())).await {
        Ok(_) => Ok(proposed),
        Err(AtomicError::ConditionFailed(current)) => parse(bucket, &key, current.value.as_deref()),
        Err(error) => Err(failed(bucket, error)),
    }
}

fn parse(bucket: &str, key: &str, value: Option<&[u8]>) -> Result<Outcome, BackupError> {
    let outcome = value.and_then(Outcome::from_bytes);
    outcome.ok_or_else(|| failed(bucket, format!("{SYSTEM_BUCKET}/{key} has an unknown value")))
}

fn registers(client: &Client, timeout: Duration) -> Atomic {
    client.atomic(Options::bucket(SYSTEM_BUCKET).with_timeout(timeout))
}

fn key(bucket: &str, restore: RestoreId) -> String {
    format!("restore/{bucket}/{}", abort_id(restore).0)
}

fn failed(bucket: &str, why: impl Display) -> BackupError {
    BackupError::Cluster(format!("cannot determine how the restore of bucket {bucket} ends: {why}"))
}
