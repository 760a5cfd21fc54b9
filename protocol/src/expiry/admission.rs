//! Admission of writes: keeps a new write from being stored with an old timestamp, which would make
//! it expire early, or with an id from the future, whose cancellation could not be reaped.

use crate::{
    bucket::Bucket,
    id::AddId,
    membership::{ClusterClock, ClusterTime, LocalTime},
    requests::request::{Operation, Refusal, Request},
};

/// Checks a client's request against the cluster's time (K1), at the node that receives it.
///
/// A put MUST already have that node's wall clock as its timestamp. It keeps this more precise
/// value unless the cluster's time contradicts it. A restore keeps its timestamps.
///
/// # Errors
/// [`Refusal::TooOld`] with the current time if an addition's id is too far ahead of an agreed
/// time. A removal is left to its coordinator, which knows whether the cart has such an id.
///
/// Only in an expiring bucket: [`Refusal::TooOld`] if an add_id is older than half the period, and
/// [`Refusal::NotReady`] if the node cannot rule that out, or cannot check its own clock. That
/// includes a timestamp that is so old by a peer's clock that has just jumped ahead.
pub fn admit(
    request: &mut Request,
    bucket: &Bucket,
    clock: &ClusterClock,
    now: LocalTime,
) -> Result<(), Refusal> {
    if let Operation::Change { add, .. } = &request.operation
        && let ClusterTime { unix_ms, is_agreed: true } = clock.time(now)
        && add.iter().any(|added| added.add_id.is_ahead_of(unix_ms))
    {
        return Err(Refusal::TooOld(AddId::first_at(unix_ms)));
    }

    let is_too_old = |time_ms: u64, now_ms: u64| {
        let age_ms = u128::from(now_ms.saturating_sub(time_ms));
        bucket.expire_after().is_some_and(|period| age_ms > period.as_millis() / 2)
    };

    let time_ms = match (&mut request.operation, bucket.expire_after()) {
        (Operation::Put { time_us, .. }, period) => {
            if period.is_some() || clock.time(now).is_agreed {
                let latest_ms = clock.latest_ms(now).ok_or(Refusal::NotReady)?;
                let is_contradicted = latest_ms.abs_diff(now.wall_ms) > ClusterClock::TOLERANCE_MS;
                mutant!(TimestampFromLocalClock, let is_contradicted = false);
                if is_contradicted {
                    *time_us = latest_ms.saturating_mul(1_000);
                }
            }
            *time_us / 1_000
        }
        (Operation::Change { add, .. }, Some(_)) => {
            let Some(oldest) = add.iter().map(|added| added.add_id).min() else { return Ok(()) };
            let latest_ms = clock.latest_ms(now).ok_or(Refusal::NotReady)?;
            let has_old_id = is_too_old(oldest.time_ms(), latest_ms);
            mutant!(OldIdsAccepted, let has_old_id = false);
            if has_old_id {
                // A client retries just above the id in the refusal. The limit itself would have
                // moved on by then.
                let too_old = Refusal::TooOld(AddId::first_at(latest_ms));
                return Err(if clock.time(now).is_agreed { too_old } else { Refusal::NotReady });
            }
            oldest.time_ms()
        }
        (Operation::Change { .. }, None)
        | (
            Operation::Get
            | Operation::GetLocal
            | Operation::Delete { .. }
            | Operation::AcceptLoss
            | Operation::Restore { .. },
            _,
        ) => return Ok(()),
    };

    if clock.challenge_ms(now).is_some_and(|now_ms| is_too_old(time_ms, now_ms)) {
        return Err(Refusal::NotReady);
    }
    Ok(())
}
