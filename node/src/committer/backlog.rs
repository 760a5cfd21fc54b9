//! Backlog: bounds the bytes queued for the disk, and blocks shards that would exceed the bound.

use std::sync::Arc;

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::sync::Gate;

/// Counts the queued bytes, and blocks shards while the count is at its limit.
#[derive(Debug)]
pub(super) struct Backlog {
    bytes: Arc<Gate>,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    has_closed: bool,
    /// Whether a shard may be blocked. Notifying costs a syscall even if none is.
    is_awaited: bool,
}

impl Backlog {
    pub(super) fn new(bytes: Arc<Gate>) -> Self {
        Self { bytes, state: Mutex::default(), changed: Condvar::new() }
    }

    /// Adds the bytes of a commit if they fit, and returns whether they did.
    pub(super) fn try_enter(&self, bytes: usize) -> bool {
        self.bytes.enter(bytes)
    }

    /// Adds the bytes of a commit, blocking until they fit or the backlog is closed.
    pub(super) fn enter(&self, bytes: usize) {
        if self.try_enter(bytes) {
            return;
        }
        let mut state = self.lock();
        // `leave` frees the bytes before it takes the lock, so no wakeup is lost.
        while !state.has_closed && !self.try_enter(bytes) {
            state.is_awaited = true;
            self.changed.wait(&mut state);
        }
    }

    /// Releases the bytes of commits that have become durable, and wakes the blocked shards.
    pub(super) fn leave(&self, bytes: usize) {
        self.bytes.leave(bytes);
        if std::mem::take(&mut self.lock().is_awaited) {
            self.changed.notify_all();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// Closes the backlog when the committer exits, which unblocks all shards.
pub(super) struct CloseOnDrop(pub(super) Arc<Backlog>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.lock().has_closed = true;
        self.0.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc::channel, time::Duration};

    use super::*;

    const DEADLINE: Duration = Duration::from_secs(10);

    #[test]
    fn full_backlog_blocks_until_there_is_room_or_it_closes() {
        let backlog = Arc::new(Backlog::new(Arc::new(Gate::new(10))));
        backlog.enter(25);
        let (entered, entries) = channel();
        let waiting = std::thread::spawn({
            let backlog = backlog.clone();
            move || {
                for _ in 0..3 {
                    backlog.enter(8);
                    entered.send(()).expect("the test listens");
                }
            }
        });
        entries.try_recv().expect_err("there is no room");
        backlog.leave(25);
        entries.recv_timeout(DEADLINE).expect("there is room");
        backlog.leave(8);
        entries.recv_timeout(DEADLINE).expect("there is room again");
        drop(CloseOnDrop(backlog));
        entries.recv_timeout(DEADLINE).expect("closing unblocks the sender");
        waiting.join().expect("it has ended");
    }
}
