//! The gate that clients pass before each operation. At a quiet point it is shut, and the
//! campaign's clock stands still.

use std::{cell::Cell, time::Duration};

use tokio::sync::watch;

/// Shared by clients and nemesis.
#[derive(Debug)]
pub struct Gate {
    open: watch::Sender<bool>,
    /// The number of operations under way.
    under_way: watch::Sender<usize>,
    paused_for: Cell<Duration>,
    /// How long the clock has waited for clients that lag.
    lag: Cell<Duration>,
}

impl Default for Gate {
    fn default() -> Self {
        let open = watch::Sender::new(true);
        let under_way = watch::Sender::new(0);
        Self { open, under_way, paused_for: Cell::default(), lag: Cell::default() }
    }
}

impl Gate {
    /// Waits until the gate is open.
    pub(super) async fn opened(&self) {
        until(&self.open, |open| *open).await;
    }

    /// Counts an operation that begins, until [`Gate::leave`].
    pub(super) fn enter(&self) {
        self.under_way.send_modify(|count| *count += 1);
    }

    /// Counts an operation that has ended.
    pub(super) fn leave(&self) {
        self.under_way.send_modify(|count| *count = count.saturating_sub(1));
    }

    /// Shuts the gate and waits until no operation is under way.
    pub(super) async fn shut(&self) {
        self.open.send_replace(false);
        until(&self.under_way, |count| *count == 0).await;
    }

    /// Opens the gate after it was shut for this long.
    pub(super) fn open(&self, shut_for: Duration) {
        self.paused_for.set(self.paused_for.get() + shut_for);
        self.open.send_replace(true);
    }

    /// Has the clock wait this much longer for clients that lag, and `most` in all.
    pub(super) fn add_lag(&self, more: Duration, most: Duration) {
        if *self.open.borrow() {
            self.lag.set((self.lag.get() + more).min(most));
        }
    }

    /// How long the clock has stood still so far. Everything planned happens that much later.
    pub fn paused_for(&self) -> Duration {
        self.paused_for.get() + self.lag.get()
    }
}

async fn until<T>(value: &watch::Sender<T>, holds: impl FnMut(&T) -> bool) {
    // The sender lives as long as its gate, which outlives the wait.
    let _ = value.subscribe().wait_for(holds).await;
}
