//! Reloading of the files that decide who has access: certificates and access tokens.

use std::{ops::ControlFlow, thread, time::Duration};

/// The pause between two reads.
const INTERVAL: Duration = Duration::from_secs(1);

/// Calls `reload` every second until it breaks, on a thread of its own, so that a disk that hangs
/// blocks no request.
///
/// `reload` must compare contents. A replaced file may keep its modification time, as in a Nix
/// store, and a revocation would then be missed.
pub fn spawn(mut reload: impl FnMut() -> ControlFlow<()> + Send + 'static) {
    thread::spawn(move || {
        loop {
            thread::sleep(INTERVAL);
            if reload().is_break() {
                return;
            }
        }
    });
}
