//! The gate that clients pass before each operation. It closes at quiet points, which also pauses
//! the campaign's clock. In a live campaign, it also tells the clients when to exit.

use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

use futures::channel::oneshot::{self, Sender};

use crate::executor::Stop;

/// Pauses the clients on behalf of the nemesis. By default they exit at the time limit, as the
/// simulator's saved scenarios expect.
#[derive(Debug, Default)]
pub struct Gate {
    /// The signal with which the injector ends the workload, if the time limit does not.
    release: Option<Stop>,
    is_outlasting: Cell<bool>,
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

/// What the clients of a live campaign are doing.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Phase {
    /// They work while the schedule runs.
    Scheduled,
    /// They work while the schedule waits for layout changes and reap runs.
    Outlasting,
    /// They wait at a quiet point.
    Paused,
    /// The workload is over.
    Released,
}

impl Gate {
    /// Creates the gate of a live campaign, whose clients work until the injector releases them.
    pub fn live() -> Self {
        Self { release: Some(Stop::default()), ..Self::default() }
    }

    /// Returns what the clients are doing.
    pub fn phase(&self) -> Phase {
        if self.release().is_some_and(Stop::is_requested) {
            Phase::Released
        } else if self.is_shut() {
            Phase::Paused
        } else if self.is_outlasting.get() {
            Phase::Outlasting
        } else {
            Phase::Scheduled
        }
    }

    /// Returns the signal that ends the workload; `None` if the time limit ends it.
    pub(super) fn release(&self) -> Option<&Stop> {
        self.release.as_ref()
    }

    pub(super) fn set_outlasting(&self, is_outlasting: bool) {
        self.is_outlasting.set(is_outlasting);
    }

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
