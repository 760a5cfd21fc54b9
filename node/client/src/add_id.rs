//! Validation of add_ids that an application supplies.

use std::time::Duration;

use cartwheel_protocol::{id::AddId, limits::MAX_ID_LEAD_MS};
use cartwheel_rpc::ids::add_id_text;
use uuid::{Uuid, Variant};

use crate::error::Error;

/// Checks that `add_id` is a UUIDv7 whose timestamp is at most an hour after `now`, the cluster's
/// time since the Unix epoch. If that is unknown, only the version is checked.
///
/// A removal is reaped by the timestamp of its id, so a cart would keep one with a random or future
/// timestamp for good.
///
/// # Errors
/// Returns [`Error::Invalid`] with a message that says what to send.
pub fn check_add_id(add_id: AddId, now: Option<Duration>) -> Result<(), Error> {
    let uuid = Uuid::from_u128(add_id.0);
    if uuid.get_version_num() != 7 || uuid.get_variant() != Variant::RFC4122 {
        return Err(invalid(add_id, "is not a version 7 UUID"));
    }
    now.map_or(Ok(()), |now| check_lead(add_id, now))
}

/// Checks only that `add_id` is at most an hour ahead of `now`.
pub(crate) fn check_lead(add_id: AddId, now: Duration) -> Result<(), Error> {
    let now_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
    if !add_id.is_ahead_of(now_ms) {
        return Ok(());
    }
    let lead = (add_id.time_ms() - now_ms) / 1_000;
    let limit = MAX_ID_LEAD_MS / 1_000;
    Err(invalid(
        add_id,
        &format!("is {lead} s ahead of the cluster's time ({limit} s are allowed)"),
    ))
}

fn invalid(add_id: AddId, fault: &str) -> Error {
    Error::Invalid(format!(
        "add_id {} {fault}; give each addition a version 7 UUID (RFC 9562) with the current time",
        add_id_text(add_id)
    ))
}

#[cfg(test)]
mod tests {
    use cartwheel_rpc::ids::new_add_id;

    use super::*;

    const MAX_LEAD: Duration = Duration::from_millis(MAX_ID_LEAD_MS);

    #[test]
    fn only_version_7_is_accepted() {
        assert_eq!(check_add_id(new_add_id(), None), Ok(()));
        for uuid in [Uuid::new_v4(), Uuid::nil(), Uuid::max()] {
            assert!(check_add_id(AddId(uuid.as_u128()), None).is_err(), "{uuid}");
        }
    }

    #[test]
    fn id_may_be_old_but_not_far_ahead() {
        let add_id = new_add_id();
        let time = Duration::from_millis(add_id.time_ms());
        assert_eq!(check_add_id(add_id, Some(time + 2 * MAX_LEAD)), Ok(()));
        assert_eq!(check_add_id(add_id, Some(time - MAX_LEAD)), Ok(()));
        assert!(check_add_id(add_id, Some(time - 2 * MAX_LEAD)).is_err());
    }
}
