//! The gate that clients pass before each operation. It closes at quiet points, which also pauses
//! the campaign's clock.

use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

use futures::channel::oneshot::{self, Sender};

/// Pauses the clients on behalf of the nemesis.
#[derive(Debug, Default)]
pub struct Gate {
    is_shut: Cell<bool>,
    /// The number of operations in flight.
    in_flight: Cell<usize>,
    /// Waiters are woken in order of arrival, which keeps simulations deterministic. tokio's
    /// `watch` wakes them in random order.
    waiters: RefCell<Vec<Sender<()>>>,
    paused_for: Cell<Duration>,
    /// The total delay added to the campaign's clock for slow clients.
    lag: Cell<Duration>,
}

impl Gate {
    /// Whether clients have to wait.
    pub(super) fn is_shut(&self) -> bool {
        self.is_shut.get()
    }

    /// Waits until the gate is open.
    pub(super) async fn opened(&self) {
        while self.is_shut.get() {
            self.changed().await;
        }
    }

    /// Counts an operation as in flight, until [`Gate::leave`].
    pub(super) fn enter(&self) {
        self.in_flight.set(self.in_flight.get() + 1);
    }

    /// Counts an operation as completed.
    pub(super) fn leave(&self) {
        self.in_flight.set(self.in_flight.get().saturating_sub(1));
        self.wake();
    }

    /// Shuts the gate and waits until no operation is in flight.
    pub(super) async fn shut(&self) {
        self.is_shut.set(true);
        while self.in_flight.get() > 0 {
            self.changed().await;
        }
    }

    /// Opens the gate, and adds `shut_for` to the time that the clock was paused.
    pub(super) fn open(&self, shut_for: Duration) {
        self.delay(shut_for);
        self.is_shut.set(false);
        self.wake();
    }

    /// Delays the clock by `more`, which postpones the schedule and the end of the workload.
    pub(super) fn delay(&self, more: Duration) {
        self.paused_for.set(self.paused_for.get() + more);
    }

    /// Delays the clock by `more` for clients that lag, but by at most `max` in total.
    pub(super) fn add_lag(&self, more: Duration, max: Duration) {
        if !self.is_shut.get() {
            self.lag.set((self.lag.get() + more).min(max));
        }
    }

    /// Returns the total time that the clock has been paused, by which the schedule is shifted.
    pub fn paused_for(&self) -> Duration {
        self.paused_for.get() + self.lag.get()
    }

    async fn changed(&self) {
        let (sender, woken) = oneshot::channel();
        self.waiters.borrow_mut().push(sender);
        let _ = woken.await;
    }

    /// Wakes all waiters by dropping their senders.
    fn wake(&self) {
        self.waiters.take();
    }
}
