//! File locks, which an exiting process or a closing engine may hold for a moment longer.

use std::{
    fs::{File, TryLockError},
    thread::sleep,
    time::{Duration, Instant},
};

/// Interval between attempts to lock.
pub(crate) const LOCK_RETRY: Duration = Duration::from_millis(5);

/// Locks `file` exclusively, waiting up to `timeout` for another holder to release it.
pub(crate) fn wait_for_lock(file: &File, timeout: Duration) -> Result<(), TryLockError> {
    let began = Instant::now();
    loop {
        match file.try_lock() {
            Err(TryLockError::WouldBlock) if began.elapsed() < timeout => sleep(LOCK_RETRY),
            result => return result,
        }
    }
}
