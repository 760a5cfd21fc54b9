//! Polling with a deadline, for the tests of the client, the node and the binary.
//!
//! Each suite includes this file by its path, in a module that defines `TIMEOUT` and
//! `POLL_INTERVAL`.

#![allow(dead_code, reason = "no suite uses all of these")]

use std::{
    fmt::Debug,
    time::{Duration, Instant},
};

use super::{POLL_INTERVAL, TIMEOUT};

/// Blocks the thread until a condition holds. Panics after [`TIMEOUT`].
pub(crate) fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < TIMEOUT, "not within {TIMEOUT:?}: {what}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Waits until a condition holds, while other tasks run. Panics after [`TIMEOUT`].
pub(crate) async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    poll(TIMEOUT, what, async || holds(), |holds| *holds).await;
}

/// Reads a value until it is as expected, and returns it. Panics with the last one after `limit`.
pub(crate) async fn poll<T: Debug>(
    limit: Duration,
    what: &str,
    mut read: impl AsyncFnMut() -> T,
    is_expected: impl Fn(&T) -> bool,
) -> T {
    let began = Instant::now();
    loop {
        let value = read().await;
        if is_expected(&value) {
            return value;
        }
        assert!(began.elapsed() < limit, "not within {limit:?}: {what}; last seen: {value:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
