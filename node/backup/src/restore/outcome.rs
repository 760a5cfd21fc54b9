//! The outcome of a bucket's restore: committed or aborted, whichever is proposed first.
//!
//! Layout changes are unconditional, so they cannot order a restore that opens its bucket and an
//! abort that deletes its records. Both therefore agree on the outcome first, in an atomic register
//! of the reserved bucket. A merge sets that register before it begins, which rules out an abort.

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

    fn as_bytes(self) -> &'static [u8] {
        match self {
            Self::Committed => b"committed",
            Self::Aborted => b"aborted",
            Self::Merge => b"merge",
        }
    }
}

/// Returns whether the restore has been aborted.
pub(super) async fn is_aborted(
    client: &Client,
    bucket: &str,
    restore: RestoreId,
    timeout: Duration,
) -> Result<bool, BackupError> {
    let found = registers(client, timeout).get(key(bucket, restore).as_bytes()).await;
    let found = found.map_err(|error| failed(bucket, error))?;
    Ok(found.value.as_deref() == Some(Outcome::Aborted.as_bytes()))
}

/// Proposes an outcome, and returns the one that was decided. `restore` is the id of the restore or
/// of its abort. This is idempotent.
pub(super) async fn decide(
    client: &Client,
    bucket: &str,
    restore: RestoreId,
    proposed: Outcome,
    timeout: Duration,
) -> Result<Outcome, BackupError> {
    let key = key(bucket, restore);
    let registers = registers(client, timeout);
    match registers.compare_and_swap(key.as_bytes(), None, Some(proposed.as_bytes())).await {
        Ok(_) => Ok(proposed),
        Err(AtomicError::ConditionFailed(current)) => Outcome::ALL
            .into_iter()
            .find(|outcome| current.value.as_deref() == Some(outcome.as_bytes()))
            .ok_or_else(|| failed(bucket, format!("{SYSTEM_BUCKET}/{key} has an unknown value"))),
        Err(error) => Err(failed(bucket, error)),
    }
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
