//! Bell of a shard's inbox: wakes the shard's thread, once for many events.
//!
//! A thread that is woken for each request takes the CPU from the network's thread, which has
//! more requests to hand over, and makes a turn of each.

use std::{
    sync::{Arc, PoisonError},
    time::Duration,
};

use tokio::runtime::Handle;

use super::{Condvar, Mutex, MutexGuard};

/// Rung after an event is queued, by any thread; one thread waits for it.
#[derive(Default)]
pub struct Wakeup {
    state: Mutex<State>,
    condvar: Condvar,
}

#[derive(Default)]
struct State {
    /// Whether it was rung since the last wait ended.
    is_notified: bool,
    /// Whether the thread waits, and nobody has undertaken to wake it.
    is_awaited: bool,
}

/// Wakes the thread when it is dropped: also with a task that never ran.
struct Wake(Arc<Wakeup>);

impl Wakeup {
    /// Ends the present wait, or the next one.
    pub fn notify(self: &Arc<Self>) {
        drop(self.take_waiter());
    }

    /// The same, but the thread is woken after the tasks of this runtime that are ready now.
    pub fn notify_deferred(self: &Arc<Self>) {
        if let Some(wake) = self.take_waiter()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(async move { drop(wake) });
        }
    }

    /// Waits until it is rung, at most for this long. It may end sooner.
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
