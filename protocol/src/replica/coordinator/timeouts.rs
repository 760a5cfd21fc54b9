//! Timeouts: how long a coordinator waits for a replica before it tries a fallback or retransmits.

use core::time::Duration;

use crate::{
    latency::early_delay,
    replica::{
        coordinator::quorum::{read::Get, write::Put},
        env::Env,
    },
    requests::request::Access,
};

/// The number of response timeouts for which a sloppy read waits for its owners. At their floor
/// that is 150 ms: longer than a client's hedge delay, so that another coordinator gets its chance,
/// and short enough that a hedge and a wait together stay within the paper's 300 ms.
const OWNER_WAIT_TIMEOUTS: u32 = 3;
/// The least time for which a read waits before it queries its deferred owners.
const MIN_EARLY_DELAY: Duration = Duration::from_millis(10);

/// Returns the response timeout of the slowest replica that a write waits for.
pub(super) fn write_timeout_ms(env: &Env<'_>, put: &Put) -> u32 {
    let awaited = put.missing().chain(put.fallbacks());
    response_timeout_ms(env, env.slowest(awaited, Access::Write), put.bytes())
}

/// Returns the response timeout of the slowest replica that a read waits for.
pub(super) fn read_timeout_ms(env: &Env<'_>, get: &Get) -> u32 {
    let awaited = get.missing_owners().chain(get.silent_fallbacks());
    response_timeout_ms(env, env.slowest(awaited, Access::Read), get.bytes())
}

/// Returns the time after which a read queries its deferred owners, if that is before any response
/// is late. Such a query costs one message, and never makes the read degraded.
pub(super) fn early_read_timeout_ms(env: &Env<'_>, get: &Get) -> Option<u32> {
    if !get.has_deferred() {
        return None;
    }
    let expected = env.slowest(get.missing_owners(), Access::Read);
    let delay_ms = early_delay(expected, MIN_EARLY_DELAY).as_millis() as u32;
    let early_ms = delay_ms.saturating_add(transfer_ms(env, get.bytes()));
    (early_ms < read_timeout_ms(env, get)).then_some(early_ms)
}

/// Returns how long after its start a sloppy read may wait for its owners (Q4), in milliseconds.
/// Suspected owners count here, because the wait is for them. It ends after half of the request's
/// timeout at the latest, so that the response still reaches a forwarding node and the client.
pub(super) fn owner_wait_ms(env: &Env<'_>, get: &Get, timeout_ms: u32) -> u32 {
    let connected = get.missing_owners().filter(|owner| env.is_connected(*owner));
    let slowest = connected.map(|owner| env.latency(owner, Access::Read)).max().unwrap_or_default();
    let wait_ms =
        response_timeout_ms(env, slowest, get.bytes()).saturating_mul(OWNER_WAIT_TIMEOUTS);
    wait_ms.min(timeout_ms / 2)
}

/// Returns how long to wait for a replica before trying a fallback or retransmitting, in
/// milliseconds. The timeout grows with the object's size.
fn response_timeout_ms(env: &Env<'_>, expected: Duration, bytes: usize) -> u32 {
    env.fallback_delay_ms(expected).saturating_add(transfer_ms(env, bytes))
}

fn transfer_ms(env: &Env<'_>, bytes: usize) -> u32 {
    let rate = u64::from(env.config.object_bytes_per_s.max(1));
    u32::try_from(bytes as u64 * 1_000 / rate).unwrap_or(u32::MAX)
}

/// Returns the pause after a retransmission, and doubles the next one up to the configured limit.
pub(super) fn back_off(env: &Env<'_>, response_timeout_ms: u32, backoff_exponent: &mut u8) -> u32 {
    let pause_ms =
        response_timeout_ms.saturating_mul(2_u32.saturating_pow((*backoff_exponent).into()));
    *backoff_exponent = env.config.retransmit_doublings.min(backoff_exponent.saturating_add(1));
    pause_ms
}
