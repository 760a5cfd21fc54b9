//! Wakeup: wakes a shard's thread once for many queued events.
//!
//! A shard that is woken for every request preempts the network thread, which has more requests to
//! queue, and then handles each request in a turn of its own.

use std::{
    sync::{Arc, PoisonError},
    time::Duration,
};

use tokio::runtime::Handle;

use super::{Condvar, Mutex, MutexGuard};

/// A wakeup signal for one consumer thread. Producers notify it after queueing an event.
#[derive(Default)]
pub struct Wakeup {
    state: Mutex<State>,
    condvar: Condvar,
}

#[derive(Default)]
struct State {
    /// Whether a notification has arrived since the last wait returned.
    is_notified: bool,
    /// Whether the thread is waiting and no notifier is about to wake it.
    is_awaited: bool,
}

/// Wakes the thread on drop, so the wakeup is not lost if its task is cancelled before it runs.
struct Wake(Arc<Wakeup>);

impl Wakeup {
    /// Wakes the waiting thread, or makes its next wait return immediately.
    pub fn notify(self: &Arc<Self>) {
        drop(self.take_waiter());
    }

    /// Like [`Wakeup::notify`], but wakes the thread only after the runtime's ready tasks have run.
    pub fn notify_deferred(self: &Arc<Self>) {
        if let Some(wake) = self.take_waiter()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(async move { drop(wake) });
        }
    }

    /// Waits for a notification or the timeout. Spurious wakeups are possible.
    pub fn wait(&self, timeout: Duration) {
        let mut state = self.lock();
        if !state.is_notified {
            state.is_awaited = true;
            let waited = self.condvar.wait_timeout(state, timeout);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        *state = State::default();
    }

    fn take_waiter(self: &Arc<Self>) -> Option<Wake> {
        let mut state = self.lock();
        state.is_notified = true;
        std::mem::take(&mut state.is_awaited).then(|| Wake(self.clone()))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Wake {
    fn drop(&mut self) {
        self.0.condvar.notify_one();
    }
}
