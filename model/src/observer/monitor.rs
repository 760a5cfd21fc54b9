//! The monitor of a checker run: it counts witnesses outside the state and stops the run.
//!
//! stateright cannot stop a checker on request, and its own stop conditions take effect only after
//! a block of 1,500 states, during which a later violation overwrites the first. So the model asks
//! the monitor, and once the run is stopped it lists no actions and reports no violations.

use std::{
    cell::RefCell,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use cartwheel_properties::Behaviour;

use crate::observer::Witnesses;

/// The state that the threads of one checker run share.
#[derive(Debug)]
pub(crate) struct Monitor {
    max_states: AtomicU64,
    checked: AtomicU64,
    is_stopped: AtomicBool,
    /// The recording of every step, if one was requested.
    pub(crate) behaviour: Option<Mutex<Behaviour>>,
    /// The tallies of the threads that have ended.
    tally: Mutex<Witnesses>,
}

/// The witness counts of one thread, which are added to its monitor's when the thread ends.
struct ThreadTally {
    monitor: Arc<Monitor>,
    tally: Witnesses,
}

thread_local!(static TALLY: RefCell<Option<ThreadTally>> = const { RefCell::new(None) });

impl Monitor {
    /// Returns a monitor that stops the run when `max_states` unique states have been checked.
    pub(crate) fn new(max_states: u64, behaviour: Option<Behaviour>) -> Self {
        Self {
            behaviour: behaviour.map(Mutex::new),
            max_states: max_states.into(),
            checked: AtomicU64::new(0),
            is_stopped: AtomicBool::new(false),
            tally: Mutex::default(),
        }
    }

    /// Evaluates a state's properties unless the run is stopped, and stops it if they do not hold.
    pub(crate) fn check(&self, holds: impl FnOnce() -> bool) -> bool {
        if self.is_stopped() || holds() {
            return true;
        }
        self.checked.fetch_add(1, Relaxed);
        self.stop();
        false
    }

    /// Counts a state in which all properties hold. Returns whether to explore its successors.
    pub(crate) fn visit(&self) -> bool {
        if self.is_stopped() {
            return false;
        }
        if self.checked.fetch_add(1, Relaxed) + 1 >= self.max_states.load(Relaxed) {
            self.stop();
        }
        !self.is_stopped()
    }

    /// Calls `step` with this thread's tally.
    pub(crate) fn observe(self: &Arc<Self>, step: impl FnOnce(&mut Witnesses)) {
        TALLY.with_borrow_mut(|local| {
            local.take_if(|local| !Arc::ptr_eq(&local.monitor, self));
            let new = || ThreadTally { monitor: Arc::clone(self), tally: Witnesses::default() };
            step(&mut local.get_or_insert_with(new).tally);
        });
    }

    /// Stops the run.
    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Relaxed);
    }

    /// Lets the model list actions again after the run, so that stateright can reconstruct a path.
    pub(crate) fn release(&self) {
        self.max_states.store(u64::MAX, Relaxed);
        self.is_stopped.store(false, Relaxed);
    }

    /// Whether the run was stopped before it had visited all states.
    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Relaxed)
    }

    /// Returns the number of unique states whose properties have been evaluated.
    pub(crate) fn checked(&self) -> u64 {
        self.checked.load(Relaxed)
    }

    /// Returns the sum of the tallies, which is complete once the checker's threads are joined.
    pub(crate) fn tally(&self) -> Witnesses {
        self.tally.lock().expect("adding a tally does not panic").clone()
    }
}

impl Drop for ThreadTally {
    fn drop(&mut self) {
        let mut total = self.monitor.tally.lock().expect("adding a tally does not panic");
        total.add(&self.tally);
    }
}
